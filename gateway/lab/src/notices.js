// Messages of nbos look like notices, and not like errors of the user's code. The notebook's file keeps them as plain text.
(() => {
  const STDERR = 'application/vnd.jupyter.stderr';
  const ERROR = 'application/vnd.jupyter.error';
  // The forms of the replica and of the Python process. A progress bar may stand before them in the same line.
  const NOTICE = /((?:\[(?:NB\d{4}|nbos)\] |^nbos: |(?:nbos|^UsageError): NB\d{4}: ).*)\n?/m;
  // A gateway that was killed is back within this time.
  const QUIET_FOR = 4000;
  const ASKED_EVERY = 1000;

  const STYLE = `
    .nbos-stderr > .jp-RenderedText { padding-left: 1ch; }
    .nbos-notice { margin: 2px 0; padding: 4px 10px; border-left: 3px solid var(--jp-brand-color1); background: var(--jp-layout-color2);
      color: var(--jp-ui-font-color1); font: var(--jp-ui-font-size1) / 1.5 var(--jp-ui-font-family); white-space: pre-wrap; overflow-wrap: anywhere; }
    .nbos-notice.nbos-stopped { border-color: var(--jp-warn-color1); }
  `;

  // The parts of an output in their order. The text of user code is at the even places, and may be empty.
  const parts_of = ({ data }) => {
    const [text, error] = [[data[STDERR] ?? ''].flat().join(''), data[ERROR]];
    if (!error) return text.split(NOTICE);
    // An error with lines of the user's code keeps its traceback.
    const is_ours = /^\[?NB\d{4}\b/.test(error.evalue) && !/\bline \d|:\d+\b.*, in /.test(text.replace(/\x1b\[[\d;]*m/g, '').replace(error.evalue, ''));
    return is_ours ? ['', `${error.ename}: ${error.evalue}`] : [text];
  };

  const show_notices = ({ rendermime, widgets }, registry) => {
    const usual = registry?.getFactory(STDERR);
    if (!usual) return;
    document.head.append(element('style', {}, STYLE));
    const createRenderer = options => {
      const panel = new widgets.Panel();
      panel.addClass('nbos-stderr');
      // A stream grows at its end, so each part keeps its widget, and JupyterLab's renderer draws only the new text.
      const drawn = [];
      const draw = (model, text, at) => {
        const part = (drawn[at] ??= { widget: at % 2 ? new widgets.Widget() : usual.createRenderer(options), text: '' });
        if (!part.widget.parent) panel.addWidget(part.widget);
        part.widget.setHidden(!text.trim());
        if (part.text === text) return;
        part.text = text;
        if (at % 2 === 0) return part.widget.renderModel(new rendermime.MimeModel({ trusted: model.trusted, data: { ...model.data, [STDERR]: text } }));
        part.widget.addClass('nbos-notice');
        part.widget.toggleClass('nbos-stopped', Boolean(model.data[ERROR]) || text.startsWith('UsageError'));
        // Programs read the released forms in the file, and people see one form.
        part.widget.node.textContent = text.replace(/^nbos: (?:(NB\d{4}): )?/, (_, code) => `[${code ?? 'nbos'}] `);
      };
      panel.renderModel = async model => {
        const parts = parts_of(model);
        drawn.splice(parts.length).forEach(({ widget }) => widget.dispose());
        await Promise.all(parts.map((text, at) => draw(model, text, at)));
      };
      return panel;
    };
    registry.addFactory({ ...usual, mimeTypes: [STDERR], createRenderer });
  };

  // JupyterLab's own dialog opens at the first failure, and stays when the gateway is back.
  const while_away = ({ apputils, services }, app) => {
    const settings = app.serviceManager.serverSettings;
    const is_back = () =>
      services.ServerConnection.makeRequest(`${settings.baseUrl}api`, { signal: AbortSignal.timeout(QUIET_FOR) }, settings).then(
        answer => answer.status < 500,
        () => false
      );
    const wait = async () => {
      const since = Date.now();
      let dialog = null;
      while (!(await is_back())) {
        if (!dialog && Date.now() - since > QUIET_FOR) {
          const body = 'The page cannot reach nbos, and keeps trying. This message closes when nbos answers again.';
          dialog = new apputils.Dialog({ title: 'Server Connection Error', body, buttons: [apputils.Dialog.cancelButton({ label: 'Close' })] });
          dialog.launch().catch(() => {});
        }
        await new Promise(resolve => setTimeout(resolve, ASKED_EVERY));
      }
      dialog?.reject();
    };
    let waiting = null;
    return () => (waiting ??= wait().finally(() => (waiting = null)));
  };

  offer('nbos-status', lab => ({
    id: 'nbos:notices',
    description: 'Shows messages of nbos as notices.',
    optional: [lab.rendermime.IRenderMimeRegistry],
    activate: (_, registry) => show_notices(lab, registry)
  }));
  offer('nbos-status', lab => ({
    id: 'nbos:connection-lost',
    description: 'Says that the gateway is away, for as long as it is.',
    provides: lab.application.IConnectionLost,
    activate: app => while_away(lab, app)
  }));
})();
