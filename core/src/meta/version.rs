//! Versions of a file: checks whether an upload can use a name, and marks the version that it replaces.
//!
//! An upload can replace any version of a file, or only the one that had the name when the upload was opened
//! (compare-and-swap). In the second case, the commit succeeds if the name is free or still belongs to this version,
//! and nobody has changed it. It is refused otherwise. So if two such uploads would replace the same version, only
//! the first commit succeeds, and no version is replaced unnoticed.
//!
//! A replaced version is kept for a while, like a deleted file ([`super::removal`]).

use super::error::MetadataError;
use super::record::NameClaim;
use super::tables::FILES;
use super::tree;
use super::tree::read_named;
use super::view::StateReader;
use crate::id::FileId;
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::wire::metadata::Replace;

/// Returns whether the commit of an upload that is opened now can replace a file with this name. Fails if the name
/// belongs to a directory, if a directory in its path is in fact a file, if the name belongs to a file that must not be
/// replaced, or for an append to a symbolic link.
pub fn claim(view: &dyn StateReader, name: &FileName, replace: Replace) -> Result<NameClaim, MetadataError> {
    let present = if replace == Replace::Edit { None } else { tree::occupant(view, name)? };
    match (present, replace) {
        (_, Replace::Edit) => Ok(NameClaim::Edit),
        (Some(present), Replace::Append) if is_link(view, present)? => Err(Refusal::NameConflict.into()),
        (_, Replace::Append) => Ok(NameClaim::Append),
        (Some(present), Replace::Splice(splice))
            if present == splice.version && last_edit_of(view, present)? == splice.last_edit =>
        {
            let size = size_of(view, present)?;
            let fits = splice.offset.checked_add(splice.length).is_some_and(|end| end <= size);
            if fits { Ok(NameClaim::Splice(splice)) } else { Err(Refusal::Malformed.into()) }
        }
        (_, Replace::Splice(_)) => Err(Refusal::Replaced.into()),
        (_, Replace::Any) => Ok(NameClaim::ReplaceAny),
        (Some(present), Replace::Seen) => Ok(NameClaim::Replace {
            seen: Some(present),
            size: size_of(view, present)?,
            last_edit: last_edit_of(view, present)?,
        }),
        (None, Replace::Seen) => Ok(NameClaim::Replace { seen: None, size: 0, last_edit: None }),
        (None, Replace::Never) => Ok(NameClaim::New),
        (Some(_), Replace::Never) => Err(Refusal::NameExists.into()),
    }
}

fn is_link(view: &dyn StateReader, file: FileId) -> Result<bool, MetadataError> {
    Ok(FILES.referred(view, file)?.attributes.is_link)
}

/// Returns the size of a file that has a name.
fn size_of(view: &dyn StateReader, file: FileId) -> Result<u64, MetadataError> {
    Ok(read_named(view, file)?.1.size)
}

fn last_edit_of(view: &dyn StateReader, file: FileId) -> Result<Option<FileId>, MetadataError> {
    Ok(read_named(view, file)?.0.lineage.last_edit)
}

/// Returns the version that a commit with this claim replaces or extends, or `None` if the name is free. Fails if the
/// claim does not allow the commit to use the name.
pub fn check(view: &dyn StateReader, name: &FileName, claim: NameClaim) -> Result<Option<FileId>, MetadataError> {
    match (tree::occupant(view, name)?, claim) {
        (present, NameClaim::Splice(splice))
            if present == Some(splice.version) && last_edit_of(view, splice.version)? == splice.last_edit =>
        {
            Ok(present)
        }
        (_, NameClaim::Splice(_)) => Err(Refusal::Replaced.into()),
        (_, NameClaim::Edit) => Err(Refusal::Malformed.into()),
        (None, _) => Ok(None),
        (Some(present), NameClaim::Replace { seen: Some(seen), size, last_edit })
            if present == seen && size_of(view, present)? == size && last_edit_of(view, present)? == last_edit =>
        {
            Ok(Some(present))
        }
        (Some(present), NameClaim::ReplaceAny | NameClaim::Append) => Ok(Some(present)),
        (Some(_), NameClaim::Replace { .. }) => Err(Refusal::Replaced.into()),
        (Some(_), NameClaim::New) => Err(Refusal::NameExists.into()),
    }
}
