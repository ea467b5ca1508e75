//! The feature `mounts`: two mounts share a tree, and a third one edits the common files.

use super::feature::Feature;
use super::participant::{Run, Workload};
use crate::check::verdict::{AnyError, Verdict};
use crate::workload::Faults;
use crate::workload::common_files::MountUser;
use crate::workload::mount::SharedTree;
use crate::workload::work_gate::WorkGate;
use crate::world::random::Random;
use std::time::Duration;
use tokio::time::sleep;

/// Probability of a snapshot operation after a call on the shared tree, in parts per million.
const SNAPSHOT_STEP_PPM: u32 = 200_000;

pub(super) async fn start<'w>(run: &Run<'w>, mut random: Random) -> Result<Workload<'w>, AnyError> {
    let admins = run.admins();
    let files = run.files;
    let mut tree = SharedTree::start(&admins, Faults::Expected).await?;
    let snapshot_steps = run.has(Feature::Snapshots).then(|| random.fork());

    Ok(Workload::new(async move |gate| {
        let common_work = files.run(MountUser::new(admins[0]), random.fork(), gate);
        let programs = run_programs(&mut tree, random, snapshot_steps, gate);
        tokio::try_join!(biased; common_work, programs)?;

        tree.finish().await
    }))
}

/// Makes random file system calls through the mounts and the client until `gate` ends the work.
///
/// Closes all files whenever the gate pauses the work. If `snapshot_steps` is given, it chooses
/// occasional snapshot operations.
async fn run_programs(
    tree: &mut SharedTree<'_>,
    mut random: Random,
    mut snapshot_steps: Option<Random>,
    gate: &WorkGate,
) -> Verdict {
    let is_open = || !gate.is_closed.get() && !gate.is_over.get();

    while !gate.is_over.get() {
        // Count as busy until all files are closed, so that the fault driver waits for that.
        gate.busy.set(gate.busy.get() + 1);

        while is_open() {
            tree.step(&mut random).await?;
            if let Some(snapshot_random) = &mut snapshot_steps
                && snapshot_random.chance(SNAPSHOT_STEP_PPM)
            {
                tree.snapshot_step(snapshot_random).await?;
            }

            // Usually pause only briefly, so that the next call finds the kernel's cache still
            // valid.
            let pause_ms = if random.chance(800_000) { 20 } else { 8_000 };
            sleep(Duration::from_millis(random.within(0..=pause_ms))).await;
        }

        tree.close_all().await?;
        gate.busy.set(gate.busy.get() - 1);

        while gate.is_closed.get() && !gate.is_over.get() {
            sleep(Duration::from_secs(1)).await;
        }
    }
    Ok(())
}
