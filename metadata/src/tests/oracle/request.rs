//! Turns a random step into a log entry, using the model to find existing files and uploads.

use super::super::super::record::PlacedNode;
use super::super::model::path_of;
use super::super::small_file::small;
use super::step::{Change, Expectation, NAMES, Place, ReportedChunk, Reports, Step};
use super::*;
use dfs_core::types::id::CommitNumber;
use dfs_core::wire::membership::{
    CopyOrder, CopyReason, LateReport, OrderMark, OrderOutcome, Receipt,
};
use proptest::sample::Index;

/// The size of source files in bytes, in uploads that state a size.
const SIZE: u64 = 300_000;
/// A revision that never exists.
const UNKNOWN: Revision = Revision { inode: InodeId(7777), commit: CommitNumber(0) };

/// A fallback for steps that need a blob number when none is available.
const FALLBACK_BLOB: BlobNumber = BlobNumber(77);

/// Returns the candidate that `index` selects, or `None` if there are no candidates.
fn pick<T>(index: &Index, candidates: impl IntoIterator<Item = T>) -> Option<T> {
    let mut candidates = Vec::from_iter(candidates);
    if candidates.is_empty() {
        return None;
    }
    Some(candidates.swap_remove(index.index(candidates.len())))
}

impl Run {
    /// Builds the log entry for a step.
    pub fn entry(&self, step: &Step) -> Entry {
        // `Again` repeats a random earlier entry at the current time.
        if let Step::Again { step } = step {
            return Entry {
                time: ClusterTime(self.machine.now),
                ..step.get(&self.machine.log).clone()
            };
        }
        self.machine.entry(self.proposal(step))
    }

    /// Returns the blob of the latest upload with this nonce.
    fn blob_of(&self, nonce: u8) -> BlobNumber {
        self.model.latest(UploadNonce(nonce.into())).unwrap_or(FALLBACK_BLOB)
    }

    /// Returns the reports for an upload. Reports marked `fitted` are adjusted to its placement.
    fn group_reports(&self, nonce: u8, reports: &[Reports]) -> Vec<GroupReport> {
        let upload = self.model.uploads.get(&self.blob_of(nonce));
        let adjust = |random: &Reports| match upload {
            Some(upload) if random.fitted => upload.fit(random.report.clone()),
            _ => random.report.clone(),
        };
        reports.iter().map(adjust).collect()
    }

    /// Converts an upload's random group reports into the per-chunk reports that a storage node
    /// sends.
    fn late_reports(&self, nonce: u8, reports: &[Reports]) -> Vec<LateReport> {
        let blob = self.blob_of(nonce);

        let mut late_reports = Vec::new();
        for GroupReport { epoch, chunks, .. } in self.group_reports(nonce, reports) {
            for ChunkReport { index, length, checksum, holders, .. } in chunks {
                late_reports.push(LateReport {
                    chunk: chunk_id(blob, index),
                    epoch,
                    length,
                    checksum,
                    holders,
                });
            }
        }
        late_reports
    }

