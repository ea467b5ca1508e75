//! The cluster's format level. No code of `apply` depends on the levels that its own build supports.

use super::{query, unlisted};
use crate::record::ClusterRecord;
use crate::state::{CLUSTER, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::format::build::Build;
use dfs_core::limit::USER_REVOCATIONS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{NodeMode, RaiseLevel, WithdrawalKind};
use dfs_core::types::id::NodeName;

/// Returns the cluster's format level, or the oldest level before initialisation.
///
/// # Errors
/// The state cannot be read.
pub fn format_level(view: &dyn StateReader) -> Result<FormatLevel, StateError> {
    Ok(CLUSTER.get(view, ())?.map_or_default(|cluster| cluster.level))
}

/// Checks that a node with this build can run at `level`.
///
/// # Errors
/// [`Refusal::LevelUnsupported`].
pub fn check_build(node: NodeName, build: Build, level: FormatLevel) -> Result<(), Refusal> {
    build.levels.check(level).map_err(|unsupported| Refusal::LevelUnsupported { node, unsupported })
}

/// Raises the format level, if the last registered build of every storage node supports it.
///
/// The leader has already checked the metadata nodes. Returns false if the cluster has reached the
/// level already.
pub fn raise(tx: &mut Transaction<'_>, command: &RaiseLevel) -> Result<bool, MetadataError> {
    let cluster = tx.cluster()?;
    let level = command.level;
    if level <= cluster.level {
        return Ok(false);
    }

    for node in
        query::all_nodes(&tx.state)?.into_iter().filter(|node| node.mode != NodeMode::Removed)
    {
        check_build(NodeName::storage(node.node), node.build, level)?;
    }

    let may_have_overflowed =
        cluster.level < FormatLevel::RELEASE_0_5 && tx.counters.revocations >= USER_REVOCATIONS_MAX;
    tx.state.level = level;
    tx.put(CLUSTER, (), &ClusterRecord { level, ..cluster });

    // Level 4 left no trace of the withdrawals that did not fit in the revocation list.
    if may_have_overflowed {
        unlisted::record(tx, WithdrawalKind::Rights)?;
    }
    Ok(true)
}
