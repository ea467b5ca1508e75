//! Tests how operators see hosts and disks: names, failures, reboots and addresses.

use dfs_tests::cluster::{Cluster, pid, signal, suspend, wait_until};
use dfs_tests::metrics::{http_request, metrics};
use dfs_tests::site::Site;
use dfs_tests::status::wait_for_check;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

#[test]
fn a_failed_disk_is_named_with_its_host_and_replaced_by_that_name() {
    let site = Site::with_three_machines();
    site.put_test_file(1);
    site.until_repaired();

    // The disk's name has the form `HOST:PATH`, and commands accept it in place of `storage-2`.
    let disk = site.disk(2, "a2");
    assert!(site.admin(&format!("why {disk}")).succeeds().stdout.contains("storage-2 in"));
    assert!(site.admin(&format!("nodes {disk}/")).succeeds().stdout.contains("storage-2 at"));
    site.admin("drain m2:/elsewhere").fails(3, "there is no disk m2:/elsewhere");

    // Simulate a disk failure: empty the data directory, which makes storage-2 exit.
    fs::rename(site.path("a2"), site.path("gone")).unwrap();
    fs::create_dir(site.path("a2")).unwrap();

    let problem = site.problem("disk_failed");
    assert!(
        problem["message"].as_str().unwrap().starts_with(&format!("{disk} has failed")),
        "{problem}"
    );
    assert_eq!(problem["command"], format!("dfs-cli disks replace {}", site.path("a2").display()));
    site.until_state("storage-2", "dead");
    assert!(!site.problems().contains(&"storage_nodes_degraded".to_owned()));

    let why = site.admin("why storage-2").succeeds().stdout;
    assert!(
        why.contains("has failed") && why.contains("disks replace") && !why.contains("0 errors"),
        "{why}"
    );
    assert!(!why.contains("nodes remove"), "{why}");

    for line in ["events", "why storage-2"] {
        wait_until("an event names the disk", || {
            site.admin(line).stdout.contains(&format!("{disk} was marked dead"))
        });
    }

    site.run(2, &format!("disks replace {disk} --same-disk")).succeeds();
    site.until_healthy();
    site.check_test_file(1);
}

/// `status` reports a rebooting host as a single problem, and repair waits for it to return.
#[test]
fn a_host_that_reboots_is_one_problem_and_nothing_is_copied() {
    let site = Site::with_three_machines();
    site.join(4, &site.invite("storage"), "--data a4").succeeds();
    site.start(4);
    site.until_nodes_healthy(3, 4);
    site.admin("settings set rebalance_mib_per_s=0").succeeds();
    for seed in 1..=3 {
        site.put_test_file(seed);
    }
    site.until_healthy();
    // Wait until the cluster lists machine 3's disk.
    site.disk(3, "a3");
    let copies_made = || site.json("status")["repair"]["copies_made"].as_u64();
    wait_until("the leader knows about repair", || copies_made().is_some());

    // Stop the service cleanly. For a host with a single disk, the leader delays repair only if the
    // service announced its stop. On a busy machine, the service may time out doing so.
    let failed_announcements = || site.log(3).matches("to announce the shutdown").count();
    wait_until("the service announces its stop", || {
        let earlier_failures = failed_announcements();
        site.stop(3);
        let is_announced = failed_announcements() == earlier_failures;
        if !is_announced {
            site.start(3);
            site.until_healthy();
        }
        is_announced
    });
    wait_until("repair waits", || {
        site.admin("status").stdout.contains("waiting: a host with a copy is expected back")
    });
    let message = site.problem("host_down")["message"].as_str().unwrap().to_owned();
    assert!(
        message.starts_with("the host m3 is down, with 1 disk and metadata-3; repair will wait"),
        "{message}"
    );
    assert!(
        site.problems().iter().all(|kind| !kind.ends_with("nodes_degraded")),
        "{:?}",
        site.problems()
    );

    let copies_before = copies_made();
    site.start(3);
    site.until_healthy();
    wait_until("the leader knows about repair", || copies_made().is_some());
    assert!(copies_made().unwrap() <= copies_before.unwrap_or(0));

    // A host in maintenance is not reported as down. Without the delay, its replicas are replaced.
    site.admin("maintenance --host m3").succeeds();
    site.stop(3);
    site.until_state("storage-3", "dead");
    assert!(!site.problems().contains(&"host_down".to_owned()));
    site.admin("maintenance --host m3 --cancel").succeeds();
    site.admin("settings set host_repair_delay_ms=0s").succeeds();
    site.until_repaired();
}

