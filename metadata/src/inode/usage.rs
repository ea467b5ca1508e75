//! Maintains the usage totals of directories.
//!
//! Each write of an inode or a link adds a difference to the transaction's [`UsageChanges`]. When
//! the transaction ends, [`write()`] propagates the differences up the tree and writes each total
//! once. A move therefore updates only the ancestors of its source and its destination, however
//! large the moved tree is.

use super::{account, excess_trash, inodes, overdraft, trash};
use crate::record::{
    Amount, ChargeRecord, Charges, InodeBody, InodePlace, InodeRecord, Link, MarkedDirectories,
    TreeUsage,
};
use crate::state::{
    CHARGES, EXCESS_TRASH, INODES, LINKS, PURGE_EVENTS, QUOTAS, SUBDIRECTORIES, Transaction, USAGE,
    UsageChanges,
};
use crate::table::{StateError, StateReader};
use derive_more::{Add, Sub};
use dfs_core::limit::DEPTH_MAX;
use dfs_core::model::{Quota, QuotaKind};
use dfs_core::types::id::InodeId;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The usage that counts against a directory's quota, or a change in that usage.
#[derive(Clone, Copy, Debug, Default, Add, Sub)]
pub struct QuotaUsage {
    /// The tree below the directory, plus its nameless files, such as deleted files that are still
    /// open.
    pub used: Amount,
    /// The amount that open uploads have reserved.
    pub reserved: Amount,
    /// The unused parts of the blobs in the tree, in bytes.
    pub unused_bytes: i128,
}

impl QuotaUsage {
    /// Reads the usage of a directory.
    pub fn read(view: &dyn StateReader, directory: InodeId) -> Result<QuotaUsage, StateError> {
        Ok(QuotaUsage::of(of_tree(view, directory)?, charges(view, directory)?))
    }

    /// Combines the usage of a directory's tree with that of its nameless files and open uploads.
    pub fn of(tree: TreeUsage, Charges { held, reserved, .. }: Charges) -> QuotaUsage {
        QuotaUsage { used: tree.amount() + held, reserved, unused_bytes: tree.unused_bytes }
    }
}

/// Returns the sums over everything below a directory.
pub fn of_tree(view: &dyn StateReader, directory: InodeId) -> Result<TreeUsage, StateError> {
    Ok(USAGE.get(view, directory)?.unwrap_or_default())
}

/// Returns a directory's charges for items outside of its tree: uploads, held files and trash.
pub fn charges(view: &dyn StateReader, directory: InodeId) -> Result<Charges, StateError> {
    Ok(CHARGES.get(view, directory)?.unwrap_or_default().charges)
}

/// Returns the usage that an inode itself adds to the directory of its first link.
///
/// A directory's contents are not included.
pub fn of_inode(record: &InodeRecord) -> TreeUsage {
    match &record.body {
        InodeBody::File(version, _) => TreeUsage {
            files: 1,
            linked: (record.links() > 1).into(),
            bytes: version.size.into(),
            stored_bytes: record.stored_bytes().into(),
            unused_bytes: i128::from(record.unused_bytes()),
            ..TreeUsage::default()
        },
        InodeBody::Directory(state) => {
            TreeUsage { directories: 1, marked: state.marks.any().into(), ..TreeUsage::default() }
        }
    }
}

/// Records the usage difference between an inode's `old` and `new` records.
///
/// `old` is `None` for a created inode, and `new` is `None` for a deleted one.
pub fn handle_inode(
    tx: &mut Transaction<'_>,
    id: InodeId,
    old: Option<&InodeRecord>,
    new: Option<&InodeRecord>,
) -> Result<(), StateError> {
    if old.or(new).is_some_and(|record| record.directory().is_some()) {
        return handle_directory(tx, id, old, new);
    }

    // Subtract the old record's usage, then add the new record's.
    for (file, is_new) in [(old, false), (new, true)] {
        let Some(file) = file else { continue };
        let usage = of_inode(file);
        let held = Charges { held: Amount::file(file.stored_bytes()), ..Charges::default() };

        match &file.place {
            InodePlace::Linked { first, .. } => {
                tx.usage.add_below(first.directory, if is_new { usage } else { -usage })
            }
            // A file without a name still counts against the quotas of its former ancestors.
            InodePlace::Held(marked) | InodePlace::Kept(marked) => {
                tx.usage.charge(marked, if is_new { held } else { -held })
            }
            InodePlace::Trash(key) => {
                trash::set_bytes(tx, *key, if is_new { file.stored_bytes() } else { 0 })?
            }
            InodePlace::Root => return Err(INODES.damaged(id).into()),
        }
    }
    Ok(())
}

