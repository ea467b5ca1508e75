//! Narrows the grants of format level 4, which have only broad rights.
//!
//! Some of these grants allow more than was meant: those of a bucket policy, which may not name
//! history or locks, and those for `anonymous`. Once the level is raised, the leader *narrows* them.
//! Until then, queries narrow them as they read them, and the leader refuses the commands that only
//! the broad rights would allow. `apply` never reads a policy's text.

use super::{description, grants, inodes, mark, past_file};
use crate::cluster::upgrade::format_level;
use crate::record::SettingsRecord;
use crate::state::{BUCKET_SETTINGS, BUCKETS, GRANTED_TO, GRANTS, GRANTS_NARROWED, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{KeyScope, NarrowedGrant, Principal, Right, Rights, ScopeEntry};
use dfs_core::policy;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{ListNarrowings, NarrowingPage};
use serde::{Deserialize, Serialize};

/// Maximum number of directories that one page examines.
const DIRECTORIES_PER_PAGE_MAX: usize = 256;

/// A page ends after the directory with which its grants reach this many bytes.
const PAGE_BYTES: usize = 32 * 1024;

/// Maximum number of grants that one log entry narrows.
pub const NARROWED_PER_ENTRY_MAX: usize = 32;

/// Takes the rights that grants of level 4 were not meant to give.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NarrowGrants {
    /// The grants. Empty if the leader has searched all of them, and found none to narrow.
    pub grants: Vec<NarrowedGrant>,
}

/// Returns true if every stored grant counts as it is.
///
/// # Errors
/// The state cannot be read.
pub fn are_grants_narrowed(view: &dyn StateReader) -> Result<bool, StateError> {
    GRANTS_NARROWED.contains(view, ())
}

/// Returns false for rights that the cluster's level cannot store.
pub fn can_store(tx: &Transaction<'_>, rights: Rights) -> bool {
    tx.state.level >= FormatLevel::RELEASE_0_5 || rights.is_broad()
}

/// Refuses a new key whose scope names changes that `apply` would not allow at the cluster's level.
pub fn check_scope(view: &dyn StateReader, scope: &KeyScope) -> Result<(), MetadataError> {
    let level = format_level(view)?;
    let needed = FormatLevel::RELEASE_0_5;
    let old_scope = scope.at_level_4();
    let is_honoured = |entry: &ScopeEntry| {
        let old_rights = old_scope.rights(entry.selection().text().as_bytes());
        (entry.rights() & Right::Write.broad()).without(old_rights).is_empty()
    };

    if level >= needed || scope.0.iter().all(is_honoured) {
        return Ok(());
    }
    Err(Refusal::LevelTooLow { needed, level }.into())
}

