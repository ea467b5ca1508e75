//! Sends the messages and payload of one request's stream.

use super::outcome::{ExchangeOutcome, Probe, Traffic};
use super::timer::{WaitLimits, WaitTimer};
use super::{CallError, REFUSAL_WAIT};
use crate::encoded::MessageEncoder;
use crate::frame::{self, FrameHeader, FrameKind};
use crate::world::Expired;
use bytes::{Buf, Bytes};
use dfs_core::format::FormatLevel;
use dfs_core::limit::STILL_WORKING_INTERVAL_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire;
use quinn::{VarInt, WriteError};
use serde::Serialize;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The QUIC error code that the peer receives if a stream is dropped before its end.
const RESET: VarInt = VarInt::from_u32(1);

/// The sending direction of an exchange, which is one request's QUIC stream.
///
/// Dropping this half before [`SendHalf::finish`] resets the stream.
#[derive(Debug)]
pub struct SendHalf {
    stream: quinn::SendStream,
    pub(super) timer: WaitTimer,
    /// The connection's progress counter when progress was last reported to the peer.
    reported_progress: u64,
    pub(super) message_max: usize,
    /// Fields that were added after this format level are omitted from messages.
    pub(super) level: FormatLevel,
    /// True during a write, and after a cancelled or failed one.
    ///
    /// The stream may then end in the middle of a message, so nothing more can be sent.
    torn: bool,
    /// The unsent part of an interrupted keep-alive. The next write sends it first.
    unsent: Bytes,
    /// True if a write failed because the peer stopped reading. A peer does that when it refuses a
    /// request.
    pub(super) stopped: bool,
    finished: bool,
    probe: Probe,
    pub(super) traffic: Arc<Traffic>,
}

impl SendHalf {
    pub(super) fn new(
        stream: quinn::SendStream,
        timer: WaitTimer,
        message_max: usize,
        traffic: Arc<Traffic>,
    ) -> SendHalf {
        SendHalf {
            stream,
            reported_progress: timer.connection.progress(),
            timer,
            message_max,
            level: FormatLevel::BASE,
            torn: false,
            unsent: Bytes::new(),
            stopped: false,
            finished: false,
            probe: Probe::default(),
            traffic,
        }
    }

    /// Encodes a message and sends it to the peer.
    ///
    /// # Errors
    /// [`CallError::Refused`] if the message is too large. [`CallError::Broken`] if the stream
    /// failed or the peer refused the request. The receiving half then returns the peer's refusal.
    pub async fn send_message<T: Serialize>(&mut self, message: &T) -> Result<(), CallError> {
        self.send_encoded(self.encoder().encode(message)?.0).await
    }

    pub(super) fn encoder(&self) -> MessageEncoder {
        MessageEncoder { level: self.level, bytes_max: self.message_max }
    }

    /// Sends a request or a message with its header.
    pub(crate) async fn send_encoded(&mut self, message: Bytes) -> Result<(), CallError> {
        self.timer.extend_deadline_for(message.len());
        self.send_payload(message).await
    }

    /// Sends raw bytes without a header. An earlier message must have announced their length.
    ///
    /// # Errors
    /// [`CallError::Broken`] if the stream failed or the peer refused the request. The receiving
    /// half then returns the peer's refusal.
    pub async fn send_payload(&mut self, payload: Bytes) -> Result<(), CallError> {
        if self.torn {
            return Err(CallError::Broken);
        }

        // Set `torn` until the write completes. If it fails or is cancelled halfway, the flag stays
        // set and blocks all further writes.
        self.torn = true;

        // Finish any partly sent keep-alive first.
        self.send_unsent().await?;

        // quinn advances `rest` past the bytes that it accepts, and counts only fully written
        // chunks.
        let length = payload.len() as u64;
        let mut rest = [payload];
        loop {
            let outcome = self.timer.bound(self.stream.write_chunks(&mut rest)).await;
            let is_complete = self.check(outcome)?.chunks > 0;

            // Only a write that had to wait counts as progress: an empty send buffer accepts bytes
            // even if the peer hangs.
            if self.timer.has_waited {
                self.timer.connection.record_progress();
            }
            if is_complete || length == 0 {
                break;
            }
        }

        self.torn = false;
        self.traffic.sent.fetch_add(length, Ordering::Relaxed);
        Ok(())
    }

