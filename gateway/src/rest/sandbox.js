// A page without an origin gets an exception when it touches its storage or its cookies, and many apps do so at their start. These
// stand-ins keep the values until the page is closed.
(() => {
  const storage = () => {
    const items = {};
    const methods = {
      getItem: key => (Object.hasOwn(items, key) ? items[key] : null),
      setItem: (key, value) => void (items[key] = String(value)),
      removeItem: key => void delete items[key],
      clear: () => Object.keys(items).forEach(key => delete items[key]),
      key: index => Object.keys(items)[index] ?? null,
      get length() {
        return Object.keys(items).length;
      }
    };
    return Object.setPrototypeOf(items, methods);
  };
  for (const name of ['localStorage', 'sessionStorage']) {
    Object.defineProperty(window, name, { value: storage(), configurable: true });
  }

  const cookies = new Map();
  Object.defineProperty(document, 'cookie', {
    get: () => [...cookies.values()].join('; '),
    set: text => {
      const [pair] = String(text).split(';');
      cookies.set(pair.split('=')[0].trim(), pair.trim());
    },
    configurable: true
  });

  // A worker's script must have the page's origin, but may load others. TensorBoard draws its curves in a worker.
  window.Worker = class extends Worker {
    constructor(script, options) {
      const address = new URL(script, document.baseURI);
      const quoted = JSON.stringify(address.href);
      const code = options?.type === 'module' ? `import ${quoted};` : `importScripts(${quoted});`;
      const loader = `data:text/javascript,${encodeURIComponent(code)}`;
      super(address.protocol.startsWith('http') ? loader : script, options);
    }
  };
})();
