//! Decides how far a download reads ahead of its client. That amount is its window.

use crate::limit::{
    READ_AHEAD_BYTES_MAX, READ_AHEAD_BYTES_MIN, READ_AHEAD_TIME, UNRESERVED_BYTES_MAX,
};
use std::time::Duration;

/// This many slow downloads of a user halve the first window of its next download.
const SLOW_DOWNLOADS_TO_HALVE: u64 = 4;

/// How fast a client took bytes in one period.
#[derive(Clone, Copy, Default)]
pub(super) struct ClientPace {
    pub(super) sent_bytes: u64,
    /// The time spent waiting for the client. Waiting for the cluster does not count.
    pub(super) waiting_time: Duration,
}

/// Returns the window of a new download, whose user has `slow_downloads` with slow clients.
///
/// The more there are, the likelier the new client is slow too, and its window read in vain.
pub(super) fn first_window(free_bytes: u64, slow_downloads: u64) -> u64 {
    largest_window(free_bytes / (1 + slow_downloads / SLOW_DOWNLOADS_TO_HALVE))
}

/// Returns the largest window that leaves enough of `free_bytes` to other downloads.
fn largest_window(free_bytes: u64) -> u64 {
    let bytes = (free_bytes / 4).clamp(UNRESERVED_BYTES_MAX, READ_AHEAD_BYTES_MAX);
    1 << bytes.ilog2()
}

/// Returns the new size of a window in bytes, or `None` to keep it.
///
/// A change discards the bytes that were read ahead, so small changes are not made.
pub(super) fn choose_window(window_bytes: u64, free_bytes: u64, pace: ClientPace) -> Option<u64> {
    let waiting_time = pace.waiting_time.max(Duration::from_micros(1));
    let needed_bytes = pace.sent_bytes as f64 * READ_AHEAD_TIME.div_duration_f64(waiting_time);

    // Grow only to what the client has just taken, so that a short burst wastes little.
    let ideal_bytes = (needed_bytes as u64)
        .min(window_bytes.max(pace.sent_bytes))
        .min(largest_window(window_bytes + free_bytes));
    let new_bytes = if ideal_bytes < READ_AHEAD_BYTES_MIN {
        UNRESERVED_BYTES_MAX
    } else {
        1 << ideal_bytes.ilog2()
    };

    let is_large_change = ideal_bytes >= 2 * window_bytes || ideal_bytes <= window_bytes / 4;
    (is_large_change && new_bytes != window_bytes).then_some(new_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const BLOCK: u64 = UNRESERVED_BYTES_MAX;

    fn pace(sent_bytes: u64, waiting_ms: u64) -> ClientPace {
        ClientPace { sent_bytes, waiting_time: Duration::from_millis(waiting_ms) }
    }

    #[test]
    fn a_download_starts_small_only_among_many_slow_ones() {
        assert_eq!(first_window(128 * MIB, 3), 32 * MIB);
        assert_eq!(first_window(64 * MIB, 1000), BLOCK);
    }

    #[test]
    fn the_window_follows_the_client() {
        assert_eq!(choose_window(32 * MIB, 96 * MIB, pace(2 * BLOCK, 500)), Some(BLOCK));
        assert_eq!(choose_window(BLOCK, 128 * MIB, pace(4 * BLOCK, 500)), None);
        assert_eq!(choose_window(BLOCK, 128 * MIB, pace(40 * MIB, 10)), Some(32 * MIB));
    }

    #[test]
    fn a_slow_cluster_does_not_shrink_the_window() {
        assert_eq!(choose_window(32 * MIB, 96 * MIB, pace(BLOCK, 0)), None);
    }

    #[test]
    fn a_large_window_shrinks_when_other_downloads_need_the_memory() {
        assert_eq!(choose_window(32 * MIB, MIB, pace(100 * MIB, 10)), Some(8 * MIB));
    }
}
