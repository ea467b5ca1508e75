//! Builds metadata tables by hand, independently of the state machine under test.

use super::{digest, node_record, placed};
use crate::cluster::inspect::StateTables;
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::{
    BlobNumber, CommitNumber, Epoch, GroupIndex, InodeId, NodeId, OperationId, RequestId,
    UploadNonce,
};
use dfs_core::types::name::FileName;
use dfs_core::types::time::{ClusterTime, FileTime};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire;
use dfs_core::wire::metadata::{Committed, FileInfo, RemovalReason};
use dfs_metadata::Outcome;
use dfs_metadata::inspect::{
    BlobRecord, BlobState, ChangeId, ChangeRecord, Counters, DirectoryState, EntryTarget,
    ExtentRecord, ExtentTotals, GroupRecord, InodeBody, InodePlace, InodeRecord, Link, OldVersion,
    OpenBlob, REQUEST_QUEUE, RequestRecord, Resource, Retention, TrashItem, TrashKey, TrashOrigin,
    TrashRecord, TreeUsage, UploadCharge, UploadRecord, VersionId, VersionLayout, VersionRecord,
};
use dfs_metadata::repair::RecordedNeed;
use std::cmp::Reverse;
use std::ops::Range;

/// The directory `d`.
pub const DIRECTORY: InodeId = InodeId(2);
/// The file `d/a`.
pub const FILE: InodeId = InodeId(3);
/// The empty file `e`, which is in the trash.
pub const DELETED: InodeId = InodeId(4);

const NOW: ClusterTime = ClusterTime(1_000);
const THREE_REPLICAS: Redundancy = Redundancy::Copies(3);

/// Returns a consistent state at cluster time 1,000 ms, with 4 storage nodes.
///
/// - Commit 1 created [`FILE`] empty, and commit 3 gave it blob 1. Its only chunk is placed on
///   nodes 1 to 3, and nodes 1 and 2 have a replica.
/// - Commit 2 created [`DELETED`], and request 4 deleted it.
/// - Blob 2 is being uploaded.
pub fn consistent() -> StateTables {
    let counters = Counters {
        time: NOW,
        next_blob: BlobNumber(5),
        next_inode: InodeId(5),
        next_commit: CommitNumber(4),
        next_trash: 2,
        files: 1,
        file_bytes: 100,
        chunks: 1,
        open_uploads: 1,
        storage_nodes: 4,
        topology: dfs_core::placement::quorum::Topology::Domains([1; 3]),
        oldest_request: Some(NOW),
        ..Counters::default()
    };

    let mut state = StateTables { counters, ..StateTables::default() };
    state.nodes.extend((1..=4).map(|node| (NodeId(node), node_record(node, u128::from(node)))));
    add_tree(&mut state);
    add_trash(&mut state);
    add_blobs(&mut state);

    // Record the results of the four requests that led to this state.
    let deletion = Outcome::DeleteFile(info(DELETED, "e", 2));
    for (number, outcome) in
        (1..).zip([committed(FILE, 1), committed(DELETED, 2), committed(FILE, 3), deletion])
    {
        state.requests.insert(RequestId(number.into()), reply(NOW.0, &outcome));
        state.request_order.insert(number - 1, RequestId(number.into()));
        state.queues.entry(REQUEST_QUEUE).or_default().next = number;
    }

    state
}

/// Adds the root, [`DIRECTORY`] and [`FILE`].
fn add_tree(state: &mut StateTables) {
    // `longest` is an upper bound on the length of the paths below a directory.
    let one_entry = DirectoryState { entries: 1, longest: 4, deepest: 1, ..Default::default() };
    let root =
        DirectoryState { subdirectories: 1, longest: 9, deepest: 2, is_kept: true, ..one_entry };
    state.inodes.insert(InodeId::ROOT, directory(InodePlace::Root, root));
    state.inodes.insert(DIRECTORY, directory(linked(InodeId::ROOT, "d"), one_entry));
    // Commit 3 gave the file the 100 bytes of blob 1.
    state.inodes.insert(FILE, file(linked(DIRECTORY, "a"), blob_version(3, 1, 100)));

    let file_usage = TreeUsage { files: 1, bytes: 100, stored_bytes: 100, ..TreeUsage::default() };
    state.usage.extend([
        (DIRECTORY, file_usage),
        (InodeId::ROOT, TreeUsage { directories: 1, ..file_usage }),
    ]);

    state.subdirectories.insert((InodeId::ROOT, DIRECTORY));
    state.directory_entries.insert((InodeId::ROOT, "d".into()), DIRECTORY);
    state.file_entries.insert((DIRECTORY, "a".into()), FILE);
}

