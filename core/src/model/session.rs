//! Client sessions and their file locks.
//!
//! A session *claims* each file that it locks, or keeps open after its last name was removed. A
//! claimed file is never freed.

use crate::limit::SESSION_SLOTS;
use crate::types::id::{HolderId, InodeId, SessionId};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The two families of locks. As on Linux, locks of different families never conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LockKind {
    /// A lock of the whole file: flock(2).
    Flock,
    /// A lock of a range, by a process or an open file description: fcntl_locking(2).
    Record,
}

/// Whether a lock is shared or exclusive. The stronger mode compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LockMode {
    /// Conflicts only with exclusive locks.
    Shared,
    /// Conflicts with all other locks.
    Exclusive,
}

/// An advisory lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The lock's family.
    pub kind: LockKind,
    /// Whether the lock is shared or exclusive.
    pub mode: LockMode,
    /// The locked offsets. Never empty.
    pub range: Range<u64>,
    /// The id of the process that took the lock, on the client's machine.
    pub process: u32,
}

impl Lock {
    /// The range of a lock of the whole file, however long it becomes.
    pub const WHOLE_FILE: Range<u64> = 0..1 << 63;
    /// The end of the name of SQLite's WAL index, on which only one session at a time has locks.
    ///
    /// Source: <https://sqlite.org/walformat.html>.
    pub const WAL_INDEX_SUFFIX: &[u8] = b"-shm";

    /// Returns true if this lock contains `other`, in the same family and at least as strong.
    #[must_use]
    pub fn covers(&self, other: &Lock) -> bool {
        let contains = self.range.start <= other.range.start && other.range.end <= self.range.end;
        contains && self.kind == other.kind && self.mode >= other.mode
    }

    /// Returns true if different owners cannot hold the two locks at the same time.
    #[must_use]
    pub fn conflicts_with(&self, other: &Lock) -> bool {
        let overlaps = self.range.start < other.range.end && other.range.start < self.range.end;
        overlaps && self.kind == other.kind && self.mode.max(other.mode) == LockMode::Exclusive
    }
}

/// Opens a session. It lasts while its client renews it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// A description for operators, such as a host and a mount point.
    ///
    /// At most [`SESSION_LABEL_BYTES_MAX`](crate::limit::SESSION_LABEL_BYTES_MAX) bytes long.
    pub label: String,
}

/// Ends a session, and releases its locks and the deleted files that it keeps open.
///
/// Does nothing if it has ended. Only its user and administrators can do this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndSession {
    /// The session.
    pub session: SessionId,
}

/// Replaces a session's claim (its locks) on a file, unless another session's lock conflicts.
///
/// The client resolves conflicts within its own session.
///
/// The request contains the whole claim, so after an unknown outcome the client can simply send
/// another request. Requests are numbered per slot, as in NFS (RFC 8881, section 2.10.6.1), so a
/// delayed request never undoes a later one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetClaim {
    /// The session.
    pub session: SessionId,
    /// The file. It may be a new file that has not been committed yet.
    pub inode: InodeId,
    /// The sequence number, which increases within the file's [slot](SetClaim::slot).
    ///
    /// A retry has the same number.
    pub number: u64,
    /// All locks of the session on the file.
    ///
    /// An empty list only keeps the file from being freed. `None` releases the file.
    pub locks: Option<Vec<Lock>>,
}

impl SetClaim {
    /// Maps a file to one of its session's request slots, as in NFS 4.1.
    ///
    /// Each slot has its own sequence numbers, and at most one request in flight.
    #[must_use]
    pub fn slot(inode: InodeId) -> usize {
        (inode.0 % SESSION_SLOTS as u64) as usize
    }
}

/// Like [`SetClaim`], for a *cached* claim, which may have locks that no program holds
/// (docs/internals/leases.md).
///
/// The leader recalls it before it reports a conflict with it. The next [`SetClaim`] ends that.
/// This request itself recalls nothing, so its conflict may be with another cached claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheClaim {
    /// The claim.
    pub claim: SetClaim,
    /// The holder of read leases that receives the recall.
    pub holder: HolderId,
}

/// Removes cached claims without a program's lock from an expired session, before it is resumed.
///
/// Does nothing unless the session has expired. Only the session's user may do this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropUnusedClaims {
    /// The session.
    pub session: SessionId,
    /// At most [`CACHED_CLAIMS_MAX`](crate::limit::CACHED_CLAIMS_MAX) files.
    pub inodes: Vec<InodeId>,
    /// The last [`SetClaim::number`] in each slot. A delayed request spares later claims.
    pub slots: Box<[u64; SESSION_SLOTS]>,
}

/// Forgets the locks of expired sessions on one file, because a client has found it free.
///
/// These sessions can then be resumed only without that file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetLocks {
    /// The file.
    pub inode: InodeId,
    /// At most [`FORGOTTEN_SESSIONS_MAX`](crate::limit::FORGOTTEN_SESSIONS_MAX) sessions.
    pub sessions: Vec<SessionId>,
}

/// Ends a session whose lease has run out.
///
/// Unlike [`EndSession`], remembers the session's locks for [`ResumeSession`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireSession {
    /// The session.
    pub session: SessionId,
}

/// Deletes the records of expired sessions, so that they cannot be resumed.
///
/// Ignores sessions that have not expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetSessions {
    /// At most [`FORGOTTEN_SESSIONS_MAX`](crate::limit::FORGOTTEN_SESSIONS_MAX) sessions.
    pub sessions: Vec<SessionId>,
}

/// Restores an expired session with all its locks.
///
/// That is possible only if none of its locked files was locked, changed, unlinked or moved since.
/// Does nothing if the session has not ended. Only the session's user may do this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeSession {
    /// The session.
    pub session: SessionId,
}
