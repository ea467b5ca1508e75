//! Answers heartbeats: records a storage node's state, and replies with its next work.

use super::{ReceivedHeartbeat, WatcherArguments, WatcherMessage};
use crate::metadata::repair_scheduler::NodeOrders;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::limit::{
    CODING_BACKUP_AGE_MS, COPIES_AT_ONCE_MAX, HELD_BACKUPS_MAX, ORDER_CHUNKS_MAX,
    REPORTS_PER_HEARTBEAT_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::Permission;
use dfs_core::types::backup::BackupId;
use dfs_core::types::checksum::crc32c;
use dfs_core::types::id::{Incarnation, KeyId, NodeId};
use dfs_core::types::time::whole_milliseconds;
use dfs_core::wire::encode;
use dfs_core::wire::membership::{FreedBlobs, Heartbeat, HeartbeatReply, Order, OrderTask};
use dfs_core::wire::metadata::NodeMode;
use dfs_metadata::backup::{age_limit_for_lag_ms, age_limit_for_urgent_ms};
use dfs_metadata::{self as meta, NodeRecord};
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

impl WatcherArguments {
    /// Records a storage node's health and reports, and replies with its next work.
    pub(super) async fn heartbeat(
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
        if self.is_public_key_lost(inbound.key).await? {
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
    async fn is_public_key_lost(&self, key: KeyId) -> Result<bool, Refusal> {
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
}
