//! Compares a snapshot with a later snapshot, or with the live tree.
//!
//! Every change saves the old row for a snapshot between the two states, so only those saved rows
//! are scanned.

use super::{catalog, root};
use crate::inode::past;
use crate::inode::past_file::PastFile;
use crate::inode::past_view::{PastView, Snapshot};
use crate::record::{InodeRecord, PastKey};
use crate::state::{ENTRIES, INODES, PAST_BY, ROOTS};
use crate::table::{MetadataError, PageBudget, ReadScope, StateError, StateReader};
use dfs_core::model::SnapshotRefusal;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{DiffCursor, DiffPage, DiffSnapshots, Difference, DifferenceKind};

/// Returns one page of the differences between a snapshot and a later one, or the live tree.
pub fn page(
    view: &dyn StateReader,
    root: InodeId,
    request: &DiffSnapshots,
) -> Result<DiffPage, MetadataError> {
    let number_of = |name: &str| -> Result<CommitNumber, MetadataError> {
        Ok(catalog::find(view, root, name)?.ok_or(SnapshotRefusal::NoSuchSnapshot)?.number)
    };
    let from = number_of(&request.from)?;
    let to = request.to.as_deref().map_or(Ok(CommitNumber::NOW), number_of)?;
    let record = ROOTS.referred(view, root)?;
    let deletions = record.deletions;

    // `PAST_BY` indexes the saved rows by snapshot. This builds the lowest key of one snapshot.
    let first_key_of = |number| (root, number, PastKey::Entry(InodeId(0), NameBytes::default()));
    if from > to {
        // A mirror's checkpoint outlasts empty rounds, and equals the snapshots taken meanwhile.
        let checkpoint = record.target().and_then(|target| target.checkpoint);
        if checkpoint.is_some_and(|checkpoint| checkpoint.number == to)
            && PAST_BY.range(first_key_of(to)..first_key_of(from)).keys(view, 1)?.is_empty()
        {
            return Ok(DiffPage::default());
        }
        return Err(SnapshotRefusal::WrongOrder.into());
    }

    // Refuse if a snapshot was deleted since the last page, or is still being cleaned up. Its saved
    // rows move to older snapshots, so the scan could miss them.
    if request.after.as_ref().is_some_and(|after| after.deletions != deletions) {
        return Err(SnapshotRefusal::DeletedMeanwhile.into());
    }
    if root::first_deleted(view, root, from)?.is_some_and(|number| number < to) {
        return Err(Refusal::Unavailable.into());
    }

    view.note_scope(if request.to.is_some() {
        ReadScope::NoLiveFiles
    } else {
        ReadScope::Tree(root)
    });

    let comparison = Comparison {
        view,
        earlier: Snapshot { root, number: from },
        later: Snapshot { root, number: to },
    };
    let mut cursor = request.after.as_ref().map(|after| after.row.clone());
    let mut rows =
        PAST_BY.range(first_key_of(from)..first_key_of(to)).after(cursor.as_deref()).scan();
    let mut page = DiffPage::default();
    let mut budget = PageBudget::new(u32::MAX);

    while let Some((row, ())) = rows.next(view)? {
        let (_, number, key) = &row;
        // A key can have saved values at several snapshots. Report it only at the first one.
        let is_first = !past::numbers(view, key, root)?.has_within(from..*number);
        let differences = match key {
            PastKey::Entry(directory, name) if is_first => comparison.of_entry(*directory, name)?,
            PastKey::Inode(id) if is_first => comparison.of_inode(*id)?,
            PastKey::Entry(..) | PastKey::Inode(_) => Vec::new(),
            // Skip to the next snapshot. The remaining rows describe file contents, whose changes
            // the inodes already show.
            PastKey::Extent(..) | PastKey::Share(..) => {
                rows = PAST_BY
                    .range(first_key_of(CommitNumber(number.0 + 1))..first_key_of(to))
                    .scan();
                continue;
            }
        };

        if !budget.take(differences.iter().map(bytes_of).sum()) {
            page.next = cursor.map(|row| DiffCursor { row, deletions });
            break;
        }
        page.differences.extend(differences);
        cursor = Some(PAST_BY.encode(&row));
    }

    Ok(page)
}

