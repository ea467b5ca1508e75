//! Records what other clients change under a revoked delegation, and checks its late changes.
//!
//! A revoked delegation blocks nobody. Its mount may still store a deferred change if nobody else
//! has used the same [names](WriteSet::names) since. A name that is free again does not qualify:
//! somebody may have taken it as a lock, done the work, and removed it (docs/internals/leases.md).
//!
//! Reads and refused commands are not recorded.

use super::index;
use super::write_set::WriteSet;
use crate::state::{DELEGATION_INDEX, DELEGATIONS, REVOKED_DIRECTORIES, Transaction, USED_NAMES};
use crate::table::{StateError, StateReader};
use crate::tree::path;
use dfs_core::format::encoding;
use dfs_core::limit::USED_NAMES_MAX;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{DelegationId, InodeId};
use dfs_core::types::name::NameBytes;

/// Returns the revoked delegations under which a directory may still be changed.
pub fn in_directory(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Vec<DelegationId>, StateError> {
    let keys = (directory, DelegationId(0))..=(directory, DelegationId(u64::MAX));
    let keys = REVOKED_DIRECTORIES.range(keys).keys(view, usize::MAX)?;
    Ok(keys.into_iter().map(|(_, id)| id).collect())
}

/// Records a command's writes in all revoked delegations that they affect, except the sender's.
pub fn record(
    tx: &mut Transaction<'_>,
    writes: &WriteSet,
    own_id: Option<DelegationId>,
) -> Result<(), StateError> {
    if tx.counters.delegations.revoked == 0 {
        return Ok(());
    }

    for name @ (directory, _) in &writes.names {
        for id in in_directory(&tx.state, *directory)? {
            if Some(id) != own_id {
                record_name(tx, id, name)?;
            }
        }
    }

    for &directory in &writes.moved_directories {
        for id in index::in_tree(&tx.state, directory)? {
            if Some(id) != own_id {
                tx.put(DELEGATION_INDEX, (id, directory), &true);
            }
        }
    }
    Ok(())
}

/// Returns true if a deferred change conflicts with what others have done since the revocation.
pub fn has_conflict(
    view: &dyn StateReader,
    id: DelegationId,
    writes: &WriteSet,
) -> Result<bool, StateError> {
    for name in &writes.names {
        if USED_NAMES.contains(view, (id, digest_of(name)))? {
            return Ok(true);
        }
    }

    // A late `rm -r` must not empty a tree that somebody has published by renaming it.
    for &directory in &writes.reduced_directories {
        for root in path::ancestors_of(view, directory)?.into_iter().chain([directory]) {
            if DELEGATION_INDEX.get(view, (id, root))? == Some(true) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the keys of a delegation's rows in [`USED_NAMES`].
pub fn used_names(
    view: &dyn StateReader,
    id: DelegationId,
) -> Result<Vec<(DelegationId, u128)>, StateError> {
    USED_NAMES.range((id, 0)..=(id, u128::MAX)).keys(view, usize::MAX)
}

/// Records one name. If it does not fit, the delegation loses the name's whole directory.
fn record_name(
    tx: &mut Transaction<'_>,
    id: DelegationId,
    name @ (directory, _): &(InodeId, NameBytes),
) -> Result<(), StateError> {
    let key = (id, digest_of(name));
    if USED_NAMES.contains(&tx.state, key)? {
        return Ok(());
    }

    let mut record = DELEGATIONS.referred(&tx.state, id)?;
    if record.used_names < USED_NAMES_MAX {
        record.used_names += 1;
        tx.put(DELEGATIONS, id, &record);
        tx.put(USED_NAMES, key, &());
    } else {
        tx.delete(REVOKED_DIRECTORIES, (*directory, id));
    }
    Ok(())
}

/// Shortens a name to a fixed size, so that long names cannot inflate the state.
fn digest_of(name: &(InodeId, NameBytes)) -> u128 {
    let Digest(bytes) = Digest::of(&encoding::encode(name));
    u128::from_be_bytes(*bytes.first_chunk().expect("a digest has 32 bytes"))
}
