//! The cluster's secrets. Backups contain the secret of all access keys only encrypted for the
//! recovery key.

use super::upgrade;
use crate::record::{SealedSecretRecord, SecretRecord};
use crate::state::{SEALED_SECRET, SECRETS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::model::KeySecret;
use dfs_core::model::encryption::SealedForRoot;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::TokenSecret;
use serde::{Deserialize, Serialize};

/// Stores the cluster's secret, which the leader has encrypted for the recovery key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSealedSecret {
    /// The encrypted secret.
    pub record: SealedSecretRecord,
}

impl RecordSealedSecret {
    /// Returns the command for `secret`, whose encrypted form is `sealed`.
    #[must_use]
    pub fn new(secret: KeySecret, sealed: SealedForRoot) -> RecordSealedSecret {
        let fingerprint = secret.fingerprint();
        RecordSealedSecret { record: SealedSecretRecord { fingerprint, sealed } }
    }
}

impl SecretRecord {
    /// Returns the secrets of a new cluster.
    pub fn new(tokens: TokenSecret) -> SecretRecord {
        SecretRecord {
            tokens,
            keys: KeySecret::of_new_cluster(tokens),
            issuer: None,
            wrapping_key: None,
        }
    }

    /// Reads the secrets. Returns placeholders if there are none, as while restoring a backup.
    pub fn read(view: &dyn StateReader) -> Result<SecretRecord, StateError> {
        Ok(SECRETS.get(view, ())?.unwrap_or_else(|| SecretRecord::new(TokenSecret::HIDDEN)))
    }

    /// Returns the secrets to use after a recovery.
    ///
    /// The token secret is always replaced. The others are kept, so that access keys keep working,
    /// unless the restored state has only the `HIDDEN` placeholders of a backup.
    pub fn recovered(restored: Option<SecretRecord>, tokens: TokenSecret) -> SecretRecord {
        match restored {
            Some(old) if old.tokens != TokenSecret::HIDDEN => SecretRecord { tokens, ..old },
            _ => SecretRecord::new(tokens),
        }
    }
}

/// Returns the cluster's secret, from which the secrets of access keys are derived.
pub fn cluster_secret(view: &dyn StateReader) -> Result<KeySecret, MetadataError> {
    Ok(SECRETS.get(view, ())?.ok_or(Refusal::Unavailable)?.keys)
}

/// Returns the cluster's secret if a backup could contain it encrypted, but would not.
///
/// # Errors
/// The state cannot be read.
pub fn unsealed_secret(view: &dyn StateReader) -> Result<Option<KeySecret>, StateError> {
    if upgrade::format_level(view)? < FormatLevel::RELEASE_0_5 {
        return Ok(None);
    }

    let sealed = SEALED_SECRET.get(view, ())?.map(|record| record.fingerprint);
    let secret = SECRETS.get(view, ())?.map(|secrets| secrets.keys);
    Ok(secret.filter(|secret| sealed != Some(secret.fingerprint())))
}

/// Executes [`RecordSealedSecret`].
pub fn record_sealed(
    tx: &mut Transaction<'_>,
    command: &RecordSealedSecret,
) -> Result<(), MetadataError> {
    tx.put(SEALED_SECRET, (), &command.record);
    Ok(())
}
