// One node in the list.

/** @import { ClusterNode } from './cluster.js' */
import { fraction, onTcp, RANKS, self, silent, stateOf } from './cluster.js';
import { openDetails } from './details.js';
import { make } from './dom.js';
import { keysForRow, showKeys } from './keys.js';
import { chosen } from './list.js';
import { causeOf, inSeconds, NAME_END, statusText } from './words.js';

/** Characters, above which a name is shortened to fit. Others wrap, and make all rows taller. */
const LONG_NAME = 40;

/** @param {string} id */
function newName(id) {
  const characters = [...id];
  if (characters.length <= LONG_NAME) return make('span', 'name', id);

  const parts = [characters.slice(0, -NAME_END), characters.slice(-NAME_END)];
  const name = make('span', 'name long', ...parts.map(part => make('span', '', part.join(''))));
  name.title = id;
  return name;
}

/** @param {string} id */
export function newRow(id) {
  const own = make('span', 'self', 'this node');
  const tcp = make('span', 'tcp', 'TCP');
  tcp.title = 'Connected over TCP, because QUIC does not reach this peer';
  const state = make('span', 'state');
  const title = make('div', 'title', newName(id), own, tcp, state);

  const fill = make('i');
  const bar = make('div', 'bar', fill);
  const words = make('small');
  const silence = make('div', 'silence', bar, words);
  silence.title = 'Time since its last heartbeat: a full bar means dead';

  const mark = make('span', 'mark');
  const more = make('small', 'more muted');
  const keys = make('div', 'keys');
  const cells = [title, more, keys, silence];
  for (const cell of cells) cell.setAttribute('role', 'gridcell');

  const element = make('div', 'row', mark, ...cells);
  element.id = `node-${id}`;
  element.setAttribute('role', 'row');
  element.onclick = () => {
    const selection = getSelection();
    const endsSelection = selection?.type === 'Range' && element.contains(selection.anchorNode);
    if (!endsSelection) openDetails(id);
  };

  /** @type {Record<string, unknown>} */
  const shown = {};
  return { element, bar, mark, own, tcp, state, more, keys, fill, words, shown };
}

/**
 * @param {ReturnType<typeof newRow>} row
 * @param {ClusterNode} node
 * @param {{ at: number, top: number, width: number }} place its index, and pixels
 */
export function showRow(row, node, { at, top, width }) {
  const state = stateOf(node);
  const health = silent.get(node.node_id);
  const gone = state === 'dead' || state === 'duplicate';
  const keys = keysForRow(node);
  const silence = state === 'dead' ? 1 : health ? Math.min(1, fraction(health)) : 0;
  const next = {
    top,
    width,
    state,
    at,
    chosen: chosen === node.node_id,
    own: node.node_id === self,
    tcp: node.status === 'alive' && onTcp.has(node.node_id),
    words: state === 'alive' ? '' : state === 'silent' ? state : statusText(node),
    more: causeOf(node) ?? node.addrs.join('  '),
    keys: JSON.stringify(keys),
    isMatch: keys.matchCount > 0,
    silence: node.node_id === self || state === 'left' ? -1 : silence.toFixed(2),
    heard: heartbeatText(node),
  };
  /** @param {keyof typeof next} name */
  const changed = name => row.shown[name] !== next[name];
  if (changed('top')) row.element.style.transform = `translateY(${top}px)`;
  if (changed('at')) row.element.setAttribute('aria-rowindex', String(at + 1));
  if (changed('chosen')) row.element.setAttribute('aria-selected', String(next.chosen));
  if (changed('state') || changed('isMatch')) {
    row.element.className = `row ${state} ${next.isMatch ? 'with-match' : ''}`;
    row.mark.className = `mark ${state}`;
    row.state.className = `state ${gone ? 'bad' : state === 'silent' ? 'warning' : 'muted'}`;
  }
  if (changed('own')) row.own.hidden = !next.own;
  if (changed('tcp')) row.tcp.hidden = !next.tcp;
  if (changed('words')) row.state.textContent = next.words;
  if (changed('more')) row.more.textContent = next.more;
  if (changed('silence')) {
    row.bar.hidden = next.silence === -1;
    row.fill.style.setProperty('--silence', String(next.silence));
  }
  if (changed('heard')) row.words.textContent = next.heard;
  // Last, because the other parts determine how many keys fit.
  const hasOtherRoom = changed('width') || changed('more');
  if (changed('keys') || hasOtherRoom) showKeys(row.keys, keys);
  row.shown = next;
}

/** @param {ClusterNode} node */
function heartbeatText(node) {
  const state = stateOf(node);
  const health = silent.get(node.node_id);
  if (health && RANKS[state] > 0) {
    return `${inSeconds(health.silence_ms)} of ${inSeconds(health.tolerated_silence_ms)} s`;
  }
  if (node.node_id === self) return '';
  if (state === 'alive') return 'on time';
  if (state !== 'dead') return '';
  if (node.cause === 'rejected') return 'rejected';
  return node.cause === 'port_closed' ? 'port closed' : 'overdue';
}
