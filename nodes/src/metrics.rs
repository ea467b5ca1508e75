//! All metrics of a node, for Prometheus.
//!
//! The code that does the work updates the counters. This module reads them when Prometheus
//! requests the metrics. Names and units follow Prometheus' conventions: base units, and `_total`
//! for counters. There is no global registry, so several nodes can run in one process.

mod delivery;
mod quota;
mod read_lease;
mod scan;
mod set;
pub mod targets;

use crate::parts::{NodeParts, RoleParts};
use dfs_actors::metadata::namespace::ClusterServer;
use dfs_actors::storage::heartbeat::HeartbeatMeter;
use dfs_actors::storage::storage_node::StorageNode;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::types::traffic::Traffic;
use dfs_core::wire::metadata::{ClassSpace, ClusterSummary, Health, NodeMode, RepairSummary};
use dfs_core::wire::problem::Problem;
use dfs_engine::disk::Disk;
use dfs_engine::raft::RaftHandle;
use dfs_transport::endpoint::Rejection;
use prometheus_client::metrics::MetricType::{Counter, Gauge, Histogram};
use set::MetricSet;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a scrape waits for the cluster-wide metrics before it omits them.
const OVERVIEW_WITHIN: Duration = Duration::from_secs(1);

/// How long a scrape waits for the disk's size and free space before it omits them.
const SPACE_WITHIN: Duration = Duration::from_secs(1);

impl NodeParts {
    /// Returns all current metrics of the node in Prometheus' text format.
    pub async fn metrics(&self) -> String {
        let mut metrics = MetricSet::default();
        self.add_process_metrics(&mut metrics);
        self.add_request_metrics(&mut metrics);
        self.add_queue_metrics(&mut metrics);
        self.add_network_metrics(&mut metrics);
        self.add_disk_metrics(&mut metrics).await;
        scan::add(&mut metrics, &self.scans());

        match &self.role {
            RoleParts::Metadata(metadata) => {
                add_raft_metrics(&mut metrics, &metadata.raft);
                delivery::add(&mut metrics, metadata).await;
                if metadata.raft.is_leader() {
                    let leader = metadata.leader(metadata.raft.clone().without_barriers());
                    let server = &ClusterServer::new(metadata, &leader);
                    add_cluster_metrics(&mut metrics, server).await;
                    quota::add(&mut metrics, server).await;
                    read_lease::add(&mut metrics, &metadata.raft);
                }
            }
            RoleParts::Storage(heartbeat, _) => {
                add_store_metrics(&mut metrics, &heartbeat.node);
                let help = "Chunks that predate a metadata recovery and are unknown to the \
                            recovered metadata.";
                metrics.gauge("dfs_unknown_chunks", help, heartbeat.scrub.unknown_chunks().chunks);
                add_transfer_metrics(&mut metrics, *heartbeat.node.traffic.lock());
                let help = "Replicas that an upload did not wait for, and that are sent again.";
                let resent = heartbeat.node.replicator.resent();
                metrics.counter("dfs_replicas_resent_total", help, resent);
                add_heartbeat_metrics(&mut metrics, &heartbeat.meter);
            }
        }

        metrics.into_text()
    }

    /// Adds the node's identity, the state of its actors, and its CPU and memory usage.
    fn add_process_metrics(&self, metrics: &mut MetricSet) {
        let node = self.describe();
        let role = node.role.word();
        let id = node.node.to_string();
        let version = node.build.version.to_string();
        let commit = node.build.commit.map_or_default(|commit| commit.to_string());
        let labels = [("role", role), ("node", &id), ("version", &version), ("commit", &commit)];
        metrics.family(Gauge, "dfs_node_info", "The identity of the node.").add(&labels, true);

        metrics.gauge("dfs_ready", "1 if the node serves requests.", node.ready);
        metrics.gauge(
            "dfs_uptime_seconds",
            "Time since the node started.",
            Duration::from_millis(node.uptime_ms),
        );

        let restarts = node.actors.iter().map(|actor| (&actor.name, actor.restarts));
        metrics.labelled(
            Counter,
            "dfs_actor_restarts_total",
            "Restarts of failed actors.",
            "actor",
            restarts,
        );
        let actor_states = node.actors.iter().map(|actor| (&actor.name, actor.running));
        metrics.labelled(
            Gauge,
            "dfs_actor_running",
            "1 if the actor is running.",
            "actor",
            actor_states,
        );

        let request_panics = self.world.scope.task_statistics().request_panics;
        metrics.counter(
            "dfs_request_panics_total",
            "Requests that failed because of a bug.",
            request_panics,
        );

        if let Some(process) = node.process {
            metrics.counter(
                "process_cpu_seconds_total",
                "CPU time of the process.",
                Duration::from_millis(process.cpu_ms),
            );
            metrics.gauge(
                "process_resident_memory_bytes",
                "Resident memory.",
                process.resident_bytes,
            );
            metrics.gauge(
                "process_resident_memory_peak_bytes",
                "Peak resident memory.",
                process.resident_peak_bytes,
            );
        }
    }

