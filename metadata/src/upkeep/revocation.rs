//! Applies the revocations that the leader has checked, such as those that storage nodes return
//! after a recovery.

use super::withdrawal;
use crate::bucket::{lost_lock, setting};
use crate::cluster::{privilege, revocation, unlisted};
use crate::identity::{access_key, issuer, user_change};
use crate::inode::{grants, retention};
use crate::state::{ACCESS_KEYS, Transaction};
use crate::table::MetadataError;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ChangeGrant, FileTarget, Revoked, Rights};
use serde::{Deserialize, Serialize};
use std::ops::BitOr;

/// Adds entries that the leader has checked. Returns how many of them are new.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRevocations {
    /// At most `REVOCATIONS_PAGE_MAX` entries.
    pub entries: Vec<Revoked>,
}

/// Adds missing entries to the revocation list, and returns how many it added.
///
/// Also deletes the users, access keys, rights and privileges that these entries revoke.
pub fn record_revocations(
    tx: &mut Transaction<'_>,
    command: &RecordRevocations,
) -> Result<u64, MetadataError> {
    // Note which entries are new before recording them.
    let mut new_entries = Vec::new();
    for entry in &command.entries {
        if !revocation::is_revoked(&tx.state, entry)? {
            new_entries.push(entry);
        }
    }

    let added_count = add_entries(tx, command)?;
    // A version's lock needs its bucket's configuration, of which only the latest entry counts.
    new_entries.sort_by_key(|entry| !matches!(entry, Revoked::Locking { .. }));
    for entry in new_entries {
        delete_revoked(tx, entry)?;
    }
    Ok(added_count)
}

/// Deletes the user, access key, rights or privilege that a revocation names.
fn delete_revoked(tx: &mut Transaction<'_>, entry: &Revoked) -> Result<(), MetadataError> {
    match entry {
        // Nothing to delete: each request is checked against these entries.
        Revoked::Key(_) | Revoked::Member(_) | Revoked::IssuersBefore(_) => Ok(()),
        Revoked::User(name) => user_change::delete(tx, name),
        Revoked::AccessKey(id, salt) => {
            // The salt tells the revoked key apart from another key with the same id.
            if tx
                .get(ACCESS_KEYS, id.as_str().to_owned())?
                .is_some_and(|key| key.info.salt == *salt)
            {
                access_key::remove(tx, id.as_str())?;
            }
            Ok(())
        }
        Revoked::Privilege { privilege, limit, time } => {
            if privilege::has_changed_since(&tx.state, privilege, *time)? {
                return Ok(());
            }
            withdrawal::reduce(tx, privilege, *limit)
        }
        &Revoked::Retention { version, retention, length_ms } => {
            lost_lock::change_version(tx, version, |tx, object| {
                retention::restore(tx, object, retention, length_ms);
            })
        }
        &Revoked::Locking { bucket, locking, days_max, time } => {
            if retention::locking_listed_at(&tx.state, bucket)? > Some(time) {
                return Ok(());
            }
            lost_lock::set_locking(tx, bucket, locking, days_max)
        }
        &Revoked::Unlisted { kind, .. } => {
            unlisted::await_confirmation(tx, kind);
            Ok(())
        }
        Revoked::Rights { directory, principal, rights, time } => {
            // Keep the rights that were granted again after the recovery.
            let mut rights_by_origin =
                grants::by_origin(&tx.state, *directory, principal, *rights)?;
            rights_by_origin
                .retain(|(_, origin)| origin.as_ref().is_none_or(|origin| origin.time <= *time));
            let Some(removed) =
                rights_by_origin.into_iter().map(|(rights, _)| rights).reduce(BitOr::bitor)
            else {
                return Ok(());
            };

            let directory = FileTarget::Inode(*directory);
            let principal = principal.clone();
            match setting::change_grant(
                tx,
                &ChangeGrant { directory, principal, added: Rights::NONE, removed },
            ) {
                // Ignore a directory that does not exist in the restored state.
                Ok(_) | Err(MetadataError::Refused(Refusal::NotFound)) => Ok(()),
                Err(error) => Err(error),
            }
        }
    }
}

/// Adds the entries that the revocation list lacks, and returns how many were new.
fn add_entries(
    tx: &mut Transaction<'_>,
    command: &RecordRevocations,
) -> Result<u64, MetadataError> {
    // A removed metadata node still knows the certificate signing keys, so flag them as exposed.
    for entry in &command.entries {
        if let Revoked::Member(node) = entry {
            issuer::expose(tx, *node)?;
        }
    }

    let mut new_entries = 0;
    for entry in &command.entries {
        if revocation::revoke(tx, entry)? {
            new_entries += 1;
        }
    }
    Ok(new_entries)
}
