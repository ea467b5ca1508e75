//! Retries the first change of a subqueue after a failure, or drops it.

use super::ChangeQueue;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::holder_state::LostChange;
use crate::files::settings::ClientSettings;
use dfs_core::lease::delegation::ChangeNumber;
use dfs_core::limit::PEER_BACKOFF;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::{BatchedChange, Change, UploadedBytes};
use std::sync::Arc;
use std::time::Duration;

impl ChangeQueue {
    /// Removes the cause of a refusal if possible. `time` is from before the batch was sent.
    pub(super) async fn handle_refusal(
        &self,
        number: ChangeNumber,
        request: &BatchedChange<UploadedBytes>,
        refusal: Refusal,
        time: ClusterTime,
    ) {
        let client = self.client();

        let error = match (refusal, request.key.session) {
            (Refusal::SessionEnded, Some(session)) => match client.resume(session).await {
                Ok(()) => return,
                Err(error) => error,
            },
            // Another mount got the directory after a revocation. The leader waits for its return
            // once this change leads a batch.
            (Refusal::Delegated(_), _) => ClientError::Refused(Refusal::Unavailable),
            (refusal, _) => ClientError::of_refusal(refusal, Subject::Cluster),
        };

        if let Change::Commit(commit) = &request.change {
            if commit.upload.as_ref().is_some_and(UploadedBytes::is_ahead) {
                client.prepared.handle_refused(&error);
            }

            self.holder().with_queue(|state, _| {
                let Some(item) = state.subqueues.get_mut(number) else { return };
                item.payload.tries.handle_refused(commit, &error, time);

                if is_upload_lost(&error) {
                    item.payload.has_lost_upload = true;
                    state.obsolete_uploads.extend(item.payload.take_upload());
                    state.subqueues.reset_upload(number, commit.upload.is_some());
                }
            });
        }
        self.retry_or_lose(number, error, self.holder().now());
    }

    /// Handles a failed attempt, begun at `started_at`, to store the first change of a subqueue.
    pub(super) fn retry_or_lose(
        &self,
        number: ChangeNumber,
        error: ClientError,
        started_at: Duration,
    ) {
        let client = self.client();

        let is_retried = self.holder().with_queue(|state, now| {
            let time_limit = retry_limit(&error, &client.settings, state.subqueues.is_write_back());
            let Some(item) = state.subqueues.get_mut(number) else { return false };
            let subqueue = item.subqueue;
            let change = &mut item.payload;
            if time_limit.is_some_and(|limit| change.failed_for >= limit) {
                return false;
            }

            change.failures = change.failures.saturating_add(1);
            let retry_at = now + PEER_BACKOFF.after(change.failures, client.world.entropy.number());
            if time_limit.is_some() {
                change.failed_for += retry_at.saturating_sub(started_at);
            }
            state.subqueues.pause(subqueue, retry_at);
            true
        });

        if is_retried {
            tracing::debug!(%error, "could not store a deferred change; retrying");
        } else {
            self.lose(number, &Arc::new(error));
        }
    }

    /// Drops a change and those that depend on it, and ends the delegation.
    pub(super) fn lose(&self, first: ChangeNumber, cause: &Arc<ClientError>) {
        let mut reports = Vec::new();
        let mut sessions = Vec::new();

        let numbers = self.holder().with_queue(|state, _| {
            state.holder.end();
            let numbers = state.subqueues.lose(first);

            for number in &numbers {
                state.overlay.discard(*number);
                let Some(item) = state.subqueues.get_mut(*number) else { continue };
                let pending = &mut item.payload;
                pending.loss.get_or_init(|| Arc::clone(cause));
                state.obsolete_uploads.extend(pending.take_upload());
                sessions.extend(pending.session);

                let change = LostChange {
                    subqueue: item.subqueue,
                    change: pending.change.clone(),
                    content: pending.content.clone(),
                    cause: Arc::clone(cause),
                };
                reports.push((std::mem::take(&mut pending.observers), change));
            }
            numbers
        });

        for session in sessions {
            self.client().sessions.record_failure(session);
        }
        for (observers, change) in reports {
            for observer in observers {
                observer.lost(&change);
            }
        }

        // Remove them last: until the observers are notified, later changes must find them here.
        for number in numbers {
            self.shared().state.lock().subqueues.remove(number);
        }
        self.shared().notify_all();
    }
}

/// Returns true if a new upload helps. Unlike a writer's, an upload here can expire while it waits.
fn is_upload_lost(error: &ClientError) -> bool {
    error.needs_new_upload()
        || matches!(
            error,
            ClientError::UploadGone { .. } | ClientError::Refused(Refusal::UploadGone)
        )
}

/// Returns how long a change is retried after `error`, or `None` if there is no limit.
fn retry_limit(
    error: &ClientError,
    settings: &ClientSettings,
    is_write_back: bool,
) -> Option<Duration> {
    // The upload itself has retried this. Later changes, such as removals, must not wait longer.
    if let ClientError::Refused(
        Refusal::DisksFull { .. } | Refusal::DisksFullWithSnapshots { .. },
    ) = error
    {
        return Some(Duration::ZERO);
    }
    if let ClientError::Refused(refusal) = error
        && let Some(limit) = settings.shortage_timeout(refusal)
    {
        return Some(limit);
    }

    match (error, error.kind()) {
        (_, ErrorKind::Unavailable) => None,
        // Without write-back, a program waits for the file and can report the failure.
        (_, ErrorKind::Storage) => (!is_write_back).then_some(settings.too_few_nodes_timeout),
        (ClientError::Refused(Refusal::CopiesPending { .. }), _) => Some(settings.repair_timeout),
        (ClientError::Refused(Refusal::TooManyUploads), _) => Some(settings.operation_timeout),
        _ if is_upload_lost(error) => Some(settings.operation_timeout),
        _ => Some(Duration::ZERO),
    }
}
