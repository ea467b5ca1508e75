//! Checks that all tables and counters of a state agree with each other. It reads only the decoded rows.

mod access;
mod object;
mod snapshot;
mod usage;
mod version;

use super::super::inspect::*;
use super::*;
use crate::id::{CommitNumber, SessionId};
use crate::limit::{DEPTH_MAX, NAME_BYTES_MAX, RESERVED_INODES};
use crate::name::NameBytes;
use std::cmp::Reverse;

/// The rows of a state.
#[derive(Default)]
struct Tables {
    counters: Counters,
    entries: BTreeMap<(InodeId, NameBytes), EntryTarget>,
    inodes: BTreeMap<InodeId, InodeRecord>,
    links: BTreeSet<(InodeId, InodeId, NameBytes)>,
    reservations: BTreeMap<InodeId, InodeReservation>,
    extents: BTreeMap<(CommitNumber, u64), ExtentRecord>,
    ranges: BTreeMap<(CommitNumber, u64), u64>,
    shares: BTreeMap<(CommitNumber, BlobNumber), BlobShare>,
    changes: BTreeMap<ChangeId, ChangeRecord>,
    displaced: BTreeMap<(CommitNumber, u64, CommitNumber, u64), ExtentRecord>,
    old_versions: BTreeMap<(InodeId, CommitNumber), OldVersion>,
    old_revisions: BTreeSet<(InodeId, CommitNumber, Reverse<CommitNumber>)>,
    trash: BTreeMap<TrashKey, TrashRecord>,
    removed: BTreeMap<(NameBytes, Reverse<u64>), ClusterTime>,
    blobs: BTreeMap<BlobNumber, BlobRecord>,
    uses: Vec<(BlobNumber, VersionId)>,
    uploads: BTreeMap<UploadNonce, UploadRecord>,
    open_uploads: BTreeMap<NameBytes, Vec<BlobNumber>>,
    abandoned: BTreeMap<BlobNumber, FreedBlob>,
    freed: BTreeMap<BlobNumber, FreedBlob>,
    groups: Vec<(BlobNumber, GroupIndex)>,
    /// The groups whose records say that they have parity.
    coded: BTreeSet<(BlobNumber, GroupIndex)>,
    chunks: u64,
    indexed: BTreeSet<(BlobNumber, GroupIndex)>,
    requests: BTreeMap<RequestId, ClusterTime>,
    request_order: Vec<(u64, RequestId)>,
    sessions: BTreeMap<SessionId, SessionRecord>,
    claims: BTreeMap<InodeId, FileClaims>,
    claimed_by: BTreeSet<(SessionId, InodeId)>,
    past_blobs: BTreeSet<BlobNumber>,
    lost_claims: BTreeSet<(SessionId, InodeId)>,
    sums: usage::Sums,
    quotas: BTreeMap<InodeId, Quota>,
    first_trash: BTreeMap<InodeId, u64>,
    objects: object::ObjectRows,
}

/// Panics unless the state is consistent.
pub fn check(state: &Memory) {
    let records = Vec::from_iter(state.pairs.iter().map(|(key, value)| inspect::record(key, value).unwrap().unwrap()));
    access::check(&records);
    snapshot::check(&records);
    let tables = Tables::read(records);
    tables.check_names();
    tables.check_directories();
    tables.check_trash();
    tables.check_versions();
    tables.check_blobs();
    tables.check_totals();
    tables.check_objects(format_level(state).unwrap());
    tables.check_usage();
    tables.check_sessions();
    tables.check_requests(state);
    assert_eq!(unindexed_groups(state, &tables.groups).unwrap(), []);
}

