//! Stores identity providers, and binds users to them. See docs/internals/identity.md.
//!
//! The leader verifies a token before anything here sees it.

use super::{Access, user};
use crate::cluster::{event, invitation, origin, privilege, query, revocation};
use crate::inode::grants;
use crate::record::{ProviderRecord, UserRecord};
use crate::state::{
    HOLDERS, IDENTITIES, PROVIDERS, SIGN_INS, Transaction, USED_KEYS, USERS, WAITING_KEYS,
};
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::path::{self, NameLookup};
use dfs_core::format::encoding;
use dfs_core::limit::{
    EXPIRED_CREDENTIALS_PER_ENTRY_MAX, PROVIDER_BYTES_MAX, PROVIDERS_MAX, SIGN_IN_RECORD_PERIOD,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ANONYMOUS, AddUser, BindUser, Binding, CredentialId, Decision, EVERYONE, ExternalIdentity,
    HOMES, Home, InvitedRole, KeyParent, Principal, Privilege, Provider, RemoveProvider, Revoked,
    SetMembership, SetProvider, SignOnRefusal, UserSettings,
};
use dfs_core::types::name::FileName;
use dfs_core::types::time::{WallTime, whole_milliseconds};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Names that would mislead the readers of events and of the audit log.
const RESERVED_NAMES: [&str; 4] = [ANONYMOUS, EVERYONE, "admin", "root"];
/// The issuer of a binding that a recovery has lost. No provider can have it, as it is no URL.
const LOST_ISSUER: &str = "lost-in-recovery";

/// Records a sign-in with a token that the leader has verified. The first one adds the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSignIn {
    /// The person.
    pub identity: ExternalIdentity,
    /// The generation of the provider's settings with which the token was checked.
    pub provider: u64,
    /// The name for a new user.
    pub name: String,
    /// The local groups to which the token's groups are mapped.
    pub groups: BTreeSet<String>,
}

/// Returns the provider with this issuer.
///
/// # Errors
/// [`SignOnRefusal::UnknownIssuer`].
pub fn provider(view: &dyn StateReader, issuer: &str) -> Result<ProviderRecord, MetadataError> {
    let record = if ExternalIdentity::is_part(issuer) {
        PROVIDERS.get(view, issuer.to_owned())?
    } else {
        None
    };
    Ok(record.ok_or(SignOnRefusal::UnknownIssuer)?)
}

/// Returns all providers, sorted by issuer.
///
/// # Errors
/// The state cannot be read.
pub fn providers(view: &dyn StateReader) -> Result<Vec<Provider>, StateError> {
    let rows = PROVIDERS.range(..).rows(view, PROVIDERS_MAX)?;
    Ok(rows.into_iter().map(|(_, record)| record.settings).collect())
}

/// Checks a provider's settings, without contacting it.
///
/// # Errors
/// [`SignOnRefusal::InvalidProvider`], or a mapped group is built in or has an invalid name.
pub fn check_provider(provider: &Provider) -> Result<(), Refusal> {
    let is_valid = provider.issuer.starts_with("https://")
        && ExternalIdentity::is_part(&provider.issuer)
        && !provider.client_id.is_empty()
        && encoding::size(provider) <= PROVIDER_BYTES_MAX;
    if !is_valid {
        return Err(SignOnRefusal::InvalidProvider.into());
    }

    for (_, group) in &provider.group_map {
        user::check_name(group)?;
        if [EVERYONE, ANONYMOUS].contains(&group.as_str()) {
            return Err(Refusal::BuiltInGroup);
        }
    }
    Ok(())
}

/// Executes [`SetProvider`].
pub fn set_provider(
    tx: &mut Transaction<'_>,
    request: &SetProvider,
) -> Result<bool, MetadataError> {
    let settings = &*request.settings;
    check_provider(settings)?;
    let issuer = settings.issuer.clone();

    let old_record = tx.get(PROVIDERS, issuer.clone())?;
    match &old_record {
        Some(record) if record.settings == *settings => return Ok(false),
        // The old settings may have admitted more people, so no recovery may bring them back.
        Some(_) => privilege::withdraw(tx, Privilege::Provider(issuer.clone()))?,
        None if providers(&tx.state)?.len() >= PROVIDERS_MAX => {
            return Err(SignOnRefusal::TooManyProviders.into());
        }
        None => {}
    }

    let record = ProviderRecord { settings: settings.clone(), generation: generation(tx) };
    tx.put(PROVIDERS, issuer.clone(), &record);
    origin::set_to_caller(tx, CredentialId::Provider(issuer.clone()))?;
    add_event(tx, Decision::ProviderSet { by: tx.request.user.clone(), issuer })?;
    Ok(old_record.is_none())
}

