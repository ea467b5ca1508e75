//! Makes the kernel drop outdated attributes and pages.

use super::{Kernel, OpenFile};
use crate::inode::Inode;
use crate::interface::InodeNumber;
use crate::job::Jobs;
use dfs_core::types::range::FileSpan;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

impl Kernel {
    /// Expires the attributes of inodes in the mount, and then in the kernel.
    pub async fn expire_attributes(&self, inodes: &[Arc<Inode>]) {
        let now = Instant::now();
        let mut cached_numbers = Vec::new();
        for inode in inodes {
            let mut state = inode.state.lock();
            state.doubt(now);
            if state.kernel_mut().revoke_attributes() {
                cached_numbers.push(inode.number());
            }
        }

        if !cached_numbers.is_empty()
            && let Some(kernel) = self.cache.get().cloned()
        {
            let drop_attributes = move || {
                for number in cached_numbers {
                    kernel.drop_attributes(number);
                }
            };
            let _ = self.context.world.scope.blocking(drop_attributes).await;
        }
    }

    /// Makes the kernel drop an inode's attributes, and ignore those in flight.
    ///
    /// This needs no worker. Without pages, the kernel takes no lock that a request can hold.
    pub fn drop_attributes(&self, inode: InodeNumber) {
        if let Some(kernel) = self.cache.get() {
            kernel.drop_attributes(inode);
        }
    }

    /// Records a reply to `thread` with attributes that the kernel may cache for the time `valid`.
    pub fn handle_reply(&self, inode: &Inode, valid: Duration, thread: u32) {
        if !valid.is_zero() && !inode.state.lock().is_directory() {
            self.unhandled_replies.lock().insert(thread, inode.id);
        }
    }

    /// Records a request, which shows that its thread has handled all earlier replies.
    pub fn handle_request(&self, thread: u32) {
        self.unhandled_replies.lock().confirm(thread);
    }

    /// Returns true if a stalled thread may still give the kernel outdated attributes of a file.
    pub fn may_get_old_reply(&self, inode: &Inode) -> bool {
        let may_be_outdated = inode.state.lock().kernel().may_have_outdated_replies();
        may_be_outdated && self.unhandled_replies.lock().may_contain(inode.id)
    }

    /// Voids other threads' outdated replies, which the kernel could prefer to the one for `thread`.
    ///
    /// That voids the reply for `thread` too, so its `stat` asks again.
    pub async fn fence_old_replies(&self, inode: &Inode, thread: u32) {
        let has_old_reply = self.may_get_old_reply(inode);
        inode.state.lock().kernel_mut().restore_replies(has_old_reply);

        let is_needed = || inode.state.lock().kernel_mut().begin_fence(thread, Instant::now());
        let Some(kernel) = self.cache.get().filter(|_| is_needed()).cloned() else { return };

        // Concurrent lookups share one invalidation. A second could void their next requests.
        let _turn = self.fence_turn.lock().await;
        if is_needed() {
            let number = inode.number();
            let _ = self.context.world.scope.blocking(move || kernel.drop_attributes(number)).await;
            inode.state.lock().kernel_mut().finish_fence();
        }
    }

    /// Makes the kernel drop its cache of a file if the content has changed.
    ///
    /// This waits for the file's reads and writes, so the caller must not hold its write lock.
    pub async fn drop_outdated_cache(&self, inode: &Inode) {
        // Each change of content starts a new generation. Note the current one before blocking, so
        // that a change during the invalidation is not marked as handled.
        let Some(generation) = inode.state.lock().kernel().missed_generation() else { return };
        let Some(kernel) = self.cache.get().cloned() else { return };

        let number = inode.number();
        let _ = self.context.world.scope.blocking(move || kernel.drop_content(number)).await;
        inode.state.lock().kernel_mut().handle_pages_dropped(generation);
    }

    /// Makes the kernel write back a file's dirty pages, and drop all of them.
    pub async fn drop_cache(&self, inode: &Inode) {
        inode.state.lock().kernel_mut().outdate_pages();
        self.drop_outdated_cache(inode).await;
    }

