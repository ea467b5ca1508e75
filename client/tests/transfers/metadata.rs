//! A fake metadata cluster in memory. All its nodes share one map, which contains what a real leader would commit.

use crate::namespace::Namespace;
use dfs_core::checksum::Digest;
use dfs_core::id::{BlobId, BlobNumber, ChunkIndex, ClusterId, Epoch, GroupIndex, NodeId, RequestId, UploadNonce};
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
/// The fake storage nodes do not check tokens.
const TOKEN: Token = Token { expires: ClusterTime(u64::MAX), mac: [0; 16] };

pub struct Metadata {
    members: Vec<NodeAddress>,
    nodes: Vec<NodeAddress>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    leader: Option<NodeId>,
    /// Number of replies to lose after their requests have been carried out.
    answers_to_lose: u32,
    /// Number of requests that changed something. In a real cluster, each would be an entry of the Raft log.
    entries: u32,
    created: u64,
    /// Number of blob numbers that were given out for small blobs.
    prepared: u64,
    blobs: BTreeMap<BlobNumber, Blob>,
    namespace: Namespace,
    /// The results of the requests with a key.
    results: BTreeMap<RequestId, Box<dyn Any + Send>>,
    /// All commits that have arrived, and what happens to the next ones.
    commits: Vec<Once<Commit>>,
    refusals: VecDeque<Refusal>,
    /// If true, a duplicate of the next refused commit is executed right after the refusal.
    has_duplicate: bool,
    time_requests: u32,
}

struct Blob {
    /// Absent for a small blob, and after the commit.
    create: Option<CreateBlob>,
    groups: BTreeMap<GroupIndex, GroupPlacement>,
    chunks: BTreeMap<ChunkIndex, Copies>,
}

struct Copies {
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

    pub fn lose_answers(&self, count: u32) {
        self.state.lock().answers_to_lose = count;
    }

    pub fn entries(&self) -> u32 {
        self.state.lock().entries
    }

    /// Refuses the next commits. With `has_duplicate`, a duplicate of the first one is executed right after its refusal.
    pub fn refuse_commits(&self, refusals: impl IntoIterator<Item = Refusal>, has_duplicate: bool) {
        let mut state = self.state.lock();
        (state.refusals, state.has_duplicate) = (refusals.into_iter().collect(), has_duplicate);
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
        self.state.lock().created
    }

    /// Returns the highest epoch of all groups of chunks. The epoch rises when a group gets other storage nodes.
    pub fn highest_epoch(&self) -> Epoch {
        let state = self.state.lock();
        let groups = state.blobs.values().flat_map(|blob| blob.groups.values());
        groups.map(|group| group.epoch).max().unwrap()
    }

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

    fn create(&self, request: CreateBlob) -> Result<CreatedBlob, Refusal> {
        let mut state = self.state.lock();
        if let Some((blob, known)) = state.blobs.iter().find(|(_, blob)| blob.has_nonce(request.nonce)) {
            let first_group = known.groups.get(&GroupIndex(0)).cloned();
            return Ok(CreatedBlob { blob: *blob, replication: REPLICATION, first_group });
        }
        state.check_target(&request.target)?;
        state.entries += 1;
        state.created += 1;
        let blob = BlobNumber(state.created);
        let first_group = self.place(blob, GroupIndex(0), Epoch::FIRST, &[]);
        let groups = BTreeMap::from([(GroupIndex(0), first_group.clone())]);
        state.blobs.insert(blob, Blob { create: Some(request), groups, chunks: BTreeMap::new() });
        Ok(CreatedBlob { blob, replication: REPLICATION, first_group: Some(first_group) })
    }

    fn prepare(&self, request: &PrepareBlob) -> Result<PreparedBlob, Refusal> {
        let mut state = self.state.lock();
        state.check_target(&request.target)?;
        state.prepared += 1;
        let placement = self.place(BlobNumber(1_000_000 + state.prepared), GroupIndex(0), Epoch::FIRST, &[]);
        Ok(PreparedBlob { replication: REPLICATION, placement, permit: TOKEN })
    }

