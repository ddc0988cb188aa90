// The panel with the details of one node.

/** @import { Member } from './api.js' */
import { getJson, messageOf, STALLED_AFTER } from './api.js';
import { connected, nodes, stateOf, timeline, watching } from './cluster.js';
import { byId, describe, make, paint, text } from './dom.js';
import { list, select } from './list.js';
import {
  amount,
  clock,
  expires,
  expiry,
  plural,
  statusAndReason,
  statusText,
  transferText,
} from './words.js';

/** Characters, above which a value is collapsed. */
const LARGE_VALUE = 120;
/** The same for lines. */
const MAX_VALUE_LINES = 3;

const panel = /** @type {HTMLDialogElement} */ (byId('details'));
/** @type {{ id: string, node?: Member, error?: string, expanded: Set<string> } | null} */
export let opened = null;

/** @param {string} id */
export function link(id) {
  const button = make('button', '', id);
  button.onclick = () => openDetails(id);
  return button;
}

/** @param {string} id */
export async function openDetails(id) {
  opened = { id, node: nodes.get(id), expanded: new Set() };
  byId('details-body').replaceChildren();
  select(id);
  details();
  if (!panel.open) panel.showModal();
  await refresh();
}

/** Fetched separately, because the stream contains the health of silent nodes only. */
export async function refresh() {
  const requested = opened;
  if (!requested) return;
  try {
    requested.node = await getJson(`/v1/nodes/${encodeURIComponent(requested.id)}`, STALLED_AFTER);
    requested.error = '';
  } catch (error) {
    requested.error = messageOf(error);
  }
  if (opened === requested) paint(details);
}

/**
 * Collapses a large value, so that the keys after it stay in sight.
 * @param {string} key
 * @param {string} value
 */
function renderValue(key, value) {
  if (value.length <= LARGE_VALUE && value.split('\n').length <= MAX_VALUE_LINES)
    return make('dd', '', value);
  const start = [...value.slice(0, LARGE_VALUE)].slice(0, 12).join('');
  const fold = make('details');
  fold.append(
    make('summary', '', `${start}… (${amount(new TextEncoder().encode(value).length)})`),
    value,
  );
  // The list is rebuilt whenever a key changes.
  const expanded = opened?.expanded ?? new Set();
  fold.open = expanded.has(key);
  fold.ontoggle = () => {
    if (fold.open) expanded.add(key);
    else expanded.delete(key);
  };
  const description = make('dd');
  description.append(fold);
  return description;
}

export function details() {
  if (!opened) return;
  const { id, node } = opened;
  text(byId('details-name'), id);
  const live = nodes.get(id);
  const state = live ? stateOf(live) : 'left';
  byId('details-mark').className = `mark ${state}`;
  const words = live
    ? live.status === 'alive'
      ? statusText('alive', live.since)
      : statusAndReason(live)
    : 'removed';
  text(byId('details-state'), words);
  const error = connected ? live && opened.error : 'no connection';
  text(byId('details-error'), error ? `These details may be outdated (${error}).` : '');
  const body = byId('details-body');
  if (!body.children.length) {
    body.append(
      make('dl'),
      make('h2', '', 'Keys'),
      make('dl'),
      make('h2', '', 'Events'),
      make('dl'),
    );
  }
  const [about, keys, events] = body.querySelectorAll('dl');
  if (!node) return;
  const health = node.health;
  /** @param {number} milliseconds */
  const seconds = milliseconds => `${(milliseconds / 1000).toFixed(1)} s`;
  describe(about, [
    ['Addresses', node.addrs.join('\n') || 'none'],
    ...(node.transport
      ? [
          [
            'Transport',
            node.transport === 'tcp-tls' ? 'TLS over TCP, because QUIC does not reach it' : 'QUIC',
          ],
        ]
      : []),
    ['Generation', String(node.generation_id)],
    ...(health
      ? [
          [
            'Last heartbeat',
            `${seconds(health.silence_ms)} ago; a silent node is dead after ${seconds(health.tolerated_silence_ms)}`,
          ],
          ['Suspicion (phi)', health.phi.toFixed(1)],
          ...(health.round_trip_ms === undefined
            ? []
            : [['Round trip', `${health.round_trip_ms} ms`]]),
          [
            'Traffic',
            `${amount(health.bytes_sent)} sent to it, ${amount(health.bytes_received)} received`,
          ],
        ]
      : []),
    ...(node.transfer ? [['Transfer', transferText(node.transfer)]] : []),
    ['State version', String(node.max_version)],
    ...(node.certificate
      ? [
          [
            'Certificate',
            expiry(node.certificate) +
              (expires(node.certificate)
                ? `, on ${new Date(node.certificate.not_after).toLocaleString()}`
                : ''),
          ],
          [
            'Trusted CAs',
            Object.entries(node.certificate.trusted_cas)
              .map(([fingerprint, subject]) => `${subject} (${fingerprint})`)
              .join('\n'),
          ],
        ]
      : []),
  ]);
  const shown = Object.entries(node.keys),
    hidden = node.key_count - shown.length;
  if (hidden > 0)
    shown.push([
      plural(hidden, 'key'),
      'not shown here; add them to `show` in the settings of the server',
    ]);
  describe(keys, shown.length ? shown : [['none', '']], renderValue);
  const own = timeline.filter(entry => entry.node_id === id).slice(0, 20);
  describe(
    events,
    own.length
      ? own.map(entry => [clock(entry.at), entry.text])
      : [['nothing', `since ${clock(watching)}`]],
  );
}

byId('close').onclick = () => panel.close();
panel.onclick = event => {
  if (event.target === panel) panel.close();
};
panel.onclose = () => {
  opened = null;
  list.focus();
};
