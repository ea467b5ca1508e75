//! Keeps native writes out of a bucket that their sender may take for an ordinary directory.
//!
//! A native write creates missing parents. So a user could create a bucket under a name that
//! somebody later writes to, and read those files. Such a bucket is *unconfirmed*: it takes native
//! writes only from its owner and from users who have accepted it. A grant proves nothing, because
//! the owner gives it. S3 requests are exempt, because they name a bucket.
//!
//! The record belongs to the directory. It outlasts the bucket, as the owner's grants do.

use super::requester::Requester;
use super::{fence, inodes, mark};
use crate::record::UnconfirmedBucket;
use crate::state::{INODES, Transaction, UNCONFIRMED_BUCKETS, UNCONFIRMED_COUNT};
use crate::table::{StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::DEPTH_MAX;
use dfs_core::model::{ADMINISTRATORS, BucketInfo, ForeignBucket};
use dfs_core::types::id::InodeId;
use std::collections::BTreeSet;

/// Records a bucket with a new directory as unconfirmed, unless an administrator creates it.
pub fn handle_new_bucket(tx: &mut Transaction<'_>, bucket: &BucketInfo) -> Result<(), StateError> {
    if tx.state.level < FormatLevel::RELEASE_0_5 {
        return Ok(());
    }
    let creator = Requester::of(tx)?;
    if creator.is_privileged || creator.groups.contains(ADMINISTRATORS) {
        return Ok(());
    }

    let record = UnconfirmedBucket { owner: bucket.owner.clone(), accepted_by: BTreeSet::new() };
    tx.put(UNCONFIRMED_BUCKETS, bucket.directory, &record);
    let count = UNCONFIRMED_COUNT.get(&tx.state, ())?.unwrap_or(0);
    tx.put(UNCONFIRMED_COUNT, (), &(count + 1));
    Ok(())
}

/// Records a bucket's new owner. The former one can still write, if it gets a grant.
pub fn handle_new_owner(tx: &mut Transaction<'_>, bucket: &BucketInfo) -> Result<(), StateError> {
    if let Some(mut record) = UNCONFIRMED_BUCKETS.get(&tx.state, bucket.directory)? {
        let former_owner = std::mem::replace(&mut record.owner, bucket.owner.clone());
        record.accept(former_owner);
        tx.put(UNCONFIRMED_BUCKETS, bucket.directory, &record);
    }
    Ok(())
}

/// Deletes a directory's record, if it has one.
pub fn forget(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    if UNCONFIRMED_BUCKETS.contains(&tx.state, directory)? {
        tx.delete(UNCONFIRMED_BUCKETS, directory);
        match UNCONFIRMED_COUNT.referred(&tx.state, ())? {
            0 | 1 => tx.delete(UNCONFIRMED_COUNT, ()),
            count => tx.put(UNCONFIRMED_COUNT, (), &(count - 1)),
        }
    }
    Ok(())
}

/// Returns false if no bucket can refuse the requester's writes, so that no path needs a walk.
pub fn may_be_needed(view: &dyn StateReader, requester: &Requester) -> Result<bool, StateError> {
    Ok(!requester.is_signed() && UNCONFIRMED_COUNT.contains(view, ())?)
}

/// Returns the owner of a top-level directory, if the requester has yet to accept it.
pub fn unaccepted_owner(
    view: &dyn StateReader,
    requester: &Requester,
    directory: InodeId,
) -> Result<Option<String>, StateError> {
    if requester.is_signed() {
        return Ok(None);
    }
    let record = UNCONFIRMED_BUCKETS.get(view, directory)?;
    Ok(record.filter(|record| !record.admits(&requester.user)).map(|record| record.owner))
}

/// Returns the bucket at or above an inode, if it refuses the requester's writes.
pub fn refusing_bucket(
    view: &dyn StateReader,
    requester: &Requester,
    inode: InodeId,
) -> Result<Option<ForeignBucket>, StateError> {
    let mut id = inode;
    for _ in 0..=DEPTH_MAX + 1 {
        let Some(record) = inodes::get(view, id)? else { return Ok(None) };

        // An inode without a name belongs to the directories whose grants still apply to it.
        let Some(link) = record.first_link() else {
            let marked = mark::of_inode(view, id, &record)?.0;
            let mut outer = marked.into_iter().filter(|other| ![id, InodeId::ROOT].contains(other));
            let Some(outermost) = outer.next_back().filter(|_| id == inode) else {
                return Ok(None);
            };
            id = outermost;
            continue;
        };
        if link.directory != InodeId::ROOT {
            id = link.directory;
            continue;
        }

        // Only its mirror writes to a target, which an administrator has chosen.
        let Some(owner) = unaccepted_owner(view, requester, id)? else { return Ok(None) };
        let marked = mark::of_inode(view, inode, &inodes::referred(view, inode)?)?;
        if fence::has_read_only(view, &marked)? {
            return Ok(None);
        }
        return Ok(Some(ForeignBucket { name: link.component.clone(), owner }));
    }
    Err(INODES.damaged(id).into())
}