/// Executes [`RemoveProvider`].
pub fn remove_provider(
    tx: &mut Transaction<'_>,
    RemoveProvider { issuer }: &RemoveProvider,
) -> Result<(), MetadataError> {
    provider(&tx.state, issuer)?;
    privilege::withdraw(tx, Privilege::Provider(issuer.clone()))?;
    delete_provider(tx, issuer);
    add_event(tx, Decision::ProviderRemoved { by: tx.request.user.clone(), issuer: issuer.clone() })
}

/// Deletes a provider's rows, if it has any.
pub(super) fn delete_provider(tx: &mut Transaction<'_>, issuer: &str) {
    tx.delete(PROVIDERS, issuer.to_owned());
    origin::delete(tx, CredentialId::Provider(issuer.to_owned()));
}

/// Returns a number that no earlier change of the state has had.
fn generation(tx: &Transaction<'_>) -> u64 {
    tx.counters.history.position.changes
}

fn add_event(tx: &mut Transaction<'_>, decision: Decision) -> Result<(), MetadataError> {
    event::add(tx, tx.request.received, decision)?;
    Ok(())
}

fn key_of(identity: &ExternalIdentity) -> (String, String) {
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
        provider(&tx.state, &identity.issuer)?;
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
    add_event(tx, Decision::UserBound { by, user, identity })
}

