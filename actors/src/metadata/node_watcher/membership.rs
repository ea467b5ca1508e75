//! Serves the registrations, heartbeats and inventories of storage nodes. Each is served in its own task, so that slow writes to the
//! Raft log do not delay the `NodeWatcher`.

use super::{ReceivedHeartbeat, WatcherArguments, WatcherMessage};
use crate::metadata::key_gate::Sender;
use crate::metadata::repair_scheduler::{OtherNodes, RepairMessage};
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::id::{Incarnation, NodeId};
use dfs_core::limit::{
    CODING_BACKUP_AGE_MS, COPIES_AT_ONCE_MAX, DROPPED_COPIES_MAX, INVENTORY_PAGE_MAX, REPORTS_PER_HEARTBEAT_MAX,
};
use dfs_core::liveness::NodeStatus;
use dfs_core::meta::{
    self, RecordCopies, RecordReceipts, RegisterNode, StateError, UncountCopies, UncountSpreadCopies,
};
use dfs_core::refusal::Refusal;
use dfs_core::token::{CopyProof, Permission};
use dfs_core::wire::Request;
use dfs_core::wire::membership::{
    CheckInventory, CheckWrites, CheckedInventory, CheckedWrites, DropCopies, DroppedCopies, FetchRevocations,
    FreedBlobs, Heartbeat, HeartbeatReply, LateReport, Order, OrderTask, Receipt, Register, Registered, Report,
    ReportRevocations, ReturnRevocations,
};
use dfs_core::wire::metadata::{Decision, Health, NodeMode, StartKind};
use dfs_engine::raft::StateView;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::identity::PeerIdentity;
use ractor::ActorRef;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// In a large cluster, heartbeats without reports are answered together, this often in each interval. The next ones then arrive
/// together, and the leader wakes up once for all of them.
const SLOTS: u64 = 30;
/// Maximum time for which a heartbeat waits for its slot, in milliseconds.
const SLOT_MS_MAX: u64 = 100;
/// With up to this many storage nodes, heartbeats cost too little to wait for each other.
const FEW_NODES_MAX: usize = 150;

