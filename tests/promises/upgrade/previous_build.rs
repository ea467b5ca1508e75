//! Tests promise A101 (`docs/PROMISES.md`) with a real earlier build. `scripts/upgrade` runs this.

use crate::cluster::{Cluster, CommandResult, build, bytes, this_build, wait_until, wait_within};
use crate::s3::{Request, key_in};
use dfs_core::format::FormatLevel;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tempfile::TempDir;

const NODES: [&str; 6] = ["metadata-1", "metadata-2", "metadata-3", "storage-1", "storage-2", "storage-3"];
/// Only the second bucket keeps versions.
const BUCKETS: [&str; 2] = ["plain", "versioned"];

/// A hard link that the previous build makes.
const LINK: &str = "plain/link";

/// One way to the files, of one build.
#[derive(Debug)]
enum Door {
    CommandLine(String),
    Mount(PathBuf),
    /// The address of a gateway.
    Gateway(String),
}

/// A cluster that the previous build has created, with each door of both builds.
struct MixedCluster {
    previous: String,
    doors: Vec<Door>,
    /// The access key of the user `dev`.
    key: Value,
    scratch: TempDir,
    cluster: Cluster,
}

impl MixedCluster {
    fn start(shape: &str) -> MixedCluster {
        let previous = std::env::var("PREVIOUS_BUILD").expect("the path of another build");
        let cluster = Cluster::empty();
        let mut mixed =
            MixedCluster { previous, doors: Vec::new(), key: Value::Null, scratch: cluster.scratch(), cluster };
        mixed.run(&mixed.previous, &format!("cluster up -d -g 2 {shape}"));
        mixed.restart(this_build(), "gateway-2");
        mixed.key = mixed.cluster.s3_env();
        let gateway = mixed.cluster.address("gateway-1");
        BUCKETS.iter().for_each(|bucket| drop(mixed.s3(&gateway, "PUT", bucket).send().succeeds()));
        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        mixed.s3(&gateway, "PUT", "versioned?versioning").body(enabled).send().succeeds();
        for (program, gateway) in [(mixed.previous.clone(), "gateway-1"), (this_build().to_owned(), "gateway-2")] {
            if !crate::mount::is_skipped(&[]) {
                let path = mixed.scratch.path().join(format!("beside-{gateway}"));
                fs::create_dir(&path).unwrap();
                mixed.run(&program, &format!("mount {} -d", path.display()));
                mixed.doors.push(Door::Mount(path));
            }
            mixed.doors.extend([Door::CommandLine(program), Door::Gateway(mixed.cluster.address(gateway))]);
        }
        mixed
    }

    fn run(&self, program: &str, line: &str) -> String {
        let mut command = build(program);
        command.args(line.split(' ')).arg("--cluster").arg(self.cluster.path()).current_dir(self.scratch.path());
        CommandResult::run(command).succeeds().stdout
    }

    fn restart(&self, program: &str, node: &str) {
        self.run(program, &format!("cluster restart {node}"));
        let running = fs::read_link(format!("/proc/{}/exe", self.cluster.process(node).as_raw_nonzero()));
        assert_eq!(running.unwrap(), fs::canonicalize(program).unwrap());
    }

    fn s3(&self, gateway: &str, method: &str, target: &str) -> Request {
        Request::new(gateway, key_in(&self.key).as_ref(), method, &format!("/{target}"))
    }

    fn write(&self, door: &Door, name: &str, content: &[u8]) {
        match door {
            Door::CommandLine(program) => {
                fs::write(self.scratch.path().join("source"), content).unwrap();
                self.run(program, &format!("upload -f source -n {name} --chunk-size 64KiB --overwrite"));
            }
            Door::Mount(root) => {
                let mut file = fs::File::create(root.join(name)).unwrap();
                std::io::Write::write_all(&mut file, content).and_then(|()| file.sync_all()).unwrap();
            }
            Door::Gateway(address) => drop(self.s3(address, "PUT", name).body(content).send().succeeds()),
        }
    }

    fn read(&self, door: &Door, name: &str) -> Vec<u8> {
        match door {
            Door::CommandLine(program) => {
                let directory = self.cluster.scratch();
                self.run(program, &format!("download -n {name} --out {}/copy", directory.path().display()));
                fs::read(directory.path().join("copy")).unwrap()
            }
            Door::Mount(root) => fs::read(root.join(name)).unwrap(),
            Door::Gateway(address) => self.s3(address, "GET", name).send().succeeds().body,
        }
    }

