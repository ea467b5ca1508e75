//! Concurrent programs in two mounts that increment counters under file locks.
//!
//! The programs keep their files open, so only taking the lock refreshes their caches. They pause
//! while holding a lock, so that faults often hit a lock holder. After an error they close all
//! files, as any program must after losing a lock.
//!
//! One more program uses unlinked files.

mod oracle;
mod unlinked;

use super::call::{Access, Call, Descriptor, Reply};
use super::kernel::{LockCall, Program};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::Faults;
use crate::workload::checked_user::{CheckedUser, OPERATION_TIMEOUT};
use crate::workload::work_gate::WorkGate;
use crate::world::random::Random;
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

/// Maximum pause of a program between two increments, in milliseconds.
const THINKING_MS: u64 = 16_000;
/// Maximum pause of a program while it holds a lock, in milliseconds.
const HOLDING_MS: u64 = 3_000;
/// Maximum tries per increment after the faults have ended. The first tries may still report a lock
/// or data that was lost earlier.
const LAST_TRIES: u32 = 3;
/// Probability that a program releases its lock by closing the file, in parts per million.
const CLOSE_PPM: u32 = 200_000;
/// Probability that a lock holder pauses before a call, in parts per million.
const PAUSE_PPM: u32 = 700_000;

/// How often the programs lock a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockHabit {
    /// Once for each increment. Only this workload has the program with unlinked files.
    Single,
    /// Several times before each increment, so that the mount caches its claim.
    Streaks,
}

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

/// The reason why a program abandons its current task.
enum TaskError {
    /// A system call failed.
    Call(Errno),
    /// A result violates a guarantee. The string describes how.
    Wrong(String),
}

/// Two mounts of the counters' directory, and an oracle for each counter.
pub struct LockedCounters<'w> {
    mounts: [Program<'w>; 2],
    habit: LockHabit,
    oracles: [RefCell<CounterOracle>; Counter::ALL.len()],
    /// True if injected faults may cause calls to fail.
    expects_faults: bool,
}

/// A program that increments the counters.
struct Worker<'c, 'w> {
    counters: &'c LockedCounters<'w>,
    program: Program<'w>,
    /// The temporary file that this worker writes and then renames over [`Counter::Replaced`].
    temporary: String,
    random: Random,
    gate: &'c WorkGate,
}

impl LockHabit {
    /// Returns the mounted directory.
    fn root(self) -> &'static str {
        match self {
            LockHabit::Single => "locked",
            LockHabit::Streaks => "relocked",
        }
    }
}

impl Counter {
    const ALL: [Counter; 4] =
        [Counter::Journaled, Counter::Replaced, Counter::FirstRecord, Counter::SecondRecord];

    /// Returns the descriptor and name of the file that programs lock for this counter.
    fn locked_file(self) -> (Descriptor, &'static str) {
        match self {
            Counter::Journaled => (1, "journaled"),
            Counter::Replaced => (2, "lock"),
            Counter::FirstRecord | Counter::SecondRecord => (3, "records"),
        }
    }

    /// Returns the counter's byte range in its file.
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

impl From<Errno> for TaskError {
    fn from(error: Errno) -> TaskError {
        TaskError::Call(error)
    }
}

impl From<String> for TaskError {
    fn from(detail: String) -> TaskError {
        TaskError::Wrong(detail)
    }
}

impl<'w> LockedCounters<'w> {
    /// Creates the counters, and mounts them on the machines of the first two users.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn start(
        users: &[CheckedUser<'w>],
        habit: LockHabit,
        faults: Faults,
    ) -> Result<LockedCounters<'w>, AnyError> {
        let root = habit.root();
        let mounts = Program::mount_twice(users, root).await?;

        for (name, value_count) in [("journaled", 1), ("replaced", 1), ("records", 2)] {
            let content = CounterValue::default().encode().repeat(value_count);
            users[1].user.client().put(&format!("{root}/{name}"), &content[..]).await?;
        }

        Ok(LockedCounters {
            mounts,
            habit,
            oracles: Default::default(),
            expects_faults: faults == Faults::Expected,
        })
    }

