//! Tests `init`, `invite`, `join` and `leave`.

use dfs_client::Invitation;
use dfs_core::time::DAY_MS;
use dfs_tests::cluster::{CommandResult, build, wait_until};
use dfs_tests::site::Site;
use std::fs;
use std::net::UdpSocket;

/// Tests promise 161.
#[test]
fn a_join_that_cannot_succeed_says_why_and_uses_nothing_up() {
    let (site, other) = (Site::founded("a1 b1"), Site::founded("a1"));
    let line = site.invite("storage");
    let changed = |change: &dyn Fn(&mut Invitation)| {
        let mut invitation: Invitation = line.parse().unwrap();
        change(&mut invitation);
        invitation.reveal()
    };
    let refused = |invitation: &str, options: &str, code, text: &str| {
        let result = site.join(2, invitation, options).fails(code, text);
        assert!(!result.stderr.contains(&line[200..240]), "the error repeats the secret");
        assert!(
            !site.path("m2/machine.toml").exists() && !site.path("m2/host.key").exists() && !site.path("a2").exists(),
            "{text}"
        );
    };
    refused(&line[..line.len() - 9], "--data a2", 2, "cut off");
    refused(&line, "", 2, "--data");
    refused(&site.invite("user alice"), "--data a2", 2, "this invitation is for user alice");
    refused(&changed(&|it| it.created.0 += DAY_MS), "--data a2", 6, "the clock of this machine");
    refused(&changed(&|it| it.expires.0 -= DAY_MS), "--data a2", 11, "the invitation expired");
    refused(
        &changed(&|it| it.addresses = vec!["no-such-host.invalid:7001".parse().unwrap()]),
        "--data a2",
        5,
        "cannot resolve",
    );
    let elsewhere = format!("{}:7001", other.address(1));
    refused(&changed(&|it| it.addresses = vec![elsewhere.parse().unwrap()]), "--data a2", 6, "of another cluster");
    refused(&line, "--data a1", 4, "it has the data of storage-1");
    refused(&line, "--data a2 b2", 2, "on the same disk");
    refused(&line, "--data a2 a2", 2, "overlap");
    refused(&line, "--data no/such", 8, "cannot find");
    std::os::unix::fs::symlink("nowhere", site.path("dangling")).unwrap();
    refused(&line, "--data dangling", 8, "cannot find");
    refused(&line, "--data dangling/", 8, "cannot find");
    refused("", &format!("--data a2 {line}"), 2, "put it before --data");
    refused(&line, "--data a2 --reserve-bytes 1000000GiB", 6, "is too small");
    #[allow(clippy::disallowed_methods, reason = "another program has the port")]
    let taken = UdpSocket::bind((site.address(2), 7002)).unwrap();
    refused(&line, "--data a2", 1, "cannot use UDP port 7002");
    drop(taken);
    site.run(2, &format!("join {line} --data a2 --address 192.0.2.7 --port 17001"))
        .fails(5, "cannot reach UDP 17002 at 192.0.2.7");

    let revoked = site.invite("storage");
    site.admin(&format!("invite revoke {revoked}")).succeeds();
    refused(&revoked, "--data a2", 11, "revoked");
    let short = site.invite("storage --for 2s");
    let expires = short.parse::<Invitation>().unwrap().id().to_string();
    wait_until("it has expired", || !site.admin("invite list --json").stdout.contains(&expires));
    refused(&short, "--data a2", 11, "expired");

    let mut piped = site.command(2, &format!("join - --data a2 {}", site.host(2)));
    fs::write(site.path("invitation"), &line).unwrap();
    piped.stdin(fs::File::open(site.path("invitation")).unwrap());
    assert!(CommandResult::run(piped).succeeds().stderr.contains("storage-3"));
    site.join(3, &line, "--data a3").fails(11, "used up");
    assert!(!site.path("m3/host.key").exists());
    site.join(2, &other.invite("storage"), "--data b2").fails(4, "another cluster");
    site.run(1, "init --data c1").fails(4, "belongs to a cluster already");
}

/// Tests promise 161.
#[test]
fn an_interrupted_join_or_init_is_repeated() {
    let site = Site::new();
    let init = format!("init --data a1 b1 --same-disk {}", site.host(1));
    let mut first = site.command(1, &init).spawn().unwrap();
    wait_until("init has begun", || site.path("m1/metadata-1").exists());
    first.kill().and_then(|()| first.wait()).unwrap();
    if site.path("m1/initialising").exists() {
        site.run(1, "serve").fails(3, "has not finished");
        site.run(1, &init).succeeds();
    }
    site.start(1);
    site.until_reachable(1);

    // The cluster has counted the use, and the machine has ended before it wrote `machine.toml`.
    let line = site.invite("storage");
    fs::create_dir_all(site.path("m2/machine.toml.new/blocked")).unwrap();
    site.join(2, &line, "--data a2").fails(8, "machine.toml");
    fs::remove_dir_all(site.path("m2/machine.toml.new")).unwrap();
    assert!(site.join(2, &line, "--data a2").succeeds().stderr.contains("storage-3"));
    assert!(site.join(2, &line, "--data a2").succeeds().stderr.contains("has joined already"));
    site.start(2);
    site.until_whole(1, 3);

    // This time an administrator removes what the interrupted command has left in the cluster.
    fs::create_dir_all(site.path("m3/machine.toml.new/blocked")).unwrap();
    site.join(3, &site.invite("storage"), "--data a3").fails(8, "machine.toml");
    fs::remove_dir_all(site.path("m3/machine.toml.new")).unwrap();
    site.admin("nodes remove --host m3").succeeds();
    site.join(3, &site.invite("storage"), "--data a3").succeeds();
}

#[test]
fn an_invitation_in_pieces_works_and_no_error_repeats_one() {
    let site = Site::founded("a1");
    let line = site.invite("storage");
    let (first, second) = line.split_at(line.len() / 2);
    for wrong in [
        format!("join {first} {}", &second[1..]),
        format!("join {first} --{second}"),
        format!("join {line} {line}"),
        format!("join {line} --data {second}"),
        format!("join --port={line}"),
        format!("status --cluster {line}"),
        line.clone(),
    ] {
        let result = site.run(2, &wrong);
        assert!(result.code != 0 && !result.stderr.contains(&line[line.len() - 40..]), "{result:?}");
    }
    site.join(2, &format!("{first} {second}"), "--data a2").succeeds();
}

#[test]
fn inviting_a_user_with_the_name_of_an_administrator_warns() {
    let site = Site::founded("a1");
    site.admin(&format!("join {} --client-file bob.toml", site.invite("admin bob"))).succeeds();
    let warns = |line| site.admin(line).succeeds().stderr.contains("warning: an administrator is called");
    assert_eq!(["invite user admin", "users add bob", "invite user alice"].map(warns), [true, true, false]);
}

#[test]
fn a_build_that_is_too_old_does_not_join_and_uses_up_no_invitation() {
    let site = Site::new();
    let newer = |machine, line: &str| site.command_of(build(env!("CARGO_BIN_EXE_dfs-next-release")), machine, line);
    CommandResult::run(newer(1, &format!("init --data a1 {}", site.host(1)))).succeeds();
    site.start_as(1, newer(1, "serve"));
    site.until_whole(1, 1);
    let join = format!("join {} --data a2 {}", site.invite("storage"), site.host(2));
    site.run(2, &join).fails(6, "install a newer release");
    assert!(!site.path("m2/host.key").exists() && !site.path("a2").exists());
    CommandResult::run(newer(2, &join)).succeeds();
}
