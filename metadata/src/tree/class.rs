//! Reads and changes the class of disks of directories, and of the blobs below them.
//!
//! A file has no class. Each blob gets the class of the directory that it is committed to, and
//! keeps it until [`apply`] reaches one of its files. The balancer moves the replicas later.
//!
//! A shared blob moves to HDDs only for a caller who manages all its references. Whoever manages the
//! oldest one may move it to SSDs, so that a reader's copy cannot hold the original back.

use super::path::{self, NameLookup};
use crate::blob::uses::BlobUsers;
use crate::cluster::query;
use crate::inode::inodes;
use crate::inode::requester::Requester;
use crate::inode::sharing::Management;
use crate::record::{BlobRecord, Counters, EntryTarget, InodeBody, InodeRecord, VersionLayout};
use crate::state::{BLOBS, SHARES, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::{CLASS_FILES_MAX, CLASS_ROWS_MAX, REPLICATED_GROUPS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    AppliedClass, ApplyClass, CommitTarget, FilePath, FileTarget, SetClass, UploadTarget,
};
use dfs_core::placement::class::{ClassPreference, DiskClass};
use dfs_core::types::id::{BlobNumber, InodeId};

/// Returns the class of the nearest directory that has one, or else `Auto`.
fn inherited(view: &dyn StateReader, directory: InodeId) -> Result<ClassPreference, StateError> {
    Ok(path::find_above(view, directory, |_, state| state.class)?.unwrap_or_default())
}

/// Returns the directory of a file's first name, or `None` if the file has no name.
fn directory_of(view: &dyn StateReader, file: InodeId) -> Result<Option<InodeId>, StateError> {
    Ok(inodes::get(view, file)?.and_then(|record| Some(record.first_link()?.directory)))
}

/// Returns the class for a new upload, whose target must be valid.
pub fn of_upload(
    view: &dyn StateReader,
    counters: &Counters,
    target: &UploadTarget,
) -> Result<ClassPreference, StateError> {
    if !counters.has_class_settings {
        return Ok(ClassPreference::Auto);
    }

    let directory = match target {
        UploadTarget::Inode(id) => directory_of(view, *id)?,
        UploadTarget::Nameless(id) => Some(inodes::directory_or_root(view, *id)?.0),
        UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path) => {
            Some(path::last_directory(view, path)?)
        }
    };
    directory.map_or(Ok(ClassPreference::Auto), |directory| inherited(view, directory))
}

/// Gives a blob that was just committed the class of its target.
///
/// The upload may have begun under another name, or before the class was set.
pub fn assign(
    tx: &mut Transaction<'_>,
    number: BlobNumber,
    target: &CommitTarget,
) -> Result<(), StateError> {
    if !tx.counters.has_class_settings {
        return Ok(());
    }

    let directory = match target {
        CommitTarget::Inode(id) => directory_of(&tx.state, *id)?,
        CommitTarget::Nameless(id, _) => Some(inodes::directory_or_root(&tx.state, *id)?.0),
        CommitTarget::Path(path, _) => Some(path::last_directory(&tx.state, path)?),
        CommitTarget::Object(new) => Some(path::last_directory(&tx.state, &new.key.path())?),
        CommitTarget::Part(new) => Some(path::last_directory(&tx.state, &new.upload.key.path())?),
    };
    let Some(directory) = directory else { return Ok(()) };
    let preference = inherited(&tx.state, directory)?;

    // An empty blob has no record.
    if let Some(record) = BLOBS.get(&tx.state, number)?
        && record.preference != preference
        && !is_oversized(&record, preference)
    {
        tx.put(BLOBS, number, &BlobRecord { preference, ..record });
    }
    Ok(())
}

