//! Tests that a new disk or a mirror does not drop encryption at rest unless it is told to.

use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::mirror::{allow, run, status};
use dfs_tests::site::Site;

/// The exit code of a refusal.
const REFUSED: i32 = 6;

#[test]
fn a_disk_that_also_holds_keys_needs_an_option() {
    let site = Site::new();
    let init = format!("init --data a --encrypt {}", site.host(1));
    site.run(1, &init).fails(REFUSED, "encryption does not protect");
    assert!(!site.path("a").exists() && !site.path("recovery.key").exists());
    site.run(1, &format!("{init} --same-disk")).succeeds();

    // Without a leader, the cluster may be encrypted.
    site.run(1, "disks replace a new --force").fails(REFUSED, "if it is encrypted");
    site.start(1);
    site.until_nodes_healthy(1, 1);
    site.run(1, "disks replace a new --force").fails(REFUSED, "encryption does not protect");

    // A refused machine can use its invitation again.
    let join = format!("join {} --data b {}", site.invite("storage"), site.host(2));
    site.run(2, &join).fails(REFUSED, "encryption does not protect");
    assert!(!site.path("b").exists() && !site.path("new").exists());
    site.run(2, &format!("{join} --same-disk")).succeeds();

    std::fs::rename(site.path("b"), site.path("unmounted")).unwrap();
    site.run(2, "disks add c").fails(REFUSED, "encryption does not protect");
}

#[test]
fn a_mirror_of_an_encrypted_cluster_needs_encryption_or_an_option() {
    let start = |options: &[&str]| {
        let cluster = Cluster::empty();
        cluster
            .launcher(&[&["up", "-d", "-m", "1", "-s", "1", "-g", "0"], options].concat())
            .succeeds();
        run(&cluster, "mkdir projects secrets").succeeds();
        cluster
    };
    let source = start(&["--encrypt"]);
    let target = start(&[]);

    let add = format!("mirror add projects --from {}", allow(&source, "site-b"));
    run(&target, &add).fails(REFUSED, "--allow-unencrypted");
    run(&target, "mirror status projects").fails(3, "not part of a mirror");
    run(&target, &format!("{add} --allow-unencrypted")).succeeds();
    wait_until("the source answers", || status(&target)["encryption"] == "dropped");

    let invitation = run(&source, "mirror allow secrets site-c").succeeds().stdout;
    let resync = format!("mirror resync projects --from {}", invitation.trim());
    run(&target, &resync).fails(REFUSED, "--allow-unencrypted");

    source.launcher(&["down"]).succeeds();
    assert_eq!(status(&target)["encryption"], "unknown");
}
