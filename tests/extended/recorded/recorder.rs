//! Records the clusters of a release. See `support/formats/README.md`.
//!
//! Each cluster gets the workload twice. The first round ends up in a Raft snapshot, and the second
//! stays in the log.

use super::question::Mount;
use super::workload::{self, Round};
use super::{DATA, Deployment, RECORDED_NETWORK, RecordedCluster, Recording, shell};
use dfs_tests::cluster::wait_until;
use dfs_tests::provider::IdentityProvider;
use dfs_tests::site::{Site, process_of};
use rustix::process::{Signal, kill_process};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The machines whose metadata stores lose the second round, as they can in a power failure.
const POWER_FAILURES: [u8; 3] = [2, 3, 4];

#[test]
#[ignore = "writes a new archive; needs root, faketime, curl, acl, attr and oidc-provider"]
fn record_the_clusters_of_this_release() {
    if std::env::var_os("FAKETIME").is_none() {
        return run_again_in_the_past();
    }

    let mut site = Site::new();
    site.network = RECORDED_NETWORK.to_owned();
    let version = site.admin("--version").stdout;
    let version = version.split([' ', '+', '\n']).nth(1).unwrap();
    let archive = format!("{DATA}/cluster-{version}.tar.gz");
    assert!(!Path::new(&archive).exists(), "{archive} exists; never replace that of a release");

    let plain = Deployment { site: &site, name: "plain", machines: &[1, 2, 3] };
    let encrypted = Deployment { site: &site, name: "encrypted", machines: &[4] };
    let clusters = [plain, encrypted];
    let accounts = json!({
        "1": {"preferred_username": "guest-1", "groups": ["lab"]},
        "2": {"preferred_username": "guest-2", "groups": ["lab"]},
    });
    let provider = IdentityProvider::start(&accounts).expect("oidc-provider is installed");

    create(plain, "");
    create(encrypted, "--encrypt");
    plain.admin("erasure on --yes");
    encrypted.admin("settings set replication=1");
    recover(encrypted);

    let mut rounds = Vec::new();
    let mut mounts = Vec::new();
    for number in [1, 2] {
        for cluster in clusters {
            rounds.push(Round::run(cluster, number, &provider));
        }
        workload::update_mirror(plain, encrypted, &format!("round-{number}"));

        // The first round's sessions expire, and those of the second are open at the end.
        mounts.extend(clusters.map(|cluster| BusyMount::start(cluster, number)));
        if number == 1 {
            mounts.clear();
            clusters.into_iter().for_each(take_raft_snapshots);
        }
    }

    wait_until("the large files are erasure coded", || {
        let status = plain.json("erasure status");
        status["waiting_bytes"] == 0 && status["building_bytes"] == 0 && status["coded_bytes"] != 0
    });

    // Nothing should move while the tests run, however full their disk is.
    plain.admin("settings set rebalance_mib_per_s=0");

    let [plain_record, encrypted_record] = clusters.map(|cluster| {
        cluster.until_repaired();
        let mut answers = workload::cluster_answers(cluster);
        for round in rounds.extract_if(.., |round| round.cluster.name == cluster.name) {
            answers.extend(round.answers());
        }
        RecordedCluster {
            name: cluster.name.to_owned(),
            machines: cluster.machines.to_vec(),
            answers,
        }
    });

    clusters.into_iter().for_each(back_up_and_kill);
    mounts.clear();
    for machine in POWER_FAILURES {
        let restore = format!("rm -r stores; mv ../../stores-{machine} stores");
        shell(&site, &format!("cd m{machine}/metadata-?; {restore}"));
    }

    let recording = Recording {
        directory: site.path("").to_str().unwrap().trim_end_matches('/').to_owned(),
        plain: plain_record,
        encrypted: encrypted_record,
    };
    fs::write(site.path("recording.json"), serde_json::to_vec_pretty(&recording).unwrap()).unwrap();

    // Turn the preallocated space into holes, so that the archive is quick to extract.
    let script = "rm */admin.toml; mkdir packed
        cp -a --sparse=always recording.json plain encrypted m? ssd? hdd? packed
        cd packed; tar --create --sparse --sort=name * | gzip -9 >../archive";
    shell(&site, script);
    fs::copy(site.path("archive"), archive).unwrap();
}

/// Runs the current test in a process whose clock, like that of its children, is two years behind.
fn run_again_in_the_past() {
    let mut command = Command::new("faketime");
    command.args(["--exclude-monotonic", "-f", "-730d"]).env("NO_FAKE_STAT", "1");
    command.arg(std::env::current_exe().unwrap()).args(["--ignored", "--nocapture", "--exact"]);
    command.arg(std::thread::current().name().unwrap());
    assert!(command.status().expect("faketime is installed").success());
}

/// Creates and starts a cluster in which each machine has an SSD and an HDD.
fn create(cluster: Deployment<'_>, options: &str) {
    let Deployment { site, name, machines } = cluster;
    fs::create_dir_all(site.path(&format!("{name}/keys"))).unwrap();

    for &machine in machines {
        let command = if machine == machines[0] {
            format!(
                "init {options} --recovery-key {name}/recovery.key --client-file {name}/admin.toml \
                 --s3-listen {} --console {}",
                cluster.address(9000),
                cluster.address(9001)
            )
        } else {
            format!("join {}", cluster.admin("invite metadata"))
        };
        let disks = format!("--data ssd{machine} hdd{machine} --same-disk --reserve-bytes 0");
        let place = format!("{} --zone zone-{machine} --rack rack", site.host(machine));
        cluster.on_machine(machine, &format!("{command} {disks} {place}"));

        for class in ["ssd", "hdd"] {
            cluster.on_machine(machine, &format!("disks class {class}{machine} {class}"));
        }
        site.start(machine);
        site.until_reachable(machine);
    }

    // A new leader starts its background work only after `dead_after_ms`.
    cluster.admin(
        "settings set heartbeat_interval_ms=500ms suspect_after_ms=10s dead_after_ms=12s \
         backup_interval_ms=10s erasure_after_ms=0ms session_lease_ms=10s delete_grace_ms=48h",
    );
    cluster.until_serving(machines.len());
}