/// Gives the blobs of a file that has just got its first name the class of its directory.
///
/// [`apply`] did not reach them while they belonged to parts or to a nameless file. Skips blobs
/// that any other file than `draft` shares.
pub fn adopt(
    tx: &mut Transaction<'_>,
    file: InodeId,
    draft: Option<InodeId>,
) -> Result<(), StateError> {
    if !tx.counters.has_class_settings || tx.state.level < FormatLevel::RELEASE_0_5 {
        return Ok(());
    }

    let record = inodes::referred(&tx.state, file)?;
    let Some(link) = record.first_link() else { return Ok(()) };
    let preference = inherited(&tx.state, link.directory)?;
    let mut result = AppliedClass::default();
    let mut groups = 0;

    'blobs: for number in blobs_from(&tx.state, &record, BlobNumber(0), REPLICATED_GROUPS_MAX)? {
        let old = BLOBS.referred(&tx.state, number)?;
        if old.preference == preference {
            continue;
        }

        let mut users = BlobUsers::of(number, &old);
        while let Some(user) = users.next(&tx.state)? {
            if user.inode != file && Some(user.inode) != draft {
                continue 'blobs;
            }
        }

        groups += change_blob(tx, number, old, preference, &mut result);
        if groups >= REPLICATED_GROUPS_MAX {
            break;
        }
    }

    tx.counters.class_changes += u64::from(result.changed_bytes > 0);
    Ok(())
}

/// Returns true if the census would have to recount too many groups to change a blob's class.
fn is_oversized(record: &BlobRecord, preference: ClassPreference) -> bool {
    preference.class_for(record.length()) != record.class()
        && u64::from(record.groups()) > REPLICATED_GROUPS_MAX
}

/// Returns the class that a directory has or inherits.
///
/// # Errors
/// [`Refusal::NotFound`] or [`Refusal::NotDirectory`]. Also fails if the state cannot be read.
pub fn show(view: &dyn StateReader, target: &FileTarget) -> Result<ClassPreference, MetadataError> {
    let (id, _, record) = path::resolve(view, None, target)?;
    record.directory().ok_or(Refusal::NotDirectory)?;
    Ok(inherited(view, id)?)
}

/// Executes [`SetClass`]. Refuses a class that no storage node has.
pub fn set(tx: &mut Transaction<'_>, request: &SetClass) -> Result<ClassPreference, MetadataError> {
    let (id, _, mut record) = path::resolve(&tx.state, Some(tx.counters.time), &request.target)?;
    let InodeBody::Directory(state) = &mut record.body else {
        return Err(Refusal::NotDirectory.into());
    };

    if let Some(class) = request.class.and_then(ClassPreference::fixed_class) {
        let nodes = query::all_nodes(&tx.state)?;
        if !nodes.iter().any(|node| node.mode.stays() && node.class == class) {
            return Err(Refusal::NoSuchDisks(class).into());
        }
    }

    // A directory with its own setting must stay when it becomes empty.
    state.class = request.class;
    state.is_kept |= request.class.is_some();
    tx.counters.has_class_settings |= request.class.is_some();
    record.touch(tx.request.time);
    inodes::put(tx, id, &record)?;

    Ok(inherited(&tx.state, id)?)
}

