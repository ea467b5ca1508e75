//! The lines of the audit log that are not in the metadata: refusals, and requests that change
//! nothing, but reveal a secret.
//!
//! They wait here until the node's audit log takes them. Secrets are never logged.

use dfs_core::limit::AUDITED_REFUSALS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ANONYMOUS, AccessKeyId};
use dfs_core::types::time::WallTime;
use dfs_metadata::{Caller, Entry, Outcome};
use dfs_transport::lock::Mutex;
use dfs_transport::refusal::explain_refusal;
use dfs_transport::world::WallClock;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// A request that only this node knows of.
#[derive(Clone, Debug)]
pub struct AuditedRequest {
    /// When it ended.
    pub at: WallTime,
    /// The user's name. Empty if the request was signed with an unknown access key.
    pub user: String,
    /// The access key that signed it, if any.
    pub access_key: Option<AccessKeyId>,
    /// The gateway through which it came, if any.
    pub gateway: Option<String>,
    /// Its name or its description.
    pub request: String,
    /// Why it was refused, if it was.
    pub reason: Option<String>,
}

/// The requests that wait for the audit log, and that log's state.
pub struct AuditQueue {
    clock: Arc<dyn WallClock>,
    /// The requests, and the number of later ones that did not fit.
    waiting: Mutex<(Vec<AuditedRequest>, u64)>,
    /// Signals a new request.
    pub added: Notify,
    /// True if this node writes an audit log. Otherwise nothing is queued.
    pub is_enabled: AtomicBool,
    /// True if the last write to the log failed.
    pub is_failing: AtomicBool,
}

impl AuditQueue {
    pub(crate) fn new(clock: Arc<dyn WallClock>) -> AuditQueue {
        AuditQueue {
            clock,
            waiting: Mutex::default(),
            added: Notify::new(),
            is_enabled: AtomicBool::default(),
            is_failing: AtomicBool::default(),
        }
    }

    /// Returns true if this node writes an audit log.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    /// Queues a request with its `refusal`, unless that is retryable.
    ///
    /// `key_user` owns the access key that signed the request, if any.
    pub fn add(
        &self,
        caller: &Caller,
        key_user: Option<&str>,
        request: &str,
        refusal: Option<&Refusal>,
    ) {
        if !self.is_enabled() || refusal.is_some_and(Refusal::is_retryable) {
            return;
        }

        let (user, access_key, gateway) = match caller {
            Caller::Signed { signer, gateway } => {
                // A sign-in with an ID token is unsigned, but has a user.
                let unknown = if signer.key_id().is_some() { "" } else { ANONYMOUS };
                (key_user.unwrap_or(unknown), signer.key_id().cloned(), Some(gateway.clone()))
            }
            _ => (caller.name(), None, None),
        };

        let (requests, lost) = &mut *self.waiting.lock();
        if requests.len() < AUDITED_REFUSALS_MAX {
            requests.push(AuditedRequest {
                at: self.clock.now(),
                user: user.to_owned(),
                access_key,
                gateway,
                request: request.to_owned(),
                reason: refusal.map(|refusal| explain_refusal(refusal).to_string()),
            });
        } else {
            *lost += 1;
        }
        self.added.notify_one();
    }

    /// Removes the queued requests. Also returns the number of later ones that were lost.
    pub fn take(&self) -> (Vec<AuditedRequest>, u64) {
        std::mem::take(&mut *self.waiting.lock())
    }
}

/// A proposed change, which is queued once its result is known.
pub(crate) struct AuditedChange {
    queue: Arc<AuditQueue>,
    caller: Caller,
    key_user: Option<String>,
    /// The command, or each change of a batch.
    requests: Vec<String>,
    /// True if the metadata records the changes itself. It cannot before format level 5.
    is_recorded: bool,
}

impl AuditedChange {
    /// Describes a client's log entry, unless the metadata will have all that the log needs.
    pub(crate) fn of(
        queue: &Arc<AuditQueue>,
        entry: &Entry,
        key_user: Option<String>,
        is_recorded: bool,
    ) -> Option<AuditedChange> {
        let can_fail_in_part = matches!(entry.command, dfs_metadata::Command::CheckedBatch(_));
        let is_needed = queue.is_enabled() && (can_fail_in_part || !is_recorded);
        (is_needed && entry.caller != Caller::Cluster).then(|| AuditedChange {
            queue: queue.clone(),
            caller: entry.caller.clone(),
            key_user,
            requests: entry.parts().iter().map(|part| part.command.to_string()).collect(),
            is_recorded,
        })
    }

    /// Queues the changes that the metadata lacks, and the one at which a batch was refused.
    pub(crate) fn record(self, outcome: &Outcome) {
        let add = |request: &str, refusal| {
            self.queue.add(&self.caller, self.key_user.as_deref(), request, refusal);
        };
        if !self.is_recorded {
            self.requests
                .iter()
                .take(outcome.applied_parts())
                .for_each(|request| add(request, None));
        }

        if let Outcome::CheckedBatch(batch) = outcome
            && let Some(refusal) = &batch.refusal
            && !matches!(refusal, Refusal::Delegated(_))
            && let Some(request) = self.requests.get(batch.results.len())
        {
            add(request, Some(refusal));
        }
    }
}
