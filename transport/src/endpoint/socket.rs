//! The UDP socket that the QUIC library quinn uses.
//!
//! It cuts and reassembles large packets, splits sends that are too large for the kernel, and
//! counts the bytes.
//!
//! The socket must know whether a connection sends [pieces](super::pieces), but quinn passes it
//! only the peer's address. So the socket presents all addresses as IPv6, and stores the datagram
//! size for pieces in the flow label. The label never reaches the network.
//!
//! quinn puts up to ten packets into one send. With packets above 6553 bytes, that exceeds the
//! kernel's limit of 64 KiB. quinn would ignore the error, lose the packets and send only small
//! packets for a minute.

use super::EndpointSettings;
use super::pieces::{DatagramSize, Joiner, join_in_place};
use crate::exchange::Traffic;
use crate::lock::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, SocketAddrV6};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

/// The maximum number of bytes that the kernel accepts in one send: 64 KiB − 1, minus the headers
/// of IPv4 and UDP.
pub(super) const SEND_BYTES_MAX: usize = 65_507;
/// The maximum number of interrupted sends to remember.
///
/// A forgotten send restarts from its beginning, which only duplicates datagrams.
const INTERRUPTED_MAX: usize = 64;

/// Returns the IPv6 address under which quinn knows `peer`.
///
/// If the connection cuts its packets into pieces, `pieces` is their datagram size. It is stored in
/// the IPv6 flow label, because the address is all that quinn tells the socket about a connection.
pub(crate) fn quic_address(peer: SocketAddr, pieces: Option<DatagramSize>) -> SocketAddr {
    let flow_label = pieces.map_or(0, |size| size.bytes().into());
    match peer {
        SocketAddr::V4(peer) => {
            SocketAddrV6::new(peer.ip().to_ipv6_mapped(), peer.port(), flow_label, 0)
        }
        SocketAddr::V6(peer) => {
            SocketAddrV6::new(*peer.ip(), peer.port(), flow_label, peer.scope_id())
        }
    }
    .into()
}

/// Returns the size of the datagrams into which a connection cuts its large packets.
///
/// [`quic_address`] stores it in the IPv6 flow label. Returns `None` for an ordinary connection.
pub(crate) fn piece_datagram_size(address: SocketAddr) -> Option<DatagramSize> {
    let SocketAddr::V6(address) = address else { return None };
    DatagramSize::new(address.flowinfo().try_into().ok()?)
}

/// The socket of an endpoint.
#[derive(Debug)]
pub(crate) struct PacketSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    /// The address of `socket`.
    pub(crate) address: SocketAddr,
    packet_bytes_max: u16,
    /// The bytes of all datagrams.
    pub(super) traffic: Traffic,
    /// The bytes of the packets that were sent or received in pieces.
    pub(super) large_traffic: Traffic,
    /// Reassembles large packets. Absent if they are disabled.
    joiner: Option<Mutex<Joiner>>,
    sending: Mutex<SendState>,
}

#[derive(Debug, Default)]
struct SendState {
    /// A reusable buffer that collects the pieces for one system call.
    buffer: Vec<u8>,
    /// The partly completed sends, newest first.
    interrupted: VecDeque<InterruptedSend>,
}

/// A send that stopped halfway because the socket was full. quinn will retry it as a whole.
#[derive(Debug)]
struct InterruptedSend {
    /// The last packet's authentication tag, which identifies the retry.
    tag: [u8; 16],
    datagrams_sent: usize,
}

impl PacketSocket {
    pub(super) fn new(
        socket: Arc<dyn AsyncUdpSocket>,
        settings: &EndpointSettings,
    ) -> io::Result<PacketSocket> {
        Ok(PacketSocket {
            address: socket.local_addr()?,
            socket,
            packet_bytes_max: settings.max_udp_payload,
            traffic: Traffic::default(),
            large_traffic: Traffic::default(),
            joiner: if settings.uses_large_packets() { Some(Mutex::default()) } else { None },
            sending: Mutex::default(),
        })
    }