    /// Builds the command for a step.
    fn proposal(&self, step: &Step) -> Proposal {
        let model = &self.model;
        let log_length = self.machine.log.len() as u128;
        // Every ninth entry uses request id 0, so that different requests collide.
        let key = self.machine.key(if log_length.is_multiple_of(9) { 0 } else { log_length });

        match step {
            Step::Create { nonce, name, empty, sized, target, nodes } => {
                let request = CreateBlob {
                    target: target(path(NAMES[*name])),
                    ..create_request((*nonce).into(), "a")
                };
                let nodes = if *empty { vec![] } else { nodes.clone() };
                let size_hint = if *empty { Some(0) } else { sized.then_some(SIZE) };
                CreateUpload::new(CreateBlob { size_hint, ..request }, nodes, RANDOM).into()
            }
            Step::Resume { nonce, name, sized, target } => {
                let request = resume_request((*nonce).into(), "a", if *sized { SIZE } else { 0 });
                TakeOverUpload { target: target(path(NAMES[*name])), ..request }.into()
            }
            Step::Allocate { nonce, group, raise, nodes, reports } => {
                let request =
                    allocate_request(self.blob_of(*nonce), (*nonce).into(), *group, 1 + raise);
                let request =
                    AllocateGroup { reports: self.group_reports(*nonce, reports), ..request };
                PlaceGroup::new(request, nodes.clone()).into()
            }
            Step::Commit { nonce, complete, size, expect, reports } => {
                let blob = self.blob_of(*nonce);
                let upload = model.uploads.get(&blob);
                let size = if *complete { upload.map_or(0, |upload| upload.size()) } else { *size };
                let target = upload.map_or(UploadTarget::Create(path("a")), |upload| {
                    upload.request.target.clone()
                });
                let mode = if matches!(target, UploadTarget::Append(_)) {
                    CommitMode::Append
                } else {
                    CommitMode::Replace
                };

                let commit =
                    Commit { mode, ..new_file_at(path_of(&target).clone(), Expect::Any, size) };
                let reports = self.group_reports(*nonce, reports);
                let upload =
                    CheckedUpload::Open(finished_upload(blob, (*nonce).into(), size, reports));
                key.of(self.expecting(commit, expect).with_upload(Some(upload))).into()
            }
            Step::Reserve => ReserveIds { random: 0 }.into(),
            Step::Store { nonce, name, expect, nodes, chunk } => {
                let upload = chunk.as_ref().map(|Reports { fitted, report }| {
                    let first_chunk = &report.chunks[0];
                    let holders = if *fitted {
                        nodes.iter().copied().take(2).collect()
                    } else {
                        first_chunk.holders.clone()
                    };
                    let chunk =
                        ChunkReport { index: ChunkIndex(0), holders, ..first_chunk.clone() };
                    let nodes = nodes
                        .iter()
                        .map(|node| PlacedNode { node: *node, generation: 0 })
                        .collect();
                    SmallBlob { nodes, chunk, ..self.small_blob((*nonce).into()) }
                });

                let size = upload.as_ref().map_or(0, |blob| blob.chunk.length.into());
                let commit = self.expecting(new_file(NAMES[*name], Expect::Any, size), expect);
                let upload = upload.map(|blob| CheckedUpload::Small(Box::new(blob)));
                key.of(commit.with_upload(upload)).into()
            }
            Step::Change { change, pieces, expect } => {
                let commit = self.expecting(self.change(change, pieces), expect);
                let bytes = uploaded_bytes(&commit.ranges) as u32;
                let blob = SmallBlob {
                    chunk: chunk(0, bytes, 0, &[1, 2]),
                    ..self.small_blob(log_length as u64)
                };
                key.of(commit.with_upload((bytes > 0).then(|| CheckedUpload::Small(Box::new(blob))))).into()
            }
            Step::Delete { place, expected } => key
                .of(DeleteFile {
                    path: self.path(place),
                    expected: expected.as_ref().map(|inode| self.inode(inode)),
                })
                .into(),
            Step::DeleteMany { places } => {
                let files = places
                    .iter()
                    .map(|place| DeleteFile { path: self.path(place), expected: None })
                    .collect();
                key.of(DeleteFiles { files }).into()
            }
            Step::Move { from, to, replaces } => key
                .of(MoveName {
                    from: self.path(from),
                    to: self.path(to),
                    replaces: *replaces,
                    expected: None,
                })
                .into(),
            Step::Exchange { places } => key
                .of(ExchangeNames {
                    paths: places.each_ref().map(|place| self.path(place)),
                    expected: None,
                })
                .into(),
            Step::Link { inode, place, replaces } => key
                .of(MakeLink {
                    inode: self.inode(inode),
                    path: self.path(place),
                    replaces: *replaces,
                })
                .into(),
            Step::Restore { item } => {
                let named_items = model
                    .trash
                    .iter()
                    .filter_map(|item| Some((item.inode, item.origin.as_ref()?.0.as_str())));
                let (inode, text) = pick(item, named_items).unwrap_or((UNKNOWN.inode, "a"));
                key.of(MakeLink { inode, path: path(text), replaces: true }).into()
            }
            Step::Purge { prefix, whole_name } => key
                .of(Purge { prefix: (*prefix).into(), whole_name: *whole_name, after: None })
                .into(),
            Step::MakeDirectory { place, is_exclusive } => key
                .of(MakeDirectory {
                    path: self.path(place),
                    attributes: START.into(),
                    is_exclusive: *is_exclusive,
                })
                .into(),
            Step::RemoveDirectory { place, when_empty } => key
                .of(RemoveDirectory {
                    path: self.path(place),
                    when_empty: *when_empty,
                    expected: None,
                })
                .into(),
            Step::Late { nonce, reports } => {
                let reports = self.late_reports(*nonce, reports);
                RecordCopies { reporter: NodeId(1), incarnation: Incarnation(1), reports }.into()
            }
            Step::Receipts { reporter, receipts } => {
                let receipts =
                    receipts.iter().filter_map(|random| receipt(random, model)).collect();
                RecordReceipts {
                    reporter: NodeId(*reporter),
                    incarnation: Incarnation(1),
                    receipts,
                }
                .into()
            }
            Step::Reclaim { is_deleted, is_short } => {
                let deleted_before = if *is_deleted { u64::MAX } else { 0 };
                ReclaimSpace { deleted_before, is_short: *is_short, ..ReclaimSpace::default() }
                    .into()
            }
            Step::Wait { .. } | Step::Again { .. } => Tick.into(),
        }
    }

