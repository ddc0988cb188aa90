// One node in the list.

/** @import { Member } from './api.js' */
import { actionButton, actions } from './actions.js';
import { fraction, onTcp, RANKS, self, silent, stateOf } from './cluster.js';
import { openDetails } from './details.js';
import { make } from './dom.js';
import { chosen } from './list.js';
import { LABELS, statusText } from './words.js';

/** Characters of key=value, above which it is truncated first. */
const LARGE_PAIR = 24;

/** @param {string} id */
export function newRow(id) {
  const element = make('div', 'row');
  element.id = `node-${id}`;
  element.setAttribute('role', 'row');
  const mark = make('span', 'mark'),
    about = make('div');
  about.setAttribute('role', 'gridcell');
  const line = make('div', 'line'),
    name = make('span', 'name', id),
    own = make('span', 'self', 'this node');
  const state = make('span', 'state'),
    more = make('small', 'muted');
  const keys = make('div', 'keys'),
    buttons = make('div', 'actions');
  const silence = make('div', 'silence'),
    bar = make('div', 'bar'),
    fill = make('i'),
    words = make('small');
  silence.title = 'Time since its last heartbeat: a full bar means dead';
  bar.append(fill);
  silence.append(bar, words);
  const tcp = make('span', 'tcp', 'TCP');
  tcp.title = 'Connected over TCP, because QUIC does not reach this peer';
  line.append(name, own, tcp, state);
  const second = make('div', 'line');
  second.append(more);
  about.append(line, second);
  element.append(mark, about, keys, buttons, silence);
  element.onclick = event => {
    if (!event.composedPath().includes(buttons)) openDetails(id);
  };
  /** @type {Record<string, unknown>} */
  const shown = {};
  return { element, bar, mark, own, tcp, state, more, keys, buttons, fill, words, shown };
}

/**
 * @param {ReturnType<typeof newRow>} row
 * @param {Member} node
 * @param {number} at
 * @param {number} top
 */
export function showRow(row, node, at, top) {
  const state = stateOf(node),
    health = silent[node.node_id];
  const gone = state === 'dead' || state === 'duplicate';
  const keys = Object.entries(node.keys)
    .slice(0, 4)
    .map(([key, value]) => `${key}=${value}`);
  const silence = state === 'dead' ? 1 : health ? Math.min(1, fraction(health)) : 0;
  const next = {
    top,
    state,
    at,
    chosen: chosen === node.node_id,
    own: node.node_id === self,
    tcp: node.status === 'alive' && onTcp.has(node.node_id),
    words:
      state === 'alive' ? '' : state === 'silent' ? LABELS.silent : statusText(state, node.since),
    more: node.reason ?? node.addrs.join('  '),
    keys: keys.join('\n'),
    silence:
      node.node_id === self || state === 'left' || state === 'scheduled_for_deletion'
        ? -1
        : silence.toFixed(2),
    heard: heartbeatText(node),
    actions: JSON.stringify(actions.get(node.node_id) ?? []),
  };
  /** @param {keyof typeof next} name */
  const changed = name => row.shown[name] !== next[name];
  if (changed('top')) row.element.style.transform = `translateY(${top}px)`;
  if (changed('at')) row.element.setAttribute('aria-rowindex', String(at + 1));
  if (changed('chosen')) row.element.setAttribute('aria-selected', String(next.chosen));
  if (changed('state')) {
    row.element.className = `row ${state}`;
    row.mark.className = `mark ${state}`;
    row.state.className = `state ${gone ? 'bad' : state === 'silent' ? 'warning' : 'muted'}`;
  }
  if (changed('own')) row.own.hidden = !next.own;
  if (changed('tcp')) row.tcp.hidden = !next.tcp;
  if (changed('words')) row.state.textContent = next.words;
  if (changed('more')) row.more.textContent = next.more;
  if (changed('keys'))
    row.keys.replaceChildren(
      ...keys.map(pair => make('span', pair.length > LARGE_PAIR ? 'large' : '', pair)),
    );
  if (changed('silence')) {
    row.bar.hidden = next.silence === -1;
    row.fill.style.setProperty('--silence', String(next.silence));
  }
  if (changed('heard')) row.words.textContent = next.heard;
  if (changed('actions'))
    row.buttons.replaceChildren(
      ...(actions.get(node.node_id) ?? []).map(action => actionButton(node.node_id, action)),
    );
  row.shown = next;
}

/** @param {Member} node */
function heartbeatText(node) {
  const state = stateOf(node);
  const health = silent[node.node_id];
  if (health && RANKS[state] > 0) {
    const [silence, tolerated] = [health.silence_ms, health.tolerated_silence_ms];
    return `${(silence / 1000).toFixed(1)} of ${(tolerated / 1000).toFixed(1)} s`;
  }
  if (node.node_id === self) return '';
  if (state === 'alive') return 'on time';
  if (state !== 'dead') return '';
  return node.reason?.startsWith('its port is closed') ? 'port closed' : 'overdue';
}
