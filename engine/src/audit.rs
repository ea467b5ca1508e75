//! The lines of the audit log: one for each change that a client has made, and one for each request that was refused.
//!
//! A line is a `tracing` event with the target [`AUDIT_TARGET`]. It costs nothing unless the process subscribes to that target.

use dfs_core::meta::{Caller, Command, Entry};
use dfs_core::refusal::Refusal;
use tracing::Level;

/// The target of the events.
pub const AUDIT_TARGET: &str = "audit";

/// A change that is recorded if it takes effect.
pub(crate) struct AuditedChange {
    caller: Caller,
    request: String,
}

impl AuditedChange {
    /// Describes an entry, if there is an audit log and a client has asked for the entry.
    pub(crate) fn of(entry: &Entry) -> Option<AuditedChange> {
        if entry.caller == Caller::Cluster || !tracing::enabled!(target: AUDIT_TARGET, Level::INFO) {
            return None;
        }
        let request = match &entry.command {
            Command::DeleteFiles(delete) => {
                format!("delete {:?}", Vec::from_iter(delete.files.iter().map(|file| file.path.to_string())))
            }
            command => command.to_string(),
        };
        Some(AuditedChange { caller: entry.caller.clone(), request })
    }

    pub(crate) fn record(self) {
        let (user, request) = (self.caller.name(), self.request.as_str());
        tracing::info!(name: "change", target: AUDIT_TARGET, user, outcome = "done", request);
    }
}

/// Records that a request was refused, unless the sender only has to retry. `request` is its name in the table of requests.
pub fn record_refusal(caller: &Caller, request: &str, refusal: &Refusal) {
    if !refusal.is_retryable() {
        tracing::info!(name: "refusal", target: AUDIT_TARGET, user = caller.name(), outcome = "refused", request, reason = %refusal);
    }
}
