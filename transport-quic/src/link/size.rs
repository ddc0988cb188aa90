//! Classifies messages by size, so that smaller ones overtake larger ones.

use chitchat_transport::connections::BULK_FROM;

/// Every QUIC packet has room for a message of this many bytes, including the headers.
const PACKET_PAYLOAD: usize = 1_150;
/// The number of stream priorities that each [`Size`] has for itself.
pub(super) const PRIORITIES: i32 = i32::MAX / 2;

/// The size class of a message, which determines its priority.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Size {
    /// It fits into a packet, as heartbeats, credits and small writes do.
    Packet,
    /// Up to 16 KiB. On a slow link, these are also the parts of a transfer.
    Short,
    /// Anything larger.
    Bulk,
}

impl Size {
    pub(super) fn of(len: usize) -> Self {
        if len > BULK_FROM {
            Size::Bulk
        } else if len > PACKET_PAYLOAD {
            Size::Short
        } else {
            Size::Packet
        }
    }

    /// Returns the priority of the first stream of this class. Later ones count down from there.
    pub(super) fn top_priority(self) -> i32 {
        match self {
            Size::Packet => PRIORITIES,
            Size::Short => 0,
            Size::Bulk => -PRIORITIES,
        }
    }
}
