//! Encoding of whole messages.
//!
//! A message is a fixed-size [`Envelope`], followed by a body that may be compressed. The body
//! consists of:
//!
//! - the [`Header`], which describes the sender;
//! - the [`Content`]: either gossip, with a digest (`have`) and deltas (`give`), or a rejection;
//! - optionally an [`Annex`], which is used in transfers of large states.
//!
//! The header and the gossip each start with a byte of flags that say which optional fields follow.
//! The "Body" section of `docs/internals/wire-format.md` specifies the encoding.

use std::borrow::Cow;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::{Annex, annex, digest, log};
use crate::digest::{Digest, Scope};
use crate::error::DecodeError;
use crate::limits::MAX_PACKED_LEN;
use crate::log::LogDelta;
use crate::message::{
    Content, Gossip, Header, Message, Part, Proof, Rejection, SelfReport, SenderEntry,
};
use crate::wire::codec::{
    AgeUnit, Decoder, Encoder, Incarnation, bounded, flags, interval, interval_ms, known_flags,
    node_id,
};
use crate::wire::{DecodeLimits, EncodeOptions, Envelope, Frame, Kind, compress, size};

/// Capacity reserved for a message without its deltas. Most need less.
const INITIAL_CAPACITY: usize = 512;

impl Message<'_> {
    /// Encodes the message, and compresses its body if that makes it smaller.
    ///
    /// Encoding never fails and never panics. A message that breaks a rule of the
    /// [format](crate::wire), such as a version above 2^62 or a digest that does not ascend,
    /// results in bytes that decoding rejects.
    ///
    /// ```
    /// use std::time::Duration;
    /// use chitchat_protocol::Incarnation;
    /// use chitchat_protocol::message::{Content, Gossip, Header, Message, SenderEntry};
    /// use chitchat_protocol::wire::{DecodeLimits, VersionRange, cluster_id_hash};
    ///
    /// let message = Message {
    ///     header: Header {
    ///         cluster_id_hash: cluster_id_hash("prod"),
    ///         nonce: 1,
    ///         echo: 2,
    ///         versions: VersionRange::BUILD,
    ///         gossip_interval: Duration::from_millis(500),
    ///         sender: SenderEntry {
    ///             node_id: "node-1".into(),
    ///             incarnation: Incarnation { generation_id: 3, boot: 4 },
    ///             place: None,
    ///             heartbeat: 5,
    ///             age: Duration::from_millis(150),
    ///             version: 6,
    ///         },
    ///         observer: false,
    ///         your_addr: None,
    ///         about_you: None,
    ///     },
    ///     content: Content::Gossip(Gossip { wants: 65_536, ..Gossip::default() }),
    /// };
    /// let bytes = message.encode();
    /// assert_eq!(Message::decode(&bytes, &DecodeLimits::default())?, message);
    /// # Ok::<(), chitchat_protocol::DecodeError>(())
    /// ```
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with(&EncodeOptions::default())
    }

    /// Encodes the message like [`Message::encode`], with the given options.
    pub fn encode_with(&self, options: &EncodeOptions) -> Vec<u8> {
        self.encode_with_annex(None, options)
    }

    /// Encodes the message with an optional annex.
    pub(crate) fn encode_with_annex(
        &self,
        annex: Option<&Annex>,
        options: &EncodeOptions,
    ) -> Vec<u8> {
        let envelope = Envelope::new(Kind::of(&self.content), options.version, &self.header);
        let mut out = Vec::with_capacity(INITIAL_CAPACITY + self.deltas_len());

        envelope.write(&mut out);
        encode_body(self, &mut out);
        if let Some(annex) = annex {
            annex::encode(annex, &mut out);
        }

        if options.compress
            && let Some(compressed) = compress::compress_message(envelope, &out)
        {
            return compressed;
        }
        out
    }

    /// Estimates the encoded length of the deltas, so that the buffer need not grow repeatedly.
    fn deltas_len(&self) -> usize {
        match &self.content {
            Content::Gossip(gossip) => gossip.give.iter().map(LogDelta::wire_len).sum(),
            Content::Rejected { .. } => 0,
        }
    }

    /// Decodes a message, omitting the annex and any partial value.
    ///
    /// To relay messages, use [`Packet`](super::Packet) instead, or large values will never arrive.
    ///
    /// This copies the strings. [`Frame`] avoids the copies.
    ///
    /// Ages are rounded to tenths of the sender's gossip interval, and times to live up to
    /// milliseconds. IPv6 addresses lose flow label and scope, which have no meaning on other
    /// hosts.
    ///
    /// # Errors
    ///
    /// Returns a [`DecodeError`] for invalid input, and never panics. The cluster id is not
    /// checked, so the caller must compare its hash in the header.
    pub fn decode(bytes: &[u8], limits: &DecodeLimits) -> Result<Message<'static>, DecodeError> {
        let frame = Frame::parse(bytes, limits)?;
        let message = frame.message()?;
        Ok(message.into_owned())
    }
}

