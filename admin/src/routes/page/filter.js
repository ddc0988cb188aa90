// Selects nodes and keys by the text of the filter.

/** @import { ClusterNode } from './cluster.js' */
import { hidesKeys, nodes, stateOf } from './cluster.js';

/** @typedef {{ key: string, value: string, isNegated: boolean }} Condition */

/** @type {Condition[]} Exact, like those of `chitchat members --where`. */
let conditions = [];
/** @type {string[]} In lower case. Each may occur anywhere in a node's description or keys. */
let searchWords = [];

export const isFiltered = () => conditions.length + searchWords.length > 0;

/**
 * Terms are separated by spaces. Within double quotes, spaces and `=` are just text.
 * @param {string} input
 */
export function setFilter(input) {
  conditions = [];
  searchWords = [];
  for (const [term] of input.matchAll(/(?:[^\s"]|"[^"]*"?)+/g)) {
    const condition = /^((?:[^"=]|"[^"]*")*?)(!?)=(.*)$/s.exec(term);
    if (condition) {
      const [, key, negation, value] = condition.map(unquote);
      conditions.push({ key, value, isNegated: negation === '!' });
    } else {
      searchWords.push(unquote(term).toLowerCase());
    }
  }
}

/** @param {string} term */
const unquote = term => term.replaceAll('"', '');

/** @param {ClusterNode} node */
export function matchesFilter(node) {
  const meets = conditions.every(
    ({ key, value, isNegated }) => (node.keys.get(key) === value) !== isNegated,
  );
  const isInKeys = (/** @type {string} */ word) =>
    [...node.keys].some(pair => pairContains(pair, word));
  return meets && wordsForKeys(node).every(isInKeys);
}

/**
 * Whether a word of the filter is the node's whole name.
 * @param {ClusterNode} node
 */
export const isNamed = node => searchWords.includes(node.node_id.toLowerCase());

/**
 * The keys by which the filter has found a node, best match first.
 * @param {ClusterNode} node
 */
export function matchingKeys(node) {
  if (!isFiltered()) return [];

  const words = wordsForKeys(node);
  const matches = [...node.keys].map(pair => ({
    pair,
    count:
      conditions.filter(({ key }) => key === pair[0]).length +
      words.filter(word => pairContains(pair, word)).length,
    exactness: exactness(pair, words),
  }));
  return matches
    .filter(({ count }) => count > 0)
    .sort((a, b) => b.count - a.count || b.exactness - a.exactness)
    .map(({ pair }) => pair);
}

/**
 * A word that is the whole key counts most, then one that is the whole value.
 * @param {string[]} pair
 * @param {string[]} words
 */
function exactness([key, value], words) {
  if (words.includes(key.toLowerCase())) return 2;
  return words.includes(value.toLowerCase()) ? 1 : 0;
}

/** Whether keys that the server hides could change the result. */
export function mayNeedHiddenKeys() {
  const all = [...nodes.values()];
  const isUnknown = (/** @type {Condition} */ { key }) => !all.some(node => node.keys.has(key));
  const findsNothing = () => isFiltered() && !all.some(matchesFilter);
  return hidesKeys && (conditions.some(isUnknown) || findsNothing());
}

/**
 * The words that are not in a node's name, status or addresses.
 * @param {ClusterNode} node
 */
function wordsForKeys(node) {
  const description = [node.node_id, stateOf(node), ...node.addrs].join('\n').toLowerCase();
  return searchWords.filter(word => !description.includes(word));
}

/**
 * @param {string[]} pair a key and its value
 * @param {string} word
 */
const pairContains = (pair, word) => pair.some(part => part.toLowerCase().includes(word));
