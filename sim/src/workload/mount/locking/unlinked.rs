//! A program that keeps using a file after its name was removed and purged.
//!
//! Faults can prevent the mount from claiming the file before the purge. The program then gets
//! errors, but never wrong bytes.

use super::{LockHabit, LockedCounters, TaskError};
use crate::check::verdict::Verdict;
use crate::workload::mount::call::{Access, Call, Reply};
use crate::workload::mount::kernel::Program;
use crate::workload::work_gate::WorkGate;
use crate::world::random::Random;
use dfs_core::limit::PURGE_DELAY_MS;
use dfs_core::model::NameMatch;
use std::time::Duration;

/// Name of the guarantee that an open file keeps its bytes after its last name was removed.
pub const OPEN_FILES_STAY: &str = "open-files-stay";

/// Number of writes to an unlinked file. The pauses between them add up to more than the purge
/// delay.
const WRITES: u64 = 8;
const PAUSE: Duration = Duration::from_millis(2 * PURGE_DELAY_MS / WRITES);
/// The program reads the file back after this many writes.
const WRITES_PER_READ: u64 = 4;

impl LockedCounters<'_> {
    /// Creates, unlinks and uses one file after another until `gate` stops the work.
    pub(super) async fn use_unlinked_files(&self, mut random: Random, gate: &WorkGate) -> Verdict {
        for number in (0..).take_while(|_| !gate.is_over.get()) {
            let mut writer = self.mounts[random.index(2)].spawn();
            let mut remover = self.mounts[random.index(2)].spawn();
            gate.rest(PAUSE).await;

            let result = use_file(
                &format!("unlinked-{number}"),
                &mut writer,
                &mut remover,
                &mut random,
                gate,
            )
            .await;
            writer.close_all().await;
            self.judge(OPEN_FILES_STAY, result)?;
        }
        Ok(())
    }
}

/// Lets `writer` append to a new file and read it back. `remover` unlinks and purges the file after
/// the first write.
async fn use_file(
    name: &str,
    writer: &mut Program<'_>,
    remover: &mut Program<'_>,
    random: &mut Random,
    gate: &WorkGate,
) -> Result<(), TaskError> {
    let mut content = Vec::new();
    // The file stays open as descriptor 1.
    writer.call(Call::Open(1, name.to_owned(), Access::CREATE)).await?;

    for number in (0..=WRITES).take_while(|_| !gate.is_over.get()) {
        let mut bytes = vec![0; random.within(1..=2_000) as usize];
        random.fill(&mut bytes);
        writer.call(Call::Write(1, content.len() as u64, bytes.clone().into())).await?;
        writer.call(Call::Sync(1)).await?;
        content.extend(bytes);

        if number == 0 {
            remover.call(Call::Unlink(name.to_owned())).await?;
            let machine = remover.machine().user;
            let name = format!("{}/{name}", LockHabit::Single.root());
            // Ignore a failed purge: the file then stays in the trash.
            let _ = machine
                .process()
                .run(machine.client().tree().trash().purge(name.as_str(), NameMatch::Whole))
                .await;
        }

        gate.rest(PAUSE).await;
        if number % WRITES_PER_READ == 0 {
            // Drop the cached pages, so that the read has to reach the mount.
            writer.drop_pages(1);
            let reply = writer.call(Call::Read(1, 0..u64::MAX)).await?;
            if reply != Reply::Bytes(content.clone().into()) {
                return Err(
                    format!("{name} has {reply:?} instead of its {} bytes", content.len()).into()
                );
            }
        }
    }

    Ok(())
}
