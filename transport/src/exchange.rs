//! An exchange: one request with its responses and its payload, all on one bidirectional QUIC
//! stream.
//!
//! Messages have a header with their length. Payload is raw bytes without a header, so the receiver
//! first declares its length with [`Exchange::expect_payload`]. All waits of an exchange have one
//! deadline or, in a transfer, [`TransferLimits`]. Neither counts the time during which this
//! process is suspended.
//!
//! Dropping an exchange before [`Exchange::finish`] resets the stream, so a transfer that was cut
//! off never looks complete to the peer. Every wait can be cancelled. A cancelled receive loses no
//! data.

mod outcome;
mod receive;
mod send;
mod short_circuit;
mod timer;

pub use outcome::{ExchangeOutcome, Probe, Traffic};
pub use receive::ReceiveHalf;
pub use send::SendHalf;
pub use short_circuit::{LocalReceiver, LocalSender};
pub use timer::TransferLimits;

pub(crate) use timer::WaitLimits;

pub use crate::peers::unreachable::{CertificateFault, UnreachableReason};

use crate::connection::PeerConnection;
use crate::encoded::{EncodedMessage, MessageEncoder, ReceivedMessage};
use crate::frame::FrameKind;
use crate::refusal::explain_refusal;
use bytes::Bytes;
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use futures_util::future::BoxFuture;
use receive::decode_refusal;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use timer::WaitTimer;
use tokio::time::Instant;

/// The extra time allowed for a refusal.
///
/// It applies to sending one after the request's deadline, and to receiving one after the peer has
/// stopped reading.
const REFUSAL_WAIT: Duration = Duration::from_secs(1);

/// The two directions of a QUIC stream, as quinn returns them.
pub(crate) type BiStream = (quinn::SendStream, quinn::RecvStream);

/// Why a request to a peer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer refused the request, for the contained reason.
    #[error("{}", explain_refusal(.0))]
    Refused(Refusal),
    /// There is no connection to the peer. The request was not sent.
    #[error(transparent)]
    Unreachable(#[from] UnreachableReason),
    /// The deadline passed before the response arrived. The peer may have executed the request.
    #[error("no response in time")]
    TimedOut,
    /// The stream ended early or contained malformed data. The peer may have executed the request.
    #[error("the connection broke before the response was complete")]
    Broken,
    /// The large-packet connection or the short circuit has failed, but the peer may be well.
    ///
    /// The peer may have executed the request. A retry uses the ordinary connection.
    #[error("the path is not suitable for large packets")]
    Rerouted,
}

// With `#[from]`, the refusal would also be the error's source, and be printed twice.
impl From<Refusal> for CallError {
    fn from(refusal: Refusal) -> CallError {
        CallError::Refused(refusal)
    }
}

impl CallError {
    /// True if the same request may succeed later, at the same peer or at another node of the same
    /// role.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            CallError::Refused(refusal) => refusal.is_retryable(),
            CallError::Unreachable(reason) => !reason.is_lasting(),
            CallError::TimedOut | CallError::Broken | CallError::Rerouted => true,
        }
    }

    /// True if a storage node refused the request's token, so a retry needs a new one.
    #[must_use]
    pub fn needs_new_token(&self) -> bool {
        matches!(self, CallError::Refused(Refusal::TokenExpired | Refusal::TokenInvalid))
    }
}

/// One request with its responses and payload (raw bytes), all on the same QUIC stream.
#[derive(Debug)]
pub struct Exchange {
    send: SendHalf,
    pub(crate) receive: ReceiveHalf,
}

impl Exchange {
    /// Wraps the two directions of a QUIC stream. `message_max` is the maximum size of a message,
    /// in bytes.
    pub(crate) fn new(
        connection: &PeerConnection,
        streams: BiStream,
        limits: WaitLimits,
        message_max: usize,
    ) -> Exchange {
        let (send, receive) = streams;
        let traffic = Arc::new(Traffic::default());
        let timer = || WaitTimer::new(connection.clone(), limits);

        Exchange {
            send: SendHalf::new(send, timer(), message_max, traffic.clone()),
            receive: ReceiveHalf::new(receive, timer(), message_max, traffic),
        }
    }

    /// Sets the format level of outgoing messages to the newest that the peer supports.
    pub(crate) fn for_level(mut self, level: FormatLevel) -> Exchange {
        self.send.level = level;
        self
    }

    /// Omits fields newer than `level` from outgoing messages.
    ///
    /// Use this if the peer forwards the messages to an older program.
    pub fn limit_level(&mut self, level: FormatLevel) {
        self.send.level = self.send.level.min(level);
    }

