//! The phases of the benchmark: what each does to the cluster, and what it records.

use super::load::{ClientLoad, LoadTotals};
use crate::failed;
use crate::report::{Recorder, Unit};
use crate::synthetic;
use crate::testbed::workspace::remove_tree;
use crate::testbed::{ClusterProcess, DiskCheck, MEMBERS, Testbed};
use clap::ValueEnum;
use dfs_client::Admin;
use dfs_client::diagnosis::Diagnosis;
use dfs_client::failure::Failure;
use dfs_core::limit::BACKUP_NODES;
use dfs_core::settings::{ClusterSettings, SettingChange, SettingKey};
use dfs_core::types::id::{NodeId, NodeName};
use dfs_core::wire::metadata::{ClusterSummary, Health, StorageNodeInfo};
use dfs_core::wire::problem::{Problem, ProblemKind, Severity};
use dfs_transport::world::World;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub const ROWS_READ: &str = "dfs_database_rows_read_total";
const BYTES_WRITTEN: &str = "dfs_disk_bytes_total{operation=\"write\"}";
pub const APPLIED_INDEX: &str = "dfs_raft_applied_index";
const SNAPSHOT_INDEX: &str = "dfs_raft_snapshot_index";

/// The commands to time, each with the command that undoes it.
const COMMANDS: [(&str, Option<&str>); 5] = [
    ("status", None),
    ("fsck", None),
    ("why storage-1", None),
    ("erasure status", None),
    ("maintenance --host h2", Some("maintenance --host h2 --cancel")),
];
/// How often a quick command runs. Its fastest run counts.
const COMMAND_RUNS: u32 = 3;
/// A command that takes longer than this runs only once.
const QUICK_COMMAND: Duration = Duration::from_secs(2);
/// The number of changes between two backups.
const BACKUP_CHANGES: u64 = 1000;
/// The interval of backups while the benchmark waits for one.
const SHORT_BACKUP_INTERVAL_MS: u64 = 5000;

/// A group of measurements that the user can choose.
///
/// The phases run in this order. Repair is last, because its host stays dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Phase {
    /// All storage nodes compare their disks with the metadata at the start, as after a power cut.
    DiskCheck,
    /// The work of a cluster without clients.
    Idle,
    /// The administrator's commands on a healthy cluster.
    Commands,
    /// The bytes that backups write for a fixed number of changes.
    Backup,
    /// Small writes and `stat` without background work.
    Load,
    /// The start of a follower after SIGKILL.
    Restart,
    /// A Raft snapshot on the leader, under load.
    Snapshot,
    /// A follower that starts with an empty disk, under load.
    Follower,
    /// The time from the leader's crash until the cluster is healthy.
    Election,
    /// The beginning of a dead host's repair, alone and under load.
    Repair,
}

impl Phase {
    /// Returns the phase's name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no phase is hidden").get_name().to_owned()
    }
}

/// Runs phases on one cluster. No method limits its own time.
pub struct PhaseRunner<'t> {
    pub recorder: &'t Recorder,
    testbed: &'t Testbed,
    load: ClientLoad<'t>,
    duration: Duration,
    /// The speed of clients without background work, once it is measured.
    baseline: Cell<Option<LoadTotals>>,
}

