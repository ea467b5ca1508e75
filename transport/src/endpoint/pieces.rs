//! Cuts large QUIC packets into datagram-sized pieces, and reassembles them. See
//! docs/internals/data-path.md.
//!
//! Each piece has a header. All numbers are big-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | [`MARKER`] |
//! | 1 | the index of the piece in its packet |
//! | 2 | the size of a datagram with a full piece |
//! | 2 | the size of the packet |
//! | 4 | the packet's id: the end of its authentication tag, which is unpredictable |
//!
//! Pieces are not authenticated, but the reassembled packet is. A forged piece can therefore only
//! cause the loss of one packet.

use quinn::udp::{EcnCodepoint, RecvMeta};
use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// The first byte of every piece.
///
/// No QUIC packet starts with it: they all have one of the two highest bits set (RFC 9000, section
/// 17).
const MARKER: u8 = 0x1D;
const HEADER_BYTES: usize = 10;
/// The maximum size of a packet that is sent in pieces, in bytes.
pub(crate) const PACKET_BYTES_MAX: u16 = 16_000;
/// The datagram sizes at which large packets are used.
///
/// If the path carries larger datagrams, ordinary packets are cheap enough.
const DATAGRAM_BYTES: RangeInclusive<u16> = 1200..=4096;
/// The maximum number of incomplete packets from one address. The oldest is evicted first.
const OPEN_PER_PEER_MAX: usize = 32;
/// The maximum number of incomplete packets in total (4 MB). The oldest is evicted first.
const OPEN_MAX: usize = 256;

/// The size of the datagrams in which a connection sends its pieces, in bytes of UDP payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DatagramSize(u16);

impl DatagramSize {
    /// Wraps a datagram size. Returns `None` if it is outside the range that large packets use.
    pub(crate) fn new(bytes: u16) -> Option<DatagramSize> {
        DATAGRAM_BYTES.contains(&bytes).then_some(DatagramSize(bytes))
    }

    pub(crate) fn bytes(self) -> u16 {
        self.0
    }

    /// Returns the largest packet size that is a whole number of pieces.
    ///
    /// The kernel batches only datagrams of equal size, so a short piece would end the batch.
    pub(crate) fn packet_bytes(self) -> u16 {
        PACKET_BYTES_MAX - PACKET_BYTES_MAX % self.piece_bytes() as u16
    }

    /// Returns how many bytes of a packet fit into one datagram.
    fn piece_bytes(self) -> usize {
        usize::from(self.0) - HEADER_BYTES
    }

    /// Returns the number of pieces of a packet.
    pub(super) fn pieces(self, packet_bytes: u16) -> usize {
        usize::from(packet_bytes).div_ceil(self.piece_bytes())
    }

    /// Cuts a packet into pieces that each fit one datagram, and returns each header and content.
    ///
    /// The packet must not exceed [`PACKET_BYTES_MAX`].
    pub(super) fn cut(self, packet: &[u8]) -> impl Iterator<Item = ([u8; HEADER_BYTES], &[u8])> {
        // Each header has the datagram size, the packet size, and the packet's last four bytes,
        // which serve as its id.
        let [d0, d1] = self.0.to_be_bytes();
        let [p0, p1] = (packet.len() as u16).to_be_bytes();
        let [i0, i1, i2, i3] = packet.last_chunk().copied().unwrap_or_default();
        let header = move |index| [MARKER, index, d0, d1, p0, p1, i0, i1, i2, i3];

        packet.chunks(self.piece_bytes()).zip(0..).map(move |(piece, index)| (header(index), piece))
    }
}

/// The header fields that identify the packet to which a piece belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PacketLabel {
    id: [u8; 4],
    /// The size of the whole packet.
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
    /// Parses a datagram that carries one piece of a large packet. Returns `None` if it is
    /// malformed or no piece.
    fn decode(datagram: &[u8]) -> Option<Piece<'_>> {
        // The header: marker, piece index, datagram size, packet size and packet id.
        let (&[MARKER, index, d0, d1, p0, p1, id @ ..], content) =
            datagram.split_first_chunk::<HEADER_BYTES>()?
        else {
            return None;
        };
        let datagrams = DatagramSize::new(u16::from_be_bytes([d0, d1]))?;
        let bytes = u16::from_be_bytes([p0, p1]);

        // Every piece is full, except that the last one holds the remainder of the packet.
        let offset = usize::from(index) * datagrams.piece_bytes();
        let remaining_bytes = usize::from(bytes).checked_sub(offset)?;
        let expected_bytes = remaining_bytes.min(datagrams.piece_bytes());
        if bytes > PACKET_BYTES_MAX || remaining_bytes == 0 || content.len() != expected_bytes {
            return None;
        }

        Some(Piece { label: PacketLabel { id, bytes, datagrams }, index: index.into(), content })
    }
}

