//! A simple model of the state machine: maps of whole names and chunks, scanned for every query.

mod group_index;

use super::*;
use crate::id::ChunkId;
use crate::limit::{REQUEST_KEPT_MS, RESERVED_IDS, RESERVED_IDS_MS, RESERVED_RANGES_MAX};
use crate::mask::ChunkMask;
use crate::wire::membership::{LateReport, OrderOutcome, Receipt};
use crate::wire::metadata::{ChunkLocation, GroupHolder, ResumedUpload, UploadDifference};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default)]
pub struct Model {
    pub now: u64,
    pub nodes: u64,
    pub next_file: u64,
    /// The ids that are reserved for small files.
    pub reserved: Vec<ReservedIds>,
    pub uploads: BTreeMap<FileId, Upload>,
    pub visible: BTreeMap<String, (FileId, u64)>,
    /// The directories that were created by a request.
    pub directories: BTreeSet<String>,
    pub answers: BTreeMap<RequestId, (u64, Outcome)>,
}

/// A file in any state.
#[derive(Clone, Debug)]
pub struct Upload {
    pub request: CreateFile,
    pub state: State,
    /// Its current or last name.
    pub name: FileName,
    /// The version that it may replace.
    pub seen: Option<FileId>,
    pub groups: Vec<Group>,
    pub chunks: BTreeMap<u32, Chunk>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Open,
    Committed(u64),
    /// When it was deleted or replaced, and its size.
    Removed(u64, u64),
}

/// The placements of a group by epoch; the last is current.
#[derive(Clone, Debug)]
pub struct Group(BTreeMap<u32, Vec<NodeId>>);

#[derive(Clone, Debug)]
pub struct Chunk {
    epoch: u32,
    length: u32,
    checksum: Digest,
    holders: BTreeSet<NodeId>,
    verified: BTreeSet<NodeId>,
    bad: Option<NodeId>,
}

impl Chunk {
    /// Adds copies, except a bad one. Forgets the bad one if there are others.
    fn add(&mut self, nodes: &[NodeId]) {
        self.holders.extend(nodes.iter().filter(|node| Some(**node) != self.bad));
        self.bad = self.bad.filter(|_| self.holders.is_empty());
    }
}

const QUORUM: usize = 2;

impl Group {
    fn current(&self) -> (Epoch, Vec<NodeId>) {
        let (epoch, nodes) = self.0.last_key_value().unwrap();
        (Epoch(*epoch), nodes.clone())
    }

    fn allocation(&self, file: FileId, group: u32, chunk_size: ChunkSize) -> Allocation {
        let (epoch, nodes) = self.current();
        let (blob, group) = (BlobId { file, random: RANDOM }, GroupIndex(group));
        Allocation { blob, group, epoch, chunk_size, write_quorum: WriteQuorum::anywhere(2), nodes }
    }
}

impl Model {
    pub fn info(&self, file: FileId, size: u64) -> FileInfo {
        let Upload { request, name, .. } = &self.uploads[&file];
        let (name, chunk_size, attributes) = (name.clone(), request.chunk_size, request.attributes);
        FileInfo {
            extended: Default::default(),
            lineage: Default::default(),
            file,
            name,
            size,
            chunk_size,
            replication: 3,
            attributes,
            extents: 0,
            stored_bytes: size,
        }
    }

    /// Returns the open upload with this nonce, or else the last file that had it.
    pub fn latest(&self, nonce: UploadNonce) -> Option<FileId> {
        let of_nonce = || self.uploads.iter().rev().filter(|(_, upload)| upload.request.nonce == nonce);
        let open = of_nonce().find(|(_, upload)| upload.state == State::Open);
        open.or_else(|| of_nonce().next()).map(|(file, _)| *file)
    }

