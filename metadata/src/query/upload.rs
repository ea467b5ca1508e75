//! Reads what the leader needs to open, continue and commit an upload.

use crate::access::Access;
use crate::blob::allocation::{self, Allocation, NodeNeed, PlacementNeed};
use crate::commit::checked::CheckedCommit;
use crate::commit::resume::{self, OpenGroup, TakeOverUpload};
use crate::commit::upload::{self, CreatedUpload};
use crate::commit::{admission, small_file};
use crate::inode::{inodes, version};
use crate::table::MetadataError;
use dfs_core::model::refusal::Refusal;
use dfs_core::settings::write_quorum;
use dfs_core::wire::metadata::{
    AllocateGroup, CheckUpload, CreateBlob, FoundUpload, LocateUpload, PrepareBlob,
};

/// Returns whether the leader has to choose storage nodes before it opens an upload.
///
/// # Errors
/// Fails if the command would be refused in the current state.
pub fn creation_state(
    access: &Access<'_>,
    request: &CreateBlob,
) -> Result<PlacementNeed<CreatedUpload>, MetadataError> {
    access.may_open(request.nonce, &request.target, request.replication)?;
    upload::creation_state(access.view, request)
}

/// Answers [`CheckUpload`]. Does not fail for a full trash, for which an upload waits.
///
/// # Errors
/// Fails if the upload would be refused in the current state.
pub fn check_upload(access: &Access<'_>, request: &CheckUpload) -> Result<(), MetadataError> {
    let CheckUpload { target, size } = request;
    access.may_upload(target, None)?;
    upload::copies(access.view, target, None)?;
    upload::whole_name(access.view, target)?;
    upload::check_size(access.view, target, *size)?;

    let charged_target = admission::ChargedTarget::find(access.view, target)?;
    charged_target.check_quotas(access.view, *size).map_err(|error| access.conceal_error(error))
}

/// Returns the storage nodes that a small blob needs.
///
/// # Errors
/// Fails if a commit to the target would fail now.
pub fn preparation_state(
    access: &Access<'_>,
    request: &PrepareBlob,
) -> Result<NodeNeed, MetadataError> {
    access.may_upload(&request.target, request.replication)?;
    small_file::preparation_state(access.view, request).map_err(|error| access.conceal_error(error))
}

/// Returns true if a small file's target needs a replication factor other than
/// `prepared_copies`.
///
/// Returns false if the commit would be refused anyway, so that the caller learns nothing about
/// a target on which it has no rights.
///
/// # Errors
/// The state cannot be read.
pub fn needs_other_copies(
    access: &Access<'_>,
    commit: &CheckedCommit,
    prepared_copies: u8,
) -> Result<bool, MetadataError> {
    match access.may_commit(commit).and_then(|_| small_file::copies_of_target(access.view, commit))
    {
        Ok(needed_copies) => Ok(needed_copies != prepared_copies),
        Err(MetadataError::Refused(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns true if a copy would share data that has fewer replicas than a write to its target needs.
///
/// Returns false if the commit would be refused anyway.
///
/// # Errors
/// The state cannot be read.
pub fn shares_too_few_copies(
    access: &Access<'_>,
    commit: &CheckedCommit,
) -> Result<bool, MetadataError> {
    let view = access.view;
    let check = || {
        let base = commit.base.ok_or(Refusal::NotFound)?;
        let source = version::find(view, None, base)?.ok_or(Refusal::NotFound)?;
        let needed_copies = write_quorum(small_file::copies_of_target(view, commit)?);
        if write_quorum(source.redundancy.copies()) >= needed_copies {
            return Ok(false);
        }

        // A nameless base is the writer's own upload, such as the draft of a version.
        access.may_commit(commit)?;
        Ok(!inodes::usable(view, None, base.inode)?.is_some_and(|file| file.is_nameless()))
    };
    match check() {
        Err(MetadataError::Refused(_)) => Ok(false),
        outcome => outcome,
    }
}

/// Returns whether the leader has to choose storage nodes for a group of an upload.
///
/// # Errors
/// Fails if the command would be refused in the current state.
pub fn allocation_state(
    access: &Access<'_>,
    request: &AllocateGroup,
) -> Result<PlacementNeed<Allocation>, MetadataError> {
    access.may_continue(request.nonce)?;
    allocation::allocation_state(access.view, request)
}

/// Answers a request to resume an upload, if that is possible without a log entry.
///
/// Returns `None` if there is an upload to take over. The leader must then propose the command.
///
/// # Errors
/// Fails if the command would be refused in the current state.
pub fn resumption_state(
    access: &Access<'_>,
    request: &TakeOverUpload,
) -> Result<Option<FoundUpload>, MetadataError> {
    access.may_open(request.nonce, &request.target, request.replication)?;
    resume::resumption_state(access.view, &access.requester.user, request)
}

/// Returns the progress of an open upload, for consecutive groups of chunks.
///
/// # Errors
/// `Refusal::UploadGone` if the caller does not own the upload.
pub fn locate_upload(
    access: &Access<'_>,
    request: &LocateUpload,
) -> Result<Vec<OpenGroup>, MetadataError> {
    access.may_continue(request.nonce)?;
    resume::locate_upload(access.view, request)
}
