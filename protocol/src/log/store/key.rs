//! The string type for the keys of a log, optimised for low memory usage and fast comparisons.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// The maximum length of a key that needs no allocation.
///
/// With its length and the enum's tag, such a key fills the 24 bytes that a shared key takes anyway
/// on a 64-bit target.
const MAX_INLINE_LEN: usize = 22;

/// A key: stored inline if it is short, as most are, and shared otherwise.
///
/// Every entry has its key in two indexes. With an `Arc<str>`, each entry would cost an allocation,
/// and each comparison a pointer access.
///
/// Comparisons rely on two invariants: a key is inline whenever it fits, and the unused bytes of an
/// inline key are zero.
#[derive(Clone)]
pub(crate) enum Key {
    Inline { len: u8, bytes: [u8; MAX_INLINE_LEN] },
    Shared(Arc<str>),
}

impl Key {
    pub(crate) fn new(text: &str) -> Key {
        let mut bytes = [0; MAX_INLINE_LEN];
        match (bytes.get_mut(..text.len()), u8::try_from(text.len())) {
            (Some(room), Ok(len)) => {
                room.copy_from_slice(text.as_bytes());
                Key::Inline { len, bytes }
            }
            _ => Key::Shared(text.into()),
        }
    }

    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        match self {
            Key::Inline { len, bytes } => bytes.get(..usize::from(*len)).unwrap_or_default(),
            Key::Shared(text) => text.as_bytes(),
        }
    }

    /// Returns the first bytes, padded with zeros.
    #[inline]
    fn padded_prefix(&self) -> &[u8; MAX_INLINE_LEN] {
        match self {
            Key::Inline { bytes, .. } => bytes,
            Key::Shared(text) => text.as_bytes().first_chunk().unwrap_or(&[0; MAX_INLINE_LEN]),
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        match self {
            // The bytes came from a string, so this check cannot fail. It costs less than another
            // representation would.
            Key::Inline { .. } => std::str::from_utf8(self.as_bytes()).unwrap_or_default(),
            Key::Shared(text) => text,
        }
    }

    /// Returns the key as a shared string.
    pub(crate) fn to_arc(&self) -> Arc<str> {
        match self {
            Key::Inline { .. } => self.as_str().into(),
            Key::Shared(text) => text.clone(),
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Key::Inline { len, .. } => usize::from(*len),
            Key::Shared(text) => text.len(),
        }
    }

    /// Returns the shortest prefix of this key that sorts above `lower`, as a B-tree separator.
    ///
    /// Returns the key itself if it is already inline, or if no such prefix can be stored inline.
    pub(crate) fn shortened_above(&self, lower: &Key) -> Key {
        let Key::Shared(text) = self else { return self.clone() };
        let common = common_len(text.as_bytes(), lower.as_bytes());

        // `get` skips the lengths that would split a character.
        (common + 1..=MAX_INLINE_LEN)
            .find_map(|len| text.get(..len))
            .map_or_else(|| self.clone(), Key::new)
    }
}

/// Returns the length of the common prefix.
fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// Returns the indexes of `items`, sorted by their texts. The sort is stable.
///
/// It skips the prefix that all texts share, and sorts by the next eight bytes as a number. Only
/// ties compare whole texts. So most texts are read twice, instead of once per comparison.
pub(crate) fn sorted_order<T>(items: &[T], text_of: impl Fn(&T) -> &[u8]) -> Vec<usize> {
    let mut common = items.first().map(&text_of).unwrap_or_default();
    for text in items.iter().map(&text_of) {
        common = common.get(..common_len(common, text)).unwrap_or_default();
    }

    let sort_word = |item: &T| {
        let mut word = [0; 8];
        let rest = text_of(item).get(common.len()..).unwrap_or_default();
        word.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
        u64::from_be_bytes(word)
    };

    let mut order: Vec<(u64, usize)> = items.iter().map(sort_word).zip(0..).collect();
    order.sort_unstable();
    for ties in order.chunk_by_mut(|(word, _), (next_word, _)| word == next_word) {
        ties.sort_by_key(|(_, at)| items.get(*at).map(&text_of));
    }

    order.into_iter().map(|(_, at)| at).collect()
}

