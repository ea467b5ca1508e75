//! Tests guarantees 230 to 233: volumes for Kubernetes.

use dfs_tests::cluster::Cluster;
use dfs_tests::csi::{exercise_volume, start};
use dfs_tests::kubelet::CallMode;

/// Tests guarantee A230 (`docs/reference/guarantees.md`).
#[test]
fn each_call_can_be_made_twice_and_two_at_once() {
    let Some(kubelet) = start(Cluster::shared, "csi-twice") else { return };
    kubelet.call_mode.set(CallMode::Repeated);
    exercise_volume(&kubelet);
}
