//! Tests `serve`, `disks` and `doctor`.

use dfs_tests::cluster::{CommandResult, TIMEOUT, suspend, wait_until};
use dfs_tests::site::{Site, process, process_of};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::{Signal, kill_process};
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;

/// Tests guarantee 164 (`docs/reference/guarantees.md`).
#[test]
fn a_disk_that_fails_hangs_or_is_not_mounted_costs_only_its_node() {
    let site = Site::with_disks("a b c d");
    site.until_nodes_healthy(1, 4);
    site.put_test_file(1);
    site.until_repaired();
    // `process` takes a machine and a storage node. Nodes 1 and 2 must never restart.
    let other_processes = || [1, 2].map(|node| process(&site, 1, node));
    let processes_before = other_processes();

    // One node crashes, and another one hangs.
    let victim = process(&site, 1, 3);
    kill_process(victim, Signal::KILL).unwrap();
    wait_until("the node was restarted", || site.log(1).contains("storage-3 exited"));
    suspend(process(&site, 1, 4));
    site.until_state("storage-4", "dead");
    site.until_state("storage-3", "alive");
    site.put_test_file(2);
    kill_process(process(&site, 1, 4), Signal::CONT).unwrap();
    site.until_nodes_healthy(1, 4);
    assert_eq!(other_processes(), processes_before);

    // The disk `d` is not mounted when the service starts.
    assert_eq!(site.stop(1), Some(0));
    fs::rename(site.path("d"), site.path("unmounted")).unwrap();
    fs::create_dir(site.path("d")).unwrap();
    site.start(1);
    site.until_state("storage-4", "dead");
    site.check_test_file(1);

    let advice = format!(
        "is mounted; if it was replaced, run `dfs-cli disks replace {}`",
        site.path("d").display()
    );
    assert!(site.log(1).contains(&advice));
    assert_eq!(
        fs::read_dir(site.path("d")).unwrap().count(),
        0,
        "nothing is written to the mount point"
    );
    let doctor = site.run(1, "doctor").fails(1, "found 2 problems").stdout;
    assert!(doctor.contains("storage-4: dead"), "{doctor}");
    assert!(
        doctor.contains("/d does not contain its node's data")
            && doctor.contains("the leader can reach all UDP ports"),
        "{doctor}"
    );

    fs::rename(site.path("unmounted"), site.path("d")).unwrap();
    site.until_nodes_healthy(1, 4);
    wait_until("doctor finds no problem", || site.run(1, "doctor").code == 0);
}

/// If two disks are swapped, the errors identify them and never suggest wiping or replacing one.
#[test]
fn swapped_disks_are_named_and_no_advice_gives_one_up() {
    let site = Site::with_disks("a b");
    site.until_nodes_healthy(1, 2);
    site.put_test_file(1);
    let swap = || {
        site.stop(1);
        for (from, to) in [("a", "aside"), ("b", "a"), ("aside", "b")] {
            fs::rename(site.path(from), site.path(to)).unwrap();
        }
        site.start(1);
    };

    swap();
    wait_until("both nodes have ended", || {
        [1, 2].iter().all(|node| site.log(1).contains(&format!("storage-{node} exited")))
    });

    let log = site.log(1);
    let doctor = site.run(1, "doctor").fails(1, "problems").stdout;
    assert!(
        log.contains("/a: this is the disk of storage-2")
            && doctor.contains("/b holds the disk of storage-1"),
        "{doctor}"
    );
    assert!(
        [log, doctor]
            .iter()
            .all(|text| !text.contains("disks replace") && !text.contains("--join"))
    );
    assert!(site.run(1, "disks list").succeeds().stdout.contains("of storage-2"));

    for option in ["--force", "--keep-data"] {
        site.run(1, &format!("disks replace a --same-disk {option}"))
            .fails(4, "do not wipe or replace");
    }

    swap();
    site.until_nodes_healthy(1, 2);
    site.check_test_file(1);
}

