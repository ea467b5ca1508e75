//! Keeps the members of the metadata cluster up to date with the nodes that exist.
//!
//! A metadata node whose disk was replaced returns with an empty log, which makes it another member (see [`MemberId`]).
//! The leader finds the new member, adds it without a vote, and replaces the lost member once the new one has caught up.
//! The other voters decide this like any other change, so nothing changes without a majority of them.
//!
//! A node that moved to another address introduces itself to the others, which then use the new address. The leader also
//! stores the address in the list of members.

use super::handle::refusal;
use super::types::{Member, MemberId, StoredMembership};
use super::wire::{Introduce, Introduction};
use super::{InitialiseError, RaftHandle};
use dfs_core::id::{NodeId, NodeName, Role};
use dfs_core::limit::METADATA_ATTEMPT_MS;
use dfs_core::refusal::Refusal;
use dfs_core::wire::NodeAddress;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Instant as _};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the leader checks which members respond, have moved or have caught up.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a response after which the leader checks whether a member's node has a new log or address. A metadata
/// node that has received nothing from a leader for this time sends its own address to the others.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The free disk space is checked once in this many checks of the members.
const SPACE_ROUNDS: u64 = 10;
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

    /// Returns the addresses at which a node may be. `listed` is its address in the list of members.
    fn candidates(&self, node: NodeId, listed: SocketAddr) -> BTreeSet<SocketAddr> {
        let known = self.0.lock();
        let own = known.own.iter().filter(|(member, _)| member.node == node).map(|(_, address)| *address);
        own.chain([listed]).chain(known.reported.get(&node).copied()).collect()
    }

    fn learn(&self, introduction: &Introduction) {
        let mut known = self.0.lock();
        known.own.insert(introduction.member, introduction.address);
        known.present.insert(introduction.member.node, (introduction.member, Instant::now()));
        known.reported.extend(&introduction.others);
    }
}

/// A member as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberView {
    pub(super) id: MemberId,
    address: SocketAddr,
    pub(super) votes: bool,
    pub(super) responds: bool,
    /// False if its node has come back with another log.
    has_log: bool,
    /// The last log entry that the member has stored.
    matched: Option<u64>,
}

/// What the leader does to keep the list of members up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Complete a change of voters that an earlier leader has begun.
    Complete,
    /// Ask the node of a silent member for its address and for the id of its log. If the log is new, add the node with
    /// this log as a member without a vote.
    Ask(MemberId),
    /// Give a vote to a member that has caught up. Each log of a node is a member of its own, so this also removes the
    /// members for logs that the node has lost.
    GiveVote(MemberId),
    /// Remove a member that has no vote and does not respond, because its node has responded with another log, which is
    /// another member.
    Remove(MemberId),
    /// Store the new address of a member.
    Move(MemberId, SocketAddr),
}

/// Returns the next steps for the members. A member has caught up when it has the log entry with the index `last`.
/// `moved` returns the address at which a member has introduced itself.
fn steps(members: &[MemberView], last: u64, moved: impl Fn(MemberId) -> Option<SocketAddr>) -> Vec<Step> {
    let step = |member: &MemberView| {
        let is_replaced =
            || members.iter().any(|other| other.id.node == member.id.node && other.id != member.id && other.responds);
        let has_caught_up = member.matched.is_some_and(|matched| matched >= last);
        match moved(member.id) {
            _ if !member.responds && !member.votes && is_replaced() => Some(Step::Remove(member.id)),
            _ if !member.responds => Some(Step::Ask(member.id)),
            Some(address) if address != member.address => Some(Step::Move(member.id, address)),
            _ if !member.votes && has_caught_up => Some(Step::GiveVote(member.id)),
            _ => None,
        }
    };
    members.iter().filter_map(step).collect()
}

/// Returns true if a member has a vote. While the set of voters changes, it must be in both the old and the new set.
pub(super) fn votes(committed: &StoredMembership, member: MemberId) -> bool {
    let sets = committed.get_joint_config();
    !sets.is_empty() && sets.iter().all(|set| set.contains(&member))
}

