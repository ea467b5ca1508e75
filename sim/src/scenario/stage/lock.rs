//! Steps of programs that lock files in two mounts.

use super::{Nodes, Stage, require};
use crate::check::verdict::AnyError;
use crate::workload::mount::{Call, Descriptor, LockCall, LockedCounters, Program, Reply};
use crate::workload::work_gate::WorkGate;
use dfs_client::FileName;
use dfs_core::id::{NodeName, SessionId};
use dfs_core::wire::metadata::{ClaimOutcome, FindConflict, Lock, LockKind, LockMode, SetClaim};
use dfs_mount::Errno;
use std::time::Duration;
use tokio::time::sleep;

impl<'s> Stage<'s> {
    /// Mounts the directory `shared` on the machines of the users 1 and 2, and starts a program in each mount.
    pub async fn start_programs(&self) -> [Program<'s>; 2] {
        self.step("mount a directory twice", Program::mount_twice(self.users, "shared")).await
    }

    /// Makes calls that must succeed.
    pub async fn execute(&self, program: &mut Program<'s>, calls: impl IntoIterator<Item = Call>) {
        for call in calls {
            let executed = async {
                let result = program.call(call.clone()).await;
                require(result.is_ok(), || format!("{result:?}"))
            };
            self.step(&call, executed).await;
        }
    }

    /// Makes calls until one fails. That must happen, and with this error.
    pub async fn expect_error(&self, program: &mut Program<'s>, calls: impl IntoIterator<Item = Call>, error: Errno) {
        let fails = async {
            for call in calls {
                if let Err(found) = program.call(call.clone()).await {
                    return require(found == error, || format!("{call}: {found}"));
                }
            }
            require(false, || "all calls succeed".to_owned())
        };
        self.step(format_args!("a call fails: {error}"), fails).await;
    }

    /// Makes a call that must return this text.
    pub async fn expect_text(&self, program: &mut Program<'s>, call: Call, text: &'static str) {
        let read = async {
            let found = program.call(call.clone()).await;
            require(found == Ok(Reply::Bytes(text.into())), || format!("{found:?}"))
        };
        self.step(format_args!("{call} returns {text:?}"), read).await;
    }

    /// Requires that a name leads to the file that a program has open.
    pub async fn expect_same_file(&self, program: &mut Program<'s>, path: &str, descriptor: Descriptor) {
        let identified = async {
            let found = program.call(Call::Identify(path.to_owned())).await;
            require(found == program.inode(descriptor).map(Reply::Inode), || format!("{found:?}"))
        };
        self.step(format_args!("{path} is descriptor {descriptor}"), identified).await;
    }

    /// Takes or releases a lock.
    pub async fn lock(&self, program: &Program<'s>, descriptor: Descriptor, call: &LockCall) {
        self.expect_lock(program, descriptor, call, Ok(Reply::Done)).await;
    }

    /// Asks for a lock, which must fail with this error.
    pub async fn fail_to_lock(&self, program: &Program<'s>, descriptor: Descriptor, call: &LockCall, error: Errno) {
        self.expect_lock(program, descriptor, call, Err(error)).await;
    }

    async fn expect_lock(
        &self,
        program: &Program<'s>,
        descriptor: Descriptor,
        call: &LockCall,
        expected: Result<Reply, Errno>,
    ) {
        let locked = async {
            let result = program.lock(descriptor, call).await;
            require(result == expected, || format!("{result:?}"))
        };
        self.step(format_args!("{call:?} returns {expected:?}"), locked).await;
    }

    /// Takes or releases a lock, which must cost one request to the leader.
    pub async fn lock_with_one_request(&self, program: &Program<'s>, descriptor: Descriptor, call: &LockCall) {
        let locked = async {
            let leader = self.find(Nodes::Leader).await?[0];
            let before = self.client_requests(leader).await?;
            program.lock(descriptor, call).await?;
            let requests = self.client_requests(leader).await? - before;
            require(requests == 1, || format!("{requests} requests"))
        };
        self.step(format_args!("{call:?} costs one request"), locked).await;
    }

