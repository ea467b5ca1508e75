//! Names the places to which each command brings data, so that it stays out of unaccepted buckets.

use super::command::Command;
use crate::access::Access;
use crate::inode::fence;
use crate::snapshot::root;
use crate::table::MetadataError;
use dfs_core::model::{CommitMode, CommitTarget, FileTarget, MirrorChange};

impl Command {
    /// Fails if the command writes to a bucket that its caller has yet to accept.
    ///
    /// Check the caller's rights first, because the error names the bucket's owner.
    pub(super) fn check_destination(&self, access: &Access<'_>) -> Result<(), MetadataError> {
        match self {
            // A merge stores only the bytes that the file already has.
            Command::CheckedCommit(commit) if commit.mode == CommitMode::Merge => Ok(()),
            Command::CheckedCommit(commit) => match &commit.target {
                CommitTarget::Path(path, _) => access.require_accepted_path(path),
                CommitTarget::Inode(id) | CommitTarget::Nameless(id, _) => {
                    access.require_accepted(&FileTarget::Inode(*id))
                }
                CommitTarget::Object(new) => access.require_accepted_path(&new.key.path()),
                CommitTarget::Part(new) => access.require_accepted_path(&new.upload.key.path()),
            },
            Command::MakeDirectory(make) => access.require_accepted_path(&make.path),
            Command::PutDirectory(put) => access.require_accepted_path(&put.key.path()),
            Command::MakeLink(link) => access.require_accepted_path(&link.path),
            Command::MoveName(request) => access.require_accepted_path(&request.to),
            Command::ExchangeNames(request) => {
                request.paths.iter().try_for_each(|path| access.require_accepted_path(path))
            }
            Command::SetAttributes(set) if set.extended.is_some() => {
                access.require_accepted(&set.target)
            }
            // A mirror's rounds are exempt, so check the choice of its target. A former source
            // gets only its own files back.
            Command::ChangeMirror(request) if matches!(request.change, MirrorChange::Add(_)) => {
                let result = access.require_accepted(&request.directory);
                if result.is_ok() {
                    return result;
                }
                let directory = root::directory(access.view, &request.directory)?;
                let mirrors = fence::mirrors_above(access.view, directory)?;
                if mirrors.iter().any(|(root, _)| *root == directory) { Ok(()) } else { result }
            }
            _ => Ok(()),
        }
    }
}