    /// Builds the commit of a [`Step::Change`], still without its upload and precondition.
    fn change(&self, change: &Change, pieces: &[(u64, Option<RangeSource>)]) -> CheckedCommit {
        let can_copy = matches!(
            change,
            Change::New { base: Some(_), .. }
                | Change::Replace { base: Some(_), .. }
                | Change::InPlace { .. }
        );

        // Lay the pieces out one after the other. A piece can copy bytes only if the commit has a
        // base.
        let mut size = 0;
        let mut ranges = Vec::new();
        for (length, source) in pieces {
            if let Some(source) = *source
                && (can_copy || !matches!(source, RangeSource::Base(_)))
            {
                ranges.push(EditedRange { span: (size..size + length).into(), source });
            }
            size += length;
        }

        // `commit_to` builds a commit of these ranges. `with_base` applies them on top of a random
        // revision.
        let commit_to = |target, size| Commit {
            ranges: ranges.clone(),
            ..Commit::whole(target, Expect::Any, size)
        };
        let with_base = |target, base: &Option<Index>| {
            let base = base.as_ref().map(|base| self.revision(base));
            Commit {
                base,
                ..commit_to(target, base.map_or(0, |base| self.size_of(base)).max(size))
            }
        };

        match change {
            Change::New { place: Some(place), base } => {
                with_base(CommitTarget::Path(self.path(place), new_inode()), base)
            }
            Change::New { place: None, base } => {
                with_base(CommitTarget::Nameless(InodeId::ROOT, new_inode()), base)
            }
            Change::Append(place) => Commit {
                mode: CommitMode::Append,
                ..new_file_at(self.path(place), Expect::Any, size)
            },
            Change::InPlace { file, keeps_size, base } => {
                let inode = self.revision(file).inode;
                let minimum_size = match self.model.revision_of(inode) {
                    Some(current) if *keeps_size => self.size_of(current),
                    _ => 0,
                };
                let edit = commit_to(CommitTarget::Inode(inode), size.max(minimum_size));
                Commit {
                    mode: CommitMode::InPlace,
                    base: edit.copies_ranges().then(|| self.revision(base)),
                    ..edit
                }
            }
            Change::Replace { file, base } => {
                with_base(CommitTarget::Inode(self.revision(file).inode), base)
            }
            Change::Merge { base } => {
                let base = self.revision(base);
                let mut merge = commit_to(CommitTarget::Inode(base.inode), self.size_of(base));
                merge
                    .ranges
                    .retain(|range| range.is_uploaded() && range.span.end() <= self.size_of(base));
                Commit { base: Some(base), mode: CommitMode::Merge, ..merge }
            }
        }
    }