/// Puts [`DELETED`] and the first version of [`FILE`] into the trash.
fn add_trash(state: &mut StateTables) {
    let origin = TrashOrigin {
        name: name("e"),
        reason: RemovalReason::Deleted,
        operation: OperationId(1),
        at: Default::default(),
    };
    let item = TrashItem::Entry(EntryTarget::File(DELETED));
    state.inodes.insert(DELETED, file(InodePlace::Trash(trash_key(0)), empty_version(2)));
    state.trash.insert(
        trash_key(0),
        TrashRecord { origin: Some(origin), ..TrashRecord::new(item, Default::default()) },
    );
    state.removed.insert(("e".into(), 0), NOW);

    state.keep_old(FILE, empty_version(1));
}

/// Adds blob 1, which [`FILE`] uses, and blob 2, which is an open upload.
fn add_blobs(state: &mut StateTables) {
    let first_user = Some(VersionId { inode: FILE, created: CommitNumber(3) });
    state.blobs.insert(BlobNumber(1), blob(BlobState::Stored { length: 100, first_user }));

    // Blob 1 has one chunk. It is placed on nodes 1 to 3, but node 3 lacks it, so it needs repair.
    let mut group = GroupRecord::new(Epoch(1), placed(&[1, 2, 3]));
    group.put_chunk(0, digest(7));
    group.add_holders(0, &placed(&[1, 2]));
    state.groups.insert((BlobNumber(1), GroupIndex(0)), group);
    state.placed_on.extend([1, 2].map(|node| (NodeId(node), 0, BlobNumber(1), GroupIndex(0))));
    state.repair_needs.insert((RecordedNeed::Copies, BlobNumber(1), GroupIndex(0)));

    let nonce = UploadNonce(2);
    let number = BlobNumber(2);
    let open = OpenBlob {
        nonce,
        progress: NOW,
        groups: 1,
        reported: 0,
        highest: None,
        short: None,
        losses: 0,
    };
    // None of the 16 chunks in the upload's first group is reported yet.
    let unreported_bytes = 16 * u64::from(chunk_size().bytes());
    let upload = UploadRecord {
        is_signed: false,
        blob: number,
        user: String::new(),
        name: name("b"),
        size_hint: None,
        source_time: None,
        marked: Default::default(),
        charge: UploadCharge { unreported_bytes, ..UploadCharge::default() },
        map: None,
    };

    state.blobs.insert(number, blob(BlobState::Open(open)));
    state.uploads.insert(nonce, upload);
    state.allotments.insert((String::new(), Resource::UnreportedBytes), unreported_bytes);
    state.open_uploads.insert(("b".into(), number));
    state.groups.insert((number, GroupIndex(0)), GroupRecord::new(Epoch(1), placed(&[1, 2, 3])));
}

impl StateTables {
    pub(crate) fn inode_mut(&mut self, inode: InodeId) -> &mut InodeRecord {
        self.inodes.get_mut(&inode).expect("the inode exists")
    }

    pub(crate) fn directory_mut(&mut self, inode: InodeId) -> &mut DirectoryState {
        let InodeBody::Directory(state) = &mut self.inode_mut(inode).body else {
            panic!("{inode} is a file")
        };
        state
    }

    pub(crate) fn version_mut(&mut self, inode: InodeId) -> &mut VersionRecord {
        let InodeBody::File(version, _) = &mut self.inode_mut(inode).body else {
            panic!("{inode} is a directory")
        };
        version
    }

    pub(crate) fn blob_mut(&mut self, blob: u64) -> &mut BlobRecord {
        self.blobs.get_mut(&BlobNumber(blob)).expect("the blob exists")
    }

    /// Puts a version into the trash.
    pub(crate) fn keep_old(&mut self, inode: InodeId, version: VersionRecord) {
        let id = version.id(inode);
        let trash = trash_key(self.trash.len() as u64);
        self.trash.insert(trash, TrashRecord::new(TrashItem::Version(id), Default::default()));

        self.old_revisions.insert((id, version.commit));
        self.old_versions.insert(
            id,
            OldVersion {
                extended: Default::default(),
                version,
                attributes: FileTime(0).into(),
                redundancy: THREE_REPLICAS,
                trash,
            },
        );
    }

    /// Replaces the extents of a file's current version, and updates the derived counts.
    pub(crate) fn set_extents(&mut self, inode: InodeId, extents: &[ExtentRecord]) {
        let created = self.version_mut(inode).created;

        // Remove the old extents and their counts.
        self.extents.retain(|key, _| key.0 != created);
        self.ranges.retain(|key, _| key.0 != created);
        for ((version, _), share) in &mut self.shares {
            if *version == created {
                share.current = 0;
            }
        }

        let mut totals = ExtentTotals::default();
        for extent in extents {
            self.extents.insert((created, extent.span.end()), *extent);
            *self.ranges.entry((created, 0)).or_default() += 1;

            // Count each blob's stored bytes only for its first extent.
            let share = self.shares.entry((created, extent.blob)).or_default();
            if share.current == 0 {
                totals.stored_bytes += self.blobs[&extent.blob].length().unwrap_or(0);
            }
            share.current += extent.span.length;
            totals.count += 1;
            totals.data_bytes += extent.span.length;
        }

        self.version_mut(inode).layout = VersionLayout::Extents(totals);
    }