impl RaftHandle {
    /// Updates the list of members while this node leads. Sends this node's address to the other metadata nodes while
    /// it receives nothing from a leader. Never returns.
    pub async fn watch_members(self) {
        if !self.is_initialised() {
            // If this node has lost its log, the leader must not count on its vote any longer.
            self.introduce_to_all().await;
        }
        for round in 0_u64.. {
            // Under load, a member always lacks the newest entries. It has caught up if it has those of the last check.
            let (_, last) = self.members();
            sleep(CHECK_INTERVAL).await;
            if round.is_multiple_of(SPACE_ROUNDS) {
                self.look_at_space().await;
                if self.is_leader() {
                    self.introduce_to_all().await;
                }
            }
            for step in self.next_steps(last) {
                if let Err(refusal) = self.take(step).await {
                    tracing::debug!(%refusal, ?step, "the metadata members were not changed; this is tried again");
                }
            }
            if !self.is_leader() && self.engine().elections.silence() > SILENCE_MAX {
                self.introduce_to_all().await;
            }
        }
    }

    /// Adds a metadata node to the cluster. It gets a vote when it has caught up.
    ///
    /// # Errors
    /// [`Refusal::NodeSilent`] if the node does not respond at this address. [`Refusal::WrongCluster`] if it belongs to
    /// another cluster.
    pub async fn add_member(&self, node: NodeAddress) -> Result<(), Refusal> {
        self.check_leadership()?;
        let found = self.introduce(node.address, Some(node.node)).await.ok_or(Refusal::NodeSilent)?;
        self.add_without_vote(&found).await
    }

    async fn add_without_vote(&self, found: &Introduction) -> Result<(), Refusal> {
        if found.cluster.is_some() && found.cluster != self.state().cluster {
            return Err(Refusal::WrongCluster);
        }
        let added = Member { address: found.address };
        let adding = self.engine().raft.add_learner(found.member, added, false).await;
        adding.map(drop).map_err(|error| refusal(&error))
    }

    /// Changes the list of members. Voters that are removed are no longer members.
    async fn change_members(&self, change: ChangeMembers<MemberId, Member>) -> Result<(), Refusal> {
        let changing = self.engine().raft.change_membership(change, false).await;
        changing.map(drop).map_err(|error| refusal(&error))
    }

    /// Removes a metadata node from the cluster. The leader cannot remove itself, so it makes another node the leader.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] if this node is not the leader, or no longer. Repeat the request at the new leader.
    /// [`Refusal::MajorityNeeded`] if too few of the other nodes respond.
    pub async fn remove_member(&self, node: NodeId) -> Result<(), Refusal> {
        self.check_leadership()?;
        let deadline = Instant::now() + Duration::from_millis(METADATA_ATTEMPT_MS / 2);
        let (removed, voters) = loop {
            let (members, _) = self.members();
            let (removed, mut voters): (Vec<_>, Vec<_>) =
                members.into_iter().partition(|member| member.id.node == node);
            voters.retain(|member| member.votes);
            let responding = voters.iter().filter(|member| member.responds && member.has_log).count();
            let needed = voters.len() / 2 + 1;
            if responding >= needed {
                break (removed, voters);
            }
            // A new leader has not heard the others yet.
            if Instant::now() >= deadline {
                let count = |number| u32::try_from(number).unwrap_or(u32::MAX);
                return Err(Refusal::MajorityNeeded { responding: count(responding), needed: count(needed) });
            }
            sleep(Duration::from_millis(50)).await;
        };
        if node == self.member().node {
            let next = voters.iter().filter(|member| member.responds).max_by_key(|member| member.matched);
            if let Some(next) = next {
                self.engine().raft.trigger().transfer_leader(next.id).await.map_err(|_| Refusal::Stopping)?;
            }
            return Err(Refusal::NotLeader { leader: None });
        }
        let (lost, joining): (Vec<_>, Vec<_>) = removed.into_iter().partition(|member| member.votes);
        let ids = |members: Vec<MemberView>| -> BTreeSet<MemberId> { members.iter().map(|member| member.id).collect() };
        if !joining.is_empty() {
            self.change_members(ChangeMembers::RemoveNodes(ids(joining))).await?;
        }
        if !lost.is_empty() {
            self.change_members(ChangeMembers::RemoveVoters(ids(lost))).await?;
        }
        Ok(())
    }