    /// Adds the number, duration and size of the requests that this node received.
    fn add_request_metrics(&self, metrics: &mut MetricSet) {
        let methods = self.meter.methods();
        let family = metrics.family(Counter, "dfs_requests_total", "Finished requests by outcome.");
        for method in &methods {
            for (outcome, count) in method.outcomes {
                let labels = [
                    ("service", method.service.name()),
                    ("method", method.method),
                    ("outcome", outcome.name()),
                ];
                family.add(&labels, count);
            }
        }

        let family = metrics.family(
            Histogram,
            "dfs_request_duration_seconds",
            "Time from a request's admission to its completion.",
        );
        for method in &methods {
            let labels = [("service", method.service.name()), ("method", method.method)];
            family.add(&labels, method.durations.clone());
        }

        let family = metrics.family(
            Counter,
            "dfs_requests_rejected_total",
            "Requests that were not admitted.",
        );
        for ((service, reason), count) in self.meter.rejected() {
            family.add(&[("service", service.name()), ("reason", reason)], count);
        }

        let family = metrics.family(
            Counter,
            "dfs_service_bytes_total",
            "Bytes on the streams of admitted requests.",
        );
        for (service, (sent, received)) in self.meter.bytes() {
            for (direction, bytes) in [("received", received), ("sent", sent)] {
                let labels = [("service", service.name()), ("direction", direction)];
                family.add(&labels, bytes);
            }
        }
    }

    /// Adds the lengths of the node's queues, and the usage of its permit pools.
    fn add_queue_metrics(&self, metrics: &mut MetricSet) {
        let worker_queues = match &self.role {
            RoleParts::Metadata(metadata) => metadata.raft.queues(),
            RoleParts::Storage(heartbeat, _) => heartbeat.node.store.queues(),
        };
        let queues = self.meter.queues().into_iter().chain(worker_queues);
        metrics.labelled(
            Gauge,
            "dfs_queue_length",
            "Requests waiting for an actor, and jobs for a worker.",
            "queue",
            queues,
        );

        let pools = self.meter.pools();
        let permits_in_use = pools.iter().map(|pool| (pool.pool, pool.held));
        metrics.labelled(
            Gauge,
            "dfs_permits_held",
            "Permits in use: requests in progress or waiting.",
            "pool",
            permits_in_use,
        );
        let limits = pools.iter().map(|pool| (pool.pool, pool.limit));
        metrics.labelled(Gauge, "dfs_permits_limit", "Permits in the pool.", "pool", limits);
    }

    /// Adds the endpoint's traffic, connections and certificate expiry times.
    fn add_network_metrics(&self, metrics: &mut MetricSet) {
        let (sent, received) = self.endpoint.traffic().bytes();
        let bytes = [("sent", sent), ("received", received)];
        metrics.labelled(
            Counter,
            "dfs_network_bytes_total",
            "Bytes of UDP payload.",
            "direction",
            bytes,
        );

        let (sent, received) = self.endpoint.large_packet_traffic().bytes();
        let bytes = [("sent", sent), ("received", received)];
        let help = "Bytes of UDP payload carried in large packets.";
        metrics.labelled(Counter, "dfs_network_large_packet_bytes_total", help, "direction", bytes);

        let help = "When the certificate of this node expires, in seconds since 1970.";
        metrics.gauge(
            "dfs_certificate_expiry_timestamp_seconds",
            help,
            self.endpoint.certificate_expires().0 / 1000,
        );
        let help = "When the certificate of this node's authority expires, in seconds since 1970.";
        metrics.gauge(
            "dfs_authority_expiry_timestamp_seconds",
            help,
            self.endpoint.authority_expires().0 / 1000,
        );

        let connections = Role::ALL.map(|role| (role.word(), self.endpoint.connections(role)));
        metrics.labelled(
            Gauge,
            "dfs_connections",
            "Incoming connections by role.",
            "role",
            connections,
        );
        let rejections =
            Rejection::ALL.map(|(rejection, reason)| (reason, self.endpoint.rejected(rejection)));
        let help = "Connections and invalid input that were rejected before they became requests.";
        metrics.labelled(Counter, "dfs_endpoint_rejections_total", help, "reason", rejections);
    }

