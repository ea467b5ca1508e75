//! A runner whose round fails at a file that exceeds the target's quota.

use super::*;
use dfs_client::{ClientSettings, MirrorRunner, World};
use dfs_tests::cluster::TIMEOUT;
use std::sync::atomic::AtomicU32;
use tokio::time::timeout;

/// The size of a file that exceeds the quota, which the target detects only after the upload.
const LARGE_BYTES: usize = 9 << 20;
/// The runner waits after this many refused uploads.
const TRIES: u32 = 2;
/// Longer than an ordinary third try would take, including the pause before it.
const RETRY_TIME: Duration = Duration::from_secs(6);

/// The number of the current runner's rounds that failed because of the quota.
static REFUSED_ROUNDS: AtomicU32 = AtomicU32::new(0);

fn count_refusal(error: MirrorError) -> MirrorFailure {
    if error.to_string().contains("quota") {
        REFUSED_ROUNDS.fetch_add(1, Ordering::Relaxed);
    }
    dfs_client::failure::of_mirror(error)
}

/// Runs the mirror until it waits for the quota, and then awaits `remedy`.
///
/// Checks that the file `expected` then reaches a checkpoint without another refused upload.
async fn check_recovers(
    source: &Site,
    target: &Site,
    remedy: impl Future<Output = ()>,
    expected: &str,
) {
    let world = World::production("mirror");
    let client_file = source.cluster.path().join(format!("{USER}.toml"));
    let connect = |settings: ClientSettings| Client::from_file(&world, &client_file, settings);
    let root = target.mirror().show().await.unwrap().place.root;

    // Reuse the id, so that this runner need not wait for its predecessor to time out.
    let mut runner = MirrorRunner::new(&target.user, root, "test", &connect);
    runner.set_id(1);
    REFUSED_ROUNDS.store(0, Ordering::Relaxed);

    let recovery = async {
        while REFUSED_ROUNDS.load(Ordering::Relaxed) < TRIES {
            sleep(Duration::from_millis(100)).await;
        }
        remedy.await;

        let copy = name(&format!(".snapshots/latest/{expected}"));
        while target.admin.tree().stat(copy.clone()).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        biased;
        outcome = timeout(3 * TIMEOUT, Box::pin(recovery)) => outcome.unwrap(),
        () = Box::pin(runner.run(count_refusal)) => panic!("the runner stopped"),
    }

    assert_eq!(REFUSED_ROUNDS.load(Ordering::Relaxed), TRIES);
}

#[tokio::test]
async fn a_runner_waits_at_a_full_quota_until_the_file_is_deleted_or_the_quota_is_raised() {
    let (source, target) = Site::pair().await;
    target.cluster.run(&["quota", ROOT, "--bytes", "1MiB"]).succeeds();

    source.put("deleted", bytes(LARGE_BYTES, 1)).await.unwrap();
    let delete_file = async {
        source.put("small", bytes(10, 2)).await.unwrap();
        source.admin.tree().delete(name("deleted"), None).await.unwrap();
    };
    check_recovers(&source, &target, Box::pin(delete_file), "small").await;

    source.put("large", bytes(LARGE_BYTES, 3)).await.unwrap();
    let raise_quota = async {
        sleep(RETRY_TIME).await;
        let activity = target.mirror().show().await.unwrap().activity.unwrap();
        assert!(activity.failure.unwrap().message.contains("quota"));

        target.cluster.run(&["quota", ROOT, "--bytes", "20MiB"]).succeeds();
    };
    check_recovers(&source, &target, Box::pin(raise_quota), "large").await;
}
