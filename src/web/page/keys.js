// The tables of keys, prefixes and slow commands. They are made only on request, and a password stays in its field.

/** @import { Coverage, HottestKeys, Key, LargestKeys, Prefixes, RefusedKeys, SlowCommands } from './api.js' */
import { byId, element } from './dom.js';
import { bytes, count, day, micros, plural, time } from './format.js';
import { showTable } from './tables.js';

/**
 * @typedef {object} Reports
 * @property {HottestKeys} hottest
 * @property {LargestKeys} largest
 * @property {RefusedKeys} refused
 * @property {Prefixes} prefixes
 * @property {SlowCommands} slow
 */
/** @typedef {{ headings: string[], rows: (Node | string)[][], notes: string[] }} Table */

const PATHS = {
  hottest: 'hottest-keys',
  largest: 'largest-keys',
  refused: 'refused-keys',
  prefixes: 'prefixes',
  slow: 'slow-commands',
};
const ANSWER_MS_MAX = 20_000;
const UNAUTHORIZED = 401;
const FORBIDDEN = 403;

const rate = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 }).format;
const input = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (byId(id));

/** @type {(event: Event) => Promise<void>} */
export async function findKeys(event) {
  event.preventDefault();
  // A button with the attribute `disabled` would lose the keyboard's focus.
  if (byId('find-keys').ariaDisabled === 'true') return;
  byId('find-keys').ariaDisabled = 'true';
  const isAnonymous = !input('user').value && !input('password').value;
  showStatus('', 'Counting and scanning…');
  const filling = [
    fill('hottest', hottest, isAnonymous),
    fill('largest', largest, isAnonymous),
    fill('prefixes', prefixes, isAnonymous),
    fill('slow', slow, isAnonymous),
  ];
  byId('refused-part').hidden = byId('spread-card').hidden;
  if (!byId('refused-part').hidden) filling.push(fill('refused', refused, isAnonymous));
  const statuses = await Promise.all(filling);
  byId('find-keys').ariaDisabled = 'false';
  const needsLogin = statuses.includes(UNAUTHORIZED);
  if (needsLogin || statuses.includes(FORBIDDEN)) byId('login').hidden = false;
  byId('key-tables').hidden = needsLogin;
  byId('keys-time').textContent = needsLogin ? '' : `as of ${time(Date.now())}`;
  if (!needsLogin) return showStatus('', '');
  if (isAnonymous)
    showStatus('warn', 'Key names need a password. Enter the one that clients use. The user is optional.');
  else showStatus('bad', 'The user or the password is wrong.');
  input('password').focus();
}

/** @type {(tone: string, text: string) => void} */
function showStatus(tone, text) {
  byId('keys-status').className = tone;
  byId('keys-status').textContent = text;
}

/**
 * Replaces a table with the node's answer, or with the reason why there is none. Returns the HTTP status, if any.
 * @template {keyof Reports} Name
 * @param {Name} name
 * @param {(report: Reports[Name]) => Table} describe
 * @param {boolean} isAnonymous
 * @returns {Promise<number | undefined>}
 */
async function fill(name, describe, isAnonymous) {
  const headers = new Headers({ 'X-Requested-With': 'kvorum' });
  if (!isAnonymous) {
    const credentials = new TextEncoder().encode(`${input('user').value}:${input('password').value}`);
    headers.set('Authorization', `Basic ${btoa(String.fromCharCode(...credentials))}`);
  }
  /** @type {(table: Table) => void} */
  const show = ({ headings, rows, notes }) => {
    showTable(name, rows.length > 0 ? headings : [], rows);
    byId(`${name}-note`).textContent = notes.join(' ');
  };
  try {
    const signal = AbortSignal.timeout(ANSWER_MS_MAX);
    const response = await fetch(`api/v1/${PATHS[name]}`, { method: 'POST', headers, signal });
    const body = await response.json();
    show(response.ok ? describe(body) : { headings: [], rows: [], notes: [`Not shown: ${body.message}.`] });
    return response.status;
  } catch (error) {
    console.warn(error);
    show({ headings: [], rows: [], notes: ['This node does not answer.'] });
    return undefined;
  }
}

