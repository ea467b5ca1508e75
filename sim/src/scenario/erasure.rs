//! Simulates a cluster with erasure coding on 3, 4 or 7 hosts: periods of reads and faults, each followed by a random operation.
//!
//! A period begins right after a change, so its faults hit groups in every coding stage. The invariants are checked throughout.

mod files;
mod operator;

use crate::check::invariant::check_stripes;
use crate::check::verdict::{Failure, Verdict};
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

/// Name of the guarantee that each group reaches the stage that the settings ask for, and has no copy too many or too few.
const SETTLES: &str = "conversions-end";
/// Name of the guarantee that a cluster at rest survives what the manual says, without counting on repair.
const HAS_MARGIN: &str = "stripes-are-spread";

/// The number of periods in a life.
const PERIODS: usize = 5;
/// Maximum time until a cluster without faults is at rest.
const SETTLES_WITHIN: Duration = Duration::from_secs(600);
/// The time between two checks of the invariants.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The number of disks on each host.
const LAYOUTS: [&[u64]; 4] = [&[2, 2, 2], &[3, 2, 2], &[2, 2, 2, 1], &[2, 1, 1, 1, 1, 1, 1]];

/// A cluster, and what it must contain.
struct ErasureRun {
    cluster: TestCluster,
    users: Vec<User>,
    shared: SharedRecords,
    /// The storage nodes of each host.
    hosts: Vec<Vec<NodeName>>,
    files: Files,
    /// The kinds of faults, and the nodes that may lose data in them.
    plan: RunPlan,
    random: Random,
    is_on: bool,
}

pub async fn play(world: &mut SimWorld) -> Verdict {
    let (before, mut random) = (alive_tasks(), world.random("erasure"));
    let (layout, metadata) = (LAYOUTS[random.index(LAYOUTS.len())], [1, 3][random.index(2)]);
    world.trace().record("plan", format_args!("{metadata} metadata nodes, and hosts with {layout:?} disks"));
    let plan = RunPlan::draw_for(ClusterShape::of(metadata, layout.iter().sum(), 1), &mut random);
    let (mut cluster, users) = Cluster::prepare(world, plan.shape)?;
    let mut names = (1..).map(|id| NodeName::storage(NodeId(id)));
    let hosts = Vec::from_iter(layout.iter().map(|disks| Vec::from_iter(names.by_ref().take(*disks as usize))));
    for (host, node) in hosts.iter().enumerate().flat_map(|(host, nodes)| nodes.iter().map(move |node| (host, *node))) {
        cluster.member_mut(node)?.set_host(host);
    }
    cluster.start().await?;
    let (backup_interval_ms, rebalance_min_mib) = (random.within(5_000..=30_000), [0, 256][random.index(2)]);
    cluster
        .initialise(
            0,
            ClusterSettings {
                backup_interval_ms,
                rebalance_min_mib,
                drain_after_errors: 0,
                ..ClusterSettings::default()
            },
        )
        .await?;
    let (cluster, shared) =
        (TestCluster::new(world, cluster, &users), SharedRecords::new(world.tally().clone(), world.trace().clone()));
    let mut random_run =
        ErasureRun { cluster, users, shared, hosts, files: Files::default(), plan, random, is_on: false };
    random_run.cluster.until_whole(&random_run.users[0]).await?;
    Files::create_bucket(random_run.client()).await?;
    random_run.cluster.snapshot(random_run.plan.victim)?;
    Box::pin(random_run.write_file()).await?;
    random_run.switch(true).await?;
    Box::pin(random_run.write_file()).await?;
    for _ in 0..PERIODS {
        Box::pin(random_run.work_with_faults()).await?;
        Box::pin(random_run.operate()).await?;
    }
    Box::pin(random_run.settle()).await?;
    random_run.files.read_all(random_run.client(), &random_run.shared).await?;
    random_run.cluster.check_invariants(&random_run.shared.oracle, InspectionDepth::Everything)?;
    random_run.cluster.end(random_run.users, before, Shutdown::PowerCut).await
}

