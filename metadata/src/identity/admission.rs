//! Tracks the keys that the cluster accepts, and admits unknown keys after a recovery.
//!
//! A key is in one of three tables:
//!
//! - `HOLDERS`: the cluster accepts the key, and renews its certificates.
//! - `USED_KEYS`: the cluster accepts the key, but renews nothing. An external authority, or
//!   someone with an issuer's key, certified it, so it must not outlast a rotation.
//! - `WAITING_KEYS`: the cluster refuses the key until an administrator admits it.

use super::{holder, host, issuer};
use crate::cluster::revocation::{self, is_revoked};
use crate::cluster::{event, origin, returned_lists};
use crate::record::RecoveryRecord;
use crate::state::{HOLDERS, HOSTS, ORIGINS, RECOVERY, Transaction, USED_KEYS, WAITING_KEYS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::WAITING_KEYS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    AdmitKey, CredentialId, Decision, JoinRefusal, KeyHolder, Maker, Principal, RecoveryAdmin,
    Revoked,
};
use dfs_core::types::id::{KeyId, Role};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::AdmissionWaits;
use serde::{Deserialize, Serialize};

/// The key of a request's sender, with the details from its certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PresentedKey {
    /// The key.
    pub key: KeyId,
    /// The role and the name in the certificate.
    pub holder: KeyHolder,
    /// A lower bound on the time at which the root authority signed the certificate.
    ///
    /// Absent if an issuer has signed it, because an issuer can state any time. Also absent if the
    /// request was forwarded.
    pub signed_after: Option<WallTime>,
    /// True if the key belongs to a member of the metadata cluster.
    pub is_member: bool,
}

/// Records the first use of a key. Returns false if the key has to wait for admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordKeyUse {
    /// The key.
    pub presented: PresentedKey,
}

/// Records the first use of a key certified directly by the cluster's root (recovery) key.
///
/// The cluster renews its certificates from now on, and it replaces the current key of its node or
/// host. But if the recovery key certified the current key more recently, the presented key is
/// revoked instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRootKey {
    /// The key.
    pub presented: PresentedKey,
}

/// The leader's decision on the key that sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublicKeyVerdict {
    /// The cluster lists the key, and accepts it.
    Listed,
    /// The cluster accepts the key once [`RecordKeyUse`] has listed it.
    New,
    /// The cluster refuses the key. [`RecordKeyUse`] lists it for an administrator.
    Unknown,
}

/// Decides whether a request's key is already `Listed`, `New` but acceptable, or `Unknown`.
///
/// After a recovery, an administrator must admit unknown keys. The key must not be revoked.
///
/// # Errors
/// [`Refusal::KeyNotAdmitted`]. [`JoinRefusal::KeyInUse`] if the key is listed with another role or
/// name.
pub fn judge_public_key(
    view: &dyn StateReader,
    presented: &PresentedKey,
) -> Result<PublicKeyVerdict, MetadataError> {
    let PresentedKey { key, holder, .. } = presented;
    if let Some(recorded_holder) = holder::accepted_holder(view, *key)? {
        let is_same_holder =
            recorded_holder.role == holder.role && recorded_holder.name == holder.name;
        // Nodes whose certificates come from an external authority may share a key.
        let is_node = matches!(holder.role, Role::Metadata | Role::Storage)
            && recorded_holder.role == holder.role;
        return if is_same_holder || is_node {
            Ok(PublicKeyVerdict::Listed)
        } else {
            Err(JoinRefusal::KeyInUse.into())
        };
    }

    if !needs_admission(view, presented)? {
        return Ok(PublicKeyVerdict::New);
    }

    // Refuse at once if the key is already waiting, or if the waiting list is full.
    if WAITING_KEYS.contains(view, *key)?
        || WAITING_KEYS.range(..).keys(view, WAITING_KEYS_MAX)?.len() >= WAITING_KEYS_MAX
    {
        return Err(Refusal::KeyNotAdmitted { key: *key }.into());
    }
    Ok(PublicKeyVerdict::Unknown)
}

/// Checks that a metadata node that is no known member may take part in Raft.
///
/// # Errors
/// The errors of [`judge_public_key`], also for an unknown key that is not yet waiting.
/// [`Refusal::RevocationsAwaited`] while the key may have been revoked since the backup.
pub fn check_raft_peer(
    view: &dyn StateReader,
    presented: &PresentedKey,
) -> Result<(), MetadataError> {
    match judge_public_key(view, presented)? {
        PublicKeyVerdict::Listed | PublicKeyVerdict::New => {
            returned_lists::check_lists_returned(view, None)
        }
        PublicKeyVerdict::Unknown => Err(Refusal::KeyNotAdmitted { key: presented.key }.into()),
    }
}

