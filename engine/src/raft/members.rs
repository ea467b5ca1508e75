//! Keeps the members of the metadata cluster up to date with the nodes that exist.
//!
//! A metadata node whose disk was replaced returns with an empty log, which makes it another member (see [`MemberId`]).
//! The leader finds the new member, adds it without a vote, and replaces the lost member once the new one has caught up.
//! The other voters decide this like any other change, so nothing changes without a majority of them.
//!
//! A node that moved to another address introduces itself to the others, which then use the new address. The leader also
//! stores the address in the list of members.
//!
//! A member whose log does not become durable stops taking part until its disk responds, and a leader hands over first.
//! Otherwise the cluster would look healthy with one copy fewer.

use super::RaftFailure;
use super::introductions::Introductions;
use super::local_member::{LocalMember, refusal};
use super::member_faults::MemberStalls;
use super::member_view::{CHECK_INTERVAL, MemberView, SILENCE_MAX};
use super::participation::Participation;
use super::rebuild::StateRebuilder;
use super::state::MemberProgress;
use super::types::{Member, MemberId};
use super::wire::Introduction;
use super::writer::LogWriter;
use dfs_core::id::{NodeId, NodeName};
use dfs_core::limit::METADATA_ATTEMPT_MS;
use dfs_core::refusal::Refusal;
use dfs_core::time::whole_milliseconds;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::MemberFault;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The free disk space is checked once in this many checks of the members.
const SPACE_ROUNDS: u64 = 10;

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

/// Keeps the list of members up to date, and watches the members.
pub(super) struct MemberUpdater {
    local: Arc<LocalMember>,
    writer: Arc<LogWriter>,
    introductions: Arc<Introductions>,
    stalls: MemberStalls,
}

impl MemberUpdater {
    pub(super) fn new(
        local: Arc<LocalMember>,
        writer: Arc<LogWriter>,
        introductions: Arc<Introductions>,
    ) -> MemberUpdater {
        MemberUpdater { local, writer, introductions, stalls: MemberStalls::default() }
    }

    /// Updates the list of members while this node leads. Sends this node's address to the other metadata nodes while
    /// it receives nothing from a leader. Watches this node's log, state, disk and snapshot. A member of a cluster with other
    /// nodes takes no part in Raft without this call. Never returns.
    pub(super) async fn watch_members(&self) -> Infallible {
        let rebuilder = StateRebuilder { local: self.local.clone(), introductions: self.introductions.clone() };
        let machine = &self.local.network.machine;

        tokio::select! {
            biased;
            never = self.update_members() => never,
            never = self.watch_own_member() => never,
            never = machine.watch_snapshot() => never,
            never = Box::pin(rebuilder.run()) => never,
        }
    }

    /// Adds a metadata node to the cluster. It gets a vote when it has caught up.
    pub(super) async fn add_member(&self, node: NodeAddress) -> Result<(), Refusal> {
        self.writer.check_leadership()?;
        let found = self.introductions.introduce(node.address, Some(node.node)).await.ok_or(Refusal::NodeSilent)?;
        self.add_without_vote(&found).await
    }

