//! Makes up for what Linux does around a write that bypasses its page cache (`fuse_direct_IO`).
//!
//! It may send all parts of a large write at once. And if a write beyond the end fails, it
//! truncates the file to the size that it has cached, which may lack other machines' data. That
//! request looks like an ftruncate(2) through the same handle, so only `/proc` tells them apart.

use super::FileSystem;
use crate::interface::{HandleNumber, SystemCall, WriteOrigin};
use crate::kernel::OpenFile;
use rustix::io::Errno;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// Records a write as failed when it is dropped, which a fatal signal also causes.
struct UnfinishedWrite<'a>(&'a OpenFile);

impl Drop for UnfinishedWrite<'_> {
    fn drop(&mut self) {
        self.0.has_failed_write.store(true, Ordering::Relaxed);
    }
}

impl FileSystem {
    /// Runs all steps of a write request. Must first be polled in the order of the requests.
    pub(crate) async fn run_write(
        &self,
        handle: HandleNumber,
        origin: WriteOrigin,
        steps: impl Future<Output = Result<(), Errno>>,
    ) -> Result<(), Errno> {
        let file = self.volume.kernel.file(handle)?;
        let flags = file.direct_flags(origin).unwrap_or(0);
        let unfinished = (flags & libc::O_DIRECT != 0).then(|| {
            file.inode.state.lock().add_direct_writer();
            UnfinishedWrite(&file)
        });

        // Other writes have offsets, and could not share a commit if they took turns.
        let is_append = flags & libc::O_APPEND != 0;
        let _turn = if is_append { Some(file.append_turn.lock().await) } else { None };

        steps.await?;
        std::mem::forget(unfinished);
        Ok(())
    }
}

/// Returns false if a truncation must be skipped, because no program may have asked for it.
///
/// If `/proc` does not show its cause, fails with `ESTALE` if it could remove another machine's data.
pub(super) async fn admit_truncation(
    files: &FileSystem,
    file: &OpenFile,
    size: u64,
) -> Result<bool, Errno> {
    let call = files.volume.kernel.system_call(files.caller.thread).await;
    let has_failed_write = file.has_failed_write.swap(false, Ordering::Relaxed);
    match call {
        // Another machine can extend the file at any moment, so keep even this write's own parts.
        SystemCall::Write => return Ok(!file.inode.state.lock().lifecycle().is_shared()),
        SystemCall::Truncate => return Ok(true),
        _ if !has_failed_write => return Ok(true),
        _ => {}
    }

    file.check()?;
    file.inode.state.lock().doubt(Instant::now());
    files.volume.reading.confirm(&file.inode).await?;

    let state = file.inode.state.lock();
    let is_risky = size < state.size() && state.kernel().has_remote_change(file.opened_at);
    if is_risky { Err(Errno::STALE) } else { Ok(size != state.size()) }
}
