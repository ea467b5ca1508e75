//! Tests `init`, `invite`, `join` and `leave`.

use dfs_client::Invitation;
use dfs_core::limit::DAY_MS;
use dfs_tests::cluster::{CommandResult, build, wait_until};
use dfs_tests::site::Site;
use std::fs;
use std::net::UdpSocket;

/// Tests guarantee 161.
///
/// A failed `join` explains why, leaves no files behind, and does not consume the invitation.
#[test]
fn a_join_that_cannot_succeed_says_why_and_uses_nothing_up() {
    let site = Site::with_disks("a1 b1");
    let other_site = Site::with_disks("a1");
    let line = site.invite("storage");

    let altered_invitation = |change: &dyn Fn(&mut Invitation)| {
        let mut invitation: Invitation = line.parse().unwrap();
        change(&mut invitation);
        invitation.reveal()
    };
    // Joins as machine 2, and expects this exit code and error text. No files may be left behind.
    let assert_refused = |invitation: &str, options: &str, code, text: &str| {
        let result = site.join(2, invitation, options).fails(code, text);
        assert!(!result.stderr.contains(&line[200..240]), "the error repeats the secret");
        assert!(
            !site.path("m2/machine.toml").exists()
                && !site.path("m2/host.key").exists()
                && !site.path("a2").exists(),
            "{text}"
        );
    };

    // The invitation is wrong.
    assert_refused(&line[..line.len() - 9], "--data a2", 2, "truncated");
    assert_refused(&line, "", 2, "--data");
    assert_refused(&site.invite("user alice"), "--data a2", 2, "this invitation is for user alice");
    assert_refused(
        &altered_invitation(&|invitation| invitation.created.0 += DAY_MS),
        "--data a2",
        6,
        "this machine's clock",
    );
    assert_refused(
        &altered_invitation(&|invitation| invitation.expires.0 -= DAY_MS),
        "--data a2",
        11,
        "the invitation expired",
    );
    assert_refused(
        &altered_invitation(&|invitation| {
            invitation.addresses = vec!["no-such-host.invalid:7001".parse().unwrap()]
        }),
        "--data a2",
        5,
        "cannot resolve",
    );
    let other_address = format!("{}:7001", other_site.address(1));
    assert_refused(
        &altered_invitation(&|invitation| {
            invitation.addresses = vec![other_address.parse().unwrap()]
        }),
        "--data a2",
        6,
        "for a different cluster",
    );

    // The data directories are wrong.
    assert_refused(&line, "--data a1", 4, "it contains the data of storage-1");
    assert_refused(&line, "--data a2 b2", 2, "on the same disk");
    assert_refused(&line, "--data a2 a2", 2, "overlap");
    assert_refused(&line, "--data no/such", 8, "cannot find");
    std::os::unix::fs::symlink("nowhere", site.path("dangling")).unwrap();
    assert_refused(&line, "--data dangling", 8, "cannot find");
    assert_refused(&line, "--data dangling/", 8, "cannot find");
    assert_refused("", &format!("--data a2 {line}"), 2, "put it before --data");
    assert_refused(&line, "--data a2 --reserve-bytes 1000000GiB", 6, "is too small");

    // The port is in use, or the address is unreachable.
    #[allow(clippy::disallowed_methods, reason = "another program has the port")]
    let occupied_port = UdpSocket::bind((site.address(2), 7002)).unwrap();
    assert_refused(&line, "--data a2", 1, "cannot use UDP port 7002");
    drop(occupied_port);
    site.run(2, &format!("join {line} --data a2 --address 192.0.2.7 --port 17001"))
        .fails(5, "cannot reach UDP 17002 at 192.0.2.7");

    let revoked_invitation = site.invite("storage");
    site.admin(&format!("invite revoke {revoked_invitation}")).succeeds();
    assert_refused(&revoked_invitation, "--data a2", 11, "revoked");

    let short_invitation = site.invite("storage --for 2s");
    let short_id = short_invitation.parse::<Invitation>().unwrap().id().to_string();
    wait_until("it has expired", || !site.admin("invite list --json").stdout.contains(&short_id));
    assert_refused(&short_invitation, "--data a2", 11, "expired");

    // After all these failures, the invitation still works exactly once.
    let mut piped_join = site.command(2, &format!("join - --data a2 {}", site.host(2)));
    fs::write(site.path("invitation"), &line).unwrap();
    piped_join.stdin(fs::File::open(site.path("invitation")).unwrap());
    assert!(CommandResult::run(piped_join).succeeds().stderr.contains("storage-3"));

    site.join(3, &line, "--data a3").fails(11, "used up");
    assert!(!site.path("m3/host.key").exists());
    site.join(2, &other_site.invite("storage"), "--data b2").fails(4, "a different cluster");
    site.run(1, "init --data c1").fails(4, "already belongs to a cluster");
}