#[test]
fn one_command_changes_the_address_of_a_machine() {
    let site = Site::with_disks("a1");
    site.join(2, &site.invite("storage"), "--data a2").succeeds();
    site.start(2);
    site.until_nodes_healthy(1, 2);
    site.put_test_file(1);
    site.run(2, "set-address 203.0.113.7").fails(2, ", not 203.0.113.7");

    site.run(2, &format!("set-address {}", site.address(12))).succeeds();
    wait_until("the storage node has moved", || {
        site.admin("nodes").stdout.contains(&site.address(12))
    });

    // Move the only metadata node too. The command updates the client file, and prints a command
    // for the other machine.
    let advice = site.run(1, &format!("set-address {}", site.address(11))).succeeds().stderr;
    site.run(2, advice.rsplit("dfs-cli ").next().unwrap()).succeeds();
    wait_until("the metadata node has moved", || {
        site.json("nodes")["metadata"][0]["address"] == format!("{}:7001", site.address(11))
    });

    site.until_nodes_healthy(1, 2);
    site.put_test_file(2);
    site.check_test_file(1);

    // `doctor` notices if the machine no longer has its configured address.
    let settings = site.path("m2/machine.toml");
    site.stop(2);
    fs::write(
        &settings,
        fs::read_to_string(&settings).unwrap().replace(&site.address(12), "203.0.113.7"),
    )
    .unwrap();

    let report = site.run(2, "doctor").stdout;
    assert!(
        report.contains("no longer has the address 203.0.113.7")
            && report.contains("set-address")
            && !report.contains("firewall"),
        "{report}"
    );
}

/// The cluster ignores reports from a cloned machine, and keeps listing the original's disk.
#[test]
fn the_cluster_does_not_hear_the_clone_of_a_machine() {
    let site = Site::with_disks("a1");
    site.join(2, &site.invite("storage"), "--data a2").succeeds();
    site.start(2);
    site.until_nodes_healthy(1, 2);
    let disk = site.disk(2, "a2");

    // Clone machine 2 as machine 3, with another address and a disk that does not exist.
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([site.path("m2"), site.path("m3")])
            .status()
            .unwrap()
            .success()
    );
    let settings = site.path("m3/machine.toml");
    let text = fs::read_to_string(&settings)
        .unwrap()
        .replace("/a2", "/a3")
        .replace(&site.address(2), &site.address(3));
    fs::write(settings, text).unwrap();

    // Pause the original service, so that it does not report again. Its node keeps running.
    suspend(pid(&site.services.lock()[&2]));
    site.start(3);
    // The service tests the disk only after its first report.
    wait_until("the clone has reported", || {
        site.log(3).contains("the disk of storage-2 has failed")
    });
    site.stop(3);
    let nodes = site.admin("nodes").stdout;
    signal(&site.services.lock()[&2], Signal::CONT);

    assert!(nodes.contains(&disk), "{nodes}");
}

#[test]
fn a_first_start_that_was_killed_early_can_be_repeated() {
    let cluster = Cluster::start(1, 1);
    cluster.launcher(&["down"]).succeeds();

    // A cluster that has already run refuses to start without its certificates.
    fs::remove_file(cluster.path().join("certs/ca.pem")).unwrap();
    cluster.launcher(&["up", "-d"]).fails(3, "this cluster's certificates are missing");

    // Remove everything that a first start creates in its later steps.
    for directory in ["hosts", "nodes"] {
        fs::remove_dir_all(cluster.path().join(directory)).unwrap();
    }
    for extension in ["pem", "key"] {
        fs::remove_file(cluster.path().join(format!("certs/client.{extension}"))).unwrap();
    }
    let record = cluster.path().join("cluster.toml");
    let lines = fs::read_to_string(&record).unwrap();
    fs::write(
        record,
        lines
            .split_inclusive('\n')
            .filter(|line| !line.starts_with("cluster ="))
            .collect::<String>(),
    )
    .unwrap();

    // The directory now looks like an interrupted first start, so `up` begins again.
    cluster.launcher(&["up", "-d"]).succeeds();
}