impl WatcherArguments {
    /// Serves one registration or heartbeat.
    pub(super) async fn serve(&self, inbound: InboundRequest, watcher: &ActorRef<WatcherMessage>) {
        let Some(node) = inbound.peer.node() else {
            return drop(inbound.exchange.refuse(Refusal::NotPermitted).await);
        };
        if let Err(refusal) = self.check_not_removed(node).await {
            return drop(inbound.exchange.refuse(refusal).await);
        }
        // The request itself finds out whether this node leads, and whether its metadata is an old copy.
        if let Err(refusal) = self.keys.check(&Sender::of(&inbound), true).await {
            return drop(inbound.exchange.refuse(refusal).await);
        }
        match inbound.method {
            Register::METHOD => match self.register(node, &inbound, watcher).await {
                Ok(registered) => drop(inbound.exchange.reply(&registered).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            Heartbeat::METHOD => match self.heartbeat(node, &inbound, watcher).await {
                Ok(answer) => drop(inbound.exchange.reply(&answer).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            CheckInventory::METHOD => match self.check_inventory(node, &inbound).await {
                Ok(checked) => drop(inbound.exchange.reply(&checked).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            CheckWrites::METHOD => match self.check_writes(node, &inbound).await {
                Ok(checked) => drop(inbound.exchange.reply(&checked).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            DropCopies::METHOD => match self.drop_copies(node, &inbound).await {
                Ok(dropped) => drop(inbound.exchange.reply(&dropped).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            FetchRevocations::METHOD => match self.sign_revocations(&inbound).await {
                Ok(page) => drop(inbound.exchange.reply(&page).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            ReturnRevocations::METHOD => match self.take_revocations(node, &inbound).await {
                Ok(()) => drop(inbound.exchange.reply(&()).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            ReportRevocations::METHOD => match self.take_report(node, &inbound).await {
                Ok(()) => drop(inbound.exchange.reply(&()).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            _ => drop(inbound.exchange.refuse(Refusal::UnknownMethod).await),
        }
    }

    async fn check_inventory(&self, node: NodeId, inbound: &InboundRequest) -> Result<CheckedInventory, Refusal> {
        let request: CheckInventory = inbound.decode()?;
        if request.records.len() > INVENTORY_PAGE_MAX {
            return Err(Refusal::TooLarge);
        }
        let is_newest = self.is_proven_newest(node, inbound.deadline).await?;
        let OtherNodes { alive, has_six_hosts } = self.repair.alive_without_copies_to(node, inbound.deadline).await?;
        let checked = self.raft.read(move |view| {
            meta::check_inventory(
                view,
                node,
                meta::OtherCopies { alive: &alive, is_one_per_host: has_six_hosts },
                &request,
            )
        });
        let checked = checked.await?;
        self.raft.check_history()?;
        Ok(if is_newest { checked } else { CheckedInventory { garbage: Vec::new(), is_partial: true, ..checked } })
    }

    async fn check_writes(&self, node: NodeId, inbound: &InboundRequest) -> Result<CheckedWrites, Refusal> {
        let request: CheckWrites = inbound.decode()?;
        if request.records.len() > INVENTORY_PAGE_MAX {
            return Err(Refusal::TooLarge);
        }
        let mut checked = self.raft.read(move |view| meta::check_writes(view, node, &request)).await?;
        if !checked.left_over.is_empty() && !self.is_proven_newest(node, inbound.deadline).await? {
            checked.undecided.append(&mut checked.left_over);
            checked.undecided.sort_unstable();
        }
        self.raft.check_history().map(|()| checked)
    }

    /// Returns true if `node` and all other storage nodes that are running have shown their positions to this leader. Until then,
    /// what the metadata does not know may belong to a newer state.
    async fn is_proven_newest(&self, node: NodeId, deadline: Instant) -> Result<bool, Refusal> {
        let nodes: Vec<NodeId> = self.raft.storage_nodes().iter().map(|record| record.node).collect();
        let status = self.handle.status(nodes.clone(), deadline).await?;
        let is_settled = |(other, status): (&NodeId, &NodeStatus)| {
            status.silent.is_some() || (*other != node && status.health == Health::Dead)
        };
        Ok(nodes.iter().zip(&status).all(is_settled))
    }

    async fn drop_copies(&self, node: NodeId, inbound: &InboundRequest) -> Result<DroppedCopies, Refusal> {
        let DropCopies { incarnation, records } = inbound.decode()?;
        if records.len() > DROPPED_COPIES_MAX {
            return Err(Refusal::TooLarge);
        }
        let OtherNodes { alive, has_six_hosts } = self.repair.alive_without_copies_to(node, inbound.deadline).await?;
        if alive.is_empty() {
            let drops = self.raft.look_up(move |view| meta::node(view, node)).await?.map_or(0, |node| node.drops);
            return Ok(DroppedCopies { dropped: Vec::new(), drops });
        }
        let command = UncountCopies { node, incarnation, records, alive };
        if has_six_hosts { self.raft.write(UncountSpreadCopies(command)).await } else { self.raft.write(command).await }
    }

    async fn register(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
        watcher: &ActorRef<WatcherMessage>,
    ) -> Result<Registered, Refusal> {
        let request: Register = inbound.decode()?;
        let (cluster, settings) = self.raft.look_up(|view| meta::cluster(view)).await?.ok_or(Refusal::Unavailable)?;
        if request.cluster.is_some_and(|claimed| claimed.id != cluster.id) {
            tracing::warn!(%node, "refused a storage node of another cluster; its data is kept");
            return Err(Refusal::WrongCluster);
        }
        self.check_position(node, request.position).await?;
        let Register { boot, store, address, load, .. } = request;
        // If the same process registers again, nothing is written to the log.
        let known = self
            .raft
            .storage_nodes()
            .get(node)
            .filter(|known| known.boot == boot && known.mode != NodeMode::Removed)
            .map(|known| known.incarnation);
        let incarnation = match known {
            Some(incarnation) => incarnation,
            None => {
                self.check_takeover(node, &request, inbound).await?;
                let start = match self.raft.storage_nodes().get(node) {
                    None => StartKind::Joined,
                    Some(known) if known.store == store => StartKind::Restarted,
                    Some(_) => StartKind::NewStore,
                };
                let location = request.location;
                let decision = Decision::StorageNodeStarted { node, start, address, location: location.clone() };
                let command = RegisterNode { node, boot, store, address, location, build: inbound.build };
                let incarnation = self.raft.write(command).await?;
                self.events.add(decision);
                incarnation
            }
        };
        tracing::info!(%node, %incarnation, %store, %address, "a storage node has registered");
        let received =
            ReceivedHeartbeat { node, incarnation, load, leaving: false, slow: Vec::new(), unreached: Vec::new() };
        let _ = watcher.send_message(WatcherMessage::Heartbeat(received));
        let secret = self.raft.read_local(|view| meta::token_secret(view)).await?.ok_or(Refusal::Unavailable)?;
        let (members, key) = (self.raft.leadership().members, secret.key(node, store));
        Ok(Registered { cluster, incarnation, members, settings, key, level: self.raft.state().level })
    }

    /// Checks that a process with another data directory or address may take the number of a storage node. It may be a clone of
    /// the node's machine, or have a wrong disk.
    async fn check_takeover(&self, node: NodeId, request: &Register, inbound: &InboundRequest) -> Result<(), Refusal> {
        let nodes = self.raft.storage_nodes();
        let known = nodes.get(node).filter(|known| known.mode != NodeMode::Removed);
        let Some(known) = known.filter(|known| (known.store, known.address) != (request.store, request.address)) else {
            return Ok(());
        };
        let status = self.handle.status(vec![node], inbound.deadline).await?.pop().unwrap_or_default();
        // If the request comes from the port of the old process, that one has ended. Its lost copies must not count any longer.
        let health = if inbound.address == known.address { Health::Dead } else { status.health };
        match health {
            Health::Unknown => Err(Refusal::Unavailable),
            Health::Alive => {
                let (first, second) = (known.address, request.address);
                tracing::warn!(%node, %first, %second, "a second process wants the number of a live storage node");
                Err(Refusal::NodeInUse { address: first, silent: status.silent.unwrap_or_default() })
            }
            _ if known.store != request.store && !request.may_replace => Err(Refusal::OtherStore),
            Health::Suspect | Health::Dead => Ok(()),
        }
    }

    async fn heartbeat(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
        watcher: &ActorRef<WatcherMessage>,
    ) -> Result<HeartbeatReply, Refusal> {
        let heartbeat: Heartbeat = inbound.decode()?;
        if heartbeat.reports.is_empty()
            && self.raft.storage_nodes().iter().nth(FEW_NODES_MAX).is_some()
            && let Some(settings) = self.raft.state().settings
        {
            let slot_ms = (settings.heartbeat_interval_ms / SLOTS).clamp(1, SLOT_MS_MAX);
            sleep(Duration::from_millis(slot_ms - self.raft.cluster_time().0 % slot_ms)).await;
        }
        // A leader without a majority refuses heartbeats, so that storage nodes look for the new leader.
        self.raft.check_leadership()?;
        if heartbeat.reports.len() > REPORTS_PER_HEARTBEAT_MAX {
            return Err(Refusal::TooLarge);
        }
        self.check_position(node, heartbeat.position).await?;
        // A new leader may not know the latest registration yet. So a heartbeat is only refused for good if a newer
        // process has registered.
        match self.raft.storage_nodes().get(node) {
            Some(registered) if registered.incarnation > heartbeat.incarnation => {
                let is_removed = registered.mode == NodeMode::Removed;
                return Err(if is_removed { Refusal::NodeRemoved } else { Refusal::StaleIncarnation });
            }
            Some(registered) if registered.incarnation == heartbeat.incarnation => {}
            _ => return Err(Refusal::Unavailable),
        }
        let Heartbeat {
            incarnation,
            load,
            reports,
            leaving,
            slow,
            unreached,
            deleted_before,
            is_deleting,
            backup,
            mut copying,
            ..
        } = heartbeat;
        let stays = self.raft.storage_nodes().get(node).is_some_and(|node| node.mode.stays());
        let keeps_backups =
            self.backups.choose(node, self.raft.storage_nodes().domains(node), stays && !load.refuses_chunks);
        let received = ReceivedHeartbeat { node, incarnation, load, leaving, slow, unreached };
        let _ = watcher.send_message(WatcherMessage::Heartbeat(received));
        self.freed.record_space(node, &load);
        let position = self.position().await?;
        let reports_taken = self.record(node, incarnation, reports, inbound.deadline).await?;
        copying.truncate(COPIES_AT_ONCE_MAX);
        let (orders, surplus) = self.repair.orders(node, copying, inbound.deadline).await?;
        let orders = self.permit((node, &inbound.peer), orders)?;
        let released = self.freed.record(node, deleted_before, backup, self.repair.no_copies_at());
        let freed = match released > deleted_before && !is_deleting {
            true => self.raft.read_local(move |view| meta::freed_blobs(view, deleted_before, released)).await?,
            false => FreedBlobs::default(),
        };
        let state = self.raft.state();
        let settings = state.settings.ok_or(Refusal::Unavailable)?;
        let (cluster_time, members) = (state.cluster_time, state.members);
        let for_coding = if self.repair.awaits_backup() { CODING_BACKUP_AGE_MS } else { u64::MAX };
        let backup_age_max_ms = keeps_backups.then(|| self.freed.backup_age_max_ms(&settings, backup).min(for_coding));
        let probed = self.handle.0.ask(|port| WatcherMessage::Probed(node, port), inbound.deadline).await?;
        let probed = TokenIssuer::new(&self.raft)?.addresses(probed);
        Ok(HeartbeatReply {
            cluster_time,
            position,
            discarded_before: self.raft.history().discarded_before,
            probed,
            members,
            reports_taken,
            orders,
            surplus,
            freed,
            backup_age_max_ms,
            backup_bytes: self.freed.backup_bytes(),
            settings,
            revocations: self.raft.revocations(),
            level: state.level,
            lacks_chunks: self.repair.lacks_chunks().into(),
        })
    }

    /// Adds the tokens with which the storage nodes that receive copies accept them from `source`, and those with which it can
    /// read the members of a stripe.
    fn permit(&self, (source, peer): (NodeId, &PeerIdentity), mut orders: Vec<Order>) -> Result<Vec<Order>, Refusal> {
        let (issuer, reader) = (TokenIssuer::new(&self.raft)?, peer.client_name());
        for order in &mut orders {
            if let OrderTask::Copy { chunk, epoch, checksum, copy, .. }
            | OrderTask::Rebuild { chunk, epoch, checksum, copy, .. } = order.task
            {
                order.token = issuer.issue(copy.target, &Permission::Copy { source, chunk, epoch, checksum });
            }
            let (blob, stripes) = match &mut order.task {
                OrderTask::Rebuild { chunk, sources, .. } => (chunk.blob, std::slice::from_mut(sources)),
                OrderTask::Encode { chunk, stripes } => (chunk.blob, &mut stripes[..]),
                OrderTask::Copy { .. } | OrderTask::Verify { .. } => continue,
            };
            for stripe in stripes {
                let holders = stripe.shards.iter().flat_map(|shard| &shard.holders).map(|holder| holder.node);
                let (holders, tokens) = issuer.readable(blob, BTreeSet::from_iter(holders), &reader);
                stripe.tokens = holders.into_iter().map(|holder| holder.node).zip(tokens).collect();
            }
        }
        Ok(orders)
    }

    /// Writes the reports of a storage node, such as new or damaged copies of chunks, to the Raft log. Returns the
    /// number of reports. The reply to the heartbeat contains this number, so that the node does not send them again.
    async fn record(
        &self,
        reporter: NodeId,
        incarnation: Incarnation,
        reports: Vec<Report>,
        deadline: Instant,
    ) -> Result<u32, Refusal> {
        let taken = u32::try_from(reports.len()).unwrap_or(u32::MAX);
        let (mut written, mut copies, mut receipts) = (Vec::new(), Vec::new(), Vec::new());
        for report in reports {
            match report {
                Report::Copies { report, proofs } => copies.push((report, proofs)),
                Report::Written { report, proofs } => written.push((report, proofs)),
                Report::Receipt { receipt, proof } => receipts.push((receipt, proof)),
                // If this message is lost, the order is given again.
                Report::Encoded { group, checksums } => {
                    let _ = self.repair.slot.cast(RepairMessage::Encoded(reporter, group, checksums));
                }
                Report::Damaged { chunk, epoch } => {
                    receipts.push((Receipt::of_damage(chunk, epoch), CopyProof::default()));
                }
            }
        }
        if !written.is_empty() {
            copies.splice(..0, self.raft.read_local(move |view| meta::unrecorded_chunks(view, written)).await?);
        }
        let (copies, receipts) = match (copies.is_empty(), receipts.is_empty()) {
            (true, true) => return Ok(taken),
            _ => self.raft.read_local(move |view| confirm(view, reporter, copies, receipts)).await?,
        };
        if !copies.is_empty() {
            self.raft.write(RecordCopies { reporter, incarnation, reports: copies }).await?;
        }
        if !receipts.is_empty() {
            let receipts = self.repair.judge(receipts, deadline).await?;
            self.raft.write(RecordReceipts { reporter, incarnation, receipts: receipts.clone() }).await?;
            self.repair.recorded(reporter, receipts);
        }
        Ok(taken)
    }
}

/// Returns the reports that the storage nodes with the copies have confirmed.
fn confirm(
    view: &StateView,
    reporter: NodeId,
    copies: Vec<(LateReport, Vec<CopyProof>)>,
    receipts: Vec<(Receipt, CopyProof)>,
) -> Result<(Vec<LateReport>, Vec<Receipt>), StateError> {
    let nodes = view.storage_nodes();
    Ok((meta::confirmed_copies(view, nodes, copies)?, meta::confirmed_receipts(view, nodes, reporter, receipts)?))
}
