//! Simulates a cluster with erasure coding on 3, 4 or 7 hosts.
//!
//! A run consists of periods of reads and faults, each followed by a random operation.
//!
//! A period begins right after a change, so its faults hit groups in every coding stage. The
//! invariants are checked throughout.

mod files;
mod operator;

use crate::check::invariant::check_stripes;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Cluster, ClusterShape, Shutdown, User};
use crate::scenario::alive_tasks;
use crate::scenario::swarm::RunPlan;
use crate::workload::checked_user::SharedRecords;
use crate::world::SimWorld;
use crate::world::random::Random;
use dfs_client::Client;
use dfs_core::id::{NodeId, NodeName};
use dfs_core::settings::ClusterSettings;
use files::Files;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that conversions to and from erasure coding finish.
///
/// Each group reaches the coding that the settings require, with exactly the right number of
/// replicas.
const SETTLES: &str = "conversions-end";
/// Name of the guarantee that stripes survive the documented failures without repair.
const HAS_MARGIN: &str = "stripes-are-spread";

/// The number of periods in a run.
const PERIODS: usize = 5;
/// Maximum time for a cluster without faults to finish all conversions and repairs.
const SETTLES_WITHIN: Duration = Duration::from_secs(600);
/// The time between two checks of the invariants.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The possible cluster layouts. Each lists the number of disks on each host.
const LAYOUTS: [&[u64]; 4] = [&[2, 2, 2], &[3, 2, 2], &[2, 2, 2, 1], &[2, 1, 1, 1, 1, 1, 1]];
/// The number of shards in a full stripe: four of data and two of parity.
const SHARDS_PER_STRIPE: usize = 6;

/// The state of a run: the cluster and the files that it must contain.
struct ErasureRun {
    cluster: TestCluster,
    users: Vec<User>,
    shared: SharedRecords,
    /// The storage nodes of each host.
    hosts: Vec<Vec<NodeName>>,
    files: Files,
    /// The kinds of faults to inject, and the nodes whose data they may destroy.
    plan: RunPlan,
    random: Random,
    /// True while erasure coding is enabled.
    is_on: bool,
}

/// Runs the `erasure` scenario: random faults and operator actions on erasure-coded files.
pub async fn play(world: &mut SimWorld) -> Verdict {
    let tasks_before = alive_tasks();
    let mut random = world.random("erasure");
    let layout = LAYOUTS[random.index(LAYOUTS.len())];
    let metadata_nodes = [1, 3][random.index(2)];
    world.trace().record(
        "plan",
        format_args!("{metadata_nodes} metadata nodes, and hosts with {layout:?} disks"),
    );
    let user_count = 1;
    let shape = ClusterShape::of(metadata_nodes, layout.iter().sum(), user_count);
    let plan = RunPlan::draw_for(shape, &mut random);

    let (mut cluster, users) = Cluster::prepare(world, plan.shape)?;
    let mut names = (1..).map(|id| NodeName::storage(NodeId(id)));
    let hosts: Vec<Vec<NodeName>> =
        layout.iter().map(|disks| names.by_ref().take(*disks as usize).collect()).collect();
    for (host, nodes) in hosts.iter().enumerate() {
        for node in nodes {
            cluster.member_mut(*node)?.set_host(host);
        }
    }
    cluster.start().await?;

    let backup_interval_ms = random.within(5_000..=30_000);
    let rebalance_min_mib = [0, 256][random.index(2)];
    let settings = ClusterSettings {
        backup_interval_ms,
        rebalance_min_mib,
        drain_after_errors: 0,
        ..ClusterSettings::default()
    };
    cluster.initialise(0, settings).await?;

    let cluster = TestCluster::new(world, cluster, &users);
    let shared = SharedRecords::new(world.tally().clone(), world.trace().clone());
    let mut run = ErasureRun {
        cluster,
        users,
        shared,
        hosts,
        files: Files::default(),
        plan,
        random,
        is_on: false,
    };

    run.cluster.until_healthy(&run.users[0]).await?;
    Files::create_bucket(run.client()).await?;
    // Save a disk image of the storage node whose data faults may destroy.
    run.cluster.snapshot(run.plan.victim)?;

    // Write one file before coding is enabled, and one after.
    Box::pin(run.write_file()).await?;
    run.switch(true).await?;
    Box::pin(run.write_file()).await?;

    for _ in 0..PERIODS {
        Box::pin(run.work_with_faults()).await?;
        Box::pin(run.operate()).await?;
    }

    Box::pin(run.settle()).await?;
    run.files.read_all(run.client(), &run.shared).await?;
    run.cluster.check_invariants(&run.shared.oracle, InspectionDepth::Everything)?;
    run.cluster.end(run.users, tasks_before, Shutdown::PowerCut).await
}

/// Waits for `time`, and checks the invariants at regular intervals meanwhile.
async fn watch(cluster: &mut TestCluster, shared: &SharedRecords, time: Duration) -> Verdict {
    let end = Instant::now() + time;
    loop {
        sleep(CHECK_INTERVAL.min(end.saturating_duration_since(Instant::now()))).await;
        cluster.check_invariants(&shared.oracle, InspectionDepth::Changes)?;
        if Instant::now() >= end {
            return Ok(());
        }
    }
}

impl ErasureRun {
    fn client(&self) -> &Client {
        self.users[0].client()
    }

