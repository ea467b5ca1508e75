//! Lists the references of one kind by their names. Each kind is read from the table that has it.
//!
//! A page reads a limited number of rows. It never ends at a name that the caller may not list, because the cursor would reveal the name.

use super::blobs;
use crate::id::{BlobNumber, CommitNumber, InodeId};
use crate::limit::NAME_BYTES_MAX;
use crate::meta::cluster::query;
use crate::meta::inode::inodes;
use crate::meta::inode::past_file::{self, PastFile};
use crate::meta::inode::past_view::Snapshot;
use crate::meta::inode::reference::{FoundReference, ReferenceRecord};
use crate::meta::inode::requester::Requester;
use crate::meta::inode::trash::RemovalGrace;
use crate::meta::record::InodeRecord;
use crate::meta::record::PastKey;
use crate::meta::record::{InodePlace, KeptAs, KeptItem, Retention, TrashItem, TrashKey};
use crate::meta::state::PAST;
use crate::meta::state::{BUCKETS, CHANGES, CLAIMS, KEPT_VERSIONS, MULTIPARTS, OPEN_UPLOADS, PARTS, REMOVED, TRASH};
use crate::meta::table::{Key, MetadataError, PageBudget, Record, RowScan, StateError, StateReader, Table};
use crate::meta::tree::path;
use crate::model::{BlobReference, MultipartId, ReferenceId, ReferenceKind, Right};
use crate::name::FileName;
use crate::name::NameBytes;
use crate::refusal::Refusal;
use crate::time::ClusterTime;
use crate::wire::metadata::{ListedReference, ReferenceCursor, ReferenceNames, ReferencePage};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Returns one page of the references with these names, from `position` on.
///
/// # Errors
/// [`Refusal::Malformed`] for the files with a name, which have a listing of their own.
pub fn list(
    view: &dyn StateReader,
    requester: &Requester,
    (kind, names): (ReferenceKind, &ReferenceNames),
    position: ReferenceCursor,
) -> Result<ReferencePage, MetadataError> {
    if names.prefix.len() > NAME_BYTES_MAX + 1 {
        return Ok(ReferencePage::default());
    }
    let (grace, room) = (RemovalGrace::read(view, query::time(view)?)?, PageBudget::new(u32::MAX));
    let mut page =
        Listing { view, requester, grace, kind, names, room, position, references: Vec::new(), is_full: false };
    match kind {
        ReferenceKind::File => return Err(Refusal::Malformed.into()),
        ReferenceKind::OlderVersion => page.older_versions()?,
        ReferenceKind::Part => page.parts()?,
        ReferenceKind::Held | ReferenceKind::Displaced if names.is_whole => {}
        ReferenceKind::Held => page.held_files()?,
        ReferenceKind::Trash => page.trash()?,
        ReferenceKind::Displaced => page.displaced()?,
        ReferenceKind::Upload => page.uploads()?,
        ReferenceKind::Snapshot => page.snapshots()?,
    }
    Ok(ReferencePage { references: page.references, next: page.is_full.then_some(page.position) })
}

/// A page while it is filled.
struct Listing<'l> {
    view: &'l dyn StateReader,
    requester: &'l Requester,
    grace: RemovalGrace,
    kind: ReferenceKind,
    names: &'l ReferenceNames,
    room: PageBudget,
    position: ReferenceCursor,
    references: Vec<ListedReference>,
    is_full: bool,
}

