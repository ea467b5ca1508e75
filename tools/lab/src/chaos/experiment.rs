//! Injects a fault, watches the cluster react, and undoes the fault.

use super::Fault;
use super::verdict::FaultResult;
use super::workload::Workload;
use crate::launcher::Launcher;
use dfs_client::failure::{Failure, no_such_node};
use dfs_client::report::moment::span;
use dfs_client::{Advice, Client, ClientSettings, ShellCommand, Verification, advice};
use dfs_core::model::{CopyChange, WaitReason};
use dfs_core::settings::write_quorum;
use dfs_core::types::id::{GroupIndex, NodeName, Role};
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::{ClusterSummary, Health, NodeMode, ReceiptFilter, UnhealthyNode};
use dfs_nodes::fault::NodeFault;
use futures_util::future::try_join_all;
use rustix::process::Signal;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between requests for the cluster's status.
const POLL: Duration = Duration::from_millis(200);
/// Default duration of a fault that triggers no repair.
const HOLD: Duration = Duration::from_secs(15);
/// Default time for which a gateway stays offline.
const GATEWAY_HOLD: Duration = Duration::from_secs(2);
/// How long the cluster may go without progress before it counts as not recovering.
const RECOVERY: Duration = Duration::from_secs(300);
/// Maximum number of uploads in an attempt to place a replica on a chosen node.
const UPLOADS_MAX: usize = 200;

/// Runs the faults of one `chaos` command, and collects their results.
pub struct Experiments<'a> {
    launcher: &'a Launcher,
    workload: &'a Workload,
    client: Client,
    nodes: BTreeSet<NodeName>,
    /// The faults that are injected and not yet undone.
    active: RefCell<BTreeMap<NodeName, Fault>>,
    results: RefCell<Vec<FaultResult>>,
}

/// Tracks the cluster's reaction to one fault.
struct FaultWatch {
    began: Instant,
    /// When repair last made a replica, or when the fault began or ended.
    progress: Instant,
    /// The cluster's status at the last poll.
    status: ClusterSummary,
    result: FaultResult,
}

