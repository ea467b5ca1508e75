//! Injected faults of disk operations.
//!
//! Reads can fail or return too few bytes. An fsync can fail, be slow, hang, or be interrupted by a
//! crash.
//!
//! After a failed fsync, the unsynced pages count as synced, as on Linux. Reads still return their
//! data, but a page only becomes durable if it is written again.

use super::SimDisk;
use crate::world::random::{Random, Seed};
use std::io;
use std::time::Duration;
use tokio::sync::oneshot;

/// How often a hanging fsync checks whether it may return.
const HANG_POLL: Duration = Duration::from_millis(100);

/// Decides which disk operations fail.
pub(super) struct FaultInjector {
    random: Random,
    /// How long each fsync takes.
    sync_time: Duration,
    /// Accumulated fsync time that has not been charged to a job yet.
    uncharged_sync_time: Duration,
    /// True while all fsyncs hang.
    hangs: bool,
    /// True if an fsync has started to hang, and its job has not been blocked yet.
    has_hung: bool,
    /// If set, the next fsync stops the disk and signals this channel. Dropping the receiver
    /// cancels the stop.
    stop_signal: Option<oneshot::Sender<()>>,
    /// Number of upcoming fsyncs that fail.
    failing_syncs: u32,
    failing_reads_ppm: u32,
    short_reads_ppm: u32,
}

impl FaultInjector {
    pub fn new(seed: Seed) -> FaultInjector {
        FaultInjector {
            random: seed.random(),
            sync_time: Duration::ZERO,
            uncharged_sync_time: Duration::ZERO,
            hangs: false,
            has_hung: false,
            stop_signal: None,
            failing_syncs: 0,
            failing_reads_ppm: 0,
            short_reads_ppm: 0,
        }
    }

    /// Decides how many of the `available` bytes a read returns, or that the read fails.
    ///
    /// A successful read returns at least one byte, unless `available` is zero.
    pub fn read(&mut self, available: u64) -> io::Result<u64> {
        if self.random.chance(self.failing_reads_ppm) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }

        if available > 1 && self.random.chance(self.short_reads_ppm) {
            return Ok(self.random.within(1..=available - 1));
        }
        Ok(available)
    }

    /// Returns true if the disk must stop in this fsync, and notifies the waiting task.
    pub fn stops(&mut self) -> bool {
        self.stop_signal.take().is_some_and(|sender| sender.send(()).is_ok())
    }

    /// Accounts for an fsync's injected delay or hang, and returns an error if it must fail.
    pub fn sync(&mut self) -> io::Result<()> {
        self.uncharged_sync_time += self.sync_time;
        self.has_hung |= self.hangs;

        if self.failing_syncs == 0 {
            return Ok(());
        }
        self.failing_syncs -= 1;
        Err(io::Error::from_raw_os_error(libc::EIO))
    }
}

impl SimDisk {
    /// Makes each file fsync add `time` to the duration of its job.
    pub fn set_sync_time(&self, time: Duration) {
        self.state().faults.sync_time = time;
    }

    /// Returns the total duration of the fsyncs since the last call. The caller must sleep for it.
    pub fn take_sync_time(&self) -> Duration {
        std::mem::take(&mut self.state().faults.uncharged_sync_time)
    }

    /// Makes all file fsyncs hang, or lets them return.
    ///
    /// The data still becomes durable, but the job that called fsync does not complete.
    pub fn hang_syncs(&self, hangs: bool) {
        self.state().faults.hangs = hangs;
    }

    /// If an fsync has hung since the last call, waits until fsyncs stop hanging.
    pub async fn until_syncs_return(&self) {
        let has_hung = std::mem::take(&mut self.state().faults.has_hung);
        while has_hung && self.state().faults.hangs {
            tokio::time::sleep(HANG_POLL).await;
        }
    }

    /// Waits for the next file fsync, and stops the disk in the middle of it.
    ///
    /// The data stays unsynced, and all open handles fail. The caller must crash the machine next.
    ///
    /// This is the only way to crash between a write and an fsync of the same job, because a
    /// blocking job runs atomically.
    pub async fn stop_in_next_sync(&self) {
        let (sender, receiver) = oneshot::channel();
        self.state().faults.stop_signal = Some(sender);
        let _ = receiver.await;
    }

    /// Makes the next `count` fsyncs of files fail.
    pub fn fail_syncs(&self, count: u32) {
        self.state().faults.failing_syncs = count;
    }

    /// Makes reads fail with a probability of `ppm` parts per million.
    pub fn fail_reads(&self, ppm: u32) {
        self.state().faults.failing_reads_ppm = ppm;
    }

    /// Makes reads return too few bytes with a probability of `ppm` parts per million.
    ///
    /// This affects individual read system calls.
    /// [`DiskFile::read_at`](dfs_engine::disk::DiskFile::read_at) repeats them until it has all
    /// bytes, with the same code as in production.
    pub fn set_short_reads(&self, ppm: u32) {
        self.state().faults.short_reads_ppm = ppm;
    }
}

