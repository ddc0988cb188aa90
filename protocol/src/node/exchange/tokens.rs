//! Address validation, which limits amplification attacks with spoofed addresses (rule P6).
//!
//! Each reply carries a *token*: a keyed hash of the peer's address and the current minute
//! (*epoch*). A peer that echoes it has shown that it receives messages at that address.

use std::hash::Hasher;
use std::net::IpAddr;

use siphasher::sip::SipHasher13;

use crate::node::Origin;
use crate::time::Timestamp;

/// The minimum lifetime of a token, in microseconds.
///
/// It spans many rounds, because a peer whose token has expired must be validated again. If it were
/// much longer, a host that has lost an address could still direct large replies there.
const EPOCH_MICROS: i64 = 60 * 1_000_000;

/// Issues and checks tokens. Nothing is stored for them, so a flood of requests costs no memory.
#[derive(Clone, Debug)]
pub(in crate::node) struct Tokens {
    keys: (u64, u64),
}

impl Tokens {
    pub(in crate::node) fn new(key: u64, other_key: u64) -> Tokens {
        Tokens { keys: (key, other_key) }
    }

    /// Returns the current token for a peer.
    pub(in crate::node) fn issue(&self, origin: &Origin, now: Timestamp) -> u64 {
        self.of_epoch(origin, epoch(now))
    }

    /// Returns the current token for an authenticated peer.
    pub(in crate::node) fn issue_to_node(&self, peer: &str, now: Timestamp) -> u64 {
        self.of_node(peer, epoch(now))
    }

    /// Returns whether this is a token for the peer's address, from this epoch or the one before.
    pub(in crate::node) fn is_valid(&self, origin: &Origin, token: u64, now: Timestamp) -> bool {
        let epoch = epoch(now);
        token == self.of_epoch(origin, epoch) || token == self.of_epoch(origin, epoch - 1)
    }

    /// Returns the token of an epoch.
    ///
    /// For an authenticated peer it depends on the node id instead of the address, because the next
    /// message may come over another connection.
    fn of_epoch(&self, origin: &Origin, epoch: i64) -> u64 {
        if let Some(peer) = &origin.peer {
            return self.of_node(peer, epoch);
        }

        let remote = origin.path.remote;
        self.hash(epoch, |hasher| {
            match remote.ip().to_canonical() {
                IpAddr::V4(ip) => hasher.write(&ip.octets()),
                IpAddr::V6(ip) => hasher.write(&ip.octets()),
            }
            hasher.write_u16(remote.port());
        })
    }

    fn of_node(&self, peer: &str, epoch: i64) -> u64 {
        self.hash(epoch, |hasher| {
            hasher.write_u8(b'i');
            hasher.write(peer.as_bytes());
        })
    }

    fn hash(&self, epoch: i64, write_peer: impl FnOnce(&mut SipHasher13)) -> u64 {
        let mut hasher = SipHasher13::new_with_keys(self.keys.0, self.keys.1);
        write_peer(&mut hasher);
        hasher.write_i64(epoch);

        // Never 0, which stands for "no token".
        hasher.finish() | 1
    }
}

fn epoch(now: Timestamp) -> i64 {
    now.as_micros().div_euclid(EPOCH_MICROS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(peer: &str, port: u16) -> Origin {
        Origin { peer: Some(peer.into()), ..Origin::unverified(([192, 0, 2, 1], port).into(), 0) }
    }

    #[test]
    fn the_token_of_an_authenticated_peer_is_valid_at_any_address_but_for_no_other_peer() {
        let tokens = Tokens::new(1, 2);
        let token = tokens.issue(&origin("a", 1), Timestamp::ZERO);

        assert!(tokens.is_valid(&origin("a", 2), token, Timestamp::ZERO));
        assert!(!tokens.is_valid(&origin("b", 1), token, Timestamp::ZERO));
    }
}
