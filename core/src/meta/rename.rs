//! Moves files and directories.
//!
//! Names are stored component by component (the parts between slashes), so moving a directory does not change the
//! records of the files in it. Each directory has an upper bound for the length of the names below it, which shows
//! whether a move could make a name too long. Open uploads keep the name that they were created with.

use super::error::MetadataError;
use super::record::{CommittedFile, FileRecord, FileState};
use super::tables::{DIRECTORIES, FILES};
use super::transaction::Transaction;
use super::tree::read_named;
use super::tree::{self, NameLookup};
use super::{directory, removal};
use crate::id::{DirectoryId, FileId};
use crate::limit::NAME_BYTES_MAX;
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::wire::metadata::{FileInfo, MoveName, MovedName, RemovalReason, RemoveDirectory};

/// Moves a file or directory.
pub fn move_name(tx: &mut Transaction<'_>, asked: &MoveName) -> Result<MovedName, MetadataError> {
    let source = tree::look(&tx.state, &asked.from)?;
    match source {
        NameLookup::File { parent, file } => {
            clear_target(tx, asked, source)?;
            Ok(MovedName::File(move_file(tx, asked, parent, file)?))
        }
        NameLookup::Directory { parent, directory } => {
            if is_below(&asked.to, &asked.from) {
                return Err(Refusal::NameConflict.into());
            }
            clear_target(tx, asked, source)?;
            move_directory(tx, asked, parent, directory)?;
            Ok(MovedName::Directory)
        }
        NameLookup::Free | NameLookup::BelowFile => Err(Refusal::NotFound.into()),
    }
}

/// Removes what has the new name. Fails if `source` may not replace it, or if a directory in the path is in fact a file.
fn clear_target(tx: &mut Transaction<'_>, asked: &MoveName, source: NameLookup) -> Result<(), MetadataError> {
    let replaces = asked.replaces && asked.from != asked.to;
    match (source, tree::look(&tx.state, &asked.to)?) {
        (_, NameLookup::Free) => Ok(()),
        (_, NameLookup::BelowFile) => Err(Refusal::NameConflict.into()),
        (NameLookup::File { .. }, NameLookup::File { file, .. }) if replaces => {
            removal::remove(tx, file, asked.to.clone(), RemovalReason::Replaced)
        }
        (NameLookup::Directory { .. }, NameLookup::Directory { .. }) if replaces => {
            directory::remove(tx, &RemoveDirectory { name: asked.to.clone(), when_empty: false })
        }
        _ => Err(Refusal::NameExists.into()),
    }
}

/// Returns true if `name` is the name of something inside `directory`.
fn is_below(name: &FileName, directory: &FileName) -> bool {
    name.as_str().strip_prefix(directory.as_str()).is_some_and(|rest| rest.starts_with('/'))
}

// Both functions create the new name first, because removing the old one may delete its empty directory.

fn move_file(
    tx: &mut Transaction<'_>,
    asked: &MoveName,
    parent: DirectoryId,
    file: FileId,
) -> Result<FileInfo, MetadataError> {
    let (record, committed) = read_named(&tx.state, file)?;
    let directory = tree::link(tx, &asked.to, file)?;
    let info = record.info(file, asked.to.clone(), committed.size);
    let committed = CommittedFile { directory, component: asked.to.base().to_owned(), ..committed };
    tx.put(FILES, file, &FileRecord { state: FileState::Committed(committed), ..record });
    tree::unlink(tx, parent, asked.from.base())?;
    Ok(info)
}

fn move_directory(
    tx: &mut Transaction<'_>,
    asked: &MoveName,
    parent: DirectoryId,
    directory: DirectoryId,
) -> Result<(), MetadataError> {
    let record = DIRECTORIES.referred(&tx.state, directory)?;
    if asked.to.as_str().len() + 1 + usize::from(record.longest) > NAME_BYTES_MAX {
        return Err(Refusal::NameTooLong.into());
    }
    tree::link_directory(tx, &asked.to, directory, record)?;
    tree::unlink_directory(tx, parent, asked.from.base())
}
