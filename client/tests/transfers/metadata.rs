//! A fake metadata cluster whose nodes share one state in memory.

use crate::namespace::Namespace;
use dfs_core::checksum::Digest;
use dfs_core::id::{
    BlobId, BlobNumber, ChunkIndex, ClusterId, Epoch, GroupIndex, NodeId, RequestId, UploadNonce,
};
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::mask::ChunkMask;
use dfs_core::quorum::WriteQuorum;
use dfs_core::refusal::Refusal;
use dfs_core::time::ClusterTime;
use dfs_core::token::Token;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::*;
use dfs_core::wire::{NodeAddress, Request};
use dfs_transport::endpoint::{Dispatch, InboundRequest};
use dfs_transport::world::World;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

const REPLICATION: u8 = 3;
const QUORUM: u8 = 2;
/// Small blobs are numbered above this, so that they do not collide with opened uploads.
const SMALL_BLOB_NUMBER_BASE: u64 = 1_000_000;
/// Groups per page of locations. This is small, so that clients must request several pages.
const PAGE_GROUPS_MAX: u32 = 2;
/// A dummy token. The fake storage nodes do not check it.
const TOKEN: Token = Token { expires: ClusterTime(u64::MAX), mac: [0; 16] };

pub struct Metadata {
    /// The metadata nodes.
    members: Vec<NodeAddress>,
    /// The storage nodes.
    nodes: Vec<NodeAddress>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    leader: Option<NodeId>,
    /// Number of replies to lose after their requests have been carried out.
    answers_to_lose: u32,
    /// Number of requests that changed something. In a real cluster, each would be an entry of the
    /// Raft log.
    entries: u32,
    uploads_opened: u64,
    small_blobs_prepared: u64,
    blobs: BTreeMap<BlobNumber, Blob>,
    namespace: Namespace,
    /// The results of executed requests by request id, for answering retries.
    results: BTreeMap<RequestId, Box<dyn Any + Send>>,
    /// The commits that arrived since the last call of [`Metadata::take_commits`].
    commits: Vec<Once<Commit>>,
    /// The refusals that the next commits will get, in order.
    refusals: VecDeque<Refusal>,
    /// If true, a duplicate of the next refused commit is executed right after the refusal.
    has_duplicate: bool,
    time_requests: u32,
}

struct Blob {
    /// The request that opened the upload. `None` for a small blob, and after the commit.
    create: Option<CreateBlob>,
    groups: BTreeMap<GroupIndex, GroupPlacement>,
    chunks: BTreeMap<ChunkIndex, StoredChunk>,
}

/// A chunk that a client reported as durable.
struct StoredChunk {
    epoch: Epoch,
    length: u32,
    checksum: Digest,
    holders: Vec<NodeId>,
}

impl Metadata {
    pub fn new(members: Vec<NodeAddress>, nodes: Vec<NodeAddress>) -> Metadata {
        let leader = Some(members[0].node);
        let state = State { leader, ..State::default() };
        Metadata { members, nodes, state: Mutex::new(state) }
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.members.iter().map(|member| member.address).collect()
    }

    pub fn elect(&self, leader: Option<NodeId>) {
        self.state.lock().leader = leader;
    }

    /// Makes the leader execute the next `count` requests without replying.
    pub fn lose_answers(&self, count: u32) {
        self.state.lock().answers_to_lose = count;
    }

    /// Returns the number of Raft log entries that a real cluster would have: one for each change.
    pub fn entries(&self) -> u32 {
        self.state.lock().entries
    }

    /// Refuses the next commits.
    ///
    /// With `has_duplicate`, a duplicate of the first commit is executed right after its refusal.
    pub fn refuse_commits(&self, refusals: impl IntoIterator<Item = Refusal>, has_duplicate: bool) {
        let mut state = self.state.lock();
        state.refusals = refusals.into_iter().collect();
        state.has_duplicate = has_duplicate;
    }

    /// Returns the commits that have arrived since the last call.
    pub fn take_commits(&self) -> Vec<Once<Commit>> {
        std::mem::take(&mut self.state.lock().commits)
    }

    pub fn time_requests(&self) -> u32 {
        self.state.lock().time_requests
    }

    fn time(&self) -> ClusterTime {
        self.state.lock().time_requests += 1;
        self.who_leads().cluster_time
    }