    fn check_nodes(&self, nodes: &[NodeId]) -> Result<(), Refusal> {
        if nodes.len() < QUORUM {
            return Err(Refusal::TooFewNodes { needed: 2, available: nodes.len() as u32 });
        }
        let distinct: BTreeSet<_> = nodes.iter().collect();
        let fits = distinct.len() == nodes.len() && nodes.len() <= 3 && nodes.iter().all(|node| node.0 <= self.nodes);
        if fits { Ok(()) } else { Err(Refusal::Malformed) }
    }

    /// Refuses an impossible name, and one that belongs to another version than `seen`.
    fn check_name(&self, name: &FileName, replace: Replace, seen: Option<FileId>) -> Result<(), Refusal> {
        let name = name.as_str();
        if let Some((file, _)) = self.visible.get(name) {
            return match replace {
                Replace::Any => Ok(()),
                Replace::Seen if seen == Some(*file) => Ok(()),
                Replace::Seen => Err(Refusal::Replaced),
                Replace::Never => Err(Refusal::NameExists),
                Replace::Append | Replace::Splice(_) | Replace::Edit => {
                    unreachable!("the histories only replace whole files")
                }
            };
        }
        if self.is_directory(name) || self.is_below_file(name) { Err(Refusal::NameConflict) } else { Ok(()) }
    }

    /// Returns all names, those of files and of directories.
    fn names(&self) -> impl Iterator<Item = &String> {
        self.visible.keys().chain(&self.directories)
    }

    fn is_directory(&self, name: &str) -> bool {
        self.directories.contains(name) || self.names().any(|other| is_below(other, name))
    }

    fn is_below_file(&self, name: &str) -> bool {
        self.visible.keys().any(|file| is_below(name, file))
    }

    /// Returns the listing of all files and of the directories that were created by a request.
    pub fn entries(&self) -> Vec<ListEntry> {
        let files = self.visible.values().map(|(file, size)| ListEntry::File(self.info(*file, *size)));
        let directory = |directory: &String| {
            let below = self.names().filter(|name| is_below(name, directory));
            let children: BTreeSet<_> = below.map(|name| name[directory.len() + 1..].split('/').next()).collect();
            let (name, entries) = (FileName::new(directory.clone()).unwrap(), children.len() as u64);
            ListEntry::Directory(DirectoryInfo {
                extended: Default::default(),
                name,
                entries,
                attributes: Some(WallTime(7).into()),
            })
        };
        let mut entries: Vec<_> = files.chain(self.directories.iter().map(directory)).collect();
        entries.sort_by_key(ListEntry::text);
        entries
    }

    pub fn make_directory(&mut self, request: &MakeDirectory) -> Result<(), Refusal> {
        let name = request.name.as_str();
        if self.visible.contains_key(name) {
            return Err(Refusal::NameExists);
        }
        if self.is_below_file(name) {
            return Err(Refusal::NameConflict);
        }
        self.directories.insert(name.to_owned());
        Ok(())
    }

    pub fn remove_directory(&mut self, request: &RemoveDirectory) -> Result<(), Refusal> {
        let name = request.name.as_str();
        if !self.is_directory(name) {
            return Err(Refusal::NotFound);
        }
        if !request.when_empty && self.names().any(|other| is_below(other, name)) {
            return Err(Refusal::DirectoryNotEmpty);
        }
        self.directories.remove(name);
        Ok(())
    }

