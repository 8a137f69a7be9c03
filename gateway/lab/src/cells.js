// The end of a cell: its GPU time, a notification if it took long, and an offer to reload if the page lacks an extension of the project.
(() => {
  const LONG = 30000;
  const STYLE = `
    .nbos-gpu-time { padding: 2px 4px 0 0; text-align: right; font-size: var(--jp-ui-font-size0); color: var(--jp-ui-font-color2); }
  `;
  // JupyterLab changes the address when it has started.
  const is_without_projects = new URLSearchParams(location.search).get('extensions') === 'cluster';

  const show_time = (cell, { gpus: count, host, held_us, waited_us, why }) => {
    if (!count || held_us === undefined) return;
    const waited = waited_us >= 1e6 ? `, after ${duration(waited_us / 1e6)} in line` : '';
    const text = `${gpus(count)} for ${duration(held_us / 1e6)} on ${host}${waited}`;
    cell.node.append(element('div', { class: 'nbos-gpu-time', title: why ?? '' }, text));
  };

  const activate = ({ apputils, coreutils, services }, app, notebooks) => {
    if (!notebooks) return;
    const { Notification: Toast } = apputils;
    const request = requester(services, app);
    document.head.append(element('style', {}, STYLE));

    const notify = (notebook, time, has_failed) => {
      if (notebook.isVisible && document.hasFocus()) return;
      const text = `${notebook.title.label} ${has_failed ? 'has stopped with an error' : 'has finished'} after ${duration(time / 1000)}`;
      const show = () => {
        window.focus();
        app.shell.activateById(notebook.id);
      };
      const actions = [{ label: 'Show', callback: show }];
      // A browser asks for this permission only after a click.
      const permission = window.isSecureContext && window.Notification?.permission;
      if (permission === 'default') actions.push({ label: 'Notify My Desktop', callback: () => Notification.requestPermission() });
      Toast[has_failed ? 'error' : 'success'](text, { autoClose: false, actions });
      if (permission === 'granted') new Notification(text, { tag: notebook.id }).onclick = show;
    };

    const key = ({ name, load }) => `${name}/${load}`;
    const known = new Set(JSON.parse(coreutils.PageConfig.getOption('federated_extensions')).map(key));
    const reload = async () => {
      const unsaved = notebooks.filter(({ context }) => context.model.dirty);
      await Promise.allSettled(unsaved.map(({ context }) => context.save()));
      location.reload();
    };
    const look_for_extensions = async () => {
      if (is_without_projects) return;
      const found = await request('lab/api/extensions', {}).catch(() => []);
      const missing = found.filter(extension => !known.has(key(extension)));
      if (!missing.length) return;
      missing.forEach(extension => known.add(key(extension)));
      const text = `Reload the page to use ${missing.map(({ name }) => name).join(', ')}.`;
      Toast.info(text, { autoClose: false, actions: [{ label: 'Save and Reload', callback: reload }] });
    };

    const follow = (notebook, kernel) => {
      // The cells that run or wait. Those of one "Run All" cause one notification.
      const running = new Set();
      let [since, has_failed] = [0, false];
      // A project's packages come to a new host before its first cell there.
      let may_have_extensions = true;
      const find = is_it => notebook.content.widgets.find(cell => cell.model.type === 'code' && is_it(cell));
      kernel.statusChanged.connect((_, status) => ['restarting', 'autorestarting', 'dead'].includes(status) && running.clear());
      kernel.anyMessage.connect((_, { msg: { header, parent_header, metadata, content } }) => {
        const type = header.msg_type;
        if ((type === 'execute_request' && metadata.cellId) || type === 'nbos_follow_request') {
          if (!running.size) [since, has_failed] = [Date.now(), false];
          running.add(header.msg_id);
          find(cell => cell.model.id === metadata.cellId)?.node.querySelector('.nbos-gpu-time')?.remove();
        } else if (type === 'stream' && content.name === 'stderr') {
          may_have_extensions ||= content.text.includes('NB0570');
        } else if (type === 'execute_reply' && running.delete(parent_header.msg_id)) {
          const cell = metadata.nbos?.gpus && find(cell => cell.outputArea.future?.msg.header.msg_id === parent_header.msg_id);
          if (cell) show_time(cell, metadata.nbos);
          has_failed ||= content.status !== 'ok';
          if (!running.size && Date.now() - since >= LONG) notify(notebook, Date.now() - since, has_failed);
        } else if (type === 'status' && parent_header.msg_type === 'execute_request' && content.execution_state === 'idle') {
          if (may_have_extensions) look_for_extensions();
          may_have_extensions = false;
        }
      });
      kernel.info.then(look_for_extensions, () => {});
    };
    const watch = notebook => on_kernels(notebook, kernel => follow(notebook, kernel));
    notebooks.forEach(watch);
    notebooks.widgetAdded.connect((_, notebook) => watch(notebook));
  };

  offer('nbos-status', lab => ({
    id: 'nbos:cells',
    description: 'Shows the GPU time of cells, and tells of the end of long ones.',
    optional: [lab.notebook.INotebookTracker],
    activate: (...parts) => activate(lab, ...parts)
  }));
})();

