//! Programs in two mounts that increment counters under locks, all at the same time. Another one uses files without a name.
//!
//! The programs keep their files open, so that only the lock brings them up to date. They pause while they have a lock, so that
//! faults meet them there. After an error they close all files, as a program must that has lost a lock.

mod oracle;
mod unlinked;

use super::call::{Access, Call, Descriptor, Reply};
use super::kernel::{LockCall, Program};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::{CheckedUser, OPERATION_TIMEOUT};
use crate::workload::work_gate::WorkGate;
use crate::world::random::{Random, Seed};
use dfs_mount::Errno;
use futures_util::future::try_join_all;
use oracle::{CounterOracle, CounterValue, Turn, VALUE_BYTES};
use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;

/// Name of the guarantee that two holders of one lock never both commit.
pub const ONE_HOLDER_COMMITS: &str = "one-holder-commits";
/// Name of the guarantee that locks can be taken after the faults.
pub const LOCKS_END: &str = "locks-end";
pub use unlinked::OPEN_FILES_STAY;

/// The mounted directory.
const ROOT: &str = "locked";
/// Maximum pause of a program between two turns, in milliseconds.
const THINKING_MS: u64 = 16_000;
/// Maximum pause of a program that has a lock, in milliseconds.
const HOLDING_MS: u64 = 3_000;
/// Tries of a turn after the faults. The first ones may report earlier losses.
const LAST_TRIES: u32 = 3;

/// A counter, and the way in which programs change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Counter {
    /// Changed in place under an `flock`, with a journal that is removed afterwards.
    Journaled,
    /// Replaced by a rename, under an `flock` of another file.
    Replaced,
    /// The first record of a file, changed in place under a record lock.
    FirstRecord,
    /// The second record of that file, in the same page.
    SecondRecord,
}

/// Why a program gives up its work.
enum Setback {
    Call(Errno),
    Wrong(String),
}

/// The mounts, and what is known of their counters.
pub struct LockedCounters<'w> {
    mounts: [Program<'w>; 2],
    oracles: [RefCell<CounterOracle>; Counter::ALL.len()],
    /// True if faults may let calls fail.
    expects_faults: bool,
}

/// A program that increments the counters.
struct Worker<'c, 'w> {
    counters: &'c LockedCounters<'w>,
    program: Program<'w>,
    /// The file that it renames to [`Counter::Replaced`].
    temporary: String,
    random: Random,
    gate: &'c WorkGate,
}

impl Counter {
    const ALL: [Counter; 4] = [Counter::Journaled, Counter::Replaced, Counter::FirstRecord, Counter::SecondRecord];

    /// Returns the file that has the lock, with its descriptor in each program.
    fn locked_file(self) -> (Descriptor, &'static str) {
        match self {
            Counter::Journaled => (1, "journaled"),
            Counter::Replaced => (2, "lock"),
            Counter::FirstRecord | Counter::SecondRecord => (3, "records"),
        }
    }

    fn range(self) -> Range<u64> {
        if self == Counter::SecondRecord { VALUE_BYTES..2 * VALUE_BYTES } else { 0..VALUE_BYTES }
    }

    fn lock(self) -> LockCall {
        match self {
            Counter::Journaled | Counter::Replaced => LockCall::FLOCK,
            Counter::FirstRecord | Counter::SecondRecord => LockCall::record(self.range()),
        }
    }
}

impl From<Errno> for Setback {
    fn from(error: Errno) -> Setback {
        Setback::Call(error)
    }
}

impl From<String> for Setback {
    fn from(detail: String) -> Setback {
        Setback::Wrong(detail)
    }
}