/// If `join` gets no response from a loopback address, it points out that the address is local.
#[test]
fn join_says_if_the_invitation_has_an_address_that_cannot_be_right() {
    let site = Site::with_disks("a1");
    let invitation = site.invite("storage");
    site.stop(1);
    site.join(2, &invitation, "--data a2").fails(5, "is one of this machine's own addresses");
}

/// Destroys the only machine with a metadata node, and recovers a backup on `machine`.
///
/// The cluster has the machines 1 to 4, so a higher number is a new machine. `options` returns
/// extra options for `meta recover`.
fn recover_elsewhere(machine: u8, options: impl Fn(&Site) -> String) {
    let site = Site::with_disks("a1");
    let invitation = site.invite("storage --uses 3");
    for other in 2..=4 {
        site.join(other, &invitation, &format!("--data a{other}")).succeeds();
        site.start(other);
    }
    site.until_nodes_healthy(1, 4);
    site.put_test_file(1);
    site.until_repaired();

    site.admin("meta backup saved").succeeds();
    site.stop(1);
    for directory in ["m1", "a1"] {
        fs::remove_dir_all(site.path(directory)).unwrap();
    }

    let is_new_machine = machine > 4;
    if !is_new_machine {
        site.stop(machine);
        site.run(machine, "meta recover --lost metadata-1").fails(2, "restore a backup here");
    }

    let line = "meta recover --from saved --allow-older --recovery-key recovery.key --lost metadata-1 \
                --client-file new.toml";
    if is_new_machine {
        // Create another cluster, to get a wrong recovery key.
        site.run(
            8,
            &format!(
                "init --data a8 --same-disk --address {} --recovery-key other.key --client-file \
                 other.toml",
                site.address(8)
            ),
        )
        .succeeds();

        let line = format!("{line} {}", options(&site));
        site.run(machine, &line.replace("recovery.key", "other.key"))
            .fails(2, "the recovery key of another cluster");
        site.run(machine, &format!("{line} --name m2"))
            .fails(4, "the cluster already has a host named m2");

        // The failed attempts leave only lock files behind.
        let file_names = fs::read_dir(site.path("m9"))
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap());
        assert_eq!(file_names.filter(|name| !name.ends_with("lock")).collect::<Vec<_>>(), [""; 0]);
    }

    // Recover, and give the other machines the new address with the command that the recovery
    // prints.
    let advice = site.run(machine, &format!("{line} {}", options(&site))).succeeds().stderr;
    let arguments =
        advice.lines().find_map(|line| line.split_once("run: dfs-cli set-address")).unwrap().1;
    for other in (2..=4).filter(|other| *other != machine) {
        site.run(other, &format!("set-address{arguments}")).succeeds();
    }

    site.start(machine);
    fs::rename(site.path("new.toml"), site.path("home/.config/dfs/client.toml")).unwrap();
    wait_until("the cluster responds", || site.admin("nodes").code == 0);
    site.admin("certs admit --without storage-1").succeeds();
    site.admin("meta remove metadata-1").succeeds();
    site.until_state("storage-1", "dead");
    for node in 2..=4 {
        site.until_state(&format!("storage-{node}"), "alive");
    }
    site.check_test_file(1);

    // The recovered cluster can be administered as usual.
    site.admin("nodes remove --host m1").succeeds();
    site.admin("certs rotate --recovery-key recovery.key").succeeds();
    site.put_test_file(2);
    site.until_healthy();
    site.run(machine, "disks add b --same-disk").succeeds();
    site.until_nodes_healthy(1, 4);
}

#[test]
fn the_metadata_is_recovered_on_a_machine_that_had_only_disks() {
    // Machine 2 is in the cluster as a storage host, so `meta recover` needs no extra options.
    recover_elsewhere(2, |_| String::new());
}

#[test]
fn the_metadata_is_recovered_on_a_new_machine() {
    // Machine 9 was never in the cluster, so `meta recover` needs its address.
    recover_elsewhere(9, |site| format!("--address {}", site.address(9)));
}

