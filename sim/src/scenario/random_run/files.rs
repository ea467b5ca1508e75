//! The feature `files`: administrators use the plain client, as the command line does.

use super::participant::{Run, Workload};
use super::plan::RunPlan;
use crate::check::history::Outcome;
use crate::check::verdict::Verdict;
use crate::workload::checked_user::{
    CHUNK_BYTES, CheckedUser, DetectionWindows, OpenBy, UploadMode,
};
use crate::workload::common_files::ClientUser;
use crate::workload::work_gate::WorkGate;
use crate::world::random::Random;
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::types::name::FileName;
use futures_util::future::try_join_all;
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

pub(super) fn start<'w>(run: &Run<'w>, mut random: Random) -> Workload<'w> {
    let admins = run.admins();
    let files = run.files;
    let plan = run.plan.clone();

    Workload::new(async move |gate| {
        let common_work = files.run(ClientUser::new(admins[1].user), random.fork(), gate);
        let own_work = admins.iter().map(|user| run_user(*user, random.fork(), gate, &plan));
        tokio::try_join!(biased; common_work, try_join_all(own_work)).map(drop)
    })
}

/// Runs the operations of one user until `gate` ends the work.
async fn run_user(
    user: CheckedUser<'_>,
    mut random: Random,
    gate: &WorkGate,
    plan: &RunPlan,
) -> Verdict {
    let shared_names = (0..SHARED_NAMES).map(|number| FileName::new(format!("shared/{number}")));
    let shared_names: Vec<FileName> = shared_names.collect::<Result<_, _>>()?;
    let directory = FileName::new("shared")?;
    let mut own_names: Vec<FileName> = Vec::new();
    let mut files_written = 0;
    let think_time_ms = plan.thinking.as_millis() as u64;

    while !gate.is_over.get() {
        sleep(Duration::from_millis(random.within(0..=think_time_ms))).await;
        if gate.is_closed.get() {
            continue;
        }

        gate.busy.set(gate.busy.get() + 1);
        let shared_name = &shared_names[usize::try_from(random.within(0..=SHARED_NAMES - 1))?];

        // Some plans have a read-only user, which must find a new leader without the help of write
        // errors.
        let is_read_only = plan.has_reader && user.number == 1;
        if plan.changes_settings && random.chance(SETTINGS_PPM) {
            if random.within(0..=2) == 0 && !is_read_only {
                user.set_windows(DetectionWindows::draw(&mut random)).await?;
            } else {
                user.read_windows().await?;
            }
        }

        if !is_read_only && random.chance(COMPOSE_PPM) {
            user.compose(random.pick(&own_names), &mut random).await?;
        }

        // Send forged tokens, placements and replica proofs, all of which must be refused.
        if random.chance(ATTACK_PPM) {
            user.attack(shared_name).await?;
            user.forge_placements(&mut random).await?;
            user.invent_small_files(&mut random).await?;
        }

        // Pick the main operation. The choices below 58 write, and the others only read.
        match random.within(if is_read_only { 58..=99 } else { 0..=99 }) {
            0..=3 => {
                if let Some(name) = random.pick(&own_names) {
                    user.overwrite(name, random_size(&mut random), UploadMode::Plain).await?;
                }
            }
            4..=24 => {
                let name = FileName::new(format!("user-{}/{files_written}", user.number))?;
                files_written += 1;
                own_names.push(name.clone());
                upload(user, &name, RetrySource::SameSource, &mut random).await?;
            }
            25..=38 => upload(user, shared_name, RetrySource::OtherSource, &mut random).await?,
            39..=44 => {
                let mode = if random.chance(200_000) {
                    random_vanishing(&mut random)
                } else {
                    UploadMode::Plain
                };
                user.overwrite(shared_name, random_size(&mut random), mode).await?;
            }
            45..=51 => drop(user.delete(shared_name).await?),
            52..=54 => {
                // Never use the old name again, because the outcome of the move may stay unknown.
                if !own_names.is_empty() {
                    let name = own_names.swap_remove(usize::try_from(
                        random.within(0..=own_names.len() as u64 - 1),
                    )?);
                    user.rename(&name, shared_name).await?;
                }
            }
            55..=57 => {
                if let Some(name) = random.pick(&own_names) {
                    if random.chance(500_000) {
                        user.delete(name).await?;
                    } else {
                        user.delete_listed(name).await?;
                    }
                }
            }
            58..=67 => drop(user.stat(shared_name).await?),
            68..=70 => drop(
                user.read_in_halves(shared_name, Duration::from_millis(random.within(0..=3_000)))
                    .await?,
            ),
            71..=80 => {
                let open_by = if random.chance(500_000) { OpenBy::Id } else { OpenBy::Name };
                user.read(shared_name, open_by).await?;
            }
            81..=95 => {
                if let Some(name) = random.pick(&own_names) {
                    let open_by = if random.chance(500_000) { OpenBy::Id } else { OpenBy::Name };
                    user.read(name, open_by).await?;
                }
            }
            96 => drop(user.list_level(&directory, &shared_names).await?),
            97 => drop(user.list_uploads(shared_name).await?),
            _ => drop(user.list(&directory, &shared_names).await?),
        }

        gate.busy.set(gate.busy.get() - 1);
    }
    Ok(())
}

/// The data that a user uploads when retrying a failed upload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RetrySource {
    /// The same source. The new upload resumes the failed one if possible.
    SameSource,
    /// Another source of the same size, with different data.
    OtherSource,
}

/// Uploads a file in a randomly chosen way. Sometimes tries again if the upload fails.
async fn upload(
    user: CheckedUser<'_>,
    name: &FileName,
    retry: RetrySource,
    random: &mut Random,
) -> Verdict {
    let size = random_size(random);
    // Usually upload normally. Otherwise use a pipe, a source that fails, or a client that
    // disappears.
    let mode = match random.within(0..=99) {
        0..=69 => UploadMode::Plain,
        70..=81 => UploadMode::Piped,
        82..=89 => UploadMode::Failing(random.within(0..=size)),
        _ => random_vanishing(random),
    };
    let tries_again = random.chance(500_000);
    let resumes = random.chance(700_000) && retry == RetrySource::SameSource;

    let outcome = user.upload(name, size, mode).await?.outcome;
    match outcome {
        Outcome::Unknown | Outcome::Failed if tries_again && resumes => {
            user.upload_again(name).await?;
        }
        Outcome::Unknown if tries_again => drop(user.upload(name, size, UploadMode::Plain).await?),
        _ => {}
    }
    Ok(())
}

/// Returns an upload mode in which the client disappears after a random time.
fn random_vanishing(random: &mut Random) -> UploadMode {
    UploadMode::Vanishing(Duration::from_millis(random.within(0..=1_500)))
}

/// Returns a random file size in bytes.
///
/// The size is zero, small, near a chunk or group boundary, or several groups. A group consists of
/// consecutive chunks that are stored on the same nodes.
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
