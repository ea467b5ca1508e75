//! The lines of the audit log: one for each change that a client has made, and one for each request that was refused.
//!
//! A line is a `tracing` event with the target [`AUDIT_TARGET`]. It costs nothing unless the process subscribes to that target.
//! The line of a request through a gateway also names the gateway and the access key. No line has a secret.

use dfs_core::meta::{Caller, Command, Entry};
use dfs_core::model::{ANONYMOUS, Signer};
use dfs_core::refusal::Refusal;
use tracing::Level;

/// The target of the events.
pub const AUDIT_TARGET: &str = "audit";

/// A change that is recorded if it takes effect.
pub(crate) struct AuditedChange {
    caller: Caller,
    key_user: Option<String>,
    request: String,
}

impl AuditedChange {
    /// Describes an entry, if there is an audit log and a client has asked for the entry. `key_user` is the user of the access
    /// key that has signed the request.
    pub(crate) fn of(entry: &Entry, key_user: Option<String>) -> Option<AuditedChange> {
        if entry.caller == Caller::Cluster || !is_enabled() {
            return None;
        }
        let request = match &entry.command {
            Command::DeleteFiles(delete) => {
                format!("delete {:?}", Vec::from_iter(delete.files.iter().map(|file| file.path.to_string())))
            }
            Command::DeleteObjects(delete) => {
                let named = delete.objects.iter().map(|object| match object.version {
                    Some(version) => format!("{} version {version}", object.key.path()),
                    None => object.key.path().to_string(),
                });
                format!("delete objects {:?}", Vec::from_iter(named))
            }
            command => command.to_string(),
        };
        Some(AuditedChange { caller: entry.caller.clone(), key_user, request })
    }

    pub(crate) fn record(self) {
        record_done(&self.caller, self.key_user.as_deref(), &self.request);
    }
}

/// The fields of a line that say who has sent a request.
struct AuditedSender<'a> {
    /// Empty if an access key has no user, because it does not exist.
    user: &'a str,
    access_key: Option<&'a str>,
    gateway: Option<&'a str>,
}

impl<'a> AuditedSender<'a> {
    fn of(caller: &'a Caller, key_user: Option<&'a str>) -> AuditedSender<'a> {
        let (user, access_key) = match caller {
            Caller::Signed { signer: Signer::Key(id, _), .. } => (key_user.unwrap_or_default(), Some(id.as_str())),
            Caller::Signed { signer: Signer::Anonymous, .. } => (ANONYMOUS, None),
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

/// Records that a request has changed something, or has received a secret. `key_user` is the user of the caller's access key.
pub fn record_done(caller: &Caller, key_user: Option<&str>, request: &str) {
    let AuditedSender { user, access_key, gateway } = AuditedSender::of(caller, key_user);
    tracing::info!(name: "change", target: AUDIT_TARGET, user, access_key, gateway, outcome = "done", request);
}

/// Records that a request was refused, unless the sender only has to retry. `request` is its name in the table of requests.
pub fn record_refusal(caller: &Caller, key_user: Option<&str>, request: &str, refusal: &Refusal) {
    if !refusal.is_retryable() {
        let AuditedSender { user, access_key, gateway } = AuditedSender::of(caller, key_user);
        tracing::info!(
            name: "refusal", target: AUDIT_TARGET, user, access_key, gateway, outcome = "refused", request, reason = %refusal
        );
    }
}
