// Shows the server's summary of the CAs and secrets, and the certificates that expire first.

/** @import { Authority, Trust } from './api.js' */
import { nodes, self, trustSummary } from './cluster.js';
import { link } from './details.js';
import { byId, make, patch, text } from './dom.js';
import { expires, expiry } from './words.js';

/** @typedef {(string | { id: string })[]} Line texts, and links to nodes */

const MAX_CAS = 6;
/** Certificates under "Next to expire". */
const MAX_EXPIRING = 5;

export function trust() {
  const certified = [...nodes.values()].flatMap(({ node_id, status, certificate }) =>
    certificate && status === 'alive' ? [{ node_id, certificate }] : [],
  );
  byId('trust').hidden = !certified.length;
  const own = nodes.get(self)?.certificate;
  text(byId('certificate'), own ? `its certificate ${expiry(own)}` : '');
  if (!certified.length) return;

  byId('advice').className = trustSummary?.level ?? '';
  text(byId('advice'), trustSummary?.advice ?? '');
  fill(byId('cas'), trustSummary ? authorityLines(trustSummary) : []);

  certified.sort(
    (a, b) => Date.parse(a.certificate.not_after) - Date.parse(b.certificate.not_after),
  );
  const expiring = certified.filter(node => expires(node.certificate));
  byId('expiring-heading').hidden = !expiring.length;
  fill(
    byId('expiring'),
    expiring
      .slice(0, MAX_EXPIRING)
      .map(node => [{ id: node.node_id }, ` ${expiry(node.certificate)}`]),
  );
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
function authorityLine({ name, trusted_by, used_by, some_distrusting }, total) {
  /** @type {Line} */
  const line = [
    `${name}: trusted by ${trusted_by} of ${total}, has issued ${used_by} of their certificates`,
  ];
  for (const [at, id] of some_distrusting.entries()) {
    line.push(at ? ', ' : '; not trusted by ', { id });
  }

  const more = total - trusted_by - some_distrusting.length;
  if (more > 0) line.push(` and ${more} more`);
  return line;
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
