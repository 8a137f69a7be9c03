// The user's name at the top of the page, Log Out, our pages in the Help menu, and a warning for as long as the browser has lost this page's login.
(() => {
  const ASKED_EVERY = 2000;
  const STYLE = `
    #nbos-user { display: flex; align-items: center; gap: 8px; flex: none; margin-left: auto; padding: 0 10px; white-space: nowrap;
      font-size: var(--jp-ui-font-size1); color: var(--jp-ui-font-color1); }
    #nbos-user b { max-width: 16em; overflow: hidden; text-overflow: ellipsis; }
    #nbos-user a, #nbos-user button { border: 0; padding: 0; background: none; font: inherit; cursor: pointer; color: var(--jp-content-link-color); }
    #nbos-user [role=alert] { color: var(--jp-error-color1); }`;

  /**
   * @param {Lab} lab
   * @param {App} app
   * @param {import('@jupyterlab/mainmenu').IMainMenu | null} menu
   * @param {import('@jupyterlab/apputils').ICommandPalette | null} palette
   */
  const activate = ({ coreutils, widgets }, app, menu, palette) => {
    /** @param {string} name */
    const option = name => coreutils.PageConfig.getOption(name);
    const [user, { baseUrl }] = [option('nbosUser'), app.serviceManager.serverSettings];
    const usual = [element('b', { title: `Logged in as ${user}` }, user)];
    if (option('nbosCanLogOut') === 'true') {
      // A form leaves the page as a link does, so JupyterLab asks about unsaved changes while they can still be saved.
      const form = element('form', { method: 'post', action: `${baseUrl}logout` }, element('button', {}, 'Log Out'));
      usual.push(form);
      app.commands.addCommand('nbos:log-out', { label: 'Log Out', isEnabled: () => form.isConnected, execute: () => form.submit() });
      menu?.fileMenu.addGroup([{ command: 'nbos:log-out' }], 1000);
      palette?.addItem({ command: 'nbos:log-out', category: 'Main Area' });
    }
    const pages = Object.entries({ cluster: 'nbos Cluster and GPUs', tokens: 'Tokens for Editors and Scripts' }).map(([page, label]) => {
      const command = `nbos:open-${page}`;
      app.commands.addCommand(command, { label, execute: () => void window.open(baseUrl + page, '_blank', 'noopener') });
      palette?.addItem({ command, category: 'Help' });
      return { command };
    });
    menu?.helpMenu.addGroup(pages, 0.5);
    const node = element('div', { id: 'nbos-user' }, ...usual);
    document.head.append(element('style', {}, STYLE));
    app.shell.add(new widgets.Widget({ node }), 'top', { rank: 100000 });

    const is_refused = () => fetch(`${baseUrl}api`).then(answer => [401, 403].includes(answer.status), () => false);
    const warning = [
      element('span', { role: 'alert' }, `Not logged in as ${user} any more: this page cannot save.`),
      element('a', { href: `${baseUrl}login`, target: '_blank' }, 'Log In')
    ];
    const warn = async () => {
      while (await is_refused()) {
        if (!warning[0].isConnected) node.replaceChildren(...warning);
        await new Promise(resolve => setTimeout(resolve, ASKED_EVERY));
      }
      if (warning[0].isConnected) node.replaceChildren(...usual);
    };
    /** @type {Promise<void> | null} */
    let warns = null;
    addEventListener('nbos-refused', () => (warns ??= warn().finally(() => (warns = null))));
  };

  offer('nbos-status', lab => ({
    id: 'nbos:user',
    description: 'Shows who is logged in, and logs out.',
    optional: [lab.mainmenu.IMainMenu, lab.apputils.ICommandPalette],
    activate: (app, menu, palette) => activate(lab, app, menu, palette)
  }));
})();
