//! Tests guarantee A101 (`docs/reference/guarantees.md`) with a real earlier build.
//! `scripts/upgrade` runs this.

use dfs_core::format::FormatLevel;
use dfs_core::limit::{COMMIT_HOLES_MAX, KEPT_HOLE_BYTES_MIN};
use dfs_tests::cluster::{
    Cluster, CommandResult, TIMEOUT, build, bytes, this_build, wait_until, wait_within,
};
use dfs_tests::recovery::{recover, text};
use dfs_tests::s3::{Request, key_in};
use dfs_tests::site::Site;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The machines with a metadata node and two disks.
const SERVERS: [u8; 3] = [1, 2, 3];
/// Only the second bucket keeps versions.
const BUCKETS: [&str; 2] = ["plain", "versioned"];
/// The size of the file that each interface of the previous build writes into the bucket `large`.
const LARGE_BYTES: usize = 16 << 20;
/// A hard link that the previous build makes.
const LINK: &str = "plain/link";

/// A way to read and write files. Each belongs to one of the two builds.
#[derive(Debug)]
enum Interface {
    /// The path of the executable.
    CommandLine(String),
    /// The mount point.
    Mount(PathBuf),
    /// The address of a gateway.
    Gateway(String),
}

fn previous_build() -> String {
    std::env::var("PREVIOUS_BUILD").expect("the path of another build")
}

/// A cluster created by the previous build, with the interfaces of both builds.
struct MixedCluster {
    /// The path of the previous build's executable.
    previous: String,
    /// The first half belongs to the previous build, and the second half to this build.
    interfaces: Vec<Interface>,
    /// The access key of the user `dev`.
    key: Value,
    site: Site,
}

impl MixedCluster {
    /// Starts three servers with the previous build, connects both builds, and writes initial data.
    fn start() -> MixedCluster {
        let mut mixed = MixedCluster {
            previous: previous_build(),
            interfaces: Vec::new(),
            key: Value::Null,
            site: Site::new(),
        };

        let previous = mixed.previous.clone();
        let site = &mixed.site;
        let add_machine = |program: &str, machine: u8, line: String| {
            mixed.attempt(program, machine, &format!("{line} {}", site.host(machine))).succeeds();
            site.start_as(machine, site.command_of(build(program), machine, "serve"));
        };
        let join_command =
            |role: &str| format!("join {}", mixed.run(&previous, &format!("invite {role}")));

        // Set up the servers with the previous build.
        add_machine(&previous, 1, "init --data a1 b1 --same-disk".to_owned());
        site.until_reachable(1);
        for machine in &SERVERS[1..] {
            add_machine(
                &previous,
                *machine,
                format!("{} --data a{machine} b{machine} --same-disk", join_command("metadata")),
            );
        }
        site.until_nodes_healthy(3, 6);

        mixed.run(&previous, "users add dev --no-file");
        mixed.run(&previous, "users set dev --buckets 5");
        let key =
            serde_json::from_str(&mixed.run(&previous, "s3 key create --user dev --json")).unwrap();

        // Give each build a gateway on its own machine, a mount, and a command line.
        let mut interfaces = Vec::new();
        for (program, machine) in [(previous.as_str(), 4), (this_build(), 5)] {
            let address = format!("{}:7900", site.address(machine));
            add_machine(
                program,
                machine,
                format!("{} --s3-listen {address}", join_command("gateway")),
            );
            wait_until("the gateway serves", || site.log(machine).contains("serving S3"));

            if !dfs_tests::mount::is_skipped(&[]) {
                let path = site.path(&format!("mount-{machine}"));
                fs::create_dir(&path).unwrap();
                mixed.run(program, &format!("mount {} -d", path.display()));
                interfaces.push(Interface::Mount(path));
            }

            interfaces
                .extend([Interface::CommandLine(program.to_owned()), Interface::Gateway(address)]);
        }

        let gateway = format!("{}:7900", site.address(4));
        mixed.key = key;
        mixed.interfaces = interfaces;

        for bucket in BUCKETS.iter().chain(&["large"]) {
            mixed.s3(&gateway, "PUT", bucket).send().succeeds();
        }
        let versioning =
            "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        mixed.s3(&gateway, "PUT", "versioned?versioning").body(versioning).send().succeeds();

        for (interface, (name, content)) in mixed.old_interfaces().iter().zip(mixed.large_files()) {
            mixed.write(interface, &name, &content);
        }

        mixed
    }

