//! Lists objects, versions and multipart uploads by key, with any delimiter.
//!
//! A common prefix costs only one read: the listing then seeks past all keys with that prefix.

use super::version_scope::VersionScope;
use crate::inode::past_view::ABSENT;
use crate::inode::{inodes, mark};
use crate::record::{KeptVersion, MultipartRecord, NameTime};
use crate::state::{KEPT_VERSIONS, MULTIPARTS, NULL_VERSIONS, ROOTS};
use crate::table::{MetadataError, PageBudget, RowScan, StateError, StateReader};
use crate::tree::kept_root;
use crate::tree::listing::TreeWalk;
use crate::tree::object::{self, FoundObject};
use dfs_core::limit::{NAME_BYTES_MAX, PASSED_KEYS_MAX};
use dfs_core::model::{
    BucketInfo, BucketRefusal, KEPT_ROOTS_DIRECTORY, MultipartId, ObjectKey, ObjectVersion,
    WORK_DIRECTORY_PREFIX,
};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{
    KeyItem, KeyPage, KeySelection, ListMultiparts, ListVersions, MultipartInfo, ObjectSummary,
};
use std::cell::Cell;
use std::cmp::Reverse;

/// A byte that sorts after every byte of valid UTF-8.
const LAST_BYTE: u8 = 0xFF;

/// The key of a [`KEPT_VERSIONS`] row: bucket, object key and version number.
type VersionKey = (InodeId, NameBytes, Reverse<CommitNumber>);

/// The next name of a walk and its item, or `None` at the end. A name that is not an object has no
/// item.
type Listed<T> = Option<(NameBytes, Option<T>)>;

/// A name that a listing visits.
enum VisitedName<T> {
    /// An existing name, with its item if it is an object.
    Present(NameBytes, Option<T>),
    /// A name that the listed snapshot lacks. It only counts towards the work for one page.
    Absent(NameBytes),
}

/// Iterates over a bucket's versions, ordered by key and then newest first.
///
/// It merges the current objects in the directory tree with the rows of older versions and delete
/// markers.
pub struct VersionWalk<'v, 'p> {
    view: &'v dyn StateReader,
    prefix: &'p [u8],
    tree: TreeWalk<'v, 'p>,
    /// The older versions and delete markers. `None` if they are exhausted or were not requested.
    rows: Option<RowScan<VersionKey, KeptVersion>>,
    /// The next name from `tree`, read ahead for the merge.
    next_name: Option<(NameBytes, InodeId)>,
    /// The next row from `rows`, read ahead for the merge.
    next_row: Option<(VersionKey, KeptVersion)>,
    /// The last key for which a version was returned. Further rows with this key are not its latest
    /// version.
    last_key: NameBytes,
    bucket: InodeId,
    /// The parent directory of the last name that came from `tree`.
    cached_directory: Vec<u8>,
    /// The [`object::path_time`] of `cached_directory`.
    cached_path_time: Option<NameTime>,
}

impl<'v, 'p> VersionWalk<'v, 'p> {
    /// Starts a walk after the key `after`.
    ///
    /// Without `older_than`, the walk returns only current objects. With it, the walk also returns
    /// older versions and delete markers, starting with the versions of `after` below that commit
    /// number.
    pub fn start(
        view: &'v dyn StateReader,
        bucket: InodeId,
        prefix: &'p [u8],
        after: &[u8],
        older_than: Option<CommitNumber>,
    ) -> Result<VersionWalk<'v, 'p>, StateError> {
        // Rows sort by name and then newest first, so `u64::MAX` is the start of a name's rows.
        let row_key =
            |name: &[u8], number| (bucket, NameBytes::from(name), Reverse(CommitNumber(number)));
        let range = KEPT_VERSIONS.range(row_key(prefix, u64::MAX)..=row_key(&[LAST_BYTE], 0));
        let rows = older_than.map(|number| range.after_key(Some(row_key(after, number.0))).scan());
        let tree = TreeWalk::start(
            view,
            bucket,
            prefix,
            if after.is_empty() { None } else { Some(after) },
        )?;

        Ok(VersionWalk {
            view,
            prefix,
            tree,
            rows,
            next_name: None,
            next_row: None,
            last_key: after.into(),
            bucket,
            cached_directory: Vec::new(),
            cached_path_time: None,
        })
    }