impl<'w> LockedCounters<'w> {
    /// Creates the counters, and mounts them on the machines of the first two users.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn start(users: &[CheckedUser<'w>], expects_faults: bool) -> Result<LockedCounters<'w>, AnyError> {
        let mounts = Program::mount_twice(users, ROOT).await?;
        for (name, values) in [("journaled", 1), ("replaced", 1), ("records", 2)] {
            let content = CounterValue::default().encode().repeat(values);
            users[1].user.client().put(&format!("{ROOT}/{name}"), &content[..]).await?;
        }
        Ok(LockedCounters { mounts, oracles: Default::default(), expects_faults })
    }

    /// Runs two workers in each mount, and the program with unlinked files, until `gate` ends the work. Locks stay while it is closed.
    ///
    /// # Errors
    /// Two holders of a lock both commit, or a call has a result that no fault explains.
    pub async fn run(&self, mut random: Random, gate: &WorkGate) -> Verdict {
        let mut fork = || Seed::new(random.number()).random();
        let workers: Vec<_> = (0..4).map(|number| gate.work(self.worker(number, fork(), gate).run())).collect();
        tokio::try_join!(try_join_all(workers), gate.work(self.use_unlinked_files(fork(), gate))).map(drop)
    }

    /// Increments every counter in each mount, which shows that none has lost its last increments. There must be no faults.
    ///
    /// # Errors
    /// An increment is lost, or a lock cannot be taken.
    pub async fn finish(self, mut random: Random) -> Verdict {
        let gate = WorkGate { is_over: true.into(), ..WorkGate::default() };
        for (number, counter) in (0..2).flat_map(|number| Counter::ALL.map(|counter| (number, counter))) {
            let mut worker = self.worker(number, Seed::new(random.number()).random(), &gate);
            let mut tries = 1;
            while !gate.work(worker.try_turn(counter, counter.lock().waiting(OPERATION_TIMEOUT))).await? {
                if tries == LAST_TRIES {
                    return Err(Failure::liveness(LOCKS_END, format!("{counter:?} cannot be incremented")).into());
                }
                tries += 1;
            }
            worker.program.close_all().await;
            worker.program.machine().shared.tally.checked(LOCKS_END, 1);
        }
        Ok(())
    }

    fn worker<'c>(&'c self, number: usize, random: Random, gate: &'c WorkGate) -> Worker<'c, 'w> {
        let program = self.mounts[number % 2].spawn();
        Worker { counters: self, program, temporary: format!("/next-{number}"), random, gate }
    }

    /// Counts the result of some work under the name `guarantee`. Returns false if a conflict or a fault has prevented it.
    fn judge(&self, guarantee: &'static str, result: Result<(), Setback>) -> Result<bool, Failure> {
        let outcome = match result {
            Ok(()) => "done",
            Err(Setback::Call(Errno::AGAIN | Errno::INTR)) => "refused",
            // The next holder may have removed the files of one that has lost its lock.
            Err(Setback::Call(Errno::IO | Errno::NOSPC | Errno::NOENT | Errno::STALE)) if self.expects_faults => {
                "unknown"
            }
            Err(Setback::Call(error)) => return Err(Failure::correctness(guarantee, format!("a call fails: {error}"))),
            Err(Setback::Wrong(detail)) => return Err(Failure::correctness(guarantee, detail)),
        };
        let tally = &self.mounts[0].machine().shared.tally;
        tally.operation(if guarantee == ONE_HOLDER_COMMITS { "locked-increment" } else { "unlinked-file" }, outcome);
        tally.checked(guarantee, u64::from(outcome == "done"));
        Ok(outcome == "done")
    }
}