#[test]
fn a_running_node_writes_its_deleted_label_again() {
    let site = Site::with_disks("a");
    let label = site.path("a/NODE");
    wait_until("the disk is no longer new", || label.exists());
    let text = fs::read(&label).unwrap();

    fs::remove_file(&label).unwrap();
    wait_until("the label is back", || fs::read(&label).is_ok_and(|new_text| new_text == text));
}

#[test]
fn a_disk_that_hangs_delays_no_command_for_long() {
    let site = Site::with_disks("a b");
    site.until_nodes_healthy(1, 2);
    let label = site.path("b/NODE");
    wait_until("the disk is no longer new", || label.exists());

    // Replace the disk's `NODE` file with a named pipe. Reading it blocks like a hanging disk, and
    // this needs no privileges.
    fs::remove_file(&label).unwrap();
    mkfifoat(CWD, &label, Mode::RUSR).unwrap();

    let listing = site.run(1, "disks list").succeeds().stdout;
    assert!(
        listing.lines().any(|line| line.starts_with("storage-2") && line.contains("no response")),
        "{listing}"
    );
    assert!(site.run(1, "doctor").fails(1, "problem").stdout.contains("/b has not responded"));

    // The service stops cleanly even while the process of storage-2 hangs.
    suspend(process(&site, 1, 2));
    assert_eq!(site.stop(1), Some(0));
}

#[test]
fn a_node_takes_its_earlier_disk_back_with_its_data() {
    let site = Site::with_disks("a");
    site.until_nodes_healthy(1, 1);
    site.put_test_file(1);
    // Stops the service and moves disk `a` to `place`, once the node has labelled it with `NODE`.
    let take_out = |place| {
        wait_until("the disk is no longer new", || site.path("a/NODE").exists());
        site.stop(1);
        fs::rename(site.path("a"), site.path(place)).unwrap();
    };

    // Replace the first disk with an empty one, and then take that out too.
    take_out("first");
    site.run(1, "disks replace a --keep-data").fails(2, "contains no chunks of storage-1");
    site.run(1, "disks replace a --force --same-disk").succeeds();
    site.start(1);
    take_out("second");

    // Put the first disk back. The node accepts it only after `--keep-data`.
    fs::rename(site.path("first"), site.path("a")).unwrap();
    site.start(1);
    wait_until("the disk is refused", || site.log(1).contains("used a different disk before"));
    site.run(1, "disks replace storage-1 --keep-data --force").succeeds();
    site.until_nodes_healthy(1, 1);
    // Check only the disk's usage. Its replicas count again after the next inventory, which takes
    // minutes.
    assert!(site.run(1, "disks list").succeeds().stdout.contains("1.4 MiB"));
}

#[test]
fn machines_without_disks_count_in_their_zone() {
    let site = Site::new();
    site.run(1, &format!("init --data a1 --same-disk --zone west {}", site.host(1))).succeeds();
    site.start(1);
    site.until_reachable(1);
    for (machine, role, options) in [
        (2, "metadata", "--zone east"),
        (3, "metadata", "--zone east"),
        (4, "storage", "--zone east --data a4 --same-disk"),
        (5, "storage", "--zone north --data a5 --same-disk"),
    ] {
        site.join(machine, &site.invite(role), options).succeeds();
        site.start(machine);
    }

    let warning = "would stop without the zone \"east\"";
    wait_until("status names the zone", || site.admin("status").stdout.contains(warning));
    assert_eq!(site.json("status")["service"]["zones"], 0);
    site.admin("maintenance --zone east").fails(6, "the cluster would stop");
}

