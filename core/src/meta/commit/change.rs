//! Executes a commit: checks it, takes its upload, and gives the bytes to a new file or to an existing one.

use super::checked::{CheckedCommit, CheckedUpload};
use super::new_content::{NewContent, NewVersion};
use super::{small_file, upload};
use crate::id::{InodeId, Revision};
use crate::limit::EDITED_FILE_BYTES_MAX;
use crate::meta::blob::completion;
use crate::meta::inode::requester::Requester;
use crate::meta::inode::version::FoundVersion;
use crate::meta::inode::{description, inodes, mark, quota, reservation, trash, version};
use crate::meta::record::{
    Amount, EntryTarget, ExtentTotals, InodeBody, InodePlace, InodeRecord, Link, Retention, TrashItem, TrashRecord,
};
use crate::meta::session::claim;
use crate::meta::state::{BLOBS, INODES, QuotaAllowance, Transaction};
use crate::meta::table::{MetadataError, StateError};
use crate::meta::tree::{entries, path, removal, replication};
use crate::model::{
    AttributeChange, Commit, CommitMode, CommitTarget, Committed, EditedRange, Expect, FilePath, FileTarget, FileType,
    NewInode, RemovalReason, Right,
};
use crate::name::FileName;
use crate::quorum::Redundancy;
use crate::refusal::Refusal;

/// Executes a commit. If it is refused, its upload can be used for another one.
pub fn execute(tx: &mut Transaction<'_>, commit: &CheckedCommit) -> Result<Committed, MetadataError> {
    check_fields(commit)?;
    let blob = match &commit.upload {
        None => None,
        Some(CheckedUpload::Small(small)) => Some((small.blob.number, small_file::store(tx, small)?)),
        Some(CheckedUpload::Open(finished)) => {
            let record = completion::complete(tx, finished)?;
            upload::close(tx, finished.nonce)?;
            if finished.size == 0 {
                tx.delete(BLOBS, finished.blob);
            }
            Some((finished.blob, record))
        }
    };
    let content = NewContent::new(tx, commit, blob)?;
    let committed = match &commit.target {
        CommitTarget::Inode(id) => {
            let (id, name, record) = path::resolve(&tx.state, Some(tx.counters.time), &FileTarget::Inode(*id))?;
            check_expected(commit.expect, Some((id, &record)))?;
            edit(tx, content, (id, name, record))
        }
        CommitTarget::Nameless(directory, new) => {
            let (directory, _) = inodes::directory_or_root(&tx.state, *directory)?;
            create(tx, content, new, directory, None)
        }
        CommitTarget::Path(path, new) => {
            let (directory, present) = path::occupant(&tx.state, path)?;
            let present = present.map(|id| inodes::referred(&tx.state, id).map(|record| (id, record))).transpose()?;
            check_expected(commit.expect, present.as_ref().map(|(id, record)| (*id, record)))?;
            match present {
                Some((id, record)) if commit.mode == CommitMode::Append => {
                    edit(tx, content, (id, path.name.clone(), record))
                }
                _ => create(tx, content, new, directory, Some(NewName { path, replaced: present.map(|(id, _)| id) })),
            }
        }
    }?;
    if commit.upload.is_some() {
        quota::check_displaced(tx, committed.file.inode)?;
    }
    Ok(committed)
}

/// Fails unless the mode, the target, the base and the expectation fit together.
fn check_fields(commit: &CheckedCommit) -> Result<(), Refusal> {
    let Commit { ref target, base, expect, mode, size, attributes, ref ranges, .. } = *commit;
    if size > EDITED_FILE_BYTES_MAX {
        return Err(Refusal::TooLarge);
    }
    let fits_mode = match (mode, target) {
        (CommitMode::Replace, _) => base.is_some() || !commit.copies_ranges(),
        (CommitMode::InPlace, CommitTarget::Inode(_)) => base.is_some() == commit.copies_ranges(),
        (CommitMode::Append, CommitTarget::Path(..) | CommitTarget::Inode(_)) => {
            base.is_none() && *ranges == EditedRange::all(size)
        }
        (CommitMode::Merge, CommitTarget::Inode(id)) => {
            base.is_some_and(|base| base.inode == *id)
                && ranges.iter().all(EditedRange::is_uploaded)
                && expect == Expect::Any
                && attributes == AttributeChange::default()
        }
        _ => false,
    };
    let can_be =
        |new: &NewInode| size == 0 || matches!(new.attributes.file_type, FileType::Regular | FileType::Symlink);
    let fits_target = match target {
        CommitTarget::Path(_, new) => can_be(new),
        CommitTarget::Inode(_) => expect != Expect::Absent,
        CommitTarget::Nameless(_, new) => can_be(new) && !matches!(expect, Expect::Revision(_)),
    };
    if fits_mode && fits_target { Ok(()) } else { Err(Refusal::InconsistentCommit) }
}

