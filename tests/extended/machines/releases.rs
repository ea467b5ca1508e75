//! Tests guarantee 166 (`docs/reference/guarantees.md`): this build works with the data of each
//! release in `support/formats/releases`.
//!
//! Machines 1, 2 and 4 each have a metadata node and two disks, and machine 3 is a gateway. Machine
//! 5 is another cluster, with a mirror in each direction. Release 0.1.0 has only one metadata node
//! and three disks, on the machines 1 and 2.
//!
//! The stored certificates expire, so each test gets new ones from the recovery key. The trash does
//! not expire, because cluster time stops with the cluster.

mod recording;

use dfs_client::cluster::ClusterFile;
use dfs_client::{Invitation, World};
use dfs_core::format::FormatLevel;
use dfs_core::limit::CERTIFICATE_VALIDITY_MS;
use dfs_core::time::DAY_MS;
use dfs_formats::Catalog;
use dfs_tests::cluster::wait_until;
use dfs_tests::site::Site;
use dfs_tests::site::stored::{OTHER_MACHINE, RECORDED_NETWORK, read_json};
use dfs_transport::address::HostAddress;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const ARCHIVE: &str = "cluster.tar.gz";
/// The archive of the second cluster, the mirror partner. Only releases with format level 2 have
/// it.
const OTHER_ARCHIVE: &str = "other-site.tar.gz";
/// The machines that can have a metadata node and disks. Machine 1 has them in every release.
const SERVERS: [u8; 3] = [1, 2, 4];
/// The data directories of the disks of [`SERVERS`].
const DISKS: [&str; 6] = ["a1", "b1", "a2", "b2", "a4", "b4"];
/// The directories with the recorded files.
///
/// The first was written before the Raft snapshot, and is the source of a mirror. The second was
/// written after the snapshot.
const DIRECTORIES: [&str; 2] = ["in-snapshot", "in-log"];
/// The file that maps command lines to the JSON that the release printed for them.
const OUTPUTS: &str = "outputs.json";
/// The size of a large file: more than one group of 64 KiB chunks.
const LARGE_BYTES: usize = 1_200_000;

/// Returns bytes that compress well, and differ from page to page.
///
/// Never change this function: the recorded files contain its output.
fn content(name: &str, length: usize) -> Vec<u8> {
    (0_u32..)
        .flat_map(|page| format!("{:.<4095}\n", format!("{name} {page}")).into_bytes())
        .take(length)
        .collect()
}

/// A metadata node of a [`StoredCluster`].
struct MetadataNode {
    machine: u8,
    /// The node's data directory, relative to the site.
    directory: String,
}

/// A stopped copy of a release's recorded cluster.
struct StoredCluster {
    site: Site,
    /// The directory with the data of the release.
    release: PathBuf,
    metadata: Vec<MetadataNode>,
    /// The data directories of the storage nodes.
    disks: Vec<&'static str>,
}

/// Calls `test` with the cluster of each release.
fn for_each_release(test: impl Fn(&StoredCluster)) {
    let mut releases = dfs_formats::releases();
    let version = env!("CARGO_PKG_VERSION");
    assert!(
        releases
            .iter()
            .any(|release| release.ends_with(version) || release.ends_with("unreleased")),
        "run `scripts/record-formats {version}`"
    );
    releases.retain(|release| !release.ends_with("unreleased"));

    for release in releases {
        eprintln!("the data of {}", release.display());
        let site = Site::extracted(&release.join(ARCHIVE));
        // Older releases have fewer nodes, so keep only the directories that the archive contains.
        let metadata = SERVERS
            .into_iter()
            .zip(1..)
            .map(|(machine, id)| MetadataNode {
                machine,
                directory: format!("m{machine}/metadata-{id}"),
            })
            .filter(|node| site.path(&node.directory).exists())
            .collect();
        let disks = DISKS.into_iter().filter(|disk| site.path(disk).exists()).collect();

        test(&StoredCluster { site, release, metadata, disks });
    }
}

/// Calls `test` with the cluster of each release at whose format level this build runs.
fn for_each_supported_release(test: impl Fn(&StoredCluster)) {
    for_each_release(|stored| {
        if stored.level() >= FormatLevel::OLDEST {
            test(stored);
        }
    });
}

