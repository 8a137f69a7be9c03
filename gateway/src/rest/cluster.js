// The page `/cluster`. Addresses are relative, because the gateway may be below a prefix.
(() => {
  // The filter finds the rows beyond these.
  const MAX_ROWS = 40;
  const MAX_MOVES = 100;
  const ANSWER_WITHIN = 15000;
  // Okabe and Ito's colours, which people with any colour vision tell apart. All further users share the grey.
  const COLOURS = ['#0072b2', '#e69f00', '#009e73', '#cc79a7', '#56b4e9', '#d55e00', '#b8a900'];
  const OTHERS = '#8b8d98';
  const RANKS = ['waiting', 'busy', 'dead', 'restarting', 'starting', 'idle', 'asleep'];

  const at = id => document.getElementById(id);
  // Users' names and paths only ever become text nodes and attribute values.
  const fill = (node, attributes, children) => {
    for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
    node.append(...children);
    return node;
  };
  const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);
  const svg = (tag, attributes, ...children) => fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);
  const note = text => html('p', { class: 'faint' }, text);
  const figure = (id, value, text) => at(id).replaceChildren(html('div', { class: 'figure' }, value), note(text));
  const sum = numbers => numbers.reduce((all, number) => all + number, 0);
  const number = value => value.toLocaleString('en', { maximumFractionDigits: Math.abs(value) < 10 ? 2 : 0 });
  const span = seconds => (seconds < 90 ? `${Math.round(seconds)} s` : seconds < 5400 ? `${Math.round(seconds / 60)} min` : `${number(seconds / 3600)} h`);
  const name_of = kernel => kernel.notebook || kernel.id.slice(0, 8);
  const table = (columns, rows, none) => {
    if (!rows.length) return [note(none)];
    const head = Object.entries(columns).map(([title, width]) => html('th', { style: `width: ${width}%` }, title));
    const cell = content => html('td', { title: content.textContent ?? content }, content);
    const body = rows.slice(0, MAX_ROWS).map(row => html('tr', {}, ...row.map(cell)));
    const rest = rows.length > MAX_ROWS ? [note(`and ${rows.length - MAX_ROWS} more`)] : [];
    return [html('table', {}, html('tr', {}, ...head), ...body), ...rest];
  };

  let overview = null;
  let timeline = null;
  let colours = new Map();
  const colour_of = user => colours.get(user) ?? OTHERS;

  const draw_summary = ({ problems, leader, voters, voters_up, gpus, kernels }) => {
    const level = problems.some(({ critical }) => critical) ? 'bad' : problems.length ? 'warn' : 'good';
    at('verdict').className = level;
    at('verdict').textContent = problems.length ? `${problems.length} problem${problems.length > 1 ? 's' : ''}` : 'All is well';
    at('control').textContent = `${voters_up} of ${voters} control nodes, ${leader ? `led by ${leader}` : 'no leader'}`;
    const line = ({ cause, advice, critical }) => html('p', {}, html('strong', { class: critical ? 'bad' : 'warn' }, cause), ` ${advice}`);
    at('problems').replaceChildren(...problems.map(line));
    const broken = (gpus.failed ?? 0) + (gpus.quarantined ?? 0);
    figure('gpus', `${gpus.leased ?? 0} of ${sum(Object.values(gpus))}`, `on ${overview.hosts.length} host${overview.hosts.length === 1 ? '' : 's'}${broken ? `; ${broken} out of order` : ''}`);
    const states = RANKS.filter(state => kernels[state]).map(state => `${kernels[state]} ${state}`);
    figure('sessions', `${overview.kernels.length}`, states.join(', ') || 'none is open');
  };

  const draw_hosts = () => {
    const kernels = new Map(overview.kernels.map(kernel => [kernel.id, kernel]));
    const square = ({ index, name, state, lease }) => {
      const kernel = kernels.get(lease?.holder);
      const title = `GPU ${index}, ${name}: ${kernel ? `${kernel.owner}, ${name_of(kernel)}` : (lease?.user ?? state)}`;
      return html('span', { class: `gpu ${state}`, title, style: lease ? `background: ${colour_of(kernel?.owner)}; border: 0` : '' });
    };
    const tile = ({ name, status, gpus, replicas, waiting }) => {
      const level = status === 'up' ? 'faint' : ['down', 'suspected'].includes(status) ? 'bad' : 'warn';
      const detail = status !== 'up' ? status : waiting ? `${waiting} waiting` : `${replicas} replica${replicas === 1 ? '' : 's'}`;
      const users = [...new Set(gpus.map(({ lease }) => kernels.get(lease?.holder)?.owner ?? lease?.user).filter(Boolean))].join(', ');
      return html('div', { class: 'host' }, html('div', { title: name }, html('strong', {}, name)), html('div', { class: level }, detail), ...gpus.map(square), html('div', { title: users }, users));
    };
    const order = (a, b) => (a.status === 'up') - (b.status === 'up') || a.name.localeCompare(b.name, 'en', { numeric: true });
    at('hosts').replaceChildren(...overview.hosts.toSorted(order).map(tile));
  };

  const draw_line = () => {
    const waited = kernel => Math.max(0, overview.now_ms - Date.parse(kernel.awaited.since)) / 1000;
    const line = overview.kernels.filter(({ awaited }) => awaited).sort((a, b) => waited(b) - waited(a));
    const place = ({ host, position }) => (host ? `no. ${position} on ${host}` : '');
    const rows = line.map(it => [it.owner, name_of(it), `${it.awaited.gpus}`, place(it.awaited), span(waited(it))]);
    at('line').replaceChildren(...table({ User: 20, Notebook: 36, GPUs: 10, Place: 20, For: 14 }, rows, 'No cell waits.'));
    figure('waits', `${line.length}`, line.length ? `the longest for ${span(waited(line[0]))}` : 'GPUs are lent at once');
  };

  const draw_kernels = () => {
    const words = at('filter').value.toLowerCase().split(/\s+/);
    const text = it => [it.id, it.owner, it.notebook, it.state, ...it.hosts].join(' ').toLowerCase();
    const rank = it => (it.lacking ? -2 : it.moving ? -1 : RANKS.indexOf(it.state));
    const shown = overview.kernels.filter(it => words.every(word => text(it).includes(word)));
    shown.sort((a, b) => rank(a) - rank(b) || a.owner.localeCompare(b.owner) || name_of(a).localeCompare(name_of(b)));
    const replica = (kernel, host) =>
      kernel.silent?.includes(host) ? html('s', { class: 'bad' }, host) : host === kernel.executor ? html('strong', {}, host) : host;
    const replicas = kernel => html('span', {}, ...kernel.hosts.flatMap(host => [replica(kernel, host), ' ']));
    const remark = ({ moving, lacking }) =>
      moving ? `${moving.from || 'new replica'} → ${moving.to} (${moving.why})` : lacking ? html('span', { class: 'warn' }, `${lacking} missing`) : '';
    const rows = shown.map(it => [it.owner, name_of(it), it.state, `${it.gpus || ''}`, replicas(it), remark(it)]);
    const columns = { User: 13, Notebook: 29, State: 9, GPUs: 6, 'Replicas (the bold one runs the cells)': 25, '': 18 };
    at('kernels').replaceChildren(...table(columns, rows, 'There is no such session.'));
  };

  // A move between two answers shows in the hosts that a kernel had before and has now.
  const moves = [];
  const note_moves = before => {
    const known = new Map(before?.kernels.map(kernel => [kernel.id, kernel]));
    const clock = new Date().toLocaleTimeString([], { hourCycle: 'h23' });
    for (const kernel of overview.kernels) {
      const old = known.get(kernel.id);
      if (!old) continue;
      const say = text => moves.unshift([clock, name_of(kernel), text]);
      const left = old.hosts.filter(host => !kernel.hosts.includes(host) && host !== old.moving?.to);
      const come = kernel.hosts.filter(host => !old.hosts.includes(host) || host === old.moving?.to);
      if (kernel.moving && !old.moving) say(`a replica is on its way to ${kernel.moving.to} (${kernel.moving.why})`);
      if (!kernel.moving && come.length) say(`a replica went ${left.length ? `from ${left.join(', ')} ` : ''}to ${come.join(', ')}`);
      if (old.executor && kernel.executor && old.executor !== kernel.executor) say(`cells run on ${kernel.executor}, no longer on ${old.executor}`);
    }
    moves.splice(MAX_MOVES);
    at('moves').replaceChildren(...table({ Time: 14, Notebook: 32, Change: 54 }, moves, 'Nothing has moved yet.'));
  };

  const draw_timeline = () => {
    const { users, since, until, reserved_hours, used_hours, saved_cost, currency } = timeline;
    const money = saved_cost ? `${number(saved_cost)} ${currency} ` : '';
    const against = `A GPU for each open session would have taken ${number(reserved_hours)}.`;
    figure('saved', `${number(reserved_hours - used_hours)} GPU-hours`, `${money}in the ${at('window').selectedOptions[0].text}. ${against}`);
    const ranked = Object.entries(users).sort(([, a], [, b]) => sum(b) - sum(a));
    const named = ranked.slice(0, COLOURS.length).sort(([a], [b]) => a.localeCompare(b));
    const rest = ranked.slice(COLOURS.length).map(([, means]) => means);
    colours = new Map(named.map(([user], place) => [user, COLOURS[place]]));
    const stack = rows => (rows[0] ?? []).map((_, step) => sum(rows.map(means => means[step])));
    const series = rest.length ? [...named, [`${rest.length} others`, stack(rest)]] : named;
    const totals = stack(series.map(([, means]) => means));
    const top = Math.max(2, 2 * Math.ceil(Math.max(...totals, 0) / 2));
    const [left, width, height] = [34, at('chart').clientWidth - 34, 144];
    const y = value => 8 + height * (1 - value / top);
    const marks = [0, top / 2, top].flatMap(value => [
      svg('line', { x1: left, x2: left + width, y1: y(value), y2: y(value) }),
      svg('text', { x: left - 6, y: y(value) + 4, 'text-anchor': 'end' }, `${value}`)
    ]);
    const format = { hour: '2-digit', minute: '2-digit', hourCycle: 'h23', weekday: until - since > 86400 ? 'short' : undefined };
    const clock = share => new Date(1000 * (since + share * (until - since))).toLocaleString([], format);
    for (const share of [0, 0.25, 0.5, 0.75, 1]) {
      const anchor = share === 0 ? 'start' : share === 1 ? 'end' : 'middle';
      marks.push(svg('text', { x: left + share * width, y: 167, 'text-anchor': anchor }, clock(share)));
    }
    const below = totals.map(() => 0);
    for (const [user, means] of series) {
      means.forEach((mean, step) => {
        if (!mean) return;
        below[step] += mean;
        const place = { x: left + (width * step) / means.length, y: y(below[step]), width: Math.max(1, width / means.length - 1), height: (height * mean) / top };
        marks.push(svg('rect', { ...place, fill: colour_of(user) }, svg('title', {}, `${user}: ${number(mean)} GPUs at ${clock(step / means.length)}`)));
      });
    }
    at('chart').replaceChildren(...marks);
    const key = ([user]) => html('span', {}, html('span', { class: 'gpu', style: `background: ${colour_of(user)}; border: 0` }), ` ${user}`);
    at('legend').replaceChildren(...(series.length ? series.map(key) : [note('No GPU was lent in this time.')]));
  };

  const ask = async path => {
    const headers = { 'X-Nbos-User': document.getElementById('user').textContent };
    const answer = await fetch(`api/cluster/${path}`, { headers, signal: AbortSignal.timeout(ANSWER_WITHIN) });
    if (answer.status === 401) location.reload();
    const body = await answer.json();
    if (body.code === 'NB0557') location.reload();
    if (!answer.ok) throw new Error(body.message);
    return body;
  };

  const look = async () => {
    try {
      const before = overview;
      overview = await ask('overview');
      draw_summary(overview.summary);
      [draw_hosts, draw_line, draw_kernels].forEach(draw => draw());
      note_moves(before);
    } catch (error) {
      Object.assign(at('verdict'), { className: 'bad', textContent: 'No answer' });
      at('problems').replaceChildren(html('p', { class: 'bad' }, `The figures below are old: ${error.message}`));
    }
  };

  const look_back = async () => {
    const minutes = at('window').value;
    // The accounts do not answer without the control nodes, which the list of problems says.
    const answer = await ask(`timeline?minutes=${minutes}`).catch(() => null);
    if (!answer || minutes !== at('window').value) return;
    timeline = answer;
    draw_timeline();
    if (overview) draw_hosts();
  };

  // A page that nobody sees costs the gateway nothing.
  const repeat = async (work, pause) => {
    const is_seen = !document.hidden;
    if (is_seen) await work();
    setTimeout(() => repeat(work, pause), is_seen ? pause() : 500);
  };
  repeat(look, () => overview?.fresh_for_ms ?? 2000);
  repeat(look_back, () => Math.max(5000, at('window').value * 200));
  at('filter').oninput = () => overview && draw_kernels();
  at('window').onchange = look_back;
  window.onresize = () => timeline && draw_timeline();
})();
