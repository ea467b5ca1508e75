//! Records the cluster of a new release.
//!
//! The tests expect this content in every release, so only add to it.

use super::{
    ARCHIVE, DISKS, LARGE_BYTES, OTHER_ARCHIVE, OTHER_MACHINE, OUTPUTS, RECORDED_NETWORK, SERVERS,
    Site, content, offers_source_quota, until_coded,
};
use dfs_client::Client;
use dfs_tests::cluster::wait_until;
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;

/// Commands whose output stays the same after a restart and after a recovery.
const QUERIES: [&str; 9] = [
    "list",
    "users show alice",
    "groups list",
    "grants in-snapshot",
    "grants in-log",
    "grants incoming",
    "quota",
    "s3 bucket list",
    "s3 key list --user alice",
];
/// The files that the archive contains besides the machines, the disks and the recovery key.
const STORED: &str = "metadata.backup s3.secret access-key.json alice.toml";

/// Fills a cluster and its mirror partner with data, and archives both for compatibility tests.
#[tokio::test]
#[ignore = "scripts/record-formats runs it"]
async fn record_the_cluster_of_a_release() {
    let Some(release) = dfs_formats::directory_to_write() else { return };
    let site = start_main_site();
    let other_site = start_alone(OTHER_MACHINE, "a5");

    // Write the first directory. Wait until its large file is erasure coded, and until the other
    // site has mirrored it (the file `replaced` has the text "new").
    write_files(&site, "in-snapshot");
    until_coded(&site, 1);
    other_site.follow(OTHER_MACHINE, &site, "in-snapshot");
    other_site.until_mirrored("in-snapshot", "replaced", "new");
    site.admin("s3 bucket create bucket --owner alice --object-lock").succeeds();
    site.s3("PUT", "/bucket/object").body("one").send().succeeds();

    // Take a Raft snapshot, so that the earlier changes are in it and the later ones in the log.
    let client = Client::connect(site.path("home/.config/dfs")).await.unwrap();
    client.admin().take_raft_snapshot().await.unwrap();
    client.close().await;

    write_files(&site, "in-log");
    write_objects(&site);
    until_coded(&site, 2);
    other_site.store("put", "incoming/file", b"mirrored");
    site.follow(1, &other_site, "incoming");
    site.until_mirrored("incoming", "file", "mirrored");
    mirror_setup(&site, &other_site);
    write_burst(&site);

    // Stop the other site first, so that no mirror round runs after the backup.
    store(&other_site, &release.join(OTHER_ARCHIVE), "a5");
    site.admin("settings set upload_expiry_ms=9d backup_interval_ms=1h").succeeds();
    site.until_repaired();

    site.admin("s3 secret export s3.secret").succeeds();
    site.admin("meta backup metadata.backup").succeeds();
    let outputs: Value = QUERIES.into_iter().map(|line| (line, site.json_lines(line))).collect();
    fs::write(release.join(OUTPUTS), format!("{outputs:#}\n")).unwrap();
    store(&site, &release.join(ARCHIVE), &format!("{} {STORED}", DISKS.join(" ")));
}

/// Stops a site, and archives its machines, its recovery key and the extra `files`.
fn store(site: &Site, archive: &Path, files: &str) {
    let mut arguments = "--create --gzip --sparse --hole-detection=raw --sort=name --owner=0 \
                         --group=0 --numeric-owner"
        .to_owned();
    // Leave out the mirrors' client files, which expire and contain the recorded addresses.
    arguments += " --exclude=mirror-*.toml";

    for machine in site.present(1..=OTHER_MACHINE).into_iter().rev() {
        assert_eq!(site.stop(machine), Some(0));
        arguments += &format!(" m{machine}");
    }

    // Make the paths relative, so that the archive works in any directory.
    site.replace_in_machine_files(site.path("").to_str().unwrap(), "../");
    site.tar(archive, &format!("{arguments} recovery.key {files}"));
}

/// Returns a cluster of one machine.
fn start_alone(machine: u8, disks: &str) -> Site {
    let mut site = Site::new();
    site.network = RECORDED_NETWORK.to_owned();

    site.run(machine, &format!("init --data {disks} --same-disk {}", site.host(machine)))
        .succeeds();
    site.start(machine);
    site.until_reachable(machine);
    site.admin("settings set heartbeat_interval_ms=200ms delete_grace_ms=7d").succeeds();
    site
}

