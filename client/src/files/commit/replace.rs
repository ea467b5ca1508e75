//! What a write does if its name is in use.

use dfs_core::wire::metadata::{AttributeChange, FileAttributes, FilePath, UploadTarget};

/// What a write does if a file with the same name already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replace {
    /// The write succeeds only if the name is free.
    Never,
    /// Replaces the existing file only if it stays unchanged during the write.
    ///
    /// This is a compare-and-swap. The write also succeeds if the name is free at the commit.
    Unchanged,
    /// Replaces any file, so the last commit wins.
    Any,
    /// Appends to whichever file has the name at commit time, or creates the file.
    Append,
}

impl Replace {
    /// Returns the target of an upload for the name `path`.
    pub(crate) fn upload_target(self, path: FilePath) -> UploadTarget {
        match self {
            Replace::Never => UploadTarget::Create(path),
            Replace::Unchanged | Replace::Any => UploadTarget::Replace(path),
            Replace::Append => UploadTarget::Append(path),
        }
    }
}

/// Which attributes of its source a new file gets even if it replaces another file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Preserve {
    /// The file keeps the old owner, and gives nobody more than the old file or the source does.
    #[default]
    Nothing,
    /// The file keeps the old owner, and gets the source's mode without set-ID bits.
    Mode,
    /// The file gets the source's owner and mode.
    All,
}

impl Preserve {
    /// Returns the change with which a commit sets these attributes of `source`.
    pub(crate) fn change(self, source: FileAttributes) -> AttributeChange {
        AttributeChange {
            mode: source.mode.filter(|_| self != Preserve::Nothing),
            owner: source.owner.filter(|_| self == Preserve::All),
            ..AttributeChange::default()
        }
    }
}
