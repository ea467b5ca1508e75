//! Prepares metadata for use after a restore from a backup or from a single metadata node.
//!
//! The restored state may lack the latest changes. Ids that were given out since must not be used
//! again: storage nodes may have chunks under them. The changes are made while no metadata node
//! runs, so they are not commands in the log.
//!
//! Chunks that the restored state does not know are kept until an operator discards them
//! ([`DiscardChunks`]).

use crate::blob::freed;
use crate::cluster::event::{self, RecordEvents};
use crate::cluster::{feed, lease_holder, query, returned_lists, unlisted};
use crate::commit::upload::{self, UploadRecords};
use crate::delegation;
use crate::identity::{access_key, admission, host};
use crate::inode::{reclaimable, reservation, usage};
use crate::mirror::role;
use crate::record::{BlobRecord, BlobState, NodeRecord, SecretRecord, UploadRecord};
use crate::replica::census;
use crate::session::lifetime;
use crate::state::{
    ABANDONED, BLOBS, CLUSTER, FREED, NODES, SEALED_SECRET, SECRETS, Transaction, UPLOADS,
};
use crate::table::{Changes, MetadataError, StateError, StateReader};
use dfs_core::limit::FREED_VERSIONS_PER_ENTRY_MAX;
use dfs_core::model::encryption::{EncryptionKey, SealedForRoot};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::TokenSecret;
use dfs_core::model::{Decision, Event, KeySecret, NodeMode, RecoveryAdmin};
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::{
    BlobNumber, BootId, CommitNumber, History, Incarnation, InodeId, NodeId, SessionId,
};
use dfs_core::types::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Minimum number of ids that a recovery skips.
const SKIPPED_IDS: u64 = 1 << 30;
/// Upper bound on the number of blobs, inodes or commits created per second.
///
/// A recovery derives its first ids from the time, so two recoveries get different ids even if they
/// restore the same backup. Ids stay below 2^53 until the year 2242, so JSON parsers that use
/// floating-point numbers do not round them.
const IDS_PER_SECOND: u64 = 1 << 20;
/// Minimum amount by which a recovery moves cluster time ahead. No age includes the jump.
///
/// The jump prevents retries of earlier requests from being executed a second time.
const SKIPPED_TIME: Duration = Duration::from_secs(366 * 24 * 60 * 60);
/// How far a recovery advances the incarnations of storage nodes.
const SKIPPED_INCARNATIONS: u64 = 1000;
/// The number of uploads that [`close_uploads`] closes at a time.
const UPLOADS_AT_ONCE: usize = 256;

