//! Tests of read leases, and the values that they share.

mod cache;
mod content;
mod exhaustive;
mod names;
mod table;

use super::*;
use crate::{AppliedChange, Invalidation, LeasePath, ReadSet};
use dfs_core::lease::read_lease::*;
use dfs_core::limit::*;
use dfs_core::types::id::{CommitNumber, HolderId, InodeId, MountId, RequestId};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{
    CachedItem, DirectoryInfo, ExtendedAttributes, FileAttributes, FileInfo, FilePath, FileTarget,
    FileType, FoundEntry, HolderHeader, LeaseFacts, LeaseGrants, LeaseQuery, LeaseRenewal,
    LeasedName, ListEntry, ListedRange, Recalls, Rights, WriteIntent,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

const START: Duration = Duration::ZERO;
const USER: &str = "ada";
const HOLDER: HolderId = HolderId(1);
const DIRECTORY: InodeId = InodeId(10);

const ATTRIBUTES: FileAttributes = FileAttributes {
    file_type: FileType::Regular,
    modified: FileTime(0),
    accessed: None,
    mode: None,
    owner: None,
};

fn grants_of(facts: Vec<LeaseFacts>) -> LeaseGrants {
    LeaseGrants { facts, names: Vec::new() }
}

fn name(text: &str) -> FileName {
    FileName::new(text).unwrap()
}

fn path_target(directory: InodeId, text: &str) -> FileTarget {
    FileTarget::Path(FilePath::in_directory(directory, name(text)))
}

fn below_root(inode: InodeId) -> LeasePath {
    LeasePath::new(inode, vec![InodeId::ROOT])
}

fn file_info(inode: InodeId, text: &str, version: u64) -> FileInfo {
    FileInfo {
        inode,
        name: name(text),
        commit: CommitNumber(version),
        size: 0,
        chunk_size: ChunkSize::default(),
        replication: 3,
        attributes: ATTRIBUTES,
        created: FileTime(0),
        changed: FileTime(0),
        links: 1,
        blob: None,
        extents: 0,
        merges: 0,
        data_bytes: 0,
        stored_bytes: 0,
        is_unfinished: false.into(),
        extended: ExtendedAttributes::default(),
    }
}

fn directory_entry(inode: InodeId, text: &str, parent: InodeId, entries: u64) -> ListEntry {
    ListEntry::Directory(DirectoryInfo {
        inode,
        parent,
        name: name(text),
        entries,
        subdirectories: 0,
        is_kept: true,
        attributes: ATTRIBUTES,
        created: FileTime(0),
        changed: FileTime(0),
        extended: ExtendedAttributes::default(),
        snapshot: None,
        past_settings: Vec::new(),
    })
}

fn found(entry: Option<ListEntry>) -> FoundEntry {
    FoundEntry { entry, rights: Rights::default(), is_sealed: false, is_read_only: false }
}

/// Returns the whole listing of a directory below the root.
fn listing(directory: InodeId, files: impl IntoIterator<Item = FileInfo>) -> LeaseFacts {
    let names: Vec<_> = files.into_iter().map(|file| LeasedName::File(Box::new(file))).collect();
    let entry = directory_entry(directory, "directory", InodeId::ROOT, names.len() as u64);
    let range = ListedRange { after: NameBytes::default(), through: None };
    LeaseFacts { subject: found(Some(entry)), names, listed: Some(range) }
}

fn first_page(directory: InodeId) -> LeaseQuery {
    LeaseQuery::Page { directory, after: NameBytes::default(), limit: 1000, walk_root: None }
}

fn read_set_of(key: Vec<u8>) -> ReadSet {
    ReadSet { keys: BTreeSet::from([key]), ranges: Vec::new() }
}