/// Joins a buffer of datagrams in place, if it has only whole packets with their pieces in order.
///
/// That is usual if the kernel delivers one send as one buffer, and saves the copy into a
/// [`Joiner`]. Returns the datagram size, and the metadata of the packets, which now begin the
/// buffer. Any other buffer stays unchanged.
pub(super) fn join_in_place(
    datagrams: &mut [u8],
    arrival: &RecvMeta,
) -> Option<(DatagramSize, RecvMeta)> {
    let stride = arrival.stride.max(1);
    let mut pieces = datagrams.chunks(stride).map(Piece::decode).peekable();
    let first = pieces.peek()?.as_ref()?.label;

    while let Some(piece) = pieces.next() {
        let Piece { label, index: 0, .. } = piece? else { return None };
        for index in 1..label.datagrams.pieces(label.bytes) {
            pieces.next()?.filter(|piece| piece.label == label && piece.index == index)?;
        }

        // quinn needs packets of equal size. Only the last may be shorter.
        let has_right_size =
            label.bytes == first.bytes || (label.bytes < first.bytes && pieces.peek().is_none());
        if !has_right_size || label.datagrams != first.datagrams {
            return None;
        }
    }

    let mut len = 0;
    for start in (0..datagrams.len()).step_by(stride) {
        let content = start + HEADER_BYTES..datagrams.len().min(start + stride);
        datagrams.copy_within(content.clone(), len);
        len += content.len();
    }
    Some((first.datagrams, RecvMeta { len, stride: first.bytes.into(), ..*arrival }))
}

/// A packet that is partly or fully reassembled.
#[derive(Debug)]
pub(super) struct JoinedPacket {
    label: PacketLabel,
    /// One bit for each piece that has not arrived.
    missing: u16,
    /// The receive metadata of the piece that arrived first.
    ///
    /// It carries an ECN congestion mark if any piece did (RFC 3168, section 5.3).
    pub(super) arrival: RecvMeta,
    pub(super) bytes: Vec<u8>,
}

impl JoinedPacket {
    /// Starts to reassemble a packet, with every piece marked as missing.
    fn new(label: PacketLabel, arrival: RecvMeta) -> JoinedPacket {
        // Set one bit for each piece.
        let missing = (1 << label.datagrams.pieces(label.bytes)) - 1;
        JoinedPacket { label, missing, arrival, bytes: Vec::with_capacity(label.bytes.into()) }
    }

    pub(super) fn datagrams(&self) -> DatagramSize {
        self.label.datagrams
    }

    /// Copies a piece into the packet. Ignores duplicates.
    fn add(&mut self, piece: &Piece<'_>, ecn: Option<EcnCodepoint>) {
        let bit = 1 << piece.index;
        if self.missing & bit == 0 {
            return;
        }
        self.missing &= !bit;

        let start = piece.index * self.label.datagrams.piece_bytes();
        if start < self.bytes.len() {
            // The piece arrived out of order, and fills a gap.
            self.bytes[start..][..piece.content.len()].copy_from_slice(piece.content);
        } else {
            self.bytes.resize(start, 0);
            self.bytes.extend_from_slice(piece.content);
        }

        // If a router marked any piece with "congestion experienced", mark the whole packet.
        if ecn == Some(EcnCodepoint::Ce) {
            self.arrival.ecn = ecn;
        }
    }
}

/// Reassembles packets from the pieces that arrive at one socket.
#[derive(Debug, Default)]
pub(super) struct Joiner {
    /// The incomplete packets, oldest first. A packet with a lost piece stays until it is evicted.
    open: VecDeque<JoinedPacket>,
    /// The complete packets. The socket takes them all before it receives more.
    pub(super) complete: VecDeque<JoinedPacket>,
}

impl Joiner {
    /// Extracts the pieces (fragments of large packets) from a buffer of received datagrams.
    ///
    /// Moves the ordinary datagrams to the front of the buffer, and returns their total length.
    /// Each datagram but the last has `arrival.stride` bytes.
    pub(super) fn take_pieces(&mut self, datagrams: &mut [u8], arrival: &RecvMeta) -> usize {
        let mut ordinary_bytes = 0;
        let stride = arrival.stride.max(1);

        for start in (0..datagrams.len()).step_by(stride) {
            let range = start..datagrams.len().min(start + stride);
            // A piece starts with `MARKER`, and an ordinary datagram never does. Malformed pieces
            // are dropped.
            if datagrams[start] != MARKER {
                if ordinary_bytes < start {
                    datagrams.copy_within(range.clone(), ordinary_bytes);
                }
                ordinary_bytes += range.len();
            } else if let Some(piece) = Piece::decode(&datagrams[range]) {
                self.add(&piece, arrival);
            }
        }

        ordinary_bytes
    }

    /// Adds a received piece to the large packet that it is part of.
    ///
    /// The packet stays in `open` while pieces are missing, and then moves to `complete`.
    fn add(&mut self, piece: &Piece<'_>, arrival: &RecvMeta) {
        let is_from_peer = |packet: &JoinedPacket| packet.arrival.addr == arrival.addr;

        if let Some(index) =
            self.open.iter().rposition(|packet| packet.label == piece.label && is_from_peer(packet))
        {
            self.open[index].add(piece, arrival.ecn);
            if self.open[index].missing == 0 {
                self.complete.extend(self.open.remove(index));
            }
            return;
        }

        // This is the first piece of a new packet.
        let mut packet = JoinedPacket::new(piece.label, *arrival);
        packet.add(piece, arrival.ecn);
        if packet.missing == 0 {
            return self.complete.push_back(packet);
        }

        // Evict the oldest incomplete packet if this peer, or the whole socket, is at its limit.
        let mut newest_first =
            self.open.iter().enumerate().rev().filter(|(_, packet)| is_from_peer(packet));
        if let Some((index, _)) = newest_first.nth(OPEN_PER_PEER_MAX - 1) {
            self.open.remove(index);
        } else if self.open.len() == OPEN_MAX {
            self.open.pop_front();
        }
        self.open.push_back(packet);
    }
}

#[cfg(test)]
mod tests;