/// Returns the rights that a grant keeps.
pub fn narrowed(
    view: &dyn StateReader,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<Rights, StateError> {
    Ok(narrow_grant(view, directory, principal, rights)?.0)
}

/// Returns the rights that a grant keeps, and the most that its bucket's policy may give there.
fn narrow_grant(
    view: &dyn StateReader,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<(Rights, Option<Rights>), StateError> {
    let mut doubtful = if principal.is_anonymous() { Rights::ALL } else { Rights::NONE };
    let mut kept = Rights::CURRENT;
    let mut policy_limit = None;

    if let Some((bucket, record)) = settings_above(view, directory)?
        && let Some(grant) = record
            .granted
            .iter()
            .find(|grant| grant.directory == directory && grant.principal == *principal)
    {
        kept = named_rights(
            view,
            bucket,
            &record,
            &past_file::prefix_of(view, directory)?,
            principal,
        )?;
        doubtful = doubtful | grant.added;
        policy_limit = Some(kept).filter(|kept| !grant.wanted.without(*kept).is_empty());
    }
    Ok((rights.revoke(doubtful.without(kept)), policy_limit))
}

/// Returns the settings of the bucket at or above a directory, if it has any.
fn settings_above(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Option<(InodeId, SettingsRecord)>, StateError> {
    let Some(record) = inodes::get(view, directory)?.filter(|record| record.links() > 0) else {
        return Ok(None);
    };
    for marked in mark::of_inode(view, directory, &record)?.0 {
        if let Some(settings) = BUCKET_SETTINGS.get(view, marked)? {
            return Ok(Some((marked, settings)));
        }
    }
    Ok(None)
}

/// Returns the rights on the current state, and all that a policy names at a directory's full path.
pub fn named_rights(
    view: &dyn StateReader,
    bucket: InodeId,
    record: &SettingsRecord,
    path: &[u8],
    principal: &Principal,
) -> Result<Rights, StateError> {
    let name = BUCKETS.referred(view, bucket)?.name;
    let text = record.settings.policy.as_deref().unwrap_or_default();
    let below = path.get(name.as_str().len() + 1..).unwrap_or_default();
    Ok(Rights::CURRENT | policy::named_rights(text, &name, principal, below))
}

/// Returns the grants on one page of directories that are not narrowed yet.
///
/// # Errors
/// The state cannot be read.
pub fn list_narrowings(
    view: &dyn StateReader,
    request: &ListNarrowings,
) -> Result<NarrowingPage, StateError> {
    let mut page = NarrowingPage::default();
    if are_grants_narrowed(view)? {
        return Ok(page);
    }

    // A bucket can have a policy for missing directories, and no grant of its own.
    let mut directories =
        GRANTS.range(..).after_key(request.after).keys(view, DIRECTORIES_PER_PAGE_MAX)?;
    directories.extend(
        BUCKET_SETTINGS.range(..).after_key(request.after).keys(view, DIRECTORIES_PER_PAGE_MAX)?,
    );
    directories.sort_unstable();
    directories.dedup();

    let mut bytes = 0;
    for directory in directories.into_iter().take(DIRECTORIES_PER_PAGE_MAX) {
        let grants = narrowings_on(view, directory)?;
        bytes += dfs_core::format::encoding::size(&grants);
        page.grants.extend(grants);
        page.next = Some(directory);
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(page)
}

/// Returns the grants to narrow on a directory and, for a bucket, on its policy's missing directories.
fn narrowings_on(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Vec<NarrowedGrant>, StateError> {
    let mut narrowings = Vec::new();
    for (principal, before) in grants::on(view, directory)?.0 {
        let (after, policy_limit) = narrow_grant(view, directory, &principal, before)?;
        if after != before || policy_limit.is_some() {
            let name =
                description::path_bytes_of(view, directory, &inodes::referred(view, directory)?)?;
            narrowings.push(NarrowedGrant {
                directory,
                name,
                is_missing: false,
                principal,
                before,
                after,
                policy_limit,
            });
        }
    }

    let record = BUCKET_SETTINGS.get(view, directory)?.unwrap_or_default();
    for grant in &record.detached {
        let named = named_rights(view, directory, &record, &grant.path, &grant.principal)?;
        if grant.rights & named != grant.rights {
            narrowings.push(NarrowedGrant {
                directory,
                name: NameBytes::from(grant.path.without_slash()),
                is_missing: true,
                principal: grant.principal.clone(),
                before: grant.rights,
                after: grant.rights & named,
                policy_limit: Some(named),
            });
        }
    }
    Ok(narrowings)
}

/// Executes [`NarrowGrants`]. It skips a grant that has changed since the leader read it.
pub fn narrow(tx: &mut Transaction<'_>, command: &NarrowGrants) -> Result<(), MetadataError> {
    if command.grants.is_empty() {
        tx.put(GRANTS_NARROWED, (), &());
    }

    for grant @ NarrowedGrant { directory, principal, .. } in &command.grants {
        if !grant.is_missing {
            let current = tx.get(GRANTED_TO, (principal.clone(), *directory))?;
            let Some(current) = current.filter(|current| current.rights == grant.before) else {
                continue;
            };
            grants::store(tx, current.author, *directory, principal, grant.before & grant.after)?;
        }
        if let Some(limit) = grant.policy_limit {
            narrow_policy(tx, grant, limit)?;
        }
    }
    Ok(())
}

/// Limits the rights that a policy gives again after a new ACL, or once its directory exists.
fn narrow_policy(
    tx: &mut Transaction<'_>,
    grant: &NarrowedGrant,
    limit: Rights,
) -> Result<(), StateError> {
    let Some((bucket, mut record)) = settings_above(&tx.state, grant.directory)? else {
        return Ok(());
    };
    for attached in &mut record.granted {
        if !grant.is_missing
            && attached.directory == grant.directory
            && attached.principal == grant.principal
        {
            attached.wanted = attached.wanted & limit;
        }
    }
    for detached in &mut record.detached {
        if *detached.path.without_slash() == *grant.name && detached.principal == grant.principal {
            detached.rights = detached.rights & limit;
        }
    }

    tx.put(BUCKET_SETTINGS, bucket, &record);
    Ok(())
}
