//! Prepares blobs (an id and storage nodes) ahead while many small files are written. That saves each file a request.
//!
//! A file may thus use a blob that was prepared for another name. This is safe: the commit checks rights and quotas anyway, and
//! refuses a blob with the wrong number of copies.

use crate::files::context::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::{EAGER_CHUNK_BYTES_MAX, PREPARED_AHEAD_MAX};
use dfs_core::refusal::Refusal;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{PrepareBlob, PrepareBlobs, PreparedBlob, Signer, SmallUpload, UploadedBytes};
use dfs_transport::gauge::{Gauge, GaugeGuard};
use dfs_transport::lock::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// How long a prepared blob stays usable after its request. An older blob could be placed on nodes that have since failed or been drained.
const KEPT_TIME: Duration = Duration::from_secs(1);
/// Blobs are requested ahead once a run reaches this many files per second.
const RUN_FILES_MIN: usize = 8;
/// How long no blobs are requested ahead after the leader has refused such a request or a prepared blob.
const PAUSE: Duration = Duration::from_secs(30);
/// The maximum number of signers and chunk sizes that have a run at once.
const RUNS_MAX: usize = 64;

/// A client's prepared blobs that are not used yet.
#[derive(Debug, Default)]
pub(crate) struct PreparedStock(Mutex<Stock>);

#[derive(Debug, Default)]
struct Stock {
    runs: Vec<Run>,
    paused_until: Option<Instant>,
}

/// Who writes a small file, and with which chunk size. A prepared blob is used only for files of the same kind.
type FileKind = (Option<Signer>, ChunkSize);

/// Small files that follow each other within [`KEPT_TIME`].
#[derive(Debug)]
struct Run {
    kind: FileKind,
    /// The number of files in the current second, which began at `counted_since`, and in the one before.
    files: [usize; 2],
    counted_since: Instant,
    /// The unused blobs, each with the time of its request.
    blobs: VecDeque<(PreparedBlob, Instant)>,
    refills: Gauge,
}

/// The variant of [`UploadedBytes`] for a small blob.
type BlobOrigin = fn(Box<SmallUpload>) -> UploadedBytes;

/// How a file gets its blob.
enum Supply {
    Stocked(PreparedBlob),
    Single,
    /// It requests this many more for the next files.
    Refill(u16, GaugeGuard),
}

impl Stock {
    fn supply(&mut self, kind: &FileKind, now: Instant) -> Supply {
        self.runs.retain(|run| now < run.counted_since + 2 * KEPT_TIME);
        if self.paused_until > Some(now) {
            return Supply::Single;
        }
        let Some(run) = self.runs.iter_mut().find(|run| run.kind == *kind) else {
            let (blobs, refills) = Default::default();
            let run = Run { kind: kind.clone(), files: [1, 0], counted_since: now, blobs, refills };
            self.runs.extend((self.runs.len() < RUNS_MAX).then_some(run));
            return Supply::Single;
        };
        if now >= run.counted_since + KEPT_TIME {
            (run.files, run.counted_since) = ([0, run.files[0]], now);
        }
        run.files[0] += 1;
        while run.blobs.pop_front_if(|(_, asked)| now >= *asked + KEPT_TIME).is_some() {}
        // Request only as many blobs as a quarter of a second uses, because unused blobs count against the user for minutes.
        let files = run.files[0].max(run.files[1]);
        let more = (files / 4).min(PREPARED_AHEAD_MAX.into());
        if files >= RUN_FILES_MIN && run.blobs.len() <= more / 2 && run.refills.value() == 0 {
            return Supply::Refill(more as u16, run.refills.enter());
        }
        run.blobs.pop_front().map_or(Supply::Single, |(blob, _)| Supply::Stocked(blob))
    }
}

impl PreparedStock {
    /// Drops all blobs, because their storage nodes may have failed.
    pub(crate) fn clear(&self) {
        self.0.lock().runs.clear();
    }

    /// Drops the stock after the commit of one of its blobs has failed, so that the next files do not upload their bytes in vain too.
    pub(crate) fn handle_refused(&self, error: &ClientError) {
        if matches!(error, ClientError::Refused(Refusal::PreparedForOtherTarget)) { self.pause() } else { self.clear() }
    }

    /// Drops all blobs, and gets no more for a while.
    fn pause(&self) {
        *self.0.lock() = Stock { runs: Vec::new(), paused_until: Some(Instant::now() + PAUSE) };
    }
}

impl ClientContext {
    /// Returns an id and storage nodes for a small blob, and how its commit must name it.
    pub(crate) async fn prepare(&self, request: PrepareBlob) -> Result<(PreparedBlob, BlobOrigin), ClientError> {
        let (kind, asked) = ((self.leader.signer.clone(), request.chunk_size), Instant::now());
        let is_usual = request.size <= EAGER_CHUNK_BYTES_MAX && request.replication.is_none();
        let supply = if is_usual { self.prepared.0.lock().supply(&kind, asked) } else { Supply::Single };
        let subject = Subject::Upload(&request.target);
        match supply {
            Supply::Stocked(blob) => return Ok((blob, UploadedBytes::Ahead)),
            Supply::Single => {}
            Supply::Refill(more, _refilling) => {
                match self.leader.ask(&PrepareBlobs { first: request.clone(), more }, subject).await {
                    // The leader is of release 0.1.0.
                    Err(ClientError::Refused(Refusal::UnknownMethod)) => self.prepared.pause(),
                    Err(error) => return Err(error),
                    Ok(mut blobs) => {
                        let own = blobs.pop().ok_or(ClientError::InvalidReply("it has no blob"))?;
                        if let Some(run) = self.prepared.0.lock().runs.iter_mut().find(|run| run.kind == kind) {
                            run.blobs.extend(blobs.into_iter().take(more.into()).map(|blob| (blob, asked)));
                        }
                        return Ok((own, UploadedBytes::Small));
                    }
                }
            }
        }
        Ok((self.leader.ask(&request, subject).await?, UploadedBytes::Small))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fast_run_requests_blobs_ahead_and_one_request_at_a_time() {
        let (mut stock, kind, began) = (Stock::default(), (None, ChunkSize::default()), Instant::now());
        let mut supply = |ms: u64| stock.supply(&kind, began + Duration::from_millis(ms));
        assert!((0..50).all(|file| matches!(supply(file * 200), Supply::Single)));
        assert!((1..RUN_FILES_MIN).all(|_| matches!(supply(20_000), Supply::Single)));
        let refill = supply(20_000);
        assert!(matches!(refill, Supply::Refill(2, _)));
        assert!((0..1000).all(|_| matches!(supply(20_000), Supply::Single)));
        drop(refill);
        assert!(matches!(supply(20_000), Supply::Refill(PREPARED_AHEAD_MAX, _)));
        assert!(matches!(supply(30_000), Supply::Single));
    }
}