    /// Adds the data disk's throughput, latencies and free space.
    async fn add_disk_metrics(&self, metrics: &mut MetricSet) {
        let meter = &self.disk.meter;
        let bytes = [("read", &meter.read_bytes), ("write", &meter.written_bytes)];
        let bytes = bytes.map(|(operation, bytes)| (operation, bytes.load(Ordering::Relaxed)));
        metrics.labelled(
            Counter,
            "dfs_disk_bytes_total",
            "Bytes of files in the data directory.",
            "operation",
            bytes,
        );
        metrics.counter(
            "dfs_database_rows_read_total",
            "Rows read from the node's database: the metadata, or the chunk index.",
            self.stores.rows_read.load(Ordering::Relaxed),
        );

        let times = [
            ("read", &meter.reads),
            ("write", &meter.writes),
            ("fsync", &meter.syncs),
            ("commit", &self.stores.syncs),
        ];
        let times = times.map(|(operation, histogram)| (operation, histogram.distribution()));
        let help = "Duration of reads, writes, fsyncs and commits.";
        metrics.labelled(
            Histogram,
            "dfs_disk_operation_duration_seconds",
            help,
            "operation",
            times,
        );

        // Omit the size and free space if the disk fails or hangs.
        let disk = self.disk.clone();
        let space = timeout(SPACE_WITHIN, self.world.scope.blocking(move || disk.space())).await;
        // The three results are the timeout's, the blocking task's and the disk's.
        let space = space.ok().and_then(Result::ok).and_then(Result::ok);

        let size = space.map(|space| space.capacity_bytes);
        metrics.optional(
            Gauge,
            "dfs_disk_size_bytes",
            "Size of the data directory's file system.",
            size,
        );
        let free = space.map(|space| space.available_bytes);
        metrics.optional(
            Gauge,
            "dfs_disk_free_bytes",
            "Free bytes on the data directory's file system.",
            free,
        );
    }
}

/// Adds a metadata node's Raft state and, on the leader, the progress of each member.
fn add_raft_metrics(metrics: &mut MetricSet, raft: &RaftHandle) {
    let state = raft.state();
    let progress = raft.log_progress();
    let leads_with_quorum = raft.check_leadership().is_ok();
    // A leader that has lost its quorum does not count as a known leader.
    let is_leader_known = state.leader.is_some() && (leads_with_quorum || !state.leads());

    metrics.gauge("dfs_raft_term", "The Raft term.", state.term);
    metrics.gauge(
        "dfs_raft_is_leader",
        "1 if this node is the leader and has a quorum.",
        leads_with_quorum,
    );
    metrics.gauge("dfs_raft_leader_known", "1 if this node knows a leader.", is_leader_known);

    metrics.gauge("dfs_raft_last_index", "The last log entry.", progress.last.unwrap_or(0));
    metrics.gauge(
        "dfs_raft_commit_index",
        "The last committed log entry.",
        progress.committed.unwrap_or(0),
    );
    metrics.gauge("dfs_raft_applied_index", "The last applied log entry.", state.applied);
    metrics.gauge(
        "dfs_raft_snapshot_index",
        "The last log entry in the Raft snapshot.",
        progress.snapshot.unwrap_or(0),
    );
    metrics.gauge(
        "dfs_raft_purged_index",
        "The last log entry that was purged.",
        progress.purged.unwrap_or(0),
    );

    let space = raft.own_space();
    metrics.gauge("dfs_raft_state_bytes", "The size of the metadata state.", space.state_bytes);
    metrics.gauge("dfs_raft_log_bytes", "The size of the Raft log on disk.", space.log_bytes);
    metrics.gauge(
        "dfs_raft_required_free_bytes",
        "The free space below which this node's disk counts as nearly full.",
        space.required_bytes(),
    );

    let differing_count = raft.differing_members().len();
    metrics.gauge(
        "dfs_raft_members_differing",
        "Members whose metadata differs from the others'.",
        differing_count,
    );

    let members = raft.member_progress();
    if !members.is_empty() {
        let last_index = progress.last.unwrap_or(0);
        let lag = members.iter().map(|(node, member)| {
            (node.to_string(), last_index.saturating_sub(member.matched.unwrap_or(0)))
        });
        metrics.labelled(
            Gauge,
            "dfs_raft_member_lag_entries",
            "Log entries that a member is missing.",
            "member",
            lag,
        );

        let silence_times = members.iter().filter_map(|(node, member)| {
            Some((node.to_string(), Duration::from_millis(member.silent_ms?)))
        });
        let help = "Time since a member last responded to the leader.";
        metrics.labelled(
            Gauge,
            "dfs_raft_member_last_contact_seconds",
            help,
            "member",
            silence_times,
        );
    }
}

