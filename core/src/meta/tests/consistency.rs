//! Checks that all tables and counters of a state agree with each other.
//!
//! The checks work on the decoded rows, and recompute each index and sum from them.

mod access;
mod object;
mod snapshot;
mod trash_space;
mod usage;
mod version;

use super::super::inspect::*;
use super::*;
use crate::id::{CommitNumber, SessionId};
use crate::limit::{DEPTH_MAX, NAME_BYTES_MAX, RESERVED_INODES};
use crate::name::NameBytes;
use std::cmp::Reverse;

/// The decoded rows of a state, by table.
#[derive(Default)]
struct Tables {
    counters: Counters,
    entries: BTreeMap<(InodeId, NameBytes), EntryTarget>,
    inodes: BTreeMap<InodeId, InodeRecord>,
    links: BTreeSet<(InodeId, InodeId, NameBytes)>,
    reservations: BTreeMap<InodeId, InodeReservation>,
    extents: BTreeMap<(CommitNumber, u64), ExtentRecord>,
    ranges: BTreeMap<(CommitNumber, u64), u64>,
    dropped_maps: BTreeSet<CommitNumber>,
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
    /// The number of known chunks in all groups.
    chunks: u64,
    /// The groups that appear in the placement index or the repair index.
    indexed: BTreeSet<(BlobNumber, GroupIndex)>,
    requests: BTreeMap<RequestId, ClusterTime>,
    request_order: Vec<(u64, RequestId)>,
    sessions: BTreeMap<SessionId, SessionRecord>,
    claims: BTreeMap<InodeId, FileClaims>,
    claimed_by: BTreeSet<(SessionId, InodeId)>,
    /// The blobs that snapshots reference.
    past_blobs: BTreeSet<BlobNumber>,
    cached_claims: BTreeSet<(SessionId, InodeId)>,
    lost_claims: BTreeSet<(SessionId, InodeId)>,
    sums: usage::Sums,
    quotas: BTreeMap<InodeId, Quota>,
    first_trash: BTreeMap<InodeId, u64>,
    objects: object::ObjectRows,
}