    pub fn create(&mut self, request: &CreateFile, nodes: &[NodeId]) -> Result<CreatedUpload, Refusal> {
        let open = |upload: &&FileId| self.uploads[*upload].state == State::Open;
        if let Some(file) = self.latest(request.nonce).as_ref().filter(open) {
            let upload = &self.uploads[file];
            let chunk_size = upload.request.chunk_size;
            let first_group = upload.groups.first().map(|group| group.allocation(*file, 0, chunk_size));
            return Ok(CreatedUpload { file: *file, replication: 3, first_group });
        }
        let seen = self.visible.get(request.name.as_str()).map(|(file, _)| *file);
        self.check_name(&request.name, request.replace, seen)?;
        let mut groups = Vec::new();
        if !(nodes.is_empty() && request.size_hint == Some(0)) {
            self.check_nodes(nodes)?;
            groups.push(Group(BTreeMap::from([(1, nodes.to_vec())])));
        }
        self.next_file += 1;
        let file = FileId(self.next_file);
        let first_group = groups.first().map(|group| group.allocation(file, 0, request.chunk_size));
        let upload = Upload {
            request: request.clone(),
            state: State::Open,
            name: request.name.clone(),
            seen,
            groups,
            chunks: BTreeMap::new(),
        };
        self.uploads.insert(file, upload);
        Ok(CreatedUpload { file, replication: 3, first_group })
    }

    pub fn resume(&mut self, request: &ResumeUpload) -> Result<FoundUpload, Refusal> {
        let answer = |file: FileId, upload: &Upload| {
            let (groups, reported) = (upload.groups.len() as u32, upload.chunks.len() as u64);
            FoundUpload::Resumed(ResumedUpload { file, replication: 3, groups, reported })
        };
        if let Some(file) = self.latest(request.nonce).filter(|file| self.uploads[file].state == State::Open) {
            return Ok(answer(file, &self.uploads[&file]));
        }
        let seen = self.visible.get(request.name.as_str()).map(|(file, _)| *file);
        self.check_name(&request.name, request.replace, seen)?;
        let mut newest = None;
        for (file, upload) in self.uploads.iter_mut().rev().filter(|(_, upload)| upload.state == State::Open) {
            if upload.request.name != request.name {
                continue;
            }
            if upload.request.size_hint == Some(request.size) {
                upload.request.nonce = request.nonce;
                upload.request.replace = request.replace;
                upload.seen = seen;
                return Ok(answer(*file, upload));
            }
            newest = newest.or(Some(UploadDifference::Size));
        }
        Ok(newest.map_or(FoundUpload::Nothing, FoundUpload::Other))
    }

    fn open(&self, file: FileId, nonce: UploadNonce) -> Result<Upload, Refusal> {
        let upload = self.uploads.get(&file);
        let upload = upload.filter(|upload| upload.state == State::Open && upload.request.nonce == nonce);
        upload.cloned().ok_or(Refusal::UploadGone)
    }

    pub fn allocate(&mut self, request: &AllocateGroup, nodes: &[NodeId]) -> Result<Allocation, Refusal> {
        let mut upload = self.open(request.file, request.nonce)?;
        upload.take(&request.reports)?;
        let place = request.group.0 as usize;
        let count = upload.groups.len();
        match upload.groups.get_mut(place) {
            None if place > count || request.epoch != Epoch(1) => return Err(Refusal::Malformed),
            None => {
                self.check_nodes(nodes)?;
                upload.groups.push(Group(BTreeMap::from([(1, nodes.to_vec())])));
            }
            Some(group) if request.epoch <= group.current().0 => {}
            Some(group) if request.epoch.0 == group.current().0.0 + 1 => {
                self.check_nodes(nodes)?;
                group.0.insert(request.epoch.0, nodes.to_vec());
            }
            Some(_) => return Err(Refusal::Malformed),
        }
        let allocation = upload.groups[place].allocation(request.file, request.group.0, upload.request.chunk_size);
        self.uploads.insert(request.file, upload);
        Ok(allocation)
    }

