//! Builds the tables of a metadata state, without the code that the invariants check.

use super::{digest, node_record, placed};
use crate::cluster::inspect::StateTables;
use dfs_core::id::{BlobNumber, CommitNumber, Epoch, GroupIndex, InodeId, NodeId, OperationId, RequestId, UploadNonce};
use dfs_core::meta::Outcome;
use dfs_core::meta::inspect::{
    BlobRecord, BlobState, ChangeId, ChangeRecord, Counters, DirectoryState, EntryTarget, ExtentRecord, ExtentTotals,
    GroupRecord, InodeBody, InodePlace, InodeRecord, Link, OldVersion, OpenBlob, REQUEST_QUEUE, RequestRecord,
    Retention, TrashItem, TrashKey, TrashOrigin, TrashRecord, TreeUsage, UploadRecord, VersionId, VersionLayout,
    VersionRecord,
};
use dfs_core::name::FileName;
use dfs_core::quorum::Redundancy;
use dfs_core::repair::RecordedNeed;
use dfs_core::time::{ClusterTime, FileTime};
use dfs_core::unit::ChunkSize;
use dfs_core::wire;
use dfs_core::wire::metadata::{Committed, FileInfo, RemovalReason};
use std::cmp::Reverse;
use std::ops::Range;

/// The directory `d`.
pub const DIRECTORY: InodeId = InodeId(2);
/// The file `d/a`.
pub const FILE: InodeId = InodeId(3);
/// The empty file `e`, which is in the trash.
pub const DELETED: InodeId = InodeId(4);

const NOW: ClusterTime = ClusterTime(1_000);
const THREE: Redundancy = Redundancy::Copies(3);

/// Returns a consistent state at cluster time 1,000 ms, with 4 storage nodes.
///
/// [`FILE`] was empty since commit 1, and is blob 1 since commit 3. Its only chunk is placed on nodes 1 to 3, and nodes 1 and 2
/// have a copy. Blob 2 is being uploaded. [`DELETED`] is from commit 2, and was deleted by request 4.
pub fn consistent() -> StateTables {
    let counters = Counters {
        time: NOW,
        next_blob: BlobNumber(5),
        next_inode: InodeId(5),
        next_commit: CommitNumber(4),
        next_trash: 2,
        files: 1,
        file_bytes: 100,
        open_uploads: 1,
        storage_nodes: 4,
        topology: dfs_core::quorum::Topology::Domains([1; 3]),
        oldest_request: Some(NOW),
        ..Counters::default()
    };
    let mut state = StateTables { counters, ..StateTables::default() };
    state.nodes.extend((1..=4).map(|node| (NodeId(node), node_record(node, u128::from(node)))));
    add_tree(&mut state);
    add_trash(&mut state);
    add_blobs(&mut state);
    let deletion = Outcome::DeleteFile(info(DELETED, "e", 2));
    for (number, outcome) in (1..).zip([committed(FILE, 1), committed(DELETED, 2), committed(FILE, 3), deletion]) {
        state.requests.insert(RequestId(number.into()), reply(NOW.0, &outcome));
        state.request_order.insert(number - 1, RequestId(number.into()));
        state.queues.entry(REQUEST_QUEUE).or_default().next = number;
    }
    state
}

fn add_tree(state: &mut StateTables) {
    let one = DirectoryState { entries: 1, longest: 4, ..DirectoryState::default() };
    let root = DirectoryState { subdirectories: 1, longest: 9, is_kept: true, ..one };
    state.inodes.insert(InodeId::ROOT, directory(InodePlace::Root, root));
    state.inodes.insert(DIRECTORY, directory(linked(InodeId::ROOT, "d"), one));
    state.inodes.insert(FILE, file(linked(DIRECTORY, "a"), version(3, Some((1, 100)))));
    let file = TreeUsage { files: 1, bytes: 100, stored_bytes: 100, ..TreeUsage::default() };
    state.usage.extend([(DIRECTORY, file), (InodeId::ROOT, TreeUsage { directories: 1, ..file })]);
    state.subdirectories.insert((InodeId::ROOT, DIRECTORY));
    state.directory_entries.insert((InodeId::ROOT, "d".into()), DIRECTORY);
    state.file_entries.insert((DIRECTORY, "a".into()), FILE);
}

