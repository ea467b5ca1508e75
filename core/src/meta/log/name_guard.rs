//! Protects names that are in use, although S3 shows nothing there.
//!
//! `apply` cannot change at a released format level. Until the upgrade is finalized, the leader
//! makes these checks before it proposes an entry. It then also refuses to move a directory that a
//! bucket policy names, because the policy's grants would move along.

use super::command::{Command, Proposal};
use crate::format::{Behaviour, FormatLevel};
use crate::id::BlobNumber;
use crate::meta::access::Access;
use crate::meta::cluster::request;
use crate::meta::record::{Caller, EntryTarget};
use crate::meta::state::{FORMER_NAMES, OPEN_UPLOADS};
use crate::meta::table::{MetadataError, StateReader};
use crate::meta::tree::path::{self, NameLookup};
use crate::meta::tree::{object, policy};
use crate::model::{BucketName, BucketRefusal, CommitTarget, EtagPattern, FilePath, ObjectKey};
use crate::name::NameBytes;
use crate::refusal::Refusal;
use std::cmp::Reverse;

impl Command {
    /// Refuses a user's bucket over an open upload, and `If-None-Match: *` over a symbolic link or
    /// a special file.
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

        if let Some(key) = self.exclusive_key()
            && let NameLookup::Found(_, EntryTarget::File(_)) = path::look(view, &key.path())?
            && object::current(view, key)?.is_none()
        {
            return Err(BucketRefusal::ConditionFailed.into());
        }
        Ok(())
    }

    /// Returns the key that the command writes with `If-None-Match: *`.
    fn exclusive_key(&self) -> Option<&ObjectKey> {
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

    /// Returns the paths that the command moves away.
    fn moved_paths(&self) -> &[FilePath] {
        match self {
            Command::MoveName(request) => std::slice::from_ref(&request.from),
            Command::ExchangeNames(request) => &request.paths,
            _ => &[],
        }
    }
}

impl Proposal {
    /// Returns true if the leader of a cluster at `level` must call [`Proposal::guard_names`].
    #[must_use]
    pub fn needs_name_guard(&self, level: FormatLevel) -> bool {
        let command = &self.command;
        let takes_name =
            matches!(command, Command::CreateBucket(_)) || command.exclusive_key().is_some();

        (takes_name && !level.has(Behaviour::GuardsNamesInUse))
            || (!command.moved_paths().is_empty() && !level.has(Behaviour::PoliciesFollowPaths))
    }

    /// Makes the checks that `apply` lacks at `level`. A retry of an executed request passes.
    ///
    /// # Errors
    /// The name is in use, or the move needs a higher level.
    pub fn guard_names(
        &self,
        view: &dyn StateReader,
        caller: &Caller,
        level: FormatLevel,
    ) -> Result<(), MetadataError> {
        if let Some(key) = self.request
            && request::was_executed(view, key)?
        {
            return Ok(());
        }
        // Reveal nothing to a caller without the rights. `apply` refuses its request.
        if Access::of(view, caller).and_then(|access| self.command.authorize(&access)).is_err() {
            return Ok(());
        }

        for path in self.command.moved_paths() {
            if let Ok(NameLookup::Found(_, tree)) = path::look(view, path)
                && policy::named_in(view, tree)?.is_some()
            {
                let needed = Behaviour::PoliciesFollowPaths.level();
                return Err(Refusal::LevelTooLow { needed, level }.into());
            }
        }
        self.command.check_names_in_use(view, caller)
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
