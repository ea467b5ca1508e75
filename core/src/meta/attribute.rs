//! Changes the attributes of files and directories.

use super::error::MetadataError;
use super::record::{DirectoryRecord, FileRecord};
use super::tables::{DIRECTORIES, FILES};
use super::transaction::Transaction;
use super::tree::{self, NameLookup};
use crate::id::{DirectoryId, FileId};
use crate::refusal::Refusal;
use crate::time::WallTime;
use crate::wire::metadata::{FileTarget, SetAttributes};

/// Changes the attributes of a directory, or of a file that has a name.
pub fn set(tx: &mut Transaction<'_>, request: &SetAttributes) -> Result<(), MetadataError> {
    match &request.target {
        FileTarget::Id(file) => of_file(tx, *file, request),
        FileTarget::Name(name) => match tree::look(&tx.state, name)? {
            NameLookup::File { file, .. } => of_file(tx, file, request),
            NameLookup::Directory { directory, .. } => of_directory(tx, directory, request),
            NameLookup::Free | NameLookup::BelowFile => Err(Refusal::NotFound.into()),
        },
    }
}

fn of_file(tx: &mut Transaction<'_>, file: FileId, request: &SetAttributes) -> Result<(), MetadataError> {
    let record = tx.get(FILES, file)?;
    let record = record.filter(|record| record.committed().is_some()).ok_or(Refusal::NotFound)?;
    let extended = record.extended.changed(request.extended.as_ref())?;
    tx.put(FILES, file, &FileRecord { attributes: request.change.apply(record.attributes), extended, ..record });
    Ok(())
}

fn of_directory(
    tx: &mut Transaction<'_>,
    directory: DirectoryId,
    request: &SetAttributes,
) -> Result<(), MetadataError> {
    let record = DIRECTORIES.referred(&tx.state, directory)?;
    let kept = Some(request.change.apply(record.kept.unwrap_or(WallTime(0).into())));
    let extended = record.extended.changed(request.extended.as_ref())?;
    tx.put(DIRECTORIES, directory, &DirectoryRecord { kept, extended, ..record });
    Ok(())
}
