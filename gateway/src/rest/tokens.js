// The page `/tokens`. Addresses are relative, because the gateway may be below a prefix.
(() => {
  const ANSWER_WITHIN = 20000;

  /** @param {string} id */
  const at = id => /** @type {HTMLElement} */ (document.getElementById(id));
  /** @param {string} time */
  const day = time => new Date(time).toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' });

  /**
   * @param {string} method
   * @param {string} path
   * @param {object} [body]
   */
  const ask = async (method, path, body) => {
    const headers = { 'X-Nbos-User': at('user').textContent ?? '' };
    const answer = await fetch(`api/me/tokens${path}`, { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(ANSWER_WITHIN) });
    if (answer.status === 401) location.reload();
    const content = answer.status === 204 ? null : await answer.json();
    if (!answer.ok) throw new Error(content.message);
    return content;
  };

  /** @param {Promise<unknown>} [change] */
  const draw_after = async change => {
    try {
      await change;
      at('rows').replaceChildren(...(await ask('GET', '')).map(row));
      at('trouble').textContent = '';
    } catch (error) {
      at('trouble').textContent = /** @type {Error} */ (error).message;
    }
  };

  /** @param {{id: string, note: string, created: string, expires: string}} token */
  const row = ({ id, note, created, expires }) => {
    const [line, button] = [document.createElement('tr'), document.createElement('button')];
    button.textContent = 'Revoke';
    button.onclick = () => {
      if (at('made').dataset.id === id) at('made').hidden = true;
      draw_after(ask('DELETE', `/${id}`));
    };
    for (const content of [note, id, day(created), day(expires), button]) line.insertCell().append(content);
    return line;
  };

  const make = async () => {
    const form = new FormData(/** @type {HTMLFormElement} */ (at('form')));
    const { id, token } = await ask('POST', '', { note: form.get('note'), expires: form.get('expires') });
    const address = new URL('.', location.href).href;
    at('secret').textContent = token;
    at('editor').textContent = `${address}?token=${token}`;
    at('shell').textContent = `export NBOS_TOKEN=${token}\nnbos kernels --url ${address.slice(0, -1)}`;
    at('made').dataset.id = id;
    at('made').hidden = false;
  };

  at('form').onsubmit = event => {
    event.preventDefault();
    draw_after(make());
  };
  draw_after();
})();
