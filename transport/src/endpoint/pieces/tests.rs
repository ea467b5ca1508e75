use super::*;
use proptest::prelude::*;

const ETHERNET: DatagramSize = DatagramSize(1472);

/// Returns a packet whose bytes and id depend on `number`.
fn packet(number: u32, bytes: usize) -> Vec<u8> {
    (0..bytes as u32)
        .map(|index| (number >> (index % 4 * 8)) as u8 ^ (index / 4 % 251) as u8)
        .collect()
}

/// Fragments a large packet into datagrams, each with one piece of the packet behind a header.
fn datagrams(size: DatagramSize, packet: &[u8]) -> Vec<Vec<u8>> {
    size.cut(packet).map(|(header, content)| [&header[..], content].concat()).collect()
}

/// Returns the socket's metadata for datagrams of `stride` bytes that came from `port`.
fn arrival(port: u16, stride: usize) -> RecvMeta {
    RecvMeta { addr: ([10, 0, 0, 1], port).into(), stride, ..RecvMeta::default() }
}

/// Delivers one datagram from the sender at `port` to `joiner`, which reassembles packets.
fn receive(joiner: &mut Joiner, port: u16, datagram: &[u8]) {
    joiner.take_pieces(&mut datagram.to_vec(), &arrival(port, datagram.len()));
}

/// Takes the completed packets out of the joiner.
fn complete(joiner: &mut Joiner) -> Vec<Vec<u8>> {
    joiner.complete.drain(..).map(|packet| packet.bytes).collect()
}

/// Floods `joiner` from `port` with `count` packets that never complete: only one fragment arrives.
fn flood(joiner: &mut Joiner, port: u16, count: usize) {
    for number in (1000..).take(count) {
        let pieces = datagrams(ETHERNET, &packet(number, 3000));
        receive(joiner, port, &pieces[1]);
    }
}

#[test]
fn the_format_of_a_piece_is_fixed() {
    // A datagram carries 1,462 bytes of a packet, so the second piece holds the last four bytes.
    let packet = [vec![0x41; 1462], vec![1, 2, 3, 4]].concat();
    // The ten-byte header holds a marker, the piece's index, the datagram size (1,472), the
    // packet's length (1,466) and the packet's id.
    assert_eq!(
        datagrams(ETHERNET, &packet)[1],
        [0x1D, 1, 0x05, 0xC0, 0x05, 0xBA, 1, 2, 3, 4, 1, 2, 3, 4]
    );
}

/// For every datagram size, the largest packet splits into at least three full datagrams.
#[test]
fn the_largest_packet_fills_all_its_datagrams() {
    for size in DATAGRAM_BYTES.map(DatagramSize) {
        let fragments = datagrams(size, &vec![0; size.packet_bytes().into()]);
        assert!(
            fragments.len() >= 3
                && fragments.iter().all(|datagram| datagram.len() == usize::from(size.0)),
            "{size:?}"
        );

        // A packet has few enough pieces for a 16-bit mask to track them.
        assert!(size.pieces(PACKET_BYTES_MAX) < u16::BITS as usize);
    }
}

#[test]
fn ordinary_packets_that_arrive_between_pieces_are_kept() {
    let mut joiner = Joiner::default();
    let large = packet(1, 2 * 1462);
    let pieces = datagrams(ETHERNET, &large);
    let ordinary = [vec![0x41; 1472], vec![0xC0; 1472], vec![0x42; 30]];
    let mut batch =
        [&ordinary[0], &pieces[0], &ordinary[1], &pieces[1], &ordinary[2]].map(Vec::clone).concat();

    // The joiner removes the pieces from the batch, and moves the ordinary packets to its front.
    let kept_bytes = joiner.take_pieces(&mut batch, &arrival(1, 1472));
    assert!(batch[..kept_bytes] == ordinary.concat() && complete(&mut joiner) == [large]);
}

/// Joins a batch of datagrams in place, and returns the packets. A refused batch must be unchanged.
fn joined_in_place(batch: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
    let mut bytes = batch.concat();
    let Some((_, packets)) = join_in_place(&mut bytes, &arrival(1, batch[0].len())) else {
        assert!(bytes == batch.concat());
        return None;
    };
    Some(bytes[..packets.len].chunks(packets.stride).map(<[u8]>::to_vec).collect())
}

#[test]
fn only_whole_packets_with_their_pieces_in_order_are_joined_in_place() {
    let packets = [packet(1, 2 * 1462), packet(2, 2 * 1462), packet(3, 1462), packet(4, 2000)];
    let [one, two, short, ragged] = packets.each_ref().map(|packet| datagrams(ETHERNET, packet));
    let join = |parts: &[&[Vec<u8>]]| joined_in_place(&parts.concat());

    assert!(join(&[&one, &two, &short]).unwrap() == packets[..3]);
    assert!(join(&[&ragged]).unwrap() == packets[3..]);

    // The beginning or the end is missing, or pieces of two packets are mixed.
    assert!(join(&[&one[1..], &two]).is_none());
    assert!(join(&[&one, &two[..1]]).is_none());
    assert!(join(&[&one[..1], &two[1..]]).is_none());

    // A packet has another size, or is an ordinary one.
    assert!(join(&[&one, &short, &two]).is_none());
    assert!(join(&[&short, &one]).is_none());
    assert!(join(&[&one, &[vec![0x41; 1472]]]).is_none());
}

/// A reassembled packet has the ECN mark "congestion experienced" (`Ce`) if any fragment had it.
#[test]
fn a_packet_reports_congestion_if_any_piece_does() {
    let mut joiner = Joiner::default();
    let marks = [EcnCodepoint::Ect0, EcnCodepoint::Ce, EcnCodepoint::Ect0];
    for (mut datagram, ecn) in datagrams(ETHERNET, &packet(1, 4000)).into_iter().zip(marks) {
        joiner.take_pieces(&mut datagram, &RecvMeta { ecn: Some(ecn), ..arrival(1, 1472) });
    }

    assert_eq!(joiner.complete[0].arrival.ecn, Some(EcnCodepoint::Ce));
}

