//! Tests guarantees 140 to 143: users, groups and grants, through the command line.

use dfs_tests::cluster::{Cluster, CommandResult, add_user, executable, wait_until};
use serde_json::Value;
use std::fs;
use std::path::Path;

/// The exit code of a command that lacks a right.
const DENIED: i32 = 11;

/// Runs a command line as the user of a client file.
fn run(file: &Path, line: &str) -> CommandResult {
    let mut command = executable();
    command.args(line.split(' ')).env("DFS_CLUSTER", file).current_dir(file.parent().unwrap());
    CommandResult::run(command)
}

/// Tests guarantees 140, 142 and 143: grants control access, and the audit log names each user.
#[test]
fn users_share_what_they_choose_and_every_change_has_an_author() {
    let cluster = Cluster::start(1, 2);
    let settings = cluster.settings_file("metadata-1");
    let audit_log = cluster.path().join("audit.jsonl");
    fs::write(
        &settings,
        format!("audit_log = {audit_log:?}\n{}", fs::read_to_string(&settings).unwrap()),
    )
    .unwrap();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();

    let admin = &cluster.path().join("client.toml");
    let alice = &add_user(&cluster, "alice");
    let bob = &add_user(&cluster, "bob");
    run(admin, "users add alice").fails(4, "the user alice already exists");
    run(admin, "users add carol --quota 1MiB --output alice.toml").fails(4, "alice.toml");
    run(admin, "users show carol").fails(3, "there is no user carol");
    let message = run(admin, "users add dave --quota 1GiB").succeeds().stderr;
    assert!(message.contains("1 GiB and 65536 files"), "{message}");

    fs::create_dir_all(cluster.path().join("tree/empty")).unwrap();
    fs::write(cluster.path().join("tree/pay"), "secret").unwrap();

    // The file commands need only rights on the files.
    for line in [
        "put tree/pay home/alice/",
        "put -r tree home/alice/",
        "sync tree dfs:home/alice/synced",
        "cp -r home/alice/tree home/alice/copied",
        "mv home/alice/copied home/alice/team",
        "rm -r home/alice/tree --yes",
        "undelete -r home/alice/tree",
        "rm -r home/alice/synced --yes",
        "purge -r home/alice/synced --yes",
        "get -r home/alice/team fetched",
        "append tree/pay home/alice/log",
        "replication home/alice/log --copies 1",
        "verify home/alice",
        "stat home/alice/pay --chunks",
        "list --all",
        "list --deleted",
        "locks",
    ] {
        run(alice, line).succeeds();
    }

    // Bob has no access to Alice's files, or to the administrator's commands.
    assert_eq!(
        run(bob, "ls home").succeeds().stdout.split_whitespace().collect::<Vec<_>>(),
        ["bob/"]
    );
    let refusal = run(bob, "cat home/alice/pay")
        .fails(DENIED, "bob does not have `read` permission on home/alice/pay");
    assert!(
        refusal.stderr.contains("dfs-cli grant DIRECTORY --user bob --allow read"),
        "{}",
        refusal.stderr
    );
    run(bob, "ls home/alice").fails(DENIED, "bob does not have `list` permission");
    for line in [
        "cat home/alice/none",
        "mv home/alice/pay home/bob/",
        "cp home/alice/pay home/bob/",
        "rm home/alice/pay",
        "put tree/pay home/alice/new",
        "replication home/alice/pay --copies 1",
        "grant home/alice --user bob --allow all",
    ] {
        run(bob, line).fails(DENIED, "access denied: bob does not have");
    }
    run(bob, "status").fails(DENIED, "groups add observers bob");
    run(bob, "meta backup stolen").fails(DENIED, "admin");
    run(bob, "users list").fails(DENIED, "admin");

    // Alice shares a directory with a group.
    run(admin, "groups add team bob carol").fails(3, "there is no user carol");
    run(admin, "groups add team alice bob").succeeds();
    run(alice, "grant home/alice/team --group team --allow list,read").succeeds();
    assert_eq!(run(bob, "cat home/alice/team/pay").succeeds().stdout, "secret");
    run(bob, "rm home/alice/team/pay").fails(DENIED, "`write` permission on home/alice/team");

    let grants = run(alice, "grants home/alice/team/pay").succeeds().stdout;
    let expected = "DIRECTORY GRANTED TO RIGHTS home/alice user alice list,read,write,manage \
                    home/alice/team group team list,read";
    assert_eq!(grants.split_whitespace().collect::<Vec<_>>().join(" "), expected);
    let identity: Value =
        serde_json::from_str(&run(bob, "whoami --json").succeeds().stdout).unwrap();
    assert_eq!(
        (&identity["groups"][0], &identity["grants"][0]["directory"]),
        (&"team".into(), &"home/alice/team".into())
    );

    run(alice, "revoke home/alice/team --group taem").fails(3, "group taem has no grant");
    run(admin, "groups remove team --yes").succeeds();
    run(bob, "cat home/alice/team/pay").fails(DENIED, "`read`");

    // An observer sees the events, but not the paths of Alice's files.
    run(admin, "groups add observers bob").succeeds();
    let events = |file| {
        run(file, "events").succeeds().stdout.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    wait_until("the events are written", || {
        events(admin).contains("added bob to the group observers")
    });
    for text in [
        "alice changed the access for group team on home/alice/team from none to list,read",
        "alice set home/alice/log to 1 copy",
    ] {
        assert!(events(admin).contains(text), "{}", events(admin));
    }
    assert!(
        !events(bob).contains("home/alice") && events(bob).contains("alice set #"),
        "{}",
        events(bob)
    );

    run(admin, "users remove bbo --yes").fails(3, "--force");
    run(admin, "users remove bob --yes").succeeds();
    assert_ne!(run(bob, "ls home/bob --timeout 1s").code, 0);
    run(admin, "users add bob").fails(6, "its name cannot be used again");
    assert_eq!(run(admin, "grants home/bob").succeeds().stdout, "");

    let is_audited = |user: &str, outcome: &str, text: &str| {
        let log = fs::read_to_string(&audit_log).unwrap();
        log.lines().filter_map(|line| line.parse::<Value>().ok()).any(|line| {
            line["user"] == user && line["outcome"] == outcome && line.to_string().contains(text)
        })
    };
    dfs_tests::cluster::wait_until("the audit log has the changes and the refusals", || {
        is_audited("alice", "done", "home/alice/copied")
            && is_audited("bob", "refused", "home/alice/pay")
            && is_audited("bob", "refused", "list_users")
    });
    assert!(!is_audited("bob", "done", ""));
}

#[test]
fn a_name_outside_the_home_directory_gets_the_command_that_works() {
    let cluster = Cluster::start(1, 1);
    let nina = &add_user(&cluster, "nina");
    fs::create_dir(cluster.path().join("tree")).unwrap();
    fs::write(cluster.path().join("tree/pay"), "secret").unwrap();

    for (line, advice) in [
        ("put tree/pay", "put tree/pay home/nina/"),
        ("put -r tree", "put -r tree home/nina/"),
        ("cp tree/pay dfs:", "cp tree/pay dfs:home/nina/"),
        ("mkdir /photos/2027", "mkdir home/nina/photos/2027"),
        ("sync tree dfs:synced", "sync tree dfs:home/nina/synced"),
        ("cp home/nina/pay copy", "cp home/nina/pay home/nina/copy"),
        ("ls photos/", "ls home/nina/photos/"),
        ("get copy", "get home/nina/copy"),
    ] {
        let refusal = run(nina, line);
        assert_eq!(refusal.code, DENIED);
        assert!(refusal.stderr.contains(&format!("run `dfs-cli {advice}`")), "{}", refusal.stderr);
        run(nina, advice).succeeds();
    }

    // These commands have no single word to change, so the advice only names the home.
    for line in ["put -f tree/pay", "put -qf tree/pay", "get pay pay", "put tree/pay s3://b/key"] {
        let advice = run(nina, line).stderr;
        assert!(advice.contains("a name that begins with home/nina/"), "{advice}");
    }
    assert!(!run(nina, "put tree/pay").stderr.contains("grant"));
    assert!(!run(nina, "put tree/pay home/other/").stderr.contains("home/nina"));
}

#[test]
fn a_user_with_add_fills_a_drop_box_and_one_without_history_sees_no_trash() {
    let cluster = Cluster::start(1, 1);
    let admin = &cluster.path().join("client.toml");
    let scanner = &add_user(&cluster, "scanner");
    let clerk = &add_user(&cluster, "clerk");
    run(admin, "mkdir scans").succeeds();
    run(admin, "grant scans --user scanner --allow add").succeeds();
    run(admin, "grant scans --user clerk --allow list-current,read-current,write-current")
        .succeeds();
    run(admin, "grant scans --user clerk --allow write-history").fails(2, "needs write-current");

    fs::create_dir_all(cluster.path().join("tree/empty")).unwrap();
    fs::write(cluster.path().join("tree/small"), "page").unwrap();
    fs::write(cluster.path().join("tree/large"), vec![7; 5 << 20]).unwrap();
    for line in ["put tree/small scans/one", "put -r tree scans/", "mkdir scans/box"] {
        run(scanner, line).succeeds();
    }
    for line in [
        "put tree/large scans/one --overwrite",
        "append tree/small scans/one",
        "mv scans/one scans/two",
        "rm scans/one",
        "cat scans/one",
    ] {
        run(scanner, line).fails(DENIED, "scanner does not have");
    }

    assert_eq!(run(clerk, "cat scans/tree/small").succeeds().stdout, "page");
    run(clerk, "rm scans/one").succeeds();
    run(clerk, "undelete scans/one").fails(DENIED, "`list-history`");

    // `list-history` alone lists the trash, however the directory is written.
    let auditor = &add_user(&cluster, "auditor");
    run(admin, "grant scans --user auditor --allow list-history").succeeds();
    for line in ["list --deleted scans", "list --deleted scans/"] {
        assert!(run(auditor, line).succeeds().stdout.contains("scans/one"), "{line}");
    }

    run(admin, "grant scans --user clerk --allow list,read,write").succeeds();
    run(clerk, "undelete scans/one").succeeds();

    // Strangers get history only if the command names it.
    let message = run(admin, "grant scans --group anonymous --allow read").succeeds().stderr;
    assert!(message.contains("has read-current on"), "{message}");
}
