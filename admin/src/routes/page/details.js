// The panel with the details of one node.

/** @import { Certificate, Health } from './api.js' */
/** @import { ClusterNode } from './cluster.js' */
import { getJson, messageOf, STALLED_AFTER } from './api.js';
import { caughtUp, connected, nodes, stateOf, timeline, toNode, watching } from './cluster.js';
import { byId, describe, keyed, make, paint, text } from './dom.js';
import { matchingKeys } from './filter.js';
import { select } from './list.js';
import {
  amount,
  clock,
  expires,
  expiry,
  inSeconds,
  plural,
  shorten,
  shortName,
  statusAndReason,
  transferText,
} from './words.js';

/** Characters, above which a value is collapsed. */
const LARGE_VALUE = 120;
/** The same for lines. */
const MAX_VALUE_LINES = 3;
/** Characters that a collapsed value shows. */
const VALUE_START = 12;
/** Of the keys that match the filter, and of the node's events. */
const MAX_LISTED = 20;

export const panel = /** @type {HTMLDialogElement} */ (byId('details'));
/** @type {{ id: string, member?: ClusterNode, error?: string, isLoading?: boolean } | null} */
let opened = null;

/** @param {string} id */
export function link(id) {
  const button = keyed(id, make('button', '', shortName(id)));
  button.title = id;
  button.onclick = () => openDetails(id);
  return button;
}

/** @param {string} id */
export function openDetails(id) {
  opened = { id };
  for (const section of panel.querySelectorAll('dl')) section.replaceChildren();
  select(id);
  panel.showModal();
  details();
  panel.scrollTop = 0;
  refreshDetails();
}

/** Fetched separately, because the stream contains the health of silent nodes only. */
export async function refreshDetails() {
  const requested = opened;
  if (!panel.open || !requested || requested.isLoading || !nodes.has(requested.id)) return;

  requested.isLoading = true;
  try {
    const path = `/v1/nodes/${encodeURIComponent(requested.id)}?wait=false`;
    requested.member = toNode(await getJson(path, STALLED_AFTER));
    requested.error = '';
  } catch (error) {
    requested.error = messageOf(error);
  }
  requested.isLoading = false;
  paint(details);
}

export function details() {
  if (!panel.open || !opened) return;
  const { id } = opened;
  const node = nodes.get(id);
  text(byId('details-name'), id);
  byId('details-mark').className = `mark ${node ? stateOf(node) : 'left'}`;
  text(byId('details-state'), node ? statusAndReason(node) : whyUnlisted(id));
  const error = connected ? node && opened.error : 'no connection';
  text(byId('details-error'), error ? `These details may be outdated (${error}).` : '');

  const matching = node ? matchingKeys(node) : [];
  const share = matching.length > MAX_LISTED ? ` (${MAX_LISTED} of ${matching.length})` : '';
  byId('matching-heading').hidden = !matching.length;
  text(byId('matching-heading'), `Keys that match the filter${share}`);
  describe(byId('matching'), matching.slice(0, MAX_LISTED), renderValue);

  const events = timeline.filter(entry => entry.node_id === id).slice(0, MAX_LISTED);
  const lines = events.map(entry => [clock(entry.at), entry.text]);
  describe(byId('own-events'), lines.length ? lines : [['nothing', `since ${clock(watching)}`]]);

  const member = node && (opened.member ?? node);
  byId('keys-heading').hidden = !member;
  describe(byId('about'), member ? facts(member) : []);
  describe(byId('own-keys'), member ? keyLines(member) : [], renderValue);
}

/** @param {string} id */
function whyUnlisted(id) {
  if (!caughtUp) return 'not listed yet, because this node has not caught up with its cluster';

  const lastChange = timeline.find(
    entry => entry.node_id === id && /^(restarted|removed)/.test(entry.text),
  );
  return lastChange?.text === 'restarted' ? 'restarted: its state is on its way' : 'removed';
}

/** @param {ClusterNode} member */
function facts({ addrs, transport, generation_id, health, transfer, max_version, certificate }) {
  const protocol =
    transport === 'tcp-tls' ? 'TLS over TCP, because QUIC does not reach it' : 'QUIC';
  const lines = [['Addresses', addrs.join('\n') || 'none']];
  if (transport) lines.push(['Transport', protocol]);
  lines.push(['Generation', String(generation_id)]);
  if (health) lines.push(...healthFacts(health));
  if (transfer) lines.push(['Transfer', transferText(transfer)]);
  lines.push(['State version', String(max_version)]);
  if (certificate) lines.push(...certificateFacts(certificate));
  return lines;
}

/** @param {Health} health */
function healthFacts(health) {
  const { phi, round_trip_ms, replica_lag_ms, bytes_sent, bytes_received } = health;
  const silence = `${inSeconds(health.silence_ms)} s`;
  const tolerated = `${inSeconds(health.tolerated_silence_ms)} s`;
  return [
    ['Last heartbeat', `${silence} ago; a silent node is dead after ${tolerated}`],
    ['Suspicion (phi)', phi.toFixed(1)],
    ...(round_trip_ms === undefined ? [] : [['Round trip', `${round_trip_ms} ms`]]),
    ...(replica_lag_ms ? [['Lag', `its keys are ${inSeconds(replica_lag_ms)} s behind`]] : []),
    ['Traffic', `${amount(bytes_sent)} sent to it, ${amount(bytes_received)} received`],
  ];
}

/** @param {Certificate} certificate */
function certificateFacts(certificate) {
  const date = new Date(certificate.not_after).toLocaleString();
  const cas = Object.entries(certificate.trusted_cas);
  return [
    ['Certificate chain', expiry(certificate) + (expires(certificate) ? `, on ${date}` : '')],
    ['Trusted CAs', cas.map(([fingerprint, subject]) => `${subject} (${fingerprint})`).join('\n')],
  ];
}

/** @param {ClusterNode} member */
function keyLines({ keys, hiddenKeyCount }) {
  const lines = [...keys];
  const advice = 'not shown here; add them to `show` in the settings of the server';
  if (hiddenKeyCount > 0) lines.push([plural(hiddenKeyCount, 'key'), advice]);
  return lines.length ? lines : [['none', '']];
}

/**
 * Collapses a large value, so that the keys after it stay in sight.
 * @param {string} value
 */
function renderValue(value) {
  const isSmall = value.length <= LARGE_VALUE && value.split('\n').length <= MAX_VALUE_LINES;
  if (isSmall) return value;

  const size = amount(new TextEncoder().encode(value).length);
  return make(
    'details',
    '',
    make('summary', '', `${shorten(value, VALUE_START)} (${size})`),
    value,
  );
}

byId('close').onclick = () => panel.close();
// Not a click, which also occurs when a selection is dragged out of the panel.
panel.onpointerdown = ({ clientX }) => {
  const isBeside = clientX < panel.getBoundingClientRect().left;
  panel.onclick = isBeside ? () => panel.close() : null;
};
