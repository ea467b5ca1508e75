//! Counts the live copies of chunks, and names the references that lack some.

use super::group_facts;
use crate::id::NodeId;
use crate::limit::{COUNTED_GROUPS_MAX, NAMES_PER_CONTENT_MAX};
use crate::location::{Domains, can_improve};
use crate::meta::blob::group_index;
use crate::meta::inode::need::{BlobNeeds, Demand};
use crate::meta::inode::reference::BlobReferences;
use crate::meta::inode::requester::Requester;
use crate::meta::state::BLOBS;
use crate::meta::table::{MetadataError, PageBudget, StateError, StateReader};
use crate::model::{NodeMode, ReferenceRole};
use crate::refusal::Refusal;
use crate::repair::{DegradedBlobs, FileStatus, GroupFacts, GroupId, GroupScan, ScanRange};
use crate::wire::metadata::{
    ChunkTotals, CountCopies, CountedCopies, DegradedFile, DegradedFiles, FileAtRisk, FileKind, ReferenceAtRisk,
};
use std::collections::BTreeMap;

/// No key of a group or of its index entries is longer.
const CURSOR_BYTES_MAX: usize = 64;

/// Counts the copies of the next chunks on the storage nodes `live`. The totals have the chunks whose loss raises the alarm.
/// With [`CountCopies::without`], they have all that a drain waits for. [`CountedCopies::others`] has the remaining references.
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
    // The data chunks show the state of their stripes. So count parity groups only for a node that is being drained or removed.
    groups.retain(|group| group.purpose != FileStatus::Gone && (without.is_some() || !group.group.is_parity()));
    let mut page = CountedCopies { next, ..CountedCopies::default() };
    let (mut room, mut passed) = (PageBudget::new(u32::MAX), 0);
    for blob in groups.chunk_by(|a, b| a.blob == b.blob) {
        passed += places[passed..].iter().take_while(|(number, _)| *number != blob[0].blob).count();
        let (counted, others) = split(view, blob, without, live)?;
        let (totals, other_totals) = (count(&counted, without, live), count(&others, without, live));
        // An upload gets its last copies later, so it is at risk only if a chunk is unavailable.
        let is_upload = matches!(blob[0].purpose, FileStatus::Upload { .. });
        let lacking = if is_upload { other_totals.unavailable } else { other_totals.under_replicated };
        let listed = |groups: &[GroupFacts], totals, is_at_risk: bool| {
            let lost = groups.iter().find(|group| count(std::slice::from_ref(group), without, live).unavailable > 0);
            let lost = lost.map(|group| (group.blob, group.group.data()));
            if is_at_risk { at_risk(view, requester, &blob[0], totals, lost) } else { Ok(Vec::new()) }
        };
        let files = listed(&counted, totals, totals.under_replicated > 0 || totals.misplaced > 0)?;
        // List a blob only once: in `others` only if it is not in `files`.
        let others = listed(&others, other_totals, lacking > 0 && files.is_empty())?;
        let name_bytes: usize = files.iter().chain(&others).map(|file| 2 * file.name.as_bytes().len()).sum();
        if name_bytes > 0 && !room.take(name_bytes) {
            // The names are very long. The next page begins with this blob.
            page.next = group_index::scan_groups(view, &scan, passed)?.1;
            break;
        }
        page.files.extend(files);
        page.others.extend(others);
        page.totals += totals;
        passed += blob.len();
    }
    Ok(page)
}

