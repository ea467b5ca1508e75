//! Creates and removes directories for users. Such a directory stays when it is empty. Other directories exist only
//! while they have entries.

use super::error::MetadataError;
use super::record::DirectoryRecord;
use super::tables::DIRECTORIES;
use super::transaction::Transaction;
use super::tree::{self, NameLookup};
use crate::refusal::Refusal;
use crate::wire::metadata::{FileAttributes, MakeDirectory, RemoveDirectory};

/// Creates a directory with its parents. If the directory exists, only changes its attributes, unless the new ones have
/// no permissions.
pub fn make(tx: &mut Transaction<'_>, request: &MakeDirectory) -> Result<(), MetadataError> {
    match tree::look(&tx.state, &request.name)? {
        NameLookup::Free => tree::create_directory(tx, &request.name, request.attributes),
        NameLookup::Directory { .. } if request.is_exclusive => Err(Refusal::NameExists.into()),
        NameLookup::Directory { directory, .. } => {
            let record = DIRECTORIES.referred(&tx.state, directory)?;
            if record.kept.is_none() || request.attributes.mode.is_some() {
                let owner = request.attributes.owner.or(record.kept.and_then(|kept| kept.owner));
                tx.put(
                    DIRECTORIES,
                    directory,
                    &DirectoryRecord { kept: Some(FileAttributes { owner, ..request.attributes }), ..record },
                );
            }
            Ok(())
        }
        NameLookup::File { .. } => Err(Refusal::NameExists.into()),
        NameLookup::BelowFile => Err(Refusal::NameConflict.into()),
    }
}

/// Removes an empty directory. With `when_empty`, a directory with entries is removed later, with its last entry.
pub fn remove(tx: &mut Transaction<'_>, request: &RemoveDirectory) -> Result<(), MetadataError> {
    let NameLookup::Directory { parent, directory } = tree::look(&tx.state, &request.name)? else {
        return Err(Refusal::NotFound.into());
    };
    let record = DIRECTORIES.referred(&tx.state, directory)?;
    if record.entries == 0 {
        tx.delete(DIRECTORIES, directory);
        tree::unlink_directory(tx, parent, request.name.base())
    } else if request.when_empty {
        tx.put(DIRECTORIES, directory, &DirectoryRecord { kept: None, ..record });
        Ok(())
    } else {
        Err(Refusal::DirectoryNotEmpty.into())
    }
}
