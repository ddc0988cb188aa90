// Requests to the server, and its JSON, as in api/mod.rs.

/** @typedef {'alive' | 'dead' | 'left' | 'scheduled_for_deletion' | 'duplicate'} Status */

/**
 * @typedef {object} Member
 * @property {string} node_id
 * @property {number} generation_id
 * @property {Status} status
 * @property {string} since
 * @property {string} [reason]
 * @property {'left' | 'port_closed' | 'silent' | 'rejected' | 'duplicate'} [cause]
 * @property {string[]} addrs
 * @property {string} [transport]
 * @property {Certificate} [certificate]
 * @property {Health} [health]
 * @property {Transfer} [transfer]
 * @property {number} max_version
 * @property {number} key_count
 * @property {Record<string, string>} keys
 */

/**
 * @typedef {object} Certificate
 * @property {string} not_after
 * @property {Record<string, string>} trusted_cas
 * @property {string} [issuer]
 */

/**
 * @typedef {object} Health
 * @property {number} phi
 * @property {number} silence_ms
 * @property {number} tolerated_silence_ms
 * @property {number} [round_trip_ms]
 * @property {number} [replica_lag_ms]
 * @property {number} bytes_sent
 * @property {number} bytes_received
 */

/**
 * @typedef {object} Transfer
 * @property {string} owner
 * @property {string} [source]
 * @property {number} received_bytes
 * @property {number} total_bytes
 * @property {number} idle_ms
 * @property {boolean} stalled
 */

/** @typedef {'bytes_sent' | 'bytes_received' | 'messages_sent' | 'messages_received'} Counter */
/** @typedef {Record<Counter, number> & { at: string }} Traffic */
/** @typedef {{ at: string, level: string, node_id?: string, text: string }} TimelineEntry */

/**
 * @typedef {object} Problem
 * @property {string} kind
 * @property {string} level
 * @property {string} reason
 * @property {string} remedy
 * @property {string} [details]
 */

/**
 * @typedef {object} Trust
 * @property {number} live_nodes
 * @property {Authority[]} authorities
 * @property {{ name: string, not_after: string, issuer: string }[]} expiring_cas
 * @property {string[]} nodes_to_update
 * @property {string} level
 * @property {string} advice
 */

/**
 * @typedef {object} Authority
 * @property {string} name
 * @property {number} trusted_by
 * @property {number} trust_unknown
 * @property {number} used_by
 * @property {string[]} some_distrusting
 */

/** For requests that are repeated every second. */
const REQUEST_TIMEOUT = 5_000;
/** For responses and events that can be large. */
export const STALLED_AFTER = 45_000;

export const base = location.pathname.replace(/\/+$/, '');

/** @param {string} path */
export async function getJson(path, timeout = REQUEST_TIMEOUT) {
  const response = await fetch(`${base}${path}`, { signal: AbortSignal.timeout(timeout) });
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
  return response.json();
}

/** @param {unknown} error */
export const isTimeout = error => error instanceof Error && error.name === 'TimeoutError';

/**
 * A page cannot tell whether a request has waited for the server, or for a free connection.
 * @param {unknown} error
 */
export function messageOf(error) {
  if (isTimeout(error))
    return 'timed out; if six tabs show this page, close one, because they use up the browser’s connections to this server';
  return error instanceof Error ? error.message : String(error);
}
