//! Uses the common files through a mount.

use super::{CommonUser, Edit, ROOT, Turn};
use crate::check::verdict::Verdict;
use crate::workload::checked_user::{CheckedUser, OPERATION_TIMEOUT};
use crate::workload::mount::{Access, Call, Descriptor, LockCall, Program, Reply};
use dfs_client::FileName;
use dfs_mount::Errno;

const DESCRIPTOR: Descriptor = 1;

/// A program that reads files, and edits them in place.
pub struct MountUser<'w> {
    machine: CheckedUser<'w>,
    /// The lock that the program takes on each file that it opens.
    lock: Option<LockCall>,
    /// The program with its mount. `None` before the first step and after a failure.
    program: Option<Program<'w>>,
}

impl<'w> MountUser<'w> {
    pub fn new(machine: CheckedUser<'w>) -> MountUser<'w> {
        MountUser { machine, lock: None, program: None }
    }

    /// Returns a user who holds an `flock` while it uses a file.
    pub fn locking(machine: CheckedUser<'w>) -> MountUser<'w> {
        // Wait long enough for the locks of a failed mount to expire.
        let lock = LockCall::FLOCK.waiting(OPERATION_TIMEOUT / 2);
        MountUser { lock: Some(lock), ..MountUser::new(machine) }
    }

    /// Opens the file `name`, makes one call on it, and closes it.
    async fn use_file(&mut self, name: &str, access: Access, call: Call) -> Result<Reply, Errno> {
        // Take the mount out, and put it back only on success. After a failure it would keep
        // showing its dirty data.
        let mut program = match self.program.take() {
            Some(program) => program,
            None => {
                let root = FileName::new(ROOT).expect("the name is valid");
                Program::mount(self.machine, &root).await.map_err(|_| Errno::IO)?
            }
        };

        program.call(Call::Open(DESCRIPTOR, format!("/{name}"), access)).await?;
        if let Some(lock) = &self.lock {
            program.lock(DESCRIPTOR, lock).await?;
        }
        let reply = program.call(call).await?;
        program.call(Call::Close(DESCRIPTOR)).await?;

        self.program = Some(program);
        Ok(reply)
    }
}

impl CommonUser for MountUser<'_> {
    async fn step(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let name = turn.file.key();

        if turn.random.chance(500_000) {
            let Edit { offset, bytes, new_content } = turn.draw_edit();
            let write = Call::Write(DESCRIPTOR, offset, bytes);
            let result = self.use_file(&name, Access::UPDATE, write).await;
            return turn.record_write("common-mount-edit", new_content, result).map(drop);
        }

        let range = turn.draw_range();
        let read = Call::Read(DESCRIPTOR, range.clone());
        let result = match self.use_file(&name, Access::READ, read).await {
            Ok(Reply::Bytes(bytes)) => Ok(bytes),
            Ok(reply) => return Err(format!("a read returns {reply:?}").into()),
            Err(error) => Err(error),
        };
        turn.record_read("common-mount-read", range, result)
    }

    async fn reset(&mut self) -> Verdict {
        self.program = None;
        Ok(())
    }
}
