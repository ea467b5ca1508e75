//! Lists objects, versions and multipart uploads by key, with any delimiter.
//!
//! A common prefix costs one key: the listing then starts again after all keys that have it.

use crate::id::{CommitNumber, InodeId};
use crate::limit::{NAME_BYTES_MAX, PASSED_KEYS_MAX};
use crate::meta::inode::inodes;
use crate::meta::record::{KeptVersion, MultipartRecord, NameTime};
use crate::meta::state::{KEPT_VERSIONS, MULTIPARTS, NULL_VERSIONS};
use crate::meta::table::{MetadataError, PageBudget, RowScan, StateError, StateReader};
use crate::meta::tree::listing::TreeWalk;
use crate::meta::tree::object::{self, FoundObject};
use crate::model::{BucketInfo, MultipartId, ObjectKey, ObjectVersion};
use crate::name::NameBytes;
use crate::wire::metadata::{
    KeyItem, KeyPage, KeySelection, ListMultiparts, ListVersions, MultipartInfo, ObjectSummary,
};
use std::cmp::Reverse;

/// Sorts after every byte of UTF-8.
const LAST_BYTE: u8 = 0xFF;

type VersionKey = (InodeId, NameBytes, Reverse<CommitNumber>);

/// A name, and what it lists. That is absent if the name is no object.
type Listed<T> = Option<(NameBytes, Option<T>)>;

/// Reads the versions in a bucket by key, and those of one key latest first.
pub struct VersionWalk<'v, 'p> {
    view: &'v dyn StateReader,
    prefix: &'p [u8],
    tree: TreeWalk<'v, 'p>,
    /// Absent if only current versions are read.
    rows: Option<RowScan<VersionKey, KeptVersion>>,
    next_name: Option<(NameBytes, InodeId)>,
    next_row: Option<(VersionKey, KeptVersion)>,
    /// The last key that had a version.
    last: NameBytes,
    bucket: InodeId,
    /// The directory of the last current version, and its [`object::path_time`].
    directory: (Vec<u8>, Option<NameTime>),
}

impl<'v, 'p> VersionWalk<'v, 'p> {
    /// Starts after the key `after`. With `older_than`, also reads rows: first those of that key below this commit number.
    pub fn start(
        view: &'v dyn StateReader,
        bucket: InodeId,
        prefix: &'p [u8],
        (after, older_than): (&[u8], Option<CommitNumber>),
    ) -> Result<VersionWalk<'v, 'p>, StateError> {
        let at = |name: &[u8], number| (bucket, NameBytes::from(name), Reverse(CommitNumber(number)));
        let range = KEPT_VERSIONS.range(at(prefix, u64::MAX)..=at(&[LAST_BYTE], 0));
        let rows = older_than.map(|number| range.after_key(Some(at(after, number.0))).scan());
        let tree = TreeWalk::start(view, bucket, prefix, Some(after).filter(|after| !after.is_empty()))?;
        Ok(VersionWalk {
            view,
            prefix,
            tree,
            rows,
            next_name: None,
            next_row: None,
            last: after.into(),
            bucket,
            directory: Default::default(),
        })
    }

    pub fn next(&mut self) -> Result<Listed<FoundObject>, StateError> {
        if self.next_name.is_none() {
            self.next_name = self.tree.next()?;
        }
        if let (None, Some(rows)) = (&self.next_row, &mut self.rows) {
            self.next_row = rows.next(self.view)?.filter(|((_, name, _), _)| name.starts_with(self.prefix));
            self.rows.take_if(|_| self.next_row.is_none());
        }
        let is_first =
            |(name, _): &mut (NameBytes, InodeId)| self.next_row.as_ref().is_none_or(|(row, _)| *name <= row.1);
        let (name, found) = if let Some((name, id)) = self.next_name.take_if(is_first) {
            let directory = &name[..name.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1)];
            if self.directory.0 != directory {
                self.directory = (directory.to_vec(), object::path_time(self.view, self.bucket, directory)?);
            }
            (name, FoundObject::current(id, inodes::referred(self.view, id)?, self.directory.1))
        } else if let Some(((_, name, Reverse(number)), row)) = self.next_row.take() {
            let is_latest = name != self.last;
            (name, Some(FoundObject::of_row(self.view, (number, row), is_latest)?))
        } else {
            return Ok(None);
        };
        if found.is_some() && self.next_row.as_ref().is_none_or(|(row, _)| row.1 == name) {
            self.last = name.clone();
        }
        Ok(Some((name, found)))
    }
}

/// Returns one page of the current objects.
pub fn objects(
    view: &dyn StateReader,
    bucket: &BucketInfo,
    keys: &KeySelection,
) -> Result<KeyPage<ObjectSummary>, StateError> {
    let start = |after: &[u8]| VersionWalk::start(view, keys.bucket, keys.prefix.as_bytes(), (after, None));
    page(bucket, keys, start, VersionWalk::next, |key, found| found.summary(bucket, key))
}

