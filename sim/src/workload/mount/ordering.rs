//! Programs in two mounts that change one file in turns, while both have it open and have bytes that are not stored.
//!
//! The results must be those of one local disk, where written bytes count as written when they are stored. [`LocalDisk`]
//! computes the allowed results. There must be no faults.

mod model;

use super::TREE_ACTS_LIKE_A_FILE_SYSTEM;
use super::call::{Access, Call, Descriptor, Reply};
use super::kernel::{LockCall, Program};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::world::random::Random;
use dfs_core::time::FileTime;
use dfs_mount::{AttributeRequest, CACHE_TIME, Errno, NewTime};
use model::{Change, LocalDisk};
use std::time::Duration;
use tokio::time::sleep;

const DATA: Descriptor = 1;
const LOCK: Descriptor = 2;
/// The file stays within one page, so that a read never mixes two contents.
const FILE_BYTES: u64 = 24;
/// The longest time for which an open reader may see outdated bytes.
const OUTDATED_TIME: Duration = CACHE_TIME.saturating_mul(2);
const REWRITE: Access = Access(Access::CREATE.0 | libc::O_TRUNC);

/// One program, and what is known of the file.
struct Turn<'t, 'w> {
    program: &'t mut Program<'w>,
    mount: usize,
    name: &'t str,
    disk: &'t mut LocalDisk,
}

/// Lets both programs create the file `name`, and take this many random turns.
///
/// # Errors
/// A call fails, or no order of the calls explains a result.
pub async fn change_one_file(programs: &mut [Program<'_>; 2], name: &str, turns: u64, random: &mut Random) -> Verdict {
    let mut disk = LocalDisk::new();
    for program in programs.iter_mut() {
        program.call(Call::Open(LOCK, "lock".to_owned(), Access::CREATE)).await?;
        program.call(Call::Open(DATA, name.to_owned(), REWRITE)).await?;
    }
    for _ in 0..turns {
        let mount = random.within(0..=1) as usize;
        Turn { program: &mut programs[mount], mount, name, disk: &mut disk }.take(random).await?;
    }
    for (mount, program) in programs.iter_mut().enumerate() {
        let mut turn = Turn { program, mount, name, disk: &mut disk };
        turn.reopen(Access::UPDATE).await?;
        turn.stat_and_read().await?;
        turn.program.close_all().await;
    }
    Ok(())
}

impl Turn<'_, '_> {
    async fn take(&mut self, random: &mut Random) -> Verdict {
        let (number, unchanged) = (random.within(0..=7) as u32, AttributeRequest::default());
        let offset = random.within(0..=FILE_BYTES);
        match random.within(0..=99) {
            0..=24 => self.write(random).await?,
            25..=30 => self.call(Call::Truncate(DATA, offset), Change::Truncate(offset)).await?,
            31..=33 => self.call(Call::PunchHole(DATA, offset..offset + 8), Change::Hole(offset..offset + 8)).await?,
            34..=41 => self.call(Call::Sync(DATA), Change::Store).await?,
            42..=45 => self.reopen(Access::UPDATE).await?,
            46..=49 => self.reopen(REWRITE).await?,
            50..=55 => self.set(AttributeRequest { mode: Some(0o600 + number), ..unchanged }).await?,
            56..=58 => self.set(AttributeRequest { user: Some(number), ..unchanged }).await?,
            59..=61 => self.set(AttributeRequest { group: Some(number), ..unchanged }).await?,
            62..=71 => {
                // Write, and set a fixed modification time, so that the time does not reveal the change.
                self.write(random).await?;
                self.set(AttributeRequest { modified: Some(NewTime::At(FileTime(1))), ..unchanged }).await?;
            }
            72..=85 => self.stat_and_read().await?,
            86..=96 => {
                self.program.lock(LOCK, &LockCall::FLOCK).await?;
                self.read("a lock").await?;
                let writes = random.chance(500_000);
                if writes {
                    self.write(random).await?;
                }
                self.program.lock(LOCK, &LockCall::FLOCK.unlock()).await?;
                if writes {
                    self.disk.apply(self.mount, &Change::Store);
                }
            }
            _ => {
                sleep(OUTDATED_TIME).await;
                self.read("a pause").await?;
            }
        }
        Ok(())
    }

    async fn call(&mut self, call: Call, change: Change) -> Result<(), Errno> {
        self.program.call(call).await.map(|_| self.disk.apply(self.mount, &change))
    }

    async fn write(&mut self, random: &mut Random) -> Result<(), Errno> {
        let (offset, bytes) = (random.within(0..=FILE_BYTES), vec![random.within(1..=255) as u8; 4]);
        self.call(Call::Write(DATA, offset, bytes.clone().into()), Change::Write(offset, bytes)).await
    }

    async fn set(&mut self, request: AttributeRequest) -> Result<(), Errno> {
        let AttributeRequest { mode, user, group, .. } = request;
        let change = Change::Attributes([mode, user, group]);
        self.program.set_attributes(DATA, request).await.map(|()| self.disk.apply(self.mount, &change))
    }

    async fn reopen(&mut self, access: Access) -> Result<(), Errno> {
        self.call(Call::Close(DATA), Change::Store).await?;
        let change = if access == REWRITE { Change::Truncate(0) } else { Change::Store };
        self.call(Call::Open(DATA, self.name.to_owned(), access), change).await
    }

    async fn stat_and_read(&mut self) -> Verdict {
        let found = self.program.stat(self.name).await?;
        let attributes = [found.mode.into(), found.owner.user, found.owner.group];
        self.judge(self.disk.check_attributes(attributes), "stat")?;
        // Read only if the handle has the inode that `stat` found. If both mounts have created the name, the second keeps its own inode.
        if self.program.inode(DATA)? == found.number.0 { self.read("stat").await } else { Ok(()) }
    }

    async fn read(&mut self, after: &str) -> Verdict {
        let read = self.program.call(Call::Read(DATA, 0..2 * FILE_BYTES)).await?;
        let Reply::Bytes(bytes) = read else { unreachable!("a read returns bytes") };
        let checked = self.disk.handle_read(self.mount, &bytes);
        self.judge(checked, &format!("a read after {after}"))
    }

    fn judge(&self, checked: Result<(), String>, call: &str) -> Result<(), AnyError> {
        self.program.machine().shared.tally.checked(TREE_ACTS_LIKE_A_FILE_SYSTEM, 1);
        let describe = |wrong| format!("{} in mount {}: {call} shows {wrong}", self.name, self.mount);
        checked.map_err(|wrong| Failure::correctness(TREE_ACTS_LIKE_A_FILE_SYSTEM, describe(wrong)).into())
    }
}
