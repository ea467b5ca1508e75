//! How metadata nodes introduce themselves to each other, and what they learn from that.
//!
//! An introduction contains a node's id, its address, the end of its log, and whether it takes part
//! in Raft. Nodes introduce themselves when they start, and while they have no leader. The leader
//! does so regularly.

use super::RaftFailure;
use super::agreement::KnownDigests;
use super::local_member::LocalMember;
use super::member_faults::MemberReports;
use super::member_view::CHECK_INTERVAL;
use super::participation::{Participation, yields_to};
use super::space::{FullDisks, MetadataSpace};
use super::types::{Member, MemberId};
use super::wire::{AskLowSpace, Introduce, Introduction};
use super::writer::LogWriter;
use dfs_core::health::Majority;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeId, Role};
use dfs_metadata as meta;
use dfs_transport::address::HostAddress;
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination, Peers, UnreachableReason};
use futures_util::future::{FutureExt, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a node with a damaged log waits for a leader. Without one, the node does not start.
const LEADER_WAIT: Duration = Duration::from_secs(10);
/// How many times a recovery probes for other running metadata nodes.
const RUNNING_TRIES: u32 = 2;
/// Maximum time for a response to an introduction.
const INTRODUCTION_WAIT: Duration = Duration::from_secs(1);

/// Exchanges introductions (identity, address and log progress) with the other metadata nodes, and
/// stores what they report.
pub(super) struct Introductions {
    local: Arc<LocalMember>,
    writer: Arc<LogWriter>,
    /// Further addresses at which other metadata nodes may be found.
    seeds: Vec<HostAddress>,
    full_disks: FullDisks,
    /// The disks that will be nearly full if the state grows a little more.
    low_disks: FullDisks,
    /// The last measurement of this node's disk.
    own_space: Mutex<MetadataSpace>,
    pub(super) reports: MemberReports,
    pub(super) digests: KnownDigests,
    /// True while this node is initialising a cluster.
    pub(super) initialises: AtomicBool,
}

impl Introductions {
    pub(super) fn new(
        local: Arc<LocalMember>,
        writer: Arc<LogWriter>,
        seeds: Vec<HostAddress>,
    ) -> Introductions {
        Introductions {
            local,
            writer,
            seeds,
            full_disks: FullDisks::default(),
            low_disks: FullDisks::default(),
            own_space: Mutex::default(),
            reports: MemberReports::default(),
            digests: KnownDigests::default(),
            initialises: AtomicBool::new(false),
        }
    }

    /// Introduces a starting process to the other members, and then lets it take part in Raft.
    ///
    /// Their responses show whether this member also runs elsewhere, and which entries a candidate
    /// must have.
    pub(super) async fn finish_start(&self) {
        if self.local.participation() != Participation::Starting {
            return;
        }

        let membership = self.local.membership();
        let others = membership.nodes().filter(|(_, member)| member.address != self.local.address);
        let mut answers: FuturesUnordered<_> = others
            .map(|(id, member)| self.introduce(member.address, Some(id.node)).boxed())
            .collect();

        // Wait until the leader responds, or until all requests have ended or timed out.
        while let Some(answer) = answers.next().await {
            if answer.is_some_and(|other| other.leads) {
                break;
            }
        }

        self.local.elections.begin();
        self.local.change_participation(&[Participation::Starting], Participation::Active);
    }

    /// Exchanges introductions (identity, address and log progress) with all known metadata nodes.
    pub(super) async fn introduce_to_all(&self) {
        let membership = self.local.membership();
        let other_members =
            membership.nodes().filter(|(id, _)| id.node != self.local.member().node);
        let other_members: Vec<(MemberId, SocketAddr)> =
            other_members.map(|(id, member)| (*id, member.address)).collect();
        join_all(other_members.iter().map(|(member, address)| self.find(*member, *address))).await;

        // Also try the seed addresses that belong to no known member.
        let seeds = self.local.network.peers.resolve(&self.seeds).await;
        let is_new = |other: &SocketAddr| {
            *other != self.local.address
                && other_members.iter().all(|(_, address)| address != other)
        };
        join_all(seeds.into_iter().filter(is_new).map(|address| self.introduce(address, None)))
            .await;
    }

    /// Exchanges introductions with a member's node, wherever it responds.
    ///
    /// Tries `listed_address` and all other known addresses of the node. Returns `None` if none of
    /// them responds.
    pub(super) async fn find(
        &self,
        member: MemberId,
        listed_address: SocketAddr,
    ) -> Option<Introduction> {
        for address in self.local.network.addresses.candidates(member, listed_address) {
            if let Some(introduction) = self.introduce(address, Some(member.node)).await {
                return Some(introduction);
            }
        }

        None
    }

    /// Fails with [`Refusal::MetadataFull`] if the metadata nodes lack disk space for new files.
    pub(super) async fn check_space(&self) -> Result<(), Refusal> {
        if self.has_space() {
            return Ok(());
        }

        // Refresh the reports before refusing, because space may have been freed since the last
        // check.
        self.refresh_own_space().await;
        self.introduce_to_all().await;
        self.has_space().ok_or(Refusal::MetadataFull)
    }

    /// Returns the members whose disks were nearly full at the last check.
    pub(super) fn full_members(&self) -> Vec<NodeId> {
        let members = self.local.members().into_iter().map(|member| member.id.node);
        members.filter(|node| self.full_disks.contains(*node)).collect()
    }

    /// Returns the members whose disks were low on space at the last check, but not nearly full.
    pub(super) fn low_members(&self) -> Vec<NodeId> {
        let members = self.local.state().members.into_iter().map(|member| member.node);
        members
            .filter(|node| self.low_disks.contains(*node) && !self.full_disks.contains(*node))
            .collect()
    }

    /// Asks the other members whether they are low on space.
    pub(super) async fn refresh_low_disks(&self) {
        for member in self.local.members() {
            if !member.responds || member.id == self.local.member() {
                continue;
            }

            let node = member.id.node;
            let to = Destination::metadata(node, member.address);
            let deadline = Instant::now() + INTRODUCTION_WAIT;
            let peers = &self.local.network.peers;
            if let Ok(is_low) =
                peers.call(&to, ConnectionClass::Control, &AskLowSpace {}, deadline).await
            {
                self.low_disks.learn(node, is_low);
            }
        }
    }

    /// Returns true if the last measurement, if any, found this node's disk low on space.
    pub(super) fn is_own_disk_low(&self) -> bool {
        self.low_disks.contains(self.local.member().node)
    }

    /// Returns the last measurement of this node's disk.
    pub(super) fn own_space(&self) -> MetadataSpace {
        *self.own_space.lock()
    }

    /// Returns true if no voter is nearly full, or if a majority can commit and has free space.
    pub(super) fn has_space(&self) -> bool {
        let voters = self.local.voter_infos();
        let is_full = |node| self.full_disks.contains(node);
        !voters.iter().any(|voter| is_full(voter.address.node))
            || Majority::without(&voters, is_full).holds()
    }

    /// Checks whether this node's disk is nearly full, and logs when that changes.
    pub(super) async fn refresh_own_space(&self) {
        let node = self.local.member().node;
        let machine = self.local.network.machine.clone();
        let Ok(Ok(space)) =
            self.local.network.scope.blocking(move || machine.measure_space()).await
        else {
            return;
        };

        *self.own_space.lock() = space;
        if space.is_low() && !space.is_nearly_full() && !self.low_disks.contains(node) {
            tracing::warn!(
                state_bytes = space.state_bytes,
                "the metadata is outgrowing its disk; provide six times the size of the state"
            );
        }
        self.low_disks.learn(node, space.is_low());

        let is_nearly_full = space.is_nearly_full();
        if is_nearly_full != self.full_disks.contains(node) {
            self.full_disks.learn(node, is_nearly_full);
            if is_nearly_full {
                tracing::error!(
                    name: "disk_space",
                    "the disk is nearly full; the metadata leader may refuse new files"
                );
            } else {
                tracing::info!(name: "disk_space", "the disk has free space again");
            }
        }
    }

    /// Returns true if this node and another node of its cluster applied different entries.
    ///
    /// This node can tell only if it has applied at least as many entries as the other.
    async fn diverges_from(&self, own: &Introduction, other: &Introduction) -> bool {
        let (Some(own_state), Some(other_state)) = (own.state, other.state) else { return false };
        let is_same_cluster = own.cluster.is_some() && own.cluster == other.cluster;
        let is_comparable = is_same_cluster && own_state.index >= other_state.index;

        // Report no divergence if this node cannot tell, or if both nodes are known to have the
        // same log. In the latter case, the separate comparison of state digests detects any
        // difference.
        if !is_comparable || own.shares_log_with(other) {
            return false;
        }

        // The nodes diverge if the other's last applied position is not in this node's history. Try
        // the cheap comparison before reading the state.
        let position = other_state.position;
        !own_state.position.covers(position)
            && self.local.read_local(move |view| meta::has_position(view, position)).await
                == Ok(false)
    }

    /// Acts on the status that another node reported in its introduction.
    ///
    /// `own` is the introduction that this node sends in the same exchange.
    fn learn(&self, own: &Introduction, other: &Introduction) {
        // Stop if this build does not support the cluster's format level. A level that is too low
        // counts only if a leader reports it to a new node, because other members may be behind.
        let levels = self.local.network.machine.level().supported();
        let is_joining = own.cluster.is_none() && other.cluster.is_some() && other.leads;
        let level = if is_joining { other.level } else { other.level.max(levels.oldest) };
        if let Err(unsupported) = levels.check(level)
            && own.cluster.is_none_or(|cluster| Some(cluster) == other.cluster)
        {
            return self
                .local
                .states
                .send_modify(|state| state.running = Err(RaftFailure::Level(unsupported)));
        }

        // If two processes run with copies of one log, only one of them may keep it.
        if yields_to(own, other) && own.member == self.local.member() {
            self.local.abandon_log(format_args!("is also used by a process at {}", other.address));
        }
        // The remaining steps apply only to other members, not to a duplicate of this one.
        if other.member == own.member {
            return;
        }

        // Withdraw from Raft if the leader has a different history, which would overwrite this
        // node's entries.
        let diverges = own.diverges || other.diverges;
        if diverges && other.leads && !own.leads {
            self.local.mark_conflicting();
        }

        self.local.network.addresses.learn(other);
        self.reports.learn(other);

        let is_same_cluster = other.cluster.is_some() && other.cluster == own.cluster;
        if is_same_cluster && !diverges && other.participation != Participation::Conflicting {
            self.require_entries_of(own, other);
        }

        // Record the free space and the state digests only of current members. Any other sender may
        // be a duplicate process that runs under a member's node id.
        if self
            .local
            .raft()
            .metrics()
            .borrow_watched()
            .membership_config
            .get_node(&other.member)
            .is_some()
        {
            self.full_disks.learn(other.member.node, other.nearly_full);
            self.learn_digests(own, other);
        }
    }

    /// Makes this node reject election candidates that lack the other node's committed entries.
    ///
    /// If either node is starting, candidates must for a short time also reach `preferred`, the end
    /// of the other node's log. Its last entries may be committed although no node remembers that.
    fn require_entries_of(&self, own: &Introduction, other: &Introduction) {
        let is_start =
            [own, other].iter().any(|node| node.participation == Participation::Starting);
        let preferred =
            if is_start && other.participation.is_usable() { other.log.last } else { None };
        self.local.elections.require(other.log.committed, preferred);
    }

    /// Stores the state digests (`checkpoints`) of this node and another, to detect diverging
    /// states.
    fn learn_digests(&self, own: &Introduction, other: &Introduction) {
        let voters = self.local.voters();
        self.digests.learn(own.member.node, self.local.network.machine.checkpoints(), &voters);

        // Digests are comparable only if both nodes have the same log.
        let digests =
            if own.shares_log_with(other) { other.digests.clone() } else { Default::default() };
        self.digests.learn(other.member.node, digests, &voters);
    }

    /// Processes another metadata node's introduction, and returns this node's own.
    pub(super) async fn answer_introduction(&self, introduction: &Introduction) -> Introduction {
        // Measure again before reporting a full disk, because space may have been freed.
        if self.full_disks.contains(self.local.member().node) {
            self.refresh_own_space().await;
        }

        // Build the response before recording the sender's address. The response then lists the
        // sender's previous address, where the sender checks for a duplicate of itself.
        let mut own = self.introduction();
        own.diverges = self.diverges_from(&own, introduction).await;
        self.learn(&own, introduction);

        // If this node won a new cluster's first election, hand over to the node that is
        // initialising the cluster.
        if introduction.initialises && self.local.is_leader() && !self.local.is_initialised() {
            // Ignore a failed transfer. It is retried when the other node introduces itself again.
            let _ = self.local.raft().trigger().transfer_leader(introduction.member).await;
        }

        own
    }

    /// Builds the status that this node reports to the others: its identity, address and progress.
    pub(super) fn introduction(&self) -> Introduction {
        let own = self.local.own();
        let membership = own.raft.metrics().borrow_watched().membership_config.clone();
        let address_of = |(id, listed): (&MemberId, &Member)| {
            (id.node, self.local.network.addresses.get(*id).unwrap_or(listed.address))
        };

        Introduction {
            member: own.id,
            address: self.local.address,
            cluster: self.local.state().cluster,
            level: self.local.state().level,
            participation: self.local.participation(),
            log: own.log.extent().unwrap_or_default(),
            state: self.local.network.machine.applied_position(),
            // Only a comparison with the other node's introduction can set this.
            diverges: false,
            leads: self.writer.check_leadership().is_ok(),
            initialises: self.initialises.load(Ordering::Relaxed),
            nearly_full: self.full_disks.contains(own.id.node),
            digests: self.local.network.machine.checkpoints(),
            others: membership
                .nodes()
                .filter(|(id, _)| id.node != own.id.node)
                .map(address_of)
                .collect(),
        }
    }

    /// Introduces this node to the one at `address`, and returns that node's introduction.
    ///
    /// Returns `None` if it does not respond, or if it is not `node`. Any node is accepted if
    /// `node` is `None`.
    pub(super) async fn introduce(
        &self,
        address: SocketAddr,
        node: Option<NodeId>,
    ) -> Option<Introduction> {
        let other = self.exchange_introductions(address, node).await?;

        // If the other node knows this one under a different address, this node has moved or runs
        // twice. Contact that address to detect a second process.
        let own_node = self.local.member().node;
        if let Some(&known_address) = other.others.get(&own_node)
            && known_address != self.local.address
        {
            self.exchange_introductions(known_address, Some(own_node)).await;
        }

        Some(other)
    }

    /// Sends one introduction, and processes the response. Returns `None` if the call fails.
    async fn exchange_introductions(
        &self,
        address: SocketAddr,
        node: Option<NodeId>,
    ) -> Option<Introduction> {
        let to = Destination { address, role: Role::Metadata, node };
        let request = Introduce(self.introduction());
        let deadline = Instant::now() + INTRODUCTION_WAIT;
        let peers = &self.local.network.peers;
        let outcome = peers.call(&to, ConnectionClass::Control, &request, deadline).await;
        if let Err(CallError::Unreachable(UnreachableReason::DiskFull)) = outcome {
            self.full_disks.learn(node?, true);
        }
        let other = outcome.ok()?;

        // Check whether the two nodes have applied different entries, and act on the response.
        let Introduce(mut own) = request;
        own.diverges = self.diverges_from(&own, &other).await;
        self.learn(&own, &other);
        Some(other)
    }
}

/// Probes each address several times, and returns the introductions of all responding nodes.
pub(super) async fn find_running(
    peers: &Peers,
    own: &Introduction,
    addresses: BTreeSet<SocketAddr>,
) -> BTreeMap<NodeId, Introduction> {
    let mut running = BTreeMap::new();
    for _ in 0..RUNNING_TRIES {
        for address in &addresses {
            if let Some(other) = probe(peers, own, *address).await {
                running.insert(other.member.node, other);
            }
        }
        sleep(CHECK_INTERVAL).await;
    }

    running
}

/// Waits until a node at one of `addresses` leads with a quorum. Returns false on timeout.
pub(super) async fn wait_for_leader(
    peers: &Peers,
    own: &Introduction,
    addresses: &[SocketAddr],
) -> bool {
    let deadline = Instant::now() + LEADER_WAIT;
    while Instant::now() < deadline {
        for address in addresses {
            if probe(peers, own, *address).await.is_some_and(|other| other.leads) {
                return true;
            }
        }
        sleep(CHECK_INTERVAL).await;
    }

    false
}

/// Sends `own` to the metadata node at `address`, and returns its introduction if it responds.
async fn probe(peers: &Peers, own: &Introduction, address: SocketAddr) -> Option<Introduction> {
    let to = Destination { address, role: Role::Metadata, node: None };
    let deadline = Instant::now() + INTRODUCTION_WAIT;
    peers.call(&to, ConnectionClass::Control, &Introduce(own.clone()), deadline).await.ok()
}