/// Panics unless the state is consistent.
pub fn check(state: &Memory) {
    let records: Vec<_> = state
        .pairs
        .iter()
        .map(|(key, value)| inspect::record(key, value).unwrap().unwrap())
        .collect();
    access::check(&records);
    snapshot::check(&records);
    trash_space::check(state, &records);
    check_delegations(state).unwrap();
    assert_eq!(find_census_error(state, state).unwrap(), None);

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
    /// Sorts the records into their tables.
    fn read(records: Vec<StateRecord>) -> Tables {
        let mut tables = Tables::default();
        for record in records {
            match record {
                StateRecord::Counters((), counters) => tables.counters = counters,
                StateRecord::Entry(key, target) => tables.entries.extend([(key, target)]),
                StateRecord::Inode(id, record) => tables.inodes.extend([(id, record)]),
                StateRecord::Link(key, ()) => tables.links.extend([key]),
                StateRecord::InodeReservation((_, first), record) => {
                    tables.reservations.extend([(first, record)])
                }
                StateRecord::Extent(key, extent) => tables.extents.extend([(key, extent)]),
                StateRecord::Range(key, count) => tables.ranges.extend([(key, count)]),
                StateRecord::Share(key, share) => tables.shares.extend([(key, share)]),
                StateRecord::Change(key, change) => tables.changes.extend([(key, change)]),
                StateRecord::Displaced(key, extent) => tables.displaced.extend([(key, extent)]),
                StateRecord::OldVersion(key, old) => tables.old_versions.extend([(key, old)]),
                StateRecord::OldRevision(key, ()) => tables.old_revisions.extend([key]),
                StateRecord::Trash(key, record) => tables.trash.extend([(key, record)]),
                StateRecord::Removed(key, at) => tables.removed.extend([(key, at)]),
                StateRecord::Blob(number, record) => tables.blobs.extend([(number, record)]),
                StateRecord::Use((blob, Reverse(inode), Reverse(created)), ()) => {
                    tables.uses.push((blob, VersionId { inode, created }));
                }
                StateRecord::Upload(nonce, record) => tables.uploads.extend([(nonce, record)]),
                StateRecord::OpenUpload((name, Reverse(blob)), ()) => {
                    tables.open_uploads.entry(name).or_default().push(blob)
                }
                StateRecord::Abandoned(number, blob) => tables.abandoned.extend([(number, blob)]),
                StateRecord::Freed(_, freed) => {
                    assert_eq!(tables.freed.insert(freed.blob.number, freed), None)
                }
                StateRecord::Group(group, record) => {
                    tables.groups.push(group);
                    if record.coding.is_some() {
                        tables.coded.insert(group);
                    }
                    tables.chunks += u64::from(record.known().count());
                }
                StateRecord::PlacedOn((.., group), ())
                | StateRecord::RepairNeed((_, group), ()) => {
                    tables.indexed.insert(group);
                }
                StateRecord::Request(request, record) => {
                    tables.requests.extend([(request, record.at)])
                }
                StateRecord::DroppedMap(version, ()) => tables.dropped_maps.extend([version]),
                StateRecord::PastUse((blob, ..), ()) => tables.past_blobs.extend([blob]),
                StateRecord::Session(id, record) => tables.sessions.extend([(id, record)]),
                StateRecord::Claims(inode, claims) => tables.claims.extend([(inode, claims)]),
                StateRecord::ClaimedBy(key, ()) => tables.claimed_by.extend([key]),
                StateRecord::CachedClaim(key, _) => tables.cached_claims.extend([key]),
                StateRecord::LostClaim(key, ()) => tables.lost_claims.extend([key]),
                StateRecord::Usage(directory, usage) => {
                    tables.sums.trees.extend([(directory, usage)])
                }
                StateRecord::Subdirectory(key, ()) => tables.sums.subdirectories.extend([key]),
                StateRecord::Quota(directory, quota) => tables.quotas.extend([(directory, quota)]),
                StateRecord::Charge(directory, record) => {
                    tables.sums.charges.insert(directory, record.charges);
                    tables.first_trash.insert(directory, record.first_trash);
                }
                StateRecord::TrashBelow(key, item) => tables.sums.trash_below.extend([(key, item)]),
                StateRecord::ExcessTrash(directory, ()) => {
                    tables.sums.excess_trash.extend([directory])
                }
                StateRecord::Allotment((user, Resource::UnreportedBytes), bytes) => {
                    tables.sums.unreported.extend([(user, bytes)])
                }
                StateRecord::RequestOrder(number, request) => {
                    tables.request_order.push((number, request))
                }
                other => tables.objects.add(other),
            }
        }

        tables
    }

    /// Checks that the directory entries match the links that the inodes record.
    fn check_names(&self) {
        let mut expected_entries = BTreeMap::new();
        let mut extra_links = 0;

        for (id, record) in &self.inodes {
            assert!(*id < self.counters.next_inode);
            assert_eq!(record.place == InodePlace::Root, *id == InodeId::ROOT);
            let InodePlace::Linked { first, count } = &record.place else { continue };

            // The inode stores its first name, and the links table stores the others.
            let other_links = self.links.iter().filter(|(inode, ..)| inode == id);
            let mut names: Vec<_> = other_links
                .map(|(_, directory, component)| (*directory, component.clone()))
                .collect();
            extra_links += names.len();
            names.push((first.directory, first.component.clone()));
            assert_eq!(names.len(), *count as usize, "the links of inode {id}");

            for (directory, component) in names {
                let (key, target) = match record.body {
                    InodeBody::File(..) => (component, EntryTarget::File(*id)),
                    InodeBody::Directory(_) => {
                        // A directory's key ends with a slash, and no file may have the same name.
                        assert!(
                            *count == 1
                                && !self.entries.contains_key(&(directory, component.clone()))
                        );
                        (NameBytes::concat(&[&component, b"/"]), EntryTarget::Directory(*id))
                    }
                };
                assert_eq!(expected_entries.insert((directory, key), target), None);
            }
        }

        assert_eq!(expected_entries, self.entries);
        assert_eq!(extra_links, self.links.len());
    }

    /// Checks that all entries are reachable from the root, and verifies each directory's counters.
    fn check_directories(&self) {
        let mut reachable_entries = 0;
        let mut pending = Vec::from_iter(self.inodes.get_key_value(&InodeId::ROOT));

        while let Some((id, record)) = pending.pop() {
            let state = record.directory().unwrap();
            let mut entries = 0;
            let mut subdirectories = 0;

            for ((_, component), target) in
                self.entries.iter().filter(|((directory, _), _)| directory == id)
            {
                let (child_id, child) = self.inodes.get_key_value(&target.inode()).unwrap();

                // The directory's bounds on path length and depth must cover all paths through this
                // child.
                let length_below = child.directory().map_or(0, |inner| usize::from(inner.longest));
                let length = if length_below > 0 {
                    component.len() + length_below
                } else {
                    component.without_slash().len()
                };
                assert!(
                    length <= state.longest.into() && usize::from(state.longest) <= NAME_BYTES_MAX
                );
                let depth = child.directory().map_or(0, |inner| inner.deepest);
                assert!(depth < state.deepest && usize::from(state.deepest) <= DEPTH_MAX);

                if child.directory().is_some() {
                    pending.push((child_id, child));
                    subdirectories += 1;
                }
                entries += 1;
                reachable_entries += 1;
            }

            assert_eq!(
                (state.entries, state.subdirectories),
                (entries, subdirectories),
                "directory {id}"
            );
            // Only a directory with `is_kept` may exist without entries.
            assert!(state.is_kept || state.entries > 0, "directory {id} should be gone");
        }

        assert_eq!(reachable_entries, self.entries.len());
    }

    /// Checks the claims, which record each session's open files and locks.
    ///
    /// Claims must belong to existing sessions and never conflict. A deleted file that is still
    /// held open must have a claim.
    fn check_sessions(&self) {
        assert_eq!(self.counters.sessions, self.sessions.len() as u64);
        let expected_index = self
            .claims
            .iter()
            .flat_map(|(inode, claims)| claims.0.keys().map(|session| (*session, *inode)));
        assert_eq!(self.claimed_by, expected_index.collect());
        assert!(self.cached_claims.is_subset(&self.claimed_by));
        // A claim that the cluster took away is no longer active, but its session still exists.
        assert!(self.lost_claims.is_disjoint(&self.claimed_by));
        assert!(self.lost_claims.iter().all(|(session, _)| self.sessions.contains_key(session)));

        // Recount each session's files and locks. A claim without locks counts as one lock.
        for (id, session) in &self.sessions {
            let files = self.claimed_by.union(&self.lost_claims).filter(|(owner, _)| owner == id);
            let locks = |(_, inode): &(SessionId, InodeId)| {
                Some(self.claims.get(inode)?.0.get(id)?.len() as u64)
            };
            assert_eq!(session.files as usize, files.clone().count());
            assert_eq!(
                session.locks,
                files.map(|claim| locks(claim).unwrap_or(0).max(1)).sum::<u64>()
            );
        }

        for claims in self.claims.values() {
            assert!(
                !claims.0.is_empty()
                    && claims.0.keys().all(|session| self.sessions.contains_key(session))
            );
            for (session, locks) in &claims.0 {
                assert!(locks.iter().all(|lock| claims.conflict(Some(*session), lock).is_none()));
            }
        }

        let mut held_files =
            self.inodes.iter().filter(|(_, file)| matches!(file.place, InodePlace::Held(_)));
        assert!(held_files.all(|(id, _)| self.claims.contains_key(id)));
    }

    /// Checks that the trash has an item for everything that must expire, and verifies its indexes.
    fn check_trash(&self) {
        // Each removed inode points to its own trash item.
        for (id, record) in &self.inodes {
            let InodePlace::Trash(key) = record.place else { continue };
            assert!(
                matches!(self.trash[&key].item, TrashItem::Entry(target) if target.inode() == *id)
            );
            assert!(record.directory().is_none_or(|state| state.entries == 0));
        }

        // Besides removed names, the trash has exactly one item per old version and per in-place
        // edit.
        let items =
            self.trash.iter().filter(|(_, record)| !matches!(record.item, TrashItem::Entry(_)));
        let items: BTreeMap<_, _> = items.map(|(key, record)| (*key, record.item)).collect();
        let version_items = self.old_versions.iter().map(|(&(inode, created), old)| {
            assert_eq!(old.version.created, created);
            (old.trash, TrashItem::Version(VersionId { inode, created }))
        });
        let change_items =
            self.changes.iter().map(|(id, change)| (change.trash, TrashItem::Change(*id)));
        assert_eq!(items, version_items.chain(change_items).collect());

        // Rebuild the indexes by revision and by removed name.
        let revisions =
            self.old_versions.iter().map(|(key, old)| (key.0, old.version.commit, Reverse(key.1)));
        assert_eq!(self.old_revisions, revisions.collect());
        let removed_names =
            self.trash.iter().filter_map(|(key, record)| Some((record.listed_as(*key)?, key.at)));
        assert_eq!(self.removed, removed_names.collect());

        for (key, record) in &self.trash {
            assert!(key.number < self.counters.next_trash && key.at <= self.counters.time);
            assert!(
                key.at >= self.counters.first_in_trash[key.retention as usize],
                "{key:?} would never expire"
            );
            // An item in its grace period can be restored, so it must record where it came from.
            assert!(key.retention != Retention::Grace || record.origin.is_some());
        }
    }

    /// Checks that each open, abandoned or freed blob is in the matching table, and that all blobs
    /// have their groups.
    fn check_blobs(&self) {
        let mut groups = Vec::new();
        let mut open_count = 0;
        let mut abandoned_count = 0;
        let mut freed_count = 0;

        for (number, blob) in &self.blobs {
            assert!(*number < self.counters.next_blob);
            let group_count = match &blob.state {
                BlobState::Stored { .. } => blob.groups(),
                BlobState::Open(open) => {
                    assert_eq!(self.uploads[&open.nonce].blob, *number);
                    open_count += 1;
                    open.groups
                }
                BlobState::Abandoned => {
                    abandoned_count += 1;
                    self.abandoned[number].groups
                }
                BlobState::Freed { .. } => {
                    freed_count += 1;
                    self.freed[number].groups
                }
            };

            // Expect all data groups, followed by one parity group for each erasure-coded one.
            let data = (0..group_count).map(|index| (*number, GroupIndex(index)));
            let parity = data
                .clone()
                .filter(|group| self.coded.contains(group))
                .map(|(_, index)| (*number, index.parity()));
            groups.extend(data.chain(parity));
        }

        assert_eq!(open_count, self.uploads.len());
        assert_eq!(abandoned_count, self.abandoned.len());
        assert_eq!(freed_count, self.freed.len());
        assert_eq!(groups, self.groups);
        assert!(self.indexed.iter().all(|group| groups.contains(group)));

        // Rebuild the index of open uploads by name, which lists the newest upload first.
        let mut uploads_by_name = BTreeMap::<NameBytes, Vec<BlobNumber>>::new();
        for upload in self.uploads.values() {
            uploads_by_name.entry((&upload.name).into()).or_default().push(upload.blob);
        }
        for blobs in uploads_by_name.values_mut() {
            blobs.sort_by_key(|blob| Reverse(*blob));
        }
        assert_eq!(uploads_by_name, self.open_uploads);
    }

    /// Recomputes the cluster's counters, and checks the inode reservations.
    fn check_totals(&self) {
        // Returns the sizes of the files whose `place` (linked, in the trash, ...) passes the
        // filter.
        let sizes = |is_counted: fn(&InodePlace) -> bool| {
            let files = self.inodes.values().filter(move |record| is_counted(&record.place));
            files.filter_map(|record| Some(record.version()?.size))
        };
        let counters = &self.counters;

        assert_eq!(
            counters.files,
            sizes(|place| matches!(place, InodePlace::Linked { .. })).count() as u64
        );
        // `Kept` inodes are older S3 versions and multipart parts. Only their bytes count.
        let file_sizes =
            sizes(|place| matches!(place, InodePlace::Linked { .. } | InodePlace::Kept(_)));
        assert_eq!(counters.file_bytes, file_sizes.sum::<u64>());

        // Removed bytes are old versions, files in the trash, and deleted files that are still
        // open.
        let old_version_bytes = self.old_versions.values().map(|old| old.version.removed_bytes());
        let removed_files = self
            .inodes
            .values()
            .filter(|record| matches!(record.place, InodePlace::Trash(_) | InodePlace::Held(_)));
        let removed_file_bytes =
            removed_files.filter_map(|record| Some(record.version()?.removed_bytes()));
        assert_eq!(
            counters.removed_bytes,
            removed_file_bytes.chain(old_version_bytes).sum::<u64>()
        );

        assert_eq!(counters.freed_bytes, self.freed.values().map(|freed| freed.bytes).sum::<u64>());
        assert_eq!(counters.chunks, self.chunks);
        assert_eq!(counters.open_uploads, self.uploads.len() as u64);

        // Each inode with a reserved id must be marked as used in its reservation's bitmap.
        for (first, reservation) in &self.reservations {
            for (id, _) in self.inodes.range(*first..InodeId(first.0 + RESERVED_INODES)) {
                let position = id.0 - first.0;
                assert_eq!(
                    reservation.used[position as usize / 64] >> (position % 64) & 1,
                    1,
                    "inode {id}"
                );
            }
        }
    }

    /// Checks that the queue lists each stored request result once, oldest first.
    fn check_requests(&self, state: &Memory) {
        let bounds = REQUEST_ORDER.bounds(state).unwrap();
        assert!(self.request_order.iter().map(|(number, _)| *number).eq(bounds.first..bounds.next));

        let times: Vec<ClusterTime> =
            self.request_order.iter().map(|(_, request)| self.requests[request]).collect();
        assert!(times.is_sorted() && times.len() == self.requests.len());
        assert_eq!(times.first().copied(), self.counters.oldest_request);

        // The counter is an estimate, which may be up to 32 bytes too high for each request.
        let rows = state
            .pairs
            .iter()
            .filter(|(key, _)| [REQUESTS.number(), REQUEST_ORDER.number()].contains(&key[0]));
        let stored_bytes = rows.map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
        assert!(
            (stored_bytes..=stored_bytes + 32 * times.len() as u64)
                .contains(&self.counters.request_bytes)
        );
    }
}
