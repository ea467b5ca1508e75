//! The model of uploads and blobs, as maps of chunks.

use super::*;
use dfs_core::limit::{RESERVED_IDS, RESERVED_IDS_MS, RESERVED_RANGES_MAX};
use dfs_core::types::mask::ChunkMask;
use dfs_core::wire::membership::{CopyOrder, LateReport, OrderOutcome, Receipt};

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

/// A reported chunk and its replicas.
#[derive(Clone, Debug)]
pub struct Chunk {
    epoch: u32,
    length: u32,
    checksum: Digest,
    pub holders: BTreeSet<NodeId>,
    /// The holders that have read their replica back.
    pub verified: BTreeSet<NodeId>,
    /// The nodes whose replica turned out damaged, or was the last one and is missing.
    pub bad: BTreeSet<NodeId>,
}

impl Chunk {
    /// Adds replicas on these nodes, except on the node whose replica is marked as bad.
    fn add(&mut self, nodes: &[NodeId]) {
        let new_holders = Vec::from_iter(nodes.iter().filter(|node| !self.bad.contains(*node)));
        // Bad replicas are remembered only until there is a new one.
        if !new_holders.is_empty() {
            self.bad.clear();
        }
        self.holders.extend(new_holders);
    }

    /// Adds the replica that a copy order made, and drops the replica that it replaces.
    fn add_copy(&mut self, copy: CopyOrder) {
        let is_new = !self.holders.contains(&copy.target);
        self.bad.clear();
        self.add(&[copy.target]);

        // Drop the old replica only if the count has just grown, or exceeds the three that are
        // needed.
        let can_spare_replica = is_new || self.holders.len() > 3;
        if let Some(old_holder) = copy.replaces
            && old_holder != copy.target
            && can_spare_replica
        {
            self.holders.remove(&old_holder);
        }
    }
}

/// The write quorum for three replicas.
const QUORUM: usize = 2;

/// Returns true if the list has enough different nodes for a write quorum.
fn has_quorum(holders: &[NodeId]) -> bool {
    holders.iter().collect::<BTreeSet<_>>().len() >= QUORUM
}

impl Group {
    /// Returns the epoch and the nodes of the group's latest placement.
    fn current(&self) -> (Epoch, Vec<NodeId>) {
        let (epoch, nodes) = self.0.last_key_value().unwrap();
        (Epoch(*epoch), nodes.clone())
    }

    /// Returns the reply that tells a client where to write this group's chunks.
    fn allocation(&self, blob: BlobNumber, group: u32, chunk_size: ChunkSize) -> Allocation {
        let (epoch, nodes) = self.current();
        let blob = BlobId { number: blob, random: RANDOM };
        let group = GroupIndex(group);
        Allocation { blob, group, epoch, chunk_size, write_quorum: WriteQuorum::anywhere(2), nodes }
    }
}

impl Model {
    /// Returns the open upload with this nonce, or else the last blob that had it.
    pub fn latest(&self, nonce: UploadNonce) -> Option<BlobNumber> {
        let of_nonce =
            || self.uploads.iter().rev().filter(|(_, upload)| upload.request.nonce == nonce);
        let open = of_nonce().find(|(_, upload)| upload.is_open);
        open.or_else(|| of_nonce().next()).map(|(blob, _)| *blob)
    }

    /// Checks that a placement has two or three different, existing nodes.
    fn check_nodes(&self, nodes: &[NodeId]) -> Result<(), Refusal> {
        if nodes.len() < QUORUM {
            return Err(Refusal::TooFewNodes { needed: 2, available: nodes.len() as u32 });
        }

        let distinct_nodes: BTreeSet<_> = nodes.iter().collect();
        let is_valid = distinct_nodes.len() == nodes.len()
            && nodes.len() <= 3
            && nodes.iter().all(|node| node.0 <= self.nodes);
        if is_valid { Ok(()) } else { Err(Refusal::Malformed) }
    }

