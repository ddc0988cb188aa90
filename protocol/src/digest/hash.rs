//! The hashes with which digests identify members, and summarise their state (rules P10 to P13).
//!
//! A digest identifies the sorted list of all members (the *member set*) by a 64-bit *fingerprint*,
//! or each member by a 32-bit *short hash*. All nodes must compute the same values, which the
//! "Hashes" section of `docs/internals/wire-format.md` specifies.
//!
//! The keys are public, so anyone can search for collisions. Members and sets therefore have a
//! [`FullHash`], which is mixed with the message's random *nonce* before it is truncated. Values
//! that collide in one message then differ in the next.

use std::hash::Hasher;

use siphasher::sip128::{Hasher128 as _, SipHasher13};

use crate::id::Incarnation;

/// Key for member hashes, together with the hash of the cluster id.
const MEMBER_KEY: u64 = u64::from_le_bytes(*b"a member");
/// Key for hashes of member sets, together with the hash of the cluster id.
const SET_KEY: u64 = u64::from_le_bytes(*b"members ");

/// The hash of a member, or of a member set.
///
/// It has 128 bits, because a malicious member could find a collision in 64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FullHash([u64; 2]);

impl FullHash {
    fn mixed_with(self, nonce: u64) -> u64 {
        let FullHash([low, high]) = self;
        mix(low ^ mix(high ^ nonce))
    }
}

/// Computes hashes of members and of member sets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberHasher {
    /// The hash of the cluster id.
    cluster: u64,
    /// Applied to all hashes in messages. It has all bits set, except in tests of collisions.
    mask: u64,
}

impl MemberHasher {
    pub(crate) fn new(cluster_id_hash: u64, mask: u64) -> MemberHasher {
        MemberHasher { cluster: cluster_id_hash, mask }
    }

    /// Hashes a member's node id and incarnation.
    pub(crate) fn member(&self, node_id: &str, incarnation: &Incarnation) -> FullHash {
        let mut hasher = SipHasher13::new_with_keys(self.cluster, MEMBER_KEY);
        hasher.write(&incarnation.generation_id.to_le_bytes());
        hasher.write(&incarnation.boot.to_le_bytes());
        hasher.write(node_id.as_bytes());
        let hash = hasher.finish128();
        FullHash([hash.h1, hash.h2])
    }

    /// Hashes a member set, given the hashes of its members in order.
    pub(crate) fn set(&self, members: impl Iterator<Item = FullHash>) -> FullHash {
        let mut hasher = SipHasher13::new_with_keys(self.cluster, SET_KEY);
        for FullHash([low, high]) in members {
            hasher.write(&low.to_le_bytes());
            hasher.write(&high.to_le_bytes());
        }
        let hash = hasher.finish128();
        FullHash([hash.h1, hash.h2])
    }

    /// Returns the fingerprint of a member set in one message.
    pub(crate) fn fingerprint(&self, set: FullHash, nonce: u64) -> u64 {
        set.mixed_with(nonce) & self.mask
    }

    /// Returns the short hash of a member in one message.
    pub(crate) fn short(&self, member: FullHash, nonce: u64) -> u32 {
        let upper_half = member.mixed_with(nonce) >> 32;
        (upper_half & self.mask) as u32
    }

    /// Starts a hash over log versions.
    pub(crate) fn versions(&self, nonce: u64) -> VersionHash {
        VersionHash { state: mix(nonce), mask: self.mask }
    }

    /// Starts a hash over heartbeats.
    pub(crate) fn heartbeats(&self, nonce: u64) -> HeartbeatHash {
        HeartbeatHash { state: mix(!nonce), mask: self.mask }
    }
}

/// A running hash over the log versions of consecutive members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VersionHash {
    state: u64,
    mask: u64,
}

impl VersionHash {
    /// Adds the version of the next member.
    pub(crate) fn add(&mut self, version: u64) {
        self.state = mix(self.state ^ version);
    }

