//! A TCP connection whose writes fail if the client reads nothing for too long.

use super::connection::Activity;
use crate::limit::STALL;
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

/// Returns true if the client has closed or reset the connection, even if bytes that it sent before are still unread.
///
/// This asks the kernel. What the runtime knows is outdated after the process has stood still.
pub(super) fn is_closed_by_peer(stream: &TcpStream) -> bool {
    let mut asked = [PollFd::new(stream.as_fd(), PollFlags::from_bits_retain(nix::libc::POLLRDHUP))];
    loop {
        match poll(&mut asked, PollTimeout::ZERO) {
            Err(nix::Error::EINTR) => {}
            ready => return ready != Ok(0),
        }
    }
}

/// A socket with a deadline for each write. Reads have theirs where it is known that bytes are due.
pub(super) struct WatchedSocket {
    /// The requests on the connection also look at it, to see whether their client is still there.
    stream: Arc<Mutex<TcpStream>>,
    activity: Arc<Activity>,
    /// Present while a write waits.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl WatchedSocket {
    /// Wraps a socket. It reports waiting writes to `activity`.
    pub(super) fn new(stream: Arc<Mutex<TcpStream>>, activity: Arc<Activity>) -> WatchedSocket {
        WatchedSocket { stream, activity, deadline: None }
    }

    fn watch(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.activity.is_blocked.store(written.is_pending(), Ordering::Relaxed);
        if written.is_ready() {
            self.deadline = None;
            return written;
        }
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(STALL)));
        deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for WatchedSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_read(cx, buffer)
    }
}

impl AsyncWrite for WatchedSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut *self.stream.lock()).poll_write(cx, bytes);
        self.watch(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut *self.stream.lock()).poll_write_vectored(cx, slices);
        self.watch(cx, written)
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
