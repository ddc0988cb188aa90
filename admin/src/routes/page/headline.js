// The summary at the top.

/** @import { Problem } from './api.js' */
/** @import { ClusterNode, State } from './cluster.js' */
import {
  cluster,
  compare,
  conditionError,
  connected,
  heard,
  nodes,
  now,
  problems,
  RANKS,
  self,
  stateOf,
  transfers,
  validity,
} from './cluster.js';
import { link } from './details.js';
import { byId, keyed, make, patch, text } from './dom.js';
import { only, toggleOnly } from './list.js';
import { capital, expiringCa, plural, shortName, span, statusAndReason } from './words.js';

/** Dead nodes that are named under the headline. */
const MAX_MISSING = 3;
/** In milliseconds. */
const WEEK = 7 * 86_400_000;

export function topBar() {
  text(byId('cluster'), cluster || 'chitchat');
  text(byId('self'), self ? `seen from ${shortName(self)}` : '');
  byId('link').className = connected ? 'good' : 'warning';
  text(
    byId('link'),
    connected ? 'live' : self ? `lost ${span(Date.now() - heard)} ago, trying again` : 'connecting',
  );
  document.body.classList.toggle('stale', !connected && self !== '');
}

export function headline() {
  /** @type {Partial<Record<State, number>>} */
  const counts = {};
  for (const node of nodes.values()) {
    const state = stateOf(node);
    counts[state] = (counts[state] ?? 0) + 1;
  }
  const missing = [...nodes.values()].filter(node => RANKS[stateOf(node)] === 0).sort(compare);
  const members = nodes.size - (counts.left ?? 0);
  const [level, verdict] = judge(counts, missing, members);
  byId('headline').className = `card ${level}`;
  text(byId('verdict'), verdict);
  document.title = cluster ? `${verdict} – ${cluster}` : verdict;
  const colour = { good: '%231a9c60', bad: '%23e0372d', warning: '%23d9920a' }[level];
  const icon = `data:image/svg+xml,<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'><circle cx='8' cy='8' r='7' fill='${colour}'/></svg>`;
  if (byId('icon').getAttribute('href') !== icon) byId('icon').setAttribute('href', icon);

  showCounts(counts);
  showProblems(verdict);
  showMissing(connected ? missing : []);
}

/** @param {Partial<Record<State, number>>} counts */
function showCounts(counts) {
  const states = /** @type {State[]} */ (Object.keys(RANKS));
  const buttons = states
    .filter(state => counts[state] || only === state)
    .map(state => {
      const label = `${counts[state] ?? 0} ${state}`;
      const button = keyed(state, make('button', '', make('span', `mark ${state}`), label));
      button.setAttribute('aria-pressed', String(only === state));
      button.onclick = () => toggleOnly(state);
      return button;
    });
  patch(byId('counts'), buttons);
}

/** @param {string} verdict */
function showProblems(verdict) {
  const advice = [...problems, ...overdueRenewal()].map(problem => problemText(problem, verdict));
  if (conditionError)
    advice.push(`The request for /v1/condition failed (${conditionError}). Retrying.`);
  patch(byId('problems'), connected ? advice.map(words => make('li', '', words)) : []);
}

/**
 * Warns from the same time on as `doctor`: see `renewal_margin` in chitchat-tls.
 * @returns {Problem[]}
 */
function overdueRenewal() {
  if (!validity || problems.some(problem => problem.kind === 'expired')) return [];

  const lifetime = validity.until - validity.from;
  const margin = Math.min(Math.max(0.08 * lifetime, WEEK), 4 * WEEK, lifetime / 4);
  const left = validity.until - now();
  if (left >= margin) return [];

  const end = left > 0 ? `expires in ${span(left)}` : 'has expired';
  const own = nodes.get(self)?.certificate;
  const ca = own && expiringCa(own);
  const reason = `this node's ${ca ? `CA ${ca.name}` : 'certificate or its CA'} ${end}`;
  return [{ kind: 'expiring', level: 'warning', reason, remedy: 'renew it' }];
}

/** @param {ClusterNode[]} missing */
function showMissing(missing) {
  const items = missing
    .slice(0, MAX_MISSING)
    .map(node =>
      keyed(node.node_id, make('li', '', link(node.node_id), ` ${statusAndReason(node)}`)),
    );
  const rest = missing.length - items.length;
  if (rest > 0) items.push(make('li', 'muted', `and ${rest} more`));
  patch(byId('missing'), items);
}

/**
 * Without the reason, if the headline has it.
 * @param {Problem} problem
 * @param {string} verdict
 */
function problemText({ reason, details, remedy }, verdict) {
  const sentences = [reason, remedy].map(capital).filter(words => words !== verdict);
  return `${sentences.join('. ')}${details ? ` (${details})` : ''}.`;
}

/**
 * @param {Partial<Record<State, number>>} counts
 * @param {ClusterNode[]} missing
 * @param {number} members
 */
function judge(counts, missing, members) {
  if (!connected) return ['warning', self ? `No connection to ${self}` : 'Connecting …'];
  if (counts.duplicate) return ['bad', 'Duplicate node id: this node has stopped gossiping'];
  const fault = problems.find(problem => problem.level === 'bad');
  if (fault) return ['bad', capital(fault.reason)];
  if (missing.length === 1) return ['bad', `${shortName(missing[0].node_id)} is dead`];
  if (missing.length) return ['bad', `${missing.length} of ${members} nodes are dead`];
  if (conditionError) return ['warning', `The health of ${self} is unknown`];
  if (counts.silent) return ['warning', `${plural(counts.silent, 'node')} silent`];
  if (transfers[0]?.stalled)
    return ['warning', `The state of ${transfers[0].owner} has stopped arriving`];
  if (members === 1 && transfers.length) return ['warning', 'This node is joining'];
  if (members === 1) return ['warning', 'This node is alone'];
  const [warning] = [...problems, ...overdueRenewal()];
  if (warning) return ['warning', capital(warning.reason)];
  return ['good', `All ${members} nodes are alive`];
}
