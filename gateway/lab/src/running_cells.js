// Shows cells as running that another page of the notebook has sent, with what they have shown and what they show from now on. JupyterLab
// itself knows only the cells that this page has sent, and none after a reload.
(() => {
  // A reply that was on its way has come by then.
  const SETTLED_AFTER = 2000;
  const ASKED_EVERY = 250;
  const ASKED_TIMES = 120;

  const follow = (kernel, widget, msg_id, connection) => {
    const known = widget.outputArea.future;
    if (known?.msg.header.msg_id === msg_id) {
      if (known.connection === connection) return;
      // JupyterLab forgets the new one as well if it disposes of this one later.
      known.dispose();
    }
    const header = {
      msg_id,
      msg_type: 'nbos_follow_request',
      session: kernel.clientId,
      username: kernel.username,
      date: new Date().toISOString(),
      version: '5.2'
    };
    const message = { channel: 'shell', header, parent_header: {}, metadata: {}, content: {}, buffers: [] };
    const future = kernel.sendShellMessage(message, true, false);
    future.connection = connection;
    widget.model.trusted = true;
    widget.outputArea.future = future;
    widget.model.executionState = 'running';
    future.done.then(
      reply => {
        widget.model.executionCount = reply.content.execution_count || null;
        widget.model.executionState = 'idle';
      },
      () => {}
    );
  };

  // A cell that was sent while the connection broke may never have arrived. It has its id, so it runs once whatever became of it. After a
  // restart of the kernel, which then has another session, it is not to run.
  const send_again = (kernel, widgets, session) => {
    for (const widget of widgets) {
      const request = widget.model.type === 'code' && widget.outputArea.future?.msg;
      const waits = request && widget.model.executionState === 'running' && request.header.session === kernel.clientId;
      if (waits && request.header.msg_type === 'execute_request' && kernel._kernelSession === session) {
        kernel._sendMessage(request);
      }
    }
  };

  // JupyterLab asks for a kernel's model before it connects again, and pauses for 10 to 30 s when the gateway is away. A gateway is back
  // within a second, so the question is repeated first.
  const ask_patiently = client => {
    if (!client?.getModel || client.isPatient) return;
    client.isPatient = true;
    const ask = client.getModel.bind(client);
    client.getModel = async id => {
      for (let left = ASKED_TIMES; ; left -= 1) {
        try {
          return await ask(id);
        } catch (error) {
          const is_away = error instanceof TypeError || [502, 503].includes(error.response?.status);
          if (!is_away || left === 1) throw error;
          await new Promise(resolve => setTimeout(resolve, ASKED_EVERY));
        }
      }
    };
  };

  const watch = (panel, context) => {
    let connection = 0;
    let session = null;
    const look = async () => {
      const kernel = context.sessionContext.session?.kernel;
      ask_patiently(kernel?._kernelAPIClient);
      if (kernel?.connectionStatus !== 'connected' || !panel.content.model) return;
      const answer = await fetch(`${kernel.serverSettings.baseUrl}api/kernels/${kernel.id}/cells`);
      const cells = answer.ok ? await answer.json() : [];
      if (panel.isDisposed || kernel.isDisposed) return;
      for (const { cell, msg_id, session } of cells) {
        const widget = panel.content.widgets.find(({ model }) => model.id === cell && model.type === 'code');
        if (widget && session !== kernel.clientId) follow(kernel, widget, msg_id, connection);
      }
    };
    const warn = error => console.warn('nbos:', error);
    context.sessionContext.connectionStatusChanged.connect((_, status) => {
      const kernel = context.sessionContext.session?.kernel;
      if (status === 'connecting') session = kernel?._kernelSession || session;
      if (status !== 'connected') return;
      connection += 1;
      look().catch(warn);
      const lost = session;
      session = null;
      const again = () => !kernel.isDisposed && !panel.isDisposed && send_again(kernel, panel.content.widgets, lost);
      if (lost) setTimeout(again, SETTLED_AFTER);
    });
    Promise.all([context.ready, context.sessionContext.ready]).then(look).catch(warn);
  };

  const plugin = {
    id: 'nbos:running-cells',
    description: 'Shows cells as running that another page has sent.',
    autoStart: true,
    activate: app => {
      app.docRegistry.addWidgetExtension('Notebook', { createNew: watch });
    }
  };

  window._JUPYTERLAB = window._JUPYTERLAB || {};
  window._JUPYTERLAB.nbos = {
    init: () => {},
    get: async () => () => ({ __esModule: true, default: plugin })
  };
})();