    /// Reads or changes the files and directories.
    pub fn with<T>(&self, act: impl FnOnce(&mut Namespace) -> T) -> T {
        act(&mut self.state.lock().namespace)
    }

    /// Returns the number of uploads that were opened. Small blobs need none.
    pub fn uploads_opened(&self) -> u64 {
        self.state.lock().uploads_opened
    }

    /// Returns the highest epoch of any group. Each new placement raises a group's epoch.
    pub fn highest_epoch(&self) -> Epoch {
        let state = self.state.lock();
        let groups = state.blobs.values().flat_map(|blob| blob.groups.values());
        groups.map(|group| group.epoch).max().unwrap()
    }

    /// Returns the request handler of one metadata node.
    pub fn member(self: &Arc<Metadata>, world: &World, node: NodeId) -> Arc<dyn Dispatch> {
        Arc::new(Member { metadata: Arc::clone(self), world: world.clone(), node })
    }

    fn who_leads(&self) -> Leadership {
        let leader = self.state.lock().leader;
        Leadership {
            cluster: Some(ClusterId(7).into()),
            leader: self.members.iter().find(|member| Some(member.node) == leader).copied(),
            members: self.members.clone(),
            term: 1,
            applied: 1,
            cluster_time: ClusterTime(1000),
        }
    }

    /// Opens an upload and places its first group.
    fn create(&self, request: CreateBlob) -> Result<CreatedBlob, Refusal> {
        let mut state = self.state.lock();

        // A retry gets the upload that the first attempt opened.
        if let Some((blob, upload)) =
            state.blobs.iter().find(|(_, blob)| blob.has_nonce(request.nonce))
        {
            let first_group = upload.groups.get(&GroupIndex(0)).cloned();
            return Ok(CreatedBlob { blob: *blob, replication: REPLICATION, first_group });
        }

        state.check_target(&request.target)?;
        // Count the Raft log entry that a real cluster would write.
        state.entries += 1;
        state.uploads_opened += 1;

        let blob = BlobNumber(state.uploads_opened);
        let first_group = self.place(blob, GroupIndex(0), Epoch::FIRST, &[]);
        let groups = BTreeMap::from([(GroupIndex(0), first_group.clone())]);
        state.blobs.insert(blob, Blob { create: Some(request), groups, chunks: BTreeMap::new() });
        Ok(CreatedBlob { blob, replication: REPLICATION, first_group: Some(first_group) })
    }

    /// Places a small blob without opening an upload.
    fn prepare(&self, request: &PrepareBlob) -> Result<PreparedBlob, Refusal> {
        let mut state = self.state.lock();
        state.check_target(&request.target)?;

        state.small_blobs_prepared += 1;
        let number = BlobNumber(SMALL_BLOB_NUMBER_BASE + state.small_blobs_prepared);
        let placement = self.place(number, GroupIndex(0), Epoch::FIRST, &[]);
        Ok(PreparedBlob { replication: REPLICATION, placement, permit: TOKEN })
    }

    /// Chooses a group's storage nodes. Uses `excluded` nodes only to reach the write quorum.
    fn place(
        &self,
        number: BlobNumber,
        group: GroupIndex,
        epoch: Epoch,
        excluded: &[NodeId],
    ) -> GroupPlacement {
        let preferred_nodes = self.nodes.iter().filter(|node| !excluded.contains(&node.node));
        let mut nodes: Vec<NodeAddress> =
            preferred_nodes.copied().take(usize::from(REPLICATION)).collect();
        let fallback_nodes =
            self.nodes.iter().filter(|node| excluded.contains(&node.node)).copied();
        let shortfall = usize::from(QUORUM).saturating_sub(nodes.len());
        nodes.extend(fallback_nodes.take(shortfall));

        let tokens = vec![TOKEN; nodes.len()];
        let chunk_size = ChunkSize::default();
        let write_quorum = WriteQuorum::anywhere(QUORUM);
        let domains = vec![Default::default(); nodes.len()];
        let blob = BlobId { number, random: number.0 ^ 0x5eed };
        GroupPlacement { blob, group, epoch, chunk_size, write_quorum, nodes, domains, tokens }
    }

