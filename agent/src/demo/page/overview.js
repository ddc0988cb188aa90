// The response of /demo/overview, as in overview.rs and messages.rs, and what follows from it.

/**
 * @typedef {object} Overview
 * @property {ClusterNode[]} nodes
 * @property {Stranger | null} stranger
 * @property {number} now_ms
 * @property {boolean} is_split
 * @property {boolean} is_udp_blocked
 * @property {number} distinct_views
 */

/** @typedef {{ rejected_by: string[], known_members: number }} Stranger */

/** @typedef {'running' | 'killed' | 'paused' | 'cut_off' | 'leaving' | 'left'} Condition */

/**
 * @typedef {object} ClusterNode
 * @property {string} name
 * @property {Condition} condition
 * @property {{ members: Partial<Record<string, Member>>, broadcasts: Entry[] }} view
 * @property {boolean[]} links
 */

/**
 * @typedef {object} Member
 * @property {'alive' | 'dead' | 'left'} status
 * @property {string[]} addrs
 * @property {'quic' | 'tcp-tls' | null} transport
 * @property {boolean} port_closed
 * @property {number} bytes_received
 * @property {Entry[]} keys
 */

/**
 * @typedef {object} Entry
 * @property {string} id
 * @property {string} owner
 * @property {string | null} key
 * @property {string} value
 * @property {number} value_len
 * @property {number} seen_at_ms
 * @property {boolean} written_here
 * @property {number | null} written_at_ms
 * @property {number | null} delay_ms
 */

/** @param {ClusterNode} node */
export function isResponsive(node) {
  return node.condition === 'running' || node.condition === 'cut_off';
}

/**
 * Whether two nodes, given by their positions, are running and can reach each other.
 * @param {ClusterNode[]} nodes
 * @param {number} first
 * @param {number} second
 */
export function isLinkUp(nodes, first, second) {
  return nodes[first].links[second] && isResponsive(nodes[first]) && isResponsive(nodes[second]);
}

/**
 * Whether either node reports a TCP connection to the other.
 * @param {ClusterNode} node
 * @param {ClusterNode} peer
 */
export function usesTcp(node, peer) {
  const ends = [node.view.members[peer.name], peer.view.members[node.name]];
  return ends.some(member => member?.transport === 'tcp-tls');
}

/**
 * Counts the links that are up, and those of them that use TCP.
 * @param {Overview} overview
 */
export function countLinks({ nodes }) {
  const links = nodes.flatMap((node, first) =>
    nodes
      .filter((_, second) => first < second && isLinkUp(nodes, first, second))
      .map(peer => usesTcp(node, peer)),
  );
  return { total: links.length, onTcp: links.filter(Boolean).length };
}

/** @param {ClusterNode} node */
export function addressesOf(node) {
  return node.view.members[node.name]?.addrs ?? [];
}

/** @param {ClusterNode} node */
function entries(node) {
  const keys = Object.values(node.view.members).flatMap(member => member?.keys ?? []);
  return [...keys, ...node.view.broadcasts];
}

/**
 * The newest key or broadcast of any node: its owner's copy, if there is one.
 * @param {Overview} overview
 */
export function latestWrite({ nodes }) {
  // A sender that has restarted lacks its broadcasts until it gets them back.
  const received = nodes.filter(isResponsive).flatMap(node => node.view.broadcasts);
  const written = nodes.flatMap(entries).filter(entry => entry.written_here);
  const writes = [...received, ...written].filter(entry => entry.written_at_ms !== null);
  return writes.sort((a, b) => writtenAt(a) - writtenAt(b)).at(-1);
}

/** @param {Entry | undefined} write */
export function writtenAt(write) {
  return write?.written_at_ms ?? 0;
}

/**
 * Whether a write must still reach all nodes. Without its owner, that is no longer certain.
 * @param {Overview} overview
 * @param {Entry | undefined} write
 */
export function isSpreading({ nodes }, write) {
  return nodes.some(node => isResponsive(node) && copyOf(node, write)?.written_here);
}

/**
 * A node's copy of a write, if that has arrived.
 * @param {ClusterNode} node
 * @param {Entry | undefined} write
 */
export function copyOf(node, write) {
  return entries(node).find(entry => entry.id === write?.id);
}