/// Splits the groups of a blob into the chunks that the totals count, and the others.
fn split(
    view: &dyn StateReader,
    groups: &[GroupFacts],
    without: Option<NodeId>,
    live: &BTreeMap<NodeId, (NodeMode, Domains)>,
) -> Result<(Vec<GroupFacts>, Vec<GroupFacts>), StateError> {
    let GroupFacts { blob, purpose, .. } = groups[0];
    if purpose != FileStatus::Visible && without.is_none() {
        return Ok((Vec::new(), groups.to_vec()));
    }
    if purpose != FileStatus::Removed
        || !BlobNeeds::read(view)?.of(view, blob, &BLOBS.referred(view, blob)?)?.is_given_up
    {
        return Ok((groups.to_vec(), Vec::new()));
    }
    let domains = |node| live.get(&node).map(|(_, domains)| *domains);
    let parts = groups.iter().map(|group| {
        let (chunks, lost) = group.chunks.iter().cloned().partition(|chunk| group.worth(chunk, &domains).copies > 0);
        (group.with_chunks(chunks), group.with_chunks(lost))
    });
    Ok(parts.unzip())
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
        for file in at_risk(view, requester, group, ChunkTotals::default(), None)? {
            let (reference, FileAtRisk { name, kind, copies, .. }) = (file.reference().cloned().into(), file);
            // A file can consist of several blobs.
            if let Some(file) = files.iter_mut().find(|file| file.kind == kind && file.name == name) {
                file.lacking += *lacking;
            } else if room.take(2 * name.as_bytes().len()) {
                files.push(DegradedFile { name, kind, copies, lacking: *lacking, reference });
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
        let worth = |counts: &dyn Fn(NodeMode) -> bool| {
            let domains =
                |node| live.get(&node).filter(|(mode, _)| Some(node) != without && counts(*mode)).map(|it| it.1);
            group.worth(chunk, &domains)
        };
        let under_replicated = u64::from(worth(&|mode| without.is_none() || mode.stays()).missing() > 0);
        let under_replicated_bytes = under_replicated * u64::from(chunk.length);
        let domains: Vec<Domains> = others().filter(|(mode, _)| mode.stays()).map(|(_, domains)| *domains).collect();
        let free = live.iter().filter(|(node, (mode, _))| *mode == NodeMode::Active && !chunk.is_on(**node));
        let is_misplaced = without.is_none()
            && under_replicated == 0
            && group.coding().is_none()
            && can_improve(&domains, free.map(|(_, (_, domains))| *domains));
        totals += ChunkTotals {
            chunks: 1,
            copies: copies as u64,
            misplaced: is_misplaced.into(),
            under_replicated,
            under_replicated_bytes,
            without_active_copy: u64::from(
                group.purpose == FileStatus::Visible && worth(&|mode| mode == NodeMode::Active).copies == 0,
            ),
            unavailable: u64::from(worth(&|_| true).copies == 0),
        };
    }
    totals
}

/// Returns up to [`NAMES_PER_CONTENT_MAX`] references of the blob of a group. Leaves out those that matter less than another one.
fn at_risk(
    view: &dyn StateReader,
    requester: &Requester,
    group: &GroupFacts,
    totals: ChunkTotals,
    lost: Option<GroupId>,
) -> Result<Vec<FileAtRisk>, StateError> {
    let (record, mut needs, mut files) = (BLOBS.referred(view, group.blob)?, BlobNeeds::read(view)?, Vec::new());
    let least = match group.purpose {
        FileStatus::Visible => Demand::Alarm,
        _ if needs.of(view, group.blob, &record)?.is_given_up => Demand::GivenUp,
        FileStatus::Upload { .. } | FileStatus::Removed | FileStatus::Gone => Demand::Quiet,
    };
    let mut references = BlobReferences::of(group.blob, &record);
    while files.len() < NAMES_PER_CONTENT_MAX
        && let Some(found) = references.next(view, &needs.grace)?
    {
        let demand = found.demand(view)?;
        if demand >= least {
            let reference = found.describe(view, requester)?;
            let copies =
                if found.role == ReferenceRole::Upload { group.replication } else { needs.copies_of(view, &found)? };
            let ((kind, name), is_given_up) = (FileKind::of(&reference), demand == Demand::GivenUp);
            let found = Some(ReferenceAtRisk { reference, lost, is_given_up }).into();
            files.push(FileAtRisk { name, kind, copies, totals, found });
        }
    }
    Ok(files)
}