impl StoredCluster {
    /// Returns the format level at which the release recorded its cluster.
    fn level(&self) -> FormatLevel {
        match self.release.file_name().unwrap().to_str().unwrap() {
            "0.1.0" => FormatLevel::FIRST,
            "0.2.0" => FormatLevel::SECOND,
            "0.3.0" => FormatLevel::THIRD,
            release => panic!("add the format level of {release} here"),
        }
    }

    /// Starts the servers, adds a new administrator, and waits until all data is readable.
    fn start(&self) {
        for machine in self.site.present(SERVERS) {
            self.site.start(machine);
        }
        self.site.add_successor(1);
        self.until_readable();
    }

    fn until_readable(&self) {
        // Read the replicas first, because a node can count as alive before it has registered its
        // new address.
        wait_until("all copies are readable", || self.site.admin("verify --all").code == 0);
        self.site.until_nodes_healthy(self.metadata.len(), self.disks.len());
    }

    /// Checks everything that the release stored, and that the cluster accepts new writes.
    fn read_and_write(&self) {
        let site = &self.site;

        // Each recorded command must print the same JSON as in the release, apart from new fields.
        for (line, old) in read_json(&self.release.join(OUTPUTS)).as_object().unwrap() {
            let new = site.json_lines(line);
            assert!(extends(&new, old), "`{line}` printed {old:#}\nand now prints {new:#}");
        }

        let settings = site.json("settings show");
        for (key, days) in [("delete_grace_ms", 7), ("upload_expiry_ms", 9)] {
            let setting = settings["settings"]
                .as_array()
                .unwrap()
                .iter()
                .find(|setting| setting["key"] == key);
            assert_eq!(setting.unwrap()["value"], days * DAY_MS);
        }

        for directory in DIRECTORIES {
            check_files(site, directory);
        }
        if self.level() >= FormatLevel::SECOND {
            for directory in DIRECTORIES {
                check_snapshot(site, directory);
            }
            site.assert_content("incoming/.snapshots/latest/file", b"mirrored");
            site.admin("rm incoming/file").fails(6, "read-only");
            until_coded(site, DIRECTORIES.len());
        }
        if self.level() >= FormatLevel::THIRD {
            site.assert_content("burst/renamed", b"deferred");
            assert!(offers_source_quota(site), "the mirror source's setup is missing");
        }

        site.start_gateway();
        check_objects(site);

        // The recording removed the user `mallory`, whose name must stay blocked.
        site.admin("users add mallory --no-file").fails(6, "removed");
        site.put_test_file(1);
        site.check_test_file(1);
        site.until_repaired();
    }

    /// Checks that both mirrors continue from their stored snapshots.
    ///
    /// They get new keys first, as they would after the old ones expired.
    fn continue_mirrors(&self) {
        let site = &self.site;
        let other = Site::extracted(&self.release.join(OTHER_ARCHIVE));
        other.start(OTHER_MACHINE);
        other.add_successor(OTHER_MACHINE);
        other.until_nodes_healthy(1, 1);

        other.store("put", "incoming/later", b"later");
        site.follow(1, &other, "incoming");
        other.follow(OTHER_MACHINE, site, "in-snapshot");

        // Each call names a directory, a file in it, and the file's expected text.
        site.until_mirrored("incoming", "later", "later");
        other.until_mirrored("in-snapshot", "deleted", "deleted");
        other.run(OTHER_MACHINE, "mirror verify in-snapshot --all").succeeds();
    }
}

/// Waits until this many files of [`LARGE_BYTES`] are erasure coded.
fn until_coded(site: &Site, files: usize) {
    let coded_bytes = || site.json("erasure status")["coded_bytes"].as_u64();
    wait_until("the large files are coded", || coded_bytes() >= Some((files * LARGE_BYTES) as u64));
}

/// Returns true if `mirror prepare` offers the quota that the source of `incoming` has set.
fn offers_source_quota(site: &Site) -> bool {
    site.admin("mirror prepare incoming --dry-run").stdout.contains("quota of 50 files")
}

/// Returns true if `new` is `old`, except for added fields.
fn extends(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(_), Value::Object(old)) => {
            old.iter().all(|(key, old)| extends(&new[key], old))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| extends(new, old))
        }
        _ => new == old,
    }
}