fn add_trash(state: &mut StateTables) {
    let origin = TrashOrigin { name: name("e"), reason: RemovalReason::Deleted, operation: OperationId(1) };
    let item = TrashItem::Entry(EntryTarget::File(DELETED));
    state.inodes.insert(DELETED, file(InodePlace::Trash(trash_key(0)), version(2, None)));
    state
        .trash
        .insert(trash_key(0), TrashRecord { origin: Some(origin), ..TrashRecord::new(item, Default::default()) });
    state.removed.insert(("e".into(), 0), NOW);
    state.keep_old(FILE, version(1, None));
}

fn add_blobs(state: &mut StateTables) {
    let first_user = Some(VersionId { inode: FILE, created: CommitNumber(3) });
    state.blobs.insert(BlobNumber(1), blob(BlobState::Stored { length: 100, first_user }));
    let mut group = GroupRecord::new(Epoch(1), placed(&[1, 2, 3]));
    group.put_chunk(0, digest(7));
    group.add_holders(0, &placed(&[1, 2]));
    state.groups.insert((BlobNumber(1), GroupIndex(0)), group);
    state.placed_on.extend([1, 2].map(|node| (NodeId(node), 0, BlobNumber(1), GroupIndex(0))));
    state.repair_needs.insert((RecordedNeed::Copies, BlobNumber(1), GroupIndex(0)));

    let (nonce, number) = (UploadNonce(2), BlobNumber(2));
    let open = OpenBlob { nonce, progress: NOW, groups: 1, reported: 0, highest: None, short: None, losses: 0 };
    let upload = UploadRecord {
        is_signed: false,
        blob: number,
        user: String::new(),
        name: name("b"),
        size_hint: None,
        source_time: None,
        marked: Default::default(),
        charge: Default::default(),
    };
    state.blobs.insert(number, blob(BlobState::Open(open)));
    state.uploads.insert(nonce, upload);
    state.unreported.insert("".into(), 16 * u64::from(blob(BlobState::Abandoned).chunk_size.bytes()));
    state.open_uploads.insert(("b".into(), number));
    state.groups.insert((number, GroupIndex(0)), GroupRecord::new(Epoch(1), placed(&[1, 2, 3])));
}

impl StateTables {
    pub(crate) fn inode_mut(&mut self, inode: InodeId) -> &mut InodeRecord {
        self.inodes.get_mut(&inode).expect("the inode exists")
    }

    pub(crate) fn directory_mut(&mut self, inode: InodeId) -> &mut DirectoryState {
        let InodeBody::Directory(state) = &mut self.inode_mut(inode).body else { panic!("{inode} is a file") };
        state
    }

    pub(crate) fn version_mut(&mut self, inode: InodeId) -> &mut VersionRecord {
        let InodeBody::File(version, _) = &mut self.inode_mut(inode).body else { panic!("{inode} is a directory") };
        version
    }

    pub(crate) fn blob_mut(&mut self, blob: u64) -> &mut BlobRecord {
        self.blobs.get_mut(&BlobNumber(blob)).expect("the blob exists")
    }

    /// Puts a version into the trash.
    pub(crate) fn keep_old(&mut self, inode: InodeId, version: VersionRecord) {
        let (id, trash) = (version.id(inode), trash_key(self.trash.len() as u64));
        self.trash.insert(trash, TrashRecord::new(TrashItem::Version(id), Default::default()));
        self.old_revisions.insert((id, version.commit));
        self.old_versions.insert(
            id,
            OldVersion {
                extended: Default::default(),
                version,
                attributes: FileTime(0).into(),
                redundancy: THREE,
                trash,
            },
        );
    }

