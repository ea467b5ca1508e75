//! Every stored usage total equals the sum over the records.
//!
//! The metadata updates totals incrementally, and no command repairs them. So one missed update
//! would make `du` and quotas wrong forever. The check adds up the records itself, without the
//! production code.

use super::tables::StateTables;
use super::{compare_keys, compare_rows, forbid};
use dfs_core::limit::{CHUNKS_PER_GROUP, DEPTH_MAX};
use dfs_core::types::id::InodeId;
use dfs_metadata::inspect::{
    Amount, BlobState, Charges, InodePlace, InodeRecord, KeptItem, MarkedDirectories, Retention,
    TrashItem, TrashKey, TreeUsage, UploadCharge,
};
use std::collections::{BTreeMap, BTreeSet};

/// Compares the stored usage tables with a recount. Returns the number of compared rows.
pub fn check(tables: &StateTables) -> Result<u64, String> {
    let recount = Recount::of(tables)?;
    Ok(compare_keys("subdirectories", &tables.subdirectories, &recount.subdirectories)?
        + compare_rows("usage of directory", &tables.usage, &recount.usage)?
        + compare_rows("charges of directory", &tables.charges, &recount.charges)?
        + compare_rows("trash item of directory", &tables.trash_below, &recount.trash_below)?
        + check_quotas(tables)?)
}

/// Checks the quotas against their directories and their trash. Returns the number of quotas.
fn check_quotas(tables: &StateTables) -> Result<u64, String> {
    // A directory with a quota, grants or the like must persist when it is empty.
    let is_transient = |record: &&InodeRecord| {
        record.directory().is_some_and(|state| state.marks.any() && !state.is_kept)
    };
    forbid("a marked directory is not kept", tables.inodes.values().find(is_transient))?;

    let hidden_item = tables.trash_below.keys().find(|(directory, number)| {
        tables.first_trash.get(directory).is_none_or(|first| first > number)
    });
    forbid("a trash item precedes its directory's first item", hidden_item)?;

    check_sorted_trash(tables)?;

    let mut excess_trash = BTreeSet::new();
    for (directory, quota) in &tables.quotas {
        let total = tables.charges.get(directory).copied().unwrap_or_default().trash;
        let spared = tables.sorted_trash.get(directory).map_or_default(|sorted| sorted.spared);
        let exceeds = |limit: Option<u64>, sum: i128| limit.is_some_and(|limit| sum > limit.into());
        for part in [spared, total - spared] {
            if exceeds(quota.bytes, part.bytes) || exceeds(quota.files, part.files) {
                excess_trash.insert(*directory);
            }
        }
    }
    compare_keys("directories with excess trash", &tables.excess_trash, &excess_trash)?;

    let directories = tables.marked_directories(|marks| marks.has_quota);
    compare_keys("quotas", &tables.quotas.keys().copied().collect(), &directories)
}

/// Checks that the queues contain only sorted items, and that the totals are those of the items.
fn check_sorted_trash(tables: &StateTables) -> Result<(), String> {
    let amount = |key| Amount::file(tables.trash[key].stored_bytes);
    let stray_item = tables.trash_queues.iter().find(|((directory, _, number), key)| {
        tables.trash_below.get(&(*directory, *number)) != Some(key)
            || tables.sorted_trash.get(directory).is_none_or(|sorted| sorted.end <= *number)
    });
    forbid("a queue has an item that is not sorted", stray_item)?;

    let wrong_total = tables.sorted_trash.iter().find(|&(&directory, sorted)| {
        let keys = tables.trash_below.range((directory, 0)..(directory, sorted.end));
        let mut spared = keys.fold(Amount::default(), |sum, (_, key)| sum + amount(key));
        let mut queues = BTreeMap::<String, Amount>::new();
        for ((_, writer, _), key) in
            tables.trash_queues.iter().filter(|(row, _)| row.0 == directory)
        {
            *queues.entry(writer.clone()).or_default() += amount(key);
            spared = spared - amount(key);
        }
        spared != sorted.spared || queues != sorted.queues
    });
    forbid("the sorted trash differs from the sum of its items", wrong_total)
}

/// The usage tables, recomputed from the records.
#[derive(Default)]
struct Recount {
    usage: BTreeMap<InodeId, TreeUsage>,
    subdirectories: BTreeSet<(InodeId, InodeId)>,
    charges: BTreeMap<InodeId, Charges>,
    trash_below: BTreeMap<(InodeId, u64), TrashKey>,
}

impl Recount {
    fn of(tables: &StateTables) -> Result<Recount, String> {
        let mut recount = Recount::default();
        recount.add_inodes(tables);
        recount.add_trash(tables)?;
        recount.add_bucket_rows(tables);
        recount.add_uploads(tables)?;
        Ok(recount)
    }

    /// Adds `usage` to a directory and all its ancestors.
    fn add_to_ancestors(&mut self, tables: &StateTables, directory: InodeId, usage: TreeUsage) {
        let parent =
            |directory: &InodeId| Some(tables.inodes.get(directory)?.first_link()?.directory);
        for ancestor in std::iter::successors(Some(directory), parent).take(DEPTH_MAX + 1) {
            *self.usage.entry(ancestor).or_default() += usage;
        }
    }

    /// Adds one file of `bytes` bytes to the charges of each directory in `marked`.
    ///
    /// Marked directories, such as those with a quota, track usage outside their tree. `category`
    /// selects the counter, such as trash or uploads.
    fn charge(
        &mut self,
        marked: &MarkedDirectories,
        bytes: u64,
        category: fn(&mut Charges) -> &mut Amount,
    ) {
        for directory in &marked.0 {
            *category(self.charges.entry(*directory).or_default()) +=
                Amount { bytes: bytes.into(), files: 1 };
        }
    }

