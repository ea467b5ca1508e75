//! The audit log, which has one line for each change by a client and for each refused request.
//!
//! A line is a `tracing` event with the target [`AUDIT_TARGET`]. It costs nothing unless the
//! process subscribes to that target. If a request came through a gateway, its line also names the
//! gateway and the access key. Secrets are never logged.

use dfs_core::model::ANONYMOUS;
use dfs_core::model::refusal::Refusal;
use dfs_metadata::{Caller, Entry, Outcome};
use tracing::Level;

/// The `tracing` target of audit events.
pub const AUDIT_TARGET: &str = "audit";

/// A proposed change. It is written to the audit log once it has taken effect.
pub(crate) struct AuditedChange {
    caller: Caller,
    /// The owner of the access key that signed the request.
    key_user: Option<String>,
    /// The command, or each change of a batch.
    requests: Vec<String>,
}

impl AuditedChange {
    /// Describes a log entry for the audit log.
    ///
    /// Returns `None` if auditing is off, or if the cluster itself proposed the entry. `key_user`
    /// owns the access key that signed the request.
    pub(crate) fn of(entry: &Entry, key_user: Option<String>) -> Option<AuditedChange> {
        if entry.caller == Caller::Cluster || !is_enabled() {
            return None;
        }

        let requests = entry.parts().iter().map(|part| part.command.to_string()).collect();
        Some(AuditedChange { caller: entry.caller.clone(), key_user, requests })
    }

    /// Logs the changes that have taken effect, and the one at which a batch was refused.
    pub(crate) fn record(self, outcome: &Outcome) {
        let key_user = self.key_user.as_deref();
        for request in self.requests.iter().take(outcome.applied_parts()) {
            record_done(&self.caller, key_user, request);
        }

        if let Outcome::CheckedBatch(batch) = outcome
            && let Some(refusal) = &batch.refusal
            && !matches!(refusal, Refusal::Delegated(_))
            && let Some(request) = self.requests.get(batch.results.len())
        {
            record_refusal(&self.caller, key_user, request, refusal);
        }
    }
}

/// The fields of an audit line that identify the sender of a request.
struct AuditedSender<'a> {
    /// The user's name. Empty if the request was signed with an unknown access key.
    user: &'a str,
    access_key: Option<&'a str>,
    gateway: Option<&'a str>,
}

impl<'a> AuditedSender<'a> {
    /// Extracts the user, the S3 access key and the gateway from a request's caller.
    ///
    /// A `Signed` caller is a gateway that acts for an S3 client. `key_user` owns that client's
    /// key.
    fn of(caller: &'a Caller, key_user: Option<&'a str>) -> AuditedSender<'a> {
        let (user, access_key) = match caller {
            Caller::Signed { signer, .. } => match signer.key_id() {
                Some(id) => (key_user.unwrap_or_default(), Some(id.as_str())),
                // A sign-in with an ID token is unsigned, but has a user.
                None => (key_user.unwrap_or(ANONYMOUS), None),
            },
            _ => return AuditedSender { user: caller.name(), access_key: None, gateway: None },
        };

        AuditedSender { user, access_key, gateway: Some(caller.name()) }
    }
}

/// Returns true if the process has an audit log.
#[must_use]
pub fn is_enabled() -> bool {
    tracing::enabled!(target: AUDIT_TARGET, Level::INFO)
}

/// Logs a request that changed something or read a secret.
///
/// `key_user` owns the caller's access key.
pub fn record_done(caller: &Caller, key_user: Option<&str>, request: &str) {
    let AuditedSender { user, access_key, gateway } = AuditedSender::of(caller, key_user);
    tracing::info!(
        name: "change",
        target: AUDIT_TARGET,
        user,
        access_key,
        gateway,
        outcome = "done",
        request
    );
}

/// Logs a refused request, unless the refusal is retryable.
///
/// `request` names the type of request. `key_user` owns the caller's S3 access key, if any.
pub fn record_refusal(caller: &Caller, key_user: Option<&str>, request: &str, refusal: &Refusal) {
    if !refusal.is_retryable() {
        let AuditedSender { user, access_key, gateway } = AuditedSender::of(caller, key_user);
        tracing::info!(
            name: "refusal",
            target: AUDIT_TARGET,
            user,
            access_key,
            gateway,
            outcome = "refused",
            request,
            reason = %dfs_transport::refusal::explain_refusal(refusal)
        );
    }
}
