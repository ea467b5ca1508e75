//! Binds users to the identities that a provider vouches for.

use super::{group, provider, user};
use crate::cluster::{event, origin, privilege};
use crate::state::{IDENTITIES, SIGN_INS, Transaction, USERS};
use crate::table::{MetadataError, StateError};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BindUser, Binding, CredentialId, Decision, ExternalIdentity, Privilege, SetMembership,
    SignOnRefusal,
};
use std::collections::BTreeSet;

/// The issuer of a binding that a recovery has lost. No provider can have it, as it is no URL.
const LOST_ISSUER: &str = "lost-in-recovery";

pub fn key_of(identity: &ExternalIdentity) -> (String, String) {
    (identity.issuer.clone(), identity.subject.clone())
}

/// Executes [`BindUser`].
pub fn bind(tx: &mut Transaction<'_>, request: &BindUser) -> Result<(), MetadataError> {
    let BindUser { user: name, identity } = request;
    let record = user::existing(&tx.state, name)?;
    if record.binding.as_ref().map(|binding| &binding.identity) == identity.as_ref() {
        return Ok(());
    }

    if let Some(binding) = record.binding {
        privilege::withdraw(tx, Privilege::Binding(name.clone()))?;
        record_block(tx, name, false)?;
        set_groups(tx, name, &binding.groups, &BTreeSet::new())?;
        unbind(tx, name)?;
    }

    if let Some(identity) = identity {
        provider::provider(&tx.state, &identity.issuer)?;
        if !ExternalIdentity::is_part(&identity.subject) || record.settings.is_mirror {
            return Err(Refusal::Malformed.into());
        }
        if let Some(other) = tx.get(IDENTITIES, key_of(identity))? {
            return Err(SignOnRefusal::AlreadyBound(other).into());
        }

        add_binding(tx, name, identity)?;
        record_block(tx, name, record.settings.is_disabled)?;
        origin::set_to_caller(tx, CredentialId::Binding(name.clone()))?;
    }

    match identity {
        Some(_) => privilege::withdraw(tx, Privilege::Local(name.clone()))?,
        None => privilege::give(tx, Privilege::Local(name.clone()))?,
    }

    let (by, user) = (tx.request.user.clone(), name.clone());
    let identity = identity.as_ref().map(ToString::to_string);
    event::add_for_request(tx, Decision::UserBound { by, user, identity })
}

/// Records whether the person of a bound user is kept out, for a recovery that loses the binding.
pub fn record_block(
    tx: &mut Transaction<'_>,
    user: &str,
    is_blocked: bool,
) -> Result<(), MetadataError> {
    let binding = USERS.get(&tx.state, user.to_owned())?.and_then(|record| record.binding);
    let Some(binding) = binding else { return Ok(()) };
    privilege::record_change(tx, (&binding.identity).into(), is_blocked, !is_blocked)
}

/// Keeps out the person of a user who is being removed. Only the revocation list will know them.
///
/// # Errors
/// [`Refusal::TooManyRevocations`] if the list has no room for that.
pub fn block_for_good(tx: &mut Transaction<'_>, user: &str) -> Result<(), MetadataError> {
    record_block(tx, user, true)?;

    if let Some(binding) = USERS.get(&tx.state, user.to_owned())?.and_then(|record| record.binding)
        && !privilege::is_withdrawn(&tx.state, &(&binding.identity).into())?
    {
        return Err(Refusal::TooManyRevocations.into());
    }
    Ok(())
}

pub fn add_binding(
    tx: &mut Transaction<'_>,
    user: &str,
    identity: &ExternalIdentity,
) -> Result<(), StateError> {
    let binding = Binding {
        identity: identity.clone(),
        generation: provider::generation(tx),
        signed_in: tx.request.received,
        groups: BTreeSet::new(),
        is_paused: false,
    };
    tx.put(IDENTITIES, key_of(identity), &user.to_owned());
    store_binding(tx, user, Some(binding))
}

/// Keeps a user whose binding a recovery has lost from becoming a local user, who never pauses.
///
/// The binding itself is not restored, because the revocation list must never give access.
pub fn bind_to_nobody(tx: &mut Transaction<'_>, user: &str) -> Result<(), StateError> {
    if USERS.get(&tx.state, user.to_owned())?.is_some_and(|record| record.binding.is_none()) {
        let identity =
            ExternalIdentity { issuer: LOST_ISSUER.to_owned(), subject: user.to_owned() };
        add_binding(tx, user, &identity)?;
        origin::set_to_caller(tx, CredentialId::Binding(user.to_owned()))?;
    }
    Ok(())
}

/// Removes a user's binding, if it has one.
pub fn unbind(tx: &mut Transaction<'_>, user: &str) -> Result<(), StateError> {
    if let Some(binding) = USERS.get(&tx.state, user.to_owned())?.and_then(|record| record.binding)
    {
        tx.delete(IDENTITIES, key_of(&binding.identity));
        store_binding(tx, user, None)?;
    }
    Ok(())
}

/// Replaces an existing user's binding, and keeps `SIGN_INS` in step. Leaves `IDENTITIES` alone.
pub fn store_binding(
    tx: &mut Transaction<'_>,
    user: &str,
    binding: Option<Binding>,
) -> Result<(), StateError> {
    let mut record = USERS.referred(&tx.state, user.to_owned())?;
    if let Some(old) = &record.binding {
        tx.delete(SIGN_INS, (old.signed_in.0, user.to_owned()));
    }

    match &binding {
        Some(Binding { is_paused: false, signed_in, .. }) => {
            tx.put(SIGN_INS, (signed_in.0, user.to_owned()), &());
        }
        Some(_) => {}
        None => origin::delete(tx, CredentialId::Binding(user.to_owned())),
    }

    record.binding = binding.map(Box::new);
    tx.put(USERS, user.to_owned(), &record);
    Ok(())
}

/// Replaces the groups `old` that a provider gave a user with `new`.
pub fn set_groups(
    tx: &mut Transaction<'_>,
    user: &str,
    old: &BTreeSet<String>,
    new: &BTreeSet<String>,
) -> Result<(), MetadataError> {
    let removals = old.difference(new).map(|group| (group, false));
    for (group, is_member) in removals.chain(new.difference(old).map(|group| (group, true))) {
        let users = vec![user.to_owned()];
        group::set_membership(tx, &SetMembership { group: group.clone(), users, is_member })?;

        let (by, user, group) = (tx.request.user.clone(), user.to_owned(), group.clone());
        event::add_for_request(tx, Decision::MembershipSet { by, user, group, is_member })?;
    }
    Ok(())
}
