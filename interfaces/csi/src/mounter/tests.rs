//! Tests the supervision of a mounter that has no cluster.

use super::*;
use crate::message::Probe;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::ActorInfo;
use dfs_transport::world::World;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts a mounter, and runs `test` with the mounter and its socket path.
async fn with_mounter(test: impl AsyncFnOnce(&Arc<Mounter>, &Path)) {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let secret = Secret::new(&World::production("mounter"), path("secret"), path("state")).unwrap();
    let mounter = Mounter::new(secret, path("dfs-cli"), path("volumes")).unwrap();
    let socket = path("socket");

    let test = async {
        grpc::call(&socket, &Probe {}).await.unwrap();
        test(&mounter, &socket).await;
    };
    tokio::select! {
        biased;
        outcome = mounter.serve(&socket) => panic!("the mounter ended: {outcome:?}"),
        () = test => {}
        () = sleep(TIMEOUT) => panic!("timed out with the actors {:?}", mounter.actors.actors()),
    }
}

/// Polls a condition until it holds. The timeout in [`with_mounter`] ends the wait.
async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(Duration::from_millis(5)).await;
    }
}

fn actor(mounter: &Mounter, name: &str) -> Option<ActorInfo> {
    mounter.actors.actors().into_iter().find(|actor| actor.name == name)
}

#[tokio::test]
async fn a_panic_of_a_task_restarts_only_its_actor() {
    with_mounter(async |mounter, socket| {
        for task in [TaskName::CsiListener, TaskName::SecretCheck, TaskName::MountTable] {
            let restarts = mounter.actors.restarts();
            mounter.secret.world.scope.inject_panic(task, 0);

            until(|| {
                actor(mounter, task.as_str())
                    .is_some_and(|actor| actor.running && actor.restarts == 1)
            })
            .await;
            assert_eq!(mounter.actors.restarts(), restarts + 1);
        }

        // The restarted listener and mount-table watcher both work.
        grpc::call(socket, &Probe {}).await.unwrap();
        mounter.mount_table.subscribe().changed().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_volume_is_tried_again_after_a_panic_until_it_is_unstaged() {
    with_mounter(async |mounter, socket| {
        let volume_id = "dfs:volume".to_owned();
        let staging_target_path = socket.with_file_name("staging").display().to_string();
        let unstage_request = NodeUnstageVolume {
            volume_id: volume_id.clone(),
            staging_target_path: staging_target_path.clone(),
        };
        let volume = StagedVolume::new(NodeStageVolume {
            volume_id,
            staging_target_path,
            volume_capability: None,
        })
        .unwrap();
        let volume_actor = || actor(mounter, &volume.staging.source);

        // Make the first actor panic at once. A mount failure then proves that the actor was
        // restarted.
        let scope = &mounter.secret.world.scope;
        scope.inject_panic(TaskName::VolumeMount, 0);
        mounter.add_volume(volume.clone());
        let last_failure = || volume_actor()?.last_failure;
        until(|| last_failure().is_some_and(|failure| failure.reason.contains("is not working")))
            .await;
        assert!(!scope.is_panic_pending());

        // Retry the call, because it is refused while the actor tries to mount.
        while let Err(status) = grpc::call(socket, &unstage_request).await {
            assert_eq!(status.code, Code::ABORTED, "{status}");
        }
        until(|| volume_actor().is_none()).await;
    })
    .await;
}