    pub fn commit(&mut self, request: &CommitFile) -> Result<FileInfo, Refusal> {
        let upload = self.uploads.get(&request.file).ok_or(Refusal::OutcomeUnknown)?;
        if let State::Committed(size) | State::Removed(_, size) = upload.state
            && upload.request.nonce == request.nonce
        {
            return Ok(self.info(request.file, size));
        }
        let mut upload = self.open(request.file, request.nonce)?;
        upload.take(&request.reports)?;
        let chunk_size = upload.request.chunk_size;
        let expected = chunk_size.chunk_count(request.size);
        let is_there = |index: u64| {
            let length =
                u32::try_from(index).ok().and_then(|index| upload.chunks.get(&index)).map(|chunk| chunk.length);
            length == Some(chunk_size.chunk_length(request.size, index))
        };
        if expected != upload.chunks.len() as u64 || !(0..expected).all(is_there) {
            return Err(Refusal::Incomplete { reported: upload.chunks.len() as u64, expected });
        }
        if let chunks @ 1.. = upload.chunks.values().filter(|chunk| chunk.holders.len() < QUORUM).count() as u64 {
            return Err(Refusal::CopiesPending { chunks });
        }
        self.check_name(&upload.request.name, upload.request.replace, upload.seen)?;
        let old = self.visible.insert(upload.request.name.to_string(), (request.file, request.size));
        if let Some((old, size)) = old {
            self.uploads.get_mut(&old).unwrap().state = State::Removed(self.now, size);
        }
        upload.state = State::Committed(request.size);
        self.uploads.insert(request.file, upload);
        Ok(self.info(request.file, request.size))
    }

    pub fn reserve(&mut self) -> ReservedIds {
        let first = FileId(self.next_file + 1);
        self.next_file += RESERVED_IDS;
        let reserved =
            ReservedIds { ids: first..FileId(self.next_file + 1), until: ClusterTime(self.now + RESERVED_IDS_MS) };
        self.reserved.push(reserved.clone());
        reserved
    }

    pub fn store(&mut self, command: &StoreSmallFile) -> Result<FileInfo, Refusal> {
        let StoreSmallFile { create, blob, until, nodes, chunk, .. } = command;
        if let Some(upload) = self.uploads.get(&blob.file) {
            return match upload.state {
                State::Committed(size) | State::Removed(_, size) if upload.request.nonce == create.nonce => {
                    Ok(self.info(blob.file, size))
                }
                _ => Err(Refusal::UploadGone),
            };
        }
        if self.now > until.0.saturating_add(crate::limit::SMALL_FILE_KNOWN_MS) {
            return Err(Refusal::OutcomeUnknown);
        }
        let is_reserved = |reserved: &ReservedIds| self.now <= reserved.until.0 && reserved.ids.contains(&blob.file);
        if self.now > until.0 || !self.reserved.iter().rev().take(RESERVED_RANGES_MAX).any(is_reserved) {
            return Err(Refusal::TokenExpired);
        }
        let nodes: Vec<NodeId> = nodes.iter().map(|placed| placed.node).collect();
        let mut upload = Upload {
            request: create.clone(),
            state: State::Committed(chunk.as_ref().map_or(0, |chunk| chunk.length.into())),
            name: create.name.clone(),
            seen: None,
            groups: Vec::new(),
            chunks: BTreeMap::new(),
        };
        if let Some(chunk) = chunk {
            self.check_nodes(&nodes)?;
            upload.groups.push(Group(BTreeMap::from([(1, nodes)])));
            if chunk.length == 0 || chunk.length > CHUNK {
                return Err(Refusal::BadReport);
            }
            if chunk.holders.iter().collect::<BTreeSet<_>>().len() < QUORUM {
                return Err(Refusal::CopiesLost);
            }
            upload.take_chunk(GroupIndex(0), Epoch(1), chunk)?;
        }
        self.check_name(&create.name, create.replace, None)?;
        let size = upload.size();
        if let Some((old, size)) = self.visible.insert(create.name.to_string(), (blob.file, size)) {
            self.uploads.get_mut(&old).unwrap().state = State::Removed(self.now, size);
        }
        self.uploads.insert(blob.file, upload);
        Ok(self.info(blob.file, size))
    }

