// All tabs share one login, which may change. So each request names the user for whom this page was loaded, and the gateway refuses it
// under another login. This script runs before JupyterLab takes its copies of `fetch` and `WebSocket`.
(() => {
  const { nbosUser, baseUrl } = JSON.parse(document.getElementById('jupyter-config-data')?.textContent ?? '');
  const HEADER = 'X-Nbos-User';
  /** @param {string | URL} address */
  const is_ours = address => {
    const { host, pathname, searchParams } = new URL(address, location.href);
    return host === location.host && pathname.startsWith(baseUrl) && !searchParams.has('token');
  };

  const plain_fetch = window.fetch;
  window.fetch = async (...given) => {
    const request = new Request(...given);
    if (!is_ours(request.url) || request.headers.has('Authorization')) return plain_fetch(request);
    request.headers.set(HEADER, nbosUser);
    const answer = await plain_fetch(request);
    if ([401, 403].includes(answer.status)) dispatchEvent(new Event('nbos-refused'));
    return answer;
  };

  const plain_open = XMLHttpRequest.prototype.open;
  /** @param {[string, string | URL, ...unknown[]]} given */
  XMLHttpRequest.prototype.open = function (...given) {
    Reflect.apply(plain_open, this, given);
    if (is_ours(given[1])) this.setRequestHeader(HEADER, nbosUser);
  };

  window.WebSocket = class extends WebSocket {
    /**
     * @param {string | URL} address
     * @param {[protocols?: string | string[]]} rest
     */
    constructor(address, ...rest) {
      const url = new URL(address, location.href);
      if (is_ours(url)) url.searchParams.set('nbos_user', nbosUser);
      super(url, ...rest);
    }
  };
})();