/// Returns one page of all versions and delete markers.
pub fn versions(
    view: &dyn StateReader,
    bucket: &BucketInfo,
    ListVersions { keys, after: version }: &ListVersions,
) -> Result<KeyPage<ObjectSummary>, MetadataError> {
    let mut older_than = match (version, ObjectKey::new(keys.bucket, &keys.after)) {
        (Some(ObjectVersion::Id(number)), _) => Some(*number),
        // A null version without a row is the current one, or is gone. Then no version is left out.
        (Some(ObjectVersion::Null), Ok(key)) => match NULL_VERSIONS.get(view, (key.bucket, key.text()))? {
            None => Some(
                object::current(view, &key)?.and_then(|it| Some(it.bytes()?.created)).unwrap_or(CommitNumber(u64::MAX)),
            ),
            number => number,
        },
        _ => None,
    };
    let start = |after: &[u8]| {
        let older_than = older_than.take().unwrap_or(CommitNumber(0));
        VersionWalk::start(view, keys.bucket, keys.prefix.as_bytes(), (after, Some(older_than)))
    };
    Ok(page(bucket, keys, start, VersionWalk::next, |key, found| found.summary(bucket, key))?)
}

/// Returns one page of the open multipart uploads.
pub fn multiparts(
    view: &dyn StateReader,
    bucket: &BucketInfo,
    ListMultiparts { keys, after: upload }: &ListMultiparts,
) -> Result<KeyPage<MultipartInfo>, StateError> {
    let (prefix, mut newer_than) = (keys.prefix.as_bytes(), *upload);
    let at = |name: &[u8], id| (keys.bucket, NameBytes::from(name), id);
    let start = |after: &[u8]| {
        let last = at(after, newer_than.take().unwrap_or(MultipartId(u64::MAX)));
        Ok(MULTIPARTS.range(at(prefix, MultipartId(0))..=at(&[LAST_BYTE], MultipartId(0))).after_key(Some(last)).scan())
    };
    let next = |rows: &mut RowScan<(InodeId, NameBytes, MultipartId), MultipartRecord>| {
        let row = rows.next(view)?.filter(|((_, name, _), _)| name.starts_with(prefix));
        Ok(row.map(|((_, name, id), record)| (name, Some((id, record)))))
    };
    page(bucket, keys, start, next, |key, (id, record)| describe_multipart(key, id, record))
}

pub fn describe_multipart(key: String, id: MultipartId, record: MultipartRecord) -> MultipartInfo {
    MultipartInfo { key, id, user: record.user, started: record.started, checksum: record.checksum }
}

/// Fills a page. `start` begins to read after a key, `next` reads on, and `describe` makes an item.
fn page<W, F, T>(
    bucket: &BucketInfo,
    keys: &KeySelection,
    mut start: impl FnMut(&[u8]) -> Result<W, StateError>,
    next: impl Fn(&mut W) -> Result<Listed<F>, StateError>,
    describe: impl Fn(String, F) -> T,
) -> Result<KeyPage<T>, StateError> {
    let mut page =
        KeyPage { owner: bucket.owner.clone(), items: Vec::new(), more: false, passed: None, hidden: None.into() };
    if keys.prefix.len() > NAME_BYTES_MAX {
        return Ok(page);
    }
    let (mut walk, mut room, mut passed) = (start(keys.after.as_bytes())?, PageBudget::new(keys.limit), 0);
    while let Some((name, found)) = next(&mut walk)? {
        let key = String::from_utf8(name.to_vec());
        if key.is_err() || found.is_none() && !name.ends_with(b"/") {
            page.hidden.get_or_insert_with(|| name.clone());
        }
        let Ok(key) = key else { continue };
        let rest = key.get(keys.prefix.len()..).filter(|_| !keys.delimiter.is_empty());
        let end =
            rest.and_then(|rest| rest.find(&keys.delimiter)).map(|at| keys.prefix.len() + at + keys.delimiter.len());
        let item = match (end.map(|end| &key[..end]), found) {
            // A directory that is no object has entries, so it stands for keys.
            (Some(common), found) if found.is_some() || key.ends_with('/') => {
                walk = start(&NameBytes::concat(&[common.as_bytes(), &[LAST_BYTE]]))?;
                if *common <= *keys.after {
                    continue;
                }
                KeyItem::Prefix(common.to_owned())
            }
            (_, Some(found)) => KeyItem::One(describe(key, found)),
            (common, None) => {
                passed += 1;
                // The next page would leave out a common prefix that the key begins with.
                if passed >= PASSED_KEYS_MAX && common.is_none() {
                    return Ok(KeyPage { more: true, passed: Some(key), ..page });
                }
                continue;
            }
        };
        page.more = !room.take(name.len());
        if page.more {
            break;
        }
        page.items.push(item);
    }
    Ok(page)
}
