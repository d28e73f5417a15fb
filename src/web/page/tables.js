// The lists of nodes, proxies, groups and events, and the figures of memory, spilling and search indexes.

/** @import { Cluster, Events, Member, Replica, Traffic } from './api.js' */
import { byId, element, groupLabel, update } from './dom.js';
import { bytes, count, day, duration, micros, optional, plural, time } from './format.js';

/** @type {Record<Member['state'], string>} */
const TONES = {
  up: 'good',
  joining: 'warn',
  leaving: 'warn',
  returned: 'warn',
  full: 'bad',
  down: 'bad',
  lost: 'bad',
};

/** @type {(a: { address: string }, b: { address: string }) => number} */
const byAddress = (a, b) => a.address.localeCompare(b.address, 'en', { numeric: true });

/** @type {(cluster: Cluster, traffic: Traffic) => void} */
export function showNodes(cluster, traffic) {
  const nodes = [...cluster.nodes].sort(byAddress);
  const hasZones = nodes.some((node) => node.zone);
  const hasHistory = nodes.some((node) => typeof node.history_seconds === 'number');
  const rows = nodes.map((node) => {
    const figures = traffic.nodes.find(({ id }) => id === node.id);
    const led = cluster.groups.filter((group) => group.leader === node.id).map((group) => groupLabel(group.id));
    return [
      element('span', '', node.address, ' ', element('small', '', node.id === cluster.asked ? 'this node' : '')),
      element('span', `badge ${TONES[node.state]}`, node.state),
      led.length > 0 ? element('span', '', ...led) : '–',
      optional(figures?.requests_per_second, count),
      optional(figures?.clients, count),
      memoryUse(node),
      optional(cluster.conditions.find((condition) => condition.node === node.id)?.disk_free_bytes, bytes),
      optional(figures?.sync_p50_us, micros),
      optional(figures?.uptime_seconds, duration),
      figures?.version ?? '–',
      ...(hasZones ? [node.zone ?? '–'] : []),
      ...(hasHistory ? [optional(node.history_seconds ?? undefined, duration)] : []),
    ];
  });
  const headings = [
    'Address',
    'State',
    'Leads',
    'Requests/s',
    'Clients',
    'Memory',
    'Free disk',
    'Disk sync',
    'Uptime',
    'Version',
  ];
  showTable('nodes', [...headings, ...(hasZones ? ['Zone'] : []), ...(hasHistory ? ['History'] : [])], rows);
}

/** @type {(cluster: Cluster, traffic: Traffic) => void} */
export function showProxies({ proxies, asked }, traffic) {
  const reported = new Map(traffic.nodes.map((node) => [node.id, node]));
  const rows = [...proxies].sort(byAddress).map(({ id, address, connected }) => {
    const figures = reported.get(id);
    return [
      element('span', '', address, ' ', element('small', '', id === asked ? 'this proxy' : '')),
      connected ? element('span', 'badge good', 'up') : element('span', 'badge warn', 'away'),
      optional(figures?.requests_per_second, count),
      optional(figures?.clients, count),
      optional(figures?.uptime_seconds, duration),
      figures?.version ?? '–',
    ];
  });
  const clientCount = proxies.reduce((sum, { id }) => sum + (reported.get(id)?.clients ?? 0), 0);
  byId('proxies-card').hidden = proxies.length === 0;
  update(byId('proxy-clients'), [new Text(plural(clientCount, 'client'))]);
  showTable('proxies', ['Address', 'State', 'Requests/s', 'Clients', 'Uptime', 'Version'], rows);
}

/** @type {(cluster: Cluster) => void} */
export function showGroups(cluster) {
  const nodes = new Map(cluster.nodes.map((node) => [node.id, node]));
  const [meta, ...groups] = cluster.groups;
  const rows = [...groups, meta].map((group) => {
    const lags = group.replicas.flatMap((replica) => replica.lag_entries ?? []);
    return [
      groupLabel(group.id),
      nodes.get(group.leader ?? '')?.address ?? element('span', 'badge bad', 'no leader'),
      element('span', '', ...group.replicas.map((replica) => replicaDot(replica, nodes.get(replica.node)))),
      group === meta ? '–' : count(group.slot_count),
      optional(group.keys, count),
      lags.length > 0 ? count(Math.max(...lags)) : '–',
    ];
  });
  showTable('groups', ['Group', 'Leader', 'Replicas', 'Slots', 'Keys', 'Lag (entries)'], rows);
}

/** @type {(cluster: Cluster) => void} */
export function showSpread({ spread }) {
  byId('spread-card').hidden = !spread;
  if (!spread) return;
  const prefixes = element('code', 'key', spread.prefixes.join(' '));
  const rows = [
    [
      'At home',
      'all others',
      groupLabel(spread.home_group),
      optional(spread.home_keys, count),
      optional(spread.home_bytes, bytes),
    ],
    ['Spread', prefixes, 'all', optional(spread.spread_keys, count), optional(spread.spread_bytes, bytes)],
  ];
  showTable('spread', ['Place', 'Prefixes', 'Groups', 'Keys', 'Memory'], rows);
  const refused = `Refused because of this setting: ${plural(spread.refusals, 'request')}. “Find keys” shows the last.`;
  byId('spread-note').textContent = spread.refusals > 0 ? refused : '';
}