    /// Sets the extents of the current version of a file, and what is derived from them.
    pub(crate) fn set_extents(&mut self, inode: InodeId, extents: &[ExtentRecord]) {
        let (created, mut totals) = (self.version_mut(inode).created, ExtentTotals::default());
        self.extents.retain(|key, _| key.0 != created);
        self.ranges.retain(|key, _| key.0 != created);
        self.shares.iter_mut().filter(|(key, _)| key.0 == created).for_each(|(_, share)| share.current = 0);
        for extent in extents {
            self.extents.insert((created, extent.span.end()), *extent);
            *self.ranges.entry((created, 0)).or_default() += 1;
            let share = self.shares.entry((created, extent.blob)).or_default();
            totals.stored_bytes += self.blobs[&extent.blob].length().filter(|_| share.current == 0).unwrap_or(0);
            share.current += extent.span.length;
            (totals.count, totals.data_bytes) = (totals.count + 1, totals.data_bytes + extent.span.length);
        }
        self.version_mut(inode).layout = VersionLayout::Extents(totals);
    }

    /// Edits a file in place with the commit `commit`, which leaves `extents` and displaces others.
    pub(crate) fn change(&mut self, inode: InodeId, commit: u64, extents: &[ExtentRecord], displaced: &[ExtentRecord]) {
        self.set_extents(inode, extents);
        let (commit, trash) = (CommitNumber(commit), trash_key(self.trash.len() as u64));
        let version = self.version_mut(inode);
        let (created, before) = (version.created, std::mem::replace(&mut version.commit, commit));
        let id = ChangeId { inode, before, commit: Reverse(commit) };
        self.trash.insert(trash, TrashRecord::new(TrashItem::Change(id), Default::default()));
        self.changes.insert(
            id,
            ChangeRecord { version: created, ranges: vec![0], trash, user: String::new(), unused_bytes: 0 },
        );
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

pub fn trash_key(number: u64) -> TrashKey {
    TrashKey { retention: if number == 0 { Retention::Grace } else { Retention::Brief }, at: NOW, number }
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
        attributes: FileTime(0).into(),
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
    inode(place, InodeBody::File(version, THREE))
}

/// Returns a version that is the blob with this number and size, or else is empty.
pub fn version(commit: u64, blob: Option<(u64, u64)>) -> VersionRecord {
    let (commit, empty) = (CommitNumber(commit), VersionLayout::Extents(ExtentTotals::default()));
    VersionRecord {
        created: commit,
        commit,
        committed_at: FileTime(0),
        stored_at: NOW,
        object: None,
        user: String::new(),
        size: blob.map_or(0, |(_, size)| size),
        chunk_size: chunk_size(),
        layout: blob.map_or(empty, |(blob, _)| VersionLayout::Whole(BlobNumber(blob))),
    }
}

/// Returns an extent with the bytes of a blob from an offset in it.
pub fn extent(range: Range<u64>, (blob, from): (u64, u64), commit: u64) -> ExtentRecord {
    ExtentRecord { span: range.into(), blob: BlobNumber(blob), from, commit: CommitNumber(commit) }
}

pub fn blob(state: BlobState) -> BlobRecord {
    BlobRecord { random: 0, chunk_size: chunk_size(), redundancy: THREE, state }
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
        changed: FileTime(5),
        links: 1,
        blob: None,
        extents: 0,
        data_bytes: 0,
        stored_bytes: 0,
        extended: Default::default(),
    }
}

/// Returns the result of the commit that has made this revision.
pub fn committed(inode: InodeId, commit: u64) -> Outcome {
    Outcome::CheckedCommit(Committed {
        file: info(inode, "a", commit),
        previous: None,
        crowded: Vec::new(),
        object: None,
    })
}

pub fn reply(at: u64, outcome: &Outcome) -> RequestRecord {
    RequestRecord { at: ClusterTime(at), user: String::new(), result: wire::encode(outcome), level: Default::default() }
}
