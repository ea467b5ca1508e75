//! Queries on the cluster itself.

use crate::record::{ClusterRecord, Counters, NodeRecord};
use crate::state::{CLUSTER, COUNTERS, NODES, SECRETS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::STATE_TIME_BEHIND_MAX_MS;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::TokenSecret;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::backup::Ancestry;
use dfs_core::types::id::{ClusterIdentity, NodeId};
use dfs_core::types::time::ClusterTime;
use std::time::Duration;

/// Returns the current write quorum for a chunk that should have `replication` replicas.
pub fn quorum(view: &dyn StateReader, replication: u8) -> Result<WriteQuorum, StateError> {
    quorum_with(view, &counters(view)?, replication)
}

/// Like [`quorum`], for a caller that has read the counters already.
pub fn quorum_with(
    view: &dyn StateReader,
    counters: &Counters,
    replication: u8,
) -> Result<WriteQuorum, StateError> {
    let settings = cluster(view)?.map_or_default(|(_, settings)| settings);
    Ok(WriteQuorum::new(replication, counters.topology, &settings))
}

/// Returns the record of a storage node, or `None` if the node has never registered.
pub fn node(view: &dyn StateReader, node: NodeId) -> Result<Option<NodeRecord>, StateError> {
    NODES.get(view, node)
}

/// Returns the records of all storage nodes, ordered by id.
pub fn all_nodes(view: &dyn StateReader) -> Result<Vec<NodeRecord>, StateError> {
    Ok(NODES.range(..).rows(view, usize::MAX)?.into_iter().map(|(_, node)| node).collect())
}

/// Returns the state's cluster time: the highest time of all applied log entries.
pub fn time(view: &dyn StateReader) -> Result<ClusterTime, StateError> {
    Ok(counters(view)?.time)
}

/// Returns the cluster's identity and settings, or `None` if it is not initialised.
pub fn cluster(
    view: &dyn StateReader,
) -> Result<Option<(ClusterIdentity, ClusterSettings)>, StateError> {
    Ok(CLUSTER.get(view, ())?.map(|record: ClusterRecord| (record.cluster, record.settings)))
}

/// Returns how much of each earlier history was restored, or abandoned by an operator.
pub fn ancestry(view: &dyn StateReader) -> Result<Ancestry, StateError> {
    Ok(CLUSTER.get(view, ())?.map_or_default(|record| record.ancestry))
}

/// Returns the secret that storage nodes' keys derive from, or `None` before initialisation.
pub fn token_secret(view: &dyn StateReader) -> Result<Option<TokenSecret>, StateError> {
    Ok(SECRETS.get(view, ())?.map(|secrets| secrets.tokens))
}

/// Returns the wrapping key, or `None` if the cluster is not encrypted.
///
/// # Errors
/// [`Refusal::Unavailable`] if the state cannot tell, so that nothing is left unencrypted by
/// mistake.
pub fn wrapping_key(view: &dyn StateReader) -> Result<Option<EncryptionKey>, MetadataError> {
    let (_, settings) = cluster(view)?.ok_or(Refusal::Unavailable)?;
    if !settings.is_encrypted {
        return Ok(None);
    }

    let key = SECRETS.get(view, ())?.and_then(|secrets| secrets.wrapping_key);
    Ok(Some(key.filter(|key| *key != EncryptionKey::HIDDEN).ok_or(Refusal::Unavailable)?))
}

/// Returns true if an idle leader has to write [`Tick`](crate::Tick) commands.
///
/// Kept request results and open uploads expire by cluster time, so it must advance. Cluster time
/// must also stay close to the leader's clock, so that a new request is never mistaken for an old
/// retry. New parity counts as backed up only once a backup has an entry from a later second.
pub fn needs_ticks(view: &dyn StateReader, now: ClusterTime) -> Result<bool, StateError> {
    let counters = counters(view)?;
    let is_behind = now.since(counters.time) >= Duration::from_millis(STATE_TIME_BEHIND_MAX_MS);
    let has_deadlines = counters.oldest_request.is_some() || counters.open_uploads > 0;
    Ok(is_behind || has_deadlines || counters.coding.building_bytes > 0)
}

/// Returns the counters of the cluster, such as the number of files.
pub fn counters(view: &dyn StateReader) -> Result<Counters, StateError> {
    Ok(COUNTERS.get(view, ())?.unwrap_or_default())
}
