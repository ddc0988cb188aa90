// What the server has reported. Other modules only read it.

/** @import { Health, Member, Problem, Status, TimelineEntry, Traffic, Transfer } from './api.js' */
import { getJson, messageOf } from './api.js';

/** @typedef {Status | 'silent'} State */

/** In the timeline. */
export const MAX_EVENTS = 200;
/** Of these, so that a node that restarts all the time does not displace others. */
const MAX_OF_NODE = 30;
/** The share of the tolerated silence after which a node is shown as silent. */
const NEARLY_DEAD = 0.7;

export let cluster = '';
export let self = '';
export let connected = false;
/** @type {Map<string, Member>} */
export let nodes = new Map();
/** @type {Map<string, Member>} An incomplete snapshot. */
let incoming = new Map();
/** @type {Record<string, Health>} Nodes that are silent for more than half of what is tolerated. */
export let silent = {};
/** @type {TimelineEntry[]} Newest first. */
export let timeline = [];
/** When the server began to record events. */
export let watching = 0;
/** @type {Traffic[]} */
export let traffic = [];
/** @type {Record<string, number>} */
export let rejected = {};
/** @type {Transfer[]} Stalled ones first. */
export let transfers = [];
/** @type {Problem[]} Of the node that serves this page, worst first. */
export let problems = [];
/** Why the latest request for the problems failed. */
export let conditionError = '';
/** @type {Set<string>} Peers that the `auto` transport reaches over TCP. */
export let onTcp = new Set();
/** When the last event arrived. */
export let heard = Date.now();
/** Of the server's clock. */
let clockOffset = 0;

export const now = () => Date.now() + clockOffset;

/** @param {Health} health */
export const fraction = health => health.silence_ms / Math.max(1, health.tolerated_silence_ms);

/**
 * @param {Member} node
 * @returns {State}
 */
export function stateOf(node) {
  const health = silent[node.node_id];
  return node.status === 'alive' && health && fraction(health) > NEARLY_DEAD
    ? 'silent'
    : node.status;
}

/** Most urgent first. */
export const RANKS = {
  duplicate: 0,
  dead: 0,
  silent: 1,
  alive: 2,
  left: 3,
  scheduled_for_deletion: 4,
};
export const names = new Intl.Collator(undefined, { numeric: true });

/**
 * @param {Member} a
 * @param {Member} b
 */
export function compare(a, b) {
  const rank = RANKS[stateOf(a)] - RANKS[stateOf(b)];
  if (rank) return rank;
  // Latest failures first.
  if (a.status === 'dead' && a.since !== b.since) return a.since < b.since ? 1 : -1;
  return names.compare(a.node_id, b.node_id);
}

/** @type {Record<string, (event: any) => void>} By the type of the event. */
const UPDATES = {
  snapshot(event) {
    incoming = new Map();
    cluster = event.cluster_id;
    self = event.self_node_id;
  },
  node(node) {
    incoming.set(node.node_id, node);
  },
  snapshot_end() {
    nodes = incoming;
    connected = true;
  },
  joined(node) {
    nodes.set(node.node_id, node);
  },
  status({ node_id, status, since, reason }) {
    Object.assign(nodes.get(node_id) ?? {}, { status, since, reason });
  },
  addresses({ node_id, addrs }) {
    Object.assign(nodes.get(node_id) ?? {}, { addrs });
  },
  certificate({ node_id, certificate }) {
    Object.assign(nodes.get(node_id) ?? {}, { certificate });
  },
  removed({ node_id }) {
    nodes.delete(node_id);
  },
  key_set({ node_id, key, value }) {
    const node = nodes.get(node_id);
    if (node) node.keys[key] = value;
  },
  key_deleted({ node_id, key }) {
    delete nodes.get(node_id)?.keys[key];
  },
  history(event) {
    timeline = event.timeline.reverse();
    watching = Date.parse(event.since);
    traffic = event.traffic;
  },
  timeline: addToTimeline,
  vitals(event) {
    silent = event.silent;
    clockOffset = Date.parse(event.traffic.at) - Date.now();
    rejected = event.traffic.rejected;
    transfers = event.traffic.transfers ?? [];
    // The server keeps the same number of points: one every five seconds.
    const last = traffic.at(-1);
    if (!last || Date.parse(event.traffic.at) - Date.parse(last.at) >= 4_500) {
      traffic.push(event.traffic);
      traffic = traffic.slice(-120);
    }
  },
};

/** @param {{ type: string }} event */
export function update(event) {
  heard = Date.now();
  UPDATES[event.type]?.(event);
}

export function markDisconnected() {
  connected = false;
}

/** @param {TimelineEntry} entry */
export function addToTimeline(entry) {
  const same = timeline.filter(other => other.node_id === entry.node_id);
  if (same.length >= MAX_OF_NODE) timeline = timeline.filter(other => other !== same.at(-1));
  timeline.unshift(entry);
  timeline.length = Math.min(timeline.length, MAX_EVENTS);
}

/** Polled, because the stream does not report connections. */
export async function refreshTransports() {
  try {
    const transports = (await getJson('/v1/stats')).transport.peer_transports ?? {};
    onTcp = new Set(Object.keys(transports).filter(id => transports[id] === 'tcp-tls'));
  } catch {
    /* Keep the marks until the next request. */
  }
}

/**
 * Returns false after a timeout. Other errors may be permanent, and must not block the stream.
 * @param {number} [timeout]
 */
export async function refreshCondition(timeout) {
  try {
    const condition = await getJson('/v1/condition', timeout);
    if (!Array.isArray(condition?.problems)) throw new Error('unexpected response');
    ({ problems } = condition);
    conditionError = '';
    return true;
  } catch (error) {
    conditionError = messageOf(error);
    return !(error instanceof Error && error.name === 'TimeoutError');
  }
}