/// Gives a cluster a metadata recovery in its past.
fn recover(cluster: Deployment<'_>) {
    let name = cluster.name;
    workload::interrupt_upload(cluster, "abandoned");
    cluster.admin("s3 key create");
    cluster.admin(&format!("s3 secret export {name}/s3.secret"));
    cluster.admin(&format!("meta backup {name}/first.backup"));

    stop(cluster);
    shell(cluster.site, &format!("rm {name}/admin.toml"));
    cluster.restore("first.backup");
    shell(cluster.site, &format!("rm {name}/first.backup {name}/s3.secret"));
}

fn stop(cluster: Deployment<'_>) {
    for &machine in cluster.machines {
        cluster.site.stop(machine);
    }
}

/// Restarts a cluster so that each metadata node takes a snapshot, and saves copies of the stores.
fn take_raft_snapshots(cluster: Deployment<'_>) {
    let site = cluster.site;
    wait_until("the sessions have expired", || !cluster.admin("locks --json").contains("busy"));
    stop(cluster);

    for &machine in cluster.machines {
        // `Site::start` would reset the setting.
        let setting = r"s/^\[settings.metadata\]$/&\nsnapshot_entries = 100/";
        shell(site, &format!("sed -i '{setting}' m{machine}/machine.toml"));
        site.start_unchanged(machine);
    }
    for machine in cluster.machines {
        let find =
            format!("find m{machine} -path '*/raft/snapshot' -newer m{machine}/machine.toml");
        wait_until("the node has a snapshot", || !shell(site, &find).is_empty());
    }
    stop(cluster);

    for machine in cluster.machines {
        shell(site, &format!("cp -a m{machine}/metadata-?/stores stores-{machine}"));
    }
    cluster.start();
    cluster.until_serving(cluster.machines.len());
}

/// Saves the secret and a full backup, kills the cluster, and saves a storage node's backup.
fn back_up_and_kill(cluster: Deployment<'_>) {
    let Deployment { site, name, machines } = cluster;
    cluster.admin(&format!("s3 secret export {name}/s3.secret"));
    cluster.admin(&format!("meta backup {name}/full.backup"));

    let newest_backup = || {
        let disks = machines.iter().flat_map(|n| [format!("ssd{n}"), format!("hdd{n}")]);
        disks.filter_map(|disk| Some((site.newest_backup(&disk)?, disk))).max().unwrap()
    };
    let last_entry = cluster.json("status")["leader"]["applied_index"].as_u64().unwrap();
    wait_until("a storage node's backup has all entries", || newest_backup().0.entry >= last_entry);
    kill(cluster);

    // A hard link takes no space in the archive.
    let (backup, disk) = newest_backup();
    shell(
        site,
        &format!("mkdir {name}/incremental; ln {disk}/backups/{backup} {name}/incremental"),
    );
}

/// Kills all nodes of a cluster, and its services.
fn kill(cluster: Deployment<'_>) {
    let site = cluster.site;
    let mut nodes = Vec::new();
    for (number, &machine) in (1..).zip(cluster.machines) {
        nodes.push(process_of(site, machine, "metadata", number));
        nodes.push(process_of(site, machine, "storage", 2 * number - 1));
        nodes.push(process_of(site, machine, "storage", 2 * number));
    }

    // Pause the services first, so that they neither restart nor stop their nodes.
    let take_service = |machine| site.services.lock().remove(machine).unwrap();
    let services: Vec<Child> = cluster.machines.iter().map(take_service).collect();
    for service in &services {
        dfs_tests::cluster::signal(service, Signal::STOP);
    }
    for node in nodes {
        kill_process(node, Signal::KILL).unwrap();
    }
    for mut service in services {
        service.kill().and_then(|()| service.wait()).unwrap();
    }
}

/// A mount with a lock, a deleted open file and a delegation. Dropping it kills the mount.
struct BusyMount {
    mount: Mount,
    program: Child,
}

impl BusyMount {
    fn start(cluster: Deployment<'_>, round: u8) -> BusyMount {
        let mount = Mount::start(cluster, &format!("busy-{}", cluster.name), "--write-back");
        let script = format!(
            "mkdir busy-{round}; cd busy-{round}; echo a >locked; echo b >deleted; sync . *
             exec 3<>locked 4<deleted; flock 3; rm deleted; sync .
             mkdir delegated; for n in $(seq 20); do echo $n >delegated/$n; done; sync delegated
             exec 5>delegated/open; echo ready; exec cat"
        );

        let mut command = Command::new("bash");
        command.args(["-ec", &script]).current_dir(&mount.root);
        let mut program = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        std::io::Read::read_exact(program.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        BusyMount { mount, program }
    }
}

impl Drop for BusyMount {
    fn drop(&mut self) {
        for process in [&mut self.mount.process, &mut self.program] {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}
