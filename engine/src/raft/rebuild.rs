//! Rebuilds the state of this node from the leader's, if it differs from that of a majority. See
//! docs/internals/raft.md.
//!
//! Only the state is suspect, so the node keeps its log and its vote. It does not lead until its
//! state is replaced, even after a restart. Its old state is saved in a file. If the nodes run
//! different builds, the bug may be in the majority's build, so the node postpones the rebuild.

use super::RaftFailure;
use super::introductions::Introductions;
use super::local_member::LocalMember;
use super::member_view::CHECK_INTERVAL;
use super::participation::Participation;
use super::transfer::SnapshotDownload;
use super::wire::FetchSnapshot;
use dfs_core::types::id::NodeId;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::DescribeNode;
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::join_all;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Maximum time to wait for a response, or for this node to apply its next entry.
const STEP_WAIT: Duration = Duration::from_secs(10);
/// Maximum time for a metadata node to say which build it runs.
const DESCRIBE_WITHIN: Duration = Duration::from_secs(1);
/// Maximum time between two attempts to rebuild the state.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A node is no longer rebuilt after this many divergences. Its machine is probably defective.
const KEPT_STATES_MAX: usize = 3;

/// Why the state is not rebuilt now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum RebuildWait {
    #[error("it is waiting for a snapshot from the leader")]
    Snapshot,
    #[error(
        "the metadata nodes run different builds, and the others may have the bug; it is waiting \
         until they all run the same build"
    )]
    BuildsDiffer,
    #[error(
        "this has happened {KEPT_STATES_MAX} times before; check the machine, and move \
         `raft/diverged-*` elsewhere"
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
    /// Checks for divergence at regular intervals, and rebuilds the state when it finds one.
    pub(super) async fn run(&self) -> ! {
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

    /// Returns true if the known digests show that a node's state differs from the majority's.
    fn outliers_include(&self, node: NodeId) -> bool {
        self.introductions.digests.outliers(self.local.voters().len()).contains(&node)
    }

    /// Returns true if this node is active and its state differs from the majority's.
    async fn is_outlier(&self) -> bool {
        // If the known digests do not show which node is wrong, ask all nodes for theirs. A
        // follower usually knows only the leader's digests.
        if self.introductions.digests.is_undecided(self.local.voters().len()) {
            self.introductions.introduce_to_all().await;
        }

        self.outliers_include(self.node()) && self.local.participation() == Participation::Active
    }

    /// Marks the state as diverged, and retries the rebuild until the state is replaced.
    ///
    /// The retries also end if normal Raft replication installs a snapshot meanwhile.
    async fn rebuild(&self) {
        let machine = &self.local.network.machine;
        if let Err(error) = machine.mark_diverged().await {
            tracing::error!(%error, "cannot record that the state has diverged");
        }

        // The replacement snapshot must reach this index, to cover the entry that caused the
        // divergence.
        let index_min = machine.applied().unwrap_or(0);
        let mut pause = CHECK_INTERVAL;
        let mut last_reason = None;
        let mut download = SnapshotDownload::default();
        while machine.has_diverged() {
            // A leader must hand over first, because the new state is fetched from the leader.
            if self.hand_over().await {
                pause = CHECK_INTERVAL;
            } else if let Err(reason) = self.try_rebuild(index_min, &mut download).await {
                // Log the reason only when it changes.
                if last_reason.replace(reason) != Some(reason) {
                    tracing::error!(
                        name: "state_differs",
                        "this node's metadata has diverged, so it cannot lead: {reason}"
                    );
                }
                pause = PAUSE_MAX.min(pause + CHECK_INTERVAL);
            } else {
                break;
            }
            sleep(pause).await;
        }

        // Replace this node's old digests, both here and on the other nodes.
        self.introductions.digests.forget(self.node());
        self.introductions.introduce_to_all().await;
    }

    /// Tries to transfer the leadership to a healthy voter.
    ///
    /// Returns true if this node was the leader, whether or not the transfer succeeds.
    async fn hand_over(&self) -> bool {
        // The list of members is empty unless this node is the leader.
        let was_leader = !self.local.members().is_empty();

        let successor = self.local.successor(|member| !self.outliers_include(member.id.node));
        if let Some(successor) = successor {
            // Ignore a failed transfer. This node stops sending heartbeats, so an election follows
            // anyway.
            let _ = self.local.raft().trigger().transfer_leader(successor).await;
        }

        was_leader
    }

    /// Fetches a snapshot from the leader, and replaces the state with it.
    ///
    /// The snapshot must include the entry at `index_min`, so that the entry that caused the
    /// divergence is not applied again.
    async fn try_rebuild(
        &self,
        index_min: u64,
        download: &mut SnapshotDownload,
    ) -> Result<(), RebuildWait> {
        let network = &self.local.network;
        let machine = &self.local.network.machine;

        // Each earlier rebuild saved the diverged state. Many of them suggest a defective machine.
        if machine.count_saved_states().await.map_err(|_| RebuildWait::Disk)? >= KEPT_STATES_MAX {
            return Err(RebuildWait::TooOften);
        }
        self.check_builds().await?;

        let leader = self.local.state().leader.filter(|leader| leader.node != self.node());
        let to = destination(leader.ok_or(RebuildWait::Snapshot)?);
        // Request a snapshot that is at least as new as this node's own, because the log may be
        // purged up to that one.
        let request = FetchSnapshot {
            index: index_min.max(machine.current_snapshot().map_or(1, |(last, _)| last)),
        };
        let open_call =
            network.peers.open(&to, ConnectionClass::Bulk, &request, Instant::now() + STEP_WAIT);
        let exchange = open_call.await.map_err(|_| RebuildWait::Snapshot)?;
        let (mut send, mut receive) = exchange.into_split();
        let id = receive.receive_message().await.map_err(|_| RebuildWait::Snapshot)?;

        let transfer = download.receive(machine, id, &mut send, &mut receive, pending());
        let (file, meta) = transfer.await.map_err(|_| RebuildWait::Snapshot)?;
        let last = meta.last_log_id.map(|last| last.index);

        // Wait until this node has applied the snapshot's last entry. Installing the snapshot then
        // moves the state backwards, so the log has every entry that must be applied again.
        let mut summaries = machine.summary();
        while machine.applied() < last {
            if !matches!(timeout(STEP_WAIT, summaries.changed()).await, Ok(Ok(()))) {
                return Err(RebuildWait::Snapshot);
            }
        }
        if self.local.participation() != Participation::Active {
            return Err(RebuildWait::Snapshot);
        }

        if let Err(error) = self.local.replace_state(file).await {
            tracing::error!(%error, "cannot continue with the leader's state");
            self.local.states.send_modify(|state| state.running = Err(RaftFailure::Storage));
            // The failure is published, so wait here until the process exits.
            pending().await
        }

        // The state is still diverged if this node's own snapshot was newer, so that nothing was
        // replaced.
        if machine.has_diverged() { Err(RebuildWait::Snapshot) } else { Ok(()) }
    }

    /// Checks that the responding peers form a majority, and all run this node's build.
    ///
    /// With different builds, the bug may be in the majority's build, so their state cannot be
    /// trusted. If too few peers respond, the rebuild keeps waiting for a snapshot.
    async fn check_builds(&self) -> Result<(), RebuildWait> {
        let peers = &self.local.network.peers;
        let deadline = Instant::now() + DESCRIBE_WITHIN;
        let others =
            self.local.state().members.into_iter().filter(|member| member.node != self.node());
        let others: Vec<_> = others.map(destination).collect();
        let calls: Vec<_> = others
            .iter()
            .map(|to| peers.call(to, ConnectionClass::Control, &DescribeNode {}, deadline))
            .collect();
        let builds: Vec<_> =
            join_all(calls).await.into_iter().flatten().map(|node| node.build).collect();

        if builds.iter().any(|build| *build != peers.build()) {
            return Err(RebuildWait::BuildsDiffer);
        }

        let is_majority = builds.len() * 2 > self.local.voters().len();
        is_majority.ok_or(RebuildWait::Snapshot)
    }
}

fn destination(NodeAddress { node, address }: NodeAddress) -> Destination {
    Destination::metadata(node, address)
}