impl Tables {
    fn read(records: Vec<StateRecord>) -> Tables {
        let mut all = Tables::default();
        for record in records {
            match record {
                StateRecord::Counters((), counters) => all.counters = counters,
                StateRecord::Entry(key, target) => all.entries.extend([(key, target)]),
                StateRecord::Inode(id, record) => all.inodes.extend([(id, record)]),
                StateRecord::Link(key, ()) => all.links.extend([key]),
                StateRecord::InodeReservation((_, first), record) => all.reservations.extend([(first, record)]),
                StateRecord::Extent(key, extent) => all.extents.extend([(key, extent)]),
                StateRecord::Range(key, count) => all.ranges.extend([(key, count)]),
                StateRecord::Share(key, share) => all.shares.extend([(key, share)]),
                StateRecord::Change(key, change) => all.changes.extend([(key, change)]),
                StateRecord::Displaced(key, extent) => all.displaced.extend([(key, extent)]),
                StateRecord::OldVersion(key, old) => all.old_versions.extend([(key, old)]),
                StateRecord::OldRevision(key, ()) => all.old_revisions.extend([key]),
                StateRecord::Trash(key, record) => all.trash.extend([(key, record)]),
                StateRecord::Removed(key, at) => all.removed.extend([(key, at)]),
                StateRecord::Blob(number, record) => all.blobs.extend([(number, record)]),
                StateRecord::Use((blob, Reverse(inode), Reverse(created)), ()) => {
                    all.uses.push((blob, VersionId { inode, created }));
                }
                StateRecord::Upload(nonce, record) => all.uploads.extend([(nonce, record)]),
                StateRecord::OpenUpload((name, Reverse(blob)), ()) => {
                    all.open_uploads.entry(name).or_default().push(blob)
                }
                StateRecord::Abandoned(number, blob) => all.abandoned.extend([(number, blob)]),
                StateRecord::Freed(_, freed) => assert_eq!(all.freed.insert(freed.blob.number, freed), None),
                StateRecord::Group(group, record) => {
                    all.groups.push(group);
                    all.coded.extend(record.coding.map(|_| group));
                    all.chunks += u64::from(record.known().count());
                }
                StateRecord::PlacedOn((.., group), ()) | StateRecord::RepairNeed((_, group), ()) => {
                    all.indexed.insert(group);
                }
                StateRecord::Request(request, record) => all.requests.extend([(request, record.at)]),
                StateRecord::PastUse((blob, ..), ()) => all.past_blobs.extend([blob]),
                StateRecord::Session(id, record) => all.sessions.extend([(id, record)]),
                StateRecord::Claims(inode, claims) => all.claims.extend([(inode, claims)]),
                StateRecord::ClaimedBy(key, ()) => all.claimed_by.extend([key]),
                StateRecord::LostClaim(key, ()) => all.lost_claims.extend([key]),
                StateRecord::Usage(directory, usage) => all.sums.trees.extend([(directory, usage)]),
                StateRecord::Subdirectory(key, ()) => all.sums.subdirectories.extend([key]),
                StateRecord::Quota(directory, quota) => all.quotas.extend([(directory, quota)]),
                StateRecord::Charge(directory, record) => {
                    all.sums.charges.insert(directory, record.charges);
                    all.first_trash.insert(directory, record.first_trash);
                }
                StateRecord::TrashBelow(key, item) => all.sums.trash_below.extend([(key, item)]),
                StateRecord::ExcessTrash(directory, ()) => all.sums.excess_trash.extend([directory]),
                StateRecord::Allotment((user, Resource::UnreportedBytes), bytes) => {
                    all.sums.unreported.extend([(user, bytes)])
                }
                StateRecord::RequestOrder(number, request) => all.request_order.push((number, request)),
                other => all.objects.add(other),
            }
        }
        all
    }

    /// The entries are exactly the names that the inodes know.
    fn check_names(&self) {
        let (mut known, mut further) = (BTreeMap::new(), 0);
        for (id, record) in &self.inodes {
            assert!(*id < self.counters.next_inode);
            assert_eq!(record.place == InodePlace::Root, *id == InodeId::ROOT);
            let InodePlace::Linked { first, count } = &record.place else { continue };
            let others = self.links.iter().filter(|(inode, ..)| inode == id);
            let mut names: Vec<_> = others.map(|(_, directory, component)| (*directory, component.clone())).collect();
            further += names.len();
            names.push((first.directory, first.component.clone()));
            assert_eq!(names.len(), *count as usize, "the links of inode {id}");
            for (directory, component) in names {
                let (key, target) = match record.body {
                    InodeBody::File(..) => (component, EntryTarget::File(*id)),
                    InodeBody::Directory(_) => {
                        assert!(*count == 1 && !self.entries.contains_key(&(directory, component.clone())));
                        (NameBytes::concat(&[&component, b"/"]), EntryTarget::Directory(*id))
                    }
                };
                assert_eq!(known.insert((directory, key), target), None);
            }
        }
        assert_eq!(known, self.entries);
        assert_eq!(further, self.links.len());
    }

