//! Tests commands that change one machine at the same time, or right after each other.

use dfs_tests::cluster::{TIMEOUT, finish, pid, signal, suspend, wait_until};
use dfs_tests::site::Site;
use rustix::process::Signal;
use std::fs::{self, File};
use std::net::UdpSocket;

/// The result of a command that had to wait for the machine's lock.
struct DelayedResult {
    code: Option<i32>,
    /// The command's standard error.
    output: String,
}

/// Runs a command on machine 1, and calls `meanwhile` while it waits for the lock.
fn run_delayed_by_lock(site: &Site, line: &str, meanwhile: impl FnOnce()) -> DelayedResult {
    let lock = File::open(site.path("m1/lock")).unwrap();
    lock.lock().unwrap();
    let read = |name| fs::read_to_string(site.path(name)).unwrap();
    let settings_before = read("m1/machine.toml");

    let command =
        site.command(1, line).stderr(File::create(site.path("output")).unwrap()).spawn().unwrap();
    wait_until("the command has found the lock", || {
        read("output").contains("waiting for another command")
    });
    assert_eq!(read("m1/machine.toml"), settings_before);

    // Suspend the command, so that it cannot take the lock until `meanwhile` is done.
    suspend(pid(&command));
    lock.unlock().unwrap();
    meanwhile();
    signal(&command, Signal::CONT);

    DelayedResult { code: finish(command, TIMEOUT).status.code(), output: read("output") }
}

/// Returns a cluster that machine 2 has founded, and an invitation for storage nodes.
///
/// Machine 1 has joined with the disk `b`, but has never started.
fn joined() -> (Site, String) {
    let site = Site::new();
    site.run(2, &format!("init --data a {}", site.host(2))).succeeds();
    site.start(2);
    site.until_nodes_healthy(1, 1);
    site.admin("settings set replication=1").succeeds();
    let invitation = site.invite("storage --uses 3");

    site.join(1, &invitation, "--data b").succeeds();
    (site, invitation)
}

/// Asserts that the command was refused (exit code 6) with an error that contains `text`.
#[track_caller]
fn assert_refused(result: DelayedResult, text: &str) {
    let DelayedResult { code, output } = result;
    assert!(code == Some(6) && output.contains(text), "{code:?}: {output}");
}

#[test]
fn commands_wait_while_the_service_or_another_command_changes_the_machine() {
    let site = Site::with_disks("a b c d");
    site.until_nodes_healthy(1, 4);

    // Each command must wait while the test holds the machine's lock, and succeed afterwards.
    for line in [
        "disks remove d",
        "disks add e --same-disk",
        "disks replace c f --same-disk --force",
        &format!("join {} --s3-listen {}:9000", site.invite("gateway"), site.address(1)),
        "certs renew --recovery-key recovery.key",
        "leave --yes --force",
    ] {
        let DelayedResult { code, output } = run_delayed_by_lock(&site, line, || {});
        assert_eq!(code, Some(0), "{output}");
    }
}

/// `disks replace` checks its preconditions again after it has waited for the machine's lock.
#[test]
fn a_replacement_that_has_waited_checks_again() {
    let site = Site::with_disks("a b c d");
    site.until_nodes_healthy(1, 4);

    // While the command waits, another one removes the disk.
    let remove = || drop(site.run(1, "disks remove d").succeeds());
    assert_refused(
        run_delayed_by_lock(&site, "disks replace d new --same-disk --force", remove),
        "removed storage-4",
    );

    // A disk is missing when the command starts, but returns while it waits.
    site.stop(1);
    fs::rename(site.path("c"), site.path("unmounted")).unwrap();
    site.start(1);
    site.until_state("storage-3", "dead");

    let mount = || {
        fs::rename(site.path("unmounted"), site.path("c")).unwrap();
        site.until_state("storage-3", "alive");
    };

    assert_refused(
        run_delayed_by_lock(&site, "disks replace storage-3 new --same-disk", mount),
        "still works",
    );
    assert!(!site.path("new").exists());
}

