//! Two shells run `set -C; : >lock`, which ignores the result of `close`.

use super::{MountOptions, RaceError, Races};
use crate::check::verdict::Verdict;
use crate::workload::mount::burst::ONE_CREATOR_WINS;
use crate::workload::mount::call::{Access, Call, Descriptor};
use crate::workload::mount::kernel::Program;
use dfs_core::limit::BURST_CHANGES;
use dfs_mount::Errno;
use std::time::Duration;
use tokio::time::sleep;

const FILE: Descriptor = 1;
/// Enough files for a delegation.
const FILES: u32 = BURST_CHANGES + 8;

/// What the victim does before it takes the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Habit {
    /// The locker writes files without `O_EXCL`.
    WritesFiles,
    /// The locker takes other locks, and keeps them.
    KeepsEmptyLocks,
    /// The locker writes its process id into other lock files, and removes them.
    ReleasesLocks,
    /// The locker copies files as `tar` does.
    Copies,
    /// The same, but the mount cannot tell the locker from other threads.
    CopiesInContainer,
}

impl Habit {
    pub const ALL: [Habit; 5] = [
        Habit::WritesFiles,
        Habit::KeepsEmptyLocks,
        Habit::ReleasesLocks,
        Habit::Copies,
        Habit::CopiesInContainer,
    ];

    /// Returns the calls for one file.
    fn calls(self, path: String) -> Vec<Call> {
        let create = Call::Open(FILE, path.clone(), Access::EXCLUSIVE);
        let write = Call::Write(FILE, 0, "data".into());
        let close = Call::Close(FILE);

        match self {
            Habit::WritesFiles => vec![Call::WriteFile(path, "data".into())],
            Habit::KeepsEmptyLocks => vec![create, close],
            Habit::ReleasesLocks => vec![create, write, close, Call::Unlink(path)],
            Habit::Copies | Habit::CopiesInContainer => vec![create, write, close],
        }
    }
}

/// A program in the victim's mount that is about to take a lock.
pub struct Locker<'w> {
    program: Program<'w>,
    habit: Habit,
    path: String,
}

impl<'w> Races<'w> {
    /// Lets the victim work in a new directory for long enough to get its delegation.
    pub async fn prepare_locker(&self, habit: Habit) -> Result<Locker<'w>, RaceError> {
        let directory = self.new_directory().await?;
        let mut program = match habit {
            Habit::CopiesInContainer => self.victim.spawn_in_container(),
            _ => self.victim.spawn(),
        };

        for call in (0..FILES).flat_map(|number| habit.calls(format!("{directory}/{number}"))) {
            if let Err(error) = program.call(call).await {
                program.close_all().await;
                return Err(error.into());
            }
        }

        Ok(Locker { program, habit, path: format!("{directory}/lock") })
    }

    /// Creates the lock file in both mounts, in the rival's after `delay`. Only one may succeed.
    pub async fn race_lock_files(
        &self,
        locker: Result<Locker<'w>, RaceError>,
        delay: Duration,
    ) -> Verdict {
        let race = async {
            let Locker { program, habit, path } = locker?;
            let rival = async {
                sleep(delay).await;
                self.take_lock(self.rival.spawn(), &path).await
            };
            let results = tokio::join!(biased; self.take_lock(program, &path), rival);

            let case = format_args!("{path} after {habit:?}");
            self.require_one_winner(ONE_CREATOR_WINS, results.into(), Errno::EXIST, case)
        };
        self.judge(ONE_CREATOR_WINS, Box::pin(race).await)
    }

    async fn take_lock(&self, mut program: Program<'_>, path: &str) -> Result<(), Errno> {
        program.call(Call::Open(FILE, path.to_owned(), Access::EXCLUSIVE)).await?;
        program.close_all().await;

        // With write-back, a lock file counts only once it is synced.
        if self.plan.options == MountOptions::WriteBack {
            program.sync_directory("/").await.or(Err(Errno::EXIST))?;
        }
        Ok(())
    }
}
