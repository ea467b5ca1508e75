//! The commit: the only change that gives bytes to a file. In one atomic step it can create a file, overwrite many ranges,
//! make holes and change the size.
//!
//! | operation | upload | base | target | mode |
//! |---|---|---|---|---|
//! | upload | all bytes | none | path | `Replace` |
//! | copy | none | the source | path | `Replace` |
//! | copy of a range | none | the source | inode | `InPlace` |
//! | append | the new bytes | none | path or inode | `Append` |
//! | write, truncate | the written bytes | none | inode | `InPlace` |
//! | `O_TRUNC` and write | the written bytes | none | inode | `Replace` |
//! | merge | bytes that the file has | what was read | inode | `Merge` |

use super::{AttributeChange, FileAttributes, FileInfo, FilePath, NewObject, NewPart, StoredObject};
use crate::id::{InodeId, Revision};
use crate::range::FileSpan;
use serde::{Deserialize, Serialize};

/// Gives bytes to a file. `U` is the form of the upload, which the leader changes when it has checked the proofs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit<U> {
    /// Has the bytes of those `ranges` that are uploaded, one after the other. Absent if there are none.
    pub upload: Option<U>,
    /// Has the bytes outside of `ranges`, for `Replace` and `Merge`. Beyond its end, or without it, they are zero.
    /// `InPlace` has a base only for ranges with [`RangeSource::Base`].
    pub base: Option<Revision>,
    /// The changed ranges, in file order and without overlaps. For `Append`, offsets count from the end of the file.
    pub ranges: Vec<EditedRange>,
    /// The size of the result in bytes. For `Append`, the number of added bytes. For `Merge`, the size of the base.
    pub size: u64,
    /// Changes the attributes of the file, whether it is new or not.
    pub attributes: AttributeChange,
    /// The file that gets the bytes.
    pub target: CommitTarget,
    /// What the target must be. Otherwise the commit is refused (compare-and-swap).
    pub expect: Expect,
    /// What happens to the bytes that the target has.
    pub mode: CommitMode,
}

/// Consecutive bytes that a commit changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditedRange {
    /// The position of the bytes in the file.
    pub span: FileSpan,
    /// Where the new bytes come from.
    pub source: RangeSource,
}

/// Where the bytes of an [`EditedRange`] come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RangeSource {
    /// They are the next bytes of the upload.
    Upload,
    /// They are zero and take no space.
    Hole,
    /// They are the bytes of the base from this offset on, with its holes. The file then shares the blobs of the base. Only
    /// `Replace` and `InPlace` can have such ranges.
    Base(u64),
}

/// The file that a commit gives bytes to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitTarget {
    /// A new inode, which takes the name from the file that has it. Other names of that file stay. Only an append goes to the
    /// file that has the name.
    Path(FilePath, NewInode),
    /// This file, under whatever names it has by then, or in the trash.
    Inode(InodeId),
    /// A new inode without a name. It can be used for [`DISPLACED_KEPT_MS`](crate::limit::DISPLACED_KEPT_MS). It has the rights and
    /// the quotas of this directory, which may be in the trash. If the directory is gone, it has those of the root.
    Nameless(InodeId, NewInode),
    /// A new object. The mode must be `Replace`, and the expectation `Any`.
    Object(Box<NewObject>),
    /// A part of a multipart upload, with the same mode and expectation.
    Part(Box<NewPart>),
}

/// The properties of a file that a commit creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewInode {
    /// An id from [`ReserveInodes`]; absent if the cluster chooses one.
    pub id: Option<InodeId>,
    /// Without permissions or an owner, it gets those of the file that it replaces.
    pub attributes: FileAttributes,
    /// The number of copies. If absent, it is that of the upload or the directory, and at least that of the base.
    /// Without the right `manage`, it can only be that of the directory.
    pub replication: Option<u8>,
}

