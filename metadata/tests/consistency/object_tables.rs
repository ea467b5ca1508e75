//! The tables of buckets, exactly as they are stored.

use super::tables::set_row;
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{BucketInfo, MultipartId, PartInfo, ReferenceRole, Versioning};
use dfs_metadata::inspect::{KeptVersion, MultipartRecord, StateRecord};
use std::cmp::Reverse;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectTables {
    pub buckets: BTreeMap<InodeId, BucketInfo>,
    /// An index of `buckets`, by owner and name. Each bucket is also listed under the empty owner.
    pub owned: BTreeMap<(String, String), InodeId>,
    /// The older versions and delete markers: by bucket, key, and the commit that created them.
    pub kept: BTreeMap<(InodeId, NameBytes, CommitNumber), KeptVersion>,
    /// The commit that created each key's S3 null version, if that version is in `kept`.
    ///
    /// A null version is one that was written while versioning was off.
    pub null_versions: BTreeMap<(InodeId, NameBytes), CommitNumber>,
    /// The commit that created each key's newest row in `kept`.
    pub newest_versions: BTreeMap<(InodeId, NameBytes), CommitNumber>,
    /// The open multipart uploads, by bucket and key.
    pub multiparts: BTreeMap<(InodeId, NameBytes, MultipartId), MultipartRecord>,
    /// The file of each uploaded part, by upload and part number.
    pub parts: BTreeMap<(MultipartId, u32), InodeId>,
    /// The uploads that have ended and may still have parts, by their number in the queue.
    pub ended: BTreeMap<u64, MultipartId>,
    /// The parts from which a version was made, by the commit that created it.
    pub version_parts: BTreeMap<(CommitNumber, u32), PartInfo>,
    /// An index that says which older version or part each kept file is.
    pub roles: BTreeMap<InodeId, ReferenceRole>,
    /// The versions that an administrator abandoned, by the commit that created them.
    pub abandoned: BTreeMap<CommitNumber, ()>,
}

impl ObjectTables {
    /// Returns the number of rows of multipart uploads and their parts.
    pub fn unfinished_rows(&self) -> usize {
        self.multiparts.len() + self.parts.len() + self.ended.len()
    }

    /// Returns the buckets that have or had versioning.
    pub fn versioned(&self) -> impl Iterator<Item = &BucketInfo> {
        self.buckets.values().filter(|bucket| bucket.versioning != Versioning::Off)
    }

    /// Inserts a bucket record, or removes it if `exists` is false. Ignores other records.
    pub(super) fn set(&mut self, record: StateRecord, exists: bool) {
        match record {
            StateRecord::Bucket(directory, bucket) => {
                set_row(&mut self.buckets, directory, bucket, exists)
            }
            StateRecord::OwnedBucket(key, directory) => {
                set_row(&mut self.owned, key, directory, exists)
            }
            StateRecord::KeptAs(file, kept) => set_row(&mut self.roles, file, kept.role, exists),
            StateRecord::KeptVersion((bucket, key, Reverse(commit)), row) => {
                set_row(&mut self.kept, (bucket, key, commit), row, exists);
            }
            StateRecord::NullVersion(key, commit) => {
                set_row(&mut self.null_versions, key, commit, exists)
            }
            StateRecord::NewestVersion(key, commit) => {
                set_row(&mut self.newest_versions, key, commit, exists)
            }
            StateRecord::Multipart(key, upload) => {
                set_row(&mut self.multiparts, key, upload, exists)
            }
            StateRecord::Part(key, file) => set_row(&mut self.parts, key, file, exists),
            StateRecord::EndedMultipart(number, upload) => {
                set_row(&mut self.ended, number, upload, exists)
            }
            StateRecord::VersionPart(key, part) => {
                set_row(&mut self.version_parts, key, part, exists)
            }
            StateRecord::AbandonedVersions(created, ()) => {
                set_row(&mut self.abandoned, created, (), exists)
            }
            _ => {}
        }
    }
}