/// Tests guarantee 161.
#[test]
fn an_interrupted_join_or_init_is_repeated() {
    let site = Site::new();
    let init = format!("init --data a1 b1 --same-disk {}", site.host(1));
    let mut first_init = site.command(1, &init).spawn().unwrap();
    wait_until("init has begun", || site.path("m1/metadata-1").exists());
    first_init.kill().and_then(|()| first_init.wait()).unwrap();

    // The marker file remains only if the kill came before `init` had finished.
    if site.path("m1/initialising").exists() {
        site.run(1, "serve").fails(3, "has not finished");
        site.run(1, &init).succeeds();
    }
    site.start(1);
    site.until_reachable(1);

    // Make `join` fail to write `machine.toml`, after the cluster has counted the invitation as
    // used.
    let line = site.invite("storage");
    fs::create_dir_all(site.path("m2/machine.toml.new/blocked")).unwrap();
    site.join(2, &line, "--data a2").fails(8, "machine.toml");
    fs::remove_dir_all(site.path("m2/machine.toml.new")).unwrap();
    // The retry succeeds with the same invitation, and a further one changes nothing.
    assert!(site.join(2, &line, "--data a2").succeeds().stderr.contains("storage-3"));
    assert!(site.join(2, &line, "--data a2").succeeds().stderr.contains("has already joined"));
    site.start(2);
    site.until_nodes_healthy(1, 3);

    // This time, an administrator removes the half-joined host from the cluster.
    fs::create_dir_all(site.path("m3/machine.toml.new/blocked")).unwrap();
    site.join(3, &site.invite("storage"), "--data a3").fails(8, "machine.toml");
    fs::remove_dir_all(site.path("m3/machine.toml.new")).unwrap();
    site.admin("nodes remove --host m3").succeeds();
    site.join(3, &site.invite("storage"), "--data a3").succeeds();
}

/// An invitation that a space splits in two still works, and errors never print an invitation.
#[test]
fn an_invitation_in_pieces_works_and_no_error_repeats_one() {
    let site = Site::with_disks("a1");
    let line = site.invite("storage");
    let (first_half, second_half) = line.split_at(line.len() / 2);

    // Each command is malformed. Its error must not contain the end of the secret invitation.
    for wrong_command in [
        format!("join {first_half} {}", &second_half[1..]),
        format!("join {first_half} --{second_half}"),
        format!("join {line} {line}"),
        format!("join {line} --data {second_half}"),
        format!("join --port={line}"),
        format!("status --cluster {line}"),
        line.clone(),
    ] {
        let result = site.run(2, &wrong_command);
        assert!(
            result.code != 0 && !result.stderr.contains(&line[line.len() - 40..]),
            "{result:?}"
        );
    }

    site.join(2, &format!("{first_half} {second_half}"), "--data a2").succeeds();
}

#[test]
fn inviting_a_user_with_the_name_of_an_administrator_warns() {
    let site = Site::with_disks("a1");
    site.admin(&format!("join {} --client-file bob.toml", site.invite("admin bob"))).succeeds();

    let warns = |line| {
        site.admin(line).succeeds().stderr.contains("warning: an administrator is also called")
    };
    assert_eq!(
        ["invite user admin", "users add bob", "invite user alice"].map(warns),
        [true, true, false]
    );
}

#[test]
fn a_build_that_is_too_old_does_not_join_and_uses_up_no_invitation() {
    let site = Site::new();
    // The cluster is created by a build that simulates the next release.
    let newer_command = |machine, line: &str| {
        site.command_of(build(env!("CARGO_BIN_EXE_dfs-next-release")), machine, line)
    };
    CommandResult::run(newer_command(1, &format!("init --data a1 {}", site.host(1)))).succeeds();
    site.start_as(1, newer_command(1, "serve"));
    site.until_nodes_healthy(1, 1);

    // The current build is refused. The newer one can still use the same invitation.
    let join = format!("join {} --data a2 {}", site.invite("storage"), site.host(2));
    site.run(2, &join).fails(6, "install a newer release");
    assert!(!site.path("m2/host.key").exists() && !site.path("a2").exists());

    CommandResult::run(newer_command(2, &join)).succeeds();
}
