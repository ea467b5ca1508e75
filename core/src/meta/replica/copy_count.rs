//! Counts the live copies of chunks, and finds the names of the files that lack some.

use super::group_facts;
use crate::id::NodeId;
use crate::limit::{COUNTED_GROUPS_MAX, NAMES_PER_CONTENT_MAX};
use crate::location::{Domains, can_improve};
use crate::meta::blob::group_index;
use crate::meta::blob::uses::BlobUsers;
use crate::meta::inode::need::BlobUser;
use crate::meta::inode::requester::Requester;
use crate::meta::record::{BlobState, UploadRecord};
use crate::meta::state::{BLOBS, UPLOADS};
use crate::meta::table::{MetadataError, PageBudget, StateError, StateReader};
use crate::model::{NodeMode, Right};
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::repair::{DegradedBlobs, FileStatus, GroupFacts, GroupScan, ScanRange};
use crate::wire::metadata::{
    ChunkTotals, CountCopies, CountedCopies, DegradedFile, DegradedFiles, FileAtRisk, FileKind,
};
use std::collections::BTreeMap;

/// No key of a group or of its index entries is longer.
const CURSOR_BYTES_MAX: usize = 64;

/// Counts the copies of the next chunks on the storage nodes `live`. Checks the chunks of files with a name. With
/// [`CountCopies::without`], it also checks those of open uploads and of files that can be restored.
///
/// # Errors
/// [`Refusal::Malformed`] for an impossible cursor. Also fails if the state cannot be read.
pub fn count_copies(
    view: &dyn StateReader,
    requester: &Requester,
    request: CountCopies,
    live: &BTreeMap<NodeId, (NodeMode, Domains)>,
) -> Result<CountedCopies, MetadataError> {
    let CountCopies { without, after } = request;
    if after.as_ref().is_some_and(|cursor| cursor.0.len() > CURSOR_BYTES_MAX) {
        return Err(Refusal::Malformed.into());
    }
    let scan = GroupScan { range: without.map_or(ScanRange::All, ScanRange::OnNode), after, number: 0 };
    let (places, next) = group_index::scan_groups(view, &scan, COUNTED_GROUPS_MAX)?;
    let mut groups = group_facts::group_facts(view, &places)?;
    groups
        .retain(|group| group.purpose == FileStatus::Visible || without.is_some() && group.purpose != FileStatus::Gone);
    let mut page = CountedCopies { next, ..CountedCopies::default() };
    let (mut room, mut passed) = (PageBudget::new(u32::MAX), 0);
    for blob in groups.chunk_by(|a, b| a.blob == b.blob) {
        passed += places[passed..].iter().take_while(|(number, _)| *number != blob[0].blob).count();
        let totals = count(blob, without, live);
        if totals.under_replicated > 0 || totals.misplaced > 0 {
            let files = at_risk(view, requester, &blob[0], totals)?;
            if !room.take(files.iter().map(|file| file.name.as_bytes().len()).sum()) {
                // The names are very long. The next page begins with this blob.
                page.next = group_index::scan_groups(view, &scan, passed)?.1;
                break;
            }
            page.files.extend(files);
        }
        page.totals += totals;
        passed += blob.len();
    }
    Ok(page)
}

/// Finds the names of the files that use these blobs. Blobs that nothing uses any more are left out.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn degraded_files(
    view: &dyn StateReader,
    requester: &Requester,
    degraded: &DegradedBlobs,
) -> Result<DegradedFiles, StateError> {
    let (mut files, mut room) = (Vec::<DegradedFile>::new(), PageBudget::new(u32::MAX));
    for (place, lacking) in &degraded.blobs {
        let groups = group_facts::group_facts(view, &[*place])?;
        let Some(group) = groups.first().filter(|group| group.purpose != FileStatus::Gone) else { continue };
        for FileAtRisk { name, kind, copies, .. } in at_risk(view, requester, group, ChunkTotals::default())? {
            // A file can consist of several blobs.
            if let Some(file) = files.iter_mut().find(|file| file.kind == kind && file.name == name) {
                file.lacking += *lacking;
            } else if room.take(name.as_bytes().len()) {
                files.push(DegradedFile { name, kind, copies, lacking: *lacking });
            } else {
                return Ok(DegradedFiles { files, more: true });
            }
        }
    }
    Ok(DegradedFiles { files, more: degraded.more })
}

fn count(groups: &[GroupFacts], without: Option<NodeId>, live: &BTreeMap<NodeId, (NodeMode, Domains)>) -> ChunkTotals {
    let mut totals = ChunkTotals::default();
    for (group, chunk) in groups.iter().flat_map(|group| group.chunks.iter().map(move |chunk| (group, chunk))) {
        let holders = || chunk.copies.iter().filter(|copy| copy.counts).map(|copy| copy.node);
        if without.is_some_and(|without| holders().all(|node| node != without)) {
            continue;
        }
        let others = || holders().filter(|node| Some(*node) != without).filter_map(|node| live.get(&node));
        let copies = others().filter(|(mode, _)| without.is_none() || mode.stays()).count();
        let under_replicated = u64::from(copies < usize::from(group.replication));
        let under_replicated_bytes = under_replicated * u64::from(chunk.length);
        let domains: Vec<Domains> = others().filter(|(mode, _)| mode.stays()).map(|(_, domains)| *domains).collect();
        let free = live.iter().filter(|(node, (mode, _))| *mode == NodeMode::Active && !chunk.is_on(**node));
        let is_misplaced =
            without.is_none() && under_replicated == 0 && can_improve(&domains, free.map(|(_, (_, domains))| *domains));
        totals += ChunkTotals {
            chunks: 1,
            copies: copies as u64,
            misplaced: is_misplaced.into(),
            under_replicated,
            under_replicated_bytes,
            without_active_copy: u64::from(
                group.purpose == FileStatus::Visible && others().all(|(mode, _)| *mode != NodeMode::Active),
            ),
            unavailable: u64::from(others().next().is_none()),
        };
    }
    totals
}

/// Returns up to [`NAMES_PER_CONTENT_MAX`] files with a name that use the blob of a group. If there are none, returns the upload,
/// or one user in the trash.
fn at_risk(
    view: &dyn StateReader,
    requester: &Requester,
    group: &GroupFacts,
    totals: ChunkTotals,
) -> Result<Vec<FileAtRisk>, StateError> {
    let (record, mut files) = (BLOBS.referred(view, group.blob)?, Vec::new());
    if let BlobState::Open(open) = &record.state {
        let UploadRecord { name, marked, .. } = UPLOADS.referred(view, open.nonce)?;
        let is_shown = requester.below(view, &marked)?.has(Right::List);
        let name = if is_shown { name } else { FileName::of_upload(group.blob) };
        return Ok(vec![FileAtRisk { name, kind: FileKind::Upload, copies: group.replication, totals }]);
    }
    let mut users = BlobUsers::of(group.blob, &record);
    while let Some(user) = users.next(view)?.filter(|_| files.len() < NAMES_PER_CONTENT_MAX) {
        let user = BlobUser::read(view, user)?;
        if user.trash().is_none() {
            files.push(FileAtRisk {
                name: user.name(view, requester)?,
                kind: FileKind::Named,
                copies: user.copies(),
                totals,
            });
        } else if group.purpose != FileStatus::Visible {
            return Ok(vec![FileAtRisk {
                name: user.name(view, requester)?,
                kind: FileKind::Removed,
                copies: group.replication,
                totals,
            }]);
        }
    }
    Ok(files)
}
