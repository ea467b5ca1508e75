//! Tests encryption at rest. `s3::encryption` tests its S3 interface.

use dfs_core::types::backup::BackupId;
use dfs_core::types::checksum::ChunkSums;
use dfs_tests::cluster::{Cluster, TIMEOUT, wait_until, wait_within};
use dfs_tests::s3::S3;
use dfs_tests::site::Site;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// Returns `length` bytes that repeat `marker`.
fn filled_with(marker: &str, length: usize) -> Vec<u8> {
    marker.bytes().cycle().take(length).collect()
}

/// Returns true if a file at or below `path` contains these bytes.
fn contains(path: &Path, bytes: &[u8]) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), bytes)),
        Err(_) => memchr::memmem::find(&fs::read(path).unwrap(), bytes).is_some(),
    }
}

/// Stores files and objects in a new cluster, and has them repaired, coded and backed up.
///
/// Returns for each kind of secret whether a data disk or the backup file shows it.
fn search_disks(options: &[&str]) -> Vec<(&'static str, bool)> {
    let cluster = Cluster::empty();
    let shape = ["up", "-d", "-m", "1", "--hosts", "3", "-s", "6"];
    cluster.launcher(&[&shape[..], options].concat()).succeeds();
    let s3 = S3::of(Arc::new(cluster));
    let cluster = &s3.cluster;
    let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>());
    run("settings set heartbeat_interval_ms=500ms backup_interval_ms=1s").succeeds();
    run("erasure on --yes").succeeds();

    let small = filled_with("content of a small file", 1000);
    let large = filled_with("content of a large file", 3_000_000);
    cluster.put_replicated("name-of-a-directory/name-of-a-file", &small);
    cluster.put_replicated("large", &large);
    s3.bucket("name-of-a-bucket");
    let object = s3.put("/name-of-a-bucket/name-of-an-object").body("content of an object");
    object.header("x-amz-meta-note", "metadata of an object").send().succeeds();

    run("users add name-of-a-user --no-file").succeeds();
    run("users remove name-of-a-user --yes").succeeds();
    wait_until("a disk has the revocation", || {
        cluster.data("storage-1").join("revocations").exists()
    });

    run("replication name-of-a-directory/name-of-a-file --copies 4").succeeds();
    wait_until("repair has made a replica", || {
        cluster.json(&["status"])["repair"]["copies_made"].as_u64() > Some(0)
    });
    run("settings set erasure_after_ms=0s").succeeds();
    // Replicas give way to parity only once the disks have a backup with everything above.
    wait_within(3 * TIMEOUT, "the large file is erasure coded", || {
        cluster.json(&["erasure", "status"])["coded_bytes"].as_u64() > Some(0)
    });
    assert!(cluster.get("large") == large);

    let scratch = cluster.scratch();
    let backup = scratch.path().join("backup");
    run(&format!("meta backup {}", backup.display())).succeeds();
    cluster.launcher(&["down"]).succeeds();

    let disks = (1..=6).map(|node| cluster.data(&format!("storage-{node}")));
    let places: Vec<_> = disks.chain([backup]).collect();
    let is_found = |bytes: &[u8]| places.iter().any(|place| contains(place, bytes));
    let texts = [
        "content of a small file",
        "content of a large file",
        "content of an object",
        "metadata of an object",
        "name-of-a-directory",
        "name-of-a-file",
        "name-of-a-bucket",
        "name-of-an-object",
        "name-of-a-user",
    ];

    let mut findings: Vec<_> = texts.map(|text| (text, is_found(text.as_bytes()))).into();
    findings.extend([
        ("a chunk's checksum", is_found(&ChunkSums::of(&small).checksum().0)),
        ("a block's checksum", is_found(&ChunkSums::of(&large).digests[0].0)),
    ]);
    assert!(!is_found(b"PRIVATE KEY"));
    findings
}

/// Tests guarantee A234 (`docs/reference/guarantees.md`).
#[test]
fn encrypted_disks_show_no_content_name_or_checksum() {
    let findings = search_disks(&["--encrypt"]);
    assert!(findings.iter().all(|(_, is_found)| !is_found), "{findings:?}");
}

#[test]
fn the_same_search_finds_everything_on_plain_disks() {
    let findings = search_disks(&[]);
    assert!(findings.iter().all(|(_, is_found)| *is_found), "{findings:?}");
}

/// Returns the log entries with which the backups on a disk end.
fn backed_up_entries(disk: &Path) -> BTreeSet<u64> {
    let files = fs::read_dir(disk.join("backups")).into_iter().flatten().flatten();
    files
        .filter_map(|file| Some(BackupId::from_file_name(file.file_name().to_str()?)?.entry))
        .collect()
}

/// Tests guarantee A236 (`docs/reference/guarantees.md`).
#[test]
fn the_files_come_back_with_only_the_recovery_key_and_the_data_disks() {
    let site = Site::new();
    let init = site.run(1, &format!("init --data a --same-disk --encrypt {}", site.host(1)));
    assert!(init.succeeds().stderr.contains("encryption does not protect"));
    site.start(1);
    site.until_nodes_healthy(1, 1);
    assert_eq!(site.json("status")["encrypted"], true);
    assert!(site.run(1, "doctor").stdout.contains("encryption does not protect"));

    site.put_test_file(1);
    site.admin("users add alice").succeeds();
    site.admin("settings set backup_interval_ms=1s").succeeds();
    wait_until("the backup has all entries", || {
        let entry = site.json("status")["leader"]["applied_index"].as_u64();
        entry.is_some_and(|entry| backed_up_entries(&site.path("a")).contains(&entry))
    });
    site.admin("meta backup saved").succeeds();

    // Only the disk's sealed revocation list will know of this removal.
    site.admin("users remove alice --yes").succeeds();
    wait_until("the disk has the revocation", || site.path("a/revocations").exists());
    site.stop(1);

    // Lose the machine with its keys and metadata, and the administrator's client file.
    for lost in ["m1", "home"] {
        fs::remove_dir_all(site.path(lost)).unwrap();
    }
    fs::create_dir(site.path("m1")).unwrap();
    let mut copy = Command::new("cp");
    assert!(copy.args([site.path("a/machine.toml"), site.path("m1")]).status().unwrap().success());
    site.run(1, "certs renew --recovery-key recovery.key").succeeds();
    site.start(1);

    // Neither a missing key nor that of another cluster counts as damage.
    let other = "init --data b --same-disk --recovery-key other.key --client-file other.toml";
    site.run(2, &format!("{other} --encrypt {}", site.host(2))).succeeds();
    site.run(1, "meta recover --from saved").fails(2, "--recovery-key");
    site.run(1, "meta recover --recovery-key other.key").fails(2, "of another cluster");

    let recover = "meta recover --recovery-key recovery.key --client-file new.toml";
    wait_until("the metadata is recovered", || site.run(1, recover).code == 0);
    fs::create_dir_all(site.path("home/.config/dfs")).unwrap();
    fs::copy(site.path("new.toml"), site.path("home/.config/dfs/client.toml")).unwrap();
    site.until_nodes_healthy(1, 1);
    site.check_test_file(1);
    site.admin("users add alice").fails(6, "removed");

    let replaced = site.run(1, "disks replace a --keep-data --same-disk --force").succeeds();
    assert!(replaced.stderr.contains("encryption does not protect"), "{replaced:?}");
}