    /// Returns the next steps for the members. `last` is the index of the last log entry at the previous check.
    fn next_steps(&self, last: u64) -> Vec<Step> {
        let (present, committed) = {
            let metrics = self.engine().raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.membership_config.clone(), metrics.committed_membership_config.clone())
        };
        if !self.is_leader() || present.log_id() != committed.log_id() {
            return Vec::new();
        }
        if present.get_joint_config().len() > 1 {
            return vec![Step::Complete];
        }
        let engine = self.engine();
        let moved = |member| if member == self.member() { Some(engine.address) } else { engine.addresses.get(member) };
        steps(&self.members().0, last, moved)
    }

    /// Returns all members and the index of the last log entry. Returns no members if this node is not the leader.
    pub(super) fn members(&self) -> (Vec<MemberView>, u64) {
        let metrics = self.engine().raft.metrics();
        let metrics = metrics.borrow_watched();
        let (Some(replication), Some(heartbeats)) = (&metrics.replication, &metrics.heartbeat) else {
            // No member has this entry. So after an election, none gets a vote before the next check.
            return (Vec::new(), u64::MAX);
        };
        let silence = |id: &MemberId| heartbeats.get(id).copied().flatten().map(|at| at.elapsed());
        let responds = |id: &MemberId| silence(id).is_some_and(|silence| silence < SILENCE_MAX);
        let view = |(id, member): (&MemberId, &Member)| MemberView {
            id: *id,
            address: member.address,
            votes: votes(&metrics.committed_membership_config, *id),
            responds: *id == self.member() || responds(id),
            has_log: *id == self.member() || !self.engine().addresses.has_lost_log(*id, silence(id)),
            matched: replication.get(id).copied().flatten().map(|matched| matched.index),
        };
        (metrics.membership_config.nodes().map(view).collect(), metrics.last_log_index.unwrap_or(0))
    }

    /// Returns the nodes that have votes.
    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        let metrics = self.engine().raft.metrics();
        metrics.borrow_watched().committed_membership_config.voter_ids().map(|voter| voter.node).collect()
    }

    async fn take(&self, step: Step) -> Result<(), Refusal> {
        let membership = self.engine().raft.metrics().borrow_watched().membership_config.clone();
        match step {
            Step::Complete => self.change_members(ChangeMembers::AddVoterIds(BTreeSet::new())).await?,
            Step::Ask(id) => {
                let Some(member) = membership.get_node(&id).copied() else { return Ok(()) };
                let Some(found) = self.find(id.node, member.address).await else { return Ok(()) };
                if membership.get_node(&found.member).is_none() {
                    self.add_without_vote(&found).await?;
                    let node = NodeName::metadata(id.node);
                    tracing::warn!(
                        name: "member_change",
                        "{node} has a new log; it gets its vote when it has caught up"
                    );
                }
            }
            Step::GiveVote(id) => {
                let replaced = membership.voter_ids().filter(|voter| voter.node == id.node && *voter != id).collect();
                let added = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
                self.change_members(ChangeMembers::Batch(vec![added, ChangeMembers::RemoveVoters(replaced)])).await?;
                tracing::info!(name: "member_change", "{} has caught up and has a vote", NodeName::metadata(id.node));
            }
            Step::Remove(id) => self.change_members(ChangeMembers::RemoveNodes(BTreeSet::from([id]))).await?,
            Step::Move(id, address) => {
                self.change_members(ChangeMembers::SetNodes(BTreeMap::from([(id, Member { address })]))).await?;
                tracing::info!(name: "member_change", %address, "{} has a new address", NodeName::metadata(id.node));
            }
        }
        Ok(())
    }

    /// Introduces this node to all metadata nodes that it knows.
    pub(super) async fn introduce_to_all(&self) {
        let membership = self.engine().raft.metrics().borrow_watched().membership_config.clone();
        let known = membership.nodes().filter(|(id, _)| id.node != self.member().node);
        let known: Vec<(NodeId, SocketAddr)> = known.map(|(id, member)| (id.node, member.address)).collect();
        join_all(known.iter().map(|(node, address)| self.find(*node, *address))).await;
        let configured = self.engine().peers.resolve(&self.engine().seeds).await;
        let is_new =
            |other: &SocketAddr| *other != self.engine().address && known.iter().all(|(_, address)| address != other);
        join_all(configured.into_iter().filter(is_new).map(|address| self.introduce(address, None))).await;
    }

    /// Introduces this node to another one, and returns the other node's introduction. Tries the address `listed` and
    /// all others that are known for that node. Returns `None` if it does not respond at any of them.
    async fn find(&self, node: NodeId, listed: SocketAddr) -> Option<Introduction> {
        for address in self.engine().addresses.candidates(node, listed) {
            if let Some(found) = self.introduce(address, Some(node)).await {
                return Some(found);
            }
        }
        None
    }

    /// Stores what a node has reported: its address, the addresses of others, whether its disk is nearly full, and the
    /// digests of its state.
    fn learn(&self, introduction: &Introduction) {
        self.engine().addresses.learn(introduction);
        self.engine().full_disks.learn(introduction.member.node, introduction.nearly_full);
        let voters = self.voters();
        self.engine().digests.learn(self.member().node, self.engine().machine.checkpoints(), &voters);
        self.engine().digests.learn(introduction.member.node, introduction.digests.clone(), &voters);
    }

    /// Replies to the introduction of another metadata node, which says who and where that node is, with the
    /// introduction of this one. If the sender is initialising the cluster, but this node was elected as leader, makes
    /// the sender the leader.
    pub(super) async fn answer_introduction(&self, introduction: &Introduction) -> Introduction {
        self.learn(introduction);
        if self.engine().full_disks.contains(self.member().node) {
            self.look_at_space().await;
        }
        if introduction.initialises && self.is_leader() && !self.is_initialised() {
            // If this fails, the other node introduces itself again.
            let _ = self.engine().raft.trigger().transfer_leader(introduction.member).await;
        }
        self.introduction()
    }

    /// Returns how this node introduces itself.
    pub(super) fn introduction(&self) -> Introduction {
        let (engine, member) = (self.engine(), self.member());
        let membership = engine.raft.metrics().borrow_watched().membership_config.clone();
        let address_of =
            |(id, listed): (&MemberId, &Member)| (id.node, engine.addresses.get(*id).unwrap_or(listed.address));
        Introduction {
            member,
            address: engine.address,
            cluster: self.state().cluster,
            leads: self.check_leadership().is_ok(),
            initialises: engine.initialises.load(Ordering::Relaxed),
            nearly_full: engine.full_disks.contains(member.node),
            digests: engine.machine.checkpoints(),
            others: membership.nodes().filter(|(id, _)| id.node != member.node).map(address_of).collect(),
        }
    }

    /// Introduces this node to the metadata node at `address`, and returns that node's introduction. Returns `None` if it
    /// does not respond, or if it is not `node`. Any node is accepted if `node` is `None`.
    async fn introduce(&self, address: SocketAddr, node: Option<NodeId>) -> Option<Introduction> {
        let to = Destination { address, role: Role::Metadata, node };
        let request = Introduce(self.introduction());
        let deadline = Instant::now() + INTRODUCTION_WAIT;
        let found = self.engine().peers.call(&to, ConnectionClass::Control, &request, deadline).await.ok()?;
        self.learn(&found);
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

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: u64 = 1_000;

    fn member(node: u64, log: u64) -> MemberView {
        let id = MemberId { node: NodeId(node), log };
        MemberView { id, address: address(node), votes: true, responds: true, has_log: true, matched: Some(LAST) }
    }

    fn address(number: u64) -> SocketAddr {
        ([10, 0, 0, 1], u16::try_from(7_000 + number).unwrap()).into()
    }

    #[test]
    fn a_lost_log_is_replaced_by_the_new_one_of_its_node() {
        let (lost, new) =
            (MemberView { responds: false, ..member(2, 20) }, MemberView { votes: false, ..member(2, 21) });
        let next = |members: &[MemberView]| steps(members, LAST, |_| None);
        assert_eq!(next(&[member(1, 10), member(2, 20)]), []);
        assert_eq!(next(&[member(1, 10), lost]), [Step::Ask(lost.id)]);
        let behind = MemberView { matched: Some(LAST - 1), ..new };
        assert_eq!(next(&[lost, behind]), [Step::Ask(lost.id)], "it has to catch up first");
        assert_eq!(next(&[lost, new]), [Step::Ask(lost.id), Step::GiveVote(new.id)]);
    }

    #[test]
    fn a_new_log_is_dropped_if_the_lost_one_returns() {
        let new = MemberView { votes: false, responds: false, ..member(2, 21) };
        assert_eq!(steps(&[member(2, 20), new], LAST, |_| None), [Step::Remove(new.id)]);
    }

    #[test]
    fn the_address_of_a_moved_node_is_stored_once_it_responds() {
        let silent = MemberView { responds: false, ..member(2, 20) };
        let moved = |_| Some(address(9));
        assert_eq!(steps(&[silent], LAST, moved), [Step::Ask(silent.id)]);
        assert_eq!(steps(&[member(2, 20)], LAST, moved), [Step::Move(silent.id, address(9))]);
        assert_eq!(steps(&[member(9, 90)], LAST, moved), []);
    }
}