    pub fn delete(&mut self, request: &DeleteFile) -> Result<FileInfo, Refusal> {
        let is_meant = |(name, (file, _)): &(&String, &(FileId, u64))| match &request.target {
            FileTarget::Name(target) => target.as_str() == name.as_str(),
            FileTarget::Id(target) => target == file,
        };
        let name = self.visible.iter().find(is_meant).map(|(name, _)| name.clone());
        Ok(self.remove(&name.ok_or(Refusal::NotFound)?))
    }

    pub fn delete_files(&mut self, request: &DeleteFiles) -> Result<Vec<FileId>, Refusal> {
        let mut deleted = Vec::new();
        for file in &request.files {
            let is_meant =
                |(name, (other, _)): &(&String, &(FileId, u64))| other == file && name.starts_with(&request.prefix);
            if let Some(name) = self.visible.iter().find(is_meant).map(|(name, _)| name.clone()) {
                deleted.push(self.remove(&name).file);
            }
        }
        Ok(deleted)
    }

    /// Removes a file that exists.
    fn remove(&mut self, name: &str) -> FileInfo {
        let (file, size) = self.visible[name];
        let info = self.info(file, size);
        self.visible.remove(name);
        if let Some(upload) = self.uploads.get_mut(&file) {
            upload.state = State::Removed(self.now, size);
        }
        info
    }

    /// Returns the kept outcome of a request.
    pub fn kept(&self, RequestKey { id: request, first_tried }: RequestKey) -> Result<Option<Outcome>, Refusal> {
        match self.answers.get(&request).filter(|(at, _)| self.now - at <= REQUEST_KEPT_MS) {
            Some((_, answer)) => Ok(Some(answer.clone())),
            None if self.now.saturating_sub(first_tried.0) > REQUEST_KEPT_MS => Err(Refusal::OutcomeUnknown),
            None => Ok(None),
        }
    }

    pub fn rename(&mut self, request: &MoveName) -> Result<MovedName, Refusal> {
        let (from, to) = (request.from.as_str(), request.to.as_str());
        let file = self.visible.get(from).map(|(file, _)| *file);
        if file.is_none() && !self.is_directory(from) {
            return Err(Refusal::NotFound);
        }
        if is_below(to, from) || self.is_below_file(to) {
            return Err(Refusal::NameConflict);
        }
        if self.visible.contains_key(to) || self.is_directory(to) {
            return Err(Refusal::NameExists);
        }
        let moved = |name: String| {
            let moves = name == from || is_below(&name, from);
            if moves { format!("{to}{}", &name[from.len()..]) } else { name }
        };
        self.directories = std::mem::take(&mut self.directories).into_iter().map(moved).collect();
        for (name, version) in std::mem::take(&mut self.visible) {
            let name = moved(name);
            self.uploads.get_mut(&version.0).unwrap().name = FileName::new(name.clone()).unwrap();
            self.visible.insert(name, version);
        }
        Ok(match file {
            Some(file) => MovedName::File(self.info(file, self.visible[to].1)),
            None => MovedName::Directory,
        })
    }

    pub fn record_copies(&mut self, reporter: NodeId, reports: &[LateReport]) {
        for late in reports {
            let Some(upload) = self.uploads.get_mut(&late.chunk.blob.file) else { continue };
            let chunk = ChunkReport {
                index: late.chunk.index,
                length: late.length,
                checksum: late.checksum,
                holders: late.holders.clone(),
                proofs: vec![],
            };
            let Some(group) = upload.groups.get(late.chunk.index.group().0 as usize) else { continue };
            let Some(nodes) = group.0.get(&late.epoch.0) else { continue };
            if nodes[late.chunk.index.slot() as usize % nodes.len()] != reporter {
                continue;
            }
            let known = upload.chunks.get(&chunk.index.0).is_some_and(|known| known.epoch == late.epoch.0);
            let has_quorum = late.holders.iter().collect::<BTreeSet<_>>().len() >= QUORUM;
            let takes = match upload.state {
                State::Open => known || has_quorum,
                State::Committed(_) | State::Removed(..) => known,
            };
            if takes {
                let _ = upload.take_chunk(late.chunk.index.group(), late.epoch, &chunk);
            }
        }
    }