    /// Raises the kernel's size of a file to include a byte. The byte does not stay cached.
    pub async fn store_byte(&self, inode: &Inode, offset: u64, byte: u8) {
        let Some(kernel) = self.cache.get().cloned() else { return };
        let number = inode.number();

        let store = move || kernel.store_byte(number, offset, byte);
        let _ = self.context.world.scope.blocking(store).await;
        self.drop_cache(inode).await;
    }

    /// Drops outdated pages if the kernel cannot detect the change from the attributes.
    ///
    /// In all other cases, dropping pages is harmful: the kernel would ignore the reply that it is
    /// waiting for, and miss a new size.
    pub async fn drop_unnoticed_stale_pages(&self, inode: &Inode) {
        if inode.state.lock().shown().has_unnoticed_stale_pages(Instant::now()) {
            self.drop_outdated_cache(inode).await;
        }
    }

    /// Drops outdated pages after a change through `file`, if any handle may use the cache.
    pub async fn update_cache(&self, file: &OpenFile) {
        // A direct handle bypasses the page cache, but its mappings and other handles do not.
        let may_use_pages = !file.is_direct || {
            let state = file.inode.state.lock();
            state.handles().has_several() || (file.can_map && state.kernel().has_read())
        };

        if may_use_pages {
            self.drop_outdated_cache(&file.inode).await;
        }
    }

    /// Like [`Kernel::update_cache`] for a direct write, which may be one of a deep queue.
    pub async fn update_cache_after_write(&self, file: &OpenFile) {
        // An invalidation waits for read-ahead, which waits for one of the kernel's background
        // slots. Queued writes must not fill them all. Without a permit, the next read sees the new
        // mtime, and a background job updates mappings.
        if let Ok(_permit) = self.cache_updates.try_acquire() {
            self.update_cache(file).await;
        }
    }

    /// Adds a job for each open file whose outdated pages must be dropped now.
    ///
    /// Memory-mapped pages are read without any request, so nothing else would refresh them. Each
    /// file has its own job, because an invalidation blocks while it has stalled reads or writes.
    pub fn start_invalidations<'a>(&'a self, jobs: &mut Jobs<'a>) {
        for file in self.open_files().iter().filter(|file| file.can_use_pages()) {
            // A flag is returned only if the file needs a job. It stays set while the job runs,
            // which prevents a second one.
            if let Some(flag) = file.inode.state.lock().kernel_mut().poll_drop_job(Instant::now()) {
                let inode = Arc::clone(&file.inode);
                jobs.add(flag.set_during(async move { self.drop_outdated_cache(&inode).await }));
            }
        }
    }

    /// Makes the kernel write back and drop the pages in a range.
    pub async fn drop_pages(&self, inode: &Inode, span: FileSpan) {
        let Some(kernel) = self.cache.get().cloned() else { return };
        let number = inode.number();
        let _ = self.context.world.scope.blocking(move || kernel.drop_pages(number, span)).await;
    }

    /// Drops the pages that programs have written, so that the kernel may keep all others.
    ///
    /// Returns false if it must not keep them, and has dropped nothing.
    pub async fn drop_written_pages(&self, inode: &Inode) -> bool {
        let (last_write, spans) = {
            let state = inode.state.lock();
            if state.shown().old_mtime().is_none() {
                return false;
            }
            state.kernel().kept_pages.written_spans()
        };

        if !spans.is_empty()
            && let Some(kernel) = self.cache.get().cloned()
        {
            let number = inode.number();
            let drop_pages = move || {
                for span in spans {
                    kernel.drop_pages(number, span);
                }
            };
            let _ = self.context.world.scope.blocking(drop_pages).await;
            inode.state.lock().kernel_mut().kept_pages.handle_dropped(last_write);
        }
        true
    }

    /// Makes the kernel write back a file's dirty mapped pages, by invalidating them.
    pub async fn flush_mapping(&self, file: &OpenFile) {
        if file.is_writer && file.can_use_pages() {
            self.drop_cache(&file.inode).await;
        }
    }

    /// Makes the kernel write the changed pages of all mappings.
    pub async fn flush_mappings(&self) {
        for file in &self.open_files() {
            self.flush_mapping(file).await;
        }
    }
}