#[test]
fn a_disk_is_not_removed_if_the_others_have_no_space() {
    let site = Site::with_three_machines();
    site.run(3, "disks add b3 --same-disk").succeeds();
    site.until_nodes_healthy(3, 4);
    site.put_test_file(1);
    site.until_repaired();

    // Make machine 3's disks look full.
    site.stop(3);
    let settings = site.path("m3/machine.toml");
    let text = fs::read_to_string(&settings)
        .unwrap()
        .replace("reserve_bytes = \"0\"", "reserve_bytes = \"1000000GiB\"");
    fs::write(settings, text).unwrap();
    site.start_unchanged(3);
    site.problem("storage_disks_full");

    // Wait for both disks. The first one to return raises the problem, but the space check ignores
    // a disk that is still offline.
    for node in ["storage-3", "storage-4"] {
        site.until_state(node, "alive");
    }

    // Try to remove the fuller of machine 3's nodes, storage-3 and storage-4 (indexes 2 and 3).
    let nodes = site.json("nodes");
    let fullest =
        (2..4).max_by_key(|index| nodes["storage"][index]["used_bytes"].as_u64()).unwrap() + 1;
    site.run(3, &format!("disks remove storage-{fullest}")).fails(6, "the other disks need about");
    assert!(!site.problems().contains(&"storage_nodes_draining".to_owned()));
}

/// `cluster up --hosts` spreads nodes over hosts. The cluster reports its gateway's state, and
/// lists every node as a Prometheus target.
#[test]
fn a_local_cluster_has_hosts_whose_gateways_and_metrics_the_cluster_knows() {
    let cluster = Cluster::empty();
    cluster.launcher(&["up", "-d", "--hosts", "4", "-s", "3"]).fails(2, "cannot be on 4 hosts");
    cluster.launcher(&["up", "-d", "--hosts", "3", "-s", "6"]).succeeds();

    let gateway = || cluster.json(&["status"])["gateways"][0]["state"].clone();
    wait_until("the gateway is reported", || gateway() == "running");
    assert!(cluster.run(&["status"]).stdout.contains("gateway-1 on h1 is running"));

    let hosts = |role: &str| {
        Value::from_iter(
            cluster.json(&["nodes"])[role]
                .as_array()
                .unwrap()
                .iter()
                .map(|node| node["host"].clone()),
        )
    };
    assert_eq!(hosts("storage"), serde_json::json!(["h1", "h1", "h2", "h2", "h3", "h3"]));
    wait_until("all hosts have reported", || {
        hosts("metadata") == serde_json::json!(["h1", "h2", "h3"])
    });

    let get = |address: &str, path: &str| {
        let mut stream = TcpStream::connect(address).unwrap();
        let mut reply = String::new();
        write!(stream, "GET {path} HTTP/1.1\r\nhost: x\r\n\r\n")
            .and_then(|()| stream.read_to_string(&mut reply))
            .unwrap();
        reply.split_once("\r\n\r\n").unwrap().1.to_owned()
    };

    let metadata_address = cluster.address("metadata-1");
    let targets = || {
        serde_json::from_str::<Vec<Value>>(&get(&metadata_address, "/targets")).unwrap_or_default()
    };
    wait_until("all nodes are targets", || targets().len() == 9);
    for target in targets() {
        let (role, number) =
            target["labels"]["instance"].as_str().unwrap().split_once('-').unwrap();
        let metrics = get(target["targets"][0].as_str().unwrap(), "/metrics");
        assert!(metrics.contains(&format!("role=\"{role}\",node=\"{number}\"")), "{target}");
    }

    // A frozen gateway still has a process, and its port still accepts connections.
    suspend(cluster.process("gateway-1"));
    wait_for_check(&cluster, 1, "DFS WARNING - degraded");
    assert_eq!(gateway(), "down");
    kill_process(cluster.process("gateway-1"), Signal::CONT).unwrap();
    wait_for_check(&cluster, 0, "DFS OK - healthy");

    // The gateway stays down, because the service does not restart a node after `cluster kill`.
    cluster.launcher(&["kill", "gateway-1"]).succeeds();
    wait_until("the gateway is down", || gateway() == "down");
    assert!(
        cluster.run(&["status"]).stdout.contains("no S3 requests are served by gateway-1 on h1")
    );

    cluster.run(&["maintenance", "--host", "h1"]).succeeds();
    assert_eq!(gateway(), "in maintenance");
    assert!(!cluster.run(&["status"]).stdout.contains("no S3 requests"));
    cluster.run(&["maintenance", "--host", "h1", "--cancel"]).succeeds();
    assert_eq!(gateway(), "down");

    cluster.launcher(&["restart", "gateway-1"]).succeeds();
    wait_until("the gateway is back", || gateway() == "running");
}

