//! Injects a fault, watches the cluster react, and undoes the fault.

use super::Fault;
use super::verdict::FaultResult;
use super::workload::Workload;
use crate::launcher::Launcher;
use dfs_client::failure::{Failure, FailureKind, no_such_node};
use dfs_client::report::moment::span;
use dfs_client::{Client, ClientSettings, Verification};
use dfs_core::id::{GroupIndex, NodeName, Role};
use dfs_core::meta::CopyChange;
use dfs_core::repair::WaitReason;
use dfs_core::settings::write_quorum;
use dfs_core::unit::count;
use dfs_core::wire::metadata::{ClusterSummary, Health, NodeMode, ReceiptFilter, UnhealthyNode};
use dfs_nodes::fault::NodeFault;
use futures_util::future::try_join_all;
use rustix::process::Signal;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(200);
/// How long a fault lasts that causes no repair.
const HOLD: Duration = Duration::from_secs(15);
/// How long a gateway is away.
const GATEWAY_HOLD: Duration = Duration::from_secs(2);
/// How long the cluster may go without progress before it counts as not recovering.
const RECOVERY: Duration = Duration::from_secs(300);
/// Number of uploads of which one should get a copy on a certain node.
const UPLOADS_MAX: usize = 200;

/// The faults of one command.
pub struct Experiments<'a> {
    launcher: &'a Launcher,
    workload: &'a Workload,
    client: Client,
    nodes: BTreeSet<NodeName>,
    active: RefCell<BTreeMap<NodeName, Fault>>,
    results: RefCell<Vec<FaultResult>>,
}

/// What was seen since a fault began.
struct Watch {
    began: Instant,
    /// When repair last made a copy, or the fault began or ended.
    progress: Instant,
    status: ClusterSummary,
    result: FaultResult,
}