    /// Records an in-place edit that leaves the file with `extents` and overwrites `displaced`.
    pub(crate) fn change(
        &mut self,
        inode: InodeId,
        commit: u64,
        extents: &[ExtentRecord],
        displaced: &[ExtentRecord],
    ) {
        self.set_extents(inode, extents);

        let commit = CommitNumber(commit);
        let trash = trash_key(self.trash.len() as u64);
        let version = self.version_mut(inode);
        let created = version.created;
        let before = std::mem::replace(&mut version.commit, commit);

        let id = ChangeId { inode, before, commit: Reverse(commit) };
        self.trash.insert(trash, TrashRecord::new(TrashItem::Change(id), Default::default()));
        self.changes.insert(
            id,
            ChangeRecord {
                version: created,
                ranges: vec![0],
                trash,
                user: String::new(),
                unused_bytes: 0,
                marked: Default::default(),
            },
        );

        // Keep the overwritten extents, and count their bytes against their blobs.
        for extent in displaced {
            self.displaced.insert((created, 0, commit, extent.span.offset), *extent);
            self.shares.entry((created, extent.blob)).or_default().displaced += extent.span.length;
        }
    }
}

fn name(text: &str) -> FileName {
    FileName::new(text).expect("it is a name")
}

fn chunk_size() -> ChunkSize {
    ChunkSize::try_from(64 * 1024_u32).expect("it is a chunk size")
}

/// Returns a trash item's key. Item 0 is kept for the grace period, the others briefly.
pub fn trash_key(number: u64) -> TrashKey {
    TrashKey {
        retention: if number == 0 { Retention::Grace } else { Retention::Brief },
        at: NOW,
        number,
    }
}

pub fn link(directory: InodeId, component: &str) -> Link {
    Link { directory, component: component.into() }
}

/// Returns the place of an inode with one name.
pub fn linked(directory: InodeId, component: &str) -> InodePlace {
    InodePlace::Linked { first: link(directory, component), count: 1 }
}

fn inode(place: InodePlace, body: InodeBody) -> InodeRecord {
    InodeRecord {
        named: Default::default(),
        unfinished: Default::default(),
        attributes: FileTime(0).into(),
        created: FileTime(5),
        changed: FileTime(5),
        extended: Default::default(),
        place,
        body,
    }
}

pub fn directory(place: InodePlace, state: DirectoryState) -> InodeRecord {
    inode(place, InodeBody::Directory(state))
}

pub fn file(place: InodePlace, version: VersionRecord) -> InodeRecord {
    inode(place, InodeBody::File(version, THREE_REPLICAS))
}

/// Returns a version without any bytes.
pub fn empty_version(commit: u64) -> VersionRecord {
    let commit = CommitNumber(commit);
    VersionRecord {
        created: commit,
        commit,
        committed_at: FileTime(0),
        stored_at: NOW,
        object: None,
        user: String::new(),
        size: 0,
        chunk_size: chunk_size(),
        layout: VersionLayout::Extents(ExtentTotals::default()),
    }
}

/// Returns a version that consists of one whole blob of `size` bytes.
pub fn blob_version(commit: u64, blob: u64, size: u64) -> VersionRecord {
    VersionRecord { size, layout: VersionLayout::Whole(BlobNumber(blob)), ..empty_version(commit) }
}

/// Returns an extent that maps `range` of a file to the bytes of `blob` at offset `from`.
pub fn extent(range: Range<u64>, blob: u64, from: u64, commit: u64) -> ExtentRecord {
    ExtentRecord { span: range.into(), blob: BlobNumber(blob), from, commit: CommitNumber(commit) }
}

pub fn blob(state: BlobState) -> BlobRecord {
    BlobRecord {
        preference: Default::default(),
        random: 0,
        chunk_size: chunk_size(),
        redundancy: THREE_REPLICAS,
        state,
    }
}

/// Returns the metadata of an empty file.
pub fn info(inode: InodeId, text: &str, commit: u64) -> FileInfo {
    FileInfo {
        inode,
        name: name(text),
        commit: CommitNumber(commit),
        size: 0,
        chunk_size: chunk_size(),
        replication: 3,
        attributes: FileTime(0).into(),
        created: FileTime(5),
        changed: FileTime(5),
        links: 1,
        blob: None,
        extents: 0,
        merges: 0,
        data_bytes: 0,
        stored_bytes: 0,
        is_unfinished: false.into(),
        extended: Default::default(),
    }
}

/// Returns the outcome of the commit that created this revision.
pub fn committed(inode: InodeId, commit: u64) -> Outcome {
    Outcome::CheckedCommit(Committed {
        file: info(inode, "a", commit),
        previous: None,
        crowded: Vec::new(),
        object: None,
        awaits_close: false.into(),
    })
}

/// Returns the saved result of a request that ran at cluster time `at`.
pub fn reply(at: u64, outcome: &Outcome) -> RequestRecord {
    RequestRecord {
        at: ClusterTime(at),
        user: String::new(),
        result: wire::encode(outcome),
        level: Default::default(),
    }
}