    /// Returns the previous build's mount, command line and gateway.
    fn old_interfaces(&self) -> &[Interface] {
        &self.interfaces[..self.interfaces.len() / 2]
    }

    /// Returns this build's mount, command line and gateway.
    fn new_interfaces(&self) -> &[Interface] {
        &self.interfaces[self.interfaces.len() / 2..]
    }

    /// Returns the name and the content of the large file that each old interface writes.
    fn large_files(&self) -> impl Iterator<Item = (String, Vec<u8>)> {
        (0..self.old_interfaces().len())
            .map(|interface| (format!("large/{interface}"), bytes(LARGE_BYTES, interface as u64)))
    }

    /// Runs a command on a machine. The command may fail.
    fn attempt(&self, program: &str, machine: u8, line: &str) -> CommandResult {
        CommandResult::run(self.site.command_of(build(program), machine, line))
    }

    /// Runs a command as the administrator, and returns its output.
    fn run(&self, program: &str, line: &str) -> String {
        // Machine 0 is the administrator's, and runs no nodes.
        self.attempt(program, 0, line).succeeds().stdout
    }

    /// Restarts a machine with another program, as `docs/guides/runbooks.md` describes.
    fn restart(&self, program: &str, machine: u8) {
        self.run(program, &format!("maintenance --host m{machine}"));
        assert_eq!(self.site.stop(machine), Some(0));
        self.site.start_as(machine, self.site.command_of(build(program), machine, "serve"));

        // Wait until both storage nodes of the machine report the program's version.
        let version = self.run(program, "--version");
        let version = version.split([' ', '+', '\n']).nth(1).unwrap();
        wait_until("the nodes of the machine run the program", || {
            let nodes = self.site.json("nodes");
            let storage_nodes = nodes["storage"].as_array().into_iter().flatten();
            let machine_nodes = storage_nodes.filter(|node| node["host"] == format!("m{machine}"));
            machine_nodes.filter(|node| node["version"] == version).count() == 2
        });

        self.run(program, &format!("maintenance --host m{machine} --cancel"));
        self.site.until_nodes_healthy(3, 6);
    }

    fn s3(&self, gateway: &str, method: &str, target: &str) -> Request {
        Request::new(gateway, key_in(&self.key).as_ref(), method, &format!("/{target}"))
    }

    fn write(&self, interface: &Interface, name: &str, content: &[u8]) {
        match interface {
            Interface::CommandLine(program) => {
                fs::write(self.site.path("source"), content).unwrap();
                self.run(
                    program,
                    &format!("upload -f source -n {name} --chunk-size 64KiB --overwrite"),
                );
            }
            Interface::Mount(root) => {
                let mut file = fs::File::create(root.join(name)).unwrap();
                std::io::Write::write_all(&mut file, content)
                    .and_then(|()| file.sync_all())
                    .unwrap();
            }
            Interface::Gateway(address) => {
                drop(self.s3(address, "PUT", name).body(content).send().succeeds())
            }
        }
    }

    fn read(&self, interface: &Interface, name: &str) -> Vec<u8> {
        match interface {
            Interface::CommandLine(program) => {
                let _ = fs::remove_file(self.site.path("copy"));
                self.run(program, &format!("download -n {name} --out copy"));
                fs::read(self.site.path("copy")).unwrap()
            }
            Interface::Mount(root) => fs::read(root.join(name)).unwrap(),
            Interface::Gateway(address) => self.s3(address, "GET", name).send().succeeds().body,
        }
    }

    /// Returns the name and the content of the file that each interface writes in a round.
    fn files(&self, round: usize) -> impl Iterator<Item = (String, Vec<u8>)> {
        let bucket = BUCKETS[round % 2];
        (0..self.interfaces.len()).map(move |interface| {
            (
                format!("{bucket}/{round}-{interface}"),
                bytes(100_000, (10 * round + interface) as u64),
            )
        })
    }

    /// Runs one round of the workload.
    fn work(&self, round: usize) {
        self.write_and_read_files(round);
        self.run_admin_commands(round);
    }