    /// Runs two workers per mount and the program with unlinked files until `gate` stops them.
    ///
    /// Workers keep their locks while the gate is closed.
    ///
    /// # Errors
    /// Two holders of a lock both commit, or a call has a result that no fault explains.
    pub async fn run(&self, mut random: Random, gate: &WorkGate) -> Verdict {
        let workers: Vec<_> = (0..4)
            .map(|number| gate.work(self.worker(number, random.fork(), gate).run()))
            .collect();
        if self.habit == LockHabit::Streaks {
            return try_join_all(workers).await.map(drop);
        }

        tokio::try_join!(
            try_join_all(workers),
            gate.work(self.use_unlinked_files(random.fork(), gate))
        )
        .map(drop)
    }

    /// Increments every counter from each mount, to check that no earlier increment was lost.
    ///
    /// No fault may be active.
    ///
    /// # Errors
    /// An increment is lost, or a lock cannot be taken.
    pub async fn finish(self, mut random: Random) -> Verdict {
        // Mark the workload as over, so that the workers do not pause.
        let gate = WorkGate { is_over: true.into(), ..WorkGate::default() };
        for (number, counter) in
            (0..2).flat_map(|number| Counter::ALL.map(|counter| (number, counter)))
        {
            let mut worker = self.worker(number, random.fork(), &gate);

            // Retry, because the first tries may still report a lock that was lost during the
            // faults.
            let mut tries = 1;
            while !gate
                .work(worker.try_turn(counter, counter.lock().waiting(OPERATION_TIMEOUT)))
                .await?
            {
                if tries == LAST_TRIES {
                    return Err(Failure::liveness(
                        LOCKS_END,
                        format!("{counter:?} cannot be incremented"),
                    )
                    .into());
                }
                tries += 1;
            }

            worker.program.close_all().await;
            worker.program.machine().shared.tally.checked(LOCKS_END, 1);
        }

        Ok(())
    }

    /// Starts a worker. Even numbers use the first mount, and odd numbers the second.
    fn worker<'c>(&'c self, number: usize, random: Random, gate: &'c WorkGate) -> Worker<'c, 'w> {
        let program = self.mounts[number % 2].spawn();
        Worker { counters: self, program, temporary: format!("/next-{number}"), random, gate }
    }

    /// Classifies a task's result and counts it under `guarantee`.
    ///
    /// Returns false if a lock conflict or a fault prevented the task.
    fn judge(
        &self,
        guarantee: &'static str,
        result: Result<(), TaskError>,
    ) -> Result<bool, Failure> {
        let outcome = match result {
            Ok(()) => "done",
            Err(TaskError::Call(Errno::AGAIN | Errno::INTR)) => "refused",
            // `ENOENT` and `ESTALE` can occur when a program loses its lock and the next holder
            // removes its files.
            Err(TaskError::Call(Errno::IO | Errno::NOSPC | Errno::NOENT | Errno::STALE))
                if self.expects_faults =>
            {
                "unknown"
            }
            Err(TaskError::Call(error)) => {
                return Err(Failure::correctness(guarantee, format!("a call fails: {error}")));
            }
            Err(TaskError::Wrong(detail)) => return Err(Failure::correctness(guarantee, detail)),
        };

        let tally = &self.mounts[0].machine().shared.tally;
        tally.operation(
            if guarantee == ONE_HOLDER_COMMITS { "locked-increment" } else { "unlinked-file" },
            outcome,
        );
        tally.checked(guarantee, u64::from(outcome == "done"));
        Ok(outcome == "done")
    }
}