    /// Returns how many hosts a stripe must be able to lose at once.
    fn tolerated_host_losses(&self) -> usize {
        // With enough hosts, each has at most one shard, so the two parity shards cover two hosts.
        if self.hosts.len() > SHARDS_PER_STRIPE { 2 } else { 1 }
    }

    /// Waits for `time`, and checks the invariants at regular intervals meanwhile.
    async fn watch(&mut self, time: Duration) -> Verdict {
        watch(&mut self.cluster, &self.shared, time).await
    }

    /// Reads files while injecting random faults. All nodes are running when it returns.
    ///
    /// A read may fail, but must not return wrong bytes.
    async fn work_with_faults(&mut self) -> Verdict {
        let ErasureRun { cluster, users, shared, files, plan, random, .. } = self;
        let mut read_random = random.fork();
        let mut has_destroyed_data = false;

        // Save the disk contents that an `OlderDisk` fault restores.
        if let Some(victim) = plan.metadata_victim {
            cluster.snapshot(victim)?;
        }
        if random.chance(500_000) {
            cluster.snapshot(plan.victim)?;
        }

        // Inject up to three faults. After each, there is a 60% chance that all are healed before
        // the next.
        let faults = async {
            for _ in 0..random.within(0..=3) {
                watch(cluster, shared, Duration::from_millis(random.within(0..=20_000))).await?;
                let fault = plan.fault(random);
                has_destroyed_data |= fault.kind.destroys_data();
                cluster.inject(fault).await?;
                if random.chance(600_000) {
                    watch(cluster, shared, Duration::from_millis(random.within(0..=45_000)))
                        .await?;
                    cluster.recover_all().await?;
                }
            }

            cluster.recover_all().await?;
            watch(cluster, shared, Duration::from_millis(random.within(0..=20_000))).await
        };

        // The reader returns only if it gets wrong bytes.
        tokio::select! {
            biased;
            outcome = faults => outcome?,
            failure = Box::pin(files.read_ranges(users[0].client(), shared, &mut read_random)) => failure?,
        }

        cluster.until_healthy(&users[0]).await?;
        if has_destroyed_data {
            // Find and repair all damage now, because the next operation may destroy two more
            // disks.
            self.verify(u64::MAX).await?;
            self.watch(Duration::from_secs(10)).await?;
            self.cluster.until_healthy(&self.users[0]).await?;
        }
        Ok(())
    }

    /// Waits until all conversions and repairs have finished, and then checks the parity.
    async fn settle(&mut self) -> Verdict {
        let started_at = Instant::now();
        loop {
            self.watch(2 * CHECK_INTERVAL).await?;
            match self.find_unsettled().await? {
                None => break,
                Some(reason) if started_at.elapsed() > SETTLES_WITHIN => {
                    let repair = self.client().admin().status().await?.repair;
                    return Err(Failure::liveness(SETTLES, format!("{reason}; {repair:?}")).into());
                }
                Some(_) => {}
            }
        }

        self.shared.tally.checked(SETTLES, 1);
        self.files.check_parity(&self.cluster, &self.shared)
    }

    /// Describes any unfinished erasure coding conversion or repair. Returns `None` if all is done.
    async fn find_unsettled(&self) -> Result<Option<String>, AnyError> {
        let survey = self.client().admin().survey_coding().await?;
        let Some(state) = self.cluster.newest_state() else {
            return Ok(Some("there is no state".to_owned()));
        };

        // `building` bytes are being encoded, and `leaving` bytes are returning to plain
        // replication.
        let unconverted_bytes =
            if self.is_on { survey.waiting_bytes } else { survey.totals.coded_bytes };
        if unconverted_bytes + survey.totals.building_bytes + survey.totals.leaving_bytes > 0 {
            return Ok(Some(format!("{survey:?}")));
        }

        // Each chunk must have exactly its target number of replicas.
        for record in
            state.chunks.values().filter(|record| self.files.has_blob(record.chunk.blob.number))
        {
            if Some(record.holders.len()) != state.copies_wanted(record.chunk) {
                return Ok(Some(format!(
                    "{} ({:?}) is on {:?}",
                    record.chunk,
                    state.stage(record.chunk),
                    record.holders
                )));
            }
        }

        // Finally, the shards of each stripe must be spread widely enough.
        Ok(self.check_spread(None).err().map(|error| error.to_string()))
    }

    /// Checks that each stripe would survive the loss of two disks, or of the tolerated hosts.
    ///
    /// A shard counts only if it is intact, recorded in the metadata, and not on `excluded_node`.
    fn check_spread(&self, excluded_node: Option<NodeId>) -> Verdict {
        let view = self.cluster.view();
        let hosts = self.tolerated_host_losses();
        let is_recorded = |node, chunk| {
            let record = view.newest_state.as_ref().and_then(|state| state.chunks.get(&chunk));
            record.is_some_and(|record| record.holders.contains(&node))
        };

        let stripes = check_stripes(view, hosts, &|node, key, is_intact| {
            is_intact && Some(node) != excluded_node && is_recorded(node, key.chunk)
        });
        self.shared.tally.checked(
            HAS_MARGIN,
            stripes.map_err(|detail| Failure::correctness(HAS_MARGIN, detail))?,
        );
        Ok(())
    }
}
