//! `BackupActor`: keeps backups of the metadata on a storage node. See docs/internals/recovery.md.
//!
//! The metadata leader chooses a few storage nodes for this, and says in its replies to heartbeats
//! how old their backups may get. The actor fetches a base once, and then only newer log entries.
//! It also checks what it keeps, and replaces a chain that is damaged or has outgrown its base.
//! It deletes a history's last backup only when the leader calls it obsolete
//! (docs/internals/recovery.md).
//!
//! All work is divided into short jobs, of which one runs at a time. So increments continue while
//! a large base is fetched or checked.

mod fetch;
mod holder;
mod serve;

use crate::runtime::listener::{AdmittedRequest, Route};
use dfs_core::model::ScanStatus;
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::History;
use dfs_core::wire::membership::HeartbeatReply;
use dfs_core::wire::request::BACKUPS;
use dfs_engine::chunk_store::ChunkStore;
use dfs_engine::disk::Disk;
use dfs_engine::raft::backup::Chain;
use dfs_supervision::slot::ActorSlot;
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{OwnedTask, Scope, WallClock};
use holder::BackupHolder;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A message to the [`BackupActor`].
pub enum BackupMessage {
    /// The metadata leader has replied to a heartbeat.
    Policy(BackupPolicy),
    /// A job has ended, and returns the state that it worked on.
    Ended(Box<BackupHolder>),
    /// Serve this request of a recovery.
    Serve(AdmittedRequest),
}

/// The maximum number of a recovery's requests that are served at the same time.
const REQUESTS_MAX: usize = 8;

/// Creates the listener's route to the [`BackupActor`] in `slot`.
#[must_use]
pub fn route(slot: &ActorSlot<BackupMessage>) -> Route {
    Route::new(BACKUPS, "BackupActor", REQUESTS_MAX, slot, BackupMessage::Serve)
}

/// What the metadata leader expects of this node's backups.
#[derive(Clone, Copy, Debug)]
pub struct BackupPolicy {
    /// How old the backup may get. `None` if this node should fetch none.
    age_max: Option<Duration>,
    /// The pause between two checks of the whole chain.
    check_pause: Duration,
    /// A backup to delete.
    obsolete: Option<BackupId>,
}

/// A handle to the [`BackupActor`], which stays valid when the actor restarts.
#[derive(Clone, Debug, Default)]
pub struct BackupHandle {
    /// Where the actor receives its messages.
    pub slot: ActorSlot<BackupMessage>,
    status: Arc<Mutex<BackupStatus>>,
    /// Held during disk access, which can outlive a restart of the actor.
    disk_access: Arc<Mutex<()>>,
}

/// What this node reports about its backups.
#[derive(Clone, Debug, Default)]
struct BackupStatus {
    chain: Option<Chain>,
    is_unchecked: bool,
    held: Option<Vec<BackupId>>,
    /// When the chain last had all of the leader's log entries.
    current_at: Option<Instant>,
    /// The size of the base that is being fetched.
    base_bytes: u64,
    lacks_space: bool,
    check: Option<ScanStatus>,
}

impl BackupHandle {
    /// Passes on the parts of a heartbeat's reply that concern backups.
    pub fn follow(&self, reply: &HeartbeatReply) {
        let policy = BackupPolicy {
            age_max: reply.backup_age_max_ms.map(Duration::from_millis),
            check_pause: Duration::from_millis(reply.settings.backup_interval_ms),
            obsolete: reply.obsolete_backup,
        };
        let _ = self.slot.cast(BackupMessage::Policy(policy));
    }

