//! Two workers claim a job by making the same rename.

use super::{Discovery, ONE_RENAME_WINS, RaceError, Races, creation_of, draw_preemption};
use crate::check::verdict::Verdict;
use crate::workload::mount::call::Call;
use crate::workload::mount::kernel::Program;
use crate::world::random::Random;
use dfs_mount::Errno;
use std::time::Duration;
use tokio::time::sleep;

/// The old and the new name of each kind of job. Only the file `taken` exists already.
///
/// The winner gives `linked` a second name.
const JOBS: [(&str, &str); 6] = [
    ("job", "linked"),
    ("job", "claimed"),
    ("job", "d-claimed/job"),
    ("job", "taken"),
    ("d-job", "d-mine"),
    ("d-job", "d-claimed/d-job"),
];
/// The victim's pauses in milliseconds. The rival's rename fits into all but the first.
const PAUSES_MS: [u64; 4] = [0, 90, 500, 2_500];
/// Each rename begins within this many milliseconds.
const OFFSET_MS_MAX: u64 = 8;

impl Races<'_> {
    /// Makes the same random rename in both mounts at once. Only one may succeed.
    pub async fn race_renames(&mut self, random: &mut Random) -> Verdict {
        let outcome = Box::pin(self.try_renames(random)).await;
        self.judge(ONE_RENAME_WINS, outcome)
    }

    async fn try_renames(&mut self, random: &mut Random) -> Result<(), RaceError> {
        let directory = self.new_directory().await?;
        let (old_name, new_name) = JOBS[random.index(JOBS.len())];
        let old_path = format!("{directory}/{old_name}");
        let rename = Call::Rename(old_path.clone(), format!("{directory}/{new_name}"));

        // Create what the new name needs.
        if let Some(name) = ["d-claimed", "taken"].iter().find(|name| new_name.starts_with(*name)) {
            let path = format!("{directory}/{name}");
            self.call_with_client(creation_of(&path)).await?;
            self.victim.size_at(&path).await?;
        }

        let discovery = Discovery::draw(random);
        if discovery != Discovery::Creation {
            self.call_with_client(creation_of(&old_path)).await?;
        }
        let activity = self.cause_activity(&old_path, random).await?;
        discovery.execute(&mut self.victim, &old_path).await?;
        self.plan.secure_changes(&self.victim).await?;

        let pause = Duration::from_millis(PAUSES_MS[random.index(PAUSES_MS.len())]);
        let preemption = draw_preemption(pause, random);
        self.victim.set_preemption(Some(preemption));

        let plan = self.plan;
        let claim = async |program: &mut Program<'_>, offset_ms| {
            sleep(Duration::from_millis(offset_ms)).await;
            program.call(rename.clone()).await?;
            if new_name == "linked" {
                // A second winner must get as far as the check, so ignore its error.
                let link = Call::Link(format!("{directory}/linked"), format!("{directory}/link"));
                let _ = program.call(link).await;
            }
            plan.secure_changes(program).await
        };
        let results = tokio::join!(
            biased;
            claim(&mut self.victim, random.within(0..=OFFSET_MS_MAX)),
            claim(&mut self.rival, random.within(0..=OFFSET_MS_MAX)),
        );
        self.victim.set_preemption(None);

        let case = format_args!("{rename}, {activity:?}, {discovery:?}, {preemption:?}");
        self.require_one_winner(ONE_RENAME_WINS, results.into(), Errno::NOENT, case)
    }
}