// UTF-8 strings sort like their bytes.
impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Key) -> Ordering {
        // If the padded prefixes are equal and one key is inline, then the shorter key is a prefix
        // of the other, so their lengths decide.
        words(self.padded_prefix()).cmp(&words(other.padded_prefix())).then_with(|| {
            match (self, other) {
                (Key::Shared(one), Key::Shared(other)) => one.cmp(other),
                _ => self.len().cmp(&other.len()),
            }
        })
    }
}

/// Packs the first bytes of a key into two numbers that sort like the bytes.
///
/// Comparing them takes a few instructions, even if the keys have a common prefix, as those of a
/// log often do.
#[inline]
fn words(bytes: &[u8; MAX_INLINE_LEN]) -> (u128, u64) {
    // The two numbers overlap by two bytes, which does not change the order.
    let first = bytes.first_chunk().copied().map_or(0, u128::from_be_bytes);
    let last = bytes.last_chunk().copied().map_or(0, u64::from_be_bytes);
    (first, last)
}

/// A text to look up in a map, prepared for fast comparisons with a [`Key`].
#[derive(Debug)]
pub(crate) struct SearchKey<'a> {
    bytes: &'a [u8],
    /// The [`words`] of the text's first bytes.
    words: (u128, u64),
}

impl<'a> SearchKey<'a> {
    pub(crate) fn new(text: &'a str) -> SearchKey<'a> {
        let mut padded_prefix = [0; MAX_INLINE_LEN];
        padded_prefix.iter_mut().zip(text.bytes()).for_each(|(to, from)| *to = from);
        SearchKey { bytes: text.as_bytes(), words: words(&padded_prefix) }
    }

    pub(super) fn of(key: &'a Key) -> SearchKey<'a> {
        SearchKey { bytes: key.as_bytes(), words: words(key.padded_prefix()) }
    }

    /// Returns how `key` sorts relative to the text: `Less` if the key comes first.
    #[inline]
    pub(crate) fn compare_key(&self, key: &Key) -> Ordering {
        words(key.padded_prefix()).cmp(&self.words).then_with(|| key.as_bytes().cmp(self.bytes))
    }
}

impl PartialOrd for Key {
    #[inline]
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Key {}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_its_text_whatever_its_length() {
        for text in ["", "k", "\u{0}status", "ä", &"x".repeat(22), &"x".repeat(23), &"ö".repeat(99)]
        {
            let key = Key::new(text);
            assert_eq!((key.as_str(), key.len(), &*key.to_arc()), (text, text.len(), text));
        }
        assert!(Key::new("a") < Key::new("ab") && Key::new(&"a".repeat(30)) < Key::new("b"));
        assert_eq!(size_of::<Key>(), 24);
    }

    #[test]
    fn keys_are_in_the_order_of_their_texts() {
        let mut texts: Vec<String> = ["", "\0", "\0\0", "a", "a\0", "a\0b", "ab", "b", "ä"]
            .map(str::to_owned)
            .into_iter()
            .collect();
        let long = |len: usize, end: &str| "x".repeat(len) + end;
        for len in [6, 7, 8, 13, 14, 15, 16, 20, 21, 22, 23, 40] {
            texts.extend([long(len, ""), long(len, "\0"), long(len, "a"), long(len, "ö")]);
        }
        texts.extend(texts.clone());

        for texts in [&texts[..], &texts[9..texts.len() / 2]] {
            let mut order: Vec<usize> = (0..texts.len()).collect();
            order.sort_by_key(|at| &texts[*at]);
            assert_eq!(sorted_order(texts, |text| text.as_bytes()), order);
        }

        for (one, other) in texts.iter().flat_map(|one| texts.iter().map(move |other| (one, other)))
        {
            let order = one.cmp(other);
            assert_eq!(Key::new(one).cmp(&Key::new(other)), order, "{one:?} {other:?}");
            assert_eq!(
                SearchKey::new(other).compare_key(&Key::new(one)),
                order,
                "{one:?} {other:?}"
            );
            if order.is_lt() {
                let between = Key::new(other).shortened_above(&Key::new(one));
                assert!(**one < *between.as_str() && *between.as_str() <= **other);
            }
        }
    }
}
