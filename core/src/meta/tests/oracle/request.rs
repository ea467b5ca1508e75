//! Makes the log entry of a step, as a client that knows the model would.

use super::super::super::record::PlacedNode;
use super::super::model::path_of;
use super::super::small_file::small;
use super::step::{Change, Expectation, NAMES, Place, ReportedChunk, Reports, Step};
use super::*;
use crate::id::CommitNumber;
use crate::wire::membership::{CopyOrder, CopyReason, LateReport, OrderMark, OrderOutcome, Receipt};
use proptest::sample::Index;

/// The size of source files in bytes, in uploads that state a size.
const SIZE: u64 = 300_000;
const UNKNOWN: Revision = Revision { inode: InodeId(7777), commit: CommitNumber(0) };

fn pick<T>(index: &Index, all: impl IntoIterator<Item = T>) -> Option<T> {
    let mut all = Vec::from_iter(all);
    (!all.is_empty()).then(|| all.swap_remove(index.index(all.len())))
}

impl Run {
    /// Returns the entry of a step.
    pub fn entry(&self, step: &Step) -> Entry {
        if let Step::Again { step } = step {
            return Entry { time: ClusterTime(self.machine.now), ..step.get(&self.machine.log).clone() };
        }
        self.machine.entry(self.proposal(step))
    }

