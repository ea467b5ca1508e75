//! No two sessions have conflicting locks, and no session returns after it has ended.
//!
//! The rules for a single state are in [`claims`], which the unit tests of `dfs-core` share.

use super::{Evidence, Invariant};
use crate::check::consistency::claims;
use crate::cluster::inspect::StateTables;
use dfs_core::types::id::SessionId;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct LocksExcludeEachOther {
    /// The sessions at the last check, including expired sessions that could be resumed.
    sessions: BTreeSet<SessionId>,
    /// The next session id, as of the last check.
    next_session: Option<SessionId>,
}

impl LocksExcludeEachOther {
    /// Checks that no ended session reappears.
    ///
    /// Returns the number of sessions.
    fn check_sessions(&mut self, tables: &StateTables) -> Result<u64, String> {
        // A session that is new since the last check must have an id that was assigned since then.
        let next_id = tables.counters.next_session;
        let new_ids = self.next_session.replace(next_id).unwrap_or(SessionId(0))..next_id;
        let sessions =
            tables.sessions.keys().chain(tables.expired_sessions.keys()).copied().collect();
        let old_sessions = std::mem::replace(&mut self.sessions, sessions);

        match self.sessions.difference(&old_sessions).find(|session| !new_ids.contains(session)) {
            Some(session) => Err(format!("session {session} is new, but new ids are {new_ids:?}")),
            None => Ok(tables.sessions.len() as u64),
        }
    }
}

impl Invariant for LocksExcludeEachOther {
    const NAME: &'static str = "locks-exclude-each-other";
    const STATEMENT: &'static str = "No two sessions have conflicting locks. Each claim belongs \
                                     to a session, and each held file is claimed.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        Ok(self.check_sessions(&state.tables)? + claims::check(&state.tables)?)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::TestEvidence;
    use super::super::tests::state::{DELETED, FILE};
    use super::*;
    use dfs_core::limit::SESSION_SLOTS;
    use dfs_core::types::time::FileTime;
    use dfs_core::wire::metadata::LockKind::{self, Flock, Record};
    use dfs_core::wire::metadata::LockMode::{Exclusive, Shared};
    use dfs_core::wire::metadata::{Lock, LockMode};
    use dfs_metadata::inspect::{InodePlace, SessionRecord};
    use std::ops::Range;

    /// Opens a session that has one lock on [`FILE`].
    fn open(state: &mut StateTables, id: u64, kind: LockKind, mode: LockMode, range: Range<u64>) {
        let id = SessionId(id);
        let record = SessionRecord {
            user: String::new(),
            is_privileged: true,
            label: String::new(),
            opened: FileTime(0),
            files: 1,
            locks: 1,
            slots: [0; SESSION_SLOTS],
        };

        state.sessions.insert(id, record);
        state
            .claims
            .entry(FILE)
            .or_default()
            .0
            .insert(id, vec![Lock { kind, mode, range, process: 1 }]);
        state.claimed_by.insert((id, FILE));
        state.counters.sessions += 1;
        state.counters.next_session = state.counters.next_session.max(SessionId(id.0 + 1));
    }

    /// Gives session 2 a shared lock, and returns true if `change` then breaks the invariant.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut invariant = LocksExcludeEachOther::default();
        let mut test = TestEvidence::consistent();
        test.change_tables(|state| open(state, 2, Record, Shared, 0..10));
        assert!(invariant.check(&test.evidence()).unwrap() > 0);

        test.change_tables(change);
        invariant.check(&test.evidence()).is_err()
    }

    #[test]
    fn an_exclusive_lock_overlaps_no_other_of_its_kind() {
        // Session 2 has a shared record lock on bytes 0..10. Session 3 now takes the given lock.
        let conflicts = |kind, mode, range| fails(|state| open(state, 3, kind, mode, range));
        assert!(conflicts(Record, Exclusive, 9..20));
        assert!(!conflicts(Record, Exclusive, 10..20) && !conflicts(Record, Shared, 0..10));
        assert!(!conflicts(Flock, Exclusive, 0..10));
    }

    #[test]
    fn sessions_and_files_agree_about_claims() {
        // The fixture has only session 2, with one lock (its claim). Each change leaves the tables
        // inconsistent.
        assert!(fails(|state| state.claims.clear()) && fails(|state| state.claimed_by.clear()));
        assert!(fails(|state| state.sessions.values_mut().for_each(|session| session.files = 0)));
        assert!(fails(|state| state.sessions.values_mut().for_each(|session| session.locks = 2)));
        assert!(fails(|state| state.lost_claims.insert((SessionId(2), FILE))));
        assert!(fails(|state| state.counters.sessions = 2));
        assert!(fails(|state| (state.sessions.clear(), state.counters.sessions = 0)));
        assert!(fails(|state| open(state, 1, Record, Shared, 0..10)), "an ended session returns");
    }

    /// A file that is held open after its deletion must be claimed by a session.
    #[test]
    fn a_held_file_is_claimed() {
        let fails_if_held = |inode| {
            fails(|state| state.inode_mut(inode).place = InodePlace::Held(Default::default()))
        };

        // The fixture's session claims `FILE`, but not `DELETED`.
        assert!(!fails_if_held(FILE) && fails_if_held(DELETED));
    }
}
