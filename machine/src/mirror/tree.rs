//! The supervision tree of a mirror's process.
//!
//! ```text
//! mirror              one for one
//! └── mirror-runner   runs the rounds and the verifications, and owns the clients of both sites
//! ```
//!
//! A round can be abandoned at any point, so a restart is always safe. The supervisor never gives
//! up: only this process knows why its runner failed, and the next runner reports that to the
//! leader for `status`.

use dfs_client::failure::{self, Failure};
use dfs_client::{
    CheckMirrorSource, Client, ClientError, ClientSettings, InodeId, MirrorRunner, RoundLimits,
};
use dfs_core::limit::MIRROR_SILENCE_MS;
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::id::KeyId;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::MirrorFailure;
use dfs_supervision::supervisor::{Child, Intensity, Strategy, Supervisor, Tree, TreeStatus};
use dfs_transport::world::{Scope, World};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The pause before a failed mirror runner restarts.
///
/// It is short enough that the runner's last status report does not expire on the leader.
const RUNNER_BACKOFF: Backoff = Backoff::new(500, MIRROR_SILENCE_MS / 2);

/// Creates a client for a mirror's source cluster or target cluster.
pub type Connector =
    Box<dyn Fn(&World, ClientSettings) -> Result<Client, ClientError> + Send + Sync>;

/// A mirror whose runner is restarted when it fails.
pub struct SupervisedMirror {
    /// The target directory.
    pub root: InodeId,
    /// The name of this machine.
    pub host: String,
    /// Creates a client of the source.
    pub connect_source: Connector,
    /// Creates a client of the target.
    pub connect_target: Connector,
    /// The memory limits for one update of the mirror.
    pub limits: RoundLimits,
    /// Overrides the default time between two verifications.
    pub verification_interval: Option<Duration>,
    /// Checks the source before each round and verification.
    pub check_source: Option<CheckMirrorSource>,
}

/// The state that survives restarts of the runner.
struct MirrorState {
    mirror: SupervisedMirror,
    world: World,
    runner_id: u64,
    actors: Arc<TreeStatus>,
    /// Stops the supervision tree. The runner sends its key's id here when the key is revoked.
    exit: mpsc::Sender<KeyId>,
}

impl SupervisedMirror {
    /// Runs the mirror until its key for the target is revoked, and returns that key's id.
    ///
    /// The future can be dropped at any time.
    pub async fn run(self, world: &World) -> Result<KeyId, Failure> {
        let actors = Arc::new(TreeStatus::default());
        let (exit, mut exits) = mpsc::channel(1);
        let runner_id = world.entropy.number();
        let state = Arc::new(MirrorState {
            mirror: self,
            world: world.clone(),
            runner_id,
            actors: actors.clone(),
            exit,
        });

        let runner = Child::task("mirror-runner", TaskName::MirrorRunner, move |scope| {
            state.clone().run(scope)
        });
        let children = vec![runner.with_backoff(RUNNER_BACKOFF, &world.entropy)];
        let tree = Tree {
            name: "mirror",
            strategy: Strategy::OneForOne,
            intensity: Intensity::DEFAULT,
            children,
        };

        let failure = |reason| Failure::other(reason);
        let supervisor = Supervisor::start(&world.scope, tree, actors).await.map_err(failure)?;
        tokio::select! {
            biased;
            Some(key) = exits.recv() => Ok(key),
            reason = supervisor.gave_up() => Err(failure(reason)),
        }
    }
}

impl MirrorState {
    /// Runs one incarnation of the mirror's runner. The supervisor calls this again after a
    /// failure.
    ///
    /// Returns only if it cannot create a client for the target cluster.
    async fn run(self: Arc<Self>, scope: Scope) -> ClientError {
        let mirror = &self.mirror;
        let world = self.world.with_scope(scope);
        let connect_source = |settings| (mirror.connect_source)(&world, settings);
        let target = match (mirror.connect_target)(&world, ClientSettings::default()) {
            Ok(client) => client,
            Err(error) => return error,
        };

        let mut runner = MirrorRunner::new(&target, mirror.root, &mirror.host, &connect_source);
        runner.limits = mirror.limits;
        runner.check_source.clone_from(&mirror.check_source);
        runner.verification_interval =
            mirror.verification_interval.unwrap_or(runner.verification_interval);

        // Keep the same id across restarts, and let the new runner report why its predecessor
        // failed.
        runner.set_id(self.runner_id);
        if let Some(failure) = self.last_failure() {
            runner.set_failure(failure);
        }
        runner.run(failure::of_mirror).await;

        // The runner returns when its key is revoked. Request a shutdown and wait for it, because
        // returning would cause a restart.
        let _ = self.exit.try_send(target.key_id());
        std::future::pending().await
    }

    /// Describes why the previous runner failed, if there was one.
    fn last_failure(&self) -> Option<MirrorFailure> {
        // The runner is the only actor of this supervisor.
        let failure = self.actors.actors().pop()?.last_failure?;

        Some(MirrorFailure {
            message: format!("the mirror was restarted: {}", failure.reason),
            advice: format!("see the service's log on {}", self.mirror.host),
        })
    }
}
