//! Explains which limit a write exceeds, and how to make it fit.
//!
//! A value must not exceed `max_value_len`. Together with its key and some headers, it must also
//! fit into one message, whose size is limited by the transport's `max_message_len` and by
//! `max_decompressed_len`. Raising only one of the three may therefore have no effect.

use std::time::Duration;

use crate::limits::{Limits, LinkLimits};

/// A setting that limits the size of a value, with its current value in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SizeSetting {
    /// [`Limits::max_value_len`].
    Value(usize),
    /// The transport's [`max_message_len`](LinkLimits::max_message_len).
    Message(usize),
    /// [`Limits::max_decompressed_len`].
    Decompressed(usize),
}

impl SizeSetting {
    /// Returns the lower of the two settings that limit the size of a message.
    pub(crate) fn of_message(limits: &Limits, link: LinkLimits) -> SizeSetting {
        if limits.max_decompressed_len <= link.max_message_len {
            SizeSetting::Decompressed(limits.max_decompressed_len)
        } else {
            SizeSetting::Message(link.max_message_len)
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            SizeSetting::Value(_) => "limits.max_value_len",
            SizeSetting::Message(_) => "max_message_len",
            SizeSetting::Decompressed(_) => "limits.max_decompressed_len",
        }
    }

    /// Returns a remark on how far the setting can be raised, with a leading space, or nothing.
    pub(crate) fn ceiling(self) -> &'static str {
        match self {
            SizeSetting::Message(_) => " (up to 4 MiB over QUIC and TCP, or 65507 bytes over UDP)",
            SizeSetting::Value(_) | SizeSetting::Decompressed(_) => "",
        }
    }

    /// Returns the message for `len` bytes of key and value, which this setting limits to `limit`.
    pub(crate) fn explain(self, len: usize, limit: usize, next: Option<SizeSetting>) -> String {
        let (SizeSetting::Value(bytes)
        | SizeSetting::Message(bytes)
        | SizeSetting::Decompressed(bytes)) = self;
        let (name, ceiling) = (self.name(), self.ceiling());
        // Mention the next obstacle too, because each change takes a restart of all nodes.
        let also = next.map(|next| format!(" and `{}`{}", next.name(), next.ceiling()));
        let also = also.unwrap_or_default();

        format!(
            "the key and value total {len} bytes, but `{name}` ({bytes} bytes) limits them to \
             {limit}; split the value across several keys, or raise that setting{ceiling}{also} on \
             all nodes"
        )
    }
}

/// The reason why a write does not fit into the node's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NoRoom {
    /// The write would exceed the limit even without any other key, so retrying cannot help.
    WriteTooLarge,
    /// The write would fit once other keys and their tombstones are gone.
    StateFull {
        /// The share of the state that tombstones take, in percent.
        tombstone_percent: u8,
        /// How long tombstones are kept.
        grace_period: Duration,
    },
}

impl NoRoom {
    /// Returns the message for a write that exceeds a field of [`Limits`].
    pub(crate) fn explain(self, setting: &str, limit: usize) -> String {
        let problem = format!("this write would exceed `limits.{setting}` ({limit})");
        let NoRoom::StateFull { tombstone_percent, grace_period } = self else {
            return format!(
                "{problem} even without any other key; write less, or raise that setting on all \
                 nodes"
            );
        };

        let remedy =
            if tombstone_percent >= 50 { "wait, shorten that period" } else { "store less" };
        format!(
            "{problem}, and {tombstone_percent} % of the node's state is taken by tombstones of \
             deleted and expired keys, which are kept for `marked_for_deletion_grace_period` \
             ({grace_period:?}); {remedy}, or raise the limit on all nodes"
        )
    }
}
