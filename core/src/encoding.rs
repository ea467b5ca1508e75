//! Encodes messages and stored values with postcard. The order of the fields and variants of a type is its format.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Decodes a value from bytes.
///
/// # Errors
/// The bytes are not exactly one `T`; trailing bytes are an error too.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, postcard::Error> {
    let (value, rest) = postcard::take_from_bytes(bytes)?;
    if rest.is_empty() { Ok(value) } else { Err(postcard::Error::DeserializeBadEncoding) }
}

/// Encodes a value as bytes.
///
/// # Panics
/// If postcard cannot represent `T`. It can represent every type of this crate.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // Most values fit, and growing a vector costs more than encoding them.
    postcard::to_extend(value, Vec::with_capacity(256)).expect("messages and stored values have a postcard form")
}
