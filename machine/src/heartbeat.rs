//! The heartbeats that a gateway sends to its machine's service.
//!
//! Nodes and mirrors send theirs to the cluster. A gateway's go through a socket that is its
//! standard input. Unlike a request to its port, they do not wait for a free connection, so a busy
//! gateway does not look hung.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;

/// The service's end of the socket.
pub struct HeartbeatReceiver(UnixDatagram);

/// The child's end of the socket.
pub struct HeartbeatSender(UnixDatagram);

impl HeartbeatReceiver {
    /// Creates the socket. Also returns the standard input for the child.
    pub fn open() -> io::Result<(HeartbeatReceiver, Stdio)> {
        let (receiver, sender) = UnixDatagram::pair()?;
        receiver.set_nonblocking(true)?;
        sender.set_nonblocking(true)?;
        Ok((HeartbeatReceiver(receiver), OwnedFd::from(sender).into()))
    }

    /// Returns true if a heartbeat has arrived since the last call.
    pub fn take(&self) -> bool {
        let heartbeats = std::iter::from_fn(|| self.0.recv(&mut [0]).ok());
        heartbeats.count() > 0
    }
}

impl HeartbeatSender {
    /// Returns `None` unless the standard input is a Unix socket.
    pub fn from_stdin() -> Option<HeartbeatSender> {
        let socket = UnixDatagram::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
        socket.local_addr().is_ok().then_some(HeartbeatSender(socket))
    }

    /// Sends a heartbeat. It is dropped if the service has stopped reading.
    pub fn send(&self) {
        let _ = self.0.send(&[0]);
    }
}
