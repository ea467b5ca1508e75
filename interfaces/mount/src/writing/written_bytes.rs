//! Holds the bytes of a write request while it waits for its file's lock.

use dfs_client::MemoryPool;
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use tokio::sync::OwnedSemaphorePermit;

/// The bytes of one write request, held in memory or in a temporary file until it is handled.
pub struct WrittenBytes(Place);

/// Where the bytes wait: in memory, or in a temporary file.
enum Place {
    Memory { bytes: Vec<u8>, _permit: Option<OwnedSemaphorePermit> },
    TemporaryFile { file: io::Result<File>, length: usize },
}

impl From<Vec<u8>> for WrittenBytes {
    fn from(bytes: Vec<u8>) -> WrittenBytes {
        WrittenBytes(Place::Memory { bytes, _permit: None })
    }
}

impl WrittenBytes {
    /// Copies bytes to memory, or to a temporary file if the budget `memory` is used up.
    ///
    /// If writing that file fails, [`WrittenBytes::load`] reports the error.
    pub(crate) fn receive(bytes: &[u8], memory: &MemoryPool, directory: &Path) -> WrittenBytes {
        if let Some(permit) = memory.try_reserve(bytes.len()) {
            return WrittenBytes(Place::Memory { bytes: bytes.to_vec(), _permit: Some(permit) });
        }

        let file = tempfile::tempfile_in(directory)
            .and_then(|mut file| file.write_all(bytes).map(|()| file));
        WrittenBytes(Place::TemporaryFile { file, length: bytes.len() })
    }

    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Place::Memory { bytes, .. } => bytes.len(),
            Place::TemporaryFile { length, .. } => *length,
        }
    }

    /// Returns true if the bytes are in a temporary file.
    pub(crate) fn is_in_temporary_file(&self) -> bool {
        matches!(self.0, Place::TemporaryFile { .. })
    }

    /// Returns the bytes and releases their memory permit. Blocks if they are in a temporary file.
    pub(crate) fn load(self) -> io::Result<Vec<u8>> {
        match self.0 {
            Place::Memory { bytes, .. } => Ok(bytes),
            Place::TemporaryFile { file, length } => {
                let mut bytes = vec![0; length];
                file?.read_exact_at(&mut bytes, 0).map(|()| bytes)
            }
        }
    }
}

/// Logs the failure of a temporary file, and returns the error number for a program.
pub(crate) fn temporary_file_errno(error: io::Error) -> Errno {
    tracing::warn!(
        %error,
        "cannot use a temporary file; free up space, or mount with another --temp-dir"
    );
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}
