//! Options for encoding, and limits for decoding.

use crate::limits::Limits;
use crate::wire::{VersionRange, WIRE_VERSION_MIN};

/// Options for encoding a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EncodeOptions {
    /// Whether to compress the body if that makes the message smaller. Default: `true`.
    pub compress: bool,
    /// The oldest version of this build, unless the recipient is known to read a later one.
    pub(crate) version: u8,
}

impl EncodeOptions {
    /// Returns options that disable compression.
    ///
    /// Use them on networks that are faster than LZ4, and in tools that compare bytes.
    pub const fn plain() -> EncodeOptions {
        EncodeOptions { compress: false, version: WIRE_VERSION_MIN }
    }

    /// Returns the default options, but for writing the given wire version.
    pub(crate) const fn in_version(version: u8) -> EncodeOptions {
        EncodeOptions { compress: true, version }
    }
}

impl Default for EncodeOptions {
    fn default() -> Self {
        EncodeOptions::in_version(WIRE_VERSION_MIN)
    }
}

/// Limits for decoding.
///
/// ```
/// use chitchat_protocol::Limits;
/// use chitchat_protocol::wire::DecodeLimits;
/// assert_eq!(DecodeLimits::default(), DecodeLimits::from(&Limits::default()));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DecodeLimits {
    /// Maximum length of a body after decompression, in bytes.
    ///
    /// It must also be at most 16 times the size of the message. Default:
    /// [`Limits::max_decompressed_len`].
    ///
    /// Senders fill messages by their uncompressed size, so this can safely be as low as the
    /// transport's maximum message size.
    pub max_decompressed_len: usize,
    /// Wire versions to accept: all that this build supports, except in tests.
    pub(crate) versions: VersionRange,
}

impl DecodeLimits {
    /// Creates limits with the given maximum size after decompression.
    pub const fn new(max_decompressed_len: usize) -> DecodeLimits {
        DecodeLimits { max_decompressed_len, versions: VersionRange::BUILD }
    }
}

impl From<&Limits> for DecodeLimits {
    fn from(limits: &Limits) -> Self {
        DecodeLimits::new(limits.max_decompressed_len)
    }
}

impl Default for DecodeLimits {
    fn default() -> Self {
        DecodeLimits::from(&Limits::default())
    }
}
