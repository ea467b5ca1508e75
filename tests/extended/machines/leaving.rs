//! Tests when `leave` and `disks` refuse to remove a node.

use dfs_tests::cluster::wait_until;
use dfs_tests::site::Site;
use std::fs;

#[test]
fn a_machine_that_cannot_leave_safely_changes_nothing() {
    let site = Site::with_three_machines();
    site.admin("settings set replication=1").succeeds();

    // Machine 4 is a clone of machine 3.
    fs::create_dir(site.path("m4")).unwrap();
    for entry in
        fs::read_dir(site.path("m3")).unwrap().flatten().filter(|entry| entry.path().is_file())
    {
        fs::copy(entry.path(), site.path("m4").join(entry.file_name())).unwrap();
    }
    let file = site.path("m4/machine.toml");
    fs::write(
        &file,
        fs::read_to_string(&file).unwrap().replace(&site.address(3), &site.address(4)),
    )
    .unwrap();

    site.run(4, "leave --yes").fails(6, "if this machine is a clone");
    site.run(4, "disks remove storage-3").fails(6, "if this machine is a clone");
    assert!(site.run(4, "doctor").stdout.contains("the cluster knows storage-3 at"));
    site.run(4, "leave --yes --force").succeeds();

    // With machine 2 down, the metadata majority depends on machine 3.
    site.stop(2);
    wait_until("the member is silent", || site.problems().iter().any(|kind| kind == "host_down"));
    site.run(3, "leave --yes").fails(6, "no majority without metadata-3");
    // Guarantee A90. Uploads need only one replica here, so the refusal can only be about the
    // metadata majority.
    site.admin("maintenance --host m3")
        .fails(6, "metadata-3 is needed: without it, the cluster would stop");

    // With a revoked host key, the machine cannot ask the cluster about its data.
    site.admin("certs revoke m3/host.pem").succeeds();
    site.run(3, "leave --yes").fails(11, "cannot check that its data has moved");
    assert!(site.path("m3/machine.toml").exists());
    assert_eq!(site.json("nodes")["storage"][2]["mode"], "active");
}

/// A disk that registered after the restored backup may hold chunks, so removing it is refused.
#[test]
fn a_disk_that_recovered_metadata_does_not_know_is_not_taken_for_empty() {
    let site = Site::with_disks("a");
    site.join(2, &site.invite("storage"), "--data b").succeeds();
    // Back up the metadata before machine 2 starts, so that neither of its disks has registered.
    site.admin(&format!("meta backup {}", site.path("backup").display())).succeeds();
    site.run(2, "disks add c --same-disk").succeeds();
    site.start(2);
    wait_until("the nodes have registered", || {
        ["b/NODE", "c/NODE"].iter().all(|name| site.path(name).exists())
    });

    // Restore that backup.
    site.stop(2);
    site.stop(1);
    fs::remove_dir_all(site.path("m1/metadata-1")).unwrap();
    site.run(1, "meta recover --from backup --recovery-key recovery.key").succeeds();
    site.start(1);
    site.run(2, "certs renew --recovery-key recovery.key").succeeds();
    site.until_reachable(2);

    for line in
        ["disks remove b", "disks remove c", "disks replace b new --same-disk", "leave --yes"]
    {
        site.run(2, line).fails(6, "its disk may contain chunks");
    }

    fs::rename(site.path("c"), site.path("unmounted")).unwrap();
    // Simulate a broken disk with a symbolic link to itself, which fails every read.
    std::os::unix::fs::symlink("c", site.path("c")).unwrap();
    site.run(2, "disks remove storage-3").fails(6, "its disk may contain chunks");

    // The node can be removed once its directory does not exist at all.
    fs::remove_file(site.path("c")).unwrap();
    assert!(site.run(2, "disks remove storage-3").succeeds().stderr.contains("nothing was moved"));
}

/// `disks remove` says that a disk can be wiped only if its data was moved elsewhere.
#[test]
fn only_a_drained_disk_can_be_wiped() {
    let site = Site::with_disks("a");
    site.until_nodes_healthy(1, 1);
    site.put_test_file(1);

    // storage-1 goes offline with the file's only replicas, and is then removed by force.
    site.stop(1);
    fs::rename(site.path("a"), site.path("unmounted")).unwrap();
    site.start(1);
    site.until_state("storage-1", "dead");

    site.run(1, "disks add b c --same-disk").succeeds();
    site.until_state("storage-2", "alive");
    site.until_state("storage-3", "alive");
    site.admin("settings set replication=1").succeeds();
    site.admin("nodes remove storage-1 --force").succeeds();

    // storage-1 was never drained, so `fsck` finds data missing. Disk `c` is drained normally.
    let advice = site.run(1, "disks remove storage-1").succeeds().stderr;
    assert!(advice.contains("keep its disk") && !advice.contains("wiped"), "{advice}");
    assert_ne!(site.admin("fsck").code, 0);
    assert!(site.run(1, "disks remove c").succeeds().stderr.contains("can be wiped"));
}
