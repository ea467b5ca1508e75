//! Changes a metadata state that was restored from a backup or from a single metadata node, before it is used again.
//!
//! The restored state may lack the latest changes. Ids that were given out since must not be used again: storage nodes
//! may have chunks under them. The changes are made while no metadata node runs, so they are not commands in the log.
//!
//! The chunks that the restored state does not know are kept until an operator gives them up ([`DiscardChunks`]).

use crate::id::{BlobNumber, BootId, CommitNumber, History, Incarnation, InodeId, SessionId};
use crate::limit::FREED_VERSIONS_PER_ENTRY_MAX;
use crate::meta::blob::freed;
use crate::meta::cluster::event::RecordEvents;
use crate::meta::cluster::{admission, event, host, query, returned_lists};
use crate::meta::commit::upload;
use crate::meta::commit::upload::UploadRecords;
use crate::meta::inode::{reservation, usage};
use crate::meta::record::{BlobRecord, BlobState, ClusterRecord, NodeRecord, SecretRecord, UploadRecord};
use crate::meta::session::lifetime;
use crate::meta::snapshot::role;
use crate::meta::state::{ABANDONED, BLOBS, CLUSTER, FREED, NODES, SECRETS, Transaction, UPLOADS};
use crate::meta::table::{Changes, MetadataError, StateError, StateReader};
use crate::model::{Decision, Event, RecoveryAdmin};
use crate::refusal::Refusal;
use crate::time::{ClusterTime, WallTime};
use crate::token::TokenSecret;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Minimum number of ids that a recovery skips.
const SKIPPED_IDS: u64 = 1 << 30;
/// Maximum number of blobs, inodes or commits in a second. So recoveries at different times continue with
/// different ids, even if they restore the same backup. Until the year 2242, ids stay below 2^53, so that programs that
/// read the numbers of JSON as floating-point numbers do not round them.
const IDS_PER_SECOND: u64 = 1 << 20;
/// How far a recovery advances cluster time, at least. Requests that were tried before cannot be executed a second time.
const SKIPPED_TIME: Duration = Duration::from_secs(366 * 24 * 60 * 60);
/// How far a recovery advances the incarnations of storage nodes.
const SKIPPED_INCARNATIONS: u64 = 1000;
/// The number of uploads that [`close_uploads`] closes at a time.
const UPLOADS_AT_ONCE: usize = 256;

/// Returns the changes that begin a new history: they skip ids and cluster time that may have been used since the state
/// was saved, end all sessions, and replace the secret of the tokens. Clients then wait for the revocation lists of the storage nodes.
/// `now` is the time of the event that records the recovery.
///
/// # Errors
/// [`Refusal::Unavailable`] if the state belongs to no cluster.
pub fn begin_history(
    view: &dyn StateReader,
    history: History,
    secret: TokenSecret,
    now: WallTime,
) -> Result<Changes, MetadataError> {
    let mut tx = Transaction::open(view)?;
    let mut record = tx.cluster()?;
    reservation::end_all(&mut tx)?;
    lifetime::end_all(&mut tx)?;
    role::doubt_all(&mut tx)?;
    host::forget_recent(&mut tx)?;
    returned_lists::await_all(&mut tx, now)?;
    let counters = &mut tx.counters;
    let first = counters.next_blob;
    let next = |id: u64| (id + SKIPPED_IDS).max(history.number() * IDS_PER_SECOND);
    counters.next_blob = BlobNumber(next(first.0));
    counters.next_inode = InodeId(next(counters.next_inode.0));
    counters.next_commit = CommitNumber(next(counters.next_commit.0));
    counters.next_session = SessionId(next(counters.next_session.0));
    // Small files may have been stored since with ids that were reserved then.
    record.skipped.extend(counters.reserved_now().map(|reserved| reserved.ids.clone()));
    counters.reserved.clear();
    let last_time = counters.time;
    // The last numbers of the list may have been used since, for other content.
    FREED.skip_to(&mut tx.state, next(FREED.bounds(view)?.next))?;
    counters.time = counters.time.plus(SKIPPED_TIME).max(ClusterTime(history.number() * 1000));
    counters.forgotten_before = counters.time;
    // An old copy may have run for a long time before it was noticed, and have let the reservations of lost files expire.
    let was_outdated = counters.history.outdated_by.take().is_some();
    record.skipped.push(if was_outdated { BlobNumber(0) } else { first }..counters.next_blob);
    counters.history.discarded_before = BlobNumber(0);
    record.cluster.history = history;
    record.skipped_time.push(last_time..counters.time);
    tx.put(CLUSTER, (), &record);
    tx.put(SECRETS, (), &SecretRecord::recovered(SECRETS.get(view, ())?, secret));
    // Storage nodes may have lost copies since that the state shows as verified. With another boot id, each of them gets
    // a new incarnation when it registers again.
    for node in query::all_nodes(view)? {
        let (boot, incarnation) = (BootId(!node.boot.0), Incarnation(node.incarnation.0 + SKIPPED_INCARNATIONS));
        tx.put(NODES, node.node, &NodeRecord { boot, incarnation, ..node });
    }
    let events = vec![Event { at: now, decision: Decision::MetadataRecovered { files: tx.counters.files, history } }];
    event::record(&mut tx, &RecordEvents { events })?;
    usage::write(&mut tx)?;
    Ok(tx.into_changes())
}

/// Returns the changes that let an administrator in at once. Call this after [`begin_history`].
///
/// # Errors
/// Fails if the state cannot be read.
pub fn admit_administrator(view: &dyn StateReader, admin: &RecoveryAdmin) -> Result<Changes, StateError> {
    let mut tx = Transaction::open(view)?;
    admission::set_recovery_admin(&mut tx, admin)?;
    Ok(tx.into_changes())
}

/// Returns the changes that close some of the open uploads, or `None` if no upload is open. Call this until it returns
/// `None`.
///
/// An upload cannot continue after a recovery, because its latest placements and reports may be missing. Its chunks are
/// kept: the upload may have been committed since the state was saved.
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
    Ok(Some(tx.into_changes()))
}

/// Gives up the chunks that belong to other histories of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardChunks {
    /// The current history. The command is refused if there has been another recovery since.
    pub history: History,
}

/// Gives up the chunks of other histories, and frees some of the uploads that recoveries have closed. Returns true if the
/// command must be repeated, because there may be more of these uploads.
pub(in crate::meta) fn discard_unknown(
    tx: &mut Transaction<'_>,
    command: &DiscardChunks,
) -> Result<bool, MetadataError> {
    let record = tx.cluster()?;
    if record.cluster.history != command.history {
        return Err(Refusal::OldHistory.into());
    }
    tx.put(CLUSTER, (), &ClusterRecord { skipped: Vec::new(), ..record });
    tx.counters.history.discarded_before = tx.counters.next_blob;
    let uploads = ABANDONED.range(..).rows(&tx.state, FREED_VERSIONS_PER_ENTRY_MAX)?;
    for &(number, blob) in &uploads {
        freed::free(tx, blob)?;
        tx.delete(ABANDONED, number);
    }
    Ok(uploads.len() == FREED_VERSIONS_PER_ENTRY_MAX)
}