/// Adds the cluster-wide metrics. Only the leader calls this.
///
/// Adds nothing if the cluster's summary is not available within [`OVERVIEW_WITHIN`].
async fn add_cluster_metrics(metrics: &mut MetricSet, server: &ClusterServer<'_>) {
    let Ok(cluster) = server.overview(Instant::now() + OVERVIEW_WITHIN).await else { return };

    let age = cluster.backup_age_ms.map(Duration::from_millis);
    let help = "Time since the latest metadata backup.";
    metrics.optional(Gauge, "dfs_metadata_backup_age_seconds", help, age);

    add_node_metrics(metrics, &cluster);
    add_data_metrics(metrics, &cluster);
    add_class_metrics(metrics, &cluster.classes);
    add_health_metrics(metrics, &cluster);
    add_repair_metrics(metrics, &cluster.repair);
}

/// Adds the number of storage and metadata nodes in each state.
fn add_node_metrics(metrics: &mut MetricSet, cluster: &ClusterSummary) {
    let alive = cluster.storage_alive;
    let suspect = cluster.storage_suspect;
    let dead = cluster.storage_dead;
    let unknown = cluster.storage_nodes.saturating_sub(alive + suspect + dead);
    let states = [("alive", alive), ("suspect", suspect), ("dead", dead), ("unknown", unknown)];
    metrics.labelled(Gauge, "dfs_storage_nodes", "Registered storage nodes.", "state", states);

    add_outage_metrics(metrics, cluster);

    let unreachable_count =
        cluster.storage_troubled.iter().filter(|node| node.unreachable.is_some()).count();
    metrics.gauge(
        "dfs_storage_nodes_unreachable",
        "Storage nodes that are alive, but that others cannot reach.",
        unreachable_count,
    );
    let draining_count =
        cluster.storage_troubled.iter().filter(|node| node.mode == NodeMode::Draining).count();
    metrics.gauge(
        "dfs_storage_nodes_draining",
        "Storage nodes that are draining or drained.",
        draining_count,
    );

    metrics.gauge("dfs_metadata_nodes", "Metadata nodes.", cluster.metadata_nodes);
    metrics.gauge(
        "dfs_metadata_nodes_responding",
        "Metadata nodes that are responding.",
        cluster.metadata_responding,
    );
}

/// Adds the space of each class of disks. There are no samples if the cluster has only one class.
fn add_class_metrics(metrics: &mut MetricSet, classes: &[ClassSpace]) {
    let mut add = |name, help, value: fn(&ClassSpace) -> Option<u64>| {
        let samples =
            classes.iter().filter_map(|space| Some((space.class.to_string(), value(space)?)));
        metrics.labelled(Gauge, name, help, "class", samples);
    };

    add("dfs_class_capacity_bytes", "Size of the disks of a class.", |space| {
        Some(space.capacity_bytes)
    });
    add("dfs_class_available_bytes", "Free space on the disks of a class.", |space| {
        Some(space.available_bytes)
    });
    let help = "Bytes of copies on the disks of a class that prefer the other class.";
    add("dfs_wrong_class_bytes", help, |space| space.wrong_class_bytes);
}

