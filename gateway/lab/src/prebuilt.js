// The beginning of each script of the gateway that uses JupyterLab's components. It makes the script a prebuilt extension, without a bundler.

// Users' names and code only ever become text nodes.
const element = (tag, attributes, ...children) => {
  const node = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
};

const kernel_of = notebook => notebook?.sessionContext.session?.kernel;

// Calls `follow` once with each kernel that the notebook has or gets.
const on_kernels = (notebook, follow) => {
  let last = null;
  const look = () => {
    const kernel = kernel_of(notebook);
    if (kernel && kernel !== last) follow((last = kernel));
  };
  notebook.sessionContext.kernelChanged.connect(look);
  look();
};

// Gives a function that asks the gateway: with GET, or with POST if there is a body.
const requester = (services, app) => async (path, body) => {
  const settings = app.serviceManager.serverSettings;
  const init = body ? { method: 'POST', body: JSON.stringify(body) } : {};
  const answer = await services.ServerConnection.makeRequest(settings.baseUrl + path, init, settings);
  const json = await answer.json();
  if (!answer.ok) throw Object.assign(new Error(json.message), { code: json.code, status: answer.status });
  return json;
};

// The page shares its own copies of these packages with every extension.
const PACKAGES = {
  application: '@jupyterlab/application',
  apputils: '@jupyterlab/apputils',
  coreutils: '@jupyterlab/coreutils',
  mainmenu: '@jupyterlab/mainmenu',
  notebook: '@jupyterlab/notebook',
  rendermime: '@jupyterlab/rendermime',
  services: '@jupyterlab/services',
  signaling: '@lumino/signaling',
  statusbar: '@jupyterlab/statusbar',
  ui: '@jupyterlab/ui-components',
  widgets: '@lumino/widgets'
};

// Adds a plugin to the script's extension. `make` gets those packages, and describes the plugin.
const makers = [];
const offer = (extension, make) => {
  makers.push(make);
  let shared = {};
  const load = async ([key, name]) => {
    const versions = Object.values(shared[name]);
    const factory = await (versions.find(({ loaded }) => loaded) ?? versions[0]).get();
    return [key, factory()];
  };
  window._JUPYTERLAB = window._JUPYTERLAB || {};
  window._JUPYTERLAB[extension] = {
    init: scope => {
      shared = scope;
    },
    get: async () => {
      const lab = Object.fromEntries(await Promise.all(Object.entries(PACKAGES).map(load)));
      return () => ({ __esModule: true, default: makers.map(make => ({ autoStart: true, ...make(lab) })) });
    }
  };
};

