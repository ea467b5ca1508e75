//! The class of disks for the data below a directory.

use super::{FilePath, FileTarget};
use crate::format::{Added, FormatLevel};
use crate::placement::class::ClassPreference;
use crate::types::id::BlobNumber;
use serde::{Deserialize, Serialize};

/// Sets the class of disks for future writes below a directory, and returns its new class.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetClass {
    /// The directory. It can be the root.
    pub target: FileTarget,
    /// The class; absent to inherit it from the parent directory.
    pub class: Option<ClassPreference>,
}

/// Gives the blobs of some files the class that their directories have now.
///
/// The request names no class, so the last [`SetClass`] wins even if several clients apply theirs
/// at the same time. One request changes a limited number of blobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyClass {
    /// At most [`CLASS_FILES_MAX`](crate::limit::CLASS_FILES_MAX) names. Missing files are skipped.
    pub files: Vec<FilePath>,
    /// The first file's blobs below this number are done.
    pub first_blob: BlobNumber,
}

/// The result of [`ApplyClass`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedClass {
    /// Number of files that are done, from the first. The client sends the others again.
    pub files: u32,
    /// The [`ApplyClass::first_blob`] for that request.
    pub next_blob: BlobNumber,
    /// Total size of the blobs that now belong on another class, in bytes.
    pub changed_bytes: u64,
    /// Number of blobs that keep their class, because they are too large for one log entry.
    pub oversized_blobs: u64,
    /// Number of blobs that keep their class, because the caller does not manage all their users.
    pub shared_blobs: Added<{ FormatLevel::RELEASE_0_5.0 }, u64>,
}
