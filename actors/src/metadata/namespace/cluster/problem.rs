//! Gathers the facts from which `dfs_core::health` derives the cluster's problems.
//!
//! `ClusterSummary::diagnosed` later adds the problems that follow from the summary's own fields.

use super::ClusterServer;
use crate::metadata::namespace::SCAN_KEPT_PER_ROW;
use dfs_core::health::liveness::NodeStatus;
use dfs_core::model::WithdrawalKind;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::capacity::StorageLoad;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::{Health, MetadataNodeInfo, QuotaInfo};
use dfs_core::wire::problem::Problem;
use dfs_core::{health, placement};
use dfs_engine::raft::StateView;
use dfs_metadata::{self as meta, NodeRecord, StateError};
use dfs_transport::lock::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a quota scan is cached. It reads every quota, and dashboards poll every few seconds.
const QUOTA_COUNT_KEPT: Duration = Duration::from_secs(10);
/// Timeout for a quota scan. After a timeout, the result covers only the quotas read so far.
const QUOTA_COUNT_WITHIN: Duration = Duration::from_millis(300);
/// How long the missed events of a target are a problem.
const GAP_SHOWN: Duration = Duration::from_secs(24 * 60 * 60);

/// The results of the last scans for problems, and when each finished.
#[derive(Default)]
pub(super) struct ProblemScans {
    /// The keys that expire.
    expiring_keys: Mutex<Option<(meta::ExpiryScan, Instant)>>,
    /// The buckets whose mode admits everybody.
    open_buckets: Mutex<Option<(meta::OpenBuckets, Instant)>>,
    /// The quotas that are nearly full, or that waste space.
    full_quotas: Mutex<Option<QuotaScan>>,
}

#[derive(Clone, Debug)]
struct QuotaScan {
    finished_at: Instant,
    problems: Vec<Problem>,
}

/// The leader's view of all nodes in the cluster.
#[derive(Clone, Copy)]
pub(super) struct ClusterNodes<'n> {
    pub metadata: &'n [MetadataNodeInfo],
    pub registered: &'n [NodeRecord],
    /// The status of each registered storage node, in the same order.
    pub status: &'n [NodeStatus],
}

impl<'n> ClusterNodes<'n> {
    /// Returns the live storage nodes, each with its last reported load.
    fn alive(self) -> impl Iterator<Item = (&'n NodeRecord, StorageLoad)> {
        let alive = self
            .registered
            .iter()
            .zip(self.status)
            .filter(|(_, status)| status.health == Health::Alive);
        alive.filter_map(|(record, status)| Some((record, status.load?)))
    }
}

/// Maximum number of waiting journals that a summary lists.
const JOURNALS_LISTED_MAX: usize = 8;