/// Records the usage change when a directory is created, changed, moved or deleted.
///
/// A moved directory takes its tree's usage along, and a deleted one loses its quota.
fn handle_directory(
    tx: &mut Transaction<'_>,
    id: InodeId,
    old: Option<&InodeRecord>,
    new: Option<&InodeRecord>,
) -> Result<(), StateError> {
    if new.is_none()
        && old.and_then(InodeRecord::directory).is_some_and(|state| state.marks.has_quota)
    {
        set_quota(tx, id, Quota::default());
    } else if new.is_none() && old.is_some_and(InodeRecord::is_marked) {
        tx.delete(PURGE_EVENTS, id);
    }

    let parent_and_usage =
        |record: &InodeRecord| Some((record.first_link()?.directory, of_inode(record)));
    let old = old.and_then(parent_and_usage);
    let new = new.and_then(parent_and_usage);
    if old == new {
        return Ok(());
    }

    // The stored total excludes this transaction's pending differences. `write` adds them to the
    // directory's new ancestors.
    let subtree_usage = of_tree(&tx.state, id)?;
    if let Some((parent, own_usage)) = old {
        tx.usage.add_below(parent, -(own_usage + subtree_usage));
        tx.delete(SUBDIRECTORIES, (parent, id));
    }
    if let Some((parent, own_usage)) = new {
        tx.usage.add_below(parent, own_usage + subtree_usage);
        tx.put(SUBDIRECTORIES, (parent, id), &());
    } else if tx.usage.trees.remove(&id).is_some() {
        // Drop the removed directory's pending differences together with its total. They cancel
        // each other, and the total was already subtracted from the parent.
        tx.delete(USAGE, id);
    }
    Ok(())
}

/// Counts a delete marker or a multipart upload as one empty file in these directories' quotas.
///
/// `files` is 1 to add the charge, and -1 to refund it.
pub fn charge_row(tx: &mut Transaction<'_>, marked: &MarkedDirectories, files: i128) {
    tx.usage.charge(marked, Charges { held: Amount { bytes: 0, files }, ..Charges::default() });
}

/// Records an additional hard link to a file.
pub fn add_link(tx: &mut Transaction<'_>, file: InodeId, link: Link) {
    tx.usage.add_below(link.directory, TreeUsage::FURTHER_LINK);
    tx.put(LINKS, (file, link.directory, link.component), &());
}

/// Removes one of a file's additional hard links, and subtracts it from the usage.
pub fn remove_link(tx: &mut Transaction<'_>, file: InodeId, link: Link) {
    tx.usage.add_below(link.directory, -TreeUsage::FURTHER_LINK);
    tx.delete(LINKS, (file, link.directory, link.component));
}

/// Stores a directory's quota. The caller must update the directory's `has_quota` flag.
pub fn set_quota(tx: &mut Transaction<'_>, directory: InodeId, quota: Quota) {
    if quota == Quota::default() {
        tx.delete(QUOTAS, directory);
    } else {
        tx.put(QUOTAS, directory, &quota);
    }

    handle_new_limits(tx, directory);
}

/// Has a directory's trash compared with its limits again. A purge then gets an event of its own.
pub fn handle_new_limits(tx: &mut Transaction<'_>, directory: InodeId) {
    // Add an empty difference, so that `write` visits the directory.
    tx.usage.charges.entry(directory).or_default();
    tx.delete(PURGE_EVENTS, directory);
}

/// Returns true if a directory has more items or bytes in the trash than its quota allows in the
/// tree.
pub fn has_excess_trash(quota: Option<Quota>, trash: Amount) -> bool {
    let exceeds = |kind| {
        quota.and_then(|quota| quota.limit(kind)).is_some_and(|limit| trash.of(kind) > limit.into())
    };
    QuotaKind::ALL.into_iter().any(exceeds)
}

