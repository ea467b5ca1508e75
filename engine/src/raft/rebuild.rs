//! Rebuilds the state of this node from the leader's, if it differs from that of a majority. See ADR 0056.
//!
//! The log is not in doubt, so the node keeps it and keeps voting. Until its state is replaced it does not lead, also after a
//! restart. Its old state stays in a file. If the nodes run different builds, the majority may be the ones with the bug, and
//! the node waits.

use super::RaftFailure;
use super::introductions::Introductions;
use super::local_member::LocalMember;
use super::member_view::CHECK_INTERVAL;
use super::participation::Participation;
use super::serve::IncomingFile;
use super::wire::FetchSnapshot;
use dfs_core::id::{NodeId, Role};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::DescribeNode;
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::join_all;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Maximum time for a response, and for this node to apply the entries of a snapshot that it has received.
const STEP_WAIT: Duration = Duration::from_secs(10);
/// Maximum time for a metadata node to say which build it runs.
const DESCRIBE_WITHIN: Duration = Duration::from_secs(1);
/// Maximum time between two tries.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A node that has kept this many diverged states is not rebuilt again. Its machine is probably defective.
const KEPT_STATES_MAX: usize = 3;

/// Why the state is not rebuilt now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum RebuildWait {
    #[error("it waits for a snapshot of the leader")]
    Snapshot,
    #[error(
        "the metadata nodes run different builds, and the others may have the bug; it waits until they run the same"
    )]
    BuildsDiffer,
    #[error(
        "this has happened {KEPT_STATES_MAX} times before; check the machine, and move `raft/diverged-*` elsewhere"
    )]
    TooOften,
    #[error("its disk has failed")]
    Disk,
}

/// Notices that the state of this node has diverged, and replaces it.
pub(super) struct StateRebuilder {
    pub(super) local: Arc<LocalMember>,
    pub(super) introductions: Arc<Introductions>,
}

impl StateRebuilder {
    /// Never returns.
    pub(super) async fn run(&self) -> Infallible {
        let machine = &self.local.network.machine;
        loop {
            if machine.has_diverged() || self.is_outlier().await {
                self.rebuild().await;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn node(&self) -> NodeId {
        self.local.member().node
    }

    fn outliers_include(&self, node: NodeId) -> bool {
        self.introductions.digests.outliers(self.local.voters().len()).contains(&node)
    }

    async fn is_outlier(&self) -> bool {
        // Ask all nodes for their digests. A follower usually knows only the leader's, and two nodes cannot tell which of them is wrong.
        if self.introductions.digests.is_undecided(self.local.voters().len()) {
            self.introductions.introduce_to_all().await;
        }
        self.outliers_include(self.node()) && self.local.participation() == Participation::Active
    }

    /// Returns when the state is replaced, by this function or by a snapshot that the leader has sent.
    async fn rebuild(&self) {
        let machine = &self.local.network.machine;
        if let Err(error) = machine.mark_diverged().await {
            tracing::error!(%error, "cannot record that the state has diverged");
        }
        let (first, mut pause, mut reported) = (machine.applied().unwrap_or(0), CHECK_INTERVAL, None);
        while machine.has_diverged() {
            if self.hand_over().await {
                pause = CHECK_INTERVAL;
            } else if let Err(wait) = self.try_rebuild(first).await {
                if reported.replace(wait) != Some(wait) {
                    tracing::error!(name: "state_differs", "this node's metadata has diverged, so it does not lead: {wait}");
                }
                pause = PAUSE_MAX.min(pause + CHECK_INTERVAL);
            } else {
                break;
            }
            sleep(pause).await;
        }
        self.introductions.digests.forget(self.node());
        self.introductions.introduce_to_all().await;
    }

    /// Makes another member the leader. Returns false if this one is not the leader.
    async fn hand_over(&self) -> bool {
        let (members, _) = self.local.members();
        let others = members.iter().filter(|member| member.votes && member.responds && member.id.node != self.node());
        if let Some(next) =
            others.filter(|member| !self.outliers_include(member.id.node)).max_by_key(|member| member.matched)
        {
            // If the other member does not take over, an election follows, because this one sends no more heartbeats.
            let _ = self.local.raft().trigger().transfer_leader(next.id).await;
        }
        !members.is_empty()
    }

    /// Replaces the state by a snapshot of the leader that has the entry `first`, so that the fault is not applied again.
    async fn try_rebuild(&self, first: u64) -> Result<(), RebuildWait> {
        let (network, machine) = (&self.local.network, &self.local.network.machine);
        if machine.kept_states().await.map_err(|_| RebuildWait::Disk)? >= KEPT_STATES_MAX {
            return Err(RebuildWait::TooOften);
        }
        self.check_builds().await?;
        let leader = self.local.state().leader.filter(|leader| leader.node != self.node());
        let to = destination(leader.ok_or(RebuildWait::Snapshot)?);
        // Request a snapshot that is at least as new as this node's own, because the log may be purged up to that one.
        let request = FetchSnapshot { index: first.max(machine.current_snapshot().map_or(1, |(last, _)| last)) };
        let opening = network.peers.open(&to, ConnectionClass::Bulk, &request, Instant::now() + STEP_WAIT);
        let mut exchange = opening.await.map_err(|_| RebuildWait::Snapshot)?;
        let length = exchange.receive_message().await.map_err(|_| RebuildWait::Snapshot)?;
        let incoming = IncomingFile::new(machine);
        let file = incoming.receive(length, &mut exchange).await.map_err(|_| RebuildWait::Snapshot)?;
        let verified = file.clone();
        let meta = network.scope.blocking(move || verified.verify()).await.map_err(|_| RebuildWait::Disk)?;
        let last = meta.map_err(|_| RebuildWait::Disk)?.last_log_id.map(|last| last.index);
        // Wait until this node has applied the snapshot's last entry. The state then only goes back, so the log has all entries to apply again.
        let mut summaries = machine.summary();
        let caught_up = async { summaries.wait_for(|summary| summary.applied >= last).await.is_ok() };
        if timeout(STEP_WAIT, caught_up).await != Ok(true) || self.local.participation() != Participation::Active {
            return Err(RebuildWait::Snapshot);
        }
        if let Err(error) = self.local.replace_state(file).await {
            tracing::error!(%error, "cannot continue with the state of the leader");
            self.local.states.send_modify(|state| state.running = Err(RaftFailure::Storage));
            return std::future::pending().await;
        }
        if machine.has_diverged() { Err(RebuildWait::Snapshot) } else { Ok(()) }
    }

    /// Checks that a majority responds without this node, and that all nodes that respond run its build.
    async fn check_builds(&self) -> Result<(), RebuildWait> {
        let (peers, deadline) = (&self.local.network.peers, Instant::now() + DESCRIBE_WITHIN);
        let others = self.local.state().members.into_iter().filter(|member| member.node != self.node());
        let others: Vec<_> = others.map(destination).collect();
        let calls: Vec<_> =
            others.iter().map(|to| peers.call(to, ConnectionClass::Control, &DescribeNode {}, deadline)).collect();
        let builds: Vec<_> = join_all(calls).await.into_iter().flatten().map(|node| node.build).collect();
        if builds.iter().any(|build| *build != peers.build()) {
            return Err(RebuildWait::BuildsDiffer);
        }
        if builds.len() * 2 > self.local.voters().len() { Ok(()) } else { Err(RebuildWait::Snapshot) }
    }
}

fn destination(NodeAddress { node, address }: NodeAddress) -> Destination {
    Destination { address, role: Role::Metadata, node: Some(node) }
}
