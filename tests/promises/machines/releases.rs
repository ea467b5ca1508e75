//! Tests promise 166 (`docs/PROMISES.md`): this build works with the data of each release in `formats/releases`.
//!
//! Machine 1 has the metadata node and two disks, machine 2 has a disk, and machine 3 is a gateway. The stored certificates
//! expire, so each test gets new ones from the recovery key. The trash does not expire, because cluster time stops with the cluster.

mod recording;

use super::Site;
use crate::cluster::{CommandResult, wait_until};
use crate::s3::{Request, key_in};
use dfs_client::cluster::ClusterFile;
use dfs_client::{Invitation, World};
use dfs_core::limit::CERTIFICATE_VALIDITY_MS;
use dfs_core::time::DAY_MS;
use dfs_formats::Catalog;
use dfs_transport::address::HostAddress;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

const ARCHIVE: &str = "cluster.tar.gz";
/// The JSON output of the release, by command line.
const OUTPUTS: &str = "outputs.json";
/// The addresses in the stored data begin with this. No other site has them.
const RECORDED_NETWORK: &str = "127.251.0";
/// More than one group of chunks of 64 KiB.
const LARGE_BYTES: usize = 1_200_000;

/// Returns bytes that compress well, and differ from page to page. The stored files have them, so they never change.
fn content(name: &str, length: usize) -> Vec<u8> {
    (0_u32..).flat_map(|page| format!("{:.<4095}\n", format!("{name} {page}")).into_bytes()).take(length).collect()
}

impl Site {
    fn tar(&self, archive: &Path, arguments: &str) {
        let mut command = Command::new("tar");
        command.arg("--file").arg(archive).args(arguments.split_whitespace()).current_dir(self.path(""));
        CommandResult::run(command).succeeds();
    }

    fn replace_in_machine_files(&self, old: &str, new: &str) {
        for path in [1, 2, 3].map(|machine| self.path(&format!("m{machine}/machine.toml"))) {
            fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
        }
    }

    fn gateway_address(&self) -> String {
        format!("{}:7900", self.address(3))
    }

    fn start_gateway(&self) {
        self.start(3);
        wait_until("the gateway serves", || self.log(3).contains("serving S3"));
    }

    /// Returns a request with the stored access key.
    fn s3(&self, method: &str, target: &str) -> Request {
        let key = key_in(&read_json(&self.path("access-key.json")));
        Request::new(&self.gateway_address(), key.as_ref(), method, target)
    }

    /// Returns all JSON values that a command prints, as an array.
    fn json_lines(&self, line: &str) -> Value {
        let output = self.admin(&format!("{line} --json")).succeeds().stdout;
        serde_json::Deserializer::from_str(&output).into_iter::<Value>().map(Result::unwrap).collect()
    }

    fn store(&self, command: &str, name: &str, bytes: &[u8]) {
        fs::write(self.path("source"), bytes).unwrap();
        self.admin(&format!("{command} source {name}")).succeeds();
    }

    #[track_caller]
    fn assert_content(&self, name: &str, bytes: &[u8]) {
        assert!(self.admin(&format!("cat {name}")).succeeds().stdout.as_bytes() == bytes, "{name} differs");
    }
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

/// Calls `test` with a stopped copy of the cluster of each release, and the outputs of that release.
fn for_each_release(test: impl Fn(&Site, &Value)) {
    let mut releases = dfs_formats::releases();
    releases.retain(|release| !release.ends_with("unreleased"));
    let version = env!("CARGO_PKG_VERSION");
    assert!(releases.iter().any(|release| release.ends_with(version)), "run `scripts/record-formats {version}`");
    for release in releases {
        eprintln!("the data of {}", release.display());
        let site = Site::new();
        site.tar(&release.join(ARCHIVE), "--extract --gzip --touch --no-same-owner");
        site.replace_in_machine_files(RECORDED_NETWORK, &site.network);
        for machine in 1..=3 {
            site.run(machine, "certs renew --recovery-key recovery.key").succeeds();
        }
        test(&site, &read_json(&release.join(OUTPUTS)));
    }
}

fn start(site: &Site) {
    site.start(1);
    site.start(2);
    let admin = format!("certs admin successor --metadata {}:7001", site.address(1));
    wait_until("the cluster has a new administrator", || site.admin(&admin).code == 0);
    // Nodes can count as alive before they have registered their new addresses.
    wait_until("all copies are readable", || site.admin("verify --all").code == 0);
    site.until_whole(1, 3);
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

fn read_and_write(site: &Site, outputs: &Value) {
    for (line, old) in outputs.as_object().unwrap() {
        let new = site.json_lines(line);
        assert!(extends(&new, old), "`{line}` printed {old:#}\nand now prints {new:#}");
    }
    let settings = site.json("settings show");
    for (key, days) in [("delete_grace_ms", 7), ("upload_expiry_ms", 9)] {
        let setting = settings["settings"].as_array().unwrap().iter().find(|setting| setting["key"] == key);
        assert_eq!(setting.unwrap()["value"], days * DAY_MS);
    }
    for directory in ["in-snapshot", "in-log"] {
        check_files(site, directory);
    }
    site.start_gateway();
    check_objects(site);
    site.admin("users add mallory --no-file").fails(6, "removed");
    site.put(1);
    site.check(1);
    site.until_repaired();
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
    for_each_release(|site, outputs| {
        start(site);
        read_and_write(site, outputs);
        let alice = ClusterFile::find(&site.path("alice.toml")).unwrap().identity().unwrap();
        assert_eq!(alice.peer().name, "alice");
        // The stored issuer signs the certificate of a new user. It is not valid on a machine whose clock is before the release.
        if alice.expires().0 - CERTIFICATE_VALIDITY_MS <= now.0 {
            site.admin(&format!("join {} --client-file bob.toml", site.invite("user bob"))).succeeds();
            site.admin("ls home/bob --cluster bob.toml").succeeds();
        }
    });
}

#[test]
fn the_snapshot_the_log_and_the_chunks_of_each_release_rebuild_the_key_value_stores() {
    for_each_release(|site, outputs| {
        for node in ["m1/metadata-1", "a1", "b1", "a2"] {
            fs::remove_dir_all(site.path(node).join("stores")).unwrap();
        }
        start(site);
        read_and_write(site, outputs);
    });
}

#[test]
fn the_backup_of_each_release_is_recovered() {
    for_each_release(|site, outputs| {
        fs::remove_dir_all(site.path("m1/metadata-1")).unwrap();
        site.run(1, "meta recover --from metadata.backup --recovery-key recovery.key").succeeds();
        start(site);
        site.admin("s3 secret import s3.secret").succeeds();
        read_and_write(site, outputs);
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
