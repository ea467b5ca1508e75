//! Applies the public access blocks of buckets. See docs/internals/gateway.md.
//!
//! A grant is *public* if it is for `anonymous` or `everyone`. A block makes the public grants in
//! its bucket count for nothing, in every interface. Rights never shrink on the way down the tree,
//! so a block cannot cancel a public grant on the root: the two exclude each other.

use super::{bucket, inodes, mark};
use crate::cluster::query;
use crate::state::{BUCKET_SETTINGS, GRANTS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::{BucketInfo, BucketRefusal, Principal, PublicAccessBlock, Rights};
use dfs_core::types::id::InodeId;

/// Returns the bucket at or above a directory with its block, if it has one.
pub fn block_above(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Option<(InodeId, PublicAccessBlock)>, StateError> {
    if query::counters(view)?.blocked_buckets == 0 {
        return Ok(None);
    }

    let Some(record) = inodes::get(view, directory)? else { return Ok(None) };
    let bucket = bucket::among(view, &mark::of_inode(view, directory, &record)?)?;
    Ok(bucket.and_then(|bucket| Some((bucket.directory, bucket.public_access_block?))))
}

/// Returns the part of a grant's `rights` that no block cancels.
pub fn effective_rights(
    view: &dyn StateReader,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<Rights, StateError> {
    let block = if principal.is_public() { block_above(view, directory)? } else { None };
    let Some((bucket, block)) = block else { return Ok(rights) };
    if block.ignores_acls == block.restricts_policy {
        return Ok(if block.ignores_acls { Rights::NONE } else { rights });
    }

    // Tell the policy's rights from all others.
    let policy_grants = BUCKET_SETTINGS.get(view, bucket)?.unwrap_or_default().granted;
    let policy_grants = policy_grants
        .into_iter()
        .filter(|grant| grant.directory == directory && grant.principal == *principal);
    let (wanted, added) = policy_grants
        .fold((Rights::NONE, Rights::NONE), |(wanted, added), grant| {
            (wanted | grant.wanted, added | grant.added)
        });
    Ok(if block.ignores_acls { rights & wanted } else { rights.without(added) })
}

/// Refuses a new public grant that a block forbids or would cancel.
pub fn check_grant(view: &dyn StateReader, directory: InodeId) -> Result<(), MetadataError> {
    if directory == InodeId::ROOT && query::counters(view)?.blocked_buckets > 0 {
        return Err(BucketRefusal::PublicRoot.into());
    }

    match block_above(view, directory)? {
        Some((_, block)) if block.blocks_acls || block.ignores_acls => {
            Err(BucketRefusal::PublicAccessBlocked.into())
        }
        _ => Ok(()),
    }
}

/// Refuses a block that a public grant on the root would defeat.
pub fn check_root(view: &dyn StateReader) -> Result<(), MetadataError> {
    let grants = GRANTS.get(view, InodeId::ROOT)?.unwrap_or_default().0;
    if grants.keys().any(Principal::is_public) {
        Err(BucketRefusal::PublicRoot.into())
    } else {
        Ok(())
    }
}

/// Replaces a bucket's block. The caller must store `bucket`.
pub fn set_block(
    tx: &mut Transaction<'_>,
    bucket: &mut BucketInfo,
    block: Option<PublicAccessBlock>,
) {
    let count = |block: Option<PublicAccessBlock>| {
        u64::from(block.is_some_and(PublicAccessBlock::has_effect))
    };
    tx.counters.blocked_buckets += count(block);
    tx.counters.blocked_buckets -= count(bucket.public_access_block);
    bucket.public_access_block = block;
}
