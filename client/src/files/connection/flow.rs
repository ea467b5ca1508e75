//! Limits how many chunks a client transfers at once, so that each finishes soon even on a slow
//! link.
//!
//! More chunks at once would not be faster. They would occupy storage nodes for minutes, and an
//! interrupted upload would have no complete chunk to resume from.
//!
//! A client can also have a limit on its bandwidth, which a [`Pacer`] enforces.

mod pacer;

pub(crate) use pacer::Pacer;

use dfs_core::limit::{
    BLOCK_BYTES, TRANSFER_TIME_AIM_MS, TRANSFER_WINDOW_FIRST_BYTES, TRANSFERS_AT_ONCE_MIN,
};
use dfs_transport::lock::Mutex;
use std::num::NonZeroU64;
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum number of bytes to receive at once. Transfers record their progress after each such
/// piece.
pub(crate) const PIECE_BYTES: usize = 256 * 1024;
/// The target duration of one transfer. The window shrinks when transfers take longer.
const TARGET_TIME: Duration = Duration::from_millis(TRANSFER_TIME_AIM_MS);

/// Admits the transfers of one direction, first come, first served.
///
/// All operations of a client share the window.
#[derive(Debug, Default)]
pub(crate) struct TransferWindow {
    /// Orders the waiting transfers. The first one in line holds the lock.
    queue: tokio::sync::Mutex<()>,
    load: Mutex<WindowLoad>,
    /// Wakes the first waiting transfer when a running one ends.
    slot_freed: Notify,
    /// Enforces the bandwidth limit, if there is one.
    pub(crate) pacer: Option<Pacer>,
}

/// The size of a window, and how much of it is in use.
#[derive(Debug)]
struct WindowLoad {
    /// The window's current size.
    bytes_max: u64,
    /// The total size of the running transfers.
    bytes: u64,
    transfers: usize,
}

impl Default for WindowLoad {
    fn default() -> WindowLoad {
        WindowLoad { bytes_max: TRANSFER_WINDOW_FIRST_BYTES, bytes: 0, transfers: 0 }
    }
}

/// One transfer's slot in a [`TransferWindow`]. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct Admission<'a> {
    window: &'a TransferWindow,
    bytes: u64,
    /// The total size of the running transfers when this one began, including itself.
    bytes_in_flight: u64,
}

impl TransferWindow {
    pub(crate) fn new(bytes_per_second_max: Option<NonZeroU64>) -> TransferWindow {
        TransferWindow { pacer: bytes_per_second_max.map(Pacer::new), ..TransferWindow::default() }
    }

    /// Waits until a transfer of `bytes` bytes may begin.
    ///
    /// Without a bandwidth limit, a transfer of at most one block needs no slot and gets `None`
    /// immediately.
    pub(crate) async fn admit(&self, bytes: u32) -> Option<Admission<'_>> {
        if bytes <= BLOCK_BYTES && self.pacer.is_none() {
            return None;
        }

        let _first_in_line = self.queue.lock().await;
        loop {
            if let Some(admission) = self.try_admit(bytes.into()) {
                return Some(admission);
            }
            self.slot_freed.notified().await;
        }
    }

    /// Takes a slot if the transfer fits the window. A minimum number of transfers always fits.
    fn try_admit(&self, bytes: u64) -> Option<Admission<'_>> {
        let mut load = self.load.lock();
        let bytes_max =
            load.bytes_max.min(self.pacer.as_ref().map_or(u64::MAX, Pacer::window_bytes));
        if load.transfers >= TRANSFERS_AT_ONCE_MIN && load.bytes + bytes > bytes_max {
            return None;
        }

        load.transfers += 1;
        load.bytes += bytes;
        Some(Admission { window: self, bytes, bytes_in_flight: load.bytes })
    }
}

impl Admission<'_> {
    /// Ends a successful transfer, and resizes the window according to its `duration`.
    pub(crate) fn succeed(self, duration: Duration) {
        let mut load = self.window.load.lock();

        // Estimate the window size at which a transfer would take the target time (Little's law).
        let bytes_in_flight = self.bytes_in_flight.max(load.bytes);
        let ideal_bytes = (bytes_in_flight as f64 * TARGET_TIME.div_duration_f64(duration)) as u64;

        // Shrink to that size at once, but grow by at most the size of this transfer.
        load.bytes_max = if duration > TARGET_TIME {
            load.bytes_max.min(ideal_bytes)
        } else {
            load.bytes_max.max((load.bytes_max + self.bytes).min(ideal_bytes))
        };
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        {
            let mut load = self.window.load.lock();
            load.transfers -= 1;
            load.bytes -= self.bytes;
        }
        self.window.slot_freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    /// Fills the window with transfers of 4 MiB that each take `duration`. Returns their number.
    fn round(window: &TransferWindow, duration: Duration) -> usize {
        let admissions: Vec<_> =
            (0..16).map_while(|_| window.admit(4 << 20).now_or_never()?).collect();
        admissions.into_iter().map(|admission| admission.succeed(duration)).count()
    }

    #[test]
    fn fewer_chunks_travel_at_once_while_they_are_slow() {
        let window = TransferWindow::default();
        let quick = TARGET_TIME / 100;
        let slow = 12 * TARGET_TIME;

        // Each round fills the window with transfers of the given duration, and returns how many
        // fit. So a duration affects only later rounds.
        let rounds = [quick, quick, slow, slow, quick, quick, quick, quick]
            .map(|duration| round(&window, duration));
        assert_eq!(rounds, [4, 8, 16, 2, 2, 2, 4, 8]);
    }

    #[tokio::test]
    async fn a_limit_on_the_bandwidth_admits_few_transfers_even_if_they_are_small() {
        // Count how many of 100 transfers of 1000 bytes can start. The window holds half a second's
        // worth of `rate`, but at least two transfers. A rate of 0 means no limit.
        let admitted = |rate| {
            let window = TransferWindow::new(NonZeroU64::new(rate));
            (0..100).map_while(|_| window.admit(1000).now_or_never()).collect::<Vec<_>>().len()
        };

        assert_eq!([1024, 20_000, 0].map(admitted), [2, 10, 100]);
    }
}
