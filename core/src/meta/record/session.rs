//! The records of sessions, and of the files that they lock or hold.

use crate::id::SessionId;
use crate::limit::SESSION_SLOTS;
use crate::model::Lock;
use crate::time::FileTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A session that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// The name of its client.
    pub user: String,
    /// True if that client is an administrator.
    pub is_privileged: bool,
    /// How the client has described it.
    pub label: String,
    /// When it was opened, by the clock of the client.
    pub opened: FileTime,
    /// Number of files that it claims, with those whose claims it has lost.
    pub files: u32,
    /// Number of its locks. Each of these files counts at least as one.
    pub locks: u64,
    /// The number of the last request in each slot.
    pub slots: [u64; SESSION_SLOTS],
}

/// The sessions that claim a file, with their locks. It is stored only if there are any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileClaims(pub BTreeMap<SessionId, Vec<Lock>>);

impl FileClaims {
    /// Returns a lock of another session than `own` that conflicts with `lock`.
    #[must_use]
    pub fn conflict(&self, own: Option<SessionId>, lock: &Lock) -> Option<&Lock> {
        let others = self.0.iter().filter(|(session, _)| Some(**session) != own);
        others.flat_map(|(_, locks)| locks).find(|other| other.conflicts_with(lock))
    }
}