    /// Converts an address from quinn's form, which is always IPv6, to the peer's real address.
    ///
    /// This also clears the flow label, which [`quic_address`] uses for local data.
    pub(crate) fn peer_address(&self, address: SocketAddr) -> SocketAddr {
        match self.address {
            SocketAddr::V4(_) => SocketAddr::new(address.ip().to_canonical(), address.port()),
            SocketAddr::V6(_) => quic_address(address, None),
        }
    }

    /// Sends `contents` as datagrams of `datagram_bytes` each, in one system call.
    fn send(
        &self,
        transmit: &Transmit<'_>,
        contents: &[u8],
        datagram_bytes: usize,
    ) -> io::Result<()> {
        let destination = self.peer_address(transmit.destination);
        let segment_size =
            if contents.len() > datagram_bytes { Some(datagram_bytes) } else { None };

        self.socket.try_send(&Transmit { destination, contents, segment_size, ..*transmit })?;
        self.traffic.sent.fetch_add(contents.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Sends each packet as one datagram.
    ///
    /// Resumes after the first `datagrams_sent` datagrams, and advances that counter.
    fn send_whole(
        &self,
        transmit: &Transmit<'_>,
        packet_bytes: usize,
        datagrams_sent: &mut usize,
    ) -> io::Result<()> {
        let packets_per_call = (SEND_BYTES_MAX / packet_bytes).max(1);
        let rest = transmit.contents.get(*datagrams_sent * packet_bytes..).unwrap_or_default();

        for contents in rest.chunks(packets_per_call * packet_bytes) {
            self.send(transmit, contents, packet_bytes)?;
            *datagrams_sent += packets_per_call;
        }
        Ok(())
    }

    /// Cuts each packet into pieces, and sends each piece as one datagram.
    ///
    /// Resumes after the first `datagrams_sent` datagrams, and advances that counter.
    fn send_pieces(
        &self,
        transmit: &Transmit<'_>,
        packet_bytes: usize,
        size: DatagramSize,
        buffer: &mut Vec<u8>,
        datagrams_sent: &mut usize,
    ) -> io::Result<()> {
        let datagram_bytes = usize::from(size.bytes());
        let pieces_max = (SEND_BYTES_MAX / datagram_bytes).min(self.socket.max_transmit_segments());

        // Send whole packets in each call if one fits, so that the peer can join them in place.
        let pieces_per_packet = size.pieces(packet_bytes as u16).min(pieces_max);
        let pieces_per_call = pieces_max - pieces_max % pieces_per_packet;

        let mut pieces = transmit
            .contents
            .chunks(packet_bytes)
            .flat_map(|packet| size.cut(packet))
            .skip(*datagrams_sent);

        loop {
            buffer.clear();
            for (header, content) in pieces.by_ref().take(pieces_per_call) {
                buffer.extend_from_slice(&header);
                buffer.extend_from_slice(content);
                // End the batch after a short piece: the kernel allows only the last datagram to be
                // shorter.
                if header.len() + content.len() < datagram_bytes {
                    break;
                }
            }

            // An empty buffer means that all pieces were sent.
            if buffer.is_empty() {
                self.large_traffic
                    .sent
                    .fetch_add(transmit.contents.len() as u64, Ordering::Relaxed);
                return Ok(());
            }

            self.send(transmit, buffer, datagram_bytes)?;
            *datagrams_sent += buffer.len().div_ceil(datagram_bytes);
        }
    }
}

impl AsyncUdpSocket for PacketSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    /// Sends quinn's packets, either whole or cut into pieces. This can take several system calls.
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let SendState { buffer, interrupted } = &mut *self.sending.lock();

        // If quinn is retrying an interrupted send, resume where that stopped. The last packet's
        // authentication tag identifies the send.
        let tag = transmit.contents.last_chunk().copied().unwrap_or_default();
        let index = interrupted.iter().position(|send| send.tag == tag);
        let earlier_attempt = index.and_then(|index| interrupted.remove(index));
        let mut datagrams_sent = earlier_attempt.map_or(0, |send| send.datagrams_sent);

        let packet_bytes = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        let outcome = match piece_datagram_size(transmit.destination) {
            Some(size) => {
                self.send_pieces(transmit, packet_bytes, size, buffer, &mut datagrams_sent)
            }
            None => self.send_whole(transmit, packet_bytes, &mut datagrams_sent),
        };

        // Remember how far a partly completed send got, so that the retry can resume there.
        if outcome.is_err() && datagrams_sent > 0 {
            interrupted.truncate(INTERRUPTED_MAX - 1);
            interrupted.push_front(InterruptedSend { tag, datagrams_sent });
        }
        outcome
    }

