//! Temporary files in which the chunks of slow uploads wait until they are complete.
//!
//! A spool file has no name and is never synced. It disappears when it is closed.

use crate::context::Context;
use crate::limit::{SPOOL_BYTES_MAX, SPOOL_FREE_BYTES_MIN};
use crate::memory::pages;
use crate::pool::{Pool, PoolPermit};
use bytes::Bytes;
use dfs_core::types::checksum::crc32c_append;
use dfs_core::wire::problem::GatewayLimit;
use dfs_transport::world::Scope;
use s3s::{S3Result, s3_error};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The directory without `TMPDIR`. Unlike `/tmp`, it is rarely kept in memory.
const DEFAULT_DIRECTORY: &str = "/var/tmp";

/// The directory of a gateway's spool files, and the limit on their size.
pub(crate) struct SpoolDirectory {
    path: PathBuf,
    space: Pool,
    /// True if the last write failed. Only the first failure of a series is logged.
    is_failing: AtomicBool,
}

impl SpoolDirectory {
    /// Uses the directory in `TMPDIR`, or else [`DEFAULT_DIRECTORY`].
    pub(crate) fn new() -> SpoolDirectory {
        SpoolDirectory {
            path: std::env::var_os("TMPDIR").unwrap_or_else(|| DEFAULT_DIRECTORY.into()).into(),
            space: Pool::new(pages(SPOOL_BYTES_MAX), GatewayLimit::Memory),
            is_failing: AtomicBool::new(false),
        }
    }

    fn report_failure(&self, error: &io::Error) {
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                directory = %self.path.display(),
                %error,
                "slow uploads stay in memory; set TMPDIR to a writable directory with free space"
            );
        }
    }
}

/// The first bytes of one chunk.
pub(crate) struct SpoolFile {
    context: Context,
    file: Arc<File>,
    length: usize,
    /// The CRC-32C of the first `length` bytes.
    checksum: u32,
    _space: PoolPermit,
}

impl SpoolFile {
    /// Creates a file for up to `bytes` bytes.
    ///
    /// Returns `None` if the user's share is used up, or the directory is unusable.
    pub(crate) async fn create(context: &Context, bytes: u64) -> Option<SpoolFile> {
        let directory = &context.gateway().spool;
        let space = directory.space.take_now(context.user(), pages(bytes))?;

        let path = directory.path.clone();
        let result = run_blocking(&context.world().scope, || tempfile::tempfile_in(path)).await;
        let file = Arc::new(result.inspect_err(|error| directory.report_failure(error)).ok()?);
        Some(SpoolFile { context: context.clone(), file, length: 0, checksum: 0, _space: space })
    }

    /// Appends `pieces`. After an error, the earlier bytes can be read, but no more may be added.
    pub(crate) async fn append(&mut self, pieces: Vec<Bytes>) -> io::Result<()> {
        let added_bytes: usize = pieces.iter().map(Bytes::len).sum();
        let file = Arc::clone(&self.file);
        let mut checksum = self.checksum;
        let write = move || {
            let usage = rustix::fs::fstatvfs(&*file)?;
            if usage.f_bavail.saturating_mul(usage.f_frsize) < SPOOL_FREE_BYTES_MIN {
                return Err(io::Error::from(io::ErrorKind::StorageFull));
            }

            for piece in pieces {
                (&*file).write_all(&piece)?;
                checksum = crc32c_append(checksum, &piece);
            }
            Ok(checksum)
        };

        let directory = &self.context.gateway().spool;
        let result = run_blocking(&self.context.world().scope, write).await;
        self.checksum = result.inspect_err(|error| directory.report_failure(error))?;
        self.length += added_bytes;
        directory.is_failing.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the file's bytes.
    ///
    /// Fails if the disk has changed them: the request's digests were computed before the write.
    pub(crate) async fn read(self) -> S3Result<Bytes> {
        let SpoolFile { context, file, length, checksum, _space } = self;
        let read = move || {
            let mut bytes = vec![0; length];
            file.read_exact_at(&mut bytes, 0)?;
            if crc32c_append(0, &bytes) != checksum {
                return Err(io::Error::from(io::ErrorKind::InvalidData));
            }
            Ok(Bytes::from(bytes))
        };

        run_blocking(&context.world().scope, read).await.map_err(|error| {
            tracing::warn!(%error, "cannot read the temporary file of an upload");
            s3_error!(InternalError, "the gateway cannot read a temporary file; retry the request")
        })
    }
}

async fn run_blocking<T: Send + 'static>(
    scope: &Scope,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    scope.blocking(work).await.unwrap_or_else(|_| Err(io::ErrorKind::Interrupted.into()))
}
