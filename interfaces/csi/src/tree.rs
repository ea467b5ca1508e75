//! The supervision trees of the driver's three processes.
//!
//! ```text
//! csi-node            csi-controller       csi-mounter
//! └── csi-listener    ├── csi-listener     ├── csi-listener
//!                     ├── secret-check     ├── secret-check
//!                     └── volume-adoption  ├── mount-table
//!                                          └── one for each staged volume
//! ```
//!
//! All three restart their children one for one. If the mounter exits, its container takes all
//! mounts with it. So every child restarts with a back-off, which never exhausts the supervisor's
//! restart limit.

use crate::adoption;
use crate::grpc::Server;
use crate::mounter::{Mounter, StagedVolume};
use crate::secret::Secret;
use dfs_client::failure::Failure;
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::task::TaskName;
use dfs_supervision::supervisor::{
    Child, DynamicChildren, Intensity, Strategy, Supervisor, Tree, TreeStatus,
};
use dfs_transport::world::World;
use std::sync::Arc;

/// The pause before an actor restarts. It also delays the restart of a volume's mount process.
const RESTART_BACKOFF: Backoff = Backoff::new(250, 30_000);

/// Returns the node plugin's supervision tree, whose only actor accepts gRPC connections.
pub(crate) fn node_plugin(world: &World, server: Server) -> Tree {
    tree("csi-node", world, [listener(server)])
}

/// Returns the controller's supervision tree.
pub(crate) fn controller(secret: &Arc<Secret>, server: Server) -> Tree {
    let children =
        [listener(server), secret_check(secret.clone()), volume_adoption(secret.clone())];
    tree("csi-controller", &secret.world, children)
}

/// Returns the mounter's supervision tree, with an actor for each volume already staged.
pub(crate) fn mounter(mounter: &Arc<Mounter>, server: Server) -> Tree {
    let children =
        [listener(server), secret_check(mounter.secret.clone()), mount_table(mounter.clone())];
    let mut tree = tree("csi-mounter", &mounter.secret.world, children);

    tree.children.extend(
        mounter.staged_volumes().into_iter().map(|volume| volume_actor(mounter.clone(), volume)),
    );
    tree
}

/// Returns the actor that keeps a volume mounted, named after its source in the mount table.
pub(crate) fn volume_actor(mounter: Arc<Mounter>, volume: Arc<StagedVolume>) -> Child {
    let name = volume.staging.source.clone();
    let entropy = mounter.secret.world.entropy.clone();

    Child::task(&name, TaskName::VolumeMount, move |_| mounter.clone().run_volume(volume.clone()))
        .with_backoff(RESTART_BACKOFF, &entropy)
}

/// Runs a supervision tree. Returns only if the supervisor itself fails.
pub(crate) async fn run(
    world: &World,
    tree: Tree,
    status: Arc<TreeStatus>,
    dynamic: &DynamicChildren,
) -> Failure {
    let reason = match Supervisor::start_dynamic(&world.scope, tree, status, dynamic).await {
        Ok(supervisor) => supervisor.gave_up().await,
        Err(reason) => reason,
    };
    Failure::other(reason)
}

/// Builds a one-for-one tree whose children restart after [`RESTART_BACKOFF`].
fn tree(name: &'static str, world: &World, children: impl IntoIterator<Item = Child>) -> Tree {
    let children = children
        .into_iter()
        .map(|child| child.with_backoff(RESTART_BACKOFF, &world.entropy))
        .collect();
    Tree { name, strategy: Strategy::OneForOne, intensity: Intensity::DEFAULT, children }
}

fn listener(server: Server) -> Child {
    Child::task("csi-listener", TaskName::CsiListener, move |scope| server.clone().accept(scope))
}

fn secret_check(secret: Arc<Secret>) -> Child {
    Child::task("secret-check", TaskName::SecretCheck, move |_| secret.clone().watch())
}

fn volume_adoption(secret: Arc<Secret>) -> Child {
    Child::task("volume-adoption", TaskName::VolumeAdoption, move |_| {
        adoption::watch(secret.clone())
    })
}

fn mount_table(mounter: Arc<Mounter>) -> Child {
    Child::task("mount-table", TaskName::MountTable, move |_| {
        mounter.clone().publish_mount_tables()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::{sleep, timeout};

    #[tokio::test]
    async fn the_adoption_of_volumes_restarts_after_a_panic() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let world = World::production("controller");
        let secret = Arc::new(Secret::new(&world, path("secret"), path("state")).unwrap());
        world.scope.inject_panic(TaskName::VolumeAdoption, 0);

        let status = Arc::new(TreeStatus::default());
        let restart = async {
            while !status.actors().iter().any(|actor| actor.running && actor.restarts == 1) {
                sleep(Duration::from_millis(5)).await;
            }
        };

        let tree = tree("csi-controller", &world, [volume_adoption(secret)]);
        let children = DynamicChildren::default();
        tokio::select! {
            biased;
            failure = run(&world, tree, status.clone(), &children) => panic!("{failure}"),
            outcome = timeout(Duration::from_secs(120), restart) => outcome.unwrap(),
        }
    }
}
