//! Steps in which [two mounts race](crate::workload::mount::race) for a name.

use super::Stage;
use crate::workload::Faults;
use crate::workload::mount::race::{Habit, Locker, MountOptions, RacePlan, Races};
use std::time::Duration;

/// Mounts a new directory twice. User 1 is the victim, and no call may fail.
pub async fn start_races<'s>(stage: &Stage<'s>, options: MountOptions) -> Races<'s> {
    let plan =
        RacePlan { victim: stage.users[0], rival: stage.users[1], options, faults: Faults::None };
    let mut random = stage.cluster().fork_random();

    stage.step(format_args!("mount twice: {options:?}"), Races::start(plan, &mut random)).await
}

/// Lets both mounts make the same rename, this many times.
pub async fn race_renames<'s>(stage: &Stage<'s>, races: &mut Races<'s>, count: u64) {
    let mut random = stage.cluster().fork_random();
    let race = async {
        for _ in 0..count {
            races.race_renames(&mut random).await?;
        }
        Ok(())
    };

    stage.step(format_args!("both mounts make {count} renames"), race).await;
}

/// Renames or removes this many directories that the victim uses.
pub async fn race_old_paths<'s>(stage: &Stage<'s>, races: &Races<'s>, count: u64) {
    let mut random = stage.cluster().fork_random();
    let race = async {
        for _ in 0..count {
            races.race_old_path(&mut random).await?;
        }
        Ok(())
    };

    stage.step(format_args!("{count} directories lose their paths"), race).await;
}

/// Lets the victim work in a new directory, and returns the program that takes a lock there.
pub async fn prepare_locker<'s>(stage: &Stage<'s>, races: &Races<'s>, habit: Habit) -> Locker<'s> {
    let prepare = async { Ok(races.prepare_locker(habit).await?) };
    stage.step(format_args!("the victim works: {habit:?}"), prepare).await
}

/// Lets both mounts create a lock file, the rival after `delay`.
pub async fn race_lock_files<'s>(
    stage: &Stage<'s>,
    races: &Races<'s>,
    locker: Locker<'s>,
    delay: Duration,
) {
    stage.step("both mounts take a lock", races.race_lock_files(Ok(locker), delay)).await;
}
