//! Limits how many chunks a client transfers at once, so that each one ends soon on a slow link too.
//!
//! More chunks at once would not be faster. They would occupy storage nodes for minutes, and an interrupted upload would
//! have no complete chunk to resume from.
//!
//! A client can also have a limit on its bandwidth, which a [`Pacer`] enforces.

mod pacer;

pub(crate) use pacer::Pacer;

use dfs_core::limit::{BLOCK_BYTES, TRANSFER_TIME_AIM_MS, TRANSFER_WINDOW_FIRST_BYTES, TRANSFERS_AT_ONCE_MIN};
use dfs_transport::lock::Mutex;
use std::num::NonZeroU64;
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum number of bytes to receive at once. Transfers record their progress after each such piece.
pub(crate) const PIECE_BYTES: usize = 256 * 1024;
const TIME_AIM: Duration = Duration::from_millis(TRANSFER_TIME_AIM_MS);

/// Admits the transfers of one direction, in the order in which they arrive. All operations of a client share it.
#[derive(Debug, Default)]
pub(crate) struct TransferWindow {
    /// Held by the transfer that is next.
    queue: tokio::sync::Mutex<()>,
    load: Mutex<WindowLoad>,
    ended: Notify,
    /// Absent if the bandwidth is not limited.
    pub(crate) pacer: Option<Pacer>,
}

#[derive(Debug)]
struct WindowLoad {
    bytes_max: u64,
    bytes: u64,
    transfers: usize,
}

impl Default for WindowLoad {
    fn default() -> WindowLoad {
        WindowLoad { bytes_max: TRANSFER_WINDOW_FIRST_BYTES, bytes: 0, transfers: 0 }
    }
}

/// The place of one transfer in a [`TransferWindow`]. Dropping it frees the place.
#[derive(Debug)]
pub(crate) struct Admission<'a> {
    window: &'a TransferWindow,
    bytes: u64,
    /// The bytes of all transfers when this one began.
    load: u64,
}

impl TransferWindow {
    pub(crate) fn new(bytes_per_second_max: Option<NonZeroU64>) -> TransferWindow {
        TransferWindow { pacer: bytes_per_second_max.map(Pacer::new), ..TransferWindow::default() }
    }

    /// Waits until a transfer of `bytes` bytes may begin. Unless the bandwidth is limited, one block never waits, and gets
    /// no place.
    pub(crate) async fn admit(&self, bytes: u32) -> Option<Admission<'_>> {
        if bytes <= BLOCK_BYTES && self.pacer.is_none() {
            return None;
        }
        let _next = self.queue.lock().await;
        loop {
            if let Some(admission) = self.try_admit(bytes.into()) {
                return Some(admission);
            }
            self.ended.notified().await;
        }
    }

    fn try_admit(&self, bytes: u64) -> Option<Admission<'_>> {
        let mut load = self.load.lock();
        let bytes_max = load.bytes_max.min(self.pacer.as_ref().map_or(u64::MAX, Pacer::window_bytes));
        if load.transfers >= TRANSFERS_AT_ONCE_MIN && load.bytes + bytes > bytes_max {
            return None;
        }
        load.transfers += 1;
        load.bytes += bytes;
        Some(Admission { window: self, bytes, load: load.bytes })
    }
}

impl Admission<'_> {
    /// Ends a transfer that succeeded after the time `took`, and adapts the window.
    pub(crate) fn succeed(self, took: Duration) {
        let mut load = self.window.load.lock();
        // At the speed that it saw, this many bytes pass in the time that is aimed at (Little's law).
        let fitting = self.load.max(load.bytes) as f64 * TIME_AIM.div_duration_f64(took);
        load.bytes_max = match took > TIME_AIM {
            true => load.bytes_max.min(fitting as u64),
            false => load.bytes_max.max((load.bytes_max + self.bytes).min(fitting as u64)),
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
        self.window.ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    /// Begins as many transfers of 4 MiB as the window admits, ends them after `took`, and returns their number.
    fn round(window: &TransferWindow, took: Duration) -> usize {
        let admitted: Vec<_> = (0..16).map_while(|_| window.admit(4 << 20).now_or_never()?).collect();
        admitted.into_iter().map(|admission| admission.succeed(took)).count()
    }

    #[test]
    fn fewer_chunks_travel_at_once_while_they_are_slow() {
        let (window, quick, slow) = (TransferWindow::default(), TIME_AIM / 100, 12 * TIME_AIM);
        let rounds = [quick, quick, slow, slow, quick, quick, quick, quick].map(|took| round(&window, took));
        assert_eq!(rounds, [4, 8, 16, 2, 2, 2, 4, 8]);
    }

    #[tokio::test]
    async fn a_limit_on_the_bandwidth_admits_few_transfers_even_if_they_are_small() {
        let admitted = |rate| {
            let window = TransferWindow::new(NonZeroU64::new(rate));
            (0..100).map_while(|_| window.admit(1000).now_or_never()).collect::<Vec<_>>().len()
        };
        assert_eq!([1024, 20_000, 0].map(admitted), [2, 10, 100]);
    }
}