    /// Encodes a message and sends it to the peer.
    ///
    /// # Errors
    /// [`CallError::Refused`] if the peer has refused the request, or if the message is too large.
    pub async fn send_message<T: Serialize>(&mut self, message: &T) -> Result<(), CallError> {
        let outcome = self.send.send_message(message).await;
        self.or_refusal(outcome).await
    }

    /// Sends an encoded request, including its header.
    pub(crate) async fn send_request(&mut self, request: Bytes) -> Result<(), CallError> {
        // Extend the response's deadline, because the peer must first receive the whole request.
        self.receive.timer.extend_deadline_for(request.len());
        let outcome = self.send.send_encoded(request).await;
        self.or_refusal(outcome).await
    }

    /// Sends raw bytes without a header. An earlier message must have announced their length.
    ///
    /// # Errors
    /// [`CallError::Refused`] if the peer has refused the request.
    pub async fn send_payload(&mut self, payload: Bytes) -> Result<(), CallError> {
        let outcome = self.send.send_payload(payload).await;
        self.or_refusal(outcome).await
    }

    /// Receives the next message from the peer.
    ///
    /// # Errors
    /// The same as those of [`ReceiveHalf::receive_message`].
    pub fn receive_message<T: DeserializeOwned>(
        &mut self,
    ) -> impl Future<Output = Result<T, CallError>> {
        self.receive.receive_message()
    }

    /// Receives the next message, or returns `None` if the peer has finished sending.
    ///
    /// # Errors
    /// The same as those of [`ReceiveHalf::receive_message`].
    pub fn receive_message_or_end<T: DeserializeOwned>(
        &mut self,
    ) -> impl Future<Output = Result<Option<T>, CallError>> {
        self.receive.receive_message_or_end()
    }

    /// Ends the sending direction, and receives the reply.
    pub(crate) async fn into_reply(mut self) -> Result<ReceivedMessage, CallError> {
        self.finish().await?;
        self.receive.receive_encoded().await?.ok_or(CallError::Broken)
    }

    /// Declares that the next `length` bytes from the peer are payload: raw bytes without a message
    /// header.
    pub fn expect_payload(&mut self, length: u64) {
        self.receive.expect_payload(length);
    }