// Flags of a gossip message.
const REPLY: u8 = 1;
/// Further parts follow.
const NOT_LAST: u8 = 2;
const MORE: u8 = 4;
/// The part has an index, so it is not the first.
const INDEX: u8 = 8;
const WANTS: u8 = 16;
const HAVE: u8 = 32;
const GIVE: u8 = 64;

/// The wire form of [`Rejection`]. The order of the variants determines their tags.
#[derive(Serialize, Deserialize)]
enum WireRejection {
    GenerationFromTheFuture,
    TooManyNodes,
}

/// Writes the header and the content.
fn encode_body(message: &Message<'_>, out: &mut Vec<u8>) {
    let mut encoder = Encoder::new(out);
    let unit = encode_header(&message.header, &mut encoder);

    match &message.content {
        Content::Rejected { reason } => encoder.put(match reason {
            Rejection::GenerationFromTheFuture => &WireRejection::GenerationFromTheFuture,
            Rejection::TooManyNodes => &WireRejection::TooManyNodes,
        }),
        Content::Gossip(gossip) => encode_gossip(gossip, unit, &mut encoder),
    }
}

fn encode_gossip(gossip: &Gossip<'_>, unit: AgeUnit, encoder: &mut Encoder<'_>) {
    let Gossip { is_reply, part, have, give, wants } = gossip;
    encoder.put(&flags(&[
        (REPLY, *is_reply),
        (NOT_LAST, !part.last),
        (MORE, part.more),
        (INDEX, part.index != 0),
        (WANTS, *wants != 0),
        (HAVE, have.is_some()),
        (GIVE, !give.is_empty()),
    ]));

    if part.index != 0 {
        encoder.put(&part.index);
    }
    if *wants != 0 {
        encoder.put(wants);
    }
    if let Some(have) = have {
        digest::encode(have, unit, encoder);
    }
    if !give.is_empty() {
        log::encode_list(give, unit, encoder);
    }
}

/// Rejects a message that could keep the recipient busy for seconds.
///
/// No honest node exceeds [`MAX_PACKED_LEN`] with anything but values, or lists more [kept
/// versions](LogDelta::kept) than that budget pays for.
fn check_processing_cost(body_len: usize, give: &[LogDelta<'_>]) -> Result<(), DecodeError> {
    let entries = give.iter().flat_map(|delta| &delta.entries);
    let values_len: usize = entries.map(|entry| entry.op.payload_len()).sum();
    if body_len.saturating_sub(values_len) > MAX_PACKED_LEN {
        return Err(DecodeError::Malformed("more than 64 KiB besides values"));
    }

    let kept: usize = give.iter().map(|delta| delta.kept.len()).sum();
    if kept > MAX_PACKED_LEN / size::KEPT_VERSION {
        return Err(DecodeError::Malformed("more than 16,384 kept versions"));
    }
    Ok(())
}

/// Decodes a body. `plain` holds its bytes after decompression.
pub(super) fn decode<'a>(
    envelope: &Envelope,
    kind: Kind,
    plain: &'a [u8],
) -> Result<(Message<'a>, Option<Annex>), DecodeError> {
    let mut decoder = Decoder::new(plain);
    let (header, unit) = decode_header(envelope, &mut decoder)?;

    let content = match kind {
        Kind::Unsupported => {
            return Err(DecodeError::Malformed("an unsupported response has no message"));
        }
        Kind::Rejected => Content::Rejected {
            reason: match decoder.take()? {
                WireRejection::GenerationFromTheFuture => Rejection::GenerationFromTheFuture,
                WireRejection::TooManyNodes => Rejection::TooManyNodes,
            },
        },
        Kind::Gossip => {
            let gossip = decode_gossip(unit, &mut decoder)?;
            check_processing_cost(plain.len(), &gossip.give)?;
            Content::Gossip(gossip)
        }
    };

    if header.sender.place.is_some() && !identifies_member_set(&content) {
        return Err(DecodeError::Malformed("a position without a member set"));
    }

    // No flag announces an annex: it is whatever remains of the body.
    let has_annex = kind == Kind::Gossip && !decoder.rest().is_empty();
    let annex = if has_annex { Some(annex::decode(&mut decoder)?) } else { None };

    decoder.end()?;
    Ok((Message { header, content }, annex))
}

