//! Executes a commit: checks it, takes its upload, and gives the bytes to a new file or to an existing one.

use super::checked::{CheckedCommit, CheckedUpload};
use super::new_content::{NewContent, NewVersion};
use super::new_file::{self, NewFile, NewPlace};
use super::{multipart, small_file, upload};
use crate::id::{InodeId, Revision};
use crate::limit::EDITED_FILE_BYTES_MAX;
use crate::meta::blob::completion;
use crate::meta::inode::{bucket, description, facts, inodes, quota, version};
use crate::meta::record::{ExtentTotals, InodeBody, InodeRecord};
use crate::meta::session::claim;
use crate::meta::state::{BLOBS, QuotaAllowance, Transaction};
use crate::meta::table::MetadataError;
use crate::meta::tree::path;
use crate::model::{
    AttributeChange, Commit, CommitMode, CommitTarget, Committed, EditedRange, Expect, FileTarget, FileType, NewInode,
};
use crate::name::FileName;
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
            Ok(NewFile::plain(*new, directory, NewPlace::Nameless).create(tx, &content)?.committed(None)?)
        }
        CommitTarget::Path(path, new) => {
            let (directory, present) = path::occupant(&tx.state, path)?;
            let present = present.map(|id| inodes::referred(&tx.state, id).map(|record| (id, record))).transpose()?;
            check_expected(commit.expect, present.as_ref().map(|(id, record)| (*id, record)))?;
            match present {
                Some((id, record)) if commit.mode == CommitMode::Append => {
                    edit(tx, content, (id, path.name.clone(), record))
                }
                _ => {
                    let file = NewFile::plain(*new, directory, NewPlace::Name(path, present.map(|(id, _)| id)));
                    Ok(file.create(tx, &content)?.committed(Some(&path.name))?)
                }
            }
        }
        CommitTarget::Object(object) => new_file::create_object(tx, &content, object, None),
        CommitTarget::Part(part) => multipart::store_part(tx, &content, part),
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
        CommitTarget::Object(new) => expect == Expect::Any && !new.key.is_directory,
        CommitTarget::Part(_) => expect == Expect::Any,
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
    bucket::check_unsealed(tx, &old)?;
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
    let mut record = InodeRecord { body, ..old };
    facts::change(tx, &mut record, commit.attributes);
    if record.version().map(|version| version.commit) != previous.map(|previous| previous.commit) {
        facts::drop_outdated(tx, &mut record.extended);
    }
    if commit.mode != CommitMode::Merge {
        record.touch(tx.request.time);
    }
    inodes::put(tx, id, &record)?;
    if commit.mode == CommitMode::Merge && record.version().is_some_and(|after| only_tidies(before, after.totals())) {
        tx.usage.allowance = QuotaAllowance::Double;
    } else if record.stored_bytes() > before.stored_bytes {
        new_file::check_nameless(tx, id, &record)?;
    }
    Ok(Committed { file: description::file(id, name, record)?, previous, crowded, object: None })
}

/// Returns true if a merge may exceed quotas. A client chooses its bytes, so it must not add data, nor store more than twice
/// the data. That alone is no bound: a file can use one blob many times, and so have any amount of data.
fn only_tidies(before: ExtentTotals, after: ExtentTotals) -> bool {
    after.data_bytes <= before.data_bytes && after.stored_bytes <= after.data_bytes.saturating_mul(2)
}
