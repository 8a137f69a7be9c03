// TensorBoard, Gradio, Dask and their like show frames and links for a port of "this machine", which is the kernel's host and not the
// browser's. These go through the gateway instead if the kernel listens there. The notebook's file keeps the original addresses.
(() => {
  const LOCAL = ['localhost', '127.0.0.1', '0.0.0.0', '[::1]', location.hostname];
  // Milliseconds before each question. A server may print its address before it listens.
  const PAUSES = [0, 1000, 4000, 15000];
  const SHOWN = '.jp-OutputArea iframe[src], .jp-OutputArea a[href]';

  const watch = (app, panel, context) => {
    const { baseUrl } = app.serviceManager.serverSettings;
    const questions = new Map();

    // The address of a port at the gateway. Null if no kernel of the user listens there.
    const find = async port => {
      await context.sessionContext.ready;
      for (const pause of PAUSES) {
        await new Promise(done => setTimeout(done, pause));
        const kernel = context.sessionContext.session?.kernel;
        if (!kernel) continue;
        // TensorBoard uses the server of another notebook if that shows the same directory.
        for (const path of pause ? [`${kernel.id}/${port}`, port] : [`${kernel.id}/${port}`]) {
          const answer = await fetch(`${baseUrl}proxy/${path}/`, { redirect: 'manual' }).catch(() => null);
          if (answer?.type === 'opaqueredirect') return `${baseUrl}proxy/${path}`;
        }
      }
      return null;
    };

    const lead = async element => {
      const name = element.tagName === 'IFRAME' ? 'src' : 'href';
      const written = element.getAttribute(name);
      if (!URL.canParse(written)) return;
      const { protocol, hostname, port, host, pathname, search, hash } = new URL(written);
      if (!protocol.startsWith('http') || !port || !LOCAL.includes(hostname) || host === location.host) return;
      if (!questions.has(port)) questions.set(port, find(port).finally(() => questions.delete(port)));
      const root = await questions.get(port);
      if (root && element.getAttribute(name) === written) element.setAttribute(name, root + pathname + search + hash);
    };

    const observer = new MutationObserver(changes => {
      for (const change of changes) {
        for (const node of change.type === 'attributes' ? [change.target] : change.addedNodes) {
          if (node.matches?.(SHOWN)) lead(node);
          node.querySelectorAll?.(SHOWN).forEach(lead);
        }
      }
    });
    observer.observe(panel.node, { subtree: true, childList: true, attributeFilter: ['src', 'href'] });
    panel.disposed.connect(() => observer.disconnect());
  };

  const plugin = {
    id: 'nbos:web-apps',
    description: 'Shows the web apps of cells through the gateway.',
    autoStart: true,
    activate: app => {
      app.docRegistry.addWidgetExtension('Notebook', { createNew: (panel, context) => watch(app, panel, context) });
    }
  };

  window._JUPYTERLAB = window._JUPYTERLAB || {};
  window._JUPYTERLAB['nbos-web-apps'] = {
    init: () => {},
    get: async () => () => ({ __esModule: true, default: plugin })
  };
})();