    /// Adds a precondition to a commit, unless its target or mode allows none.
    fn expecting(&self, commit: CheckedCommit, expectation: &Expectation) -> CheckedCommit {
        // `expect_if_absent` stands in when there is no revision to expect. Only a path can be
        // required to be absent.
        let (current_inode, expect_if_absent) = match &commit.target {
            CommitTarget::Path(path, _) => {
                (self.model.occupant(path).ok().flatten(), Expect::Absent)
            }
            CommitTarget::Inode(inode) if commit.mode != CommitMode::Merge => {
                (Some(*inode), Expect::Any)
            }
            _ => return commit,
        };

        let expect = match expectation {
            Expectation::Absent => expect_if_absent,
            Expectation::Any => Expect::Any,
            Expectation::Current => current_inode
                .and_then(|inode| self.model.revision_of(inode))
                .map_or(expect_if_absent, Expect::Revision),
            Expectation::Revision(revision) => Expect::Revision(self.revision(revision)),
        };
        Commit { expect, ..commit }
    }

    /// Returns a valid small blob, whose number is at `position` in the latest reservation.
    fn small_blob(&self, position: u64) -> SmallBlob {
        let first = self
            .model
            .reserved
            .last()
            .map_or(FALLBACK_BLOB.0, |reservation| reservation.ids.start.0);
        small(&self.machine, BlobNumber(first + position))
    }

    /// Resolves a random place to a path.
    fn path(&self, place: &Place) -> FilePath {
        match place {
            Place::Whole(text) => path(text),
            Place::Existing(index, is_relative) => {
                let text = pick(index, self.model.names.keys()).map_or("a", String::as_str);
                match text.rsplit_once('/') {
                    Some((directory, base)) if *is_relative => {
                        FilePath::in_directory(self.model.names[directory], name(base))
                    }
                    _ => path(text),
                }
            }
            Place::Inside(index, text) => {
                // An inode that has never had a revision is a directory.
                let inodes = (1..=self.model.last_inode).map(InodeId);
                let directories =
                    inodes.filter(|inode| self.sizes.keys().all(|file| file.inode != *inode));
                FilePath::in_directory(pick(index, directories).unwrap(), name(text))
            }
        }
    }

    /// Selects one of the inode ids assigned so far, or the next unused one.
    fn inode(&self, index: &Index) -> InodeId {
        pick(index, 1..=self.model.last_inode + 1).map(InodeId).unwrap()
    }

    /// Selects one of the last eight revisions, in the order of inode and commit.
    fn revision(&self, index: &Index) -> Revision {
        pick(index, self.sizes.keys().rev().take(8).copied()).unwrap_or(UNKNOWN)
    }

    fn size_of(&self, revision: Revision) -> u64 {
        self.sizes.get(&revision).copied().unwrap_or(0)
    }
}

/// Builds a receipt for one of the chunks that the model knows, or `None` if it knows none.
fn receipt(random: &ReportedChunk, model: &Model) -> Option<Receipt> {
    let known_chunks: Vec<(ChunkId, u32, Digest)> = model.known().collect();
    let (chunk, epoch, checksum) =
        *known_chunks.get(random.chunk.index(known_chunks.len().max(1)))?;

    let copy = random.copy.map(|(target, replaces)| CopyOrder {
        target: NodeId(target),
        incarnation: Incarnation(1),
        drops: 0,
        replaces: replaces.map(NodeId),
        reason: CopyReason::NodeDead,
    });
    // Six in ten receipts report success. The others have a wrong checksum or report a failure.
    let outcome = match random.outcome {
        0..=5 => OrderOutcome::Done { read_back: checksum },
        6 => OrderOutcome::Done { read_back: Digest::of(b"other") },
        7 => OrderOutcome::SourceMissing,
        8 => OrderOutcome::SourceDamaged,
        _ => OrderOutcome::TargetFailed,
    };

    let mark = OrderMark { term: 1, index: 1 };
    Some(Receipt { mark, chunk, epoch: Epoch(random.epoch.unwrap_or(epoch)), copy, outcome })
}
