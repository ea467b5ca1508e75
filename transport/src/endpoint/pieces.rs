//! Cuts QUIC packets into pieces that fit a datagram, and joins them again. [ADR 0062] has the reasons.
//!
//! Each piece has a header. All numbers are big-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | [`MARKER`] |
//! | 1 | the index of the piece in its packet |
//! | 2 | the size of a datagram with a full piece |
//! | 2 | the size of the packet |
//! | 4 | the id of the packet: the end of its authentication tag, which nobody can predict |
//!
//! Pieces are not authenticated, but the joined packet is. So a forged piece costs at most the packet that it names.
//!
//! [ADR 0062]: ../../../docs/adr/0062-large-packets.md

use quinn::udp::{EcnCodepoint, RecvMeta};
use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// The first byte of a piece. Every QUIC packet has one of its two highest bits set (RFC 9000, section 17).
const MARKER: u8 = 0x1D;
const HEADER_BYTES: usize = 10;
/// The maximum size of a packet that is sent in pieces, in bytes.
pub(crate) const PACKET_BYTES_MAX: u16 = 16_000;
/// The sizes of datagrams for which pieces are used. With larger ones, ordinary packets are cheap enough.
const DATAGRAM_BYTES: RangeInclusive<u16> = 1200..=4096;
/// The maximum number of incomplete packets from one address. A further one replaces its oldest.
const OPEN_PER_PEER_MAX: usize = 32;
/// The maximum number of incomplete packets from all addresses, which is 4 MB. A further one replaces the oldest.
const OPEN_MAX: usize = 256;

/// The size of the datagrams in which a connection sends its pieces, in bytes of UDP payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DatagramSize(u16);

impl DatagramSize {
    /// Returns `None` if pieces are not used with datagrams of this size.
    pub(crate) fn new(bytes: u16) -> Option<DatagramSize> {
        DATAGRAM_BYTES.contains(&bytes).then_some(DatagramSize(bytes))
    }

    pub(crate) fn bytes(self) -> u16 {
        self.0
    }

    /// Returns the size of the largest packet that fills all its datagrams. The kernel takes only equal ones in one call.
    pub(crate) fn packet_bytes(self) -> u16 {
        PACKET_BYTES_MAX - PACKET_BYTES_MAX % self.piece_bytes() as u16
    }

    fn piece_bytes(self) -> usize {
        usize::from(self.0) - HEADER_BYTES
    }

    /// Returns the number of pieces of a packet.
    pub(super) fn pieces(self, packet_bytes: u16) -> usize {
        usize::from(packet_bytes).div_ceil(self.piece_bytes())
    }

    /// Returns the header and the content of each datagram for a packet of at most [`PACKET_BYTES_MAX`].
    pub(super) fn cut(self, packet: &[u8]) -> impl Iterator<Item = ([u8; HEADER_BYTES], &[u8])> {
        let ([d0, d1], [p0, p1]) = (self.0.to_be_bytes(), (packet.len() as u16).to_be_bytes());
        let [i0, i1, i2, i3] = packet.last_chunk().copied().unwrap_or_default();
        let header = move |index| [MARKER, index, d0, d1, p0, p1, i0, i1, i2, i3];
        packet.chunks(self.piece_bytes()).zip(0..).map(move |(piece, index)| (header(index), piece))
    }
}

/// What all pieces of one packet have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PacketLabel {
    id: [u8; 4],
    bytes: u16,
    datagrams: DatagramSize,
}

/// One datagram of a packet.
struct Piece<'a> {
    label: PacketLabel,
    index: usize,
    content: &'a [u8],
}

impl Piece<'_> {
    /// Returns `None` unless [`DatagramSize::cut`] could have made this datagram.
    fn decode(datagram: &[u8]) -> Option<Piece<'_>> {
        let (&[_, index, d0, d1, p0, p1, id @ ..], content) = datagram.split_first_chunk::<HEADER_BYTES>()?;
        let (datagrams, bytes) = (DatagramSize::new(u16::from_be_bytes([d0, d1]))?, u16::from_be_bytes([p0, p1]));
        let rest = usize::from(bytes).checked_sub(usize::from(index) * datagrams.piece_bytes())?;
        let is_valid = bytes <= PACKET_BYTES_MAX && rest > 0 && content.len() == rest.min(datagrams.piece_bytes());
        is_valid.then_some(Piece { label: PacketLabel { id, bytes, datagrams }, index: index.into(), content })
    }
}

