//! Keeps the members of the metadata cluster up to date with the nodes that exist.
//!
//! A metadata node whose disk was replaced returns with an empty log, which makes it another member
//! (see [`MemberId`]). The leader finds the new member, adds it without a vote, and replaces the
//! lost member once the new one has caught up. The other voters decide this like any other change,
//! so nothing changes without a majority of them.
//!
//! A node that moved to another address introduces itself to the others, which then use the new
//! address. The leader also stores the address in the list of members.
//!
//! A member whose disk hangs withdraws from Raft until the disk responds. If it is the leader, it
//! hands over first. Otherwise the cluster would look healthy although one member stores nothing.

use super::RaftFailure;
use super::introductions::Introductions;
use super::local_member::{LocalMember, refusal};
use super::member_faults::MemberStalls;
use super::member_view::{CHECK_INTERVAL, MemberView, SILENCE_MAX};
use super::participation::Participation;
use super::rebuild::StateRebuilder;
use super::types::{Member, MemberId};
use super::wire::Introduction;
use super::writer::LogWriter;
use dfs_core::health::Majority;
use dfs_core::limit::METADATA_ATTEMPT_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{MemberFault, MetadataNodeInfo};
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Free disk space is measured once per this many rounds of member checks.
const SPACE_ROUNDS: u64 = 10;
/// Time between two checks whether enough voters can commit to remove a node.
const MAJORITY_POLL: Duration = Duration::from_millis(50);

/// An action that the leader takes to keep the list of members up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberStep {
    /// Complete a change of voters that an earlier leader has begun.
    Complete,
    /// Ask a silent member's node for its address and its log's id.
    ///
    /// If the log is new, add the node with this log as a member without a vote.
    Ask(MemberId),
    /// Give a vote to a member that has caught up.
    ///
    /// Each log of a node is a separate member, so this also removes the members for the node's
    /// lost logs.
    GiveVote(MemberId),
    /// Remove a silent non-voter whose node responds as another member, with a different log.
    Remove(MemberId),
    /// Store the new address of a member.
    Move(MemberId, SocketAddr),
}

