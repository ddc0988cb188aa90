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
pub struct ChitchatMessage(pub(crate) Bytes);

impl fmt::Debug for ChitchatMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChitchatMessage").field("len", &self.0.len()).finish_non_exhaustive()
    }
}

impl Serializable for ChitchatMessage {
    fn serialize(&self, buf: &mut Vec<u8>) {
        buf.extend_from_slice(&self.0);
    }

    fn serialized_len(&self) -> usize {
        self.0.len()
    }
}

impl Deserializable for ChitchatMessage {
    fn deserialize(buf: &mut &[u8]) -> anyhow::Result<Self> {
        Envelope::parse(buf)?;
        Ok(ChitchatMessage(Bytes::copy_from_slice(std::mem::take(buf))))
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
        ChitchatEnvelope { version: ProtocolVersion::V0, message: ChitchatMessage(bytes) }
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
        Ok(ChitchatEnvelope::new(ChitchatMessage::deserialize(buf)?.0))
    }
}
