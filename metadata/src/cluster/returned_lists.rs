//! Tracks which storage nodes have reported their revocation lists.
//!
//! The cluster waits for these reports in two cases:
//!
//! - After a recovery, it refuses clients, because only the storage nodes know what was revoked
//!   since the restored state was saved.
//! - After a metadata node's lost key was replaced, the old key's signatures stay valid until no
//!   storage node needs them.

use super::{event, query};
use crate::record::{RecoveryRecord, ReplacedSigners};
use crate::state::{RECOVERY, REPLACED_SIGNERS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{Decision, NodeMode, SkipRevocationLists};
use dfs_core::types::id::{Incarnation, KeyId, NodeId};
use dfs_core::types::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Records that a storage node has returned all entries that the revocation list lacked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordListReport {
    /// The node.
    pub node: NodeId,
    /// The node's incarnation. A recovery changes it, so reports from before the recovery are
    /// refused.
    pub incarnation: Incarnation,
    /// The number of entries that the node has saved with signatures from valid keys.
    pub saved: u64,
}

impl RecordListReport {
    /// Returns true if the cluster still waits for this node's report on its revocation list.
    ///
    /// It waits after a recovery, and after a key that signed the list was replaced. In the second
    /// case, the report counts only if the node has saved the first `listed` entries, which include
    /// that key's revocation.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn is_awaited(&self, view: &dyn StateReader) -> Result<bool, StateError> {
        let signers =
            REPLACED_SIGNERS.get(view, ())?.filter(|signers| self.saved >= signers.listed);
        Ok(awaited(view)?.contains(&self.node)
            || signers.is_some_and(|signers| signers.awaited.contains(&self.node)))
    }
}

/// Records a storage node's report on its revocation list, and stops waiting for that report.
pub fn record(tx: &mut Transaction<'_>, report: &RecordListReport) -> Result<(), MetadataError> {
    // Refuse a report from an earlier incarnation of the node.
    tx.reporter(report.node, report.incarnation)?;
    end_recovery_wait(tx, report.node)?;
    Ok(end_signer_wait(tx, report.node, report.saved)?)
}

/// Stops waiting for these nodes' revocation lists after a recovery, on an administrator's request.
pub fn skip(
    tx: &mut Transaction<'_>,
    SkipRevocationLists { nodes }: &SkipRevocationLists,
) -> Result<(), MetadataError> {
    for &node in nodes {
        tx.node(node)?.ok_or(Refusal::UnknownNode)?;
        if end_recovery_wait(tx, node)? {
            let decision = Decision::RevocationListSkipped { by: tx.request.user.clone(), node };
            event::add(tx, tx.request.received, decision)?;
        }
    }
    Ok(())
}

/// Stops waiting for a removed storage node to report on its revocation list.
pub fn forget_node(tx: &mut Transaction<'_>, node: NodeId) -> Result<(), StateError> {
    end_recovery_wait(tx, node)?;
    // Treat the node as if it had saved the whole list.
    end_signer_wait(tx, node, u64::MAX)
}

/// Stops waiting for a node's revocation list after a recovery. Returns false if not awaited.
fn end_recovery_wait(tx: &mut Transaction<'_>, node: NodeId) -> Result<bool, StateError> {
    let Some(mut recovery) = RECOVERY.get(&tx.state, ())? else { return Ok(false) };
    let was_awaited = recovery.awaited.remove(&node);
    if was_awaited {
        tx.put(RECOVERY, (), &recovery);
    }
    Ok(was_awaited)
}

/// Records that a node has saved `saved_entries` revocations that are signed by valid keys.
///
/// A replaced metadata node key's signatures are accepted until every storage node has saved the
/// list up to that key's revocation (`listed` entries). The last node's report ends this.
fn end_signer_wait(
    tx: &mut Transaction<'_>,
    node: NodeId,
    saved_entries: u64,
) -> Result<(), StateError> {
    if let Some(mut signers) =
        REPLACED_SIGNERS.get(&tx.state, ())?.filter(|signers| saved_entries >= signers.listed)
    {
        signers.awaited.remove(&node);
        if signers.awaited.is_empty() {
            tx.delete(REPLACED_SIGNERS, ());
        } else {
            tx.put(REPLACED_SIGNERS, (), &signers);
        }
    }
    Ok(())
}

/// Records a recovery at `at`. Clients then wait for all storage nodes' revocation lists.
pub fn await_all(tx: &mut Transaction<'_>, at: WallTime) -> Result<(), StateError> {
    let awaited = storage_nodes(&tx.state)?;
    tx.put(RECOVERY, (), &RecoveryRecord { at, admin: None, awaited });
    Ok(())
}

/// Keeps accepting a revoked key's signatures on the revocation list for now.
///
/// This ends when all storage nodes (`awaited`) have saved the list's current entries (`listed`)
/// with a valid key's signature.
pub fn keep_signatures(tx: &mut Transaction<'_>, key: KeyId) -> Result<(), StateError> {
    let mut keys = REPLACED_SIGNERS.get(&tx.state, ())?.unwrap_or_default().keys;
    let awaited = storage_nodes(&tx.state)?;
    keys.insert(key);
    if !awaited.is_empty() {
        tx.put(
            REPLACED_SIGNERS,
            (),
            &ReplacedSigners { keys, listed: tx.counters.revocations, awaited },
        );
    }
    Ok(())
}

/// Returns the ids of all storage nodes that are not removed.
fn storage_nodes(view: &dyn StateReader) -> Result<BTreeSet<NodeId>, StateError> {
    Ok(query::all_nodes(view)?
        .iter()
        .filter(|node| node.mode != NodeMode::Removed)
        .map(|node| node.node)
        .collect())
}

/// Returns true if this revoked key's signatures on pages of the revocation list are still valid.
///
/// # Errors
/// The state cannot be read.
pub fn is_replaced_signer(view: &dyn StateReader, key: KeyId) -> Result<bool, StateError> {
    Ok(REPLACED_SIGNERS.get(view, ())?.is_some_and(|signers| signers.keys.contains(&key)))
}

/// Returns the storage nodes that have not returned their revocation lists since a recovery.
pub fn awaited(view: &dyn StateReader) -> Result<Vec<NodeId>, StateError> {
    Ok(RECOVERY.get(view, ())?.into_iter().flat_map(|recovery| recovery.awaited).collect())
}

/// Fails while storage nodes may still return revocations that a recovery has lost.
///
/// The recovery's administrator is exempt.
///
/// # Errors
/// [`Refusal::RevocationsAwaited`].
pub fn check_lists_returned(
    view: &dyn StateReader,
    sender: Option<KeyId>,
) -> Result<(), MetadataError> {
    let Some(RecoveryRecord { admin, awaited, .. }) = RECOVERY.get(view, ())? else {
        return Ok(());
    };
    let is_recovery_admin = sender.is_some() && sender == admin;

    match awaited.first() {
        Some(&first) if !is_recovery_admin => {
            Err(Refusal::RevocationsAwaited { first, nodes: awaited.len() as u32 }.into())
        }
        _ => Ok(()),
    }
}