    /// Writes and replaces a file through each interface, and reads it through another.
    fn write_and_read_files(&self, round: usize) {
        // Pair each writer with a different reader every two rounds.
        let reader_offset = 1 + round / 2 % (self.interfaces.len() - 1);

        for (index, (name, content)) in self.files(round).enumerate() {
            let writer = &self.interfaces[index];
            self.write(writer, &name, b"replaced");
            self.write(writer, &name, &content);

            let reader = &self.interfaces[(index + reader_offset) % self.interfaces.len()];
            assert!(self.read(reader, &name) == content, "{reader:?} reads other bytes of {name}");
        }
    }

    /// Makes an administrator's typical changes. Switches between the builds every two rounds.
    fn run_admin_commands(&self, round: usize) {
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

    /// Takes snapshots of the buckets, changes them through the old interfaces, and restores them.
    fn use_snapshots(&self, round: usize) {
        let files: Vec<_> = (0..2).flat_map(|round| self.files(round)).collect();
        // The first interface is the mount of the previous build, if this machine can mount.
        let old_interface = &self.old_interfaces()[0];
        let new_interface = &self.new_interfaces()[0];

        // Take the snapshots while an old interface keeps writing.
        let should_stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !should_stop.load(Ordering::Relaxed) {
                    self.write(old_interface, "plain/busy", b"written");
                }
            });

            let results = BUCKETS
                .map(|bucket| self.site.admin(&format!("snapshot create {bucket} upgraded")));
            should_stop.store(true, Ordering::Relaxed);
            for result in results {
                result.succeeds();
            }
        });

        // Overwrite the files through the old interfaces. The snapshots must keep the earlier
        // content.
        self.work(round);
        for (index, (name, content)) in files.iter().enumerate() {
            self.write(
                &self.old_interfaces()[index % self.old_interfaces().len()],
                name,
                b"overwritten",
            );
            assert!(
                self.read(new_interface, &name.replace('/', "/.snapshots/upgraded/")) == *content,
                "{name}"
            );
        }

        for bucket in BUCKETS {
            self.run(this_build(), &format!("snapshot restore {bucket} upgraded --yes"));
        }

        // Check that the restore kept the hard link.
        if let Interface::Mount(root) = old_interface {
            let [first, link] =
                ["plain/0-0", LINK].map(|name| fs::metadata(root.join(name)).unwrap().ino());
            assert_eq!(first, link);
            assert!(root.join("plain/.snapshots").exists());
        }
    }

    /// Mirrors the bucket `plain` to a new cluster, and that cluster's `incoming` to this one.
    fn use_mirrors(&self) {
        let other_site = Site::with_disks("a1");
        other_site.follow(1, &self.site, "plain");
        for (index, interface) in self.old_interfaces().iter().enumerate() {
            self.write(interface, "plain/mirrored", format!("door {index}").as_bytes());
            other_site.until_mirrored("plain", "mirrored", &format!("door {index}"));
        }
        other_site.run(1, "mirror verify plain --all").succeeds();

        fs::write(other_site.path("source"), "from afar").unwrap();
        other_site.admin("put source incoming/file").succeeds();
        self.site.follow(1, &other_site, "incoming");
        self.site.until_mirrored("incoming", "file", "from afar");
        self.site.admin("s3 bucket adopt incoming --owner dev").succeeds();

        // All interfaces can read the mirrored file, but the previous build cannot delete it.
        for interface in &self.interfaces {
            assert_eq!(self.read(interface, "incoming/file"), b"from afar", "{interface:?}");
        }
        assert_ne!(self.attempt(&self.previous, 0, "delete incoming/file").code, 0);

        // Remove the mirrors, because the other site stops when this function returns.
        for directory in ["plain", "incoming"] {
            self.site.admin(&format!("mirror remove {directory} --yes")).succeeds();
        }
    }

    /// Erasure-codes the large files, and checks that the old interfaces can still read them.
    fn use_erasure_coding(&self) {
        let site = &self.site;
        let used_bytes = || {
            let nodes = site.json("nodes");
            nodes["storage"]
                .as_array()
                .unwrap()
                .iter()
                .filter_map(|node| node["used_bytes"].as_u64())
                .sum::<u64>()
        };

        let bytes_before = used_bytes();
        let size = (self.old_interfaces().len() * LARGE_BYTES) as u64;
        site.admin("settings set erasure_after_ms=0s backup_interval_ms=3s").succeeds();
        site.admin("erasure on --yes --force").succeeds();
        wait_within(Duration::from_secs(600), "the files take half the space", || {
            // Going from three replicas to stripes frees about 1.5 times the size of the files.
            used_bytes() + size * 14 / 10 < bytes_before
                && site.json("erasure status")["coded_bytes"] == size
        });

        self.read_large_files(self.old_interfaces());
    }

    fn read_large_files(&self, interfaces: &[Interface]) {
        for (name, content) in self.large_files() {
            for interface in interfaces {
                assert!(
                    self.read(interface, &name) == content,
                    "{interface:?} reads other bytes of {name}"
                );
            }
        }
    }

    /// Gives the metadata nodes time to compare their state digests, and checks that none diverged.
    fn assert_states_agree(&self) {
        // Keep adding log entries: the leader asks for the digests every ten seconds, and compares
        // those of recent entries.
        let start = tokio::time::Instant::now();
        while start.elapsed() < Duration::from_secs(12) {
            self.run(&self.previous, "mkdir --parents plain/directory");
        }

        for machine in SERVERS {
            let log = self.site.log(machine);
            assert!(!log.contains("diverged"), "machine {machine}: {log}");
        }
    }
}

