//! Read-only access to the log and the state of a metadata node, running or stopped, for
//! consistency checks.
//!
//! The functions read the files and key-value stores directly, and block the thread.

use super::codec::{self, CodecError, LogIdForm, VoteForm};
use super::log_store::{ReadLog, decode_entry};
use super::snapshot::OWN_KEYS;
use super::state_machine::{APPLIED_KEY, read_pointer, store_name};
use super::types::Payload;
use crate::disk::Disk;
use crate::key_value::{self, KeyValueError, KeyValueView, Pairs};
use derive_more::Display;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::NodeId;
use dfs_metadata::{Entry, SECRET_KEY};
use sha2::{Digest as _, Sha256};
use std::io;
use std::ops::Bound;

pub use super::recovery::restore_for_inspection;
pub use super::view::StoreView;

/// Identifies a Raft log entry by its term and index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display)]
#[display("entry {} of term {}", self.index, self.term)]
pub struct LogPlace {
    /// The term of the leader that created the log entry.
    pub term: u64,
    /// The index of the entry in the log.
    pub index: u64,
}

/// A Raft log entry, as stored on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    /// The term and the index of the log entry.
    pub place: LogPlace,
    /// The SHA-256 of the encoded log entry.
    pub hash: Digest,
}

/// The Raft vote that a metadata node has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredVote {
    /// The term of the election.
    pub term: u64,
    /// The candidate that got the vote.
    pub node: NodeId,
    /// True if the candidate is known to have won the election.
    pub won: bool,
}

/// The content of a metadata node's Raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredLog {
    /// The metadata node that the log belongs to, or `None` if there is no log yet.
    pub node: Option<NodeId>,
    /// The random number that identifies the log. A replacement log gets a new number.
    pub log: u64,
    /// The last vote of the metadata node.
    pub vote: Option<StoredVote>,
    /// The last log entry that was purged.
    pub purged: Option<LogPlace>,
    /// The last log entry that is known to be committed.
    pub committed: Option<LogPlace>,
    /// The log entries that were requested, in order.
    pub entries: Vec<StoredEntry>,
}

impl From<LogIdForm> for LogPlace {
    fn from(LogIdForm { term, index }: LogIdForm) -> LogPlace {
        LogPlace { term, index }
    }
}

fn damaged(error: CodecError) -> KeyValueError {
    KeyValueError::Damaged(Box::new(error))
}

/// Reads the `LogPlace` (a log entry's term and index) that is stored under `key`.
fn read_log_place(view: &dyn KeyValueView, key: &[u8]) -> Result<Option<LogPlace>, KeyValueError> {
    let Some(bytes) = view.get(key)? else { return Ok(None) };
    Ok(Some(codec::decode::<LogIdForm>(&bytes).map_err(damaged)?.into()))
}

/// Reads the Raft log in a data directory, with the entries from index `first` on.
///
/// Returns an empty log if there is none.
///
/// # Errors
/// The log cannot be read, or is damaged.
pub fn log(disk: &dyn Disk, first: u64) -> io::Result<StoredLog> {
    let Some(raft_log) = ReadLog::read(disk).map_err(io::Error::other)? else {
        return Ok(StoredLog::default());
    };

    let stored_entry = |bytes: Vec<u8>| -> io::Result<StoredEntry> {
        let id = decode_entry(&bytes)?.log_id;
        Ok(StoredEntry { place: LogIdForm::from(id).into(), hash: Digest::of(&bytes) })
    };
    let stored_vote =
        |VoteForm { term, committed, node }| StoredVote { term, node: node.node, won: committed };

    Ok(StoredLog {
        node: Some(raft_log.head.node),
        log: raft_log.log,
        vote: raft_log.head.vote.map(stored_vote),
        purged: raft_log.head.purged.map(LogPlace::from),
        committed: raft_log.head.committed.map(LogPlace::from),
        entries: raft_log
            .entries(disk, first)?
            .into_iter()
            .map(stored_entry)
            .collect::<Result<_, _>>()?,
    })
}

/// Reads the Raft log's commands from index `first` on. Skips blank and membership entries.
///
/// # Errors
/// The log cannot be read, or is damaged.
pub fn command_entries(disk: &dyn Disk, first: u64) -> io::Result<Vec<Entry>> {
    let Some(raft_log) = ReadLog::read(disk).map_err(io::Error::other)? else {
        return Ok(Vec::new());
    };

    let mut entries = Vec::new();
    for bytes in raft_log.entries(disk, first)? {
        if let Payload::Normal(entry) = decode_entry(&bytes)?.payload {
            entries.push(entry);
        }
    }

    Ok(entries)
}

/// Returns the name of the key-value store that contains the current metadata state.
///
/// # Errors
/// The file with the number of the store cannot be read, or is damaged.
pub fn state_store(disk: &dyn Disk) -> io::Result<String> {
    Ok(store_name(read_pointer(disk)?))
}

/// Returns the last log entry that was applied to a metadata state.
///
/// # Errors
/// The state cannot be read.
pub fn applied(view: &dyn KeyValueView) -> Result<Option<LogPlace>, KeyValueError> {
    read_log_place(view, &APPLIED_KEY)
}

/// Returns the SHA-256 of a whole metadata state.
///
/// Metadata nodes that have applied the same log entries have the same hash.
///
/// # Errors
/// The state cannot be read.
pub fn state_hash(view: &dyn KeyValueView) -> Result<Digest, KeyValueError> {
    let mut hasher = Sha256::new();
    for page in key_value::pages(view, Bound::Unbounded, Bound::Unbounded) {
        for part in page?.iter().flat_map(|(key, value)| [key, value]) {
            // Prefix each key and value with its length, so that their boundaries are unambiguous.
            hasher.update((part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
    }

    Ok(Digest(hasher.finalize().into()))
}

/// Returns the rows of a metadata state that a backup restores: all tables but the secrets.
///
/// # Errors
/// The state cannot be read.
pub fn backed_up_rows(view: &dyn KeyValueView) -> Result<Pairs, KeyValueError> {
    let mut rows = Pairs::new();
    for page in key_value::pages(view, Bound::Unbounded, Bound::Unbounded) {
        rows.extend(page?);
    }

    rows.retain(|(key, _)| key[..] < OWN_KEYS[..] && *key != SECRET_KEY);
    Ok(rows)
}

#[cfg(test)]
mod tests;
