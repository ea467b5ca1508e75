//! Encodes messages and stored values with postcard. The order of the fields and variants of a type
//! is its format.
//!
//! Only the functions that take a level include [added fields](crate::format::Added).

use crate::format::{FormatLevel, at_level};
use postcard::{DeserializerError, UnexpectedEnd};
use serde::Serialize;
use serde::de::DeserializeOwned;

const HAS_FORM: &str = "messages and stored values have a postcard form";

/// Why bytes are not exactly one value of the expected type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
// postcard's own messages are single words, such as "Pop".
#[error("invalid encoding: {0:?}")]
pub struct DecodeError(DeserializerError<UnexpectedEnd, !>);

/// Decodes a value from bytes.
///
/// # Errors
/// The bytes are not exactly one `T`; trailing bytes are an error too.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    postcard::from_bytes_exact(bytes).map_err(DecodeError)
}

/// Decodes a value, including the fields that were added up to format level `level`.
///
/// # Errors
/// The bytes are not exactly one `T`.
pub fn decode_at<T: DeserializeOwned>(level: FormatLevel, bytes: &[u8]) -> Result<T, DecodeError> {
    at_level(level, || decode(bytes)).0
}

/// Encodes a value, including the fields that were added up to `level`.
///
/// Returns the bytes, and the lowest level at which they can be decoded.
///
/// # Panics
/// If postcard cannot represent `T`.
#[must_use]
pub fn encode_at<T: Serialize>(level: FormatLevel, value: &T) -> (Vec<u8>, FormatLevel) {
    at_level(level, || encode(value))
}

/// Encodes a value as bytes.
///
/// # Panics
/// If postcard cannot represent `T`. It can represent every type of this crate.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_after(&[], value)
}

/// Returns `prefix` followed by the encoded value.
///
/// # Panics
/// If postcard cannot represent `T`.
#[must_use]
pub fn encode_after<T: Serialize>(prefix: &[u8], value: &T) -> Vec<u8> {
    // Reserve enough for most values: growing the vector costs more than the encoding.
    let mut bytes = Vec::with_capacity(256);
    bytes.extend_from_slice(prefix);
    postcard::serialize_with_flavor(value, bytes).expect(HAS_FORM)
}

/// Returns the number of bytes that [`encode`] returns, without allocating them.
///
/// # Panics
/// If postcard cannot represent `T`.
#[must_use]
pub fn size<T: Serialize>(value: &T) -> usize {
    postcard::serialized_size(value).expect(HAS_FORM)
}

/// For `#[serde(with)]`: encodes a `Vec<u8>` with a single copy.
///
/// Serde's default goes byte by byte. Both give the same postcard encoding.
pub mod bytes {
    use serde::de::{Error, Visitor};
    use serde::{Deserializer, Serializer};
    use std::fmt;

    /// Writes the value.
    ///
    /// # Errors
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    /// Reads the value.
    ///
    /// # Errors
    /// Those of the deserializer.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        deserializer.deserialize_bytes(BytesVisitor)
    }

    struct BytesVisitor;

    impl Visitor<'_> for BytesVisitor {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
            Ok(bytes.to_vec())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    struct Copied(#[serde(with = "bytes")] Vec<u8>);

    /// `#[serde(with = "bytes")]` gives the same encoding as a plain `Vec<u8>`.
    #[test]
    fn bytes_that_are_copied_at_once_have_the_form_of_a_vector() {
        for length in [0, 1, 128, 1000] {
            let encoded = encode(&vec![0xff_u8; length]);
            let copied = Copied(vec![0xff; length]);
            assert_eq!((encode(&copied), size(&copied)), (encoded.clone(), encoded.len()));
            assert_eq!(decode(&encoded), Ok(copied));
            assert!(decode::<Copied>(&encoded[..encoded.len() - 1]).is_err());
        }
    }
}
