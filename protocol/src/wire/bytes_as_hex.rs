//! Serializes byte strings as hexadecimal in text formats, and as bytes in binary ones.
//!
//! Use this module with `#[serde(with = "…")]`. By itself, serde would write lists of numbers, and
//! does not support arrays of more than 32 bytes.

use std::fmt;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) fn serialize<S: Serializer>(
    bytes: &impl AsRef<[u8]>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    Hex(bytes.as_ref()).serialize(serializer)
}

pub(crate) fn deserialize<'de, T: TryFrom<Vec<u8>>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Hex::deserialize(deserializer)?.convert()
}

/// Serializes an optional byte string in the same way.
pub(crate) mod option {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(
        bytes: &Option<impl AsRef<[u8]>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        bytes.as_ref().map(|bytes| Hex(bytes.as_ref())).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, T: TryFrom<Vec<u8>>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<T>, D::Error> {
        Option::<Hex<Vec<u8>>>::deserialize(deserializer)?.map(Hex::convert).transpose()
    }
}

/// Wraps a borrowed byte string for serialization, or an owned one for deserialization.
struct Hex<T>(T);

impl Hex<Vec<u8>> {
    /// Converts the bytes to the field's type. This only fails for an array of another length.
    fn convert<T: TryFrom<Vec<u8>>, E: Error>(self) -> Result<T, E> {
        let len = self.0.len();
        T::try_from(self.0).map_err(|_| E::invalid_length(len, &"32 bytes, or 64 in a signature"))
    }
}

impl fmt::Display for Hex<&[u8]> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl Serialize for Hex<&[u8]> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_bytes(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Hex<Vec<u8>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_str(HexVisitor)
        } else {
            deserializer.deserialize_byte_buf(HexVisitor)
        }
    }
}

struct HexVisitor;

impl Visitor<'_> for HexVisitor {
    type Value = Hex<Vec<u8>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes, in text as two hexadecimal digits each")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
        Ok(Hex(bytes.to_vec()))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(parse_byte).collect();
        bytes.map(Hex).ok_or_else(|| E::invalid_value(Unexpected::Other("other text"), &self))
    }
}

/// Parses exactly two hexadecimal digits.
fn parse_byte(digits: &[u8]) -> Option<u8> {
    let [high, low] = digits else { return None };
    let high = char::from(*high).to_digit(16)?;
    let low = char::from(*low).to_digit(16)?;
    u8::try_from(high * 16 + low).ok()
}
