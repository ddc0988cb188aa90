// The keys in a node's row: as many whole ones as fit, and a count of the rest.

/** @import { ClusterNode } from './cluster.js' */
import { make } from './dom.js';
import { matchingKeys } from './filter.js';
import { plural, shorten } from './words.js';

/** Keys that are tried, in case the first ones are too wide. */
const MAX_CANDIDATES = 12;
/** Characters of a value, beyond which no row has room for it. */
const MAX_VALUE_IN_ROW = 80;

/**
 * The keys that a row may show, beginning with those that match the filter.
 * @param {ClusterNode} node
 */
export function keysForRow(node) {
  const matching = matchingKeys(node).slice(0, MAX_CANDIDATES);
  const candidates = new Map(matching);
  for (const [key, value] of node.keys) {
    if (candidates.size === MAX_CANDIDATES) break;
    candidates.set(key, value);
  }

  const pairs = [...candidates].map(([key, value]) => `${key}=${shorten(value, MAX_VALUE_IN_ROW)}`);
  return { pairs, matchCount: matching.length, total: node.keys.size };
}

/**
 * The best match is always shown, and wraps if necessary.
 * @param {HTMLElement} line
 * @param {ReturnType<typeof keysForRow>} keys
 */
export function showKeys(line, { pairs, matchCount, total }) {
  const chips = pairs.map((pair, at) => make('span', at < matchCount ? 'match' : '', pair));
  const rest = make('span', 'rest', `+${total}`);
  line.replaceChildren(...chips, rest);

  const gap = parseFloat(getComputedStyle(line).columnGap);
  const widthOf = (/** @type {Element} */ chip) => chip.getBoundingClientRect().width + gap;
  const widths = chips.map(widthOf);
  let room = widthOf(line);
  const allFit = chips.length === total && widths.reduce((sum, width) => sum + width, 0) <= room;
  if (!allFit) room -= widthOf(rest);

  const fitting = [];
  for (const [at, chip] of chips.entries()) {
    const isBestMatch = at === 0 && matchCount > 0;
    if (widths[at] > room && !isBestMatch) continue;
    fitting.push(chip);
    room -= widths[at];
  }

  rest.textContent = fitting.length ? `+${total - fitting.length}` : plural(total, 'key');
  line.replaceChildren(...fitting, ...(fitting.length < total ? [rest] : []));
}
