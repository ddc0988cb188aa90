//! The frames that follow a stream's handshake (docs/internals/wire-format.md, "Streams").
//!
//! Frames give every carrier the same end, keep-alive and notice of a renewal. The means of TCP
//! and QUIC would not pass through the proxies of a tunnel.

/// The length of a header: the frame's type, and the length of its payload in three bytes.
pub(super) const HEADER_LEN: usize = 4;
/// The largest payload that this node sends, and so the most that a blocked write has to copy.
pub(super) const MAX_PAYLOAD: usize = 64 << 10;

/// The header of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Frame {
    /// This many of the application's bytes follow.
    Data(usize),
    /// The sender's application has written its last byte.
    End,
    /// The sender still runs.
    Ping,
    /// The sender has a newer certificate than the one in this connection's handshake.
    Renewed,
}

impl Frame {
    pub(super) fn encode(self) -> [u8; HEADER_LEN] {
        match self {
            Self::Data(len) => {
                debug_assert!(len <= MAX_PAYLOAD);
                let [.., high, middle, low] = len.to_be_bytes();
                [0, high, middle, low]
            }
            Self::End => [1, 0, 0, 0],
            Self::Ping => [2, 0, 0, 0],
            Self::Renewed => [3, 0, 0, 0],
        }
    }

    /// Returns `None` if the header is invalid.
    pub(super) fn decode(header: [u8; HEADER_LEN]) -> Option<Self> {
        match header {
            [0, ..] => usize::try_from(u32::from_be_bytes(header)).ok().map(Self::Data),
            [1, 0, 0, 0] => Some(Self::End),
            [2, 0, 0, 0] => Some(Self::Ping),
            [3, 0, 0, 0] => Some(Self::Renewed),
            _ => None,
        }
    }
}