    /// Returns the next name and its version. A name that is not an S3 object has no version.
    pub fn next(&mut self) -> Result<Listed<FoundObject>, StateError> {
        // Read ahead in both sources: the directory tree, and the rows of older versions.
        if self.next_name.is_none() {
            self.next_name = self.tree.next()?;
        }
        if let (None, Some(rows)) = (&self.next_row, &mut self.rows) {
            self.next_row =
                rows.next(self.view)?.filter(|((_, name, _), _)| name.starts_with(self.prefix));
            if self.next_row.is_none() {
                self.rows = None;
            }
        }

        // Take the lower key. For equal keys, the current object comes before its older versions.
        let is_first = |(name, _): &mut (NameBytes, InodeId)| {
            self.next_row.as_ref().is_none_or(|((_, row_name, _), _)| *name <= *row_name)
        };
        let Some((name, id)) = self.next_name.take_if(is_first) else {
            return self.next_version_row();
        };
        let path_time = self.parent_path_time(&name)?;
        let record = inodes::referred(self.view, id)?;
        let version = FoundObject::current(self.view, id, record, path_time)?;

        // Remember the key, so that its further versions are not reported as the latest.
        if version.is_some()
            && self.next_row.as_ref().is_none_or(|((_, row_name, _), _)| *row_name == name)
        {
            self.last_key = name.clone();
        }
        Ok(Some((name, version)))
    }

    /// Returns the next name for a client's listing, which omits a mirror's own directories.
    fn next_for_page(&mut self) -> Result<Option<VisitedName<FoundObject>>, StateError> {
        while self.next_name.is_none()
            && let Some((name, id)) = self.tree.next()?
        {
            if id == ABSENT {
                return Ok(Some(VisitedName::Absent(name)));
            }

            if is_mirror_directory(self.view, &name, id)? {
                self.tree.skip_directory();
            } else {
                self.next_name = Some((name, id));
            }
        }

        // Skip a name that is no object, such as an unfinished file, if its key has older versions.
        // If a page ended at that name, the next one would start after those versions.
        let mut listed = self.next()?;
        if let (Some((name, None)), Some(((_, row_name, _), _))) = (&listed, &self.next_row)
            && name == row_name
        {
            listed = self.next_version_row()?;
        }
        Ok(listed.map(|(name, version)| VisitedName::Present(name, version)))
    }

    /// Returns the older version or delete marker that was read ahead, if any.
    fn next_version_row(&mut self) -> Result<Listed<FoundObject>, StateError> {
        let Some(((_, name, Reverse(number)), row)) = self.next_row.take() else { return Ok(None) };
        let is_latest = name != self.last_key;
        self.last_key = name.clone();
        Ok(Some((name, Some(FoundObject::of_row(self.view, (number, row), is_latest)?))))
    }

    /// Returns when a directory above `name` was last moved. Caches the result for siblings.
    fn parent_path_time(&mut self, name: &[u8]) -> Result<Option<NameTime>, StateError> {
        let directory_end =
            name.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        let directory = &name[..directory_end];

        if self.cached_directory != directory {
            self.cached_path_time = object::path_time(self.view, self.bucket, directory)?;
            self.cached_directory = directory.to_vec();
        }
        Ok(self.cached_path_time)
    }
}

