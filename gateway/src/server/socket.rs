//! A TCP connection whose writes fail if the client reads nothing for too long.

use super::connection::Activity;
use crate::limit::STALL_TIMEOUT;
use dfs_transport::lock::Mutex;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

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

/// A socket with a deadline for each write.
///
/// Read deadlines are set by the callers, which know when bytes are expected.
pub(super) struct WatchedSocket {
    /// Shared with [`Activity`], through which requests check that the client is still connected.
    stream: Arc<Mutex<TcpStream>>,
    activity: Arc<Activity>,
    /// The deadline of the blocked write, if there is one.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl WatchedSocket {
    /// Wraps a socket. It reports waiting writes to `activity`.
    pub(super) fn new(stream: Arc<Mutex<TcpStream>>, activity: Arc<Activity>) -> WatchedSocket {
        WatchedSocket { stream, activity, deadline: None }
    }

    /// Applies the write timeout to the result of polling a write.
    ///
    /// Returns `TimedOut` once the write has been pending for [`STALL_TIMEOUT`], and otherwise
    /// `result`.
    fn watch(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        self.activity.is_blocked.store(result.is_pending(), Ordering::Relaxed);
        if result.is_ready() {
            self.deadline = None;
            return result;
        }

        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT)));
        deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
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
    /// Writes to the socket, and fails with `TimedOut` if the write stays blocked for too long.
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut *self.stream.lock()).poll_write(cx, bytes);
        self.watch(cx, result)
    }

    /// Writes several buffers, and fails with `TimedOut` if the write stays blocked for too long.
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