    fn proposal(&self, step: &Step) -> Proposal {
        let (model, entries) = (&self.model, self.machine.log.len() as u128);
        // Some requests use the id of another one.
        let key = self.machine.key(if entries % 9 == 0 { 0 } else { entries });
        let blob = |nonce: u8| model.latest(UploadNonce(nonce.into())).unwrap_or(BlobNumber(77));
        let told = |nonce: u8, reports: &[Reports]| -> Vec<GroupReport> {
            let upload = model.uploads.get(&blob(nonce));
            let told = |reports: &Reports| match upload.filter(|_| reports.fitted) {
                Some(upload) => upload.fit(reports.report.clone()),
                None => reports.report.clone(),
            };
            reports.iter().map(told).collect()
        };
        match step {
            Step::Create { nonce, name, empty, sized, target, nodes } => {
                let request = CreateBlob { target: target(path(NAMES[*name])), ..create_request((*nonce).into(), "a") };
                let nodes = if *empty { vec![] } else { nodes.clone() };
                let size_hint = if *empty { Some(0) } else { sized.then_some(SIZE) };
                CreateUpload::new(CreateBlob { size_hint, ..request }, nodes, RANDOM).into()
            }
            Step::Resume { nonce, name, sized, target } => {
                let request = resume_request((*nonce).into(), "a", if *sized { SIZE } else { 0 });
                TakeOverUpload { target: target(path(NAMES[*name])), ..request }.into()
            }
            Step::Allocate { nonce, group, raise, nodes, reports } => {
                let request = allocate_request(blob(*nonce), (*nonce).into(), *group, 1 + raise);
                let request = AllocateGroup { reports: told(*nonce, reports), ..request };
                PlaceGroup::new(request, nodes.clone()).into()
            }
            Step::Commit { nonce, complete, size, expect, reports } => {
                let upload = model.uploads.get(&blob(*nonce));
                let size = if *complete { upload.map_or(0, |upload| upload.size()) } else { *size };
                let target = upload.map_or(UploadTarget::Create(path("a")), |upload| upload.request.target.clone());
                let mode =
                    if matches!(target, UploadTarget::Append(_)) { CommitMode::Append } else { CommitMode::Replace };
                let commit = Commit { mode, ..whole_at(path_of(&target).clone(), Expect::Any, size) };
                let upload = CheckedUpload::Open(finished(blob(*nonce), (*nonce).into(), size, told(*nonce, reports)));
                key.of(self.expecting(commit, expect).with_upload(Some(upload))).into()
            }
            Step::Reserve => ReserveIds { random: 0 }.into(),
            Step::Store { nonce, name, expect, nodes, chunk } => {
                let upload = chunk.as_ref().map(|Reports { fitted, report }| {
                    let told = &report.chunks[0];
                    let holders = if *fitted { nodes.iter().copied().take(2).collect() } else { told.holders.clone() };
                    let chunk = ChunkReport { index: ChunkIndex(0), holders, ..told.clone() };
                    let nodes = nodes.iter().map(|node| PlacedNode { node: *node, generation: 0 }).collect();
                    SmallBlob { nodes, chunk, ..self.small_blob((*nonce).into()) }
                });
                let commit =
                    whole(NAMES[*name], Expect::Any, upload.as_ref().map_or(0, |blob| blob.chunk.length.into()));
                key.of(self
                    .expecting(commit, expect)
                    .with_upload(upload.map(|blob| CheckedUpload::Small(Box::new(blob)))))
                    .into()
            }
            Step::Change { change, pieces, expect } => {
                let commit = self.expecting(self.change(change, pieces), expect);
                let bytes = uploaded_bytes(&commit.ranges) as u32;
                let blob = SmallBlob { chunk: chunk(0, bytes, 0, &[1, 2]), ..self.small_blob(entries as u64) };
                key.of(commit.with_upload((bytes > 0).then(|| CheckedUpload::Small(Box::new(blob))))).into()
            }
            Step::Delete { place, expected } => key
                .of(DeleteFile { path: self.path(place), expected: expected.as_ref().map(|inode| self.inode(inode)) })
                .into(),
            Step::DeleteMany { places } => {
                let files = places.iter().map(|place| DeleteFile { path: self.path(place), expected: None }).collect();
                key.of(DeleteFiles { files }).into()
            }
            Step::Move { from, to, replaces } => key
                .of(MoveName { from: self.path(from), to: self.path(to), replaces: *replaces, expected: None })
                .into(),
            Step::Exchange { places } => {
                key.of(ExchangeNames { paths: places.each_ref().map(|place| self.path(place)), expected: None }).into()
            }
            Step::Link { inode, place, replaces } => {
                key.of(MakeLink { inode: self.inode(inode), path: self.path(place), replaces: *replaces }).into()
            }
            Step::Restore { item } => {
                let named = model.trash.iter().filter_map(|item| Some((item.inode, item.origin.as_ref()?.0.as_str())));
                let (inode, text) = pick(item, named).unwrap_or((UNKNOWN.inode, "a"));
                key.of(MakeLink { inode, path: path(text), replaces: true }).into()
            }
            Step::Purge { prefix, whole_name } => {
                key.of(Purge { prefix: (*prefix).into(), whole_name: *whole_name }).into()
            }
            Step::MakeDirectory { place, is_exclusive } => key
                .of(MakeDirectory { path: self.path(place), attributes: START.into(), is_exclusive: *is_exclusive })
                .into(),
            Step::RemoveDirectory { place, when_empty } => {
                key.of(RemoveDirectory { path: self.path(place), when_empty: *when_empty, expected: None }).into()
            }
            Step::Late { nonce, reports } => {
                let blob = blob(*nonce);
                let late = |report: &GroupReport| {
                    let epoch = report.epoch;
                    let late = move |chunk: ChunkReport| {
                        let ChunkReport { index, length, checksum, holders, .. } = chunk;
                        LateReport { chunk: chunk_id(blob, index), epoch, length, checksum, holders }
                    };
                    report.chunks.clone().into_iter().map(late)
                };
                let reports = told(*nonce, reports).iter().flat_map(late).collect();
                RecordCopies { reporter: NodeId(1), incarnation: Incarnation(1), reports }.into()
            }
            Step::Receipts { reporter, told } => {
                let receipts = told.iter().filter_map(|told| receipt(told, model)).collect();
                RecordReceipts { reporter: NodeId(*reporter), incarnation: Incarnation(1), receipts }.into()
            }
            Step::Reclaim { is_deleted, is_short } => {
                let deleted_before = if *is_deleted { u64::MAX } else { 0 };
                ReclaimSpace { deleted_before, is_short: *is_short, expired_uploads: Vec::new() }.into()
            }
            Step::Wait { .. } | Step::Again { .. } => Tick.into(),
        }
    }