    /// Records the request's chunk reports, and places the group under the requested epoch.
    ///
    /// Each change adds one to `entries`, the number of simulated Raft log entries.
    fn allocate(&self, request: AllocateGroup) -> Result<GroupPlacement, Refusal> {
        let mut state = self.state.lock();
        let blob = state.open(request.blob, request.nonce)?;

        // Keep the current placement if its epoch is high enough.
        if let Some(current_placement) = blob.groups.get(&request.group)
            && current_placement.epoch >= request.epoch
        {
            let current_placement = current_placement.clone();
            if !request.reports.is_empty() {
                blob.record_reports(&request.reports)?;
                state.entries += 1;
            }
            return Ok(current_placement);
        }

        blob.record_reports(&request.reports)?;
        let placement = self.place(request.blob, request.group, request.epoch, &request.excluded);
        blob.groups.insert(request.group, placement.clone());
        state.entries += 1;
        Ok(placement)
    }

    /// Hands the target's newest open upload to the caller, if it has the same source.
    fn resume(&self, request: &ResumeUpload) -> Result<FoundUpload, Refusal> {
        let mut state = self.state.lock();
        state.check_target(&request.target)?;

        let has_same_target = |blob: &Blob| {
            blob.create.as_ref().is_some_and(|create| create.target == request.target)
        };
        let newest_upload = state.blobs.iter_mut().rev().find(|(_, blob)| has_same_target(blob));
        let Some((id, blob)) = newest_upload else { return Ok(FoundUpload::Nothing) };

        let create = blob.create.as_mut().unwrap();
        let difference = if create.size_hint != Some(request.size) {
            Some(UploadDifference::Size)
        } else if create.source_time != Some(request.source_time) {
            Some(UploadDifference::Modified)
        } else if create.chunk_size != request.chunk_size {
            Some(UploadDifference::ChunkSize)
        } else {
            None
        };
        if let Some(difference) = difference {
            return Ok(FoundUpload::Other(difference));
        }

        let groups = blob.groups.len();
        let reported = blob.chunks.len() as u64;
        let upload = ResumedUpload {
            blob: *id,
            replication: REPLICATION,
            groups: u32::try_from(groups).unwrap(),
            reported,
        };

        // Replace the nonce, so that the previous client can no longer use the upload.
        if create.nonce != request.nonce {
            create.nonce = request.nonce;
            state.entries += 1;
        }
        Ok(FoundUpload::Resumed(upload))
    }

    /// Returns one page of an open upload's placements and reported chunks.
    fn locate_upload(&self, request: &LocateUpload) -> Result<UploadPage, Refusal> {
        let mut state = self.state.lock();
        let blob = state.open(request.blob, request.nonce)?;

        let groups =
            blob.groups.range(request.first..).take(request.limit.min(PAGE_GROUPS_MAX) as usize);
        let groups = groups.map(|(index, placement)| {
            let chunks = blob.chunks.range(index.chunk(0)..=index.chunk(CHUNKS_PER_GROUP - 1));
            let to_record = |(index, chunk): (&ChunkIndex, &StoredChunk)| RecordedChunk {
                index: *index,
                epoch: chunk.epoch,
                length: chunk.length,
                checksum: chunk.checksum,
            };
            UploadGroup { placement: placement.clone(), chunks: chunks.map(to_record).collect() }
        });
        Ok(UploadPage { groups: groups.collect() })
    }

    /// Executes a request once. A retry gets the saved result.
    fn once<R, T: Clone + Send + 'static>(
        &self,
        Once { key, request }: Once<R>,
        execute: impl FnOnce(&mut State, RequestKey, R) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut state = self.state.lock();
        if let Some(saved_result) = state.results.get(&key.id) {
            return Ok(saved_result.downcast_ref::<T>().unwrap().clone());
        }