fn decode_gossip<'a>(unit: AgeUnit, decoder: &mut Decoder<'a>) -> Result<Gossip<'a>, DecodeError> {
    let present: u8 = decoder.take()?;
    known_flags(present, REPLY | NOT_LAST | MORE | INDEX | WANTS | HAVE | GIVE)?;
    let has = |flag| present & flag != 0;

    let index = if has(INDEX) { decoder.take()? } else { 0 };
    let wants = if has(WANTS) { decoder.take()? } else { 0 };
    if (has(INDEX) && index == 0) || (has(WANTS) && wants == 0) {
        return Err(DecodeError::Malformed("an optional number is zero"));
    }

    let have = if has(HAVE) { Some(digest::decode(unit, decoder)?) } else { None };
    let give = if has(GIVE) { log::decode_list(unit, decoder)? } else { Vec::new() };
    if has(GIVE) && give.is_empty() {
        return Err(DecodeError::Malformed("an empty list"));
    }

    let part = Part { index, last: !has(NOT_LAST), more: has(MORE) };
    Ok(Gossip { is_reply: has(REPLY), part, have, give, wants })
}

/// Returns whether a message refers to a sorted list of members that both nodes have (rule P10).
///
/// Only then can the sender identify itself by its index (*place*) in that list. A reply refers to
/// the list of its request.
fn identifies_member_set(content: &Content<'_>) -> bool {
    let Content::Gossip(gossip) = content else { return false };
    gossip.is_reply || matches!(&gossip.have, Some(Digest { scope: Scope::Set { .. }, .. }))
}

// Flags of a header.
const OBSERVER: u8 = 1;
const YOUR_ADDR: u8 = 2;
const ABOUT_YOU: u8 = 4;
const PROOF: u8 = 8;
/// The sender is identified by its place in the member set, instead of by a [`SenderName`].
const PLACE: u8 = 16;

#[derive(Serialize, Deserialize)]
struct HeaderStart {
    flags: u8,
    gossip_interval_ms: u32,
    // Followed by a `SenderName` or the sender's place, depending on the flags.
}

#[derive(Serialize, Deserialize)]
struct SenderName<'a> {
    node_id: &'a str,
    incarnation: Incarnation,
}

#[derive(Serialize, Deserialize)]
struct SenderState {
    heartbeat: u64,
    age: u64,
    version: u64,
    // Followed by `your_addr: SocketAddr`, `about_you: Report` and its proof, depending on the
    // flags.
}

/// The wire form of a [`SelfReport`], without its proof.
#[derive(Serialize, Deserialize)]
struct Report {
    incarnation: Incarnation,
    heartbeat: u64,
    age: u64,
    version: u64,
}

