//! Uploads and blobs, as maps of chunks.

use super::*;
use crate::limit::{RESERVED_IDS, RESERVED_IDS_MS, RESERVED_RANGES_MAX};
use crate::mask::ChunkMask;
use crate::wire::membership::{LateReport, OrderOutcome, Receipt};

/// A blob that is open or stored.
#[derive(Clone, Debug)]
pub struct Upload {
    pub request: CreateUpload,
    pub is_open: bool,
    groups: Vec<Group>,
    pub chunks: BTreeMap<u32, Chunk>,
}

/// The placements of a group by epoch; the last is current.
#[derive(Clone, Debug)]
pub struct Group(BTreeMap<u32, Vec<NodeId>>);

#[derive(Clone, Debug)]
pub struct Chunk {
    epoch: u32,
    length: u32,
    checksum: Digest,
    pub holders: BTreeSet<NodeId>,
    pub verified: BTreeSet<NodeId>,
    pub bad: Option<NodeId>,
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

    fn allocation(&self, blob: BlobNumber, group: u32, chunk_size: ChunkSize) -> Allocation {
        let (epoch, nodes) = self.current();
        let (blob, group) = (BlobId { number: blob, random: RANDOM }, GroupIndex(group));
        Allocation { blob, group, epoch, chunk_size, write_quorum: WriteQuorum::anywhere(2), nodes }
    }
}

impl Model {
    /// Returns the open upload with this nonce, or else the last blob that had it.
    pub fn latest(&self, nonce: UploadNonce) -> Option<BlobNumber> {
        let of_nonce = || self.uploads.iter().rev().filter(|(_, upload)| upload.request.nonce == nonce);
        let open = of_nonce().find(|(_, upload)| upload.is_open);
        open.or_else(|| of_nonce().next()).map(|(blob, _)| *blob)
    }

    fn check_nodes(&self, nodes: &[NodeId]) -> Result<(), Refusal> {
        if nodes.len() < QUORUM {
            return Err(Refusal::TooFewNodes { needed: 2, available: nodes.len() as u32 });
        }
        let distinct: BTreeSet<_> = nodes.iter().collect();
        let fits = distinct.len() == nodes.len() && nodes.len() <= 3 && nodes.iter().all(|node| node.0 <= self.nodes);
        if fits { Ok(()) } else { Err(Refusal::Malformed) }
    }

