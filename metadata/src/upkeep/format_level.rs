//! Raises the format level, and prepares the tables that the new level adds.

use crate::cluster::upgrade;
use crate::inode::trash_loss;
use crate::state::Transaction;
use crate::table::MetadataError;
use dfs_core::format::FormatLevel;
use dfs_core::model::RaiseLevel;

/// Applies [`upgrade::raise`]. Returns false if the cluster has reached the level already.
pub fn raise(tx: &mut Transaction<'_>, command: &RaiseLevel) -> Result<bool, MetadataError> {
    let had_level_4 = tx.state.level < FormatLevel::RELEASE_0_5;
    let is_raised = upgrade::raise(tx, command)?;
    if is_raised && had_level_4 {
        trash_loss::assume_earlier_losses(tx)?;
    }
    Ok(is_raised)
}
