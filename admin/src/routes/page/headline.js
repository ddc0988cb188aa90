// The summary at the top.

/** @import { Member, Problem } from './api.js' */
/** @import { State } from './cluster.js' */
import {
  cluster,
  compare,
  conditionError,
  connected,
  heard,
  nodes,
  problems,
  RANKS,
  self,
  stateOf,
  transfers,
} from './cluster.js';
import { link } from './details.js';
import { byId, make, text } from './dom.js';
import { only, toggleOnly } from './list.js';
import { capital, LABELS, plural, span, statusAndReason } from './words.js';

export function topBar() {
  text(byId('cluster'), cluster || 'chitchat');
  text(byId('self'), self ? `seen from ${self}` : '');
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
  const members = nodes.size - (counts.left ?? 0) - (counts.scheduled_for_deletion ?? 0);
  const [level, verdict] = judge(counts, missing, members);
  byId('headline').className = `card ${level}`;
  text(byId('verdict'), verdict);
  document.title = cluster ? `${verdict} – ${cluster}` : verdict;
  const colour = { good: '%231a9c60', bad: '%23e0372d', warning: '%23d9920a' }[level];
  const icon = `data:image/svg+xml,<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'><circle cx='8' cy='8' r='7' fill='${colour}'/></svg>`;
  if (byId('icon').getAttribute('href') !== icon) byId('icon').setAttribute('href', icon);

  const statuses = /** @type {State[]} */ (Object.keys(RANKS)).filter(
    state => counts[state] || only === state,
  );
  const buttons = statuses.map(state => `${state} ${counts[state] ?? 0} ${only === state}`).join();
  if (byId('counts').dataset.key !== buttons) {
    byId('counts').dataset.key = buttons;
    byId('counts').replaceChildren(
      ...statuses.map(state => {
        const button = make('button');
        button.append(make('span', `mark ${state}`), `${counts[state] ?? 0} ${LABELS[state]}`);
        button.setAttribute('aria-pressed', String(only === state));
        button.onclick = () => toggleOnly(state);
        return button;
      }),
    );
  }
  const advice = connected ? problems.map(problem => problemText(problem, verdict)) : [];
  if (connected && conditionError)
    advice.push(`The request for /v1/condition failed (${conditionError}). Retrying.`);
  if (byId('problems').dataset.key !== advice.join('\n')) {
    byId('problems').dataset.key = advice.join('\n');
    byId('problems').replaceChildren(...advice.map(words => make('li', '', words)));
  }
  const lines = connected
    ? missing.slice(0, 3).map(node => [node.node_id, statusAndReason(node)])
    : [];
  const list = byId('missing'),
    names = lines.map(([id]) => id).join('\n') + missing.length;
  if (list.dataset.key !== names) {
    list.dataset.key = names;
    list.replaceChildren(
      ...lines.map(([id]) => {
        const item = make('li');
        item.append(link(id), make('span'));
        return item;
      }),
    );
    if (lines.length && missing.length > 3)
      list.append(make('li', 'muted', `and ${missing.length - 3} more`));
  }
  for (const [at, [, words]] of lines.entries()) text(list.children[at].children[1], ` ${words}`);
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
 * @param {Member[]} missing
 * @param {number} members
 */
function judge(counts, missing, members) {
  if (!connected) return ['warning', self ? `No connection to ${self}` : 'Connecting …'];
  if (counts.duplicate) return ['bad', 'Duplicate node id: this node has stopped gossiping'];
  const fault = problems.find(problem => problem.level === 'bad');
  if (fault) return ['bad', capital(fault.reason)];
  if (missing.length === 1) return ['bad', `${missing[0].node_id} is dead`];
  if (missing.length) return ['bad', `${missing.length} of ${members} nodes are dead`];
  if (conditionError) return ['warning', `The health of ${self} is unknown`];
  if (counts.silent) return ['warning', `${plural(counts.silent, 'node')} silent`];
  if (transfers[0]?.stalled)
    return ['warning', `The state of ${transfers[0].owner} has stopped arriving`];
  if (members === 1 && transfers.length) return ['warning', 'This node is joining'];
  if (members === 1) return ['warning', 'This node is alone'];
  if (problems.length) return ['warning', capital(problems[0].reason)];
  return ['good', `All ${members} nodes are alive`];
}
