//! The references: everything that can keep the bytes of a blob. See ADR 0053.
//!
//! [`ReferenceKind`] is a closed list. Code that must cover all references matches it without a wildcard, or walks [`ReferenceKind::ALL`].
//!
//! Deliberately absent: the chunks that a recovery of the metadata does not know. Nobody can read them, and nothing repairs them.

use super::{EventPlace, MultipartId, ObjectVersion};
use crate::id::{BlobNumber, CommitNumber, GroupIndex, InodeId, SessionId};
use crate::name::FileName;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The kinds of references.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReferenceKind {
    /// A file with a name.
    File,
    /// An older version of an object.
    OlderVersion,
    /// A part of a multipart upload.
    Part,
    /// A file without a name that only a session keeps.
    Held,
    /// A deleted, replaced or overwritten file in the trash.
    Trash,
    /// Bytes that a change has displaced. They stay for a short time, so that readers can finish.
    Displaced,
    /// An open upload.
    Upload,
    /// A file in a snapshot, which has changed or lost its name since.
    Snapshot,
}

/// How the bytes of a reference count against the quotas above it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaEffect {
    /// They count as used.
    Used,
    /// They count as reserved.
    Reserved,
    /// They do not count.
    Exempt,
}

impl ReferenceKind {
    /// All kinds.
    pub const ALL: [ReferenceKind; 8] = [
        ReferenceKind::File,
        ReferenceKind::OlderVersion,
        ReferenceKind::Part,
        ReferenceKind::Held,
        ReferenceKind::Trash,
        ReferenceKind::Displaced,
        ReferenceKind::Upload,
        ReferenceKind::Snapshot,
    ];

    /// Returns the words for one and for several references of this kind.
    #[must_use]
    pub fn words(self) -> (&'static str, &'static str) {
        match self {
            ReferenceKind::File => ("file", "files"),
            ReferenceKind::OlderVersion => ("older version", "older versions"),
            ReferenceKind::Part => ("part", "parts"),
            ReferenceKind::Held => ("held file", "held files"),
            ReferenceKind::Trash => ("file in the trash", "files in the trash"),
            ReferenceKind::Displaced => ("file with displaced bytes", "files with displaced bytes"),
            ReferenceKind::Upload => ("open upload", "open uploads"),
            ReferenceKind::Snapshot => ("file in a snapshot", "files in snapshots"),
        }
    }

    /// Returns the name of the kind in JSON.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            ReferenceKind::File => "file",
            ReferenceKind::OlderVersion => "older_version",
            ReferenceKind::Part => "part",
            ReferenceKind::Held => "held",
            ReferenceKind::Trash => "trash",
            ReferenceKind::Displaced => "displaced",
            ReferenceKind::Upload => "upload",
            ReferenceKind::Snapshot => "snapshot",
        }
    }

    /// Returns how references of this kind count against quotas.
    #[must_use]
    pub fn quota_effect(self) -> QuotaEffect {
        match self {
            ReferenceKind::File | ReferenceKind::OlderVersion | ReferenceKind::Part | ReferenceKind::Held => {
                QuotaEffect::Used
            }
            ReferenceKind::Upload => QuotaEffect::Reserved,
            ReferenceKind::Trash | ReferenceKind::Displaced | ReferenceKind::Snapshot => QuotaEffect::Exempt,
        }
    }

    /// Returns true if [`SetReferenceCopies`] can change the number of copies of a reference of this kind.
    /// Displaced bytes have the number of their file, a held file has no directory to inherit from, and the client of an upload chooses it.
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

