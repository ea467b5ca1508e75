//! Requests and replies as bytes.
//!
//! An async function is compiled again for each type argument, and in each crate that awaits it. To
//! keep builds fast, the code that connects, waits and retries handles only encoded bytes, and
//! returns boxed futures. Only encoding and decoding are compiled for each message type.

use crate::exchange::CallError;
use crate::frame::{
    self, FRAME_HEADER_BYTES, FrameHeader, FrameKind, REQUEST_HEADER_BYTES, RequestHeader,
};
use bytes::Bytes;
use dfs_core::format::FormatLevel;
use dfs_core::format::encoding::decode_at;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::ForwardRequest;
use dfs_core::wire::{self, Request, Service};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A request of any type, ready to be sent.
#[derive(Clone, Debug)]
pub struct EncodedRequest {
    pub(crate) service: Service,
    method: u8,
    version: u8,
    /// Reserved space for the header, followed by the encoded message.
    bytes: Vec<u8>,
}

impl EncodedRequest {
    /// Encodes a request.
    #[must_use]
    pub fn new<R: Request>(request: &R) -> EncodedRequest {
        let bytes = frame::serialize::<REQUEST_HEADER_BYTES, R>(request);
        EncodedRequest { service: R::SERVICE, method: R::METHOD, version: R::VERSION, bytes }
    }

    /// Wraps this request, so that another metadata node can forward it to the leader.
    #[must_use]
    pub fn enclosed(&self) -> ForwardRequest {
        let message = self.bytes[REQUEST_HEADER_BYTES..].to_vec();
        ForwardRequest { method: self.method, version: self.version, message }
    }

    /// Fills in the header, and returns the bytes to send.
    ///
    /// The peer must respond within `deadline_ms`.
    pub(crate) fn into_frame(self, deadline_ms: u32) -> Result<Bytes, Refusal> {
        let EncodedRequest { service, method, version, bytes } = self;
        let header = |length| {
            RequestHeader { service: service as u8, method, version, deadline_ms, length }.encode()
        };
        frame::set_header(bytes, frame::message_bytes_max(service), header)
    }
}

/// A message from a peer that is not decoded yet.
#[derive(Debug)]
pub struct ReceivedMessage {
    /// The format version with which the message was encoded. `None` for the first version.
    pub(crate) level: Option<FormatLevel>,
    pub(crate) bytes: Bytes,
}

impl ReceivedMessage {
    /// Wraps a message that arrived inside another one, and was encoded at `level`.
    #[must_use]
    pub fn enclosed(level: FormatLevel, bytes: Vec<u8>) -> ReceivedMessage {
        ReceivedMessage { level: Some(level), bytes: bytes.into() }
    }

    /// Decodes the message.
    ///
    /// # Errors
    /// [`CallError::Broken`] if the bytes are not a valid `T`.
    pub fn decode<T: DeserializeOwned>(self) -> Result<T, CallError> {
        match self.level {
            None => wire::decode(&self.bytes).map_err(|_| CallError::Broken),
            Some(level) => decode_at(level, &self.bytes).map_err(|_| CallError::Broken),
        }
    }
}

/// Decodes the outcome of a call.
pub(crate) fn decode_reply<T: DeserializeOwned>(
    reply: Result<ReceivedMessage, CallError>,
) -> Result<T, CallError> {
    reply?.decode()
}

/// Encodes messages for the peer of one exchange.
#[derive(Clone, Copy, Debug)]
pub struct MessageEncoder {
    /// Fields that were added after this format level are omitted.
    pub(crate) level: FormatLevel,
    pub(crate) bytes_max: usize,
}

/// A message with its frame header.
#[derive(Debug)]
pub struct EncodedMessage(pub(crate) Bytes);

impl EncodedMessage {
    /// Returns the message without its header, and the format level at which it is encoded.
    #[must_use]
    pub fn into_content(self) -> (Vec<u8>, FormatLevel) {
        let header = self.0.first_chunk().and_then(|bytes| FrameHeader::decode(*bytes).ok());
        let level = match header.map(|header| header.kind) {
            Some(FrameKind::GrownMessage(level)) => FormatLevel(level.into()),
            _ => FormatLevel::BASE,
        };
        (self.0[FRAME_HEADER_BYTES..].to_vec(), level)
    }
}

impl MessageEncoder {
    /// Encodes a message.
    ///
    /// # Errors
    /// [`Refusal::TooLarge`].
    pub fn encode<T: Serialize>(self, message: &T) -> Result<EncodedMessage, Refusal> {
        frame::encode_message(self.level, message, self.bytes_max).map(EncodedMessage)
    }
}
