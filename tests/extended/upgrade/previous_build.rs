//! Tests guarantee A101 (`docs/reference/guarantees.md`) with two builds.
//! `scripts/upgrade` runs these tests.

use super::coherence::{MountPair, repeat_during};
use dfs_core::format::FormatLevel;
use dfs_tests::cluster::{
    Cluster, CommandResult, TIMEOUT, build, bytes, this_build, wait_until, wait_within,
};
use dfs_tests::recovery::text;
use dfs_tests::s3::{Request, S3, key_in};
use dfs_tests::site::Site;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The format level of the last release.
const OLD_LEVEL: u16 = FormatLevel::BASE.0;
/// The format level of the cluster after the upgrade.
const NEW_LEVEL: u16 = OLD_LEVEL + 1;
/// The machines with a metadata node and two disks.
const SERVERS: [u8; 3] = [1, 2, 3];
/// Only the second bucket keeps versions.
const BUCKETS: [&str; 2] = ["plain", "versioned"];
/// The size of the file that each interface of the previous build writes into the bucket `large`.
const LARGE_BYTES: usize = 16 << 20;
/// A hard link that the previous build makes.
const LINK: &str = "plain/link";
/// The mount point of the previous build.
const OLD_MOUNT: &str = "old-mount";
/// The mount point of the new build, with the default options.
const NEW_MOUNT: &str = "new-mount";
/// The mount point of the new build, with `--write-back`.
const WRITE_BACK_MOUNT: &str = "write-back-mount";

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

/// Returns the path of the last release's program.
fn previous_build() -> String {
    std::env::var("PREVIOUS_BUILD").expect("scripts/upgrade sets PREVIOUS_BUILD")
}

/// Returns the path of a program that supports [`NEW_LEVEL`].
fn new_build() -> &'static str {
    if FormatLevel::NEWEST.0 == NEW_LEVEL {
        this_build()
    } else {
        env!("CARGO_BIN_EXE_dfs-next-release")
    }
}

/// Starts a local cluster with the previous build.
fn start_local(options: &str) -> Cluster {
    let cluster = Cluster::empty();
    let mut start = build(&previous_build());
    start.args(format!("cluster up -d {options} --dir").split(' ')).arg(cluster.path());
    CommandResult::run(start).succeeds();
    cluster
}

/// Restarts a node of a local cluster with the new build.
fn upgrade_local(cluster: &Cluster, node: &str) {
    let mut restart = build(new_build());
    restart.args(["cluster", "restart", node, "--dir"]).arg(cluster.path());
    CommandResult::run(restart).succeeds();
}

/// A cluster created by the previous build, with the interfaces of both builds.
struct MixedCluster {
    /// The path of the previous build's executable.
    previous: String,
    /// The first half belongs to the previous build, and the second half to the new build.
    interfaces: Vec<Interface>,
    /// The access key of the user `dev`.
    key: Value,
    site: Site,
    /// A second cluster of the previous build. It mirrors `plain`, and is the source of `incoming`.
    partner: Site,
}