/// The kind of a reference, with what tells it apart from others of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReferenceRole {
    /// A file with a name.
    File,
    /// This older version of an object.
    OlderVersion(ObjectVersion),
    /// The part of a multipart upload with this number.
    Part(MultipartId, u16),
    /// A file without a name. This is one of the sessions that keep it.
    Held(SessionId),
    /// A file in the trash.
    Trash,
    /// Displaced bytes.
    Displaced,
    /// An open upload.
    Upload,
    /// A file in a snapshot. Its name says in which.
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

    /// Returns the text that follows the name of the reference, with a space before it. It is empty for a file.
    #[must_use]
    pub fn suffix(self) -> String {
        match self {
            ReferenceRole::File | ReferenceRole::Snapshot => String::new(),
            ReferenceRole::OlderVersion(version) => format!(" (version {version})"),
            ReferenceRole::Part(upload, number) => format!(" (part {number} of upload {upload})"),
            ReferenceRole::Held(session) => format!(" (deleted, and open in session {session})"),
            ReferenceRole::Trash => " (deleted or replaced)".to_owned(),
            ReferenceRole::Displaced => " (displaced bytes)".to_owned(),
            ReferenceRole::Upload => " (open upload)".to_owned(),
        }
    }
}

/// Identifies a reference. A version keeps its id when its kind changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReferenceId {
    /// The version of a file that this commit has created.
    Version(InodeId, CommitNumber),
    /// The blobs of such a version that only its displaced extents use.
    Displaced(InodeId, CommitNumber),
    /// The open upload of this blob.
    Upload(BlobNumber),
    /// This file in the snapshot with this number.
    Snapshot(InodeId, CommitNumber),
}

impl ReferenceId {
    /// Returns the file, unless this is an upload.
    #[must_use]
    pub fn inode(self) -> Option<InodeId> {
        match self {
            ReferenceId::Version(inode, _) | ReferenceId::Displaced(inode, _) => Some(inode),
            ReferenceId::Snapshot(inode, _) => Some(inode.in_snapshots()),
            ReferenceId::Upload(_) => None,
        }
    }
}

/// A reference with its name and role, as users see it. It is shown as `vault/db (version 000000000000002a)`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BlobReference {
    /// The whole name that it has, had or will get. That of an object is its bucket and its key. The name ends with a number if
    /// the reference has no name, or if the caller may not list it.
    pub name: FileName,
    /// What it is.
    pub role: ReferenceRole,
    /// Its id in requests.
    pub id: ReferenceId,
}

impl fmt::Display for BlobReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}{}", self.name, self.role.suffix()))
    }
}

/// Changes the number of copies of a reference. It is refused with `NotFound` unless [`ReferenceKind::follows_replication`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetReferenceCopies {
    /// The reference.
    pub reference: ReferenceId,
    /// The number of copies. If absent, the reference gets as many as a new file with its name would.
    pub copies: Option<u8>,
}

/// Gives up a reference whose bytes are lost, so that it raises no alarm and no drain waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GiveUp {
    /// The reference.
    pub reference: ReferenceId,
    /// One of its groups with a chunk that has no copy. The cluster checks this.
    pub lost: (BlobNumber, GroupIndex),
}

/// The result of [`GiveUp`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferenceFate {
    /// Nothing has changed, because each chunk has a copy on a node that is not dead, or is in maintenance.
    NotLost,
    /// The file or version is in the trash now.
    Deleted,
    /// The part or the upload is gone. Its client must send it again.
    Discarded,
    /// A lock protects the version. It stays, with its other chunks.
    Locked,
    /// The reference had no name, and expires at its usual time.
    Expires,
    /// It stays in its snapshots, with its other chunks.
    InSnapshot,
}

/// The result of [`GiveUp`] in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenUp {
    /// The file and the name of the reference. An upload has the root as its file.
    pub place: EventPlace,
    /// What the reference was before.
    pub role: ReferenceRole,
    /// What has become of it.
    pub fate: ReferenceFate,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::decode;

    #[test]
    fn the_list_has_every_kind() {
        let kinds: Vec<ReferenceKind> = (0..u8::MAX / 2).filter_map(|number| decode(&[number]).ok()).collect();
        assert_eq!(kinds, ReferenceKind::ALL);
    }
}
