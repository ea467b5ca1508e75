//! Programs in two mounts that take turns changing one file, which both keep open.
//!
//! Both mounts can have dirty data at the same time. The results must match a single local disk on
//! which each write takes effect when its mount writes it back. [`LocalDisk`] computes the allowed
//! results. No fault may be active.

mod model;

use super::TREE_ACTS_LIKE_A_FILE_SYSTEM;
use super::call::{Access, Call, Descriptor, Reply};
use super::kernel::{LockCall, Program};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::world::random::Random;
use dfs_core::types::time::FileTime;
use dfs_mount::{AttributeRequest, CACHE_TIME, Errno, NewTime};
use model::{Change, LocalDisk, Permissions};
use std::time::Duration;
use tokio::time::sleep;

const DATA: Descriptor = 1;
const LOCK: Descriptor = 2;
/// Maximum offset of a change. The file stays within one page, so that a read never mixes two
/// contents.
const FILE_BYTES: u64 = 24;
/// Maximum time for which an open file may return stale bytes.
const STALENESS_MAX: Duration = CACHE_TIME.saturating_mul(2);
const REWRITE: Access = Access(Access::CREATE.0 | libc::O_TRUNC);

/// One program's turn to use the file.
struct Turn<'t, 'w> {
    program: &'t mut Program<'w>,
    /// The index of the program's mount: 0 or 1.
    mount: usize,
    name: &'t str,
    disk: &'t mut LocalDisk,
}

