//! Tests promise 166 (`docs/GUARANTEES.md`): this build works with the data of each release in `formats/releases`.
//!
//! Machines 1, 2 and 4 each have a metadata node and two disks, and machine 3 is a gateway. Machine 5 is another cluster, with a mirror in
//! each direction. Release 0.1.0 has only one metadata node and three disks, on the machines 1 and 2.
//!
//! The stored certificates expire, so each test gets new ones from the recovery key. The trash does not expire, because cluster time stops
//! with the cluster.

mod recording;

use dfs_client::cluster::ClusterFile;
use dfs_client::{Invitation, World};
use dfs_core::limit::CERTIFICATE_VALIDITY_MS;
use dfs_core::time::DAY_MS;
use dfs_formats::Catalog;
use dfs_tests::cluster::wait_until;
use dfs_tests::site::Site;
use dfs_tests::site::stored::{OTHER_MACHINE, RECORDED_NETWORK, read_json};
use dfs_transport::address::HostAddress;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const ARCHIVE: &str = "cluster.tar.gz";
/// The cluster at the other end of the mirrors. Releases with format level 2 have it.
const OTHER_ARCHIVE: &str = "other-site.tar.gz";
/// The machines that can have a metadata node and disks. The first always has them.
const SERVERS: [u8; 3] = [1, 2, 4];
/// The directories of these disks.
const DISKS: [&str; 6] = ["a1", "b1", "a2", "b2", "a4", "b4"];
/// The first was written before the Raft snapshot, and is the source of a mirror. The second was written after it.
const DIRECTORIES: [&str; 2] = ["in-snapshot", "in-log"];
/// The JSON output of the release, by command line.
const OUTPUTS: &str = "outputs.json";
/// More than one group of chunks of 64 KiB.
const LARGE_BYTES: usize = 1_200_000;

/// Returns bytes that compress well, and differ from page to page. The stored files have them, so they never change.
fn content(name: &str, length: usize) -> Vec<u8> {
    (0_u32..).flat_map(|page| format!("{:.<4095}\n", format!("{name} {page}")).into_bytes()).take(length).collect()
}

/// A stopped copy of the cluster of a release.
struct StoredCluster {
    site: Site,
    /// The directory with the data of the release.
    release: PathBuf,
    /// The data directories of the metadata nodes, with their machines.
    metadata: Vec<(u8, String)>,
    disks: Vec<&'static str>,
}

/// Calls `test` with the cluster of each release.
fn for_each_release(test: impl Fn(&StoredCluster)) {
    let mut releases = dfs_formats::releases();
    releases.retain(|release| !release.ends_with("unreleased"));
    let version = env!("CARGO_PKG_VERSION");
    assert!(releases.iter().any(|release| release.ends_with(version)), "run `scripts/record-formats {version}`");
    for release in releases {
        eprintln!("the data of {}", release.display());
        let site = Site::extracted(&release.join(ARCHIVE));
        let metadata = SERVERS.into_iter().zip(1..).map(|(machine, id)| (machine, format!("m{machine}/metadata-{id}")));
        let metadata = metadata.filter(|(_, path)| site.path(path).exists()).collect();
        let disks = DISKS.into_iter().filter(|disk| site.path(disk).exists()).collect();
        test(&StoredCluster { site, release, metadata, disks });
    }
}

impl StoredCluster {
    fn has_level_2(&self) -> bool {
        self.release.join(OTHER_ARCHIVE).exists()
    }

    fn start(&self) {
        self.site.present(SERVERS).into_iter().for_each(|machine| self.site.start(machine));
        self.site.add_successor(1);
        self.until_readable();
    }

    fn until_readable(&self) {
        // Nodes can count as alive before they have registered their new addresses.
        wait_until("all copies are readable", || self.site.admin("verify --all").code == 0);
        self.site.until_whole(self.metadata.len(), self.disks.len());
    }

    fn read_and_write(&self) {
        let site = &self.site;
        for (line, old) in read_json(&self.release.join(OUTPUTS)).as_object().unwrap() {
            let new = site.json_lines(line);
            assert!(extends(&new, old), "`{line}` printed {old:#}\nand now prints {new:#}");
        }
        let settings = site.json("settings show");
        for (key, days) in [("delete_grace_ms", 7), ("upload_expiry_ms", 9)] {
            let setting = settings["settings"].as_array().unwrap().iter().find(|setting| setting["key"] == key);
            assert_eq!(setting.unwrap()["value"], days * DAY_MS);
        }
        DIRECTORIES.iter().for_each(|directory| check_files(site, directory));
        if self.has_level_2() {
            DIRECTORIES.iter().for_each(|directory| check_snapshot(site, directory));
            site.assert_content("incoming/.snapshots/latest/file", b"mirrored");
            site.admin("rm incoming/file").fails(6, "read-only");
            until_coded(site, DIRECTORIES.len());
        }
        site.start_gateway();
        check_objects(site);
        site.admin("users add mallory --no-file").fails(6, "removed");
        site.put(1);
        site.check(1);
        site.until_repaired();
    }

    /// Gives both mirrors new keys, as after their expiry. They continue from their stored snapshots.
    fn continue_mirrors(&self) {
        let (site, other) = (&self.site, Site::extracted(&self.release.join(OTHER_ARCHIVE)));
        other.start(OTHER_MACHINE);
        other.add_successor(OTHER_MACHINE);
        other.until_whole(1, 1);
        other.store("put", "incoming/later", b"later");
        site.follow(1, &other, "incoming");
        other.follow(OTHER_MACHINE, site, "in-snapshot");
        site.until_mirrored("incoming", "later", "later");
        other.until_mirrored("in-snapshot", "deleted", "deleted");
        other.run(OTHER_MACHINE, "mirror verify in-snapshot --all").succeeds();
    }
}