    /// Returns true if data beyond the last received message is already buffered.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.receive.has_more()
    }

    /// Returns how many bytes of the expected payload are still to be received.
    #[must_use]
    pub fn payload_left(&self) -> u64 {
        self.receive.payload_left()
    }

    /// Receives the next 1 to `max` bytes of the payload. Returns `None` once the whole payload was
    /// received.
    ///
    /// # Errors
    /// The same as those of [`ReceiveHalf::receive_payload`].
    pub async fn receive_payload(&mut self, max: usize) -> Result<Option<Bytes>, CallError> {
        self.receive.receive_payload(max).await
    }

    /// Sends `message` as the last message to the peer, and ends the sending direction of the
    /// stream.
    ///
    /// # Errors
    /// The same as those of [`Exchange::send_message`].
    pub fn reply<T: Serialize>(self, message: &T) -> BoxFuture<'static, Result<(), CallError>> {
        let encoded = self.encoder().encode(message);
        self.reply_encoded(encoded)
    }

    /// Returns the encoder for [`Exchange::reply_encoded`].
    #[must_use]
    pub fn encoder(&self) -> MessageEncoder {
        self.send.encoder()
    }

    /// Sends an already encoded reply or a refusal, and ends the exchange.
    pub fn reply_encoded(
        mut self,
        reply: Result<EncodedMessage, Refusal>,
    ) -> BoxFuture<'static, Result<(), CallError>> {
        Box::pin(async move {
            let outcome = match reply {
                Ok(EncodedMessage(message)) => self.send.send_encoded(message).await,
                Err(refusal) => return self.refuse(refusal).await,
            };

            self.or_refusal(outcome).await?;
            self.finish().await
        })
    }

    /// Runs `work` while sending keep-alives, so that the peer does not time out.
    ///
    /// The work continues even if the peer disconnects.
    pub async fn keep_alive_while<T>(&mut self, work: impl Future<Output = T>) -> T {
        self.send.keep_alive_while(work).await
    }

    /// Sends `message` periodically as a keep-alive, until sending fails or the peer disconnects.
    pub async fn send_until_gone(&mut self, message: &impl Serialize) {
        self.send.send_until_gone(message).await;
    }

    /// Relays the keep-alives and the reply from `source` to the peer.
    ///
    /// If `source` fails, refuses the peer's request with [`Refusal::Unavailable`].
    ///
    /// # Errors
    /// The same as those of [`Exchange::send_message`].
    pub async fn reply_from(mut self, mut source: Exchange) -> Result<(), CallError> {
        loop {
            let Ok(Some((kind, content))) = source.receive.receive_frame().await else {
                return self.refuse(Refusal::Unavailable).await;
            };

            match kind {
                FrameKind::KeepAlive | FrameKind::Progress => {
                    self.send.send_frame(kind, &[]).await?
                }
                // A `GrownMessage` is a message in a newer format version. Either kind is the
                // reply.
                FrameKind::Message | FrameKind::GrownMessage(_) => {
                    self.send.send_frame(kind, &content).await?;
                    return self.finish().await;
                }
                FrameKind::Refusal => return self.refuse(decode_refusal(&content)).await,
            }
        }
    }

    /// Refuses the peer's request. The peer receives `refusal` instead of the next message, and
    /// stops sending.
    ///
    /// # Errors
    /// The same as those of [`SendHalf::refuse`].
    pub async fn refuse(self, refusal: Refusal) -> Result<(), CallError> {
        // Keep the receiving half until the refusal is sent: dropping it asks the peer to stop
        // sending.
        let Exchange { send, receive: _receive } = self;
        send.refuse(refusal).await
    }

    /// Sends the reply or the refusal. A failure is ignored, because the peer retries or has left.
    pub async fn respond<T: Serialize>(self, outcome: Result<T, Refusal>) {
        match outcome {
            Ok(reply) => drop(self.reply(&reply).await),
            Err(refusal) => drop(self.refuse(refusal).await),
        }
    }

    /// Ends the sending direction. Everything sent so far reaches the peer, even if the exchange is
    /// dropped afterwards.
    ///
    /// # Errors
    /// [`CallError::Broken`] if an earlier send was cancelled or failed, or if a keep-alive is
    /// still unsent.
    pub async fn finish(&mut self) -> Result<(), CallError> {
        self.send.finish()
    }

    /// Sets the deadline for all further sending and receiving on this exchange.
    pub fn set_deadline(&mut self, deadline: Instant) {
        self.send.set_deadline(deadline);
        self.receive.set_deadline(deadline);
    }

    /// Replaces the fixed deadline with timeouts that expire only when data stops flowing.
    pub fn limit_transfer(&mut self, limits: TransferLimits) {
        self.send.timer.set_limits(limits.into());
        self.receive.timer.set_limits(limits.into());
    }

    /// Returns the deadline for sending and receiving. Bulk transfers have only idle timeouts.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.receive.timer.limits().deadline
    }

    /// Returns the connection that the exchange belongs to.
    #[must_use]
    pub fn connection(&self) -> &PeerConnection {
        self.receive.connection()
    }

    /// Sets this stream's priority within its connection.
    ///
    /// Data of higher priority is sent first. The default is 0.
    pub fn set_priority(&mut self, priority: i32) {
        self.send.set_priority(priority);
    }

    /// Returns a [`Probe`] that reports how this side ended the exchange.
    ///
    /// The probe still works after the exchange is dropped.
    #[must_use]
    pub fn probe(&self) -> Probe {
        self.send.probe()
    }

    /// Counts the bytes of this exchange in `total`, including the bytes that were already sent and
    /// received.
    pub fn count_into(&mut self, total: &Arc<Traffic>) {
        let (sent, received) = self.receive.traffic.bytes();
        total.sent.fetch_add(sent, Ordering::Relaxed);
        total.received.fetch_add(received, Ordering::Relaxed);

        self.send.traffic = total.clone();
        self.receive.traffic = total.clone();
    }

    /// Splits the exchange into its sending and receiving halves. Dropping a half early resets that
    /// direction.
    #[must_use]
    pub fn into_split(self) -> (SendHalf, ReceiveHalf) {
        (self.send, self.receive)
    }

    pub(crate) fn set_message_max(&mut self, message_max: usize) {
        self.send.message_max = message_max;
        self.receive.message_max = message_max;
    }

    /// Returns a send's `outcome`, or the peer's refusal if that made the send fail.
    ///
    /// A peer that refuses a request stops reading, which fails the write and sets `send.stopped`.
    /// In that case, this waits briefly for the refusal to arrive.
    async fn or_refusal(&mut self, outcome: Result<(), CallError>) -> Result<(), CallError> {
        if !std::mem::take(&mut self.send.stopped) {
            return outcome;
        }

        let scope = self.connection().scope().clone();
        match Box::pin(scope.timeout(REFUSAL_WAIT, self.receive.receive_message::<()>())).await {
            Ok(Err(CallError::Refused(refusal))) => Err(refusal.into()),
            _ => Err(CallError::Broken),
        }
    }
}

#[cfg(test)]
mod tests;
