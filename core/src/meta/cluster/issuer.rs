//! The intermediate authority with which the cluster signs, and the keys for which it does so.
//!
//! Whoever has the key of an earlier issuer can forge certificates, but cannot use the private keys of the holders. So a renewal
//! depends on the record of its key, and on nothing that the old certificate says.

use super::revocation::{is_revoked, revoke};
use super::{admission, origin};
use crate::id::{History, KeyId, NodeId, Role};
use crate::limit::{ISSUERS_MAX, LIST_PAGE_MAX};
use crate::meta::record::{IssuerRecord, SecretRecord};
use crate::meta::state::{HOLDERS, HOSTS, ISSUER, NODES, SECRETS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{CredentialId, IssuerInfo, JoinRefusal, KeyHolder, NodeMode, RevokeIssuers, Revoked, SetIssuer};
use crate::refusal::Refusal;

/// Replaces the issuer. The leader has checked its certificate.
pub fn set(tx: &mut Transaction<'_>, command: &SetIssuer) -> Result<(), MetadataError> {
    let SetIssuer { certificate, id, key } = command.clone();
    let mut issuers = issuers(&tx.state)?;
    if issuers.iter().any(|known| known.id == id) || is_revoked(&tx.state, &Revoked::Key(id))? {
        return Err(JoinRefusal::ForeignIssuer.into());
    } else if issuers.len() >= ISSUERS_MAX {
        return Err(Refusal::TooLarge.into());
    }
    issuers.push(IssuerInfo { id, known_to: None });
    let history = tx.cluster()?.cluster.history;
    tx.put(ISSUER, (), &IssuerRecord { certificate, history, issuers });
    tx.put(SECRETS, (), &SecretRecord { issuer: Some(key), ..SecretRecord::read(&tx.state)? });
    Ok(origin::set_to_caller(tx, CredentialId::Issuer(id))?)
}

/// Ends a rotation. Does nothing if a later rotation has ended first.
pub fn revoke_earlier(tx: &mut Transaction<'_>, command: &RevokeIssuers) -> Result<Vec<KeyId>, MetadataError> {
    let mut earlier: Vec<KeyId> = issuers(&tx.state)?.iter().map(|issuer| issuer.id).collect();
    let Some(place) = earlier.iter().position(|id| *id == command.before) else { return Ok(Vec::new()) };
    earlier.truncate(place);
    for id in &earlier {
        revoke(tx, &Revoked::Key(*id))?;
    }
    let history = ISSUER.referred(&tx.state, ())?.history;
    if history != History::default() {
        revoke(tx, &Revoked::IssuersBefore(history))?;
    }
    Ok(earlier)
}

/// Notes that a removed metadata node knows the keys of all issuers so far.
pub fn expose(tx: &mut Transaction<'_>, node: NodeId) -> Result<(), MetadataError> {
    if let Some(mut record) = tx.get(ISSUER, ())? {
        record.issuers.iter_mut().for_each(|issuer| issuer.known_to = Some(node));
        tx.put(ISSUER, (), &record);
    }
    Ok(())
}

/// Returns the issuers that are not revoked. The cluster signs with the last one.
///
/// # Errors
/// The state cannot be read.
pub fn issuers(view: &dyn StateReader) -> Result<Vec<IssuerInfo>, StateError> {
    let mut valid = Vec::new();
    for issuer in ISSUER.get(view, ())?.into_iter().flat_map(|record| record.issuers) {
        if !is_revoked(view, &Revoked::Key(issuer.id))? {
            valid.push(issuer);
        }
    }
    Ok(valid)
}

/// Returns the certificate and the private key with which the cluster signs.
///
/// # Errors
/// [`JoinRefusal::NoIssuer`], [`JoinRefusal::IssuerLost`].
pub fn signing_issuer(view: &dyn StateReader) -> Result<SetIssuer, MetadataError> {
    let IssuerRecord { certificate, issuers, .. } = ISSUER.get(view, ())?.ok_or(JoinRefusal::NoIssuer)?;
    let id = issuers.last().ok_or_else(|| ISSUER.damaged(()))?.id;
    Ok(SetIssuer { certificate, id, key: SecretRecord::read(view)?.issuer.ok_or(JoinRefusal::IssuerLost)? })
}

/// Returns true if a metadata node with a certificate of the issuer `own` should sign a new one, because the cluster has replaced that
/// issuer. An unknown issuer may be newer than this state, unless it was `made_in` an earlier history.
///
/// # Errors
/// The state cannot be read.
pub fn is_replaced(view: &dyn StateReader, own: KeyId, made_in: History) -> Result<bool, StateError> {
    Ok(ISSUER.get(view, ())?.is_some_and(|record| {
        made_in < record.history || record.issuers.iter().rev().skip(1).any(|earlier| earlier.id == own)
    }))
}

/// Returns for whom a key may be certified again.
///
/// # Errors
/// [`JoinRefusal::UnknownKey`], [`Refusal::NodeRemoved`], and [`Refusal::Revoked`], also for a key that its host has replaced.
pub fn renewable_holder(view: &dyn StateReader, key: KeyId) -> Result<KeyHolder, MetadataError> {
    let holder = HOLDERS.get(view, key)?.ok_or(JoinRefusal::UnknownKey)?;
    if admission::is_ended(view, key, &holder)? || is_replaced_member_key(view, key, &holder)? {
        return Err(Refusal::Revoked.into());
    }
    if let Some(node) = holder.node().filter(|node| node.role == Role::Storage)
        && NODES.get(view, node.id)?.is_some_and(|record| record.mode == NodeMode::Removed)
    {
        return Err(Refusal::NodeRemoved.into());
    }
    Ok(holder)
}

/// Returns true for the key of a metadata node that its host no longer has.
pub fn is_replaced_member_key(view: &dyn StateReader, key: KeyId, holder: &KeyHolder) -> Result<bool, StateError> {
    let (Role::Metadata, Some(name)) = (holder.role, &holder.host) else { return Ok(false) };
    Ok(HOSTS.get(view, name.clone())?.is_none_or(|host| host.nodes.values().all(|current| *current != key)))
}

/// Returns up to [`LIST_PAGE_MAX`] certified keys that follow the key `after`.
///
/// # Errors
/// The state cannot be read.
pub fn holders(view: &dyn StateReader, after: Option<KeyId>) -> Result<Vec<(KeyId, KeyHolder)>, StateError> {
    HOLDERS.range(..).after_key(after).rows(view, LIST_PAGE_MAX)
}

/// Returns the certificate of the last issuer in DER, also if its private key is lost.
///
/// # Errors
/// The state cannot be read.
pub fn issuer_certificate(view: &dyn StateReader) -> Result<Option<Vec<u8>>, StateError> {
    Ok(ISSUER.get(view, ())?.map(|record| record.certificate))
}