/// Applies the transaction's pending differences to the stored totals.
///
/// Returns the usage change of each affected directory that has a quota.
pub fn write(tx: &mut Transaction<'_>) -> Result<BTreeMap<InodeId, QuotaUsage>, StateError> {
    let UsageChanges { trees, charges, .. } = &mut tx.usage;
    let trees = std::mem::take(trees);
    let charges = std::mem::take(charges);

    // Update the tree totals of the changed directories and of all their ancestors.
    let mut quota_changes = BTreeMap::<InodeId, QuotaUsage>::new();
    for (directory, ancestor) in add_up(&tx.state, trees)? {
        if ancestor.difference == TreeUsage::default() {
            continue;
        }

        match of_tree(&tx.state, directory)? + ancestor.difference {
            sum if sum == TreeUsage::default() => tx.delete(USAGE, directory),
            sum => tx.put(USAGE, directory, &sum),
        }

        // Only a marked directory (one with settings of its own) can have a quota.
        if ancestor.is_marked && account::lowest_limits(&tx.state, directory)?.is_some() {
            quota_changes
                .insert(directory, QuotaUsage::of(ancestor.difference, Charges::default()));
        }
    }

    // Update the usage outside the tree: uploads, nameless files and trash.
    let mut relieved_directories = Vec::new();
    for (directory, difference) in charges {
        // An empty difference stands for new limits.
        if difference.discarded_bytes() < 0 || difference == Charges::default() {
            relieved_directories.push(directory);
        }

        let mut record = CHARGES.get(&tx.state, directory)?.unwrap_or_default();
        let quota = account::lowest_limits(&tx.state, directory)?;
        record.charges += difference;
        write_charges(tx, directory, &record, quota)?;

        if quota.is_some() {
            let usage = quota_changes.entry(directory).or_default();
            usage.used += difference.held;
            usage.reserved += difference.reserved;
        }
    }

    overdraft::repay(tx, relieved_directories)?;
    Ok(quota_changes)
}

/// Stores a directory's usage outside the tree, and records whether its trash exceeds its quota.
fn write_charges(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    record: &ChargeRecord,
    quota: Option<Quota>,
) -> Result<(), StateError> {
    if record.charges == Charges::default() {
        tx.delete(CHARGES, directory);
    } else {
        tx.put(CHARGES, directory, record);
    }

    let was_excessive = EXCESS_TRASH.contains(&tx.state, directory)?;
    let is_excessive =
        excess_trash::is_excessive(&tx.state, directory, quota, record.charges.trash)?;
    match (was_excessive, is_excessive) {
        (false, true) => tx.put(EXCESS_TRASH, directory, &()),
        (true, false) => tx.delete(EXCESS_TRASH, directory),
        _ => {}
    }
    Ok(())
}

/// A directory whose tree contains a change.
struct Ancestor {
    parent: Option<InodeId>,
    is_marked: bool,
    /// The sum of all differences in the directory's tree.
    difference: TreeUsage,
}

/// Adds each difference to its directory and to all ancestors, reading each directory once.
fn add_up(
    view: &dyn StateReader,
    differences: BTreeMap<InodeId, TreeUsage>,
) -> Result<BTreeMap<InodeId, Ancestor>, StateError> {
    let mut ancestors = BTreeMap::<InodeId, Ancestor>::new();
    for (start, difference) in
        differences.into_iter().filter(|(_, difference)| *difference != TreeUsage::default())
    {
        let mut next = Some(start);
        let mut levels = 0..=DEPTH_MAX;
        while let Some(directory) = next {
            // Only a cycle in a damaged tree can exceed the maximum depth.
            levels.next().ok_or_else(|| INODES.damaged(directory))?;

            let ancestor = match ancestors.entry(directory) {
                Entry::Occupied(occupied) => occupied.into_mut(),
                Entry::Vacant(vacant) => {
                    let (record, state) = inodes::referred_directory(view, directory)?;
                    let parent = record.first_link().map(|link| link.directory);
                    vacant.insert(Ancestor {
                        parent,
                        is_marked: state.marks.any(),
                        difference: TreeUsage::default(),
                    })
                }
            };

            ancestor.difference += difference;
            next = ancestor.parent;
        }
    }
    Ok(ancestors)
}
