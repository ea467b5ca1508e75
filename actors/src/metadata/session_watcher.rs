//! `SessionWatcher`: ends the sessions of clients that have stopped renewing them, and the claims of users who have lost their
//! rights.
//!
//! The actor owns the [`LeaseTable`]. It receives renewals from the `NamespaceActor`, and the list of sessions from a task of its
//! own, which also ends the expired ones. In the supervision tree of a metadata node, it starts before the `NamespaceActor`. After a
//! restart, as after an election, every session has a full lease. Its mailbox has at most one message for each running request.

use crate::metadata::event_log::EventLog;
use dfs_core::format::Behaviour;
use dfs_core::id::{InodeId, SessionId};
use dfs_core::lease::{CHECK_INTERVAL, LeaseTable};
use dfs_core::limit::{FORGOTTEN_SESSIONS_MAX, LOCK_WAITERS_MAX};
use dfs_core::meta::{self, Caller, ClaimPass, ExpireSession, ForgetSessions};
use dfs_core::position::LeadershipId;
use dfs_core::refusal::Refusal;
use dfs_core::task::TaskName;
use dfs_core::wire::metadata::{Decision, EndSession};
use dfs_engine::raft::RaftHandle;
use dfs_supervision::slot::ActorSlot;
use dfs_transport::world::{OwnedTask, Scope};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, broadcast};
use tokio::time::{Instant, sleep};

/// The expired sessions are read in one of this many checks.
const CHECKS_PER_SWEEP: u32 = 1200;

/// A message to the [`SessionWatcher`].
pub enum SessionMessage {
    /// A client has renewed its session.
    Renewed(SessionId),
    /// The leader has read the sessions with a quorum. The reply has those that have expired.
    Check(SessionCheck, RpcReplyPort<Vec<SessionId>>),
}

/// The sessions at one time.
pub struct SessionCheck {
    leadership: LeadershipId,
    sessions: Vec<SessionId>,
    lease: Duration,
}

/// Refers to the [`SessionWatcher`], and wakes the requests that wait for locks.
#[derive(Clone)]
pub struct SessionHandle {
    /// The actor.
    pub slot: ActorSlot<SessionMessage>,
    /// The files whose locks have changed. `None` stands for all.
    changes: broadcast::Sender<Option<InodeId>>,
    waiters: Arc<Semaphore>,
}

/// A request that waits for a change of the locks of one file.
pub(crate) struct LockWaiter<'h> {
    inode: InodeId,
    changes: broadcast::Receiver<Option<InodeId>>,
    _permit: SemaphorePermit<'h>,
}

impl Default for SessionHandle {
    fn default() -> SessionHandle {
        let (changes, waiters) = (broadcast::Sender::new(256), Arc::new(Semaphore::new(LOCK_WAITERS_MAX)));
        SessionHandle { slot: ActorSlot::new(), changes, waiters }
    }
}

impl SessionHandle {
    /// Starts the lease of a session again.
    pub(crate) fn renew(&self, session: SessionId) -> Result<(), Refusal> {
        self.slot.cast(SessionMessage::Renewed(session)).map_err(|_| Refusal::Unavailable)
    }

    /// Ends a session for `caller`. If that is the cluster, the session has expired, and its client can resume it.
    pub(crate) async fn end(
        &self,
        raft: &RaftHandle,
        events: &EventLog,
        session: SessionId,
        caller: &Caller,
    ) -> Result<(), Refusal> {
        let label = match caller {
            Caller::Cluster if raft.state().level.has(Behaviour::ResumesSessions) => {
                raft.write(ExpireSession { session }).await?
            }
            _ => raft.write_for(caller, EndSession { session }).await?,
        };
        if let Some(label) = label {
            let by = (*caller != Caller::Cluster).then(|| caller.name().to_owned());
            events.add(Decision::SessionEnded { session, label, by });
            self.wake(None);
        }
        Ok(())
    }

    /// Wakes the waiters of a file, or of all files.
    pub(crate) fn wake(&self, inode: Option<InodeId>) {
        // This fails if nobody waits.
        let _ = self.changes.send(inode);
    }

    /// Starts to watch the locks of a file, unless too many requests wait.
    pub(crate) fn watch(&self, inode: InodeId) -> Option<LockWaiter<'_>> {
        Some(LockWaiter { inode, _permit: self.waiters.try_acquire().ok()?, changes: self.changes.subscribe() })
    }
}

