//! The random operations of one user in a life.

use crate::check::history::Outcome;
use crate::check::verdict::Verdict;
use crate::scenario::swarm::RunPlan;
use crate::workload::checked_user::{CHUNK_BYTES, CheckedUser, DetectionWindows, UploadMode};
use crate::workload::work_gate::WorkGate;
use crate::world::random::Random;
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::name::FileName;
use std::time::Duration;
use tokio::time::sleep;

/// Number of file names that all users share.
const SHARED_NAMES: u64 = 10;

/// Probability that a user changes or reads settings before an operation, in parts per million.
const SETTINGS_PPM: u32 = 30_000;

/// Probability that a user appends, edits or copies before an operation, in parts per million.
const COMPOSE_PPM: u32 = 60_000;

/// Probability that a user sends forged requests before an operation, in parts per million.
const ATTACK_PPM: u32 = 10_000;

const GROUP_BYTES: u64 = CHUNK_BYTES as u64 * CHUNKS_PER_GROUP as u64;

/// Runs the operations of one user until `gate` ends the work.
pub(super) async fn run_user(user: CheckedUser<'_>, mut random: Random, gate: &WorkGate, plan: &RunPlan) -> Verdict {
    let contested = (0..SHARED_NAMES).map(|number| FileName::new(format!("shared/{number}")));
    let contested: Vec<FileName> = contested.collect::<Result<_, _>>()?;
    let directory = FileName::new("shared")?;
    let mut own: Vec<FileName> = Vec::new();
    let mut written = 0;
    let thinking = plan.thinking.as_millis() as u64;
    while !gate.is_over.get() {
        sleep(Duration::from_millis(random.within(0..=thinking))).await;
        if gate.is_closed.get() {
            continue;
        }
        gate.busy.set(gate.busy.get() + 1);
        let some = &contested[usize::try_from(random.within(0..=SHARED_NAMES - 1))?];
        // A user who only reads must find a new leader without the help of write errors.
        let looks_only = plan.has_reader && user.number == 1;
        if plan.changes_settings && random.chance(SETTINGS_PPM) {
            match random.within(0..=2) {
                0 if !looks_only => {
                    user.set_windows(DetectionWindows::draw(&mut random)).await?;
                }
                _ => {
                    user.read_windows().await?;
                }
            }
        }
        if !looks_only && random.chance(COMPOSE_PPM) {
            user.compose(random.pick(&own), &mut random).await?;
        }
        if random.chance(ATTACK_PPM) {
            user.attack(some).await?;
            user.stretch_placement(&mut random).await?;
            user.invent_small_files(&mut random).await?;
        }
        match random.within(if looks_only { 58..=99 } else { 0..=99 }) {
            0..=3 => {
                if let Some(name) = random.pick(&own) {
                    user.overwrite(name, random_size(&mut random), UploadMode::Plain).await?;
                }
            }
            4..=24 => {
                let name = FileName::new(format!("user-{}/{written}", user.number))?;
                written += 1;
                own.push(name.clone());
                upload(user, &name, RetrySource::SameSource, &mut random).await?;
            }
            25..=38 => upload(user, some, RetrySource::OtherSource, &mut random).await?,
            39..=44 => {
                let manner = if random.chance(200_000) { random_vanishing(&mut random) } else { UploadMode::Plain };
                user.overwrite(some, random_size(&mut random), manner).await?;
            }
            45..=51 => drop(user.delete(some).await?),
            52..=54 => {
                // The outcome of the move may stay unknown, so the old name is never written again.
                if !own.is_empty() {
                    let name = own.swap_remove(usize::try_from(random.within(0..=own.len() as u64 - 1))?);
                    user.rename(&name, some).await?;
                }
            }
            55..=57 => {
                if let Some(name) = random.pick(&own) {
                    match random.chance(500_000) {
                        true => user.delete(name).await?,
                        false => user.delete_listed(name).await?,
                    };
                }
            }
            58..=67 => drop(user.stat(some).await?),
            68..=70 => drop(user.read_in_halves(some, Duration::from_millis(random.within(0..=3_000))).await?),
            71..=80 => drop(user.read(some, random.chance(500_000)).await?),
            81..=95 => {
                if let Some(name) = random.pick(&own) {
                    user.read(name, random.chance(500_000)).await?;
                }
            }
            96 => drop(user.list_level(&directory, &contested).await?),
            97 => drop(user.list_uploads(some).await?),
            _ => drop(user.list(&directory, &contested).await?),
        }
        gate.busy.set(gate.busy.get() - 1);
    }
    Ok(())
}

/// What a user uploads after a failed upload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RetrySource {
    /// The same source. The new upload resumes the failed one if possible.
    SameSource,
    /// Another source of the same size, with different data.
    OtherSource,
}

/// Uploads a file in a randomly chosen way. Sometimes tries again if the upload fails.
async fn upload(user: CheckedUser<'_>, name: &FileName, retry: RetrySource, random: &mut Random) -> Verdict {
    let size = random_size(random);
    let manner = match random.within(0..=99) {
        0..=69 => UploadMode::Plain,
        70..=81 => UploadMode::Piped,
        82..=89 => UploadMode::Failing(random.within(0..=size)),
        _ => random_vanishing(random),
    };
    let (tries_again, same_source) = (random.chance(500_000), random.chance(700_000));
    let outcome = user.upload(name, size, manner).await?.outcome;
    match outcome {
        Outcome::Unknown | Outcome::Failed if tries_again && same_source && retry == RetrySource::SameSource => {
            user.upload_again(name).await?;
        }
        Outcome::Unknown if tries_again => drop(user.upload(name, size, UploadMode::Plain).await?),
        _ => {}
    }
    Ok(())
}

fn random_vanishing(random: &mut Random) -> UploadMode {
    UploadMode::Vanishing(Duration::from_millis(random.within(0..=1_500)))
}

/// Returns a random file size in bytes: zero, small, near the limits of chunks and groups, or several groups. A group
/// consists of consecutive chunks that are stored on the same nodes.
fn random_size(random: &mut Random) -> u64 {
    let chunk = u64::from(CHUNK_BYTES);
    match random.within(0..=99) {
        0..=6 => 0,
        7..=39 => random.within(1..=chunk),
        40..=51 => (random.within(1..=4) * chunk + random.within(0..=2)).saturating_sub(1),
        52..=92 => random.within(1..=5 * chunk),
        93..=95 => GROUP_BYTES + random.within(0..=2) - 1,
        _ => random.within(GROUP_BYTES..=3 * GROUP_BYTES),
    }
}
