//! One direction of a network link: decides whether and when a packet arrives.
//!
//! Links deliver packets in order and have a limited bandwidth. A random delay for each packet
//! would reorder far too many packets. Without a bandwidth limit, the congestion windows of senders
//! would grow without bound. Reordering is a separate, rare fault.

use crate::world::random::Random;
use std::time::Duration;

/// Resolution of arrival times. Tokio's timers have the same resolution.
const QUANTUM: Duration = Duration::from_millis(1);

/// Extra delay of a packet that is reordered.
const REORDER_DELAY: Duration = QUANTUM.saturating_mul(3);

/// Size of the IP and UDP headers of a packet, in bytes.
pub(super) const HEADER_BYTES: usize = 28;

/// The behaviour of one direction of a network link.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    /// One-way latency. At least 1 ms.
    pub delay: Duration,
    /// Bandwidth of the link, in bytes per second.
    pub bandwidth: u64,
    /// Capacity of the send queue in bytes. Packets that do not fit are dropped.
    pub queue_bytes: usize,
    /// Maximum UDP payload in bytes. Larger packets are dropped.
    pub udp_payload_max: usize,
    /// How many packets are lost, in parts per million.
    pub loss_ppm: u32,
    /// How many packets arrive twice, in parts per million.
    pub duplicate_ppm: u32,
    /// How many packets are delayed so that later ones overtake them, in parts per million.
    pub reorder_ppm: u32,
    /// If true, a firewall drops the fragments of large packets, because they do not look like
    /// QUIC.
    pub passes_only_quic: bool,
}

impl Default for Link {
    /// Returns a gigabit link without faults.
    fn default() -> Link {
        Link {
            delay: QUANTUM,
            bandwidth: 125_000_000,
            queue_bytes: 1024 * 1024,
            udp_payload_max: 1452,
            loss_ppm: 0,
            duplicate_ppm: 0,
            reorder_ppm: 0,
            passes_only_quic: false,
        }
    }
}

impl Link {
    /// Returns a link that sometimes loses, duplicates and reorders packets.
    pub fn lossy() -> Link {
        Link { loss_ppm: 10_000, duplicate_ppm: 2_000, reorder_ppm: 1_000, ..Link::default() }
    }

    /// Returns a link that loses and reorders so few packets that the transport uses large packets.
    pub fn nearly_clean() -> Link {
        Link { loss_ppm: 200, duplicate_ppm: 2_000, reorder_ppm: 200, ..Link::default() }
    }

    /// Returns a slow long-distance link without faults.
    pub fn slow() -> Link {
        Link { delay: Duration::from_millis(30), bandwidth: 2_000_000, ..Link::default() }
    }

    /// Returns a link with a bandwidth of `kilobits` kbit/s and a round-trip time of 100 ms.
    ///
    /// Its queue holds 1000 packets, like a Linux network device's. A full queue takes more than a
    /// second to drain.
    pub fn narrow(kilobits: u64) -> Link {
        Link {
            delay: Duration::from_millis(50),
            bandwidth: kilobits * 125,
            queue_bytes: 1000 * 1500,
            ..Link::default()
        }
    }

    /// Returns a very bad link, which loses one packet in twenty.
    pub fn bad() -> Link {
        Link {
            delay: Duration::from_millis(5),
            loss_ppm: 50_000,
            duplicate_ppm: 20_000,
            reorder_ppm: 10_000,
            ..Link::default()
        }
    }
}

/// What happens to a packet. All times count from the start of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The packet arrives. If `again` is set, it arrives a second time.
    Arrives {
        at: Duration,
        again: Option<Duration>,
    },
    /// The packet arrives late, so that later packets may overtake it.
    Overtaken {
        at: Duration,
    },
    TooLarge,
    QueueFull,
    Lost,
}

/// The state of one direction of a link.
#[derive(Debug, Default)]
pub(super) struct Wire {
    /// Time at which all queued packets will have been sent.
    free_at: Duration,
    /// Arrival time of the latest packet so far. Later packets must not arrive earlier, unless
    /// reordering is injected.
    last_arrival: Duration,
}