    /// Returns the backup's age, or `None` until it was compared with the leader's log.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        self.status.lock().current_at.map(|time| time.elapsed())
    }

    /// Returns true if this process has not read all of its backup back from the disk yet.
    #[must_use]
    pub fn is_unchecked(&self) -> bool {
        self.status.lock().is_unchecked
    }

    /// Returns the newest backup of each history, or `None` if the directory was not listed.
    #[must_use]
    pub fn held(&self) -> Option<Vec<BackupId>> {
        self.status.lock().held.clone()
    }

    /// Returns the size of the backup in bytes, or that of an unfinished one if it is larger.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let status = self.status.lock();
        status.chain.map_or(0, |chain| chain.tip.file_bytes()).max(status.base_bytes)
    }

    /// Returns true if this node should keep backups, and the last one did not fit on its disk.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.status.lock().lacks_space
    }

    /// Returns the last log index in the backup, or `None` if there is none from `history`.
    #[must_use]
    pub fn last_entry(&self, history: History) -> Option<u64> {
        self.status.lock().chain.filter(|chain| chain.history == history)?.tip.last_index()
    }

    /// Returns the progress of checking the backup, in bytes. `None` if there is no backup.
    #[must_use]
    pub fn scan(&self) -> Option<ScanStatus> {
        self.status.lock().check
    }
}

/// The arguments for starting a [`BackupActor`].
#[derive(Clone)]
pub struct BackupArguments {
    /// The handle to this actor.
    pub handle: BackupHandle,
    /// Runs the background tasks of this actor.
    pub scope: Scope,
    /// The network endpoint of this node.
    pub endpoint: Endpoint,
    /// The configured addresses of metadata nodes, used to find the leader.
    pub seeds: Vec<HostAddress>,
    /// The data directory of this node.
    pub disk: Arc<dyn Disk>,
    /// Reserves disk space for the next backup.
    pub store: ChunkStore,
    /// Dates the checks of the backup.
    pub wall_clock: Arc<dyn WallClock>,
}

/// The actor that keeps backups of the metadata on a storage node.
pub struct BackupActor;

/// The state of a running [`BackupActor`].
pub struct BackupState {
    arguments: BackupArguments,
    /// `None` while a job has it.
    holder: Option<Box<BackupHolder>>,
    /// The policy that arrived since the last job began.
    new_policy: Option<BackupPolicy>,
    task: Option<OwnedTask<()>>,
}

impl BackupState {
    /// Starts the next job that is due, unless one is running.
    fn start_job(&mut self, me: ActorRef<BackupMessage>) {
        let Some(mut holder) = self.holder.take() else { return };
        if let Some(policy) = self.new_policy.take() {
            holder.follow(policy);
        }
        holder.publish_status();

        let Some(job) = holder.next_job() else {
            self.holder = Some(holder);
            return;
        };
        let work = async move {
            holder.run(job).await;
            let _ = me.send_message(BackupMessage::Ended(holder));
        };
        self.task = Some(self.arguments.scope.spawn_transient(job.task_name(), work).owned());
    }
}

impl Actor for BackupActor {
    type Msg = BackupMessage;
    type State = BackupState;
    type Arguments = BackupArguments;

    async fn pre_start(
        &self,
        me: ActorRef<BackupMessage>,
        arguments: BackupArguments,
    ) -> Result<BackupState, ActorProcessingErr> {
        let holder = Some(Box::new(BackupHolder::new(arguments.clone())));
        let mut state = BackupState { arguments, holder, new_policy: None, task: None };

        // Open the backups at once, so that the first heartbeat can report them.
        state.start_job(me);
        Ok(state)
    }

    async fn handle(
        &self,
        me: ActorRef<BackupMessage>,
        message: BackupMessage,
        state: &mut BackupState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            BackupMessage::Policy(policy) => state.new_policy = Some(policy),
            BackupMessage::Serve(admitted) => {
                let arguments = state.arguments.clone();
                admitted.serve(&state.arguments.scope, |inbound| arguments.serve(inbound));
            }
            BackupMessage::Ended(holder) => {
                state.holder = Some(holder);
                drop(state.task.take());
            }
        }

        state.start_job(me);
        Ok(())
    }
}
