//! Prepares blobs in advance while many small files are written, which saves each file a request.
//!
//! A prepared blob is an id and a choice of storage nodes. A file may use a blob that was prepared
//! for another name. This is safe: the commit checks rights and quotas anyway, and refuses a blob
//! with the wrong number of replicas.

use super::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::{EAGER_CHUNK_BYTES_MAX, PREPARED_AHEAD_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{PrepareBlob, PreparedBlob, Signer, SmallUpload, UploadedBytes};
use dfs_transport::gauge::{Gauge, GaugeGuard};
use dfs_transport::lock::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a prepared blob stays usable after its request.
///
/// An older blob could be placed on nodes that have since failed or been drained.
const KEPT_TIME: Duration = Duration::from_secs(1);
/// Spare blobs are requested once similar small files are written at this rate per second.
const RUN_FILES_MIN: usize = 8;
/// How long to stop requesting spare blobs after the leader refused the request or a spare blob.
const PAUSE: Duration = Duration::from_secs(30);
/// Maximum number of series of similar small files ([`Run`]s) that a client tracks at once.
const RUNS_MAX: usize = 64;
/// In a mount's burst, refills grow with the number of files until they have this size.
const BURST_REFILL_BLOBS: usize = 32;
/// How long a file in a burst waits for another file's refill.
const REFILL_WAIT_MAX: Duration = Duration::from_millis(100);

/// A client's prepared blobs that are not used yet.
#[derive(Debug, Default)]
pub(crate) struct PreparedStock {
    stock: Mutex<Stock>,
    /// Held during a refill in a mount's burst, whose other files wait for its blobs.
    burst_refill: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Stock {
    runs: Vec<Run>,
    /// No spare blobs are requested before this time.
    paused_until: Option<Instant>,
}

/// The properties that small files must share to use each other's prepared blobs.
#[derive(Clone, Debug, PartialEq)]
struct FileKind {
    signer: Option<Signer>,
    chunk_size: ChunkSize,
}

/// A series of small files of one kind, written within [`KEPT_TIME`] of each other.
#[derive(Debug)]
struct Run {
    kind: FileKind,
    files_this_second: usize,
    files_last_second: usize,
    /// When the current second began.
    counted_since: Instant,
    /// The unused blobs, each with the time of its request.
    blobs: VecDeque<(PreparedBlob, Instant)>,
    /// Counts the requests for spare blobs that are in flight.
    refills: Gauge,
}

impl Run {
    /// Starts a run with its first file.
    fn new(kind: FileKind, now: Instant) -> Run {
        Run {
            kind,
            files_this_second: 1,
            files_last_second: 0,
            counted_since: now,
            blobs: VecDeque::new(),
            refills: Gauge::default(),
        }
    }

    /// Counts one more file, and returns the run's rate in files per second.
    fn count_file(&mut self, now: Instant) -> usize {
        if now >= self.counted_since + KEPT_TIME {
            self.files_last_second = self.files_this_second;
            self.files_this_second = 0;
            self.counted_since = now;
        }

        self.files_this_second += 1;
        self.files_this_second.max(self.files_last_second)
    }

    /// Drops the spare blobs that were requested at least `KEPT_TIME` ago. The oldest come first.
    fn drop_expired_blobs(&mut self, now: Instant) {
        while self
            .blobs
            .pop_front_if(|(_, requested_at)| now >= *requested_at + KEPT_TIME)
            .is_some()
        {}
    }
}

/// Builds the variant of [`UploadedBytes`] that says whether a small blob was prepared in advance.
type BlobOrigin = fn(Box<SmallUpload>) -> UploadedBytes;

/// How a file gets its blob.
enum Supply {
    /// The file uses this spare blob.
    Stocked(PreparedBlob),
    /// The file requests only its own blob.
    Single,
    /// The file requests its own blob, and this many spare blobs for the next files.
    Refill(u16, GaugeGuard),
}

impl Stock {
    /// Counts a new small file, and decides whether it uses a spare blob or requests blobs.
    ///
    /// Spare blobs are requested only for a *run*: a fast series of files of the same kind.
    fn supply(&mut self, kind: &FileKind, is_burst: bool, now: Instant) -> Supply {
        // Forget the runs that have gone idle.
        self.runs.retain(|run| now < run.counted_since + 2 * KEPT_TIME);
        if self.paused_until > Some(now) {
            return Supply::Single;
        }

        let Some(run) = self.runs.iter_mut().find(|run| run.kind == *kind) else {
            if self.runs.len() < RUNS_MAX {
                self.runs.push(Run::new(kind.clone(), now));
            }
            return Supply::Single;
        };

        let files_per_second = run.count_file(now);
        run.drop_expired_blobs(now);

        // A burst uses up its blobs before it asks again, so it can ask for more without waste.
        if is_burst && let Some((blob, _)) = run.blobs.pop_front() {
            return Supply::Stocked(blob);
        }
        if is_burst && run.refills.value() == 0 {
            let size = (files_per_second / 2).max(files_per_second.min(BURST_REFILL_BLOBS));
            return Supply::Refill(size.min(PREPARED_AHEAD_MAX.into()) as u16, run.refills.enter());
        }

        // Request only enough blobs for a quarter of a second, because unused blobs count against
        // the user for minutes.
        let refill_size = (files_per_second / 4).min(PREPARED_AHEAD_MAX.into());
        let is_running_low = run.blobs.len() <= refill_size / 2;
        if files_per_second >= RUN_FILES_MIN && is_running_low && run.refills.value() == 0 {
            return Supply::Refill(refill_size as u16, run.refills.enter());
        }

        run.blobs.pop_front().map_or(Supply::Single, |(blob, _)| Supply::Stocked(blob))
    }
}

impl PreparedStock {
    /// Drops all blobs, because their storage nodes may have failed.
    pub(crate) fn clear(&self) {
        self.stock.lock().runs.clear();
    }

    /// Drops all spare blobs after the commit of one of them failed.
    ///
    /// Otherwise the next files might also upload their bytes in vain.
    pub(crate) fn handle_refused(&self, error: &ClientError) {
        // This refusal means that the blob had the wrong replica count for its file. New spares
        // might too, so stop requesting them for a while.
        if matches!(error, ClientError::Refused(Refusal::PreparedForOtherTarget)) {
            self.pause()
        } else {
            self.clear()
        }
    }

    /// Drops all spare blobs, and stops requesting new ones for [`PAUSE`].
    fn pause(&self) {
        *self.stock.lock() = Stock { runs: Vec::new(), paused_until: Some(Instant::now() + PAUSE) };
    }
}

impl ClientContext {
    /// Returns an id and storage nodes for a small blob: a cached spare, or new ones from the
    /// leader.
    ///
    /// Also returns the constructor with which the commit tells the leader which of the two it was.
    pub(crate) async fn prepare(
        &self,
        request: PrepareBlob,
    ) -> Result<(PreparedBlob, BlobOrigin), ClientError> {
        let kind = FileKind { signer: self.leader.signer.clone(), chunk_size: request.chunk_size };
        // Spare blobs suit only very small files with the default replica count.
        let may_use_stock = request.size <= EAGER_CHUNK_BYTES_MAX && request.replication.is_none();
        let is_burst = self.leader.holder.as_ref().is_some_and(|holder| holder.is_in_burst());
        let turn = if may_use_stock && is_burst {
            timeout(REFILL_WAIT_MAX, self.prepared.burst_refill.lock()).await.ok()
        } else {
            None
        };

        let requested_at = Instant::now();
        let supply = if may_use_stock {
            self.prepared.stock.lock().supply(&kind, is_burst, requested_at)
        } else {
            Supply::Single
        };
        let _refill_turn = turn.filter(|_| matches!(supply, Supply::Refill(..)));

        let (spare_count, _refilling) = match supply {
            Supply::Stocked(blob) => return Ok((blob, UploadedBytes::Ahead)),
            Supply::Single => (0, None),
            Supply::Refill(spare_count, refilling) => (spare_count, Some(refilling)),
        };
        let request = PrepareBlob { spares: spare_count, ..request };
        let mut blobs = self.leader.ask(&request, Subject::Upload(&request.target)).await?;

        // The last blob is for this file. Cache the others as spares for similar files.
        let own_blob = blobs.pop().ok_or(ClientError::InvalidReply("it has no blob"))?;
        let spares = blobs.into_iter().take(spare_count.into());
        if let Some(run) = self.prepared.stock.lock().runs.iter_mut().find(|run| run.kind == kind) {
            run.blobs.extend(spares.map(|blob| (blob, requested_at)));
        }
        Ok((own_blob, UploadedBytes::Small))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Spare blobs are requested only while files are written quickly, and by one request at a
    /// time.
    #[test]
    fn only_a_fast_run_requests_blobs_ahead_and_one_request_at_a_time() {
        let mut stock = Stock::default();
        let kind = FileKind { signer: None, chunk_size: ChunkSize::default() };
        let began = Instant::now();
        // Writes a file at `ms` milliseconds. `Single` means that it requests no spare blobs.
        let mut supply = |ms: u64| stock.supply(&kind, false, began + Duration::from_millis(ms));

        // Five files per second are too few, and so is a burst below `RUN_FILES_MIN`.
        assert!((0..50).all(|file| matches!(supply(file * 200), Supply::Single)));
        assert!((1..RUN_FILES_MIN).all(|_| matches!(supply(20_000), Supply::Single)));

        // The next file requests two spares. No other file does while that request is in flight.
        let refill = supply(20_000);
        assert!(matches!(refill, Supply::Refill(2, _)));
        assert!((0..1000).all(|_| matches!(supply(20_000), Supply::Single)));

        // After 1000 files, a refill has the maximum size. A pause of ten seconds resets the rate.
        drop(refill);
        assert!(matches!(supply(20_000), Supply::Refill(PREPARED_AHEAD_MAX, _)));
        assert!(matches!(supply(30_000), Supply::Single));
    }
}
