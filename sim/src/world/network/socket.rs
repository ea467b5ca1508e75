//! Sockets of the simulated network, for the QUIC library quinn.
//!
//! Sending never blocks. If a link's queue is full, the link drops the packet, as a switch does.

use super::{Packet, SOCKET_BUFFER_BYTES, SimNetwork};
use parking_lot::Mutex;
use quinn::UdpPoller;
use quinn::udp::{RecvMeta, Transmit};
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// Maximum number of packets that quinn may pass to one send call.
const SEGMENTS_MAX: usize = 10;

/// A bound address and its receive buffer.
pub(super) struct Port {
    pub(super) address: SocketAddr,
    inbox: Mutex<Inbox>,
}

#[derive(Default)]
struct Inbox {
    packets: VecDeque<Packet>,
    bytes: usize,
    reader: Option<Waker>,
}

impl Port {
    pub(super) fn new(address: SocketAddr) -> Port {
        Port { address, inbox: Mutex::default() }
    }

    /// Adds a packet to the receive buffer. Returns false if the buffer is full.
    pub(super) fn receive(&self, packet: Packet) -> bool {
        let mut inbox = self.inbox.lock();
        if inbox.bytes + packet.payload.len() > SOCKET_BUFFER_BYTES {
            return false;
        }

        inbox.bytes += packet.payload.len();
        inbox.packets.push_back(packet);
        if let Some(reader) = inbox.reader.take() {
            reader.wake();
        }
        true
    }
}

/// A bound socket. Dropping the socket frees its address.
pub(super) struct SimSocket {
    network: SimNetwork,
    port: Arc<Port>,
}

impl SimSocket {
    pub(super) fn new(network: SimNetwork, port: Arc<Port>) -> SimSocket {
        SimSocket { network, port }
    }
}

impl Drop for SimSocket {
    fn drop(&mut self) {
        self.network.unbind(&self.port);
    }
}

impl quinn::AsyncUdpSocket for SimSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.network.send(&self.port, transmit);
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut inbox = self.port.inbox.lock();

        let mut packet_count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(metas) {
            let Some(packet) = inbox.packets.pop_front() else { break };
            inbox.bytes -= packet.payload.len();
            let length = packet.payload.len().min(buffer.len());
            buffer[..length].copy_from_slice(&packet.payload[..length]);

            *meta = RecvMeta::default();
            meta.addr = packet.from;
            meta.len = length;
            meta.stride = length;
            meta.ecn = packet.ecn;
            meta.dst_ip = Some(packet.to.ip());
            packet_count += 1;
        }

        if packet_count > 0 {
            return Poll::Ready(Ok(packet_count));
        }
        inbox.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.port.address)
    }

    fn max_transmit_segments(&self) -> usize {
        SEGMENTS_MAX
    }

    fn may_fragment(&self) -> bool {
        false
    }
}

impl fmt::Debug for SimSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimSocket({})", self.port.address)
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
