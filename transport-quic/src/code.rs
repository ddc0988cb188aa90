//! Close codes of connections and streams, as quinn types. They are part of the wire format, so
//! numbers must not change.

use chitchat_transport::connections::CloseCode;
use quinn::VarInt;

pub(crate) fn varint(code: CloseCode) -> VarInt {
    VarInt::from_u32(u32::from(code.number()))
}

pub(crate) fn from_varint(code: VarInt) -> Option<CloseCode> {
    CloseCode::from_number(code.into_inner())
}

/// The sender has abandoned this message.
pub(crate) const STREAM_CUT: VarInt = VarInt::from_u32(1);
/// The receiver has rejected this message, because it is too large, too slow, or invalid.
pub(crate) const STREAM_REJECTED: VarInt = VarInt::from_u32(2);
