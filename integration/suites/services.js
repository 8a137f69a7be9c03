// A notebook's life through @jupyterlab/services, with which JupyterLab and VS Code reach a server. The library validates every answer.
const assert = require('node:assert/strict');
const { ContentsManager, KernelManager, KernelSpecManager, ServerConnection, SessionManager } = require('@jupyterlab/services');

const { NBOS_URL: baseUrl, NBOS_TOKEN: token } = process.env;
const wsUrl = baseUrl.replace('http', 'ws');
const serverSettings = ServerConnection.makeSettings({ baseUrl, wsUrl, token, appendToken: true, WebSocket: require('ws') });
const headers = { Authorization: `token ${token}` };

async function run(kernel, code, onOutput = () => {}) {
  const future = kernel.requestExecute({ code, allow_stdin: true, stop_on_error: false });
  let text = '';
  future.onIOPub = ({ content }) => {
    text += content.text ?? '';
    if (content.text) onOutput();
  };
  future.onStdin = ({ header }) => future.sendInputReply({ status: 'ok', value: 'Ada' }, header);
  return { ...(await future.done).content, text };
}

async function main() {
  // VS Code asks first whether this is a JupyterHub, then for what runs, and starts a session on a file that it deletes at once.
  assert.equal((await fetch(`${baseUrl}/hub/api`, { headers })).status, 404);
  const specs = new KernelSpecManager({ serverSettings });
  const kernelManager = new KernelManager({ serverSettings });
  const sessions = new SessionManager({ serverSettings, kernelManager });
  const contents = new ContentsManager({ serverSettings });
  await Promise.all([specs.ready, kernelManager.ready, sessions.ready]);
  const untitled = await contents.newUntitled({ type: 'notebook' });
  const { path } = await contents.rename(untitled.path, 'a-jvsc-1.ipynb');
  const session = await sessions.startNew({ path, name: 'a.ipynb', type: 'notebook', kernel: { name: specs.specs.default } });
  await contents.delete(path);
  const { kernel } = session;
  assert.equal((await kernel.info).language_info.name, 'python');

  assert.equal((await run(kernel, 'name = input(); print(name)')).text, 'Ada\n');
  assert.ok((await kernel.requestComplete({ code: 'nam', cursor_pos: 3 })).content.matches.includes('name'));
  assert.ok((await kernel.requestInspect({ code: 'name', cursor_pos: 2, detail_level: 0 })).content.found);

  const opened = new Promise(resolve => kernel.registerCommTarget('echo', resolve));
  await run(kernel, "import comm\nc = comm.create_comm(target_name='echo')\nc.on_msg(lambda m: c.send({}, buffers=m['buffers']))");
  const comm = await opened;
  const echoes = async () => {
    const answer = new Promise(resolve => (comm.onMsg = resolve));
    comm.send({}, {}, [new Uint8Array([0, 255, 7]).buffer]);
    const [view] = (await answer).buffers;
    assert.deepEqual([...new Uint8Array(view.buffer, view.byteOffset, view.byteLength)], [0, 255, 7]);
  };
  await echoes();
  assert.ok((await fetch(`${baseUrl}/api/cluster/kernels/${kernel.id}/handover`, { method: 'POST', headers, body: '{}' })).ok);
  await echoes();

  await kernel.reconnect();
  const slow = await run(kernel, 'import time; print(name, flush=True); time.sleep(600)', () => kernel.interrupt());
  assert.deepEqual([slow.text, slow.ename], ['Ada\n', 'KeyboardInterrupt']);
  await session.setPath('b.ipynb');
  assert.equal((await sessions.findByPath('b.ipynb')).kernel.id, kernel.id);
  await kernel.restart();
  const first = await run(kernel, 'name');
  assert.deepEqual([first.ename, first.execution_count], ['NameError', 1]);
  await session.shutdown();
  await kernelManager.refreshRunning();
  assert.equal(await kernelManager.findById(kernel.id), undefined);
}

// The managers poll for ever.
main().then(() => process.exit(0));