/// Adds how much data the cluster stores, the lag of its mirrors, and its free space.
fn add_data_metrics(metrics: &mut MetricSet, cluster: &ClusterSummary) {
    metrics.gauge("dfs_files", "Committed files.", cluster.files);
    metrics.gauge(
        "dfs_chunks",
        "Chunks, including those in open uploads and in the trash.",
        cluster.chunks,
    );
    metrics.gauge(
        "dfs_file_bytes",
        "Bytes of committed files, without replication.",
        cluster.file_bytes,
    );

    let help = "Bytes of deleted and replaced files that can be restored, without replication.";
    metrics.gauge("dfs_restorable_bytes", help, cluster.restorable_bytes);
    let help = "Bytes held only by snapshots, without replication.";
    metrics.gauge("dfs_snapshot_bytes", help, cluster.snapshot_bytes);

    let coding = cluster.coding.unwrap_or_default();
    let stages = [
        ("building", coding.building_bytes),
        ("coded", coding.coded_bytes),
        ("leaving", coding.leaving_bytes),
    ];
    metrics.labelled(
        Gauge,
        "dfs_erasure_bytes",
        "Bytes of data with parity, by stage.",
        "stage",
        stages,
    );
    metrics.gauge(
        "dfs_erasure_parity_bytes",
        "Bytes of parity for erasure-coded data.",
        coding.parity_bytes,
    );

    // Label mirrors by inode id. Anyone can read metrics without a certificate, so they must not
    // reveal names. `dfs-cli mirror status --json` shows the ids.
    let lags = cluster
        .mirrors
        .iter()
        .filter_map(|mirror| Some((mirror.place.root.to_string(), mirror.lag()?.as_secs())));
    metrics.labelled(
        Gauge,
        "dfs_mirror_lag_seconds",
        "Age of the last complete snapshot of a target, or of a source's oldest copy.",
        "inode",
        lags,
    );

    let help =
        "Bytes that no file uses and that storage nodes have not deleted yet, without replication.";
    metrics.gauge("dfs_pending_deletion_bytes", help, cluster.pending_deletion_bytes);
    metrics.gauge("dfs_open_uploads", "Uploads in progress.", cluster.open_uploads);

    metrics.gauge(
        "dfs_cluster_available_bytes",
        "Free bytes on all live storage nodes.",
        cluster.available_bytes,
    );
    metrics.gauge(
        "dfs_cluster_usable_bytes",
        "Space for files with the default replication.",
        cluster.usable.total_bytes,
    );
    metrics.gauge(
        "dfs_cluster_usable_free_bytes",
        "Remaining space for files.",
        cluster.usable.free_bytes,
    );
    metrics.gauge(
        "dfs_cluster_capacity_bytes",
        "Total capacity of all live storage nodes.",
        cluster.capacity_bytes,
    );
}

/// Adds the cluster's overall health, and the kinds of problems that it has.
fn add_health_metrics(metrics: &mut MetricSet, cluster: &ClusterSummary) {
    metrics.gauge(
        "dfs_healthy",
        "1 if the leader reports no problem that needs an operator.",
        cluster.is_healthy(),
    );

    let family = metrics.family(
        Gauge,
        "dfs_problems",
        "1 for each kind of problem that the leader reports.",
    );
    let kinds =
        cluster.problems.iter().map(|problem| (problem.kind().name(), problem.severity().word()));
    for (kind, level) in kinds.collect::<BTreeSet<_>>() {
        family.add(&[("kind", kind), ("level", level)], true);
    }

    let family = metrics.family(
        Gauge,
        "dfs_survived_failures",
        "Number of further disks, hosts, racks or zones that can fail; absent while unknown.",
    );
    for (data, survival) in [("all", cluster.survival.all), ("coded", cluster.survival.coded)] {
        let Some(tolerance) = survival.tolerance() else { continue };
        for (domain, failures) in tolerance.by_name() {
            family.add(&[("data", data), ("domain", domain)], failures);
        }
    }
}

