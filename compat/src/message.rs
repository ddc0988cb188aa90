//! Messages as a [`Socket`](crate::transport::Socket) sees them: opaque bytes.

use std::fmt;

use chitchat::bytes::Bytes;
use chitchat::protocol::wire::Envelope;

use crate::ProtocolVersion;

/// A message that can be turned into bytes.
pub trait Serializable {
    /// Appends the bytes to `buf`.
    fn serialize(&self, buf: &mut Vec<u8>);

    /// The bytes.
    fn serialize_to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.serialized_len());
        self.serialize(&mut bytes);
        bytes
    }

    /// The number of bytes.
    fn serialized_len(&self) -> usize;
}

/// A message that can be read from bytes.
pub trait Deserializable: Sized {
    /// Reads one message, and advances `buf`. A message takes all of `buf`, so remove your own
    /// padding first.
    ///
    /// # Errors
    ///
    /// If `buf` does not start like a message. The node checks the rest.
    fn deserialize(buf: &mut &[u8]) -> anyhow::Result<Self>;
}

/// One message of the library's wire format. To look inside, decode its bytes as a
/// [`Packet`](chitchat::protocol::wire::Packet).
#[derive(Clone, PartialEq, Eq)]
pub struct ChitchatMessage(
    /// `None` stands for [`SAMPLE`], because a constant with `Bytes` cannot be used as a pattern.
    Option<Bytes>,
);

/// An envelope of the kind Unsupported in wire version 1, with zeros as cluster hash and nonces.
const SAMPLE: &[u8] = &{
    let mut bytes = [0; 31];
    (bytes[0], bytes[1], bytes[2], bytes[5], bytes[6]) = (0xC8, 0x17, 1, 1, 1);
    bytes
};

impl ChitchatMessage {
    /// A short, valid message for tests of a socket. Nodes never send it, and drop it.
    #[allow(non_upper_case_globals)] // It is a variant in 0.13.
    pub const BadCluster: ChitchatMessage = ChitchatMessage(None);

    fn new(bytes: Bytes) -> ChitchatMessage {
        ChitchatMessage((bytes != SAMPLE).then_some(bytes))
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        self.0.unwrap_or(Bytes::from_static(SAMPLE))
    }

    fn bytes(&self) -> &[u8] {
        self.0.as_deref().unwrap_or(SAMPLE)
    }
}

impl fmt::Debug for ChitchatMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChitchatMessage").field("len", &self.bytes().len()).finish_non_exhaustive()
    }
}

impl Serializable for ChitchatMessage {
    fn serialize(&self, buf: &mut Vec<u8>) {
        buf.extend_from_slice(self.bytes());
    }

    fn serialized_len(&self) -> usize {
        self.bytes().len()
    }
}

impl Deserializable for ChitchatMessage {
    fn deserialize(buf: &mut &[u8]) -> anyhow::Result<Self> {
        Envelope::parse(buf)?;
        Ok(ChitchatMessage::new(Bytes::copy_from_slice(std::mem::take(buf))))
    }
}

/// What a socket sends and receives. It has the same bytes as its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChitchatEnvelope {
    /// Always `V0`, and not sent: nodes negotiate their format inside the message.
    pub version: ProtocolVersion,
    /// The message.
    pub message: ChitchatMessage,
}

impl ChitchatEnvelope {
    pub(crate) fn new(bytes: Bytes) -> ChitchatEnvelope {
        ChitchatEnvelope { version: ProtocolVersion::V0, message: ChitchatMessage::new(bytes) }
    }
}

impl Serializable for ChitchatEnvelope {
    fn serialize(&self, buf: &mut Vec<u8>) {
        self.message.serialize(buf);
    }

    fn serialized_len(&self) -> usize {
        self.message.serialized_len()
    }
}

impl Deserializable for ChitchatEnvelope {
    fn deserialize(buf: &mut &[u8]) -> anyhow::Result<Self> {
        Ok(ChitchatEnvelope::new(ChitchatMessage::deserialize(buf)?.into_bytes()))
    }
}
