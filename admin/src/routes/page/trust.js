// Which CAs the live nodes trust, and which issued their certificates: needed to replace a CA.

import { names, nodes, self } from './cluster.js';
import { link } from './details.js';
import { byId, make, patch, text } from './dom.js';
import { expires, expiry } from './words.js';

/**
 * @typedef {object} Authority
 * @property {string} fingerprint
 * @property {string} name
 * @property {boolean} isSecret
 * @property {number} accepted how many nodes trust it
 * @property {number} issued how many of their certificates it has issued
 */

/** @typedef {(string | { id: string })[]} Line texts, and links to nodes */

const MAX_CAS = 6;
/** Nodes that are listed for one CA. */
const MAX_NAMED = 3;
/** Certificates under "Next to expire". */
const MAX_EXPIRING = 5;
/** The subject of the CA that nodes derive from a shared secret. */
const SECRET = /^CN=chitchat (secret [0-9a-f]{8})[0-9a-f]{8}$/;

/**
 * The name and the beginning of the fingerprint: a new CA often has the name of the old one.
 * @param {string} fingerprint
 * @param {string} subject
 */
const nameOfCa = (fingerprint, subject) =>
  SECRET.exec(subject)?.[1] ??
  `${/CN=([^,]+)/.exec(subject)?.[1] ?? subject} (${fingerprint.slice(0, 5)})`;

export function trust() {
  const certified = [...nodes.values()].flatMap(({ node_id, status, certificate }) =>
    certificate && status === 'alive' ? [{ node_id, certificate }] : [],
  );
  byId('trust').hidden = !certified.length;
  const own = nodes.get(self)?.certificate;
  text(byId('certificate'), own ? `its certificate ${expiry(own)}` : '');
  if (!certified.length) return;

  const found = new Map();
  for (const { certificate } of certified) {
    for (const [fingerprint, subject] of Object.entries(certificate.trusted_cas)) {
      if (!found.has(fingerprint))
        found.set(fingerprint, {
          fingerprint,
          name: nameOfCa(fingerprint, subject),
          isSecret: SECRET.test(subject),
          accepted: 0,
          issued: 0,
        });
      found.get(fingerprint).accepted++;
    }
    if (found.has(certificate.issuer)) found.get(certificate.issuer).issued++;
  }
  const cas = [...found.values()].sort(
    (a, b) => b.issued - a.issued || b.accepted - a.accepted || names.compare(a.name, b.name),
  );
  const total = certified.length;
  const [level, advice] = advise(cas, total);
  byId('advice').className = level;
  text(byId('advice'), advice);
  const lines = cas.slice(0, MAX_CAS).map(({ fingerprint, name, accepted, issued }) => {
    /** @type {Line} */
    const line = [
      `${name}: trusted by ${accepted} of ${total}, has issued ${issued} of their certificates`,
    ];
    const without =
      accepted < total
        ? certified.filter(node => !Object.hasOwn(node.certificate.trusted_cas, fingerprint))
        : [];
    for (const [at, node] of without.slice(0, MAX_NAMED).entries()) {
      line.push(at ? ', ' : '; not trusted by ', { id: node.node_id });
    }
    if (without.length > MAX_NAMED) line.push(` and ${without.length - MAX_NAMED} more`);
    return line;
  });
  if (cas.length > MAX_CAS) lines.push([`and ${cas.length - MAX_CAS} more CAs`]);
  // A single CA that all trust is already named in the advice.
  fill(byId('cas'), cas.length === 1 && level === 'good' ? [] : lines);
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
 * What can be done about the CAs and secrets, in the order of docs/certificates.md.
 * @param {Authority[]} cas
 * @param {number} total
 */
function advise(cas, total) {
  const rejected = cas.find(ca => ca.issued && ca.accepted < total);
  if (rejected)
    return [
      'bad',
      `${total - rejected.accepted} of ${total} nodes reject certificates of ${rejected.name}: add it to their ${rejected.isSecret ? 'secrets' : 'CA files'}`,
    ];
  const partial = cas.find(ca => ca.accepted < total);
  const hasSecret = cas.some(ca => ca.isSecret);
  if (partial && hasSecret)
    return [
      'warning',
      `${partial.accepted} of ${total} nodes trust ${partial.name}: finish adding or dropping it before the next step`,
    ];
  if (partial)
    return [
      'warning',
      `${partial.accepted} of ${total} nodes trust ${partial.name}: do not drop the other CA`,
    ];
  const allTrust = total === 1 ? 'The only live node trusts' : `All ${total} nodes trust`;
  if (cas.length === 1) return ['good', `${allTrust} ${cas[0].name}`];
  const unused = cas.find(ca => !ca.issued);
  if (unused && hasSecret)
    return [
      'good',
      `${allTrust} ${unused.name}, and none uses it. If it is the new one, ${unused.isSecret ? 'move it to the first line' : 'issue certificates with it'}; if it is the old one, drop it`,
    ];
  if (hasSecret)
    return [
      'warning',
      `Nodes still use each of ${cas
        .slice(0, MAX_CAS)
        .map(ca => ca.name)
        .join(', ')}: drop none yet`,
    ];
  if (unused)
    return [
      'good',
      `${allTrust} ${cas.length} CAs. ${unused.name} has issued none of their certificates: if it is the old one, drop it, but keep the root of an intermediate CA that is in use`,
    ];
  return [
    'warning',
    `${allTrust} ${cas.length} CAs, and each has issued some of their certificates: drop none yet`,
  ];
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
