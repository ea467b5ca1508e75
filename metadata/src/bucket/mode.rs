//! Keeps the local users of a shared mount out of buckets, by the mode of a bucket's directory.
//!
//! The objects keep their usual modes, so that one change of the directory's mode opens them all.

use crate::inode::requester::{NOBODY, Requester, Rules};
use crate::inode::{bucket, fence, inodes, mark};
use crate::state::{BUCKET_MODES, BUCKETS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::attribute;
use dfs_core::format::FormatLevel;
use dfs_core::limit::{LIST_PAGE_MAX, NAMED_OPEN_BUCKETS_MAX};
use dfs_core::model::{
    BucketName, FileMode, FileOwner, PosixPermissions, Right, SetAttributes, SetBucketMode,
};
use dfs_core::types::id::InodeId;

/// The bits that let others list or enter a directory.
const OTHER_ACCESS: u16 = 0o005;

/// The private buckets that all local users of a shared mount can read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenBuckets {
    /// Their number.
    pub count: u64,
    /// The names of the first [`NAMED_OPEN_BUCKETS_MAX`].
    pub names: Vec<BucketName>,
    /// The number of buckets that the search has read.
    pub searched: u32,
}

/// Executes [`SetBucketMode`].
pub fn set(tx: &mut Transaction<'_>, request: &SetBucketMode) -> Result<(), MetadataError> {
    bucket::existing(&tx.state, request.bucket)?;
    attribute::set(tx, &SetAttributes::from(*request))?;
    tx.put(BUCKET_MODES, request.bucket, &());
    Ok(())
}

/// Returns the mode for a new bucket's directory. At level 4, the leader sets it afterwards.
pub fn initial(tx: &Transaction<'_>) -> Option<FileMode> {
    (tx.state.level >= FormatLevel::RELEASE_0_5).then_some(FileMode::PRIVATE_DIRECTORY)
}

/// Gives a private bucket's directory to the Unix account of its new owner, or else to root.
pub fn handle_new_owner(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    owner: Option<FileOwner>,
) -> Result<(), StateError> {
    let mut record = inodes::referred(&tx.state, directory)?;
    let is_private = bucket::has_private_mode(&tx.state, directory, &record)?;
    if !is_private || fence::has_read_only(&tx.state, &mark::above(&tx.state, directory)?)? {
        return Ok(());
    }

    // A mirror cannot remove an owner from its copy, so replace it.
    let root = record.attributes.owner.map(|_| FileOwner { user: 0, group: 0 });
    record.attributes.owner = owner.or(root);
    record.touch(tx.request.time);
    inodes::put(tx, directory, &record)
}

/// Finds the buckets that are not public, but whose mode admits others without anybody's choice.
///
/// # Errors
/// The state cannot be read.
pub fn open_buckets(view: &dyn StateReader) -> Result<OpenBuckets, StateError> {
    let stranger = Requester::read(view, NOBODY, Rules::outside_log(view)?)?.signed(true);
    let mut open = OpenBuckets::default();
    let mut after = None;

    loop {
        let page = BUCKETS.range(..).after_key(after).rows(view, LIST_PAGE_MAX)?;
        let Some((last, _)) = page.last() else { return Ok(open) };
        after = Some(*last);

        for (directory, bucket) in page {
            open.searched += 1;
            if is_open(view, directory, &stranger)? {
                open.count += 1;
                if open.names.len() < NAMED_OPEN_BUCKETS_MAX {
                    open.names.push(bucket.name);
                }
            }
        }
    }
}

fn is_open(
    view: &dyn StateReader,
    directory: InodeId,
    stranger: &Requester,
) -> Result<bool, StateError> {
    if BUCKET_MODES.contains(view, directory)? {
        return Ok(false);
    }
    let record = inodes::referred(view, directory)?;
    let permissions = PosixPermissions::of_directory(&record.attributes, &record.extended);

    // A mirror's copy gets its mode from the source, whose status reports it.
    Ok(permissions.acl.other & OTHER_ACCESS != 0
        && !stranger.in_directory(view, directory)?.has(Right::Read)
        && !fence::has_read_only(view, &mark::above(view, directory)?)?)
}
