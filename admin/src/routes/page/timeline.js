// The list of events.

/** @import { TimelineEntry } from './api.js' */
import { MAX_EVENTS, now, timeline, watching } from './cluster.js';
import { link } from './details.js';
import { byId, make, text } from './dom.js';
import { clock, span, unbroken } from './words.js';

/** @type {Map<TimelineEntry, HTMLElement>} */
const itemOf = new Map();

export function showTimeline() {
  const wanted = new Set(timeline.slice(0, MAX_EVENTS));
  for (const [entry, item] of itemOf) {
    if (wanted.has(entry)) continue;
    item.remove();
    itemOf.delete(entry);
  }

  // The other entries keep their place, and with it any selection.
  const fresh = [...wanted].filter(entry => !itemOf.has(entry));
  byId('timeline').prepend(...fresh.map(newItem));

  byId('calm').hidden = wanted.size > 0 || !watching;
  text(byId('calm'), `No events for ${span(now() - watching)}`);
}

/** @param {TimelineEntry} entry */
function newItem(entry) {
  const item = make('li'),
    words = make('span');
  const time = make('time', '', clock(entry.at));
  time.dateTime = entry.at;
  if (entry.node_id) words.append(link(entry.node_id), ' ');
  words.append(
    make(
      'span',
      { good: 'good', bad: 'bad', warning: 'warning' }[entry.level] ?? '',
      unbroken(entry.text),
    ),
  );
  item.append(time, words);
  itemOf.set(entry, item);
  return item;
}
