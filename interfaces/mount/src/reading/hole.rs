//! Finds the holes and the data of a file, with its pending changes: `SEEK_HOLE` and `SEEK_DATA` of
//! lseek(2).
//!
//! A reported hole must have only zeros, because programs skip it. Zeros that were written count as
//! data.

use super::Reading;
use crate::error::stale_errno;
use crate::kernel::OpenFile;
use crate::state::dirty::DirtyBytes;
use dfs_client::SpanKind;
use dfs_core::types::range::FileSpan;
use rustix::io::Errno;

impl Reading {
    /// Returns the offset of the next hole or data at or after `offset`.
    ///
    /// The end of the file counts as a hole.
    pub async fn find_next(
        &self,
        file: &OpenFile,
        offset: u64,
        kind: SpanKind,
    ) -> Result<u64, Errno> {
        let size = file.inode.size();
        if offset >= size {
            return Err(Errno::NXIO);
        }

        let find = || self.find_received(file, (offset..size).into(), kind);
        let next_offset = find().await?;
        if kind == SpanKind::Hole {
            return Ok(next_offset.unwrap_or(size));
        }

        // The skipped hole may contain dirty mapped pages that the mount has not received yet.
        let hole = FileSpan::from(offset..next_offset.unwrap_or(size));
        let may_be_mapped = hole.length > 0 && file.inode.has_writers();
        if !may_be_mapped {
            return next_offset.ok_or(Errno::NXIO);
        }

        // Invalidate the hole, which makes the kernel write such pages back, and search again.
        self.kernel.drop_pages(&file.inode, hole).await;
        find().await?.ok_or(Errno::NXIO)
    }

    /// Searches a range for a hole or for data, ignoring dirty pages that only the kernel has.
    pub async fn find_received(
        &self,
        file: &OpenFile,
        span: FileSpan,
        kind: SpanKind,
    ) -> Result<Option<u64>, Errno> {
        self.with_current_revision(file, move || self.find_in_cached_revision(file, span, kind))
            .await
    }

    /// Searches the pending changes and the cached revision for a hole or for data.
    async fn find_in_cached_revision(
        &self,
        file: &OpenFile,
        mut rest: FileSpan,
        kind: SpanKind,
    ) -> Result<Option<u64>, Errno> {
        while rest.length > 0 {
            file.check_readable()?;
            let ((part, bytes), base) = {
                let state = file.inode.state.lock();
                (state.shown().first_part(rest), state.base().cloned())
            };

            // An unchanged part (`None`) is searched in the stored file, or is a hole if there is
            // none. Zeroed parts are holes, and written parts are data.
            let next_offset = match (bytes, base) {
                (None, Some(base)) => self
                    .context
                    .client
                    .find_in_revision(&base, part, kind)
                    .await
                    .map_err(stale_errno)?,
                (None | Some(DirtyBytes::Zero), _) => {
                    (kind == SpanKind::Hole).then_some(part.offset)
                }
                (Some(_), _) => (kind == SpanKind::Data).then_some(part.offset),
            };

            if next_offset.is_some() {
                return Ok(next_offset);
            }
            rest = (part.end()..rest.end()).into();
        }

        Ok(None)
    }
}