    /// Writes `unsent`, the queued bytes of a keep-alive. This method is cancel safe.
    async fn send_unsent(&mut self) -> Result<(), CallError> {
        while !self.unsent.is_empty() {
            let outcome = self.timer.bound(self.stream.write(&self.unsent)).await;
            let length = self.check(outcome)?;
            self.unsent.advance(length);
            self.traffic.sent.fetch_add(length as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Converts a write's error to a [`CallError`], and records whether the peer stopped reading.
    fn check<T>(
        &mut self,
        outcome: Result<Result<T, WriteError>, Expired>,
    ) -> Result<T, CallError> {
        match outcome {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => {
                self.stopped = matches!(error, WriteError::Stopped(_));
                self.probe.set_abandoned();
                Err(self.timer.connection.broken())
            }
            Err(Expired) => Err(CallError::TimedOut),
        }
    }

    /// Sends a frame whose content is already encoded.
    pub(super) async fn send_frame(
        &mut self,
        kind: FrameKind,
        content: &[u8],
    ) -> Result<(), CallError> {
        self.send_payload(frame_of(kind, content)?).await
    }

    /// Repeats `message` as a keep-alive until sending fails, as when the peer disconnects.
    ///
    /// The interval is [`STILL_WORKING_INTERVAL_MS`]. Unlike other sends, this one leaves the
    /// stream usable if it is cancelled.
    pub async fn send_until_gone(&mut self, message: &impl Serialize) {
        let _ = self.repeat(FrameKind::Message, &wire::encode(message)).await;
    }

    /// Runs `work` while repeating `message` as a keep-alive.
    ///
    /// The interval is [`STILL_WORKING_INTERVAL_MS`]. The work continues if the peer disconnects.
    pub async fn send_while<T>(
        &mut self,
        message: &impl Serialize,
        work: impl Future<Output = T>,
    ) -> T {
        self.repeat_while(FrameKind::Message, wire::encode(message), work).await
    }

    /// Runs `work` while sending empty keep-alive frames, which the peer's caller never sees.
    ///
    /// The keep-alives extend the peer's wait if it sent the request with
    /// [`Peers::open_patiently`](crate::peers::Peers::open_patiently).
    pub async fn keep_alive_while<T>(&mut self, work: impl Future<Output = T>) -> T {
        self.repeat_while(FrameKind::KeepAlive, Vec::new(), work).await
    }

    /// Runs `work` while repeating a frame. The work continues if sending fails.
    async fn repeat_while<T>(
        &mut self,
        kind: FrameKind,
        content: Vec<u8>,
        work: impl Future<Output = T>,
    ) -> T {
        // `repeat` can only end with an error, which does not match `Ok` and so disables its
        // branch.
        tokio::select! {
            biased;
            output = work => output,
            Ok(never) = self.repeat(kind, &content) => never,
        }
    }

    /// Sends a frame every [`STILL_WORKING_INTERVAL_MS`] until sending fails.
    async fn repeat(&mut self, kind: FrameKind, content: &[u8]) -> Result<!, CallError> {
        let interval = Duration::from_millis(STILL_WORKING_INTERVAL_MS);

        // `torn` means that an earlier write was cut off, which left the stream unusable.
        while !self.torn {
            // Send the frames that the previous iteration queued. Queuing them in `unsent` lets a
            // later write complete them if this future is cancelled.
            self.send_unsent().await?;

            let stopwatch = self.timer.connection.scope().stopwatch();
            sleep(interval).await;

            // Add a progress report if a transfer has advanced. Do so too if this process was
            // starved of CPU, so that the peer does not mistake it for a hung one.
            let progress = self.timer.connection.progress();
            let has_advanced =
                progress != self.reported_progress || stopwatch.suspended_time() >= interval / 2;
            self.reported_progress = progress;

            let report =
                if has_advanced { frame_of(FrameKind::Progress, &[])? } else { Bytes::new() };
            self.unsent = [report, frame_of(kind, content)?].concat().into();
        }

        Err(CallError::Broken)
    }

    /// Sends a refusal instead of the next message, and ends the sending direction of the stream.
    ///
    /// # Errors
    /// [`CallError`] if the refusal could not be sent. The peer then sees a broken stream.
    pub async fn refuse(mut self, refusal: Refusal) -> Result<(), CallError> {
        self.probe.set_refused(&refusal);

        // Allow extra time for sending, because an expired deadline may be the reason for the
        // refusal.
        let limits = self.timer.limits();
        let deadline = limits.deadline.map(|deadline| deadline.max(Instant::now() + REFUSAL_WAIT));
        self.timer.set_limits(WaitLimits { deadline, ..limits });

        self.send_payload(frame::encode_frame(
            FrameKind::Refusal,
            &refusal.for_peer(),
            self.message_max,
        )?)
        .await?;
        self.finish()
    }

    /// Ends the sending direction. Everything sent so far reaches the peer, even if this half is
    /// dropped afterwards.
    ///
    /// # Errors
    /// [`CallError::Broken`] if an earlier send was cancelled or failed, or if a keep-alive is
    /// still unsent.
    pub fn finish(&mut self) -> Result<(), CallError> {
        if self.torn || !self.unsent.is_empty() {
            return Err(CallError::Broken);
        }

        self.stream.finish().map_err(|_| CallError::Broken)?;
        self.finished = true;
        self.probe.set(ExchangeOutcome::Done);
        Ok(())
    }

    /// Waits until the peer has received everything. Call this after [`SendHalf::finish`].
    ///
    /// If the peer stops reading first, resets the stream, because QUIC would otherwise still send
    /// the rest.
    pub async fn discard_if_unwanted(mut self) {
        // `stopped` yields `Some(code)` if the peer stopped reading, and `None` if it received all
        // data.
        if let Ok(Ok(Some(_))) = self.timer.bound(self.stream.stopped()).await {
            let _ = self.stream.reset(RESET);
        }
    }

    /// Returns a [`Probe`], which reports how sending ended. The probe also works after this half
    /// was dropped.
    #[must_use]
    pub fn probe(&self) -> Probe {
        self.probe.clone()
    }

    /// Returns the deadline for sending. Each large message extends it.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.timer.limits().deadline
    }

    /// Sets the deadline for all further sending on this stream.
    pub fn set_deadline(&mut self, deadline: Instant) {
        self.timer.set_limits(WaitLimits::from(deadline));
    }

    pub(super) fn set_priority(&mut self, priority: i32) {
        // Ignore the error: it means that the stream is closed, and its priority no longer matters.
        let _ = self.stream.set_priority(priority);
    }
}

/// Prefixes `content` with a frame header.
fn frame_of(kind: FrameKind, content: &[u8]) -> Result<Bytes, Refusal> {
    let length = u32::try_from(content.len()).map_err(|_| Refusal::TooLarge)?;
    Ok([&FrameHeader { kind, length }.encode(), content].concat().into())
}

impl Drop for SendHalf {
    fn drop(&mut self) {
        if !self.finished {
            // Without a reset, quinn would end the stream as if all data had been sent.
            let _ = self.stream.reset(RESET);
        }
    }
}