/// Returns the changes that make restored metadata safe to use, and start its new history.
///
/// They skip the ids and cluster time that may have been used since the state was saved, end all
/// sessions, and replace the token secret. Clients then have to wait until the storage nodes return
/// their revocation lists. `now` is the time of the event that records the recovery.
/// `last_entry` is the index of the last log entry that was restored.
///
/// # Errors
/// [`Refusal::Unavailable`] if the state belongs to no cluster.
pub fn begin_history(
    view: &dyn StateReader,
    history: History,
    secret: TokenSecret,
    now: WallTime,
    last_entry: u64,
) -> Result<Changes, MetadataError> {
    let mut tx = Transaction::open(view)?;
    let mut record = tx.cluster()?;

    reservation::end_all(&mut tx)?;
    lifetime::end_all(&mut tx)?;
    lease_holder::remove_all(&mut tx)?;
    delegation::lifetime::remove_all(&mut tx)?;
    record.skipped.extend(delegation::journal::close_all(&mut tx)?);
    reclaimable::settle(&mut tx)?;
    role::mark_all_unconfirmed(&mut tx)?;
    host::forget_recent(&mut tx)?;
    returned_lists::await_all(&mut tx, now)?;
    unlisted::check_restored(&mut tx)?;

    // Skip all ids that the lost changes may have used.
    let counters = &mut tx.counters;
    let first_skipped_blob = counters.next_blob;
    let skip_ahead = |id: u64| (id + SKIPPED_IDS).max(history.number() * IDS_PER_SECOND);
    counters.next_blob = BlobNumber(skip_ahead(first_skipped_blob.0));
    counters.next_inode = InodeId(skip_ahead(counters.next_inode.0));
    counters.next_commit = CommitNumber(skip_ahead(counters.next_commit.0));
    counters.delegations.last_id.0 = skip_ahead(counters.delegations.last_id.0);
    counters.next_session = SessionId(skip_ahead(counters.next_session.0));

    // Also skip the reserved ids: small files may have used them since the state was saved.
    record.skipped.extend(counters.reserved_now().map(|reserved| reserved.ids.clone()));
    counters.reserved.clear();

    // The next positions in the list of freed blobs may have been used too.
    FREED.skip_to(&mut tx.state, skip_ahead(FREED.bounds(view)?.next))?;

    // Jump ahead in cluster time, so that retries of earlier requests are refused. A history's
    // number is a time in seconds, so a later recovery from the same backup jumps further.
    let history_age_s = history.number().saturating_sub(record.cluster.history.number());
    let skipped_s = counters.time.skipped_s() + SKIPPED_TIME.as_secs() + history_age_s;
    counters.time = counters.time.skip_to(skipped_s);
    counters.forgotten_before = counters.time;

    // If the cluster ran on outdated metadata, treat all blob ids as skipped. It may have run for
    // so long that the reservations of lost files expired.
    let was_outdated = counters.history.outdated_by.take().is_some();
    let skipped_from = if was_outdated { BlobNumber(0) } else { first_skipped_blob };
    record.skipped.push(skipped_from..counters.next_blob);

    // Outdated metadata reused log indexes, so any backup of its history may have other entries.
    if !was_outdated {
        record.ancestry.add(BackupId::new(record.cluster.history, last_entry));
    }

    record.cluster.history = history;
    record.recovered_at = Some(counters.time);
    tx.put(CLUSTER, (), &record);
    tx.put(SECRETS, (), &SecretRecord::recovered(SECRETS.get(view, ())?, secret));

    // Change each storage node's boot id, so that it gets a new incarnation when it registers
    // again. It may have lost replicas that the restored state shows as verified.
    for node in query::all_nodes(view)? {
        let boot = BootId(!node.boot.0);
        let incarnation = Incarnation(node.incarnation.0 + SKIPPED_INCARNATIONS);
        let discarded_before = BlobNumber(0);
        tx.put(NODES, node.node, &NodeRecord { boot, incarnation, discarded_before, ..node });
    }

    feed::add_recovery_gaps(&mut tx, now)?;
    let events = vec![Event {
        at: now,
        decision: Decision::MetadataRecovered { files: tx.counters.files, history },
    }];
    event::record(&mut tx, &RecordEvents { events })?;
    usage::write(&mut tx)?;
    census::settle(&mut tx)?;
    Ok(tx.into_changes())
}

/// Returns the changes that give an encrypted cluster its wrapping key back, if a backup lacked it.
///
/// Call this after [`begin_history`]. A state that still has its key keeps it.
///
/// # Errors
/// [`Refusal::Unavailable`] if the state belongs to no cluster.
pub fn restore_wrapping_key(
    view: &dyn StateReader,
    key: EncryptionKey,
) -> Result<Changes, MetadataError> {
    let mut tx = Transaction::open(view)?;
    let secrets = SecretRecord::read(view)?;
    if tx.cluster()?.settings.is_encrypted && secrets.wrapping_key.is_none() {
        tx.put(SECRETS, (), &SecretRecord { wrapping_key: Some(key), ..secrets });
    }
    Ok(tx.into_changes())
}

/// Returns the encrypted secret of the access keys, if the state has it only in that form.
///
/// Call this before [`begin_history`], which gives such a state a new secret.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn sealed_key_secret(view: &dyn StateReader) -> Result<Option<SealedForRoot>, StateError> {
    let is_from_backup = SecretRecord::read(view)?.tokens == TokenSecret::HIDDEN;
    Ok(SEALED_SECRET.get(view, ())?.filter(|_| is_from_backup).map(|record| record.sealed))
}

/// Returns true if a recovery leaves access keys or providers without their secret.
///
/// `new_secret` is the one that the state is to get, if any. Call this before [`begin_history`].
///
/// # Errors
/// Fails if the state cannot be read.
pub fn loses_key_secret(
    view: &dyn StateReader,
    new_secret: Option<KeySecret>,
) -> Result<bool, StateError> {
    let secret = new_secret.unwrap_or(SecretRecord::read(view)?.keys);
    Ok(access_key::made_with(secret, view)?.contains(&false))
}

