//! The options of an upload.

use crate::files::commit::{ContentCache, Preserve, Replace};
use crate::files::transfer::memory::TransferMemory;
use crate::files::transfer::progress::Progress;
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{FileAttributes, FilePath, Parents, UploadTarget};

/// The name of the new file, and the options of its upload.
#[derive(Clone, Debug)]
pub struct UploadRequest<'a> {
    /// Name of the new file.
    pub name: FileName,
    /// Expected size in bytes, for a source of unknown size. This is only a hint.
    pub size_hint: Option<u64>,
    /// Size of the chunks into which the file is split. The last chunk may be smaller.
    ///
    /// The default is 4 MiB. With erasure coding it can be less, so that the chunks fill their
    /// stripes.
    pub chunk_size: Option<ChunkSize>,
    /// Number of replicas of each chunk. `None` uses the directory's or the cluster's setting.
    pub replication: Option<u8>,
    /// The modification time and permissions of the new file, usually those of the source.
    pub attributes: FileAttributes,
    /// Whether to replace an existing file that has this name.
    pub replace: Replace,
    /// What happens if the file's directory is missing when the upload ends.
    pub parent: ParentCheck,
    /// Which of `attributes` override those of a replaced file.
    pub preserve: Preserve,
    /// Number of chunks to send at once, at most
    /// [`PARALLEL_MAX`](crate::files::settings::PARALLEL_MAX).
    ///
    /// If the chunks are large, fewer are sent, so that they use at most 64 MiB of memory. The
    /// default is [`Client::parallel_chunks`](crate::Client::parallel_chunks).
    pub parallel: Option<usize>,
    /// Whether to resume an interrupted upload of the same file.
    pub resume: Resume,
    /// Receives reports about the progress of the upload.
    pub progress: &'a dyn Progress,
}

/// What an upload requires of the directories above its file.
///
/// A directory that an upload creates again lacks the permissions of the one that was moved away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParentCheck {
    /// Missing directories are created, as in an object store.
    Nothing,
    /// The file's directory must exist. This costs no request, except for an S3 object.
    Exists,
    /// The nearest explicit directory above the file must stay in place during the upload.
    Unmoved,
}

impl ParentCheck {
    /// Returns the path for `name`, with as much of this check as the leader can make.
    #[must_use]
    pub fn path(self, name: FileName) -> FilePath {
        let parents =
            if self == ParentCheck::Exists { Parents::Existing } else { Parents::Implicit };
        FilePath { parents, ..name.into() }
    }
}

/// Whether a new upload resumes an interrupted one.
///
/// The source must have a known size and be larger than one chunk. If the other upload is in fact
/// still running, resuming makes it fail.
///
/// The source is always compared with the checksums of all stored chunks. Chunks that differ are
/// sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Resume {
    /// Always starts from the beginning.
    Never,
    /// Resumes an upload with the same name, size, modification time, chunk size and replication.
    ///
    /// Starts from the beginning if the first chunk differs.
    SameTime,
    /// Resumes an upload with the same name, size, chunk size and replication, whatever its
    /// modification time.
    AnyTime,
}

/// The target and the options of a staged upload. See [`Client::stage`](crate::Client::stage).
#[derive(Clone, Debug)]
pub struct StageRequest<'a> {
    /// The file that the bytes are intended for, which determines the number of replicas.
    ///
    /// Only the commit decides which file actually gets the bytes.
    pub target: UploadTarget,
    /// Expected size in bytes, for a source of unknown size. This is only a hint.
    pub size_hint: Option<u64>,
    /// The chunk size. The default is 4 MiB, or less if that fills erasure-coding stripes better.
    pub chunk_size: Option<ChunkSize>,
    /// Number of replicas of each chunk. `None` uses the target's setting.
    pub replication: Option<u8>,
    /// Number of chunks to send at once. The default grows with the round-trip time.
    pub parallel: Option<usize>,
    /// An additional limit on the memory for chunks, which other transfers can share.
    pub memory: Option<TransferMemory>,
    /// A cache that keeps the bytes of a small source for later reads.
    pub cache: Option<&'a dyn ContentCache>,
    /// True if even a small source must open an upload at the leader, as an extent map requires.
    pub needs_open_upload: bool,
    /// The source file's modification time. Without it, the upload can neither resume nor be
    /// resumed.
    pub source_time: Option<FileTime>,
    /// Whether to resume an interrupted upload of the same source file.
    pub resume: Resume,
    /// Receives reports about the progress of the upload.
    pub progress: &'a dyn Progress,
}

impl StageRequest<'_> {
    pub(super) fn chunk_size(&self) -> ChunkSize {
        self.chunk_size.unwrap_or_default()
    }

    /// Creates a request with default options.
    #[must_use]
    pub fn new(target: UploadTarget) -> Self {
        StageRequest {
            target,
            size_hint: None,
            chunk_size: None,
            replication: None,
            parallel: None,
            memory: None,
            cache: None,
            needs_open_upload: false,
            source_time: None,
            resume: Resume::Never,
            progress: &(),
        }
    }
}

impl<'a> From<&UploadRequest<'a>> for StageRequest<'a> {
    fn from(request: &UploadRequest<'a>) -> StageRequest<'a> {
        let UploadRequest {
            size_hint, chunk_size, replication, parallel, resume, progress, ..
        } = *request;
        let target = request.replace.upload_target(request.name.clone().into());

        // Make appends non-resumable. Otherwise a client that appends the same source could take
        // over this upload.
        let source_time = if request.replace == Replace::Append {
            None
        } else {
            Some(request.attributes.modified)
        };

        let memory = None;
        StageRequest {
            target,
            size_hint,
            chunk_size,
            replication,
            parallel,
            memory,
            cache: None,
            needs_open_upload: false,
            source_time,
            resume,
            progress,
        }
    }
}

impl UploadRequest<'_> {
    /// Creates a request with default options, which does not resume an interrupted upload.
    ///
    /// If there is no source file, pass the current time as `attributes`.
    #[must_use]
    pub fn new(name: FileName, attributes: impl Into<FileAttributes>) -> Self {
        UploadRequest {
            name,
            size_hint: None,
            chunk_size: None,
            replication: None,
            attributes: attributes.into(),
            replace: Replace::Never,
            parent: ParentCheck::Nothing,
            preserve: Preserve::Nothing,
            parallel: None,
            resume: Resume::Never,
            progress: &(),
        }
    }
}
