//! Tests that the metadata can be recovered after the disks of most metadata nodes were lost.

use dfs_core::types::backup::BackupId;
use dfs_tests::cluster::{Cluster, TIMEOUT, bytes, wait_until, wait_within};
use dfs_tests::recovery::{NODES, lose_disks, recover, text};

/// Tests guarantee A72 (`docs/reference/guarantees.md`).
///
/// One metadata node has kept its disk, and no backup is needed.
#[test]
fn one_metadata_disk_is_enough_to_recover_all_names() {
    let cluster = Cluster::start(3, 3);
    let content = bytes(300_000, 73);
    cluster.put("file", &content);

    // `recover` runs `meta recover` on metadata-1.
    // A recovery is refused while this node or another metadata node runs.
    recover(&cluster, &[]).fails(1, "in use by another process");
    let backup = cluster.path().join("copy.backup");
    cluster.run(&["meta", "backup", text(&backup)]).succeeds();
    cluster.put("later", &content);
    cluster.launcher(&["kill", "metadata-1"]).succeeds();
    recover(&cluster, &[]).fails(1, "is running and has its metadata");

    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    wait_until("metadata-1 has caught up", || {
        let nodes = cluster.json(&["nodes"]);
        let log_indexes: Vec<_> = nodes["metadata"]
            .as_array()
            .expect("nodes")
            .iter()
            .map(|node| &node["log_index"])
            .collect();
        log_indexes.windows(2).all(|pair| pair[0] == pair[1])
    });

    // Lose all metadata disks except the first.
    let lost_disks = lose_disks(&cluster);
    std::fs::rename(lost_disks.path().join("metadata-1"), cluster.data("metadata-1"))
        .expect("its data");
    recover(&cluster, &["--from", text(&backup)])
        .fails(1, "the data directory already contains metadata");
    let dry_run = recover(&cluster, &["--dry-run"]).succeeds();
    assert!(dry_run.stdout.contains("about 2 files"), "{}", dry_run.stdout);

    let result = recover(&cluster, &["--lost", "metadata-2,metadata-3"]).succeeds();
    assert!(result.stderr.contains("recovered 2 files"), "{}", result.stderr);
    for node in NODES {
        cluster.launcher(&["restart", node]).succeeds();
    }
    assert_eq!(cluster.get("later"), content);
}

/// Tests guarantee A221 (`docs/reference/guarantees.md`).
#[test]
fn a_coded_file_survives_a_backup_from_before_its_parity_and_a_dead_disk() {
    let cluster = Cluster::empty();
    cluster.launcher(&["up", "-d", "-m", "1", "-s", "6", "-g", "0", "--hosts", "3"]).succeeds();
    let settings = [
        "heartbeat_interval_ms=500ms",
        "suspect_after_ms=3s",
        "dead_after_ms=6s",
        "backup_interval_ms=2s",
    ];
    cluster.run(&[&["settings", "set"][..], &settings].concat()).succeeds();
    cluster.run(&["erasure", "on", "--yes"]).succeeds();

    let content = bytes(2 << 20, 221);
    cluster.put_replicated("file", &content);
    let scratch = cluster.scratch();
    let backup = scratch.path().join("nightly.backup");
    cluster.run(&["meta", "backup", text(&backup)]).succeeds();

    // Code the file, and find the only disk that still has its first chunk.
    cluster.run(&["settings", "set", "erasure_after_ms=0s"]).succeeds();
    let holders = || cluster.json(&["stat", "file"])["groups"][0]["chunks"][0]["holders"].clone();
    wait_within(3 * TIMEOUT, "the chunk has one replica", || holders()[1].is_null());
    let dead_node = format!("storage-{}", holders()[0]);

    for node in [dead_node.as_str(), "metadata-1"] {
        cluster.launcher(&["kill", node]).succeeds();
        std::fs::remove_dir_all(cluster.data(node)).expect("its data");
    }
    recover(&cluster, &["--from", text(&backup), "--allow-older"]).succeeds();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    cluster.run(&["certs", "admit", "--without", &dead_node]).succeeds();
    cluster.run(&["meta", "discard-unknown", "--yes", "--force", "--skip-offline"]).succeeds();

    wait_within(3 * TIMEOUT, "repair has decoded the chunk", || {
        let file = cluster.json(&["stat", "file"]);
        !file["groups"][0]["chunks"][0]["verified"][0].is_null()
    });
    assert_eq!(cluster.get("file"), content);
}

