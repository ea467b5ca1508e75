//! Lists the references of one kind, filtered by name. Each kind is read from its own table.
//!
//! A page reads a limited number of rows. It never ends at a name that the caller may not list,
//! because the cursor would reveal the name.

use super::blobs;
use crate::cluster::query;
use crate::inode::inodes;
use crate::inode::past_file::{self, PastFile};
use crate::inode::past_view::Snapshot;
use crate::inode::reference::{FoundReference, ReferenceRecord};
use crate::inode::requester::Requester;
use crate::inode::trash::RemovalGrace;
use crate::record::{InodePlace, InodeRecord, KeptItem, PastKey, Retention, TrashItem, TrashKey};
use crate::state::{
    BUCKETS, CHANGES, CLAIMS, KEPT_VERSIONS, MULTIPARTS, OPEN_UPLOADS, PARTS, PAST, REMOVED, TRASH,
};
use crate::table::{
    Key, MetadataError, PageBudget, Record, RowScan, StateError, StateReader, Table,
};
use crate::tree::path;
use dfs_core::limit::NAME_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{BlobReference, MultipartId, ReferenceId, ReferenceKind, Right};
use dfs_core::types::id::{BlobNumber, CommitNumber, InodeId};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::{ListedReference, ReferenceCursor, ReferenceNames, ReferencePage};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Returns one page of the references that match `kind` and `names`, starting at `position`.
///
/// # Errors
/// [`Refusal::Malformed`] for [`ReferenceKind::File`], because named files have their own listing.
pub fn list(
    view: &dyn StateReader,
    requester: &Requester,
    kind: ReferenceKind,
    names: &ReferenceNames,
    position: ReferenceCursor,
) -> Result<ReferencePage, MetadataError> {
    // No path can match a prefix that exceeds the longest name plus its slash.
    if names.prefix.len() > NAME_BYTES_MAX + 1 {
        return Ok(ReferencePage::default());
    }

    let grace = RemovalGrace::read(view, query::time(view)?)?;
    let budget = PageBudget::new(u32::MAX);
    let mut page = Listing {
        view,
        requester,
        grace,
        kind,
        names,
        budget,
        position,
        references: Vec::new(),
        is_full: false,
    };

    match kind {
        ReferenceKind::File => return Err(Refusal::Malformed.into()),
        ReferenceKind::OlderVersion => page.older_versions()?,
        ReferenceKind::Part => page.parts()?,
        // These kinds have no path, so a request for one exact name matches none.
        ReferenceKind::Held | ReferenceKind::Displaced if names.is_whole => {}
        ReferenceKind::Held => page.held_files()?,
        ReferenceKind::Trash => page.trash()?,
        ReferenceKind::Displaced => page.displaced()?,
        ReferenceKind::Upload => page.uploads()?,
        ReferenceKind::Snapshot => page.snapshots()?,
    }

    Ok(ReferencePage { references: page.references, next: page.is_full.then_some(page.position) })
}

/// A page of references that is being filled.
struct Listing<'l> {
    view: &'l dyn StateReader,
    requester: &'l Requester,
    grace: RemovalGrace,
    kind: ReferenceKind,
    names: &'l ReferenceNames,
    budget: PageBudget,
    /// The last row that was processed. The next page starts after it.
    position: ReferenceCursor,
    references: Vec<ListedReference>,
    is_full: bool,
}

