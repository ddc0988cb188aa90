//! Encodes a broadcast as the value of a key. Other releases read it, so the format is fixed:
//!
//! ```text
//! 1 GENERATION BOOT SEQUENCE SENDER \n TOPIC \n TEXT
//! ```
//!
//! `GENERATION` and `BOOT` identify the sender's process. A *relay*, which republishes the
//! broadcasts of a restarted node, copies the value unchanged. Two broadcasts are duplicates only
//! if their whole values are equal, so forging a header cannot make readers skip the real text.
//!
//! Readers accept no further field, so `SEQUENCE` packs two numbers: it is 10^18 + stamp × 10^7 +
//! the time to live in milliseconds. The [stamp](super::stamp) is a logical timestamp that
//! determines the order. The original time to live, minus the time that remains, gives the age of
//! any copy. For an [expiring key](super::expiring_keys), `SEQUENCE` is only the key's version.

use std::fmt;
use std::time::Duration;

use chitchat_protocol::{Incarnation, NodeId};

/// The prefix of all keys with broadcasts.
pub(crate) const PREFIX: &str = "chitchat:broadcast/";
/// The prefix of a node's own broadcasts.
pub(crate) const SENT_PREFIX: &str = "chitchat:broadcast/sent/";
/// The prefix of the broadcasts that a node relays.
pub(crate) const RELAYED_PREFIX: &str = "chitchat:broadcast/relayed/";
/// The prefix of a node's *claims*, each of which names a node whose broadcasts it intends to
/// relay.
pub(crate) const CLAIM_PREFIX: &str = "chitchat:broadcast/claim/";

/// Sequence numbers from here on have a time to live. Versions of keys are far lower.
const FIRST_WITH_TTL: u64 = 10_u64.pow(18);
/// The last seven digits are the time to live in milliseconds.
const TTL_MODULUS: u64 = 10_u64.pow(7);

/// The version of the format. Readers skip values with any other.
const FORMAT: &str = "1";

/// A parsed broadcast, which borrows from the key's value. `Display` encodes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    pub(crate) sender: &'a str,
    /// The sender's incarnation when it sent the broadcast.
    pub(crate) incarnation: Incarnation,
    /// Grows with each broadcast of a process.
    pub(crate) sequence: u64,
    pub(crate) topic: &'a str,
    pub(crate) text: &'a str,
}

impl<'a> Record<'a> {
    /// Parses the broadcast in a key of `owner`. Only a relayed one may name another sender.
    pub(crate) fn read(owner: &str, key: &str, value: &'a str) -> Option<Record<'a>> {
        let record = Record::parse(value)?;
        let is_own = key.starts_with(SENT_PREFIX) && record.sender == owner;
        (is_own || key.starts_with(RELAYED_PREFIX)).then_some(record)
    }

    /// Parses a value, without checking who published it.
    pub(crate) fn parse(value: &'a str) -> Option<Record<'a>> {
        let (header, rest) = value.split_once('\n')?;
        let (topic, text) = rest.split_once('\n')?;

        let mut words = header.splitn(5, ' ');
        if words.next()? != FORMAT {
            return None;
        }
        let generation_id = words.next()?.parse().ok()?;
        let boot = u64::from_str_radix(words.next()?, 16).ok()?;
        let sequence = words.next()?.parse().ok()?;
        let sender = words.next().filter(|sender| is_name(sender))?;

        let incarnation = Incarnation { generation_id, boot };
        Some(Record { sender, incarnation, sequence, topic, text })
    }

    pub(crate) fn id(&self) -> Id {
        Id { boot: self.incarnation.boot, sequence: self.sequence }
    }
}

impl fmt::Display for Record<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { sender, incarnation, sequence, topic, text } = self;
        let Incarnation { generation_id, boot } = incarnation;
        write!(f, "{FORMAT} {generation_id} {boot:016x} {sequence} {sender}\n{topic}\n{text}")
    }
}

/// The parts of [`Broadcast::id`](crate::Broadcast::id).
#[derive(Clone, Copy, Debug, Default)]
pub struct Id {
    pub(crate) boot: u64,
    pub(crate) sequence: u64,
}

impl Id {
    /// Parses an id, or returns `None` if it is malformed.
    pub fn parse(text: &str) -> Option<Id> {
        let (boot, sequence) = text.split_once('-')?;
        Some(Id { boot: u64::from_str_radix(boot, 16).ok()?, sequence: sequence.parse().ok()? })
    }

    /// Returns the original time to live, if the id has one.
    pub(crate) fn ttl(self) -> Option<Duration> {
        let digits = self.sequence.checked_sub(FIRST_WITH_TTL)?;
        Some(Duration::from_millis(digits % TTL_MODULUS))
    }

    /// Returns the stamp without validating it, if the id has one.
    pub(crate) fn stamp(self) -> Option<u64> {
        let digits = self.sequence.checked_sub(FIRST_WITH_TTL)?;
        Some(digits / TTL_MODULUS)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.boot, self.sequence)
    }
}

/// Packs a stamp and a time to live into a sequence number, rounding `ttl` up as keys do.
pub(crate) fn sequence(stamp: u64, ttl: Duration) -> u64 {
    let ttl_ms = u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(0);
    FIRST_WITH_TTL + stamp * TTL_MODULUS + ttl_ms % TTL_MODULUS
}

/// Returns whether a text is valid as a node id or a topic.
pub(crate) fn is_name(text: &str) -> bool {
    (1..=NodeId::MAX_LEN).contains(&text.len()) && !text.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUE: &str = "1 7 00000000000000ff 3 node a\nmy topic\ntwo\nlines";

    #[test]
    fn the_format_is_fixed() {
        let incarnation = Incarnation { generation_id: 7, boot: 255 };
        let record = Record {
            sender: "node a",
            incarnation,
            sequence: 3,
            topic: "my topic",
            text: "two\nlines",
        };
        assert_eq!(record.to_string(), VALUE);
        assert_eq!(Record::read("node a", "chitchat:broadcast/sent/0", VALUE), Some(record));
        assert_eq!(Record::read("b", "chitchat:broadcast/relayed/0", VALUE), Some(record));
    }

    #[test]
    fn the_sequence_number_has_the_time_to_live_unless_it_is_low() {
        let ttl = Duration::from_hours(1);
        assert_eq!(sequence(3, ttl), 1_000_000_000_033_600_000);
        let ttl_in = |value| Record::parse(value).unwrap().id().ttl();
        assert_eq!(ttl_in("1 7 f 1000000000033600000 a\nt\n"), Some(ttl));
        assert_eq!(ttl_in("1 7 f 33600000 a\nt\n"), None);
    }

    #[test]
    fn an_id_has_the_stamp() {
        let id = Id { boot: 255, sequence: sequence(180_000_000_001, Duration::from_mins(1)) };
        assert_eq!(id.to_string(), "00000000000000ff-2800000000010060000");
        assert_eq!(Id::parse(&id.to_string()).unwrap().stamp(), Some(180_000_000_001));
    }

    #[test]
    fn malformed_values_and_own_broadcasts_under_another_name_are_skipped() {
        assert_eq!(Record::read("b", "chitchat:broadcast/sent/0", VALUE), None);
        for value in ["", "1 7 f 3 a\nt", "2 7 f 3 a\nt\n", "1 7 f 3 \nt\n", "1 7 f 3 \x1b\nt\n"] {
            assert_eq!(Record::read("b", "chitchat:broadcast/relayed/0", value), None, "{value:?}");
        }
    }
}
