//! The feature `locks`: programs increment counters and edit the common files under file locks.

use super::participant::{Run, Workload};
use crate::check::verdict::AnyError;
use crate::workload::Faults;
use crate::workload::common_files::MountUser;
use crate::workload::mount::{LockHabit, LockedCounters};
use crate::world::random::Random;

pub(super) async fn start<'w>(run: &Run<'w>, mut random: Random) -> Result<Workload<'w>, AnyError> {
    let admins = run.admins();
    let files = run.files;
    let counters = LockedCounters::start(&admins, LockHabit::Single, Faults::Expected).await?;

    Ok(Workload::new(async move |gate| {
        let common_work = files.run(MountUser::locking(admins[1]), random.fork(), gate);
        tokio::try_join!(biased; common_work, counters.run(random.fork(), gate))?;

        counters.finish(random).await
    }))
}
