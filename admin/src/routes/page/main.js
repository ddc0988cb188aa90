// Follows the server's events. Each updates the state immediately, but the page is painted at most
// once per frame, and only where it changed. So a thousand nodes cost no more than the visible rows.

import { base, STALLED_AFTER } from './api.js';
import {
  connected,
  heard,
  markDisconnected,
  refreshCondition,
  refreshStats,
  refreshTrust,
  update,
} from './cluster.js';
import { details, refreshDetails } from './details.js';
import { paint } from './dom.js';
import { isFiltered } from './filter.js';
import { headline, topBar } from './headline.js';
import { arrange, rows } from './list.js';
import { showTimeline } from './timeline.js';
import { chart, rejections, showTransfers } from './traffic.js';
import { trust } from './trust.js';

/** Milliseconds without an event; there is one every second. */
const LOST_AFTER = 8_000;

/** @type {EventSource | null} */
let source = null;
/** When the stream was requested. */
let requestedAt = 0;

const membersChanged = () => paint(arrange, headline, trust, details);
const rowChanged = () => paint(isFiltered() ? arrange : rows);

/** @type {Record<string, () => void>} By the type of the event. */
const REACTIONS = {
  snapshot_end: () => paint(arrange, headline, topBar, trust, details),
  joined: membersChanged,
  status: membersChanged,
  removed: membersChanged,
  addresses: rowChanged,
  key_set: rowChanged,
  key_deleted: rowChanged,
  certificate: () => paint(trust),
  history: () => paint(showTimeline, chart),
  timeline: () => paint(showTimeline, details),
  vitals() {
    paint(arrange, headline, rejections, showTransfers, chart, trust, showTimeline);
    refreshCondition().then(() => paint(headline, details));
    refreshStats().then(() => paint(rows, headline));
    refreshTrust().then(() => paint(headline, trust, details));
    refreshDetails();
  },
};

async function connect() {
  // First, so that the headline is never green by mistake.
  const [hasResponded] = await Promise.all([refreshCondition(STALLED_AFTER), refreshStats()]);
  if (!hasResponded) return connectionLost();
  source?.close();
  requestedAt = Date.now();
  source = new EventSource(`${base}/v1/watch?monitor=true`);
  source.onmessage = message => {
    const event = JSON.parse(message.data);
    update(event);
    REACTIONS[event.type]?.();
  };
  source.onerror = connectionLost;
}

function connectionLost() {
  source?.close();
  source = null;
  markDisconnected();
  paint(topBar, headline, details, rows, showTimeline, trust);
  setTimeout(connect, 1_000);
}

setInterval(() => {
  // A connection can be dead without an error, for example after the machine was suspended.
  const silence = Date.now() - Math.max(heard, requestedAt);
  if (source && silence > (connected ? LOST_AFTER : STALLED_AFTER)) connectionLost();
  if (!connected) paint(topBar);
}, 1_000);

connect();
