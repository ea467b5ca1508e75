//! `dfs-bench mirror`: measures the rounds of a mirror between two made-up clusters.
//!
//! Both sites are generated with the same files and a common checkpoint, because a first round
//! would take far longer than everything else. The measured rounds are real, and have only the
//! rights of a mirror's user.

use crate::failed;
use crate::report::{Recorder, Report, Unit};
use crate::scale::phase::{APPLIED_INDEX, PhaseRunner, ROWS_READ};
use crate::synthetic::{
    self, DIRECTORY_ENTRIES, MIRRORED_DIRECTORY, SyntheticCluster, SyntheticState,
};
use crate::testbed::workspace::Workspace;
use crate::testbed::{DiskCheck, Testbed};
use clap::{Args, value_parser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_client::{Client, ClientError, FileName, RoundLimits, RoundProgress};
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::types::id::NodeName;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{MirrorGoal, MoveName, Quota};
use dfs_machine::Program;
use dfs_transport::world::World;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The leader's counters that each round reports, with the beginnings of their series.
const COUNTERS: [(&str, &str); 3] = [
    ("requests", "dfs_requests_total{service=\"namespace\""),
    ("log entries", APPLIED_INDEX),
    ("rows read", ROWS_READ),
];
/// The moved directory has one in this many files, rounded up to whole directories.
const MOVED_SHARE: u64 = 10;

/// What to measure.
#[derive(Args, Debug)]
#[command(after_help = "A million files need 7 GB of free space.")]
pub struct MirrorBenchmark {
    /// Number of files at each site; a tenth of them are moved
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    #[arg(value_parser = value_parser!(u64).range(100..=1_000_000))]
    files: u64,
    /// Directory for the cluster: new, empty, or left by an earlier run
    #[arg(long = "dir", value_name = "DIR", default_value = "dfs-bench-scale")]
    directory: PathBuf,
    /// Time limit for the measurements
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = parse_span)]
    timeout: Duration,
}

impl MirrorBenchmark {
    /// Starts both sites and measures rounds. Sends each result to the program's notes.
    ///
    /// # Errors
    /// The directory cannot be used, or a cluster does not start. Later failures are in the report.
    pub async fn run(&self, world: &World, program: Program) -> Result<Report, Failure> {
        let size = SyntheticCluster { files: self.files, hosts: 4, disks_per_host: 1 };
        let workspace = Workspace::open(&self.directory)?;
        workspace.check_space(&[SyntheticCluster { files: 2 * self.files, ..size }], 0)?;

        let directory = self.directory.join("source");
        let finish = |state: &mut SyntheticState| state.become_source().map_err(failed);
        let source = Testbed::prepare_with(world, &directory, size, program, finish).await?;
        source.start_metadata().await?;

        // Its storage nodes must not count as dead while the target is generated.
        let key = SettingKey::DeadAfterMs;
        let change = SettingChange { key, value: key.setting().max };
        source.client.admin().change_settings(vec![change]).await?;

        let place = source.client.mirrors(Some(root()?)).show().await?.place;
        let snapshots = source.client.snapshots(Some(root()?)).list().await?;
        let base = snapshots.first().ok_or_else(|| failed("the source has no snapshot"))?;
        let goal = MirrorGoal { id: base.id, time: base.time, is_last: false };

        // A target's metadata fits only the source that it was generated for.
        let directory = self.directory.join(format!("target-{}", goal.id));
        let finish =
            move |state: &mut SyntheticState| state.become_target(place, goal).map_err(failed);
        let target = Testbed::prepare_with(world, &directory, size, program, finish).await?;
        target.start_metadata().await?;

        let run = MirrorRun {
            source: Site::new(world, "source", source, program)?,
            target: Site::new(world, "target", target, program)?,
            recorder: Recorder::new(size, program.notes),
        };
        let work = async {
            tokio::try_join!(biased; run.source.start(world, program), run.target.start(world, program))?;
            run.measure().await
        };

        let outcome = timeout(self.timeout, Box::pin(work)).await;
        if let Err(failure) = outcome.unwrap_or_else(|_| Err(failed("timed out"))) {
            run.recorder.fail("mirror", &failure);
        }
        Ok(Report::new(vec![run.recorder.finish()]))
    }
}

/// One of the two clusters.
struct Site {
    name: &'static str,
    testbed: Testbed,
    /// A client with the key of the mirror's user.
    mirror_client: Client,
}

impl Site {
    fn new(
        world: &World,
        name: &'static str,
        testbed: Testbed,
        program: Program,
    ) -> Result<Site, Failure> {
        let mirror_client = testbed.user_client(world, synthetic::USER, program)?;
        Ok(Site { name, testbed, mirror_client })
    }

    fn admin(&self) -> &Client {
        &self.testbed.client
    }

    /// Starts the storage nodes, and waits until the cluster is idle.
    async fn start(&self, world: &World, program: Program) -> Result<(), Failure> {
        // The start's figures are not part of the report.
        let recorder = Recorder::new(self.testbed.size, program.notes);
        PhaseRunner::new(world, &self.testbed, &recorder, Duration::ZERO)
            .start(DiskCheck::Skip)
            .await
    }

