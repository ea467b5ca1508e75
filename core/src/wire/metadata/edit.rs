//! Edits: uploads whose commit says where their bytes go. One edit can overwrite many ranges of a file, make holes and
//! change the size, in one atomic step.

use super::{AttributeChange, Replace};
use crate::id::FileId;
use crate::name::FileName;
use crate::range::FileSpan;
use serde::{Deserialize, Serialize};

/// The bytes of a file version at one moment. Each append and each edit in place adds extents, and so makes a new revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// The id of the file version.
    pub file: FileId,
    /// The number of extents that the version had then.
    pub extents: u32,
    /// Its size then, in bytes. After a recovery of the metadata, a number of extents can occur again.
    pub size: u64,
    /// [`Lineage::last_edit`] then.
    pub last_edit: Option<FileId>,
}

/// How a file version relates to earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The first version of the file, if edits have made this version from it.
    pub origin: Option<FileId>,
    /// The id of the upload that has edited the file last. Appends and merges do not count: they change no existing byte.
    pub last_edit: Option<FileId>,
}

/// What the commit of an upload with [`Replace::Edit`] does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// Has the bytes outside of `ranges`. Beyond its end, or without it, they are zero.
    pub base: Option<Revision>,
    /// The changed ranges, in file order and without overlaps. The uploaded bytes fill those that are not holes.
    pub ranges: Vec<EditedRange>,
    /// The size of the result in bytes.
    pub size: u64,
    /// Changes the attributes of the existing file, or those of the upload for a new file.
    pub attributes: AttributeChange,
    /// Where the result goes.
    pub target: EditTarget,
}

/// Consecutive bytes that an edit changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditedRange {
    /// The position of the bytes in the file.
    pub span: FileSpan,
    /// True if the bytes become zero and take no space.
    pub is_hole: bool,
}

/// Where the result of an edit goes. A revision that is changed or replaced must still be the current one of a file with a
/// name (compare-and-swap).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EditTarget {
    /// Changes the base. The cost does not depend on its number of extents.
    InPlace,
    /// Replaces this revision by a new version of the same file.
    Successor(Revision),
    /// Replaces the base by a new version with the same bytes in fewer extents.
    Merge,
    /// Stores the result like an upload with [`Replace::Never`], [`Replace::Any`] or [`Replace::Append`]. Only uploaded bytes
    /// can be appended.
    Name(FileName, Replace),
    /// Makes a version without a name. It can be read, and be the base of edits, for as long as a deleted file.
    Draft,
}
