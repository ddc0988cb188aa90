// Sends the visitor's actions to the demo, and keeps the picture up to date.

/** @import { Condition, Overview } from './overview.js' */
import { Card } from './cards.js';
import { byId, show } from './dom.js';
import { Graph } from './graph.js';
import { isResponsive, latestWrite, writtenAt } from './overview.js';
import { caption, familiesText, protocolsText, verdict } from './words.js';

/** The nodes measure all delays themselves, so this does not affect them. */
const POLL_INTERVAL_MS = 120;
const RETRY_INTERVAL_MS = 1000;
/** A suspended demo accepts connections, but never responds. */
const POLL_TIMEOUT_MS = 4000;
/** Longer than the demo waits for a node's reply. */
const ACTION_TIMEOUT_MS = 40_000;
/** Suggested in turn, because rewriting a value changes nothing. They outnumber the nodes. */
const TASKS = ['backup', 'merge', 'reindex', 'compact', 'upload', 'verify', 'restore'];

const token = new URLSearchParams(location.hash.slice(1)).get('token') ?? '';
const chosenNode = byId('node', HTMLSelectElement);
const splitButton = byId('split', HTMLButtonElement);
const udpButton = byId('udp', HTMLButtonElement);
const strangerButton = byId('stranger', HTMLButtonElement);
const verdictLine = byId('verdict', HTMLElement);
const captionLine = byId('caption', HTMLElement);

/**
 * @typedef {object} Action
 * @property {string} subject
 * @property {string} [error]
 * @property {Condition} [before] the condition of the node that it is about
 * @property {number} [shownAtMs] the time of the first overview after it
 * @property {string} [responsive] which nodes were responsive at that time
 */

/** @type {Action} What the caption is about, unless something has been written since. */
let lastAction = { subject: 'write' };
let actionCount = 0;
/** @type {{ cards: Card[], graph: Graph } | undefined} */
let picture;
/** @type {Overview | undefined} */
let shownOverview;

/**
 * @param {string} path
 * @param {object} [body] makes it a POST
 */
async function request(path, body) {
  const response = await fetch(`/demo/${path}`, {
    method: body ? 'POST' : 'GET',
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(body ? ACTION_TIMEOUT_MS : POLL_TIMEOUT_MS),
  }).catch(() => {
    throw new Error('the demo does not respond; if it has stopped, run “chitchat demo” again');
  });
  if (!response.ok) throw new Error((await response.json()).error);
  return response;
}

/** @param {unknown} error */
function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}

/**
 * Returns whether the action has succeeded.
 * @param {string} subject
 * @param {string} path
 * @param {object} body
 */
async function act(subject, path, body) {
  actionCount += 1;
  const number = actionCount;
  const node = shownOverview?.nodes.find(({ name }) => name === subject);
  const error = await request(path, body).then(() => '', messageOf);
  // Responses can overtake each other.
  if (error || number === actionCount) lastAction = { subject, error, before: node?.condition };
  return !error;
}

/**
 * @param {string} node
 * @param {string} action
 */
function actOnNode(node, action) {
  return act(node, `actions/${node}/${action}`, {});
}

/** Call it when the cause of an error may have gone. */
function dismissError() {
  if (lastAction.error) lastAction = { subject: 'write' };
}

addEventListener('input', dismissError);

/**
 * A double click, or a key that is held down, would repeat an action or undo it.
 * @param {MouseEvent | KeyboardEvent} event
 */
function ignoreRepetition(event) {
  const isRepetition =
    event instanceof KeyboardEvent ? event.repeat && event.key === 'Enter' : event.detail > 1;
  if (!isRepetition) return;
  event.preventDefault();
  event.stopPropagation();
}

addEventListener('click', ignoreRepetition, { capture: true });
addEventListener('keydown', ignoreRepetition, { capture: true });

byId('write', HTMLFormElement).onsubmit = async event => {
  event.preventDefault();
  const key = byId('key', HTMLInputElement).value;
  const field = byId('value', HTMLInputElement);
  const { value } = field;
  const command = { type: 'write', node: chosenNode.value, key, value };
  const isWritten = await act('write', 'commands', command);
  if (isWritten && field.value === value && TASKS.includes(value)) {
    field.value = TASKS[(TASKS.indexOf(value) + 1) % TASKS.length];
  }
};

