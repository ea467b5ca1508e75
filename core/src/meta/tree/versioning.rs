//! Keeps the older versions and the delete markers of a bucket with versioning.
//!
//! The current version of a key is the file that has its name. All others are rows, with lower commit numbers. If no file has the
//! name, the first row is a delete marker. A key has at most one null version.

use super::entries;
use crate::format::Behaviour;
use crate::id::{CommitNumber, InodeId};
use crate::meta::inode::{bucket, description, inodes, kept_index, mark, retention, trash, usage};
use crate::meta::record::{
    EntryTarget, InodeBody, InodePlace, InodeRecord, KeptAs, KeptItem, KeptVersion, MarkedDirectories, Retention,
    TrashItem, TrashOrigin, TrashRecord,
};
use crate::meta::state::{INODES, KEPT_VERSIONS, NULL_VERSIONS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{BucketInfo, FilePath, FileType, ObjectKey, ObjectVersion, RemovalReason, Versioning};
use crate::name::FileName;
use std::cmp::Reverse;

/// A restore looks for its version among this many rows of the key.
const UNCOVERED_ROWS_MAX: usize = 256;

/// A row, after the commit that has created its version.
pub type VersionRow = (CommitNumber, KeptVersion);

/// Returns the key of a file with this whole name and type, unless it is no object.
pub fn key_of(bucket: &BucketInfo, name: &FileName, file_type: FileType) -> Option<ObjectKey> {
    let below = name.as_bytes().get(bucket.name.as_str().len() + 1..).filter(|_| file_type == FileType::Regular)?;
    ObjectKey::new(bucket.directory, str::from_utf8(below).ok()?).ok()
}

/// Returns the latest `limit` rows of a key.
pub fn latest(view: &dyn StateReader, key: &ObjectKey, limit: usize) -> Result<Vec<VersionRow>, StateError> {
    let at = |number| (key.bucket, key.text(), Reverse(CommitNumber(number)));
    let rows = KEPT_VERSIONS.range(at(u64::MAX)..=at(0)).rows(view, limit)?;
    Ok(rows.into_iter().map(|((.., Reverse(number)), row)| (number, row)).collect())
}

/// Returns the row of a version, if it has one.
pub fn find(view: &dyn StateReader, key: &ObjectKey, version: ObjectVersion) -> Result<Option<VersionRow>, StateError> {
    let number = match version {
        ObjectVersion::Id(number) => Some(number),
        ObjectVersion::Null => NULL_VERSIONS.get(view, (key.bucket, key.text()))?,
    };
    let Some(number) = number else { return Ok(None) };
    let row = KEPT_VERSIONS.get(view, (key.bucket, key.text(), Reverse(number)))?;
    Ok(row.filter(|row| row.is_null == (version == ObjectVersion::Null)).map(|row| (number, row)))
}

/// Returns true if a file of the bucket becomes an older version when it loses its name. Otherwise it goes to the trash.
pub fn keeps(bucket: &BucketInfo, file: &InodeRecord) -> bool {
    bucket.versioning == Versioning::Enabled || has_id(file)
}

/// Returns false if a file is the null version of its key.
pub fn has_id(file: &InodeRecord) -> bool {
    file.version().and_then(|version| version.object.as_ref()).is_some_and(|object| object.has_id)
}

/// Makes a file an older version. The caller has removed its name. Returns the file afterwards.
pub fn keep(
    tx: &mut Transaction<'_>,
    key: &ObjectKey,
    (id, file): (InodeId, InodeRecord),
    marked: MarkedDirectories,
) -> Result<InodeRecord, StateError> {
    let number = file.version().ok_or_else(|| INODES.damaged(id))?.created;
    insert(tx, key, number, !has_id(&file), KeptItem::File(id));
    kept_index::add(tx, id, &KeptAs::version(key.bucket, key.text(), number, !has_id(&file)));
    let mut file = InodeRecord { place: InodePlace::Kept(marked), ..file };
    file.touch(tx.request.time);
    inodes::put(tx, id, &file).map(|()| file)
}

/// Makes room for the next version of a key, which has no current one. Returns false if that becomes the null version.
pub fn begin(tx: &mut Transaction<'_>, bucket: &BucketInfo, key: &ObjectKey) -> Result<bool, MetadataError> {
    let has_id = bucket.versioning == Versioning::Enabled;
    if !has_id && let Some(null) = find(&tx.state, key, ObjectVersion::Null)? {
        remove(tx, bucket, key, null, false)?;
    }
    Ok(has_id)
}

/// Adds a delete marker to a key that has no current version.
pub fn add_marker(
    tx: &mut Transaction<'_>,
    bucket: &BucketInfo,
    key: &ObjectKey,
    marked: MarkedDirectories,
) -> Result<(), MetadataError> {
    let (has_id, number) = (begin(tx, bucket, key)?, tx.draw_commit());
    usage::charge_row(tx, &marked, 1);
    let marker = KeptItem::Marker { created: tx.request.time, user: tx.request.user.clone(), marked };
    insert(tx, key, number, !has_id, marker);
    Ok(())
}

/// Removes a row. Its file goes to the trash, unless it is locked: that is refused before any change.
pub fn remove(
    tx: &mut Transaction<'_>,
    bucket: &BucketInfo,
    key: &ObjectKey,
    row: VersionRow,
    bypasses: bool,
) -> Result<(), MetadataError> {
    match &row.1.item {
        KeptItem::Marker { marked, .. } => usage::charge_row(tx, marked, -1),
        KeptItem::File(id) => {
            retention::check_unlocked(tx, &inodes::referred(&tx.state, *id)?, bypasses)?;
            let name = bucket.name.directory().join(key.name.as_bytes()).map_err(|_| INODES.damaged(*id))?;
            discard(
                tx,
                *id,
                Some(TrashOrigin { name, reason: RemovalReason::Deleted, operation: tx.request.operation }),
            )?;
        }
    }
    delete(tx, key, &row);
    Ok(())
}

/// Makes the latest row the current version if it is a file. The name of the key must be free.
pub fn restore_latest(tx: &mut Transaction<'_>, key: &ObjectKey) -> Result<(), MetadataError> {
    if let Some(row @ (_, KeptVersion { item: KeptItem::File(id), .. })) = latest(&tx.state, key, 1)?.pop() {
        delete(tx, key, &row);
        let first = entries::add(tx, &key.path(), EntryTarget::File(id), None)?;
        if tx.has(Behaviour::RestoresVersions) {
            trash::removal_of(tx, &first, EntryTarget::File(id))?.map(|item| trash::take(tx, item)).transpose()?;
        }
        let mut file =
            InodeRecord { place: InodePlace::Linked { first, count: 1 }, ..inodes::referred(&tx.state, id)? };
        file.touch(tx.request.time);
        inodes::put(tx, id, &file)?;
    }
    Ok(())
}

/// Makes an older version the current one by removing the delete markers above it. Returns false unless `path` is its free name,
/// and only markers are newer.
pub fn uncover(
    tx: &mut Transaction<'_>,
    (id, file): (InodeId, &InodeRecord),
    path: &FilePath,
) -> Result<bool, MetadataError> {
    let InodePlace::Kept(marked) = &file.place else { return Ok(false) };
    let bucket = bucket::versioned_among(&tx.state, marked)?.filter(|_| tx.has(Behaviour::RestoresVersions));
    let start = description::whole_name_of(&tx.state, path.start, &inodes::referred(&tx.state, path.start)?)?;
    let name = FileName::new(&start[..]).map_or(Ok(path.name.clone()), |start| start.join(path.name.as_bytes()));
    let is_inside =
        |(bucket, name): &(BucketInfo, FileName)| name.as_bytes().starts_with(&bucket.name.directory().prefix());
    let Some((bucket, name)) = bucket.zip(name.ok()).filter(is_inside) else { return Ok(false) };
    let Some(key) = key_of(&bucket, &name, file.attributes.file_type) else { return Ok(false) };
    let mut rows = latest(&tx.state, &key, UNCOVERED_ROWS_MAX)?;
    let newest = rows.iter().position(|(_, row)| matches!(row.item, KeptItem::File(_)));
    let Some(markers) = newest.filter(|at| rows[*at].1.item == KeptItem::File(id)) else { return Ok(false) };
    rows.drain(..markers).try_for_each(|marker| remove(tx, &bucket, &key, marker, false))?;
    restore_latest(tx, &key).map(|()| true)
}

/// Moves an older version or a part to the trash. Without an `origin`, nobody can restore it.
pub fn discard(tx: &mut Transaction<'_>, id: InodeId, origin: Option<TrashOrigin>) -> Result<(), StateError> {
    let mut file = inodes::referred(&tx.state, id)?;
    let item = TrashRecord::new(TrashItem::Entry(EntryTarget::File(id)), mark::of_inode(&tx.state, id, &file)?);
    let retention = if origin.is_some() { Retention::Grace } else { Retention::Purged };
    file.place = InodePlace::Trash(trash::add(tx, retention, &TrashRecord { origin, ..item }));
    forget_version(&mut file);
    inodes::put(tx, id, &file)
}

/// Makes a file an ordinary one, because it can come back from the trash under any name.
pub fn forget_version(file: &mut InodeRecord) {
    if let InodeBody::File(version, _) = &mut file.body
        && let Some(object) = &mut version.object
    {
        (object.has_id, object.lock, object.retained) = Default::default();
    }
}

fn insert(tx: &mut Transaction<'_>, key: &ObjectKey, number: CommitNumber, is_null: bool, item: KeptItem) {
    if is_null {
        tx.put(NULL_VERSIONS, (key.bucket, key.text()), &number);
    }
    tx.put(
        KEPT_VERSIONS,
        (key.bucket, key.text(), Reverse(number)),
        &KeptVersion { is_null, since: tx.counters.time, item },
    );
}

fn delete(tx: &mut Transaction<'_>, key: &ObjectKey, (number, row): &VersionRow) {
    if row.is_null {
        tx.delete(NULL_VERSIONS, (key.bucket, key.text()));
    }
    tx.delete(KEPT_VERSIONS, (key.bucket, key.text(), Reverse(*number)));
}
