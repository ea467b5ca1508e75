//! Frames: the headers in front of the messages on a stream.
//!
//! A stream begins with a request header of 16 bytes and the request's message. Every later
//! message, in either direction, has a frame header of 5 bytes. All numbers are little-endian.
//! Payload (raw bytes) has no header: both sides know its length from earlier messages.
//!
//! ```text
//! request: magic u8 | service u8 | method u8 | version u8 | deadline ms u32 | length u32 | flags u16 = 0 | zero u16
//! frame:   kind u8 | length u32
//! ```
//!
//! If a message has [added fields](dfs_core::format::Added), its `kind` is 128 plus their format
//! level. Such a message is sent only to peers that support this level.

use bytes::Bytes;
use dfs_core::format::{FormatLevel, at_level};
use dfs_core::limit::{MESSAGE_BYTES_MAX, RAFT_MESSAGE_BYTES_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::Service;
use serde::Serialize;

pub(crate) const REQUEST_HEADER_BYTES: usize = 16;
pub(crate) const FRAME_HEADER_BYTES: usize = 5;
pub(crate) const HELLO_BYTES_MAX: usize = 4096;
/// The initial capacity of an encoding buffer. Most messages fit into it.
const USUAL_BYTES_MAX: usize = 512;

/// The first byte of every request. Another header format would use another value.
const MAGIC: u8 = 0xD1;
/// For a message in a newer format, the frame's kind byte is this value plus the format level.
const GROWN: u8 = 128;

/// Returns the maximum size of a message of this service, in bytes.
pub(crate) fn message_bytes_max(service: Service) -> usize {
    match service {
        Service::Raft => RAFT_MESSAGE_BYTES_MAX,
        _ => MESSAGE_BYTES_MAX,
    }
}

/// The header in front of a request's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestHeader {
    /// The number of the requested service. This build may not know the service.
    pub(crate) service: u8,
    pub(crate) method: u8,
    pub(crate) version: u8,
    /// How long the sender waits for the response, in milliseconds.
    pub(crate) deadline_ms: u32,
    /// The length of the request's message, in bytes.
    pub(crate) length: u32,
}

impl RequestHeader {
    pub(crate) fn encode(self) -> [u8; REQUEST_HEADER_BYTES] {
        let mut bytes = [0; REQUEST_HEADER_BYTES];
        bytes[..4].copy_from_slice(&[MAGIC, self.service, self.method, self.version]);
        bytes[4..8].copy_from_slice(&self.deadline_ms.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.length.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: [u8; REQUEST_HEADER_BYTES]) -> Result<RequestHeader, Refusal> {
        // `d0..d3` is the deadline and `l0..l3` the length. The last four bytes must be zero.
        let [MAGIC, service, method, version, d0, d1, d2, d3, l0, l1, l2, l3, 0, 0, 0, 0] = bytes
        else {
            return Err(Refusal::Malformed);
        };

        let deadline_ms = u32::from_le_bytes([d0, d1, d2, d3]);
        Ok(RequestHeader {
            service,
            method,
            version,
            deadline_ms,
            length: u32::from_le_bytes([l0, l1, l2, l3]),
        })
    }
}

/// The type of a frame that follows the request: a message, a refusal or a keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameKind {
    /// The message that the protocol expects next.
    Message,
    /// A message that includes the fields added up to this format level.
    GrownMessage(u8),
    /// A refusal instead of the expected message.
    Refusal,
    /// A keep-alive without content: the sender is still working on the request.
    KeepAlive,
    /// A keep-alive that also says that the sender's transfers have made progress since the last
    /// one.
    Progress,
}

/// The header in front of every message after the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) kind: FrameKind,
    /// The length of the message, in bytes.
    pub(crate) length: u32,
}