        let result = execute(&mut state, key, request)?;
        state.entries += 1;
        state.results.insert(key.id, Box::new(result.clone()));
        Ok(result)
    }

    /// Executes a commit, unless the test has queued a refusal for it.
    fn commit(&self, request: Once<Commit>) -> Result<Committed, Refusal> {
        let mut state = self.state.lock();
        state.commits.push(request.clone());
        let refusal = state.refusals.pop_front();
        let has_duplicate = std::mem::take(&mut state.has_duplicate);
        drop(state);

        let Some(refusal) = refusal else { return self.once(request, State::commit) };
        // Simulate a delayed duplicate that succeeds although the client sees a refusal.
        if has_duplicate {
            self.once(request, State::commit).unwrap();
        }
        Err(refusal)
    }

    /// Returns one page of a committed blob's chunk locations.
    fn locate(&self, request: &LocateGroups) -> Result<GroupPage, Refusal> {
        let state = self.state.lock();
        let blob = state.blobs.get(&request.blob).ok_or(Refusal::NotFound)?;
        if !state.namespace.uses(request.inode, request.blob) {
            return Err(Refusal::NotFound);
        }

        let last_group = blob.chunks.keys().next_back().ok_or(Refusal::NotFound)?.group().0;
        let groups =
            (request.first.0..=last_group).take(request.limit.min(PAGE_GROUPS_MAX) as usize);
        let groups = groups.map(|group| blob.locate(GroupIndex(group))).collect();
        Ok(GroupPage {
            groups,
            addresses: self.nodes.clone(),
            tokens: vec![TOKEN; self.nodes.len()],
        })
    }
}

impl State {
    /// Refuses an upload that would create a file under an existing name.
    fn check_target(&self, target: &UploadTarget) -> Result<(), Refusal> {
        match target {
            UploadTarget::Create(path)
                if self.namespace.find(&FileTarget::Path(path.clone())).is_some() =>
            {
                Err(Refusal::NameExists)
            }
            _ => Ok(()),
        }
    }

    /// Returns the blob of an open upload, if `nonce` still owns it.
    fn open(&mut self, blob: BlobNumber, nonce: UploadNonce) -> Result<&mut Blob, Refusal> {
        self.blobs.get_mut(&blob).filter(|blob| blob.has_nonce(nonce)).ok_or(Refusal::UploadGone)
    }

    /// Records the commit's uploaded chunks, applies it to the namespace and closes its upload.
    fn commit(&mut self, key: RequestKey, commit: Commit) -> Result<Committed, Refusal> {
        let extent = match &commit.upload {
            Some(upload) => Some(self.record_upload(upload)?),
            None => None,
        };
        let reply = self.namespace.commit(key, commit.with_upload(extent))?;

        // Close the upload.
        if let Some(extent) = extent
            && let Some(blob) = self.blobs.get_mut(&extent.blob)
        {
            blob.create = None;
        }
        Ok(reply)
    }

    /// Records an upload's last chunks. Returns an extent that covers the whole blob.
    fn record_upload(&mut self, upload: &UploadedBytes) -> Result<Extent, Refusal> {
        let whole_blob = |blob, length: u64, chunk_size| Extent {
            offset: 0,
            blob,
            blob_size: length,
            chunk_size,
            from: 0,
            length,
        };

        match upload {
            // A blob of one chunk has no open upload, so its record is created only now.
            UploadedBytes::Small(small) | UploadedBytes::Ahead(small) => {
                let placement = small.prepared.placement.clone();
                let number = placement.blob.number;
                let groups = BTreeMap::from([(GroupIndex(0), placement)]);
                let mut blob = Blob { create: None, groups, chunks: BTreeMap::new() };

                blob.record_reports(&[GroupReport {
                    group: GroupIndex(0),
                    epoch: Epoch::FIRST,
                    chunks: vec![small.chunk.clone()],
                }])?;
                self.blobs.insert(number, blob);
                Ok(whole_blob(number, small.chunk.length.into(), small.chunk_size))
            }
            UploadedBytes::Open(upload) => {
                let blob = self.open(upload.blob, upload.nonce)?;
                blob.record_reports(&upload.reports)?;

                let chunk_size = blob.create.as_ref().unwrap().chunk_size;
                let reported = blob.chunks.len() as u64;
                let expected = chunk_size.chunk_count(upload.size);
                if reported != expected {
                    return Err(Refusal::Incomplete { reported, expected });
                }
                Ok(whole_blob(upload.blob, upload.size, chunk_size))
            }
        }
    }
}

impl Blob {
    /// Returns true if the blob's upload is still open and belongs to the client with this nonce.
    fn has_nonce(&self, nonce: UploadNonce) -> bool {
        self.create.as_ref().is_some_and(|create| create.nonce == nonce)
    }

