//! A user's request takes effect only once, however often the client repeats it.
//!
//! Repeated requests to create, allocate or commit an upload have no further effect, because they carry an upload
//! number, a file id and an epoch. Deletions, moves and administrative requests carry a request id, and the metadata
//! keeps the reply for a while. If such a request were executed again, it would get a new reply. So kept replies must
//! not change, and every deletion and every move of a file must have a reply.
//!
//! The metadata drops old replies and those for which there is no room, and records up to which time replies were
//! dropped. The check ignores requests before that time. It also ignores moves of directories, which change no file
//! record.

use super::{Evidence, Invariant};
use crate::inspect::StateTables;
use dfs_core::id::{DirectoryId, FileId, RequestId, UploadNonce};
use dfs_core::meta::Outcome;
use dfs_core::meta::inspect::{FileState, RequestRecord};
use dfs_core::time::ClusterTime;
use dfs_core::wire::metadata::{MovedName, RemovalReason};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The nonce of all copies of files. No upload creates them, and their requests have keys.
const NO_UPLOAD: UploadNonce = UploadNonce(0);

#[derive(Default)]
pub(super) struct RequestsTakeEffectOnce {
    /// Every reply that the metadata has ever kept, by request id.
    replies: BTreeMap<RequestId, RequestRecord>,
    /// The request that deleted each file.
    deletions: BTreeMap<FileId, RequestId>,
    /// The file that each upload created.
    uploads: BTreeMap<UploadNonce, FileId>,
    /// The parent directory and the name of each file that could be read by its name at the last check.
    places: BTreeMap<FileId, (DirectoryId, String)>,
    /// Cluster time (the replicated clock) at the last check.
    checked_at: ClusterTime,
}

impl RequestsTakeEffectOnce {
    fn add_replies(&mut self, tables: &StateTables) -> Result<(), String> {
        for (request, record) in &tables.requests {
            match self.replies.entry(*request) {
                Entry::Vacant(vacant) => {
                    vacant.insert(record.clone());
                }
                Entry::Occupied(known) if known.get() == record => continue,
                Entry::Occupied(known) => {
                    return Err(format!("the reply to request {request} was {:?}, and is {record:?}", known.get()));
                }
            }
            let deleted = match &record.outcome {
                Outcome::DeleteFile(info) => std::slice::from_ref(&info.file),
                Outcome::DeleteFiles(files) => files,
                _ => &[],
            };
            for file in deleted {
                if let Some(other) = self.deletions.insert(*file, *request) {
                    return Err(format!("file {file} was deleted by request {other}, and again by {request}"));
                }
            }
        }
        Ok(())
    }

    fn check_deletion(&self, tables: &StateTables, file: FileId, at: ClusterTime) -> Result<(), String> {
        match self.deletions.get(&file).and_then(|request| tables.requests.get(request)) {
            Some(reply) if reply.at == at => Ok(()),
            Some(reply) => {
                Err(format!("file {file} was deleted at {} ms, but the reply is from {} ms", at.0, reply.at.0))
            }
            None if at < tables.counters.forgotten_before => Ok(()),
            None => Err(format!("file {file} was deleted, and there is no reply to such a request")),
        }
    }

    /// Checks that there is a reply to a move request for a file that has moved.
    fn check_place(&self, tables: &StateTables, file: FileId, place: &(DirectoryId, String)) -> Result<(), String> {
        let has_moved = self.places.get(&file).is_some_and(|before| before != place);
        if !has_moved || self.checked_at < tables.counters.forgotten_before {
            return Ok(());
        }
        let is_reply = |record: &RequestRecord| match &record.outcome {
            Outcome::MoveName(MovedName::File(info)) => info.file == file && info.name.base() == place.1,
            _ => false,
        };
        if tables.requests.values().any(|record| record.at >= self.checked_at && is_reply(record)) {
            return Ok(());
        }
        Err(format!("file {file} was moved to {:?}, and there is no reply to such a request", place.1))
    }
}

impl Invariant for RequestsTakeEffectOnce {
    const NAME: &'static str = "requests-take-effect-once";
    const STATEMENT: &'static str =
        "A user's request takes effect once, and the reply that is kept for it never changes.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let tables = &*state.tables;
        self.add_replies(tables)?;
        let mut places = BTreeMap::new();
        for (file, record) in &tables.files {
            let nonce = match &record.state {
                FileState::Committed(committed) => {
                    let place = (committed.directory, committed.component.clone());
                    self.check_place(tables, *file, &place)?;
                    places.insert(*file, place);
                    committed.nonce
                }
                FileState::Removed(removed) => {
                    if removed.reason == RemovalReason::Deleted {
                        self.check_deletion(tables, *file, removed.at)?;
                    }
                    removed.nonce
                }
                FileState::Appended(appended) => appended.nonce,
                FileState::Open(_) | FileState::Abandoned | FileState::Expired(_) | FileState::Freed => continue,
            };
            let known = *self.uploads.entry(nonce).or_insert(*file);
            if known != *file && nonce != NO_UPLOAD {
                return Err(format!("one upload created both file {known} and file {file}"));
            }
        }
        (self.places, self.checked_at) = (places, tables.counters.time);
        Ok((tables.requests.len() + tables.files.len()) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, committed, info};
    use super::*;

    /// Returns true if the invariant fails after this change to a consistent state.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut invariant = RequestsTakeEffectOnce::default();
        let mut test = TestEvidence::consistent();
        assert!(invariant.check(&test.evidence()).unwrap() > 0);
        test.change_tables(|state| state.counters.time = ClusterTime(2_000));
        assert!(invariant.check(&test.evidence()).is_ok());
        test.change_tables(change);
        invariant.check(&test.evidence()).is_err()
    }

    fn reply(at: u64, outcome: Outcome) -> RequestRecord {
        RequestRecord { at: ClusterTime(at), outcome }
    }

    #[test]
    fn a_kept_reply_never_changes() {
        let deleted = |state: &StateTables| state.requests[&RequestId(1)].clone();
        assert!(fails(|state| {
            let again = RequestRecord { at: ClusterTime(1_500), ..deleted(state) };
            state.requests.insert(RequestId(1), again);
        }));
        assert!(fails(|state| {
            let another = deleted(state);
            state.requests.insert(RequestId(2), another);
        }));
        assert!(!fails(|state| {
            state.requests.clear();
            state.counters.forgotten_before = ClusterTime(1_001);
        }));
    }

    #[test]
    fn deletions_and_moves_need_a_reply() {
        assert!(fails(|state| state.requests.clear()));
        let moves = |state: &mut StateTables, at: Option<u64>| {
            state.files.insert(FileId(1), committed(1, 1, "moved", 100));
            if let Some(at) = at {
                let moved = Outcome::MoveName(MovedName::File(info(1, "moved", 100)));
                state.requests.insert(RequestId(3), reply(at, moved));
            }
        };
        assert!(!fails(|state| moves(state, Some(2_000))));
        assert!(fails(|state| moves(state, None)));
        assert!(fails(|state| moves(state, Some(1_000))), "the reply to an earlier move");
    }

    #[test]
    fn an_upload_creates_one_file() {
        assert!(fails(|state| {
            state.files.insert(FileId(9), committed(1, 1, "b", 100));
        }));
        assert!(!fails(|state| {
            state.files.insert(FileId(9), committed(9, 1, "b", 100));
        }));
    }
}