    /// Receives datagrams, and reassembles the large packets that arrive in several pieces.
    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        arrivals: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut joiner = self.joiner.as_ref().map(Mutex::lock);

        // Read from the kernel only after all reassembled packets were delivered.
        let mut count = 0;
        if joiner.as_ref().is_none_or(|joiner| joiner.complete.is_empty()) {
            count = ready!(self.socket.poll_recv(cx, buffers, arrivals))?;
        }

        for (buffer, arrival) in buffers.iter_mut().zip(&mut arrivals[..count]) {
            self.traffic.received.fetch_add(arrival.len as u64, Ordering::Relaxed);
            let datagrams = &mut buffer[..arrival.len];

            if let Some(joiner) = &mut joiner {
                // Packets that are joined in place must not overtake those in `joiner`.
                if joiner.complete.is_empty()
                    && let Some((size, packets)) = join_in_place(datagrams, arrival)
                {
                    *arrival = RecvMeta { addr: quic_address(packets.addr, Some(size)), ..packets };
                    self.large_traffic.received.fetch_add(packets.len as u64, Ordering::Relaxed);
                    continue;
                }

                // Move the pieces into `joiner`. Ordinary datagrams stay in their buffer.
                arrival.len = joiner.take_pieces(datagrams, arrival);
            }
            arrival.addr = quic_address(arrival.addr, None);
        }

        let Some(joiner) = &mut joiner else { return Poll::Ready(Ok(count)) };

        // Deliver reassembled packets in the buffers that are unused or held only pieces. quinn
        // skips buffers that stay empty.
        for (index, (buffer, arrival)) in buffers.iter_mut().zip(arrivals).enumerate() {
            let is_occupied = index < count && arrival.len > 0;
            if is_occupied {
                continue;
            }
            let Some(packet) = joiner.complete.pop_front() else { break };

            let len = packet.bytes.len();
            let addr = quic_address(packet.arrival.addr, Some(packet.datagrams()));
            buffer[..len].copy_from_slice(&packet.bytes);
            *arrival = RecvMeta { addr, len, stride: len, ..packet.arrival };
            count = count.max(index + 1);
            self.large_traffic.received.fetch_add(len as u64, Ordering::Relaxed);
        }

        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(quic_address(self.address, None))
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        // Cap the receive buffers at the 64 KiB that the kernel can coalesce. quinn sizes each for
        // this many maximum-size packets.
        self.socket
            .max_receive_segments()
            .min(usize::from(u16::MAX.div_ceil(self.packet_bytes_max)))
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use std::sync::atomic::AtomicUsize;

    /// A socket that only records the size of each send.
    #[derive(Debug, Default)]
    pub(crate) struct Recorder {
        /// The total size and the datagram size of each send.
        pub(crate) sends: Mutex<Vec<(usize, Option<usize>)>>,
        /// The number of sends after which the socket is full. Zero means no limit.
        capacity: AtomicUsize,
    }

    impl AsyncUdpSocket for Recorder {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            unreachable!("the tests do not wait")
        }

        fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
            let mut sends = self.sends.lock();
            // Simulate a full socket after `capacity` sends. A capacity of zero means no limit.
            if !sends.is_empty() && sends.len() == self.capacity.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::WouldBlock.into());
            }

            sends.push((transmit.contents.len(), transmit.segment_size));
            Ok(())
        }

        fn poll_recv(
            &self,
            _: &mut Context<'_>,
            _: &mut [IoSliceMut<'_>],
            _: &mut [RecvMeta],
        ) -> Poll<io::Result<usize>> {
            Poll::Pending
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok((Ipv4Addr::LOCALHOST, 1).into())
        }

        fn max_transmit_segments(&self) -> usize {
            64
        }
    }

    /// Sends `bytes` in packets of `segment_size`, cut into datagrams of size `pieces` if that is
    /// set.
    ///
    /// Returns the (total bytes, datagram size) of each system call. Also checks that these stay
    /// the same if a full socket interrupts the send after any call.
    fn sends(
        bytes: usize,
        segment_size: Option<usize>,
        pieces: Option<u16>,
    ) -> Vec<(usize, Option<usize>)> {
        let destination =
            quic_address((Ipv4Addr::LOCALHOST, 2).into(), pieces.and_then(DatagramSize::new));
        let transmit = Transmit {
            destination,
            ecn: None,
            contents: &vec![0; bytes],
            segment_size,
            src_ip: None,
        };

        // Performs the send on a socket that is full after `calls` system calls (0 means never),
        // and retries it without a limit if it was interrupted.
        let interrupted_after = |calls| {
            let recorder =
                Arc::new(Recorder { sends: Mutex::default(), capacity: AtomicUsize::new(calls) });
            let socket = PacketSocket::new(recorder.clone(), &EndpointSettings::default()).unwrap();
            if socket.try_send(&transmit).is_err() {
                recorder.capacity.store(0, Ordering::Relaxed);
                socket.try_send(&transmit).unwrap();
            }

            let sends = recorder.sends.lock().clone();
            assert_eq!(
                socket.traffic.bytes(),
                (sends.iter().map(|(bytes, _)| *bytes as u64).sum(), 0)
            );
            sends
        };

        let sends = interrupted_after(0);
        for calls in 1..sends.len() {
            assert_eq!(interrupted_after(calls), sends);
        }
        sends
    }

    #[test]
    fn an_oversized_send_is_split_between_packets() {
        // `sends(total bytes, packet size, None)` sends each packet as one datagram, and returns
        // the (total bytes, packet size) of each system call. One call carries less than 64 KiB.
        assert_eq!(
            sends(10 * 9000, Some(9000), None),
            [(63_000, Some(9000)), (27_000, Some(9000))]
        );
        assert_eq!(
            sends(5 * 16_000 + 7, Some(16_000), None),
            [(64_000, Some(16_000)), (16_007, Some(16_000))]
        );
    }

    #[test]
    fn a_send_that_fits_is_left_alone() {
        // `sends(total bytes, packet size, None)` sends each packet as one datagram, and returns
        // the (total bytes, packet size) of each system call. One call carries almost 64 KiB.
        assert_eq!(sends(10 * 6500, Some(6500), None), [(65_000, Some(6500))]);
        assert_eq!(sends(1200, None, None), [(1200, None)]);
    }

    /// The pieces of large packets are batched into system calls, and a short piece ends a call.
    ///
    /// `sends` takes the total bytes, the packet size and the datagram size. It returns the (total
    /// bytes, datagram size) of each call.
    #[test]
    fn pieces_leave_in_few_calls_of_which_only_the_last_datagram_is_short() {
        // One call could hold 44 datagrams, each with a 10-byte header and 1,462 bytes of a packet.
        // It takes only whole packets.
        let size = Some(1472);
        let full = (40 * 1472, Some(1472));

        // Nine packets of ten pieces each, and one of 30 bytes.
        assert_eq!(
            sends(9 * 14_620 + 30, Some(14_620), Some(1472)),
            [full, full, (10 * 1472 + 40, size)]
        );

        // Each of these packets ends in a short piece, so each needs its own call.
        assert_eq!(sends(2 * 2000, Some(2000), Some(1472)), [(2020, size); 2]);
        assert_eq!(sends(30, None, Some(1472)), [(40, None)]);
    }

    /// A socket that delivers each send to itself as one buffer, as the kernel does on one host.
    #[derive(Debug, Default)]
    struct Loopback(Mutex<VecDeque<(Vec<u8>, RecvMeta)>>);

    impl AsyncUdpSocket for Loopback {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            unreachable!("the tests do not wait")
        }

        fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
            let len = transmit.contents.len();
            let stride = transmit.segment_size.unwrap_or(len);
            let arrival =
                RecvMeta { addr: transmit.destination, len, stride, ..RecvMeta::default() };
            self.0.lock().push_back((transmit.contents.to_vec(), arrival));
            Ok(())
        }

        fn poll_recv(
            &self,
            _: &mut Context<'_>,
            buffers: &mut [IoSliceMut<'_>],
            arrivals: &mut [RecvMeta],
        ) -> Poll<io::Result<usize>> {
            let mut queue = self.0.lock();
            let count = queue.len().min(buffers.len());
            for (index, (bytes, arrival)) in queue.drain(..count).enumerate() {
                buffers[index][..bytes.len()].copy_from_slice(&bytes);
                arrivals[index] = arrival;
            }
            if count == 0 { Poll::Pending } else { Poll::Ready(Ok(count)) }
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok((Ipv4Addr::LOCALHOST, 1).into())
        }

        fn max_transmit_segments(&self) -> usize {
            64
        }
    }

    /// Sends ten large packets through a [`Loopback`], whose queue `disturb` may change.
    ///
    /// Checks that they arrive in order, and returns the number of packets in each buffer.
    fn packets_per_buffer(disturb: impl FnOnce(&mut VecDeque<(Vec<u8>, RecvMeta)>)) -> Vec<usize> {
        let network = Arc::new(Loopback::default());
        let socket = PacketSocket::new(network.clone(), &EndpointSettings::default()).unwrap();
        let destination = quic_address((Ipv4Addr::LOCALHOST, 2).into(), DatagramSize::new(1472));
        let contents: &Vec<u8> = &(0..9 * 14_620 + 30).map(|index| (index % 251) as u8).collect();
        let segment_size = Some(14_620);
        let transmit = Transmit { destination, ecn: None, contents, segment_size, src_ip: None };
        socket.try_send(&transmit).unwrap();
        disturb(&mut network.0.lock());

        let mut memory = vec![0; 4 * 80_000];
        let mut buffers: Vec<_> = memory.chunks_mut(80_000).map(IoSliceMut::new).collect();
        let mut arrivals = [RecvMeta::default(); 4];
        let mut context = Context::from_waker(std::task::Waker::noop());

        let mut packets = Vec::new();
        let mut counts = Vec::new();
        while let Poll::Ready(count) = socket.poll_recv(&mut context, &mut buffers, &mut arrivals) {
            for (buffer, arrival) in buffers.iter().zip(&arrivals[..count.unwrap()]) {
                assert_eq!(arrival.addr, destination);
                packets.extend(buffer[..arrival.len].chunks(arrival.stride).map(<[u8]>::to_vec));
                counts.push(arrival.len.div_ceil(arrival.stride));
            }
        }

        assert!(packets.iter().eq(contents.chunks(14_620)));
        assert_eq!(socket.large_traffic.bytes(), (contents.len() as u64, contents.len() as u64));
        counts
    }

    /// A packet that was copied through the joiner would arrive in a buffer of its own.
    #[test]
    fn the_packets_of_a_send_are_joined_without_leaving_their_buffer() {
        assert_eq!(packets_per_buffer(|_| {}), [4, 4, 2]);
    }

    #[test]
    fn packets_stay_in_order_if_the_kernel_divides_a_send() {
        let counts = packets_per_buffer(|queue| {
            let (mut head, arrival) = queue.pop_front().unwrap();
            let tail = head.split_off(15 * 1472);
            for part in [tail, head] {
                let arrival = RecvMeta { len: part.len(), ..arrival };
                queue.push_front((part, arrival));
            }
        });
        assert_eq!(counts, [1; 10]);
    }
}