    /// Removes a metadata node from the cluster. The leader cannot remove itself, so it makes another node the leader.
    pub(super) async fn remove_member(
        &self,
        node: NodeId,
        prepare: impl Future<Output = Result<(), Refusal>>,
    ) -> Result<(), Refusal> {
        self.writer.check_leadership()?;
        let deadline = Instant::now() + Duration::from_millis(METADATA_ATTEMPT_MS / 2);
        let (removed, voters) = loop {
            let (members, _) = self.local.members();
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
        if node == self.local.member().node {
            let next = voters.iter().filter(|member| member.responds).max_by_key(|member| member.matched);
            if let Some(next) = next {
                self.local.raft().trigger().transfer_leader(next.id).await.map_err(|_| Refusal::Stopping)?;
            }
            return Err(Refusal::NotLeader { leader: None });
        }
        prepare.await?;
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

    async fn update_members(&self) -> Infallible {
        self.introductions.finish_start().await;
        if !self.local.is_initialised() || self.has_moved() {
            // If this node has lost its log, the leader must not count on its vote any longer.
            self.introductions.introduce_to_all().await;
        }

        let mut round = 0_u64;
        loop {
            // Under load, a member always lacks the newest entries. It has caught up if it has those of the last check.
            let (_, last) = self.local.members();
            sleep(CHECK_INTERVAL).await;
            if round.is_multiple_of(SPACE_ROUNDS) {
                self.introductions.look_at_space().await;
                if self.local.is_leader() {
                    self.introductions.introduce_to_all().await;
                }
            }
            if self.local.is_leader() {
                self.confirm_conflicting_members().await;
            }
            for step in self.next_steps(last) {
                if let Err(refusal) = self.take(step).await {
                    tracing::debug!(%refusal, ?step, "the metadata members were not changed; this is tried again");
                }
            }
            if !self.local.is_leader() && self.local.elections.silence() > SILENCE_MAX {
                self.introductions.introduce_to_all().await;
            }
            round += 1;
        }
    }

    /// Returns true if the list of members has another address for this member.
    fn has_moved(&self) -> bool {
        let membership = self.local.raft().metrics().borrow_watched().membership_config.clone();
        membership.get_node(&self.local.member()).is_some_and(|listed| listed.address != self.local.address)
    }

    async fn add_without_vote(&self, found: &Introduction) -> Result<(), Refusal> {
        if found.cluster.is_some() && found.cluster != self.local.state().cluster {
            return Err(Refusal::WrongCluster);
        }
        let added = Member { address: found.address };
        let adding = self.local.raft().add_learner(found.member, added, false).await;
        adding.map(drop).map_err(|error| refusal(&error))
    }

    /// Changes the list of members. Voters that are removed are no longer members.
    async fn change_members(&self, change: ChangeMembers<MemberId, Member>) -> Result<(), Refusal> {
        let changing = self.local.raft().change_membership(change, false).await;
        changing.map(drop).map_err(|error| refusal(&error))
    }

    /// Replaces an outdated log, and watches the disk. Never returns.
    async fn watch_own_member(&self) -> Infallible {
        let mut changes = self.local.participation.subscribe();
        let mut was_overdue = false;
        loop {
            let outdated = async { changes.wait_for(|present| *present == Participation::Outdated).await.is_ok() };
            if timeout(CHECK_INTERVAL, outdated).await.is_ok() {
                if let Err(error) = self.local.replace_log().await {
                    tracing::error!(%error, "cannot continue with a new Raft log");
                    self.local.states.send_modify(|state| state.running = Err(RaftFailure::Storage));
                    return std::future::pending().await;
                }
                self.introductions.introduce_to_all().await;
            }
            // One check is not enough, because this process may have stood still.
            let is_overdue = self.local.own().log.is_overdue();
            if is_overdue && was_overdue {
                self.step_aside().await;
            } else if !is_overdue && self.local.participate(&[Participation::DiskHangs], Participation::Active) {
                tracing::info!(name: "disk_hangs", "the disk responds again");
            }
            was_overdue = is_overdue;
            self.stalls.check(self.local.members());
        }
    }

    /// Stops taking part because the disk hangs. A leader hands over to a member that has stored more than itself.
    /// Without such a member it continues, because it can still serve reads.
    async fn step_aside(&self) {
        let own = self.local.own();
        // openraft cannot report a later term until it has stored it.
        if self.local.is_leader() && own.log.term() == Some(self.local.state().term) {
            let (members, _) = self.local.members();
            let stored = members.iter().find(|member| member.id == own.id).and_then(|member| member.matched);
            let ahead = members.iter().filter(|member| member.votes && member.responds && member.matched > stored);
            let Some(next) = ahead.max_by_key(|member| member.matched) else { return };
            // If the other member does not take over, an election follows, because this one sends no more heartbeats.
            let _ = own.raft.trigger().transfer_leader(next.id).await;
        }
        if self.local.participate(&[Participation::Active], Participation::DiskHangs) {
            tracing::error!(
                name: "disk_hangs",
                "an fsync of the Raft log does not return; this node neither leads nor votes until its disk responds"
            );
        }
    }

    /// Returns the replication progress of each metadata node. The result is empty if this node is not the leader.
    pub(super) fn member_progress(&self) -> BTreeMap<NodeId, MemberProgress> {
        let mut members = if self.local.is_leader() { self.local.members().0 } else { Vec::new() };
        // A node that lost its log has two members until the new one has caught up. Only the new one counts.
        members.sort_by_key(|member| !member.votes);
        let progress = |member: &MemberView| MemberProgress {
            matched: member.matched,
            silent_ms: member.silence.map(whole_milliseconds),
            votes: member.votes && member.has_log,
            fault: self.fault_of(member, &members),
        };
        members.iter().map(|member| (member.id.node, progress(member))).collect()
    }

    /// Stops the metadata if another member has changes that this leader lacks. Otherwise there would be two histories
    /// with acknowledged files, and a recovery can keep only one.
    async fn confirm_conflicting_members(&self) {
        for (node, position) in self.introductions.reports.conflicting() {
            // A refusal is logged or temporary, and the next check tries again.
            let _ = self.writer.confirm_position(NodeName::metadata(node), position).await;
        }
    }

    fn fault_of(&self, member: &MemberView, members: &[MemberView]) -> Option<MemberFault> {
        if !member.responds {
            return self.introductions.reports.fault(member.id);
        }
        let own = if member.id == self.local.member() { self.local.own_fault() } else { None };
        own.or(self.stalls.contains(member).then_some(MemberFault::Stalled))
            .or_else(|| self.introductions.reports.second_process(member.id.node, members).map(MemberFault::RunsTwice))
    }

    /// Returns the next steps for the members. `last` is the index of the last log entry at the previous check.
    fn next_steps(&self, last: u64) -> Vec<Step> {
        let (present, committed) = {
            let metrics = self.local.raft().metrics();
            let metrics = metrics.borrow_watched();
            (metrics.membership_config.clone(), metrics.committed_membership_config.clone())
        };
        if !self.local.is_leader() || present.log_id() != committed.log_id() {
            return Vec::new();
        }
        if present.get_joint_config().len() > 1 {
            return vec![Step::Complete];
        }
        let moved = |member| {
            if member == self.local.member() {
                Some(self.local.address)
            } else {
                self.local.network.addresses.get(member)
            }
        };
        steps(&self.local.members().0, last, moved)
    }

    async fn take(&self, step: Step) -> Result<(), Refusal> {
        let membership = self.local.raft().metrics().borrow_watched().membership_config.clone();
        match step {
            Step::Complete => self.change_members(ChangeMembers::AddVoterIds(BTreeSet::new())).await?,
            Step::Ask(id) => {
                let Some(member) = membership.get_node(&id).copied() else { return Ok(()) };
                let Some(found) = self.introductions.find(id, member.address).await else { return Ok(()) };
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
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: u64 = 1_000;

    fn member(node: u64, log: u64) -> MemberView {
        let id = MemberId { node: NodeId(node), log };
        let (matched, silence) = (Some(LAST), None);
        MemberView { id, address: address(node), votes: true, responds: true, has_log: true, matched, silence }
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
