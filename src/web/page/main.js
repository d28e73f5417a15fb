// Polls the node's API and shows the answers. All URLs are relative, so the page also works behind a path prefix.

/** @import { Cluster, Events, Health, SlotMap, Traffic } from './api.js' */
import { offerMoments, showCharts } from './charts.js';
import { byId, element, update } from './dom.js';
import { plural, sentence, time } from './format.js';
import { findKeys } from './keys.js';
import { activeMoves, offerSlots, showSlots } from './slots.js';
import {
  showCache,
  showEvents,
  showGroups,
  showMemory,
  showNodes,
  showProxies,
  showSearch,
  showSpill,
  showSpread,
} from './tables.js';

/** @typedef {{ cluster: Cluster, events: Events, slots: SlotMap, traffic: Traffic }} Reports */

const POLL_MS = 2000;
const ANSWER_MS_MAX = 5000;
const TONES = { none: 'good', warning: 'warn', critical: 'bad' };

/** The node answers, but has no report yet. */
class NotServing extends Error {}

/** @type {SlotMap | undefined} */
let slotMap;
/** @type {number | undefined} */
let refreshedAt;

/** @type {<Name extends keyof Reports>(name: Name) => Promise<Reports[Name]>} */
async function report(name) {
  const response = await fetch(`api/v1/${name}`, { signal: AbortSignal.timeout(ANSWER_MS_MAX) });
  const body = await response.json();
  if (!response.ok) throw new NotServing(body.message);
  return body;
}

/** @type {() => Promise<void>} */
async function refresh() {
  const [cluster, traffic, events] = await Promise.all([report('cluster'), report('traffic'), report('events')]);
  if (slotMap?.epoch !== cluster.epoch) slotMap = await report('slots');
  const address =
    [...cluster.nodes, ...cluster.proxies].find((node) => node.id === cluster.asked)?.address ?? location.host;
  byId('source').textContent = `${cluster.version} · as seen from ${address}`;
  document.title = `Kvorum: ${cluster.health.state}`;
  showHealth(TONES[cluster.health.severity ?? 'none'], cluster.health.summary, facts(cluster), cluster.health.troubles);
  showCharts(traffic.samples);
  showNodes(cluster, traffic);
  showProxies(cluster, traffic);
  showSlots(cluster, slotMap);
  showGroups(cluster);
  showSpread(cluster);
  showCache(cluster);
  showMemory(cluster);
  showSpill(cluster);
  showSearch(cluster);
  showEvents(events);
  byId('details').hidden = false;
  byId('details').classList.remove('stale');
  refreshedAt = Date.now();
}

/** @type {(cluster: Cluster) => string} */
function facts(cluster) {
  const groups = cluster.groups.slice(1);
  const keyCount = groups.reduce((sum, group) => sum + (group.keys ?? 0), 0);
  const bound = groups.some((group) => group.keys === null) ? 'At least ' : '';
  const parts = [`${bound}${plural(keyCount, 'key')} in ${plural(groups.length, 'group')}`];
  const moveCount = activeMoves(cluster).length + cluster.slots_to_come;
  if (moveCount > 0) parts.push(`${plural(moveCount, 'slot')} to move`);
  if (cluster.nodes.length === 1) parts.push('no other node has a copy');
  if (cluster.pair_summary) parts.push(cluster.pair_summary);
  if (cluster.paused) parts.push('rebalancing is paused');
  return [...parts, ...cluster.zone_warnings].join(' · ');
}

/** @type {(tone: string, summary: string, detail: string, troubles?: Health['troubles']) => void} */
function showHealth(tone, summary, detail, troubles = []) {
  byId('health').className = tone;
  update(byId('summary'), [new Text(summary)]);
  const lines = troubles.map(({ text, advice }) => `${summary.includes(text) ? '' : sentence(text)} ${advice ?? ''}`);
  const items = lines.filter((line) => line.trim()).map((line) => element('li', '', line));
  update(byId('troubles'), items);
  update(byId('facts'), [new Text(detail)]);
}

/**
 * Greys out the last figures, so that nobody takes them for current ones.
 * @type {(error: unknown) => void}
 */
function showFailure(error) {
  const age = refreshedAt ? `The figures below are from ${time(refreshedAt)}.` : '';
  if (error instanceof NotServing) showHealth('warn', 'This node is not serving yet.', error.message);
  else showHealth('bad', 'This node does not answer.', age);
  document.title = 'Kvorum: no data';
  byId('details').classList.add('stale');
  slotMap = undefined;
  console.warn(error);
}

/** @type {() => Promise<void>} */
async function poll() {
  await refresh().catch(showFailure);
  setTimeout(poll, POLL_MS);
}

offerMoments();
offerSlots();
byId('keys-form').addEventListener('submit', findKeys);
poll();