/// Records whether the person of a bound user is kept out, for a recovery that loses the binding.
pub(super) fn record_block(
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
pub(super) fn block_for_good(tx: &mut Transaction<'_>, user: &str) -> Result<(), MetadataError> {
    record_block(tx, user, true)?;

    if let Some(binding) = USERS.get(&tx.state, user.to_owned())?.and_then(|record| record.binding)
        && !privilege::is_withdrawn(&tx.state, &(&binding.identity).into())?
    {
        return Err(Refusal::TooManyRevocations.into());
    }
    Ok(())
}

fn add_binding(
    tx: &mut Transaction<'_>,
    user: &str,
    identity: &ExternalIdentity,
) -> Result<(), StateError> {
    let binding = Binding {
        identity: identity.clone(),
        generation: generation(tx),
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
pub(super) fn bind_to_nobody(tx: &mut Transaction<'_>, user: &str) -> Result<(), StateError> {
    if USERS.get(&tx.state, user.to_owned())?.is_some_and(|record| record.binding.is_none()) {
        let identity =
            ExternalIdentity { issuer: LOST_ISSUER.to_owned(), subject: user.to_owned() };
        add_binding(tx, user, &identity)?;
        origin::set_to_caller(tx, CredentialId::Binding(user.to_owned()))?;
    }
    Ok(())
}

/// Removes a user's binding, if it has one.
pub(super) fn unbind(tx: &mut Transaction<'_>, user: &str) -> Result<(), StateError> {
    if let Some(binding) = USERS.get(&tx.state, user.to_owned())?.and_then(|record| record.binding)
    {
        tx.delete(IDENTITIES, key_of(&binding.identity));
        store_binding(tx, user, None)?;
    }
    Ok(())
}

/// Replaces an existing user's binding, and keeps `SIGN_INS` in step. Leaves `IDENTITIES` alone.
fn store_binding(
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
fn set_groups(
    tx: &mut Transaction<'_>,
    user: &str,
    old: &BTreeSet<String>,
    new: &BTreeSet<String>,
) -> Result<(), MetadataError> {
    let removals = old.difference(new).map(|group| (group, false));
    for (group, is_member) in removals.chain(new.difference(old).map(|group| (group, true))) {
        let users = vec![user.to_owned()];
        user::set_membership(tx, &SetMembership { group: group.clone(), users, is_member })?;

        let (by, user, group) = (tx.request.user.clone(), user.to_owned(), group.clone());
        add_event(tx, Decision::MembershipSet { by, user, group, is_member })?;
    }
    Ok(())
}

impl RecordSignIn {
    /// Returns the provider's settings, unless they changed after the token was checked.
    fn settings(&self, view: &dyn StateReader) -> Result<Provider, MetadataError> {
        let ProviderRecord { settings, generation } = provider(view, &self.identity.issuer)?;
        if generation == self.provider { Ok(settings) } else { Err(Refusal::Unavailable.into()) }
    }

    /// Returns the person's user with its record, or `None` before the first sign-in.
    fn user(&self, view: &dyn StateReader) -> Result<Option<(String, UserRecord)>, MetadataError> {
        let Some(name) = IDENTITIES.get(view, key_of(&self.identity))? else {
            let is_blocked = privilege::is_withdrawn(view, &(&self.identity).into())?;
            return if is_blocked { Err(SignOnRefusal::Blocked.into()) } else { Ok(None) };
        };
        let record = user::existing(view, &name)?;
        if record.settings.is_disabled {
            return Err(Refusal::UserDisabled { user: name }.into());
        }
        Ok(Some((name, record)))
    }

    /// Returns the token's groups without those that an administrator has given the user.
    fn provider_groups(&self, record: &UserRecord, binding: &Binding) -> BTreeSet<String> {
        &self.groups - &(&record.groups - &binding.groups)
    }

    fn name_taken(&self) -> MetadataError {
        let (user, identity) = (self.name.clone(), Box::new(self.identity.clone()));
        SignOnRefusal::NameTaken { user, identity }.into()
    }

    /// Fails if a new user with this name would get what belongs to somebody else.
    fn check_name_is_free(&self, view: &dyn StateReader) -> Result<(), MetadataError> {
        user::check_name(&self.name)?;
        let is_taken = RESERVED_NAMES.contains(&self.name.as_str())
            || USERS.contains(view, self.name.clone())?
            || revocation::is_revoked(view, &Revoked::User(self.name.clone()))?
            || grants::of(&Principal::User(self.name.clone()), None).next(view)?.is_some();
        let has_foreign_home = self.settings(view)?.gives_home
            && !matches!(path::look(view, &self.home()?.into())?, NameLookup::Free(_));
        if is_taken || has_foreign_home { Err(self.name_taken()) } else { Ok(()) }
    }

    /// Fails if a certificate or an invitation has the name. Such a user may have no record.
    fn check_name_has_no_key(&self, view: &dyn StateReader) -> Result<(), MetadataError> {
        for table in [HOLDERS, USED_KEYS, WAITING_KEYS] {
            let mut rows = table.range(..).scan();
            while let Some((_, holder)) = rows.next(view)? {
                if holder.name == self.name {
                    return Err(self.name_taken());
                }
            }
        }

        for info in invitation::invitations(view)? {
            if let InvitedRole::User(name) | InvitedRole::Admin(name) = info.role
                && name == self.name
            {
                return Err(self.name_taken());
            }
        }
        Ok(())
    }

    fn home(&self) -> Result<FileName, Refusal> {
        FileName::new(format!("{HOMES}/{}", self.name)).map_err(|_| Refusal::Malformed)
    }

    /// Returns the parent for the person's temporary keys, or `None` if this command must run first.
    ///
    /// Before a first sign-in, this reads all certificate keys, which `apply` must not do.
    ///
    /// # Errors
    /// The user is disabled or removed, or the name for a new user is taken.
    pub fn look_up(
        &self,
        view: &dyn StateReader,
        now: WallTime,
    ) -> Result<Option<KeyParent>, MetadataError> {
        self.settings(view)?;
        let Some((user, record)) = self.user(view)? else {
            self.check_name_is_free(view)?;
            return self.check_name_has_no_key(view).map(|()| None);
        };

        // Record often enough that a user who keeps signing in never pauses.
        let period = SIGN_IN_RECORD_PERIOD.min(pause_after(view)? / 4);
        let binding = record.binding.as_deref().ok_or_else(|| USERS.damaged(user.clone()))?;
        let is_recorded = !binding.is_paused
            && now.distance(binding.signed_in) < period
            && self.provider_groups(&record, binding) == binding.groups;
        Ok(is_recorded.then(|| self.parent(user, binding)))
    }

    fn parent(&self, user: String, binding: &Binding) -> KeyParent {
        KeyParent::Binding { user, binding: binding.generation, provider: self.provider }
    }
}

/// Executes [`RecordSignIn`]. Returns the parent for the person's temporary keys.
pub fn record(
    tx: &mut Transaction<'_>,
    command: &RecordSignIn,
) -> Result<KeyParent, MetadataError> {
    let settings = command.settings(&tx.state)?;
    // Whoever added the provider counts as the maker of the bindings and memberships that it gives.
    tx.request.credential = Some(CredentialId::Provider(settings.issuer.clone()));
    tx.request.user = settings.issuer.clone();
    tx.request.time = tx.request.received.into();

    let (user, record) = match command.user(&tx.state)? {
        Some(user) => user,
        None => (command.name.clone(), add_user(tx, command, &settings)?),
    };
    let old = record.binding.as_deref().ok_or_else(|| USERS.damaged(user.clone()))?;

    let groups = command.provider_groups(&record, old);
    set_groups(tx, &user, &old.groups, &groups)?;

    let binding =
        Binding { signed_in: tx.request.received, groups, is_paused: false, ..old.clone() };
    let parent = command.parent(user.clone(), &binding);
    store_binding(tx, &user, Some(binding))?;
    Ok(parent)
}

/// Adds and binds the user of a first sign-in.
fn add_user(
    tx: &mut Transaction<'_>,
    command: &RecordSignIn,
    provider: &Provider,
) -> Result<UserRecord, MetadataError> {
    command.check_name_is_free(&tx.state)?;
    let name = command.name.clone();

    let home = if provider.gives_home { Some(Home::from(command.home()?)) } else { None };
    let settings = UserSettings { quota: provider.quota, ..UserSettings::default() };
    let place = user::add(tx, &AddUser { name: name.clone(), home, settings })?;
    let record = USERS.referred(&tx.state, name.clone())?;
    tx.put(USERS, name.clone(), &UserRecord { buckets_max: provider.buckets, ..record });

    add_binding(tx, &name, &command.identity)?;
    origin::set_to_caller(tx, CredentialId::Binding(name.clone()))?;

    let home = place.map(|place| (place, provider.quota));
    add_event(tx, Decision::UserAdded { by: provider.issuer.clone(), user: name.clone(), home })?;
    Ok(USERS.referred(&tx.state, name)?)
}

/// Returns true if a user's binding and its provider's settings still have these generations.
pub(super) fn is_binding_current(
    view: &dyn StateReader,
    user: &str,
    generation: u64,
    provider_generation: u64,
) -> Result<bool, StateError> {
    let binding = USERS.get(view, user.to_owned())?.and_then(|record| record.binding);
    let Some(binding) = binding.filter(|binding| binding.generation == generation) else {
        return Ok(false);
    };
    let provider = PROVIDERS.get(view, binding.identity.issuer)?;
    Ok(provider.is_some_and(|provider| provider.generation == provider_generation))
}

/// Returns the time without a sign-in after which a bound user's credentials pause.
fn pause_after(view: &dyn StateReader) -> Result<Duration, MetadataError> {
    let (_, settings) = query::cluster(view)?.ok_or(Refusal::Unavailable)?;
    Ok(Duration::from_millis(settings.sign_in_pause_ms))
}

/// Returns up to `limit` users who pause by `time` unless they sign in, and when, soonest first.
///
/// # Errors
/// The state cannot be read.
pub fn pausing_users(
    view: &dyn StateReader,
    time: WallTime,
    limit: usize,
) -> Result<Vec<(String, WallTime)>, MetadataError> {
    let delay = pause_after(view)?;
    let first_spared = (time.0.saturating_sub(whole_milliseconds(delay)), String::new());
    let keys = SIGN_INS.range(..first_spared).keys(view, limit)?;
    Ok(keys.into_iter().map(|(signed_in, user)| (user, WallTime(signed_in).plus(delay))).collect())
}

/// Pauses some of the users who have not signed in for too long.
pub(super) fn pause_absent_users(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    let now = tx.request.received;
    for (user, _) in pausing_users(&tx.state, now, EXPIRED_CREDENTIALS_PER_ENTRY_MAX)? {
        let binding = USERS.referred(&tx.state, user.clone())?.binding;
        let binding = binding.ok_or_else(|| USERS.damaged(user.clone()))?;
        store_binding(tx, &user, Some(Binding { is_paused: true, ..*binding }))?;
        add_event(tx, Decision::UserPaused { user })?;
    }
    Ok(())
}

impl Access<'_> {
    /// Returns all providers.
    ///
    /// # Errors
    /// The caller is not an administrator.
    pub fn list_providers(&self) -> Result<Vec<Provider>, MetadataError> {
        self.require_admin()?;
        Ok(providers(self.view)?)
    }
}
