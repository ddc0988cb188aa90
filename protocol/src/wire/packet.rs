//! Packets: the complete, lossless form of one decoded message.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::error::DecodeError;
use crate::message::Message;
use crate::wire::{
    Annex, DecodeLimits, EncodeOptions, Envelope, Frame, Kind, VersionRange, WIRE_VERSION_MAX,
};

/// The wire versions of stored packets. The oldest has the current layout, without the annex.
const STORED_VERSIONS: VersionRange = VersionRange::new(1, WIRE_VERSION_MAX).expect("it ascends");

/// A losslessly decoded message, of any [`Kind`] and any supported wire version.
///
/// Nodes use this type to decode every message. Use it to inspect, record or change messages, or to
/// carry them in a format of your own:
///
/// ```
/// use chitchat_protocol::wire::{DecodeLimits, Packet};
/// # use chitchat_protocol::{Config, LinkLimits, Node, Timestamp};
/// # let mut node = Node::new(Config::new("c", "alice"), LinkLimits::default(), 1, Timestamp::ZERO)?;
/// # node.set_seed_addrs(vec!["192.0.2.1:7280".parse()?]);
/// # node.handle_timeout(Timestamp::from_millis(1_000));
///
/// let bytes = node.poll_transmit().ok_or("nothing to send")?.bytes;
/// let packet = Packet::decode(&bytes, &DecodeLimits::default())?;
/// let json = serde_json::to_string(&packet)?;
/// assert_eq!(serde_json::from_str::<Packet<'_>>(&json)?.encode(), bytes);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Serialization
///
/// Text formats such as JSON and binary ones such as postcard both work. In text, hashes of states,
/// signatures and credentials are hexadecimal. Nonces use all 64 bits, so tools that read numbers
/// as floating point corrupt them.
///
/// Deserialization applies the checks of [`Packet::decode`], and owns its data. It does not limit
/// the length of its input. Stored packets stay readable after nodes have stopped using their wire
/// version, and encode to their original bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Packet<'a> {
    pub(crate) version: u8,
    pub(crate) compressed: bool,
    pub(crate) body: Body<'a>,
    /// The extra fields of a message that belongs to a transfer.
    pub(crate) annex: Option<Annex>,
}

/// What a packet carries.
#[allow(clippy::large_enum_variant, reason = "nearly all packets are of the large one")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Body<'a> {
    Message(Message<'a>),
    /// This kind has no header, so the variant holds the fields of the envelope.
    Unsupported {
        cluster_id_hash: u64,
        nonce: u64,
        echo: u64,
        versions: VersionRange,
    },
}

