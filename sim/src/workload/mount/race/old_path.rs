//! A directory is renamed or removed while the victim's kernel caches its name.

use super::{Discovery, OLD_PATHS_ARE_GONE, RaceError, Races, creation_of, draw_preemption};
use crate::check::verdict::Verdict;
use crate::workload::Faults;
use crate::workload::mount::call::Call;
use crate::world::random::Random;
use dfs_mount::Errno;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

/// How late the kernel handles a reply. Mounts tolerate only a little more.
const REPLY_DELAY: Duration = Duration::from_millis(500);
/// Time between two attempts. The kernel caches a name for longer.
const INTERVAL: Duration = Duration::from_millis(30);

/// Who changes the directory.
#[derive(Clone, Copy, Debug)]
enum Mover {
    Rival,
    Client,
}

impl Races<'_> {
    /// Renames or removes a directory. Once that has returned, its old path must be gone.
    pub async fn race_old_path(&self, random: &mut Random) -> Verdict {
        let outcome = Box::pin(self.try_old_path(random)).await;
        self.judge(OLD_PATHS_ARE_GONE, outcome)
    }

    async fn try_old_path(&self, random: &mut Random) -> Result<(), RaceError> {
        let directory = self.new_directory().await?;
        let old_path = format!("{directory}/d-staging");
        let mover = [Mover::Rival, Mover::Rival, Mover::Client][random.index(3)];
        let change = match random.index(3) {
            0 => Call::Rename(old_path.clone(), format!("{directory}/d-published")),
            1 => Call::Rename(old_path.clone(), format!("{directory}-published")),
            _ => Call::RemoveDirectory(old_path.clone()),
        };

        let discovery = Discovery::draw(random);
        if discovery != Discovery::Creation {
            self.call_with_client(creation_of(&old_path)).await?;
        }
        let activity = self.cause_activity(&old_path, random).await?;

        // A fault can pause the machine too, and make the reply later than mounts tolerate.
        let is_preempted = self.plan.faults == Faults::None && random.chance(700_000);
        let preemption = is_preempted.then(|| draw_preemption(REPLY_DELAY, random));
        let case = format!("{change} by {mover:?}, {activity:?}, {discovery:?}, {preemption:?}");

        let is_discovered = Cell::new(false);
        let discover = async {
            let mut program = self.victim.spawn();
            program.set_preemption(preemption);
            let result = discovery.execute(&mut program, &old_path).await;
            is_discovered.set(true);

            // The change may come first.
            if result == Err(Errno::NOENT) { Ok(()) } else { result }
        };
        let change_and_check = async {
            self.change_directory(mover, &change, &is_discovered).await?;
            loop {
                let is_last = is_discovered.get();
                self.require_gone(&old_path, &case).await?;
                if is_last {
                    return Ok::<_, RaceError>(());
                }
                sleep(INTERVAL).await;
            }
        };

        let (discovered, checked) = tokio::join!(biased; discover, change_and_check);
        checked.and(discovered.map_err(RaceError::from))
    }

    /// Makes a change. Retries it while the victim may still be about to create the directory.
    async fn change_directory(
        &self,
        mover: Mover,
        change: &Call,
        is_discovered: &Cell<bool>,
    ) -> Result<(), Errno> {
        let mut rival = self.rival.spawn();
        loop {
            sleep(INTERVAL).await;
            let is_last = is_discovered.get();
            let result = match mover {
                Mover::Rival => rival.call(change.clone()).await.map(drop),
                Mover::Client => self.call_with_client(change.clone()).await,
            };

            match result {
                Ok(()) => return self.plan.secure_changes(&rival).await,
                Err(Errno::NOENT) if !is_last => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Requires that new programs in both mounts neither find `path`, nor create anything in it.
    async fn require_gone(&self, path: &str, case: &str) -> Result<(), RaceError> {
        for mount in [&self.victim, &self.rival] {
            let mut program = mount.spawn();
            let stat = program.size_at(path).await.map(drop);
            let mkdir = program.call(creation_of(&format!("{path}/d-late"))).await.map(drop);

            let detail = format_args!("after {case}, stat gives {stat:?}, and mkdir {mkdir:?}");
            self.require(OLD_PATHS_ARE_GONE, stat.is_err() && mkdir.is_err(), detail)?;
            for result in [stat, mkdir] {
                if result != Err(Errno::NOENT) {
                    result?;
                }
            }
        }
        Ok(())
    }
}
