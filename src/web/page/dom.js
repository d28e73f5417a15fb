// Builds elements. Strings always become text nodes, so nothing that the API returns is parsed as HTML.

const COLORS = ['#5b7cfa', '#22b3a0', '#b07ce8', '#eda93b', '#e873a8', '#48b4e8', '#8fbb45', '#c98a62'];
const GOLDEN_ANGLE = 137.5;

/** @type {(id: string) => HTMLElement} */
export function byId(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no #${id}`);
  return found;
}

/** @type {(tag: string, className: string, ...children: (Node | string)[]) => HTMLElement} */
export function element(tag, className, ...children) {
  const made = document.createElement(tag);
  made.className = className;
  made.append(...children);
  return made;
}

/**
 * Sets an element's children. Those that are unchanged stay, so that a selection survives a refresh.
 * @type {(parent: Node, children: Node[]) => void}
 */
export function update(parent, children) {
  for (const surplus of [...parent.childNodes].slice(children.length)) surplus.remove();
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.appendChild(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) update(old, [...child.childNodes]);
    else old.replaceWith(child);
  });
}

/**
 * Lets the keyboard, a finger and a mouse choose one of an element's places, which are numbered row by row.
 * @param {HTMLElement} area
 * @param {object} places
 * @param {() => number} places.count
 * @param {() => number} places.rowLength
 * @param {() => number | null} places.chosen
 * @param {(event: PointerEvent) => number | null} places.under
 * @param {(place: number | null) => void} places.choose
 */
export function offerPlaces(area, { count, rowLength, chosen, under, choose }) {
  area.tabIndex = 0;
  area.addEventListener('pointerdown', (event) => choose(under(event)));
  area.addEventListener('pointermove', (event) => choose(under(event)));
  // A finger leaves as soon as it is lifted, and its choice is read after that.
  area.addEventListener('pointerleave', (event) => event.pointerType !== 'touch' && choose(null));
  area.addEventListener('blur', () => choose(null));
  area.addEventListener('keydown', (event) => {
    /** @type {Record<string, number>} */
    const steps = {
      ArrowLeft: -1,
      ArrowRight: 1,
      ArrowUp: -rowLength(),
      ArrowDown: rowLength(),
      Home: -count(),
      End: count(),
    };
    const step = steps[event.key];
    if (!step || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    const outside = step > 0 ? -1 : count();
    choose(Math.max(0, Math.min(count() - 1, (chosen() ?? outside) + step)));
  });
}

/** @type {(id: number) => string} */
export function groupColor(id) {
  return id === 0 ? 'var(--muted)' : (COLORS[id - 1] ?? `hsl(${id * GOLDEN_ANGLE} 55% 58%)`);
}

/** @type {(id: number, prefix?: string) => HTMLElement} */
export function groupLabel(id, prefix = '') {
  const label = element('span', 'group', id === 0 ? 'meta' : `${prefix}${id}`);
  label.style.setProperty('--owner', groupColor(id));
  return label;
}
