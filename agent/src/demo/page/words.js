// Says what the nodes report.

/** @import { ClusterNode, Condition, Entry, Overview, Stranger } from './overview.js' */
import {
  addressesOf,
  copyOf,
  countLinks,
  isResponsive,
  isSpreading,
  latestWrite,
} from './overview.js';

/** In characters, so that the caption fits its box. */
const MAX_QUOTE_LENGTH = 48;
/** In the caption, a longer key loses its middle, so that its value stays in sight. In characters. */
const LONG_KEY = { start: 9, end: 6 };
/** From this many bytes on, a value shows as its first characters and its size. */
const LARGE_VALUE = { bytes: 10_000, characters: 4 };

/** @type {Record<Condition, string>} */
const CONDITIONS = {
  running: 'is running again',
  killed: 'was killed without notifying its peers',
  paused: 'is paused, so its own view is frozen',
  cut_off: 'is running, but cannot reach its peers',
  leaving: 'is notifying its peers that it is leaving',
  left: 'has left the cluster',
};

const RESTARTED = 'is running again. By design, a restart erases the keys written on it';

/** @type {Partial<Record<Condition, string>>} For a running node, by its condition before. */
const RETURNS = {
  cut_off: 'is connected again',
  killed: RESTARTED,
  leaving: RESTARTED,
  left: RESTARTED,
};

/** @param {number} milliseconds */
function duration(milliseconds) {
  if (milliseconds < 0.1) return '<0.1 ms';
  if (milliseconds < 10) return `${milliseconds.toFixed(1)} ms`;
  if (milliseconds < 1000) return `${milliseconds.toFixed(0)} ms`;
  if (milliseconds < 120_000) return `${(milliseconds / 1000).toFixed(1)} s`;
  return `${Math.floor(milliseconds / 60_000)} min`;
}

/** @param {Entry} entry */
function valueText({ value, value_len }) {
  if (value_len < LARGE_VALUE.bytes) return value;
  const start = [...value].slice(0, LARGE_VALUE.characters).join('');
  const kilobytes = Math.round(value_len / 1000);
  const size = kilobytes < 1000 ? `${kilobytes} KB` : `${(kilobytes / 1000).toFixed(1)} MB`;
  return `${start}… (${size})`;
}

/** @param {Entry} entry */
export function entryText(entry) {
  return entry.key === null ? `“${valueText(entry)}”` : `${entry.key}=${valueText(entry)}`;
}

/** @param {Entry} entry */
function briefEntryText(entry) {
  const letters = [...(entry.key ?? '')];
  if (letters.length <= LONG_KEY.start + 1 + LONG_KEY.end) return entryText(entry);

  const key = [...letters.slice(0, LONG_KEY.start), '…', ...letters.slice(-LONG_KEY.end)].join('');
  return entryText({ ...entry, key });
}

/**
 * Splits an entry into the start of its key, which a card may cut, and the rest.
 * @param {Entry} entry
 */
export function entryParts(entry) {
  const letters = [...(entry.key ?? '')];
  const isLong = letters.length > LONG_KEY.start + LONG_KEY.end;
  const start = (isLong ? letters.slice(0, -LONG_KEY.end) : letters).join('');
  return { start, rest: entryText(entry).slice(start.length) };
}

/** @param {Overview} overview */
export function protocolsText(overview) {
  const { total, onTcp } = countLinks(overview);
  if (overview.is_udp_blocked) return 'TCP with mutual TLS';
  if (onTcp === 0) return 'QUIC with mutual TLS';
  return `${onTcp === total ? 'TCP' : 'QUIC and TCP'} with mutual TLS`;
}

/** @param {Overview} overview */
export function familiesText({ nodes }) {
  const hasIpv6 = nodes.flatMap(addressesOf).some(address => address.startsWith('['));
  return hasIpv6 ? 'over IPv4 and IPv6' : 'over IPv4 only: this host has no IPv6';
}

/** @param {Entry | undefined} entry */
export function arrivalText(entry) {
  if (!entry || entry.delay_ms === null) return '';
  if (entry.written_here) return entry.key === null ? 'sent it' : 'wrote it';
  return duration(entry.delay_ms);
}

/**
 * Why the nodes cannot be said to agree, if so.
 * @param {Overview} overview
 */
function disagreement(overview) {
  const { nodes, distinct_views } = overview;
  const responsive = nodes.filter(isResponsive);
  if (distinct_views > 1)
    return `${responsive.length} nodes have ${distinct_views} different views`;
  // Views stay equal until the failure detectors have waited long enough.
  const isSeparated = responsive.some(node =>
    nodes.some((peer, position) => peer !== node && isResponsive(peer) && !node.links[position]),
  );
  if (isSeparated) return 'No node has detected the partition yet';
  // Broadcasts are no part of a view.
  const latest = latestWrite(overview);
  const reached = responsive.filter(node => copyOf(node, latest)).length;
  if (isSpreading(overview, latest) && reached < responsive.length)
    return `${reached} of ${responsive.length} nodes have the latest write`;
  return undefined;
}