impl<'a> Packet<'a> {
    /// Decodes a message and copies its strings. [`Frame::packet`] avoids the copies.
    ///
    /// # Errors
    ///
    /// Returns a [`DecodeError`] for invalid input, and never panics. The cluster id is not
    /// checked, so the caller must compare [`Envelope::cluster_id_hash`].
    ///
    /// After [`DecodeError::UnsupportedVersion`], a transport wrapper should forward the bytes
    /// unchanged: the recipient may read that version, and must answer if it does not.
    pub fn decode(bytes: &[u8], limits: &DecodeLimits) -> Result<Packet<'static>, DecodeError> {
        Ok(Frame::parse(bytes, limits)?.packet()?.into_owned())
    }

    /// Encodes the packet in its wire version. Never fails and never panics.
    ///
    /// For a packet that a node has sent, the result is exactly the original bytes. If another
    /// implementation wrote the packet, they may differ in compression, and where the format has a
    /// shorter encoding.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with(self.compressed)
    }

    fn encode_with(&self, compress: bool) -> Vec<u8> {
        match &self.body {
            Body::Message(message) => {
                let options = EncodeOptions { compress, version: self.version };
                message.encode_with_annex(self.annex.as_ref(), &options)
            }
            Body::Unsupported { .. } => {
                let mut out = Vec::new();
                self.envelope().write(&mut out);
                out
            }
        }
    }

    /// Returns the kind of the message.
    pub fn kind(&self) -> Kind {
        match &self.body {
            Body::Message(message) => Kind::of(&message.content),
            Body::Unsupported { .. } => Kind::Unsupported,
        }
    }

    /// Returns the fields that all kinds have, such as the wire version.
    pub fn envelope(&self) -> Envelope {
        let (cluster_id_hash, nonce, echo, versions) = match &self.body {
            Body::Message(Message { header, .. }) => {
                (header.cluster_id_hash, header.nonce, header.echo, header.versions)
            }
            &Body::Unsupported { cluster_id_hash, nonce, echo, versions } => {
                (cluster_id_hash, nonce, echo, versions)
            }
        };

        Envelope {
            version: self.version,
            kind: self.kind() as u8,
            flags: if self.compressed { super::envelope::COMPRESSED } else { 0 },
            min_version: versions.oldest(),
            max_version: versions.newest(),
            cluster_id_hash,
            nonce,
            echo,
        }
    }

    /// Returns the header and content, or `None` for [`Kind::Unsupported`].
    ///
    /// The last delta may have only a [piece](Packet::piece) of a value.
    pub fn message(&self) -> Option<&Message<'a>> {
        match &self.body {
            Body::Message(message) => Some(message),
            Body::Unsupported { .. } => None,
        }
    }

    /// Returns a mutable reference to the [message](Packet::message).
    ///
    /// If a change breaks a rule of the format, recipients reject the bytes.
    pub fn message_mut(&mut self) -> Option<&mut Message<'a>> {
        match &mut self.body {
            Body::Message(message) => Some(message),
            Body::Unsupported { .. } => None,
        }
    }

    /// Returns the position of the piece, if the last delta holds only part of a large value.
    ///
    /// The result is the piece's offset and the length of the whole value, both in bytes.
    pub fn piece(&self) -> Option<(usize, usize)> {
        match self.annex {
            Some(Annex::Piece(piece)) => Some((piece.offset, piece.total)),
            _ => None,
        }
    }

    /// Converts all borrowed data to owned data.
    pub fn into_owned(self) -> Packet<'static> {
        let body = match self.body {
            Body::Message(message) => Body::Message(message.into_owned()),
            Body::Unsupported { cluster_id_hash, nonce, echo, versions } => {
                Body::Unsupported { cluster_id_hash, nonce, echo, versions }
            }
        };
        Packet { version: self.version, compressed: self.compressed, body, annex: self.annex }
    }

    /// Validates a deserialized packet by encoding it, and decoding the result.
    ///
    /// This reuses the decoder's checks, which cover all rules of the format.
    fn check(&self) -> Result<(), String> {
        let has_message = self.message().is_some();
        if has_message && !STORED_VERSIONS.contains(self.version) {
            return Err(format!("this build does not write wire version {}", self.version));
        }

        let compress = false;
        let bytes = self.encode_with(compress);
        let limits = DecodeLimits { max_decompressed_len: usize::MAX, versions: STORED_VERSIONS };
        let frame = Frame::parse(&bytes, &limits).map_err(|error| error.to_string())?;
        let decoded = frame.packet().map_err(|error| error.to_string())?;

        let round_trips = decoded.body == self.body && decoded.annex == self.annex;
        let is_compressed_without_body = self.compressed && !has_message;
        let has_stray_annex = self.version == STORED_VERSIONS.oldest() && self.annex.is_some();
        if round_trips && !is_compressed_without_body && !has_stray_annex {
            Ok(())
        } else {
            Err(format!("wire version {} cannot express all of it", self.version))
        }
    }
}

/// A [`Packet`] that has not been checked yet.
#[derive(Deserialize)]
#[serde(rename = "Packet")]
struct Unchecked {
    version: u8,
    compressed: bool,
    body: Body<'static>,
    annex: Option<Annex>,
}

impl<'de> Deserialize<'de> for Packet<'_> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Unchecked { version, compressed, body, annex } = Unchecked::deserialize(deserializer)?;
        let packet = Packet { version, compressed, body, annex };
        packet.check().map_err(|why| D::Error::custom(format!("invalid packet: {why}")))?;
        Ok(packet)
    }
}