impl<'a> Experiments<'a> {
    pub fn new(launcher: &'a Launcher, workload: &'a Workload) -> Result<Experiments<'a>, Failure> {
        let nodes = launcher.nodes()?.iter().map(|node| node.name).collect();
        let client = launcher.client(ClientSettings::default())?;
        Ok(Experiments { launcher, workload, client, nodes, active: RefCell::default(), results: RefCell::default() })
    }

    pub fn nodes(&self) -> &BTreeSet<NodeName> {
        &self.nodes
    }

    pub fn results(&self) -> Vec<FaultResult> {
        self.results.take()
    }

    pub async fn leader(&self) -> Result<NodeName, Failure> {
        Ok(NodeName::metadata(self.client.admin().status().await?.leader.node))
    }

    /// Refuses a fault of `node` unless the cluster can do without it. With `None`, checks what all storage nodes need.
    pub async fn check_budget(&self, node: Option<NodeName>) -> Result<(), Failure> {
        if let Some(node) = node.filter(|node| !self.nodes.contains(node)) {
            return Err(no_such_node(node));
        }
        self.check_running()?;
        // A gateway keeps no state.
        if node.is_some_and(|node| node.role == Role::Gateway) {
            return Ok(());
        }
        let status = self.client.admin().status().await?;
        if !is_whole(&status) {
            return refuse("a node is not alive or not in service".to_owned(), "see `dfs-cli status`");
        }
        let is_metadata = node.is_some_and(|node| node.role == Role::Metadata);
        let has_spare = match is_metadata {
            true => status.metadata_nodes >= 3,
            false => status.replication > 1 && status.storage_nodes > write_quorum(status.replication).into(),
        };
        if !has_spare {
            return refuse(
                "the cluster cannot do without this node".to_owned(),
                "use three nodes of each role, and several copies",
            );
        }
        if self.client.admin().count_copies(None, drop).await?.unavailable > 0 {
            return refuse("some files are unavailable already".to_owned(), "see `dfs-cli fsck`");
        }
        match node {
            Some(node) => self.check_last_copies(node).await,
            None => Ok(()),
        }
    }

    /// Like [`Experiments::check_budget`], but gives the effects of an earlier fault some time to pass.
    pub async fn wait_for_budget(&self, node: NodeName) -> Result<(), Failure> {
        let began = Instant::now();
        while let Err(failure) = self.check_budget(Some(node)).await {
            if began.elapsed() > HOLD {
                return Err(failure);
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn check_last_copies(&self, node: NodeName) -> Result<(), Failure> {
        if node.role == Role::Metadata {
            return Ok(());
        }
        match self.client.admin().count_copies(Some(node.id), drop).await?.unavailable {
            0 => Ok(()),
            only => refuse(
                format!("{node} has the only copy of {}", count(only, "chunk", "chunks")),
                "give all files more copies with `dfs-cli replication`",
            ),
        }
    }

    /// Fails if a node without a fault is not running.
    fn check_running(&self) -> Result<(), Failure> {
        let running = self.launcher.running_nodes()?;
        match self.nodes.difference(&running).find(|node| !self.active.borrow().contains_key(node)) {
            Some(node) => Err(Failure::new(FailureKind::Refused, format_args!("{node} is not running"))
                .hint(format_args!("see `dfs-cli cluster logs {node}`"))),
            None => Ok(()),
        }
    }

    /// Injects these faults at the same time, and returns when the cluster has recovered.
    pub async fn run(&self, faults: &[(Fault, NodeName)], time: Option<Duration>) -> Result<(), Failure> {
        self.workload.started().await;
        let step = self.results.borrow().last().map_or(1, |last| last.step + 1);
        try_join_all(faults.iter().map(|fault| self.run_one(step, *fault, time))).await.map(drop)
    }

    async fn run_one(
        &self,
        step: u32,
        (fault, node): (Fault, NodeName),
        time: Option<Duration>,
    ) -> Result<(), Failure> {
        let (status, failed) = (self.client.admin().status().await?, self.workload.failed());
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
        let mut watch = Watch { began: Instant::now(), progress: Instant::now(), status, result };
        self.launcher.program.notes.tell(format_args!("{fault} {node}"));
        let outcome = self.follow(&mut watch, time).await;
        self.results.borrow_mut().push(FaultResult { failed: self.workload.failed() - failed, ..watch.result });
        outcome
    }

    async fn follow(&self, watch: &mut Watch, time: Option<Duration>) -> Result<(), Failure> {
        let FaultResult { fault, node, .. } = watch.result;
        if node.role == Role::Gateway {
            // The cluster does not notice it, and has nothing to repair.
            self.inject(watch).await?;
            sleep(time.unwrap_or(if fault == Fault::Restart { Duration::ZERO } else { GATEWAY_HOLD })).await;
            return self.undo(node, fault).await;
        }
        let has_spare = node.role == Role::Storage && watch.status.storage_nodes > watch.status.replication.into();
        let dead_after = self.client.admin().settings().await?.dead_after();
        watch.began = Instant::now();
        self.inject(watch).await?;
        let hold = time.or(match fault {
            Fault::Kill | Fault::Pause | Fault::Partition if has_spare => None,
            Fault::Restart | Fault::Wipe | Fault::Corrupt => Some(Duration::ZERO),
            _ => Some(HOLD),
        });
        loop {
            self.look(watch).await?;
            if watch.status.storage_dead > 0 && has_spare {
                self.look_for_copies(watch).await;
            }
            if hold.is_none() && watch.progress.elapsed() > RECOVERY + dead_after {
                return Err(Failure::new(
                    FailureKind::Unavailable,
                    format_args!("the copies of {node} were not replaced"),
                ));
            }
            // Files with as many copies as nodes cannot be repaired.
            let needs_node = watch.status.repair.held_back.keys().eq([&WaitReason::NoTarget]);
            let has_reacted = watch.result.replicated.is_some() || needs_node && watch.status.storage_dead > 0;
            if hold.map_or(has_reacted, |hold| watch.began.elapsed() >= hold) {
                break;
            }
        }
        self.undo(node, fault).await?;
        if fault == Fault::Wipe {
            // The node is ready only when the leader knows of its new disk.
            watch.result.detected.get_or_insert(watch.began.elapsed());
        }
        self.recover(watch).await
    }

    async fn recover(&self, watch: &mut Watch) -> Result<(), Failure> {
        watch.progress = Instant::now();
        let FaultResult { fault, node, .. } = watch.result;
        while watch.progress.elapsed() < RECOVERY {
            self.look(watch).await?;
            if node.role == Role::Storage {
                self.look_for_copies(watch).await;
            } else if watch.status.metadata_troubled.is_empty() {
                watch.result.replicated.get_or_insert(watch.began.elapsed());
            }
            if watch.result.replicated.is_some() && is_whole(&watch.status) {
                return Ok(());
            }
            // The other fault of this step has its own limit.
            if !self.active.borrow().is_empty() {
                watch.progress = Instant::now();
            }
        }
        let message = format!("after {fault} {node}, the cluster has not recovered for {}", span(RECOVERY));
        Err(Failure::new(FailureKind::Unavailable, message).hint("see `dfs-cli status`"))
    }

    async fn look(&self, watch: &mut Watch) -> Result<(), Failure> {
        sleep(POLL).await;
        self.check_running()?;
        let (status, node) = (self.client.admin().status().await?, watch.result.node);
        if trouble(&status, node) > trouble(&watch.status, node)
            || watch.result.was_leader && status.leader.node != node.id
        {
            watch.result.detected.get_or_insert(watch.began.elapsed());
        }
        if node.role == Role::Storage && status.repair.copies_made > watch.status.repair.copies_made {
            watch.result.first_repair.get_or_insert(watch.began.elapsed());
            watch.progress = Instant::now();
        }
        watch.status = status;
        Ok(())
    }

    async fn look_for_copies(&self, watch: &mut Watch) {
        if watch.result.replicated.is_none()
            && self.client.admin().count_copies(None, drop).await.is_ok_and(|totals| totals.under_replicated == 0)
        {
            watch.result.replicated = Some(watch.began.elapsed());
        }
    }

    async fn inject(&self, watch: &mut Watch) -> Result<(), Failure> {
        let FaultResult { fault, node, .. } = watch.result;
        self.active.borrow_mut().insert(node, fault);
        match fault {
            Fault::Kill => self.launcher.kill(node).await,
            Fault::Restart => self.launcher.stop(node).await,
            Fault::Wipe => {
                self.launcher.kill(node).await?;
                // The node may have got a last copy since the budget was checked.
                self.check_last_copies(node).await?;
                self.launcher.wipe(node)
            }
            Fault::Pause => self.launcher.send(node, Signal::STOP),
            Fault::Fill => self.launcher.set_fault(node, Some(NodeFault::FullDisk)),
            Fault::SlowDisk => self.launcher.set_fault(node, Some(NodeFault::SlowDisk)),
            Fault::Partition => self.launcher.set_fault(node, Some(NodeFault::Partition)),
            Fault::Corrupt => self.corrupt(watch).await,
            Fault::Tour => Ok(()),
        }
    }

    /// Damages a copy of a new file and reads it. Returns when the metadata has recorded the damage.
    async fn corrupt(&self, watch: &mut Watch) -> Result<(), Failure> {
        let node = watch.result.node;
        for _ in 0..UPLOADS_MAX {
            let (file, content) = self.workload.upload_unique().await?;
            let Some(blob) = file.blob else { continue };
            let page = self.client.tree().locate_page(file.inode, blob, GroupIndex(0)).await?;
            if page.groups.iter().flat_map(|group| &group.holders).all(|holder| holder.node != node.id) {
                continue;
            }
            self.launcher.flip_bit(node, content).await?;
            watch.began = Instant::now();
            while watch.began.elapsed() < RECOVERY {
                self.client.verify(&file, &Verification::default()).await?;
                sleep(POLL).await;
                let receipts =
                    self.client.admin().receipts(ReceiptFilter::Chunk(blob, GroupIndex(0).chunk(0)), 8).await?;
                if receipts.iter().any(|receipt| receipt.change == CopyChange::Damaged) {
                    watch.result.detected = Some(watch.began.elapsed());
                    return Ok(());
                }
            }
            return Err(Failure::new(
                FailureKind::Integrity,
                format_args!("the damage to {} on {node} was not detected", file.name),
            ));
        }
        Err(Failure::new(FailureKind::Refused, format_args!("{node} gets no new chunks"))
            .hint(format_args!("see `dfs-cli why {node}`")))
    }

    async fn undo(&self, node: NodeName, fault: Fault) -> Result<(), Failure> {
        match fault {
            Fault::Kill | Fault::Restart | Fault::Wipe => self.launcher.restart(node).await?,
            Fault::Pause => self.launcher.send(node, Signal::CONT)?,
            Fault::Fill | Fault::SlowDisk | Fault::Partition => self.launcher.set_fault(node, None)?,
            Fault::Corrupt | Fault::Tour => {}
        }
        self.active.borrow_mut().remove(&node);
        Ok(())
    }

    /// Undoes the faults that an error or an interruption has left.
    pub async fn undo_all(&self) -> Result<(), Failure> {
        let mut outcome = Ok(());
        for (node, fault) in self.active.take() {
            outcome = outcome.and(self.undo(node, fault).await);
        }
        outcome
    }
}

fn refuse(why: String, hint: &str) -> Result<(), Failure> {
    Err(Failure::new(FailureKind::Refused, why).hint(hint))
}

/// Returns 0 if the leader knows of no trouble with a node, 1 if the node is only slow, and otherwise 2.
fn trouble(status: &ClusterSummary, name: NodeName) -> u8 {
    match status.storage_troubled.iter().find(|node| NodeName::storage(node.address.node) == name) {
        Some(node) => {
            if is_in_service(node) {
                1
            } else {
                2
            }
        }
        None => 2 * u8::from(status.metadata_troubled.iter().any(|node| NodeName::metadata(node.address.node) == name)),
    }
}

/// Returns true if all nodes are in service. They may be slow.
fn is_whole(status: &ClusterSummary) -> bool {
    status.metadata_troubled.is_empty() && status.storage_troubled.iter().all(is_in_service)
}

fn is_in_service(node: &UnhealthyNode) -> bool {
    (node.health, node.mode) == (Health::Alive, NodeMode::Active) && !node.refuses_chunks && node.unreachable.is_none()
}
