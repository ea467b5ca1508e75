//! A UDP socket that batches consecutive sends to the same peer.
//!
//! The QUIC library quinn passes at most ten packets to one send. At an MTU of 1,500 bytes, the
//! kernel accepts four times as many, and each system call costs CPU time on both sides.
//!
//! This socket therefore delays a send of ten full packets, because more probably follow. It sends
//! the batch when it is full, or when all other ready tasks have run without adding to it.

use super::socket::SEND_BYTES_MAX;
use crate::lock::Mutex;
use crate::world::Scope;
use dfs_core::types::task::TaskName;
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The maximum number of packets that quinn passes to one send.
const QUINN_PACKETS_MAX: usize = 10;

/// A UDP socket that batches consecutive sends to the same peer.
#[derive(Debug)]
pub(super) struct BatchingSocket {
    shared: Arc<Shared>,
    scope: Scope,
}

#[derive(Debug)]
struct Shared {
    socket: Arc<dyn AsyncUdpSocket>,
    /// The unsent batch of each peer. A flush task sends it unless a later send does so first.
    batches: Mutex<BTreeMap<SocketAddr, Batch>>,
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
        BatchingSocket { shared: Arc::new(Shared { socket, batches: Mutex::default() }), scope }
    }

    /// Returns the maximum size of one send, in bytes, for packets of `packet_bytes` each.
    fn capacity(&self, packet_bytes: usize) -> usize {
        SEND_BYTES_MAX.min(self.shared.socket.max_transmit_segments() * packet_bytes)
    }

    /// Returns true if the kernel accepts `batch` followed by `transmit` in one send.
    fn can_append(&self, batch: &Batch, transmit: &Transmit<'_>) -> bool {
        let has_matching_size = match transmit.segment_size {
            Some(packet_bytes) => packet_bytes == batch.packet_bytes,
            // A single packet may be shorter, because it becomes the last one of the send.
            None => transmit.contents.len() <= batch.packet_bytes,
        };
        let has_same_headers = transmit.ecn == batch.ecn && transmit.src_ip == batch.src_ip;
        let total_bytes = batch.contents.len() + transmit.contents.len();

        has_matching_size && has_same_headers && total_bytes <= self.capacity(batch.packet_bytes)
    }

    /// Returns true if `transmit` should be held back, to be batched with the next send.
    ///
    /// If it has quinn's maximum number of packets, more data probably follows. The batch, which
    /// holds `batched_bytes` so far, must also have space for this send and another of equal size.
    fn should_delay(&self, transmit: &Transmit<'_>, batched_bytes: usize) -> bool {
        let Some(packet_bytes) = transmit.segment_size else { return false };
        let send_bytes = transmit.contents.len();
        let is_full_send = send_bytes == QUINN_PACKETS_MAX * packet_bytes;

        is_full_send && batched_bytes + 2 * send_bytes <= self.capacity(packet_bytes)
    }
}

impl Shared {
    /// Sends a batch to `destination`.
    ///
    /// The first `accepted_bytes` come from earlier sends that were already reported to quinn as
    /// successful. If the socket is busy, they are queued again. quinn retries the rest itself.
    fn send(
        &self,
        destination: SocketAddr,
        mut batch: Batch,
        accepted_bytes: usize,
    ) -> io::Result<()> {
        let Batch { ecn, src_ip, packet_bytes, ref contents } = batch;
        let transmit =
            Transmit { destination, ecn, contents, segment_size: Some(packet_bytes), src_ip };
        let outcome = self.socket.try_send(&transmit);

        if would_block(&outcome) {
            batch.contents.truncate(accepted_bytes);
            self.batches.lock().insert(destination, batch);
        }
        outcome
    }

    /// Sends the batch for a peer once it has stopped growing.
    async fn flush(self: Arc<Self>, destination: SocketAddr) {
        let mut previous_bytes = 0;

        loop {
            // If the batch is missing, `try_send` has sent it meanwhile.
            let Some(bytes) =
                self.batches.lock().get(&destination).map(|batch| batch.contents.len())
            else {
                return;
            };
            let has_grown = bytes > previous_bytes;
            previous_bytes = bytes;
            if has_grown {
                yield_to_ready_tasks().await;
                continue;
            }

            let Some(batch) = self.batches.lock().remove(&destination) else { return };
            if !would_block(&self.send(destination, batch, bytes)) {
                return;
            }

            // The socket is busy. Retry when it becomes writable.
            let mut poller = self.socket.clone().create_io_poller();
            if poll_fn(|cx| poller.as_mut().poll_writable(cx)).await.is_err() {
                return;
            }
        }
    }
}

