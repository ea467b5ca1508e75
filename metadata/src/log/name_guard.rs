//! Protects names that are in use, although S3 shows nothing there.

use super::command::Command;
use crate::record::{Caller, EntryTarget};
use crate::state::{FORMER_NAMES, OPEN_UPLOADS};
use crate::table::{MetadataError, StateReader};
use crate::tree::object;
use crate::tree::path::{self, NameLookup};
use dfs_core::model::{BucketName, BucketRefusal, CommitTarget, EtagPattern, ObjectKey};
use dfs_core::types::id::BlobNumber;
use dfs_core::types::name::NameBytes;
use std::cmp::Reverse;

impl Command {
    /// Refuses a user's bucket over an open upload, and `If-None-Match: *` over a symbolic link,
    /// a special file or an unfinished file.
    pub(super) fn check_names_in_use(
        &self,
        view: &dyn StateReader,
        caller: &Caller,
    ) -> Result<(), MetadataError> {
        if let Command::CreateBucket(create) = self
            && !create.adopts
            && !caller.is_privileged()
            && awaits_first_upload(view, &create.name)?
        {
            return Err(BucketRefusal::NameReserved.into());
        }

        if let Some(key) = self.exclusive_object_key()
            && let NameLookup::Found(_, EntryTarget::File(_)) = path::look(view, &key.path())?
            && object::current(view, key)?.is_none()
        {
            return Err(BucketRefusal::ConditionFailed.into());
        }
        Ok(())
    }

    /// Returns the key that the command writes with `If-None-Match: *`.
    fn exclusive_object_key(&self) -> Option<&ObjectKey> {
        let (key, condition) = match self {
            Command::CheckedCommit(commit) => {
                let CommitTarget::Object(object) = &commit.target else { return None };
                (&object.key, &object.condition)
            }
            Command::CompleteMultipart(complete) => (&complete.upload.key, &complete.condition),
            _ => return None,
        };
        (condition.if_none_match == Some(EtagPattern::Any)).then_some(key)
    }
}

/// Returns true if a top-level name has never existed, but an upload to it or below it is open.
fn awaits_first_upload(view: &dyn StateReader, name: &BucketName) -> Result<bool, MetadataError> {
    let is_free = matches!(path::look(view, &name.directory().into())?, NameLookup::Free(_));
    if !is_free || FORMER_NAMES.contains(view, name.to_string())? {
        return Ok(false);
    }

    // Blobs sort newest first. `0` is the byte after `/`.
    let key = |suffix: &str, blob| {
        let path = NameBytes::concat(&[name.as_str().as_bytes(), suffix.as_bytes()]);
        (path, Reverse(BlobNumber(blob)))
    };
    let to_name = OPEN_UPLOADS.range(key("", u64::MAX)..=key("", 0)).keys(view, 1)?;
    let below_name = OPEN_UPLOADS.range(key("/", u64::MAX)..key("0", u64::MAX)).keys(view, 1)?;
    Ok(!to_name.is_empty() || !below_name.is_empty())
}
