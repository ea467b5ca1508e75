//! The commit, which is the only command that changes a file's contents.
//!
//! In one atomic step it can create a file, overwrite many ranges, punch holes and change the size.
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
//! | finish | none | none | inode | `Append` |

mod encoding;

use super::{
    AttributeChange, FileAttributes, FileInfo, FilePath, NewObject, NewPart, StoredObject,
};
use crate::format::{Added, FormatLevel};
use crate::types::id::{InodeId, Revision};
use crate::types::range::FileSpan;
use crate::types::time::FileTime;
use serde::{Deserialize, Serialize};

/// Changes the contents of a file.
///
/// `U` describes the upload. The leader converts it to another type after checking the proofs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit<U> {
    /// The upload with the concatenated bytes of all uploaded `ranges`, if there are any.
    pub upload: Option<U>,
    /// The revision that supplies the bytes outside `ranges`, for `Replace` and `Merge`.
    ///
    /// These bytes are zero beyond its end, or if there is no base. `InPlace` has a base only for
    /// ranges with [`RangeSource::Base`].
    pub base: Option<Revision>,
    /// The changed ranges, in file order and without overlaps.
    ///
    /// For `Append`, offsets count from the end of the file.
    pub ranges: Vec<EditedRange>,
    /// The size of the result in bytes.
    ///
    /// For `Append`, the number of added bytes. For `Merge`, the size of the base.
    pub size: u64,
    /// Changes the attributes of the file, whether it is new or not.
    ///
    /// A mode or an owner given here overrides that of a replaced file.
    pub attributes: AttributeChange,
    /// The file that gets the bytes.
    pub target: CommitTarget,
    /// The precondition on the target, which makes the commit a compare-and-swap.
    pub expect: Expect,
    /// How the new bytes combine with the target's existing contents.
    pub mode: CommitMode,
    /// True if the writer has more to write, so that S3 must not show the result yet.
    ///
    /// Any other commit, except a merge, *finishes* its file. Needs [`Commit::level`].
    pub is_unfinished: bool,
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
    /// The range takes the next bytes of the upload.
    Upload,
    /// The range reads as zeros and takes no space.
    Hole,
    /// The range is copied from this offset of the base, including holes.
    ///
    /// The file then shares the base's blobs. Only `Replace` and `InPlace` can have such ranges.
    Base(u64),
    /// The range has the upload's bytes where [`MapUpload`](super::MapUpload) put them, and holes
    /// elsewhere.
    ///
    /// It must be the only range of a `Replace`, and cover the whole file. The commit is refused
    /// with [`Replaced`](crate::model::refusal::Refusal::Replaced) if the target got a version after the
    /// map was begun. The client can then send the map again.
    Mapped,
}

/// The file that a commit writes to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitTarget {
    /// A new inode at this path, which replaces any file there.
    ///
    /// The replaced file keeps its other hard links. An append writes to the existing file instead.
    Path(FilePath, NewInode),
    /// An existing file, even if it was renamed or moved to the trash meanwhile.
    Inode(InodeId),
    /// A new inode without a name.
    ///
    /// It can be used for [`DISPLACED_KEPT_MS`](crate::limit::DISPLACED_KEPT_MS). It gets the
    /// rights and quotas of the given directory, which may be in the trash, or of the root if the
    /// directory is gone.
    Nameless(InodeId, NewInode),
    /// A new object. The mode must be `Replace`, and the expectation `Any`.
    Object(Box<NewObject>),
    /// A part of a multipart upload. The mode must be `Replace`, and the expectation `Any`.
    Part(Box<NewPart>),
}

/// The properties of a file that a commit creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewInode {
    /// An id from [`ReserveInodes`]; absent if the cluster chooses one.
    pub id: Option<InodeId>,
    /// The birth time, if a mount has shown the file before this commit.
    ///
    /// The time of the commit is the default and the upper bound.
    pub created: Option<FileTime>,
    /// The file's attributes. A replaced file passes on its owner, and limits the mode.
    pub attributes: FileAttributes,
    /// The replication factor.
    ///
    /// Defaults to the directory's factor at the time of the commit, raised to that of the base
    /// revision if necessary. A caller without the `manage` right must use the directory's factor.
    pub replication: Option<u8>,
}

/// The precondition of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// The name must be unused.
    ///
    /// Otherwise the commit fails with [`NameExists`](crate::model::refusal::Refusal::NameExists).
    Absent,
    /// There is no precondition, so the last commit wins.
    Any,
    /// The target must still be at this revision.
    ///
    /// Otherwise the commit fails with [`Replaced`](crate::model::refusal::Refusal::Replaced).
    Revision(Revision),
}

/// How a commit combines its bytes with the target's existing contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitMode {
    /// Replaces the whole contents with the base revision, overlaid with the commit's ranges.
    Replace,
    /// The ranges overwrite parts of the file.
    ///
    /// The cost depends only on the extents that they overwrite.
    InPlace,
    /// The uploaded bytes are added at the end of the file as of the commit.
    Append,
    /// Defragments the file: the uploaded ranges contain the same bytes as the base.
    ///
    /// They replace only the parts that have not changed since the base. The file keeps its
    /// revision and times. Refused with [`Replaced`](crate::model::refusal::Refusal::Replaced) unless the
    /// base is a readable revision of the current version.
    Merge,
}