impl Listing<'_> {
    /// Lists the older versions of objects.
    fn older_versions(&mut self) -> Result<(), StateError> {
        let Some(keys) = self.keys()? else { return Ok(()) };
        let mut rows = self.scan(
            KEPT_VERSIONS,
            (keys.bucket(), keys.names.prefix.clone(), Reverse(CommitNumber(u64::MAX))),
        );

        // A row's key is (bucket, object key, version). Delete markers have no data to refer to.
        while let Some((row, version)) = self.next(&mut rows)?
            && keys.has(row.0, &row.1)
        {
            let cursor = KEPT_VERSIONS.encode(&row);
            let reference = match version.item {
                KeptItem::File(file) => self.read(self.current(file)?)?,
                KeptItem::Marker { .. } => None,
            };
            // `add` returns true if the cursor may move past this row.
            if self.add(reference)? {
                self.position.row = cursor;
            }
        }
        Ok(())
    }

    /// Lists the parts of open multipart uploads.
    fn parts(&mut self) -> Result<(), StateError> {
        let Some(keys) = self.keys()? else { return Ok(()) };
        let mut rows =
            self.scan(MULTIPARTS, (keys.bucket(), keys.names.prefix.clone(), MultipartId(0)));

        while let Some((row, _)) = self.next(&mut rows)? {
            let (bucket, key, upload) = &row;
            if !keys.has(*bucket, key) {
                break;
            }

            // The previous page may have ended within this upload.
            let last_part = self.position.part.filter(|(last_upload, _)| last_upload == upload);
            let mut parts =
                PARTS.range((*upload, 0)..=(*upload, u32::MAX)).after_key(last_part).scan();
            while let Some((part, file)) = self.next(&mut parts)? {
                let reference = self.read(self.current(file)?)?;
                if self.add(reference)? {
                    self.position.part = Some(part);
                }
            }

            // Move the cursor past the upload once all its parts are listed. `add(None)` charges
            // its row to the page budget.
            if !self.is_full && self.add(None)? {
                self.position.row = MULTIPARTS.encode(&row);
            }
        }
        Ok(())
    }

    /// Lists the deleted files that sessions still hold.
    fn held_files(&mut self) -> Result<(), StateError> {
        // Scan all files that are open or locked. `add` lists only the deleted ones, and returns
        // true if the cursor may move past the row.
        let mut rows = self.scan(CLAIMS, InodeId(0));
        while let Some((inode, _)) = self.next(&mut rows)? {
            let reference = self.read(self.current(inode)?)?;
            if self.add(self.visible(reference)?)? {
                self.position.row = CLAIMS.encode(&inode);
            }
        }
        Ok(())
    }

    /// Lists the references in the trash, except purged items, which are gone within a minute.
    fn trash(&mut self) -> Result<(), StateError> {
        let mut rows = self.scan(REMOVED, (self.names.prefix.clone(), Reverse(u64::MAX)));

        while let Some((row, at)) = self.next(&mut rows)? {
            let (name, Reverse(number)) = &row;
            if !self.names.has(name) {
                break;
            }

            let key = TrashKey { retention: Retention::Grace, at, number: *number };
            let record = TRASH.referred(self.view, key)?;
            // References have the names of their origins, so skip an item's second name.
            let is_moved_name =
                record.moved.iter().any(|place| record.listed_name(&place.name) == *name);
            if is_moved_name || !self.requester.sees(self.view, &record)? {
                continue;
            }

            let reference = self.read(self.of_item(key, record.item)?)?;
            // `add` returns true if the cursor may move past this row.
            if self.add(reference)? {
                self.position.row = REMOVED.encode(&row);
            }
        }
        Ok(())
    }

    /// Lists the replaced bytes that are briefly kept for readers.
    fn displaced(&mut self) -> Result<(), StateError> {
        let first_key = TrashKey { retention: Retention::Brief, at: ClusterTime(0), number: 0 };
        let mut rows = self.scan(TRASH, first_key);
        let mut seen_ids = BTreeSet::new();

        while let Some((key, record)) = self.next(&mut rows)?
            && key.retention == Retention::Brief
        {
            // Several changes to one version share a reference, so list it only once.
            let id = self.of_item(key, record.item)?.filter(|id| seen_ids.insert(*id));
            let reference = self.visible(self.read(id)?)?;
            if self.add(reference)? {
                self.position.row = TRASH.encode(&key);
            }
        }
        Ok(())
    }

    /// Lists the open uploads.
    fn uploads(&mut self) -> Result<(), StateError> {
        let first_key = (self.names.prefix.clone(), Reverse(BlobNumber(u64::MAX)));
        let mut rows = self.scan(OPEN_UPLOADS, first_key);

        while let Some((row, ())) = self.next(&mut rows)? {
            let (name, Reverse(blob)) = &row;
            if !self.names.has(name) {
                break;
            }

            let reference = self.read(Some(ReferenceId::Upload(*blob)))?;
            // `add` returns true if the cursor may move past this row.
            if self.add(reference)? {
                self.position.row = OPEN_UPLOADS.encode(&row);
            }
        }
        Ok(())
    }

    /// Lists the files in snapshots.
    ///
    /// Omits files whose version is still in the live tree, because the listing of named files
    /// covers them.
    fn snapshots(&mut self) -> Result<(), StateError> {
        // Scan the inodes that were saved for snapshots. A row without a value means that the file
        // did not exist.
        let mut rows = self.scan(PAST, (PastKey::Inode(InodeId(0)), InodeId(0), CommitNumber(0)));
        while let Some((row @ (PastKey::Inode(inode), root, number), past)) =
            self.next(&mut rows)?
        {
            let file = match past_file::covered_by(self.view, Snapshot { root, number })? {
                Some(snapshot) if past.value.is_some() => {
                    PastFile::read(self.view, snapshot, inode)?
                }
                _ => None,
            };

            // A live file covers the snapshot's file if it has the same version and at least as
            // many replicas.
            let live_file = inodes::get(self.view, inode)?.filter(|record| record.links() > 0);
            let differs_from_live = |file: &PastFile| {
                let covers = |live_file: &InodeRecord| {
                    live_file.version() == file.record.version()
                        && live_file.redundancy() >= file.record.redundancy()
                };
                file.record.version().is_some() && !live_file.as_ref().is_some_and(covers)
            };

            let reference = file.filter(differs_from_live).map(FoundReference::from);
            if self.add(self.visible(reference)?)? {
                self.position.row = PAST.encode(&row);
            }
        }
        Ok(())
    }

    /// Returns true if a reference matches the requested names.
    ///
    /// A file in a snapshot also matches by the name that it had in the live tree.
    fn is_selected(&self, reference: &FoundReference, name: &FileName) -> Result<bool, StateError> {
        let ReferenceRecord::Past(file) = &reference.record else {
            return Ok(self.names.has(name.as_bytes()));
        };
        let former_name = file.former_name(self.view)?;
        Ok(self.names.has(name.as_bytes()) || self.names.has(former_name.as_bytes()))
    }

    /// Translates the requested names into a bucket and object keys. Returns `None` if none can
    /// match.
    fn keys(&self) -> Result<Option<SelectedObjects>, StateError> {
        let ReferenceNames { prefix, is_whole } = self.names;
        let Some(slash) = prefix.iter().position(|byte| *byte == b'/') else {
            // Every object's path contains a slash. A prefix without one can match in any bucket.
            if *is_whole {
                return Ok(None);
            }
            return Ok(Some(SelectedObjects {
                only_bucket: None,
                names: ReferenceNames::default(),
            }));
        };

        let Some(bucket) = path::directory_in(self.view, InodeId::ROOT, &prefix[..slash])? else {
            return Ok(None);
        };
        if !BUCKETS.contains(self.view, bucket)? {
            return Ok(None);
        }

        let names = ReferenceNames { prefix: prefix[slash + 1..].into(), is_whole: *is_whole };
        Ok(Some(SelectedObjects { only_bucket: Some(bucket), names }))
    }

    /// Starts a scan at `first`, or after the cursor if that is further on.
    fn scan<K: Key, V: Record>(&self, table: Table<K, V>, first: K) -> RowScan<K, V> {
        table.range(first..).after(Some(&self.position.row)).scan()
    }

    /// Returns the next row, or `None` once the page is full.
    fn next<K: Key, V: Record>(
        &self,
        rows: &mut RowScan<K, V>,
    ) -> Result<Option<(K, V)>, StateError> {
        if self.is_full { Ok(None) } else { rows.next(self.view) }
    }

    /// Reads the reference with this id, unless it is missing or has expired.
    fn read(&self, id: Option<ReferenceId>) -> Result<Option<FoundReference>, StateError> {
        let Some(id) = id else { return Ok(None) };
        FoundReference::read(self.view, &self.grace, id)
    }

    /// Hides a reference that the caller may not list, so that the cursor can still pass its row.
    ///
    /// Use this only for tables whose keys contain no names, because the key goes into the cursor.
    fn visible(
        &self,
        reference: Option<FoundReference>,
    ) -> Result<Option<FoundReference>, StateError> {
        let Some(reference) = reference else { return Ok(None) };
        let may_list = reference.rights(self.view, self.requester)?.has(Right::List);
        Ok(may_list.then_some(reference))
    }

    /// Returns the reference id of a file's current version.
    fn current(&self, inode: InodeId) -> Result<Option<ReferenceId>, StateError> {
        let file = inodes::get(self.view, inode)?;
        Ok(file.and_then(|file| Some(ReferenceId::Version(inode, file.version()?.created))))
    }

    /// Returns the id of the blob reference that a trash item keeps alive, if any.
    ///
    /// A removed name has one only if it was the file's last name, and an edit only if it overwrote
    /// data.
    fn of_item(&self, key: TrashKey, item: TrashItem) -> Result<Option<ReferenceId>, StateError> {
        Ok(match item {
            TrashItem::Entry(target) => inodes::get(self.view, target.inode())?
                .filter(|file| file.place == InodePlace::Trash(key))
                .and_then(|file| {
                    Some(ReferenceId::Version(target.inode(), file.version()?.created))
                }),
            TrashItem::Version(id) => Some(ReferenceId::Version(id.inode, id.created)),
            TrashItem::Change(id) => {
                let change = CHANGES.referred(self.view, id)?;
                if change.ranges.is_empty() {
                    None
                } else {
                    Some(ReferenceId::Displaced(id.inode, change.version))
                }
            }
        })
    }

    /// Charges one row to the page budget, and lists its reference if it matches the request.
    ///
    /// Returns true if the cursor may move past the row. It may not if the page is full, or if the
    /// cursor would reveal a name that the caller may not list.
    fn add(&mut self, reference: Option<FoundReference>) -> Result<bool, StateError> {
        let mut entry = None;
        if let Some(reference) = reference
            && reference.role.kind() == self.kind
        {
            let rights = reference.rights(self.view, self.requester)?;
            if !rights.has(Right::List) {
                return Ok(false);
            }

            let name = reference.name(self.view)?;
            if self.is_selected(&reference, &name)? {
                let blob = blobs::whole(&reference);
                // The version's totals do not describe its overwritten (displaced) bytes.
                let is_displaced = matches!(reference.id, ReferenceId::Displaced(..));
                let totals = if is_displaced {
                    None
                } else {
                    reference.record.version().map(|version| version.totals())
                };
                entry = Some(ListedReference {
                    copies: reference.record.copies(),
                    stored_bytes: totals
                        .map(|totals| totals.stored_bytes)
                        .or(blob.map(|blob| blob.size)),
                    blob,
                    may_read: rights.has(Right::Read) && is_open_to(&reference, self.requester),
                    is_abandoned: reference.is_abandoned(self.view)?,
                    reference: BlobReference { name, role: reference.role, id: reference.id },
                });
            }
        }

        let name_bytes = entry.as_ref().map_or(0, |entry| entry.reference.name.as_bytes().len());
        self.is_full = !self.budget.take(name_bytes);
        if self.is_full {
            return Ok(false);
        }

        self.references.extend(entry);
        Ok(true)
    }
}

/// Returns false for another user's open upload, unless `requester` is an administrator.
pub fn is_open_to(reference: &FoundReference, requester: &Requester) -> bool {
    match &reference.record {
        ReferenceRecord::Upload(upload, _) => {
            requester.is_privileged || upload.user == requester.user
        }
        ReferenceRecord::Current(..) | ReferenceRecord::Old(..) | ReferenceRecord::Past(_) => true,
    }
}

/// The buckets and object keys that a listing covers.
struct SelectedObjects {
    /// The bucket to list, or `None` for all buckets.
    only_bucket: Option<InodeId>,
    /// The object keys to list, relative to the bucket.
    names: ReferenceNames,
}

impl SelectedObjects {
    /// Returns the bucket id at which the scan starts.
    fn bucket(&self) -> InodeId {
        self.only_bucket.unwrap_or(InodeId(0))
    }

    /// Returns true if the listing covers this object key in this bucket.
    fn has(&self, bucket: InodeId, key: &NameBytes) -> bool {
        self.only_bucket.is_none_or(|only_bucket| only_bucket == bucket) && self.names.has(key)
    }
}