    /// Refuses an upload whose commit would be refused now.
    fn check_target(&self, target: &UploadTarget) -> Result<(), Refusal> {
        match target {
            UploadTarget::Create(path) if self.occupant(path)?.is_some() => Err(Refusal::NameExists),
            UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path) => {
                self.occupant(path).map(drop)
            }
            UploadTarget::Inode(_) | UploadTarget::Nameless(_) => unreachable!("the histories open uploads for names"),
        }
    }

    pub fn create(&mut self, request: &CreateUpload) -> Result<CreatedUpload, Refusal> {
        let nodes = &request.nodes[..];
        let open = |upload: &&BlobNumber| self.uploads[*upload].is_open;
        if let Some(blob) = self.latest(request.nonce).as_ref().filter(open) {
            let upload = &self.uploads[blob];
            let chunk_size = upload.request.chunk_size;
            let first_group = upload.groups.first().map(|group| group.allocation(*blob, 0, chunk_size));
            return Ok(CreatedUpload { blob: *blob, replication: 3, first_group });
        }
        self.check_target(&request.target)?;
        let mut groups = Vec::new();
        if !(nodes.is_empty() && request.size_hint == Some(0)) {
            self.check_nodes(nodes)?;
            groups.push(Group(BTreeMap::from([(1, nodes.to_vec())])));
        }
        self.last_blob += 1;
        let blob = BlobNumber(self.last_blob);
        let first_group = groups.first().map(|group| group.allocation(blob, 0, request.chunk_size));
        let upload = Upload { request: request.clone(), is_open: true, groups, chunks: BTreeMap::new() };
        self.uploads.insert(blob, upload);
        Ok(CreatedUpload { blob, replication: 3, first_group })
    }

    pub fn resume(&mut self, request: &TakeOverUpload) -> Result<FoundUpload, Refusal> {
        let answer = |blob: BlobNumber, upload: &Upload| {
            let (groups, reported) = (upload.groups.len() as u32, upload.chunks.len() as u64);
            FoundUpload::Resumed(ResumedUpload { blob, replication: 3, groups, reported })
        };
        if let Some(blob) = self.latest(request.nonce).filter(|blob| self.uploads[blob].is_open) {
            return Ok(answer(blob, &self.uploads[&blob]));
        }
        self.check_target(&request.target)?;
        let mut newest = None;
        for (blob, upload) in self.uploads.iter_mut().rev().filter(|(_, upload)| upload.is_open) {
            if path_of(&upload.request.target) != path_of(&request.target) {
                continue;
            }
            if upload.request.size_hint == Some(request.size) {
                upload.request.nonce = request.nonce;
                upload.request.target = request.target.clone();
                return Ok(answer(*blob, upload));
            }
            newest = newest.or(Some(UploadDifference::Size));
        }
        Ok(newest.map_or(FoundUpload::Nothing, FoundUpload::Other))
    }

    fn open(&self, blob: BlobNumber, nonce: UploadNonce) -> Result<Upload, Refusal> {
        let upload = self.uploads.get(&blob);
        let upload = upload.filter(|upload| upload.is_open && upload.request.nonce == nonce);
        upload.cloned().ok_or(Refusal::UploadGone)
    }

    pub fn allocate(&mut self, request: &PlaceGroup) -> Result<Allocation, Refusal> {
        let nodes = &request.nodes[..];
        let mut upload = self.open(request.blob, request.nonce)?;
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
        let allocation = upload.groups[place].allocation(request.blob, request.group.0, upload.request.chunk_size);
        self.uploads.insert(request.blob, upload);
        Ok(allocation)
    }

    /// Completes an open upload.
    pub fn complete(&mut self, request: &FinishedUpload) -> Result<(), Refusal> {
        let mut upload = self.open(request.blob, request.nonce)?;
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
        if upload.chunks.values().any(|chunk| chunk.holders.is_empty()) {
            return Err(Refusal::CopiesLost);
        }
        if let chunks @ 1.. = upload.chunks.values().filter(|chunk| chunk.holders.len() < QUORUM).count() as u64 {
            return Err(Refusal::CopiesPending { chunks });
        }
        self.uploads.insert(request.blob, Upload { is_open: false, ..upload });
        self.uploads.retain(|_, upload| upload.is_open || !upload.chunks.is_empty());
        Ok(())
    }

    pub fn reserve(&mut self) -> ReservedIds {
        let first = BlobNumber(self.last_blob + 1);
        self.last_blob += RESERVED_IDS;
        let reserved =
            ReservedIds { ids: first..BlobNumber(self.last_blob + 1), until: ClusterTime(self.now + RESERVED_IDS_MS) };
        self.reserved.push(reserved.clone());
        reserved
    }

    /// Creates a small blob.
    pub fn store(&mut self, small: &SmallBlob) -> Result<(), Refusal> {
        let SmallBlob { blob, until, nodes, chunk, .. } = small;
        if self.uploads.contains_key(&blob.number) || self.freed.contains(&blob.number) {
            return Err(Refusal::UploadGone);
        }
        let is_reserved = |reserved: &ReservedIds| self.now <= reserved.until.0 && reserved.ids.contains(&blob.number);
        if self.now > until.0 || !self.reserved.iter().rev().take(RESERVED_RANGES_MAX).any(is_reserved) {
            return Err(Refusal::TokenExpired);
        }
        let nodes: Vec<NodeId> = nodes.iter().map(|placed| placed.node).collect();
        if chunk.length == 0 || chunk.length > CHUNK {
            return Err(Refusal::BadReport);
        }
        if chunk.holders.iter().collect::<BTreeSet<_>>().len() < QUORUM {
            return Err(Refusal::CopiesLost);
        }
        self.check_nodes(&nodes)?;
        let request = CreateUpload::new(create_request(u128::MAX, "small"), Vec::new(), RANDOM);
        let groups = vec![Group(BTreeMap::from([(1, nodes)]))];
        let mut upload = Upload { request, is_open: false, groups, chunks: BTreeMap::new() };
        upload.take_chunk(GroupIndex(0), Epoch(1), chunk)?;
        self.uploads.insert(blob.number, upload);
        Ok(())
    }

    pub fn record_copies(&mut self, reporter: NodeId, reports: &[LateReport]) {
        for late in reports {
            let Some(upload) = self.uploads.get_mut(&late.chunk.blob.number) else { continue };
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
            if known || upload.is_open && has_quorum && !upload.chunks.contains_key(&chunk.index.0) {
                let _ = upload.take_chunk(late.chunk.index.group(), late.epoch, &chunk);
            }
        }
    }

    /// Records receipts of a node that never restarts.
    pub fn record_receipts(&mut self, reporter: NodeId, receipts: &[Receipt]) {
        for receipt in receipts {
            let upload = self.uploads.get_mut(&receipt.chunk.blob.number);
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
        let of = |(blob, upload): (&BlobNumber, &Upload)| {
            let blob = *blob;
            let one =
                move |(index, chunk): (&u32, &Chunk)| (chunk_id(blob, ChunkIndex(*index)), chunk.epoch, chunk.checksum);
            upload.chunks.iter().map(one).collect::<Vec<_>>()
        };
        self.uploads.iter().flat_map(of)
    }
}

/// Returns the name that an upload is for.
pub fn path_of(target: &UploadTarget) -> &FilePath {
    match target {
        UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path) => path,
        UploadTarget::Inode(_) | UploadTarget::Nameless(_) => unreachable!("the histories open uploads for names"),
    }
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

    pub fn locate(&self, blob: BlobNumber) -> Vec<GroupLocations> {
        (0..self.chunks.len().div_ceil(16) as u32).map(|group| self.locate_group(blob, GroupIndex(group))).collect()
    }

    fn locate_group(&self, blob: BlobNumber, group: GroupIndex) -> GroupLocations {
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
            parity: None.into(),
            blob: BlobId { number: blob, random: RANDOM },
            group,
            epoch,
            chunks,
            holders: held.into_iter().map(holder).collect(),
        }
    }
}