impl FrameHeader {
    pub(crate) fn encode(self) -> [u8; FRAME_HEADER_BYTES] {
        let [l0, l1, l2, l3] = self.length.to_le_bytes();
        let kind = match self.kind {
            FrameKind::Message => 1,
            FrameKind::Refusal => 2,
            FrameKind::KeepAlive => 3,
            FrameKind::Progress => 4,
            // For a message in a newer format, the kind byte also carries the format level.
            FrameKind::GrownMessage(level) => GROWN + level,
        };

        [kind, l0, l1, l2, l3]
    }

    pub(crate) fn decode(bytes: [u8; FRAME_HEADER_BYTES]) -> Result<FrameHeader, Refusal> {
        let [kind, l0, l1, l2, l3] = bytes;
        let kind = match kind {
            1 => FrameKind::Message,
            2 => FrameKind::Refusal,
            3 => FrameKind::KeepAlive,
            4 => FrameKind::Progress,
            // A message with fields from a newer format: the byte is `GROWN` plus the format level.
            // `TRIAL` is the highest level that this build knows.
            GROWN..
                if (FormatLevel::BASE.0 + 1..=FormatLevel::TRIAL.0)
                    .contains(&(kind - GROWN).into()) =>
            {
                FrameKind::GrownMessage(kind - GROWN)
            }
            _ => return Err(Refusal::Malformed),
        };

        Ok(FrameHeader { kind, length: u32::from_le_bytes([l0, l1, l2, l3]) })
    }
}

/// Encodes a request with its header. The length in the header is set to that of the message.
///
/// # Errors
/// [`Refusal::TooLarge`] if the message has more than `max` bytes.
#[cfg(test)]
pub(crate) fn encode_request<T: Serialize>(
    header: RequestHeader,
    message: &T,
    max: usize,
) -> Result<Bytes, Refusal> {
    set_header(serialize::<REQUEST_HEADER_BYTES, T>(message), max, |length| {
        RequestHeader { length, ..header }.encode()
    })
}

/// Encodes a message with its frame header.
///
/// # Errors
/// [`Refusal::TooLarge`] if the message has more than `max` bytes.
pub(crate) fn encode_frame<T: Serialize>(
    kind: FrameKind,
    message: &T,
    max: usize,
) -> Result<Bytes, Refusal> {
    set_header(serialize::<FRAME_HEADER_BYTES, T>(message), max, |length| {
        FrameHeader { kind, length }.encode()
    })
}

/// Encodes a message with its frame header, omitting fields newer than `level`.
///
/// # Errors
/// [`Refusal::TooLarge`] if the message has more than `max` bytes.
pub(crate) fn encode_message<T: Serialize>(
    level: FormatLevel,
    message: &T,
    max: usize,
) -> Result<Bytes, Refusal> {
    let (bytes, used_level) = at_level(level, || serialize::<FRAME_HEADER_BYTES, T>(message));

    // If any fields from a newer format were encoded, the header must name that format level.
    let kind = match used_level {
        FormatLevel::BASE => FrameKind::Message,
        FormatLevel(level) => FrameKind::GrownMessage(level as u8),
    };

    set_header(bytes, max, |length| FrameHeader { kind, length }.encode())
}

/// Encodes a message into a buffer whose first `N` bytes are reserved for the header.
///
/// With one buffer, the header and the message can be sent in one packet.
pub(crate) fn serialize<const N: usize, T: Serialize>(message: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES_MAX);
    bytes.resize(N, 0);
    postcard::serialize_with_flavor(message, bytes)
        .expect("every protocol type has a postcard encoding")
}

/// Writes the header into the first `N` bytes. `header` builds it from the message's length.
///
/// # Errors
/// [`Refusal::TooLarge`] if the message has more than `max` bytes.
pub(crate) fn set_header<const N: usize>(
    mut bytes: Vec<u8>,
    max: usize,
    header: impl FnOnce(u32) -> [u8; N],
) -> Result<Bytes, Refusal> {
    let length = u32::try_from(bytes.len() - N).map_err(|_| Refusal::TooLarge)?;
    if length as usize > max {
        return Err(Refusal::TooLarge);
    }

    bytes[..N].copy_from_slice(&header(length));
    Ok(bytes.into())
}

#[cfg(test)]
mod tests;