/// Tests guarantee A72 (`docs/reference/guarantees.md`).
#[test]
fn a_discard_needs_flags_for_a_newer_backup_and_for_an_offline_node() {
    let cluster = Cluster::start(1, 3);
    let settings = ["backup_interval_ms=1s", "heartbeat_interval_ms=300ms", "suspect_after_ms=3s"];
    cluster.run(&[&["settings", "set"][..], &settings].concat()).succeeds();
    let scratch = cluster.scratch();
    let outdated = scratch.path().join("nightly.backup");
    cluster.run(&["meta", "backup", text(&outdated)]).succeeds();

    cluster.put("new", b"new");
    let entry = cluster.json(&["status"])["leader"]["applied_index"].as_u64().expect("an index");
    let newer_backup = || {
        let files = std::fs::read_dir(cluster.data("storage-2").join("backups")).ok()?;
        let mut backups =
            files.filter_map(|file| BackupId::from_file_name(file.ok()?.file_name().to_str()?));
        backups.find(|backup| backup.includes(BackupId { history: 0, entry }))
    };
    wait_until("a backup has the file", || newer_backup().is_some());

    cluster.launcher(&["kill", "metadata-1"]).succeeds();
    std::fs::remove_dir_all(cluster.data("metadata-1")).expect("its data");
    recover(&cluster, &["--from", text(&outdated), "--allow-older"]).succeeds();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();

    let status = || cluster.run(&["status"]).stdout;
    wait_until("status names the backup", || {
        newer_backup().is_some_and(|backup| status().contains(&backup.to_string()))
    });
    let name = newer_backup().expect("the backup").to_string();
    let discard =
        |flags: &[&str]| cluster.run(&[&["meta", "discard-unknown", "--yes"], flags].concat());
    discard(&[]).fails(6, &name);

    // The leader's record of backups learns of a silent node up to a second later than `status`.
    cluster.run(&["settings", "set", "dead_after_ms=6s"]).succeeds();
    cluster.launcher(&["kill", "storage-3"]).succeeds();
    wait_until("storage-3 is dead", || cluster.json(&["status"])["storage"]["dead"] == 1);
    discard(&["--force"]).fails(6, "cannot check storage-3");

    discard(&["--force", "--skip-offline"]).succeeds();
    wait_until("the abandoned backup is deleted", || newer_backup().is_none());
}

/// Cluster time stops during the outage, and jumps at the recovery. Neither changes which contents
/// a file had at a time of day.
#[test]
#[expect(clippy::disallowed_methods, reason = "the test is about times of day")]
fn undelete_finds_the_contents_of_a_time_before_a_recovery() {
    let cluster = Cluster::start(1, 1);
    let margin = std::time::Duration::from_secs(3);
    cluster.put("tree/file", b"good");

    std::thread::sleep(margin);
    let date = std::process::Command::new("date").args(["-u", "+%F %T"]).output().expect("date");
    let time = String::from_utf8(date.stdout).expect("UTF-8");
    std::thread::sleep(margin);
    cluster.run(&["rm", "tree/file"]).succeeds();
    cluster.put("tree/file", b"bad");

    // The outage is longer than the age that the file had at that time.
    cluster.launcher(&["kill", "metadata-1"]).succeeds();
    std::thread::sleep(2 * margin);
    recover(&cluster, &[]).succeeds();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    wait_until("the cluster serves files", || cluster.run(&["ls", "tree"]).code == 0);

    cluster.run(&["undelete", "-r", "tree", "--as-of", time.trim()]).succeeds();
    assert_eq!(cluster.get("tree/file"), b"good");
}

/// Tests guarantee A72 (`docs/reference/guarantees.md`).
#[test]
fn a_recovery_names_a_backup_that_an_earlier_recovery_missed() {
    let cluster = Cluster::start(1, 1);
    cluster.run(&["settings", "set", "backup_interval_ms=1s"]).succeeds();
    let scratch = cluster.scratch();
    let outdated = scratch.path().join("nightly.backup");
    cluster.run(&["meta", "backup", text(&outdated)]).succeeds();

    cluster.put("new", b"new");
    let entry = cluster.json(&["status"])["leader"]["applied_index"].as_u64().expect("an index");
    let newest_backup = || {
        let files = std::fs::read_dir(cluster.data("storage-1").join("backups")).ok()?;
        files.filter_map(|file| BackupId::from_file_name(file.ok()?.file_name().to_str()?)).max()
    };
    wait_until("a backup has the file", || newest_backup() >= Some(BackupId { history: 0, entry }));

    cluster.launcher(&["kill", "metadata-1"]).succeeds();
    std::fs::remove_dir_all(cluster.data("metadata-1")).expect("its data");
    recover(&cluster, &["--from", text(&outdated)]).fails(6, "is not the newest");
    recover(&cluster, &["--from", text(&outdated), "--allow-older"]).succeeds();

    // The node's own metadata has the later history, so the second recovery takes that.
    let missed = format!("storage-1:{}", newest_backup().expect("a backup"));
    let second = recover(&cluster, &[]).succeeds();
    assert!(second.stderr.contains(&format!("{missed} has changes")), "{}", second.stderr);

    std::fs::remove_dir_all(cluster.data("metadata-1")).expect("its data");
    recover(&cluster, &["--from", &missed]).succeeds();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    assert_eq!(cluster.get("new"), b"new");
}
