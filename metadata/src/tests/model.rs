//! A simple reference model of the state machine.
//!
//! It keeps plain maps of full names, inodes and chunks, and scans them for every query.
//! It does not model file times, or how a file's bytes are split into extents.

mod blob;
mod content;
mod file;
mod group_index;
mod trash;
mod tree;

pub use blob::path_of;
pub use content::Content;

use super::*;
use blob::Upload;
use dfs_core::limit::REQUEST_KEPT_MS;
use file::{Change, Version};
use std::mem::{Discriminant, discriminant};
use trash::Item;

/// The result of a request, which the model keeps to answer retries.
#[derive(Clone, Debug)]
struct StoredResult {
    applied_at: u64,
    command_kind: Discriminant<Command>,
    outcome: Outcome,
}

/// The state that the real state machine is expected to have.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// The cluster time, in milliseconds.
    pub now: u64,
    /// The number of storage nodes, whose ids start at 1.
    nodes: u64,
    /// The highest blob number allocated so far.
    last_blob: u64,
    pub last_inode: u64,
    last_commit: u64,
    /// The blob numbers that are reserved for small files.
    pub reserved: Vec<ReservedIds>,
    pub uploads: BTreeMap<BlobNumber, Upload>,
    /// The blobs that storage nodes have to delete.
    pub freed: BTreeSet<BlobNumber>,
    /// The full names of all files and directories.
    pub names: BTreeMap<String, InodeId>,
    /// The primary name of each named inode, which a lookup by id returns.
    first_names: BTreeMap<InodeId, String>,
    /// The current version of each file, including the files in the trash.
    files: BTreeMap<InodeId, Version>,
    /// All directories except the root, and whether they stay when they are empty.
    directories: BTreeMap<InodeId, bool>,
    /// The trash items, in the order of their removal.
    pub trash: Vec<Item>,
    /// The in-place changes that have not been reclaimed yet, oldest first.
    changes: Vec<Change>,
    results: BTreeMap<RequestId, StoredResult>,
}

impl Model {
    pub fn new(nodes: u64) -> Model {
        Model { nodes, last_inode: InodeId::ROOT.0, ..Model::default() }
    }

    /// Applies an entry. If it is refused, nothing changes.
    pub fn apply(&mut self, Entry { request, command, .. }: &Entry) -> Result<Outcome, Refusal> {
        // Answer a retry with the stored result.
        if let Some(key) = request {
            match self
                .results
                .get(&key.id)
                .filter(|result| self.now - result.applied_at <= REQUEST_KEPT_MS)
            {
                Some(result) if result.command_kind == discriminant(command) => {
                    return Ok(result.outcome.clone());
                }
                // The request id was already used for another kind of command.
                Some(_) => return Err(Refusal::Malformed),
                // The request is so old that its result may have expired.
                None if self.now - key.first_tried.0 > REQUEST_KEPT_MS => {
                    return Err(Refusal::OutcomeUnknown);
                }
                None => {}
            }
        }

        // Work on a clone, so that a refusal discards partial changes.
        let mut next_state = self.clone();
        let outcome = next_state.execute(command)?;
        if let Some(key) = request {
            let result = StoredResult {
                applied_at: self.now,
                command_kind: discriminant(command),
                outcome: outcome.clone(),
            };
            next_state.results.insert(key.id, result);
        }

        *self = next_state;
        Ok(outcome)
    }

    fn execute(&mut self, command: &Command) -> Result<Outcome, Refusal> {
        match command {
            Command::CreateUpload(request) => self.create(request).map(Outcome::CreateUpload),
            Command::PlaceGroup(request) => self.allocate(request).map(Outcome::PlaceGroup),
            Command::TakeOverUpload(request) => self.resume(request).map(Outcome::TakeOverUpload),
            Command::ReserveIds(_) => Ok(Outcome::ReserveIds(self.reserve())),
            Command::CheckedCommit(commit) => self.commit(commit).map(Outcome::CheckedCommit),
            Command::DeleteFile(request) => self.delete(request).map(Outcome::DeleteFile),
            Command::DeleteFiles(DeleteFiles { files }) => Ok(Outcome::DeleteFiles(
                files.iter().map(|file| self.delete(file).is_ok()).collect(),
            )),
            Command::MoveName(request) => self.rename(request).map(Outcome::MoveName),
            Command::ExchangeNames(request) => self.exchange(request).map(Outcome::ExchangeNames),
            Command::MakeLink(request) => self.link(request).map(Outcome::MakeLink),
            Command::MakeDirectory(request) => {
                self.make_directory(request).map(Outcome::MakeDirectory)
            }
            Command::RemoveDirectory(request) => {
                self.remove_directory(request).map(Outcome::RemoveDirectory)
            }
            Command::Purge(request) => Ok(Outcome::Purge(self.purge(request))),
            Command::ReclaimSpace(command) => Ok(Outcome::ReclaimSpace(self.reclaim(command))),
            Command::RecordCopies(RecordCopies { reporter, reports, .. }) => {
                self.record_copies(*reporter, reports);
                Ok(Outcome::RecordCopies(()))
            }
            Command::RecordReceipts(RecordReceipts { reporter, receipts, .. }) => {
                self.record_receipts(*reporter, receipts);
                Ok(Outcome::RecordReceipts(()))
            }
            Command::RegisterNode(_) => Ok(Outcome::RegisterNode(Incarnation(1))),
            Command::Initialise(_) => Ok(Outcome::Initialise(())),
            Command::Tick(_) => Ok(Outcome::Tick(())),
            _ => unreachable!("the histories have no such command"),
        }
    }
}

/// Clears the fields that the model does not predict, so that outcomes can be compared.
pub fn comparable(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::CheckedCommit(result) => {
            Outcome::CheckedCommit(Committed { file: comparable_file(result.file), ..result })
        }
        Outcome::DeleteFile(file) => Outcome::DeleteFile(comparable_file(file)),
        Outcome::MoveName(MovedName::File(file)) => {
            Outcome::MoveName(MovedName::File(comparable_file(file)))
        }
        Outcome::ExchangeNames(entries) => Outcome::ExchangeNames(entries.map(comparable_entry)),
        Outcome::MakeLink(entry) => Outcome::MakeLink(comparable_entry(entry)),
        Outcome::MakeDirectory(directory) => {
            Outcome::MakeDirectory(comparable_directory(directory))
        }
        other => other,
    }
}

/// Clears the fields of a file or directory that the model does not predict.
pub fn comparable_entry(entry: ListEntry) -> ListEntry {
    match entry {
        ListEntry::File(file) => ListEntry::File(comparable_file(file)),
        ListEntry::Directory(directory) => ListEntry::Directory(comparable_directory(directory)),
    }
}

/// Clears the fields of a file that the model does not predict.
fn comparable_file(file: FileInfo) -> FileInfo {
    let chunk_size = ChunkSize::default();
    let changed = FileTime::default();
    FileInfo { chunk_size, created: changed, changed, blob: None, extents: 0, merges: 0, ..file }
}

/// Resets the fields of a directory that the model does not predict.
fn comparable_directory(directory: DirectoryInfo) -> DirectoryInfo {
    let changed = FileTime::default();
    DirectoryInfo { attributes: START.into(), created: changed, changed, ..directory }
}
