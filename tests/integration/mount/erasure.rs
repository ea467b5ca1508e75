//! Tests erasure coding through the command line, a mount and S3.

use dfs_tests::cluster::Cluster;
use dfs_tests::erasure::{CodedCluster, FIRST_HOST};

/// Tests guarantee A220 (`docs/reference/guarantees.md`).
#[test]
fn coded_files_take_half_the_space_and_survive_a_host() {
    let coded = CodedCluster::start();

    // The cluster has six disks on three hosts, and each stripe needs all six.
    coded.cluster().run(&["drain", "storage-1"]).fails(6, "the coded data would not fit");
    assert!(coded.cluster().run(&["df"]).succeeds().stdout.contains("are erasure coded"));

    coded.on_each("kill", FIRST_HOST);
    coded.read_all();
}

#[test]
fn coding_is_refused_without_enough_disks() {
    Cluster::shared()
        .run(&["erasure", "on", "--yes"])
        .fails(6, "a stripe needs 6 disks on 3 hosts");
}