impl ClusterServer<'_> {
    /// Returns the cluster's problems that need extra queries, such as full quotas or expiring
    /// keys.
    ///
    /// `has_single_copies` is true if some data has a replication factor of one.
    pub(super) async fn problems(
        &self,
        nodes: ClusterNodes<'_>,
        has_single_copies: bool,
        deadline: Instant,
    ) -> Result<Vec<Problem>, Refusal> {
        let read = |view: &StateView| {
            Ok::<_, StateError>((
                meta::cluster(view)?,
                meta::counters(view)?,
                meta::format_level(view)?,
            ))
        };
        let (cluster, totals, level) = self.raft.read_local(read).await?;
        let (cluster, settings) = cluster.ok_or(Refusal::Unavailable)?;
        let quorum = WriteQuorum::new(settings.replication, totals.topology, &settings);

        // Count the storage nodes that refuse this leader because they know of a later metadata
        // recovery.
        let newer_nodes = self.endpoint.newer_storage_nodes();
        let refusing_nodes =
            nodes.registered.iter().filter(|record| newer_nodes.contains(&record.node)).count()
                as u64;

        let newest_level = self.endpoint.build().levels.newest;
        let late_schedules = self.raft.read_local(|view| meta::late_schedules(view)).await?;

        let ancestry = self.raft.read_local(|view| meta::ancestry(view)).await?;
        let unrecovered = self.backups.unrecovered(cluster.history, &ancestry);

        // Report early freeing for as long as somebody may miss the files.
        let grace = Duration::from_millis(settings.delete_grace_ms);
        let is_recent = |time| self.raft.cluster_time().since(time) < grace;

        let checks = [
            (totals.trash.is_at_risk && totals.removed_bytes > 0).then_some(Problem::TrashAtRisk),
            totals.trash.freed_early_at.is_some_and(is_recent).then_some(Problem::TrashFreedEarly),
            (!unrecovered.is_empty()).then_some(Problem::BackupsNotRecovered(unrecovered)),
            health::clock_problem(self.leader.now(), self.raft.member_clocks()),
            (late_schedules > 0).then_some(Problem::SnapshotsLate(late_schedules)),
            self.backups.is_overdue().then_some(Problem::NoRecentBackup),
            totals.history.outdated_by.map(Problem::MetadataOutdated),
            (refusing_nodes > 0).then_some(Problem::HistoryRefused(refusing_nodes)),
            self.upload_refusal(quorum, deadline).await?.map(Problem::UploadsRefused),
            (has_single_copies || settings.replication == 1).then_some(Problem::SingleCopies),
            (level < newest_level).then_some(Problem::UpgradeNotFinalized(newest_level)),
        ];
        let mut problems: Vec<Problem> = checks.into_iter().flatten().collect();

        problems.extend(self.quota_problems().await);
        problems.extend(health::write_problems(&settings, quorum, totals.topology.hosts()));
        problems.extend(health::limit_problems(totals.revocations, totals.sessions));
        problems.extend(self.node_problems(nodes, settings.expects_removed_domains(level)).await?);
        problems.extend(self.memory.gateway_load.problems());
        problems.extend(self.pausing.problem());

        let journals =
            self.waiting_journals.lock().iter().take(JOURNALS_LISTED_MAX).cloned().collect();
        problems.extend((!Vec::is_empty(&journals)).then_some(Problem::JournalsWaiting(journals)));
        let host_with_key = self.raft.storage_nodes().described().host_with_recovery_key();
        problems.extend(host_with_key.map(Problem::RecoveryKeyOnHost));
        let is_recovered = cluster.history.is_recovered();
        problems.extend(self.key_problems(nodes, is_recovered).await?);
        problems.extend(self.expiry_problems().await?);
        problems.extend(self.bucket_problem().await?);
        problems
            .extend(self.delivery_problems(Duration::from_millis(settings.dead_after_ms)).await?);
        Ok(problems)
    }

    /// Reports the targets that are more than `lag_max` behind or have missed events, and this
    /// node's audit log if it fails.
    async fn delivery_problems(&self, lag_max: Duration) -> Result<Vec<Problem>, Refusal> {
        let now = self.leader.now();
        let mut problems = Vec::new();
        for target in self.raft.look_up_local(meta::targets).await? {
            let name = target.settings.name;
            if target.last_gap.is_some_and(|time| now.since(time) < GAP_SHOWN) {
                problems.push(Problem::TargetMissedEvents(name.clone()));
            }
            let progress = self.deliveries.progress(&name, now);
            if progress.lag > lag_max {
                problems.push(Problem::TargetLags(name, progress));
            }
        }

        if self.raft.audit().is_failing.load(Ordering::Relaxed) {
            problems.extend(self.raft.state().leader.map(|own| Problem::AuditLogFails(own.node)));
        }
        Ok(problems)
    }

    /// Returns why an upload that needs `quorum` would be refused now, if it would be.
    async fn upload_refusal(
        &self,
        quorum: WriteQuorum,
        deadline: Instant,
    ) -> Result<Option<Refusal>, Refusal> {
        // A node that is catching up keeps the leader in office, but commits nothing.
        let majority = self.raft.majority();
        if !majority.holds() {
            return Ok(Some(majority.refusal()));
        }
        if !self.raft.has_space() {
            return Ok(Some(Refusal::MetadataFull));
        }

        let root = self.raft.read_local(|view| meta::root_quota(view)).await?;
        if let Some(excess) = root.and_then(|quota| quota.exhausted()) {
            return Ok(Some(Refusal::QuotaExceeded(Box::new(excess))));
        }

        // Try a placement on the storage nodes that are not being drained or removed.
        let candidates =
            self.watcher.candidates(self.raft.storage_nodes().placeable(), deadline).await?;
        let Err(shortage) = placement::check(&candidates, quorum) else { return Ok(None) };
        Ok(Some(self.survey.explain_shortage(shortage.into(), quorum, deadline).await))
    }

    /// Returns the problems of Raft members and of the storage nodes' disks.
    ///
    /// With `counts_removed`, the majority must be spread as well as the removed nodes allowed.
    async fn node_problems(
        &self,
        nodes: ClusterNodes<'_>,
        counts_removed: bool,
    ) -> Result<Vec<Problem>, Refusal> {
        let members_min = health::MACHINES_MIN as usize;
        let removed_members = if counts_removed && nodes.metadata.len() < members_min {
            self.raft.read_local(move |view| meta::removed_members(view, members_min)).await?
        } else {
            Vec::new()
        };

        let registry = self.raft.storage_nodes();
        let removed = registry.on_removed_hosts().filter(|_| counts_removed);
        let disks = nodes.registered.iter().chain(removed);
        let locator =
            health::Locator(disks.map(|node| (node.address.ip(), &node.location)).collect());
        let members_with_full_disks = self.raft.full_members();
        let mut problems = health::member_problems(
            nodes.metadata,
            &members_with_full_disks,
            &removed_members,
            &locator,
        );

        let low_members = self.raft.low_members();
        if !low_members.is_empty() {
            problems.push(Problem::MetadataDisksLow(low_members));
        }

        problems.extend(health::indispensable_domain(nodes.metadata, &locator));

        let loads: Vec<_> = nodes
            .alive()
            .map(|(record, load)| health::LiveDisk { node: record.node, mode: record.mode, load })
            .collect();
        problems.extend(health::disk_problems(&loads));
        Ok(problems)
    }

    /// Returns the problems with issuers, keys and certificates.
    ///
    /// `is_recovered` is true if the metadata has ever been recovered.
    async fn key_problems(
        &self,
        nodes: ClusterNodes<'_>,
        is_recovered: bool,
    ) -> Result<Vec<Problem>, Refusal> {
        let (issuers, can_sign) = self
            .raft
            .read_local(|view| {
                meta::issuers(view).map(|issuers| (issuers, meta::signing_issuer(view).is_ok()))
            })
            .await?;
        let hosts = self.raft.storage_nodes().staying_hosts();
        let mut problems =
            health::joining_problems(&issuers, can_sign, nodes.metadata.len() as u64, hosts as u64);

        // A recovery from a backup can lose keys and secrets.
        if is_recovered {
            let hostless_nodes = self
                .raft
                .read_local(|view| meta::nodes_without_host(view, view.storage_nodes()))
                .await?;
            if !hostless_nodes.is_empty() {
                problems.push(Problem::KeysUnknown(hostless_nodes));
            }

            let admission_waits = self.raft.read_local(|view| meta::admission_waits(view)).await?;
            problems.extend(health::admission_problems(admission_waits));

            for kind in WithdrawalKind::ALL {
                if self.raft.read_local(move |view| meta::is_unconfirmed(view, kind)).await? {
                    problems.push(Problem::RecoveryUnconfirmed(kind));
                }
            }

            if self.raft.read_local(|view| meta::lacks_key_secret(view)).await? {
                problems.push(Problem::AccessSecretLost);
            }
        }

        // Look for certificates that expire soon.
        let leader = nodes.metadata.iter().filter(|member| member.leads);
        let own_expiry = leader.map(|member| {
            (NodeName::metadata(member.address.node), self.endpoint.certificate_expires())
        });
        let storage_expiries = nodes.alive().filter_map(|(node, load)| {
            Some((NodeName::storage(node.node), load.certificate_expires?))
        });
        let authority_expiry = self.endpoint.authority_expires();
        let now = self.leader.now();
        problems.extend(health::certificate_problems(
            authority_expiry,
            own_expiry.chain(storage_expiries),
            now,
        ));

        Ok(problems)
    }

    /// Reports users' keys that expire because nobody uses them. The result is cached.
    async fn expiry_problems(&self) -> Result<Vec<Problem>, Refusal> {
        let last_scan = self.memory.scans.expiring_keys.lock().clone();
        if let Some((scan, finished_at)) = last_scan
            && finished_at.elapsed() < SCAN_KEPT_PER_ROW * scan.key_count
        {
            return Ok(scan.problems);
        }

        let now = self.leader.now();
        let scan = self.raft.read_local(move |view| meta::scan_expiries(view, now)).await?;
        *self.memory.scans.expiring_keys.lock() = Some((scan.clone(), Instant::now()));
        Ok(scan.problems)
    }

    /// Reports private buckets that a shared mount shows to everybody. The result is cached.
    async fn bucket_problem(&self) -> Result<Option<Problem>, Refusal> {
        let last_scan = self.memory.scans.open_buckets.lock().clone();
        let buckets = match last_scan {
            Some((buckets, finished_at))
                if finished_at.elapsed() < SCAN_KEPT_PER_ROW * buckets.searched =>
            {
                buckets
            }
            _ => {
                let buckets = self.raft.read_local(|view| meta::open_buckets(view)).await?;
                *self.memory.scans.open_buckets.lock() = Some((buckets.clone(), Instant::now()));
                buckets
            }
        };
        Ok((buckets.count > 0).then_some(Problem::BucketModesOpen(buckets.count, buckets.names)))
    }

    /// Reports quotas that are nearly full or that waste space. The result is cached.
    async fn quota_problems(&self) -> Vec<Problem> {
        let last_scan = self.memory.scans.full_quotas.lock().clone();
        if let Some(scan) = last_scan
            && scan.finished_at.elapsed() < QUOTA_COUNT_KEPT
        {
            return scan.problems;
        }

        let mut full_count = 0;
        let mut wasteful_count = 0;
        let mut most_wasteful: Option<QuotaInfo> = None;
        let scan = self.for_each_quota(|quota| {
            full_count += u64::from(quota.is_nearly_full());
            if quota.is_wasteful() {
                wasteful_count += 1;
                if most_wasteful
                    .as_ref()
                    .is_none_or(|worst| quota.unused_bytes > worst.unused_bytes)
                {
                    most_wasteful = Some(quota);
                }
            }
        });
        // After a timeout, report on the quotas that were read so far.
        let _ = timeout(QUOTA_COUNT_WITHIN, scan).await;

        let mut problems = Vec::new();
        if full_count > 0 {
            problems.push(Problem::QuotasNearlyFull(full_count));
        }
        if let Some(quota) = most_wasteful {
            let read = self.raft.read_local(move |view| meta::wasteful_files(view, &quota));
            let files = timeout(QUOTA_COUNT_WITHIN, read)
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or_default();
            problems.push(Problem::WastefulFiles(wasteful_count, files));
        }

        *self.memory.scans.full_quotas.lock() =
            Some(QuotaScan { finished_at: Instant::now(), problems: problems.clone() });
        problems
    }
}
