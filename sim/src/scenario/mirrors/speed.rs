//! Measures a mirror's speed over a round trip of 80 ms, in virtual time.

use super::site::{self, Direction, ROOT, Site};
use super::tree;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::scenario::alive_tasks;
use crate::workload::content::Content;
use crate::world::SimWorld;
use crate::world::network::Link;
use dfs_client::{
    ClientSettings, FileName, MirrorRunner, RoundLimits, RoundProgress, TargetOptions,
    UploadRequest,
};
use dfs_core::types::time::FileTime;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that distance does not slow a mirror down.
const IS_FAST: &str = "mirrors-are-fast";
const MIB_PER_SECOND_MIN: f64 = 100.0;
const FILES_PER_SECOND_MIN: f64 = 500.0;
const SMALL_FILES: u64 = 4000;
const LAG_MAX: Duration = Duration::from_secs(120);

/// Checks a mirror's throughput, small-file rate and lag over a round trip of 80 ms.
pub async fn play(world: &mut SimWorld) -> Verdict {
    let tasks_before = alive_tasks();
    let limits = RoundLimits::default();
    // Use links of 2.5 Gbit/s. Each site has one metadata node and one storage node.
    let local_link = Link { bandwidth: 312_500_000, queue_bytes: 8 << 20, ..Link::default() };
    world.network().set_default_link(local_link);

    let (source, mut source_cluster) = Site::start(world, "a.", 1, 1).await?;
    let (target, mut target_cluster) = Site::start(world, "b.", 1, 1).await?;
    site::connect(
        &source,
        &target,
        &source_cluster,
        Link { delay: Duration::from_millis(40), ..local_link },
    );
    let direction = Direction::add(
        &source,
        &target,
        &mut source_cluster,
        &mut target_cluster,
        &TargetOptions::default(),
    )
    .await?;

    let source_client = direction.source_client(1, ClientSettings::default())?;
    let target_client = direction.target_client(1)?;
    let mirrors = target_client.mirrors(FileName::new(ROOT).ok());
    let progress = RoundProgress::default();

    let request = UploadRequest::new(FileName::new(format!("{ROOT}/large"))?, FileTime(1));
    source.admin().upload(Content::new(1, 2 * limits.piece_bytes).source(), request).await?;

    // The mirror commits a large file in pieces. The time between two commits gives its steady
    // throughput.
    let commit_time = async |pieces| {
        while progress.bytes.load(Ordering::Relaxed) < pieces * limits.piece_bytes {
            sleep(Duration::from_millis(1)).await;
        }
        Ok(Instant::now())
    };
    let round = Box::pin(mirrors.run_round(&source_client, limits, &progress));
    let (_, first_commit, second_commit) =
        tokio::try_join!(biased; round, commit_time(1), commit_time(2))?;
    let mib_per_second =
        (limits.piece_bytes >> 20) as f64 / (second_commit - first_commit).as_secs_f64();

    // Measure a round that copies many small files.
    let put = async |number| {
        tree::put(source.admin(), &format!("{}/{number}", number % 40), vec![1; 4096].into()).await
    };
    stream::iter(0..SMALL_FILES).map(put).buffer_unordered(64).try_collect::<()>().await?;
    let started_at = Instant::now();
    Box::pin(mirrors.run_round(&source_client, limits, &progress)).await?;
    let files_per_second = SMALL_FILES as f64 / started_at.elapsed().as_secs_f64();

    let lag = Box::pin(longest_lag(&direction)).await?;

    let figures = format!(
        "{mib_per_second:.0} MiB/s, {files_per_second:.0} small files a second, a lag of {lag:.0?}"
    );
    world.trace().record("measured", format_args!("{figures}"));
    world.tally().checked(IS_FAST, 3);
    if mib_per_second < MIB_PER_SECOND_MIN
        || files_per_second < FILES_PER_SECOND_MIN
        || lag > LAG_MAX
    {
        return Err(AnyError::from(Failure::liveness(IS_FAST, figures)));
    }

    site::end(source, target, source_cluster, target_cluster, tasks_before).await
}

/// Returns the longest lag that the target reports under a steady load.
///
/// The service runs for four minutes, while the source receives ten files a second.
async fn longest_lag(direction: &Direction<'_>) -> Result<Duration, AnyError> {
    let mut lag_max = Duration::ZERO;

    let writer = async {
        for number in 0..2400 {
            let name = format!("steady/{number}");
            let pause = sleep(Duration::from_millis(100));
            tree::put(direction.source.admin(), &name, vec![1; 4096].into()).await?;
            // Sample the lag once per second.
            if number % 10 == 0 {
                lag_max = lag_max.max(
                    direction.target.mirrors().show().await?.lag().ok_or("there is no target")?,
                );
            }
            pause.await;
        }
        Ok(())
    };

    // Run the mirror on the target's machine 1 until the writer is done.
    let client = direction.target_client(1)?;
    let connect = |settings| direction.source_client(1, settings);
    tokio::select! {
        biased;
        outcome = writer => outcome,
        () = Box::pin(MirrorRunner::new(&client, direction.target.root, "first", &connect).run(dfs_client::failure::of_mirror)) => Verdict::Err("the service has ended".into()),
    }?;
    Ok(lag_max)
}
