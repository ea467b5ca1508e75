//! A TCP connection whose writes fail if the client reads nothing for too long.
//!
//! Progress is what the client acknowledges. A write can stay blocked for much longer, because the
//! kernel wakes the writer only once much of its queue has drained.

use super::connection::Activity;
use crate::access_log::CutReason;
use crate::limit::{BYTES_PER_PAUSE_SECOND, PAUSE_MAX, STALL_TIMEOUT};
use dfs_transport::lock::Mutex;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// How often a blocked write checks whether the client has taken bytes.
const PROGRESS_CHECK_PERIOD: Duration = Duration::from_secs(2);

/// Returns the number of written bytes that the client has not acknowledged (`SIOCOUTQ`, tcp(7)).
#[allow(unsafe_code, reason = "no library in use wraps this ioctl")]
fn unacknowledged_bytes(stream: &TcpStream) -> io::Result<u64> {
    let mut bytes: nix::libc::c_int = 0;
    // SAFETY: The descriptor is open, and this request writes one `int` through the pointer.
    let result =
        unsafe { nix::libc::ioctl(stream.as_raw_fd(), nix::libc::TIOCOUTQ, &raw mut bytes) };
    nix::Error::result(result)?;
    Ok(bytes.unsigned_abs().into())
}

/// Tracks whether a client takes the bytes that are written to it.
#[derive(Default)]
struct WriteProgress {
    written_bytes: u64,
    acknowledged_bytes: u64,
    /// The time without progress. It sums periods, so a pause of this process does not count.
    silence: Duration,
}

impl WriteProgress {
    /// Records that a write was blocked for another period. Returns true if the client has stalled.
    fn handle_blocked_period(&mut self, unacknowledged_bytes: u64) -> bool {
        let acknowledged_bytes = self.written_bytes.saturating_sub(unacknowledged_bytes);
        if acknowledged_bytes > self.acknowledged_bytes {
            self.acknowledged_bytes = acknowledged_bytes;
            self.silence = Duration::ZERO;
            return false;
        }

        // A client acknowledges nothing while it reads from its own buffer. The more it has taken,
        // the more that buffer can hold.
        let buffered_time = Duration::from_secs(acknowledged_bytes / BYTES_PER_PAUSE_SECOND);
        self.silence += PROGRESS_CHECK_PERIOD;
        self.silence >= (STALL_TIMEOUT + buffered_time).min(PAUSE_MAX)
    }
}

/// Returns true if the client closed or reset the connection, even if unread bytes remain.
///
/// This asks the kernel directly, because the runtime's view is stale after the process was paused.
pub(super) fn is_closed_by_peer(stream: &TcpStream) -> bool {
    let mut descriptors =
        [PollFd::new(stream.as_fd(), PollFlags::from_bits_retain(nix::libc::POLLRDHUP))];
    loop {
        match poll(&mut descriptors, PollTimeout::ZERO) {
            Err(nix::Error::EINTR) => {}
            // `Ok(0)` means that there was no hang-up event. An error counts as closed.
            result => return result != Ok(0),
        }
    }
}

/// A socket whose writes fail if the client stalls.
///
/// Read deadlines are set by the callers, which know when bytes are expected.
pub(super) struct WatchedSocket {
    /// Shared with [`Activity`], through which requests check that the client is still connected.
    stream: Arc<Mutex<TcpStream>>,
    activity: Arc<Activity>,
    progress: WriteProgress,
    /// The timer for the next check, while a write is blocked.
    next_check: Option<Pin<Box<Sleep>>>,
}

impl WatchedSocket {
    /// Wraps a socket. It reports waiting writes to `activity`.
    pub(super) fn new(stream: Arc<Mutex<TcpStream>>, activity: Arc<Activity>) -> WatchedSocket {
        WatchedSocket { stream, activity, progress: WriteProgress::default(), next_check: None }
    }

    /// Applies the write timeout to the result of polling a write.
    ///
    /// Returns `TimedOut` once the client has stalled, and otherwise `result`.
    fn watch(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let was_blocked = self.activity.is_blocked.swap(result.is_pending(), Ordering::Relaxed);
        if let Poll::Ready(outcome) = &result {
            match outcome {
                Ok(bytes) => self.progress.written_bytes += *bytes as u64,
                Err(_) if was_blocked => self.activity.record_cut(CutReason::ConnectionClosed),
                Err(_) => {}
            }
            self.next_check = None;
            return result;
        }

        let timer = self.next_check.get_or_insert_with(|| Box::pin(sleep(PROGRESS_CHECK_PERIOD)));
        loop {
            ready!(timer.as_mut().poll(cx));
            timer.as_mut().reset(Instant::now() + PROGRESS_CHECK_PERIOD);

            if self.progress.handle_blocked_period(unacknowledged_bytes(&self.stream.lock())?) {
                self.activity.record_cut(CutReason::ClientStalled);
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
    }
}

impl AsyncRead for WatchedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_read(cx, buffer)
    }
}

impl AsyncWrite for WatchedSocket {
    /// Writes to the socket, and fails with `TimedOut` if the client stalls.
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut *self.stream.lock()).poll_write(cx, bytes);
        self.watch(cx, result)
    }

    /// Writes several buffers, and fails with `TimedOut` if the client stalls.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut *self.stream.lock()).poll_write_vectored(cx, slices);
        self.watch(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns when a client is cut off that took `first_bytes`, and then some in each period.
    fn cut_after(first_bytes: u64, bytes_per_period: u64) -> Option<Duration> {
        let queued_bytes = 1 << 20;
        let mut progress =
            WriteProgress { written_bytes: first_bytes + queued_bytes, ..WriteProgress::default() };

        let periods = (0..1000).find(|period| {
            progress.handle_blocked_period(queued_bytes - period * bytes_per_period)
        })?;
        Some(PROGRESS_CHECK_PERIOD * periods as u32)
    }

    #[test]
    fn a_client_is_cut_off_only_after_it_had_time_to_read_its_buffer() {
        assert_eq!(cut_after(1, 1), None);
        assert_eq!(cut_after(1, 0), Some(STALL_TIMEOUT));
        assert_eq!(cut_after(5 << 20, 0), Some(Duration::from_secs(190)));
        assert_eq!(cut_after(1 << 40, 0), Some(PAUSE_MAX));
    }
}
