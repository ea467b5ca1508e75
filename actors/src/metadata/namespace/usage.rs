//! Serves requests about quotas and space that need more than one read of the metadata.

use super::{NamespaceServer, overview};
use dfs_core::liveness::NodeStatus;
use dfs_core::meta::StateReader;
use dfs_core::meta::{self, Access, Caller, MetadataError, NodeRecord, WriteLimits};
use dfs_core::quorum::WriteQuorum;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{Health, ListQuotas, QuotaInfo, QuotaPage, ShowSpace, Space, StorageLoad};
use tokio::time::Instant;

impl NamespaceServer {
    /// Returns the space for writes to a file or below a directory.
    pub(super) async fn space(&self, request: ShowSpace, client: &Caller, deadline: Instant) -> Result<Space, Refusal> {
        let caller = client.clone();
        let read = move |view: &dyn StateReader| {
            let limits = Access::of(view, &caller)?.write_limits(request.inode)?;
            Ok::<_, MetadataError>((meta::cluster(view)?, meta::counters(view)?, limits))
        };
        let (cluster, counters, limits) = self.raft.look_up(read).await?;
        let (_, settings) = cluster.ok_or(Refusal::Unavailable)?;
        let WriteLimits { quotas, copies } =
            limits.unwrap_or(WriteLimits { quotas: Vec::new(), copies: settings.replication });
        let known = self.raft.storage_nodes();
        let records: Vec<NodeRecord> = known.iter().cloned().collect();
        let status = self.node_status(&records, deadline).await?;
        // A new leader would report the space of the nodes that it has not heard of as missing.
        if status.iter().any(|node| node.health == Health::Unknown) {
            return Err(Refusal::Unavailable);
        }
        let (.., usable) = overview::space(&known, records.iter().zip(&status), &settings, *counters.coding);

        let quorum = WriteQuorum::new(copies, counters.topology, &settings);
        let (files, are_nodes_full) = (counters.files, !blocking_disks(&records, &status, quorum).is_empty());

        let (total_bytes, free_bytes) = (usable.total_bytes, usable.free_bytes);
        Ok(Space { total_bytes, free_bytes, files, free_files: None, are_nodes_full }.within(&quotas))
    }

    /// Returns [`Refusal::DisksFull`] if full disks are why no storage nodes could be chosen for a write, and otherwise `refusal`.
    pub(super) async fn explain_shortage(&self, refusal: Refusal, quorum: WriteQuorum, deadline: Instant) -> Refusal {
        let records: Vec<NodeRecord> =
            self.raft.storage_nodes().iter().filter(|record| record.mode.stays()).cloned().collect();
        let Ok(status) = self.node_status(&records, deadline).await else { return refusal };
        let blocking = blocking_disks(&records, &status, quorum);
        let full = blocking.iter().filter(|load| load.is_full()).count();
        let [full, nodes] = [full, records.len()].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        if full == 0 {
            return refusal;
        }
        match self.raft.read_local(|view| meta::counters(view)).await.map(|counters| *counters.snapshot_bytes) {
            Ok(bytes @ 1..) => Refusal::DisksFullWithSnapshots { full, nodes, bytes },
            _ => Refusal::DisksFull { full, nodes },
        }
    }

    /// Calls `visit` with each quota of the cluster. Only the leader can do so.
    ///
    /// # Errors
    /// Returns a refusal if this node is not the leader, or cannot confirm that it still leads.
    pub async fn for_each_quota(&self, mut visit: impl FnMut(QuotaInfo)) -> Result<(), Refusal> {
        let mut after = None;
        loop {
            let page = self.read(&Caller::Cluster, move |access| access.list_quotas(&ListQuotas { after }));
            let QuotaPage { quotas, next } = page.await?;
            quotas.into_iter().for_each(&mut visit);
            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }
}

/// Returns the loads of the nodes that refuse chunks, if the other nodes are too few for a write.
fn blocking_disks(records: &[NodeRecord], status: &[NodeStatus], quorum: WriteQuorum) -> Vec<StorageLoad> {
    let (mut refusing, mut with_space) = (Vec::new(), Vec::new());
    let nodes = records.iter().zip(status);
    for (record, status) in nodes.filter(|(record, status)| record.mode.stays() && status.health != Health::Dead) {
        match status.load.filter(|load| load.refuses_chunks) {
            Some(load) => refusing.push(load),
            None => with_space.push(record.location.domains()),
        }
    }
    if quorum.is_met(&with_space) { Vec::new() } else { refusing }
}