impl LockWaiter<'_> {
    /// Waits until the locks of the file may have changed.
    pub(crate) async fn changed(&mut self) {
        while matches!(self.changes.recv().await, Ok(Some(other)) if other != self.inode) {}
    }
}

/// The actor that ends expired sessions.
pub struct SessionWatcher;

/// The arguments for starting a [`SessionWatcher`].
#[derive(Clone)]
pub struct SessionArguments {
    /// Runs the task of this actor.
    pub scope: Scope,
    /// The Raft engine, which stores the sessions.
    pub raft: RaftHandle,
    /// Refers to this actor.
    pub handle: SessionHandle,
    /// Records that sessions have expired.
    pub events: EventLog,
}

/// The state of a running [`SessionWatcher`].
pub struct SessionState {
    leases: LeaseTable,
    /// The leadership and the time of the last check.
    checked: Option<(LeadershipId, Instant)>,
    _checking: OwnedTask<()>,
}

impl Actor for SessionWatcher {
    type Msg = SessionMessage;
    type State = SessionState;
    type Arguments = SessionArguments;

    async fn pre_start(
        &self,
        _: ActorRef<SessionMessage>,
        arguments: SessionArguments,
    ) -> Result<SessionState, ActorProcessingErr> {
        let checking = arguments.scope.clone().spawn_permanent(TaskName::SessionExpiry, check_regularly(arguments));
        Ok(SessionState { leases: LeaseTable::default(), checked: None, _checking: checking })
    }

    async fn handle(
        &self,
        _: ActorRef<SessionMessage>,
        message: SessionMessage,
        state: &mut SessionState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SessionMessage::Renewed(session) => state.leases.handle_renewal(session),
            SessionMessage::Check(check, reply) => drop(reply.send(state.expired(&check))),
        }
        Ok(())
    }
}

impl SessionState {
    fn expired(&mut self, check: &SessionCheck) -> Vec<SessionId> {
        let before = self.checked.replace((check.leadership, Instant::now()));
        let Some((_, since)) = before.filter(|(leadership, _)| *leadership == check.leadership) else {
            // Another leader may have received renewals in between.
            self.leases = LeaseTable::default();
            return Vec::new();
        };
        self.leases.handle_check(&check.sessions, since.elapsed(), check.lease)
    }
}

async fn check_regularly(arguments: SessionArguments) -> Infallible {
    let mut pass = ClaimPass::default();
    let mut round = 0;

    loop {
        sleep(CHECK_INTERVAL).await;
        if arguments.raft.is_leader()
            && arguments.raft.check_history().is_ok()
            && let Err(refusal) = check(&arguments, &mut pass, round == 0).await
        {
            tracing::debug!(%refusal, "the sessions were not checked");
        }
        round = (round + 1) % CHECKS_PER_SWEEP;
    }
}

/// Ends the expired sessions, and checks the rights for the next claims. If it `sweeps`, it also forgets the sessions that nobody has
/// resumed.
async fn check(arguments: &SessionArguments, pass: &mut ClaimPass, sweeps: bool) -> Result<(), Refusal> {
    let SessionArguments { raft, handle, events, .. } = arguments;
    if sweeps {
        // Forget at most 64 batches, so that the sweep does not delay the check of leases for long. The rest waits for the next sweep.
        let abandoned = raft.read_local(|view| meta::abandoned_sessions(view)).await?;
        for sessions in abandoned.chunks(FORGOTTEN_SESSIONS_MAX).take(64) {
            raft.write(ForgetSessions { sessions: sessions.to_vec() }).await?;
        }
    }
    if raft.read_local(|view| meta::counters(view)).await?.sessions == 0 {
        return Ok(());
    }
    let leadership = raft.leadership_id();
    let (sessions, lease) = raft.read(|view| meta::all_sessions(view)).await?;
    let message = |reply| SessionMessage::Check(SessionCheck { leadership, sessions, lease }, reply);
    for session in handle.slot.ask(message, Instant::now() + CHECK_INTERVAL).await? {
        handle.end(raft, events, session, &Caller::Cluster).await?;
    }
    let mut running = std::mem::take(pass);
    let forbidden;
    (forbidden, *pass) = raft.read_local(move |view| running.advance(view).map(|found| (found, running))).await?;
    if !forbidden.claims.is_empty() {
        tracing::info!(claims = forbidden.claims.len(), "taking locks from users who have lost their rights");
        raft.write(forbidden).await?;
        handle.wake(None);
    }
    Ok(())
}
