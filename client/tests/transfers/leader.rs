//! The real metadata state machine on a map in memory, and the leader's work around it.
//!
//! As in a real cluster, the leader checks proofs and adds addresses, and `apply` decides the rest.
//! Two things differ: the choice of storage nodes is predictable, and cluster time passes only when
//! a test says so.

use dfs_core::format::FormatLevel;
use dfs_core::limit::SMALL_FILE_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::{StoreKey, Token, TokenSecret};
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{BlobId, BlobNumber, BootId, ClusterId, Epoch, NodeId, StoreId};
use dfs_core::types::position::LeadershipId;
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::*;
use dfs_metadata::inspect::{self, StateRecord};
use dfs_metadata::{
    self as meta, Access, Allocation, Caller, CheckedUpload, CreateUpload, CreatedUpload, Entry,
    Initialise, LogCommand, MetadataError, OpenGroup, Pairs, PlaceGroup, PlacementNeed,
    ReclaimSpace, RegisterNode, ReserveIds, StateError, StateReader, StorageNodes, TakeOverUpload,
};
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

pub const CLUSTER: ClusterId = ClusterId(7);
const SECRET: TokenSecret = TokenSecret([1; 32]);
/// The user of all requests, who is an administrator.
const USER: &str = "test";
/// The random part of all blob ids.
const RANDOM: u64 = 0x5eed;
/// A dummy token. The fake storage nodes do not check it.
const TOKEN: Token = Token { expires: ClusterTime(u64::MAX), mac: [0; 16] };

/// Returns the key with which a storage node proves its replicas.
pub fn store_key(node: NodeId) -> StoreKey {
    SECRET.key(node, StoreId(node.0.into()))
}

/// The metadata state.
#[derive(Default)]
struct Rows(BTreeMap<Vec<u8>, Vec<u8>>);

impl StateReader for Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        // Apply `end` separately, because `range` panics if it precedes `start`.
        let rows = self.0.range::<[u8], _>((start, Bound::Unbounded));
        let keys = (Bound::Unbounded, end);
        let rows = rows.take_while(|(key, _)| RangeBounds::<[u8]>::contains(&keys, key.as_slice()));
        Ok(rows.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect())
    }
}

type LocationEdit = Box<dyn Fn(&mut GroupLocations) + Send>;

pub struct Leader {
    rows: Rows,
    now: ClusterTime,
    /// The storage nodes.
    nodes: Vec<NodeAddress>,
    /// The next of the blob numbers that are reserved for small files.
    next_small_blob: BlobNumber,
    /// The number of uploads that were opened. Small blobs need none.
    pub uploads_opened: u64,
    /// The number of uploads that another run of the client took over.
    pub uploads_resumed: u64,
    /// Changes the locations of each group before they are sent.
    pub edit_locations: LocationEdit,
}

impl Leader {
    /// Creates a cluster with these storage nodes.
    pub fn new(nodes: Vec<NodeAddress>) -> Leader {
        let mut leader = Leader {
            rows: Rows::default(),
            now: ClusterTime(1000),
            nodes: nodes.clone(),
            next_small_blob: BlobNumber(0),
            uploads_opened: 0,
            uploads_resumed: 0,
            edit_locations: Box::new(|_| {}),
        };

        leader.maintain(Initialise {
            cluster: CLUSTER,
            settings: ClusterSettings::default(),
            secret: SECRET,
            level: FormatLevel::NEWEST,
            wrapping_key: None,
        });
        for NodeAddress { node, address } in nodes {
            leader.maintain(RegisterNode {
                class: Default::default(),
                node,
                boot: BootId(1),
                store: StoreId(node.0.into()),
                address,
                location: Default::default(),
                build: Default::default(),
            });
        }

        leader.reserve_small_blobs();
        leader
    }

    pub fn now(&self) -> ClusterTime {
        self.now
    }

    /// Advances cluster time, and removes everything that expires meanwhile.
    pub fn pass_time(&mut self, time: Duration) {
        self.now = self.now.plus(time);
        while self.maintain(ReclaimSpace::default()) {}
        self.reserve_small_blobs();
    }

    /// Returns the number of log entries that changed the state. Retries do not count.
    pub fn entries(&self) -> u64 {
        meta::counters(&self.rows).unwrap().history.position.changes
    }

    /// Returns the highest epoch of any group. Each new placement raises a group's epoch.
    pub fn highest_epoch(&self) -> Epoch {
        let records = self.rows.0.iter().map(|(key, value)| inspect::record(key, value).unwrap());
        let epochs = records.filter_map(|record| match record {
            Some(StateRecord::Group(_, group)) => Some(group.current().epoch),
            _ => None,
        });
        epochs.max().unwrap()
    }