fn would_block(outcome: &io::Result<()>) -> bool {
    outcome.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

/// Yields once to the tasks that are ready to run.
///
/// Unlike `tokio::task::yield_now`, this does not poll the kernel for new events.
async fn yield_to_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if has_yielded {
            return Poll::Ready(());
        }

        has_yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl AsyncUdpSocket for BatchingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.shared.socket.clone().create_io_poller()
    }

    /// Sends the packets, or adds them to the destination's batch if more are likely to follow.
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Transmit { destination, ecn, contents, segment_size, src_ip } = *transmit;

        let pending_batch = self.shared.batches.lock().remove(&destination);
        if let Some(mut batch) = pending_batch {
            let batched_bytes = batch.contents.len();
            if self.can_append(&batch, transmit) {
                batch.contents.extend_from_slice(contents);
                if !self.should_delay(transmit, batched_bytes) {
                    return self.shared.send(destination, batch, batched_bytes);
                }

                self.shared.batches.lock().insert(destination, batch);
                return Ok(());
            }

            // Send the old batch first, to keep the packets in order.
            self.shared.send(destination, batch, batched_bytes)?;
        }

        // No batch is pending at this point. Send at once, unless more packets are likely to
        // follow.
        let batched_bytes = 0;
        let packet_bytes = match segment_size {
            Some(packet_bytes) if self.should_delay(transmit, batched_bytes) => packet_bytes,
            _ => return self.shared.socket.try_send(transmit),
        };

        // Start a new batch, and a task that sends it if no further packets arrive.
        let mut batch =
            Batch { ecn, src_ip, packet_bytes, contents: Vec::with_capacity(SEND_BYTES_MAX) };
        batch.contents.extend_from_slice(contents);
        self.shared.batches.lock().insert(destination, batch);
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

    /// Passes `transmits` to a batching socket, and returns the sends that reach the kernel.
    ///
    /// Each send is described by its total size and its packet size.
    async fn sends(transmits: &[(usize, Option<usize>)]) -> Vec<(usize, Option<usize>)> {
        let recorder = Arc::new(Recorder::default());
        let scope = World::production("test").scope;
        let socket = BatchingSocket::new(recorder.clone(), scope.clone());

        for &(bytes, segment_size) in transmits {
            let destination = ([127, 0, 0, 1], 2).into();
            let contents = &vec![0; bytes];
            socket
                .try_send(&Transmit {
                    destination,
                    ecn: None,
                    contents,
                    segment_size,
                    src_ip: None,
                })
                .unwrap();
        }

        // Wait for the flush tasks, which send the remaining batches.
        while scope.task_count() > 0 {
            tokio::task::yield_now().await;
        }
        recorder.sends.lock().clone()
    }

    /// Consecutive ten-packet sends are merged, and the last batch is flushed too.
    #[tokio::test]
    async fn full_sends_are_joined_and_nothing_stays_behind() {
        // A send is (total bytes, packet size). `None` means a single packet.
        let size = Some(1400);
        let full = (14_000, Some(1400));

        // Four full sends fit into the kernel's limit of 64 KiB.
        assert_eq!(sends(&[full; 5]).await, [(56_000, size), full]);

        // A shorter send joins the batch, and ends it.
        assert_eq!(sends(&[full, (50, None), (50, None)]).await, [(14_050, size), (50, None)]);
        assert_eq!(sends(&[full, (1500, size), full]).await, [(15_500, size), full]);
    }

    #[tokio::test]
    async fn packets_of_another_size_are_sent_apart_and_in_order() {
        // A send is (total bytes, packet size). `None` means a single packet.
        for other in [(1450, None), (2400, Some(1200))] {
            assert_eq!(sends(&[(14_000, Some(1400)), other]).await, [(14_000, Some(1400)), other]);
        }
    }
}