#[test]
fn hosts_are_drained_and_removed_as_a_whole() {
    let site = Site::with_three_machines();
    site.join(4, &site.invite("storage"), "--data a4 b4 --same-disk --zone west").succeeds();
    site.start(4);
    site.until_nodes_healthy(3, 5);
    site.put_test_file(1);
    site.until_repaired();

    let nodes = site.admin("nodes").succeeds().stdout;
    assert!(nodes.lines().any(|line| line.starts_with("west/m4") && line.contains("2 of 2")));

    // The command prints one line for each of the zone's two disks, and then what the data survives.
    let output = site.admin("maintenance --zone west").succeeds().stderr;
    let disk_lines = output.lines().filter(|line| !line.contains("during the maintenance"));
    assert_eq!(disk_lines.count(), 2, "{output}");
    site.admin("maintenance --host m4 --cancel").succeeds();

    // The host m5 does not exist, and m4 can be removed only after a drain.
    site.admin("drain --host m5").fails(3, "no storage node on this host");
    site.admin("nodes remove --host m4").fails(6, "neither dead nor drained");
    site.admin("drain --host m4").succeeds();
    site.admin("nodes remove --host m4").succeeds();
    site.until_nodes_healthy(3, 3);
    site.check_test_file(1);

    // The removal has revoked the host's key.
    site.run(4, "disks add c4 --same-disk").fails(11, "revoked");
    site.run(4, "leave --yes --force").succeeds();
}

/// `serve` sends systemd its readiness, watchdog and stop notifications. A second `serve` fails.
#[test]
fn the_service_reports_to_its_manager_and_runs_once() {
    let site = Site::new();
    site.run(1, &format!("init --data a {}", site.host(1))).succeeds();
    let manager = UnixDatagram::bind(site.path("notify")).unwrap();
    let mut serve = site.command(1, "serve");
    manager.set_read_timeout(Some(TIMEOUT)).unwrap();
    serve.env("NOTIFY_SOCKET", site.path("notify")).env("WATCHDOG_USEC", "900000");
    site.start_as(1, serve);

    let receive = || {
        let mut message = [0; 256];
        manager
            .recv(&mut message)
            .map(|length| String::from_utf8_lossy(&message[..length]).into_owned())
            .unwrap()
    };

    assert_eq!(receive(), "READY=1");
    assert_eq!([receive(), receive()], ["WATCHDOG=1\nSTATUS=running: metadata-1, storage-1"; 2]);
    site.run(1, "serve").fails(4, "already running");

    kill_process(process_of(&site, 1, "storage", 1), Signal::KILL).unwrap();
    wait_until("the status shows the restart", || receive().contains("; restarts: storage-1 ("));

    // Discard the queued notifications before stopping the service.
    manager.set_nonblocking(true).unwrap();
    while manager.recv(&mut []).is_ok() {}
    assert_eq!(site.stop(1), Some(0));
    while receive() != "STOPPING=1" {}
}

#[test]
fn doctor_passes_only_a_gateway_that_works() {
    let site = Site::with_disks("a");
    let address = format!("{}:9000", site.address(2));
    site.join(2, &site.invite("gateway"), &format!("--s3-listen {address}")).succeeds();

    // Another program occupies the gateway's port.
    let other_listener = TcpListener::bind(&address).unwrap();
    site.start(2);
    wait_until("the gateway has failed", || site.log(2).contains("gateway-1 exited"));
    let doctor = site.run(2, "doctor").fails(1, "problem").stdout;
    assert!(doctor.contains("gateway-1 is not serving"), "{doctor}");

    drop(other_listener);
    wait_until("doctor finds the gateway", || {
        site.run(2, "doctor").stdout.contains("gateway-1 responds")
    });

    // The gateway hangs.
    let until_doctor_reports =
        |text: &str| wait_until(text, || site.run(2, "doctor").stdout.contains(text));
    let gateway = process_of(&site, 2, "gateway", 1);
    suspend(gateway);
    until_doctor_reports(&format!("gateway-1 at {address}: no response"));
    kill_process(gateway, Signal::CONT).unwrap();

    // The keys of the gateway and of its host are revoked.
    for name in ["gateway-1", "host"] {
        site.admin(&format!("certs revoke m2/{name}.pem")).succeeds();
        until_doctor_reports(&format!("has revoked {name}.key"));
    }

    // Apply the fix that `doctor` suggests.
    site.stop(2);
    for name in ["m2/gateway-1.key", "m2/host.key"] {
        fs::remove_file(site.path(name)).unwrap();
    }
    site.run(2, "certs renew --recovery-key recovery.key").succeeds();
    site.start(2);
    until_doctor_reports("gateway-1 responds");

    // The cluster's only metadata node stops.
    site.stop(1);
    until_doctor_reports("it cannot reach the metadata leader");
    assert!(
        site.run(2, "leave --yes --force")
            .succeeds()
            .stderr
            .contains("warning: gateway-1 will be removed with this machine")
    );
}