fn check_expected(expect: Expect, present: Option<(InodeId, &InodeRecord)>) -> Result<(), Refusal> {
    let revision = present.and_then(|(inode, record)| Some(Revision { inode, commit: record.version()?.commit }));
    match expect {
        Expect::Absent if present.is_some() => Err(Refusal::NameExists),
        Expect::Revision(expected) if revision != Some(expected) => Err(Refusal::Replaced),
        _ => Ok(()),
    }
}

/// Gives other bytes to an existing file.
fn edit(
    tx: &mut Transaction<'_>,
    content: NewContent<'_>,
    (id, name, old): (InodeId, FileName, InodeRecord),
) -> Result<Committed, MetadataError> {
    let (InodeBody::File(current, redundancy), FileType::Regular) = (&old.body, old.attributes.file_type) else {
        return Err(Refusal::NotRegularFile.into());
    };
    claim::check_not_lost(tx, id)?;
    let (commit, owner) = (content.commit, (id, *redundancy));
    let NewVersion { version, crowded } = match commit.mode {
        CommitMode::Replace => content.replace(tx, owner, content.base(tx)?.as_ref())?,
        CommitMode::InPlace | CommitMode::Append => content.add(tx, owner, current)?,
        CommitMode::Merge => content.merge(tx, owner, current)?,
    };
    let is_overwritten = commit.mode == CommitMode::Replace && commit.base.is_none_or(|base| base.inode != id);
    let body = version::set(tx, id, Some(&old), (version, *redundancy), is_overwritten)?;
    let previous = Some(Revision { inode: id, commit: current.commit });
    let before = current.totals();
    let mut record = InodeRecord { attributes: commit.attributes.apply(old.attributes), body, ..old };
    if commit.mode != CommitMode::Merge {
        record.touch(tx.request.time);
    }
    inodes::put(tx, id, &record)?;
    if commit.mode == CommitMode::Merge && record.version().is_some_and(|after| only_tidies(before, after.totals())) {
        tx.usage.allowance = QuotaAllowance::Double;
    } else if record.stored_bytes() > before.stored_bytes {
        check_nameless(tx, id, &record)?;
    }
    Ok(Committed { file: description::file(id, name, record)?, previous, crowded })
}

/// Returns true if a merge may exceed quotas. A client chooses its bytes, so it must not add data, nor store more than twice
/// the data. That alone is no bound: a file can use one blob many times, and so have any amount of data.
fn only_tidies(before: ExtentTotals, after: ExtentTotals) -> bool {
    after.data_bytes <= before.data_bytes && after.stored_bytes <= after.data_bytes.saturating_mul(2)
}

/// Fails if a file is in the trash, and would not fit into its quotas. The trash does not count against them, so a file could
/// otherwise grow there without a limit.
fn check_nameless(tx: &mut Transaction<'_>, id: InodeId, file: &InodeRecord) -> Result<(), MetadataError> {
    if !matches!(file.place, InodePlace::Trash(_)) {
        return Ok(());
    }
    // This gives back the reservation of the upload.
    quota::settle(tx)?;
    let marked = mark::of_inode(&tx.state, id, file)?;
    quota::check_room(&tx.state, &marked, Amount::file(file.stored_bytes()), Amount::default())
}

/// The name that a new file gets.
#[derive(Clone, Copy)]
struct NewName<'c> {
    path: &'c FilePath,
    /// The file that has the name.
    replaced: Option<InodeId>,
}

