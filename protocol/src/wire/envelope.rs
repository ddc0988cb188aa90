//! The envelope: the fixed-size start of a message, which is the same in all wire versions.
//!
//! The layout is in the [module docs](super). Decoding has two stages, so that a message can be
//! dropped cheaply: [`Frame::parse`] checks the envelope, and [`Frame::packet`] decodes the body.

#![deny(clippy::arithmetic_side_effects)]

use std::borrow::Cow;

use crate::error::DecodeError;
use crate::message::{Content, Header, Message};
use crate::wire::{Annex, Body, DecodeLimits, Packet, VersionRange, compress, message};

/// The first bytes of every message.
///
/// No UTF-8 text looks like a message, because `C8` starts a character of two bytes, and `17`
/// cannot continue one.
const MAGIC: [u8; 2] = [0xC8, 0x17];

/// Length of the envelope in bytes.
pub(crate) const ENVELOPE_LEN: usize = 31;

/// The offset of the wire version in the envelope.
const VERSION_OFFSET: usize = MAGIC.len();

/// Flag: the body is compressed.
pub(super) const COMPRESSED: u8 = 1;

/// The kind of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Kind {
    /// The sender cannot read the version of a message.
    ///
    /// The envelope contains the sender's supported range, and there is no body.
    Unsupported = 0,
    /// [`Content::Gossip`].
    Gossip = 1,
    /// [`Content::Rejected`].
    Rejected = 2,
}

impl Kind {
    fn from_byte(byte: u8) -> Result<Kind, DecodeError> {
        Ok(match byte {
            0 => Kind::Unsupported,
            1 => Kind::Gossip,
            2 => Kind::Rejected,
            _ => return Err(DecodeError::UnknownKind(byte)),
        })
    }

    pub(super) fn of(content: &Content<'_>) -> Kind {
        match content {
            Content::Gossip(_) => Kind::Gossip,
            Content::Rejected { .. } => Kind::Rejected,
        }
    }
}

/// The part of a message that can be read in every wire version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Envelope {
    /// Wire version of the body.
    pub version: u8,
    /// [`Kind`] as a number, because later versions may have further kinds.
    pub kind: u8,
    /// Flags. Bit 0 indicates a compressed body.
    pub flags: u8,
    /// Oldest wire version that the sender reads.
    pub min_version: u8,
    /// Newest wire version that the sender reads.
    pub max_version: u8,
    /// See [`cluster_id_hash`](super::cluster_id_hash).
    pub cluster_id_hash: u64,
    /// See [`Header::nonce`](crate::message::Header::nonce).
    pub nonce: u64,
    /// See [`Header::echo`](crate::message::Header::echo).
    pub echo: u64,
}

impl Envelope {
    /// Parses an envelope without checking the version, the kind or the body.
    ///
    /// Use this to respond to a message in an unknown version.
    ///
    /// ```
    /// use chitchat_protocol::wire::{Envelope, encode_unsupported};
    ///
    /// let mut message = encode_unsupported(1, 2);
    /// message[2] = 99; // version
    /// message[3] = 1; // gossip
    /// message[6] = 99; // newest version that the sender reads
    /// let envelope = Envelope::parse(&message)?;
    /// assert_eq!((envelope.version, envelope.max_version), (99, 99));
    /// # Ok::<(), chitchat_protocol::DecodeError>(())
    /// ```
    pub fn parse(bytes: &[u8]) -> Result<Envelope, DecodeError> {
        Envelope::split(bytes).map(|(envelope, _)| envelope)
    }

    /// Splits a message into envelope and body.
    pub(super) fn split(bytes: &[u8]) -> Result<(Envelope, &[u8]), DecodeError> {
        // Check the magic before the length, so that foreign data is not reported as truncated.
        let seen = bytes.get(..MAGIC.len()).unwrap_or(bytes);
        if !MAGIC.starts_with(seen) {
            return Err(DecodeError::NotOurs);
        }

        let mut rest = bytes;
        let _magic: [u8; 2] = take(&mut rest)?;
        let [version, kind, flags, min_version, max_version] = take(&mut rest)?;
        let envelope = Envelope {
            version,
            kind,
            flags,
            min_version,
            max_version,
            cluster_id_hash: u64::from_le_bytes(take(&mut rest)?),
            nonce: u64::from_le_bytes(take(&mut rest)?),
            echo: u64::from_le_bytes(take(&mut rest)?),
        };

        Ok((envelope, rest))
    }