/// Plans the leader's next membership action for each member that needs one.
///
/// A node that lost its log returns as a second member, which replaces the first. A member has
/// caught up once it has the entry at `last_index`. `reported_address` returns the address that a
/// member last announced.
fn plan_steps(
    members: &[MemberView],
    last_index: u64,
    reported_address: impl Fn(MemberId) -> Option<SocketAddr>,
) -> Vec<MemberStep> {
    let mut steps = Vec::new();
    for member in members {
        let new_address = reported_address(member.id).filter(|address| *address != member.address);
        let has_caught_up = member.matched.is_some_and(|matched| matched >= last_index);

        if !member.responds {
            // Remove a silent learner if its node responds as another member. Otherwise ask the
            // node whether it has a new log or address.
            let is_replaced = members.iter().any(|other| {
                other.id.node == member.id.node && other.id != member.id && other.responds
            });
            steps.push(if !member.votes && is_replaced {
                MemberStep::Remove(member.id)
            } else {
                MemberStep::Ask(member.id)
            });
        } else if let Some(address) = new_address {
            steps.push(MemberStep::Move(member.id, address));
        } else if !member.votes && has_caught_up {
            steps.push(MemberStep::GiveVote(member.id));
        }
    }

    steps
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

    /// Runs the background loops for the membership, this node's log and disk, its snapshot, and
    /// rebuilds of a diverged state.
    pub(super) async fn watch_members(&self) -> ! {
        let rebuilder =
            StateRebuilder { local: self.local.clone(), introductions: self.introductions.clone() };
        let machine = &self.local.network.machine;

        tokio::select! {
            biased;
            never = self.update_members() => never,
            never = self.local.backups.close_idle() => never,
            never = self.watch_own_member() => never,
            never = Box::pin(machine.watch_snapshot()) => never,
            never = Box::pin(machine.scrub_regularly(self.local.network.clocks.own.now())) => never,
            never = Box::pin(self.local.purge_regularly()) => never,
            never = Box::pin(rebuilder.run()) => never,
        }
    }

    /// Adds a metadata node to the cluster. It gets a vote when it has caught up.
    pub(super) async fn add_member(&self, node: NodeAddress) -> Result<(), Refusal> {
        self.writer.check_leadership()?;

        // Contact the node to learn its member id and its cluster.
        let introduction = self
            .introductions
            .introduce(node.address, Some(node.node))
            .await
            .ok_or(Refusal::NodeSilent)?;
        self.add_without_vote(&introduction).await
    }

    /// Removes a metadata node from the cluster, if a majority of the remaining voters can commit.
    ///
    /// The nodes in `excused` are in maintenance, and do not count. `prepare` runs after all checks,
    /// just before the membership changes.
    pub(super) async fn remove_member(
        &self,
        node: NodeId,
        excused: &[NodeId],
        prepare: impl Future<Output = Result<(), Refusal>>,
    ) -> Result<(), Refusal> {
        self.writer.check_leadership()?;

        // Wait until a majority of the remaining voters can commit. A newly elected leader may not
        // have heard from them yet.
        let deadline = Instant::now() + Duration::from_millis(METADATA_ATTEMPT_MS / 2);
        loop {
            let majority = Majority::after_removal(&self.local.voter_infos(), node, excused);
            if majority.holds() {
                break;
            }
            if Instant::now() >= deadline {
                return Err(majority.refusal());
            }
            sleep(MAJORITY_POLL).await;
        }

        // The leader cannot remove itself. Hand over to the most up-to-date voter, and let the
        // client retry there.
        if node == self.local.member().node {
            if let Some(successor) = self.local.successor(|_| true) {
                self.local
                    .raft()
                    .trigger()
                    .transfer_leader(successor)
                    .await
                    .map_err(|_| Refusal::Stopping)?;
            }
            return Err(Refusal::NotLeader { leader: None });
        }

        // A node that is replacing a lost log is listed once for each log. Remove all of these
        // members.
        let node_members = self.local.members().into_iter().filter(|member| member.id.node == node);
        let (voters, learners): (Vec<_>, Vec<_>) = node_members.partition(|member| member.votes);
        let ids = |members: Vec<MemberView>| -> BTreeSet<MemberId> {
            members.iter().map(|member| member.id).collect()
        };

        prepare.await?;
        if !learners.is_empty() {
            self.change_members(ChangeMembers::RemoveNodes(ids(learners))).await?;
        }
        if !voters.is_empty() {
            self.change_members(ChangeMembers::RemoveVoters(ids(voters))).await?;
        }

        Ok(())
    }

    /// Finishes this node's start, and then checks the members at regular intervals.
    async fn update_members(&self) -> ! {
        self.introductions.finish_start().await;
        if !self.local.is_initialised() || self.has_moved() {
            // Announce a new log or address at once, so that the leader stops counting on the vote
            // of a lost log.
            self.introductions.introduce_to_all().await;
        }

        let mut round = 0_u64;
        loop {
            // Read the log's end before sleeping, and use it as the target for catching up. Under
            // load, a member always lacks the very newest entries.
            let last_index = self.local.replication().last_index;
            sleep(CHECK_INTERVAL).await;

            // Now and then, measure the free disk space. The leader also collects the other nodes'
            // measurements, which are part of their introductions.
            if round.is_multiple_of(SPACE_ROUNDS) {
                self.introductions.refresh_own_space().await;
                if self.local.is_leader() {
                    self.introductions.introduce_to_all().await;
                    self.introductions.refresh_low_disks().await;
                }
            }

            // The leader checks reports that it lacks committed entries, and updates the
            // membership.
            if self.local.is_leader() {
                self.confirm_conflicting_members().await;
            }
            for step in self.next_steps(last_index) {
                if let Err(refusal) = self.run_step(step).await {
                    tracing::debug!(
                        %refusal,
                        ?step,
                        "the metadata members were not changed; retrying"
                    );
                }
            }

            // Announce this node while no leader contacts it. The leader may not know its address
            // or its new log.
            if !self.local.is_leader() && self.local.elections.silence() > SILENCE_MAX {
                self.introductions.introduce_to_all().await;
            }
            round += 1;
        }
    }

    /// Returns true if this node's address differs from the one in the list of members.
    fn has_moved(&self) -> bool {
        let membership = self.local.membership();
        membership
            .get_node(&self.local.member())
            .is_some_and(|listed| listed.address != self.local.address)
    }

    /// Adds the introduced node as a learner, unless it belongs to another cluster.
    async fn add_without_vote(&self, introduction: &Introduction) -> Result<(), Refusal> {
        if introduction.cluster.is_some() && introduction.cluster != self.local.state().cluster {
            return Err(Refusal::WrongCluster);
        }

        let member = Member { address: introduction.address };
        let wait_for_catch_up = false;
        let result =
            self.local.raft().add_learner(introduction.member, member, wait_for_catch_up).await;
        result.map(drop).map_err(|error| refusal(&error))
    }

    /// Changes the list of members. Removed voters do not stay as learners.
    async fn change_members(&self, change: ChangeMembers<MemberId, Member>) -> Result<(), Refusal> {
        let keep_as_learners = false;
        let result = self.local.raft().change_membership(change, keep_as_learners).await;
        result.map(drop).map_err(|error| refusal(&error))
    }

    /// Replaces this node's log when it is marked as outdated, and detects a hung disk and stalled
    /// members.
    async fn watch_own_member(&self) -> ! {
        let mut changes = self.local.participation.subscribe();
        let mut was_overdue = false;

        loop {
            // Sleep until the next check, but wake up at once to replace an outdated log.
            let until_outdated = async {
                changes.wait_for(|current| *current == Participation::Outdated).await.is_ok()
            };
            if timeout(CHECK_INTERVAL, until_outdated).await.is_ok() {
                if let Err(error) = self.local.replace_log().await {
                    tracing::error!(%error, "cannot continue with a new Raft log");
                    self.local
                        .states
                        .send_modify(|state| state.running = Err(RaftFailure::Storage));
                    // The failure is published, so wait here until the process exits.
                    std::future::pending::<!>().await;
                }
                self.introductions.introduce_to_all().await;
            }

            // Treat the disk as hung only if a flush is overdue at two checks in a row. A healthy
            // flush also looks overdue right after this whole process was paused.
            self.local.network.machine.check_progress(CHECK_INTERVAL);
            let is_overdue = self.local.disk_hangs();
            if is_overdue && was_overdue {
                self.withdraw_for_hung_disk().await;
            } else if !is_overdue
                && self
                    .local
                    .change_participation(&[Participation::DiskHangs], Participation::Active)
            {
                tracing::info!(name: "disk_hangs", "the disk is responding again");
            }
            was_overdue = is_overdue;

            let replication = self.local.replication();
            self.stalls.check(&replication.members, replication.last_index);
            self.local.lags.check(&replication.members, self.local.network.machine.applied());
        }
    }

    /// Withdraws from Raft because this node's disk hangs.
    ///
    /// A leader first hands over to a member that has stored more entries, or to any member if its
    /// state hangs. If there is none, it stays the leader, because it may still serve reads.
    async fn withdraw_for_hung_disk(&self) {
        let own = self.local.own();

        // Compare the terms too. While openraft waits to store a later term, it still reports this
        // node as the leader.
        if self.local.is_leader() && own.log.term() == Some(self.local.state().term) {
            let members = self.local.members();
            let own_matched =
                members.iter().find(|member| member.id == own.id).and_then(|member| member.matched);
            let state_hangs = self.local.network.machine.hangs();
            let successor =
                self.local.successor(|member| state_hangs || member.matched > own_matched);
            let Some(successor) = successor else { return };

            // Ignore a failed transfer. This node stops sending heartbeats, so an election follows
            // anyway.
            let _ = own.raft.trigger().transfer_leader(successor).await;
        }

        if self.local.change_participation(&[Participation::Active], Participation::DiskHangs) {
            tracing::error!(
                name: "disk_hangs",
                "a write of the Raft log or the state is hanging; this node will not lead or vote \
                 until its disk responds"
            );
        }
    }

    /// Returns each metadata node's replication progress. Empty unless this node is the leader.
    pub(super) fn member_progress(&self) -> BTreeMap<NodeId, MetadataNodeInfo> {
        let mut members = if self.local.is_leader() { self.local.members() } else { Vec::new() };
        // A node that lost its log is listed twice until it catches up: as the old voter and as a
        // new learner. Sort learners last, so that the learner's entry wins in the map.
        members.sort_by_key(|member| !member.votes);

        let progress = |member: &MemberView| MetadataNodeInfo {
            fault: self.fault_of(member, &members),
            ..member.info()
        };

        members.iter().map(|member| (member.id.node, progress(member))).collect()
    }

    /// Marks the metadata as outdated if another member has changes that this leader lacks.
    ///
    /// If the leader continued, the metadata would fork. Both branches would have acknowledged
    /// files, and a recovery can keep only one.
    async fn confirm_conflicting_members(&self) {
        for (node, position) in self.introductions.reports.conflicting() {
            // `confirm_position` sets the mark if the leader's history lacks the member's
            // `position`. Ignore refusals: permanent ones are already logged, and the next check
            // retries temporary ones.
            let _ = self.writer.confirm_position(NodeName::metadata(node), position).await;
        }
    }

    /// Returns the fault to show to operators for a member, if it has one.
    fn fault_of(&self, member: &MemberView, members: &[MemberView]) -> Option<MemberFault> {
        // A member that has withdrawn from Raft is silent, but may have reported the reason.
        if !member.responds {
            if self.local.network.clocks.rejects_certificate(member.id) {
                return Some(MemberFault::WrongClock);
            }
            return self.introductions.reports.fault(member.id);
        }

        if member.id == self.local.member()
            && let Some(fault) = self.local.own_fault()
        {
            return Some(fault);
        }

        // A member stores no entries for as long as it receives and installs a snapshot.
        if self.stalls.contains(member) && !self.local.network.sends_snapshot_to(member.id) {
            return Some(MemberFault::Stalled);
        }

        // Finally, check whether a second process runs under this member's node id.
        self.introductions
            .reports
            .second_process(member.id.node, members)
            .map(MemberFault::RunsTwice)
    }

    /// Plans the leader's next steps. `last_index` is the log's end at the previous check.
    fn next_steps(&self, last_index: u64) -> Vec<MemberStep> {
        let (membership, committed_membership) = {
            let metrics = self.local.raft().metrics();
            let metrics = metrics.borrow_watched();
            (metrics.membership_config.clone(), metrics.committed_membership_config.clone())
        };

        // Make one change at a time: the previous one must be committed, and its joint consensus
        // must be over.
        if !self.local.is_leader() || membership.log_id() != committed_membership.log_id() {
            return Vec::new();
        }
        if membership.get_joint_config().len() > 1 {
            return vec![MemberStep::Complete];
        }

        let reported_address = |member| {
            if member == self.local.member() {
                Some(self.local.address)
            } else {
                self.local.network.addresses.get(member)
            }
        };
        plan_steps(&self.local.members(), last_index, reported_address)
    }

    /// Carries out one planned change of the members.
    async fn run_step(&self, step: MemberStep) -> Result<(), Refusal> {
        let membership = self.local.membership();
        match step {
            // An empty change makes openraft leave the joint consensus.
            MemberStep::Complete => {
                self.change_members(ChangeMembers::AddVoterIds(BTreeSet::new())).await?
            }
            // Contact the silent member's node. If it has a new log, add it again as a learner.
            MemberStep::Ask(id) => {
                let Some(member) = membership.get_node(&id).copied() else { return Ok(()) };
                let Some(introduction) = self.introductions.find(id, member.address).await else {
                    return Ok(());
                };

                if membership.get_node(&introduction.member).is_none() {
                    self.add_without_vote(&introduction).await?;
                    let node = NodeName::metadata(id.node);
                    tracing::warn!(
                        name: "member_change",
                        "{node} has a new log; it can vote once it has caught up"
                    );
                }
            }
            // Promote the learner, and remove the voters that stand for the same node's lost logs.
            MemberStep::GiveVote(id) => {
                let old_voters = membership
                    .voter_ids()
                    .filter(|voter| voter.node == id.node && *voter != id)
                    .collect();
                let promotion = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
                self.change_members(ChangeMembers::Batch(vec![
                    promotion,
                    ChangeMembers::RemoveVoters(old_voters),
                ]))
                .await?;
                tracing::info!(
                    name: "member_change",
                    "{} caught up and can now vote",
                    NodeName::metadata(id.node)
                );
            }
            MemberStep::Remove(id) => {
                self.change_members(ChangeMembers::RemoveNodes(BTreeSet::from([id]))).await?
            }
            MemberStep::Move(id, address) => {
                self.change_members(ChangeMembers::SetNodes(BTreeMap::from([(
                    id,
                    Member { address },
                )])))
                .await?;
                tracing::info!(
                    name: "member_change",
                    %address,
                    "{} has a new address",
                    NodeName::metadata(id.node)
                );
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: u64 = 1_000;

    /// Returns a healthy voter that has caught up. `node` and `log` make up its member id.
    fn member(node: u64, log: u64) -> MemberView {
        let id = MemberId { node: NodeId(node), log };
        MemberView {
            id,
            address: address(node),
            votes: true,
            responds: true,
            has_log: true,
            matched: Some(LAST),
            is_behind: false,
            silence: None,
        }
    }

    fn address(number: u64) -> SocketAddr {
        ([10, 0, 0, 1], u16::try_from(7_000 + number).unwrap()).into()
    }

    /// Node 2 loses log 20 and returns with log 21, which gets the vote once it has caught up.
    #[test]
    fn a_lost_log_is_replaced_by_the_new_one_of_its_node() {
        let lost = MemberView { responds: false, ..member(2, 20) };
        let new = MemberView { votes: false, ..member(2, 21) };
        // The leader's log ends at `LAST`, and no member has reported a new address.
        let plan = |members: &[MemberView]| plan_steps(members, LAST, |_| None);

        assert_eq!(plan(&[member(1, 10), member(2, 20)]), []);
        assert_eq!(plan(&[member(1, 10), lost]), [MemberStep::Ask(lost.id)]);

        let behind = MemberView { matched: Some(LAST - 1), ..new };
        assert_eq!(plan(&[lost, behind]), [MemberStep::Ask(lost.id)], "it has to catch up first");
        assert_eq!(plan(&[lost, new]), [MemberStep::Ask(lost.id), MemberStep::GiveVote(new.id)]);
    }

    /// Node 2 responds with its original log 20 again, so the silent learner for log 21 is removed.
    #[test]
    fn a_new_log_is_dropped_if_the_lost_one_returns() {
        // `member` takes a node id and a log id. `|_| None` means that no address was reported.
        let new = MemberView { votes: false, responds: false, ..member(2, 21) };
        assert_eq!(plan_steps(&[member(2, 20), new], LAST, |_| None), [MemberStep::Remove(new.id)]);
    }

    #[test]
    fn the_address_of_a_moved_node_is_stored_once_it_responds() {
        // Node 2, whose log has the id 20, is listed at address 2.
        let silent = MemberView { responds: false, ..member(2, 20) };
        // Every member reports address 9. That is a move for node 2, but not for node 9.
        let moved = |_| Some(address(9));

        assert_eq!(plan_steps(&[silent], LAST, moved), [MemberStep::Ask(silent.id)]);
        assert_eq!(
            plan_steps(&[member(2, 20)], LAST, moved),
            [MemberStep::Move(silent.id, address(9))]
        );
        assert_eq!(plan_steps(&[member(9, 90)], LAST, moved), []);
    }
}
