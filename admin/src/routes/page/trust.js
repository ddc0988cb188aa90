// Shows the server's summary of the CAs and secrets, and the certificates that expire first.

/** @import { Authority, Certificate, Trust } from './api.js' */
import { nodes, self, trustSummary } from './cluster.js';
import { link } from './details.js';
import { byId, make, patch, text } from './dom.js';
import { expires, expiringCa, expiry } from './words.js';

/** @typedef {(string | { id: string })[]} Line texts, and links to nodes */

const MAX_CAS = 6;
/** Certificates under "Next to expire". */
const MAX_EXPIRING = 5;
/** Nodes that are named because the summary does not count them. */
const MAX_ABSENT = 10;

export function trust() {
  const certified = [...nodes.values()].flatMap(({ node_id, status, certificate }) =>
    certificate && status === 'alive' ? [{ node_id, certificate }] : [],
  );
  byId('trust').hidden = !certified.length;
  const own = nodes.get(self)?.certificate;
  text(byId('certificate'), own ? ownExpiry(own) : '');
  if (!certified.length) return;

  byId('advice').className = trustSummary?.level ?? '';
  text(byId('advice'), trustSummary?.advice ?? '');
  fill(byId('absent'), absentLines(trustSummary?.nodes_to_update ?? []));
  fill(byId('cas'), trustSummary ? authorityLines(trustSummary) : []);

  certified.sort(
    (a, b) => Date.parse(a.certificate.not_after) - Date.parse(b.certificate.not_after),
  );
  const expiring = certified.filter(node => expires(node.certificate));
  byId('expiring-heading').hidden = !expiring.length;
  fill(byId('expiring'), expiring.slice(0, MAX_EXPIRING).map(expiryLine));
}

/** @param {Certificate} certificate */
function ownExpiry(certificate) {
  if (expiringCa(certificate)) return expiry(certificate);

  const mayBeCa = !trustSummary && expires(certificate);
  return `its certificate ${mayBeCa ? 'or CA ' : ''}${expiry(certificate)}`;
}

/**
 * @param {{ node_id: string, certificate: Certificate }} node
 * @returns {Line}
 */
function expiryLine({ node_id, certificate }) {
  return [{ id: node_id }, `${expiringCa(certificate) ? ':' : ''} ${expiry(certificate)}`];
}

/**
 * @param {Trust} summary
 * @returns {Line[]}
 */
function authorityLines({ authorities, level, live_nodes }) {
  // A single CA that all trust is already named in the advice.
  if (authorities.length === 1 && level === 'good') return [];

  const lines = authorities.slice(0, MAX_CAS).map(ca => authorityLine(ca, live_nodes));
  if (authorities.length > MAX_CAS) lines.push([`and ${authorities.length - MAX_CAS} more CAs`]);
  return lines;
}

/**
 * @param {Authority} authority
 * @param {number} total the number of live nodes
 */
function authorityLine({ name, trusted_by, trust_unknown, used_by, some_distrusting }, total) {
  const distrusting = total - trusted_by - trust_unknown;
  return [
    `${name}: trusted by ${trusted_by} of ${total}, has issued ${used_by} of their certificates`,
    ...(trust_unknown ? [`; unknown for ${trust_unknown}`] : []),
    ...(distrusting ? ['; not trusted by ', ...named(some_distrusting, distrusting)] : []),
  ];
}

/**
 * The next step of a rotation would lock these nodes out.
 * @param {string[]} ids
 * @returns {Line[]}
 */
function absentLines(ids) {
  if (!ids.length) return [];

  const warning =
    'Nodes that are dead or have left are not counted. Update them before they return: ';
  return [[warning, ...named(ids.slice(0, MAX_ABSENT), ids.length)]];
}

/**
 * Such as "a, b and 4 more".
 * @param {string[]} some
 * @param {number} count
 * @returns {Line}
 */
function named(some, count) {
  const links = some.flatMap((id, at) => (at ? [', ', { id }] : [{ id }]));
  return count > some.length ? [...links, ` and ${count - some.length} more`] : links;
}

/**
 * Fills a list with lines of text and links to nodes.
 * @param {HTMLElement} list
 * @param {Line[]} lines
 */
function fill(list, lines) {
  const render = (/** @type {Line[number]} */ part) =>
    typeof part === 'string' ? part : link(part.id);
  patch(
    list,
    lines.map(parts => make('li', '', ...parts.map(render))),
  );
}