    /// Creates the envelope for an uncompressed message with this header.
    pub(super) fn new(kind: Kind, version: u8, header: &Header<'_>) -> Envelope {
        Envelope {
            version,
            kind: kind as u8,
            flags: 0,
            min_version: header.versions.oldest(),
            max_version: header.versions.newest(),
            cluster_id_hash: header.cluster_id_hash,
            nonce: header.nonce,
            echo: header.echo,
        }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend(MAGIC);
        out.extend([self.version, self.kind, self.flags, self.min_version, self.max_version]);
        out.extend(self.cluster_id_hash.to_le_bytes());
        out.extend(self.nonce.to_le_bytes());
        out.extend(self.echo.to_le_bytes());
    }

    /// Validates the envelope for a node that supports the wire versions in `reads`.
    pub(super) fn check(&self, reads: VersionRange) -> Result<Kind, DecodeError> {
        // The sender's range is checked first, because that rule applies to all versions.
        self.versions()?;

        // This kind can be read in all versions, and is never answered.
        if self.kind == Kind::Unsupported as u8 {
            self.check_flags(0)?;
            return Ok(Kind::Unsupported);
        }

        if !reads.contains(self.version) {
            return Err(DecodeError::UnsupportedVersion {
                version: self.version,
                min: reads.oldest(),
                max: reads.newest(),
            });
        }

        self.check_flags(COMPRESSED)?;
        Kind::from_byte(self.kind)
    }

    fn check_flags(&self, allowed: u8) -> Result<(), DecodeError> {
        if self.flags & !allowed != 0 {
            return Err(DecodeError::Malformed("unknown flags in the envelope"));
        }
        Ok(())
    }

    /// Returns the wire versions that the sender reads.
    ///
    /// # Errors
    ///
    /// Returns [`DecodeError::Malformed`] if the range is empty, or does not include the message's
    /// version.
    pub fn versions(&self) -> Result<VersionRange, DecodeError> {
        VersionRange::new(self.min_version, self.max_version)
            .filter(|versions| versions.contains(self.version))
            .ok_or(DecodeError::Malformed("the version is outside the sender's own range"))
    }
}

/// A message with its envelope read and its body decompressed.
///
/// The results of [`Frame::packet`] and [`Frame::message`] borrow their strings from the frame,
/// which avoids an allocation for each node id.
///
/// ```
/// # use chitchat_protocol::message::Message;
/// use chitchat_protocol::DecodeError;
/// use chitchat_protocol::wire::{DecodeLimits, Frame};
///
/// fn receive(cluster_id_hash: u64, bytes: &[u8]) -> Result<(), DecodeError> {
///     let frame = Frame::parse(bytes, &DecodeLimits::default())?;
///     if frame.cluster_id_hash() != cluster_id_hash {
///         return Err(DecodeError::OtherCluster); // without a look at the body
///     }
///     let message = frame.message()?;
///     println!("{:?} from {}", frame.kind(), message.header.sender.node_id);
///     Ok(())
/// }
/// # assert_eq!(receive(0, b"GET / HTTP/1.1"), Err(DecodeError::NotOurs));
/// ```
#[derive(Clone, Debug)]
pub struct Frame<'a> {
    envelope: Envelope,
    kind: Kind,
    /// The wire versions that the sender reads.
    versions: VersionRange,
    /// The body after decompression.
    pub(crate) body: Cow<'a, [u8]>,
}

impl<'a> Frame<'a> {
    /// Reads the envelope, and decompresses the body if it is compressed. The body is not decoded.
    ///
    /// # Errors
    ///
    /// Returns a [`DecodeError`] for invalid input. The cluster id is not checked, so the caller
    /// must compare [`Frame::cluster_id_hash`].
    pub fn parse(bytes: &'a [u8], limits: &DecodeLimits) -> Result<Frame<'a>, DecodeError> {
        let (envelope, body) = Envelope::split(bytes)?;
        let kind = envelope.check(limits.versions)?;
        let versions = envelope.versions()?;
        if kind == Kind::Unsupported && !body.is_empty() {
            return Err(DecodeError::Malformed("an unsupported response with a body"));
        }

        let limit = limits.max_decompressed_len;
        let body = if envelope.flags & COMPRESSED != 0 {
            Cow::Owned(compress::decompress_body(body, bytes.len(), limit)?)
        } else if body.len() > limit {
            return Err(DecodeError::TooLarge { len: body.len(), limit });
        } else {
            Cow::Borrowed(body)
        };

        Ok(Frame { envelope, kind, versions, body })
    }

    /// Decodes the whole body, including the parts that belong to a transfer.
    ///
    /// # Errors
    ///
    /// Returns [`DecodeError::Truncated`] or [`DecodeError::Malformed`] if the body is invalid.
    pub fn packet(&self) -> Result<Packet<'_>, DecodeError> {
        let Envelope { version, flags, cluster_id_hash, nonce, echo, .. } = self.envelope;

        let (body, annex) = if self.kind == Kind::Unsupported {
            (Body::Unsupported { cluster_id_hash, nonce, echo, versions: self.versions }, None)
        } else {
            let (message, annex) = message::decode(&self.envelope, self.kind, &self.body)?;
            (Body::Message(message), annex)
        };

        Ok(Packet { version, compressed: flags & COMPRESSED != 0, body, annex })
    }