    fn place(&self, number: BlobNumber, group: GroupIndex, epoch: Epoch, excluded: &[NodeId]) -> GroupPlacement {
        let good = self.nodes.iter().filter(|node| !excluded.contains(&node.node));
        let mut nodes: Vec<NodeAddress> = good.copied().take(usize::from(REPLICATION)).collect();
        let rest = self.nodes.iter().filter(|node| excluded.contains(&node.node)).copied();
        let missing = usize::from(QUORUM).saturating_sub(nodes.len());
        nodes.extend(rest.take(missing));
        let tokens = vec![TOKEN; nodes.len()];
        let chunk_size = ChunkSize::default();
        let (write_quorum, domains) = (WriteQuorum::anywhere(QUORUM), vec![Default::default(); nodes.len()]);
        let blob = BlobId { number, random: number.0 ^ 0x5eed };
        GroupPlacement { blob, group, epoch, chunk_size, write_quorum, nodes, domains, tokens }
    }

    fn allocate(&self, request: AllocateGroup) -> Result<GroupPlacement, Refusal> {
        let mut state = self.state.lock();
        let blob = state.open(request.blob, request.nonce)?;
        if let Some(known) = blob.groups.get(&request.group)
            && known.epoch >= request.epoch
        {
            let known = known.clone();
            if !request.reports.is_empty() {
                blob.take(&request.reports)?;
                state.entries += 1;
            }
            return Ok(known);
        }
        blob.take(&request.reports)?;
        let placement = self.place(request.blob, request.group, request.epoch, &request.excluded);
        blob.groups.insert(request.group, placement.clone());
        state.entries += 1;
        Ok(placement)
    }

    fn resume(&self, request: &ResumeUpload) -> Result<FoundUpload, Refusal> {
        let mut state = self.state.lock();
        state.check_target(&request.target)?;
        let fits = |blob: &Blob| blob.create.as_ref().is_some_and(|create| create.target == request.target);
        let newest = state.blobs.iter_mut().rev().find(|(_, blob)| fits(blob));
        let Some((id, blob)) = newest else { return Ok(FoundUpload::Nothing) };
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
        let (groups, reported) = (blob.groups.len(), blob.chunks.len() as u64);
        let resumed =
            ResumedUpload { blob: *id, replication: REPLICATION, groups: u32::try_from(groups).unwrap(), reported };
        if create.nonce != request.nonce {
            create.nonce = request.nonce;
            state.entries += 1;
        }
        Ok(FoundUpload::Resumed(resumed))
    }

    fn locate_upload(&self, request: &LocateUpload) -> Result<UploadPage, Refusal> {
        let mut state = self.state.lock();
        let blob = state.open(request.blob, request.nonce)?;
        // Pages are short, so that clients must request the rest.
        let groups = blob.groups.range(request.first..).take(request.limit.min(2) as usize);
        let groups = groups.map(|(index, placement)| {
            let chunks = blob.chunks.range(index.chunk(0)..=index.chunk(CHUNKS_PER_GROUP - 1));
            let recorded = |(index, copies): (&ChunkIndex, &Copies)| RecordedChunk {
                index: *index,
                epoch: copies.epoch,
                length: copies.length,
                checksum: copies.checksum,
            };
            UploadGroup { placement: placement.clone(), chunks: chunks.map(recorded).collect() }
        });
        Ok(UploadPage { groups: groups.collect() })
    }

    /// Executes a request unless its result is known.
    fn once<R, T: Clone + Send + 'static>(
        &self,
        Once { key, request }: Once<R>,
        execute: impl FnOnce(&mut State, RequestKey, R) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut state = self.state.lock();
        if let Some(known) = state.results.get(&key.id) {
            return Ok(known.downcast_ref::<T>().unwrap().clone());
        }
        let result = execute(&mut state, key, request)?;
        state.entries += 1;
        state.results.insert(key.id, Box::new(result.clone()));
        Ok(result)
    }

    fn commit(&self, request: Once<Commit>) -> Result<Committed, Refusal> {
        let (refusal, has_duplicate) = {
            let mut state = self.state.lock();
            state.commits.push(request.clone());
            (state.refusals.pop_front(), std::mem::take(&mut state.has_duplicate))
        };
        let Some(refusal) = refusal else { return self.once(request, State::commit) };
        if has_duplicate {
            self.once(request, State::commit).unwrap();
        }
        Err(refusal)
    }

    fn locate(&self, request: &LocateGroups) -> Result<GroupPage, Refusal> {
        let state = self.state.lock();
        let blob = state.blobs.get(&request.blob).filter(|_| state.namespace.uses(request.inode, request.blob));
        let blob = blob.ok_or(Refusal::NotFound)?;
        let last = blob.chunks.keys().next_back().ok_or(Refusal::NotFound)?.group().0;
        // Pages are short, so that clients must request the rest.
        let groups = (request.first.0..=last).take(request.limit.min(2) as usize);
        let groups = groups.map(|group| blob.locate(GroupIndex(group))).collect();
        Ok(GroupPage { groups, addresses: self.nodes.clone(), tokens: vec![TOKEN; self.nodes.len()] })
    }
}