impl<'a> Experiments<'a> {
    pub fn new(launcher: &'a Launcher, workload: &'a Workload) -> Result<Experiments<'a>, Failure> {
        let nodes = launcher.nodes()?.iter().map(|node| node.name).collect();
        let client = launcher.client(ClientSettings::default())?;
        Ok(Experiments {
            launcher,
            workload,
            client,
            nodes,
            active: RefCell::default(),
            results: RefCell::default(),
        })
    }

    pub fn nodes(&self) -> &BTreeSet<NodeName> {
        &self.nodes
    }

    /// Removes and returns the results of all faults so far.
    pub fn results(&self) -> Vec<FaultResult> {
        self.results.take()
    }

    pub async fn leader(&self) -> Result<NodeName, Failure> {
        Ok(NodeName::metadata(self.client.admin().status().await?.leader.node))
    }

    /// Fails unless the cluster can tolerate a fault of `node`.
    ///
    /// With `None`, runs only the checks that apply to every storage node.
    pub async fn check_fault_tolerance(&self, node: Option<NodeName>) -> Result<(), Failure> {
        if let Some(node) = node
            && !self.nodes.contains(&node)
        {
            return Err(no_such_node(node));
        }
        self.check_running()?;

        // The cluster tolerates any fault of a gateway, because a gateway keeps no state.
        if node.is_some_and(|node| node.role == Role::Gateway) {
            return Ok(());
        }

        let status = self.client.admin().status().await?;
        if !all_in_service(&status) {
            return refuse(
                "a node is not alive or not in service".to_owned(),
                advice!("see {}", "status"),
            );
        }

        // The other nodes must still form a Raft majority or a write quorum.
        let is_metadata = node.is_some_and(|node| node.role == Role::Metadata);
        let has_spare = if is_metadata {
            status.metadata_nodes >= 3
        } else {
            status.replication > 1 && status.storage_nodes > write_quorum(status.replication).into()
        };
        if !has_spare {
            return refuse(
                "the cluster cannot do without this node".to_owned(),
                "use three nodes of each role, and several copies",
            );
        }

        // Count the replicas of all chunks. Only the totals matter, so `drop` the details.
        if self.client.admin().count_copies(None, drop).await?.unavailable > 0 {
            return refuse(
                "some files are already unavailable".to_owned(),
                advice!("see {}", "fsck"),
            );
        }
        match node {
            Some(node) => self.check_last_replicas(node).await,
            None => Ok(()),
        }
    }

    /// Waits until the cluster can tolerate a fault of `node`, or fails after [`HOLD`].
    ///
    /// The cluster may still be recovering from the previous fault.
    pub async fn wait_for_fault_tolerance(&self, node: NodeName) -> Result<(), Failure> {
        let start = Instant::now();
        while let Err(failure) = self.check_fault_tolerance(Some(node)).await {
            if start.elapsed() > HOLD {
                return Err(failure);
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Fails if `node` stores the only replica of a chunk.
    async fn check_last_replicas(&self, node: NodeName) -> Result<(), Failure> {
        if node.role == Role::Metadata {
            return Ok(());
        }

        // Count the chunks that would be unavailable without this node.
        match self.client.admin().count_copies(Some(node.id), drop).await?.unavailable {
            0 => Ok(()),
            chunks => refuse(
                format!("{node} has the only copy of {}", count(chunks, "chunk", "chunks")),
                advice!("give all files more copies with {}", "replication"),
            ),
        }
    }

    /// Fails if a node without a fault is not running.
    fn check_running(&self) -> Result<(), Failure> {
        let running = self.launcher.running_nodes()?;
        match self.nodes.difference(&running).find(|node| !self.active.borrow().contains_key(node))
        {
            Some(node) => Err(Failure::refused(format_args!("{node} is not running")).hint(
                advice!("see {}", ShellCommand::dfs("cluster logs").operand(node.to_string())),
            )),
            None => Ok(()),
        }
    }

    /// Injects these faults at the same time, and returns when the cluster has recovered.
    pub async fn run(
        &self,
        faults: &[(Fault, NodeName)],
        time: Option<Duration>,
    ) -> Result<(), Failure> {
        self.workload.warmed_up().await;
        // Faults that begin together share a step number in the report.
        let step = self.results.borrow().last().map_or(1, |last| last.step + 1);
        try_join_all(faults.iter().map(|&(fault, node)| self.run_one(step, fault, node, time)))
            .await
            .map(drop)
    }

    /// Runs one fault, and records its result even if the cluster does not recover.
    async fn run_one(
        &self,
        step: u32,
        fault: Fault,
        node: NodeName,
        time: Option<Duration>,
    ) -> Result<(), Failure> {
        let status = self.client.admin().status().await?;
        let failures_before = self.workload.failed();
        let was_leader = node == NodeName::metadata(status.leader.node);
        let result = FaultResult {
            step,
            fault,
            node,
            was_leader,
            detected: None,
            first_repair: None,
            replicated: None,
            failed: 0,
        };
        let mut watch =
            FaultWatch { began: Instant::now(), progress: Instant::now(), status, result };

        self.launcher.program.notes.tell(format_args!("{fault} {node}"));
        let outcome = self.inject_and_watch(&mut watch, time).await;
        self.results
            .borrow_mut()
            .push(FaultResult { failed: self.workload.failed() - failures_before, ..watch.result });
        outcome
    }

    /// Injects a fault, holds it, undoes it, and waits for the cluster to recover.
    ///
    /// `time` overrides how long the fault is held. `watch` records when the cluster reacted.
    async fn inject_and_watch(
        &self,
        watch: &mut FaultWatch,
        time: Option<Duration>,
    ) -> Result<(), Failure> {
        let FaultResult { fault, node, .. } = watch.result;
        if node.role == Role::Gateway {
            // A gateway's fault needs no detection or repair, so there is nothing to watch.
            self.inject(watch).await?;
            let default_hold = if fault == Fault::Restart { Duration::ZERO } else { GATEWAY_HOLD };
            sleep(time.unwrap_or(default_hold)).await;
            return self.undo(node, fault).await;
        }

        // Repair can replace this node's replicas only if there are more nodes than replicas.
        let has_spare = node.role == Role::Storage
            && watch.status.storage_nodes > watch.status.replication.into();
        let dead_after = self.client.admin().settings().await?.dead_after();

        watch.began = Instant::now();
        self.inject(watch).await?;

        // How long the fault lasts. `None` means until the cluster has replaced the node's
        // replicas.
        let hold = time.or(match fault {
            Fault::Kill | Fault::Pause | Fault::Partition if has_spare => None,
            Fault::Restart | Fault::Wipe | Fault::Corrupt => Some(Duration::ZERO),
            _ => Some(HOLD),
        });

        loop {
            self.poll_status(watch).await?;
            if watch.status.storage_dead > 0 && has_spare {
                self.poll_replication(watch).await;
            }

            // `watch.progress` is the time of the last repair. Allow `dead_after` on top, during
            // which the leader waits before it declares the node dead.
            if hold.is_none() && watch.progress.elapsed() > RECOVERY + dead_after {
                return Err(Failure::unavailable(format_args!(
                    "the copies on {node} were not replaced"
                )));
            }

            // Do not wait for repairs that have no target node, such as those of a file that has a
            // replica on every node.
            let lacks_target = watch.status.repair.held_back.keys().eq([&WaitReason::NoTarget]);
            let has_reacted = watch.result.replicated.is_some()
                || (lacks_target && watch.status.storage_dead > 0);
            if hold.map_or(has_reacted, |hold| watch.began.elapsed() >= hold) {
                break;
            }
        }

        self.undo(node, fault).await?;
        if fault == Fault::Wipe {
            // The leader has detected the wipe by now, because the restart waits until the node has
            // registered with its empty disk.
            watch.result.detected.get_or_insert(watch.began.elapsed());
        }
        self.recover(watch).await
    }

    /// Waits until all nodes are in service and redundancy is restored.
    ///
    /// Fails if [`RECOVERY`] passes without any repair progress.
    async fn recover(&self, watch: &mut FaultWatch) -> Result<(), Failure> {
        watch.progress = Instant::now();
        let FaultResult { fault, node, .. } = watch.result;

        while watch.progress.elapsed() < RECOVERY {
            self.poll_status(watch).await?;
            // Set `replicated` once all chunks have their replicas, or all metadata nodes are
            // healthy.
            if node.role == Role::Storage {
                self.poll_replication(watch).await;
            } else if watch.status.metadata_troubled.is_empty() {
                watch.result.replicated.get_or_insert(watch.began.elapsed());
            }

            if watch.result.replicated.is_some() && all_in_service(&watch.status) {
                return Ok(());
            }

            // Do not time out while a concurrent fault is still active. That fault has its own
            // timeout.
            if !self.active.borrow().is_empty() {
                watch.progress = Instant::now();
            }
        }

        let message =
            format!("after {fault} {node}, the cluster did not recover within {}", span(RECOVERY));
        Err(Failure::unavailable(message).hint(advice!("see {}", "status")))
    }

    /// Polls the cluster's status, and records when the fault is detected and repair begins.
    async fn poll_status(&self, watch: &mut FaultWatch) -> Result<(), Failure> {
        sleep(POLL).await;
        self.check_running()?;
        let status = self.client.admin().status().await?;

        // The fault counts as detected once the node's reported health worsens, or another node
        // leads.
        let node = watch.result.node;
        let has_worsened = trouble(&status, node) > trouble(&watch.status, node);
        let has_lost_leadership = watch.result.was_leader && status.leader.node != node.id;
        if has_worsened || has_lost_leadership {
            watch.result.detected.get_or_insert(watch.began.elapsed());
        }

        if node.role == Role::Storage && status.repair.copies_made > watch.status.repair.copies_made
        {
            watch.result.first_repair.get_or_insert(watch.began.elapsed());
            watch.progress = Instant::now();
        }

        watch.status = status;
        Ok(())
    }

    /// Records the first time at which no chunk is under-replicated.
    async fn poll_replication(&self, watch: &mut FaultWatch) {
        // `count_copies` scans all chunks. Only its totals matter, so `drop` the details.
        if watch.result.replicated.is_none()
            && self
                .client
                .admin()
                .count_copies(None, drop)
                .await
                .is_ok_and(|totals| totals.under_replicated == 0)
        {
            watch.result.replicated = Some(watch.began.elapsed());
        }
    }

    /// Applies a fault to its node, and records it as active so that it is undone later.
    async fn inject(&self, watch: &mut FaultWatch) -> Result<(), Failure> {
        let FaultResult { fault, node, .. } = watch.result;
        self.active.borrow_mut().insert(node, fault);

        match fault {
            Fault::Kill => self.launcher.kill(node).await,
            // `undo` starts the node again.
            Fault::Restart => self.launcher.stop(node).await,
            Fault::Wipe => {
                self.launcher.kill(node).await?;
                // Check again: the node may have received a chunk's only replica since the first
                // check.
                self.check_last_replicas(node).await?;
                self.launcher.wipe(node)
            }
            Fault::Pause => self.launcher.send(node, Signal::STOP),
            Fault::Fill => self.launcher.set_fault(node, Some(NodeFault::FullDisk)),
            Fault::SlowDisk => self.launcher.set_fault(node, Some(NodeFault::SlowDisk)),
            Fault::Partition => self.launcher.set_fault(node, Some(NodeFault::Partition)),
            Fault::Corrupt => self.corrupt(watch).await,
            // A tour is only a series of the other faults.
            Fault::Tour => Ok(()),
        }
    }

    /// Damages a replica of a new file, and reads it until the leader records the damage.
    async fn corrupt(&self, watch: &mut FaultWatch) -> Result<(), Failure> {
        let node = watch.result.node;
        // Upload files until one of them has a replica on the node.
        for _ in 0..UPLOADS_MAX {
            let (file, content) = self.workload.upload_unique().await?;
            let Some(blob) = file.blob else { continue };
            let page = self.client.tree().locate_page(file.inode, blob, GroupIndex(0)).await?;
            if page
                .groups
                .iter()
                .flat_map(|group| &group.holders)
                .all(|holder| holder.node != node.id)
            {
                continue;
            }

            self.launcher.flip_bit(node, content).await?;
            watch.began = Instant::now();
            while watch.began.elapsed() < RECOVERY {
                self.client.verify(&file, &Verification::default()).await?;
                sleep(POLL).await;

                // Receipts are the leader's history of changes to a chunk's replicas.
                let receipts_max = 8;
                let receipts = self
                    .client
                    .admin()
                    .receipts(ReceiptFilter::Chunk(blob, GroupIndex(0).chunk(0)), receipts_max)
                    .await?;
                if receipts.iter().any(|receipt| receipt.change == CopyChange::Damaged) {
                    watch.result.detected = Some(watch.began.elapsed());
                    return Ok(());
                }
            }

            return Err(Failure::integrity(format_args!(
                "the damage to {} on {node} was not detected",
                file.name
            )));
        }

        Err(Failure::refused(format_args!("{node} is not receiving new chunks"))
            .hint(advice!("see {}", ShellCommand::dfs("why").operand(node.to_string()))))
    }

    /// Ends an injected fault. A corrupt replica is left for the cluster to repair.
    async fn undo(&self, node: NodeName, fault: Fault) -> Result<(), Failure> {
        match fault {
            Fault::Kill | Fault::Restart | Fault::Wipe => self.launcher.restart(node).await?,
            Fault::Pause => self.launcher.send(node, Signal::CONT)?,
            Fault::Fill | Fault::SlowDisk | Fault::Partition => {
                self.launcher.set_fault(node, None)?
            }
            Fault::Corrupt | Fault::Tour => {}
        }
        self.active.borrow_mut().remove(&node);
        Ok(())
    }

    /// Undoes the faults that are still active after an error or an interruption.
    pub async fn undo_all(&self) -> Result<(), Failure> {
        let mut outcome = Ok(());
        for (node, fault) in self.active.take() {
            outcome = outcome.and(self.undo(node, fault).await);
        }
        outcome
    }
}

fn refuse(message: String, hint: impl Into<Advice>) -> Result<(), Failure> {
    Err(Failure::refused(message).hint(hint))
}

/// How unhealthy a node is, from best to worst.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Trouble {
    Healthy,
    Slow,
    OutOfService,
}

/// Returns how unhealthy the leader considers a node.
fn trouble(status: &ClusterSummary, name: NodeName) -> Trouble {
    // The `*_troubled` lists hold only unhealthy nodes, so a listed node that is still in service
    // is merely slow.
    if let Some(node) =
        status.storage_troubled.iter().find(|node| NodeName::storage(node.address.node) == name)
    {
        return if is_in_service(node) { Trouble::Slow } else { Trouble::OutOfService };
    }

    let is_troubled =
        status.metadata_troubled.iter().any(|node| NodeName::metadata(node.address.node) == name);
    if is_troubled { Trouble::OutOfService } else { Trouble::Healthy }
}

/// Returns true if all nodes are in service, even if some are slow.
fn all_in_service(status: &ClusterSummary) -> bool {
    status.metadata_troubled.is_empty() && status.storage_troubled.iter().all(is_in_service)
}

fn is_in_service(node: &UnhealthyNode) -> bool {
    node.health == Health::Alive
        && node.mode == NodeMode::Active
        && !node.refuses_chunks
        && node.unreachable.is_none()
}
