// The picture of the 1024 slots, and the moves that are under way.

/** @import { Cluster, Move, SlotMap } from './api.js' */
import { byId, element, groupColor, groupLabel, offerPlaces, update } from './dom.js';
import { plural } from './format.js';

/** @type {number | null} */
let pointed = null;

/** @type {(cluster: Cluster) => Move[]} */
export function activeMoves(cluster) {
  return cluster.moves.filter((move) => move.state === 'waiting' || move.state === 'repeating');
}

/** @type {(cluster: Cluster, map: SlotMap) => void} */
export function showSlots(cluster, map) {
  const targets = new Map(activeMoves(cluster).map((move) => [move.slot, move.to]));
  const leaderless = new Set(cluster.groups.filter((group) => !group.leader).map((group) => group.id));
  const cells = map.slots.map(({ slot, group, key_slots }) => {
    const cell = element('span', leaderless.has(group) ? 'slot unserved' : 'slot');
    const target = targets.get(slot);
    cell.style.setProperty('--owner', groupColor(group));
    cell.dataset.detail = `slot ${slot} · key slots ${key_slots.join('–')} · group ${group}`;
    if (target !== undefined) {
      cell.classList.add('moving');
      cell.style.setProperty('--target', groupColor(target));
      cell.dataset.detail += ` → ${target}`;
    }
    return cell;
  });
  update(byId('slots'), cells);
  pointAt(pointed);
  update(byId('moves'), describeMoves(cluster));
}

/** @type {() => void} */
export function offerSlots() {
  const grid = byId('slots');
  offerPlaces(grid, {
    count: () => grid.children.length,
    rowLength: () => getComputedStyle(grid).gridTemplateColumns.split(' ').length,
    chosen: () => pointed,
    under: ({ target }) => (target instanceof Element && target !== grid ? [...grid.children].indexOf(target) : null),
    choose: pointAt,
  });
}

/** @type {(slot: number | null) => void} */
function pointAt(slot) {
  pointed = slot;
  const cell = slot === null ? undefined : byId('slots').children[slot];
  byId('slots').querySelector('.pointed')?.classList.remove('pointed');
  cell?.classList.add('pointed');
  update(byId('slot-detail'), [new Text(cell?.getAttribute('data-detail') ?? '')]);
}

/**
 * One line for each pair of groups.
 * @type {(cluster: Cluster) => HTMLElement[]}
 */
function describeMoves(cluster) {
  /** @type {Map<string, { from: number, to: number, count: number }>} */
  const pairs = new Map();
  for (const { from, to } of activeMoves(cluster)) {
    const pair = `${from} ${to}`;
    pairs.set(pair, { from, to, count: (pairs.get(pair)?.count ?? 0) + 1 });
  }
  const later = cluster.slots_to_come;
  if (pairs.size === 0 && later === 0)
    return [element('li', '', 'Each square is a slot, in the colour of its group. None is moving.')];
  const rest = later > 0 ? [element('li', '', `About ${plural(later, 'slot')} will move in later batches.`)] : [];
  const lines = [...pairs.values()].map(({ from, to, count }) => {
    const trouble = cluster.groups.find((group) => group.id === from)?.move_trouble;
    const route = [groupLabel(from, 'group '), ' to ', groupLabel(to, 'group ')];
    return element('li', '', `Moving ${plural(count, 'slot')} from `, ...route, trouble ? ` (${trouble})` : '');
  });
  return [...lines, ...rest];
}
