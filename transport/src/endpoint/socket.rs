//! A UDP socket that splits sends that are too large for the kernel, and counts the bytes sent and received.
//!
//! The QUIC library quinn puts up to ten packets into one send. With packets above 6553 bytes, that exceeds the
//! kernel's limit of 64 KiB. quinn would ignore the error, lose the packets and send only small packets for a minute.

use crate::exchange::Traffic;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

/// The maximum number of bytes that the kernel accepts in one send: 64 KiB − 1, minus the headers of IPv4 and UDP.
pub(super) const SEND_BYTES_MAX: usize = 65_507;

/// A UDP socket that splits sends that are too large for the kernel.
#[derive(Debug)]
pub(super) struct SplittingSocket {
    pub(super) socket: Arc<dyn AsyncUdpSocket>,
    pub(super) traffic: Arc<Traffic>,
    pub(super) packet_bytes_max: u16,
}

impl SplittingSocket {
    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket.try_send(transmit)?;
        self.traffic.sent.fetch_add(transmit.contents.len() as u64, Ordering::Relaxed);
        Ok(())
    }
}

impl AsyncUdpSocket for SplittingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match transmit.segment_size {
            Some(segment) if transmit.contents.len() > SEND_BYTES_MAX => {
                let at_once = (SEND_BYTES_MAX / segment).max(1) * segment;
                // If a later part would block, quinn sends all parts again. Duplicate packets are harmless.
                transmit
                    .contents
                    .chunks(at_once)
                    .try_for_each(|contents| self.send(&Transmit { contents, ..transmit.clone() }))
            }
            _ => self.send(transmit),
        }
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let received = self.socket.poll_recv(cx, buffers, meta);
        if let Poll::Ready(Ok(count)) = &received {
            let bytes: usize = meta.iter().take(*count).map(|datagrams| datagrams.len).sum();
            self.traffic.received.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        received
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        // quinn allocates this many of the largest packets for each receive, but the kernel never joins more than 64 KiB.
        self.socket.max_receive_segments().min(usize::from(u16::MAX.div_ceil(self.packet_bytes_max)))
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::lock::Mutex;
    use std::net::Ipv4Addr;

    /// A socket that only records the size of each send.
    #[derive(Debug, Default)]
    pub(crate) struct Recorder(pub(crate) Mutex<Vec<(usize, Option<usize>)>>);

    impl AsyncUdpSocket for Recorder {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            unreachable!("the tests do not wait")
        }

        fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
            self.0.lock().push((transmit.contents.len(), transmit.segment_size));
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

    fn sends(bytes: usize, segment_size: Option<usize>) -> Vec<(usize, Option<usize>)> {
        let recorder = Arc::new(Recorder::default());
        let contents = vec![0; bytes];
        let destination = (Ipv4Addr::LOCALHOST, 2).into();
        let transmit = Transmit { destination, ecn: None, contents: &contents, segment_size, src_ip: None };
        let traffic = Arc::new(Traffic::default());
        SplittingSocket { socket: recorder.clone(), packet_bytes_max: 6500, traffic: traffic.clone() }
            .try_send(&transmit)
            .unwrap();
        assert_eq!(traffic.bytes(), (bytes as u64, 0));
        let sends = recorder.0.lock();
        sends.clone()
    }

    #[test]
    fn an_oversized_send_is_split_between_packets() {
        assert_eq!(sends(10 * 9000, Some(9000)), [(63_000, Some(9000)), (27_000, Some(9000))]);
        assert_eq!(sends(5 * 16_000 + 7, Some(16_000)), [(64_000, Some(16_000)), (16_007, Some(16_000))]);
    }

    #[test]
    fn a_send_that_fits_is_left_alone() {
        assert_eq!(sends(10 * 6500, Some(6500)), [(65_000, Some(6500))]);
        assert_eq!(sends(1200, None), [(1200, None)]);
    }
}