/// Lets some time pass, and checks the invariants meanwhile.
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

    async fn watch(&mut self, time: Duration) -> Verdict {
        watch(&mut self.cluster, &self.shared, time).await
    }

    /// Reads while faults come and go. A read may fail, but must not return wrong bytes. Ends with all nodes running.
    async fn work_with_faults(&mut self) -> Verdict {
        let ErasureRun { cluster, users, shared, files, plan, random, .. } = self;
        let (mut reads, mut has_destroyed) = (random.fork(), false);
        // The faults that bring back an older disk restore these states.
        for victim in plan.metadata_victim.into_iter().chain(random.chance(500_000).then_some(plan.victim)) {
            cluster.snapshot(victim)?;
        }
        let inject = async {
            for _ in 0..random.within(0..=3) {
                watch(cluster, shared, Duration::from_millis(random.within(0..=20_000))).await?;
                let fault = plan.fault(random);
                has_destroyed |= fault.kind.destroys_data();
                cluster.inject(fault).await?;
                if random.chance(600_000) {
                    watch(cluster, shared, Duration::from_millis(random.within(0..=45_000))).await?;
                    cluster.recover_all().await?;
                }
            }
            cluster.recover_all().await?;
            watch(cluster, shared, Duration::from_millis(random.within(0..=20_000))).await
        };
        tokio::select! {
            biased;
            ended = inject => ended?,
            failed = Box::pin(files.read_ranges(users[0].client(), shared, &mut reads)) => failed?,
        }
        cluster.until_whole(&users[0]).await?;
        if has_destroyed {
            // The operator may destroy two further disks next, so all damage has to be found and repaired first.
            self.verify(u64::MAX).await?;
            self.watch(Duration::from_secs(10)).await?;
            self.cluster.until_whole(&self.users[0]).await?;
        }
        Ok(())
    }

    /// Waits until each group has the coding, the copies and the spread that the settings require. Then checks the parity.
    async fn settle(&mut self) -> Verdict {
        let began = Instant::now();
        loop {
            self.watch(2 * CHECK_INTERVAL).await?;
            match self.find_unsettled().await? {
                None => break,
                Some(what) if began.elapsed() > SETTLES_WITHIN => {
                    let repair = self.client().admin().status().await?.repair;
                    return Err(Failure::liveness(SETTLES, format!("{what}; {repair:?}")).into());
                }
                Some(_) => {}
            }
        }
        self.shared.tally.checked(SETTLES, 1);
        self.files.check_parity(&self.cluster, &self.shared)
    }

    async fn find_unsettled(&self) -> Result<Option<String>, crate::check::verdict::AnyError> {
        let survey = self.client().admin().survey_coding().await?;
        let wrong = if self.is_on { survey.waiting_bytes } else { survey.totals.coded_bytes };
        let Some(state) = self.cluster.newest_state() else { return Ok(Some("there is no state".to_owned())) };
        let mut needed = state.chunks.values().filter(|known| self.files.has_blob(known.chunk.blob.number));
        Ok(if wrong + survey.totals.building_bytes + survey.totals.leaving_bytes > 0 {
            Some(format!("{survey:?}"))
        } else if let Some(known) = needed.find(|known| Some(known.holders.len()) != state.copies_wanted(known.chunk)) {
            Some(format!("{} ({:?}) is on {:?}", known.chunk, state.stage(known.chunk), known.holders))
        } else {
            self.check_spread(None).err().map(|error| error.to_string())
        })
    }

    /// Checks that each stripe survives the failures that the manual allows. Only intact, recorded copies count, and none on `without`.
    fn check_spread(&self, without: Option<NodeId>) -> Verdict {
        let (view, hosts) = (self.cluster.view(), if self.hosts.len() > 6 { 2 } else { 1 });
        let is_recorded = |node, chunk| {
            view.newest_state.as_ref().and_then(|it| it.chunks.get(&chunk)).is_some_and(|it| it.holders.contains(&node))
        };
        let stripes = check_stripes(view, hosts, &|node, key, is_whole| {
            is_whole && Some(node) != without && is_recorded(node, key.chunk)
        });
        self.shared.tally.checked(HAS_MARGIN, stripes.map_err(|detail| Failure::correctness(HAS_MARGIN, detail))?);
        Ok(())
    }
}
