//! Batches of a mount's changes, and the [delegations](crate::lease::delegation) that they ask for.

use super::BucketRefusal;
use super::{
    Commit, Committed, DeleteFile, DirectoryInfo, FileInfo, FileOwner, ListEntry, MakeDirectory,
    MoveName, MovedName, RemoveDirectory, RequestKey, SetAttributes,
};
use crate::format::FormatLevel;
use crate::model::refusal::Refusal;
use crate::types::id::{DelegationId, HolderId, InodeId};
use serde::{Deserialize, Serialize};

/// Applies changes in order and in one log entry, up to the first one that is refused.
///
/// Each change has its own request key, so it can be retried in any other batch, or alone. The
/// sender must be a mount. `U` describes an upload, as in [`Commit`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeBatch<U> {
    /// At most [`BATCH_CHANGES_MAX`](crate::limit::BATCH_CHANGES_MAX) changes.
    pub changes: Vec<BatchedChange<U>>,
    /// What happens to the sender's delegation once all changes are applied.
    pub delegation: DelegationStep,
}

/// One change in a [`ChangeBatch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchedChange<U> {
    /// The idempotency key. Its time is the ctime that the mount has shown.
    pub key: RequestKey,
    /// The delegation under which the change was deferred, which must still cover it.
    ///
    /// A revoked delegation covers the names and inodes that nobody else has changed since. A retry
    /// of an applied change always passes.
    pub fence: Option<DelegationId>,
    /// The change.
    pub change: Change<U>,
}

/// A change that can be part of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change<U> {
    /// Creates a file, or changes its content.
    Commit(Box<Commit<U>>),
    /// Creates a directory. It inherits the sender's delegation from its parent.
    MakeDirectory {
        /// The name and the attributes.
        request: MakeDirectory,
        /// An id from [`ReserveInodes`](super::ReserveInodes); absent if the cluster chooses one.
        id: Option<InodeId>,
    },
    /// Removes a file's name.
    DeleteFile(DeleteFile),
    /// Removes a directory.
    RemoveDirectory(RemoveDirectory),
    /// Renames a file or directory.
    MoveName(MoveName),
    /// Changes attributes.
    SetAttributes(SetAttributes),
}

impl<U> Change<U> {
    /// Replaces the upload of a commit. Other changes have none.
    pub fn with_upload<V>(self, upload: Option<V>) -> Change<V> {
        match self {
            Change::Commit(commit) => Change::Commit(Box::new(commit.with_upload(upload))),
            Change::MakeDirectory { request, id } => Change::MakeDirectory { request, id },
            Change::DeleteFile(request) => Change::DeleteFile(request),
            Change::RemoveDirectory(request) => Change::RemoveDirectory(request),
            Change::MoveName(request) => Change::MoveName(request),
            Change::SetAttributes(request) => Change::SetAttributes(request),
        }
    }
}

/// The result of a [`Change`]. It is the reply that the change would get alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant is documented at its change")]
pub enum ChangeResult {
    Commit(Committed),
    MakeDirectory(DirectoryInfo),
    DeleteFile(FileInfo),
    RemoveDirectory,
    MoveName(MovedName),
    SetAttributes(ListEntry),
}

/// What a batch does with its sender's delegation. A mount has at most one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DelegationStep {
    /// Nothing changes, except that new directories inherit it.
    Keep,
    /// Adds directories to the delegation, and begins one if there is none.
    Extend(DelegationRequest),
    /// Ends this delegation, if the sender still has it.
    Return(DelegationId),
}

/// Asks for directories. Declining them does not fail the batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationRequest {
    /// The epoch of the mount's read leases, whose renewals deliver the recall.
    pub holder: HolderId,
    /// Which changes the mount will defer.
    pub mode: DelegationMode,
    /// At most [`REQUESTED_DIRECTORIES_MAX`](crate::limit::REQUESTED_DIRECTORIES_MAX) directories.
    pub directories: Vec<InodeId>,
}

/// Which changes the holder of a delegation defers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DelegationMode {
    /// Only the creation of a file, and its changes until it is first closed.
    NewFiles,
    /// Any [`Change`] whose result the mount can predict. `close` does not wait for it.
    WriteBack,
}

/// The result of a [`ChangeBatch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchResult {
    /// The results of the leading changes, which are applied.
    ///
    /// Without a refusal, any remaining changes did not fit and must be sent again.
    pub results: Vec<ChangeResult>,
    /// Why the next change was refused. The later ones and the delegation's step were skipped.
    pub refusal: Option<Refusal>,
    /// The sender's delegation after the batch, if it has one.
    pub grant: Option<DelegationGrant>,
}

impl BatchResult {
    /// Replaces a refusal that a build of this format level cannot decode.
    #[must_use]
    pub fn for_level(mut self, level: FormatLevel) -> BatchResult {
        if level < FormatLevel::RELEASE_0_5 {
            self.refusal = self.refusal.map(|refusal| match refusal {
                Refusal::Bucket(BucketRefusal::NotAccepted(_)) => BucketRefusal::Denied.into(),
                // A mount reports both as `EBUSY`.
                Refusal::Bucket(BucketRefusal::Unfinished) => BucketRefusal::IsBucket.into(),
                Refusal::TrashMoving => Refusal::Unavailable,
                refusal => refusal,
            });
        }
        self
    }
}

/// A mount's delegation, as far as one batch has extended it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationGrant {
    /// The delegation.
    pub id: DelegationId,
    /// The epoch in which it began. In any other, the mount must return it.
    pub holder: HolderId,
    /// The requested and the new directories that it covers. Empty once it is revoked.
    pub directories: Vec<DelegatedDirectory>,
    /// The owner that the cluster gives to this user's new files, if the user has one.
    pub default_owner: Option<FileOwner>,
}

/// A delegated directory, with what its holder needs to rule out a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DelegatedDirectory {
    /// The directory.
    pub inode: InodeId,
    /// The length of its path with a trailing slash, in bytes. Zero for the root.
    pub path_bytes: u16,
    /// The number of components in its path.
    pub depth: u16,
    /// The nearest directory at or above it with grants, a quota or other settings, or the root.
    pub nearest_marked: InodeId,
}

/// A delegation that must end before another client's request can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DelegationConflict {
    /// The delegation.
    pub delegation: DelegationId,
    /// The directory that the request needs, or the file if the delegation is a journal.
    pub directory: InodeId,
    /// True if the request also needs everything below that directory.
    pub is_tree: bool,
}

/// Records an event about changes that a mount has acknowledged, but could not store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportStoppedQueue {
    /// The uid on the mount's host that made the changes.
    pub local_user: u32,
    /// Number of changes that were not stored.
    pub changes: u32,
    /// Number of files that the mount has saved on its local disk.
    pub saved_files: u32,
    /// Why the first change was not stored. A long text is cut.
    pub reason: String,
}