    pub(crate) fn finish(self) -> u16 {
        (self.state & self.mask) as u16
    }
}

/// A running hash over the heartbeats of members that are not alive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatHash {
    state: u64,
    mask: u64,
}

impl HeartbeatHash {
    /// Adds the heartbeat of the member at this position.
    pub(crate) fn add(&mut self, position: u32, heartbeat: u64) {
        self.state = mix(mix(self.state ^ u64::from(position)) ^ heartbeat);
    }

    pub(crate) fn finish(self) -> u32 {
        (self.state & self.mask) as u32
    }
}

/// Returns a hash of a node id that is the same on all nodes.
pub(crate) fn fixed_hash(node_id: &str) -> u64 {
    siphasher::sip::SipHasher13::new().hash(node_id.as_bytes())
}

/// Scrambles the bits of a number.
///
/// This is the finalizer of splitmix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number
/// generators", 2014).
pub(crate) fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: MemberHasher = MemberHasher { cluster: 7, mask: u64::MAX };

    #[test]
    fn a_set_is_told_from_one_in_which_two_members_changed_places() {
        let [a, b] = [1, 2].map(|word| FullHash([word, word]));
        assert_ne!(HASH.set([a, b].into_iter()), HASH.set([b, a].into_iter()));
        assert_ne!(HASH.fingerprint(a, 3), HASH.fingerprint(a, 4));
    }

    #[test]
    fn what_collides_under_one_nonce_does_not_under_another() {
        let of = |nonce, version| {
            let mut hash = HASH.versions(nonce);
            hash.add(version);
            hash.finish()
        };

        // With 16 bits, some pair among these collides.
        let pair = (0..2_000_u64)
            .flat_map(|a| (0..a).map(move |b| (a, b)))
            .find(|(a, b)| of(1, *a) == of(1, *b));
        let (a, b) = pair.expect("2,000 hashes of 16 bits");
        assert!((2..10).any(|nonce| of(nonce, a) != of(nonce, b)));
    }

    #[test]
    fn a_member_is_its_name_and_its_incarnation() {
        let run = |generation_id, boot| Incarnation { generation_id, boot };
        let first = HASH.member("node", &run(1, 1));
        assert_ne!(first, HASH.member("node", &run(2, 1)));
        assert_ne!(first, HASH.member("node", &run(1, 2)));
        assert_ne!(first, HASH.member("nod", &run(1, 1)));
    }

    /// The expected values were computed by another program, written from
    /// docs/internals/wire-format.md.
    #[test]
    fn the_hashes_are_the_same_for_ever() {
        let hash = MemberHasher::new(crate::wire::cluster_id_hash("golden"), u64::MAX);
        let run = |generation_id, boot| Incarnation { generation_id, boot };
        let first = hash.member("node-1", &run(1_760_000_000_000, 0x0123_4567_89AB_CDEF));
        let second = hash.member("node-2", &run(1_760_000_000_001, 2));
        assert_eq!(first, FullHash([0x91E8_3D16_0FE9_0ED6, 0xC068_2AAE_75BD_9781]));
        assert_eq!(second, FullHash([0xC193_FFD4_5719_4097, 0x361A_5B7F_1780_C138]));

        let nonce = 0x1122_3344_5566_7788;
        let set = hash.set([first, second].into_iter());
        assert_eq!(hash.fingerprint(set, nonce), 0xA8E5_6E20_1023_B2E7);
        assert_eq!(hash.short(first, nonce), 0x83F2_AC38);

        let mut versions = hash.versions(nonce);
        versions.add(300);
        versions.add(128);
        assert_eq!(versions.finish(), 0xADA7);

        let mut heartbeats = hash.heartbeats(nonce);
        heartbeats.add(0, 42);
        heartbeats.add(7, 1_000);
        assert_eq!(heartbeats.finish(), 0x3BC6_AFE2);
    }
}
