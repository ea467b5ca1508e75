//! Turns a directory into a snapshot root, and back into an ordinary directory.
//!
//! A snapshot root is a directory that can have snapshots. No new hard link may cross its boundary.
//! Existing hard links are checked once, before the first snapshot.

use super::allowance;
use crate::inode::{description, fence, inodes, mark, past, usage};
use crate::record::{Link, RootRecord};
use crate::state::{DELETED_SNAPSHOTS, ENTRIES, LINKS, ROOTS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::{deleted_settings, path};
use dfs_core::limit::{SNAPSHOT_NESTING_MAX, SNAPSHOT_ROOTS_MAX, SNAPSHOT_ROWS_PER_ENTRY_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    EntryKind, FileTarget, MirrorRefusal, PrepareSnapshots, RootReadiness, SNAPSHOTS_DIRECTORY,
    SnapshotRefusal, SnapshotSchedule,
};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::{FileName, NameBytes};
use std::collections::BTreeSet;

/// Maximum number of files that a failed hard link check reports.
const NAMED_FILES_MAX: usize = 10;

/// Resolves a request's target to a directory in the live tree.
pub fn directory(view: &dyn StateReader, target: &FileTarget) -> Result<InodeId, MetadataError> {
    let (id, _, record) = path::resolve(view, None, target)?;
    record.directory().ok_or(Refusal::NotDirectory)?;
    path::check_start(view, id)?;
    Ok(id)
}

/// Enables snapshots on a directory, and checks that no hard link leads out of it.
///
/// Each call checks one page of links, and returns `Checking` while more remain.
pub fn prepare(
    tx: &mut Transaction<'_>,
    request: &PrepareSnapshots,
) -> Result<RootReadiness, MetadataError> {
    let (root, mut record) = get_or_create(tx, &request.directory)?;
    let Some(first_file) = record.unchecked_from else { return Ok(RootReadiness::Ready) };

    let LinkCheckPage { crossing_files, next_file } = check_links(&tx.state, root, first_file)?;
    if !crossing_files.is_empty() {
        // Undo the preparation, because this directory cannot have snapshots.
        release_if_unused(tx, root)?;
        return Ok(RootReadiness::CrossingLinks(crossing_files));
    }

    record.unchecked_from = next_file;
    record.since = tx.counters.time;
    tx.put(ROOTS, root, &record);
    Ok(if next_file.is_some() { RootReadiness::Checking } else { RootReadiness::Ready })
}

/// Enables snapshots on a directory if necessary. Fails if its hard links are not fully checked.
pub fn ready(
    tx: &mut Transaction<'_>,
    target: &FileTarget,
) -> Result<(InodeId, RootRecord), MetadataError> {
    let (root, record) = get_or_create(tx, target)?;
    if record.unchecked_from.is_some() {
        Err(SnapshotRefusal::LinksUnchecked.into())
    } else {
        Ok((root, record))
    }
}

/// Returns a directory's snapshot record, and first enables snapshots on it if necessary.
fn get_or_create(
    tx: &mut Transaction<'_>,
    target: &FileTarget,
) -> Result<(InodeId, RootRecord), MetadataError> {
    let root = directory(&tx.state, target)?;
    if let Some(record) = tx.get(ROOTS, root)? {
        return Ok((root, record));
    }
    check_new_root(tx, root)?;

    // Hard links can cross the boundary only if the tree has any, and is not the whole file system.
    let needs_link_check = root != InodeId::ROOT && usage::of_tree(&tx.state, root)?.linked > 0;
    let record = RootRecord {
        user: if tx.request.is_privileged { None } else { Some(tx.request.user.clone()) },
        since: tx.counters.time,
        unchecked_from: needs_link_check.then_some(InodeId(0)),
        ..RootRecord::default()
    };

    tx.put(ROOTS, root, &record);
    tx.counters.snapshot_roots += 1;
    mark::change(tx, root, |marks| marks.has_snapshots = true)?;
    Ok((root, record))
}

/// Checks that the caller may make a directory a snapshot root, which enables snapshots on it.
fn check_new_root(tx: &Transaction<'_>, root: InodeId) -> Result<(), MetadataError> {
    if fence::mirrors_above(&tx.state, root)?.iter().any(|(_, mirror)| mirror.target().is_some()) {
        return Err(MirrorRefusal::NestedRoot.into());
    }

    // Half of the cluster's limit on snapshot roots is reserved for administrators.
    let is_user = !tx.request.is_privileged;
    let roots_max = if is_user { SNAPSHOT_ROOTS_MAX / 2 } else { SNAPSHOT_ROOTS_MAX };
    if tx.counters.snapshot_roots >= roots_max || (is_user && !allowance::admits_root(tx, root)?) {
        return Err(SnapshotRefusal::TooManyRoots.into());
    }

    // Limit the nesting of roots above and below the directory. The last level is reserved for
    // administrators.
    let mut levels = past::find_roots(&tx.state, root)?.len();
    for inner_root in below(tx, root)? {
        levels = levels.max(past::find_roots(&tx.state, inner_root)?.len());
    }
    if levels + usize::from(is_user) >= SNAPSHOT_NESTING_MAX {
        return Err(SnapshotRefusal::TooDeep.into());
    }

    // No file or directory may have the name under which the snapshots will appear.
    for kind in [EntryKind::File, EntryKind::Directory] {
        if ENTRIES
            .contains(&tx.state, path::entry_key(root, SNAPSHOTS_DIRECTORY.as_bytes(), kind))?
        {
            return Err(SnapshotRefusal::NameInUse.into());
        }
    }
    Ok(())
}

/// Returns the directories with snapshots below `directory`, excluding itself.
pub fn below(tx: &Transaction<'_>, directory: InodeId) -> Result<Vec<InodeId>, MetadataError> {
    // Skip the search if possible: the `marked` total includes every directory with snapshots.
    let has_marked = usage::of_tree(&tx.state, directory)?.marked > 0;
    if !has_marked {
        return Ok(Vec::new());
    }

    let mut inner_roots = Vec::new();
    for root in ROOTS.range(..).keys(&tx.state, usize::MAX)? {
        let is_inside = path::find_above(&tx.state, root, |ancestor, _| {
            (ancestor == directory).then_some(root)
        })?
        .is_some();
        if is_inside && root != directory {
            inner_roots.push(root);
        }
    }
    Ok(inner_roots)
}

/// Returns the directories on which the caller enabled snapshots as an ordinary user.
pub fn of_caller(tx: &Transaction<'_>) -> Result<BTreeSet<InodeId>, StateError> {
    let mut roots = ROOTS.range(..).scan();
    let mut own_roots = BTreeSet::new();
    while let Some((root, record)) = roots.next(&tx.state)? {
        if record.user.as_ref() == Some(&tx.request.user) {
            own_roots.insert(root);
        }
    }
    Ok(own_roots)
}

/// The result of checking one page of hard links.
struct LinkCheckPage {
    /// Up to [`NAMED_FILES_MAX`] files that have links both inside and outside of the root.
    crossing_files: Vec<FileName>,
    /// The first file of the next page, or `None` if the check is complete.
    next_file: Option<InodeId>,
}

/// Searches one page of hard links, starting at `first_file`, for links across the root's boundary.
fn check_links(
    view: &dyn StateReader,
    root: InodeId,
    first_file: InodeId,
) -> Result<LinkCheckPage, StateError> {
    let is_inside =
        |link: &Link| past::find_roots(view, link.directory).map(|roots| roots.contains(&root));
    let mut links = LINKS.range((first_file, InodeId(0), NameBytes::default())..).scan();
    let mut crossing_files = Vec::new();
    let mut previous_file = None;
    let mut link_count = 0;

    while let Some(((file, directory, component), ())) = links.next(view)? {
        // End a page only between two files, because a file's links can move before the next page
        // is checked.
        let is_new_file = previous_file.replace(file) != Some(file);
        if is_new_file && link_count >= SNAPSHOT_ROWS_PER_ENTRY_MAX {
            return Ok(LinkCheckPage { crossing_files, next_file: Some(file) });
        }
        link_count += 1;

        // Compare each additional link with the file's first one. They cross the boundary if
        // exactly one is inside the root.
        let record = inodes::referred(view, file)?;
        let link = Link { directory, component };
        let first_link = record.first_link().unwrap_or(&link);
        let inner_link = match (is_inside(first_link)?, is_inside(&link)?) {
            (true, false) => first_link,
            (false, true) => &link,
            _ => continue,
        };

        let name = description::whole_name(view, inner_link)?;
        if crossing_files.len() < NAMED_FILES_MAX && !crossing_files.contains(&name) {
            crossing_files.push(name);
        }
    }

    Ok(LinkCheckPage { crossing_files, next_file: None })
}

/// Returns true if a directory has no snapshots, schedule, mirror role or pending snapshot cleanup.
///
/// An open mirror round uses all roots in its target, because it relies on their boundaries.
pub fn is_unused(
    view: &dyn StateReader,
    root: InodeId,
    record: &RootRecord,
) -> Result<bool, StateError> {
    Ok(record.snapshots.is_empty()
        && record.mirror.is_none()
        && record.schedule == SnapshotSchedule::default()
        && first_deleted(view, root, CommitNumber(0))?.is_none()
        && !fence::is_incomplete(view, root)?)
}

/// Returns a directory's first deleted snapshot that still awaits cleanup, starting at `first`.
pub fn first_deleted(
    view: &dyn StateReader,
    root: InodeId,
    first: CommitNumber,
) -> Result<Option<CommitNumber>, StateError> {
    Ok(DELETED_SNAPSHOTS
        .range((root, first)..=(root, CommitNumber::NOW))
        .keys(view, 1)?
        .pop()
        .map(|(_, number)| number))
}

/// Turns a snapshot root back into an ordinary directory if it is unused.
pub fn release_if_unused(tx: &mut Transaction<'_>, root: InodeId) -> Result<(), StateError> {
    if is_unused(&tx.state, root, &ROOTS.referred(&tx.state, root)?)? {
        mark::change(tx, root, |marks| marks.has_snapshots = false)?;
        tx.delete(ROOTS, root);
        deleted_settings::forget_all(tx, root)?;
        tx.counters.snapshot_roots -= 1;
    }
    Ok(())
}
