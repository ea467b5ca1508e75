//! Converts between the locks of the kernel and those of the cluster.

use super::reply::Reply;
use crate::LockRequest;
use dfs_core::wire::metadata::{Lock, LockKind, LockMode};
use fuser::{LockOwner, LockType, ReplyLock};
use rustix::io::Errno;
use std::ops::RangeInclusive;

/// The range of an `flock`, with an inclusive end as in the kernel's requests.
pub const WHOLE_FILE: RangeInclusive<u64> = 0..=Lock::WHOLE_FILE.end - 1;

/// What a lock request does if another owner holds the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfLocked {
    Wait,
    Fail,
}

/// Converts the kernel's lock request.
pub fn request(
    kind: LockKind,
    owner: LockOwner,
    offsets: RangeInclusive<u64>,
    mode: LockType,
    if_locked: IfLocked,
) -> LockRequest {
    let mode = match mode {
        LockType::Read => Some(LockMode::Shared),
        LockType::Write => Some(LockMode::Exclusive),
        LockType::Unlock => None,
    };

    LockRequest {
        kind,
        owner: owner.0,
        mode,
        range: *offsets.start()..offsets.end().saturating_add(1),
        waits: if_locked == IfLocked::Wait,
    }
}

impl Reply<Option<Lock>> for ReplyLock {
    /// Answers `F_GETLK` with the conflicting lock, whose end the kernel expects to be inclusive.
    fn send(self, outcome: Result<Option<Lock>, Errno>) {
        match outcome {
            Ok(Some(Lock { mode, range, process, .. })) => {
                let mode = if mode == LockMode::Shared { LockType::Read } else { LockType::Write };
                self.locked(range.start, range.end - 1, mode, process);
            }
            // `F_UNLCK` means that there is no conflict. The range and the process id are then
            // unused.
            Ok(None) => self.locked(0, 0, LockType::Unlock, 0),
            Err(error) => self.error(fuser::Errno::from_i32(error.raw_os_error())),
        }
    }
}