/// Returns true if an unknown key must wait for an administrator.
///
/// That is the case if the key may be older than a recovery, which could have lost its records.
fn needs_admission(view: &dyn StateReader, presented: &PresentedKey) -> Result<bool, StateError> {
    let is_served_at_once = match presented.holder.role {
        Role::Client | Role::Admin | Role::Gateway | Role::Joiner => false,
        // The key of a metadata node has the rights of an administrator, so only members are served
        // at once.
        Role::Metadata => presented.is_member,
        Role::Storage | Role::Host => true,
    };
    if is_served_at_once {
        return Ok(false);
    }

    // An unknown signing time (`None`) compares as earlier than the recovery.
    Ok(RECOVERY.get(view, ())?.is_some_and(|recovery| presented.signed_after < Some(recovery.at)))
}

/// Records the first use of a key. Returns false if the key has to wait for admission.
pub fn record_use(tx: &mut Transaction<'_>, command: &RecordKeyUse) -> Result<bool, MetadataError> {
    let RecordKeyUse { presented: presented @ PresentedKey { key, holder, .. } } = command;
    if holder::is_ended(&tx.state, *key, holder)? {
        return Err(Refusal::Revoked.into());
    }

    let verdict = judge_public_key(&tx.state, presented)?;
    match verdict {
        PublicKeyVerdict::Listed => return Ok(true),
        PublicKeyVerdict::New => {
            tx.delete(WAITING_KEYS, *key);
            tx.put(USED_KEYS, *key, holder);
        }
        PublicKeyVerdict::Unknown => tx.put(WAITING_KEYS, *key, holder),
    }

    // Without `signed_after`, the certificate is taken to be from an intermediate authority
    // (issuer). Attribute the key to the oldest valid issuer, so that revoking that issuer
    // invalidates it.
    let maker = match issuer::issuers(&tx.state)?.first() {
        Some(oldest) if verdict == PublicKeyVerdict::New && presented.signed_after.is_none() => {
            Maker::Issuer(oldest.id)
        }
        _ => Maker::Unknown,
    };
    origin::set(tx, CredentialId::Key(*key), maker, tx.request.received)?;
    Ok(verdict == PublicKeyVerdict::New)
}

/// Records a key certified by the cluster's root (recovery) key. Returns true if it is accepted.
///
/// The key replaces the current key of its node or host, unless that one was certified later.
pub fn record_root_key(
    tx: &mut Transaction<'_>,
    command: &RecordRootKey,
) -> Result<bool, MetadataError> {
    let RecordRootKey { presented: presented @ PresentedKey { key, holder, .. } } = command;
    // An unknown key that may predate the last recovery must wait for an administrator.
    if holder::accepted_holder(&tx.state, *key)?.is_none() && needs_admission(&tx.state, presented)?
    {
        return record_use(tx, &RecordKeyUse { presented: presented.clone() });
    }

    let is_new = !HOLDERS.contains(&tx.state, *key)?;
    let made_at = presented
        .signed_after
        .map_or(tx.request.received, |signed| signed.min(tx.request.received));

    // An outdated key must not replace its successor, so revoke it.
    if is_new && is_replaced_later(&tx.state, holder, made_at)? {
        if revocation::revoke(tx, &Revoked::Key(*key))? {
            event::add(
                tx,
                tx.request.received,
                Decision::KeyRevoked { by: tx.request.user.clone(), key: *key },
            )?;
        }
        return Ok(false);
    }

    host::record_holder(tx, &host::RecordHolder { key: *key, holder: holder.clone() })?;
    if is_new {
        origin::set(tx, CredentialId::Key(*key), Maker::RecoveryKey, made_at)?;
        event::add(
            tx,
            tx.request.received,
            Decision::Joined { holder: holder.clone(), key: *key, nodes: 0, invitation: None },
        )?;
    }
    Ok(true)
}

/// Returns true if a key certified at `signed_at` has been superseded by the holder's current key.
///
/// That is the case if the cluster's recovery key certified the current key at a later time.
fn is_replaced_later(
    view: &dyn StateReader,
    holder: &KeyHolder,
    signed_at: WallTime,
) -> Result<bool, StateError> {
    let Some(current_key) = host::current_public_key(view, holder)? else { return Ok(false) };
    let origin = ORIGINS.get(view, CredentialId::Key(current_key))?;
    Ok(origin.is_some_and(|origin| origin.maker == Maker::RecoveryKey && origin.made > signed_at))
}