/// Starts the cluster to record, with three servers, a gateway, erasure coding and some users.
fn start_main_site() -> Site {
    let site = start_alone(1, "a1 b1");

    for machine in &SERVERS[1..] {
        site.join(
            *machine,
            &site.invite("metadata"),
            &format!("--data a{machine} b{machine} --same-disk"),
        )
        .succeeds();
        site.start(*machine);
    }
    site.join(3, &site.invite("gateway"), &format!("--s3-listen {}", site.gateway_address()))
        .succeeds();
    site.start_gateway();
    site.until_nodes_healthy(SERVERS.len(), DISKS.len());

    site.admin("settings set erasure_after_ms=0s backup_interval_ms=3s").succeeds();
    site.admin("erasure on --yes").succeeds();

    site.admin(&format!("join {} --client-file alice.toml", site.invite("user alice"))).succeeds();
    for line in [
        "users set alice --buckets 5",
        "groups add team alice",
        "users add mallory --no-file",
        "users remove mallory --yes",
    ] {
        site.admin(line).succeeds();
    }

    let key = site.admin("s3 key create --user alice --json").succeeds().stdout;
    fs::write(site.path("access-key.json"), key).unwrap();
    site
}

/// Fills `directory` with files of every kind, a snapshot, grants and a quota.
fn write_files(site: &Site, directory: &str) {
    let path = |name: &str| site.path(directory).join(name);
    fs::create_dir_all(path("a")).unwrap();
    for (name, text) in
        [("a/größe", "linked"), ("empty", ""), ("deleted", "deleted"), ("replaced", "old")]
    {
        fs::write(path(name), text).unwrap();
    }
    fs::write(path("large"), content(directory, LARGE_BYTES)).unwrap();
    fs::write(path("moved"), content("first", 70_000)).unwrap();
    File::create(path("sparse")).unwrap().write_all_at(b"end", 9 << 20).unwrap();
    fs::hard_link(path("a/größe"), path("hard")).unwrap();
    symlink("a/größe", path("symbolic")).unwrap();

    for line in [
        "put -r DIR DIR --chunk-size 64KiB",
        "snapshot create DIR first",
        "snapshot hold DIR first",
        "snapshot schedule DIR --monthly 2",
        "cp dfs:DIR/large dfs:DIR/copy",
        "mv DIR/moved DIR/appended",
        "rm DIR/deleted",
        "grant DIR --group team --allow list,read",
        "grant DIR --user alice --allow write",
        "quota DIR --bytes 1GiB --files 1000",
    ] {
        site.admin(&line.replace("DIR", directory)).succeeds();
    }

    site.store("append", &format!("{directory}/appended"), b"second");
    site.store("put --overwrite", &format!("{directory}/replaced"), b"new");
}

/// Records the setup of the mirror's source, with a confirmed grant and an unconfirmed quota.
fn mirror_setup(site: &Site, source: &Site) {
    source.admin("users add ann --no-home --no-file").succeeds();
    source.admin("grant incoming --user ann --allow list").succeeds();
    wait_until("the target has the source's grant", || {
        site.admin("mirror prepare incoming --yes");
        site.admin("grants incoming").stdout.contains("ann")
    });

    source.admin("quota incoming --files 50").succeeds();
    wait_until("the target knows the source's quota", || offers_source_quota(site));
}

/// Writes through a mount, so that the log contains leases, delegations, batches and cached locks.
fn write_burst(site: &Site) {
    let mount_point = site.path("mount");
    fs::create_dir(&mount_point).unwrap();
    site.admin(&format!("mount {} -d --write-back", mount_point.display())).succeeds();
    let directory = mount_point.join("burst");
    fs::create_dir(&directory).unwrap();

    // A mount asks for a delegation, or caches a lock, only after many calls in a row.
    let repeat_until = |line: &str, text: &str, action: &dyn Fn()| {
        wait_until(&format!("`{line}` prints {text}"), || {
            for _ in 0..20 {
                action();
            }
            site.admin(line).stdout.contains(text)
        });
    };
    repeat_until("locks --delegations --json", r#""revoked":false"#, &|| {
        fs::write(directory.join("temporary"), "deferred").unwrap();
        fs::rename(directory.join("temporary"), directory.join("renamed")).unwrap();
    });

    let file = File::options().write(true).open(directory.join("renamed")).unwrap();
    repeat_until("locks --json", r#""cached":true"#, &|| {
        file.lock().and_then(|()| file.unlock()).unwrap();
    });

    drop(file);
    site.admin(&format!("umount {}", mount_point.display())).succeeds();
}

/// Adds a version, a delete marker and a multipart object to the bucket.
fn write_objects(site: &Site) {
    site.s3("PUT", "/bucket/object").body("two").send().succeeds();
    site.s3("DELETE", "/bucket/object").send().succeeds();

    let start = site
        .s3("POST", "/bucket/parts?uploads")
        .header("x-amz-meta-colour", "blue")
        .header("x-amz-tagging", "shape=round")
        .header("x-amz-object-lock-legal-hold", "ON");
    let upload = format!("/bucket/parts?uploadId={}", start.send().succeeds().value("UploadId"));
    let response = site.s3("PUT", &format!("{upload}&partNumber=1")).body("part").send().succeeds();

    let part = format!(
        "<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>",
        response.header("etag").unwrap()
    );
    let body = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    site.s3("POST", &upload).body(body).send().succeeds();
}