    /// Checks each reported chunk against its group's placement, and records it.
    fn record_reports(&mut self, reports: &[GroupReport]) -> Result<(), Refusal> {
        for report in reports {
            let placement = self.groups.get(&report.group).ok_or(Refusal::BadReport)?;
            if placement.epoch != report.epoch {
                return Err(Refusal::StaleEpoch { current: placement.epoch });
            }

            for chunk in &report.chunks {
                let is_in_placement =
                    |node: &NodeId| placement.nodes.iter().any(|address| address.node == *node);
                if chunk.holders.len() < usize::from(QUORUM)
                    || !chunk.holders.iter().all(is_in_placement)
                {
                    return Err(Refusal::BadReport);
                }

                let record = StoredChunk {
                    epoch: report.epoch,
                    length: chunk.length,
                    checksum: chunk.checksum,
                    holders: chunk.holders.clone(),
                };
                self.chunks.insert(chunk.index, record);
            }
        }
        Ok(())
    }

    /// Returns a group's chunks and the nodes that hold them.
    fn locate(&self, group: GroupIndex) -> GroupLocations {
        let mut chunks_by_node: BTreeMap<NodeId, ChunkMask> = BTreeMap::new();
        let mut chunks = Vec::new();
        for slot in 0..CHUNKS_PER_GROUP {
            // The blob's last group can end early.
            let Some(chunk) = self.chunks.get(&group.chunk(slot)) else { break };
            chunks.push(ChunkLocation { epoch: chunk.epoch, checksum: chunk.checksum });
            for node in &chunk.holders {
                let mask = chunks_by_node.entry(*node).or_default();
                *mask = mask.union(ChunkMask::of(slot));
            }
        }

        let holders = chunks_by_node
            .into_iter()
            .map(|(node, held)| GroupHolder {
                node,
                held,
                bad: ChunkMask(0),
                verified: ChunkMask::EMPTY,
            })
            .collect();
        let placement = &self.groups[&group];
        GroupLocations {
            blob: placement.blob,
            group,
            epoch: placement.epoch,
            chunks,
            holders,
            parity: None.into(),
        }
    }
}

/// The request handler of one fake metadata node.
struct Member {
    metadata: Arc<Metadata>,
    world: World,
    node: NodeId,
}

