//! Receives the messages and payload of one request's stream.
//!
//! Data is passed on in QUIC's own buffers, without copying where possible. Bytes read beyond the
//! current message stay buffered for the next one.

use super::CallError;
use super::outcome::Traffic;
use super::timer::{WaitLimits, WaitTimer};
use crate::connection::PeerConnection;
use crate::encoded::ReceivedMessage;
use crate::frame::{FRAME_HEADER_BYTES, FrameHeader, FrameKind};
use bytes::{Buf, Bytes, BytesMut};
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// The maximum number of buffers to take from QUIC in one read.
const CHUNKS_AT_ONCE: usize = 48;
/// Payload buffers are merged if their average size is below this.
///
/// Copying is worthwhile, because the caller has a fixed cost per buffer.
const JOINED_BELOW_BYTES: usize = 4096;
/// The maximum memory to allocate for a message before its data arrives.
///
/// This keeps a peer from reserving much memory with a header that claims a long message.
const MESSAGE_BYTES_AHEAD: usize = 64 * 1024;

/// The receiving direction of an exchange, which is one request's QUIC stream.
///
/// Dropping this half early asks the peer to stop sending.
#[derive(Debug)]
pub struct ReceiveHalf {
    stream: quinn::RecvStream,
    pub(super) timer: WaitTimer,
    /// A connection whose stall timeout is also reset when this stream's peer reports progress.
    dependent: Option<PeerConnection>,
    pub(super) message_max: usize,
    /// Data that was read from the stream but not yet returned to the caller.
    buffers: VecDeque<Bytes>,
    buffered_bytes: usize,
    /// The header of a message whose content has not fully arrived.
    pending: Option<FrameHeader>,
    /// The bytes received so far of a message that spans several buffers.
    partial: BytesMut,
    /// The number of expected payload bytes that were not returned to the caller yet.
    payload_left: u64,
    /// True once the end of the stream was read.
    ended: bool,
    pub(super) traffic: Arc<Traffic>,
}

impl ReceiveHalf {
    pub(super) fn new(
        stream: quinn::RecvStream,
        timer: WaitTimer,
        message_max: usize,
        traffic: Arc<Traffic>,
    ) -> ReceiveHalf {
        ReceiveHalf {
            stream,
            timer,
            dependent: None,
            message_max,
            buffers: VecDeque::new(),
            buffered_bytes: 0,
            pending: None,
            partial: BytesMut::new(),
            payload_left: 0,
            ended: false,
            traffic,
        }
    }

    /// Receives the next message from the peer.
    ///
    /// # Errors
    /// [`CallError::Refused`] if the peer sent a refusal instead of a message;
    /// [`CallError::Broken`] if the stream ends before the message is complete, or if payload was
    /// declared but not received yet.
    pub fn receive_message<T: DeserializeOwned>(
        &mut self,
    ) -> impl Future<Output = Result<T, CallError>> {
        self.receive_encoded().map(|message| message?.ok_or(CallError::Broken)?.decode())
    }

    /// Receives the next message, or returns `None` if the peer has finished sending.
    ///
    /// # Errors
    /// The same as those of [`ReceiveHalf::receive_message`].
    pub fn receive_message_or_end<T: DeserializeOwned>(
        &mut self,
    ) -> impl Future<Output = Result<Option<T>, CallError>> {
        self.receive_encoded().map(|message| message?.map(ReceivedMessage::decode).transpose())
    }

