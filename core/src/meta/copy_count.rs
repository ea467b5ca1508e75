//! Counts the live copies of chunks, and finds the names of the files that lack some.

use super::error::{MetadataError, StateError};
use super::record::{AppendedContent, FileState, RemovedFile};
use super::tables::FILES;
use super::view::StateReader;
use super::{extent, group_facts, scan_groups, tree};
use crate::id::{FileId, NodeId};
use crate::limit::{COUNTED_GROUPS_MAX, NAMES_PER_CONTENT_MAX};
use crate::location::{Domains, can_improve};
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::repair::{FileStatus, GroupFacts, GroupScan, ScanRange};
use crate::wire::metadata::{ChunkTotals, CountCopies, CountedCopies, FileAtRisk, FileKind, NodeMode};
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
    request: CountCopies,
    live: &BTreeMap<NodeId, (NodeMode, Domains)>,
) -> Result<CountedCopies, MetadataError> {
    let CountCopies { without, after } = request;
    if after.as_ref().is_some_and(|cursor| cursor.0.len() > CURSOR_BYTES_MAX) {
        return Err(Refusal::Malformed.into());
    }
    let scan = GroupScan { range: without.map_or(ScanRange::All, ScanRange::OnNode), after, number: 0 };
    let (places, next) = scan_groups(view, &scan, COUNTED_GROUPS_MAX)?;
    let mut groups = group_facts(view, &places)?;
    groups
        .retain(|group| group.purpose == FileStatus::Visible || without.is_some() && group.purpose != FileStatus::Gone);
    let mut page = CountedCopies { next, ..CountedCopies::default() };
    for content in groups.chunk_by(|a, b| a.file == b.file) {
        let totals = count(content, without, live);
        page.totals += totals;
        if totals.under_replicated > 0 || totals.misplaced > 0 {
            page.files.extend(at_risk(view, &content[0], totals)?);
        }
    }
    Ok(page)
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

/// Returns the files that use the content of a group. If none has a name, returns the upload or the removed version itself.
fn at_risk(view: &dyn StateReader, group: &GroupFacts, totals: ChunkTotals) -> Result<Vec<FileAtRisk>, StateError> {
    let file = |name, kind, copies| FileAtRisk { name, kind, copies, totals };
    if group.purpose == FileStatus::Visible {
        let named = names(view, group.file, 0)?.into_iter();
        return Ok(named.map(|(name, copies)| file(name, FileKind::Named, copies)).collect());
    }
    Ok(match FILES.referred(view, group.file)?.state {
        FileState::Open(open) => vec![file(open.name, FileKind::Upload, group.replication)],
        FileState::Removed(RemovedFile { name, .. }) | FileState::Appended(AppendedContent { name, .. }) => {
            vec![file(name, FileKind::Removed, group.replication)]
        }
        _ => Vec::new(),
    })
}

/// Returns up to [`NAMES_PER_CONTENT_MAX`] files that use a content and ask for at least `copies_min` copies: its own file,
/// then the newest others. Each name comes with the copies that the file asks for.
pub fn names(view: &dyn StateReader, content: FileId, copies_min: u8) -> Result<Vec<(FileName, u8)>, StateError> {
    let (mut names, mut next, mut before) = (Vec::new(), Some(content), FileId(u64::MAX));
    while let Some(file) = next.filter(|_| names.len() < NAMES_PER_CONTENT_MAX) {
        if let Some(record) = FILES.get(view, file)?
            && let Some(committed) = record.committed().filter(|_| record.asked_replication >= copies_min)
        {
            names.push((tree::name(view, committed.directory, &committed.component)?, record.asked_replication));
        }
        next = extent::users(view, content, before, 1)?.pop();
        before = next.map_or(before, |user| FileId(user.0 - 1));
    }
    Ok(names)
}
