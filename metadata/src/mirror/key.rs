//! The requests that a mirror's key may send. See docs/internals/mirrors.md.
//!
//! The leader checks this list before it serves a request. Grants apply in addition.

use crate::identity::access_key::is_mirror_user;
use crate::table::{MetadataError, StateReader};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::*;
use dfs_core::wire::request::NAMESPACE;
use dfs_core::wire::{Request, Requirement};

/// The requests that a mirror needs at both sites, although its grants do not cover them.
const AT_BOTH_SITES: &[u8] = &[
    WhoLeads::METHOD,
    ForwardRequest::METHOD,
    ProbePorts::METHOD,
    SetKeyHost::METHOD,
    ShowTime::METHOD,
    ShowSettings::METHOD,
    WhoAmI::METHOD,
    ListRoots::METHOD,
    Once::<ChangeSnapshot>::METHOD,
];

/// The further requests that a mirror needs to write its target.
const AT_TARGET: &[u8] = &[
    Once::<OpenSession>::METHOD,
    RenewSession::METHOD,
    ResumeSession::METHOD,
    EndSession::METHOD,
    SetClaim::METHOD,
    Once::<ReserveInodes>::METHOD,
    Once::<SetReplication>::METHOD,
    ShowSpace::METHOD,
    ListGrants::METHOD,
    ListAccess::METHOD,
    ListQuotas::METHOD,
];

/// The requests that a mirror's grants cover, but that can delay other users.
const LOCKS_AND_LEASES: &[u8] = &[
    SetClaim::METHOD,
    CacheClaim::METHOD,
    FindConflict::METHOD,
    ReadLeased::METHOD,
    ChangeBatch::METHOD,
    FollowFeed::METHOD,
];

/// The changes of objects that only S3 needs. Some would delete or lock a target's older versions.
const OBJECT_CHANGES: &[u8] = &[
    Once::<DeleteObjects>::METHOD,
    Once::<ChangeObject>::METHOD,
    Once::<PutDirectory>::METHOD,
    Once::<CreateMultipart>::METHOD,
    Once::<CompleteMultipart>::METHOD,
    Once::<AbortMultipart>::METHOD,
];

/// Returns true if a mirror's key may send this namespace request at either site.
#[must_use]
pub fn is_open_to_mirrors(method: u8) -> bool {
    use Requirement::{Admin, List, Lookup, Manage, Observer, Read, Role, Token, User, Write};

    match NAMESPACE.requirement(method) {
        Some(Lookup | List | Read | Write) => {
            !LOCKS_AND_LEASES.contains(&method) && !OBJECT_CHANGES.contains(&method)
        }
        Some(Role | Token | User | Manage | Observer | Admin) => AT_BOTH_SITES.contains(&method),
        // A target of a later release must learn that the request is unknown here.
        None => true,
    }
}

/// Refuses a request that no mirror needs, if `user` belongs to a mirror.
///
/// # Errors
/// [`Refusal::NotPermitted`].
pub fn check_mirror_key(
    view: &dyn StateReader,
    user: &str,
    method: u8,
) -> Result<(), MetadataError> {
    if !is_mirror_user(view, user)? {
        return Ok(());
    }

    let is_needed = is_open_to_mirrors(method)
        || (user.starts_with(TARGET_USER_PREFIX) && AT_TARGET.contains(&method));
    is_needed.ok_or(Refusal::NotPermitted.into())
}
