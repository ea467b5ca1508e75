//! A UDP socket that joins consecutive sends to one peer.
//!
//! The QUIC library quinn passes at most ten packets to one send. At an MTU of 1,500 bytes, that is a quarter of what the
//! kernel takes at once, and both sides pay for each system call. A send of ten full packets is held back, because more
//! probably follows. It leaves with the next ones, or as soon as the other ready tasks have had a turn without adding to it.

use super::socket::SEND_BYTES_MAX;
use crate::lock::Mutex;
use crate::world::Scope;
use dfs_core::task::TaskName;
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The number of packets that quinn passes to one send if it has more.
const QUINN_PACKETS_MAX: usize = 10;

/// A UDP socket that joins consecutive sends to one peer.
#[derive(Debug)]
pub(super) struct BatchingSocket {
    shared: Arc<Shared>,
    scope: Scope,
}

#[derive(Debug)]
struct Shared {
    socket: Arc<dyn AsyncUdpSocket>,
    /// At most one batch for each peer. Each has a task that sends it at the latest.
    held: Mutex<BTreeMap<SocketAddr, Batch>>,
}

/// Packets of equal size for one peer that are not sent yet.
#[derive(Debug)]
struct Batch {
    ecn: Option<EcnCodepoint>,
    src_ip: Option<IpAddr>,
    packet_bytes: usize,
    contents: Vec<u8>,
}

impl BatchingSocket {
    pub(super) fn new(socket: Arc<dyn AsyncUdpSocket>, scope: Scope) -> BatchingSocket {
        BatchingSocket { shared: Arc::new(Shared { socket, held: Mutex::default() }), scope }
    }

    /// Returns the number of bytes that one send can have with packets of this size.
    fn capacity(&self, packet_bytes: usize) -> usize {
        SEND_BYTES_MAX.min(self.shared.socket.max_transmit_segments() * packet_bytes)
    }

    /// Returns the size of the packets if more will probably follow them, and there is room for these after `held` bytes.
    fn worth_holding(&self, transmit: &Transmit<'_>, held: usize) -> Option<usize> {
        let bytes = transmit.contents.len();
        transmit
            .segment_size
            .filter(|size| bytes == QUINN_PACKETS_MAX * size && held + 2 * bytes <= self.capacity(*size))
    }
}

impl Shared {
    /// Sends a batch. If the socket is busy, its first `kept` bytes are held again.
    fn send(&self, destination: SocketAddr, mut batch: Batch, kept: usize) -> io::Result<()> {
        let Batch { ecn, src_ip, packet_bytes, ref contents } = batch;
        let sent =
            self.socket.try_send(&Transmit { destination, ecn, contents, segment_size: Some(packet_bytes), src_ip });
        if sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            batch.contents.truncate(kept);
            self.held.lock().insert(destination, batch);
        }
        sent
    }

    /// Sends the batch for a peer once it has stopped growing.
    async fn flush(self: Arc<Self>, destination: SocketAddr) {
        let mut seen = 0;
        loop {
            let Some(bytes) = self.held.lock().get(&destination).map(|batch| batch.contents.len()) else { return };
            if bytes > std::mem::replace(&mut seen, bytes) {
                yield_to_ready_tasks().await;
                continue;
            }
            let Some(batch) = self.held.lock().remove(&destination) else { return };
            if !self.send(destination, batch, bytes).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                return;
            }
            let mut poller = self.socket.clone().create_io_poller();
            if poll_fn(|cx| poller.as_mut().poll_writable(cx)).await.is_err() {
                return;
            }
        }
    }
}

/// Lets the tasks run that are ready. `tokio::task::yield_now` would also ask the kernel for new events.
async fn yield_to_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl AsyncUdpSocket for BatchingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.shared.socket.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Transmit { destination, ecn, contents, segment_size, src_ip } = *transmit;
        let held = self.shared.held.lock().remove(&destination);
        if let Some(mut batch) = held {
            let (kept, size) = (batch.contents.len(), batch.packet_bytes);
            // Only the last packet of a send may be shorter than the others.
            let fits = segment_size.map_or(contents.len() <= size, |own| own == size)
                && (ecn, src_ip) == (batch.ecn, batch.src_ip)
                && kept + contents.len() <= self.capacity(size);
            if fits {
                batch.contents.extend_from_slice(contents);
                if self.worth_holding(transmit, kept).is_none() {
                    return self.shared.send(destination, batch, kept);
                }
                self.shared.held.lock().insert(destination, batch);
                return Ok(());
            }
            self.shared.send(destination, batch, kept)?;
        }
        let Some(packet_bytes) = self.worth_holding(transmit, 0) else {
            return self.shared.socket.try_send(transmit);
        };
        let mut batch = Batch { ecn, src_ip, packet_bytes, contents: Vec::with_capacity(SEND_BYTES_MAX) };
        batch.contents.extend_from_slice(contents);
        self.shared.held.lock().insert(destination, batch);
        self.scope.spawn_transient(TaskName::PacketFlush, self.shared.clone().flush(destination));
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.shared.socket.poll_recv(cx, buffers, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.shared.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.shared.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.shared.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.shared.socket.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use super::super::socket::tests::Recorder;
    use super::*;
    use crate::world::World;

    /// Passes sends with these bytes and packet sizes to the socket, and returns the sends that reach the kernel.
    async fn sends(transmits: &[(usize, Option<usize>)]) -> Vec<(usize, Option<usize>)> {
        let (recorder, scope) = (Arc::new(Recorder::default()), World::production("test").scope);
        let socket = BatchingSocket::new(recorder.clone(), scope.clone());
        for &(bytes, segment_size) in transmits {
            let (destination, contents) = (([127, 0, 0, 1], 2).into(), &vec![0; bytes]);
            socket.try_send(&Transmit { destination, ecn: None, contents, segment_size, src_ip: None }).unwrap();
        }
        while scope.task_count() > 0 {
            tokio::task::yield_now().await;
        }
        recorder.0.lock().clone()
    }

    #[tokio::test]
    async fn full_sends_are_joined_and_nothing_stays_behind() {
        let (size, full) = (Some(1400), (14_000, Some(1400)));
        assert_eq!(sends(&[full; 5]).await, [(56_000, size), full]);
        assert_eq!(sends(&[full, (50, None), (50, None)]).await, [(14_050, size), (50, None)]);
        assert_eq!(sends(&[full, (1500, size), full]).await, [(15_500, size), full]);
    }

    #[tokio::test]
    async fn packets_of_another_size_are_sent_apart_and_in_order() {
        for other in [(1450, None), (2400, Some(1200))] {
            assert_eq!(sends(&[(14_000, Some(1400)), other]).await, [(14_000, Some(1400)), other]);
        }
    }
}