    /// All entries are below the root, and directories count them and bound their lengths.
    fn check_directories(&self) {
        let mut reached = 0;
        let mut next = Vec::from_iter(self.inodes.get_key_value(&InodeId::ROOT));
        while let Some((id, record)) = next.pop() {
            let (state, mut counted) = (record.directory().unwrap(), (0, 0));
            for ((_, component), target) in self.entries.iter().filter(|((directory, _), _)| directory == id) {
                let inode = self.inodes.get_key_value(&target.inode()).unwrap();
                let below = inode.1.directory().map_or(0, |inner| usize::from(inner.longest));
                let length = if below > 0 { component.len() + below } else { component.without_slash().len() };
                assert!(length <= state.longest.into() && usize::from(state.longest) <= NAME_BYTES_MAX);
                let depth = inode.1.directory().map_or(0, |inner| inner.deepest);
                assert!(depth < state.deepest && usize::from(state.deepest) <= DEPTH_MAX);
                next.extend(inode.1.directory().map(|_| inode));
                counted = (counted.0 + 1, counted.1 + u64::from(inode.1.directory().is_some()));
                reached += 1;
            }
            assert_eq!((state.entries, state.subdirectories), counted, "directory {id}");
            assert!(state.is_kept || state.entries > 0, "directory {id} should be gone");
        }
        assert_eq!(reached, self.entries.len());
    }

    /// Claims belong to sessions, never conflict, and are the only thing that keeps a held file.
    fn check_sessions(&self) {
        assert_eq!(self.counters.sessions, self.sessions.len() as u64);
        let claimed = self.claims.iter().flat_map(|(inode, claims)| claims.0.keys().map(|session| (*session, *inode)));
        assert_eq!(self.claimed_by, claimed.collect());
        assert!(self.lost_claims.is_disjoint(&self.claimed_by));
        assert!(self.lost_claims.iter().all(|(session, _)| self.sessions.contains_key(session)));
        for (id, session) in &self.sessions {
            let files = self.claimed_by.union(&self.lost_claims).filter(|(by, _)| by == id);
            let locks = |(_, inode): &(SessionId, InodeId)| Some(self.claims.get(inode)?.0.get(id)?.len() as u64);
            assert_eq!(session.files as usize, files.clone().count());
            assert_eq!(session.locks, files.map(|claim| locks(claim).unwrap_or(0).max(1)).sum::<u64>());
        }
        for claims in self.claims.values() {
            assert!(!claims.0.is_empty() && claims.0.keys().all(|session| self.sessions.contains_key(session)));
            for (session, locks) in &claims.0 {
                assert!(locks.iter().all(|lock| claims.conflict(Some(*session), lock).is_none()));
            }
        }
        assert!(
            self.inodes
                .iter()
                .all(|(id, file)| !matches!(file.place, InodePlace::Held(_)) || self.claims.contains_key(id))
        );
    }

    /// Everything without a name has an item that removes it, and the indexes of the trash are complete.
    fn check_trash(&self) {
        for (id, record) in &self.inodes {
            let InodePlace::Trash(key) = record.place else { continue };
            assert!(matches!(self.trash[&key].item, TrashItem::Entry(target) if target.inode() == *id));
            assert!(record.directory().is_none_or(|state| state.entries == 0));
        }
        let items = self.trash.iter().filter(|(_, record)| !matches!(record.item, TrashItem::Entry(_)));
        let olds = self.old_versions.iter().map(|(&(inode, created), old)| {
            assert_eq!(old.version.created, created);
            (old.trash, TrashItem::Version(VersionId { inode, created }))
        });
        let olds = olds.chain(self.changes.iter().map(|(id, change)| (change.trash, TrashItem::Change(*id))));
        assert_eq!(BTreeMap::from_iter(items.map(|(key, record)| (*key, record.item))), olds.collect());
        let revisions = self.old_versions.iter().map(|(key, old)| (key.0, old.version.commit, Reverse(key.1)));
        assert_eq!(self.old_revisions, revisions.collect());
        let listed = self.trash.iter().filter_map(|(key, record)| Some((record.listed_as(*key)?, key.at)));
        assert_eq!(self.removed, listed.collect());
        for (key, record) in &self.trash {
            assert!(key.number < self.counters.next_trash && key.at <= self.counters.time);
            assert!(key.at >= self.counters.first_in_trash[key.retention as usize], "{key:?} would never expire");
            assert!(key.retention != Retention::Grace || record.origin.is_some());
        }
    }