#[test]
fn a_local_node_that_ends_while_it_starts_is_named_with_its_last_message() {
    let cluster = Cluster::start(1, 1);
    cluster.launcher(&["down"]).succeeds();
    // Break the node's settings, so that it exits during startup.
    fs::write(cluster.settings_file("storage-1"), "node = 1\n").unwrap();

    cluster.launcher(&["up", "-d"]).fails(1, "storage-1 exited during startup; last log message: ");
    let status: Value =
        serde_json::from_str(&cluster.launcher(&["status", "--json"]).succeeds().stdout).unwrap();
    assert!(
        status["nodes"].as_array().unwrap().iter().all(|node| node["pid"].is_null()),
        "{status}"
    );
}

#[test]
fn a_new_access_key_comes_with_the_url_of_a_gateway() {
    let site = Site::with_disks("a");
    assert_eq!(site.json("s3 key create").get("endpoint"), Some(&Value::Null));

    let address = format!("{}:9000", site.address(2));
    site.join(2, &site.invite("gateway"), &format!("--s3-listen {address}")).succeeds();
    site.start(2);
    wait_until("the gateway is running", || {
        site.json("nodes")["gateways"][0]["state"] == "running"
            && TcpStream::connect(&address).is_ok()
    });

    // Alice is not allowed to list the nodes.
    site.admin(&format!("join {} --client-file alice.toml", site.invite("user alice"))).succeeds();
    let key = site.json("s3 key create --cluster alice.toml");
    assert_eq!(key["endpoint"], format!("http://{address}"));
}

#[test]
fn one_setting_opens_and_closes_the_metrics_of_all_nodes() {
    let site = Site::new();
    site.run(1, &format!("init --data a --same-disk {}", site.host(1))).succeeds();
    site.start_unchanged(1);
    site.until_state("storage-1", "alive");

    let nodes = site.json("nodes");
    let addresses = ["metadata", "storage"].map(|role| nodes[role][0]["address"].as_str().unwrap());
    let is_open = |address: &&str| TcpStream::connect(address).is_ok();
    assert!(!addresses.iter().any(is_open));

    site.admin("settings set remote_metrics=1").succeeds();
    wait_until("the ports are open", || addresses.iter().all(is_open));
    wait_until("both nodes are targets", || {
        let targets = http_request(addresses[0], "GET /targets HTTP/1.1\r\nHost: node\r\n\r\n");
        addresses.iter().all(|address| targets.contains(address))
    });
    assert!(metrics(addresses[1]).contains("role=\"storage\""));

    site.admin("settings set remote_metrics=0").succeeds();
    wait_until("the ports are closed", || !addresses.iter().any(is_open));
}

/// Follows "Write quorum" in `docs/operating/disks.md`.
#[test]
fn one_of_two_hosts_accepts_writes_with_the_setting_that_suits_its_disks() {
    let site = Site::with_disks("a");
    site.join(2, &site.invite("storage"), "--data b").succeeds();
    site.start(2);
    site.until_nodes_healthy(1, 2);
    site.admin("settings set replication=2 write_domains_max=1").succeeds();
    site.stop(2);
    wait_until("uploads stop", || site.problems().iter().any(|kind| kind == "uploads_refused"));

    // With one disk, `write_domains_max` does not help, and nothing advises it.
    fs::write(site.path("small"), "content").unwrap();
    let refusal = site.admin("put small refused --timeout 1s");
    assert!(refusal.stderr.contains("needs 2 storage nodes"), "{}", refusal.stderr);
    assert!(!refusal.stderr.contains("write_domains_max"), "{}", refusal.stderr);
    site.admin("drain storage-2 --no-wait").fails(6, "lower the replication setting");

    site.admin("settings set replication=1 write_domains_max=8").succeeds();
    site.put("single", b"content");

    // With two disks, it is advised, and helps.
    site.run(1, "disks add c --same-disk").succeeds();
    site.until_state("storage-3", "alive");
    site.admin("settings set replication=2").succeeds();
    wait_until("the setting is advised", || {
        site.admin("put small refused --timeout 1s").stderr.contains("write_domains_max")
    });
    site.admin("drain storage-2 --no-wait").fails(6, "write_domains_max");

    site.admin("settings set write_domains_max=1").succeeds();
    site.put("double", b"content");
    site.admin("drain storage-2 --no-wait").succeeds();
}
