//! Requests that list [references](crate::model::ReferenceKind) to blobs, and find the blobs that
//! they use.

use super::{BlobReference, MultipartId, ReferenceId, ReferenceKind};
use crate::types::id::{BlobNumber, GroupIndex};
use crate::types::name::NameBytes;
use crate::types::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// Lists the items of one kind that reference blobs, such as older versions or open uploads.
///
/// Only items visible to the caller are listed. For named files, use
/// [`ListFiles`](super::ListFiles) instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListReferences {
    /// The kind of references to list.
    pub kind: ReferenceKind,
    /// Restricts the listing by name.
    pub names: ReferenceNames,
    /// [`ReferencePage::next`] of the previous page.
    pub after: Option<ReferenceCursor>,
}

/// Selects references by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceNames {
    /// The text with which the names begin.
    pub prefix: NameBytes,
    /// True if names must equal `prefix` exactly.
    ///
    /// Deleted open files and overwritten bytes are then left out: they are not indexed by name.
    pub is_whole: bool,
}

impl ReferenceNames {
    /// Returns true if `name` starts with the prefix, or equals it if `is_whole` is set.
    #[must_use]
    pub fn has(&self, name: &[u8]) -> bool {
        if self.is_whole { *name == *self.prefix } else { name.starts_with(&self.prefix) }
    }
}

/// A position in a listing of references.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceCursor {
    /// The subtree that is being listed. A caller can have grants on several subtrees below the
    /// prefix.
    pub scope: NameBytes,
    /// The key of the last row that was read; empty at the start.
    pub row: Vec<u8>,
    /// The last part of a multipart upload that was listed.
    pub part: Option<(MultipartId, u32)>,
}

/// One page of the reply to [`ListReferences`]. It can be empty even if more pages follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferencePage {
    /// The listed items. A file's overwritten bytes can appear on several pages.
    pub references: Vec<ListedReference>,
    /// Where the next page begins; absent after the last one.
    pub next: Option<ReferenceCursor>,
}

/// A file, version or upload in a listing of the items that reference blobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedReference {
    /// The item's name, kind and id.
    pub reference: BlobReference,
    /// The number of replicas that the reference requires.
    pub copies: u8,
    /// The size of the reference's blobs in bytes, before redundancy. If absent, use
    /// [`ListKeptBlobs`].
    pub stored_bytes: Option<u64>,
    /// The blob, if the reference consists of exactly one whole blob.
    pub blob: Option<KeptBlob>,
    /// True if the caller may locate the reference's chunks.
    pub may_read: bool,
    /// True if an administrator has written this item off as lost.
    pub is_abandoned: bool,
}

/// A blob that a file, version or upload keeps from being freed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBlob {
    /// The number of the blob.
    pub number: BlobNumber,
    /// The blob's size in bytes. For an open upload, the size up to the last reported chunk.
    pub size: u64,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
}

/// Lists the blobs that a file, version or upload uses, in the order of their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListKeptBlobs {
    /// The file, version or upload whose blobs are listed.
    pub reference: ReferenceId,
    /// [`KeptBlobs::next`] of the previous page.
    pub after: Option<BlobNumber>,
}

/// One page of the reply to [`ListKeptBlobs`]. It can be empty even if more pages follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBlobs {
    /// The blobs.
    pub blobs: Vec<KeptBlob>,
    /// Where the next page begins; absent after the last one.
    pub next: Option<BlobNumber>,
}

/// Locates the reported chunks of an open upload.
///
/// Only the uploading user or an administrator may ask. Each group in the reply ends before its
/// first unreported chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateOpenBlob {
    /// The blob of the upload.
    pub blob: BlobNumber,
    /// The first group of the reply.
    pub first: GroupIndex,
}

/// Requests up to [`NAMES_PER_CONTENT_MAX`](crate::limit::NAMES_PER_CONTENT_MAX) references to a
/// blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindReferences {
    /// The blob.
    pub blob: BlobNumber,
}
