//! Tests `serve`, `disks` and `doctor`.

use dfs_tests::cluster::{suspend, wait_until};
use dfs_tests::site::{Site, process};
use rustix::process::{Signal, kill_process};
use std::fs;

#[test]
fn disks_are_added_replaced_and_removed_while_the_service_runs() {
    let site = Site::with_disks("a b c");
    site.until_nodes_healthy(1, 3);
    site.put_test_file(1);

    // Three disks are the minimum for three replicas. The test's directories share one physical
    // disk, so adding one needs `--same-disk`.
    site.run(1, "disks remove a").fails(6, "3 copies need 3 storage nodes");
    site.run(1, "disks add d").fails(2, "on the same disk");
    assert!(site.run(1, "disks add d --same-disk").succeeds().stderr.contains("storage-4"));
    site.until_nodes_healthy(1, 4);

    // A working disk cannot be replaced.
    site.run(1, "disks replace b --same-disk").fails(4, "it contains the data of storage-2");
    site.run(1, "disks replace b e --same-disk").fails(6, "still works");
    site.until_repaired();

    // Destroy disk `b` while its node is paused, and then kill the node.
    let failing_node = process(&site, 1, 2);
    suspend(failing_node);
    fs::remove_dir_all(site.path("b")).unwrap();
    kill_process(failing_node, Signal::KILL).unwrap();
    site.until_state("storage-2", "dead");

    site.run(1, "disks replace storage-2 e --same-disk").succeeds();
    site.until_nodes_healthy(1, 4);
    wait_until("the disk is no longer new", || {
        site.path("e/NODE").exists() && !site.path("e/NEW").exists()
    });

    // With four disks, the removal that failed at first succeeds.
    site.run(1, "disks remove a").succeeds();
    site.until_nodes_healthy(1, 3);
    site.until_repaired();
    site.check_test_file(1);
    let listing = site.run(1, "disks list").succeeds().stdout;
    assert!(
        !listing.contains("storage-1") && listing.contains(site.path("e").to_str().unwrap()),
        "{listing}"
    );
}
