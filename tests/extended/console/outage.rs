//! Tests what the pages say while the cluster has no leader.

use super::Console;
use super::administration::shows;
use dfs_tests::cluster::{Cluster, wait_until};
use std::thread;
use std::time::Duration;

#[test]
fn active_and_idle_sessions_say_what_is_known_and_show_no_dead_node_as_up() {
    let (cluster, clock) = Cluster::with_clock();
    let console = Console::on(cluster, "3");
    let password = console.add_user("olga");
    console.cluster.run(&["groups", "add", "observers", "olga"]).succeeds();
    let idle = console.session("olga", &password);
    shows(&idle, "nodes", &["1 of 1 alive"]);

    // An idle session closes its connections, and its poller ends.
    clock.advance(Duration::from_mins(3));
    wait_until("a new sign-in", || console.send_password("dev", &console.password).status == 303);
    let active = console.session("dev", &console.password);
    for page in ["files", "node?name=storage-1", "clients"] {
        wait_until("the cluster has resumed", || {
            !active.get(page).text().contains("No metadata leader")
        });
    }
    for node in ["metadata-1", "metadata-2", "storage-1"] {
        console.cluster.launcher(&["kill", node]).succeeds();
    }
    wait_until("the outage", || active.get("nodes").text().contains("No metadata leader"));

    let states = [
        "metadata-1 no response",
        "metadata-2 no response",
        "metadata-3 up for",
        "storage-1 unknown",
        " old, from ",
    ];
    let pages: [(&str, &[&str]); 6] = [
        ("nodes", &states),
        ("", &["Storage nodes alive Unknown", "Metadata nodes up 1 of 3", " old, from "]),
        ("node?name=storage-1", &["The node is not responding", " old, from "]),
        ("node?name=metadata-1", &["The node is not responding", " old, from "]),
        ("clients", &["cannot be shown without a leader"]),
        ("files", &["No metadata leader is responding"]),
    ];
    thread::scope(|scope| {
        scope.spawn(|| {
            // A sign-in that had been tried would get 403, after the client's whole timeout.
            let response = console.send_password("olga", &password);
            assert_eq!(response.status, 503);
            assert!(response.text().contains("No metadata leader is responding"));
        });
        for session in [&idle, &active] {
            for (page, parts) in pages {
                scope.spawn(move || {
                    let text = shows(session, page, parts);
                    let claims = [
                        "1 of 1 alive",
                        "storage-1 alive",
                        "follower",
                        "is the leader",
                        "running",
                        "Only members of",
                    ];
                    assert!(!claims.iter().any(|claim| text.contains(claim)), "{page}: {text}");
                });
            }
        }
    });
}