/// Checks the recorded files in `directory`, and that `undelete` and `append` work on them.
fn check_files(site: &Site, directory: &str) {
    site.admin(&format!("undelete {directory}/deleted")).succeeds();
    site.store("append", &format!("{directory}/appended"), b"third");
    site.admin(&format!("get -r {directory} {directory}")).succeeds();

    let path = |name: &str| site.path(directory).join(name);
    for (name, bytes) in [
        ("large", content(directory, LARGE_BYTES)),
        ("copy", content(directory, LARGE_BYTES)),
        ("appended", [&content("first", 70_000)[..], b"second", b"third"].concat()),
        ("deleted", b"deleted".to_vec()),
        ("replaced", b"new".to_vec()),
        ("empty", Vec::new()),
        ("sparse", [&vec![0; 9 << 20][..], b"end"].concat()),
        ("a/größe", b"linked".to_vec()),
    ] {
        assert!(fs::read(path(name)).unwrap() == bytes, "{directory}/{name} differs");
    }

    assert_eq!(fs::read_link(path("symbolic")).unwrap(), Path::new("a/größe"));
    assert_eq!(path("hard").metadata().unwrap().ino(), path("a/größe").metadata().unwrap().ino());

    // The version that the recording overwrote is still in the trash.
    site.admin(&format!("undelete {directory}/replaced --overwrite")).succeeds();
    site.assert_content(&format!("{directory}/replaced"), b"old");
}

/// Checks the recorded snapshot of `directory`.
///
/// Call this after [`check_files`], whose changes must not show in the snapshot.
fn check_snapshot(site: &Site, directory: &str) {
    let first = content("first", 70_000);
    for (name, bytes) in [("moved", &first[..]), ("replaced", b"old"), ("hard", b"linked")] {
        site.assert_content(&format!("{directory}/.snapshots/first/{name}"), bytes);
    }

    // The recording created `copy` after the snapshot, and put a hold on the snapshot.
    site.admin(&format!("stat {directory}/.snapshots/first/copy")).fails(3, "no such");
    site.admin(&format!("snapshot delete {directory} first")).fails(6, "held");

    site.admin(&format!("snapshot restore {directory} first --to restored-{directory}")).succeeds();
    site.assert_content(&format!("restored-{directory}/large"), &content(directory, LARGE_BYTES));
}

/// Checks the recorded S3 objects, with their versions, parts, tags and legal hold.
fn check_objects(site: &Site) {
    // The recording wrote the versions "one" and "two" of `object`, and then deleted it.
    let get = |target: &str| site.s3("GET", target).send().succeeds();
    site.s3("GET", "/bucket/object").send().fails(404, "NoSuchKey");
    site.s3("PUT", "/bucket/object").body("three").send().succeeds();

    let versions = get("/bucket?versions&prefix=object").values("VersionId");
    let responses =
        versions.iter().map(|id| site.s3("GET", &format!("/bucket/object?versionId={id}")).send());
    let texts: Vec<_> = responses
        .filter(|response| response.status == 200)
        .map(|response| response.text())
        .collect();
    assert_eq!(texts, ["three", "two", "one"]);
    assert_eq!(versions.len(), 4, "one is a delete marker");

    let parts = get("/bucket/parts?partNumber=1");
    assert_eq!((parts.text().as_str(), parts.header("x-amz-meta-colour")), ("part", Some("blue")));
    assert_eq!(get("/bucket/parts?tagging").value("Value"), "round");
    assert_eq!(get("/bucket/parts?legal-hold").value("Status"), "ON");
}

#[tokio::test]
async fn the_directories_of_each_release_are_read_and_written() {
    let now = World::production("test").wall_clock.now();
    for_each_supported_release(|stored| {
        let site = &stored.site;
        stored.start();
        stored.read_and_write();

        let alice = ClusterFile::find(&site.path("alice.toml")).unwrap().identity().unwrap();
        assert_eq!(alice.peer().name, "alice");

        // Let the stored issuer sign a new user's certificate. Skip this if the local clock is
        // before the release, because the issuer is not valid then.
        if alice.expires().0 - CERTIFICATE_VALIDITY_MS <= now.0 {
            site.admin(&format!("join {} --client-file bob.toml", site.invite("user bob")))
                .succeeds();
            site.admin("ls home/bob --cluster bob.toml").succeeds();
            stored.continue_mirrors();
        }

        // Stop one host, so that reads must rebuild its chunks from the stored parity.
        assert_eq!(site.stop(SERVERS[2]), Some(0));
        for directory in DIRECTORIES {
            site.assert_content(&format!("{directory}/large"), &content(directory, LARGE_BYTES));
        }
    });
}