impl State {
    fn check_target(&self, target: &UploadTarget) -> Result<(), Refusal> {
        match target {
            UploadTarget::Create(path) if self.namespace.find(&FileTarget::Path(path.clone())).is_some() => {
                Err(Refusal::NameExists)
            }
            _ => Ok(()),
        }
    }

    fn open(&mut self, blob: BlobNumber, nonce: UploadNonce) -> Result<&mut Blob, Refusal> {
        self.blobs.get_mut(&blob).filter(|blob| blob.has_nonce(nonce)).ok_or(Refusal::UploadGone)
    }

    fn commit(&mut self, key: RequestKey, commit: Commit) -> Result<Committed, Refusal> {
        let uploaded = match &commit.upload {
            None => None,
            Some(UploadedBytes::Small(small) | UploadedBytes::Ahead(small)) => {
                let placement = small.prepared.placement.clone();
                let (number, groups) = (placement.blob.number, BTreeMap::from([(GroupIndex(0), placement)]));
                let mut blob = Blob { create: None, groups, chunks: BTreeMap::new() };
                blob.take(&[GroupReport {
                    group: GroupIndex(0),
                    epoch: Epoch::FIRST,
                    chunks: vec![small.chunk.clone()],
                }])?;
                self.blobs.insert(number, blob);
                Some((number, small.chunk.length.into(), small.chunk_size))
            }
            Some(UploadedBytes::Open(upload)) => {
                let blob = self.open(upload.blob, upload.nonce)?;
                blob.take(&upload.reports)?;
                let chunk_size = blob.create.as_ref().unwrap().chunk_size;
                let (reported, expected) = (blob.chunks.len() as u64, chunk_size.chunk_count(upload.size));
                if reported != expected {
                    return Err(Refusal::Incomplete { reported, expected });
                }
                Some((upload.blob, upload.size, chunk_size))
            }
        };
        let whole =
            |(blob, length, chunk_size)| Extent { offset: 0, blob, blob_size: length, chunk_size, from: 0, length };
        let committed = self.namespace.commit(key, commit.with_upload(uploaded.map(whole)))?;
        uploaded.and_then(|(blob, ..)| self.blobs.get_mut(&blob)?.create.take());
        Ok(committed)
    }
}

impl Blob {
    fn has_nonce(&self, nonce: UploadNonce) -> bool {
        self.create.as_ref().is_some_and(|create| create.nonce == nonce)
    }

    fn take(&mut self, reports: &[GroupReport]) -> Result<(), Refusal> {
        for report in reports {
            let placement = self.groups.get(&report.group).ok_or(Refusal::BadReport)?;
            if placement.epoch != report.epoch {
                return Err(Refusal::StaleEpoch { current: placement.epoch });
            }
            for chunk in &report.chunks {
                let placed = |node: &NodeId| placement.nodes.iter().any(|known| known.node == *node);
                if chunk.holders.len() < usize::from(QUORUM) || !chunk.holders.iter().all(placed) {
                    return Err(Refusal::BadReport);
                }
                let copies = Copies {
                    epoch: report.epoch,
                    length: chunk.length,
                    checksum: chunk.checksum,
                    holders: chunk.holders.clone(),
                };
                self.chunks.insert(chunk.index, copies);
            }
        }
        Ok(())
    }

    fn locate(&self, group: GroupIndex) -> GroupLocations {
        let mut held: BTreeMap<NodeId, ChunkMask> = BTreeMap::new();
        let mut chunks = Vec::new();
        for slot in 0..CHUNKS_PER_GROUP {
            let Some(copies) = self.chunks.get(&group.chunk(slot)) else { break };
            chunks.push(ChunkLocation { epoch: copies.epoch, checksum: copies.checksum });
            for node in &copies.holders {
                let mask = held.entry(*node).or_default();
                *mask = mask.union(ChunkMask::of(slot));
            }
        }
        let holders = held
            .into_iter()
            .map(|(node, held)| GroupHolder { node, held, bad: ChunkMask(0), verified: ChunkMask::EMPTY })
            .collect();
        let placement = &self.groups[&group];
        GroupLocations { blob: placement.blob, group, epoch: placement.epoch, chunks, holders, parity: None.into() }
    }
}

