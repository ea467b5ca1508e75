//! How metadata nodes introduce themselves to each other, and what they learn from that.
//!
//! An introduction says who and where a node is, how far its log reaches, and whether it takes part in Raft. Nodes
//! introduce themselves when they start, and while they hear no leader. The leader does so regularly.

use super::members::CHECK_INTERVAL;
use super::participation::{Participation, yields_to};
use super::types::{Member, MemberId};
use super::wire::{Introduce, Introduction};
use super::{InitialiseError, RaftHandle};
use dfs_core::id::{NodeId, Role};
use dfs_core::meta;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use futures_util::future::{FutureExt, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a node with a damaged log waits for a leader. Without one, the node does not start.
const LEADER_WAIT: Duration = Duration::from_secs(10);
/// How often a recovery asks whether other metadata nodes run.
const RUNNING_TRIES: u32 = 2;
/// Maximum time for a response to an introduction.
const INTRODUCTION_WAIT: Duration = Duration::from_secs(1);
/// A member that has responded within this time still has its log. Leaders send several heartbeats in this time.
const LOST_SILENCE_MIN: Duration = Duration::from_millis(250);

/// The addresses at which metadata nodes have introduced themselves.
///
/// They override the addresses in the list of members. That list can only be changed by a leader, who has to reach the
/// members first.
#[derive(Debug, Default)]
pub(super) struct MemberAddresses(Mutex<KnownAddresses>);

#[derive(Debug, Default)]
struct KnownAddresses {
    /// The address that each member has reported for itself. A node whose log was replaced has an entry for each log.
    own: BTreeMap<MemberId, SocketAddr>,
    /// The addresses that other nodes have reported. They may be outdated.
    reported: BTreeMap<NodeId, SocketAddr>,
    /// The member that each node was when it last introduced itself, and when that was. The member changes when a node
    /// loses its log.
    present: BTreeMap<NodeId, (MemberId, Instant)>,
}

impl MemberAddresses {
    /// Returns the address at which a member has introduced itself last.
    pub(super) fn get(&self, member: MemberId) -> Option<SocketAddr> {
        self.0.lock().own.get(&member).copied()
    }

    /// True if the node of a member has introduced itself as another member since the leader last heard from this one:
    /// the node has lost this member's log. `silence` is the time since the leader last heard from the member.
    ///
    /// A member that still responds keeps its log, even if an old disk of the same node runs on another machine.
    pub(super) fn has_lost_log(&self, member: MemberId, silence: Option<Duration>) -> bool {
        let introduced = self.0.lock().present.get(&member.node).copied();
        introduced.is_some_and(|(present, at)| {
            present != member && silence.is_none_or(|silence| silence > LOST_SILENCE_MIN && silence > at.elapsed())
        })
    }

    /// Returns the addresses at which the node of a member may be, the most likely one first. `listed` is its address in
    /// the list of members.
    fn candidates(&self, member: MemberId, listed: SocketAddr) -> Vec<SocketAddr> {
        let known = self.0.lock();
        let first = known.own.get(&member).copied().unwrap_or(listed);
        let own = known.own.iter().filter(|(other, _)| other.node == member.node).map(|(_, address)| *address);
        let others: BTreeSet<_> = own.chain([listed]).chain(known.reported.get(&member.node).copied()).collect();
        [first].into_iter().chain(others.into_iter().filter(|other| *other != first)).collect()
    }

    fn learn(&self, introduction: &Introduction) {
        let mut known = self.0.lock();
        // Such a process may be a second one with this log, and must not take the place of the first.
        if !matches!(introduction.participation, Participation::Starting | Participation::Outdated) {
            known.own.insert(introduction.member, introduction.address);
        }
        known.present.insert(introduction.member.node, (introduction.member, Instant::now()));
        known.reported.extend(&introduction.others);
    }
}

impl RaftHandle {
    /// Ends the start of this process, after the other nodes have said what they know: whether this member runs
    /// elsewhere, and which entries a leader needs. The leader's answer is enough. Silent nodes are not waited for long.
    pub(super) async fn finish_start(&self) {
        if self.participation() != Participation::Starting {
            return;
        }
        let membership = self.raft().metrics().borrow_watched().membership_config.clone();
        let others = membership.nodes().filter(|(_, member)| member.address != self.engine().address);
        let mut answers: FuturesUnordered<_> =
            others.map(|(id, member)| self.introduce(member.address, Some(id.node)).boxed()).collect();
        while answers.next().await.is_some_and(|found| !found.is_some_and(|found| found.leads)) {}
        self.engine().elections.begin();
        self.participate(&[Participation::Starting], Participation::Active);
    }

    /// Introduces this node to all metadata nodes that it knows.
    pub(super) async fn introduce_to_all(&self) {
        let membership = self.raft().metrics().borrow_watched().membership_config.clone();
        let known = membership.nodes().filter(|(id, _)| id.node != self.member().node);
        let known: Vec<(MemberId, SocketAddr)> = known.map(|(id, member)| (*id, member.address)).collect();
        join_all(known.iter().map(|(member, address)| self.find(*member, *address))).await;
        let configured = self.engine().peers.resolve(&self.engine().seeds).await;
        let is_new =
            |other: &SocketAddr| *other != self.engine().address && known.iter().all(|(_, address)| address != other);
        join_all(configured.into_iter().filter(is_new).map(|address| self.introduce(address, None))).await;
    }

    /// Introduces this node to the node of a member, and returns that node's introduction. Tries the address `listed` and
    /// all others that are known for that node. Returns `None` if it does not respond at any of them.
    pub(super) async fn find(&self, member: MemberId, listed: SocketAddr) -> Option<Introduction> {
        for address in self.engine().addresses.candidates(member, listed) {
            if let Some(found) = self.introduce(address, Some(member.node)).await {
                return Some(found);
            }
        }
        None
    }

    /// Returns true if this node has applied as many entries as another one of its cluster, but not the same ones.
    async fn lacks_state(&self, own: &Introduction, other: &Introduction) -> bool {
        let Some((applied, theirs)) = own.state.zip(other.state) else { return false };
        let is_comparable = own.cluster.is_some() && own.cluster == other.cluster && applied.index >= theirs.index;
        is_comparable
            && !applied.position.covers(theirs.position)
            && self.read_local(move |view| meta::has_position(view, theirs.position)).await == Ok(false)
    }

    /// Stores what another node has reported. `own` is the introduction that it gets from this node.
    fn learn(&self, own: &Introduction, other: &Introduction) {
        let engine = self.engine();
        if yields_to(own, other) && own.member == self.member() {
            self.give_up_log(format_args!("is also used by a process at {}", other.address));
        }
        if other.member == own.member {
            return;
        }
        let diverges = own.diverges || other.diverges;
        if diverges && other.leads && !own.leads {
            self.keep_lost_entries();
        }
        engine.addresses.learn(other);
        engine.reports.learn(other);
        if other.cluster.is_some()
            && other.cluster == own.cluster
            && !diverges
            && other.participation != Participation::Conflicting
        {
            let is_start = [own, other].iter().any(|node| node.participation == Participation::Starting);
            let preferred = other.log.last.filter(|_| is_start && other.participation.is_usable());
            engine.elections.require(other.log.committed, preferred);
        }
        // A second process of a node says nothing about the member's disk and state.
        if self.raft().metrics().borrow_watched().membership_config.get_node(&other.member).is_some() {
            engine.full_disks.learn(other.member.node, other.nearly_full);
            let voters = self.voters();
            engine.digests.learn(own.member.node, engine.machine.checkpoints(), &voters);
            engine.digests.learn(other.member.node, other.digests.clone(), &voters);
        }
    }

    /// Replies to the introduction of another metadata node, which says who and where that node is, with the
    /// introduction of this one. If the sender is initialising the cluster, but this node was elected as leader, makes
    /// the sender the leader.
    pub(super) async fn answer_introduction(&self, introduction: &Introduction) -> Introduction {
        if self.engine().full_disks.contains(self.member().node) {
            self.look_at_space().await;
        }
        // The answer has the address at which the sender was known before.
        let mut own = self.introduction();
        own.diverges = self.lacks_state(&own, introduction).await;
        self.learn(&own, introduction);
        if introduction.initialises && self.is_leader() && !self.is_initialised() {
            // If this fails, the other node introduces itself again.
            let _ = self.raft().trigger().transfer_leader(introduction.member).await;
        }
        own
    }

    /// Returns how this node introduces itself.
    pub(super) fn introduction(&self) -> Introduction {
        let (engine, own) = (self.engine(), self.own());
        let membership = own.raft.metrics().borrow_watched().membership_config.clone();
        let address_of =
            |(id, listed): (&MemberId, &Member)| (id.node, engine.addresses.get(*id).unwrap_or(listed.address));
        Introduction {
            member: own.id,
            address: engine.address,
            cluster: self.state().cluster,
            participation: self.participation(),
            log: own.log.extent().unwrap_or_default(),
            state: engine.machine.applied_position(),
            diverges: false,
            leads: self.check_leadership().is_ok(),
            initialises: engine.initialises.load(Ordering::Relaxed),
            nearly_full: engine.full_disks.contains(own.id.node),
            digests: engine.machine.checkpoints(),
            others: membership.nodes().filter(|(id, _)| id.node != own.id.node).map(address_of).collect(),
        }
    }

    /// Introduces this node to the metadata node at `address`, and returns that node's introduction. Returns `None` if it
    /// does not respond, or if it is not `node`. Any node is accepted if `node` is `None`.
    pub(super) async fn introduce(&self, address: SocketAddr, node: Option<NodeId>) -> Option<Introduction> {
        let found = self.exchange_introductions(address, node).await?;
        let own = self.member().node;
        // Either this node has moved, or it runs twice.
        if let Some(elsewhere) = found.others.get(&own).filter(|known| **known != self.engine().address) {
            self.exchange_introductions(*elsewhere, Some(own)).await;
        }
        Some(found)
    }

    async fn exchange_introductions(&self, address: SocketAddr, node: Option<NodeId>) -> Option<Introduction> {
        let to = Destination { address, role: Role::Metadata, node };
        let request = Introduce(self.introduction());
        let deadline = Instant::now() + INTRODUCTION_WAIT;
        let found = self.engine().peers.call(&to, ConnectionClass::Control, &request, deadline).await.ok()?;
        let Introduce(mut own) = request;
        own.diverges = self.lacks_state(&own, &found).await;
        self.learn(&own, &found);
        Some(found)
    }

    /// Asks the nodes of a new cluster who they are, until `wait` has passed.
    ///
    /// # Errors
    /// A node does not respond, or belongs to a cluster already.
    pub(super) async fn identify(
        &self,
        nodes: &BTreeMap<NodeId, SocketAddr>,
        wait: Duration,
    ) -> Result<BTreeMap<MemberId, Member>, InitialiseError> {
        let deadline = Instant::now() + wait;
        let mut members = BTreeMap::from([(self.member(), Member { address: self.engine().address })]);
        let mut missing: VecDeque<_> = nodes.iter().filter(|(node, _)| **node != self.member().node).collect();
        while let Some((node, address)) = missing.pop_front() {
            match self.introduce(*address, Some(*node)).await {
                Some(Introduction { cluster: Some(_), .. }) => return Err(InitialiseError::MemberInUse(*node)),
                Some(Introduction { member, address, .. }) => {
                    members.insert(member, Member { address });
                }
                None if Instant::now() >= deadline => return Err(InitialiseError::NoResponse(*node)),
                None => {
                    missing.push_back((node, address));
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
        Ok(members)
    }
}

/// Returns the introductions of the metadata nodes that respond at these addresses. Asks each several times.
pub(super) async fn find_running(
    peers: &Peers,
    own: &Introduction,
    addresses: BTreeSet<SocketAddr>,
) -> BTreeMap<NodeId, Introduction> {
    let mut running = BTreeMap::new();
    for _ in 0..RUNNING_TRIES {
        for address in &addresses {
            let to = Destination { address: *address, role: Role::Metadata, node: None };
            let wait = Instant::now() + INTRODUCTION_WAIT;
            let found = peers.call(&to, ConnectionClass::Control, &Introduce(own.clone()), wait).await;
            running.extend(found.ok().map(|found| (found.member.node, found)));
        }
        sleep(CHECK_INTERVAL).await;
    }
    running
}

/// Waits until one of the metadata nodes at `addresses` leads, and a majority of the others responds to it. Returns false
/// if that takes too long.
pub(super) async fn wait_for_leader(peers: &Peers, own: &Introduction, addresses: &[SocketAddr]) -> bool {
    let deadline = Instant::now() + LEADER_WAIT;
    while Instant::now() < deadline {
        for address in addresses {
            let to = Destination { address: *address, role: Role::Metadata, node: None };
            let wait = Instant::now() + INTRODUCTION_WAIT;
            let found = peers.call(&to, ConnectionClass::Control, &Introduce(own.clone()), wait).await;
            if found.is_ok_and(|found| found.leads) {
                return true;
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
    false
}