impl Wire {
    /// Decides what happens to a packet with `bytes` bytes of payload that is sent at `now`.
    pub fn carry(&mut self, link: &Link, now: Duration, bytes: usize, random: &mut Random) -> Fate {
        if bytes > link.udp_payload_max {
            return Fate::TooLarge;
        }

        // Queue the packet behind the earlier ones.
        let transmission_time =
            |bytes: usize| Duration::from_secs_f64(bytes as f64 / link.bandwidth.max(1) as f64);
        let backlog = self.free_at.saturating_sub(now);
        if backlog > transmission_time(link.queue_bytes) {
            return Fate::QueueFull;
        }
        self.free_at = now + backlog + transmission_time(bytes + HEADER_BYTES);

        // Draw all three faults up front, so that one outcome does not change how many random
        // numbers are used.
        let is_lost = random.chance(link.loss_ppm);
        let is_duplicated = random.chance(link.duplicate_ppm);
        let is_reordered = random.chance(link.reorder_ppm);
        if is_lost {
            return Fate::Lost;
        }

        let arrival = round_up(self.free_at + link.delay.max(QUANTUM)).max(self.last_arrival);
        if is_reordered {
            return Fate::Overtaken { at: arrival + REORDER_DELAY };
        }
        self.last_arrival = arrival;
        let again = if is_duplicated { Some(arrival + QUANTUM) } else { None };
        Fate::Arrives { at: arrival, again }
    }
}

/// Rounds a time up to a multiple of [`QUANTUM`].
fn round_up(time: Duration) -> Duration {
    let quanta = time.as_nanos().div_ceil(QUANTUM.as_nanos());
    Duration::from_nanos_u128(quanta.saturating_mul(QUANTUM.as_nanos()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::random::Seed;

    /// Sends `packets` packets of `bytes` bytes each at time zero, and returns what happens to
    /// them.
    fn arrivals(link: &Link, packets: usize, bytes: usize) -> Vec<Fate> {
        let mut wire = Wire::default();
        let mut random = Seed::new(1).random();
        (0..packets).map(|_| wire.carry(link, Duration::ZERO, bytes, &mut random)).collect()
    }

    #[test]
    fn a_link_delivers_in_order_at_its_bandwidth() {
        let link = Link { queue_bytes: usize::MAX / 2, ..Link::default() };
        // Send 1000 packets, each of 1250 bytes with its headers.
        let times: Vec<Duration> = arrivals(&link, 1000, 1222)
            .into_iter()
            .map(|fate| match fate {
                Fate::Arrives { at, again: None } => at,
                other => panic!("{other:?}"),
            })
            .collect();

        assert!(times.is_sorted());
        // Sending 1.25 MB at 125 MB/s takes 10 ms, and the delay is 1 ms.
        assert_eq!(*times.first().unwrap(), Duration::from_millis(2));
        assert_eq!(*times.last().unwrap(), Duration::from_millis(11));
    }

    #[test]
    fn packets_that_do_not_fit_are_dropped() {
        // The default link carries at most 1452 bytes per packet.
        assert_eq!(arrivals(&Link::default(), 1, 1453), [Fate::TooLarge]);

        // With headers, each of these 100 packets takes 1250 bytes, so eight fill the queue.
        let fates = arrivals(&Link { queue_bytes: 10_000, ..Link::default() }, 100, 1222);
        assert!(matches!(fates[8], Fate::Arrives { .. }));
        assert_eq!(fates[20], Fate::QueueFull);
    }

    #[test]
    fn faults_occur_at_their_rates() {
        // This link loses 1 % of the packets, duplicates 0.2 % and reorders 0.1 %.
        let link = Link { queue_bytes: usize::MAX / 2, ..Link::lossy() };
        let fates = arrivals(&link, 100_000, 100);

        let count =
            |predicate: fn(&Fate) -> bool| fates.iter().filter(|fate| predicate(fate)).count();
        assert!((800..1200).contains(&count(|fate| *fate == Fate::Lost)));
        assert!(
            (150..250)
                .contains(&count(|fate| matches!(fate, Fate::Arrives { again: Some(_), .. })))
        );
        assert!((60..140).contains(&count(|fate| matches!(fate, Fate::Overtaken { .. }))));
    }

    #[test]
    fn a_link_still_works_after_virtual_years() {
        let mut wire = Wire::default();
        let mut random = Seed::new(1).random();
        let now = Duration::from_secs(3 * 365 * 24 * 3600);
        let fate = wire.carry(&Link::default(), now, 100, &mut random);
        // The packet takes 1 ms of latency, plus its transmission time rounded up to 1 ms.
        assert_eq!(fate, Fate::Arrives { at: now + Duration::from_millis(2), again: None });
    }
}
