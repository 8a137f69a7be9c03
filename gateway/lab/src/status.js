// The status item with a notebook's host, GPUs and replicas, and its dialog, which chooses the notebook's GPUs and shows their use.

const gpus = count => `${count} GPU${count === 1 ? '' : 's'}`;

const duration = seconds => {
  if (seconds < 59.95) return `${seconds.toFixed(1)} s`;
  const [whole, two] = [Math.round(seconds), number => String(number).padStart(2, '0')];
  const minutes = Math.floor(whole / 60);
  return minutes < 60 ? `${minutes}:${two(whole % 60)} min` : `${Math.floor(minutes / 60)}:${two(minutes % 60)} h`;
};

// The number of GPUs that is saved in the notebook, if there is one.
const choice_of = notebook => {
  const count = notebook.model?.getMetadata('nbos')?.gpus;
  return Number.isInteger(count) && count >= 0 ? count : undefined;
};

(() => {
  // A short cell has ended before the first question about it.
  const SOON = 300;
  const WHILE_BUSY = 2000;
  const WHILE_IDLE = 30000;
  const UNITS = {
    kernels: ['Kernels', String],
    memory: ['Memory on a host', bytes => `${(bytes / 2 ** 30).toFixed(1)} GiB`],
    stored_bytes: ['Stored variables', bytes => `${(bytes / 2 ** 30).toFixed(1)} GiB`],
    gpus: ['GPUs at once', String],
    gpu_seconds: ['GPU time in 7 days', duration]
  };

  const STYLE = `
    .nbos-status { display: flex; align-items: center; gap: 5px; white-space: pre; cursor: pointer; }
    .nbos-status span { font-size: var(--jp-ui-font-size1); line-height: 20px; }
    .nbos-status .nbos-held, .nbos-status .nbos-warning { padding: 0 7px; border-radius: 9px; line-height: 18px; }
    .nbos-status .nbos-held { background: var(--jp-brand-color1); color: var(--jp-ui-inverse-font-color1); }
    .nbos-status .nbos-warning { box-shadow: inset 0 0 0 1.5px var(--jp-warn-color1); }
    .nbos-gpus { width: 420px; }
    .nbos-gpus p { margin: 6px 0 12px; color: var(--jp-ui-font-color2); }
    .nbos-gpus a { color: var(--jp-content-link-color); }
    .nbos-gpus table { width: 100%; border-collapse: collapse; margin-bottom: 12px; }
    .nbos-gpus :is(th, td) { padding: 4px 0 4px 12px; text-align: right; border-bottom: var(--jp-border-width) solid var(--jp-border-color2); }
    .nbos-gpus :is(th, td):first-child { padding-left: 0; text-align: left; }
  `;

  const lease = ({ resources, asleep }, chosen) => {
    const { leased, awaited } = resources;
    if (leased) return [gpus(leased), 'nbos-held'];
    if (awaited) return [`waits for ${gpus(awaited.gpus)}${awaited.position ? `, no. ${awaited.position} in line` : ''}`, 'nbos-warning'];
    const usual = chosen ?? resources.gpus;
    return [asleep ? 'asleep' : usual ? `${gpus(usual)} on demand` : 'no GPU'];
  };

  // `safe_cell` comes with a reply that has not waited for the other hosts.
  const safety = ({ replicas, replicating, pinned, unchecked }, safe_cell, is_stored) => {
    const doubts = [pinned.length && `${pinned.length} pinned`, unchecked.length && `${unchecked.length} not yet checked`];
    const with_doubts = text => [[text, ...doubts].filter(Boolean).join(', '), ...(pinned.length ? ['nbos-warning'] : [])];
    const whole = replicas.filter(({ role, lacks }) => role !== 'joining' && !lacks).length;
    if (!is_stored) return with_doubts('not replicated');
    if (replicating) return [`saving ${Math.floor((100 * replicating.done) / (replicating.total || 1))}%`];
    if (whole < Math.min(2, replicas.length)) return [`${whole} of ${replicas.length} replicas ready`, 'nbos-warning'];
    const where = replicas.length < 2 ? 'on disk' : `on ${whole < replicas.length ? `${whole} of ` : ''}${replicas.length} hosts`;
    const text = safe_cell === undefined ? `safe ${where}` : `safe up to [${safe_cell}] ${where}`;
    return with_doubts(text);
  };

  const details = ({ replicas, resources, pinned, unchecked }) =>
    [
      ...replicas.map(({ host, role }) => `${host}: ${role === 'joining' ? 'not ready' : role}`),
      resources.awaited?.reason,
      pinned.length && `On one host only: ${pinned.map(({ name }) => name).join(', ')}`,
      unchecked.length && `Copied, but not yet checked: ${unchecked.join(', ')}`,
      'Click to choose GPUs and to see their use.'
    ].filter(Boolean);

  const table = (head, rows) => {
    const row = (tag, cells) => element('tr', {}, ...cells.map(text => element(tag, {}, text)));
    return element('table', {}, row('th', head), ...rows.map(cells => row('td', cells)));
  };

  const figures = async (request, { id, owner }) => {
    const [ever, week, limits] = await Promise.all([
      request('api/cluster/usage?by=kernel'),
      request('api/cluster/usage?since=7d'),
      request('api/cluster/limits')
    ]);
    const use = (label, { rows, currency }, name) => {
      const { gpu_seconds = 0, cost = 0 } = rows.find(row => row.name === name) ?? {};
      return [label, duration(gpu_seconds), cost || currency ? `${cost.toFixed(2)} ${currency}` : '-'];
    };
    const limit = ({ whose, resource, used, most }) => {
      const [label, amount] = UNITS[resource] ?? [resource, String];
      return [`${label} (${whose})`, used === null ? '' : amount(used), amount(most)];
    };
    return [
      table(['Use', 'GPU time', 'Cost'], [use('This kernel', ever, id), use(`All kernels of ${owner}, 7 days`, week, owner)]),
      limits.length ? table(['Limit', 'Used', 'At most'], limits.map(limit)) : element('p', {}, 'You have no limits.')
    ];
  };

  const activate = ({ apputils, services, signaling, widgets }, app, notebooks, bar, palette, menu) => {
    if (!notebooks) return;
    const { Dialog, showDialog, showErrorMessage } = apputils;
    const request = requester(services, app);
    document.head.append(element('style', {}, STYLE));

    const node = element('div', { id: 'nbos-status', class: 'nbos-status jp-mod-highlighted', role: 'button', tabindex: 0 });
    node.onclick = () => app.commands.execute('nbos:gpus');
    node.onkeydown = event => ['Enter', ' '].includes(event.key) && node.click();
    const item = new widgets.Widget({ node });
    const changed = new signaling.Signal(item);

    // Each kernel's last record, and the safe cell of its last reply.
    const [records, safe_cells] = [new WeakMap(), new WeakMap()];
    const shown = () => (notebooks.currentWidget?.isVisible ? notebooks.currentWidget : null);

    const draw = () => {
      const kernel = kernel_of(shown());
      const record = kernel && records.get(kernel);
      changed.emit();
      if (!kernel) return;
      let parts = record === null ? [['nbos does not answer', 'nbos-warning']] : [];
      if (record) {
        const host = record.executor ? [[record.executor]] : [];
        const is_new = record.state === 'starting' && !record.cells;
        const is_stored = app.serviceManager.kernelspecs.specs?.kernelspecs[kernel.name]?.metadata?.nbos?.replicated !== false;
        parts = [...host, lease(record, choice_of(shown())), ...(is_new ? [] : [safety(record, safe_cells.get(kernel), is_stored)])];
      }
      const spans = parts.map(([text, look]) => element('span', { class: `jp-StatusBar-TextItem ${look ?? ''}` }, text));
      node.replaceChildren(...spans.flatMap(span => [element('span', {}, '·'), span]).slice(1));
      node.title = record ? details(record).join('\n') : '';
    };

    let [timer, due, is_asking] = [null, Infinity, false];
    const ask_in = time => {
      if (!bar || Date.now() + time >= due) return;
      clearTimeout(timer);
      [timer, due] = [setTimeout(ask, time), Date.now() + time];
    };
    const ask = async () => {
      due = Infinity;
      const kernel = kernel_of(shown());
      if (!kernel || document.hidden) return;
      if (is_asking) return ask_in(SOON);
      is_asking = true;
      const record = await request(`api/cluster/kernels/${kernel.id}`).catch(() => null);
      // Only an executor knows the gaps, and the item must not wait for a new one.
      const is_known = record?.state === 'idle' && record.executor && !record.asleep;
      const late = new Promise(resolve => setTimeout(resolve, WHILE_BUSY));
      const gaps = is_known && (await Promise.race([request(`api/cluster/kernels/${kernel.id}/gaps`).catch(() => null), late]));
      const unchecked = gaps?.unchecked ?? records.get(kernel)?.unchecked ?? [];
      is_asking = false;
      records.set(kernel, record && { ...record, unchecked });
      draw();
      const changes = !record || ['busy', 'starting'].includes(record.state) || record.resources.awaited || record.replicating;
      const is_whole = !unchecked.length && record?.replicas.every(({ role, lacks }) => role !== 'joining' && !lacks);
      ask_in(changes || kernel.status === 'busy' || record.resources.leased ? WHILE_BUSY : is_whole ? WHILE_IDLE : 2 * WHILE_BUSY);
    };
    const refresh = () => {
      draw();
      ask_in(SOON);
    };

    const follow = notebook => {
      const { sessionContext } = notebook;
      // Completions and widgets change nothing that the item shows.
      sessionContext.iopubMessage.connect((_, { header, parent_header }) => {
        const is_news = ['status', 'execute_input'].includes(header.msg_type) && parent_header.msg_type === 'execute_request';
        if (is_news && notebook === shown()) ask_in(SOON);
      });
      sessionContext.connectionStatusChanged.connect(refresh);
      on_kernels(notebook, kernel => {
        kernel.anyMessage.connect((_, { msg }) => {
          if (msg.header.msg_type === 'execute_reply') safe_cells.set(kernel, msg.metadata.nbos?.safe_cell);
        });
        // Each cell names the notebook's choice, so the choice holds in every kernel and after every restart.
        const execute = kernel.requestExecute.bind(kernel);
        kernel.requestExecute = (content, dispose, metadata) => {
          const notebook_gpus = metadata?.cellId && choice_of(notebook);
          const named = Number.isInteger(notebook_gpus) ? { ...metadata, nbos: { ...metadata.nbos, notebook_gpus } } : metadata;
          return execute(content, dispose, named);
        };
        refresh();
      });
    };
    notebooks.forEach(follow);
    notebooks.widgetAdded.connect((_, notebook) => follow(notebook));
    notebooks.currentChanged.connect(refresh);
    app.shell.currentChanged?.connect(refresh);
    document.addEventListener('visibilitychange', refresh);
    bar?.registerStatusItem('nbos:status', {
      item,
      align: 'left',
      rank: 2,
      priority: 3,
      isActive: () => Boolean(kernel_of(shown())),
      activeStateChanged: changed
    });

    const choose = async notebook => {
      const [record, hosts] = await Promise.all([request(`api/cluster/kernels/${kernel_of(notebook).id}`), request('api/cluster/hosts')]);
      const before = choice_of(notebook);
      const counts = new Set([...Array(1 + Math.max(0, ...hosts.map(host => host.gpus.length))).keys(), before ?? 0]);
      const select = element(
        'select',
        { 'aria-label': 'GPUs of this notebook' },
        element('option', { value: '' }, `Default of the kernel (${gpus(record.resources.gpus)})`),
        ...[...counts].map(count => element('option', { value: count }, count ? gpus(count) : 'No GPU'))
      );
      select.value = before ?? '';
      const use = element('div', {}, element('p', {}, 'Asking for your use of GPUs…'));
      figures(request, record).then(
        tables => use.replaceChildren(...tables),
        error => use.replaceChildren(element('p', {}, error.message))
      );
      const help = 'Each cell that may use a GPU gets them while it runs. The choice is saved with the notebook. %gpu and %%gpu come first.';
      const link = element('a', { href: `${app.serviceManager.serverSettings.baseUrl}cluster`, target: '_blank' }, 'See who has the GPUs now');
      const body = new widgets.Widget({ node: element('div', { class: 'nbos-gpus' }, select, element('p', {}, help), use, link) });
      const { button } = await showDialog({ title: `GPUs of ${notebook.title.label}`, body, buttons: [Dialog.cancelButton(), Dialog.okButton()] });
      if (!button.accept || select.value === String(before ?? '')) return;
      const { gpus: _, ...saved } = notebook.model.getMetadata('nbos') ?? {};
      if (select.value) saved.gpus = Number(select.value);
      if (Object.keys(saved).length) notebook.model.setMetadata('nbos', saved);
      else notebook.model.deleteMetadata('nbos');
      draw();
    };
    app.commands.addCommand('nbos:gpus', {
      label: 'Choose GPUs…',
      isEnabled: () => Boolean(kernel_of(notebooks.currentWidget)),
      execute: () => choose(notebooks.currentWidget).catch(error => showErrorMessage('Choose GPUs', error.message))
    });
    menu?.kernelMenu.addGroup([{ command: 'nbos:gpus' }], 14);
    palette?.addItem({ command: 'nbos:gpus', category: 'Kernel' });
  };

  offer('nbos-status', lab => ({
    id: 'nbos:status',
    description: "Shows a notebook's host, GPUs and replicas, and chooses its GPUs.",
    optional: [lab.notebook.INotebookTracker, lab.statusbar.IStatusBar, lab.apputils.ICommandPalette, lab.mainmenu.IMainMenu],
    activate: (...parts) => activate(lab, ...parts)
  }));
})();