/// Creates a file. `directory` is the last one on its path that exists, or the one that a file without a name belongs to.
fn create(
    tx: &mut Transaction<'_>,
    content: NewContent<'_>,
    new: &NewInode,
    directory: InodeId,
    name: Option<NewName<'_>>,
) -> Result<Committed, MetadataError> {
    let (commit, base) = (content.commit, content.base(tx)?);
    let redundancy = Redundancy::Copies(copies(tx, &content, base.as_ref(), new, directory, name.as_ref())?);
    let id = reservation::use_id(tx, new.id)?;
    let NewVersion { version, crowded } = content.replace(tx, (id, redundancy), base.as_ref())?;
    let (mut attributes, target) = (commit.attributes.apply(new.attributes), EntryTarget::File(id));
    let place = match name {
        None => {
            let marked = mark::of_inode(&tx.state, directory, &inodes::referred(&tx.state, directory)?)?;
            InodePlace::Trash(trash::add(tx, Retention::Brief, &TrashRecord::new(TrashItem::Entry(target), marked)))
        }
        Some(NewName { path, replaced }) => {
            if let Some(replaced) = replaced {
                let link = Link { directory, component: path.name.base().into() };
                let old =
                    removal::unlink(tx, &link, EntryTarget::File(replaced), RemovalReason::Replaced, path.parents)?
                        .attributes;
                if old.file_type == attributes.file_type {
                    // As after a write, other bytes do not run with the rights of the old owner.
                    let lends_rights = attributes.mode.is_none() || attributes.owner.is_none() && old.owner.is_some();
                    attributes.mode = attributes
                        .mode
                        .or(old.mode)
                        .map(|mode| if lends_rights { mode.without_set_id() } else { mode });
                    attributes.owner = attributes.owner.or(old.owner);
                }
            }
            InodePlace::Linked { first: entries::add(tx, path, target, None)?, count: 1 }
        }
    };
    let source = commit.base.map(|base| tx.get(INODES, base.inode)).transpose()?.flatten();
    let extended = source.map(|source| source.extended).unwrap_or_default();
    let body = version::set(tx, id, None, (version, redundancy), false)?;
    let record = InodeRecord { attributes, changed: tx.request.time, extended, place, body };
    inodes::put(tx, id, &record)?;
    check_nameless(tx, id, &record)?;
    let name = name.map_or_else(|| FileName::of_nameless(id), |name| name.path.name.clone());
    Ok(Committed { file: description::file(id, name, record)?, previous: None, crowded })
}

/// Returns the number of copies of a new file. See [`NewInode::replication`].
fn copies(
    tx: &Transaction<'_>,
    content: &NewContent<'_>,
    base: Option<&FoundVersion>,
    new: &NewInode,
    directory: InodeId,
    name: Option<&NewName<'_>>,
) -> Result<u8, MetadataError> {
    let inherited = || replication::inherited(&tx.state, directory);
    let (uploaded, copied) = (content.uploaded_copies(), base.map(|base| base.redundancy.copies()));
    if !tx.request.is_privileged && new.replication.is_none() {
        // The upload may have been opened elsewhere. Only a manager can give a file another number than that of its directory.
        let inherited = inherited()?;
        let is_manager = || -> Result<bool, StateError> {
            let parent = inodes::referred(&tx.state, directory)?;
            Ok(Requester::of(tx)?.at_first_name(&tx.state, directory, &parent)?.has(Right::Manage))
        };
        if uploaded.into_iter().chain(copied).all(|copies| copies == inherited) || !is_manager()? {
            return Ok(inherited);
        }
    }
    // The number of an open upload was checked when it was opened. That of a small one comes from the client.
    let is_checked =
        matches!(content.commit.upload, Some(CheckedUpload::Open(_))) || content.commit.mode == CommitMode::Append;
    match (new.replication.or(uploaded.filter(|_| base.is_none())), name, uploaded.max(copied)) {
        (Some(asked), ..) if Some(asked) == uploaded && (is_checked || name.is_none()) => Ok(asked),
        (Some(asked), ..) => replication::allowed(&tx.state, Some(asked), inherited()?),
        (None, None, Some(known)) => Ok(known),
        (None, _, known) => Ok(inherited()?.max(known.unwrap_or(0))),
    }
}