/** @type {(cluster: Cluster) => void} */
export function showCache({ evict_only: list, nodes }) {
  byId('cache-card').hidden = !list;
  if (!list) return;
  const entries = list.entries.map((entry) => [
    element('code', 'key', entry),
    entry.startsWith('keep=') ? 'Protected' : `Evicted by ${list.policy}`,
    list.unmatched_entries.includes(entry) ? element('span', 'badge warn', 'has matched no key') : '–',
  ]);
  showTable('cache-list', ['Entry', 'Its keys are', 'Warning'], [...entries, ['All other keys', 'Protected', '–']]);
  const rows = [...nodes].sort(byAddress).map(({ id, address }) => {
    const sizes = list.nodes.find(({ node }) => node === id);
    return [
      element('span', '', address, ' ', element('small', '', sizes?.is_recounting ? 'still counting' : '')),
      optional(sizes?.evictable_keys, count),
      optional(sizes?.evictable_bytes, bytes),
      optional(sizes?.protected_keys, count),
      optional(sizes?.protected_bytes, bytes),
    ];
  });
  showTable('cache', ['Address', 'Evictable keys', 'Evictable memory', 'Protected keys', 'Protected memory'], rows);
}

/** @type {(cluster: Cluster) => void} */
export function showMemory({ memory, nodes, asked }) {
  const rows = [...nodes].sort(byAddress).map(({ address, memory }) => {
    const limit = memory?.max_bytes || undefined;
    const room = memory && limit && Math.max(0, limit - memory.used_bytes);
    const limitText = memory && !limit ? 'none' : optional(limit, bytes);
    return [address, optional(memory?.used_bytes, bytes), limitText, optional(room, bytes)];
  });
  showTable('room', ['Address', 'Data', 'Limit for data', 'Room left'], rows);
  // A proxy's own memory says nothing about the room for data.
  byId('process').hidden = !nodes.some(({ id }) => id === asked);
  const sums = ['Limit', 'Charge', 'Free', 'Capacity', 'Overhead'];
  const headings = [...sums, 'Clients', 'Writes', 'Log', 'Transfers', 'Scripts', 'Search'];
  showTable('memory', headings, [headings.map((name) => bytes(memory[`${name.toLowerCase()}_bytes`]))]);
}

/** @type {(cluster: Cluster) => void} */
export function showSpill({ spill }) {
  byId('spill-card').hidden = spill.max_bytes === 0;
  const row = [
    count(spill.cold_keys),
    bytes(spill.cold_bytes),
    `${bytes(spill.file_bytes)} of ${bytes(spill.max_bytes)}`,
    count(spill.reads),
    spill.reads > 0 ? `${(spill.read_microseconds / spill.reads / 1000).toFixed(1)} ms` : '–',
    spill.stopped ? element('span', 'badge bad', 'the disk takes no more') : bytes(spill.written_bytes),
  ];
  showTable('spill', ['Keys', 'Data', 'Files', 'Reads', 'Mean time', 'Written'], [row]);
}

/** @type {(cluster: Cluster) => void} */
export function showSearch({ cluster_search: search }) {
  byId('search-card').hidden = search.indexes === 0;
  const row = [
    count(search.indexes),
    count(search.documents),
    bytes(search.bytes),
    count(search.backlog_keys),
    search.paused > 0 ? element('span', 'badge bad', 'waiting for memory') : count(search.backlog_key_slots),
    count(search.queries),
    search.queries > 0 ? `${(search.query_micros / search.queries / 1000).toFixed(1)} ms` : '–',
  ];
  const headings = ['Indexes', 'Documents', 'Memory', 'Keys to index', 'Key slots to scan', 'Queries', 'Mean time'];
  showTable('search', headings, [row]);
}

/** @type {(report: Events) => void} */
export function showEvents({ events }) {
  const items = events.map(({ time_ms, what, why }) => {
    const text = element('p', '', what, element('span', 'muted', why && ` · ${why}`));
    return element('li', '', element('span', 'muted', `${day(time_ms)}, ${time(time_ms)}`), text);
  });
  update(byId('events'), items);
}

/** @type {(id: string, headings: string[], rows: (Node | string)[][]) => void} */
export function showTable(id, headings, rows) {
  /** @type {(content: Node | string, column: number) => HTMLElement} */
  const cell = (content, column) => {
    const made = element('td', '', content);
    // A narrow screen shows each cell under its own heading.
    made.dataset.heading = headings[column];
    return made;
  };
  const head = element('tr', '', ...headings.map((heading) => element('th', '', heading)));
  const body = rows.map((cells) => element('tr', '', ...cells.map(cell)));
  update(byId(id), [element('thead', '', head), element('tbody', '', ...body)]);
}

/** @type {(node: Member) => Node | string} */
function memoryUse({ memory }) {
  if (!memory?.max_bytes) return optional(memory?.used_bytes, bytes);
  const meter = element('span', 'meter');
  meter.style.setProperty('--filled', `${(100 * memory.used_bytes) / memory.max_bytes}%`);
  return element('span', '', meter, bytes(memory.used_bytes), element('small', '', ` of ${bytes(memory.max_bytes)}`));
}

/** @type {(replica: Replica, node: Member | undefined) => HTMLElement} */
function replicaDot(replica, node) {
  const [tone, state] = replicaState(replica, node);
  const dot = element('span', `replica ${tone}`);
  dot.role = 'img';
  dot.title = `${node?.address ?? replica.node}: ${state}`;
  return dot;
}

/** @type {(replica: Replica, node: Member | undefined) => [tone: string, state: string]} */
function replicaState(replica, node) {
  if (!node || node.state === 'down' || node.state === 'lost') return ['bad', 'down'];
  if (replica.lost_entries) return ['bad', 'has lost entries'];
  if (replica.stalled_seconds !== null) return ['warn', `stalled for ${duration(replica.stalled_seconds)}`];
  if (replica.leaving) return ['', 'leaving'];
  return replica.voter ? ['good', 'voter'] : ['', 'learner'];
}
