//! References to blobs: everything that prevents a blob from being freed. See
//! docs/internals/namespace.md.
//!
//! [`ReferenceKind`] is a closed list. Code that must cover all references matches it without a
//! wildcard, or walks [`ReferenceKind::ALL`].
//!
//! Chunks that are unknown after a metadata recovery deliberately have no reference. They cannot be
//! read, and are not repaired.

use super::{EventPlace, MultipartId, ObjectVersion};
use crate::types::id::{BlobNumber, CommitNumber, GroupIndex, InodeId, SessionId};
use crate::types::name::FileName;
use serde::{Deserialize, Serialize};
use std::fmt;
use strum::{IntoStaticStr, VariantArray};

/// The kinds of items that can reference a blob, and so prevent it from being freed.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    IntoStaticStr,
    VariantArray,
)]
#[strum(serialize_all = "snake_case")]
pub enum ReferenceKind {
    /// A file with a name.
    File,
    /// An older version of an object.
    OlderVersion,
    /// A part of a multipart upload.
    Part,
    /// A deleted file that a session still holds open.
    #[strum(serialize = "deleted_open")]
    Held,
    /// A deleted, replaced or overwritten file in the trash.
    Trash,
    /// Overwritten bytes, which stay for a short time so that readers can finish.
    #[strum(serialize = "overwritten")]
    Displaced,
    /// An open upload.
    Upload,
    /// A file in a snapshot that was changed or deleted after the snapshot was taken.
    Snapshot,
}

/// How the data of a file, version or upload counts against its directories' quotas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum QuotaEffect {
    /// The bytes count as used.
    Used,
    /// The bytes count as reserved.
    Reserved,
    /// The bytes do not count.
    Exempt,
}

impl ReferenceKind {
    /// All kinds.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

    /// Returns the singular and plural name of this kind, for messages.
    #[must_use]
    pub fn words(self) -> (&'static str, &'static str) {
        match self {
            ReferenceKind::File => ("file", "files"),
            ReferenceKind::OlderVersion => ("older version", "older versions"),
            ReferenceKind::Part => ("part", "parts"),
            ReferenceKind::Held => ("deleted open file", "deleted open files"),
            ReferenceKind::Trash => ("file in the trash", "files in the trash"),
            ReferenceKind::Displaced => {
                ("file with overwritten data", "files with overwritten data")
            }
            ReferenceKind::Upload => ("open upload", "open uploads"),
            ReferenceKind::Snapshot => ("file in a snapshot", "files in snapshots"),
        }
    }

    /// Returns the name of the kind in JSON.
    #[must_use]
    pub fn key(self) -> &'static str {
        self.into()
    }

    /// Returns how references of this kind count against quotas.
    #[must_use]
    pub fn quota_effect(self) -> QuotaEffect {
        match self {
            ReferenceKind::File
            | ReferenceKind::OlderVersion
            | ReferenceKind::Part
            | ReferenceKind::Held => QuotaEffect::Used,
            ReferenceKind::Upload => QuotaEffect::Reserved,
            ReferenceKind::Trash | ReferenceKind::Displaced | ReferenceKind::Snapshot => {
                QuotaEffect::Exempt
            }
        }
    }

    /// Returns true if [`SetReferenceCopies`] can change the replication factor of this kind.
    ///
    /// Three kinds are excluded. Overwritten bytes (`Displaced`) use their file's factor. A deleted
    /// but open file (`Held`) has no directory to inherit a factor from. An upload gets its factor
    /// when it is committed.
    #[must_use]
    pub fn follows_replication(self) -> bool {
        match self {
            ReferenceKind::File
            | ReferenceKind::OlderVersion
            | ReferenceKind::Part
            | ReferenceKind::Trash
            | ReferenceKind::Snapshot => true,
            ReferenceKind::Held | ReferenceKind::Displaced | ReferenceKind::Upload => false,
        }
    }
}

/// The kind of a reference, with details that distinguish references with the same path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReferenceRole {
    /// A file with a name.
    File,
    /// This older version of an object.
    OlderVersion(ObjectVersion),
    /// The part of a multipart upload with this number.
    Part(MultipartId, u16),
    /// A deleted file, with one of the sessions that hold it open.
    Held(SessionId),
    /// A file in the trash.
    Trash,
    /// Overwritten bytes, which stay for a short time so that readers can finish.
    Displaced,
    /// An open upload.
    Upload,
    /// A file in a snapshot. The file's path identifies the snapshot.
    Snapshot,
}

