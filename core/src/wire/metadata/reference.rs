//! Requests that list the [references](crate::model::ReferenceKind) of bytes, and find their blobs.

use super::{BlobReference, MultipartId, ReferenceId, ReferenceKind};
use crate::id::{BlobNumber, GroupIndex};
use crate::name::NameBytes;
use crate::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// Lists the references of one kind that the caller may list. [`ListFiles`](super::ListFiles) lists the files with a name instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListReferences {
    /// The kind.
    pub kind: ReferenceKind,
    /// Their names.
    pub names: ReferenceNames,
    /// [`ReferencePage::next`] of the previous page.
    pub after: Option<ReferenceCursor>,
}

/// Selects references by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceNames {
    /// The text with which the names begin.
    pub prefix: NameBytes,
    /// True if that is the whole name. Held files and displaced bytes are then left out, because no index has their names.
    pub is_whole: bool,
}

impl ReferenceNames {
    /// Returns true if a name is selected.
    #[must_use]
    pub fn has(&self, name: &[u8]) -> bool {
        if self.is_whole { *name == *self.prefix } else { name.starts_with(&self.prefix) }
    }
}

/// A position in a listing of references.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceCursor {
    /// The part of the prefix that is being listed. A caller can have grants on several.
    pub scope: NameBytes,
    /// The key of the last row that is done; empty at the start.
    pub row: Vec<u8>,
    /// The last part that is done.
    pub part: Option<(MultipartId, u32)>,
}

/// One page of the reply to [`ListReferences`]. It can be empty although later ones are not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferencePage {
    /// The references. Displaced bytes can be listed on several pages.
    pub references: Vec<ListedReference>,
    /// Where the next page begins; absent after the last one.
    pub next: Option<ReferenceCursor>,
}

/// A reference in a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedReference {
    /// The reference.
    pub reference: BlobReference,
    /// The number of copies that it asks for.
    pub copies: u8,
    /// The size of its blobs in bytes, before redundancy. Absent if only [`ListKeptBlobs`] knows it.
    pub stored_bytes: Option<u64>,
    /// Its blob, if it is one whole blob.
    pub blob: Option<KeptBlob>,
    /// True if the caller may locate its chunks.
    pub may_read: bool,
    /// True if an administrator has given it up.
    pub is_given_up: bool,
}

/// A blob of a reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBlob {
    /// Its number.
    pub number: BlobNumber,
    /// Its size in bytes. That of an open upload reaches to its last reported chunk.
    pub size: u64,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
}

/// Lists the blobs of a reference, in the order of their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListKeptBlobs {
    /// The reference.
    pub reference: ReferenceId,
    /// [`KeptBlobs::next`] of the previous page.
    pub after: Option<BlobNumber>,
}

/// One page of the reply to [`ListKeptBlobs`]. It can be empty although later ones are not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBlobs {
    /// The blobs.
    pub blobs: Vec<KeptBlob>,
    /// Where the next page begins; absent after the last one.
    pub next: Option<BlobNumber>,
}

/// Locates the reported chunks of an open upload, for its user or an administrator. Each group ends before its first chunk
/// that is not reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateOpenBlob {
    /// The blob of the upload.
    pub blob: BlobNumber,
    /// The first group of the reply.
    pub first: GroupIndex,
}

/// Requests the references of a blob: at most [`NAMES_PER_CONTENT_MAX`](crate::limit::NAMES_PER_CONTENT_MAX).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindReferences {
    /// The blob.
    pub blob: BlobNumber,
}