/** @type {(report: HottestKeys) => Table} */
function hottest({ keys, nodes_not_covered }) {
  const rows = keys.map((key) => [label(key), rate(key.requests_per_second), `${bytes(key.net_bytes_per_second)}/s`]);
  const notes = [keys.length > 0 ? 'Reads and writes, in all databases.' : 'No key that you may read was requested.'];
  if (nodes_not_covered.length > 0) {
    notes.push(`The clients of ${nodes_not_covered.join(', ')} are left out: no answer.`);
  }
  return { headings: ['Key', 'Requests/s', 'Traffic'], rows, notes };
}

/** @type {(report: LargestKeys) => Table} */
function largest({ keys, ...coverage }) {
  const rows = keys.map((key) => [label(key), bytes(key.memory_bytes), key.type, count(key.database)]);
  const notes = scanNotes(coverage, rows, 'the next scan starts elsewhere');
  return { headings: ['Key', 'Memory', 'Type', 'Database'], rows, notes };
}

/** @type {(report: Prefixes) => Table} */
function prefixes({ prefixes, ...coverage }) {
  const rows = prefixes.map((row) => [
    row.prefix ? element('code', 'key', row.prefix) : element('small', '', 'all other keys'),
    count(row.keys),
    bytes(row.memory_bytes),
    ...[row.hits_per_second, row.misses_per_second, row.evictions_per_second, row.expiries_per_second].map(rate),
  ]);
  const notes = scanNotes(coverage, rows, 'their figures are estimated');
  notes.push('A key counts once, in the row with its longest prefix.');
  return { headings: ['Prefix', 'Keys', 'Memory', 'Hits/s', 'Misses/s', 'Evictions/s', 'Expiries/s'], rows, notes };
}

/** @type {(coverage: Coverage, rows: unknown[], ofSkipped: string) => string[]} */
function scanNotes({ keys_scanned, keys_skipped, groups_not_covered }, rows, ofSkipped) {
  const notes = [`Scanned ${plural(keys_scanned, 'key')}.`];
  if (keys_skipped > 0) notes.push(`Time ran out before ${count(keys_skipped)} more; ${ofSkipped}.`);
  if (rows.length === 0 && keys_scanned > 0) notes.push('You may read none of them.');
  if (groups_not_covered.length > 0) {
    const groups = groups_not_covered.map((group) => `group ${group}`).join(', ');
    notes.push(`The keys of ${groups} are left out: their leader is away or busy with other scans.`);
  }
  return notes;
}

/** @type {(report: SlowCommands) => Table} */
function slow({ commands, nodes_not_covered }) {
  const quoted = (/** @type {string} */ word) => (/^[^\s"]+$/.test(word) ? word : `"${word.replaceAll('"', '\\"')}"`);
  const rows = commands.map((command) => [
    element('code', 'key', command.arguments.map(quoted).join(' ')),
    micros(command.duration_us),
    element('div', '', command.client_address, element('code', 'key', command.client_name)),
    command.node,
    `${day(command.time_ms)} ${time(command.time_ms)}`,
  ]);
  const notes = [
    rows.length > 0 ? 'The newest that took longer than slowlog-log-slower-than.' : 'No command was slow.',
  ];
  if (nodes_not_covered.length > 0) {
    notes.push(`Those of ${nodes_not_covered.join(', ')} are left out: no answer.`);
  }
  return { headings: ['Command', 'Took', 'Client', 'Ran at', 'Time'], rows, notes };
}

/** @type {(report: RefusedKeys) => Table} */
function refused({ count, last }) {
  const rows = last ? [[`${day(last.time_ms)} ${time(last.time_ms)}`, element('code', 'key', last.error)]] : [];
  const notes = [`The running nodes have refused ${plural(count, 'request')}.`];
  if (count > 0 && !last) notes.push('Only a user that may read all keys sees the last one.');
  return { headings: ['Time', 'Error'], rows, notes };
}

/** @type {(key: Key) => HTMLElement} */
function label({ key, key_bytes_omitted }) {
  const name = key ? element('code', 'key', key) : element('small', '', 'the empty name');
  const omitted = key_bytes_omitted > 0 ? [element('small', '', `and ${plural(key_bytes_omitted, 'byte')} more`)] : [];
  return element('div', '', name, ...omitted);
}