/// Returns the changes that set the secret of the access keys. Call this after [`begin_history`].
///
/// # Errors
/// Fails if the state cannot be read.
pub fn set_key_secret(view: &dyn StateReader, keys: KeySecret) -> Result<Changes, StateError> {
    let mut tx = Transaction::open(view)?;
    tx.put(SECRETS, (), &SecretRecord { keys, ..SecretRecord::read(view)? });
    Ok(tx.into_changes())
}

/// Returns the changes that give an administrator immediate access.
///
/// Call this after [`begin_history`].
///
/// # Errors
/// Fails if the state cannot be read.
pub fn admit_administrator(
    view: &dyn StateReader,
    admin: &RecoveryAdmin,
) -> Result<Changes, StateError> {
    let mut tx = Transaction::open(view)?;
    admission::set_recovery_admin(&mut tx, admin)?;
    Ok(tx.into_changes())
}

/// Returns the changes that close a batch of open uploads, or `None` if none is open.
///
/// Call this until it returns `None`. An upload cannot continue after a recovery, because its
/// latest placements and reports may be missing. Its chunks are kept: the upload may have been
/// committed since the state was saved.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn close_uploads(view: &dyn StateReader) -> Result<Option<Changes>, StateError> {
    let mut tx = Transaction::open(view)?;
    let uploads = UPLOADS.range(..).rows(view, UPLOADS_AT_ONCE)?;
    if uploads.is_empty() {
        return Ok(None);
    }

    for (nonce, UploadRecord { blob: number, .. }) in uploads {
        let UploadRecords { blob, open, .. } = upload::read(view, number)?;
        tx.put(ABANDONED, number, &freed::uploaded_so_far(number, &blob, &open));
        tx.put(BLOBS, number, &BlobRecord { state: BlobState::Abandoned, ..blob });
        upload::close(&mut tx, nonce)?;
    }

    usage::write(&mut tx)?;
    census::settle(&mut tx)?;
    Ok(Some(tx.into_changes()))
}

/// Discards the chunks that were kept because a metadata recovery may have lost their files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardChunks {
    /// The current history. The command is refused if there has been another recovery since.
    pub history: History,
    /// The storage nodes that the command skips, because their backups are unknown.
    pub offline: BTreeSet<NodeId>,
    /// The backups whose later changes the operator abandons.
    pub abandoned: Vec<BackupId>,
}

/// Allows the deletion of chunks that recoveries left unknown, and frees a batch of the uploads
/// that they closed.
///
/// Returns true if more such uploads may remain, so that the command must be repeated.
pub(crate) fn discard_unknown(
    tx: &mut Transaction<'_>,
    command: &DiscardChunks,
) -> Result<bool, MetadataError> {
    let mut record = tx.cluster()?;
    if record.cluster.history != command.history {
        return Err(Refusal::OldHistory.into());
    }

    for backup in &command.abandoned {
        // Skip a blob number, because a node searches its disk only if `discarded_before` rises.
        tx.counters.next_blob.0 +=
            u64::from(record.ancestry.is_exceeded_by(command.history, *backup));
        record.ancestry.add(*backup);
    }
    tx.put(CLUSTER, (), &record);

    let discarded_before = tx.counters.next_blob;
    for node in query::all_nodes(&tx.state)? {
        if node.mode != NodeMode::Removed && !command.offline.contains(&node.node) {
            tx.put(NODES, node.node, &NodeRecord { discarded_before, ..node });
        }
    }

    // Every node deletes freed blobs, so the closed uploads must wait for the offline nodes.
    if !command.offline.is_empty() {
        return Ok(false);
    }

    let uploads = ABANDONED.range(..).rows(&tx.state, FREED_VERSIONS_PER_ENTRY_MAX)?;
    for &(number, blob) in &uploads {
        freed::free(tx, blob)?;
        tx.delete(ABANDONED, number);
    }

    Ok(uploads.len() == FREED_VERSIONS_PER_ENTRY_MAX)
}
