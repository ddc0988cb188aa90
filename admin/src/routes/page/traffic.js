// The traffic, transfers and rejections of the node that serves this page.

/** @import { Counter, Traffic } from './api.js' */
import { rejected, traffic, transfers } from './cluster.js';
import { byId, describe, keyed, make, patch, text } from './dom.js';
import { amount, span, transferText } from './words.js';

export function chart() {
  if (traffic.length < 2) return;
  /** @type {(a: Traffic, b: Traffic) => number} */
  const seconds = (a, b) => Math.max(0.001, (Date.parse(b.at) - Date.parse(a.at)) / 1000);
  const rates = traffic.slice(1).map((sample, at) => {
    const before = traffic[at],
      time = seconds(before, sample);
    /** @param {Counter} name */
    const rate = name => Math.max(0, sample[name] - before[name]) / time;
    return {
      at: Date.parse(sample.at),
      sent: rate('bytes_sent'),
      received: rate('bytes_received'),
      messages: rate('messages_sent') + rate('messages_received'),
    };
  });
  const end = rates[rates.length - 1].at,
    begin = Math.min(rates[0].at, end - 60_000);
  const most = Math.max(...rates.map(rate => Math.max(rate.sent, rate.received)), 1);
  /** @param {'sent' | 'received'} name */
  const line = name =>
    rates
      .map(
        rate =>
          `${((600 * (rate.at - begin)) / (end - begin)).toFixed(1)},${(82 - (80 * rate[name]) / most).toFixed(1)}`,
      )
      .join('L');
  byId('sent').setAttribute('d', `M${line('sent')}`);
  byId('received').setAttribute('d', `M${line('received')}`);
  const last = rates[rates.length - 1];
  text(byId('from'), `${span(end - begin)} ago`);
  text(byId('most'), `max ${amount(most)}/s`);
  text(byId('sending'), `sends ${amount(last.sent)}/s`);
  text(byId('receiving'), `receives ${amount(last.received)}/s`);
  text(byId('messages'), `${last.messages.toFixed(1)} messages/s`);
}

/** Apart from the rows, because a new node has none until its state is complete. */
export function showTransfers() {
  byId('transfers').hidden = !transfers.length;
  const labels = transfers.map(transfer => {
    const bar = make('progress');
    bar.max = transfer.total_bytes;
    bar.value = transfer.received_bytes;
    const content = [make('b', '', transfer.owner), ` ${transferText(transfer)}`, bar];
    return keyed(transfer.owner, make('label', transfer.stalled ? 'warning' : 'muted', ...content));
  });
  patch(byId('arriving'), labels);
}

export function rejections() {
  // In a healthy join, a push can arrive before its sender is known to be alive.
  const faults = Object.entries(rejected).filter(
    ([reason]) => reason !== 'pushes from unknown nodes',
  );
  const reasons = faults.sort(([, a], [, b]) => b - a);
  describe(
    byId('rejected'),
    reasons.length
      ? reasons.map(([reason, count]) => [`${count} rejected`, reason.replaceAll('_', ' ')])
      : [['0 rejected', 'since this node started']],
  );
}