impl<'c> Worker<'c, '_> {
    async fn run(mut self) -> Verdict {
        while !self.gate.is_over.get() {
            self.gate.rest(Duration::from_millis(self.random.within(0..=THINKING_MS))).await;
            let counter = Counter::ALL[self.random.within(0..=Counter::ALL.len() as u64 - 1) as usize];
            // The short waits are interrupted in the middle of their requests.
            let lock = match self.random.within(0..=9) {
                0 => counter.lock(),
                1 => counter.lock().waiting(Duration::from_micros(self.random.within(0..=5_000))),
                _ => counter.lock().waiting(Duration::from_millis(self.random.within(0..=8_000))),
            };
            self.try_turn(counter, lock).await?;
        }
        self.program.close_all().await;
        Ok(())
    }

    /// Returns true if it has incremented the counter.
    async fn try_turn(&mut self, counter: Counter, lock: LockCall) -> Result<bool, Failure> {
        let result = self.take_turn(counter, lock).await;
        if !matches!(result, Ok(()) | Err(Setback::Call(Errno::AGAIN | Errno::INTR))) {
            self.program.close_all().await;
        }
        self.counters.judge(ONE_HOLDER_COMMITS, result)
    }

    async fn take_turn(&mut self, counter: Counter, lock: LockCall) -> Result<(), Setback> {
        let ((descriptor, name), oracle) = (counter.locked_file(), self.oracle(counter));
        if self.program.inode(descriptor).is_err() {
            self.program.call(Call::Open(descriptor, name.to_owned(), Access::CREATE)).await?;
        }
        self.program.lock(descriptor, &lock).await?;
        let turn = oracle.borrow_mut().begin_turn();
        let incremented = self.increment(counter, turn).await;
        oracle.borrow_mut().end_turn(turn);
        incremented?;
        match self.random.chance(200_000) {
            true => self.program.call(Call::Close(descriptor)).await?,
            false => self.program.lock(descriptor, &counter.lock().unlock()).await?,
        };
        Ok(())
    }

    async fn increment(&mut self, counter: Counter, turn: Turn) -> Result<(), Setback> {
        let (descriptor, oracle) = (counter.locked_file().0, self.oracle(counter));
        let read = match counter {
            Counter::Replaced => Call::ReadFile("/replaced".to_owned()),
            _ => Call::Read(descriptor, counter.range()),
        };
        let Reply::Bytes(found) = self.program.call(read).await? else { unreachable!("a read returns bytes") };
        let next = oracle.borrow_mut().handle_read(turn, &found)?;
        if counter == Counter::Journaled {
            self.change(counter, turn, [Call::WriteFile("/journal".to_owned(), found)]).await?;
        }
        if counter == Counter::Replaced {
            let temporary = self.temporary.clone();
            self.change(counter, turn, [Call::WriteFile(temporary.clone(), next.encode())]).await?;
            self.change(counter, turn, [Call::Rename(temporary, "/replaced".to_owned())]).await?;
        } else {
            let write = Call::Write(descriptor, counter.range().start, next.encode());
            self.change(counter, turn, [write, Call::Sync(descriptor)]).await?;
        }
        oracle.borrow_mut().handle_stored(next)?;
        if counter == Counter::Journaled {
            self.change(counter, turn, [Call::Unlink("/journal".to_owned())]).await?;
        }
        Ok(())
    }

    /// Makes calls that change the cluster together. A recovery can come before them, but not in between, where it could lose
    /// what was stored in the background.
    async fn change<const N: usize>(&mut self, counter: Counter, turn: Turn, calls: [Call; N]) -> Result<(), Setback> {
        let oracle = self.oracle(counter);
        let pause = self.pause();
        self.gate.rest(pause).await;
        let change = oracle.borrow().begin_change(turn);
        for (number, call) in calls.into_iter().enumerate() {
            if number > 0 {
                sleep(self.pause()).await;
            }
            self.program.call(call).await?;
        }
        Ok(oracle.borrow_mut().handle_changed(change)?)
    }

    fn pause(&mut self) -> Duration {
        let pauses = !self.gate.is_over.get() && self.random.chance(700_000);
        Duration::from_millis(if pauses { self.random.within(0..=HOLDING_MS) } else { 0 })
    }

    fn oracle(&self, counter: Counter) -> &'c RefCell<CounterOracle> {
        &self.counters.oracles[counter as usize]
    }
}