impl<'c> Worker<'c, '_> {
    /// Increments random counters until the run ends, waiting a random time for each lock.
    async fn run(mut self) -> Verdict {
        while !self.gate.is_over.get() {
            self.gate.rest(Duration::from_millis(self.random.within(0..=THINKING_MS))).await;

            let counter = Counter::ALL[self.random.index(Counter::ALL.len())];
            let lock = match self.random.within(0..=9) {
                0 => counter.lock(),
                // Time out so soon that the call is interrupted while its request is still in
                // flight.
                1 => counter.lock().waiting(Duration::from_micros(self.random.within(0..=5_000))),
                _ => counter.lock().waiting(Duration::from_millis(self.random.within(0..=8_000))),
            };
            self.try_turn(counter, lock).await?;
        }

        self.program.close_all().await;
        Ok(())
    }

    /// Tries to increment a counter under its lock, and checks the result. Returns true on success.
    async fn try_turn(&mut self, counter: Counter, lock: LockCall) -> Result<bool, Failure> {
        let result = self.take_turn(counter, lock).await;
        // `EAGAIN` and `EINTR` only mean that the lock was not granted. After any other error, the
        // program must reopen its files.
        let may_have_lost_lock =
            !matches!(result, Ok(()) | Err(TaskError::Call(Errno::AGAIN | Errno::INTR)));
        if may_have_lost_lock {
            self.program.close_all().await;
        }

        self.counters.judge(ONE_HOLDER_COMMITS, result)
    }

    /// Takes the lock, increments the counter and releases the lock.
    async fn take_turn(&mut self, counter: Counter, lock: LockCall) -> Result<(), TaskError> {
        let (descriptor, name) = counter.locked_file();
        let oracle = self.oracle(counter);
        let is_open = self.program.inode(descriptor).is_ok();
        if !is_open {
            self.program.call(Call::Open(descriptor, name.to_owned(), Access::CREATE)).await?;
        }

        if self.counters.habit == LockHabit::Streaks {
            self.repeat_lock(counter, &lock).await?;
        }

        self.program.lock(descriptor, &lock).await?;
        // A turn is the time for which this program holds the lock. It ends even if the increment
        // fails.
        let turn = oracle.borrow_mut().begin_turn();
        let result = self.increment(counter, turn).await;
        oracle.borrow_mut().end_turn(turn);
        result?;

        if self.random.chance(CLOSE_PPM) {
            self.program.call(Call::Close(descriptor)).await?;
        } else {
            self.program.lock(descriptor, &counter.lock().unlock()).await?;
        }
        Ok(())
    }

    /// Takes and releases a lock several times. Then leaves time for others, or for a fault.
    async fn repeat_lock(&mut self, counter: Counter, lock: &LockCall) -> Result<(), Errno> {
        let (descriptor, _) = counter.locked_file();
        for _ in 0..self.random.within(4..=8) {
            self.program.lock(descriptor, lock).await?;
            self.program.lock(descriptor, &counter.lock().unlock()).await?;
        }

        let pause = self.pause();
        self.gate.rest(pause).await;
        Ok(())
    }

    /// Reads the counter and stores its next value. The caller holds the lock.
    async fn increment(&mut self, counter: Counter, turn: Turn) -> Result<(), TaskError> {
        let (descriptor, _) = counter.locked_file();
        let oracle = self.oracle(counter);

        let read = match counter {
            Counter::Replaced => Call::ReadFile("/replaced".to_owned()),
            _ => Call::Read(descriptor, counter.range()),
        };
        let Reply::Bytes(old_bytes) = self.program.call(read).await? else {
            unreachable!("a read returns bytes")
        };
        let next_value = oracle.borrow_mut().handle_read(turn, &old_bytes)?;

        // A journaled counter saves its old value first, and removes the journal at the end.
        if counter == Counter::Journaled {
            self.change(counter, turn, [Call::WriteFile("/journal".to_owned(), old_bytes)]).await?;
        }

        // Store the new value, either by renaming a temporary file or in place.
        if counter == Counter::Replaced {
            let temporary = self.temporary.clone();
            self.change(counter, turn, [Call::WriteFile(temporary.clone(), next_value.encode())])
                .await?;
            self.change(counter, turn, [Call::Rename(temporary, "/replaced".to_owned())]).await?;
        } else {
            let write = Call::Write(descriptor, counter.range().start, next_value.encode());
            self.change(counter, turn, [write, Call::Sync(descriptor)]).await?;
        }
        oracle.borrow_mut().handle_stored(next_value)?;

        if counter == Counter::Journaled {
            self.change(counter, turn, [Call::Unlink("/journal".to_owned())]).await?;
        }
        Ok(())
    }

    /// Executes calls that together make one change in the cluster, and reports it to the oracle.
    ///
    /// The operator can pause the worker only before the first call, because a metadata recovery
    /// between the calls could lose data that the mount has written back.
    async fn change<const N: usize>(
        &mut self,
        counter: Counter,
        turn: Turn,
        calls: [Call; N],
    ) -> Result<(), TaskError> {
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

    /// Draws the length of a lock holder's next pause.
    fn pause(&mut self) -> Duration {
        let pauses = !self.gate.is_over.get() && self.random.chance(PAUSE_PPM);
        Duration::from_millis(if pauses { self.random.within(0..=HOLDING_MS) } else { 0 })
    }

    fn oracle(&self, counter: Counter) -> &'c RefCell<CounterOracle> {
        &self.counters.oracles[counter as usize]
    }
}