/// Nodes rebuild deleted key-value stores from each release's Raft snapshot, log and chunk files.
#[test]
fn the_snapshot_the_log_and_the_chunks_of_each_release_rebuild_the_key_value_stores() {
    for_each_supported_release(|stored| {
        let metadata_directories = stored.metadata.iter().map(|node| node.directory.as_str());
        for directory in metadata_directories.chain(stored.disks.iter().copied()) {
            fs::remove_dir_all(stored.site.path(directory).join("stores")).unwrap();
        }

        stored.start();
        stored.read_and_write();
    });
}

#[test]
fn the_backup_of_each_release_is_recovered() {
    for_each_release(|stored| {
        let site = &stored.site;
        let other_nodes = &stored.metadata[1..];
        for node in &stored.metadata {
            fs::remove_dir_all(site.path(&node.directory)).unwrap();
        }

        // One disk must also rebuild its index from the release's chunk files.
        fs::remove_dir_all(site.path("b1/stores")).unwrap();

        // Recover on machine 1, and reset the other metadata nodes so that they rejoin empty.
        let lost_option = if other_nodes.is_empty() { "" } else { "--lost metadata-2,metadata-3" };
        site.run(
            1,
            &format!(
                "meta recover --from metadata.backup --recovery-key recovery.key {lost_option}"
            ),
        )
        .succeeds();
        site.start(1);
        for node in other_nodes {
            let (_, name) = node.directory.split_once('/').unwrap();
            let reset = format!("disks replace {name}");
            wait_until("the metadata node is reset", || site.run(node.machine, &reset).code == 0);
        }

        for machine in &site.present(SERVERS)[1..] {
            site.start(*machine);
        }
        site.add_successor(1);
        stored.until_readable();

        // The S3 secret was exported separately from the backup.
        site.admin("s3 secret import s3.secret").succeeds();
        if stored.level() >= FormatLevel::SECOND {
            // After a recovery, mirrored directories are read-only until they are confirmed.
            site.admin("rm in-snapshot/empty").fails(6, "read-only");
            for directory in ["in-snapshot", "incoming"] {
                site.admin(&format!("mirror confirm {directory}")).succeeds();
            }
        }

        stored.read_and_write();

        assert_eq!(site.json("upgrade status")["level"], stored.level().max(FormatLevel::OLDEST).0);
        site.admin("upgrade finalize --backup finalized.backup").succeeds();
        assert_eq!(site.json("upgrade status")["level"], FormatLevel::NEWEST.0);
    });
}

#[test]
fn a_cluster_at_level_1_is_told_to_finalize_with_0_2_0_and_is_left_unchanged() {
    let release = dfs_formats::releases().into_iter().find(|release| release.ends_with("0.1.0"));
    let site = Site::extracted(&release.unwrap().join(ARCHIVE));
    let directories = ["m1/metadata-1", "a1", "b1"];
    let read_all = || directories.map(|directory| read_files(&site.path(directory)));
    let files_before = read_all();

    site.start(1);
    wait_until("the metadata node and a storage node name the release", || {
        let log = site.log(1);
        log.contains("levels 2 to 3; install release 0.2.0")
            && log.contains("has that level too, install release 0.2.0")
    });
    site.stop(1);

    assert!(read_all() == files_before, "a data directory has changed");
}

/// Returns the contents of all files below `directory`.
fn read_files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(read_files(&path));
        } else {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

/// The encoding of invitations still matches the samples that each release recorded.
#[test]
fn invitation_encodings_are_those_of_the_releases() {
    let mut catalog = Catalog::default();
    // The catalog generates sample values. It needs valid examples for addresses.
    catalog.set_list::<HostAddress>(
        "text",
        &["10.0.0.1:7001", "example.com:7001"].map(|text| text.parse().unwrap()),
    );
    let invitation = catalog.sample::<Invitation>().value;
    catalog.text("invitation line", invitation.reveal());
    assert_eq!(invitation.reveal().parse(), Ok(invitation));
    catalog.check("invitation");
}
