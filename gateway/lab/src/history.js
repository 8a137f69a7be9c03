// Undo and forks in JupyterLab: commands, a side panel with points and variables, and dimmed cells. Nothing here writes to a notebook.
(() => {
  // A burst of cells causes one request.
  const QUIET_FOR = 250;
  const NEEDS_FORCE = 'NB0452';
  // A page with more rows is slow, and `%vars` has them all.
  const MAX_ROWS = 2000;
  const CHANGES = { added: 'added', removed: 'removed', changed: 'changed', maybe_changed: 'may have changed' };

  // The kernel's texts speak of magics and of the names of points, which the menu and the panel do not use.
  const in_menu_words = text =>
    text
      .replace(/^The session is at v\d+, /, 'Your variables are as they were ')
      .replace('before a checkout', 'before an undo or redo')
      .replace(/`%redo` returns to v\d+\./, 'Kernel > Redo Undone Cell takes this back.');

  const STYLE = `
    .nbos-undone .jp-InputArea-editor, .nbos-undone .jp-OutputArea { opacity: 0.45; }
    .nbos-undone .jp-InputPrompt, .nbos-point.nbos-undone .nbos-text { text-decoration: line-through; }
    .nbos-history { min-width: var(--jp-sidebar-min-width); font-size: var(--jp-ui-font-size1); }
    .nbos-list { overflow: auto; }
    .nbos-list p, .nbos-title { margin: 0; padding: 6px 12px; color: var(--jp-ui-font-color2); }
    .nbos-title { color: var(--jp-ui-font-color1); font-weight: 600; overflow: hidden; text-overflow: ellipsis; }
    .nbos-point { display: flex; align-items: center; gap: 6px; height: 24px; padding: 0 12px; cursor: pointer; white-space: nowrap; }
    .nbos-point:hover { background: var(--jp-layout-color2); }
    .nbos-point[aria-selected='true'] { background: var(--jp-layout-color2); box-shadow: inset 3px 0 var(--jp-brand-color1); }
    .nbos-text { flex: 1; overflow: hidden; text-overflow: ellipsis; }
    .nbos-code { font-family: var(--jp-code-font-family); font-size: var(--jp-code-font-size); }
    .nbos-faint, .nbos-point.nbos-undone .nbos-text { color: var(--jp-ui-font-color2); }
    .nbos-mark { padding: 0 6px; border-radius: 8px; background: var(--jp-brand-color1); color: var(--jp-ui-inverse-font-color1); }
    .nbos-point button { display: none; padding: 2px; border: 0; background: none; cursor: pointer; }
    .nbos-point:is(:hover, :focus-within, [aria-selected='true']) button { display: flex; }
    .nbos-point:is(:hover, :focus-within, [aria-selected='true']) time { display: none; }
    .nbos-variable { display: grid; grid-template-columns: minmax(40%, 1fr) auto; column-gap: 8px; padding: 4px 12px; }
    .nbos-variable + .nbos-variable { border-top: var(--jp-border-width) solid var(--jp-border-color3); }
    .nbos-variable > * { overflow: hidden; text-overflow: ellipsis; white-space: nowrap; }
    .nbos-variable > :nth-child(even) { text-align: right; }
    .nbos-variable.nbos-changed > .nbos-code { font-weight: 700; }
    .nbos-report { margin: 0; white-space: pre-wrap; font-family: var(--jp-code-font-family); }
  `;

  const size = bytes => {
    const power = Math.min(4, Math.floor(Math.log2(bytes || 1) / 10));
    const number = bytes / 1024 ** power;
    return `${number.toFixed(power && number < 10 ? 1 : 0)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
  };

  // A cell that has run again since has another number, and its point is a later one.
  const point_before = (points, model) =>
    points.findLast(({ cell }) => cell?.id === model.id && cell.number === model.executionCount);

  const activate = ({ apputils, services, ui, widgets }, app, notebooks, palette, menu, restorer) => {
    if (!notebooks) return;
    const { commands, serviceManager } = app;
    const { Dialog, Notification, showDialog, showErrorMessage } = apputils;
    const fork_icon = new ui.LabIcon({
      name: 'nbos:fork',
      svgstr:
        '<svg xmlns="http://www.w3.org/2000/svg" width="16" viewBox="0 0 24 24"><path class="jp-icon3" fill="#616161" d="m14 4 2.3 2.3-2.9 2.9 1.4 1.4 2.9-2.9L20 10V4zm-4 0H4v6l2.3-2.3 4.7 4.7V20h2v-8.4L7.7 6.3z"/></svg>'
    });
    document.head.append(element('style', {}, STYLE));

    const request = requester(services, app);
    const ask = (kernel, route, body) => request(`api/cluster/kernels/${kernel.id}/${route}`, body);

    // The side panel.

    const [points_list, variables_list] = ['Points before cells', 'Variables'].map(label => {
      const list = new widgets.Widget();
      list.title.label = label;
      list.addClass('nbos-list');
      return list;
    });
    const panel = new ui.SidePanel();
    const heading = element('div', { class: 'nbos-title' });
    panel.id = 'nbos-history';
    panel.addClass('nbos-history');
    panel.title.icon = ui.historyIcon;
    panel.title.caption = 'History and Variables';
    panel.header.addWidget(new widgets.Widget({ node: heading }));
    panel.addWidget(points_list);
    panel.addWidget(variables_list);

    // Each notebook's last known points, the point that is chosen in the panel, and the reason why there are none.
    const known = new WeakMap();
    const state_of = notebook => known.get(notebook) ?? { points: [] };

    const button = (icon, title, command, args) => {
      const node = element('button', { title, 'aria-label': title }, icon.element({ tag: 'span', display: 'flex' }));
      node.onclick = event => {
        event.stopPropagation();
        commands.execute(command, args);
      };
      return node;
    };

    const point_row = (notebook, point) => {
      const state = state_of(notebook);
      const { id, cell, what, marks, time, undone } = point ?? { what: 'Now', marks: [] };
      const text = cell ? `[${cell.number ?? ' '}] ${cell.line}` : what;
      const row = element(
        'div',
        { class: 'nbos-point', role: 'option', tabindex: 0, 'aria-selected': id === state.chosen },
        element('span', { class: `nbos-text ${cell ? 'nbos-code' : ''}` }, text),
        ...marks.map(mark => element('span', { class: 'nbos-mark' }, mark))
      );
      if (point) {
        row.title = `${id}: the state ${what}${undone ? ', which is undone' : ''}`;
        row.classList.toggle('nbos-undone', Boolean(undone));
        const clock = new Date(time).toLocaleTimeString([], { timeStyle: 'short', hourCycle: 'h23' });
        row.append(
          element('time', { class: 'nbos-faint' }, clock),
          button(ui.undoIcon, `Go to the state ${what}`, 'nbos:checkout', { point: id })
        );
      }
      row.append(button(fork_icon, 'Fork from this state', 'nbos:fork', { point: id }));
      row.onclick = () => {
        state.chosen = id;
        draw();
      };
      row.onkeydown = event => event.key === 'Enter' && event.target === row && row.click();
      return row;
    };

    const variable_row = (variable, change) => {
      const { name, type, dtype, shape, value, bytes, pinned, group } = variable;
      const notes = [change && `${CHANGES[change]} since`, pinned && 'pinned', group && `in the group of ${group}`];
      const kind = `${type ?? '?'}${dtype ? `[${dtype}]` : ''}`;
      const extent = shape?.length === 1 ? `length ${shape[0]}` : shape?.join(' × ');
      const texts = [name, value ?? extent ?? '', kind, size(bytes)];
      const title = [...texts, ...notes].filter(Boolean).join(', ');
      const parts = texts.map((text, at) => element('span', { class: at < 2 ? 'nbos-code' : 'nbos-faint' }, text));
      return element('div', { class: `nbos-variable ${change ? 'nbos-changed' : ''}`, role: 'listitem', title }, ...parts);
    };

    // An answer that comes late must not replace a newer one.
    let drawing = 0;
    const draw = async () => {
      if (!panel.isVisible) return;
      const turn = ++drawing;
      const notebook = notebooks.currentWidget;
      const kernel = kernel_of(notebook);
      const { points, chosen, trouble } = state_of(notebook);
      const say = (list, text) => list.node.replaceChildren(element('p', {}, text));
      heading.textContent = notebook?.title.label ?? 'History';
      if (!kernel || trouble) {
        say(points_list, kernel ? trouble.message : 'Open a notebook with a kernel to see its history.');
        return variables_list.node.replaceChildren();
      }
      const had_focus = points_list.node.contains(document.activeElement);
      const rows = [null, ...[...points].reverse()].map(point => point_row(notebook, point));
      const list = element('div', { role: 'listbox', 'aria-label': 'Points' }, ...rows);
      points_list.node.replaceChildren(list);
      if (had_focus) list.querySelector('[aria-selected=true]')?.focus();
      try {
        const [variables, later] = await Promise.all([
          ask(kernel, chosen ? `variables?at=${chosen}` : 'variables'),
          chosen ? ask(kernel, `variables?since=${chosen}`) : []
        ]);
        if (turn !== drawing) return;
        const what = points.find(({ id }) => id === chosen)?.what;
        variables_list.title.label = what ? `Variables ${what}` : 'Variables';
        if (!variables.length) return say(variables_list, 'There are no variables.');
        const changes = new Map(later.map(({ name, change }) => [name, change]));
        const modules = variables.filter(({ type }) => type === 'module').map(({ name }) => name);
        const body = variables.filter(({ type }) => type !== 'module').slice(0, MAX_ROWS).map(variable => variable_row(variable, changes.get(variable.name)));
        const rest = variables.length > MAX_ROWS ? [element('p', {}, '%vars lists the others.')] : [];
        if (modules.length) rest.push(element('p', {}, `Modules: ${modules.join(', ')}`));
        variables_list.node.replaceChildren(element('div', { role: 'list' }, ...body), ...rest);
      } catch (error) {
        if (turn === drawing) say(variables_list, error.message);
      }
    };
    const after_show = panel.onAfterShow.bind(panel);
    panel.onAfterShow = message => {
      after_show(message);
      draw();
    };

    // Following the kernels.

    const dim = notebook => {
      const { points } = state_of(notebook);
      for (const widget of notebook.content.widgets) {
        widget.toggleClass('nbos-undone', Boolean(point_before(points, widget.model)?.undone));
      }
    };

    const refresh = async notebook => {
      const kernel = kernel_of(notebook);
      const state = known.get(notebook);
      // A reader's rights and a kernel's language do not change with the next cell.
      if (state.kernel === kernel && [403, 409].includes(state.trouble?.status)) return;
      const turn = ++state.turn;
      const answer = await (kernel ? ask(kernel, 'history').catch(trouble => ({ trouble })) : {});
      if (turn !== state.turn || notebook.isDisposed) return;
      const named = answer.points?.map(point => ({ ...point, what: in_menu_words(point.what) }));
      const points = named ?? (state.kernel === kernel ? state.points : []);
      const chosen = state.kernel === kernel ? points.find(({ id }) => id === state.chosen)?.id : undefined;
      Object.assign(state, { kernel, points, chosen, trouble: answer.trouble });
      dim(notebook);
      if (notebook === notebooks.currentWidget) draw();
    };

    const follow = notebook => {
      known.set(notebook, { points: [], turn: 0 });
      let timer = null;
      const soon = () => {
        timer ??= setTimeout(() => {
          timer = null;
          if (!notebook.isDisposed) refresh(notebook);
        }, QUIET_FOR);
      };
      // Every cell ends with this message, also one of another client. Completions and widgets make no point.
      notebook.sessionContext.iopubMessage.connect((_, { header, parent_header }) => {
        if (header.msg_type === 'status' && parent_header.msg_type === 'execute_request') soon();
      });
      notebook.sessionContext.kernelChanged.connect(soon);
      notebook.sessionContext.connectionStatusChanged.connect((_, status) => status === 'connected' && soon());
      notebook.context.ready.then(() => {
        // Moving a cell makes a new widget for it.
        notebook.content.model?.cells.changed.connect(() => requestAnimationFrame(() => notebook.isDisposed || dim(notebook)));
        soon();
      });
    };
    notebooks.forEach(follow);
    notebooks.widgetAdded.connect((_, notebook) => follow(notebook));
    notebooks.currentChanged.connect(draw);

    // The commands.

    const report = text => new widgets.Widget({ node: element('pre', { class: 'nbos-report' }, text) });

    // The notice of the last undo, which the next one replaces.
    let notice = null;
    const checkout = async (notebook, wanted) => {
      let answer;
      try {
        answer = await ask(kernel_of(notebook), 'checkout', wanted);
      } catch (error) {
        if (error.code !== NEEDS_FORCE || wanted.force) throw error;
        const buttons = [Dialog.cancelButton(), Dialog.warnButton({ label: 'Go On' })];
        const asked = await showDialog({ title: 'Go on anyway?', body: error.message, buttons, defaultButton: 0 });
        return asked.button.accept ? checkout(notebook, { ...wanted, force: true }) : undefined;
      }
      state_of(notebook).chosen = undefined;
      refresh(notebook);
      if (notice) Notification.dismiss(notice);
      const details = () => showDialog({ title: 'Undo', body: report(in_menu_words(answer.text)), buttons: [Dialog.okButton()] });
      // A notice is too short and too brief for things that could not go back.
      const { kept, lost, packages, files } = answer.details ?? {};
      if (kept?.length || lost?.length || packages?.length || files) return details();
      const actions = [{ label: 'Details', callback: details }];
      notice = Notification.success(in_menu_words(answer.text).trim(), { autoClose: 5000, actions });
    };

    const fork = async (notebook, point) => {
      const { contents, sessions } = serviceManager;
      const folder = notebook.context.path.split('/').slice(0, -1).join('/');
      const { path, name } = await contents.copy(notebook.context.path, folder);
      let kernel;
      try {
        // The copy has the edits that are not saved yet, and the source stays unsaved.
        await contents.save(path, { type: 'notebook', format: 'json', content: notebook.model.toJSON() });
        kernel = await ask(kernel_of(notebook), 'forks', { at: point, notebook: path });
        await request('api/sessions', { path, name, type: 'notebook', kernel: { id: kernel.id } });
      } catch (error) {
        await Promise.allSettled([contents.delete(path), kernel && serviceManager.kernels.shutdown(kernel.id)]);
        throw error;
      }
      await sessions.refreshRunning();
      await commands.execute('docmanager:open', { path });
      const left = kernel.left_behind ?? [];
      if (left.length) Notification.warning(`The fork lacks pinned variables: ${left.join(', ')}`, { autoClose: false });
    };

    const active_point = () => {
      const notebook = notebooks.currentWidget;
      const model = notebook?.content.activeCell?.model;
      return model && point_before(state_of(notebook).points, model)?.id;
    };

    const add = (id, label, run, has_target = () => true) =>
      commands.addCommand(id, {
        label,
        isEnabled: () => Boolean(kernel_of(notebooks.currentWidget) && has_target()),
        execute: args => run(notebooks.currentWidget, args).catch(error => showErrorMessage(label, error.message))
      });
    add('nbos:undo', 'Undo Last Cell', notebook => checkout(notebook, { undo: 1 }));
    add('nbos:redo', 'Redo Undone Cell', notebook => checkout(notebook, { redo: true }));
    add('nbos:go-back', 'Go Back to Before This Cell', it => checkout(it, { point: active_point() }), active_point);
    add('nbos:checkout', 'Go to a Point', (notebook, { point }) => checkout(notebook, { point }));
    add('nbos:fork', 'Fork into a New Notebook', (notebook, { point }) => fork(notebook, point));
    commands.addCommand('nbos:show-history', {
      label: 'Show History and Variables',
      execute: () => app.shell.activateById(panel.id)
    });

    const items = ['nbos:undo', 'nbos:redo', 'nbos:go-back', 'nbos:fork', 'nbos:show-history'].map(command => ({ command }));
    menu?.kernelMenu.addGroup(items, 15);
    items.forEach(item => palette?.addItem({ ...item, category: 'History' }));
    app.contextMenu.addItem({ command: 'nbos:go-back', selector: '.jp-Notebook .jp-CodeCell', rank: 30 });
    app.shell.add(panel, 'right', { rank: 200, type: 'History' });
    restorer?.add(panel, panel.id);
  };

  offer('nbos-history', lab => ({
    id: 'nbos:history',
    description: 'Undoes cells, forks sessions, and shows points and variables.',
    optional: [lab.notebook.INotebookTracker, lab.apputils.ICommandPalette, lab.mainmenu.IMainMenu, lab.application.ILayoutRestorer],
    activate: (...parts) => activate(lab, ...parts)
  }));
})();