    /// Answers a client's query.
    pub fn read<T>(
        &self,
        query: impl FnOnce(&Access<'_>) -> Result<T, MetadataError>,
    ) -> Result<T, Refusal> {
        let access = Access::of(&self.rows, &Caller::Admin(USER.to_owned()));
        access.and_then(|access| query(&access)).map_err(into_refusal)
    }

    /// Applies a client's command.
    pub fn write<C: LogCommand>(&mut self, command: C) -> Result<C::Outcome, Refusal> {
        self.apply(Caller::Admin(USER.to_owned()), command)
    }

    /// Applies a command of the cluster itself, which must succeed.
    fn maintain<C: LogCommand>(&mut self, command: C) -> C::Outcome {
        self.apply(Caller::Cluster, command).unwrap()
    }

    fn apply<C: LogCommand>(&mut self, caller: Caller, command: C) -> Result<C::Outcome, Refusal> {
        let entry = Entry::new(self.now, LeadershipId::default(), caller, command);
        entry.check_size()?;

        let applied = meta::apply(&self.rows, &entry).unwrap();
        for (key, value) in applied.changes {
            match value {
                Some(value) => self.rows.0.insert(key, value),
                None => self.rows.0.remove(&key),
            };
        }
        applied.outcome.map(|outcome| C::outcome(outcome).expect("the outcome of this command"))
    }

    fn reserve_small_blobs(&mut self) {
        self.next_small_blob = self.maintain(ReserveIds { random: self.now.0 }).ids.start;
    }

    /// Opens an upload and places its first group.
    pub fn create(&mut self, request: CreateBlob) -> Result<CreatedBlob, Refusal> {
        let upload = match self.read(|access| meta::creation_state(access, &request))? {
            PlacementNeed::Done(upload) => upload,
            PlacementNeed::Needed(meta::NodeNeed { replication, write_quorum, .. }) => {
                let nodes = self.choose(replication, write_quorum, &[]);
                let upload = self.write(CreateUpload::new(request, nodes, RANDOM))?;
                self.uploads_opened += 1;
                upload
            }
        };

        let CreatedUpload { blob, replication, first_group } = upload;
        let first_group = first_group.map(|allocation| self.placement(allocation));
        Ok(CreatedBlob { blob, replication, first_group })
    }

    /// Places a small blob without opening an upload.
    pub fn prepare(&mut self, request: &PrepareBlob) -> Result<PreparedBlob, Refusal> {
        let meta::NodeNeed { replication, write_quorum: quorum, .. } =
            self.read(|access| meta::preparation_state(access, request))?;
        let blob = BlobId { number: self.next_small_blob, random: RANDOM };
        self.next_small_blob.0 += 1;

        let nodes = self.choose(replication, quorum, &[]);
        let allocation = meta::small_file_placement(blob, request.chunk_size, quorum, nodes);
        let placement = self.placement(allocation);

        let expires = self.now.plus(Duration::from_millis(SMALL_FILE_MS));
        let permit = SECRET.leader_key().issue(&placement.permission(USER), expires);
        Ok(PreparedBlob { replication, placement, permit })
    }

    /// Records the request's chunk reports, and places the group under the requested epoch.
    pub fn allocate(&mut self, request: AllocateGroup) -> Result<GroupPlacement, Refusal> {
        let allocation = match self.read(|access| meta::allocation_state(access, &request))? {
            PlacementNeed::Done(allocation) => allocation,
            PlacementNeed::Needed(meta::NodeNeed { replication, write_quorum, .. }) => {
                let nodes = self.choose(replication, write_quorum, &request.excluded);
                let reports = self.check_reports(request.blob, request.reports)?;
                self.write(PlaceGroup::new(AllocateGroup { reports, ..request }, nodes))?
            }
        };
        Ok(self.placement(allocation))
    }

    /// Hands an interrupted upload to the caller, if there is one.
    pub fn resume(&mut self, request: ResumeUpload) -> Result<FoundUpload, Refusal> {
        let command = TakeOverUpload::from(request);
        if let Some(reply) = self.read(|access| meta::resumption_state(access, &command))? {
            return Ok(reply);
        }

        self.uploads_resumed += 1;
        self.write(command)
    }

    /// Returns one page of an open upload's placements and reported chunks.
    pub fn locate_upload(&self, request: &LocateUpload) -> Result<UploadPage, Refusal> {
        let groups = self.read(|access| meta::locate_upload(access, request))?;
        let with_addresses = |OpenGroup { allocation, chunks }| UploadGroup {
            placement: self.placement(allocation),
            chunks,
        };
        Ok(UploadPage { groups: groups.into_iter().map(with_addresses).collect() })
    }

    /// Checks the proofs of a commit's upload, and applies the commit.
    pub fn commit(&mut self, request: Once<Commit>) -> Result<Committed, Refusal> {
        let Once { key, request: mut commit } = request;
        let upload = match commit.upload.take() {
            Some(UploadedBytes::Small(small) | UploadedBytes::Ahead(small)) => {
                let blob = meta::confirm_small_file(&self.registry(), USER, *small)?;
                Some(CheckedUpload::Small(Box::new(blob)))
            }
            Some(UploadedBytes::Open(mut open)) => {
                open.reports = self.check_reports(open.blob, open.reports)?;
                Some(CheckedUpload::Open(open))
            }
            None => None,
        };
        self.write(key.of(commit.with_upload(upload)))
    }

    /// Looks up a file or directory, and locates the chunks of a file that has only one group.
    pub fn open(&self, target: &FileTarget) -> Result<OpenedEntry, Refusal> {
        let (FoundEntry { entry, rights, is_sealed, is_read_only }, groups) =
            self.read(|access| meta::open_entry(access, target))?;
        Ok(OpenedEntry { entry, rights, is_sealed, is_read_only, locations: self.page(groups) })
    }

    /// Returns one page of a committed blob's chunk locations.
    pub fn locate(&self, request: &LocateGroups) -> Result<GroupPage, Refusal> {
        Ok(self.page(self.read(|access| meta::locate(access, request))?))
    }

    /// Returns the locations of several blobs' first groups.
    pub fn locate_blobs(&self, request: &LocateBlobs) -> Result<Vec<LocatedBlob>, Refusal> {
        let blobs = self.read(|access| meta::locate_blobs(access, request))?.into_iter();
        Ok(blobs.map(|(blob, groups)| LocatedBlob { blob, locations: self.page(groups) }).collect())
    }

    /// Chooses the first storage nodes. Uses `excluded` nodes only to reach the write quorum.
    fn choose(&self, replication: u8, quorum: WriteQuorum, excluded: &[NodeId]) -> Vec<NodeId> {
        let (fallback_nodes, mut nodes): (Vec<_>, Vec<_>) =
            self.nodes.iter().map(|node| node.node).partition(|node| excluded.contains(node));
        nodes.truncate(replication.into());

        let shortfall = usize::from(quorum.copies).saturating_sub(nodes.len());
        nodes.extend(fallback_nodes.into_iter().take(shortfall));
        nodes
    }

    /// Adds the nodes' addresses and tokens to an allocation.
    fn placement(&self, allocation: Allocation) -> GroupPlacement {
        let Allocation { blob, group, epoch, chunk_size, write_quorum, nodes } = allocation;
        let address = |id: NodeId| *self.nodes.iter().find(|node| node.node == id).unwrap();
        let nodes: Vec<_> = nodes.into_iter().map(address).collect();

        let tokens = vec![TOKEN; nodes.len()];
        let domains = vec![Default::default(); nodes.len()];
        GroupPlacement { blob, group, epoch, chunk_size, write_quorum, nodes, domains, tokens }
    }

    /// Adds the nodes' addresses and tokens to the locations of some groups.
    fn page(&self, mut groups: Vec<GroupLocations>) -> GroupPage {
        groups.iter_mut().for_each(&self.edit_locations);
        if groups.is_empty() {
            return GroupPage::default();
        }
        GroupPage { groups, addresses: self.nodes.clone(), tokens: vec![TOKEN; self.nodes.len()] }
    }

    fn check_reports(
        &self,
        blob: BlobNumber,
        reports: Vec<GroupReport>,
    ) -> Result<Vec<GroupReport>, Refusal> {
        meta::check_reports(&self.rows, &self.registry(), blob, reports).map_err(into_refusal)
    }

    fn registry(&self) -> StorageNodes {
        StorageNodes::read(&self.rows).unwrap()
    }
}

/// Returns the refusal in an error. Panics if the state is damaged.
fn into_refusal(error: MetadataError) -> Refusal {
    match error {
        MetadataError::Refused(refusal) => refusal,
        MetadataError::State(error) => panic!("{error}"),
    }
}
