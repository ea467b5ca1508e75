//! Serves the registrations, heartbeats and inventories of storage nodes.
//!
//! Each request runs in its own task, so that slow writes to the Raft log do not delay the
//! `NodeWatcher`.

use super::{ReceivedHeartbeat, WatcherArguments, WatcherMessage};
use crate::metadata::key_gate::{Sender, UnlistedKey};
use crate::metadata::repair_scheduler::{NodeOrders, OtherNodes, RepairMessage};
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::health::liveness::NodeStatus;
use dfs_core::limit::{
    CODING_BACKUP_AGE_MS, COPIES_AT_ONCE_MAX, DROPPED_COPIES_MAX, HELD_BACKUPS_MAX,
    INVENTORY_PAGE_MAX, ORDER_CHUNKS_MAX, REPORTS_PER_HEARTBEAT_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::{CopyProof, Permission};
use dfs_core::types::backup::BackupId;
use dfs_core::types::checksum::crc32c;
use dfs_core::types::id::{Incarnation, KeyId, NodeId};
use dfs_core::types::time::whole_milliseconds;
use dfs_core::wire::membership::{
    CheckInventory, CheckWrites, CheckedInventory, CheckedWrites, DropCopies, DroppedCopies,
    FetchRevocations, FreedBlobs, Heartbeat, HeartbeatReply, LateReport, Order, OrderTask, Receipt,
    Register, Registered, Report, ReportRevocations, ReturnRevocations, UnwrapKey,
};
use dfs_core::wire::metadata::{Decision, FetchRoster, Health, NodeMode, SignedRoster, StartKind};
use dfs_core::wire::{Request, encode};
use dfs_engine::raft::StateView;
use dfs_metadata::backup::{age_limit_for_lag_ms, age_limit_for_urgent_ms};
use dfs_metadata::repair::DeletionPermit;
use dfs_metadata::{
    self as meta, NodeRecord, RecordCopies, RecordReceipts, RegisterNode, StateError, UncountCopies,
};
use dfs_transport::cipher::KeyOwner;
use dfs_transport::endpoint::InboundRequest;
use ractor::ActorRef;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The number of time slots per heartbeat interval in which the leader answers heartbeats.
const SLOTS: u64 = 30;
/// Maximum time for which a heartbeat waits for its slot, in milliseconds.
const SLOT_MS_MAX: u64 = 100;
/// Clusters with up to this many storage nodes answer heartbeats at once, without time slots.
const FEW_NODES_MAX: usize = 150;
/// How often receipts are logged again because a deletion on their target may have overtaken them.
const RENEWALS_MAX: usize = 4;
/// The time that a logged deletion gets to reach the repair scheduler.
const RENEWAL_DELAY: Duration = Duration::from_millis(5);

impl WatcherArguments {
    /// Checks the sender of a storage node's request, and serves the request.
    pub(super) async fn serve(&self, inbound: InboundRequest, watcher: &ActorRef<WatcherMessage>) {
        let Some(node) = inbound.peer.node() else {
            return drop(inbound.exchange.refuse(Refusal::NotPermitted).await);
        };
        if let Err(refusal) = self.check_not_removed(node).await {
            return drop(inbound.exchange.refuse(refusal).await);
        }

        // Accept a new key even if it cannot be recorded now. The handlers check the leadership and
        // the metadata's history themselves.
        if let Err(refusal) = self.keys.check(&Sender::of(&inbound), UnlistedKey::Accept).await {
            return drop(inbound.exchange.refuse(refusal).await);
        }

        match inbound.method {
            Register::METHOD => match self.register(node, &inbound, watcher).await {
                Ok(reply) => drop(inbound.exchange.reply(&reply).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            Heartbeat::METHOD => match self.heartbeat(node, &inbound, watcher).await {
                Ok(reply) => drop(inbound.exchange.reply(&reply).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            CheckInventory::METHOD => {
                let request = inbound.decode::<CheckInventory>();
                let deadline = inbound.deadline;
                let mut exchange = inbound.exchange;

                let comparison = async { self.check_inventory(node, request?, deadline).await };
                let outcome = exchange.keep_alive_while(Box::pin(comparison)).await;
                match outcome {
                    Ok(reply) => drop(exchange.reply(&reply).await),
                    Err(refusal) => drop(exchange.refuse(refusal).await),
                }
            }
            CheckWrites::METHOD => match self.check_writes(node, &inbound).await {
                Ok(reply) => drop(inbound.exchange.reply(&reply).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            DropCopies::METHOD => match self.drop_copies(node, &inbound).await {
                Ok(reply) => drop(inbound.exchange.reply(&reply).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            FetchRevocations::METHOD => match self.sign_revocations(&inbound).await {
                Ok(page) => drop(inbound.exchange.reply(&page).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            FetchRoster::METHOD => match self.sign_roster().await {
                Ok(roster) => drop(inbound.exchange.reply(&roster).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            UnwrapKey::METHOD => match self.unwrap_key(node, &inbound).await {
                Ok(key) => drop(inbound.exchange.reply(&key).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            ReturnRevocations::METHOD => match self.restore_revocations(node, &inbound).await {
                Ok(()) => drop(inbound.exchange.reply(&()).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            ReportRevocations::METHOD => match self.record_list_returned(node, &inbound).await {
                Ok(()) => drop(inbound.exchange.reply(&()).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            _ => drop(inbound.exchange.refuse(Refusal::UnknownMethod).await),
        }
    }

    /// Compares a page of a storage node's chunk records with the metadata.
    async fn check_inventory(
        &self,
        node: NodeId,
        request: CheckInventory,
        deadline: Instant,
    ) -> Result<CheckedInventory, Refusal> {
        if request.records.len() > INVENTORY_PAGE_MAX {
            return Err(Refusal::TooLarge);
        }

        let _turn = self.inventory_turns.take(deadline).await?;

        // `alive` lists the other nodes whose replicas count when deciding if this node's are
        // surplus. With six hosts, each shard of a stripe must also have its own host.
        let is_newest = self.is_proven_newest(node, deadline).await?;
        let OtherNodes { alive, has_six_hosts } =
            self.repair.alive_without_copies_to(node, deadline).await?;

        let read = self.raft.read(move |view| {
            let other_replicas =
                meta::OtherCopies { alive: &alive, is_one_per_host: has_six_hosts };
            meta::check_inventory(view, node, other_replicas, &request)
        });
        let reply = read.await?;
        self.raft.check_history()?;

        // If the metadata could be outdated, clear the garbage list, so that the node deletes
        // nothing.
        Ok(if is_newest {
            reply
        } else {
            CheckedInventory { garbage: Vec::new(), is_partial: true, ..reply }
        })
    }

    /// Tells a storage node which of its recent writes are leftovers that it can delete.
    async fn check_writes(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
    ) -> Result<CheckedWrites, Refusal> {
        let request: CheckWrites = inbound.decode()?;
        if request.records.len() > INVENTORY_PAGE_MAX {
            return Err(Refusal::TooLarge);
        }

        let mut reply =
            self.raft.read(move |view| meta::check_writes(view, node, &request)).await?;
        if !reply.left_over.is_empty() && !self.is_proven_newest(node, inbound.deadline).await? {
            // Postpone the deletions while the metadata could be outdated.
            reply.undecided.append(&mut reply.left_over);
            reply.undecided.sort_unstable();
        }

        self.raft.check_history().map(|()| reply)
    }

    /// Returns true if no running storage node can know newer metadata than this leader.
    ///
    /// This holds once `node`, and every other node that is not dead, has sent a heartbeat, which
    /// states the newest metadata that it has seen. Until then, an unknown chunk may belong to a
    /// newer state.
    async fn is_proven_newest(&self, node: NodeId, deadline: Instant) -> Result<bool, Refusal> {
        // A disk image from before a discard can have a backup that the operator has never seen.
        if self.raft.storage_nodes().get(node).is_some_and(NodeRecord::has_discarded) {
            let cluster = self.raft.state().cluster.ok_or(Refusal::Unavailable)?;
            let ancestry = self.raft.look_up_local(|view| meta::ancestry(view)).await?;
            if !self.backups.has_only_recovered(node, cluster.history, &ancestry) {
                return Ok(false);
            }
        }

        let nodes: Vec<NodeId> =
            self.raft.storage_nodes().iter().map(|record| record.node).collect();
        let status = self.handle.status(nodes.clone(), deadline).await?;

        let is_settled = |(other, status): (&NodeId, &NodeStatus)| {
            // `silent` is the time since the node's last heartbeat, or `None` if it has sent none.
            let has_reported = status.silent.is_some();
            has_reported || (*other != node && status.health == Health::Dead)
        };
        Ok(nodes.iter().zip(&status).all(is_settled))
    }

    /// Removes a node's surplus replicas from the metadata, so that the node can delete them.
    async fn drop_copies(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
    ) -> Result<DroppedCopies, Refusal> {
        let DropCopies { incarnation, records } = inbound.decode()?;
        if records.len() > DROPPED_COPIES_MAX {
            return Err(Refusal::TooLarge);
        }

        let OtherNodes { alive, has_six_hosts } =
            self.repair.alive_for_deletion(node, records.clone(), inbound.deadline).await?;
        // If no other node's replicas count right now, drop nothing, and return the node's
        // unchanged counter of drops.
        if alive.is_empty() {
            let drops = self
                .raft
                .look_up(move |view| meta::node(view, node))
                .await?
                .map_or(0, |node| node.drops);
            return Ok(DroppedCopies { dropped: Vec::new(), drops });
        }

        let command = UncountCopies {
            node,
            incarnation,
            records: records.clone(),
            alive,
            is_one_per_host: has_six_hosts,
        };
        let reply = self.raft.write(command).await?;

        // If this message is lost, the copies that the node is receiving are ordered again.
        let chunks = reply.dropped.iter().map(|index| records[*index as usize].chunk).collect();
        let permit = DeletionPermit { node, drops: reply.drops, chunks };
        let _ = self.repair.slot.cast(RepairMessage::Permitted(permit));
        Ok(reply)
    }

    /// Registers a storage process, and returns its incarnation and the cluster's configuration.
    async fn register(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
        watcher: &ActorRef<WatcherMessage>,
    ) -> Result<Registered, Refusal> {
        let request: Register = inbound.decode()?;
        let (cluster, settings) =
            self.raft.look_up(|view| meta::cluster(view)).await?.ok_or(Refusal::Unavailable)?;
        if request.cluster.is_some_and(|claimed| claimed.id != cluster.id) {
            tracing::warn!(%node, "refused a storage node of another cluster; its data is kept");
            return Err(Refusal::WrongCluster);
        }
        self.check_position(node, request.position).await?;

        let Register { boot, store, address, load, .. } = request;
        // An unchanged `boot` id means that the same process is registering again, which needs no
        // log entry.
        let existing_incarnation = match self.raft.storage_nodes().get(node) {
            Some(record) if record.boot == boot && record.mode != NodeMode::Removed => {
                Some(record.incarnation)
            }
            _ => None,
        };
        let incarnation = match existing_incarnation {
            Some(incarnation) => incarnation,
            None => self.register_new_process(node, request, inbound).await?,
        };
        tracing::info!(%node, starts = %incarnation, %store, %address, "a storage node registered");

        // The registration counts as the node's first heartbeat.
        let heartbeat = ReceivedHeartbeat {
            node,
            incarnation,
            load,
            working_bytes: 0,
            leaving: false,
            slow: Vec::new(),
            unreached: Vec::new(),
        };
        let _ = watcher.send_message(WatcherMessage::Heartbeat(heartbeat));

        let secret = self
            .raft
            .read_local(|view| meta::token_secret(view))
            .await?
            .ok_or(Refusal::Unavailable)?;
        let members = self.raft.leadership().members;
        let key = secret.key(node, store);
        let new_data_key = if settings.is_encrypted {
            Some(self.new_data_key(KeyOwner { cluster: cluster.id, node, store }).await?)
        } else {
            None
        };
        Ok(Registered {
            cluster,
            incarnation,
            members,
            settings,
            key,
            new_data_key,
            level: self.raft.state().level,
        })
    }

    /// Writes a new storage process to the Raft log, and returns its incarnation.
    async fn register_new_process(
        &self,
        node: NodeId,
        request: Register,
        inbound: &InboundRequest,
    ) -> Result<Incarnation, Refusal> {
        self.check_takeover(node, &request, inbound).await?;
        // The new process may have other backups on its disk.
        self.backups.record_held(node, None);

        let Register { boot, store, address, location, class, .. } = request;
        let start = match self.raft.storage_nodes().get(node) {
            None => StartKind::Joined,
            Some(record) if record.store == store => StartKind::Restarted,
            Some(_) => StartKind::NewStore,
        };
        let decision =
            Decision::StorageNodeStarted { node, start, address, location: location.clone() };

        let command =
            RegisterNode { node, boot, store, address, location, class, build: inbound.build };
        let incarnation = self.raft.write(command).await?;
        self.events.add(decision);
        Ok(incarnation)
    }

    /// Checks that a process with a different store or address may take over a node's id.
    ///
    /// The process could be running on a clone of the node's machine, or with the wrong disk.
    async fn check_takeover(
        &self,
        node: NodeId,
        request: &Register,
        inbound: &InboundRequest,
    ) -> Result<(), Refusal> {
        let nodes = self.raft.storage_nodes();
        let Some(record) = nodes.get(node) else { return Ok(()) };
        let is_unchanged = record.store == request.store && record.address == request.address;
        if is_unchanged || record.mode == NodeMode::Removed {
            return Ok(());
        }

        let status =
            self.handle.status(vec![node], inbound.deadline).await?.pop().unwrap_or_default();
        // A request from the old process's port proves that it has exited. Treat it as dead at
        // once, so that its lost replicas stop counting.
        let health = if inbound.address == record.address { Health::Dead } else { status.health };

        match health {
            Health::Unknown => Err(Refusal::Unavailable),
            Health::Alive => {
                let first = record.address;
                let second = request.address;
                tracing::warn!(
                    %node,
                    %first,
                    %second,
                    "a second process tried to register with a live storage node's number"
                );
                Err(Refusal::NodeInUse {
                    address: first,
                    silent: status.silent.unwrap_or_default(),
                })
            }
            // The old process is gone, but a different store replaces its store only on explicit
            // request.
            _ if record.store != request.store && !request.may_replace => Err(Refusal::OtherStore),
            Health::Suspect | Health::Dead => Ok(()),
        }
    }

    /// In a large cluster, delays a heartbeat until the next time slot.
    ///
    /// Nodes that get their replies together also send their next heartbeats together, so the
    /// leader wakes up once for all of them.
    async fn wait_for_slot(&self) {
        let is_large_cluster = self.raft.storage_nodes().iter().nth(FEW_NODES_MAX).is_some();
        if is_large_cluster && let Some(settings) = self.raft.state().settings {
            let slot_ms = (settings.heartbeat_interval_ms / SLOTS).clamp(1, SLOT_MS_MAX);
            sleep(Duration::from_millis(slot_ms - self.raft.cluster_time().0 % slot_ms)).await;
        }
    }

    /// Checks that `incarnation` is the node's latest registration.
    fn check_incarnation(&self, node: NodeId, incarnation: Incarnation) -> Result<(), Refusal> {
        match self.raft.storage_nodes().get(node) {
            Some(record) if record.incarnation > incarnation => {
                let is_removed = record.mode == NodeMode::Removed;
                Err(if is_removed { Refusal::NodeRemoved } else { Refusal::StaleIncarnation })
            }
            Some(record) if record.incarnation == incarnation => Ok(()),
            // Let the node retry: a new leader may not have applied its registration yet.
            _ => Err(Refusal::Unavailable),
        }
    }

    /// Records a storage node's health and reports, and replies with its next work.
    async fn heartbeat(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
        watcher: &ActorRef<WatcherMessage>,
    ) -> Result<HeartbeatReply, Refusal> {
        let heartbeat: Heartbeat = inbound.decode()?;
        let received_at = Instant::now();
        if heartbeat.reports.is_empty() {
            self.wait_for_slot().await;
        }

        // A leader without a majority refuses heartbeats, so that storage nodes look for the new
        // leader.
        self.raft.check_leadership()?;
        let held_count = heartbeat.held_backups.as_ref().map_or(0, Vec::len);
        if heartbeat.reports.len() > REPORTS_PER_HEARTBEAT_MAX || held_count > HELD_BACKUPS_MAX {
            return Err(Refusal::TooLarge);
        }
        self.check_position(node, heartbeat.position).await?;
        self.check_incarnation(node, heartbeat.incarnation)?;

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
            held_backups,
            working_bytes,
            mut repair,
            ..
        } = heartbeat;

        // Record the node's health, space and reports.
        if self.is_key_lost(inbound.key).await? {
            self.backups.exclude(node);
        } else {
            self.backups.record(node, &self.raft.storage_nodes(), load, backup);
        }
        self.backups.record_held(node, held_backups);
        let keeps_backups = self.backups.should_fetch(node);
        let health_report =
            ReceivedHeartbeat { node, incarnation, load, working_bytes, leaving, slow, unreached };
        let _ = watcher.send_message(WatcherMessage::Heartbeat(health_report));
        self.freed.record_space(node, &load);
        let position = self.position().await?;
        let reports_taken = self.record(node, incarnation, reports, inbound.deadline).await?;

        let pace = self.repair.heartbeat_pace();
        if let Some(pace) = pace.filter(|_| reports_taken > 0 && !leaving) {
            sleep_until(received_at + pace.reply_delay).await;
        }

        // Collect the node's work: repair orders, and blobs to delete.
        repair.copying.truncate(COPIES_AT_ONCE_MAX * ORDER_CHUNKS_MAX);
        let NodeOrders { orders, surplus } =
            self.repair.orders(node, repair, inbound.deadline).await?;
        let orders = self.add_tokens(node, orders)?;
        let backed_up = self.backups.coverage().for_freeing;
        let released_before =
            self.freed.record(node, deleted_before, backed_up, self.repair.no_copies_at());
        let freed = if released_before > deleted_before && !is_deleting {
            self.freed.page(&self.raft, deleted_before, released_before).await?
        } else {
            FreedBlobs::default()
        };

        let state = self.raft.state();
        let mut settings = state.settings.ok_or(Refusal::Unavailable)?;
        let cluster_time = state.cluster_time;
        let members = state.members;

        // Ask for a backup sooner while erasure coding is waiting for one, if the log is far
        // ahead, or if an entry protects data.
        let coding_limit_ms =
            if self.repair.awaits_backup() { CODING_BACKUP_AGE_MS } else { u64::MAX };
        let lag_limit_ms = age_limit_for_lag_ms(backup, state.applied)
            .min(age_limit_for_urgent_ms(backup, self.raft.urgent_at()));
        let backup_age_max_ms = keeps_backups.then(|| {
            self.freed.backup_age_max_ms(&settings, backup).min(coding_limit_ms).min(lag_limit_ms)
        });

        let probed =
            self.handle.0.ask(|port| WatcherMessage::Probed(node, port), inbound.deadline).await?;
        let probed = TokenIssuer::new(&self.raft)?.addresses(probed);

        // Orders travel only in replies, so ask for the next heartbeat sooner while there are many.
        if let Some(pace) = pace {
            settings.heartbeat_interval_ms = whole_milliseconds(pace.interval);
        }

        // Include the certificate, so that no roster keeps a signature until it expires.
        let storage_checksum = self.raft.storage_nodes().roster_checksum();
        let roster_version =
            crc32c(&encode(&(storage_checksum, &members, self.endpoint.certificate_expires())));

        let record = self.raft.storage_nodes().get(node).cloned().ok_or(Refusal::Unavailable)?;
        let obsolete_backup =
            if held_count > 0 { self.obsolete_backup(&record).await? } else { None };

        Ok(HeartbeatReply {
            roster_version,
            cluster_time,
            position,
            discarded_before: record.discarded_before,
            probed,
            members,
            reports_taken,
            orders,
            surplus,
            freed,
            backup_age_max_ms,
            obsolete_backup,
            backup_bytes: self.freed.backup_bytes(),
            settings,
            revocations: self.raft.revocations(),
            level: state.level,
            lacks_chunks: self.repair.lacks_chunks(),
        })
    }

    /// Returns the signed list of the cluster's nodes, for a storage node to keep.
    async fn sign_roster(&self) -> Result<SignedRoster, Refusal> {
        self.raft.check_history()?;
        let state = self.raft.state();

        let read = self.raft.read(move |view| meta::roster(view, state.applied, state.members));
        let roster = read.await?;
        let signature = self.endpoint.sign(&roster.message()).ok_or(Refusal::Internal)?;
        Ok(SignedRoster { roster, signature })
    }

    /// Returns a backup that a storage node should delete, if it has one.
    async fn obsolete_backup(&self, record: &NodeRecord) -> Result<Option<BackupId>, Refusal> {
        let cluster = self.raft.state().cluster.ok_or(Refusal::Unavailable)?;
        let discarded = if record.has_discarded() {
            Some(self.raft.look_up_local(|view| meta::ancestry(view)).await?)
        } else {
            None
        };
        Ok(self.backups.obsolete(record.node, cluster.history, discarded.as_ref()))
    }

    /// Returns true if a recovery has lost the record of a node's key, which may be a thief's.
    async fn is_key_lost(&self, key: KeyId) -> Result<bool, Refusal> {
        let is_recovered =
            self.raft.state().cluster.is_some_and(|cluster| cluster.history.is_recovered());
        if !is_recovered {
            return Ok(false);
        }
        self.raft.look_up_local(move |view| meta::lacks_enrolment(view, key)).await
    }

    /// Adds the tokens that `source` needs to carry out its orders.
    ///
    /// They let it write a replica to the target node, and read the shards of a stripe.
    fn add_tokens(&self, source: NodeId, mut orders: Vec<Order>) -> Result<Vec<Order>, Refusal> {
        let issuer = TokenIssuer::new(&self.raft)?;
        let read_issuer = issuer.for_reads();

        for task in orders.iter_mut().flat_map(|order| &mut order.tasks) {
            if let OrderTask::Copy { chunk, epoch, checksum, copy, ref mut token, .. }
            | OrderTask::Rebuild { chunk, epoch, checksum, copy, ref mut token, .. } = *task
            {
                *token =
                    issuer.issue(copy.target, &Permission::Copy { source, chunk, epoch, checksum });
            }

            // Add a read token for each node that holds a shard of the order's stripes.
            let (chunk, stripes) = match task {
                OrderTask::Rebuild { chunk, sources, .. } => {
                    (*chunk, std::slice::from_mut(sources))
                }
                OrderTask::Encode { chunk, stripes } => (*chunk, &mut stripes[..]),
                OrderTask::Copy { .. } | OrderTask::Verify { .. } => continue,
            };
            let permission = Permission::read_group_of(source, chunk);
            for stripe in stripes {
                let holders =
                    stripe.shards.iter().flat_map(|shard| &shard.holders).map(|holder| holder.node);
                stripe.tokens = BTreeSet::from_iter(holders)
                    .into_iter()
                    .filter_map(|node| Some((node, read_issuer.issue(node, &permission)?)))
                    .collect();
            }
        }

        Ok(orders)
    }

    /// Writes a storage node's reports, such as new or damaged replicas, to the Raft log.
    ///
    /// Returns the number of reports. The heartbeat reply acknowledges that many, so that the node
    /// does not resend them.
    async fn record(
        &self,
        reporter: NodeId,
        incarnation: Incarnation,
        reports: Vec<Report>,
        deadline: Instant,
    ) -> Result<u32, Refusal> {
        let report_count = u32::try_from(reports.len()).unwrap_or(u32::MAX);

        // Sort the reports into client writes, replicas that were stored late, and repair results
        // (receipts).
        let mut writes = Vec::new();
        let mut copies = Vec::new();
        let mut receipts = Vec::new();
        for report in reports {
            match report {
                Report::Copies { report, proofs } => copies.push((report, proofs)),
                Report::Written { report, proofs } => writes.push((report, proofs)),
                Report::Receipt { receipt, proof } => receipts.push((receipt, proof)),
                // If this message is lost, the scheduler repeats the order.
                Report::Encoded { group, checksums } => {
                    let _ =
                        self.repair.slot.cast(RepairMessage::Encoded(reporter, group, checksums));
                }
                Report::Damaged { chunk, epoch } => {
                    receipts.push((Receipt::of_damage(chunk, epoch), CopyProof::default()));
                }
            }
        }

        // A written chunk needs a log entry only if it is not in the metadata yet.
        if !writes.is_empty() {
            let unrecorded_writes =
                self.raft.read_local(move |view| meta::unrecorded_chunks(view, writes)).await?;
            copies.splice(..0, unrecorded_writes);
        }
        let now = self.raft.cluster_time();
        self.repair.late.lock().take_committed(reporter, &mut copies, now);
        if copies.is_empty() && receipts.is_empty() {
            return Ok(report_count);
        }

        // Keep only the reports with valid signatures, and write those to the log.
        let mut early_reports = copies.clone();
        let (copies, receipts) =
            self.raft.read_local(move |view| confirm(view, reporter, copies, receipts)).await?;

        // A small file has no metadata until its commit, which a report can overtake.
        let confirmed_chunks: BTreeSet<_> = copies.iter().map(|report| report.chunk).collect();
        early_reports.retain(|(report, _)| !confirmed_chunks.contains(&report.chunk));
        self.repair.late.lock().keep_early(reporter, early_reports);

        if !copies.is_empty() {
            self.raft.write(RecordCopies { reporter, incarnation, reports: copies }).await?;
        }
        if !receipts.is_empty() {
            let receipts = self.repair.judge(receipts, deadline).await?;
            let command = RecordReceipts { reporter, incarnation, receipts: receipts.clone() };
            self.write_receipts(command, deadline).await?;
            self.repair.recorded(reporter, receipts);
        }

        Ok(report_count)
    }

    /// Writes receipts to the log, and repeats those that a concurrent deletion may have voided.
    ///
    /// A voided receipt would leave an unrecorded replica until its node's next inventory.
    async fn write_receipts(
        &self,
        mut command: RecordReceipts,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        self.raft.write(command.clone()).await?;

        for _ in 0..RENEWALS_MAX {
            let nodes = self.raft.storage_nodes();
            let is_overtaken =
                command.receipts.iter().filter_map(|receipt| receipt.copy).any(|copy| {
                    nodes.get(copy.target).is_some_and(|target| target.drops > copy.drops)
                });
            if !is_overtaken {
                break;
            }

            sleep(RENEWAL_DELAY).await;
            let mut receipts = self.repair.judge(command.receipts.clone(), deadline).await?;
            let changes = receipts.iter().zip(&command.receipts).filter(|(new, old)| new != old);
            let renewed_chunks: BTreeSet<_> = changes.map(|(new, _)| new.chunk).collect();
            if renewed_chunks.is_empty() {
                break;
            }

            // Repeat all receipts of these chunks, so that a later report of damage stays the last.
            receipts.retain(|receipt| renewed_chunks.contains(&receipt.chunk));
            command.receipts = receipts;
            self.raft.write(command.clone()).await?;
        }
        Ok(())
    }
}

/// Keeps only the reports and receipts that the nodes storing those replicas have signed.
fn confirm(
    view: &StateView,
    reporter: NodeId,
    copies: Vec<(LateReport, Vec<CopyProof>)>,
    receipts: Vec<(Receipt, CopyProof)>,
) -> Result<(Vec<LateReport>, Vec<Receipt>), StateError> {
    let nodes = view.storage_nodes();
    Ok((
        meta::confirmed_copies(view, nodes, copies)?,
        meta::confirmed_receipts(view, nodes, reporter, receipts)?,
    ))
}