impl<'t> PhaseRunner<'t> {
    pub fn new(
        world: &'t World,
        testbed: &'t Testbed,
        recorder: &'t Recorder,
        duration: Duration,
    ) -> PhaseRunner<'t> {
        let load = ClientLoad { world, testbed };
        PhaseRunner { recorder, testbed, load, duration, baseline: Cell::new(None) }
    }

    /// Starts the storage nodes, waits for a healthy cluster with all backups, and reads a file.
    pub async fn start(&self, disk_check: DiskCheck) -> Result<(), Failure> {
        // No leader has seen the generated files, so the balancer would read them all during the
        // first phases. It would also even out the disks, which report very different sizes.
        self.set(SettingKey::RebalanceMibPerS, 0).await?;

        // The nodes have new addresses, which the leader accepts only once they are suspect. On a
        // slow machine, they must not count as dead before they have registered.
        self.set(SettingKey::DeadAfterMs, SettingKey::DeadAfterMs.setting().max).await?;
        self.wait_for_disks(|nodes| nodes.iter().all(|node| node.health != Health::Unknown))
            .await?;
        self.testbed.start_storage(disk_check)?;

        let start = Instant::now();
        let leader = self.leader().await?;
        let is_checked = |node: &StorageNodeInfo| node.load.is_some_and(|load| !load.is_unchecked);
        self.wait_for_disks(|nodes| nodes.iter().all(is_checked)).await?;
        self.recorder.time("first start: all disks ready", start.elapsed());
        self.set(SettingKey::DeadAfterMs, ClusterSettings::default().dead_after_ms).await?;

        // A generated mirror is late until its first real round.
        let is_expected = |problem: &Problem| {
            problem.severity() == Severity::Notice || problem.kind() == ProblemKind::MirrorLate
        };
        self.wait_for(|status| {
            status.problems.iter().all(is_expected) && status.backups as usize >= BACKUP_NODES
        })
        .await?;
        self.recorder.time("first start: healthy, with backups", start.elapsed());
        self.recorder.time("first start: leader's CPU", self.cpu_time(leader));

        let file = self.testbed.size.files - 1;
        let content = self.testbed.client.get(&synthetic::file_name(file)).await?;
        if content == synthetic::content(file) {
            Ok(())
        } else {
            Err(failed("read the wrong data"))
        }
    }

    pub async fn run(&self, phase: Phase) -> Result<(), Failure> {
        match phase {
            // The start has measured it.
            Phase::DiskCheck => Ok(()),
            Phase::Idle => self.idle().await,
            Phase::Commands => self.commands().await,
            Phase::Backup => self.backup().await,
            Phase::Load => self.baseline().await.map(drop),
            Phase::Restart => self.restart().await,
            Phase::Snapshot => self.snapshot().await,
            Phase::Follower => self.new_follower().await,
            Phase::Election => self.election().await,
            Phase::Repair => self.repair().await,
        }
    }

    async fn idle(&self) -> Result<(), Failure> {
        let leader = self.leader().await?;
        let counters = [
            ("idle: leader's rows read", ROWS_READ),
            ("idle: leader's bytes written", BYTES_WRITTEN),
            ("idle: log entries", APPLIED_INDEX),
        ];
        let mut initial_values = Vec::new();
        for (_, series) in counters {
            initial_values.push(self.testbed.metric(leader, series).await?);
        }

        let cpu_before = self.cpu_time(leader);
        sleep(self.duration).await;
        let cores =
            self.cpu_time(leader).saturating_sub(cpu_before).div_duration_f64(self.duration);
        self.recorder.record("idle: leader's CPU", cores, Unit::Cores);

        for ((name, series), initial_value) in counters.into_iter().zip(initial_values) {
            let growth = self.testbed.metric(leader, series).await? - initial_value;
            self.recorder.record(name, growth / self.duration.as_secs_f64(), Unit::PerSecond);
        }
        Ok(())
    }

    async fn commands(&self) -> Result<(), Failure> {
        for (line, undo) in COMMANDS {
            if let Err(failure) = self.time_command(line, undo).await {
                self.recorder.fail(line, &failure);
            }
        }
        Ok(())
    }

    async fn time_command(&self, line: &str, undo: Option<&str>) -> Result<(), Failure> {
        let leader = self.leader().await?;
        let mut time_min = Duration::MAX;
        let mut rows_min = f64::MAX;

        for _ in 0..COMMAND_RUNS {
            let rows_before = self.testbed.metric(leader, ROWS_READ).await?;
            time_min = time_min.min(self.run_command(line).await?);
            rows_min = rows_min.min(self.testbed.metric(leader, ROWS_READ).await? - rows_before);

            if let Some(undo) = undo {
                self.run_command(undo).await?;
            }
            if time_min > QUICK_COMMAND {
                break;
            }
        }

        self.recorder.time(line, time_min);
        self.recorder.record(&format!("{line}: rows read"), rows_min, Unit::Count);
        Ok(())
    }

    /// Runs `dfs-cli` with the arguments in `line`, and returns how long it took.
    async fn run_command(&self, line: &str) -> Result<Duration, Failure> {
        let mut command = tokio::process::Command::from(self.testbed.command());
        command.args(line.split(' ')).kill_on_drop(true);

        let start = Instant::now();
        let output = command.output().await.map_err(failed)?;
        if output.status.success() {
            return Ok(start.elapsed());
        }
        Err(failed(format!("{}; {}", output.status, String::from_utf8_lossy(&output.stderr))))
    }

    async fn backup(&self) -> Result<(), Failure> {
        // Back up the earlier changes first, so that they do not count.
        self.refresh_backups().await?;
        let bytes_before = self.storage_bytes_written().await?;

        self.load.create_empty_files(BACKUP_CHANGES).await?;
        self.refresh_backups().await?;

        let bytes = self.storage_bytes_written().await? - bytes_before;
        self.recorder.record(&format!("backups of {BACKUP_CHANGES} changes"), bytes, Unit::Bytes);
        Ok(())
    }

    /// Shortens the interval of backups until each holder has stored a new one.
    async fn refresh_backups(&self) -> Result<(), Failure> {
        let start = Instant::now();
        let has_new_backup = |node: &&StorageNodeInfo| {
            let age_ms = node.load.and_then(|load| Some(load.backup_age_ms? + node.silent_ms?));
            age_ms.is_some_and(|age_ms| Duration::from_millis(age_ms) < start.elapsed())
        };

        self.set(SettingKey::BackupIntervalMs, SHORT_BACKUP_INTERVAL_MS).await?;
        self.wait_for_disks(|nodes| nodes.iter().filter(has_new_backup).count() >= BACKUP_NODES)
            .await?;
        self.set(SettingKey::BackupIntervalMs, ClusterSettings::default().backup_interval_ms).await
    }

    async fn storage_bytes_written(&self) -> Result<f64, Failure> {
        let mut bytes = 0.0;
        for node in self.testbed.size.nodes() {
            bytes += self.testbed.metric(NodeName::storage(node), BYTES_WRITTEN).await?;
        }
        Ok(bytes)
    }

    /// Returns the speed of clients without background work. The first call measures it.
    async fn baseline(&self) -> Result<LoadTotals, Failure> {
        if let Some(baseline) = self.baseline.get() {
            return Ok(baseline);
        }

        // Open the connections and warm the caches first.
        self.load.run(self.duration / 4, || false).await?;
        let baseline = self.load.run(self.duration, || false).await?;
        for (name, totals) in baseline.by_name() {
            self.recorder.record(name, totals.per_second(), Unit::PerSecond);
            self.recorder.time(&format!("{name}: slowest"), totals.latency_max);
            self.recorder.time(&format!("{name}: metadata CPU each"), totals.cpu_time_each());
        }

        self.baseline.set(Some(baseline));
        Ok(baseline)
    }

    /// Runs `work`, and records how much it slows clients at first. Returns how long it took.
    async fn under_load(
        &self,
        phase: Phase,
        baseline: LoadTotals,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<Duration, Failure> {
        let start = Instant::now();
        let is_done = Cell::new(false);
        let timed_work = async {
            let outcome = work.await;
            is_done.set(true);
            outcome.map(|()| start.elapsed())
        };
        let (elapsed, load) =
            tokio::join!(timed_work, self.load.run(self.duration, || is_done.get()));

        match load {
            Ok(load) => self.record_slowdown(phase, baseline, load),
            Err(failure) => self.recorder.fail(&phase.name(), &failure),
        }
        elapsed
    }

    fn record_slowdown(&self, phase: Phase, baseline: LoadTotals, load: LoadTotals) {
        for ((operation, totals), (_, usual)) in load.by_name().into_iter().zip(baseline.by_name())
        {
            let name = format!("{}: {operation}", phase.name());
            self.recorder.record(&name, totals.per_second() / usual.per_second(), Unit::Ratio);
            self.recorder.time(&format!("{name}, slowest"), totals.latency_max);
        }
    }

    async fn restart(&self) -> Result<(), Failure> {
        // The load fills the log.
        self.baseline().await?;
        let follower = self.follower().await?;
        let index = self.admin().status().await?.applied;
        let entries = index as f64 - self.testbed.metric(follower, SNAPSHOT_INDEX).await?;
        self.recorder.record("restart: entries after the snapshot", entries, Unit::Count);

        self.testbed.kill(ClusterProcess::Metadata(follower.id));
        let start = Instant::now();
        self.testbed.start_node(follower)?;
        self.wait_until_applied(follower, index).await?;

        self.recorder.time("restart", start.elapsed());
        self.recorder.time("restart: CPU", self.cpu_time(follower));
        self.wait_for_members().await
    }

    async fn snapshot(&self) -> Result<(), Failure> {
        let baseline = self.baseline().await?;
        let work = async { self.admin().take_raft_snapshot().await.map_err(Failure::from) };
        let elapsed = self.under_load(Phase::Snapshot, baseline, work).await?;
        self.recorder.time("snapshot", elapsed);
        Ok(())
    }

    async fn new_follower(&self) -> Result<(), Failure> {
        let baseline = self.baseline().await?;
        let follower = self.follower().await?;
        let status = self.admin().status().await?;

        self.testbed.kill(ClusterProcess::Metadata(follower.id));
        remove_tree(&self.testbed.data(follower))?;
        self.testbed.start_node(follower)?;
        let work = self.wait_until_applied(follower, status.applied);
        let elapsed = self.under_load(Phase::Follower, baseline, work).await?;

        let speed = status.files as f64 / elapsed.as_secs_f64();
        self.recorder.time("follower", elapsed);
        self.recorder.record("follower: files", speed, Unit::PerSecond);
        self.recorder.time("follower: CPU", self.cpu_time(follower));
        self.wait_for_members().await
    }

    /// Kills the leader, and starts it again once it has a successor.
    async fn election(&self) -> Result<(), Failure> {
        let status = self.admin().status().await?;
        let old_leader = NodeName::metadata(status.leader.node);
        let mut rows_before = BTreeMap::new();
        for node in MEMBERS {
            rows_before
                .insert(node, self.testbed.metric(NodeName::metadata(node), ROWS_READ).await?);
        }

        self.testbed.kill(ClusterProcess::Metadata(old_leader.id));
        let start = Instant::now();
        self.wait_for(|new_status| new_status.term > status.term).await?;
        self.recorder.time("election: new leader", start.elapsed());

        let leader = self.leader().await?;
        self.testbed.start_node(old_leader)?;
        self.wait_for(ClusterSummary::is_healthy).await?;
        self.recorder.time("election: healthy", start.elapsed());

        let rows = self.testbed.metric(leader, ROWS_READ).await? - rows_before[&leader.id];
        self.recorder.record("election: rows read", rows, Unit::Count);
        Ok(())
    }

    async fn repair(&self) -> Result<(), Failure> {
        let baseline = self.baseline().await?;
        self.set(SettingKey::HostRepairDelayMs, 0).await?;

        let host = self.host_without_backup().await?;
        let initial_copies = self.copies_made().await?;
        self.testbed.kill(ClusterProcess::StorageHost(host));
        self.wait_for(|status| {
            u64::from(status.storage_dead) >= self.testbed.size.disks_per_host
                && status.repair.copies_made > initial_copies
        })
        .await?;

        let leader = self.leader().await?;
        let cpu_before = self.cpu_time(leader);
        let elapsed = self.sample_repair("repair: chunks").await?;
        let cores = self.cpu_time(leader).saturating_sub(cpu_before).div_duration_f64(elapsed);
        self.recorder.record("repair: leader's CPU", cores, Unit::Cores);

        let work = async { self.sample_repair("repair: chunks under load").await.map(drop) };
        self.under_load(Phase::Repair, baseline, work).await.map(drop)
    }

    /// Records the speed of repair under `name`, and returns the length of the sample.
    async fn sample_repair(&self, name: &str) -> Result<Duration, Failure> {
        let copies_before = self.copies_made().await?;
        let start = Instant::now();
        sleep(self.duration).await;

        let copies = self.copies_made().await?.saturating_sub(copies_before);
        let elapsed = start.elapsed();
        self.recorder.record(name, copies as f64 / elapsed.as_secs_f64(), Unit::PerSecond);
        Ok(elapsed)
    }

    async fn copies_made(&self) -> Result<u64, Failure> {
        Ok(self.admin().status().await?.repair.copies_made)
    }

    /// Chooses a host whose death does not also start a new backup, if there is one.
    async fn host_without_backup(&self) -> Result<u64, Failure> {
        let size = self.testbed.size;
        let nodes = self.admin().nodes().await?.storage;
        let holders =
            nodes.iter().filter(|node| node.load.is_some_and(|load| load.backup_bytes > 0));
        let backup_hosts: Vec<u64> = holders.map(|node| size.host(node.address.node)).collect();
        Ok((1..=size.hosts).find(|host| !backup_hosts.contains(host)).unwrap_or(size.hosts))
    }

    /// Returns the cluster's worst problem, for an error message.
    pub async fn describe_health(&self) -> String {
        match self.admin().status().await {
            Ok(status) => Diagnosis::of(&status)
                .reason()
                .map_or("the cluster is healthy".to_owned(), |problem| problem.message.clone()),
            Err(error) => error.to_string(),
        }
    }

    fn admin(&self) -> Admin<'_> {
        self.testbed.client.admin()
    }

    async fn leader(&self) -> Result<NodeName, Failure> {
        Ok(NodeName::metadata(self.admin().status().await?.leader.node))
    }

    async fn follower(&self) -> Result<NodeName, Failure> {
        let leader = self.leader().await?;
        Ok(NodeName::metadata(NodeId(leader.id.0 % MEMBERS.len() as u64 + 1)))
    }

    fn cpu_time(&self, member: NodeName) -> Duration {
        self.testbed.cpu_time(ClusterProcess::Metadata(member.id))
    }

    async fn set(&self, key: SettingKey, value: u64) -> Result<(), Failure> {
        self.admin().change_settings(vec![SettingChange { key, value }]).await?;
        Ok(())
    }

    async fn wait_for(&self, condition: impl Fn(&ClusterSummary) -> bool) -> Result<(), Failure> {
        let is_met = async || self.admin().status().await.is_ok_and(|status| condition(&status));
        self.testbed.wait_until(is_met).await
    }

    async fn wait_for_disks(
        &self,
        condition: impl Fn(&[StorageNodeInfo]) -> bool,
    ) -> Result<(), Failure> {
        let is_met =
            async || self.admin().nodes().await.is_ok_and(|nodes| condition(&nodes.storage));
        self.testbed.wait_until(is_met).await
    }

    /// Waits until all metadata nodes vote, and have applied all entries so far.
    async fn wait_for_members(&self) -> Result<(), Failure> {
        self.wait_for(|status| status.metadata_troubled.is_empty()).await?;

        let index = self.admin().status().await?.applied;
        for node in MEMBERS {
            self.wait_until_applied(NodeName::metadata(node), index).await?;
        }
        Ok(())
    }

    async fn wait_until_applied(&self, member: NodeName, index: u64) -> Result<(), Failure> {
        let has_applied = async || {
            self.testbed.metric(member, APPLIED_INDEX).await.is_ok_and(|last| last >= index as f64)
        };
        self.testbed.wait_until(has_applied).await
    }
}
