//! Tests that the documents about setting up and upgrading a cluster are right.

mod earlier_release;

use dfs_client::{Client, FileName};
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::model::{IfExists, Quota};
use dfs_tests::cluster::{Cluster, CommandResult, build, executable, this_build, wait_until};

#[test]
fn nodes_and_clients_run_with_the_example_settings() {
    let cluster = Cluster::start(1, 1);
    let metadata = cluster.address("metadata-1");
    let storage = cluster.address("storage-1");

    // Replaces the addresses and paths of an example with those of this cluster.
    let adapt = |example: &str, certificates: &str| {
        let mut text = example
            .replace("10.0.0.11:7001", &storage)
            .replace("/var/lib/dfs/metadata", "data")
            .replace("/var/lib/dfs/storage", "data");
        for host in 1..=11 {
            text = text.replace(&format!("10.0.0.{host}:7001"), &metadata);
            text = text.replace(&format!("10.0.0.{host}:9100"), "127.0.0.1:0");
        }
        assert!(!text.contains("\"10."), "{text}");

        for key in ["ca = \"", "certificate = \"", "key = \""] {
            text = text.replace(key, &format!("{key}{certificates}/"));
        }
        text
    };

    for (node, example) in [
        ("metadata-1", include_str!("../../docs/examples/metadata.toml")),
        ("storage-1", include_str!("../../docs/examples/storage.toml")),
    ] {
        std::fs::write(cluster.settings_file(node), adapt(example, "../../certs")).unwrap();
        cluster.launcher(&["restart", node]).succeeds();
    }

    let mut issue = executable();
    issue
        .args(["certs", "issue", "--role", "admin", "--name", "operator", "--dir"])
        .arg(cluster.path().join("certs"));
    CommandResult::run(issue).succeeds();
    std::fs::write(
        cluster.path().join("client.toml"),
        adapt(include_str!("../../docs/examples/client.toml"), "certs"),
    )
    .unwrap();

    cluster.put("a", b"content");
    wait_until("the node has its zone", || {
        cluster.json(&["nodes"])["storage"][0]["zone"] == "east"
    });
}

#[test]
fn finalizing_names_a_quota_that_misses_a_file_with_a_hard_link() {
    let cluster = Cluster::start(1, 1);
    cluster.put("outside", b"content");
    cluster.put("limited/own", b"content");

    // Set the quota without a search for links, as release 0.4.0 did.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = Client::connect(cluster.path()).await.unwrap();
        let name = |text| FileName::new(text).unwrap();
        let file = client.tree().stat(name("outside")).await.unwrap();
        client.tree().link(file.inode, name("limited/link"), IfExists::Replace).await.unwrap();
        let quota = Quota { bytes: Some(1000), files: None };
        client.tree().set_quota(name("limited"), quota).await.unwrap();
    });

    for node in ["metadata-1", "storage-1"] {
        let mut restart = build(env!("CARGO_BIN_EXE_dfs-next-release"));
        restart.args(["cluster", "restart", node, "--dir"]).arg(cluster.path());
        CommandResult::run(restart).succeeds();
    }
    wait_until("both nodes support the next level", || {
        cluster.json(&["upgrade", "status"])["lacking"] == serde_json::json!([])
    });

    let mut finalize = build(env!("CARGO_BIN_EXE_dfs-next-release"));
    finalize.args(["upgrade", "finalize", "--cluster"]).arg(cluster.path());
    finalize.arg("--backup").arg(cluster.path().join("backup"));
    let output = CommandResult::run(finalize).succeeds().stderr;
    assert!(output.contains("the quota of limited misses limited/link"), "{output}");
}

/// Tests guarantee A101 (`docs/reference/guarantees.md`).
///
/// `dfs-next-release` simulates the next release: it is this build with one more format level.
#[test]
fn an_upgrade_can_be_undone_until_it_is_finalized() {
    let cluster = Cluster::start(1, 1);
    let scratch = cluster.scratch();
    let restart = |program: &str, node: &str| {
        let mut command = build(program);
        command.args(["cluster", "restart", node, "--dir"]).arg(cluster.path());
        CommandResult::run(command).succeeds();
    };
    let next_level = FormatLevel::TRIAL;
    let old = this_build();
    let new = env!("CARGO_BIN_EXE_dfs-next-release");
    let backup = scratch.path().join("backup");
    let finalize = || cluster.run(&["upgrade", "finalize", "--backup", backup.to_str().unwrap()]);

    cluster.put("a", b"content");
    assert_eq!(cluster.json(&["upgrade", "status"])["level"], FormatLevel::NEWEST.0);
    assert!(finalize().succeeds().stderr.contains("nothing to do"));

    // Finalizing fails while any node runs the old build.
    restart(new, "metadata-1");
    assert_eq!(cluster.json(&["upgrade", "status"])["lacking"], serde_json::json!(["storage-1"]));
    finalize().fails(6, "storage-1");
    restart(new, "storage-1");
    restart(old, "metadata-1");
    finalize().fails(6, "metadata-1");
    assert!(!backup.exists());

    restart(new, "metadata-1");
    let status = cluster.run(&["upgrade", "status"]).succeeds().stdout;
    assert!(status.contains(&format!("All nodes support level {next_level}")), "{status}");
    finalize().succeeds();
    assert!(cluster.data("metadata-1").join("raft/snapshot").exists());

    // The backup from before the upgrade has the old level, and the full one after it the new level.
    let check_backup = |path: &std::path::Path| {
        cluster.run(&["meta", "recover", "--dry-run", "--from", path.to_str().unwrap()])
    };
    check_backup(&backup).succeeds();
    check_backup(&scratch.path().join(format!("backup-after-level-{next_level}.backup")))
        .fails(2, "the release that wrote the backup");

    assert_eq!(cluster.json(&["upgrade", "status"])["level"], next_level.0);
    assert_eq!(cluster.get("a"), b"content", "a client of the release before keeps working");
    // The older client can save a backup, but cannot check its newer format.
    assert!(
        cluster
            .run(&["meta", "backup", backup.to_str().unwrap()])
            .succeeds()
            .stderr
            .contains("was not checked")
    );

    // The old build now refuses to start.
    for node in ["storage-1", "metadata-1"] {
        wait_until("the node has stored the level", || {
            std::fs::read_to_string(cluster.data(node).join("FORMAT"))
                .is_ok_and(|text| text.starts_with(&format!("level {next_level} ")))
        });
        cluster.launcher(&["kill", node]).succeeds();
        let mut command = executable();
        command
            .args(["node", node.trim_end_matches("-1"), "--config"])
            .arg(cluster.settings_file(node));
        let supported = LevelRange::default();
        let refusal = format!("has format level {next_level}, but this build supports {supported}");
        CommandResult::run(command).fails(2, &refusal);
    }
}