/// Adds the hosts, disks, nodes and gateways that are down, unless they are in maintenance.
///
/// Each outage appears in only one metric. For example, the nodes of a host that is down are not
/// also listed as dead.
fn add_outage_metrics(metrics: &mut MetricSet, cluster: &ClusterSummary) {
    // Each entry is a label and the value `true`, which is exported as 1.
    let mut down_hosts = Vec::new();
    let mut failed_disks = Vec::new();
    for problem in &cluster.problems {
        match problem {
            Problem::HostDown(outage) => down_hosts.push((outage.host.clone(), true)),
            Problem::DiskFailed(node) => failed_disks.push((cluster.label(*node), true)),
            _ => {}
        }
    }

    metrics.labelled(
        Gauge,
        "dfs_host_down",
        "1 for each host on which nothing responds.",
        "host",
        down_hosts,
    );
    metrics.labelled(
        Gauge,
        "dfs_disk_failed",
        "1 for each disk that its host's service reports as failed.",
        "disk",
        failed_disks,
    );

    let dead_nodes = cluster.degraded_storage().filter(|node| node.health == Health::Dead);
    let dead_nodes = dead_nodes.map(|node| (cluster.label(node.address.node), true));
    let help =
        "1 for each other storage node that is dead, unless it is draining or in maintenance.";
    metrics.labelled(Gauge, "dfs_storage_node_dead", help, "node", dead_nodes);

    // Excused members and gateways are those in maintenance.
    let members = cluster.degraded_members().map(|member| member.address.node);
    let members = members.filter(|node| !cluster.excused_members.contains(node));
    let help =
        "1 for each metadata node that does not count, unless its host is down or in maintenance.";
    metrics.labelled(
        Gauge,
        "dfs_metadata_node_degraded",
        help,
        "node",
        members.map(|node| (NodeName::metadata(node).to_string(), true)),
    );

    let running_count =
        cluster.gateways.iter().filter(|gateway| gateway.is_running == Some(true)).count();
    let down_count = cluster.gateways.iter().filter(|gateway| gateway.is_missing()).count();
    let gateways = [("running", running_count), ("down", down_count)];
    metrics.labelled(
        Gauge,
        "dfs_gateways",
        "S3 gateways on joined machines. A gateway in maintenance does not count as down.",
        "state",
        gateways,
    );

    let has_maintenance = cluster
        .storage_troubled
        .iter()
        .any(|node| matches!(node.mode, NodeMode::Maintenance { .. }))
        || !cluster.excused_members.is_empty()
        || cluster.gateways.iter().any(|gateway| gateway.is_excused);
    metrics.gauge("dfs_maintenance", "1 while a node is in maintenance.", has_maintenance);
}

/// Adds the repair backlog and the progress of repair.
///
/// A new leader omits the values until it has listened to heartbeats for long enough to detect dead
/// nodes (`repair.listened`).
fn add_repair_metrics(metrics: &mut MetricSet, repair: &RepairSummary) {
    let mut add = |kind, name, help, value: u64| {
        metrics.optional(kind, name, help, repair.listened.then_some(value));
    };

    let help = "1 if more groups are waiting than the backlog can hold; the other numbers are \
                then too low.";
    add(Gauge, "dfs_repair_backlog_full", help, u64::from(repair.more));

    add(
        Gauge,
        "dfs_repair_chunks_underreplicated",
        "Chunks with too few live copies.",
        repair.chunks_below,
    );
    add(
        Gauge,
        "dfs_repair_chunks_unavailable",
        "Chunks without a live copy.",
        repair.chunks_unavailable,
    );
    add(
        Gauge,
        "dfs_repair_chunks_with_last_copy",
        "Chunks with one live copy that should have more.",
        // `lacking` counts chunks by their number of live replicas.
        repair.lacking.0[1],
    );
    add(
        Gauge,
        "dfs_repair_files_underreplicated",
        "Files with under-replicated chunks.",
        repair.files_below,
    );
    add(
        Gauge,
        "dfs_repair_files_unavailable",
        "Files with unavailable chunks.",
        repair.files_unavailable,
    );

    add(Gauge, "dfs_repair_copies_missing", "Missing copies.", repair.copies_missing);
    add(Gauge, "dfs_repair_missing_bytes", "Bytes of the missing copies.", repair.bytes_missing);
    add(Gauge, "dfs_repair_copies_running", "Copies in progress.", repair.copies_under_way);
    add(Counter, "dfs_repair_copies_total", "Copies made under this leader.", repair.copies_made);
    add(
        Counter,
        "dfs_rebalance_bytes_total",
        "Bytes that this leader has ordered to be moved.",
        repair.balance.bytes,
    );

    let help = "Attempts to make a copy that failed or timed out under this leader.";
    add(Counter, "dfs_repair_copies_failed_total", help, repair.orders_failed);
    let help = "Groups that were missing from an index under this leader; more than 0 is a bug.";
    add(Counter, "dfs_repair_unindexed_groups_total", help, repair.unindexed_groups);
}

