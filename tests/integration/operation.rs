//! Tests how clusters are started, configured and stopped.

use dfs_tests::cluster::{Cluster, CommandResult, executable, wait_until};
use dfs_tests::metrics::{metrics, sample};
use std::path::Path;
use tempfile::TempDir;
use tokio::time::Instant;

/// Tests guarantee A63 (`docs/reference/guarantees.md`).
#[test]
fn one_command_starts_a_cluster_and_one_removes_it() {
    let cluster = Cluster::start(1, 2);
    let status = cluster.launcher(&["status", "--json"]).succeeds();
    let status: serde_json::Value = serde_json::from_str(&status.stdout).unwrap();
    let nodes = status["nodes"].as_array().expect("nodes");
    assert_eq!(nodes.len(), 3, "{status}");
    let pids: Vec<u64> =
        nodes.iter().map(|node| node["pid"].as_u64().expect("a running process")).collect();

    // Starting a cluster that is already running changes nothing.
    cluster.launcher(&["up", "-d"]).succeeds();
    cluster.put("file", b"content");

    cluster.launcher(&["down"]).succeeds();
    wait_until("all processes have ended", || {
        pids.iter().all(|pid| !Path::new(&format!("/proc/{pid}/exe")).exists())
    });

    // The files still exist after a restart.
    cluster.launcher(&["up", "-d"]).succeeds();
    assert_eq!(cluster.get("file"), b"content");

    cluster.launcher(&["down", "--purge"]).succeeds();
    assert!(!cluster.path().exists());
}

/// Tests guarantee A65 (`docs/reference/guarantees.md`).
#[test]
fn a_wrong_setting_is_reported_with_its_name() {
    let directory = TempDir::new().unwrap();
    let config = directory.path().join("node.toml");
    let start = |text: &str, flags: &[&str]| {
        std::fs::write(&config, text).unwrap();
        let mut command = executable();
        command.args(["node", "storage", "--config"]).arg(&config).args(flags);
        CommandResult::run(command)
    };

    let valid_settings = "node = 1\nlisten = \"127.0.0.1:0\"\nmetadata = \
                          [\"127.0.0.1:7001\"]\ndata = \"d\"\nca = \"ca.pem\"\ncertificate = \
                          \"c.pem\"\nkey = \"c.key\"\n";
    // Try an unknown key, a wrong unit, a wildcard address without `advertise`, a missing key, and
    // a value out of range.
    start(&format!("{valid_settings}reserve = 7\n"), &[]).fails(2, "reserve");
    start(&format!("{valid_settings}reserve_bytes = \"7 parsecs\"\n"), &[])
        .fails(2, "reserve_bytes");
    start(&valid_settings.replace("127.0.0.1:0", "0.0.0.0:0"), &[]).fails(2, "advertise");
    start("", &[]).fails(2, "node");
    start(valid_settings, &["--max-udp-payload-bytes", "64"]).fails(2, "max-udp-payload-bytes");

    // With valid settings, the node gets as far as its missing certificates.
    let result = start(valid_settings, &[]);
    assert_ne!(result.code, 0);
    assert!(result.stderr.contains("ca.pem"), "{}", result.stderr);
}

/// Tests guarantee A65 (`docs/reference/guarantees.md`).
///
/// The settings apply to the whole cluster.
#[test]
fn cluster_settings_can_change_at_run_time_and_contradictions_are_refused() {
    let cluster = Cluster::start(1, 1);
    let value = |key: &str| {
        let report = cluster.json(&["settings", "show"]);
        let settings = report["settings"].as_array().expect("settings").clone();
        settings.iter().find(|setting| setting["key"] == key).unwrap_or_else(|| panic!("no {key}"))
            ["value"]
            .clone()
    };
    assert_eq!(value("dead_after_ms"), 30_000);

    let set = |changes: &[&str]| cluster.run(&[&["settings", "set"], changes].concat());
    let result = set(&["suspect_after_ms=1s"])
        .fails(2, "suspect_after_ms = 1 s is too short for heartbeat_interval_ms = 3 s");
    assert!(
        result.stderr.contains("hint: set suspect_after_ms to 6 s or more"),
        "{}",
        result.stderr
    );
    set(&["replication=2"]).fails(6, "2 copies need 2 storage nodes; the cluster has 1");

    set(&["heartbeat_interval_ms=200ms", "suspect_after_ms=600ms", "dead_after_ms=1s"]).succeeds();
    assert_eq!((value("heartbeat_interval_ms"), value("dead_after_ms")), (200.into(), 1000.into()));

    // The storage node receives the new heartbeat interval in the reply to its next heartbeat.
    let storage = || cluster.json(&["nodes"])["storage"][0].clone();
    let address = cluster.address("storage-1");
    let heartbeats = || sample(&metrics(&address), "dfs_heartbeats_total{outcome=\"done\"}");
    let start = Instant::now();
    let heartbeats_before = heartbeats().unwrap_or(0.0);
    // The old interval of three seconds could never reach one heartbeat a second.
    wait_until("the node sends heartbeats more often", || {
        heartbeats().unwrap_or(0.0) > heartbeats_before + 5.0 + start.elapsed().as_secs_f64()
    });

    // The changed settings still apply after a restart.
    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    wait_until("there is a leader", || cluster.run(&["settings", "show"]).code == 0);
    assert_eq!(value("dead_after_ms"), 1000);

    cluster.launcher(&["kill", "storage-1"]).succeeds();
    wait_until("the node is declared dead after a second", || storage()["state"] == "dead");
}

#[test]
fn a_benchmark_leaves_no_files() {
    let cluster = Cluster::start(1, 1);
    let size = ["--size", "1MiB", "--total", "4MiB", "--parallel", "2"];
    let report = cluster
        .json(&[&["bench", "--rounds", "2", "--duration", "200ms", "--floor"], &size[..]].concat());

    let work = report["work"].as_array().expect("work");
    let names: Vec<&str> = work.iter().map(|line| line["work"].as_str().expect("a name")).collect();
    let expected = [
        "upload",
        "download",
        "first byte",
        "small write",
        "small read",
        "create",
        "stat",
        "list",
        "delete",
    ];
    assert_eq!(names, expected);

    for line in work {
        assert!(line["operations"].as_u64() > Some(0), "{line}");
        assert!(line["latency_ms"]["max"].as_f64() >= line["latency_ms"]["p50"].as_f64(), "{line}");
        assert!(line["cpu_ms_per_operation"]["storage"].is_number(), "{line}");
        assert_eq!(line["rounds"].as_array().map(Vec::len), Some(2), "{line}");

        // Heartbeats and the clock add a few log entries, however few operations there were.
        let other_entries = 10.0 / line["operations"].as_f64().expect("operations");
        let entries_max = match line["work"].as_str() {
            Some("upload" | "small write" | "create") => 2.5,
            Some("delete") => 1.5,
            _ => 0.5,
        };
        assert!(
            line["log_entries_per_operation"].as_f64() < Some(entries_max + other_entries),
            "{line}"
        );
    }

    for part in report["floor"]["parts"].as_array().expect("parts") {
        assert!(part["seconds"].as_f64() > Some(0.0), "{part}");
    }
    assert!(report["floor"]["work"][0]["ratio"].as_f64() > Some(0.0), "{}", report["floor"]);
    assert!(work[0]["bytes"].as_u64() <= Some(4 << 20), "{}", work[0]);
    assert!(report["memory_peak_bytes"]["metadata"].as_u64() > Some(1 << 20), "{report}");

    assert!(cluster.names("").is_empty());
    cluster.run(&["bench", "--size", "0"]).fails(2, "--size");
}