    /// Returns the name and the content of the file that each door writes in a round.
    fn files(&self, round: usize) -> impl Iterator<Item = (String, Vec<u8>)> {
        let bucket = BUCKETS[round % 2];
        (0..self.doors.len())
            .map(move |door| (format!("{bucket}/{round}-{door}"), bytes(100_000, (10 * round + door) as u64)))
    }

    /// Writes and replaces a file through each door, and reads it through another. Also makes the changes of an administrator.
    fn work(&self, round: usize) {
        for (place, (name, content)) in self.files(round).enumerate() {
            self.write(&self.doors[place], &name, b"replaced");
            self.write(&self.doors[place], &name, &content);
            let reader = &self.doors[(place + 1 + round / 2 % (self.doors.len() - 1)) % self.doors.len()];
            assert!(self.read(reader, &name) == content, "{reader:?} reads other bytes of {name}");
        }
        let program = [&self.previous, this_build()][round / 2 % 2];
        for line in [
            format!("users add user{round} --no-file"),
            format!("mkdir top{round}"),
            format!("grant top{round} --user user{round} --allow all"),
            format!("quota top{round} --files 100"),
            format!("s3 key create --user user{round}"),
            format!("replication plain --copies {}", 2 + round % 2),
            format!("copy plain/0-0 top{round}/copy"),
            format!("delete top{round}/copy"),
            format!("purge top{round}/copy --yes"),
            format!("rmdir top{round}"),
            format!("users remove user{round} --yes"),
            "events".to_owned(),
        ] {
            self.run(program, &line);
        }
    }

    /// Gives the buckets snapshots while the doors of the previous build change them, and restores them.
    fn use_snapshots(&self, round: usize) {
        let names = Vec::from_iter((0..2).flat_map(|round| self.files(round)));
        // The first door is the mount of the previous build, if this machine can mount.
        let (old, new) = (&self.doors[0], &self.doors[self.doors.len() / 2]);
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    self.write(old, "plain/busy", b"written");
                }
            });
            let taken = BUCKETS.map(|bucket| self.cluster.run(&["snapshot", "create", bucket, "upgraded"]));
            is_over.store(true, Ordering::Relaxed);
            taken.into_iter().for_each(|result| drop(result.succeeds()));
        });
        self.work(round);
        for (place, (name, content)) in names.iter().enumerate() {
            self.write(&self.doors[place % (self.doors.len() / 2)], name, b"overwritten");
            assert!(self.read(new, &name.replace('/', "/.snapshots/upgraded/")) == *content, "{name}");
        }
        BUCKETS
            .iter()
            .for_each(|bucket| drop(self.run(this_build(), &format!("snapshot restore {bucket} upgraded --yes"))));
        if let Door::Mount(root) = old {
            let [first, link] = ["plain/0-0", LINK].map(|name| fs::metadata(root.join(name)).unwrap().ino());
            assert_eq!(first, link);
            assert!(!root.join("plain/.snapshots").exists(), "a mount of 0.1.0 sees no snapshots");
        }
    }

    /// Waits until the nodes have compared their states, and checks that none has found a difference.
    fn assert_states_agree(&self) {
        // The leader asks for the digests once in ten seconds, and 0.1.0 has one only after each 64 entries.
        let start = tokio::time::Instant::now();
        while start.elapsed() < Duration::from_secs(12) {
            self.run(&self.previous, "mkdir --parents plain/directory");
        }
        for node in &NODES[..3] {
            let log = fs::read_to_string(self.cluster.data(node).with_file_name("log")).unwrap();
            assert!(!log.contains("diverged"), "{node}: {log}");
        }
    }
}

impl Drop for MixedCluster {
    fn drop(&mut self) {
        for door in &self.doors {
            if let Door::Mount(root) = door {
                let mut command = build(this_build());
                command.arg("umount").arg(root);
                CommandResult::run(command);
            }
        }
    }
}

