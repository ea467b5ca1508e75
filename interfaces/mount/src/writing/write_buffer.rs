//! Keeps written bytes until they are stored: in memory up to a limit, and then in temporary files.

use crate::context::{BufferMemory, DirtyMemory};
use crate::error::errno;
use crate::inode::Inode;
use crate::limit::{DIRTY_RANGES_MAX, WRITE_OVERHEAD_BYTES};
use crate::state::InodeState;
use crate::state::dirty::DirtyBytes;
use crate::writing::part_source::{BaseReader, PartSource, SpillReader};
use crate::writing::written_bytes::{WrittenBytes, temporary_file_errno};
use bytes::Bytes;
use dfs_client::{Client, ReadCache};
use dfs_core::types::range::FileSpan;
use dfs_transport::world::Worker;
use rustix::io::Errno;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory and the temporary directory that the written bytes of all files share.
pub struct WriteBuffer {
    /// Reads and writes the temporary files, in order.
    spill_worker: Worker,
    directory: PathBuf,
    memory: Arc<BufferMemory>,
    /// The number of dirty ranges in all files at the last count.
    dirty_ranges: AtomicUsize,
}

/// Written bytes that count against the memory limit until they are dropped.
struct CountedBytes {
    bytes: Vec<u8>,
    _memory: DirtyMemory,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl WriteBuffer {
    pub fn new(spill_worker: Worker, directory: PathBuf, memory: Arc<BufferMemory>) -> WriteBuffer {
        WriteBuffer { spill_worker, directory, memory, dirty_ranges: AtomicUsize::new(0) }
    }

    /// Copies the bytes of a write request. Never waits for other requests.
    pub fn receive(&self, bytes: &[u8]) -> WrittenBytes {
        WrittenBytes::receive(bytes, &self.memory.pool, &self.directory)
    }

    /// Returns the bytes of a write request, from memory or from their temporary file.
    pub async fn load(&self, bytes: WrittenBytes) -> Result<Vec<u8>, Errno> {
        let outcome = if bytes.is_in_temporary_file() {
            self.spill_worker.run(|| bytes.load()).await.map_err(errno)?
        } else {
            bytes.load()
        };
        outcome.map_err(temporary_file_errno)
    }

    /// Buffers a write at `offset` in memory or in a temporary file, and returns its location.
    pub async fn keep(
        &self,
        inode: &Inode,
        offset: u64,
        bytes: WrittenBytes,
    ) -> Result<DirtyBytes, Errno> {
        if let Some(memory) = self.memory.try_reserve_dirty(bytes.len() + WRITE_OVERHEAD_BYTES) {
            let bytes = self.load(bytes).await?;
            return Ok(DirtyBytes::Memory(
                offset,
                Bytes::from_owner(CountedBytes { bytes, _memory: memory }),
            ));
        }

        // Memory is full, so write to the inode's temporary (spill) file, which is created on first
        // use.
        let spill = inode.state.lock().begin_spill(bytes.len() as u64);
        let directory = self.directory.clone();
        let write = move || {
            let file = match spill {
                Some(file) => file,
                None => Arc::new(tempfile::tempfile_in(directory)?),
            };
            file.write_all_at(&bytes.load()?, offset).map(|()| file)
        };

        let file =
            self.spill_worker.run(write).await.map_err(errno)?.map_err(temporary_file_errno)?;
        inode.state.lock().handle_spilled(file);
        Ok(DirtyBytes::Spilled)
    }

    /// Starts to read ranges of a file as it is now, with its pending changes.
    pub fn source(
        &self,
        client: &Client,
        cache: Option<Arc<ReadCache>>,
        state: &InodeState,
        spans: &[FileSpan],
    ) -> PartSource {
        // Split the ranges into changed and unchanged parts. `base` downloads the unchanged ones,
        // and `spill` reads the changes that are in the temporary file.
        let parts: Vec<_> = spans.iter().flat_map(|span| state.shown().parts(*span)).collect();
        PartSource {
            base: state.base().and_then(|base| BaseReader::start(client, cache, base, &parts)),
            parts: parts.into(),
            spill: state
                .pending()
                .spill()
                .map(|file| SpillReader { file, worker: self.spill_worker.clone() }),
            writes: None,
        }
    }

    /// Counts the dirty ranges again. `files` are all files with pending changes.
    pub fn count_ranges(&self, files: &[Arc<Inode>]) {
        let count = files.iter().map(|inode| inode.state.lock().pending().dirty().count()).sum();
        self.dirty_ranges.store(count, Ordering::Relaxed);
    }

    /// Returns true if all files together had too many dirty ranges at the last count.
    pub fn has_too_many_ranges(&self) -> bool {
        self.dirty_ranges.load(Ordering::Relaxed) > DIRTY_RANGES_MAX
    }
}