    /// Records receipts of a node that never restarts.
    pub fn record_receipts(&mut self, reporter: NodeId, receipts: &[Receipt]) {
        for receipt in receipts {
            let upload = self.uploads.get_mut(&receipt.chunk.blob.file);
            let chunk = upload.and_then(|upload| upload.chunks.get_mut(&receipt.chunk.index.0));
            let Some(chunk) = chunk.filter(|chunk| chunk.epoch == receipt.epoch.0) else { continue };
            match (receipt.outcome, receipt.copy) {
                (OrderOutcome::Done { read_back }, _) if read_back != chunk.checksum => {}
                (OrderOutcome::Done { .. }, Some(copy)) if copy.target.0 > self.nodes => {}
                (OrderOutcome::Done { .. }, copy) => {
                    if let Some(copy) = copy {
                        let is_new = !chunk.holders.contains(&copy.target);
                        chunk.add(&[copy.target]);
                        let replaced = copy.replaces.filter(|node| *node != copy.target);
                        if let Some(replaced) = replaced.filter(|_| is_new || chunk.holders.len() > 3) {
                            chunk.holders.remove(&replaced);
                        }
                    }
                    chunk.holders.extend(chunk.bad.take_if(|bad| *bad == reporter));
                    chunk.verified.insert(reporter);
                }
                (OrderOutcome::SourceMissing | OrderOutcome::SourceDamaged, _) if chunk.holders.len() > 1 => {
                    chunk.holders.remove(&reporter);
                }
                (OrderOutcome::SourceMissing | OrderOutcome::SourceDamaged, _) if chunk.holders.contains(&reporter) => {
                    chunk.bad = chunk.holders.pop_first();
                }
                _ => {}
            }
            chunk.verified = &chunk.verified & &chunk.holders;
        }
    }

    /// Returns every reported chunk with its epoch and checksum.
    pub fn known(&self) -> impl Iterator<Item = (ChunkId, u32, Digest)> {
        let of = |(file, upload): (&FileId, &Upload)| {
            let file = *file;
            let one =
                move |(index, chunk): (&u32, &Chunk)| (chunk_id(file, ChunkIndex(*index)), chunk.epoch, chunk.checksum);
            upload.chunks.iter().map(one).collect::<Vec<_>>()
        };
        self.uploads.iter().flat_map(of)
    }

    /// Returns the size of a version that can be read.
    pub fn readable(&self, file: FileId) -> Option<u64> {
        match self.uploads.get(&file)?.state {
            State::Committed(size) => Some(size),
            State::Removed(at, size) if self.now - at < ClusterSettings::default().delete_grace_ms => Some(size),
            State::Open | State::Removed(..) => None,
        }
    }

    /// Removes the versions that can no longer be restored. Returns false if there are none.
    pub fn reclaim(&mut self) -> bool {
        let before = self.uploads.len();
        let uploads = std::mem::take(&mut self.uploads);
        let grace = ClusterSettings::default().delete_grace_ms;
        let is_over = |upload: &Upload| matches!(upload.state, State::Removed(at, _) if self.now - at >= grace);
        self.uploads = uploads.into_iter().filter(|(_, upload)| !is_over(upload)).collect();
        self.uploads.len() < before
    }

    pub fn locate(&self, file: FileId) -> Option<Vec<GroupLocations>> {
        let upload = self.readable(file).map(|_| &self.uploads[&file])?;
        let groups = upload.chunks.len().div_ceil(16);
        Some((0..groups as u32).map(|group| upload.locate(file, GroupIndex(group))).collect())
    }
}