    /// Refuses an upload whose commit would be refused now.
    fn check_target(&self, target: &UploadTarget) -> Result<(), Refusal> {
        match target {
            UploadTarget::Create(path) if self.occupant(path)?.is_some() => {
                Err(Refusal::NameExists)
            }
            UploadTarget::Create(path)
            | UploadTarget::Replace(path)
            | UploadTarget::Append(path) => self.occupant(path).map(drop),
            UploadTarget::Inode(_) | UploadTarget::Nameless(_) => {
                unreachable!("the histories open uploads for names")
            }
        }
    }

    /// Opens an upload. A retry with the same nonce returns the upload that is already open.
    pub fn create(&mut self, request: &CreateUpload) -> Result<CreatedUpload, Refusal> {
        let nodes = &request.nodes[..];
        let is_open = |upload: &&BlobNumber| self.uploads[*upload].is_open;
        if let Some(blob) = self.latest(request.nonce).as_ref().filter(is_open) {
            let upload = &self.uploads[blob];
            let chunk_size = upload.request.chunk_size;
            let first_group =
                upload.groups.first().map(|group| group.allocation(*blob, 0, chunk_size));
            return Ok(CreatedUpload { blob: *blob, replication: 3, first_group });
        }

        self.check_target(&request.target)?;
        // Place the first group in epoch 1, unless the file is empty.
        let mut groups = Vec::new();
        let is_empty_file = nodes.is_empty() && request.size_hint == Some(0);
        if !is_empty_file {
            self.check_nodes(nodes)?;
            groups.push(Group(BTreeMap::from([(1, nodes.to_vec())])));
        }

        self.last_blob += 1;
        let blob = BlobNumber(self.last_blob);
        let first_group = groups.first().map(|group| group.allocation(blob, 0, request.chunk_size));
        let upload =
            Upload { request: request.clone(), is_open: true, groups, chunks: BTreeMap::new() };
        self.uploads.insert(blob, upload);
        Ok(CreatedUpload { blob, replication: 3, first_group })
    }

    /// Takes over the newest open upload that has the same name and size.
    pub fn resume(&mut self, request: &TakeOverUpload) -> Result<FoundUpload, Refusal> {
        let answer = |blob: BlobNumber, upload: &Upload| {
            let groups = upload.groups.len() as u32;
            let reported = upload.chunks.len() as u64;
            FoundUpload::Resumed(ResumedUpload { blob, replication: 3, groups, reported })
        };

        // A retry finds the upload under its new nonce.
        if let Some(blob) = self.latest(request.nonce).filter(|blob| self.uploads[blob].is_open) {
            return Ok(answer(blob, &self.uploads[&blob]));
        }

        self.check_target(&request.target)?;
        let mut mismatch = None;
        for (blob, upload) in self.uploads.iter_mut().rev().filter(|(_, upload)| upload.is_open) {
            if path_of(&upload.request.target) != path_of(&request.target) {
                continue;
            }
            if upload.request.size_hint == Some(request.size) {
                upload.request.nonce = request.nonce;
                upload.request.target = request.target.clone();
                return Ok(answer(*blob, upload));
            }
            mismatch = Some(UploadDifference::Size);
        }

        Ok(mismatch.map_or(FoundUpload::Nothing, FoundUpload::Other))
    }

    /// Returns a clone of an open upload, if the nonce matches.
    fn open(&self, blob: BlobNumber, nonce: UploadNonce) -> Result<Upload, Refusal> {
        let upload = self.uploads.get(&blob);
        let upload = upload.filter(|upload| upload.is_open && upload.request.nonce == nonce);
        upload.cloned().ok_or(Refusal::UploadGone)
    }

