//! Tests the repair of erasure-coded files, and their way back to replicas.

use dfs_tests::cluster::{TIMEOUT, wait_within};
use dfs_tests::erasure::{CODED_FACTOR, CodedCluster, FIRST_HOST, REPLICATED_FACTOR};
use std::fs;

/// Tests guarantees A220 and A221 (`docs/reference/guarantees.md`).
#[test]
fn coded_files_survive_two_disks_are_rebuilt_and_become_replicas_again() {
    let coded = CodedCluster::start();
    coded.read_without(FIRST_HOST);
    // The gateway still has connections to the nodes that have just restarted.
    coded.read_without([3, 5]);

    // Wipe two disks, so that repair must rebuild their shards.
    let wiped_disks = [3, 6];
    coded.on_each("kill", wiped_disks);
    for disk in wiped_disks {
        fs::remove_dir_all(coded.cluster().data(&format!("storage-{disk}"))).unwrap();
    }
    coded.on_each("restart", wiped_disks);
    wait_within(6 * TIMEOUT, "all members are intact", || {
        coded.cluster().run(&["verify", "--all"]).code == 0
    });
    coded.wait_for_space(CODED_FACTOR);

    coded.cluster().run(&["erasure", "off"]).succeeds();
    coded.wait_for_space(REPLICATED_FACTOR);
    coded.read_all();
}

#[test]
#[ignore = "takes minutes; .ci/nightly runs it"]
fn coded_files_are_read_without_each_pair_of_disks() {
    let coded = CodedCluster::start();

    for first in 1..=6 {
        for second in first + 1..=6 {
            coded.read_without([first, second]);
        }
    }
}