/// A command fails if the machine left and rejoined while the command waited for its lock.
#[test]
fn a_command_that_has_waited_leaves_a_newer_membership_alone() {
    let (site, invitation) = joined();
    for (line, disk) in [("leave --yes --force", "c"), ("disks add new --same-disk", "d")] {
        let join_again = || {
            site.run(1, "leave --yes --force").succeeds();
            site.join(1, &invitation, &format!("--data {disk}")).succeeds();
        };
        assert_refused(run_delayed_by_lock(&site, line, join_again), "rejoined in the meantime");
        assert!(site.path("m1/host.key").exists());
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the test acts as another program")]
fn the_port_of_a_node_is_free_when_its_removal_returns() {
    let site = Site::with_disks("a b c d");
    site.until_nodes_healthy(1, 4);

    // The metadata node has port 7001, and the four disks have 7002 to 7005.
    site.run(1, "disks remove d").succeeds();
    let _other = UdpSocket::bind((site.address(1), 7005)).unwrap();
    site.run(1, "disks add e --same-disk").fails(1, "`port` in machine.toml");

    // `leave` frees the other ports, even without the host's key.
    fs::remove_file(site.path("m1/host.key")).unwrap();
    site.run(1, "leave --yes --force").succeeds();
    for port in 7001..=7004 {
        UdpSocket::bind((site.address(1), port)).unwrap();
    }
}

#[test]
fn a_node_that_is_removed_before_it_has_registered_gets_no_data() {
    let (site, _) = joined();
    // Hold the node's lock file, to simulate a node that hangs during startup.
    let lock = File::create(site.path("m1/storage-2.lock")).unwrap();
    lock.lock().unwrap();
    site.run(1, "disks remove b").fails(5, "has not registered");
    site.run(1, "disks replace b new").fails(5, "has not registered");
    lock.unlock().unwrap();

    // Start the service while the removal waits for the machine's lock. The node must not register,
    // so the cluster still has only its first storage node.
    let start = || {
        site.start(1);
        wait_until("the node has tried to start", || {
            site.log(1).contains("is being removed") || site.states().len() > 1
        });
    };

    let DelayedResult { code, output } = run_delayed_by_lock(&site, "disks remove b", start);
    assert_eq!((code, site.states().len()), (Some(0), 1), "{output}");
}

#[test]
fn leave_also_drains_a_disk_that_was_added_meanwhile() {
    // Machine 1 has joined a cluster with one disk, storage-2.
    let (site, _) = joined();
    site.start(1);
    site.until_nodes_healthy(1, 2);

    // `leave` drains storage-2, and then waits for the machine's lock. Meanwhile, this closure adds
    // storage-3 and uploads a file.
    let add = || {
        assert!(!site.states().contains_key("storage-2"), "the drain needs no lock");
        site.run(1, "disks add c --same-disk").succeeds();
        site.until_state("storage-3", "alive");
        site.put_test_file(1);
    };

    let DelayedResult { code, output } = run_delayed_by_lock(&site, "leave --yes", add);
    assert!(code == Some(0) && output.contains("storage-3 is draining"), "{output}");
    site.check_test_file(1);
}

/// A service exits with an error if its machine left and rejoined while it was suspended.
#[test]
fn a_service_that_has_missed_a_leave_ends() {
    let (site, invitation) = joined();
    site.start(1);
    site.until_nodes_healthy(1, 2);

    // Suspend machine 1's service. Its nodes keep their ports, so the new membership needs others.
    suspend(pid(&site.services.lock()[&1]));
    assert!(site.run(1, "leave --yes").succeeds().stderr.contains("has not stopped storage-2"));
    site.join(1, &invitation, "--data c --port 7101").succeeds();

    signal(&site.services.lock()[&1], Signal::CONT);
    wait_until("the service ends", || site.log(1).contains("start the service again"));
    // The service's exit code is 1.
    assert_eq!(site.stop(1), Some(1));
}

#[test]
fn a_key_that_an_interrupted_command_has_left_does_not_outlive_its_node() {
    let (site, _) = joined();
    site.start(1);
    let pending_key = site.path("m1/joining-storage-1.key");

    for (disk, node) in [("c", "storage-3"), ("d", "storage-4")] {
        site.run(1, &format!("disks add {disk} --same-disk")).succeeds();
        site.until_state(node, "alive");
        // Recreate the temporary key file that `disks add` leaves behind if it is killed just after
        // writing machine.toml.
        fs::copy(site.path(&format!("m1/{node}.key")), &pending_key).unwrap();
        site.run(1, &format!("disks remove {node}")).succeeds();
    }

    site.run(1, "leave --yes").succeeds();
    assert!(!pending_key.exists(), "the next `join` would send the key of another host");
}

/// `join` and `disks add` do not reuse a leftover key that is revoked or belonged to another host.
#[test]
fn a_key_of_an_earlier_host_or_a_revoked_key_is_not_sent_again() {
    let (site, invitation) = joined();
    // `join` and `disks add` keep a new node's key in this file, to reuse it if they are
    // interrupted.
    let pending_key = site.path("m1/joining-storage-1.key");
    let key = fs::read(site.path("m1/storage-2.key")).unwrap();
    fs::copy(site.path("m1/storage-2.pem"), site.path("earlier.pem")).unwrap();
    site.run(1, "leave --force --yes").succeeds();

    // Leave a copy of the former host's key behind.
    fs::write(&pending_key, &key).unwrap();
    site.run(1, &format!("join {invitation} --data c --address {} --name new", site.address(1)))
        .succeeds();

    // Leave the same key behind again, now revoked. The new disk must get a fresh key.
    site.admin("certs revoke earlier.pem").succeeds();
    fs::write(&pending_key, &key).unwrap();
    site.run(1, "disks add d --same-disk").succeeds();

    site.start(1);
    site.until_state("storage-4", "alive");
}
