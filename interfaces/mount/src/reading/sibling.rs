//! Reads ahead across files: locates and prefetches the small siblings of a file that is read.
//!
//! The siblings come from the lease cache. A stale one only wastes a request, because reads find
//! cached blocks by the blobs of the current revision.

use super::Reading;
use crate::entry_name::EntryName;
use crate::inode::Inode;
use crate::limit::PREFETCH_WINDOW_FILES;
use dfs_client::{ClientError, FileInfo, InodeId};
use std::os::unix::ffi::OsStrExt;

impl Reading {
    /// Prepares the first read of a small file, and the reads that probably follow it.
    pub(super) async fn read_siblings_ahead(
        &self,
        inode: &Inode,
        file: &FileInfo,
    ) -> Result<(), ClientError> {
        let Some(EntryName { directory, name }) = self.names.live.first_name(inode.id) else {
            return Ok(());
        };
        let name = name.as_bytes();

        let siblings = || self.without_read_files(self.window_after(directory, name));
        self.context.client.locate_with_siblings(&self.context.read_cache, file, siblings).await?;

        let previous_name = self.directory_reads.lock().handle_read(directory, name);
        if let Some(previous_name) = previous_name
            && self.context.read_cache.can_prefetch()
        {
            // Shuffled reads in a large directory rarely stay within a window.
            let mut window = self.window_after(directory, &previous_name);
            if window.iter().any(|sibling| sibling.inode == file.inode) {
                // `ls -l` reads symbolic links, but not the files beside them.
                window.retain(|sibling| sibling.attributes.file_type == file.attributes.file_type);
                self.context
                    .client
                    .prefetch(&self.context.read_cache, self.without_read_files(window));
            }
        }
        Ok(())
    }

    /// Returns the files that follow a name. The directory's first file follows its last one.
    fn window_after(&self, directory: InodeId, name: &[u8]) -> Vec<FileInfo> {
        let mut files = self.context.leases.cached_files(directory, name, PREFETCH_WINDOW_FILES);
        let first_files =
            self.context.leases.cached_files(directory, b"", PREFETCH_WINDOW_FILES - files.len());
        files.extend(first_files.into_iter().take_while(|file| file.name.as_bytes() < name));
        files
    }

    /// Removes the files whose current bytes are queued, or probably still in the kernel.
    fn without_read_files(&self, mut files: Vec<FileInfo>) -> Vec<FileInfo> {
        files.retain(|file| {
            !file.commit.is_provisional() && !self.names.live.has_pages(file.revision())
        });
        files
    }
}