/** @param {Overview} overview */
export function verdict(overview) {
  const warning = disagreement(overview);
  if (warning) return { text: warning, tone: 'warning' };
  const count = overview.nodes.filter(isResponsive).length;
  if (count === 1) return { text: 'Only node-6 is running', tone: 'good' };
  const subject = count === overview.nodes.length ? `All ${count}` : `The ${count} running`;
  return { text: `${subject} nodes agree`, tone: 'good' };
}

/**
 * What has come of the visitor's last action.
 * @param {Overview} overview
 * @param {string} subject `write`, `network`, `udp`, `stranger`, or the name of a node
 * @param {Condition} [before] the condition of that node before the action
 */
export function caption(overview, subject, before) {
  const node = overview.nodes.find(({ name }) => name === subject);
  if (node) return aboutNode(node, overview.nodes, before);
  if (subject === 'stranger' && overview.stranger) return aboutStranger(overview.stranger);
  if (subject === 'network') return aboutNetwork(overview);
  if (subject === 'udp') return aboutUdp(overview);
  const write = latestWrite(overview);
  if (write) return aboutWrite(write, overview);
  return 'Each card is one node’s own view: who is alive, and what each member has written.';
}

/** @param {Overview} overview */
function aboutUdp(overview) {
  const { total, onTcp } = countLinks(overview);
  const state = `UDP is ${overview.is_udp_blocked ? 'blocked' : 'open again'}`;
  if (total === 0) return `${state}, but no two nodes are connected.`;
  if (overview.is_udp_blocked)
    return `${state}. Links on TCP: ${onTcp} of ${total}. Write a key to see that it still spreads.`;
  const outlook = onTcp > 0 ? ' The nodes retry QUIC at least every 30\u00a0s.' : '';
  return `${state}. Links back on QUIC: ${total - onTcp} of ${total}.${outlook}`;
}

/** @param {Overview} overview */
function aboutNetwork(overview) {
  if (overview.is_split)
    return 'Nothing passes between left and right. Write on a node of each side, then heal the network.';
  const cutOff = overview.nodes.find(node => node.condition === 'cut_off');
  if (cutOff)
    return `The network is healed, but ${cutOff.name} is still cut off. Press Connect on its card.`;
  if (disagreement(overview))
    return 'The network is healed, and the sides are looking for each other.';
  return 'The network is healed, and each side has caught up with the other.';
}

/**
 * @param {Entry} write
 * @param {Overview} overview
 */
function aboutWrite(write, overview) {
  const { nodes, is_split } = overview;
  const letters = [...briefEntryText(write)];
  const quote =
    letters.slice(0, MAX_QUOTE_LENGTH).join('') + (letters.length > MAX_QUOTE_LENGTH ? '…' : '');
  // Isolated, so that right-to-left text cannot reorder the sentence.
  const subject = `\u2068${quote}\u2069 from ${write.owner}`;
  const others = nodes.filter(node => node.name !== write.owner && isResponsive(node));
  const delays = others.flatMap(node => copyOf(node, write)?.delay_ms ?? []);
  const noun = others.length === nodes.length - 1 ? 'other node' : 'other running node';
  if (delays.length === 0)
    return `${subject} has reached no ${noun}${isSpreading(overview, write) ? ' yet' : ''}.`;
  const time = duration(Math.max(...delays)).replace(' ', '\u00a0');
  if (others.length === 1) return `${subject} reached the ${noun} in ${time}.`;
  if (delays.length === others.length)
    return `${subject} reached all ${others.length} ${noun}s in ${time}.`;
  const advice = is_split ? ' Heal the network to let it cross.' : '';
  return `${subject} reached ${delays.length} of ${others.length} ${noun}s in ${time}.${advice}`;
}

/**
 * @param {ClusterNode} node
 * @param {ClusterNode[]} nodes
 * @param {Condition} [before]
 */
function aboutNode({ name, condition }, nodes, before) {
  const state = (condition === 'running' && before && RETURNS[before]) || CONDITIONS[condition];
  const peers = nodes.filter(peer => peer.name !== name && isResponsive(peer));
  const statuses = peers.map(peer => peer.view.members[name]?.status ?? 'unknown');
  const opinions = [...new Set(statuses)].sort().map(status => {
    const count = statuses.filter(other => other === status).length;
    return `${count} ${count === 1 ? 'node sees' : 'nodes see'} it as ${status}`;
  });
  return `${name} ${state}. ${opinions.join(', and ')}.`;
}

/** @param {Stranger} stranger */
function aboutStranger({ rejected_by, known_members }) {
  const outcome = `${rejected_by.length} of the nodes rejected it, and it has learned about ${known_members || 'none'} of them`;
  return `The untrusted node’s certificate is from another CA. So far, ${outcome}.`;
}
