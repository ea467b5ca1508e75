//! Buffers for reading and writing files. Large ones are aligned for direct IO, and come from a
//! pool.
//!
//! Allocating fresh memory would cost as much as the IO itself. The pool uses huge pages if the
//! system has any. With small pages, direct IO is split into many small requests, which on some
//! disks is slower than buffered IO.

use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_transport::lock::Mutex;
use memmap2::{Advice, MmapMut};
use std::ops::{Deref, DerefMut, Range};
use std::sync::LazyLock;

/// Writes of at least this many bytes can use direct IO.
pub const DIRECT_BYTES_MIN: usize = 128 * 1024;
/// Direct IO needs offsets, lengths and memory addresses that are multiples of this. No common disk
/// needs more.
pub const DIRECT_ALIGNMENT: usize = 4096;
/// Size of a pooled buffer: a piece of a chunk, plus its record's header and trailer.
const POOLED_BYTES: usize = DISK_PIECE_BYTES + 64 * 1024;
/// Number of pooled buffers. A buffer takes physical memory only after its first use.
const POOLED_MAX: usize = 64;

/// The pooled buffers of this process that are not in use.
static POOL: LazyLock<Mutex<Vec<&'static mut [u8]>>> = LazyLock::new(|| {
    let Ok(memory) = MmapMut::map_anon(POOLED_MAX * POOLED_BYTES) else { return Mutex::default() };
    // Huge pages are only an optimisation, so ignore errors.
    let _ = memory.advise(Advice::HugePage);
    Mutex::new(Box::leak(Box::new(memory)).chunks_mut(POOLED_BYTES).collect())
});

/// Memory for one read or write.
pub struct DiskBuffer {
    memory: Memory,
    /// The part of `memory` that this buffer exposes.
    used: Range<usize>,
}

enum Memory {
    Pooled(&'static mut [u8]),
    Own(Vec<u8>),
}

impl DiskBuffer {
    /// Returns a buffer of `length` bytes. It may contain other data, so the caller must overwrite
    /// all of it.
    #[must_use]
    pub fn new(length: usize) -> DiskBuffer {
        if length < DIRECT_BYTES_MIN {
            return DiskBuffer { memory: Memory::Own(vec![0; length]), used: 0..length };
        }

        if length <= POOLED_BYTES
            && let Some(bytes) = POOL.lock().pop()
        {
            return DiskBuffer { memory: Memory::Pooled(bytes), used: 0..length };
        }

        // The pool is empty, or its buffers are too small. Over-allocate, so that the buffer can
        // start at an aligned address.
        let allocation = vec![0; length + DIRECT_ALIGNMENT];
        let start = allocation.as_ptr().align_offset(DIRECT_ALIGNMENT);
        DiskBuffer { memory: Memory::Own(allocation), used: start..start + length }
    }
}

impl Deref for DiskBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.memory {
            Memory::Pooled(bytes) => &bytes[self.used.clone()],
            Memory::Own(bytes) => &bytes[self.used.clone()],
        }
    }
}

impl DerefMut for DiskBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.memory {
            Memory::Pooled(bytes) => &mut bytes[self.used.clone()],
            Memory::Own(bytes) => &mut bytes[self.used.clone()],
        }
    }
}

impl AsRef<[u8]> for DiskBuffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for DiskBuffer {
    fn drop(&mut self) {
        if let Memory::Pooled(bytes) = &mut self.memory {
            POOL.lock().push(std::mem::take(bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_buffers_are_aligned_also_when_the_pool_is_empty() {
        // Request more buffers than the pool has, and one that is too large for the pool.
        let lengths =
            (0..POOLED_MAX + 2).map(|number| DIRECT_BYTES_MIN + number).chain([POOLED_BYTES + 1]);
        let buffers: Vec<_> = lengths.map(|length| (length, DiskBuffer::new(length))).collect();
        for (length, buffer) in buffers {
            assert_eq!((buffer.len(), buffer.as_ptr().addr() % DIRECT_ALIGNMENT), (length, 0));
        }
    }
}