/// Returns true if `path` is a directory that a mirror target has for its own purposes.
fn is_mirror_directory(
    view: &dyn StateReader,
    path: &[u8],
    id: InodeId,
) -> Result<bool, StateError> {
    let Some(path) = path.strip_suffix(b"/") else { return Ok(false) };
    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let has_kept_roots =
        name == KEPT_ROOTS_DIRECTORY.as_bytes() && kept_root::is_made_by_round(view, id)?;
    if !has_kept_roots && !name.starts_with(WORK_DIRECTORY_PREFIX.as_bytes()) {
        return Ok(false);
    }

    for directory in mark::above(view, id)?.0 {
        if let Some(root) = ROOTS.get(view, directory)?
            && let Some(target) = root.target()
        {
            return Ok(has_kept_roots || target.is_work_directory(name));
        }
    }
    Ok(false)
}

/// Returns one page of the current objects.
pub fn objects(
    view: &dyn StateReader,
    bucket: &BucketInfo,
    keys: &KeySelection,
) -> Result<KeyPage<ObjectSummary>, StateError> {
    let start =
        |after: &[u8]| VersionWalk::start(view, keys.bucket, keys.prefix.as_bytes(), after, None);
    page(bucket, keys, start, VersionWalk::next_for_page, |key, version| {
        version.summary(bucket, key)
    })
}

/// Returns one page of the versions and delete markers in `scope`.
pub fn versions(
    view: &dyn StateReader,
    bucket: &BucketInfo,
    scope: &VersionScope,
    ListVersions { keys, after: after_version }: &ListVersions,
) -> Result<KeyPage<ObjectSummary>, MetadataError> {
    // Translate the version at which the previous page ended into a commit number.
    let mut older_than = match (after_version, ObjectKey::new(keys.bucket, &keys.after)) {
        (Some(ObjectVersion::Id(number)), _) => Some(*number),
        (Some(ObjectVersion::Null), Ok(key)) => {
            match NULL_VERSIONS.get(view, (key.bucket, key.text()))? {
                // A null version without a row is either current or deleted, so skip none of the
                // key's older versions.
                None => {
                    let current_number = object::current(view, &key)?
                        .and_then(|current| Some(current.bytes()?.created));
                    Some(current_number.unwrap_or(CommitNumber(u64::MAX)))
                }
                number => number,
            }
        }
        _ => None,
    };

    // Only the first call resumes within a key's versions. Later calls skip past a common prefix.
    let start = |after: &[u8]| {
        let older_than = older_than.take().unwrap_or(CommitNumber(0));
        VersionWalk::start(view, keys.bucket, keys.prefix.as_bytes(), after, Some(older_than))
    };
    let is_last_hidden = Cell::new(false);
    let next = |walk: &mut VersionWalk<'_, '_>| {
        is_last_hidden.set(false);
        Ok(walk.next_for_page()?.map(|visited_name| match visited_name {
            VisitedName::Present(name, Some(version)) if !scope.covers(&version) => {
                is_last_hidden.set(true);
                VisitedName::Absent(name)
            }
            other => other,
        }))
    };
    let page = page(bucket, keys, start, next, |key, version| version.summary(bucket, key))?;

    // The page has used up its work among hidden versions, so its cursor is the key of one.
    if page.passed.is_some() && is_last_hidden.get() && scope.sees_cursors {
        return Err(BucketRefusal::Denied.into());
    }
    Ok(page)
}

/// Returns one page of the open multipart uploads.
pub fn multiparts(
    view: &dyn StateReader,
    bucket: &BucketInfo,
    ListMultiparts { keys, after: upload }: &ListMultiparts,
) -> Result<KeyPage<MultipartInfo>, StateError> {
    let prefix = keys.prefix.as_bytes();
    let mut newer_than = *upload;
    let row_key = |name: &[u8], id| (keys.bucket, NameBytes::from(name), id);

    // `start` opens a scan after a key. Only its first call resumes within that key's uploads.
    let start = |after: &[u8]| {
        let resume_key = row_key(after, newer_than.take().unwrap_or(MultipartId(u64::MAX)));
        Ok(MULTIPARTS
            .range(row_key(prefix, MultipartId(0))..=row_key(&[LAST_BYTE], MultipartId(0)))
            .after_key(Some(resume_key))
            .scan())
    };
    // `next` reads one upload, and ends the scan at the first key outside the prefix.
    let next = |rows: &mut RowScan<(InodeId, NameBytes, MultipartId), MultipartRecord>| {
        let row = rows.next(view)?.filter(|((_, name, _), _)| name.starts_with(prefix));
        Ok(row.map(|((_, name, id), record)| VisitedName::Present(name, Some((id, record)))))
    };

    page(bucket, keys, start, next, |key, (id, record)| describe_multipart(key, id, record))
}

