//! Keeps the sums of usage up to date.
//!
//! Each write of an inode or a link adds its difference to the [`UsageChanges`] of the transaction. At its end, [`write()`] adds
//! them up along the tree as it is then, and writes each sum once. So a move costs two paths, whatever it moves.

use super::{account, inodes, trash};
use crate::id::InodeId;
use crate::limit::DEPTH_MAX;
use crate::meta::record::{
    Amount, ChargeRecord, Charges, InodeBody, InodePlace, InodeRecord, Link, MarkedDirectories, TreeUsage,
};
use crate::meta::state::{
    CHARGES, EXCESS_TRASH, INODES, LINKS, QUOTAS, SUBDIRECTORIES, Transaction, USAGE, UsageChanges,
};
use crate::meta::table::{StateError, StateReader};
use crate::model::{Quota, QuotaKind};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{Add, Sub};

/// What counts against the quota of a directory, or a difference of that.
#[derive(Clone, Copy, Debug, Default)]
pub struct QuotaUsage {
    /// The tree below the directory, and its held files.
    pub used: Amount,
    /// The reservations of its open uploads.
    pub reserved: Amount,
    /// The unused parts of the blobs in the tree, in bytes.
    pub unused_bytes: i128,
}

impl Add for QuotaUsage {
    type Output = QuotaUsage;

    fn add(self, other: QuotaUsage) -> QuotaUsage {
        let unused_bytes = self.unused_bytes + other.unused_bytes;
        QuotaUsage { used: self.used + other.used, reserved: self.reserved + other.reserved, unused_bytes }
    }
}

impl Sub for QuotaUsage {
    type Output = QuotaUsage;

    fn sub(self, other: QuotaUsage) -> QuotaUsage {
        self + QuotaUsage { used: -other.used, reserved: -other.reserved, unused_bytes: -other.unused_bytes }
    }
}

impl QuotaUsage {
    /// Reads the usage of a directory.
    pub fn read(view: &dyn StateReader, directory: InodeId) -> Result<QuotaUsage, StateError> {
        Ok(QuotaUsage::of(of_tree(view, directory)?, charges(view, directory)?))
    }

    /// Returns the usage of a directory with these sums.
    pub fn of(tree: TreeUsage, Charges { held, reserved, .. }: Charges) -> QuotaUsage {
        QuotaUsage { used: tree.amount() + held, reserved, unused_bytes: *tree.unused_bytes }
    }
}

/// Returns the sums over everything below a directory.
pub fn of_tree(view: &dyn StateReader, directory: InodeId) -> Result<TreeUsage, StateError> {
    Ok(USAGE.get(view, directory)?.unwrap_or_default())
}

/// Returns what is charged to a directory outside of its tree.
pub fn charges(view: &dyn StateReader, directory: InodeId) -> Result<Charges, StateError> {
    Ok(CHARGES.get(view, directory)?.unwrap_or_default().charges)
}

/// Returns what an inode adds to the directory of its first link, without what is below it.
pub fn of_inode(record: &InodeRecord) -> TreeUsage {
    match &record.body {
        InodeBody::File(version, _) => TreeUsage {
            files: 1,
            linked: (record.links() > 1).into(),
            bytes: version.size.into(),
            stored_bytes: record.stored_bytes().into(),
            unused_bytes: i128::from(record.unused_bytes()).into(),
            ..TreeUsage::default()
        },
        InodeBody::Directory(state) => {
            TreeUsage { directories: 1, marked: state.marks.any().into(), ..TreeUsage::default() }
        }
    }
}

/// Counts the change of an inode from `old` to `new`. Either is absent if the inode does not exist then.
pub fn handle_inode(
    tx: &mut Transaction<'_>,
    id: InodeId,
    old: Option<&InodeRecord>,
    new: Option<&InodeRecord>,
) -> Result<(), StateError> {
    if old.or(new).is_some_and(|record| record.directory().is_some()) {
        return handle_directory(tx, id, old, new);
    }
    for (file, is_new) in [(old, false), (new, true)] {
        let Some(file) = file else { continue };
        let (usage, held) = (of_inode(file), Charges { held: Amount::file(file.stored_bytes()), ..Charges::default() });
        match &file.place {
            InodePlace::Linked { first, .. } => {
                tx.usage.add_below(first.directory, if is_new { usage } else { -usage })
            }
            InodePlace::Held(marked) | InodePlace::Kept(marked) => {
                tx.usage.charge(marked, if is_new { held } else { -held })
            }
            InodePlace::Trash(key) => trash::set_bytes(tx, *key, if is_new { file.stored_bytes() } else { 0 })?,
            InodePlace::Root => return Err(INODES.damaged(id).into()),
        }
    }
    Ok(())
}

fn handle_directory(
    tx: &mut Transaction<'_>,
    id: InodeId,
    old: Option<&InodeRecord>,
    new: Option<&InodeRecord>,
) -> Result<(), StateError> {
    if new.is_none() && old.and_then(InodeRecord::directory).is_some_and(|state| state.marks.has_quota) {
        set_quota(tx, id, Quota::default());
    }
    let place = |record: &InodeRecord| Some((record.first_link()?.directory, of_inode(record)));
    let (old, new) = (old.and_then(place), new.and_then(place));
    if old == new {
        return Ok(());
    }
    // The differences that wait below the directory are not in this sum. They follow it to its new place.
    let below = of_tree(&tx.state, id)?;
    if let Some((parent, own)) = old {
        tx.usage.add_below(parent, -(own + below));
        tx.delete(SUBDIRECTORIES, (parent, id));
    }
    if let Some((parent, own)) = new {
        tx.usage.add_below(parent, own + below);
        tx.put(SUBDIRECTORIES, (parent, id), &());
    } else if tx.usage.trees.remove(&id).is_some() {
        // The directory is empty now, so these differences cancel its sum, which its parent has just lost.
        tx.delete(USAGE, id);
    }
    Ok(())
}

