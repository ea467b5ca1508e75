//! Every stored usage total equals the sum over the records.
//!
//! The metadata updates totals incrementally, and no command repairs them. So one missed update
//! would make `du` and quotas wrong forever. The check adds up the records itself, without the
//! production code.

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::id::InodeId;
use dfs_core::limit::{CHUNKS_PER_GROUP, DEPTH_MAX};
use dfs_core::meta::inspect::{
    Amount, BlobState, Charges, InodePlace, InodeRecord, KeptItem, MarkedDirectories, Retention,
    TrashItem, TreeUsage,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

#[derive(Default)]
pub(super) struct UsageAddsUp;

/// The usage tables, recomputed from the records.
#[derive(Default)]
struct Recount {
    usage: BTreeMap<InodeId, TreeUsage>,
    subdirectories: BTreeSet<(InodeId, InodeId)>,
    charges: BTreeMap<InodeId, Charges>,
    unreported: BTreeMap<String, u64>,
}

impl Recount {
    fn of(tables: &StateTables) -> Recount {
        let mut recount = Recount::default();
        recount.add_inodes(tables);
        recount.add_trash(tables);
        recount.add_bucket_rows(tables);
        recount.add_uploads(tables);
        recount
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
                *usage.unused_bytes = record.unused_bytes().into();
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
    fn add_trash(&mut self, tables: &StateTables) {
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

            match key.retention {
                Retention::Grace | Retention::Brief => {
                    self.charge(&record.marked, bytes, |charges| &mut charges.trash)
                }
                Retention::Purged | Retention::Expired => {
                    self.charge(&record.marked, bytes, |charges| &mut charges.purged)
                }
            }
        }
    }

    /// Charges each open upload to its directories and its user.
    ///
    /// The directories pay for the *reserved* bytes, which were announced or already stored. The
    /// user pays for the *unreported* bytes, which are assigned to nodes but not yet reported as
    /// stored.
    fn add_uploads(&mut self, tables: &StateTables) {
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
            // the possible range.
            let reserved_bytes = upload
                .charge
                .reserved_bytes
                .clamp(announced_bytes, reported_bytes.max(announced_bytes));
            self.charge(&upload.marked, reserved_bytes, |charges| &mut charges.reserved);

            // Charge the user for at least the assigned chunks that the directories' reservation
            // does not cover.
            let covered_bytes =
                reserved_bytes.next_multiple_of(chunk_bytes).min(open.reported * chunk_bytes);
            let uncovered_bytes = placed_bytes.saturating_sub(covered_bytes);
            let unreported_bytes =
                upload.charge.unreported_bytes.clamp(uncovered_bytes, placed_bytes);
            if unreported_bytes > 0 {
                *self.unreported.entry(upload.user.clone()).or_default() += unreported_bytes;
            }
        }
    }
}

/// Compares a stored table with the table derived from the records.
///
/// Returns the number of rows, or an error that names the first difference.
fn compare<K: Ord + Debug, V: PartialEq + Debug>(
    what: &str,
    stored: &BTreeMap<K, V>,
    derived: &BTreeMap<K, V>,
) -> Result<u64, String> {
    match stored.keys().chain(derived.keys()).find(|key| stored.get(key) != derived.get(key)) {
        Some(key) => Err(format!(
            "{what} {key:?}: {:?} is stored, and the records give {:?}",
            stored.get(key),
            derived.get(key)
        )),
        None => Ok(stored.len() as u64),
    }
}

/// Compares the stored usage tables with a recount. Returns the number of compared rows.
fn check_tables(tables: &StateTables) -> Result<u64, String> {
    let recount = Recount::of(tables);
    if let Some((parent, directory)) =
        tables.subdirectories.symmetric_difference(&recount.subdirectories).next()
    {
        return Err(format!(
            "the index and the inode disagree on whether directory {directory} is in {parent}"
        ));
    }

    Ok(compare("usage of directory", &tables.usage, &recount.usage)?
        + compare("charges of directory", &tables.charges, &recount.charges)?
        + compare("unreported bytes of", &tables.unreported, &recount.unreported)?)
}

impl Invariant for UsageAddsUp {
    const NAME: &'static str = "usage-adds-up";
    const STATEMENT: &'static str =
        "Each directory's usage, reservations and trash equal the sums over the records.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        check_tables(&state.tables)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::invariant::tests::state::{DIRECTORY, FILE, consistent};

    /// Returns true if the invariant fails after this change to a consistent state.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut state = consistent();
        change(&mut state);
        check_tables(&state).is_err()
    }

    #[test]
    fn a_sum_that_drifts_is_noticed() {
        // Each change alters either a stored total or the records behind it, but not both.
        let marked = || MarkedDirectories(vec![DIRECTORY]);
        assert!(!fails(|_| ()));
        assert!(fails(|state| state.usage.values_mut().for_each(|usage| usage.stored_bytes += 1)));
        assert!(
            fails(|state| state.usage.remove(&DIRECTORY))
                && fails(|state| state.inodes.remove(&FILE))
        );
        assert!(
            fails(|state| state.subdirectories.clear()) && fails(|state| state.unreported.clear())
        );
        assert!(fails(|state| state
            .uploads
            .values_mut()
            .for_each(|upload| upload.marked = marked())));
        assert!(fails(|state| state.trash.values_mut().for_each(|item| item.marked = marked())));
    }
}
