//! Runs the uploads and batches of deferred changes side by side, in one task.

use super::ChangeQueue;
use super::batch::RunningBatch;
use crate::files::commit::ContentCache;
use crate::files::holder_state::queue::QueueState;
use crate::files::transfer::upload::{self, StageRequest};
use bytes::Bytes;
use dfs_core::lease::delegation::UploadTicket;
use dfs_core::wire::metadata::{Change, CommitTarget, UploadTarget};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Maximum number of concurrent uploads.
const UPLOADS_MAX: usize = 16;

/// An upload that is about to start.
struct DueUpload {
    ticket: UploadTicket,
    target: UploadTarget,
    content: Bytes,
    cache: Arc<dyn ContentCache>,
    needs_open_upload: bool,
}

impl ChangeQueue {
    /// Stores the deferred changes, and returns ended delegations.
    ///
    /// It can be called again after a panic.
    pub async fn run(self) -> ! {
        let holder = self.holder();
        let client = self.client();
        holder.with_queue(|state, _| state.subqueues.restart());
        self.shared().notify_all();

        let mut uploads = FuturesUnordered::new();
        let mut batches = FuturesUnordered::new();
        let mut aborts = FuturesUnordered::new();

        loop {
            let polled_at = holder.now();
            while uploads.len() < UPLOADS_MAX
                && let Some(upload) = holder.with_queue(next_upload)
            {
                uploads.push(Box::pin(self.upload(upload)));
            }
            while let Some(batch) = holder.with_queue(|state, now| self.next_batch(state, now)) {
                batches.push(Box::pin(batch.send_deferred()));
            }
            let obsolete_uploads =
                holder.with_queue(|state, _| std::mem::take(&mut state.obsolete_uploads));
            for upload in obsolete_uploads {
                aborts.push(async move { client.abort_staged(&upload).await });
            }

            let pause = holder.with_queue(|state, now| {
                let times = [state.subqueues.wake_at(polled_at), state.holder.rest_ends_at()];
                times.into_iter().flatten().min().map(|time| time.saturating_sub(now))
            });
            tokio::select! {
                biased;
                Some(()) = batches.next() => {}
                Some(()) = uploads.next() => {}
                Some(()) = aborts.next() => {}
                () = self.shared().work.notified() => {}
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    }

    /// Takes a batch that is due. It is empty if only a delegation remains to be returned.
    fn next_batch(&self, state: &mut QueueState, now: Duration) -> Option<RunningBatch<'_>> {
        if state.holder.has_unreturned() {
            let everything = state.subqueues.barrier(|_| true);
            state.subqueues.hurry(&everything);
        }

        let batch = state.subqueues.next_batch(now);
        let is_return_due = state.subqueues.is_empty() && state.holder.due_return().is_some();
        (batch.is_some() || is_return_due).then(|| RunningBatch::new(self, state, batch, &[], now))
    }

    async fn upload(&self, upload: DueUpload) {
        let DueUpload { ticket, target, content, cache, needs_open_upload } = upload;
        let client = self.client();
        let request =
            StageRequest { cache: Some(&*cache), needs_open_upload, ..StageRequest::new(target) };

        // Refresh the cluster time meanwhile, so that the batch need not wait for it.
        let started_at = self.holder().now();
        let staging = Box::pin(upload::stage(client, content, request));
        let (result, _) = tokio::join!(biased; staging, client.leader.refresh_time());

        let failure = self.holder().with_queue(|state, _| {
            match (state.subqueues.end_upload(ticket, result.is_ok()), result) {
                (Some(item), Ok(upload)) => item.payload.upload = upload,
                (None, Ok(upload)) => state.obsolete_uploads.push(upload),
                (Some(_), Err(error)) if ticket.is_first => return Some(error),
                (_, Err(_)) => {}
            }
            None
        });

        if let Some(error) = failure {
            self.retry_or_lose(ticket.change, error, started_at);
        }
        self.shared().progress.notify_waiters();
    }
}

fn next_upload(state: &mut QueueState, now: Duration) -> Option<DueUpload> {
    let ticket = state.subqueues.next_upload(now)?;
    let change = &state.subqueues.get_mut(ticket.change)?.payload;
    let Change::Commit(commit) = &change.change else { unreachable!("only commits have content") };

    // Name only what the cluster knows. A new directory has the rights and quotas of its parent.
    let overlay = &state.overlay;
    let target = match &commit.target {
        CommitTarget::Inode(id) if !overlay.is_unstored(*id) => UploadTarget::Inode(*id),
        CommitTarget::Inode(id) => UploadTarget::Nameless(overlay.stored_ancestor(*id)),
        CommitTarget::Path(path, _) => UploadTarget::Nameless(overlay.stored_ancestor(path.start)),
        _ => unreachable!("other commits are not predicted"),
    };

    Some(DueUpload {
        ticket,
        target,
        content: change.content.clone(),
        cache: Arc::clone(&change.cache),
        needs_open_upload: change.has_lost_upload,
    })
}