/// A packet of which some or all pieces have arrived.
#[derive(Debug)]
pub(super) struct JoinedPacket {
    label: PacketLabel,
    /// One bit for each piece that has not arrived.
    missing: u16,
    /// How the first piece arrived. It reports congestion if any piece did (RFC 3168, section 5.3).
    pub(super) arrival: RecvMeta,
    pub(super) bytes: Vec<u8>,
}

impl JoinedPacket {
    fn new(label: PacketLabel, arrival: RecvMeta) -> JoinedPacket {
        let missing = (1 << label.datagrams.pieces(label.bytes)) - 1;
        JoinedPacket { label, missing, arrival, bytes: Vec::with_capacity(label.bytes.into()) }
    }

    pub(super) fn datagrams(&self) -> DatagramSize {
        self.label.datagrams
    }

    /// Adds a piece, unless it has arrived before.
    fn add(&mut self, piece: &Piece<'_>, ecn: Option<EcnCodepoint>) {
        let (bit, start) = (1 << piece.index, piece.index * self.label.datagrams.piece_bytes());
        if self.missing & bit == 0 {
            return;
        }
        self.missing &= !bit;
        if start < self.bytes.len() {
            self.bytes[start..][..piece.content.len()].copy_from_slice(piece.content);
        } else {
            self.bytes.resize(start, 0);
            self.bytes.extend_from_slice(piece.content);
        }
        if ecn == Some(EcnCodepoint::Ce) {
            self.arrival.ecn = ecn;
        }
    }
}

/// Joins the pieces that arrive at one socket.
#[derive(Debug, Default)]
pub(super) struct Joiner {
    /// The incomplete packets, the oldest first. One that has lost a piece stays until it is replaced.
    open: VecDeque<JoinedPacket>,
    /// The complete packets. The socket takes them all before it receives more.
    pub(super) complete: VecDeque<JoinedPacket>,
}

impl Joiner {
    /// Takes the pieces out of `datagrams`, which arrived together and have `arrival.stride` bytes each, apart from the last.
    /// Moves all other datagrams to the front, and returns their length in bytes.
    pub(super) fn take_pieces(&mut self, datagrams: &mut [u8], arrival: &RecvMeta) -> usize {
        let (mut kept, stride) = (0, arrival.stride.max(1));
        for start in (0..datagrams.len()).step_by(stride) {
            let range = start..datagrams.len().min(start + stride);
            if datagrams[start] != MARKER {
                if kept < start {
                    datagrams.copy_within(range.clone(), kept);
                }
                kept += range.len();
            } else if let Some(piece) = Piece::decode(&datagrams[range]) {
                self.add(&piece, arrival);
            }
        }
        kept
    }

    fn add(&mut self, piece: &Piece<'_>, arrival: &RecvMeta) {
        let is_from_peer = |packet: &JoinedPacket| packet.arrival.addr == arrival.addr;
        if let Some(index) = self.open.iter().rposition(|packet| packet.label == piece.label && is_from_peer(packet)) {
            self.open[index].add(piece, arrival.ecn);
            if self.open[index].missing == 0 {
                self.complete.extend(self.open.remove(index));
            }
            return;
        }
        let mut packet = JoinedPacket::new(piece.label, *arrival);
        packet.add(piece, arrival.ecn);
        if packet.missing == 0 {
            return self.complete.push_back(packet);
        }
        let of_peer = self.open.iter().enumerate().rev().filter(|(_, packet)| is_from_peer(packet));
        let oldest_of_peer = of_peer.map(|(index, _)| index).nth(OPEN_PER_PEER_MAX - 1);
        if let Some(index) = oldest_of_peer.or((self.open.len() == OPEN_MAX).then_some(0)) {
            self.open.remove(index);
        }
        self.open.push_back(packet);
    }
}

#[cfg(test)]
mod tests;
