//! The reports about sessions, locks and delegations.

use super::timestamp::rfc3339;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    ClaimInfo, DelegationInfo, DelegationMode, Lock, LockKind, LockMode, SessionInfo,
};
use schemars::JsonSchema;
use serde::Serialize;

/// A session of a mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SessionReport {
    /// The id of the session.
    pub session: u64,
    /// The name in the client's certificate.
    pub user: String,
    /// The host and the mount point, as reported by the mount.
    pub label: String,
    /// When the session was opened, in RFC 3339 format.
    pub opened: String,
    /// The files that the session locks or holds open.
    pub files: Vec<ClaimReport>,
}

/// A file that a session locks or holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ClaimReport {
    /// The file's inode id.
    pub id: u64,
    /// A current or former name of the file.
    #[schemars(with = "String")]
    pub name: FileName,
    /// True if all names of the file were deleted.
    pub deleted: bool,
    /// True if the mount caches the locks between uses, so programs may hold fewer.
    pub cached: bool,
    /// The locks; empty for a deleted file that is only open.
    pub locks: Vec<LockReport>,
}

/// An advisory lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct LockReport {
    /// `flock` or `fcntl`.
    pub kind: &'static str,
    /// `shared` or `exclusive`.
    pub mode: &'static str,
    /// The offset of the first locked byte.
    pub offset: u64,
    /// The number of locked bytes; null if the lock extends to the end of the file.
    pub length: Option<u64>,
    /// The id of the process that took the lock, on the mount's machine.
    pub process: u32,
}

/// The directories in which one mount may defer changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DelegationReport {
    /// The id of the delegation.
    pub delegation: u64,
    /// The name in the mount's certificate.
    pub user: String,
    /// True if the mount uses `--write-back`.
    pub write_back: bool,
    /// The directory with which the delegation began.
    pub first_directory: String,
    /// The number of delegated directories.
    pub directories: u32,
    /// True if the mount did not return the delegation in time. It then no longer blocks other
    /// clients.
    pub revoked: bool,
}

impl From<DelegationInfo> for DelegationReport {
    fn from(delegation: DelegationInfo) -> DelegationReport {
        DelegationReport {
            delegation: delegation.id.0,
            user: delegation.user,
            write_back: delegation.mode == DelegationMode::WriteBack,
            first_directory: delegation.place.to_string(),
            directories: delegation.directories,
            revoked: delegation.is_revoked,
        }
    }
}

impl SessionReport {
    /// Describes a session with the files that it locks or holds open.
    #[must_use]
    pub fn new(session: SessionInfo, claims: Vec<ClaimInfo>) -> SessionReport {
        let claim_report = |ClaimInfo { inode, name, is_linked, locks, is_cached }| ClaimReport {
            id: inode.0,
            name,
            deleted: !is_linked,
            cached: is_cached,
            locks: locks.into_iter().map(LockReport::from).collect(),
        };

        let SessionInfo { id, user, label, opened, .. } = session;
        SessionReport {
            session: id.0,
            user,
            label,
            opened: rfc3339(opened),
            files: claims.into_iter().map(claim_report).collect(),
        }
    }
}

impl From<Lock> for LockReport {
    fn from(Lock { kind, mode, range, process }: Lock) -> LockReport {
        LockReport {
            kind: if kind == LockKind::Flock { "flock" } else { "fcntl" },
            mode: if mode == LockMode::Shared { "shared" } else { "exclusive" },
            offset: range.start,
            // A lock that extends to the end of the file has no length.
            length: (range.end < Lock::WHOLE_FILE.end)
                .then(|| range.end.saturating_sub(range.start)),
            process,
        }
    }
}