    /// Receives the next message without decoding it, and skips keep-alives.
    ///
    /// Returns `None` at the end of the stream.
    pub(crate) fn receive_encoded(
        &mut self,
    ) -> BoxFuture<'_, Result<Option<ReceivedMessage>, CallError>> {
        Box::pin(async move {
            loop {
                let (level, bytes) = match self.receive_frame().await? {
                    None => return Ok(None),
                    Some((FrameKind::Message, bytes)) => (None, bytes),
                    // This kind of message is in a newer format, and its header states the format
                    // level.
                    Some((FrameKind::GrownMessage(level), bytes)) => {
                        (Some(FormatLevel(level.into())), bytes)
                    }
                    Some((FrameKind::Refusal, bytes)) => {
                        return Err(CallError::Refused(decode_refusal(&bytes)));
                    }
                    Some((FrameKind::KeepAlive | FrameKind::Progress, _)) => continue,
                };

                return Ok(Some(ReceivedMessage { level, bytes }));
            }
        })
    }

    /// Declares that the next `length` bytes from the peer are payload: raw bytes without a message
    /// header.
    pub fn expect_payload(&mut self, length: u64) {
        self.payload_left = length;
    }

    /// Returns true if more data arrived with the last message.
    ///
    /// This shows that the peer continued to send without waiting for a response.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.buffered_bytes > 0
    }

    /// Returns how many bytes of the expected payload are still to be received.
    #[must_use]
    pub fn payload_left(&self) -> u64 {
        self.payload_left
    }

    /// Receives the next 1 to `max` bytes of the payload. Returns `None` once the whole payload was
    /// received.
    ///
    /// # Errors
    /// [`CallError::Broken`] if the stream ends before the payload is complete.
    pub async fn receive_payload(&mut self, max: usize) -> Result<Option<Bytes>, CallError> {
        if self.payload_left == 0 || max == 0 {
            return Ok(None);
        }
        if self.buffered_bytes == 0 && !self.fill().await? {
            return Err(CallError::Broken);
        }

        let remaining_bytes = usize::try_from(self.payload_left).unwrap_or(usize::MAX);
        let payload = self.take_joined(max.min(remaining_bytes));
        self.payload_left -= payload.len() as u64;
        self.timer.connection.record_progress();
        Ok(Some(payload))
    }

    /// Sets the deadline for all further receiving on this stream.
    pub fn set_deadline(&mut self, deadline: Instant) {
        self.timer.set_limits(WaitLimits::from(deadline));
    }

    /// Returns the connection that the stream belongs to.
    #[must_use]
    pub fn connection(&self) -> &PeerConnection {
        &self.timer.connection
    }

    /// Makes the peer's progress reports on this stream also reset the stall timeout of
    /// `dependent`.
    pub fn share_progress_with(&mut self, dependent: PeerConnection) {
        self.dependent = Some(dependent);
    }

    /// Receives the next message with its kind, or returns `None` at the end of the stream.
    pub(crate) async fn receive_frame(&mut self) -> Result<Option<(FrameKind, Bytes)>, CallError> {
        // The caller must first read all raw payload that precedes the next frame.
        if self.payload_left > 0 {
            return Err(CallError::Broken);
        }

        // A cancelled call may have received the header already.
        let header = match self.pending {
            Some(header) => header,
            None => {
                let Some(bytes) = self.receive_array::<FRAME_HEADER_BYTES>().await? else {
                    return Ok(None);
                };
                let header = FrameHeader::decode(bytes).map_err(|_| CallError::Broken)?;
                if header.length as usize > self.message_max {
                    return Err(CallError::Broken);
                }

                self.timer.extend_deadline_for(header.length as usize);
                *self.pending.insert(header)
            }
        };

        let bytes = self.receive_bytes(header.length as usize).await?;
        self.pending = None;

        // A progress report from the peer resets the stall timeouts.
        if header.kind == FrameKind::Progress {
            self.timer.connection.record_progress();
            if let Some(dependent) = &self.dependent {
                dependent.record_progress();
            }
        }
        Ok(Some((header.kind, bytes)))
    }

    /// Receives exactly `N` bytes, or returns `None` if the stream ends before the first byte.
    pub(crate) async fn receive_array<const N: usize>(
        &mut self,
    ) -> Result<Option<[u8; N]>, CallError> {
        while self.buffered_bytes < N {
            if !self.fill().await? {
                return if self.buffered_bytes == 0 { Ok(None) } else { Err(CallError::Broken) };
            }
        }

        let mut bytes = [0; N];
        let mut offset = 0;
        while offset < N {
            let part = self.take_at_most(N - offset);
            bytes[offset..offset + part.len()].copy_from_slice(&part);
            offset += part.len();
        }
        Ok(Some(bytes))
    }

    /// Receives exactly `length` bytes. Copies them only if they arrive in several buffers.
    pub(crate) async fn receive_bytes(&mut self, length: usize) -> Result<Bytes, CallError> {
        if length == 0 {
            return Ok(Bytes::new());
        }

        while self.partial.len() < length {
            if self.buffered_bytes == 0 && !self.fill().await? {
                return Err(CallError::Broken);
            }

            let part = self.take_at_most(length - self.partial.len());
            if part.len() == length {
                return Ok(part);
            }

            // Collect the parts in `self.partial`, which survives a cancelled call. Cap the first
            // allocation, because `length` is only the peer's claim.
            if self.partial.is_empty() {
                self.partial.reserve(length.min(MESSAGE_BYTES_AHEAD));
            }
            self.partial.extend_from_slice(&part);
        }

        Ok(std::mem::take(&mut self.partial).freeze())
    }

    /// Reads more data from the stream into the buffers. Returns false at the end of the stream.
    async fn fill(&mut self) -> Result<bool, CallError> {
        if self.ended {
            return Ok(false);
        }

        let mut chunks = [const { Bytes::new() }; CHUNKS_AT_ONCE];
        // The outer result is that of the timeout, and the inner one that of the read.
        match self.timer.bound(self.stream.read_chunks(&mut chunks)).await {
            Err(_) => Err(CallError::TimedOut),
            Ok(Err(_)) => Err(self.timer.connection.broken()),
            Ok(Ok(None)) => {
                self.ended = true;
                Ok(false)
            }
            Ok(Ok(Some(count))) => {
                for chunk in chunks.into_iter().take(count).filter(|chunk| !chunk.is_empty()) {
                    self.traffic.received.fetch_add(chunk.len() as u64, Ordering::Relaxed);
                    self.buffered_bytes += chunk.len();
                    self.buffers.push_back(chunk);
                }
                Ok(true)
            }
        }
    }

    /// Removes up to `max` buffered bytes and returns them. Small buffers are joined.
    fn take_joined(&mut self, max: usize) -> Bytes {
        let is_fragmented = self.buffers.len() >= 2
            && self.buffered_bytes < self.buffers.len() * JOINED_BELOW_BYTES;
        if !is_fragmented {
            return self.take_at_most(max);
        }

        let length = max.min(self.buffered_bytes);
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            bytes.extend_from_slice(&self.take_at_most(length - bytes.len()));
        }
        bytes.into()
    }

    /// Removes up to `max` bytes from the front of the first buffer and returns them.
    fn take_at_most(&mut self, max: usize) -> Bytes {
        let Some(first) = self.buffers.front_mut() else { return Bytes::new() };
        let bytes = if first.remaining() <= max {
            self.buffers.pop_front().unwrap_or_default()
        } else {
            first.split_to(max)
        };

        self.buffered_bytes -= bytes.len();
        bytes
    }
}

/// Decodes a refusal. Returns [`Refusal::Internal`] if the bytes are malformed.
pub(super) fn decode_refusal(bytes: &[u8]) -> Refusal {
    Refusal::from_peer(bytes).unwrap_or(Refusal::Internal)
}

impl Drop for ReceiveHalf {
    fn drop(&mut self) {
        // The end of the stream has usually arrived but was not read yet. Reading it avoids a
        // needless request to stop sending.
        if !self.ended && self.buffered_bytes == 0 {
            let _ = self.stream.read_chunks(&mut [Bytes::new()]).now_or_never();
        }
    }
}