/// Adds the space, health and load of a storage node's chunk store.
fn add_store_metrics(metrics: &mut MetricSet, node: &StorageNode) {
    let load = node.store.load();
    metrics.gauge(
        "dfs_store_capacity_bytes",
        "Size of the chunk store's file system.",
        load.capacity_bytes,
    );
    metrics.gauge("dfs_store_available_bytes", "Free bytes for chunks.", load.available_bytes);
    metrics.gauge("dfs_store_chunk_bytes", "Bytes of stored chunks.", load.chunk_bytes);
    metrics.gauge("dfs_store_chunks", "Stored chunks.", load.chunk_count);

    let help =
        "1 if the store accepts no chunks because its disk is full, has failed or is hanging.";
    metrics.gauge("dfs_store_refuses_chunks", help, load.refuses_chunks);
    metrics.gauge("dfs_store_disk_hangs", "1 while the disk is not responding.", load.disk_hangs);

    let checks = node.store.checks();
    let help = "Chunks that scrubbing, repair or `verify` read in full and found intact.";
    metrics.counter("dfs_chunks_checked_total", help, checks.intact);
    metrics.counter("dfs_chunks_damaged_total", "Chunks that were found damaged.", checks.damaged);
    let help = "Chunk reads for which the disk returned an error.";
    metrics.counter("dfs_chunk_read_errors_total", help, checks.read_errors);

    metrics.gauge("dfs_chunk_writes", "Chunk writes in progress.", load.writes);
    metrics.gauge("dfs_chunk_reads", "Chunk reads in progress.", load.reads);
    metrics.gauge(
        "dfs_pending_copies",
        "Copies that this node has yet to make on other nodes.",
        node.replicator.pending(),
    );
}

/// Adds the number and duration of a storage node's heartbeats.
fn add_heartbeat_metrics(metrics: &mut MetricSet, meter: &HeartbeatMeter) {
    let latencies = meter.answered.distribution();
    let outcomes = [("done", latencies.count()), ("failed", meter.failed.load(Ordering::Relaxed))];
    metrics.labelled(
        Counter,
        "dfs_heartbeats_total",
        "Heartbeats to the metadata leader.",
        "outcome",
        outcomes,
    );

    let help = "Duration of successful heartbeats, including the search for the leader.";
    metrics.optional(Histogram, "dfs_heartbeat_duration_seconds", help, Some(latencies));
}

/// Adds the number, size and duration of a storage node's completed transfers.
fn add_transfer_metrics(metrics: &mut MetricSet, traffic: Traffic) {
    let kinds = [("read", traffic.reads), ("write", traffic.writes), ("repair", traffic.repairs)];

    let help =
        "Completed chunk transfers: client reads and writes, and copies ordered by the leader.";
    metrics.labelled(
        Counter,
        "dfs_transfers_total",
        help,
        "kind",
        kinds.map(|(kind, totals)| (kind, totals.count)),
    );

    let bytes = kinds.map(|(kind, totals)| (kind, totals.bytes));
    metrics.labelled(
        Counter,
        "dfs_transfer_bytes_total",
        "Bytes in completed chunk transfers.",
        "kind",
        bytes,
    );

    let times = kinds.map(|(kind, totals)| (kind, Duration::from_micros(totals.time_us)));
    metrics.labelled(
        Counter,
        "dfs_transfer_seconds_total",
        "Duration of completed chunk transfers.",
        "kind",
        times,
    );
}
