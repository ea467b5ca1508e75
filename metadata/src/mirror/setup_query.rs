//! Answers the queries about the setup of a mirrored tree, and about a target's record of it.

use super::setup;
use super::setup_listing::{SetupListing, locate};
use crate::access::{Access, Permit};
use crate::inode::past_view::Snapshot;
use crate::record::SetupEntryRecord;
use crate::snapshot::catalog;
use crate::state::{PREPARED_ITEMS, ROOTS, SETUP_ENTRIES, SETUP_STAMP, SETUPS};
use crate::table::{MetadataError, PageBudget, Record, StateError, StateReader, Table};
use crate::tree::path;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FileTarget, MirrorRefusal, MirrorRole, Right, SetupEntry};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::wire::metadata::{
    DescribeSetup, RecordedPage, RecordedPart, SetupPage, ShowRecordedSetup,
};

/// Returns one page of a tree's setup.
///
/// # Errors
/// The caller neither mirrors the tree nor is an administrator, or the snapshot is gone.
pub fn describe_setup(
    access: &Access<'_>,
    request: &DescribeSetup,
) -> Result<SetupPage, MetadataError> {
    let root = request.root;
    access.require(&FileTarget::Inode(root), Right::List | Right::Read)?;
    path::check_start(access.view, root)?;

    let record = ROOTS.get(access.view, root)?;
    let role = record.as_ref().and_then(|record| Some(&record.mirror.as_ref()?.role));
    let is_mirror_user =
        matches!(role, Some(MirrorRole::Source(source)) if source.users.contains(access.user()));
    if !is_mirror_user && !access.requester.is_privileged {
        return Err(MirrorRefusal::OtherUser.into());
    }

    let mut number = CommitNumber::NOW;
    if let Some(id) = request.snapshot {
        let snapshots = catalog::all(access.view, &record.ok_or(MirrorRefusal::NotSource)?)?;
        number = snapshots.iter().rfind(|info| info.id == id).ok_or(Refusal::NotFound)?.number;
    }

    // A later change may concern a directory that the snapshot lacks.
    let stamp = SETUP_STAMP.get(access.view, ())?.filter(|stamp| *stamp <= number);
    if stamp.is_some() && stamp == request.known_stamp {
        return Ok(SetupPage { stamp, ..SetupPage::default() });
    }

    let tree = Snapshot { root, number };
    let listing = SetupListing::new(access.view, tree, access.requester.is_privileged)?;
    Ok(SetupPage { stamp, ..listing.page(request.cursor.clone())? })
}

/// Checks that the caller runs the mirror into `root`, or is an administrator.
pub fn may_use_recorded_setup(access: &Access<'_>, root: InodeId) -> Result<Permit, MetadataError> {
    let permit = access.require(&FileTarget::Inode(root), Right::Write)?;
    let is_mirror_user = ROOTS
        .get(access.view, root)?
        .is_some_and(|record| record.target().is_some_and(|target| target.user == access.user()));

    if is_mirror_user || access.requester.is_privileged {
        Ok(permit)
    } else {
        Err(MirrorRefusal::OtherUser.into())
    }
}

/// Returns one page of what a current or former target has stored about the setup.
///
/// # Errors
/// The caller neither runs the mirror nor is an administrator.
pub fn show_recorded_setup(
    access: &Access<'_>,
    request: ShowRecordedSetup,
) -> Result<RecordedPage, MetadataError> {
    let view = access.view;
    let root = request.root;
    may_use_recorded_setup(access, root)?;
    path::check_start(view, root)?;

    let Some(record) = SETUPS.get(view, root)? else { return Ok(RecordedPage::default()) };

    let mut page = match request.part {
        RecordedPart::Version => RecordedPage::default(),
        RecordedPart::AsSent => read_page(view, SETUP_ENTRIES, request, |row| Ok(Some(row.entry)))?,
        RecordedPart::Resolved => {
            read_page(view, SETUP_ENTRIES, request, |row| resolve(view, root, row))?
        }
        RecordedPart::Prepared => read_page(view, PREPARED_ITEMS, request, |item| {
            Ok(Some(SetupEntry { item, path: None }))
        })?,
    };
    page.version = Some(record.version);

    if access.requester.is_privileged {
        for (other_root, other) in SETUPS.range(..).rows(view, LIST_PAGE_MAX)? {
            let is_related = other.version.source.cluster == record.version.source.cluster;
            if is_related && other_root != root && path::check_start(view, other_root).is_ok() {
                page.related_roots.push(other_root);
            }
        }
    }
    Ok(page)
}

/// Reads one page of a target's rows, and converts them to entries.
fn read_page<V: Record>(
    view: &dyn StateReader,
    table: Table<(InodeId, u128), V>,
    ShowRecordedSetup { root, after, .. }: ShowRecordedSetup,
    convert: impl Fn(V) -> Result<Option<SetupEntry>, StateError>,
) -> Result<RecordedPage, StateError> {
    let mut page = RecordedPage::default();
    let mut budget = PageBudget::new(u32::MAX);
    let mut rows = table.range(setup::keys_of(root)).after_key(after.map(|id| (root, id))).scan();

    while let Some(((_, id), row)) = rows.next(view)? {
        let entry = convert(row)?;
        if !budget.take(entry.as_ref().map_or(0, SetupEntry::bytes)) {
            return Ok(page);
        }
        page.entries.extend(entry);
        page.next = Some(id);
    }
    Ok(RecordedPage { next: None, ..page })
}

/// Replaces the source's directory in an entry with the target's, which is always in the tree.
fn resolve(
    view: &dyn StateReader,
    root: InodeId,
    SetupEntryRecord { entry, directory }: SetupEntryRecord,
) -> Result<Option<SetupEntry>, StateError> {
    let mut item = entry.item.clone();
    let Some(item_directory) = item.directory_mut() else { return Ok(Some(entry)) };
    let live_tree = Snapshot { root, number: CommitNumber::NOW };

    // A resync or a restore can replace the directory with a new one at the same path.
    for candidate in directory.into_iter().chain(setup::find_directory(view, root, &entry)?) {
        if let Some(place) = locate(view, live_tree, candidate)? {
            *item_directory = candidate;
            return Ok(Some(place.entry(item)));
        }
    }
    Ok(None)
}
