//! Steps of programs that lock files in two mounts.

use super::{Nodes, Stage, require};
use crate::check::verdict::AnyError;
use crate::workload::Faults;
use crate::workload::mount::{
    Call, Descriptor, LockCall, LockHabit, LockedCounters, Program, Reply,
};
use crate::workload::work_gate::WorkGate;
use dfs_client::FileName;
use dfs_core::types::id::{NodeName, SessionId};
use dfs_core::wire::metadata::{ClaimOutcome, FindConflict, Lock, LockKind, LockMode, SetClaim};
use dfs_mount::Errno;
use std::time::Duration;
use tokio::time::sleep;

impl<'s> Stage<'s> {
    /// Mounts the directory `shared` for users 1 and 2, and starts a program in each mount.
    pub async fn start_programs(&self) -> [Program<'s>; 2] {
        self.step("mount a directory twice", Program::mount_twice(self.users, "shared")).await
    }

    /// Makes calls that must succeed.
    pub async fn execute(&self, program: &mut Program<'s>, calls: impl IntoIterator<Item = Call>) {
        for call in calls {
            let check = async {
                let result = program.call(call.clone()).await;
                require(result.is_ok(), || format!("{result:?}"))
            };
            self.step(&call, check).await;
        }
    }

    /// Makes calls until one fails, and requires that one does fail with `error`.
    pub async fn expect_error(
        &self,
        program: &mut Program<'s>,
        calls: impl IntoIterator<Item = Call>,
        error: Errno,
    ) {
        let check = async {
            for call in calls {
                if let Err(actual_error) = program.call(call.clone()).await {
                    return require(actual_error == error, || format!("{call}: {actual_error}"));
                }
            }
            require(false, || "all calls succeed".to_owned())
        };

        self.step(format_args!("a call fails: {error}"), check).await;
    }

    /// Makes a call that must return this text.
    pub async fn expect_text(&self, program: &mut Program<'s>, call: Call, text: &'static str) {
        let read = async {
            let result = program.call(call.clone()).await;
            require(result == Ok(Reply::Bytes(text.into())), || format!("{result:?}"))
        };

        self.step(format_args!("{call} returns {text:?}"), read).await;
    }

    /// Requires that `path` names the file that the program has open as `descriptor`.
    pub async fn expect_same_file(
        &self,
        program: &mut Program<'s>,
        path: &str,
        descriptor: Descriptor,
    ) {
        let check = async {
            let result = program.call(Call::Identify(path.to_owned())).await;
            require(result == program.inode(descriptor).map(Reply::Inode), || format!("{result:?}"))
        };

        self.step(format_args!("{path} is descriptor {descriptor}"), check).await;
    }

    /// Takes or releases a lock.
    pub async fn lock(&self, program: &Program<'s>, descriptor: Descriptor, call: &LockCall) {
        self.expect_lock(program, descriptor, call, Ok(Reply::Done)).await;
    }

    /// Asks for a lock, which must fail with this error.
    pub async fn fail_to_lock(
        &self,
        program: &Program<'s>,
        descriptor: Descriptor,
        call: &LockCall,
        error: Errno,
    ) {
        self.expect_lock(program, descriptor, call, Err(error)).await;
    }

    /// Makes a lock call, and requires the `expected` result.
    async fn expect_lock(
        &self,
        program: &Program<'s>,
        descriptor: Descriptor,
        call: &LockCall,
        expected: Result<Reply, Errno>,
    ) {
        let check = async {
            let result = program.lock(descriptor, call).await;
            require(result == expected, || format!("{result:?}"))
        };

        self.step(format_args!("{call:?} returns {expected:?}"), check).await;
    }

    /// Takes or releases a lock, which must cost one request to the leader.
    pub async fn lock_with_one_request(
        &self,
        program: &Program<'s>,
        descriptor: Descriptor,
        call: &LockCall,
    ) {
        let check = async {
            let leader = self.find(Nodes::Leader).await?[0];
            let earlier_requests = self.client_requests(leader).await?;

            program.lock(descriptor, call).await?;
            let requests = self.client_requests(leader).await? - earlier_requests;
            require(requests == 1, || format!("{requests} requests"))
        };

        self.step(format_args!("{call:?} costs one request"), check).await;
    }

