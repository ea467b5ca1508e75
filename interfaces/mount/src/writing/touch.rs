//! Advances the mtimes of files that are being written, so that they do not look finished.

use super::Writing;
use crate::inode::Inode;
use crate::limit::{TOUCH_INTERVAL, UPDATED_FILES_MAX};
use dfs_core::limit::TOUCHED_FILES_MAX;
use dfs_core::wire::metadata::{FileTouch, TouchFiles};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::{Instant, sleep};

impl Writing {
    /// Sends one request per [`TOUCH_INTERVAL`], for as long as any file is due.
    pub async fn touch_written_files(&self) {
        while let Some(files) = self.files_to_touch() {
            let (skipped_files, ()) =
                tokio::join!(biased; self.touch(files), sleep(TOUCH_INTERVAL));

            // Another machine may only have changed the mode or the name. Touches then continue
            // with the new ctime, so fetch that just before the next request.
            for files in skipped_files.chunks(UPDATED_FILES_MAX) {
                join_all(files.iter().map(|(inode, _)| self.names.refresh(inode))).await;
                for (inode, touch) in files {
                    inode.state.lock().commits().handle_skipped_touch(*touch, Instant::now());
                }
            }
        }
    }

    /// Returns the files for the next request, or `None` if no file is due.
    fn files_to_touch(&self) -> Option<Vec<Arc<Inode>>> {
        let now = Instant::now();
        let mut candidates = Vec::new();
        for inode in self.losses.changed_files() {
            let state = inode.state.lock();
            let Some(candidate) = state.plan().touch_candidate(now) else { continue };
            let id = state.id();
            let subqueue = state.subqueue();
            drop(state);

            // A touch must not overtake the file's deferred changes, or follow lost ones.
            if !self.context.queue.is_queued(id) && self.losses.check_subqueue(subqueue).is_ok() {
                candidates.push((candidate, inode));
            }
        }
        if !candidates.iter().any(|(candidate, _)| candidate.is_due) {
            return None;
        }

        // If there are too many files, they take turns.
        candidates.sort_by_key(|(candidate, _)| candidate.last_sent);
        Some(candidates.into_iter().take(TOUCHED_FILES_MAX).map(|(_, inode)| inode).collect())
    }

    /// Sends one request. Returns the files that the cluster skipped.
    async fn touch(&self, files: Vec<Arc<Inode>>) -> Vec<(Arc<Inode>, FileTouch)> {
        let time = self.context.now();
        let touches: Vec<_> =
            files.iter().map(|inode| inode.state.lock().commits().begin_touch(time)).collect();

        // No program gets an error, because its write-back meets the same obstacle.
        let request = TouchFiles { files: touches.clone() };
        let outcome = Box::pin(self.context.client.tree().touch_files(request)).await;
        let skipped_ids = outcome.map(BTreeSet::from_iter);

        let now = Instant::now();
        let mut skipped_files = Vec::new();
        for (inode, touch) in files.into_iter().zip(touches) {
            match &skipped_ids {
                Ok(ids) if ids.contains(&touch.inode) => skipped_files.push((inode, touch)),
                Ok(_) => inode.state.lock().commits().handle_touched(touch, now),
                Err(_) => inode.state.lock().commits().handle_skipped_touch(touch, now),
            }
        }
        skipped_files
    }
}
