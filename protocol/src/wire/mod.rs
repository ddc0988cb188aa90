//! The wire format: public, versioned, and the same for every transport.
//!
//! A message is an envelope, whose layout no wire version changes, and a body, which the wire
//! version in the envelope describes. [`Packet::decode`] and [`Packet::encode`] are all that most
//! users need, and a [`Packet`] also works with serde. [`Frame`] decodes without copying strings, and
//! [`Envelope`] reads the start of a message in an unknown version. For implementations in other
//! languages, see `docs/internals/wire-format.md` in the repository.
//!
//! ```
//! use chitchat_protocol::wire::{DecodeLimits, Envelope, Frame, Kind, VersionRange};
//! use chitchat_protocol::wire::encode_unsupported;
//!
//! let response = encode_unsupported(chitchat_protocol::wire::cluster_id_hash("prod"), 7);
//! let frame = Frame::parse(&response, &DecodeLimits::default())?;
//! assert_eq!(frame.kind(), Kind::Unsupported);
//! assert_eq!(frame.peer_range(), VersionRange::BUILD);
//! assert_eq!(Envelope::parse(&response)?.echo, 7);
//! # Ok::<(), chitchat_protocol::DecodeError>(())
//! ```
//!
//! # Envelope
//!
//! 31 bytes; integers are little endian.
//!
//! | Offset | Length | Field |
//! |-------:|-------:|-------|
//! | 0  | 2 | magic, `C8 17`; not the start of any UTF-8 text |
//! | 2  | 1 | wire version of the body |
//! | 3  | 1 | [`Kind`] |
//! | 4  | 1 | flags: bit 0, the body is compressed; the others are 0 |
//! | 5  | 1 | oldest wire version that the sender reads |
//! | 6  | 1 | newest wire version that the sender reads |
//! | 7  | 8 | [`cluster_id_hash`] |
//! | 15 | 8 | nonce |
//! | 23 | 8 | echo of the peer's nonce |
//! | 31 |   | body |
//!
//! A compressed body is the length of the plain body as a varint, then one [lz4
//! block](https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md). No message expands to more
//! than 16 times its own length.
//!
//! # Versions
//!
//! Every envelope says which versions its sender reads. Peers write to it in the newest version
//! that both read, or in their oldest if they do not know its range (docs/internals/algorithm.md,
//! rules W1 to W4). The response to a message in an unknown version is [`Kind::Unsupported`]: an
//! envelope without a body, which contains the supported range and can be read in all versions.
//! [`Frame::parse`] accepts it in any version, and returns
//! [`DecodeError::UnsupportedVersion`](crate::DecodeError::UnsupportedVersion) only for other
//! kinds. So if you respond only to that error, you never respond to `Unsupported` with
//! `Unsupported`.
//!
//! Adding a field requires a new version. Bits and bytes that a version does not define are
//! rejected.
//!
//! # Body
//!
//! A body is a sequence of [postcard](https://postcard.jamesmunns.com/wire-format) values: a
//! header, and then what the kind of the message requires. `docs/internals/wire-format.md` has the
//! details, with test vectors and a second decoder.
//!
//! Messages that transfer a large state end with an *annex*. A [`Packet`] keeps it, whereas a
//! [`Message`](crate::message::Message) omits it, along with any incomplete value.
//!
//! # Limits
//!
//! Decoding never panics and does not recurse: any bytes give a message or an error. Lengths and
//! counts are checked against the remaining bytes before anything is allocated. A decoded body
//! takes at most 24 times its plain length, which is limited by [`DecodeLimits`] and to 16 times
//! the message.

#![deny(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::indexing_slicing
)]

mod annex;
mod bits;
pub(crate) mod bytes_as_hex;
mod codec;
mod compress;
mod digest;
mod envelope;
mod log;
mod message;
mod options;
mod owned;
mod packet;
pub(crate) mod size;
mod version;

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]
pub(crate) mod tests;

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

pub(crate) use annex::{Annex, Held, MAX_HELD, Piece};
pub use envelope::{Envelope, Frame, Kind, encode_unsupported};
pub(crate) use envelope::{set_version, unsupported};
pub(crate) use log::MAX_CREDENTIAL_LEN;
pub use options::{DecodeLimits, EncodeOptions};
pub(crate) use packet::Body;
pub use packet::Packet;
pub(crate) use size::single_entry_overhead;
pub use version::VersionRange;

/// Oldest wire version that this build reads.
pub const WIRE_VERSION_MIN: u8 = 2;

/// Newest wire version that this build reads.
pub const WIRE_VERSION_MAX: u8 = 2;

/// The key for cluster hashes: part of the format, not a secret.
const CLUSTER_HASH_KEY: &[u8; 16] = b"chitchat cluster";

/// Returns the hash of a cluster id, as it appears in messages.
///
/// The hash is SipHash-1-3 with a fixed key, and is the same on every platform and in every
/// release. It separates clusters that share a network by mistake, but does not protect against
/// attackers.
///
/// ```
/// use chitchat_protocol::wire::cluster_id_hash;
/// assert_ne!(cluster_id_hash("staging"), cluster_id_hash("prod"));
/// ```
pub fn cluster_id_hash(cluster_id: &str) -> u64 {
    let mut hasher = SipHasher13::new_with_key(CLUSTER_HASH_KEY);
    // Not `Hash for str`, because the standard library may change the bytes that it hashes.
    hasher.write(cluster_id.as_bytes());
    hasher.finish()
}