    /// Returns how many requests of clients a metadata node has served, except those that a mount sends regularly.
    async fn client_requests(&self, node: NodeName) -> Result<u64, AnyError> {
        self.count_requests(node, |line| !line.contains("renew_session") && !line.contains("find_unchanged")).await
    }

    /// Locks and unlocks a file in a new session, and sends the first request again. It must not get the lock.
    pub async fn repeat_lock_after_unlock(&self, name: &str) {
        let repeated = async {
            let (user, leader) = (self.user.user, self.find(Nodes::Leader).await?[0]);
            let leader = self.cluster().cluster.member(leader)?.destination();
            let inode = user.client().tree().stat(FileName::new(name)?).await?.inode;
            let session = user.client().sessions().open("late").await?.id();
            let lock = Lock { kind: LockKind::Flock, mode: LockMode::Exclusive, range: Lock::WHOLE_FILE, process: 1 };
            let first = SetClaim { session, inode, number: 1, locks: Some(vec![lock]) };
            let second = SetClaim { number: 2, locks: None, ..first };
            for (request, is_granted) in [(&first, true), (&second, true), (&first, false)] {
                let outcome = user.call_at(&leader, request).await?;
                require((outcome != ClaimOutcome::Conflict) == is_granted, || format!("{request:?}: {outcome:?}"))?;
            }
            Ok(())
        };
        self.step(format_args!("a lock of {name} arrives after its unlock"), repeated).await;
    }

    /// Returns the ids of all sessions.
    pub async fn sessions(&self) -> Vec<SessionId> {
        let listed = async { Ok(self.observer().sessions().list().await?.iter().map(|it| it.id).collect()) };
        self.step("list the sessions", listed).await
    }

    /// Requires that none of these sessions is listed any more.
    pub async fn expect_expired(&self, sessions: &[SessionId]) {
        let found = self.sessions().await;
        let checked = async { require(!found.iter().any(|it| sessions.contains(it)), || format!("{found:?}")) };
        self.step(format_args!("{sessions:?} have expired"), checked).await;
    }

    /// Requires that a test for a lock on all of a file, as by `F_GETLK`, finds none.
    pub async fn expect_free(&self, name: &str) {
        let tested = async {
            let inode = self.observer().tree().stat(FileName::new(name)?).await?.inode;
            let lock = Lock { kind: LockKind::Record, mode: LockMode::Exclusive, range: Lock::WHOLE_FILE, process: 1 };
            let found = self
                .observer()
                .sessions()
                .find_conflict(&FindConflict { session: None, inode, lock, waits: false })
                .await?;
            require(found.is_none(), || format!("{found:?}"))
        };
        self.step(format_args!("{name} has no lock"), tested).await;
    }

    /// Ends all sessions, as an operator can.
    pub async fn end_sessions(&self) {
        self.end_these_sessions(self.sessions().await).await;
    }

    /// Ends some sessions, which may have expired.
    pub async fn end_these_sessions(&self, sessions: Vec<SessionId>) {
        let ended = async {
            for session in &sessions {
                self.observer().sessions().end(*session).await?;
            }
            Ok(())
        };
        self.step(format_args!("end the sessions {sessions:?}"), ended).await;
    }

    /// Lets programs in two mounts increment counters under locks for this time. No call may fail.
    pub async fn increment_counters(&self, time: Duration) {
        let (first, last) = {
            let mut cluster = self.cluster();
            (cluster.fork_random(), cluster.fork_random())
        };
        let incremented = async {
            let (counters, gate) = (LockedCounters::start(self.users, false).await?, WorkGate::default());
            let end = async {
                sleep(time).await;
                gate.is_over.set(true);
                Ok(())
            };
            tokio::try_join!(counters.run(first, &gate), end)?;
            counters.finish(last).await
        };
        self.step(format_args!("increment counters for {time:?}"), incremented).await;
    }
}