#[test]
#[ignore = "needs another build; run scripts/upgrade"]
fn a_cluster_in_use_is_upgraded_node_by_node_goes_back_goes_forward_and_is_finalized() {
    let mixed = MixedCluster::start("-m 3 -s 3");
    let forward = NODES.map(|node| (this_build(), node));
    let back = NODES.into_iter().rev().map(|node| (mixed.previous.as_str(), node));
    let steps: Vec<_> = forward.into_iter().chain(back).chain(forward).collect();
    for (round, (program, node)) in steps.iter().enumerate() {
        std::thread::scope(|scope| {
            scope.spawn(|| mixed.restart(program, node));
            mixed.work(round);
        });
        if let (0, Door::Mount(root)) = (round, &mixed.doors[0]) {
            fs::hard_link(root.join("plain/0-0"), root.join(LINK)).unwrap();
        }
        if *node == "metadata-2" {
            mixed.assert_states_agree();
        }
    }
    mixed.run(this_build(), "upgrade finalize --backup backup");
    assert_eq!(mixed.cluster.json(&["upgrade", "status"])["level"], FormatLevel::NEWEST.0);
    mixed.run(this_build(), "replication versioned --copies 2");

    // The doors of the previous build keep working.
    let rounds = steps.len() + 4;
    (steps.len()..rounds).for_each(|round| mixed.work(round));
    mixed.use_snapshots(rounds);
    mixed.assert_states_agree();
    assert!(
        (0..rounds).flat_map(|round| mixed.files(round)).all(|(name, content)| mixed.cluster.get(&name) == content)
    );
    for program in [&mixed.previous, this_build()] {
        mixed.run(program, "verify --all");
        wait_until("the cluster is healthy", || {
            let mut status = build(program);
            status.args(["status", "--check", "--cluster"]).arg(mixed.cluster.path());
            CommandResult::run(status).code == 0
        });
    }
}

#[test]
#[ignore = "needs another build; run scripts/upgrade"]
fn files_of_the_previous_build_are_erasure_coded() {
    const SIZE: usize = 16 << 20;
    let mixed = MixedCluster::start("-m 1 -s 6");
    for (number, host) in (1..).zip(["a", "a", "b", "b", "c", "c"]) {
        let (node, path) = (format!("storage-{number}"), mixed.cluster.settings_file(&format!("storage-{number}")));
        let mut settings: toml::Table = fs::read_to_string(&path).unwrap().parse().unwrap();
        settings.insert("host".to_owned(), host.into());
        fs::write(path, settings.to_string()).unwrap();
        mixed.restart(&mixed.previous, &node);
    }
    let (cluster, (old, new)) = (&mixed.cluster, mixed.doors.split_at(mixed.doors.len() / 2));
    let files =
        Vec::from_iter((0..old.len()).map(|door| (format!("{}/{door}", BUCKETS[door % 2]), bytes(SIZE, door as u64))));
    old.iter().zip(&files).for_each(|(door, (name, content))| mixed.write(door, name, content));
    mixed.restart(this_build(), "metadata-1");
    (1..=6).for_each(|node| mixed.restart(this_build(), &format!("storage-{node}")));
    cluster.run(&["erasure", "on", "--yes"]).fails(6, "level 2");
    mixed.run(this_build(), "upgrade finalize --backup backup");
    wait_until("the old client is recorded", || {
        mixed.run(&mixed.previous, "ls");
        cluster.json(&["erasure", "status"])["old_clients"] != serde_json::json!([])
    });
    cluster.run(&["erasure", "on", "--yes"]).fails(6, "clients of 0.1.0");
    mixed.run(this_build(), "settings set erasure_after_ms=0s backup_interval_ms=3s");
    mixed.run(this_build(), "erasure on --yes --force");
    wait_within(Duration::from_secs(600), "the files take half the space", || {
        let nodes = cluster.json(&["nodes"]);
        let used = nodes["storage"].as_array().unwrap().iter().filter_map(|node| node["used_bytes"].as_u64());
        used.sum::<u64>() < (files.len() * SIZE) as u64 * 16 / 10
            && cluster.json(&["erasure", "status"])["coded_bytes"] == files.len() * SIZE
    });
    let read_through = |doors: &[Door]| {
        for (door, (name, content)) in doors.iter().flat_map(|door| files.iter().map(move |file| (door, file))) {
            assert!(mixed.read(door, name) == *content, "{door:?} reads other bytes of {name}");
        }
    };
    read_through(old);
    mixed.run(this_build(), "verify --all");
    mixed.run(&mixed.previous, "status");
    (1..=2).for_each(|node| drop(cluster.launcher(&["kill", &format!("storage-{node}")]).succeeds()));
    read_through(new);
}
