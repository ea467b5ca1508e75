//! Temporary files in which the chunks of slow uploads wait until they are complete.
//!
//! A spool file has no name and is never synced. It disappears when it is closed. Its bytes are
//! encrypted with AES-256-GCM, under a random key of its own that exists only in memory. So they
//! cannot be read from the disk's free space, and damage is detected.

use crate::context::Context;
use crate::limit::{SPOOL_BYTES_MAX, SPOOL_FREE_BYTES_MIN};
use crate::memory::pages;
use crate::pool::{Pool, PoolPermit};
use bytes::Bytes;
use dfs_core::model::encryption::{EncryptionKey, Seal};
use dfs_core::wire::problem::GatewayLimit;
use dfs_transport::cipher::{Opener, Purpose, Sealer};
use dfs_transport::world::{Entropy, Scope};
use s3s::{S3Result, s3_error};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The directory without `TMPDIR`. Unlike `/tmp`, it is rarely kept in memory.
const DEFAULT_DIRECTORY: &str = "/var/tmp";
/// The most bytes that are copied and encrypted at once.
const BLOCK_BYTES_MAX: usize = 64 << 10;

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
    file: Arc<EncryptedFile>,
    blocks: Vec<Block>,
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
        let file = result.inspect_err(|error| directory.report_failure(error)).ok()?;
        let file = Arc::new(EncryptedFile::new(file, context.world().entropy.clone()));
        Some(SpoolFile { context: context.clone(), file, blocks: Vec::new(), _space: space })
    }

    /// Appends `pieces`. After an error, the earlier bytes can be read, but no more may be added.
    pub(crate) async fn append(&mut self, pieces: Vec<Bytes>) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        let write = move || {
            let usage = rustix::fs::fstatvfs(&file.file)?;
            if usage.f_bavail.saturating_mul(usage.f_frsize) < SPOOL_FREE_BYTES_MIN {
                return Err(io::Error::from(io::ErrorKind::StorageFull));
            }

            let blocks = pieces.iter().flat_map(|piece| piece.chunks(BLOCK_BYTES_MAX));
            blocks.map(|bytes| file.append(bytes)).collect::<io::Result<Vec<_>>>()
        };

        let directory = &self.context.gateway().spool;
        let result = run_blocking(&self.context.world().scope, write).await;
        self.blocks.extend(result.inspect_err(|error| directory.report_failure(error))?);
        directory.is_failing.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the file's bytes.
    ///
    /// Fails if the disk has changed them: the request's digests were computed before the write.
    pub(crate) async fn read(self) -> S3Result<Bytes> {
        let SpoolFile { context, file, blocks, _space } = self;

        run_blocking(&context.world().scope, move || file.read(&blocks)).await.map_err(|error| {
            tracing::warn!(%error, "cannot read the temporary file of an upload");
            s3_error!(InternalError, "the gateway cannot read a temporary file; retry the request")
        })
    }
}

/// A file that has only the ciphertext of a sequence of blocks.
struct EncryptedFile {
    file: File,
    key: EncryptionKey,
    entropy: Entropy,
}

/// What stays in memory of one block of an [`EncryptedFile`].
struct Block {
    length: usize,
    seal: Seal,
}

impl EncryptedFile {
    /// Draws a key for an empty file.
    fn new(file: File, entropy: Entropy) -> EncryptedFile {
        EncryptedFile { file, key: EncryptionKey(entropy.bytes()), entropy }
    }

    fn append(&self, bytes: &[u8]) -> io::Result<Block> {
        let mut buffer = bytes.to_vec();
        let mut sealer = Sealer::new(&self.key, Purpose::TemporaryFile, &self.entropy);
        let seal = sealer.seal(&[], &mut buffer);

        (&self.file).write_all(&buffer)?;
        Ok(Block { length: buffer.len(), seal })
    }

    /// Returns the plaintext of `blocks`, which must be the first blocks of the file.
    fn read(&self, blocks: &[Block]) -> io::Result<Bytes> {
        let mut bytes = vec![0; blocks.iter().map(|block| block.length).sum()];
        self.file.read_exact_at(&mut bytes, 0)?;

        let mut offset = 0;
        for &Block { length, seal } in blocks {
            let opener = Opener::new(&self.key, Purpose::TemporaryFile, seal.salt);
            opener
                .open(seal.number, seal.tag, &[], &mut bytes[offset..offset + length])
                .ok_or(io::ErrorKind::InvalidData)?;
            offset += length;
        }
        Ok(bytes.into())
    }
}

async fn run_blocking<T: Send + 'static>(
    scope: &Scope,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    scope.blocking(work).await.unwrap_or_else(|_| Err(io::ErrorKind::Interrupted.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_transport::world::EntropySource;
    use std::sync::atomic::AtomicU8;

    /// Returns other bytes at each call.
    #[derive(Default)]
    struct Counter(AtomicU8);

    impl EntropySource for Counter {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(self.0.fetch_add(1, Ordering::Relaxed) + 1);
        }
    }

    #[test]
    fn a_spool_file_has_only_ciphertext_and_detects_damage() {
        let file =
            EncryptedFile::new(tempfile::tempfile().unwrap(), Entropy::new(Counter::default()));
        let text = b"the same text in two blocks";
        let blocks = [file.append(text).unwrap(), file.append(text).unwrap()];
        assert_eq!(file.read(&blocks).unwrap(), text.repeat(2));

        let mut stored = vec![0; 2 * text.len()];
        file.file.read_exact_at(&mut stored, 0).unwrap();
        let (first, second) = stored.split_at(text.len());
        assert!(first != text && second != text && first != second);

        file.file.write_all_at(&[!second[0]], text.len() as u64).unwrap();
        assert_eq!(file.read(&blocks).unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(file.read(&blocks[..1]).unwrap(), text[..]);
    }
}
