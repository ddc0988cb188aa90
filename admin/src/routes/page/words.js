// Puts times, sizes and statuses into words.

/** @import { Certificate, Transfer } from './api.js' */
/** @import { ClusterNode } from './cluster.js' */
import { now, stateOf, stateSince, trustSummary } from './cluster.js';

/** @param {number} milliseconds */
export const inSeconds = milliseconds => (milliseconds / 1000).toFixed(1);

/** @param {number} milliseconds */
export function span(milliseconds) {
  const seconds = Math.max(0, Math.round(milliseconds / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} days`;
}

/**
 * Such as "dead for 12 s".
 * @param {ClusterNode} node
 */
export function statusText(node) {
  const state = stateOf(node);
  const time = span(now() - stateSince(node));
  if (state === 'left') return `left gracefully ${time} ago`;
  return `${state === 'silent' ? 'alive' : state} for ${time}`;
}

/**
 * Why a node has failed, if it has.
 * @param {ClusterNode} node
 */
export const causeOf = node => (stateOf(node) === 'left' ? undefined : node.reason);

/**
 * @param {string} value
 * @param {number} length in characters
 */
export function shorten(value, length) {
  // A character takes up to two code units.
  const start = [...value.slice(0, 2 * length)].slice(0, length).join('');
  return start === value ? value : `${start}…`;
}

/** Characters at the end of a shortened name that stay, because they often tell nodes apart. */
export const NAME_END = 6;
/** Characters of a name within a sentence. A host name fits. */
const MAX_NAME_IN_TEXT = 64;

/** @param {string} id */
export function shortName(id) {
  const characters = [...id];
  if (characters.length <= MAX_NAME_IN_TEXT) return id;
  return shorten(id, MAX_NAME_IN_TEXT / 2) + characters.slice(-NAME_END).join('');
}

/** @param {number} bytes */
export function amount(bytes) {
  if (bytes < 1000) return `${Math.round(bytes)} B`;
  if (bytes < 1e6) return `${(bytes / 1e3).toFixed(1)} kB`;
  return `${(bytes / 1e6).toFixed(1)} MB`;
}

/** @param {string | number} at */
export function clock(at) {
  const date = new Date(at);
  const today = date.toDateString() === new Date(now()).toDateString();
  return today ? date.toLocaleTimeString() : date.toLocaleString();
}

/**
 * Keeps numbers and their units on one line.
 * @param {string} words
 */
export const unbroken = words => words.replace(/(\d) (?=(s|min|h|days)\b)/g, '$1\u00a0');

/**
 * @param {number} count
 * @param {string} word
 */
export const plural = (count, word) => `${count} ${word}${count === 1 ? '' : 's'}`;

/** @param {ClusterNode} node */
export const statusAndReason = node =>
  unbroken([statusText(node), causeOf(node)].filter(Boolean).join(': '));

/** @param {string} words */
export const capital = words => words.charAt(0).toUpperCase() + words.slice(1);

/**
 * Such as "1.2 MB of 4.5 MB from b".
 * @param {Transfer} transfer
 */
export function transferText({ received_bytes, total_bytes, source, stalled, idle_ms }) {
  const from = source ? ` from ${source}` : '',
    idle = stalled ? `, no progress for ${span(idle_ms)}` : '';
  return unbroken(`${amount(received_bytes)} of ${amount(total_bytes)}${from}${idle}`);
}

/**
 * In X.509, the year 9999 stands for no end.
 * @param {Certificate} certificate
 */
export const expires = certificate => !certificate.not_after.startsWith('9999-');

/**
 * The CA with which a certificate's chain expires, if the server can tell.
 * @param {Certificate} certificate
 */
export const expiringCa = ({ issuer, not_after }) =>
  trustSummary?.expiring_cas.find(ca => ca.issuer === issuer && ca.not_after === not_after);

/**
 * Such as "expires in 3 days", or "its CA prod (3F:2A) has expired".
 * @param {Certificate} certificate
 */
export function expiry(certificate) {
  const ca = expiringCa(certificate);
  return ca ? `its CA ${ca.name} ${timeLeft(certificate)}` : timeLeft(certificate);
}

/** @param {Certificate} certificate */
function timeLeft(certificate) {
  if (!expires(certificate)) return 'never expires';
  const left = Date.parse(certificate.not_after) - now();
  return left > 0 ? `expires in ${span(left)}` : 'has expired';
}