    /// Records the request's reports, then places the next group or starts a group's next epoch.
    pub fn allocate(&mut self, request: &PlaceGroup) -> Result<Allocation, Refusal> {
        let nodes = &request.nodes[..];
        let mut upload = self.open(request.blob, request.nonce)?;
        upload.record_reports(&request.reports)?;

        let index = request.group.0 as usize;
        let group_count = upload.groups.len();
        match upload.groups.get_mut(index) {
            // A new group must be the next one, and must start in epoch 1.
            None if index > group_count || request.epoch != Epoch(1) => {
                return Err(Refusal::Malformed);
            }
            None => {
                self.check_nodes(nodes)?;
                upload.groups.push(Group(BTreeMap::from([(1, nodes.to_vec())])));
            }
            // A retry gets the current placement.
            Some(group) if request.epoch <= group.current().0 => {}
            Some(group) if request.epoch.0 == group.current().0.0 + 1 => {
                self.check_nodes(nodes)?;
                group.0.insert(request.epoch.0, nodes.to_vec());
            }
            Some(_) => return Err(Refusal::Malformed),
        }

        let allocation = upload.groups[index].allocation(
            request.blob,
            request.group.0,
            upload.request.chunk_size,
        );
        self.uploads.insert(request.blob, upload);
        Ok(allocation)
    }

    /// Completes an open upload.
    pub fn complete(&mut self, request: &FinishedUpload) -> Result<(), Refusal> {
        let mut upload = self.open(request.blob, request.nonce)?;
        upload.record_reports(&request.reports)?;

        // The reported chunks must add up to exactly the upload's size.
        let chunk_size = upload.request.chunk_size;
        let expected = chunk_size.chunk_count(request.size);
        let has_right_length = |index: u64| {
            let length = u32::try_from(index)
                .ok()
                .and_then(|index| upload.chunks.get(&index))
                .map(|chunk| chunk.length);
            length == Some(chunk_size.chunk_length(request.size, index))
        };
        if expected != upload.chunks.len() as u64 || !(0..expected).all(has_right_length) {
            return Err(Refusal::Incomplete { reported: upload.chunks.len() as u64, expected });
        }

        if upload.chunks.values().any(|chunk| chunk.holders.is_empty()) {
            return Err(Refusal::CopiesLost);
        }
        let pending_chunks =
            upload.chunks.values().filter(|chunk| chunk.holders.len() < QUORUM).count() as u64;
        if pending_chunks > 0 {
            return Err(Refusal::CopiesPending { chunks: pending_chunks });
        }

        // Close the upload. An empty one leaves no blob.
        self.uploads.insert(request.blob, Upload { is_open: false, ..upload });
        self.uploads.retain(|_, upload| upload.is_open || !upload.chunks.is_empty());
        Ok(())
    }

    /// Reserves the next range of blob numbers for small files.
    pub fn reserve(&mut self) -> ReservedIds {
        let first = BlobNumber(self.last_blob + 1);
        self.last_blob += RESERVED_IDS;
        let reservation = ReservedIds {
            ids: first..BlobNumber(self.last_blob + 1),
            until: ClusterTime(self.now + RESERVED_IDS_MS),
        };
        self.reserved.push(reservation.clone());
        reservation
    }

    /// Stores a small blob, which uses a reserved number and has no open upload.
    pub fn store(&mut self, small: &SmallBlob) -> Result<(), Refusal> {
        let SmallBlob { blob, until, nodes, chunk, .. } = small;
        // Each blob number can be used only once.
        if self.uploads.contains_key(&blob.number) || self.freed.contains(&blob.number) {
            return Err(Refusal::UploadGone);
        }

        let covers_blob =
            |range: &ReservedIds| self.now <= range.until.0 && range.ids.contains(&blob.number);
        let is_reserved = self.reserved.iter().rev().take(RESERVED_RANGES_MAX).any(covers_blob);
        if self.now > until.0 || !is_reserved {
            return Err(Refusal::TokenExpired);
        }

        let nodes: Vec<NodeId> = nodes.iter().map(|placed| placed.node).collect();
        if chunk.length == 0 || chunk.length > CHUNK {
            return Err(Refusal::BadReport);
        }
        if !has_quorum(&chunk.holders) {
            return Err(Refusal::CopiesLost);
        }
        self.check_nodes(&nodes)?;

        // Represent the blob as a closed upload with a dummy request.
        let request = CreateUpload::new(create_request(u128::MAX, "small"), Vec::new(), RANDOM);
        let groups = vec![Group(BTreeMap::from([(1, nodes)]))];
        let mut upload = Upload { request, is_open: false, groups, chunks: BTreeMap::new() };
        upload.record_chunk(GroupIndex(0), Epoch(1), chunk)?;
        self.uploads.insert(blob.number, upload);
        Ok(())
    }