    /// Takes and releases a lock until its claim is cached. Further locks must cost no request.
    pub async fn cache_lock(&self, program: &Program<'s>, descriptor: Descriptor, call: &LockCall) {
        let relock = async || {
            for _ in 0..8 {
                program.lock(descriptor, call).await?;
                program.lock(descriptor, &call.unlock()).await?;
            }
            Ok::<(), Errno>(())
        };

        let check = async {
            let leader = self.find(Nodes::Leader).await?[0];
            for _ in 0..60 {
                let earlier_requests = self.client_requests(leader).await?;
                relock().await?;
                if self.client_requests(leader).await? == earlier_requests {
                    return Ok(());
                }
                sleep(Duration::from_millis(500)).await;
            }
            require(false, || "the locks still cost requests".to_owned())
        };

        self.step(format_args!("repeat {call:?} until it costs no request"), check).await;
    }

    /// Counts the client requests that a metadata node has served, except those that mounts send
    /// periodically.
    async fn client_requests(&self, node: NodeName) -> Result<u64, AnyError> {
        self.count_requests(node, |line| {
            let periodic_methods =
                ["renew_session", "renew_leases", "find_unchanged", "report_writes"];
            !periodic_methods.into_iter().any(|method| line.contains(method))
        })
        .await
    }

    /// Locks and unlocks a file, and requires that a late duplicate of the lock request is refused.
    pub async fn repeat_lock_after_unlock(&self, name: &str) {
        let check = async {
            let user = self.user.user;
            let leader = self.find(Nodes::Leader).await?[0];
            let leader = self.cluster().cluster.member(leader)?.destination();
            let inode = user.client().tree().stat(FileName::new(name)?).await?.inode;
            let session = user.client().sessions().open("late").await?.id();

            let lock = Lock {
                kind: LockKind::Flock,
                mode: LockMode::Exclusive,
                range: Lock::WHOLE_FILE,
                process: 1,
            };
            let lock_request = SetClaim { session, inode, number: 1, locks: Some(vec![lock]) };
            let unlock_request = SetClaim { number: 2, locks: None, ..lock_request };

            // The repeated lock request has a lower sequence number than the unlock, so it is
            // stale.
            for (request, should_succeed) in
                [(&lock_request, true), (&unlock_request, true), (&lock_request, false)]
            {
                let outcome = user.call_at(&leader, request).await?;
                require((outcome != ClaimOutcome::Conflict) == should_succeed, || {
                    format!("{request:?}: {outcome:?}")
                })?;
            }
            Ok(())
        };

        self.step(format_args!("a lock of {name} arrives after its unlock"), check).await;
    }

    /// Returns the ids of all sessions.
    pub async fn sessions(&self) -> Vec<SessionId> {
        let list = async {
            Ok(self.observer().sessions().list().await?.iter().map(|session| session.id).collect())
        };
        self.step("list the sessions", list).await
    }

    /// Requires that none of these sessions is listed any more.
    pub async fn expect_expired(&self, sessions: &[SessionId]) {
        let live_sessions = self.sessions().await;
        let check = async {
            require(!live_sessions.iter().any(|id| sessions.contains(id)), || {
                format!("{live_sessions:?}")
            })
        };
        self.step(format_args!("{sessions:?} have expired"), check).await;
    }

    /// Requires that no part of a file is locked, as `F_GETLK` would report.
    pub async fn expect_free(&self, name: &str) {
        let check = async {
            let inode = self.observer().tree().stat(FileName::new(name)?).await?.inode;
            let lock = Lock {
                kind: LockKind::Record,
                mode: LockMode::Exclusive,
                range: Lock::WHOLE_FILE,
                process: 1,
            };
            let request = FindConflict { session: None, inode, lock, waits: false };

            let conflict = self.observer().sessions().find_conflict(&request).await?;
            require(conflict.is_none(), || format!("{conflict:?}"))
        };

        self.step(format_args!("{name} has no lock"), check).await;
    }

    /// Ends all sessions, as an operator can.
    pub async fn end_sessions(&self) {
        self.end_these_sessions(self.sessions().await).await;
    }

    /// Ends some sessions, which may have expired.
    pub async fn end_these_sessions(&self, sessions: Vec<SessionId>) {
        let end_all = async {
            for session in &sessions {
                self.observer().sessions().end(*session).await?;
            }
            Ok(())
        };

        self.step(format_args!("end the sessions {sessions:?}"), end_all).await;
    }

    /// Runs programs in two mounts that increment counters under locks. No call may fail.
    pub async fn increment_counters(&self, time: Duration) {
        let run_random = self.cluster().fork_random();
        let finish_random = self.cluster().fork_random();

        let workload = async {
            let counters =
                LockedCounters::start(self.users, LockHabit::Single, Faults::None).await?;
            let gate = WorkGate::default();
            let timer = async {
                sleep(time).await;
                gate.is_over.set(true);
                Ok(())
            };

            tokio::try_join!(counters.run(run_random, &gate), timer)?;
            counters.finish(finish_random).await
        };

        self.step(format_args!("increment counters for {time:?}"), workload).await;
    }
}