    /// Returns a commit without its upload and its expectation.
    fn change(&self, change: &Change, pieces: &[(u64, Option<RangeSource>)]) -> CheckedCommit {
        let (mut size, mut ranges) = (0, Vec::new());
        let can_copy = matches!(
            change,
            Change::New { base: Some(_), .. } | Change::Replace { base: Some(_), .. } | Change::InPlace { .. }
        );
        for (length, source) in pieces {
            let source = source.filter(|source| can_copy || !matches!(source, RangeSource::Base(_)));
            ranges.extend(source.map(|source| EditedRange { span: (size..size + length).into(), source }));
            size += length;
        }
        let to = |target, size| Commit { ranges: ranges.clone(), ..Commit::whole(target, Expect::Any, size) };
        let over = |target, base: &Option<Index>| {
            let base = base.as_ref().map(|base| self.revision(base));
            Commit { base, ..to(target, base.map_or(0, |base| self.size_of(base)).max(size)) }
        };
        match change {
            Change::New { place: Some(place), base } => over(CommitTarget::Path(self.path(place), new_inode()), base),
            Change::New { place: None, base } => over(CommitTarget::Nameless(InodeId::ROOT, new_inode()), base),
            Change::Append(place) => {
                Commit { mode: CommitMode::Append, ..whole_at(self.path(place), Expect::Any, size) }
            }
            Change::InPlace { file, keeps_size, base } => {
                let inode = self.revision(file).inode;
                let kept = self.model.revision_of(inode).filter(|_| *keeps_size).map_or(0, |last| self.size_of(last));
                let edit = to(CommitTarget::Inode(inode), size.max(kept));
                Commit { mode: CommitMode::InPlace, base: edit.copies_ranges().then(|| self.revision(base)), ..edit }
            }
            Change::Replace { file, base } => over(CommitTarget::Inode(self.revision(file).inode), base),
            Change::Merge { base } => {
                let base = self.revision(base);
                let mut merge = to(CommitTarget::Inode(base.inode), self.size_of(base));
                merge.ranges.retain(|range| range.is_uploaded() && range.span.end() <= self.size_of(base));
                Commit { base: Some(base), mode: CommitMode::Merge, ..merge }
            }
        }
    }

    /// Gives a commit an expectation, if that fits its other fields.
    fn expecting(&self, commit: CheckedCommit, expectation: &Expectation) -> CheckedCommit {
        let (present, free) = match &commit.target {
            CommitTarget::Path(path, _) => (self.model.occupant(path).ok().flatten(), Expect::Absent),
            CommitTarget::Inode(inode) if commit.mode != CommitMode::Merge => (Some(*inode), Expect::Any),
            _ => return commit,
        };
        let expect = match expectation {
            Expectation::Absent => free,
            Expectation::Any => Expect::Any,
            Expectation::Current => {
                present.and_then(|inode| self.model.revision_of(inode)).map_or(free, Expect::Revision)
            }
            Expectation::Revision(revision) => Expect::Revision(self.revision(revision)),
        };
        Commit { expect, ..commit }
    }

    /// Returns a correct blob with one of the numbers that were reserved last.
    fn small_blob(&self, position: u64) -> SmallBlob {
        let first = self.model.reserved.last().map_or(77, |reserved| reserved.ids.start.0);
        small(&self.machine, BlobNumber(first + position))
    }

    fn path(&self, place: &Place) -> FilePath {
        match place {
            Place::Whole(text) => path(text),
            Place::Existing(index, is_relative) => {
                let text = pick(index, self.model.names.keys()).map_or("a", String::as_str);
                match text.rsplit_once('/').filter(|_| *is_relative) {
                    Some((directory, base)) => FilePath::in_directory(self.model.names[directory], name(base)),
                    None => path(text),
                }
            }
            Place::Inside(index, text) => {
                let inodes = (1..=self.model.last_inode).map(InodeId);
                let directories = inodes.filter(|inode| self.sizes.keys().all(|file| file.inode != *inode));
                FilePath::in_directory(pick(index, directories).unwrap(), name(text))
            }
        }
    }

    fn inode(&self, index: &Index) -> InodeId {
        pick(index, 1..=self.model.last_inode + 1).map(InodeId).unwrap()
    }

    /// Selects among the revisions of the newest files.
    fn revision(&self, index: &Index) -> Revision {
        pick(index, self.sizes.keys().rev().take(8).copied()).unwrap_or(UNKNOWN)
    }

    fn size_of(&self, revision: Revision) -> u64 {
        self.sizes.get(&revision).copied().unwrap_or(0)
    }
}

/// Returns the receipt of a reported chunk.
fn receipt(told: &ReportedChunk, model: &Model) -> Option<Receipt> {
    let known: Vec<(ChunkId, u32, Digest)> = model.known().collect();
    let (chunk, epoch, checksum) = *known.get(told.chunk.index(known.len().max(1)))?;
    let copy = told.copy.map(|(target, replaces)| CopyOrder {
        target: NodeId(target),
        incarnation: Incarnation(1),
        drops: 0,
        replaces: replaces.map(NodeId),
        reason: CopyReason::NodeDead,
    });
    let outcome = match told.outcome {
        0..=5 => OrderOutcome::Done { read_back: checksum },
        6 => OrderOutcome::Done { read_back: Digest::of(b"other") },
        7 => OrderOutcome::SourceMissing,
        8 => OrderOutcome::SourceDamaged,
        _ => OrderOutcome::TargetFailed,
    };
    let mark = OrderMark { term: 1, index: 1 };
    Some(Receipt { mark, chunk, epoch: Epoch(told.epoch.unwrap_or(epoch)), copy, outcome })
}