    /// Records the replicas that a storage node reports late, and ignores invalid reports.
    pub fn record_copies(&mut self, reporter: NodeId, reports: &[LateReport]) {
        for report in reports {
            let Some(upload) = self.uploads.get_mut(&report.chunk.blob.number) else { continue };
            let chunk = ChunkReport {
                index: report.chunk.index,
                length: report.length,
                checksum: report.checksum,
                holders: report.holders.clone(),
                proofs: vec![],
            };

            // Only the chunk's primary may report it.
            let Some(group) = upload.groups.get(report.chunk.index.group().0 as usize) else {
                continue;
            };
            let Some(nodes) = group.0.get(&report.epoch.0) else { continue };
            let primary = nodes[report.chunk.index.slot() as usize % nodes.len()];
            if primary != reporter {
                continue;
            }

            // A known chunk can gain holders in its own epoch. A new one needs an open upload and a
            // quorum.
            let is_accepted = match upload.chunks.get(&chunk.index.0) {
                Some(known_chunk) => known_chunk.epoch == report.epoch.0,
                None => upload.is_open && has_quorum(&report.holders),
            };
            if is_accepted {
                let _ = upload.record_chunk(report.chunk.index.group(), report.epoch, &chunk);
            }
        }
    }

    /// Records a node's repair receipts. The model assumes that nodes never restart.
    pub fn record_receipts(&mut self, reporter: NodeId, receipts: &[Receipt]) {
        for receipt in receipts {
            let upload = self.uploads.get_mut(&receipt.chunk.blob.number);
            let chunk = upload.and_then(|upload| upload.chunks.get_mut(&receipt.chunk.index.0));
            let Some(chunk) = chunk.filter(|chunk| chunk.epoch == receipt.epoch.0) else {
                continue;
            };

            match (receipt.outcome, receipt.copy) {
                // Ignore a receipt with a wrong checksum or an unknown target.
                (OrderOutcome::Done { read_back }, _) if read_back != chunk.checksum => {}
                (OrderOutcome::Done { .. }, Some(copy)) if copy.target.0 > self.nodes => {}
                (OrderOutcome::Done { .. }, copy) => {
                    if let Some(copy) = copy {
                        chunk.add_copy(copy);
                    }

                    // The reporter read its replica back, so the replica counts again even if it
                    // was marked bad.
                    chunk.holders.extend(chunk.bad.take(&reporter));
                    chunk.verified.insert(reporter);
                }
                (OrderOutcome::SourceMissing, _) if chunk.holders.len() > 1 => {
                    chunk.holders.remove(&reporter);
                }
                // A damaged or last replica is marked bad instead of being forgotten.
                (OrderOutcome::SourceMissing | OrderOutcome::SourceDamaged, _)
                    if chunk.holders.contains(&reporter) =>
                {
                    chunk.bad.extend(chunk.holders.take(&reporter));
                }
                _ => {}
            }

            chunk.verified = &chunk.verified & &chunk.holders;
        }
    }

    /// Returns every reported chunk with its epoch and checksum.
    pub fn known(&self) -> impl Iterator<Item = (ChunkId, u32, Digest)> {
        self.uploads.iter().flat_map(|(&blob, upload)| {
            upload.chunks.iter().map(move |(index, chunk)| {
                (chunk_id(blob, ChunkIndex(*index)), chunk.epoch, chunk.checksum)
            })
        })
    }
}

