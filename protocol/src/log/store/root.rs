//! The root of a state: a hash that identifies its set of entries.
//!
//! The owner of a log signs the root, so that other nodes can verify their copies (rule O2). The
//! "Logs" section of `docs/internals/wire-format.md` specifies the computation.
//!
//! For a small state, it is the hash of the list of entries. For a large one, it is computed from a
//! sum of hashes (LtHash: Bellare and Micciancio, "A new paradigm for collision-free hashing",
//! 1997; Lewi and others, "Securing update propagation with homomorphic hashing", 2019). A write
//! then costs only what it changes.

use std::fmt;

use blake3::Hasher;

/// A root, as signed by the owner.
pub type Root = [u8; 32];

/// States with up to this many entries are hashed as a list. Part of the wire format.
pub(crate) const MAX_LISTED: usize = 32;

/// The maximum length of a value that the root covers directly. Part of the wire format.
///
/// A larger value is represented by its hash, so that it is hashed only once. Otherwise, one write
/// to a log with large values would make every peer hash all of them again.
const MAX_UNHASHED_VALUE_LEN: usize = 1_024;

/// Number of 16-bit numbers in a sum.
const LANES: usize = 1_024;

// The tags that distinguish the kinds of entry in the hashed bytes.
const TAG_TOMBSTONE: u8 = 0;
const TAG_VALUE: u8 = 1;
const TAG_VALUE_WITH_TTL: u8 = 2;

// Each use of the hash function has its own key, for domain separation.
const LIST_KEY: &[u8; 32] = b"chitchat log: list of entries   ";
const ENTRY_KEY: &[u8; 32] = b"chitchat log: entry of a sum    ";
const SUM_KEY: &[u8; 32] = b"chitchat log: sum of entries    ";

/// An entry as the owner wrote it, which is what the root covers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SignedEntry<'a> {
    pub(crate) version: u64,
    pub(crate) key: &'a [u8],
    /// The value, or `None` for a tombstone.
    pub(crate) value: Option<&'a str>,
    /// The [hash](value_hash) that represents a large value.
    pub(crate) value_hash: Option<Root>,
    /// Time to live in milliseconds, counted from the write; `None` without one.
    pub(crate) ttl_ms: Option<u64>,
}

impl SignedEntry<'_> {
    /// Appends the bytes that are hashed for this entry.
    fn write_to(&self, out: &mut Vec<u8>) {
        out.extend(self.version.to_le_bytes());
        out.extend((self.key.len() as u64).to_le_bytes());
        out.extend(self.key);

        let Some(value) = self.value else {
            out.push(TAG_TOMBSTONE);
            return;
        };
        match self.ttl_ms {
            None => out.push(TAG_VALUE),
            Some(ttl_ms) => {
                out.push(TAG_VALUE_WITH_TTL);
                out.extend(ttl_ms.to_le_bytes());
            }
        }

        out.extend((value.len() as u64).to_le_bytes());
        match &self.value_hash {
            None => out.extend(value.as_bytes()),
            Some(hash) => out.extend(hash),
        }
    }
}

/// Returns the hash of a value, if it is larger than [`MAX_UNHASHED_VALUE_LEN`].
pub(crate) fn value_hash(value: Option<&str>) -> Option<Root> {
    let long = value.filter(|value| value.len() > MAX_UNHASHED_VALUE_LEN)?;
    Some(blake3::hash(long.as_bytes()).into())
}

/// Computes the root of a small state from its entries, which must be in version order.
pub(crate) fn list_root<'a>(entries: impl Iterator<Item = SignedEntry<'a>>) -> Root {
    let mut bytes = Vec::with_capacity(1_024);
    entries.for_each(|entry| entry.write_to(&mut bytes));
    Hasher::new_keyed(LIST_KEY).update(&bytes).finalize().into()
}

/// A hash of a set of entries, to which entries can be added and removed in any order.
///
/// Each entry is hashed to a vector of [`LANES`] numbers. The vectors are added element by element,
/// modulo 2^16.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Sum([u16; LANES]);

impl Default for Sum {
    fn default() -> Sum {
        Sum([0; LANES])
    }
}

impl fmt::Debug for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sum({:?})", self.root())
    }
}