/// Returns the command that revokes an unlisted key, if a later one has already replaced it.
///
/// The recovery key certifies keys offline. So a key can be lost and replaced before the cluster
/// learns of it.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn plan_superseded_key(
    view: &dyn StateReader,
    presented: &PresentedKey,
) -> Result<Option<RecordRootKey>, StateError> {
    let is_of_machine = !matches!(presented.holder.role, Role::Client | Role::Admin | Role::Joiner);
    let Some(signed_at) = presented.signed_after.filter(|_| is_of_machine) else { return Ok(None) };

    // A connection does not tell the key's host.
    for name in HOSTS.range(..).keys(view, usize::MAX)? {
        let holder = KeyHolder { host: Some(name), ..presented.holder.clone() };
        if let Some(current_key) = host::current_public_key(view, &holder)?
            && HOLDERS.get(view, current_key)?.as_ref() == Some(&holder)
            && is_replaced_later(view, &holder, signed_at)?
        {
            return Ok(Some(RecordRootKey {
                presented: PresentedKey { holder, ..presented.clone() },
            }));
        }
    }
    Ok(None)
}

/// Accepts an unknown key at an administrator's request. Returns false if already accepted.
///
/// If the request names no holder, the key must be on the waiting list, which has its holder.
pub fn admit(
    tx: &mut Transaction<'_>,
    AdmitKey { key, holder }: &AdmitKey,
) -> Result<bool, MetadataError> {
    if holder::accepted_holder(&tx.state, *key)?.is_some() {
        let is_revoked = is_revoked(&tx.state, &Revoked::Key(*key))?;
        return if is_revoked { Err(Refusal::KeyRevoked { key: *key }.into()) } else { Ok(false) };
    }

    let holder = match holder {
        Some(KeyHolder { role, name, .. }) if Principal::is_name(name) => {
            KeyHolder { role: *role, name: name.clone(), host: None }
        }
        Some(_) => return Err(Refusal::Malformed.into()),
        None => tx.get(WAITING_KEYS, *key)?.ok_or(Refusal::NotFound)?,
    };
    if holder::is_ended(&tx.state, *key, &holder)? {
        return Err(Refusal::KeyRevoked { key: *key }.into());
    }

    accept(tx, *key, &holder)?;
    origin::set_to_caller(tx, CredentialId::Key(*key))?;

    let decision = Decision::KeyAdmitted { by: tx.request.user.clone(), key: *key, holder };
    event::add(tx, tx.request.received, decision)?;
    Ok(true)
}

/// Accepts a key that an operator vouches for.
///
/// If it is a user's key and the cluster signs certificates, `put_holder` also enrols it for
/// certificate renewal. Any other key just moves from the waiting list to `USED_KEYS`.
fn accept(tx: &mut Transaction<'_>, key: KeyId, holder: &KeyHolder) -> Result<(), StateError> {
    if matches!(holder.role, Role::Client | Role::Admin) && !issuer::issuers(&tx.state)?.is_empty()
    {
        host::put_holder(tx, key, holder);
    } else {
        tx.delete(WAITING_KEYS, key);
        tx.put(USED_KEYS, key, holder);
    }
    Ok(())
}

/// Records and accepts the key of the administrator who ran a metadata recovery.
///
/// This key is served at once. Other clients must wait until the storage nodes have returned their
/// revocation lists.
pub fn set_recovery_admin(
    tx: &mut Transaction<'_>,
    admin: &RecoveryAdmin,
) -> Result<(), StateError> {
    let Some(recovery) = RECOVERY.get(&tx.state, ())? else { return Ok(()) };
    let RecoveryAdmin { key, name, host } = admin;

    if holder::accepted_holder(&tx.state, *key)?.is_none() {
        accept(tx, *key, &KeyHolder { role: Role::Admin, name: name.clone(), host: None })?;
        let maker = if host.is_some() { Maker::RecoveryKey } else { Maker::Unknown };
        origin::set(tx, CredentialId::Key(*key), maker, recovery.at)?;
        if let Some(host) = host {
            origin::set_host(tx, *key, host)?;
        }
    }

    tx.put(RECOVERY, (), &RecoveryRecord { admin: Some(*key), ..recovery });
    Ok(())
}

/// Returns what the cluster still waits for after a metadata recovery.
///
/// `lists` are the storage nodes that have not returned their revocation lists. `keys` counts the
/// unrevoked keys that wait for an administrator to admit them.
///
/// # Errors
/// The state cannot be read.
pub fn admission_waits(view: &dyn StateReader) -> Result<AdmissionWaits, StateError> {
    let mut waits = AdmissionWaits { lists: returned_lists::awaited(view)?, keys: 0 };
    if RECOVERY.contains(view, ())? {
        for (key, holder) in WAITING_KEYS.range(..).rows(view, WAITING_KEYS_MAX)? {
            if !holder::is_ended(view, key, &holder)? {
                waits.keys += 1;
            }
        }
    }
    Ok(waits)
}
