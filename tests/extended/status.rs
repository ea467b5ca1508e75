//! Tests the verdict of `status`, and the figures about the whole cluster that the leader collects.

use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::fault::restart_with;
use dfs_tests::health::fast_cluster;
use dfs_tests::status::{ask, wait_for_check};

#[test]
fn a_local_cluster_is_not_advised_to_add_machines_but_shows_its_single_host() {
    let cluster = Cluster::start(1, 3);
    wait_for_check(&cluster, 0, "DFS OK - healthy\n");

    let screen = cluster.run(&["status"]).succeeds().stdout;
    let (headline, figures) = screen.split_once("\n\n").unwrap();
    assert!(headline.starts_with("healthy") && figures.starts_with("cluster "), "{screen}");
    assert!(screen.contains("1 host; copies of a chunk have to share a host"), "{screen}");
    assert!(cluster.json(&["status"])["problems"].to_string().contains("few_hosts"));
}

/// Tests guarantee A52 (`docs/reference/guarantees.md`).
///
/// As nodes die, `status --check` goes from healthy (exit code 0) to degraded (1) and critical (2).
#[test]
fn the_verdict_follows_the_loss_of_copies() {
    let cluster = fast_cluster(1, 3);
    cluster.put_replicated("photos/cat.jpg", &bytes(5_000_000, 34));
    wait_for_check(&cluster, 0, "DFS OK - healthy\n");

    cluster.launcher(&["kill", "storage-3"]).succeeds();
    wait_for_check(
        &cluster,
        1,
        "DFS WARNING - degraded: 2 chunks have too few copies (and 1 other problem)",
    );
    wait_until("status names the verdict, the node and a command", || {
        let screen = cluster.run(&["status"]).stdout;
        let positions = [
            "degraded: 2 problems\n",
            "storage-3 is dead\n",
            " dfs-cli why storage-3\n",
            "\nleader ",
        ];
        // The output must start with the verdict, and have the other parts in this order.
        let positions = positions.map(|part| screen.find(part));
        positions[0] == Some(0) && positions.is_sorted()
    });
    wait_until("the leader names the file", || {
        let files =
            ask(&cluster, async |admin| admin.degraded_files().await).expect("the files").files;
        // The file should have 3 replicas, but both its chunks have only two. `lacking.0[n]` counts
        // the chunks with `n` live replicas.
        let summaries = files
            .iter()
            .map(|file| (file.reference.name.to_string(), file.copies, file.lacking.0[2]));
        summaries.eq([("photos/cat.jpg".to_owned(), 3, 2)])
    });

    // Lower the default replication to 1, so that the last node can accept uploads.
    cluster.run(&["replication", "--name", "photos/cat.jpg", "--copies", "3"]).succeeds();
    cluster.run(&["settings", "set", "replication=1"]).succeeds();
    cluster.launcher(&["kill", "storage-2"]).succeeds();
    wait_for_check(
        &cluster,
        2,
        "DFS CRITICAL - data at risk: 2 chunks have only one live copy left",
    );
    let status = cluster.json(&["status"]);
    assert!(status["chunks"] == 2 && status["verdict"] != "healthy", "{status}");

    cluster.launcher(&["kill", "storage-1"]).succeeds();
    wait_for_check(&cluster, 2, "DFS CRITICAL - unavailable: uploads cannot be acknowledged");

    cluster.launcher(&["kill", "metadata-1"]).succeeds();
    let check = cluster.run(&["status", "--check", "--json", "--timeout", "1s"]);
    assert!(
        check.code == 2 && check.stdout.contains(r#""verdict": "unavailable""#),
        "{}",
        check.stdout
    );
}

/// Tests guarantee A180 (`docs/reference/guarantees.md`).
#[test]
fn a_cluster_that_gets_a_second_host_is_degraded_until_repair_has_spread_its_chunks() {
    let cluster = fast_cluster(1, 4);
    // Turn off rebalancing, and keep storage-4 empty, so that the replicas go to nodes 1 to 3.
    cluster.run(&["settings", "set", "rebalance_mib_per_s=0"]).succeeds();
    cluster.run(&["drain", "storage-4", "--no-wait"]).succeeds();
    cluster.put_replicated("a", b"content");

    // Move the empty node to a new host, at first without free space.
    let settings = std::fs::read_to_string(cluster.settings_file("storage-4")).unwrap();
    fill_disk(&cluster, "storage-4", "host = \"elm\"");
    wait_until("the host is known", || cluster.run(&["nodes"]).stdout.contains("elm"));
    cluster.run(&["drain", "storage-4", "--cancel"]).succeeds();
    wait_until("status names the chunk", || {
        let screen = cluster.run(&["status"]).stdout;
        screen.contains("warning    1 chunk has all copies on one host")
    });

    // Give the node its free space back, so that repair can use it.
    std::fs::write(cluster.settings_file("storage-4"), settings).unwrap();
    restart_with(&cluster, "storage-4", "host = \"elm\"");
    wait_for_check(&cluster, 0, "DFS OK - healthy\n");

    // The file now survives the loss of the whole first host.
    for node in ["storage-1", "storage-2", "storage-3"] {
        cluster.launcher(&["kill", node]).succeeds();
    }
    assert_eq!(cluster.get("a"), b"content");
}

/// Makes a storage node's disk look full, by restarting it with a huge reserve.
fn fill_disk(cluster: &Cluster, node: &str, extra_setting: &str) {
    let settings = std::fs::read_to_string(cluster.settings_file(node)).unwrap();
    let other_lines = settings.lines().filter(|line| !line.starts_with("reserve_bytes"));
    let other_settings: String = other_lines.map(|line| format!("{line}\n")).collect();
    std::fs::write(cluster.settings_file(node), other_settings).unwrap();

    restart_with(cluster, node, &format!("reserve_bytes = \"1000000GiB\"\n{extra_setting}"));
}

/// Tests guarantee A181 (`docs/reference/guarantees.md`).
#[test]
fn full_disks_are_called_full_and_the_advice_frees_space() {
    let cluster = fast_cluster(1, 2);
    cluster.put_replicated("a", b"content");
    cluster.run(&["delete", "a"]).succeeds();

    // Uploads need both nodes, so one full disk is critical (exit code 2).
    fill_disk(&cluster, "storage-1", "");
    wait_for_check(
        &cluster,
        2,
        "DFS CRITICAL - unavailable: uploads cannot be acknowledged: the disks are full",
    );
    // Expect two serious problems, and both must advise adding disks or purging the trash.
    wait_until("all advice is to free space", || {
        let problems =
            cluster.json(&["status"])["problems"].as_array().cloned().unwrap_or_default();
        let serious_problems = problems.iter().filter(|problem| problem["severity"] != "notice");
        let frees_space =
            |text: &str| text.contains("disks add") && text.contains("purge` deleted files");
        serious_problems
            .map(|problem| frees_space(problem["advice"].as_str().unwrap()))
            .eq([true, true])
    });
}

#[test]
fn abandon_does_not_report_success_while_a_node_is_only_suspect() {
    let cluster = fast_cluster(1, 1);
    cluster.put("file", &bytes(300_000, 53));
    cluster.run(&["settings", "set", "dead_after_ms=1h"]).succeeds();
    cluster.launcher(&["kill", "storage-1"]).succeeds();
    wait_until("the node is suspect", || {
        cluster.json(&["nodes"])["storage"][0]["state"] == "suspect"
    });

    cluster.run(&["abandon", "--all", "--dry-run"]).fails(6, "storage-1 is silent");
    // If the search lists the file, the leader's refusal comes first.
    cluster.run(&["abandon", "--all", "--yes"]).fails(6, "or wait until");
}