/// The result of a commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The file right after the commit.
    pub file: FileInfo,
    /// The revision that this inode had before; absent if it is new.
    pub previous: Option<Revision>,
    /// File ranges that are so fragmented that the caller should merge their extents.
    ///
    /// A range is reported only occasionally, so that clients rarely merge it at the same time.
    pub crowded: Vec<FileSpan>,
    /// The version and the digests, if the target is an object or a part.
    pub object: Option<StoredObject>,
    /// True if the writer has the file open, and a feed may wait for the report of its `close`.
    pub awaits_close: Added<{ FormatLevel::RELEASE_0_5.0 }, bool>,
}

/// Reserves [`RESERVED_INODES`](crate::limit::RESERVED_INODES) ids for [`NewInode::id`].
///
/// A mount needs a file's id before anything is stored. Only the caller can use the ids, and each
/// only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReserveInodes;

impl EditedRange {
    /// Returns the ranges of a commit whose `size` bytes are all uploaded.
    #[must_use]
    pub fn all(size: u64) -> Vec<EditedRange> {
        if size == 0 { Vec::new() } else { vec![EditedRange::uploaded((0..size).into())] }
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

    /// Returns the only range of a file of `size` bytes that its upload's extent map describes.
    #[must_use]
    pub fn mapped(size: u64) -> EditedRange {
        EditedRange { span: (0..size).into(), source: RangeSource::Mapped }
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

impl NewInode {
    /// Returns the birth time of the file if it is committed at `now`.
    #[must_use]
    pub fn birth_time(&self, now: FileTime) -> FileTime {
        self.created.map_or(now, |created| created.min(now))
    }
}

impl From<FileAttributes> for NewInode {
    fn from(attributes: FileAttributes) -> NewInode {
        NewInode { id: None, created: None, attributes, replication: None }
    }
}

impl Commit<()> {
    /// Returns true if this is [`Commit::finish`] of some file.
    #[must_use]
    pub fn only_finishes(&self) -> bool {
        matches!(self.target, CommitTarget::Inode(inode) if *self == Commit::finish(inode))
    }
}

impl<U> Commit<U> {
    /// Returns a commit that replaces the contents of `target` with `size` uploaded bytes.
    ///
    /// The caller must still set the upload.
    #[must_use]
    pub fn whole(target: CommitTarget, expect: Expect, size: u64) -> Commit<U> {
        let ranges = EditedRange::all(size);
        let attributes = AttributeChange::default();
        Commit {
            upload: None,
            base: None,
            ranges,
            size,
            attributes,
            target,
            expect,
            mode: CommitMode::Replace,
            is_unfinished: false,
        }
    }

    /// Returns a commit that finishes a file, and changes neither its revision nor its ctime.
    #[must_use]
    pub fn finish(inode: InodeId) -> Commit<U> {
        let empty = Commit::whole(CommitTarget::Inode(inode), Expect::Any, 0);
        Commit { mode: CommitMode::Append, ..empty }
    }

    /// Returns the lowest format level whose builds can decode the commit.
    #[must_use]
    pub fn level(&self) -> FormatLevel {
        if self.is_unfinished { FormatLevel::RELEASE_0_5 } else { FormatLevel::BASE }
    }

    /// Adapts the commit to a cluster at `level`. At level 4, every commit finishes its file.
    pub fn limit_level(&mut self, level: FormatLevel) {
        self.is_unfinished &= self.level() <= level;
    }

    /// Returns a commit that copies a file's contents and attributes to a new file.
    #[must_use]
    pub fn copy(source: &FileInfo, to: FilePath, expect: Expect) -> Commit<U> {
        // With the source as the base revision and no changed ranges, all bytes come from the
        // source.
        let replacement =
            Commit::whole(CommitTarget::Path(to, source.attributes.into()), expect, source.size);
        Commit { base: Some(source.revision()), ranges: Vec::new(), ..replacement }
    }

    /// Returns true if any changed range is copied from the base revision.
    #[must_use]
    pub fn copies_ranges(&self) -> bool {
        self.ranges.iter().any(|range| matches!(range.source, RangeSource::Base(_)))
    }

    /// Returns true if the commit uses the extent map of its upload.
    #[must_use]
    pub fn is_mapped(&self) -> bool {
        self.ranges.iter().any(|range| range.source == RangeSource::Mapped)
    }

    /// Returns this commit with another upload.
    #[must_use]
    pub fn with_upload<V>(self, upload: Option<V>) -> Commit<V> {
        let Commit { base, ranges, size, attributes, target, expect, mode, is_unfinished, .. } =
            self;
        Commit { upload, base, ranges, size, attributes, target, expect, mode, is_unfinished }
    }
}