fn is_below(name: &str, directory: &str) -> bool {
    name.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

impl Upload {
    /// Returns the total size of the reported chunks.
    pub fn size(&self) -> u64 {
        self.chunks.values().map(|chunk| u64::from(chunk.length)).sum()
    }

    /// Changes a report so that it matches the current placement.
    pub fn fit(&self, mut report: GroupReport) -> GroupReport {
        let Some(group) = self.groups.get(report.group.0 as usize) else { return report };
        let (epoch, nodes) = group.current();
        report.epoch = epoch;
        for chunk in &mut report.chunks {
            chunk.holders = nodes.iter().copied().take(chunk.holders.len().max(QUORUM)).collect();
        }
        report
    }

    fn take(&mut self, reports: &[GroupReport]) -> Result<(), Refusal> {
        for report in reports {
            let indexes: BTreeSet<_> = report.chunks.iter().map(|chunk| chunk.index).collect();
            if indexes.len() < report.chunks.len() || indexes.iter().any(|index| index.group() != report.group) {
                return Err(Refusal::Malformed);
            }
            if report.group.0 as usize >= self.groups.len() {
                return Err(Refusal::BadReport);
            }
            for chunk in &report.chunks {
                if chunk.holders.iter().collect::<BTreeSet<_>>().len() < QUORUM {
                    return Err(Refusal::BadReport);
                }
                self.take_chunk(report.group, report.epoch, chunk)?;
            }
        }
        Ok(())
    }

    fn take_chunk(&mut self, group: GroupIndex, epoch: Epoch, told: &ChunkReport) -> Result<(), Refusal> {
        let size = self.request.chunk_size.bytes();
        let group = self.groups.get(group.0 as usize).ok_or(Refusal::BadReport)?;
        let fits = |epoch: u32| told.holders.iter().all(|holder| group.0[&epoch].contains(holder));
        if let Some(known) = self.chunks.get_mut(&told.index.0).filter(|known| known.epoch == epoch.0) {
            if !fits(known.epoch) || known.checksum != told.checksum || known.length != told.length {
                return Err(Refusal::BadReport);
            }
            known.add(&told.holders);
            return Ok(());
        }
        let (current, _) = group.current();
        if epoch != current {
            return Err(Refusal::StaleEpoch { current });
        }
        let is_second_short = told.length < size
            && self.chunks.iter().any(|(index, chunk)| *index != told.index.0 && chunk.length < size);
        if !fits(epoch.0) || told.length == 0 || told.length > size || is_second_short {
            return Err(Refusal::BadReport);
        }
        let holders = told.holders.iter().copied().collect();
        let verified = BTreeSet::new();
        let chunk =
            Chunk { epoch: epoch.0, length: told.length, checksum: told.checksum, holders, verified, bad: None };
        self.chunks.insert(told.index.0, chunk);
        Ok(())
    }

    fn locate(&self, file: FileId, group: GroupIndex) -> GroupLocations {
        let mut held = BTreeMap::<NodeId, (ChunkMask, ChunkMask, ChunkMask)>::new();
        let mut chunks = Vec::new();
        for (index, chunk) in self.chunks.range(group.chunk(0).0..=group.chunk(15).0) {
            chunks.push(ChunkLocation { epoch: Epoch(chunk.epoch), checksum: chunk.checksum });
            let slot = ChunkMask::of(ChunkIndex(*index).slot());
            if let Some(node) = chunk.bad {
                let (_, bad, _) = held.entry(node).or_default();
                *bad = bad.union(slot);
            }
            for node in &chunk.holders {
                let (held, _, verified) = held.entry(*node).or_default();
                *held = held.union(slot);
                if chunk.verified.contains(node) {
                    *verified = verified.union(slot);
                }
            }
        }
        let holder = |(node, (held, bad, verified))| GroupHolder { node, held, bad, verified };
        let (epoch, _) = self.groups[group.0 as usize].current();
        GroupLocations {
            blob: BlobId { file, random: RANDOM },
            group,
            epoch,
            chunks,
            holders: held.into_iter().map(holder).collect(),
        }
    }
}