#[cfg(test)]
mod tests {
    use super::super::Crash;
    use super::super::tests::{content, disk, write};
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;

    #[test]
    fn short_reads_are_repeated_until_the_buffer_is_full() {
        let (disk, mount) = disk();
        let bytes: Vec<u8> = (0..20_000_u32).map(|number| (number / 7) as u8).collect();
        write(&mount.open_or_create("file").unwrap(), 0, &bytes);

        // Make every single read short (the rate is in parts per million).
        disk.set_short_reads(1_000_000);
        assert!(disk.state().faults.read(100).unwrap() < 100);
        assert_eq!(content(&mount, "file").unwrap(), bytes);

        let mut buffer = vec![0; 100];
        let file = mount.open("file").unwrap();
        assert_eq!(file.read_at(19_950, &mut buffer).unwrap(), 50);
        assert_eq!(buffer[..50], bytes[19_950..]);

        disk.set_short_reads(0);
        assert_eq!(disk.state().faults.read(100).unwrap(), 100);
    }

    #[test]
    fn reads_fail_at_the_given_rate_and_the_same_ones_for_each_seed() {
        // `read_outcomes` makes 1000 reads, of which about 10% must fail.
        let read_outcomes = |seed| {
            let disk = SimDisk::new(Seed::new(seed));
            let file = disk.mount().open_or_create("file").unwrap();
            write(&file, 0, b"bytes");

            disk.fail_reads(100_000);
            let read = || file.read_at(0, &mut [0; 5]).map_err(|error| error.raw_os_error());
            let outcomes: Vec<_> = (0..1000).map(|_| read()).collect();
            let failures =
                outcomes.iter().filter(|outcome| **outcome == Err(Some(libc::EIO))).count() as u64;
            assert!(
                (60..140).contains(&failures)
                    && outcomes.iter().all(|read| *read == Ok(5) || read.is_err())
            );
            outcomes
        };

        assert_eq!(read_outcomes(1), read_outcomes(1));
        assert_ne!(read_outcomes(1), read_outcomes(2));
    }

    #[test]
    fn a_power_cut_loses_and_tears_unsynced_pages() {
        let mut lost_pages = 0;
        let mut torn_pages = 0;
        for seed in 0..100 {
            let (disk, mount) = disk();
            let file = mount.open_or_create("file").unwrap();
            write(&file, 0, &[1; 32 * 4096]);
            file.sync_data().unwrap();
            mount.sync_directory("").unwrap();

            write(&file, 0, &[2; 32 * 4096]);
            disk.crash(Crash::Power, &mut Seed::new(seed).random());

            // A page with only old bytes (ones) was lost. A page with old and new bytes was torn.
            let bytes = content(&disk.mount(), "file").unwrap();
            lost_pages +=
                bytes.chunks(4096).filter(|page| page.iter().all(|byte| *byte == 1)).count();
            torn_pages +=
                bytes.chunks(4096).filter(|page| page.contains(&1) && page.contains(&2)).count();
        }

        // Of the 3200 pages, about 1400 should be lost and 400 torn.
        assert!(
            lost_pages > 1000 && torn_pages > 200 && lost_pages + torn_pages < 2200,
            "{lost_pages} pages are lost and {torn_pages} torn"
        );
    }

    #[test]
    fn a_disk_that_stops_in_an_fsync_leaves_the_data_unsynced() {
        let (disk, mount) = disk();
        let file = mount.open_or_create("file").unwrap();
        mount.sync_directory("").unwrap();
        // Request a stop and drop the future, which cancels the request.
        assert!(disk.stop_in_next_sync().now_or_never().is_none());
        write(&file, 0, b"old");
        file.sync_data().expect("nobody waits for the stop any more");

        // Now keep waiting for the stop. The fsync fails, and the new bytes are visible but not
        // durable.
        let mut stop = pin!(disk.stop_in_next_sync());
        assert!(stop.as_mut().now_or_never().is_none());
        write(&file, 0, b"new");
        assert!(file.sync_data().is_err() && file.length().is_err());
        assert!(stop.now_or_never().is_some());
        assert_eq!(content(&disk.mount(), "file").unwrap(), b"new");
        assert_eq!(content(&disk.durable_copy().mount(), "file").unwrap(), b"old");
    }

    /// Reads without an active fault use no random numbers, so they do not shift later faults.
    #[test]
    fn a_fault_that_is_off_draws_nothing() {
        // Make `quiet_reads` reads without the fault, and return which of the next 50 succeed with
        // it.
        let outcomes = |quiet_reads: usize| {
            let (disk, mount) = disk();
            let file = mount.open_or_create("file").unwrap();
            write(&file, 0, &[1; 100]);

            let read = |count: usize| {
                (0..count).map(|_| file.read_at(0, &mut [0; 9]).is_ok()).collect::<Vec<_>>()
            };
            read(quiet_reads);
            // Copying the disk must not draw random numbers either.
            drop(disk.live_copy());

            // Fail half of the reads. The unit is parts per million.
            disk.fail_reads(500_000);
            read(50)
        };

        assert_eq!(outcomes(0), outcomes(33));
    }
}