    /// Runs `work`, and records by how much the leader's [`COUNTERS`] grow meanwhile.
    async fn count(
        &self,
        recorder: &Recorder,
        name: &str,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let leader = NodeName::metadata(self.admin().admin().status().await?.leader.node);
        let mut initial_values = Vec::new();
        for (_, series) in COUNTERS {
            initial_values.push(self.testbed.metric_sum(leader, series).await?);
        }

        work.await?;

        for ((counter, series), initial_value) in COUNTERS.into_iter().zip(initial_values) {
            let growth = self.testbed.metric_sum(leader, series).await? - initial_value;
            recorder.record(&format!("{name}: {}'s {counter}", self.name), growth, Unit::Count);
        }
        Ok(())
    }
}

/// The measurements on two running sites.
struct MirrorRun {
    source: Site,
    target: Site,
    recorder: Recorder,
}

impl MirrorRun {
    async fn measure(&self) -> Result<(), Failure> {
        let moved_files = self.gather().await?;
        self.round().await?;
        self.measure_round("empty round").await?;

        let changed_file = format!("tree/d000/{}", synthetic::base_name(1));
        let content = b"changed";
        self.source.admin().tree().delete(path(&changed_file)?, None).await?;
        self.source.admin().put(&path(&changed_file)?.to_string(), &content[..]).await?;
        self.measure_round("one file").await?;
        self.check_copy(&changed_file, content).await?;

        self.recorder.record("move: files", moved_files as f64, Unit::Count);
        self.measure_move("move", "tree", "moved", moved_files).await?;

        // Move a directory with a quota into another one.
        let quota = Quota { bytes: None, files: Some(2 * moved_files) };
        let target = self.target.admin().tree();
        target.set_quota(path("moved")?, quota).await?;
        target.set_quota(path("limited")?, quota).await?;
        self.measure_move("move across a quota", "moved", "limited/moved", moved_files).await?;

        let is_charged = target.usage(path("limited")?).await?.usage.files == moved_files;
        let has_quota = target.usage(path("limited/moved")?).await?.usage.quota == quota;
        if is_charged && has_quota { Ok(()) } else { Err(failed("the quotas are wrong")) }
    }

    /// Moves the source's first directories into `tree`. Returns the number of their files.
    async fn gather(&self) -> Result<u64, Failure> {
        for name in ["tree", "limited"] {
            self.source.admin().tree().make_directory(path(name)?, FileTime::default()).await?;
        }

        let files = self.source.testbed.size.files;
        let directories = files.div_ceil(MOVED_SHARE * DIRECTORY_ENTRIES);
        for number in 0..directories {
            self.rename(&format!("d{number:03}"), &format!("tree/d{number:03}")).await?;
        }
        Ok(files.min(directories * DIRECTORY_ENTRIES))
    }

    /// Moves a directory at the source, and requires that a round moves its copy.
    async fn measure_move(
        &self,
        name: &str,
        from: &str,
        to: &str,
        files: u64,
    ) -> Result<(), Failure> {
        let target = self.target.admin().tree();
        let inode = target.usage(path(from)?).await?.usage.inode;
        self.rename(from, to).await?;
        self.measure_round(name).await?;

        let usage = target.usage(path(to)?).await?.usage;
        let all_files = target.usage(root()?).await?.usage.files;
        if usage.inode != inode
            || usage.files != files
            || all_files != self.target.testbed.size.files
        {
            return Err(failed(format!("the target did not move {from} with all its files")));
        }

        let file = format!("{to}/d000/{}", synthetic::base_name(0));
        self.check_copy(&file, &synthetic::content(0)).await
    }

    async fn measure_round(&self, name: &str) -> Result<(), Failure> {
        let round = async {
            let start = Instant::now();
            self.round().await?;
            self.recorder.time(name, start.elapsed());
            Ok(())
        };
        let at_source = Box::pin(self.source.count(&self.recorder, name, round));
        self.target.count(&self.recorder, name, at_source).await
    }

    async fn round(&self) -> Result<(), Failure> {
        let mirror = self.target.mirror_client.mirrors(Some(root()?));
        let progress = RoundProgress::default();
        Box::pin(mirror.run_round(&self.source.mirror_client, RoundLimits::default(), &progress))
            .await?;
        Ok(())
    }

    async fn rename(&self, from: &str, to: &str) -> Result<(), Failure> {
        let request = MoveName {
            from: path(from)?.into(),
            to: path(to)?.into(),
            replaces: false,
            expected: None,
        };
        self.source.admin().tree().rename(request).await?;
        Ok(())
    }

    /// Checks a file's bytes in the target's checkpoint.
    async fn check_copy(&self, file: &str, content: &[u8]) -> Result<(), Failure> {
        let name = format!("{MIRRORED_DIRECTORY}/.snapshots/latest/{file}");
        let copy = self.target.admin().get(&name).await?;
        if copy == content { Ok(()) } else { Err(failed(format!("{name} has the wrong contents"))) }
    }
}

fn root() -> Result<FileName, ClientError> {
    Ok(FileName::new(MIRRORED_DIRECTORY)?)
}

/// Returns the full path of a name below the mirrored directory.
fn path(name: &str) -> Result<FileName, ClientError> {
    Ok(root()?.join(name.as_bytes())?)
}