/// What the target of a commit must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// Nothing has the name. Otherwise: [`NameExists`](crate::refusal::Refusal::NameExists).
    Absent,
    /// The last commit wins.
    Any,
    /// The target is this file, with these bytes. Otherwise: [`Replaced`](crate::refusal::Refusal::Replaced).
    Revision(Revision),
}

/// What a commit does with the bytes that its target has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitMode {
    /// The target gets a new version, of the base and the ranges.
    Replace,
    /// The ranges cover the bytes of the file. The cost depends only on the extents that they overwrite.
    InPlace,
    /// The uploaded bytes follow those that the file has at the commit.
    Append,
    /// The ranges are uploaded, and have the same bytes as the base. They replace only what has not changed since the base. The
    /// revision and the times of the file stay. Refused with [`Replaced`](crate::refusal::Refusal::Replaced) if the base is not
    /// a revision of the current version that can still be read.
    Merge,
}

/// The result of a commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The file right after the commit.
    pub file: FileInfo,
    /// The revision that this inode had before; absent if it is new.
    pub previous: Option<Revision>,
    /// Ranges with so many extents that the caller should merge them. Few commits report the same range, so that clients seldom
    /// merge it at once.
    pub crowded: Vec<FileSpan>,
    /// The version and the digests, if the target is an object or a part.
    pub object: Option<StoredObject>,
}

/// Reserves [`RESERVED_INODES`](crate::limit::RESERVED_INODES) ids for [`NewInode::id`]. A mount needs the id of a file before
/// anything is stored. Only the caller can use them, and each only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReserveInodes;

impl EditedRange {
    /// Returns the ranges of a commit whose `size` bytes are all uploaded.
    #[must_use]
    pub fn all(size: u64) -> Vec<EditedRange> {
        (size > 0).then(|| EditedRange::uploaded((0..size).into())).into_iter().collect()
    }

    /// Returns a range whose bytes are in the upload.
    #[must_use]
    pub fn uploaded(span: FileSpan) -> EditedRange {
        EditedRange { span, source: RangeSource::Upload }
    }

    /// Returns a range whose bytes become zero.
    #[must_use]
    pub fn hole(span: FileSpan) -> EditedRange {
        EditedRange { span, source: RangeSource::Hole }
    }

    /// Returns true if the bytes are in the upload.
    #[must_use]
    pub fn is_uploaded(&self) -> bool {
        self.source == RangeSource::Upload
    }

    /// Returns true if the bytes become zero.
    #[must_use]
    pub fn is_hole(&self) -> bool {
        self.source == RangeSource::Hole
    }
}

impl From<FileAttributes> for NewInode {
    fn from(attributes: FileAttributes) -> NewInode {
        NewInode { id: None, attributes, replication: None }
    }
}

impl<U> Commit<U> {
    /// Returns a commit that replaces the bytes of `target` by `size` uploaded ones. The upload is not set yet.
    #[must_use]
    pub fn whole(target: CommitTarget, expect: Expect, size: u64) -> Commit<U> {
        let (ranges, attributes) = (EditedRange::all(size), AttributeChange::default());
        Commit { upload: None, base: None, ranges, size, attributes, target, expect, mode: CommitMode::Replace }
    }

    /// Returns a commit that gives the bytes and attributes of a file to a new one.
    #[must_use]
    pub fn copy(source: &FileInfo, to: FilePath, expect: Expect) -> Commit<U> {
        let whole = Commit::whole(CommitTarget::Path(to, source.attributes.into()), expect, source.size);
        Commit { base: Some(source.revision()), ranges: Vec::new(), ..whole }
    }

    /// Returns true if a range takes its bytes from the base.
    #[must_use]
    pub fn copies_ranges(&self) -> bool {
        self.ranges.iter().any(|range| matches!(range.source, RangeSource::Base(_)))
    }

    /// Returns this commit with another upload.
    #[must_use]
    pub fn with_upload<V>(self, upload: Option<V>) -> Commit<V> {
        let Commit { base, ranges, size, attributes, target, expect, mode, .. } = self;
        Commit { upload, base, ranges, size, attributes, target, expect, mode }
    }
}