/// Charges a row of a bucket like a held file without bytes (`files` is 1), or gives that back (-1).
pub fn charge_row(tx: &mut Transaction<'_>, marked: &MarkedDirectories, files: i128) {
    tx.usage.charge(marked, Charges { held: Amount { bytes: 0, files }, ..Charges::default() });
}

/// Records a name of a file other than its first one.
pub fn add_link(tx: &mut Transaction<'_>, file: InodeId, link: Link) {
    tx.usage.add_below(link.directory, TreeUsage::FURTHER_LINK);
    tx.put(LINKS, (file, link.directory, link.component), &());
}

/// Undoes [`add_link`].
pub fn remove_link(tx: &mut Transaction<'_>, file: InodeId, link: Link) {
    tx.usage.add_below(link.directory, -TreeUsage::FURTHER_LINK);
    tx.delete(LINKS, (file, link.directory, link.component));
}

/// Writes the limits of a directory. The caller changes its mark.
pub fn set_quota(tx: &mut Transaction<'_>, directory: InodeId, quota: Quota) {
    if quota == Quota::default() {
        tx.delete(QUOTAS, directory);
    } else {
        tx.put(QUOTAS, directory, &quota);
    }
    // Its trash is compared with the new limits.
    tx.usage.charges.entry(directory).or_default();
}

/// Returns true if a directory has more items or bytes in the trash than its quota allows in the tree.
pub fn has_excess_trash(quota: Option<Quota>, trash: Amount) -> bool {
    let exceeds = |kind| quota.and_then(|quota| quota.limit(kind)).is_some_and(|limit| trash.of(kind) > limit.into());
    QuotaKind::ALL.into_iter().any(exceeds)
}

/// Writes the collected differences to the sums. Returns how they change the usage of each directory with a quota.
pub fn write(tx: &mut Transaction<'_>) -> Result<BTreeMap<InodeId, QuotaUsage>, StateError> {
    let UsageChanges { trees, charges, .. } = &mut tx.usage;
    let (trees, charges) = (std::mem::take(trees), std::mem::take(charges));
    let mut changed = BTreeMap::<InodeId, QuotaUsage>::new();
    for (directory, ancestor) in add_up(&tx.state, trees)? {
        if ancestor.difference == TreeUsage::default() {
            continue;
        }
        match of_tree(&tx.state, directory)? + ancestor.difference {
            sum if sum == TreeUsage::default() => tx.delete(USAGE, directory),
            sum => tx.put(USAGE, directory, &sum),
        }
        if ancestor.is_marked && account::lowest_limits(&tx.state, directory)?.is_some() {
            changed.insert(directory, QuotaUsage::of(ancestor.difference, Charges::default()));
        }
    }
    for (directory, difference) in charges {
        let (mut record, quota) =
            (CHARGES.get(&tx.state, directory)?.unwrap_or_default(), account::lowest_limits(&tx.state, directory)?);
        record.charges += difference;
        write_charges(tx, directory, &record, quota)?;
        if quota.is_some() {
            let usage = changed.entry(directory).or_default();
            usage.used += difference.held;
            usage.reserved += difference.reserved;
        }
    }
    Ok(changed)
}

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
    match (EXCESS_TRASH.contains(&tx.state, directory)?, has_excess_trash(quota, record.charges.trash)) {
        (false, true) => tx.put(EXCESS_TRASH, directory, &()),
        (true, false) => tx.delete(EXCESS_TRASH, directory),
        _ => {}
    }
    Ok(())
}

/// A directory at or above a change.
struct Ancestor {
    parent: Option<InodeId>,
    is_marked: bool,
    /// The sum of the differences below it.
    difference: TreeUsage,
}

/// Adds each difference to its directory and to all above it. Reads each of them once.
fn add_up(
    view: &dyn StateReader,
    differences: BTreeMap<InodeId, TreeUsage>,
) -> Result<BTreeMap<InodeId, Ancestor>, StateError> {
    let mut ancestors = BTreeMap::<InodeId, Ancestor>::new();
    for (start, difference) in differences.into_iter().filter(|(_, difference)| *difference != TreeUsage::default()) {
        let (mut next, mut levels) = (Some(start), 0..=DEPTH_MAX);
        while let Some(directory) = next {
            // There are more levels only if directories contain each other.
            levels.next().ok_or_else(|| INODES.damaged(directory))?;
            let ancestor = match ancestors.entry(directory) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(vacant) => {
                    let (record, state) = inodes::referred_directory(view, directory)?;
                    let parent = record.first_link().map(|link| link.directory);
                    vacant.insert(Ancestor { parent, is_marked: state.marks.any(), difference: TreeUsage::default() })
                }
            };
            ancestor.difference += difference;
            next = ancestor.parent;
        }
    }
    Ok(ancestors)
}