/// Returns the total length of the names in a difference.
fn bytes_of(difference: &Difference) -> usize {
    match &difference.kind {
        DifferenceKind::Renamed(old_name) => difference.name.len() + old_name.len(),
        _ => difference.name.len(),
    }
}

/// Two states of a directory tree that are being compared.
struct Comparison<'v> {
    view: &'v dyn StateReader,
    earlier: Snapshot,
    later: Snapshot,
}

impl Comparison<'_> {
    /// Returns an inode's earlier and later state, if it exists in both.
    fn both(&self, id: InodeId) -> Result<Option<(PastFile, PastFile)>, StateError> {
        Ok(PastFile::read(self.view, self.earlier, id)?
            .zip(PastFile::read(self.view, self.later, id)?))
    }

    /// Returns the removal and the addition of a directory entry, if it changed.
    fn of_entry(
        &self,
        directory: InodeId,
        name: &NameBytes,
    ) -> Result<Vec<Difference>, StateError> {
        let entry_in =
            |side| ENTRIES.get(&PastView::new(self.view, side), (directory, name.clone()));
        let old_target = entry_in(self.earlier)?;
        let new_target = entry_in(self.later)?;
        if old_target == new_target {
            return Ok(Vec::new());
        }

        let mut differences = Vec::new();
        for (side, target, kind) in [
            (self.earlier, old_target, DifferenceKind::Removed),
            (self.later, new_target, DifferenceKind::Added),
        ] {
            let Some(target) = target else { continue };
            let inode = target.inode();

            // Skip renames, which `of_inode` reports.
            if !self
                .both(inode)?
                .is_some_and(|(before, after)| is_renamed(&before.record, &after.record))
            {
                let parent = PastFile::read(self.view, side, directory)?
                    .ok_or_else(|| INODES.damaged(directory))?;
                differences.push(Difference {
                    name: NameBytes::concat(&[&parent.name_below_root(self.view)?, name]),
                    kind,
                    inode,
                });
            }
        }
        Ok(differences)
    }

    /// Returns the rename and the modification of an inode that exists in both states.
    fn of_inode(&self, inode: InodeId) -> Result<Vec<Difference>, StateError> {
        let Some((old_file, new_file)) = self.both(inode)? else { return Ok(Vec::new()) };

        let mut changes = Vec::new();
        if is_renamed(&old_file.record, &new_file.record) {
            changes
                .push((DifferenceKind::Renamed(old_file.name_below_root(self.view)?), &new_file));
        }

        let content = |file: &InodeRecord| {
            let commit = file.version().map(|version| version.commit);
            (commit, file.attributes, file.unfinished.is_some())
        };
        if content(&old_file.record) != content(&new_file.record)
            || old_file.record.extended != new_file.record.extended
        {
            changes.push((DifferenceKind::Modified, &new_file));

            // If a file with hard links has a new first name but still has the former one, report
            // that name as modified too.
            if let Some(old_link) = old_file
                .record
                .first_link()
                .filter(|link| Some(*link) != new_file.record.first_link())
                && let Some(target) = ENTRIES.get(
                    &PastView::new(self.view, self.later),
                    (old_link.directory, old_link.component.clone()),
                )?
                && target.inode() == inode
            {
                changes.push((DifferenceKind::Modified, &old_file));
            }
        }

        changes
            .into_iter()
            .map(|(kind, file)| {
                Ok(Difference { name: file.name_below_root(self.view)?, kind, inode })
            })
            .collect()
    }
}

/// Returns true if an inode's only name has changed.
///
/// The names of a file with hard links are reported as removed and added instead.
fn is_renamed(before: &InodeRecord, after: &InodeRecord) -> bool {
    before.links() == 1 && after.links() == 1 && before.first_link() != after.first_link()
}
