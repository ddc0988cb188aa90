// The buttons of a demo: see `api` in the documentation of chitchat-admin.

/** @import { Action } from './api.js' */
import { base } from './api.js';
import { addToTimeline, now } from './cluster.js';
import { make, paint } from './dom.js';
import { arrange } from './list.js';
import { showTimeline } from './timeline.js';

const token = new URLSearchParams(location.hash.slice(1)).get('token');

/** @type {Map<string, Action[]>} The possible actions on each node. */
export let actions = new Map();
let actionsTimer = 0;

/**
 * @param {string} method
 * @param {string} path
 */
async function act(method, path) {
  const response = await fetch(`${base}/demo/actions${path}`, {
    method,
    headers: { authorization: `Bearer ${token}` },
  });
  const body = await response.json();
  if (!response.ok) throw new Error(body.error);
  actions = new Map(Object.entries(body));
  document.body.classList.toggle('with-actions', actions.size > 0);
  paint(arrange);
}

/**
 * @param {string} id
 * @param {Action} action
 */
export function actionButton(id, action) {
  const button = make('button', '', action.label);
  button.title = action.title;
  button.onclick = async event => {
    // The second half of a double click would undo the action.
    if (event.detail > 1) return;
    button.disabled = true;
    await act('POST', `/${encodeURIComponent(id)}/${encodeURIComponent(action.action)}`).catch(
      error => {
        addToTimeline({
          at: new Date(now()).toISOString(),
          level: 'warning',
          node_id: id,
          text: `${action.label}: ${error.message}`,
        });
        paint(showTimeline);
      },
    );
    button.disabled = false;
  };
  return button;
}

/** A node's possible actions depend on its state. */
export function refreshActions() {
  if (!token || actionsTimer) return;
  actionsTimer = setTimeout(() => {
    actionsTimer = 0;
    act('GET', '').catch(() => {});
  }, 300);
}