    /// Each blob is in the table of its stage, and has its groups.
    fn check_blobs(&self) {
        let (mut groups, mut stages) = (Vec::new(), [0; 3]);
        for (number, blob) in &self.blobs {
            assert!(*number < self.counters.next_blob);
            let (stage, count) = match &blob.state {
                BlobState::Stored { .. } => (None, blob.groups()),
                BlobState::Open(open) => {
                    assert_eq!(self.uploads[&open.nonce].blob, *number);
                    (Some(0), open.groups)
                }
                BlobState::Abandoned => (Some(1), self.abandoned[number].groups),
                BlobState::Freed { .. } => (Some(2), self.freed[number].groups),
            };
            stage.into_iter().for_each(|stage| stages[stage] += 1);
            let data = (0..count).map(|index| (*number, GroupIndex(index)));
            let parity =
                data.clone().filter(|group| self.coded.contains(group)).map(|(_, index)| (*number, index.parity()));
            groups.extend(data.chain(parity));
        }
        assert_eq!(stages, [self.uploads.len(), self.abandoned.len(), self.freed.len()]);
        assert_eq!(groups, self.groups);
        assert!(self.indexed.iter().all(|group| groups.contains(group)));
        let mut named = BTreeMap::<NameBytes, Vec<BlobNumber>>::new();
        self.uploads.values().for_each(|upload| named.entry((&upload.name).into()).or_default().push(upload.blob));
        named.values_mut().for_each(|blobs| blobs.sort_by_key(|blob| Reverse(*blob)));
        assert_eq!(named, self.open_uploads);
    }

    fn check_totals(&self) {
        let sizes = |is_counted: fn(&InodePlace) -> bool| {
            let files = self.inodes.values().filter(move |record| is_counted(&record.place));
            files.filter_map(|record| Some(record.version()?.size))
        };
        let (counters, old) = (&self.counters, self.old_versions.values().map(|old| old.version.removed_bytes()));
        let removed =
            self.inodes.values().filter(|record| matches!(record.place, InodePlace::Trash(_) | InodePlace::Held(_)));
        let removed = removed.filter_map(|record| Some(record.version()?.removed_bytes()));
        assert_eq!(counters.files, sizes(|place| matches!(place, InodePlace::Linked { .. })).count() as u64);
        assert_eq!(
            counters.file_bytes,
            sizes(|it| matches!(it, InodePlace::Linked { .. } | InodePlace::Kept(_))).sum::<u64>()
        );
        assert_eq!(counters.removed_bytes, removed.chain(old).sum::<u64>());
        assert_eq!(counters.freed_bytes, self.freed.values().map(|freed| freed.bytes).sum::<u64>());
        assert_eq!(counters.chunks, self.chunks);
        assert_eq!(counters.open_uploads, self.uploads.len() as u64);
        for (first, reservation) in &self.reservations {
            for (id, _) in self.inodes.range(*first..InodeId(first.0 + RESERVED_INODES)) {
                let position = id.0 - first.0;
                assert_eq!(reservation.used[position as usize / 64] >> (position % 64) & 1, 1, "inode {id}");
            }
        }
    }

    fn check_requests(&self, state: &Memory) {
        let bounds = REQUEST_ORDER.bounds(state).unwrap();
        assert!(self.request_order.iter().map(|(number, _)| *number).eq(bounds.first..bounds.next));
        let ages: Vec<ClusterTime> = self.request_order.iter().map(|(_, request)| self.requests[request]).collect();
        assert!(ages.is_sorted() && ages.len() == self.requests.len());
        assert_eq!(ages.first().copied(), self.counters.oldest_request);
        let rows = state.pairs.iter().filter(|(key, _)| [REQUESTS.number(), REQUEST_ORDER.number()].contains(&key[0]));
        let stored = rows.map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
        assert!((stored..=stored + 32 * ages.len() as u64).contains(&self.counters.request_bytes));
    }
}