impl Dispatch for Member {
    /// Routes a request to the fake metadata state. All but `WhoLeads` require this node to lead.
    fn dispatch(&self, inbound: InboundRequest) {
        let metadata = Arc::clone(&self.metadata);
        let node = self.node;

        self.world.scope.spawn_request(async move {
            let metadata = &*metadata;
            let required_leader = Some(node);

            /// Serves a request with a method of [`Namespace`]. A retry gets the saved result.
            macro_rules! change {
                ($method:ident) => {
                    answer(inbound, metadata, required_leader, |request| {
                        metadata.once(request, |state, key, request| {
                            state.namespace.$method(key, request)
                        })
                    })
                    .await
                };
            }

            let stat = |target| metadata.state.lock().namespace.stat(&target);
            match inbound.method {
                WhoLeads::METHOD => {
                    answer::<WhoLeads>(inbound, metadata, None, |_| Ok(metadata.who_leads())).await
                }
                ShowTime::METHOD => {
                    answer::<ShowTime>(inbound, metadata, required_leader, |_| Ok(metadata.time()))
                        .await
                }
                ShowSettings::METHOD => {
                    let settings = |_| Ok(Default::default());
                    answer::<ShowSettings>(inbound, metadata, required_leader, settings).await
                }
                CreateBlob::METHOD => {
                    answer(inbound, metadata, required_leader, |request| metadata.create(request))
                        .await
                }
                AllocateGroup::METHOD => {
                    answer(inbound, metadata, required_leader, |request| metadata.allocate(request))
                        .await
                }
                PrepareBlob::METHOD => {
                    answer(inbound, metadata, required_leader, |request| metadata.prepare(&request))
                        .await
                }
                PrepareBlobs::METHOD => {
                    // Prepare no spare blobs, so that each upload reaches this server.
                    let prepare =
                        |request: PrepareBlobs| Ok(vec![metadata.prepare(&request.first)?]);
                    answer(inbound, metadata, required_leader, prepare).await
                }
                Once::<Commit>::METHOD => {
                    answer(inbound, metadata, required_leader, |request| metadata.commit(request))
                        .await
                }
                ResumeUpload::METHOD => {
                    answer(inbound, metadata, required_leader, |request| metadata.resume(&request))
                        .await
                }
                LocateUpload::METHOD => {
                    answer(inbound, metadata, required_leader, |request| {
                        metadata.locate_upload(&request)
                    })
                    .await
                }
                LocateGroups::METHOD => {
                    answer(inbound, metadata, required_leader, |request| metadata.locate(&request))
                        .await
                }
                StatFile::METHOD => {
                    answer(inbound, metadata, required_leader, |request: StatFile| {
                        stat(request.target)
                    })
                    .await
                }
                OpenEntry::METHOD => {
                    let open = |request: OpenEntry| {
                        let entry = metadata.with(|namespace| namespace.find(&request.target));
                        Ok(OpenedEntry {
                            entry,
                            rights: Rights::ALL,
                            is_sealed: false,
                            is_read_only: false.into(),
                            locations: GroupPage::default(),
                        })
                    };
                    answer(inbound, metadata, required_leader, open).await;
                }
                FindEntry::METHOD => {
                    let find = |target| FoundEntry {
                        entry: metadata.with(|namespace| namespace.find(&target)),
                        rights: Rights::ALL,
                        is_sealed: false,
                        is_read_only: false.into(),
                    };
                    answer(inbound, metadata, required_leader, |request: FindEntry| {
                        Ok(find(request.target))
                    })
                    .await;
                }
                ShowGrants::METHOD => {
                    answer(inbound, metadata, required_leader, |_: ShowGrants| Ok(Vec::new())).await
                }
                ListFiles::METHOD => {
                    answer(inbound, metadata, required_leader, |request| {
                        Ok(metadata.with(|namespace| namespace.list(&request)))
                    })
                    .await
                }
                ListDeleted::METHOD => {
                    answer(inbound, metadata, required_leader, |request| {
                        metadata.with(|namespace| namespace.list_deleted(&request))
                    })
                    .await
                }
                ListExtents::METHOD => {
                    answer(inbound, metadata, required_leader, |request| {
                        metadata.with(|namespace| namespace.extents(&request))
                    })
                    .await
                }
                Once::<DeleteFile>::METHOD => change!(delete),
                Once::<DeleteFiles>::METHOD => change!(delete_files),
                Once::<MakeDirectory>::METHOD => change!(make_directory),
                Once::<RemoveDirectory>::METHOD => change!(remove_directory),
                Once::<MakeLink>::METHOD => change!(link),
                Once::<SetAttributes>::METHOD => change!(set_attributes),
                Once::<Purge>::METHOD => change!(purge),
                _ => drop(inbound.into_exchange().refuse(Refusal::UnknownMethod).await),
            }
        });
    }
}

/// Executes one request and replies, unless the test asked to lose the reply.
///
/// `required_leader` is the serving node, which refuses the request unless it is the leader. It is
/// `None` for requests that any node may answer.
async fn answer<R: Request>(
    inbound: InboundRequest,
    metadata: &Metadata,
    required_leader: Option<NodeId>,
    work: impl FnOnce(R) -> Result<R::Reply, Refusal>,
) {
    let leader = metadata.who_leads().leader;
    let may_serve =
        required_leader.is_none() || required_leader == leader.map(|leader| leader.node);
    let outcome = match inbound.decode::<R>() {
        Ok(_) if !may_serve => Err(Refusal::NotLeader { leader }),
        Ok(request) => work(request),
        Err(refusal) => Err(refusal),
    };

    // Only the replies to requests that need the leader can be lost.
    let mut is_reply_lost = false;
    if required_leader.is_some() && may_serve {
        let mut state = metadata.state.lock();
        is_reply_lost = state.answers_to_lose > 0;
        state.answers_to_lose = state.answers_to_lose.saturating_sub(1);
    }

    let exchange = inbound.into_exchange();
    if is_reply_lost {
        return;
    }
    let _ = match outcome {
        Ok(reply) => exchange.reply(&reply).await,
        Err(refusal) => exchange.refuse(refusal).await,
    };
}
