//! The issuer (the cluster's intermediate certificate authority).

use crate::cluster::origin;
use crate::cluster::revocation::{is_revoked, revoke};
use crate::record::{IssuerRecord, SecretRecord};
use crate::state::{ISSUER, SECRETS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::ISSUERS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{CredentialId, IssuerInfo, JoinRefusal, RevokeIssuers, Revoked, SetIssuer};
use dfs_core::types::id::{History, KeyId, NodeId};

/// Installs a new issuer: the intermediate authority that signs the cluster's certificates.
///
/// Earlier issuers stay valid until they are revoked. The leader has checked the new certificate.
pub fn set(tx: &mut Transaction<'_>, command: &SetIssuer) -> Result<(), MetadataError> {
    let SetIssuer { certificate, id, key } = command.clone();
    let mut issuers = issuers(&tx.state)?;
    // An issuer's key must be new: neither in use nor revoked.
    if issuers.iter().any(|issuer| issuer.id == id) || is_revoked(&tx.state, &Revoked::Key(id))? {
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

/// Completes a rotation: revokes all issuers before the given one, and returns their ids.
///
/// Does nothing if a later rotation has already completed.
pub fn revoke_earlier(
    tx: &mut Transaction<'_>,
    command: &RevokeIssuers,
) -> Result<Vec<KeyId>, MetadataError> {
    let mut earlier_ids: Vec<KeyId> = issuers(&tx.state)?.iter().map(|issuer| issuer.id).collect();
    let Some(position) = earlier_ids.iter().position(|id| *id == command.before) else {
        return Ok(Vec::new());
    };
    earlier_ids.truncate(position);
    for id in &earlier_ids {
        revoke(tx, &Revoked::Key(*id))?;
    }

    // Each recovery starts a new `history`, and may have lost the records of issuers. So also
    // revoke all issuers from earlier histories.
    let history = ISSUER.referred(&tx.state, ())?.history;
    if history != History::default() {
        revoke(tx, &Revoked::IssuersBefore(history))?;
    }
    Ok(earlier_ids)
}

/// Flags all certificate issuers as exposed, because a removed metadata node knows their keys.
pub fn expose(tx: &mut Transaction<'_>, node: NodeId) -> Result<(), MetadataError> {
    if let Some(mut record) = tx.get(ISSUER, ())? {
        for issuer in &mut record.issuers {
            issuer.known_to = Some(node);
        }
        tx.put(ISSUER, (), &record);
    }
    Ok(())
}

/// Returns the issuers that are not revoked. The cluster signs with the last one.
///
/// # Errors
/// The state cannot be read.
pub fn issuers(view: &dyn StateReader) -> Result<Vec<IssuerInfo>, StateError> {
    let mut valid_issuers = Vec::new();
    for issuer in ISSUER.get(view, ())?.into_iter().flat_map(|record| record.issuers) {
        if !is_revoked(view, &Revoked::Key(issuer.id))? {
            valid_issuers.push(issuer);
        }
    }
    Ok(valid_issuers)
}

/// Returns the certificate and the private key with which the cluster signs.
///
/// # Errors
/// [`JoinRefusal::NoIssuer`], [`JoinRefusal::IssuerLost`].
pub fn signing_issuer(view: &dyn StateReader) -> Result<SetIssuer, MetadataError> {
    let IssuerRecord { certificate, issuers, .. } =
        ISSUER.get(view, ())?.ok_or(JoinRefusal::NoIssuer)?;
    let id = issuers.last().ok_or_else(|| ISSUER.damaged(()))?.id;
    Ok(SetIssuer {
        certificate,
        id,
        key: SecretRecord::read(view)?.issuer.ok_or(JoinRefusal::IssuerLost)?,
    })
}

/// Returns true if the certificate issuer `issuer` has been replaced by a newer one.
///
/// A metadata node with a certificate from that issuer should then sign a new one. An unknown
/// issuer may be newer than this state, so it counts as replaced only if its metadata history
/// `made_in` is older than the current issuer's. Each recovery starts a new history.
///
/// # Errors
/// The state cannot be read.
pub fn is_replaced(
    view: &dyn StateReader,
    issuer: KeyId,
    made_in: History,
) -> Result<bool, StateError> {
    let Some(record) = ISSUER.get(view, ())? else { return Ok(false) };
    let mut earlier_issuers = record.issuers.iter().rev().skip(1);
    Ok(made_in < record.history || earlier_issuers.any(|earlier| earlier.id == issuer))
}

/// Returns the newest issuer's certificate in DER, even if its private key is lost.
///
/// # Errors
/// The state cannot be read.
pub fn issuer_certificate(view: &dyn StateReader) -> Result<Option<Vec<u8>>, StateError> {
    Ok(ISSUER.get(view, ())?.map(|record| record.certificate))
}