    /// Adds each named inode to its ancestors' usage, and charges nameless files that are in use.
    fn add_inodes(&mut self, tables: &StateTables) {
        for (id, record) in &tables.inodes {
            // A file without a name is in use while it is open (`Held`), or is an object version or
            // part (`Kept`).
            if let InodePlace::Held(marked) | InodePlace::Kept(marked) = &record.place {
                self.charge(marked, record.stored_bytes(), |charges| &mut charges.held);
            }

            let Some(first_link) = record.first_link() else { continue };
            let mut usage = TreeUsage::default();
            if let Some(version) = record.version() {
                usage.files = 1;
                usage.linked = (record.links() > 1).into();
                usage.bytes = version.size.into();
                usage.stored_bytes = record.stored_bytes().into();
                usage.unused_bytes = record.unused_bytes().into();
            } else {
                usage.directories = 1;
                usage.marked = record.is_marked().into();
                self.subdirectories.insert((first_link.directory, *id));
            }
            self.add_to_ancestors(tables, first_link.directory, usage);
        }

        // Each additional hard link counts as a file without bytes.
        for (_, directory, _) in &tables.links {
            self.add_to_ancestors(
                tables,
                *directory,
                TreeUsage { files: 1, linked: 1, ..TreeUsage::default() },
            );
        }
    }

    /// Charges each S3 delete marker and multipart upload as one empty file.
    ///
    /// `marked` lists the directories that pay for it, and `held` is their counter for files
    /// without a name.
    fn add_bucket_rows(&mut self, tables: &StateTables) {
        let markers = tables.objects.kept.values().filter_map(|row| match &row.item {
            KeptItem::Marker { marked, .. } => Some(marked),
            KeptItem::File(_) => None,
        });

        for marked in markers.chain(tables.objects.multiparts.values().map(|upload| &upload.marked))
        {
            self.charge(marked, 0, |charges| &mut charges.held);
        }
    }

    /// Charges each trash item's bytes to the directories that it was removed from.
    ///
    /// Fails if an item records another size.
    fn add_trash(&mut self, tables: &StateTables) -> Result<(), String> {
        for (key, record) in &tables.trash {
            let bytes = match record.item {
                TrashItem::Entry(target) => {
                    // Count the bytes only if the inode itself is in the trash under this item. It
                    // may have another name.
                    let inode = tables
                        .inodes
                        .get(&target.inode())
                        .filter(|inode| inode.place == InodePlace::Trash(*key));
                    inode.map_or(0, InodeRecord::stored_bytes)
                }
                TrashItem::Version(id) => {
                    tables.old_versions.get(&id).map_or(0, |old| old.version.totals().stored_bytes)
                }
                TrashItem::Change(_) => 0,
            };
            if record.stored_bytes != bytes {
                return Err(format!("{key:?} has {bytes} bytes, and its record is {record:?}"));
            }

            match key.retention {
                Retention::Grace | Retention::Brief => {
                    self.charge(&record.marked, bytes, |charges| &mut charges.trash);
                    for directory in &record.marked.0 {
                        self.trash_below.insert((*directory, key.number), *key);
                    }
                }
                Retention::Served => {
                    self.charge(&record.marked, bytes, |charges| &mut charges.held)
                }
                Retention::Purged | Retention::Expired => {
                    self.charge(&record.marked, bytes, |charges| &mut charges.purged)
                }
            }
        }
        Ok(())
    }

    /// Charges each open upload to its directories. Fails if its stored charge is impossible.
    ///
    /// The directories pay for the *reserved* bytes, which were announced or already stored. The
    /// user pays for the *unreported* bytes, which are assigned to nodes but not yet reported as
    /// stored.
    fn add_uploads(&mut self, tables: &StateTables) -> Result<(), String> {
        for upload in tables.uploads.values() {
            let Some(blob) = tables.blobs.get(&upload.blob) else { continue };
            let BlobState::Open(open) = &blob.state else { continue };

            let chunk_bytes = u64::from(blob.chunk_size.bytes());
            let full_chunks = open.reported - u64::from(open.short.is_some());
            let reported_bytes =
                full_chunks * chunk_bytes + open.short.map_or(0, |short| u64::from(short.length));
            let announced_bytes = upload.size_hint.unwrap_or(0);
            let placed_bytes = u64::from(open.groups * CHUNKS_PER_GROUP) * chunk_bytes;

            // The stored charge can lag behind the storage nodes' reports, so accept any value in
            // the possible range. The user pays for at least the assigned chunks that the
            // directories' reservation does not cover.
            let UploadCharge { reserved_bytes, unreported_bytes, .. } = upload.charge;
            let covered_bytes =
                reserved_bytes.next_multiple_of(chunk_bytes).min(open.reported * chunk_bytes);
            let possible_reserved = announced_bytes..=reported_bytes.max(announced_bytes);
            let possible_unreported = placed_bytes.saturating_sub(covered_bytes)..=placed_bytes;
            if !possible_reserved.contains(&reserved_bytes)
                || !possible_unreported.contains(&unreported_bytes)
            {
                return Err(format!("the charge of {upload:?} does not fit {open:?}"));
            }

            self.charge(&upload.marked, reserved_bytes, |charges| &mut charges.reserved);
        }
        Ok(())
    }
}
