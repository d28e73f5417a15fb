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
