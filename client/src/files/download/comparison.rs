//! Compares reads of the same bytes from several replicas: a pure state machine.
//!
//! If the client's own link is slow, all reads are late, and each one slows down the others. So when reads have run side by
//! side for a while, only the one that will end first goes on.

use dfs_core::id::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long reads run side by side before they are compared.
const INTERVAL: Duration = Duration::from_secs(1);

/// The number of bytes that each running read has received.
pub(super) type ReceivedBytes = BTreeMap<NodeId, u32>;

/// What the reads of one chunk had received when the current comparison began.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    before: ReceivedBytes,
    ends: Option<Instant>,
}

impl Comparison {
    /// Returns the node whose read of `length` bytes should go on alone, if that is known now.
    pub(super) fn winner(&mut self, now: Instant, length: u32, received: ReceivedBytes) -> Option<NodeId> {
        let are_same_reads = received.keys().eq(self.before.keys());
        if are_same_reads && self.ends.is_none_or(|ends| now < ends) {
            return None;
        }
        let intervals_left = |(node, bytes): (&NodeId, &u32)| {
            let speed = bytes.checked_sub(*self.before.get(node).filter(|_| are_same_reads)?)?;
            Some(((u64::from(length.saturating_sub(*bytes)) << 16).checked_div(speed.into())?, *node))
        };
        let winner = received.iter().filter_map(intervals_left).min().map(|(_, node)| node);
        self.ends = (received.len() > 1).then_some(now + INTERVAL);
        self.before = received;
        winner
    }

    /// Returns when [`Comparison::winner`] has to be called again.
    pub(super) fn ends(&self) -> Option<Instant> {
        self.ends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the winner of two reads of 1000 bytes, which have received these bytes at the begin and the end of an interval.
    fn winner(before: [u32; 2], after: [u32; 2]) -> Option<u64> {
        let (mut comparison, now) = (Comparison::default(), Instant::now());
        let received = |bytes: [u32; 2]| [NodeId(1), NodeId(2)].into_iter().zip(bytes).collect();
        assert_eq!(comparison.winner(now, 1000, received(before)), None);
        assert_eq!(comparison.winner(now + INTERVAL / 2, 1000, received(after)), None);
        comparison.winner(now + INTERVAL, 1000, received(after)).map(|node| node.0)
    }

    #[test]
    fn the_read_that_will_end_first_goes_on() {
        assert_eq!(winner([300, 0], [400, 100]), Some(1));
        assert_eq!(winner([300, 0], [310, 100]), Some(2));
        assert_eq!(winner([900, 0], [900, 1]), Some(2));
        assert_eq!(winner([900, 0], [900, 0]), None);
    }
}
