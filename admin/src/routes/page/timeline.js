// The list of events.

/** @import { TimelineEntry } from './api.js' */
import { now, timeline, watching } from './cluster.js';
import { link } from './details.js';
import { byId, keyed, make, patch, text } from './dom.js';
import { clock, span, unbroken } from './words.js';

export function showTimeline() {
  patch(byId('timeline'), timeline.map(eventItem));
  byId('calm').hidden = timeline.length > 0 || !watching;
  text(byId('calm'), `No events for ${span(now() - watching)}`);
}

/** @param {TimelineEntry} entry */
function eventItem(entry) {
  const time = make('time', '', clock(entry.at));
  time.dateTime = entry.at;
  const item = make('li', '', time, make('span', '', ...sentence(entry)));
  return keyed(JSON.stringify(entry), item);
}

/**
 * The node is the subject of an event, unless this node has rejected it.
 * @param {TimelineEntry} entry
 */
function sentence({ node_id, level, text: words }) {
  const coloured = (/** @type {string} */ part) => make('span', level, unbroken(part));
  if (!node_id) return [coloured(words)];

  const rejection = `rejected ${node_id} `;
  if (!words.startsWith(rejection)) return [link(node_id), ' ', coloured(words)];
  return [coloured('rejected '), link(node_id), ' ', coloured(words.slice(rejection.length))];
}
