// The list of nodes, with its filter and keyboard controls. Only the visible rows exist.

/** @import { ClusterNode, State } from './cluster.js' */
import { compare, nodes, stateOf } from './cluster.js';
import { openDetails, panel } from './details.js';
import { byId, paint, text } from './dom.js';
import { isNamed, matchesFilter, mayNeedHiddenKeys, setFilter } from './filter.js';
import { newRow, showRow } from './row.js';
import { plural } from './words.js';

const list = byId('list');
const filterField = /** @type {HTMLInputElement} */ (byId('filter'));
/** @type {Map<string, ReturnType<typeof newRow>>} The existing rows, by node id. */
const rowOf = new Map();
/** @type {ClusterNode[]} */
let order = [];
/** @type {string | null} The node with the keyboard focus. */
export let chosen = null;
/** @type {State | null} Hides the nodes in other states. */
export let only = null;
/** The width of the list for which the rows were laid out. */
let measuredWidth = 0;

const rowHeight = () => parseFloat(getComputedStyle(list).getPropertyValue('--row'));

/** Filters and sorts the nodes. */
export function arrange() {
  order = [...nodes.values()].filter(
    node => (!only || stateOf(node) === only) && matchesFilter(node),
  );
  order.sort((a, b) => Number(isNamed(b)) - Number(isNamed(a)) || compare(a, b));
  const total = nodes.size;
  text(
    byId('shown'),
    order.length === total ? plural(total, 'node') : `${order.length} of ${plural(total, 'node')}`,
  );
  byId('empty').hidden = order.length > 0 || !total;
  byId('hidden-keys').hidden = !mayNeedHiddenKeys();
  paint(rows);
}

/** Creates the visible rows, and a few more. */
export function rows() {
  if (list.offsetWidth !== measuredWidth) resetRows();
  const height = rowHeight();
  const space = byId('space');
  const tall = `${order.length * height}px`;
  if (space.style.height !== tall) space.style.height = tall;
  list.setAttribute('aria-rowcount', String(order.length));
  const first = Math.max(0, Math.floor(list.scrollTop / height) - 4);
  const last = Math.min(order.length, Math.ceil((list.scrollTop + list.clientHeight) / height) + 4);
  const width = list.clientWidth;
  const visible = new Set();
  for (let at = first; at < last; at++) {
    const node = order[at];
    visible.add(node.node_id);
    let row = rowOf.get(node.node_id);
    if (!row) {
      row = newRow(node.node_id);
      rowOf.set(node.node_id, row);
      space.append(row.element);
    }
    showRow(row, node, { at, top: at * height, width });
  }
  for (const [id, row] of rowOf) {
    if (!visible.has(id)) {
      row.element.remove();
      rowOf.delete(id);
    }
  }
  const active = chosen !== null && visible.has(chosen) ? `node-${chosen}` : '';
  if ((list.getAttribute('aria-activedescendant') ?? '') !== active)
    list.setAttribute('aria-activedescendant', active);
  growRows(height);
}

/**
 * Some texts wrap. All rows must have the same height, so they take that of the tallest so far.
 * @param {number} height
 */
function growRows(height) {
  const heights = [...rowOf.values()].map(row => parseFloat(getComputedStyle(row.element).height));
  const tallest = Math.ceil(Math.max(...heights));
  if (tallest <= height) return;

  const position = list.scrollTop / height;
  list.style.setProperty('--row', `${tallest}px`);
  byId('space').style.height = `${order.length * tallest}px`;
  list.scrollTop = position * tallest;
  // New rows are in place immediately, whereas existing ones would slide there.
  removeRows();
  rows();
}

function removeRows() {
  byId('space').replaceChildren();
  rowOf.clear();
}

/** Forgets the measured sizes. */
function resetRows() {
  list.style.removeProperty('--row');
  removeRows();
  measuredWidth = list.offsetWidth;
}

/** @param {number} at */
function choose(at) {
  const to = Math.min(order.length - 1, Math.max(0, at));
  if (to < 0) return;
  select(order[to].node_id);
  const height = rowHeight();
  list.scrollTop = Math.min(
    to * height,
    Math.max(list.scrollTop, (to + 1) * height - list.clientHeight),
  );
  rows();

  // A taller row has come into view, and has moved all others.
  if (rowHeight() > height) choose(to);
  // The list itself may extend beyond the window.
  else rowOf.get(order[to].node_id)?.element.scrollIntoView({ block: 'nearest' });
}

/** @param {string} id */
export function select(id) {
  chosen = id;
  paint(rows);
}

/** @param {State} state */
export function toggleOnly(state) {
  only = only === state ? null : state;
  paint(arrange);
}

filterField.oninput = () => {
  setFilter(filterField.value);
  list.scrollTop = 0;
  resetRows();
  arrange();
};
list.onscroll = () => paint(rows);
addEventListener('resize', () => paint(rows));
addEventListener('keydown', event => {
  if (event.key === '/' && event.target !== filterField && !panel.open) {
    event.preventDefault();
    filterField.focus();
    filterField.select();
  }
});
filterField.onkeydown = event => {
  if (event.key === 'ArrowDown' || event.key === 'Enter') {
    event.preventDefault();
    list.focus({ preventScroll: true });
    choose(0);
  }
};
list.onfocus = () => {
  const hasChoice = order.some(node => node.node_id === chosen);
  if (!hasChoice && list.matches(':focus-visible')) choose(0);
};
list.onkeydown = event => {
  if (event.target !== list) return;
  const at = order.findIndex(node => node.node_id === chosen);
  const page = Math.max(1, Math.floor(list.clientHeight / rowHeight()) - 1);
  const to = {
    ArrowDown: at + 1,
    ArrowUp: at - 1,
    PageDown: at + page,
    PageUp: at - page,
    Home: 0,
    End: order.length - 1,
  }[event.key];
  if (event.key === 'Enter' && at >= 0) openDetails(order[at].node_id);
  else if (to !== undefined) choose(to);
  else return;
  event.preventDefault();
};