    /// Decodes the body like [`Message::decode`], omitting the annex and any partial value.
    ///
    /// # Errors
    ///
    /// Fails like [`Frame::packet`], and with [`DecodeError::Malformed`] for [`Kind::Unsupported`],
    /// which carries no message.
    pub fn message(&self) -> Result<Message<'_>, DecodeError> {
        let Packet { body: Body::Message(mut message), annex, .. } = self.packet()? else {
            return Err(DecodeError::Malformed("an unsupported response has no message"));
        };

        if let (Some(Annex::Piece(_)), Content::Gossip(gossip)) = (annex, &mut message.content) {
            // The last delta has only a piece of a large value. Without the annex that says so, it
            // would be mistaken for the whole value.
            gossip.give.pop();
        }
        Ok(message)
    }

    /// Returns the kind of the message.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the wire version of the message.
    pub fn version(&self) -> u8 {
        self.envelope.version
    }

    /// Returns the wire versions that the sender reads.
    pub fn peer_range(&self) -> VersionRange {
        self.versions
    }

    /// Returns the hash of the sender's cluster id.
    pub fn cluster_id_hash(&self) -> u64 {
        self.envelope.cluster_id_hash
    }

    /// Returns the sender's nonce.
    pub fn nonce(&self) -> u64 {
        self.envelope.nonce
    }

    /// Returns the nonce that the sender echoes.
    pub fn echo(&self) -> u64 {
        self.envelope.echo
    }
}

/// Encodes the response to a message in an unsupported wire version.
///
/// The response contains this build's version range. Pass the nonce of that message as `echo`.
///
/// ```
/// use chitchat_protocol::wire::{DecodeLimits, Envelope, Frame, encode_unsupported};
/// use chitchat_protocol::DecodeError;
///
/// // What a node does with a message from the network.
/// fn respond(bytes: &[u8]) -> Option<Vec<u8>> {
///     match Frame::parse(bytes, &DecodeLimits::default()) {
///         Err(DecodeError::UnsupportedVersion { .. }) => {
///             let envelope = Envelope::parse(bytes).ok()?;
///             Some(encode_unsupported(envelope.cluster_id_hash, envelope.nonce))
///         }
///         _ => None,
///     }
/// }
///
/// let mut from_the_future = encode_unsupported(1, 2);
/// assert_eq!(respond(&from_the_future), None);
/// from_the_future[2] = 99; // version
/// from_the_future[3] = 1; // gossip
/// from_the_future[6] = 99; // newest version that the sender reads
/// assert!(respond(&from_the_future).is_some());
/// ```
pub fn encode_unsupported(cluster_id_hash: u64, echo: u64) -> Vec<u8> {
    unsupported(VersionRange::BUILD, cluster_id_hash, echo)
}

/// Like [`encode_unsupported`], for a node that reads only `versions`.
pub(crate) fn unsupported(versions: VersionRange, cluster_id_hash: u64, echo: u64) -> Vec<u8> {
    let body = Body::Unsupported { cluster_id_hash, nonce: 0, echo, versions };
    Packet { version: versions.oldest(), compressed: false, body, annex: None }.encode()
}

/// Changes the wire version of an encoded message, so that it can be reused for another peer.
///
/// This is valid because a build has only one layout for the body.
pub(crate) fn set_version(message: &mut [u8], version: u8) {
    if let Some(byte) = message.get_mut(VERSION_OFFSET) {
        *byte = version;
    }
}

/// Takes the first `N` bytes.
fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], DecodeError> {
    let (head, tail) = rest.split_first_chunk::<N>().ok_or(DecodeError::Truncated)?;
    *rest = tail;
    Ok(*head)
}
