//! Resolves the members that a digest refers to.
//!
//! A digest contains no node ids. If both nodes have the same [`MemberSet`], the sorted list of all
//! members, it covers a *run* of consecutive members. Otherwise it lists a 32-bit *short hash* for
//! each (rule P10).
//!
//! Three numbers refer to a member:
//!
//! - its *position* in a digest, counted from the first member that the digest is about,
//! - its *place* in the [`MemberSet`], which both nodes may share,
//! - its *index* in this node's own list, `Members::nodes`. That list includes members that
//!   are not gossiped, and excludes this node.
//!
//! A [`Layout`] turns positions into places, and `Members::index_at` turns places into indexes.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use crate::digest::{FullHash, MemberHasher, MemberSet, SetMember};

/// A mapping from the positions in one digest to the places in a member set of this node.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    set: Arc<MemberSet>,
    places: Places,
    /// Position of the digest's sender, if the digest covers it.
    sender: Option<u32>,
    /// Whether both nodes have the same member set.
    pub(crate) same_set: bool,
    /// The places of the members that [`Layout::from_hashes`] searched for, but the digest does not
    /// list.
    pub(crate) missing: Vec<usize>,
}

/// The place for each position.
#[derive(Clone, Debug)]
enum Places {
    /// Position `n` has the `n`th place of this range.
    Run(Range<usize>),
    /// `None` stands for a hash that matches no known member.
    List(Vec<Option<u32>>),
}

impl Layout {
    /// Creates the layout for consecutive members of a set that both nodes have.
    ///
    /// `sender` is the place of the digest's sender.
    pub(crate) fn run(set: Arc<MemberSet>, places: Range<usize>, sender: Option<usize>) -> Layout {
        let sender = match sender {
            Some(place) if places.contains(&place) => u32::try_from(place - places.start).ok(),
            _ => None,
        };

        Layout { set, places: Places::Run(places), sender, same_set: true, missing: Vec::new() }
    }

    /// Creates the layout for a digest that lists short `hashes`, which are mixed with `nonce`.
    ///
    /// Only the members at the places in `range` are considered. `sender` is the full hash of the
    /// digest's sender.
    pub(crate) fn from_hashes(
        set: Arc<MemberSet>,
        range: Range<usize>,
        hashes: &[u32],
        hash: MemberHasher,
        nonce: u64,
        sender: FullHash,
    ) -> Layout {
        let sender_hash = hash.short(sender, nonce);

        let mut positions = HashMap::with_capacity(hashes.len());
        for (position, short) in hashes.iter().enumerate() {
            // If a hash occurs twice, its first position counts.
            positions.entry(*short).or_insert(position);
        }
        let filter = BloomFilter::new(hashes);

        // Short hashes depend on the nonce, so each member must be hashed again and looked up.
        let mut places = vec![None; hashes.len()];
        let mut missing = Vec::new();
        for (place, member) in range.clone().zip(set.slice(range)) {
            let short = hash.short(member.hash, nonce);
            let position = if filter.may_have(short) { positions.get(&short) } else { None };

            match position.and_then(|position| places.get_mut(*position)) {
                Some(slot @ None) => *slot = Some(u32::try_from(place).unwrap_or(u32::MAX)),
                // An earlier member has the same short hash, and keeps the position. This one
                // counts as absent from the digest.
                Some(_) => missing.push(place),
                // The sender is never missing, because the message's header describes it.
                None if short == sender_hash => {}
                None => missing.push(place),
            }
        }

        let same_set = missing.is_empty() && !places.contains(&None);
        let sender = hashes.iter().position(|short| *short == sender_hash);
        let sender = sender.and_then(|position| u32::try_from(position).ok());
        Layout { set, places: Places::List(places), sender, same_set, missing }
    }

    /// Creates a layout from the place for each position, or `None` for a member outside the set.
    pub(crate) fn list(set: Arc<MemberSet>, places: Vec<Option<u32>>) -> Layout {
        Layout {
            set,
            places: Places::List(places),
            sender: None,
            same_set: true,
            missing: Vec::new(),
        }
    }

    pub(crate) fn set(&self) -> &Arc<MemberSet> {
        &self.set
    }

    /// Returns whether the layout was created by [`Layout::run`].
    pub(crate) fn is_run(&self) -> bool {
        matches!(self.places, Places::Run(_))
    }

    /// Returns the number of positions.
    pub(crate) fn len(&self) -> usize {
        match &self.places {
            Places::Run(run) => run.len(),
            Places::List(list) => list.len(),
        }
    }

    /// Returns whether the sender is at this position.
    pub(crate) fn is_sender(&self, position: u32) -> bool {
        self.sender == Some(position)
    }

    /// Returns the position of the sender, if the digest covers it.
    pub(crate) fn sender(&self) -> Option<u32> {
        self.sender
    }

    /// Returns the place of the member at a position, unless it is unknown or out of range.
    pub(crate) fn place(&self, position: u32) -> Option<usize> {
        let position = usize::try_from(position).ok()?;
        match &self.places {
            Places::Run(run) => Some(run.start + position).filter(|place| *place < run.end),
            Places::List(list) => {
                let place = list.get(position).copied().flatten()?;
                usize::try_from(place).ok()
            }
        }
    }

    /// Returns the position of the member at a place, if the digest covers it.
    pub(crate) fn position(&self, place: usize) -> Option<u32> {
        let position = match &self.places {
            Places::Run(run) => run.contains(&place).then(|| place - run.start)?,
            Places::List(list) => {
                let place = u32::try_from(place).ok()?;
                list.iter().position(|listed| *listed == Some(place))?
            }
        };
        u32::try_from(position).ok()
    }

    /// Returns the member at a position, unless it is unknown or out of range.
    pub(crate) fn member(&self, position: u32) -> Option<&SetMember> {
        self.set.get(self.place(position)?)
    }
}

/// A Bloom filter of 1,024 bits with one hash function. It rules out most hashes without a lookup.
struct BloomFilter([u64; 16]);

impl BloomFilter {
    fn new(hashes: &[u32]) -> BloomFilter {
        let mut bits = [0; 16];
        for hash in hashes {
            bits[BloomFilter::word(*hash)] |= 1 << (hash % 64);
        }
        BloomFilter(bits)
    }

    /// Returns the index of the word that holds the bit for a hash.
    fn word(hash: u32) -> usize {
        usize::try_from(hash / 64 % 16).unwrap_or(0)
    }

    fn may_have(&self, hash: u32) -> bool {
        self.0[BloomFilter::word(hash)] >> (hash % 64) & 1 == 1
    }
}