impl Listing<'_> {
    fn older_versions(&mut self) -> Result<(), StateError> {
        let Some(keys) = self.keys()? else { return Ok(()) };
        let mut rows =
            self.scan(KEPT_VERSIONS, (keys.bucket(), keys.names.prefix.clone(), Reverse(CommitNumber(u64::MAX))));
        while let Some((row, version)) = self.next(&mut rows)?.filter(|((bucket, key, _), _)| keys.has(*bucket, key)) {
            let (encoded, (bucket, key, Reverse(created))) = (KEPT_VERSIONS.encode(&row), row);
            let found = match version.item {
                KeptItem::File(file) => self.kept(file, KeptAs::version(bucket, key, created, version.is_null))?,
                KeptItem::Marker { .. } => None,
            };
            if self.add(found)? {
                self.position.row = encoded;
            }
        }
        Ok(())
    }

    fn parts(&mut self) -> Result<(), StateError> {
        let Some(keys) = self.keys()? else { return Ok(()) };
        let mut rows = self.scan(MULTIPARTS, (keys.bucket(), keys.names.prefix.clone(), MultipartId(0)));
        while let Some((row, _)) = self.next(&mut rows)?.filter(|((bucket, key, _), _)| keys.has(*bucket, key)) {
            let (bucket, key, upload) = &row;
            let done = self.position.part.filter(|(of, _)| of == upload);
            let mut parts = PARTS.range((*upload, 0)..=(*upload, u32::MAX)).after_key(done).scan();
            while let Some((part, file)) = self.next(&mut parts)? {
                if self.add(self.kept(file, KeptAs::part(*bucket, key.clone(), part))?)? {
                    self.position.part = Some(part);
                }
            }
            if !self.is_full && self.add(None)? {
                self.position.row = MULTIPARTS.encode(&row);
            }
        }
        Ok(())
    }

    fn held_files(&mut self) -> Result<(), StateError> {
        let mut rows = self.scan(CLAIMS, InodeId(0));
        while let Some((inode, _)) = self.next(&mut rows)? {
            if self.add(self.visible(self.read(self.current(inode)?)?)?)? {
                self.position.row = CLAIMS.encode(&inode);
            }
        }
        Ok(())
    }

    /// Lists the references in the trash. Purged items are left out, because they are gone within a minute.
    fn trash(&mut self) -> Result<(), StateError> {
        let (mut rows, names) = (self.scan(REMOVED, (self.names.prefix.clone(), Reverse(u64::MAX))), self.names);
        while let Some((row, at)) = self.next(&mut rows)?.filter(|((name, _), _)| names.has(name)) {
            let key = TrashKey { retention: Retention::Grace, at, number: row.1.0 };
            let item = TRASH.referred(self.view, key)?;
            if self.requester.sees(self.view, &item)? && self.add(self.read(self.of_item(key, item.item)?)?)? {
                self.position.row = REMOVED.encode(&row);
            }
        }
        Ok(())
    }

    fn displaced(&mut self) -> Result<(), StateError> {
        let first = TrashKey { retention: Retention::Brief, at: ClusterTime(0), number: 0 };
        let (mut rows, mut seen) = (self.scan(TRASH, first), BTreeSet::new());
        while let Some((key, item)) = self.next(&mut rows)?.filter(|(key, _)| key.retention == Retention::Brief) {
            let id = self.of_item(key, item.item)?.filter(|id| seen.insert(*id));
            if self.add(self.visible(self.read(id)?)?)? {
                self.position.row = TRASH.encode(&key);
            }
        }
        Ok(())
    }

    fn uploads(&mut self) -> Result<(), StateError> {
        let first = (self.names.prefix.clone(), Reverse(BlobNumber(u64::MAX)));
        let (mut rows, names) = (self.scan(OPEN_UPLOADS, first), self.names);
        while let Some((row, ())) = self.next(&mut rows)?.filter(|((name, _), _)| names.has(name)) {
            if self.add(self.read(Some(ReferenceId::Upload(row.1.0)))?)? {
                self.position.row = OPEN_UPLOADS.encode(&row);
            }
        }
        Ok(())
    }

    /// Lists the files in snapshots. Files that still have the same bytes under a name are left out, because the listing of names covers them.
    fn snapshots(&mut self) -> Result<(), StateError> {
        let mut rows = self.scan(PAST, (PastKey::Inode(InodeId(0)), InodeId(0), CommitNumber(0)));
        while let Some((row @ (PastKey::Inode(inode), root, number), past)) = self.next(&mut rows)? {
            let snapshot =
                past_file::covered_by(self.view, Snapshot { root, number })?.filter(|_| past.value.is_some());
            let file = snapshot.map(|snapshot| PastFile::read(self.view, snapshot, inode)).transpose()?.flatten();
            let live = inodes::get(self.view, inode)?.filter(|live| live.links() > 0);
            let differs = |file: &PastFile| {
                let covers = |live: &InodeRecord| {
                    live.version() == file.record.version() && live.redundancy() >= file.record.redundancy()
                };
                file.record.version().is_some() && !live.as_ref().is_some_and(covers)
            };
            if self.add(self.visible(file.filter(differs).map(FoundReference::from))?)? {
                self.position.row = PAST.encode(&row);
            }
        }
        Ok(())
    }

    /// Returns true if a reference has one of the selected names. A file in a snapshot also counts under the name that it had.
    fn is_selected(&self, found: &FoundReference, name: &FileName) -> Result<bool, StateError> {
        let ReferenceRecord::Past(file) = &found.record else { return Ok(self.names.has(name.as_bytes())) };
        let former = file.former_name(self.view)?;
        Ok(self.names.has(name.as_bytes()) || self.names.has(former.as_bytes()))
    }

    /// Returns the keys in buckets that can have the names, or `None` if there are none.
    fn keys(&self) -> Result<Option<SelectedKeys>, StateError> {
        let ReferenceNames { prefix, is_whole } = self.names;
        let Some(slash) = prefix.iter().position(|byte| *byte == b'/') else {
            return Ok((!is_whole).then(|| SelectedKeys { only: None, names: ReferenceNames::default() }));
        };
        let Some(bucket) = path::directory_in(self.view, InodeId::ROOT, &prefix[..slash])? else { return Ok(None) };
        let names = ReferenceNames { prefix: prefix[slash + 1..].into(), is_whole: *is_whole };
        Ok(BUCKETS.contains(self.view, bucket)?.then_some(SelectedKeys { only: Some(bucket), names }))
    }

    fn scan<K: Key, V: Record>(&self, table: Table<K, V>, first: K) -> RowScan<K, V> {
        table.range(first..).after(Some(&self.position.row)).scan()
    }

    fn next<K: Key, V: Record>(&self, rows: &mut RowScan<K, V>) -> Result<Option<(K, V)>, StateError> {
        if self.is_full { Ok(None) } else { rows.next(self.view) }
    }

    fn read(&self, id: Option<ReferenceId>) -> Result<Option<FoundReference>, StateError> {
        id.map_or(Ok(None), |id| FoundReference::read(self.view, &self.grace, id))
    }

    /// Drops a reference that the caller may not list, so that its row counts as read. The row's key must contain no name: it goes into the cursor.
    fn visible(&self, found: Option<FoundReference>) -> Result<Option<FoundReference>, StateError> {
        let Some(found) = found else { return Ok(None) };
        Ok(found.rights(self.view, self.requester)?.has(Right::List).then_some(found))
    }

    /// Reads an older version or a part. Takes its role from `kept`, because the index may still lack it.
    fn kept(&self, file: InodeId, kept: KeptAs) -> Result<Option<FoundReference>, StateError> {
        Ok(self.read(self.current(file)?)?.map(|found| FoundReference { role: kept.role, kept: Some(kept), ..found }))
    }

    fn current(&self, inode: InodeId) -> Result<Option<ReferenceId>, StateError> {
        let file = inodes::get(self.view, inode)?;
        Ok(file.and_then(|file| Some(ReferenceId::Version(inode, file.version()?.created))))
    }

    /// Returns the reference that goes with an item of the trash.
    fn of_item(&self, key: TrashKey, item: TrashItem) -> Result<Option<ReferenceId>, StateError> {
        Ok(match item {
            TrashItem::Entry(target) => inodes::get(self.view, target.inode())?
                .filter(|file| file.place == InodePlace::Trash(key))
                .and_then(|file| Some(ReferenceId::Version(target.inode(), file.version()?.created))),
            TrashItem::Version(id) => Some(ReferenceId::Version(id.inode, id.created)),
            TrashItem::Change(id) => {
                let change = CHANGES.referred(self.view, id)?;
                (!change.ranges.is_empty()).then_some(ReferenceId::Displaced(id.inode, change.version))
            }
        })
    }

    /// Counts a row, and lists its reference if that is selected. Returns true if the position may move past the row.
    fn add(&mut self, found: Option<FoundReference>) -> Result<bool, StateError> {
        let mut listed = None;
        if let Some(found) = found.filter(|found| found.role.kind() == self.kind) {
            let rights = found.rights(self.view, self.requester)?;
            if !rights.has(Right::List) {
                return Ok(false);
            }
            let name = found.name(self.view)?;
            if self.is_selected(&found, &name)? {
                let (blob, is_displaced) = (blobs::whole(&found), matches!(found.id, ReferenceId::Displaced(..)));
                let totals = found.record.version().filter(|_| !is_displaced).map(|version| version.totals());
                listed = Some(ListedReference {
                    copies: found.record.copies(),
                    stored_bytes: totals.map(|totals| totals.stored_bytes).or(blob.map(|blob| blob.size)),
                    blob,
                    may_read: rights.has(Right::Read) && is_open_to(&found, self.requester),
                    is_given_up: found.is_given_up(self.view)?,
                    reference: BlobReference { name, role: found.role, id: found.id },
                });
            }
        }
        self.is_full = !self.room.take(listed.as_ref().map_or(0, |listed| listed.reference.name.as_bytes().len()));
        self.references.extend(listed.filter(|_| !self.is_full));
        Ok(!self.is_full)
    }
}

/// Returns false for the open upload of another user, unless `requester` is an administrator.
pub fn is_open_to(reference: &FoundReference, requester: &Requester) -> bool {
    match &reference.record {
        ReferenceRecord::Upload(upload, _) => requester.is_privileged || upload.user == requester.user,
        ReferenceRecord::Current(..) | ReferenceRecord::Old(..) | ReferenceRecord::Past(_) => true,
    }
}

/// The rows of buckets that a listing reads.
struct SelectedKeys {
    /// The bucket; absent for all.
    only: Option<InodeId>,
    /// The keys in it.
    names: ReferenceNames,
}

impl SelectedKeys {
    fn bucket(&self) -> InodeId {
        self.only.unwrap_or(InodeId(0))
    }

    fn has(&self, bucket: InodeId, key: &NameBytes) -> bool {
        self.only.is_none_or(|only| only == bucket) && self.names.has(key)
    }
}