/// Waits until this many files of [`LARGE_BYTES`] are erasure coded.
fn until_coded(site: &Site, files: usize) {
    let coded = || site.json("erasure status")["coded_bytes"].as_u64();
    wait_until("the large files are coded", || coded() >= Some((files * LARGE_BYTES) as u64));
}

/// Returns true if `new` is `old`, except for added fields.
fn extends(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(_), Value::Object(old)) => old.iter().all(|(key, old)| extends(&new[key], old)),
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| extends(new, old))
        }
        _ => new == old,
    }
}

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
    site.admin(&format!("undelete {directory}/replaced --overwrite")).succeeds();
    site.assert_content(&format!("{directory}/replaced"), b"old");
}

/// Call this after [`check_files`], which changes the directory.
fn check_snapshot(site: &Site, directory: &str) {
    let first = content("first", 70_000);
    for (name, bytes) in [("moved", &first[..]), ("replaced", b"old"), ("hard", b"linked")] {
        site.assert_content(&format!("{directory}/.snapshots/first/{name}"), bytes);
    }
    site.admin(&format!("stat {directory}/.snapshots/first/copy")).fails(3, "no such");
    site.admin(&format!("snapshot delete {directory} first")).fails(6, "held");
    site.admin(&format!("snapshot restore {directory} first --to restored-{directory}")).succeeds();
    site.assert_content(&format!("restored-{directory}/large"), &content(directory, LARGE_BYTES));
}

fn check_objects(site: &Site) {
    let get = |target: &str| site.s3("GET", target).send().succeeds();
    site.s3("GET", "/bucket/object").send().fails(404, "NoSuchKey");
    site.s3("PUT", "/bucket/object").body("three").send().succeeds();
    let versions = get("/bucket?versions&prefix=object").values("VersionId");
    let responses = versions.iter().map(|id| site.s3("GET", &format!("/bucket/object?versionId={id}")).send());
    let texts: Vec<_> = responses.filter(|response| response.status == 200).map(|response| response.text()).collect();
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
    for_each_release(|stored| {
        let site = &stored.site;
        stored.start();
        stored.read_and_write();
        let alice = ClusterFile::find(&site.path("alice.toml")).unwrap().identity().unwrap();
        assert_eq!(alice.peer().name, "alice");
        // The stored issuer signs the certificate of a new user. It is not valid on a machine whose clock is before the release.
        if alice.expires().0 - CERTIFICATE_VALIDITY_MS <= now.0 {
            site.admin(&format!("join {} --client-file bob.toml", site.invite("user bob"))).succeeds();
            site.admin("ls home/bob --cluster bob.toml").succeeds();
            if stored.has_level_2() {
                stored.continue_mirrors();
            }
        }
        if stored.has_level_2() {
            // The stored parity replaces the chunks of this host.
            assert_eq!(site.stop(SERVERS[2]), Some(0));
            for directory in DIRECTORIES {
                site.assert_content(&format!("{directory}/large"), &content(directory, LARGE_BYTES));
            }
        }
    });
}

#[test]
fn the_snapshot_the_log_and_the_chunks_of_each_release_rebuild_the_key_value_stores() {
    for_each_release(|stored| {
        for node in stored.metadata.iter().map(|(_, path)| path.as_str()).chain(stored.disks.iter().copied()) {
            fs::remove_dir_all(stored.site.path(node).join("stores")).unwrap();
        }
        stored.start();
        stored.read_and_write();
    });
}

#[test]
fn the_backup_of_each_release_is_recovered() {
    for_each_release(|stored| {
        let (site, others) = (&stored.site, &stored.metadata[1..]);
        stored.metadata.iter().for_each(|(_, path)| fs::remove_dir_all(site.path(path)).unwrap());
        let lost = if others.is_empty() { "" } else { "--lost metadata-2,metadata-3" };
        site.run(1, &format!("meta recover --from metadata.backup --recovery-key recovery.key {lost}")).succeeds();
        site.start(1);
        for (machine, path) in others {
            let reset = format!("disks replace {}", path.split_once('/').unwrap().1);
            wait_until("the metadata node is reset", || site.run(*machine, &reset).code == 0);
        }
        site.present(SERVERS)[1..].iter().for_each(|machine| site.start(*machine));
        site.add_successor(1);
        stored.until_readable();
        site.admin("s3 secret import s3.secret").succeeds();
        if stored.has_level_2() {
            site.admin("rm in-snapshot/empty").fails(6, "read-only");
            for directory in ["in-snapshot", "incoming"] {
                site.admin(&format!("mirror confirm {directory}")).succeeds();
            }
        }
        stored.read_and_write();
    });
}

#[test]
fn invitation_encodings_are_those_of_the_releases() {
    let mut catalog = Catalog::default();
    catalog.set_list::<HostAddress>("text", &["10.0.0.1:7001", "example.com:7001"].map(|text| text.parse().unwrap()));
    let invitation = catalog.sample::<Invitation>().value;
    catalog.text("invitation line", invitation.reveal());
    assert_eq!(invitation.reveal().parse(), Ok(invitation));
    catalog.check("invitation");
}