impl Drop for MixedCluster {
    fn drop(&mut self) {
        for interface in &self.interfaces {
            if let Interface::Mount(root) = interface {
                let mut command = build(this_build());
                command.arg("umount").arg(root);
                CommandResult::run(command);
            }
        }
    }
}

/// Runs a rolling upgrade, a rollback and a second upgrade under load, and then uses new features.
#[test]
#[ignore = "needs another build; run scripts/upgrade"]
fn a_cluster_in_use_is_upgraded_goes_back_goes_forward_is_finalized_and_gets_each_new_feature() {
    let mixed = MixedCluster::start();

    // Upgrade the servers one by one, downgrade them, and upgrade them again.
    let forward = SERVERS.map(|machine| (this_build(), machine));
    let back = SERVERS.into_iter().rev().map(|machine| (mixed.previous.as_str(), machine));
    let steps: Vec<_> = forward.into_iter().chain(back).chain(forward).collect();
    for (step, (program, machine)) in steps.iter().enumerate() {
        std::thread::scope(|scope| {
            scope.spawn(|| mixed.restart(program, *machine));
            mixed.work(2 * step);
        });
        mixed.work(2 * step + 1);

        // Once the first file exists, hard-link it through the old mount, for the snapshot test.
        if let (0, Interface::Mount(root)) = (step, &mixed.interfaces[0]) {
            fs::hard_link(root.join("plain/0-0"), root.join(LINK)).unwrap();
        }
        // After the middle machine's restart, the servers run different builds.
        if *machine == 2 {
            mixed.assert_states_agree();
        }
    }

    assert_eq!(mixed.site.json("upgrade status")["level"], FormatLevel::OLDEST.0);
    mixed.run(this_build(), "upgrade finalize --backup backup");
    assert_eq!(mixed.site.json("upgrade status")["level"], FormatLevel::NEWEST.0);
    mixed.run(this_build(), "replication versioned --copies 2");

    // The interfaces of the previous build keep working.
    let rounds = 2 * steps.len() + 4;
    for round in 2 * steps.len()..rounds {
        mixed.work(round);
    }

    mixed.use_snapshots(rounds);
    mixed.use_mirrors();
    mixed.use_erasure_coding();
    assert!(mixed.run(this_build(), "csi setup k8s").contains("dfs-csi-mounter"));
    mixed.work(rounds + 1);
    mixed.assert_states_agree();

    let reader = Interface::CommandLine(this_build().to_owned());
    assert!(
        (0..rounds)
            .flat_map(|round| mixed.files(round))
            .all(|(name, content)| mixed.read(&reader, &name) == content)
    );
    for program in [&mixed.previous, this_build()] {
        mixed.run(program, "verify --all");
        wait_until("the cluster is healthy", || {
            mixed.attempt(program, 0, "status --check").code == 0
        });
    }

    // This build reads the coded files while a machine is offline.
    assert_eq!(mixed.site.stop(1), Some(0));
    mixed.read_large_files(mixed.new_interfaces());
}

