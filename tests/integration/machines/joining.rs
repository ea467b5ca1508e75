//! Tests `init`, `invite`, `join` and `leave`.

use dfs_tests::cluster::{CommandResult, wait_until};
use dfs_tests::site::Site;

/// Tests guarantee 160 (`docs/reference/guarantees.md`).
#[test]
fn a_cluster_grows_from_one_disk_to_three_machines_and_the_first_one_leaves() {
    let site = Site::new();
    site.admin("status").fails(3, "dfs-cli init");
    site.run(1, "serve").fails(3, "this machine is not in a cluster");
    drop(site);

    let site = Site::with_disks("a1");
    site.until_nodes_healthy(1, 1);
    site.put_test_file(1);
    let status = site
        .admin("status")
        .stdout
        .replace('\n', " ")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    assert!(
        status.contains("needs 2 more metadata nodes and 2 more machines with disks"),
        "{status}"
    );
    assert!(status.contains("dfs-cli invite metadata --uses 2"), "{status}");

    let invitation = site.invite("metadata --uses 3");
    for machine in [2, 3, 4] {
        let result = site.join(machine, &invitation, &format!("--data a{machine}")).succeeds();
        assert!(
            result.stderr.contains(&format!("storage-{machine} "))
                && result.stderr.contains("UDP 7001-7002"),
            "{result:?}"
        );
        if machine == 2 {
            assert!(result.stderr.contains("everything stops without m1 or m2"), "{result:?}");
        }
        site.start(machine);
        site.put_test_file(machine.into());
    }
    site.until_nodes_healthy(4, 4);
    site.until_repaired();
    let has_problem = |kind: &str| site.problems().iter().any(|problem| problem == kind);
    wait_until("the first file has three replicas", || {
        site.json("stat --name file-1")["replication"] == 3
    });
    wait_until("the cluster is complete", || !has_problem("incomplete"));
    wait_until("one host can fail", || site.json("status")["service"]["hosts"] == 1);

    site.run(1, "leave --yes").succeeds();
    wait_until("the service has ended", || site.log(1).contains("this machine has left"));
    assert_eq!(site.stop(1), Some(0));
    assert!(site.path("a1/segments").exists() && !site.path("m1/host.key").exists());

    // The client still finds the cluster, although its file was written when only machine 1
    // existed.
    site.until_nodes_healthy(3, 3);
    for seed in 1..=4 {
        site.check_test_file(seed);
    }
    // A second machine cannot leave, and its refused attempt drains no node.
    site.run(2, "leave --yes").fails(6, "3 copies need 3 storage nodes");
    assert!(
        site.json("nodes")["storage"]
            .as_array()
            .unwrap()
            .iter()
            .all(|node| node["mode"] == "active")
    );

    // The machine that left knew the certificate signing key, so `status` warns until a rotation.
    wait_until("the warning appears", || has_problem("issuer_exposed"));
    site.admin("certs rotate").succeeds();
    wait_until("the warning is gone", || !has_problem("issuer_exposed"));
    site.put_test_file(5);

    // No log contains the invitation or a private key.
    assert!((1..=4).all(|machine| !site.log(machine).contains(&invitation[5..40])
        && !site.log(machine).contains("PRIVATE")));
}

#[test]
fn a_user_joins_with_one_line_and_can_be_locked_out() {
    let site = Site::with_disks("a1");
    let invitation = site.admin("users add alice --quota 1GiB").succeeds();
    let alice = |line: &str| {
        let mut command = site.command(0, line);
        command.env("HOME", site.path("laptop"));
        CommandResult::run(command)
    };

    let join = format!("join {}", invitation.stdout);
    alice(&join).succeeds();
    // Repeating the command is harmless.
    alice(&join).succeeds();
    alice("mkdir home/alice/photos").succeeds();
    assert!(alice("ls home/alice").succeeds().stdout.contains("photos"));
    alice("invite admin alice").fails(11, "admin role");

    let doctor = alice("doctor").succeeds().stdout;
    assert!(
        !doctor.contains("problem") && doctor.contains("the storage nodes were not checked"),
        "{doctor}"
    );

    // Revoke alice's key, whose id is the fourth word of her row.
    let listing = site.admin("certs list").succeeds().stdout;
    let key = listing
        .lines()
        .find(|line| line.starts_with("client alice"))
        .unwrap()
        .split_whitespace()
        .nth(3)
        .unwrap();
    assert!(site.admin(&format!("certs revoke {key}")).succeeds().stderr.contains("client alice"));
    alice("ls home/alice").fails(11, "revoked");
    alice(&join).fails(11, "used up");

    // A new invitation restores her access.
    alice(&format!("join {}", site.invite("user alice"))).succeeds();
    alice("ls home/alice").succeeds();

    // Removing the user also blocks invitations that she has not used yet.
    let unused_invitation = site.invite("user alice");
    site.admin("users remove alice --yes").succeeds();
    alice("ls home/alice").fails(11, "revoked");
    alice(&format!("join {unused_invitation}")).fails(6, "was removed");
}

#[test]
fn mistakes_while_setting_up_a_machine_get_the_next_step_as_advice() {
    let site = Site::new();
    let init =
        |data: &str| site.run(1, &format!("init --data {data} --same-disk {}", site.host(1)));
    init("/dev/sdb").fails(2, "format the disk");
    init("a").succeeds();

    site.run(1, "invite storage --timeout 200ms").fails(5, "start it with `dfs-cli serve --dir ");

    let mut other_user = site.command(1, "fsck");
    other_user.env("HOME", site.path("other-home"));
    CommandResult::run(other_user).fails(3, "dfs-cli invite admin");
}