/// Creates the file `name` from both programs, and lets them take `turns` random turns.
///
/// # Errors
/// A call fails, or no order of the calls explains a result.
pub async fn change_one_file(
    programs: &mut [Program<'_>; 2],
    name: &str,
    turns: u64,
    random: &mut Random,
) -> Verdict {
    let mut disk = LocalDisk::new();
    for program in programs.iter_mut() {
        program.call(Call::Open(LOCK, "lock".to_owned(), Access::CREATE)).await?;
        program.call(Call::Open(DATA, name.to_owned(), REWRITE)).await?;
    }

    for _ in 0..turns {
        let mount = random.within(0..=1) as usize;
        Turn { program: &mut programs[mount], mount, name, disk: &mut disk }.take(random).await?;
    }

    // Reopen the file to flush all remaining writes, and check the final state.
    for (mount, program) in programs.iter_mut().enumerate() {
        let mut turn = Turn { program, mount, name, disk: &mut disk };
        turn.reopen(Access::UPDATE).await?;
        turn.stat_and_read().await?;
        turn.program.close_all().await;
    }
    Ok(())
}

impl Turn<'_, '_> {
    /// Makes one random change or check.
    async fn take(&mut self, random: &mut Random) -> Verdict {
        // `number` serves as the low mode bits, the user id or the group id of an attribute change.
        let number = random.within(0..=7) as u32;
        let unchanged = AttributeRequest::default();
        let offset = random.within(0..=FILE_BYTES);

        match random.within(0..=99) {
            0..=24 => self.write(random).await?,
            25..=30 => self.call(Call::Truncate(DATA, offset), Change::Truncate(offset)).await?,
            31..=33 => {
                self.call(
                    Call::PunchHole(DATA, offset..offset + 8),
                    Change::Hole(offset..offset + 8),
                )
                .await?
            }
            34..=41 => self.call(Call::Sync(DATA), Change::Store).await?,
            42..=45 => self.reopen(Access::UPDATE).await?,
            46..=49 => self.reopen(REWRITE).await?,
            50..=55 => {
                self.set(AttributeRequest { mode: Some(0o600 + number), ..unchanged }).await?
            }
            56..=58 => self.set(AttributeRequest { user: Some(number), ..unchanged }).await?,
            59..=61 => self.set(AttributeRequest { group: Some(number), ..unchanged }).await?,
            62..=71 => {
                // Write, and set a fixed modification time, so that the time does not reveal the
                // change.
                self.write(random).await?;
                self.set(AttributeRequest {
                    modified: Some(NewTime::At(FileTime(1))),
                    ..unchanged
                })
                .await?;
            }
            72..=85 => self.stat_and_read().await?,
            86..=96 => self.use_under_lock(random).await?,
            _ => {
                sleep(STALENESS_MAX).await;
                self.read("a pause").await?;
            }
        }
        Ok(())
    }

    /// Reads the file while holding the lock, and sometimes writes to it.
    async fn use_under_lock(&mut self, random: &mut Random) -> Verdict {
        self.program.lock(LOCK, &LockCall::FLOCK).await?;
        self.read("a lock").await?;

        let writes = random.chance(500_000);
        if writes {
            self.write(random).await?;
        }

        // The unlock must flush any write that was made under the lock.
        self.program.lock(LOCK, &LockCall::FLOCK.unlock()).await?;
        if writes {
            self.disk.apply(self.mount, &Change::Store);
        }
        Ok(())
    }

    /// Executes `call`, and applies `change` to the model if the call succeeds.
    async fn call(&mut self, call: Call, change: Change) -> Result<(), Errno> {
        self.program.call(call).await?;
        self.disk.apply(self.mount, &change);
        Ok(())
    }

    async fn write(&mut self, random: &mut Random) -> Result<(), Errno> {
        let offset = random.within(0..=FILE_BYTES);
        let bytes = vec![random.within(1..=255) as u8; 4];
        self.call(Call::Write(DATA, offset, bytes.clone().into()), Change::Write(offset, bytes))
            .await
    }

    /// Sets attributes in the mount and in the model.
    async fn set(&mut self, request: AttributeRequest) -> Result<(), Errno> {
        let AttributeRequest { mode, user, group, .. } = request;
        self.program.set_attributes(DATA, request).await?;
        self.disk.apply(self.mount, &Change::Attributes { mode, user, group });
        Ok(())
    }

    /// Closes the file, which flushes its writes, and opens it again. `REWRITE` also truncates it.
    async fn reopen(&mut self, access: Access) -> Result<(), Errno> {
        self.call(Call::Close(DATA), Change::Store).await?;
        // `Change::Store` flushes pending writes. There are none now, so a plain open changes
        // nothing.
        let change = if access == REWRITE { Change::Truncate(0) } else { Change::Store };
        self.call(Call::Open(DATA, self.name.to_owned(), access), change).await
    }

    /// Checks the file's mode and owner against the model, and then its content.
    async fn stat_and_read(&mut self) -> Verdict {
        let attributes = self.program.stat(self.name).await?;
        let permissions = Permissions {
            mode: attributes.mode.into(),
            user: attributes.owner.user,
            group: attributes.owner.group,
        };
        self.judge(self.disk.check_permissions(permissions), "stat")?;

        // Read only if the handle has the inode that `stat` found. If both mounts have created the
        // name, the second keeps its own inode.
        if self.program.inode(DATA)? == attributes.number.0 {
            self.read("stat").await
        } else {
            Ok(())
        }
    }

    /// Reads the whole file and checks it. `previous_step` only appears in the failure message.
    async fn read(&mut self, previous_step: &str) -> Verdict {
        let reply = self.program.call(Call::Read(DATA, 0..2 * FILE_BYTES)).await?;
        let Reply::Bytes(bytes) = reply else { unreachable!("a read returns bytes") };

        let result = self.disk.handle_read(self.mount, &bytes);
        self.judge(result, &format!("a read after {previous_step}"))
    }

    /// Counts a check, and turns a mismatch into a failure of the run.
    fn judge(&self, result: Result<(), String>, call: &str) -> Result<(), AnyError> {
        self.program.machine().shared.tally.checked(TREE_ACTS_LIKE_A_FILE_SYSTEM, 1);
        let describe =
            |mismatch| format!("{} in mount {}: {call} shows {mismatch}", self.name, self.mount);
        result.map_err(|mismatch| {
            Failure::correctness(TREE_ACTS_LIKE_A_FILE_SYSTEM, describe(mismatch)).into()
        })
    }
}
