//! `CredentialWatcher`: removes expired access keys, and pauses users who no longer sign in.
//!
//! On the leader, the actor's task reads the first rows of two indexes, and writes an entry only if
//! something is due. It also tracks who pauses soon, so that `status` can warn. The actor receives
//! no messages. No other actor needs it, so it starts late in the supervision tree.

use dfs_core::meta::{self, ExpireCredentials};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::task::TaskName;
use dfs_core::types::time::WallTime;
use dfs_core::wire::problem::Problem;
use dfs_engine::raft::RaftHandle;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{OwnedTask, Scope};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two checks.
const PAUSE: Duration = Duration::from_secs(10);
/// The warning covers this fraction of the time between a sign-in and the pause: a week of a month.
const WARNING_DIVISOR: u64 = 4;
/// Maximum number of users whose requests are watched.
const WATCHED_USERS_MAX: usize = 1000;

/// The [`CredentialWatcher`] receives no messages.
pub enum CredentialMessage {}

/// The actor that ends credentials when their time has come.
pub struct CredentialWatcher;

/// The arguments for starting a [`CredentialWatcher`].
#[derive(Clone)]
pub struct CredentialArguments {
    /// Runs the task of this actor.
    pub scope: Scope,
    /// The Raft engine, which stores the credentials.
    pub raft: RaftHandle,
    /// Receives the users who pause soon.
    pub pausing: PausingUsers,
}

/// The users who pause soon unless they sign in. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct PausingUsers(Arc<Mutex<BTreeMap<String, PausingUser>>>);

#[derive(Debug)]
struct PausingUser {
    pauses_at: WallTime,
    /// True if this leader has served the user since the warning period began.
    is_active: bool,
}

impl PausingUsers {
    /// Records that a user has sent a request.
    pub(crate) fn note_request(&self, user: &str) {
        if let Some(user) = self.0.lock().get_mut(user) {
            user.is_active = true;
        }
    }

    /// Returns the problem about those whose credentials are in use, if there are any.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let users = self.0.lock();
        let active = || users.iter().filter(|(_, user)| user.is_active);
        let (name, first) = active().min_by_key(|(_, user)| user.pauses_at)?;
        Some(Problem::SignInsDue(active().count() as u64, name.clone(), first.pauses_at))
    }

    fn replace(&self, new_users: Vec<(String, WallTime)>) {
        let mut users = self.0.lock();
        let old_users = std::mem::take(&mut *users);
        for (name, pauses_at) in new_users {
            let is_active = old_users.get(&name).is_some_and(|user| user.is_active);
            users.insert(name, PausingUser { pauses_at, is_active });
        }
    }
}

impl Actor for CredentialWatcher {
    type Msg = CredentialMessage;
    type State = OwnedTask<()>;
    type Arguments = CredentialArguments;

    async fn pre_start(
        &self,
        _: ActorRef<CredentialMessage>,
        arguments: CredentialArguments,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        let scope = arguments.scope.clone();
        Ok(scope.spawn_permanent(TaskName::CredentialExpiry, arguments.check_regularly()))
    }
}

impl CredentialArguments {
    async fn check_regularly(self) -> ! {
        loop {
            sleep(PAUSE).await;
            if self.raft.is_leader()
                && let Err(refusal) = self.check().await
            {
                tracing::debug!(%refusal, "failed to expire credentials; trying again");
            }
        }
    }

    async fn check(&self) -> Result<(), Refusal> {
        self.raft.check_history()?;
        loop {
            let now = self.raft.wall_time()?;
            if !self.raft.read_local(move |view| ExpireCredentials::is_due(view, now)).await? {
                break;
            }
            self.raft.write(ExpireCredentials).await?;
        }

        let settings = self.raft.state().settings.ok_or(Refusal::Unavailable)?;
        let warning = Duration::from_millis(settings.sign_in_pause_ms / WARNING_DIVISOR);
        let horizon = self.raft.wall_time()?.plus(warning);
        let users =
            self.raft.read_local(move |view| meta::pausing_users(view, horizon, WATCHED_USERS_MAX));
        self.pausing.replace(users.await?);
        Ok(())
    }
}