impl Sum {
    /// Returns the sum of a set that has only this entry.
    pub(crate) fn of(entry: SignedEntry<'_>) -> Sum {
        let value_len = entry.value.map_or(0, str::len).min(MAX_UNHASHED_VALUE_LEN);
        let mut bytes = Vec::with_capacity(64 + entry.key.len() + value_len);
        entry.write_to(&mut bytes);

        let mut numbers = [0; 2 * LANES];
        Hasher::new_keyed(ENTRY_KEY).update(&bytes).finalize_xof().fill(&mut numbers);

        let mut sum = Sum::default();
        for (lane, number) in sum.0.iter_mut().zip(numbers.as_chunks().0) {
            *lane = u16::from_le_bytes(*number);
        }
        sum
    }

    pub(crate) fn add(&mut self, entry: SignedEntry<'_>) {
        self.add_all(&Sum::of(entry));
    }

    pub(crate) fn remove(&mut self, entry: SignedEntry<'_>) {
        self.remove_all(&Sum::of(entry));
    }

    /// Removes all entries of another sum.
    pub(crate) fn remove_all(&mut self, other: &Sum) {
        for (lane, number) in self.0.iter_mut().zip(&other.0) {
            *lane = lane.wrapping_sub(*number);
        }
    }

    /// Adds all entries of another sum.
    pub(crate) fn add_all(&mut self, other: &Sum) {
        for (lane, number) in self.0.iter_mut().zip(&other.0) {
            *lane = lane.wrapping_add(*number);
        }
    }

    /// Compresses the sum into a root.
    pub(crate) fn root(&self) -> Root {
        let mut bytes = [0; 2 * LANES];
        for (chunk, lane) in bytes.as_chunks_mut().0.iter_mut().zip(&self.0) {
            *chunk = lane.to_le_bytes();
        }
        Hasher::new_keyed(SUM_KEY).update(&bytes).finalize().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(version: u64, key: &'static str, value: Option<&'static str>) -> SignedEntry<'static> {
        SignedEntry { version, key: key.as_bytes(), value, value_hash: None, ttl_ms: None }
    }

    #[test]
    fn a_sum_does_not_depend_on_the_order_and_forgets_what_is_removed() {
        let (a, b, c) = (entry(1, "a", Some("1")), entry(2, "b", None), entry(3, "c", Some("")));
        let mut one = Sum::default();
        [a, b, c].into_iter().for_each(|entry| one.add(entry));
        let mut other = Sum::default();
        [c, a, b, c].into_iter().for_each(|entry| other.add(entry));
        assert_ne!(one, other);
        other.remove(c);
        assert_eq!((&one, one.root()), (&other, other.root()));

        let mut rest = Sum::default();
        rest.add(b);
        rest.add(c);
        let mut all = Sum::default();
        all.add(a);
        all.add_all(&rest);
        assert_eq!(one, all);
    }

    /// The root was computed from docs/internals/wire-format.md with the Python package `blake3`.
    /// The entries have tombstones, times to live and hashed values, and from one block to more
    /// than a chunk.
    #[test]
    fn the_root_of_forty_entries_is_the_golden_one() {
        let mut sum = Sum::default();
        for version in 1..=40_u64 {
            let key = format!("key-{version}");
            let text = "x".repeat((version * version) as usize);
            let value = (version % 7 != 0).then_some(text.as_str());
            let value_hash = value_hash(value);
            let ttl_ms = (version % 5 == 0).then_some(version * 1_000);
            sum.add(SignedEntry { version, key: key.as_bytes(), value, value_hash, ttl_ms });
        }
        let golden = "bf22c774f04143912a666e0dca7f4123f7fd963e8e1dd1cc2d88ec0f9e29f121";
        assert_eq!(blake3::Hash::from(sum.root()).to_hex().as_str(), golden);
    }

    #[test]
    fn every_field_of_an_entry_counts() {
        let base = entry(1, "k", Some("v"));
        let others = [
            SignedEntry { version: 2, ..base },
            SignedEntry { key: b"kv", value: Some(""), ..base },
            SignedEntry { value: Some("w"), ..base },
            SignedEntry { value: None, ..base },
            SignedEntry { value_hash: Some([1; 32]), ..base },
            SignedEntry { value_hash: Some([2; 32]), ..base },
            SignedEntry { ttl_ms: Some(0), ..base },
            SignedEntry { ttl_ms: Some(1), ..base },
        ];

        let mut roots: Vec<Root> = vec![list_root([base].into_iter())];
        roots.extend(others.map(|entry| list_root([entry].into_iter())));
        roots.push(list_root([base, base].into_iter()));
        roots.push(list_root(std::iter::empty()));
        let count = roots.len();
        roots.sort_unstable();
        roots.dedup();
        assert_eq!(roots.len(), count);
    }
}
