//! The limits on handshakes, from which those of streams and of the simulated network derive.

use std::time::Duration;

/// Timeout for the first packet from a dialled address. It allows for a round trip of 2 s, plus a second
/// for one lost packet. Any longer, and stale messages would wait for a dead address for no gain.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a dial's whole handshake, which takes up to four such round trips. Without it, a peer
/// that answers once and then stalls would hold up its messages for ever.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a client's handshake. A failed one keeps its place for as long.
///
/// It allows for two round trips of 2 s, the maximum supported, plus a second. Without it, a
/// stalled client would keep its socket and its place until another client evicts it.
pub(crate) const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The default number of concurrent handshakes that a node admits from one address.
pub(crate) const DEFAULT_PER_NETWORK: usize = 32;
