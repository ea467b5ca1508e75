//! Reports the space that a file can use, and explains a shortage.

use super::StorageSurvey;
use dfs_core::health::liveness::NodeStatus;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::wire::metadata::{Health, NodesSpace, ShowSpace, Space};
use dfs_metadata::{
    self as meta, Access, Caller, MetadataError, NodeRecord, StateReader, WriteLimits,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a request for the free space waits until a large deletion is fully counted.
const RECOUNT_WAIT_MAX: Duration = Duration::from_millis(500);
/// How often it checks meanwhile.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(50);

impl StorageSurvey<'_> {
    /// Returns the total and free space for a file or directory, limited by its quotas.
    pub(crate) async fn space(
        &self,
        request: ShowSpace,
        client: &Caller,
        deadline: Instant,
    ) -> Result<Space, Refusal> {
        let caller = client.clone();
        let read = move |view: &dyn StateReader| {
            let limits = meta::write_limits(&Access::of(view, &caller)?, request.inode)?;
            Ok::<_, MetadataError>((meta::cluster(view)?, meta::counters(view)?, limits))
        };
        let (cluster, counters, limits) = self.raft.look_up(read).await?;
        let (_, settings) = cluster.ok_or(Refusal::Unavailable)?;
        // If the inode does not exist or is hidden from the caller, use no quotas and the cluster's
        // replication factor.
        let WriteLimits { quotas, copies } =
            limits.unwrap_or(WriteLimits { quotas: Vec::new(), copies: settings.replication });

        if counters.trash.pending_recounts > 0 {
            self.await_recounts().await?;
        }

        let records: Vec<NodeRecord> = self.raft.storage_nodes().iter().cloned().collect();
        let status = self.node_status(&records, deadline).await?;

        // Report only the quotas until a new leader knows every node's health, because the nodes'
        // space would seem too small.
        let quota_space = Space::partial(counters.files).within(&quotas);
        if status.iter().any(|node| node.health == Health::Unknown) {
            return Ok(quota_space);
        }

        let quorum = WriteQuorum::new(copies, counters.topology, &settings);
        let space = self.cluster_space(&records, &status).await?;
        let takes_writes = space.will_take_writes(quorum);
        let are_nodes_full = !takes_writes && blocking_disks(&records, &status, quorum) > 0;
        let has_offline_nodes = status.iter().any(|node| {
            node.health != Health::Alive || node.load.is_some_and(|load| load.is_faulty())
        });

        let usable = if takes_writes || are_nodes_full || !has_offline_nodes {
            space.usable(copies, quorum, counters.coding)
        } else {
            // Writes wait for the offline nodes. Count those too, or programs would take the outage
            // for a full disk, and delete files.
            let last_space = self.last_reported_space(&records, &status).await?;
            if last_space.targets.is_empty() && quotas.iter().any(|info| info.quota.bytes.is_some())
            {
                return Ok(Space { is_partial: false, ..quota_space });
            }

            // A new leader has no reports of offline nodes, so require no quorum.
            last_space.usable(copies, WriteQuorum::anywhere(1), counters.coding)
        };

        let nodes = NodesSpace { total_bytes: usable.total_bytes, free_bytes: usable.free_bytes };
        Ok(Space { are_nodes_full, ..quota_space.with_nodes(nodes) })
    }

    /// Waits briefly until the size of the trash includes all blobs of the deleted files.
    async fn await_recounts(&self) -> Result<(), Refusal> {
        self.freed.wake();

        let started_at = Instant::now();
        while started_at.elapsed() < RECOUNT_WAIT_MAX {
            sleep(RECOUNT_INTERVAL).await;
            let counters = self.raft.read_local(|view| meta::counters(view)).await?;
            if counters.trash.pending_recounts == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Replaces a placement's `refusal` with [`Refusal::DisksFull`] if full disks are the cause.
    pub(crate) async fn explain_shortage(
        &self,
        refusal: Refusal,
        quorum: WriteQuorum,
        deadline: Instant,
    ) -> Refusal {
        let records: Vec<NodeRecord> = self.raft.storage_nodes().iter().cloned().collect();
        let Ok(status) = self.node_status(&records, deadline).await else { return refusal };

        let full_count = blocking_disks(&records, &status, quorum);
        if full_count == 0 {
            return refusal;
        }

        let full = u32::try_from(full_count).unwrap_or(u32::MAX);
        let node_count = records.iter().filter(|record| record.mode.stays()).count();
        let nodes = u32::try_from(node_count).unwrap_or(u32::MAX);
        let space = self.cluster_space(&records, &status).await;
        if space.is_ok_and(|space| space.will_take_writes(quorum)) {
            return Refusal::DisksFullOfTrash { full, nodes };
        }

        // If snapshots take up space, say so in the error.
        match self
            .raft
            .read_local(|view| meta::counters(view))
            .await
            .map(|counters| counters.snapshot_bytes)
        {
            Ok(bytes @ 1..) => Refusal::DisksFullWithSnapshots { full, nodes, bytes },
            _ => Refusal::DisksFull { full, nodes },
        }
    }
}

/// Returns the number of full disks that block uploads.
///
/// The result is zero if the remaining nodes can still meet `quorum`.
fn blocking_disks(records: &[NodeRecord], status: &[NodeStatus], quorum: WriteQuorum) -> usize {
    let mut full_disks = 0;
    let mut writable_domains = Vec::new();

    let nodes = records.iter().zip(status);
    for (record, status) in
        nodes.filter(|(record, status)| record.mode.stays() && status.health != Health::Dead)
    {
        match status.load.filter(|load| load.refuses_chunks) {
            Some(load) => full_disks += usize::from(load.is_full()),
            None => writable_domains.push(record.location.domains()),
        }
    }

    if quorum.is_met(&writable_domains) { 0 } else { full_disks }
}
