//! A broadcast as the value of a key. Nodes of other releases read it, so the format is fixed:
//!
//! ```text
//! 1 GENERATION BOOT SEQUENCE SENDER \n TOPIC \n TEXT
//! ```
//!
//! A relay copies the value unchanged, and two broadcasts are the same if their values are equal.
//! So a member that forges the header of a broadcast cannot make readers skip the real text.

use std::fmt;
use std::sync::Arc;

use chitchat_protocol::{Incarnation, NodeId};

/// The prefix of all keys with broadcasts.
pub(super) const PREFIX: &str = "chitchat:broadcast/";
/// The prefix of a node's own broadcasts.
pub(super) const SENT_PREFIX: &str = "chitchat:broadcast/sent/";
/// The prefix of the broadcasts that a node relays.
pub(super) const RELAYED_PREFIX: &str = "chitchat:broadcast/relayed/";

/// Readers skip values with another first word.
const FORMAT: &str = "1";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record<'a> {
    pub(super) sender: &'a str,
    /// The sender's incarnation when it sent the broadcast.
    pub(super) incarnation: Incarnation,
    /// Grows with each broadcast of a process.
    pub(super) sequence: u64,
    pub(super) topic: &'a str,
    pub(super) text: &'a str,
}

impl<'a> Record<'a> {
    /// The broadcast in a key of `owner`. Only a relayed one may name another sender.
    pub(super) fn read(owner: &str, key: &str, value: &'a str) -> Option<Record<'a>> {
        let record = Record::parse(value)?;
        let is_own = key.starts_with(SENT_PREFIX) && record.sender == owner;
        (is_own || key.starts_with(RELAYED_PREFIX)).then_some(record)
    }

    fn parse(value: &'a str) -> Option<Record<'a>> {
        let (header, rest) = value.split_once('\n')?;
        let (topic, text) = rest.split_once('\n')?;
        let mut words = header.splitn(5, ' ');
        words.next().filter(|format| *format == FORMAT)?;
        let generation_id = words.next()?.parse().ok()?;
        let boot = u64::from_str_radix(words.next()?, 16).ok()?;
        let sequence = words.next()?.parse().ok()?;
        let sender = words.next().filter(|sender| is_name(sender))?;
        let incarnation = Incarnation { generation_id, boot };
        Some(Record { sender, incarnation, sequence, topic, text })
    }

    /// See [`Broadcast::id`](super::Broadcast::id).
    pub(super) fn id(&self) -> Arc<str> {
        format!("{:016x}-{}", self.incarnation.boot, self.sequence).into()
    }
}

impl fmt::Display for Record<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { sender, incarnation, sequence, topic, text } = self;
        let Incarnation { generation_id, boot } = incarnation;
        write!(f, "{FORMAT} {generation_id} {boot:016x} {sequence} {sender}\n{topic}\n{text}")
    }
}

/// Whether a text can be a node id or a topic.
pub(super) fn is_name(text: &str) -> bool {
    (1..=NodeId::MAX_LEN).contains(&text.len()) && !text.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUE: &str = "1 7 00000000000000ff 3 node a\nmy topic\ntwo\nlines";

    #[test]
    fn the_format_is_fixed() {
        let incarnation = Incarnation { generation_id: 7, boot: 255 };
        let (sender, topic, text) = ("node a", "my topic", "two\nlines");
        let record = Record { sender, incarnation, sequence: 3, topic, text };
        assert_eq!(record.to_string(), VALUE);
        assert_eq!(Record::read("node a", "chitchat:broadcast/sent/0", VALUE), Some(record));
        assert_eq!(Record::read("b", "chitchat:broadcast/relayed/0", VALUE), Some(record));
    }

    #[test]
    fn malformed_values_and_own_broadcasts_under_another_name_are_skipped() {
        assert_eq!(Record::read("b", "chitchat:broadcast/sent/0", VALUE), None);
        for value in ["", "1 7 f 3 a\nt", "2 7 f 3 a\nt\n", "1 7 f 3 \nt\n", "1 7 f 3 \x1b\nt\n"] {
            assert_eq!(Record::read("b", "chitchat:broadcast/relayed/0", value), None, "{value:?}");
        }
    }
}
