//! Remembers the top-level names that were removed or moved away.
//!
//! Programs may keep writing to a path after its directory disappeared with its last file. A user
//! who created a bucket with that name could read their data. So only an administrator, or the
//! former bucket's owner, may reuse the name for a bucket.
//!
//! Names without an owner are kept forever. That is safe because only users with `write` on the
//! root can add them.

use crate::record::{FormerName, Link};
use crate::state::{FORMER_BUCKET_COUNTS, FORMER_BUCKETS, FORMER_NAMES, Transaction};
use crate::table::{StateError, StateReader};
use dfs_core::limit::FORMER_BUCKETS_PER_OWNER_MAX;
use dfs_core::model::{BucketInfo, BucketName, HOMES};
use dfs_core::types::id::InodeId;

/// Remembers the name of a removed top-level entry, if it is a valid bucket name.
pub fn remember(tx: &mut Transaction<'_>, link: &Link) {
    if link.directory == InodeId::ROOT
        && let Some(name) =
            str::from_utf8(&link.component).ok().and_then(|name| name.parse::<BucketName>().ok())
    {
        tx.put(FORMER_NAMES, name.to_string(), &FormerName::Ownerless);
    }
}

/// Reserves the name of a removed bucket for its owner.
///
/// If the owner already has the maximum number of reserved names, releases the oldest.
pub fn keep_for_owner(
    tx: &mut Transaction<'_>,
    BucketInfo { name, owner, .. }: &BucketInfo,
) -> Result<(), StateError> {
    // Each owner's names form a ring buffer.
    let count = FORMER_BUCKET_COUNTS.get(&tx.state, owner.clone())?.unwrap_or(0);
    let slot = count % FORMER_BUCKETS_PER_OWNER_MAX;
    let record = FormerName::Bucket { owner: owner.clone(), slot };

    // Release the name in the slot, unless its reservation has changed since.
    if let Some(oldest) = FORMER_BUCKETS.get(&tx.state, (owner.clone(), slot))?
        && FORMER_NAMES.get(&tx.state, oldest.to_string())?.as_ref() == Some(&record)
    {
        tx.delete(FORMER_NAMES, oldest.to_string());
    }

    tx.put(FORMER_NAMES, name.to_string(), &record);
    tx.put(FORMER_BUCKETS, (owner.clone(), slot), name);
    tx.put(FORMER_BUCKET_COUNTS, owner.clone(), &(count + 1));
    Ok(())
}

/// Returns true if an ordinary user may create a bucket with this currently unused name.
pub fn is_free_for(
    view: &dyn StateReader,
    name: &BucketName,
    user: &str,
) -> Result<bool, StateError> {
    Ok(match FORMER_NAMES.get(view, name.to_string())? {
        // The name of the directory of user homes is always reserved.
        _ if name.as_str() == HOMES => false,
        None => true,
        // Programs may still write to a name that a file or plain directory had.
        Some(FormerName::Ownerless) => false,
        Some(FormerName::Bucket { owner, .. }) => owner == user,
    })
}