impl MixedCluster {
    /// Starts three servers with the previous build, connects both builds, and writes initial data.
    fn start() -> MixedCluster {
        let mut mixed = MixedCluster {
            previous: previous_build(),
            interfaces: Vec::new(),
            key: Value::Null,
            site: Site::new(),
            partner: Site::new(),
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
        for (program, machine, mount) in
            [(previous.as_str(), 4, OLD_MOUNT), (new_build(), 5, NEW_MOUNT)]
        {
            let address = format!("{}:7900", site.address(machine));
            add_machine(
                program,
                machine,
                format!("{} --s3-listen {address}", join_command("gateway")),
            );
            wait_until("the gateway serves", || site.log(machine).contains("serving S3"));

            fs::create_dir(site.path(mount)).unwrap();
            mixed.run(program, &format!("mount {} -d", site.path(mount).display()));

            interfaces.extend([
                Interface::Mount(site.path(mount)),
                Interface::CommandLine(program.to_owned()),
                Interface::Gateway(address),
            ]);
        }

        let write_back = site.path(WRITE_BACK_MOUNT);
        fs::create_dir(&write_back).unwrap();
        mixed.run(new_build(), &format!("mount {} -d --write-back", write_back.display()));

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

        mixed.code_large_files();
        mixed.take_old_snapshot();
        mixed.start_mirrors();
        mixed
    }

    /// Has the previous build erasure-code the large files.
    fn code_large_files(&self) {
        self.run(&self.previous, "settings set erasure_after_ms=0s backup_interval_ms=3s");
        self.run(&self.previous, "erasure on --yes");
        self.until_coded(self.old_interfaces().len(), "large/1");
    }

    /// Waits until this many large files are coded, and the file `sample` depends on its parity.
    fn until_coded(&self, files: usize, sample: &str) {
        wait_within(Duration::from_secs(600), "the large files are coded", || {
            let coded_bytes = self.site.json("erasure status")["coded_bytes"].as_u64();
            let file = self.site.json(&format!("stat {sample}"));
            let replicas = file["groups"][0]["chunks"][0]["holders"].as_array().map(Vec::len);

            coded_bytes >= Some((files * LARGE_BYTES) as u64) && replicas == Some(1)
        });
    }

    /// Has the previous build take a snapshot of `large`, and then change a file in it.
    fn take_old_snapshot(&self) {
        let note = self.site.path(OLD_MOUNT).join("large/note");
        fs::write(&note, "before").unwrap();
        self.run(&self.previous, "snapshot create large old");
        fs::write(&note, "after").unwrap();
    }

    /// Starts the partner, and a mirror in each direction, all with the previous build.
    fn start_mirrors(&self) {
        let partner = &self.partner;
        let command = |site: &Site, line: &str| site.command_of(build(&self.previous), 1, line);
        let run =
            |site: &Site, line: &str| CommandResult::run(command(site, line)).succeeds().stdout;

        run(partner, &format!("init --data a1 --same-disk {}", partner.host(1)));
        partner.start_as(1, command(partner, "serve"));
        partner.until_reachable(1);
        partner.until_nodes_healthy(1, 1);
        partner.put("incoming/file", b"from afar");

        for (source, target, directory) in
            [(&self.site, partner, "plain"), (partner, &self.site, "incoming")]
        {
            let invitation = run(source, &format!("mirror allow {directory} other-site"));
            run(target, &format!("mirror add {directory} --from {invitation} --every 5s"));
        }
        self.check_mirrors("initial");
    }

    /// Checks that both mirrors copy a new file, which is named after the `stage` of the test.
    fn check_mirrors(&self, stage: &str) {
        self.site.put(&format!("plain/{stage}"), stage.as_bytes());
        self.partner.put(&format!("incoming/{stage}"), stage.as_bytes());

        for (target, directory) in [(&self.partner, "plain"), (&self.site, "incoming")] {
            let read = format!("cat {directory}/.snapshots/latest/{stage}");
            wait_within(5 * TIMEOUT, &read, || target.admin(&read).stdout == stage);
        }
    }

    /// Checks the previous build's snapshot, coded files and mirrors, and that the mounts agree.
    fn check_stage(&self, stage: &str) {
        eprintln!("checking the stage {stage}");
        for mount in [OLD_MOUNT, NEW_MOUNT] {
            let read = |name| fs::read_to_string(self.site.path(mount).join(name)).unwrap();
            assert_eq!(["large/.snapshots/old/note", "large/note"].map(read), ["before", "after"]);
        }

        // Use the command line, because a mount could answer from its cache.
        self.read_large_files(&[Interface::CommandLine(self.previous.clone())]);
        self.check_mirrors(stage);

        for mount in [NEW_MOUNT, WRITE_BACK_MOUNT] {
            let directory = format!("shared/{stage}-{mount}");
            let pair = MountPair {
                site: &self.site,
                old: self.site.path(OLD_MOUNT).join(&directory),
                new: self.site.path(mount).join(&directory),
            };
            pair.check();
        }
    }

    /// Returns the previous build's mount, command line and gateway.
    fn old_interfaces(&self) -> &[Interface] {
        &self.interfaces[..self.interfaces.len() / 2]
    }

    /// Returns the new build's mount, command line and gateway.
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

    /// Restarts a machine with another program, as `docs/operating/runbooks.md` describes.
    fn restart(&self, program: &str, machine: u8) {
        self.run(program, &format!("maintenance --host m{machine}"));
        assert_eq!(self.site.stop(machine), Some(0));
        self.site.start_as(machine, self.site.command_of(build(program), machine, "serve"));

        // Wait until both storage nodes of the machine report the program's newest level.
        let level = if program == new_build() { NEW_LEVEL } else { OLD_LEVEL };
        let names = [2 * machine - 1, 2 * machine].map(|id| format!("storage-{id}"));
        wait_until("the nodes of the machine run the program", || {
            let status = self.site.json("upgrade status");
            let nodes = status["nodes"].as_array().into_iter().flatten();
            let machine_nodes = nodes.filter(|node| names.iter().any(|name| node["name"] == *name));
            machine_nodes.filter(|node| node["newest_level"] == level).count() == names.len()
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
        let program = [&self.previous, new_build()][round / 2 % 2];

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
        // The first interface is the mount of the previous build.
        let old_interface = &self.old_interfaces()[0];
        let new_interface = &self.new_interfaces()[0];

        // Take the snapshots while an old interface keeps writing.
        repeat_during(
            || self.write(old_interface, "plain/busy", b"written"),
            || {
                for bucket in BUCKETS {
                    self.run(new_build(), &format!("snapshot create {bucket} upgraded"));
                }
            },
        );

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
            self.run(new_build(), &format!("snapshot restore {bucket} upgraded --yes"));
        }

        // Check that the restore kept the hard link.
        let root = self.site.path(OLD_MOUNT);
        let [first, link] =
            ["plain/0-0", LINK].map(|name| fs::metadata(root.join(name)).unwrap().ino());
        assert_eq!(first, link);

        self.run(new_build(), "snapshot restore large old --yes");
        assert_eq!(self.read(old_interface, "large/note"), b"before");
    }

    /// Upgrades the partner too, checks that both mirrors continue, and removes them.
    fn upgrade_partner(&self) {
        let partner = &self.partner;
        assert_eq!(partner.stop(1), Some(0));
        partner.start_as(1, partner.command_of(build(new_build()), 1, "serve"));
        wait_within(3 * TIMEOUT, "the partner is finalized", || {
            partner.admin("upgrade finalize");
            partner.json("upgrade status")["level"] == NEW_LEVEL
        });

        self.check_mirrors("both-finalized");
        partner.run(1, "mirror verify plain --all").succeeds();
        self.site.admin("s3 bucket adopt incoming --owner dev").succeeds();

        // All interfaces can read the mirrored file, but the previous build cannot delete it.
        for interface in &self.interfaces {
            assert_eq!(self.read(interface, "incoming/file"), b"from afar", "{interface:?}");
        }
        assert_ne!(self.attempt(&self.previous, 0, "delete incoming/file").code, 0);

        for directory in ["plain", "incoming"] {
            self.site.admin(&format!("mirror remove {directory} --yes")).succeeds();
        }
    }

    /// Has the new build code another large file, and checks that the old interfaces can read it.
    fn code_new_file(&self) {
        let content = bytes(LARGE_BYTES, 100);
        self.write(&Interface::CommandLine(new_build().to_owned()), "large/new", &content);
        self.until_coded(self.old_interfaces().len() + 1, "large/new");

        for interface in self.old_interfaces() {
            assert!(self.read(interface, "large/new") == content, "{interface:?}");
        }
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
        for mount in [OLD_MOUNT, NEW_MOUNT, WRITE_BACK_MOUNT] {
            self.site.admin(&format!("umount {}", self.site.path(mount).display()));
        }
    }
}

/// Runs a rolling upgrade, a rollback and a second upgrade under load, and then uses new features.
#[test]
#[ignore = "slow; run scripts/upgrade"]
fn a_cluster_in_use_is_upgraded_goes_back_goes_forward_is_finalized_and_gets_each_new_feature() {
    let mixed = MixedCluster::start();

    // Upgrade the servers one by one, downgrade them, and upgrade them again.
    let forward = SERVERS.map(|machine| (new_build(), machine));
    let back = SERVERS.into_iter().rev().map(|machine| (mixed.previous.as_str(), machine));
    let steps: Vec<_> = forward.into_iter().chain(back).chain(forward).collect();
    for (step, (program, machine)) in steps.iter().enumerate() {
        // Wait for repair first, as the runbook does.
        wait_within(5 * TIMEOUT, "fsck succeeds", || mixed.site.admin("fsck").code == 0);
        std::thread::scope(|scope| {
            let restart = scope.spawn(|| mixed.restart(program, *machine));
            mixed.work(2 * step);
            while !restart.is_finished() {
                mixed.write_and_read_files(2 * step);
            }
        });
        mixed.work(2 * step + 1);

        // Once the first file exists, hard-link it through the old mount, for the snapshot test.
        if step == 0 {
            let root = mixed.site.path(OLD_MOUNT);
            fs::hard_link(root.join("plain/0-0"), root.join(LINK)).unwrap();
        }

        // Each pass restarts all servers. After the middle one, they run different builds.
        let is_mixed = *machine == SERVERS[1];
        let is_end_of_pass = (step + 1).is_multiple_of(SERVERS.len());
        if is_mixed || is_end_of_pass {
            mixed.check_stage(&format!("step-{step}"));
        }
        if is_mixed {
            mixed.assert_states_agree();
        }
    }

    assert_eq!(mixed.site.json("upgrade status")["level"], OLD_LEVEL);
    repeat_during(
        || mixed.write_and_read_files(2 * steps.len()),
        || drop(mixed.run(new_build(), "upgrade finalize --backup backup")),
    );
    assert_eq!(mixed.site.json("upgrade status")["level"], NEW_LEVEL);
    mixed.run(new_build(), "replication versioned --copies 2");

    // The interfaces of the previous build keep working.
    let rounds = 2 * steps.len() + 4;
    for round in 2 * steps.len()..rounds {
        mixed.work(round);
    }

    mixed.check_stage("finalized");
    mixed.use_snapshots(rounds);
    mixed.upgrade_partner();
    mixed.code_new_file();
    assert!(mixed.run(new_build(), "csi setup k8s").contains("dfs-csi-mounter"));
    mixed.work(rounds + 1);
    mixed.assert_states_agree();

    let reader = Interface::CommandLine(new_build().to_owned());
    assert!(
        (0..rounds)
            .flat_map(|round| mixed.files(round))
            .all(|(name, content)| mixed.read(&reader, &name) == content)
    );
    for program in [&mixed.previous, new_build()] {
        mixed.run(program, "verify --all");
        wait_until("the cluster is healthy", || {
            mixed.attempt(program, 0, "status --check").code == 0
        });
    }

    // Both builds read the coded files while a machine is offline.
    assert_eq!(mixed.site.stop(1), Some(0));
    mixed.read_large_files(&mixed.interfaces);
}

#[test]
#[ignore = "slow; run scripts/upgrade"]
fn a_local_cluster_is_upgraded_node_by_node() {
    let cluster = start_local("-m 1 -s 1 -g 1");
    cluster.put("a", b"content");

    for node in ["metadata-1", "storage-1", "gateway-1"] {
        upgrade_local(&cluster, node);
        let executable =
            fs::read_link(format!("/proc/{}/exe", cluster.process(node).as_raw_nonzero()));
        assert_eq!(executable.unwrap(), fs::canonicalize(new_build()).unwrap());
        assert_eq!(cluster.get("a"), b"content");
    }

    cluster
        .run(&["upgrade", "finalize", "--backup", cluster.path().join("backup").to_str().unwrap()])
        .succeeds();
    assert_eq!(cluster.get("a"), b"content");
}

#[test]
#[ignore = "slow; run scripts/upgrade"]
fn buckets_are_private_before_the_upgrade_is_finalized_and_unconfirmed_only_after_it() {
    let cluster = Arc::new(start_local("-m 1 -s 1 -g 1"));
    let s3 = S3::of(cluster.clone()).new_user("eve");
    s3.bucket("older");
    for node in ["metadata-1", "storage-1", "gateway-1"] {
        upgrade_local(&cluster, node);
    }

    s3.bucket("meanwhile");
    let status = cluster.run(&["status"]).succeeds().stdout;
    assert!(status.contains("s3 bucket chmod 0700 older\n"), "{status}");

    let backup = cluster.path().join("backup");
    cluster.run(&["upgrade", "finalize", "--backup", text(&backup)]).succeeds();
    s3.bucket("newer");
    cluster.put("older/a", b"content");
    cluster.put("meanwhile/a", b"content");
    cluster.run(&["mkdir", "newer/a"]).fails(11, "s3 bucket accept newer");

    // The previous build does not know the notice, but can still read the status.
    let mut status = build(&previous_build());
    status.arg("status").env("DFS_CLUSTER", cluster.path());
    CommandResult::run(status).succeeds();
}

/// The gateway and the command line of release 0.4.0 know only rights that include history.
#[test]
#[ignore = "slow; run scripts/upgrade"]
fn the_clients_of_release_0_4_give_only_the_rights_that_they_name() {
    let cluster = Arc::new(start_local("-m 1 -s 1 -g 1"));
    let s3 = S3::of(cluster.clone());
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

    // Publishes `web/` with a policy and `open/` with a command. Returns the old versions' targets.
    let publish = |bucket: &str| {
        s3.bucket(bucket);
        let statement = json!({"Effect": "Allow", "Principal": "*",
            "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{bucket}/web/*")});
        let policy = json!({"Statement": [statement]}).to_string();
        s3.put(&format!("/{bucket}?policy")).body(policy).send().succeeds();

        s3.put(&format!("/{bucket}?versioning")).body(versioning).send().succeeds();
        let targets = ["web", "open"].map(|directory| {
            let object = format!("/{bucket}/{directory}/page");
            let [old, _] = ["old", "new"].map(|text| s3.put(&object).body(text).send().succeeds());
            format!("{object}?versionId={}", old.header("x-amz-version-id").unwrap())
        });

        let mut grant = build(&previous_build());
        grant.args(format!("grant {bucket}/open --group anonymous --allow read").split(' '));
        grant.env("DFS_CLUSTER", cluster.path());
        CommandResult::run(grant).succeeds();
        targets
    };
    let check = |targets: &[String]| {
        for target in targets {
            let (object, _) = target.split_once('?').unwrap();
            assert_eq!(s3.anonymous().get(object).send().succeeds().text(), "new");
            s3.anonymous().get(target).send().fails(403, "AccessDenied");
        }
    };

    let early_targets = publish("early");
    assert_eq!(cluster.json(&["upgrade", "status"])["narrowed_grants"], Value::Null);

    for node in ["metadata-1", "storage-1"] {
        upgrade_local(&cluster, node);
    }
    let status = cluster.run(&["upgrade", "status"]).succeeds().stdout;
    assert!(status.contains("early/web") && status.contains("early/open"), "{status}");
    check(&early_targets);

    let backup = cluster.path().join("backup");
    cluster.run(&["upgrade", "finalize", "--backup", text(&backup)]).succeeds();
    check(&early_targets);
    check(&publish("late"));

    s3.put("/late?acl").header("x-amz-acl", "public-read").send().succeeds();
    s3.put("/late/top").send().succeeds();
    s3.anonymous().get("/late").send().succeeds();
    s3.anonymous().get("/late/top").send().fails(403, "AccessDenied");
}

/// The recovery takes the metadata back to the old level, while the disks stay at the new one.
#[test]
#[ignore = "slow; run scripts/upgrade"]
fn the_backups_of_both_levels_are_recovered() {
    let cluster = start_local("-m 1 -s 1 -g 0");
    cluster.put("a", b"content");
    for node in ["metadata-1", "storage-1"] {
        upgrade_local(&cluster, node);
    }

    let old_backup = cluster.path().join("old.backup");
    let new_backup = cluster.path().join(format!("old-after-level-{NEW_LEVEL}.backup"));
    cluster.run(&["upgrade", "finalize", "--backup", text(&old_backup)]).succeeds();

    for (backup, level) in [(new_backup, NEW_LEVEL), (old_backup, OLD_LEVEL)] {
        cluster.launcher(&["kill", "metadata-1"]).succeeds();
        fs::remove_dir_all(cluster.data("metadata-1")).unwrap();

        let mut recover = build(new_build());
        recover.args(["meta", "recover", "--allow-older", "--from", text(&backup), "--config"]);
        recover.arg(cluster.settings_file("metadata-1"));
        recover.env("DFS_CLUSTER", cluster.path());
        CommandResult::run(recover).succeeds();

        upgrade_local(&cluster, "metadata-1");
        wait_until("the file is readable", || cluster.run(&["cat", "a"]).stdout == "content");
        assert_eq!(cluster.json(&["upgrade", "status"])["level"], level);
    }
}
