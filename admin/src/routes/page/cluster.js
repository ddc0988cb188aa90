// What the server has reported. Other modules only read it.

/** @import { Health, Member, Problem, TimelineEntry, Traffic, Transfer, Trust } from './api.js' */
import { getJson, isTimeout, messageOf } from './api.js';

/** @typedef {'alive' | 'silent' | 'dead' | 'left' | 'duplicate'} State */

/**
 * @typedef {object} Derived
 * @property {Map<string, string>} keys not an object, in which names like `__proto__` are special
 * @property {number} hiddenKeyCount when the node was described, because no event changes it
 * @property {number} [lastHeartbeatAt] on the browser's clock, if `since` is of no use
 */

/** @typedef {Omit<Member, 'keys'> & Derived} ClusterNode */

/** In the timeline. */
const MAX_EVENTS = 200;
/** Of these, so that a node that restarts all the time does not displace others. */
const MAX_OF_NODE = 30;
/** The share of the tolerated silence after which a node is shown as silent. */
const NEARLY_DEAD = 0.7;

export let cluster = '';
export let self = '';
export let connected = false;
/** Whether the server shows only certain keys. It reports no changes of the others. */
export let hidesKeys = false;
/** @type {Map<string, ClusterNode>} */
export let nodes = new Map();
/** @type {Map<string, ClusterNode>} An incomplete snapshot. */
let incoming = new Map();
/** @type {Map<string, Health>} Nodes that are silent for more than half of what is tolerated. */
export let silent = new Map();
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
/** Until then, nodes may be missing. */
export let caughtUp = true;
/** Why the latest request for the problems failed. */
export let conditionError = '';
/** @type {Set<string>} Peers that the `auto` transport reaches over TCP. */
export let onTcp = new Set();
/** @type {{ from: number, until: number } | null} Of this node's certificate, or of its CA. */
export let validity = null;
/** @type {Trust | null} */
export let trustSummary = null;
/** When the last event arrived. */
export let heard = Date.now();
/** Of the server's clock. */
let clockOffset = 0;

/** Stands still without a connection, because nothing is known about the time since. */
export const now = () => (connected ? Date.now() : heard) + clockOffset;

/**
 * When a node has entered its state, on the server's clock.
 * @param {ClusterNode} node
 */
export const stateSince = ({ since, lastHeartbeatAt }) =>
  lastHeartbeatAt === undefined ? Date.parse(since) : lastHeartbeatAt + clockOffset;

/** @param {Health} health */
export const fraction = health => health.silence_ms / Math.max(1, health.tolerated_silence_ms);

/**
 * @param {ClusterNode} node
 * @returns {State}
 */
export function stateOf({ node_id, status, cause }) {
  if (status === 'scheduled_for_deletion') return cause === 'left' ? 'left' : 'dead';
  const health = silent.get(node_id);
  return status === 'alive' && health && fraction(health) > NEARLY_DEAD ? 'silent' : status;
}

/** Most urgent first. */
export const RANKS = { duplicate: 0, dead: 0, silent: 1, alive: 2, left: 3 };
export const names = new Intl.Collator(undefined, { numeric: true });

/**
 * @param {ClusterNode} a
 * @param {ClusterNode} b
 */
export function compare(a, b) {
  const rank = RANKS[stateOf(a)] - RANKS[stateOf(b)];
  if (rank) return rank;
  // Latest failures first.
  const recency = stateOf(a) === 'dead' ? stateSince(b) - stateSince(a) : 0;
  return recency || names.compare(a.node_id, b.node_id);
}

/** @type {Record<string, (event: any) => void>} By the type of the event. */
const UPDATES = {
  snapshot(event) {
    incoming = new Map();
    cluster = event.cluster_id;
    self = event.self_node_id;
    hidesKeys = event.hides_keys ?? false;
  },
  node(node) {
    incoming.set(node.node_id, toNode(node));
  },
  snapshot_end() {
    nodes = incoming;
    connected = true;
  },
  joined(node) {
    nodes.set(node.node_id, toNode(node));
  },
  status({ node_id, status, since, reason, cause }) {
    // A node that is scheduled for deletion has been dead, or has left, since the earlier time.
    const time = status === 'scheduled_for_deletion' ? {} : { since, lastHeartbeatAt: undefined };
    Object.assign(nodes.get(node_id) ?? {}, { status, reason, cause }, time);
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
    nodes.get(node_id)?.keys.set(key, value);
  },
  key_deleted({ node_id, key }) {
    nodes.get(node_id)?.keys.delete(key);
  },
  history(event) {
    timeline = event.timeline.reverse().sort(newestFirst).slice(0, MAX_EVENTS);
    watching = Date.parse(event.since);
    traffic = event.traffic;
  },
  timeline: addToTimeline,
  vitals(event) {
    silent = new Map(Object.entries(event.silent));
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

/**
 * @param {Member} member
 * @returns {ClusterNode}
 */
export function toNode(member) {
  const { status, health, key_count } = member;
  const keys = new Map(Object.entries(member.keys));
  const isScheduled = status === 'scheduled_for_deletion';
  const lastHeartbeatAt = isScheduled && health ? Date.now() - health.silence_ms : undefined;
  return { ...member, keys, hiddenKeyCount: key_count - keys.size, lastHeartbeatAt };
}

/** @param {{ type: string }} event */
export function update(event) {
  heard = Date.now();
  UPDATES[event.type]?.(event);
}

export function markDisconnected() {
  connected = false;
}

/**
 * A failure can be discovered long after it has happened.
 * @param {TimelineEntry} a
 * @param {TimelineEntry} b
 */
const newestFirst = (a, b) => Date.parse(b.at) - Date.parse(a.at);

/** @param {TimelineEntry} entry */
function addToTimeline(entry) {
  const same = timeline.filter(other => other.node_id === entry.node_id);
  if (same.length >= MAX_OF_NODE) timeline = timeline.filter(other => other !== same.at(-1));
  timeline = [entry, ...timeline].sort(newestFirst).slice(0, MAX_EVENTS);
}

/** Polled, because the stream reports neither connections nor the lifetime of a certificate. */
export async function refreshStats() {
  try {
    const { transport } = await getJson('/v1/stats');
    const { credentials_valid_from: from, credentials_expire_at: until } = transport;
    validity = until ? { from: from * 1000, until: until * 1000 } : null;

    const transports = transport.peer_transports ?? {};
    onTcp = new Set(Object.keys(transports).filter(id => transports[id] === 'tcp-tls'));
  } catch {
    /* Keep both until the next request. */
  }
}

export async function refreshTrust() {
  if (!nodes.get(self)?.certificate) return;

  // Outdated advice could make an operator drop a CA too early.
  trustSummary = await getJson('/v1/trust?wait=false').catch(() => null);
}

/**
 * Returns false after a timeout. Other errors may be permanent, and must not block the stream.
 * @param {number} [timeout]
 */
export async function refreshCondition(timeout) {
  try {
    const condition = await getJson('/v1/condition', timeout);
    if (!Array.isArray(condition?.problems)) throw new Error('unexpected response');
    ({ problems, caught_up: caughtUp } = condition);
    conditionError = '';
    return true;
  } catch (error) {
    conditionError = messageOf(error);
    return !isTimeout(error);
  }
}