struct Member {
    metadata: Arc<Metadata>,
    world: World,
    node: NodeId,
}

impl Dispatch for Member {
    fn dispatch(&self, inbound: InboundRequest) {
        let metadata = Arc::clone(&self.metadata);
        let node = self.node;
        self.world.scope.spawn_request(async move {
            let (metadata, leading) = (&*metadata, Some(node));
            /// Serves a request that must take effect once, with a method of the namespace.
            macro_rules! change {
                ($method:ident) => {
                    answer(inbound, metadata, leading, |r| {
                        metadata.once(r, |state, key, r| state.namespace.$method(key, r))
                    })
                    .await
                };
            }
            let stat = |target| metadata.state.lock().namespace.stat(&target);
            match inbound.method {
                WhoLeads::METHOD => answer::<WhoLeads>(inbound, metadata, None, |_| Ok(metadata.who_leads())).await,
                ShowTime::METHOD => answer::<ShowTime>(inbound, metadata, leading, |_| Ok(metadata.time())).await,
                CreateBlob::METHOD => answer(inbound, metadata, leading, |r| metadata.create(r)).await,
                AllocateGroup::METHOD => answer(inbound, metadata, leading, |r| metadata.allocate(r)).await,
                PrepareBlob::METHOD => answer(inbound, metadata, leading, |r| metadata.prepare(&r)).await,
                Once::<Commit>::METHOD => answer(inbound, metadata, leading, |r| metadata.commit(r)).await,
                ResumeUpload::METHOD => answer(inbound, metadata, leading, |r| metadata.resume(&r)).await,
                LocateUpload::METHOD => answer(inbound, metadata, leading, |r| metadata.locate_upload(&r)).await,
                LocateGroups::METHOD => answer(inbound, metadata, leading, |r| metadata.locate(&r)).await,
                StatFile::METHOD => answer(inbound, metadata, leading, |r: StatFile| stat(r.target)).await,
                OpenEntry::METHOD => {
                    let open = |r: OpenEntry| {
                        let entry = metadata.with(|it| it.find(&r.target));
                        Ok(OpenedEntry {
                            entry,
                            rights: Rights::ALL,
                            is_sealed: false,
                            is_read_only: false.into(),
                            locations: GroupPage::default(),
                        })
                    };
                    answer(inbound, metadata, leading, open).await;
                }
                FindEntry::METHOD => {
                    let found = |target| FoundEntry {
                        entry: metadata.with(|it| it.find(&target)),
                        rights: Rights::ALL,
                        is_sealed: false,
                        is_read_only: false.into(),
                    };
                    answer(inbound, metadata, leading, |r: FindEntry| Ok(found(r.target))).await;
                }
                ListFiles::METHOD => answer(inbound, metadata, leading, |r| Ok(metadata.with(|it| it.list(&r)))).await,
                ListDeleted::METHOD => {
                    answer(inbound, metadata, leading, |r| Ok(metadata.with(|it| it.list_deleted(&r)))).await
                }
                ListExtents::METHOD => answer(inbound, metadata, leading, |r| metadata.with(|it| it.extents(&r))).await,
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

/// Replies to one request. With `leading`, refuses the request unless that node is the leader.
async fn answer<R: Request>(
    inbound: InboundRequest,
    metadata: &Metadata,
    leading: Option<NodeId>,
    work: impl FnOnce(R) -> Result<R::Reply, Refusal>,
) {
    let leader = metadata.who_leads().leader;
    let leads = leading.is_none() || leading == leader.map(|leader| leader.node);
    let outcome = match inbound.decode::<R>() {
        Ok(_) if !leads => Err(Refusal::NotLeader { leader }),
        Ok(request) => work(request),
        Err(refusal) => Err(refusal),
    };
    let lost = leading.is_some() && leads && {
        let mut state = metadata.state.lock();
        let lost = state.answers_to_lose > 0;
        state.answers_to_lose = state.answers_to_lose.saturating_sub(1);
        lost
    };
    let exchange = inbound.into_exchange();
    let _ = match outcome {
        _ if lost => return,
        Ok(reply) => exchange.reply(&reply).await,
        Err(refusal) => exchange.refuse(refusal).await,
    };
}