/// Executes [`ApplyClass`], until the files are done or [`CLASS_ROWS_MAX`] is reached.
pub fn apply(
    tx: &mut Transaction<'_>,
    request: &ApplyClass,
) -> Result<AppliedClass, MetadataError> {
    if request.files.len() > CLASS_FILES_MAX {
        return Err(Refusal::Malformed.into());
    }

    let mut result = AppliedClass { next_blob: request.first_blob, ..AppliedClass::default() };
    let mut rows = 0;
    let is_checked = tx.state.level >= FormatLevel::RELEASE_0_5;
    let requester = is_checked.then(|| Requester::of(tx)).transpose()?;

    'files: for path in &request.files {
        if let NameLookup::Found(link, EntryTarget::File(file)) = path::look(&tx.state, path)? {
            let preference = inherited(&tx.state, link.directory)?;
            let record = inodes::referred(&tx.state, file)?;

            for number in blobs_from(&tx.state, &record, result.next_blob, CLASS_ROWS_MAX)? {
                if rows >= CLASS_ROWS_MAX {
                    result.next_blob = number;
                    break 'files;
                }

                rows += 1;
                let old = BLOBS.referred(&tx.state, number)?;
                if old.preference == preference {
                    continue;
                }

                if let Some(requester) = &requester {
                    let management = Management::read(&tx.state, requester, file, number, &old)?;
                    rows += management.rows;
                    if !may_change(&management, &old, preference) {
                        *result.shared_blobs += 1;
                        continue;
                    }
                }
                rows += change_blob(tx, number, old, preference, &mut result);
            }
        }

        result.files += 1;
        result.next_blob = BlobNumber(0);
    }

    tx.counters.class_changes += u64::from(result.changed_bytes > 0);
    Ok(result)
}

/// Returns the first of a request's files with a shared blob that `requester` may not change.
///
/// [`apply`] does not skip such blobs at format level 4, so the leader refuses the request.
pub fn find_shared<'r>(
    view: &dyn StateReader,
    requester: &Requester,
    request: &'r ApplyClass,
) -> Result<Option<&'r FilePath>, MetadataError> {
    let mut first_blob = request.first_blob;
    let mut blob_count = 0;

    for path in request.files.iter().take(CLASS_FILES_MAX) {
        if let NameLookup::Found(link, EntryTarget::File(file)) = path::look(view, path)? {
            let preference = inherited(view, link.directory)?;
            for number in
                blobs_from(view, &inodes::referred(view, file)?, first_blob, CLASS_ROWS_MAX)?
            {
                let record = BLOBS.referred(view, number)?;
                if record.preference != preference {
                    let management = Management::read(view, requester, file, number, &record)?;
                    if !may_change(&management, &record, preference) {
                        return Ok(Some(path));
                    }
                }

                // The request changes no more blobs than this.
                blob_count += 1;
                if blob_count == CLASS_ROWS_MAX {
                    return Ok(None);
                }
            }
        }
        first_blob = BlobNumber(0);
    }
    Ok(None)
}

/// Returns true if a caller who manages these references may give a blob a new preference.
fn may_change(management: &Management, record: &BlobRecord, preference: ClassPreference) -> bool {
    let class = preference.class_for(record.length());
    // A blob's size is fixed, so a preference that keeps its class makes no difference.
    class == record.class()
        || management.has_all
        || (class == DiskClass::Ssd && management.has_oldest)
}

/// Returns a file's blobs from `first` on: all of them, or one more than `limit`.
fn blobs_from(
    view: &dyn StateReader,
    file: &InodeRecord,
    first: BlobNumber,
    limit: u64,
) -> Result<Vec<BlobNumber>, StateError> {
    let Some(version) = file.version() else { return Ok(Vec::new()) };
    if let VersionLayout::Whole(blob) = version.layout {
        return Ok(vec![blob]);
    }

    let shares = SHARES.range((version.created, first)..=(version.created, BlobNumber(u64::MAX)));
    let keys = shares.keys(view, limit as usize + 1)?;
    Ok(keys.into_iter().map(|(_, blob)| blob).collect())
}

/// Changes a blob's preference. Returns the number of its groups if they belong elsewhere now.
fn change_blob(
    tx: &mut Transaction<'_>,
    number: BlobNumber,
    old: BlobRecord,
    preference: ClassPreference,
    result: &mut AppliedClass,
) -> u64 {
    if is_oversized(&old, preference) {
        result.oversized_blobs += 1;
        return 0;
    }

    let new = BlobRecord { preference, ..old.clone() };
    tx.put(BLOBS, number, &new);
    if new.class() == old.class() {
        return 0;
    }

    result.changed_bytes += new.length().unwrap_or(0);
    new.groups().into()
}