/// Converts a multipart upload's record into its description for clients.
pub fn describe_multipart(key: String, id: MultipartId, record: MultipartRecord) -> MultipartInfo {
    MultipartInfo { key, id, user: record.user, started: record.started, checksum: record.checksum }
}

/// Fills one page of a listing, and folds keys into common prefixes.
///
/// `start` opens a walk after a key, `next` advances the walk, and `describe` converts an entry
/// into a page item.
fn page<W, F, T>(
    bucket: &BucketInfo,
    keys: &KeySelection,
    mut start: impl FnMut(&[u8]) -> Result<W, StateError>,
    next: impl Fn(&mut W) -> Result<Option<VisitedName<F>>, StateError>,
    describe: impl Fn(String, F) -> T,
) -> Result<KeyPage<T>, StateError> {
    let mut page = KeyPage {
        owner: bucket.owner.clone(),
        items: Vec::new(),
        more: false,
        passed: None,
        hidden: None,
    };
    if keys.prefix.len() > NAME_BYTES_MAX {
        return Ok(page);
    }

    let mut walk = start(keys.after.as_bytes())?;
    let mut budget = PageBudget::new(keys.limit);
    let mut skipped_keys = 0;
    while let Some(visited_name) = next(&mut walk)? {
        let (name, entry) = match visited_name {
            VisitedName::Present(name, entry) => (name, entry),
            VisitedName::Absent(name) => {
                skipped_keys += 1;
                if skipped_keys >= PASSED_KEYS_MAX
                    && let Ok(key) = String::from_utf8(name.to_vec())
                    && common_prefix(&key, keys)
                        .is_none_or(|common| common == key && key.ends_with('/'))
                {
                    return Ok(KeyPage { more: true, passed: Some(key), ..page });
                }
                continue;
            }
        };

        // Report the first name that S3 cannot list.
        let key = String::from_utf8(name.to_vec());
        if key.is_err() || (entry.is_none() && !name.ends_with(b"/")) {
            page.hidden.get_or_insert_with(|| name.clone());
        }
        let Ok(key) = key else { continue };

        let item = match (common_prefix(&key, keys), entry) {
            // A directory that is not an object is never empty, so it also yields a common prefix.
            (Some(common), entry) if entry.is_some() || key.ends_with('/') => {
                // Seek past all keys with this prefix. Omit the prefix if an earlier page listed
                // it.
                walk = start(&NameBytes::concat(&[common.as_bytes(), &[LAST_BYTE]]))?;
                if *common <= *keys.after {
                    continue;
                }
                KeyItem::Prefix(common.to_owned())
            }
            (_, Some(entry)) => KeyItem::One(describe(key, entry)),
            (common, None) => {
                skipped_keys += 1;
                // End the page after too many skipped keys, but not within a common prefix: the
                // next page would omit that prefix.
                if skipped_keys >= PASSED_KEYS_MAX && common.is_none() {
                    return Ok(KeyPage { more: true, passed: Some(key), ..page });
                }
                continue;
            }
        };

        page.more = !budget.take(name.len());
        if page.more {
            break;
        }
        page.items.push(item);
    }
    Ok(page)
}

/// Returns `key` up to and including the first delimiter after the prefix, if there is one.
fn common_prefix<'k>(key: &'k str, keys: &KeySelection) -> Option<&'k str> {
    if keys.delimiter.is_empty() {
        return None;
    }

    let delimiter_offset = key.get(keys.prefix.len()..)?.find(&keys.delimiter)?;
    Some(&key[..keys.prefix.len() + delimiter_offset + keys.delimiter.len()])
}