/// Writes the header. Returns the unit of all ages that follow.
fn encode_header(header: &Header<'_>, encoder: &mut Encoder<'_>) -> AgeUnit {
    let gossip_interval_ms = interval_ms(header.gossip_interval);
    let unit = AgeUnit::new(gossip_interval_ms);
    let sender = &header.sender;
    let proof = header.about_you.as_ref().and_then(|report| report.proof.as_ref());

    let flags = flags(&[
        (OBSERVER, header.observer),
        (YOUR_ADDR, header.your_addr.is_some()),
        (ABOUT_YOU, header.about_you.is_some()),
        (PROOF, proof.is_some()),
        (PLACE, sender.place.is_some()),
    ]);
    encoder.put(&HeaderStart { flags, gossip_interval_ms });

    match &sender.place {
        Some(place) => encoder.put(place),
        None => encoder
            .put(&SenderName { node_id: &sender.node_id, incarnation: sender.incarnation.into() }),
    }
    encoder.put(&SenderState {
        heartbeat: sender.heartbeat,
        age: unit.encode(sender.age),
        version: sender.version,
    });

    if let Some(addr) = &header.your_addr {
        encoder.put(addr);
    }
    if let Some(report) = &header.about_you {
        encoder.put(&Report {
            incarnation: report.incarnation.into(),
            heartbeat: report.heartbeat,
            age: unit.encode_optional(report.age),
            version: report.version,
        });
    }
    if let Some(proof) = proof {
        log::encode_credential(&proof.credential, encoder);
        log::encode_head(&proof.head, encoder);
    }

    unit
}

/// Reads the header, and the unit of all ages that follow.
fn decode_header<'a>(
    envelope: &Envelope,
    decoder: &mut Decoder<'a>,
) -> Result<(Header<'a>, AgeUnit), DecodeError> {
    let HeaderStart { flags, gossip_interval_ms } = decoder.take()?;
    known_flags(flags, OBSERVER | YOUR_ADDR | ABOUT_YOU | PROOF | PLACE)?;
    if flags & (ABOUT_YOU | PROOF) == PROOF {
        return Err(DecodeError::Malformed("a proof without a report"));
    }

    let gossip_interval = interval(gossip_interval_ms)?;
    let unit = AgeUnit::new(gossip_interval_ms);

    let sender = decode_sender(flags, unit, decoder)?;
    let your_addr = if flags & YOUR_ADDR != 0 { Some(decoder.take::<SocketAddr>()?) } else { None };
    let about_you =
        if flags & ABOUT_YOU != 0 { Some(decode_report(flags, unit, decoder)?) } else { None };

    let header = Header {
        cluster_id_hash: envelope.cluster_id_hash,
        nonce: envelope.nonce,
        echo: envelope.echo,
        versions: envelope.versions()?,
        gossip_interval,
        sender,
        observer: flags & OBSERVER != 0,
        your_addr,
        about_you,
    };
    Ok((header, unit))
}

/// Reads the sender's identity and state. `flags` are those of the header.
fn decode_sender<'a>(
    flags: u8,
    unit: AgeUnit,
    decoder: &mut Decoder<'a>,
) -> Result<SenderEntry<'a>, DecodeError> {
    let (name, incarnation, place) = if flags & PLACE != 0 {
        ("", crate::id::Incarnation::default(), Some(decoder.take()?))
    } else {
        let name: SenderName<'a> = decoder.take()?;
        (node_id(name.node_id)?, name.incarnation.decode()?, None)
    };

    let state: SenderState = decoder.take()?;
    Ok(SenderEntry {
        node_id: Cow::Borrowed(name),
        incarnation,
        place,
        heartbeat: bounded(state.heartbeat)?,
        age: unit.decode(state.age),
        version: bounded(state.version)?,
    })
}

/// Reads the sender's report about the recipient. `flags` are those of the header.
fn decode_report<'a>(
    flags: u8,
    unit: AgeUnit,
    decoder: &mut Decoder<'a>,
) -> Result<SelfReport<'a>, DecodeError> {
    let wire: Report = decoder.take()?;
    let mut report = SelfReport {
        incarnation: wire.incarnation.decode()?,
        heartbeat: bounded(wire.heartbeat)?,
        age: unit.decode_optional(wire.age),
        version: bounded(wire.version)?,
        proof: None,
    };

    if flags & PROOF != 0 {
        let credential = log::decode_credential(decoder)?;
        let head = log::decode_head(decoder)?;
        report.proof = Some(Proof { credential, head: Cow::Owned(head) });
    }
    Ok(report)
}
