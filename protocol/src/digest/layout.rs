//! Which members a digest is about.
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

use crate::digest::{FullHash, MemberHash, MemberSet, SetMember};

/// The members that a digest is about, by their places in a set that this node has.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    set: Arc<MemberSet>,
    places: Places,
    /// Position of the digest's sender, if the digest covers it.
    sender: Option<u32>,
    /// Whether both nodes have the same member set.
    pub(crate) same_set: bool,
    /// Places of members that a complete digest should contain but does not.
    pub(crate) missing: Vec<usize>,
}

#[derive(Clone, Debug)]
enum Places {
    Run(Range<usize>),
    /// `None` stands for a hash that matches no known member.
    List(Vec<Option<u32>>),
}

impl Layout {
    /// Consecutive members of a set that both nodes have. `sender` is the sender's place.
    pub(crate) fn run(set: Arc<MemberSet>, places: Range<usize>, sender: Option<usize>) -> Layout {
        let sender =
            sender.filter(|place| places.contains(place)).map(|place| place - places.start);
        Layout {
            set,
            places: Places::Run(places),
            sender: sender.and_then(|position| u32::try_from(position).ok()),
            same_set: true,
            missing: Vec::new(),
        }
    }

    /// Resolves the short `hashes` of a digest, which are mixed with `nonce`, to the members within
    /// `range` of the set. `sender` is the hash of the digest's sender.
    pub(crate) fn find(
        set: Arc<MemberSet>,
        range: Range<usize>,
        hashes: &[u32],
        hash: MemberHash,
        nonce: u64,
        sender: FullHash,
    ) -> Layout {
        let sender = hash.short(sender, nonce);
        let mut positions = HashMap::with_capacity(hashes.len());
        for (position, short) in hashes.iter().enumerate() {
            // If a hash occurs twice, its first position counts.
            positions.entry(*short).or_insert(position);
        }
        let filter = Filter::new(hashes);
        let mut places = vec![None; hashes.len()];
        let mut missing = Vec::new();
        for (place, member) in range.clone().zip(set.slice(range)) {
            let short = hash.short(member.hash, nonce);
            let position = if filter.may_have(short) { positions.get(&short) } else { None };
            match position.and_then(|position| places.get_mut(*position)) {
                Some(taken @ None) => *taken = Some(u32::try_from(place).unwrap_or(u32::MAX)),
                // An earlier member has the same short hash, and keeps the position. This one
                // counts as absent from the digest.
                Some(_) => missing.push(place),
                None if short == sender => {}
                None => missing.push(place),
            }
        }
        let same_set = missing.is_empty() && !places.contains(&None);
        let sender = hashes.iter().position(|short| *short == sender);
        let sender = sender.and_then(|position| u32::try_from(position).ok());
        Layout { set, places: Places::List(places), sender, same_set, missing }
    }

    /// Members by their places. `None` stands for members that are known only by a hash.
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

    /// Whether these are consecutive members of the set.
    pub(crate) fn is_run(&self) -> bool {
        matches!(self.places, Places::Run(_))
    }

    pub(crate) fn len(&self) -> usize {
        match &self.places {
            Places::Run(run) => run.len(),
            Places::List(list) => list.len(),
        }
    }

    /// Whether the sender is at this position.
    pub(crate) fn is_sender(&self, position: u32) -> bool {
        self.sender == Some(position)
    }

    /// The position of the sender.
    pub(crate) fn sender(&self) -> Option<u32> {
        self.sender
    }

    /// The place of the member at a position.
    pub(crate) fn place(&self, position: u32) -> Option<usize> {
        let position = usize::try_from(position).ok()?;
        match &self.places {
            Places::Run(run) => Some(run.start + position).filter(|place| *place < run.end),
            Places::List(list) => usize::try_from((*list.get(position)?)?).ok(),
        }
    }

    /// The member at a position.
    pub(crate) fn member(&self, position: u32) -> Option<&SetMember> {
        self.set.get(self.place(position)?)
    }
}

/// A Bloom filter of 1,024 bits with one hash function. It rules out most hashes without a lookup.
struct Filter([u64; 16]);

impl Filter {
    fn new(hashes: &[u32]) -> Filter {
        let mut bits = [0; 16];
        for hash in hashes {
            bits[Filter::word(*hash)] |= 1 << (hash % 64);
        }
        Filter(bits)
    }

    fn word(hash: u32) -> usize {
        usize::try_from(hash / 64 % 16).unwrap_or(0)
    }

    fn may_have(&self, hash: u32) -> bool {
        self.0[Filter::word(hash)] >> (hash % 64) & 1 == 1
    }
}
