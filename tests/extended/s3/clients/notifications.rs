//! Tests guarantees A301 to A303: notifications, alerts and the audit log.

use super::*;

const NEEDS: [&str; 3] = ["python3 -c 'import boto3'", "command -v aws", "command -v openssl"];

/// Runs a script that can import `receiver`, on a cluster with three metadata nodes.
fn run_with_receiver(script: &str) {
    if !is_skipped(&NEEDS) {
        let user = User::of(Cluster::with_gateways(3, 1, 1));
        fs::write(user.home.path().join("receiver.py"), include_str!("receiver.py")).unwrap();
        user.run_python("", script);
    }
}

#[test]
fn events_reach_a_receiver_that_was_down_during_a_change_of_leader() {
    run_with_receiver(include_str!("notifications.py"));
}

#[test]
fn a_chat_hears_of_a_dead_node_and_of_a_cluster_without_a_leader() {
    run_with_receiver(include_str!("alerts.py"));
}