/// Returns the path of an upload's target.
pub fn path_of(target: &UploadTarget) -> &FilePath {
    match target {
        UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path) => {
            path
        }
        UploadTarget::Inode(_) | UploadTarget::Nameless(_) => {
            unreachable!("the histories open uploads for names")
        }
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

    /// Validates a client's reports, and records their chunks.
    fn record_reports(&mut self, reports: &[GroupReport]) -> Result<(), Refusal> {
        for report in reports {
            let indexes: BTreeSet<_> = report.chunks.iter().map(|chunk| chunk.index).collect();
            let has_duplicates = indexes.len() < report.chunks.len();
            if has_duplicates || indexes.iter().any(|index| index.group() != report.group) {
                return Err(Refusal::Malformed);
            }
            if report.group.0 as usize >= self.groups.len() {
                return Err(Refusal::BadReport);
            }

            for chunk in &report.chunks {
                if !has_quorum(&chunk.holders) {
                    return Err(Refusal::BadReport);
                }
                self.record_chunk(report.group, report.epoch, chunk)?;
            }
        }
        Ok(())
    }

    /// Records a new chunk, or adds holders to a known one.
    fn record_chunk(
        &mut self,
        group: GroupIndex,
        epoch: Epoch,
        report: &ChunkReport,
    ) -> Result<(), Refusal> {
        let chunk_bytes = self.request.chunk_size.bytes();
        let group = self.groups.get(group.0 as usize).ok_or(Refusal::BadReport)?;
        let matches_placement =
            |epoch: u32| report.holders.iter().all(|holder| group.0[&epoch].contains(holder));

        // A second report in the same epoch must agree with the first.
        if let Some(known_chunk) =
            self.chunks.get_mut(&report.index.0).filter(|known_chunk| known_chunk.epoch == epoch.0)
        {
            if !matches_placement(known_chunk.epoch)
                || known_chunk.checksum != report.checksum
                || known_chunk.length != report.length
            {
                return Err(Refusal::BadReport);
            }
            known_chunk.add(&report.holders);
            return Ok(());
        }

        let (current, _) = group.current();
        if epoch != current {
            return Err(Refusal::StaleEpoch { current });
        }

        // A blob has at most one short chunk.
        let is_second_short = report.length < chunk_bytes
            && self
                .chunks
                .iter()
                .any(|(index, chunk)| *index != report.index.0 && chunk.length < chunk_bytes);
        if !matches_placement(epoch.0)
            || report.length == 0
            || report.length > chunk_bytes
            || is_second_short
        {
            return Err(Refusal::BadReport);
        }

        let holders = report.holders.iter().copied().collect();
        let verified = BTreeSet::new();
        let chunk = Chunk {
            epoch: epoch.0,
            length: report.length,
            checksum: report.checksum,
            holders,
            verified,
            bad: BTreeSet::new(),
        };
        self.chunks.insert(report.index.0, chunk);
        Ok(())
    }

    /// Returns the locations that a reader of the blob should get.
    pub fn locate(&self, blob: BlobNumber) -> Vec<GroupLocations> {
        (0..self.chunks.len().div_ceil(16) as u32)
            .map(|group| self.locate_group(blob, GroupIndex(group)))
            .collect()
    }

    /// Returns a group's chunks, and for each node the bit masks of its good, bad and verified
    /// replicas.
    fn locate_group(&self, blob: BlobNumber, group: GroupIndex) -> GroupLocations {
        let mut holders = BTreeMap::new();
        let mut chunks = Vec::new();

        for (index, chunk) in self.chunks.range(group.chunk(0).0..=group.chunk(15).0) {
            chunks.push(ChunkLocation { epoch: Epoch(chunk.epoch), checksum: chunk.checksum });

            let slot = ChunkMask::of(ChunkIndex(*index).slot());
            let new_holder = |node| GroupHolder {
                class: Default::default(),
                node,
                held: ChunkMask::default(),
                bad: ChunkMask::default(),
                verified: ChunkMask::default(),
            };
            for &node in &chunk.bad {
                let holder = holders.entry(node).or_insert_with(|| new_holder(node));
                holder.bad = holder.bad.union(slot);
            }
            for node in &chunk.holders {
                let holder = holders.entry(*node).or_insert_with(|| new_holder(*node));
                holder.held = holder.held.union(slot);
                if chunk.verified.contains(node) {
                    holder.verified = holder.verified.union(slot);
                }
            }
        }

        let (epoch, _) = self.groups[group.0 as usize].current();
        GroupLocations {
            parity: None,
            blob: BlobId { number: blob, random: RANDOM },
            group,
            epoch,
            chunks,
            holders: holders.into_values().collect(),
        }
    }
}