impl ReferenceRole {
    /// Returns the kind.
    #[must_use]
    pub fn kind(self) -> ReferenceKind {
        match self {
            ReferenceRole::File => ReferenceKind::File,
            ReferenceRole::OlderVersion(_) => ReferenceKind::OlderVersion,
            ReferenceRole::Part(..) => ReferenceKind::Part,
            ReferenceRole::Held(_) => ReferenceKind::Held,
            ReferenceRole::Trash => ReferenceKind::Trash,
            ReferenceRole::Displaced => ReferenceKind::Displaced,
            ReferenceRole::Upload => ReferenceKind::Upload,
            ReferenceRole::Snapshot => ReferenceKind::Snapshot,
        }
    }

    /// Returns the text to print after the reference's path, including a leading space.
    ///
    /// The text is empty for a file.
    #[must_use]
    pub fn suffix(self) -> String {
        match self {
            ReferenceRole::File | ReferenceRole::Snapshot => String::new(),
            ReferenceRole::OlderVersion(version) => format!(" (version {version})"),
            ReferenceRole::Part(upload, number) => format!(" (part {number} of upload {upload})"),
            ReferenceRole::Held(session) => format!(" (deleted, and open in session {session})"),
            ReferenceRole::Trash => " (deleted or replaced)".to_owned(),
            ReferenceRole::Displaced => " (overwritten data)".to_owned(),
            ReferenceRole::Upload => " (open upload)".to_owned(),
        }
    }
}

/// Identifies an item that references blobs, such as a file version or an open upload.
///
/// A file version keeps its id when it moves, for example to the trash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReferenceId {
    /// The version of a file that this commit created.
    Version(InodeId, CommitNumber),
    /// The overwritten bytes of this file version that are still kept for readers.
    Displaced(InodeId, CommitNumber),
    /// The open upload of this blob.
    Upload(BlobNumber),
    /// This file in the snapshot with this number.
    Snapshot(InodeId, CommitNumber),
}

impl ReferenceId {
    /// Returns the file's inode id as clients see it, or `None` for an upload.
    #[must_use]
    pub fn inode(self) -> Option<InodeId> {
        match self {
            ReferenceId::Version(inode, _) | ReferenceId::Displaced(inode, _) => Some(inode),
            // Clients see a file in a snapshot under a different id than the live file.
            ReferenceId::Snapshot(inode, _) => Some(inode.in_snapshots()),
            ReferenceId::Upload(_) => None,
        }
    }
}

/// A file, version or upload that references a blob, described for users.
///
/// It is shown as `vault/db (version 000000000000002a)`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BlobReference {
    /// The current, former or future full path. For an object, this is its bucket and key.
    ///
    /// The path ends with a number if the reference has no name, or if the caller may not list it.
    pub name: FileName,
    /// The kind of reference.
    pub role: ReferenceRole,
    /// The id by which requests name the reference.
    pub id: ReferenceId,
}

impl fmt::Display for BlobReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}{}", self.name, self.role.suffix()))
    }
}

/// Changes the replication factor of a file, version or other item that references blobs.
///
/// Refused with `NotFound` unless [`ReferenceKind::follows_replication`] is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetReferenceCopies {
    /// The reference.
    pub reference: ReferenceId,
    /// The replication factor. Defaults to the factor of a new file at the same path.
    pub copies: Option<u8>,
}

/// Accepts the loss of a file, version or upload whose data is gone.
///
/// The item then no longer raises an alarm or blocks the draining of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abandon {
    /// The reference.
    pub reference: ReferenceId,
    /// Evidence of the loss, which the cluster verifies: a chunk group with an unavailable chunk.
    pub lost: (BlobNumber, GroupIndex),
}

/// The result of [`Abandon`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferenceFate {
    /// Nothing changed, because every chunk has a replica on a live node or one in maintenance.
    NotLost,
    /// The file or version is in the trash now.
    Deleted,
    /// The part or the upload is gone. Its client must send it again.
    Discarded,
    /// An object lock protects the version, so it stays with its remaining chunks.
    Locked,
    /// The lost item already had no name, and is left to expire at its usual time.
    Expires,
    /// The file stays in its snapshots with its remaining chunks.
    InSnapshot,
}

/// The result of [`Abandon`] in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonedReference {
    /// The reference's inode and path. For an upload, the inode is the root.
    pub place: EventPlace,
    /// The kind of reference before it was abandoned.
    pub role: ReferenceRole,
    /// What happened to the reference.
    pub fate: ReferenceFate,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::encoding::decode;

    #[test]
    fn the_list_has_every_kind() {
        // Find all variants by decoding the enum tags below 127, which are one-byte varints.
        let kinds: Vec<ReferenceKind> =
            (0..u8::MAX / 2).filter_map(|number| decode(&[number]).ok()).collect();
        assert_eq!(kinds, ReferenceKind::ALL);
    }
}