#[test]
fn an_empty_mount_point_is_not_taken_for_a_new_disk() {
    let site = Site::with_disks("a");
    let disk = site.path("a");
    let record = site.path("m1/storage-1.mount");
    wait_until("the node has recorded its mount point", || record.exists());
    assert!(disk.starts_with(fs::read_to_string(&record).unwrap()));
    assert!(site.run(1, "doctor").stdout.contains("/a is on the system disk"));

    let result = site.run(1, "disks add b --same-disk --no-port-check").succeeds();
    assert!(!result.stderr.contains("system disk"), "{result:?}");

    site.stop(1);
    // Simulate `umount` of disks that were mounted at both directories: only empty directories
    // remain.
    fs::write(record, disk.to_str().unwrap()).unwrap();
    for name in ["a", "b"] {
        fs::remove_dir_all(site.path(name)).unwrap();
        fs::create_dir(site.path(name)).unwrap();
    }

    for line in
        ["disks replace a", "disks replace storage-1 --force", "disks replace storage-1 a/below"]
    {
        site.run(1, line).fails(6, "nothing is mounted at");
    }
    assert_eq!(fs::read_dir(&disk).unwrap().count(), 0);

    // Disk `b` was never recorded as its own mount point, so it only causes a warning, once the
    // cluster has said that it is not encrypted. For disk `a`, `--same-disk` overrides the check.
    site.run(1, "disks replace b --force").fails(6, "if it is encrypted");
    site.start(1);
    wait_until("the disk is replaced", || {
        site.run(1, "disks replace b --force").stderr.contains("/b is on the system disk")
    });
    site.run(1, "disks replace a --force --same-disk").succeeds();
}

/// Without a client file, `status` and `nodes` show the cluster that the machine belongs to.
#[test]
fn a_user_without_a_cluster_sees_that_of_the_machine() {
    let site = Site::with_disks("a");
    site.until_nodes_healthy(1, 1);
    let run = |machine, line| {
        let mut command = site.command(machine, line);
        command.env("HOME", site.path("other"));
        CommandResult::run(command)
    };

    // These commands wait only five seconds for a leader, which a busy machine can miss.
    for (line, text) in [("status", "metadata-1"), ("nodes", "storage-1")] {
        wait_until(line, || {
            let result = run(1, line);
            result.code == 0 && result.stdout.contains(text)
        });
    }

    // There is no fallback if `--cluster` is wrong, or on machine 2, which is in no cluster.
    run(1, "status --cluster ./none").fails(3, "none");
    run(2, "status").fails(3, "cluster");
}

/// Log lines start with a syslog priority such as `<6>` only if they go to systemd's journal.
#[test]
fn the_journal_gets_the_priority_of_each_line() {
    let site = Site::with_disks("a");
    site.stop(1);
    assert!(!site.log(1).contains("\n<"));

    // Remove the disk, so that the service also logs an error and a warning.
    fs::remove_dir_all(site.path("a")).unwrap();
    // systemd identifies the journal's stream by its device and inode numbers.
    let log = site.path("m1.log").metadata().unwrap();
    let mut serve = site.command(1, "serve");
    serve.env("JOURNAL_STREAM", format!("{}:{}", log.dev(), log.ino()));
    site.start_as(1, serve);

    for line in ["\n<6>metadata-1 ", "\n<3>error: storage-1 in ", "\n<4>service "] {
        wait_until(line, || site.log(1).contains(line));
    }
}

#[test]
fn the_first_administrator_can_create_an_access_key() {
    let site = Site::with_disks("a");
    // The first call also creates the administrator's user record. Other users must already exist.
    assert!(site.admin("s3 key create").succeeds().stderr.contains("added the user admin"));
    assert!(!site.admin("s3 key create").succeeds().stderr.contains("added"));
    site.admin("s3 key create --user bob").fails(3, "there is no user bob");
}