/// One sender cannot corrupt or evict another's partly reassembled packets (`joiner.open`).
#[test]
fn a_flood_from_one_address_does_not_touch_the_packets_of_another() {
    let mut joiner = Joiner::default();
    let genuine = packet(1, 2000);
    let pieces = datagrams(ETHERNET, &genuine);
    let honest_port = 1;
    receive(&mut joiner, honest_port, &pieces[0]);

    // Another address sends a forged second piece, and then a flood.
    let mut forged = pieces[1].clone();
    forged[HEADER_BYTES] ^= 1;
    let attacker_port = 2;
    receive(&mut joiner, attacker_port, &forged);
    flood(&mut joiner, attacker_port, 10 * OPEN_MAX);
    assert_eq!(joiner.open.len(), 1 + OPEN_PER_PEER_MAX);

    receive(&mut joiner, honest_port, &pieces[1]);
    assert!(complete(&mut joiner) == [genuine]);
}

/// A flood fills the table of incomplete packets (`joiner.open`), yet a new packet is reassembled.
#[test]
fn a_flood_from_many_addresses_has_bounded_memory_and_blocks_nobody() {
    let mut joiner = Joiner::default();
    let genuine = packet(1, 14_620);
    // Each port is another sender, which leaves 50 packets incomplete.
    for port in 1..100 {
        flood(&mut joiner, port, 50);
    }
    assert_eq!(joiner.open.len(), OPEN_MAX);

    // The flood continues between the pieces of the genuine packet.
    for piece in datagrams(ETHERNET, &genuine) {
        receive(&mut joiner, 1, &piece);
        for port in 2..20 {
            flood(&mut joiner, port, 1);
        }
    }

    assert!(complete(&mut joiner) == [genuine]);
}

/// Mutated packet fragments use bounded memory, and do not affect another sender's packets.
#[test]
fn pieces_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        let mut joiner = Joiner::default();
        let genuine = packet(1, 5000);
        let size = DatagramSize([1200, 1472, 4096][input.below(3)]);
        let mut forged =
            [datagrams(size, &packet(1, 1 + input.below(16_000))), datagrams(ETHERNET, &genuine)]
                .concat();
        for _ in 0..input.below(6) {
            // Usually mutate only the header, which most mutations of a whole datagram would miss.
            let index = input.below(forged.len());
            let mutates_all = input.below(4) == 0;
            let split = if mutates_all {
                forged[index].len()
            } else {
                forged[index].len().min(HEADER_BYTES)
            };
            let rest = forged[index].split_off(split);
            input.mutate(&mut forged[index]);
            forged[index].extend(rest);
            let other = input.below(forged.len());
            forged.swap(index, other);
        }

        // Deliver the forged datagrams from port 2, in batches of one to four.
        for group in forged.chunks(1 + input.below(4)) {
            let packets = joined_in_place(group).unwrap_or_default();
            assert!(packets.iter().all(|packet| packet.len() <= PACKET_BYTES_MAX.into()));

            let mut bytes = group.concat();
            assert!(joiner.take_pieces(&mut bytes, &arrival(2, group[0].len())) <= bytes.len());
        }

        assert!(joiner.open.len() <= OPEN_PER_PEER_MAX);
        assert!(
            joiner.open.iter().all(|packet| packet.bytes.capacity() <= PACKET_BYTES_MAX.into())
        );
        assert!(
            joiner
                .complete
                .iter()
                .all(|packet| packet.bytes.len() == usize::from(packet.label.bytes))
        );
        let is_accepted = !complete(&mut joiner).is_empty();

        // The forged pieces must not affect a packet from another address.
        for piece in datagrams(ETHERNET, &genuine) {
            receive(&mut joiner, 1, &piece);
        }
        assert!(complete(&mut joiner) == [genuine]);
        is_accepted
    });
}

proptest! {
    /// A packet is reassembled if and only if none of its pieces is lost.
    ///
    /// For each piece, `fates` decides whether it is lost or duplicated, and when it arrives.
    #[test]
    fn exactly_the_packets_whose_pieces_all_arrive_are_joined_in_any_order(
        size in DATAGRAM_BYTES,
        lengths in prop::collection::vec(20..=usize::from(PACKET_BYTES_MAX), 1..6),
        fates in prop::collection::vec((0..20_u8, any::<u16>(), any::<u16>()), 70),
    ) {
        let mut arrivals = Vec::new();
        let mut expected = Vec::new();
        let mut fates = fates.into_iter();
        for (number, length) in (1..).zip(lengths) {
            let packet = packet(number, length);
            let mut is_whole = true;
            let pieces = datagrams(DatagramSize(size), &packet);
            for (datagram, (fate, time, duplicate_time)) in pieces.into_iter().zip(&mut fates) {
                let is_lost = fate == 0;
                let is_duplicated = fate > 15;
                if is_lost {
                    is_whole = false;
                } else {
                    arrivals.push((time, datagram.clone()));
                }
                if is_duplicated {
                    arrivals.push((duplicate_time, datagram));
                }
            }

            if is_whole {
                expected.push(packet);
            }
        }

        arrivals.sort();
        let mut joiner = Joiner::default();
        for (_, datagram) in &arrivals {
            receive(&mut joiner, 1, datagram);
        }

        let mut joined = complete(&mut joiner);
        joined.sort();
        joined.dedup();
        expected.sort();
        prop_assert!(joined == expected);
    }
}
