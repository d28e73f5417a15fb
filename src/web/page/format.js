// Formats numbers and times for people.

/** @typedef {(value: number) => string} Format */

const short = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 }).format;

/** @type {(value: number | null | undefined, format: Format) => string} */
export const optional = (value, format) => (typeof value === 'number' ? format(value) : '–');

/** @type {Format} */
export const count = new Intl.NumberFormat('en', { maximumFractionDigits: 0 }).format;

/** @type {Format} */
export const percent = new Intl.NumberFormat('en', { style: 'percent', maximumFractionDigits: 1 }).format;

/** @type {Format} */
export const time = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' }).format;

/** @type {Format} */
export const day = new Intl.DateTimeFormat('en-GB', { month: 'short', day: 'numeric' }).format;

/** @type {(value: number, noun: string) => string} */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? '' : 's'}`;

/**
 * A clause that begins with an address keeps its case.
 * @type {(clause: string) => string}
 */
export const sentence = (clause) => `${clause.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase())}.`;

/** @type {Format} */
export const bytes = (value) => scaled(value, 1024, ['B', 'KiB', 'MiB', 'GiB', 'TiB']);

/** @type {Format} */
export const micros = (value) => scaled(value, 1000, ['µs', 'ms', 's']);

/** @type {Format} */
export function duration(seconds) {
  if (seconds < 120) return `${count(seconds)} s`;
  if (seconds < 2 * 3600) return `${count(seconds / 60)} min`;
  return seconds < 2 * 86400 ? `${count(seconds / 3600)} h` : `${count(seconds / 86400)} days`;
}

/** @type {(value: number, step: number, units: string[]) => string} */
function scaled(value, step, [unit, ...larger]) {
  return value < step || larger.length === 0 ? `${short(value)} ${unit}` : scaled(value / step, step, larger);
}
