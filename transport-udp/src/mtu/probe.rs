//! The probes with which two transports test their path. They are never delivered to the node.
//!
//! A probe consists of [`MAGIC`], its kind (1 byte), a nonce (8 bytes, little endian), and padding.

use bytes::{BufMut, Bytes};

/// No gossip message starts with these bytes.
const MAGIC: &[u8] = b"\xc8\x18mtu";
/// Length without padding.
pub(super) const MIN_PROBE_LEN: usize = MAGIC.len() + 1 + 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Asks for an echo.
    Request = 0,
    /// Answers a request. It is never padded, so it cannot amplify traffic.
    Echo = 1,
    /// Asks the peer to examine the other direction.
    Suspicion = 2,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(super) kind: Kind,
    /// Matches an echo to its request.
    pub(super) nonce: u64,
}

impl Probe {
    /// Asks whether a path works at all.
    pub(crate) const PATH_REQUEST: Self = Self { kind: Kind::Request, nonce: 0 };
    pub(crate) const PATH_ECHO: Self = Self { kind: Kind::Echo, nonce: 0 };

    /// Decodes a datagram, or returns `None` if it is not a probe.
    pub(crate) fn decode(datagram: &[u8]) -> Option<Self> {
        let (kind, rest) = datagram.strip_prefix(MAGIC)?.split_first()?;
        let kind = *[Kind::Request, Kind::Echo, Kind::Suspicion].get(usize::from(*kind))?;
        Some(Self { kind, nonce: u64::from_le_bytes(*rest.first_chunk()?) })
    }

    /// Encodes the probe, padded to at least `len` bytes.
    pub(crate) fn encode(self, len: usize) -> Bytes {
        let mut datagram = MAGIC.to_vec();
        datagram.put_u8(self.kind as u8);
        datagram.put_u64_le(self.nonce);
        datagram.resize(len.max(MIN_PROBE_LEN), 0);
        datagram.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_has_these_bytes_and_a_truncated_one_is_none() {
        let probe = Probe { kind: Kind::Suspicion, nonce: 7 };
        let bytes = probe.encode(16);
        assert_eq!(*bytes, *b"\xc8\x18mtu\x02\x07\0\0\0\0\0\0\0\0\0");
        assert_eq!(Probe::decode(&bytes), Some(probe));
        assert!((0..MIN_PROBE_LEN).all(|len| Probe::decode(&bytes[..len]).is_none()));
    }
}
