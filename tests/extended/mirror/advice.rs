//! Tests what `status` suggests for a mirror that fails.

use dfs_tests::cluster::{Cluster, bytes, two_clusters, wait_until};
use dfs_tests::mirror::{allow, run, status, wait_for_file};

/// Waits until `status` reports a failing mirror, with advice that contains this text.
fn wait_for_failure(cluster: &Cluster, advice: &str) {
    wait_until(advice, || {
        let problems = cluster.json(&["status"])["problems"].as_array().unwrap().clone();
        problems.iter().any(|problem| {
            problem["kind"] == "mirror_fails" && problem.to_string().contains(advice)
        })
    });
}

/// For each way in which a mirror can fail, `status` suggests a fix.
#[test]
fn a_mirror_that_cannot_go_on_says_what_to_do_and_that_helps() {
    let [source, target] = two_clusters();
    source.put("projects/a", &bytes(1000, 1));

    // Two commands on one machine do not disturb each other.
    let line = format!("mirror add projects --from {} --every 1s", allow(&source, "site-b"));
    std::thread::scope(|scope| {
        scope.spawn(|| run(&target, &line).succeeds());
        run(&target, &line).succeeds();
    });
    wait_for_file(&target, "a");

    // The target exceeds its quota.
    run(&target, "quota projects --bytes 1KiB").succeeds();
    source.put("projects/b", &bytes(1000, 2));
    wait_for_failure(&target, "dfs-cli quota");
    run(&target, "stat projects/.snapshots/latest/b").fails(3, "no such");
    // Delete the large file at the source. The mirror must abandon the snapshot that it could not
    // copy, and move on to a newer one.
    run(&source, "rm projects/b").succeeds();
    source.put("projects/fits", b"1");
    wait_until("the goal is given up", || {
        run(&target, "stat projects/.snapshots/latest/fits").code == 0
    });
    run(&target, "quota projects --bytes none").succeeds();

    // The source removes the mirror's user.
    run(&source, "users remove site-b --yes").succeeds();
    wait_for_failure(&target, "dfs-cli mirror allow");
    source.put("projects/c", &bytes(1000, 3));
    run(&target, &format!("mirror add projects --from {} --every 1s", allow(&source, "site-c")))
        .succeeds();
    wait_for_file(&target, "c");

    // The source removes the mirror, and allows it again.
    run(&source, "mirror remove projects --yes").succeeds();
    allow(&source, "site-c");
    wait_for_failure(&target, "dfs-cli mirror resync");
    source.put("projects/d", &bytes(1000, 4));
    run(&target, "mirror resync projects").succeeds();
    assert_eq!(target.get("projects/.snapshots/latest/d"), bytes(1000, 4));
    wait_until("the mirror works", || {
        status(&target)["error"].is_null() && status(&target)["host"].is_string()
    });

    // The source is renamed, and the operator confirms the new path.
    let notes = run(&source, "mv projects renamed").succeeds().stderr;
    assert!(notes.contains("renamed is the source of a mirror"), "{notes}");
    wait_for_failure(&target, "move it back");
    let invitation = run(&source, "mirror allow renamed site-c").succeeds().stdout;
    run(&target, &format!("mirror add projects --from {}", invitation.trim())).succeeds();
    source.put("renamed/e", b"5");
    wait_for_file(&target, "e");

    // Another directory replaces the source.
    run(&source, "mv renamed old").succeeds();
    source.put("renamed/f", b"6");
    run(&target, "mirror verify projects").fails(6, "moved from renamed to old");
    assert!(status(&target)["host"].is_string());
    let invitation = run(&source, "mirror allow renamed site-c").succeeds().stdout;
    run(&target, &format!("mirror resync projects --source renamed --from {}", invitation.trim()))
        .succeeds();
    assert_eq!(target.get("projects/.snapshots/latest/f"), b"6");

    // The source goes offline.
    source.launcher(&["down"]).succeeds();
    wait_for_failure(&target, "mirror promote");
}
