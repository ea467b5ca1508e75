//! `BackupActor`: keeps backups of the metadata on a storage node. See ADR 0096.
//!
//! The metadata leader chooses a few storage nodes for this, and says in its replies to heartbeats
//! how old their backups may get. The actor fetches a base once, and then only newer log entries.
//! It also checks what it keeps, and replaces a chain that is damaged or has outgrown its base.
//!
//! All work is divided into short jobs, of which one runs at a time. So increments continue while
//! a large base is fetched or checked.

mod fetch;
mod holder;

use dfs_core::model::ScanStatus;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::History;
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
}

/// What the metadata leader expects of this node's backups.
#[derive(Clone, Copy, Debug)]
pub struct BackupPolicy {
    /// How old the backup may get. `None` if this node should fetch none.
    age_max: Option<Duration>,
    /// The pause between two checks of the whole chain.
    check_pause: Duration,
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
#[derive(Clone, Copy, Debug, Default)]
struct BackupStatus {
    chain: Option<Chain>,
    /// When the chain last had all of the leader's log entries.
    current_at: Option<Instant>,
    /// The size of the base that is being fetched.
    base_bytes: u64,
    lacks_space: bool,
    check: Option<ScanStatus>,
}

impl BackupHandle {
    /// Passes on a heartbeat's reply. `age_max_ms` is `None` if this node should fetch no backups.
    pub fn follow(&self, age_max_ms: Option<u64>, settings: &ClusterSettings) {
        let policy = BackupPolicy {
            age_max: age_max_ms.map(Duration::from_millis),
            check_pause: Duration::from_millis(settings.backup_interval_ms),
        };
        let _ = self.slot.cast(BackupMessage::Policy(policy));
    }

    /// Returns the backup's age, or `None` until it was compared with the leader's log.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        self.status.lock().current_at.map(|time| time.elapsed())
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
    scope: Scope,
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
        self.task = Some(self.scope.spawn_transient(job.task_name(), work).owned());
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
        let scope = arguments.scope.clone();
        let holder = Some(Box::new(BackupHolder::new(arguments)));
        let mut state = BackupState { scope, holder, new_policy: None, task: None };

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
            BackupMessage::Ended(holder) => {
                state.holder = Some(holder);
                drop(state.task.take());
            }
        }

        state.start_job(me);
        Ok(())
    }
}
