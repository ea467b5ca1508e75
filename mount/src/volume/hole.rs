//! Finds the holes and the data of a file, with its pending changes: `SEEK_HOLE` and `SEEK_DATA` of lseek(2).
//!
//! A reported hole must have only zeros, because programs skip it. Zeros that were written count as data.

use super::{OpenFile, Volume};
use crate::dirty::DirtyBytes;
use crate::error::stale_errno;
use dfs_client::SpanKind;
use dfs_core::range::FileSpan;
use rustix::io::Errno;
use std::sync::Arc;

impl Volume {
    /// Returns the offset of the first byte of this kind from `offset` on. The end of the file counts as a hole.
    pub async fn find_next(self: &Arc<Self>, file: &OpenFile, offset: u64, kind: SpanKind) -> Result<u64, Errno> {
        let size = file.inode.size();
        if offset >= size {
            return Err(Errno::NXIO);
        }
        let find = || self.with_current_revision(file, move || self.find_known(file, (offset..size).into(), kind));
        let found = find().await?;
        if kind == SpanKind::Hole {
            return Ok(found.unwrap_or(size));
        }
        let skipped = FileSpan::from(offset..found.unwrap_or(size));
        let may_be_mapped = skipped.length > 0 && file.inode.state.lock().handles().has_writers();
        let Some(kernel) = self.kernel.get().filter(|_| may_be_mapped).cloned() else {
            return found.ok_or(Errno::NXIO);
        };
        // A mapping may have changed pages in the hole. The kernel writes them before it drops them.
        let number = file.inode.number();
        let _ = self.world.scope.blocking(move || kernel.drop_pages(number, skipped)).await;
        find().await?.ok_or(Errno::NXIO)
    }

    async fn find_known(&self, file: &OpenFile, mut rest: FileSpan, kind: SpanKind) -> Result<Option<u64>, Errno> {
        while rest.length > 0 {
            file.check_readable()?;
            let ((part, bytes), base) = {
                let state = file.inode.state.lock();
                (state.pending().dirty().first_part(rest), state.base().cloned())
            };
            let found = match (bytes, base) {
                (None, Some(base)) => self.client.find_in_revision(&base, part, kind).await.map_err(stale_errno)?,
                (None | Some(DirtyBytes::Zero), _) => (kind == SpanKind::Hole).then_some(part.offset),
                (Some(_), _) => (kind == SpanKind::Data).then_some(part.offset),
            };
            if found.is_some() {
                return Ok(found);
            }
            rest = (part.end()..rest.end()).into();
        }
        Ok(None)
    }
}