byId('large', HTMLButtonElement).onclick = () => {
  act('write', 'commands', { type: 'write_large', node: chosenNode.value });
};

byId('broadcast', HTMLFormElement).onsubmit = event => {
  event.preventDefault();
  const text = byId('text', HTMLInputElement).value;
  act('write', 'commands', { type: 'broadcast', node: chosenNode.value, text });
};

splitButton.onclick = () => {
  act('network', 'commands', { type: splitButton.matches('.undo') ? 'heal' : 'split' });
};

udpButton.onclick = () => {
  act('udp', 'commands', { type: udpButton.matches('.undo') ? 'unblock_udp' : 'block_udp' });
};

strangerButton.onclick = () => {
  const type = strangerButton.matches('.undo') ? 'stop_stranger' : 'start_stranger';
  act('stranger', 'commands', { type });
};

/**
 * Suggests a value that no node has yet, because the nodes keep their keys when the page reloads.
 * @param {Overview} overview
 */
function suggestUnusedTask({ nodes }) {
  const field = byId('value', HTMLInputElement);
  if (!TASKS.includes(field.value)) return;
  const key = byId('key', HTMLInputElement).value;
  const entries = nodes.flatMap(node => node.view.members[node.name]?.keys ?? []);
  const used = entries.filter(entry => entry.key === key).map(entry => entry.value);
  field.value = TASKS.find(task => !used.includes(task)) ?? field.value;
}

/** @param {string[]} names */
function createPicture(names) {
  chosenNode.append(...names.map(name => new Option(name)));
  return {
    cards: names.map(name => new Card(name, names, actOnNode)),
    graph: new Graph(names, name => {
      chosenNode.value = name;
      dismissError();
    }),
  };
}

/**
 * @param {Overview} overview
 * @param {Action} action
 */
function paint(overview, action) {
  const { nodes, stranger, is_split, is_udp_blocked } = overview;
  const latest = latestWrite(overview);
  if (!shownOverview) suggestUnusedTask(overview);
  shownOverview = overview;
  picture ??= createPicture(nodes.map(node => node.name));
  picture.graph.update(overview, latest);
  for (const [position, card] of picture.cards.entries()) {
    card.update(nodes[position], latest, chosenNode.value);
  }
  show(splitButton, is_split ? 'Heal the network' : 'Split the network', is_split ? 'undo' : '');
  show(udpButton, is_udp_blocked ? 'Unblock UDP' : 'Block UDP', is_udp_blocked ? 'undo' : '');
  show(strangerButton, `${stranger ? 'Stop' : 'Start'} untrusted node`, stranger ? 'undo' : '');
  show(byId('protocols', HTMLElement), protocolsText(overview), '');
  show(byId('families', HTMLElement), familiesText(overview), '');
  const { text, tone } = verdict(overview);
  show(verdictLine, text, tone);

  const responsive = nodes.map(isResponsive).join();
  action.responsive ??= responsive;
  if (action === lastAction && action.responsive !== responsive) dismissError();

  // Writes also come from the command, and from other tabs.
  action.shownAtMs ??= overview.now_ms;
  if (writtenAt(latest) > action.shownAtMs) {
    show(captionLine, caption(overview, 'write'), '');
  } else if (action.error) {
    show(captionLine, `Not done: ${action.error}.`, 'bad');
  } else {
    show(captionLine, caption(overview, action.subject, action.before), '');
  }
}

async function poll() {
  try {
    // An action that ends during the request may be missing from the response.
    const action = lastAction;
    const response = await request('overview');
    paint(await response.json(), action);
    if (document.body.matches('.stale')) dismissError();
    document.body.classList.remove('stale');
    setTimeout(poll, POLL_INTERVAL_MS);
  } catch (error) {
    show(verdictLine, 'No connection to the demo', 'bad');
    show(captionLine, messageOf(error), '');
    document.body.classList.add('stale');
    setTimeout(poll, RETRY_INTERVAL_MS);
  }
}

// A browser does not load the page again if only the token of its address changes.
addEventListener('hashchange', () => location.reload());

byId('operator', HTMLAnchorElement).href = `/operator/${encodeURIComponent(token)}`;
poll();
