//! Compares reads of the same bytes from several replicas: a pure state machine.
//!
//! If the client's own link is slow, all reads are late, and each one slows down the others. So
//! when reads have run side by side for a while, only the one that will finish first continues.

use dfs_core::types::id::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long reads run side by side before they are compared.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of fractional bits in the fixed-point estimate of a read's remaining time.
const FRACTION_BITS: u32 = 16;

/// The number of bytes that each running read has received.
pub(super) type ReceivedBytes = BTreeMap<NodeId, u32>;

/// Measures the speeds of the competing reads of one chunk.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The progress of each read at the start of the current interval.
    before: ReceivedBytes,
    /// When the current interval ends. `None` while there are fewer than two reads.
    ends: Option<Instant>,
}

impl Comparison {
    /// Returns the node whose read of `length` bytes should continue alone, once that is known.
    ///
    /// `received` is each read's progress. The same reads must run for a full interval before one
    /// wins.
    pub(super) fn winner(
        &mut self,
        now: Instant,
        length: u32,
        received: ReceivedBytes,
    ) -> Option<NodeId> {
        // `before` is each read's progress when the current interval began, and `ends` is the
        // interval's end.
        let are_same_reads = received.keys().eq(self.before.keys());
        if are_same_reads && self.ends.is_none_or(|ends| now < ends) {
            return None;
        }

        // Start a new interval. If the set of reads has changed, the old interval has no winner.
        let winner = if are_same_reads { self.first_to_finish(length, &received) } else { None };
        self.ends = if received.len() > 1 { Some(now + INTERVAL) } else { None };
        self.before = received;
        winner
    }

    /// Returns the node that will finish first at its current speed. Stalled reads are ignored.
    fn first_to_finish(&self, length: u32, received: &ReceivedBytes) -> Option<NodeId> {
        let estimates = received.iter().filter_map(|(node, bytes)| {
            let bytes_per_interval = bytes.checked_sub(*self.before.get(node)?)?;
            let remaining_bytes = u64::from(length.saturating_sub(*bytes));
            // Divide in fixed point. A stalled read has speed 0, so `checked_div` drops it.
            let remaining_intervals =
                (remaining_bytes << FRACTION_BITS).checked_div(bytes_per_interval.into())?;
            Some((remaining_intervals, *node))
        });

        estimates.min().map(|(_, node)| node)
    }

    /// Returns when [`Comparison::winner`] has to be called again.
    pub(super) fn ends(&self) -> Option<Instant> {
        self.ends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the winner of two 1000-byte reads from nodes 1 and 2.
    ///
    /// `before` and `after` are the bytes received from each node at the start and end of an
    /// interval.
    fn winner(before: [u32; 2], after: [u32; 2]) -> Option<u64> {
        let mut comparison = Comparison::default();
        let now = Instant::now();
        let received = |bytes: [u32; 2]| [NodeId(1), NodeId(2)].into_iter().zip(bytes).collect();

        assert_eq!(comparison.winner(now, 1000, received(before)), None);
        assert_eq!(comparison.winner(now + INTERVAL / 2, 1000, received(after)), None);
        comparison.winner(now + INTERVAL, 1000, received(after)).map(|node| node.0)
    }

    #[test]
    fn the_read_that_will_end_first_goes_on() {
        // Nodes 1 and 2 each send 1000 bytes. The arrays hold their progress at the start and at
        // the end of an interval. A stalled read never wins.
        assert_eq!(winner([300, 0], [400, 100]), Some(1));
        assert_eq!(winner([300, 0], [310, 100]), Some(2));
        assert_eq!(winner([900, 0], [900, 1]), Some(2));
        assert_eq!(winner([900, 0], [900, 0]), None);
    }
}