#[test]
#[ignore = "needs another build; run scripts/upgrade"]
fn a_local_cluster_is_upgraded_node_by_node() {
    let cluster = Cluster::empty();
    let mut start = build(&previous_build());
    start
        .args(["cluster", "up", "-d", "-m", "1", "-s", "1", "-g", "1", "--dir"])
        .arg(cluster.path());
    CommandResult::run(start).succeeds();
    cluster.put("a", b"content");

    for node in ["metadata-1", "storage-1", "gateway-1"] {
        cluster.launcher(&["restart", node]).succeeds();
        let executable =
            fs::read_link(format!("/proc/{}/exe", cluster.process(node).as_raw_nonzero()));
        assert_eq!(executable.unwrap(), fs::canonicalize(this_build()).unwrap());
        assert_eq!(cluster.get("a"), b"content");
    }

    // Until the upgrade is finalized, a file with too many holes loses some, with a warning.
    let path = cluster.path().join("image");
    let image = fs::File::create(&path).unwrap();
    for index in 0..COMMIT_HOLES_MAX as u64 + 2 {
        image.write_all_at(b"data", 2 * index * KEPT_HOLE_BYTES_MIN).unwrap();
    }
    let upload = cluster.run(&["upload", "-f", path.to_str().unwrap(), "-n", "image"]).succeeds();
    assert!(upload.stderr.contains("sent as zeros"), "{}", upload.stderr);

    cluster
        .run(&["upgrade", "finalize", "--backup", cluster.path().join("backup").to_str().unwrap()])
        .succeeds();
    assert_eq!(cluster.get("a"), b"content");
}

/// The recovery takes the metadata back to level 2, while the storage directories stay at level 3.
#[test]
#[ignore = "needs another build; run scripts/upgrade"]
fn finalizing_again_after_a_recovery_adopts_the_parity() {
    let cluster = Cluster::empty();
    let mut start = build(&previous_build());
    start.args("cluster up -d -m 1 -s 6 -g 0 --hosts 3 --dir".split(' ')).arg(cluster.path());
    CommandResult::run(start).succeeds();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    for number in 1..=6 {
        cluster.launcher(&["restart", &format!("storage-{number}")]).succeeds();
    }

    cluster
        .run(&["settings", "set", "heartbeat_interval_ms=1s", "backup_interval_ms=2s"])
        .succeeds();
    cluster.run(&["settings", "set", "suspect_after_ms=5s", "dead_after_ms=8s"]).succeeds();
    cluster.run(&["erasure", "on", "--yes"]).succeeds();

    let content = bytes(2 << 20, 221);
    cluster.put_replicated("file", &content);
    let backup = cluster.path().join("first.backup");
    cluster.run(&["upgrade", "finalize", "--backup", text(&backup)]).succeeds();

    // Code the file, and find the only disk that still has its first chunk.
    cluster.run(&["settings", "set", "erasure_after_ms=0s"]).succeeds();
    let first_group = || cluster.json(&["stat", "file"])["groups"][0].clone();
    let holders = || first_group()["chunks"][0]["holders"].clone();
    wait_within(3 * TIMEOUT, "the chunk has one replica", || holders()[1].is_null());
    let dead_node = format!("storage-{}", holders()[0]);

    for node in [dead_node.as_str(), "metadata-1"] {
        cluster.launcher(&["kill", node]).succeeds();
        fs::remove_dir_all(cluster.data(node)).expect("its data");
    }
    recover(&cluster, &["--from", text(&backup)]).succeeds();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    cluster.run(&["certs", "admit", "--without", &dead_node]).succeeds();
    wait_within(3 * TIMEOUT, "the chunk counts as lost", || {
        cluster.run(&["status"]).stdout.contains("cannot be read")
    });

    let second_backup = cluster.path().join("second.backup");
    cluster.run(&["upgrade", "finalize", "--backup", text(&second_backup)]).succeeds();
    wait_within(3 * TIMEOUT, "repair has decoded the chunk", || {
        !first_group()["chunks"][0]["verified"][0].is_null()
    });
    assert_eq!(cluster.get("file"), content);
}
