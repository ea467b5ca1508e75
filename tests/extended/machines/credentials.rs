//! Tests that a revoked or unlisted key neither gives nor keeps access.

use crate::permissions::all_calls;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Role;
use dfs_core::wire::Service;
use dfs_core::wire::metadata::{ExportKeySecret, ForwardRequest, ServeForwarded, ShowSettings};
use dfs_tests::cluster::wait_until;
use dfs_tests::peer::TestPeer;
use dfs_tests::site::Site;
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::peers::Destination;
use serde_json::Value;
use std::fs;

/// Tests guarantee 168 (`docs/reference/guarantees.md`).
///
/// Revoking a key lists the credentials that were created with it, and can revoke them too.
#[test]
fn what_a_stolen_key_has_made_is_listed_and_ends() {
    let site = Site::with_disks("a1");
    site.admin("users add alice").succeeds();
    site.add_admin("carol", None);
    // carol invites the administrator `ghost`, and each creates an S3 access key.
    site.add_admin("ghost", Some("carol"));
    let direct_key = site.access_key("carol");
    let indirect_key = site.access_key("ghost");
    let open_invitation = site.as_user("carol", "invite admin later").succeeds().stdout;
    site.as_user("ghost", "grant home --group everyone --allow read").succeeds();
    let has_key = |id: &str| site.admin("s3 key list").succeeds().stdout.contains(id);

    // Revoking carol's key also revokes her access key and her invitation, but not the
    // administrator that she added.
    assert!(
        site.admin("certs revoke carol.toml --dry-run").succeeds().stderr.contains(&direct_key)
            && has_key(&direct_key)
    );

    let report = site.admin("certs revoke carol.toml").succeeds().stderr;
    for line in [
        format!("revoked: access key {direct_key}"),
        format!("kept: access key {indirect_key}"),
        "of admin ghost".into(),
    ] {
        assert!(report.contains(&line), "{line}: {report}");
    }
    assert!(!has_key(&direct_key) && has_key(&indirect_key));
    site.admin(&format!("join {open_invitation} --client-file later.toml")).fails(11, "revoked");
    site.as_user("ghost", "ls").succeeds();

    // With `--made-since`, the revocation also covers that administrator, with its access key and
    // its grant.
    site.admin("certs revoke carol.toml --made-since 2999-01-01").fails(2, "in the future");
    let report = site.admin("certs revoke carol.toml --made-since 1h").succeeds().stderr;
    // Recent rights from other keys stay, but are listed.
    let is_listed = |line: &str| line.contains("kept: grant") && line.contains("user alice");
    assert!(report.lines().any(is_listed), "{report}");
    site.as_user("ghost", "ls").fails(11, "revoked");
    assert!(
        !has_key(&indirect_key)
            && !site.admin("grants home").succeeds().stdout.contains("everyone")
    );
}

/// Tests guarantees 120 and 167.
///
/// Restoring an old backup does not undo later revocations, or admit keys that the backup lacks.
#[test]
fn a_recovery_lets_in_neither_the_removed_nor_the_unknown() {
    let site = Site::with_disks("a1");
    site.join(2, &site.invite("storage"), "--data a2").succeeds();
    site.start(2);
    site.until_nodes_healthy(1, 2);
    site.admin("users add alice").succeeds();
    site.add_admin("mallory", None);
    site.add_admin("carol", None);
    let revoked_key = site.access_key("carol");
    site.admin("grant home --group everyone --allow read").succeeds();
    site.admin("groups add team alice").succeeds();
    site.admin("meta backup saved").succeeds();
    site.stop(2);

    // The backup lacks these changes, and so does storage-2, which is offline.
    site.add_admin("ghost", Some("mallory"));
    site.admin(&format!("s3 key revoke {revoked_key}")).succeeds();
    site.admin("revoke home --group everyone").succeeds();
    site.admin("groups remove team alice").succeeds();
    site.admin("users disable alice").succeeds();
    site.admin("users remove mallory --yes --force").succeeds();
    site.until_saved("a1", "mallory");

    // After the recovery, only the new administrator `rescuer` has access until every storage node
    // has returned its revocation list, or is skipped with `--without`.
    site.recover();
    site.start(1);
    site.until_reachable(1);
    let awaits_second_node =
        || site.as_user("rescuer", "certs admit").stderr.contains("lists of storage-2\n");
    wait_until("only the second node is missing", awaits_second_node);
    wait_until("others wait", || {
        site.as_user("carol", "ls --timeout 2s").stderr.contains("missing: storage-2")
    });
    assert!(site.as_user("rescuer", "status --json").stdout.contains("revocations_awaited"));
    site.as_user("rescuer", "certs admit --without storage-2").succeeds();

    site.as_user("mallory", "s3 key create --user alice").fails(11, "revoked");
    assert!(!site.as_user("carol", "s3 key list").succeeds().stdout.contains(&revoked_key));
    assert!(!site.admin("grants home").succeeds().stdout.contains("everyone"));

    let users = site.admin("users list").succeeds().stdout;
    assert!(users.contains("alice (disabled)") && !users.contains("team"), "{users}");

    // The recovered metadata does not know ghost's key, so an administrator must admit it.
    for line in ["ls", "events", "invite admin ghost2"] {
        site.as_user("ghost", line).fails(11, "certs admit");
    }
    assert!(site.admin("certs admit").succeeds().stdout.contains("admin ghost"));
    assert!(site.problems().contains(&"keys_waiting".to_owned()));
    site.admin("certs admit ghost.toml").succeeds();
    site.as_user("ghost", "ls").succeeds();
}

/// Tests guarantee 168.
///
/// Removing a host revokes the client keys created on it, including the first administrator's.
#[test]
fn the_key_that_init_has_made_ends_with_its_machine() {
    let site = Site::with_disks("a1");
    site.join(2, &site.invite("metadata"), "--data a2").succeeds();
    site.start(2);
    site.until_nodes_healthy(2, 2);
    site.admin("users add alice").succeeds();

    // Two client keys come from machine 1: the first administrator's, which a thief copies, and
    // alice's.
    fs::copy(site.path("home/.config/dfs/client.toml"), site.path("stolen.toml")).unwrap();
    site.run(1, &format!("join {} --client-file alice.toml", site.invite("user alice"))).succeeds();
    let access_key_id = site.access_key("stolen");

    // Take machine 1 out of service.
    site.admin("settings set replication=1").succeeds();
    wait_until("the member is removed", || site.admin("meta remove metadata-1").code == 0);
    site.stop(1);
    site.admin(&format!(
        "certs admin bob --metadata {}:7001 --client-file bob.toml",
        site.address(2)
    ))
    .succeeds();
    let state = || site.as_user("bob", "nodes storage-1 --json").stdout;
    wait_until("the node is dead", || state().contains(r#""state": "dead""#));

    // The first administrator would revoke its own key, so `bob` must remove the host.
    site.admin("nodes remove --host m1").fails(6, "certs admin");
    let report = site.as_user("bob", "nodes remove --host m1").succeeds().stderr;
    for owner in ["of admin admin", "of client alice", &access_key_id] {
        assert!(
            report.lines().any(|line| line.contains("revoked: ") && line.contains(owner)),
            "{owner}: {report}"
        );
    }

    site.admin("ls").fails(11, "revoked");
    assert!(!site.as_user("bob", "s3 key list").succeeds().stdout.contains(&access_key_id));
    site.as_user("bob", "certs rotate").succeeds();
}

/// Tests guarantees 162 and 167.
///
/// The system disk is lost together with the metadata, so the storage node's revocation list is
/// signed with the lost key.
#[test]
fn the_lost_key_of_a_metadata_node_is_revoked_and_the_revocations_that_it_has_signed_return() {
    let site = Site::with_disks("a1");
    site.until_nodes_healthy(1, 1);
    site.add_admin("mallory", None);
    site.admin("meta backup saved").succeeds();
    site.admin("users remove mallory --yes --force").succeeds();
    site.until_saved("a1", "mallory");

    // A thief gets the metadata node's key and certificate.
    for kind in ["key", "pem"] {
        fs::rename(site.path(&format!("m1/metadata-1.{kind}")), site.path(&format!("lost.{kind}")))
            .unwrap();
    }
    let thief_client_file = format!(
        "addresses = ['{}:7001']\nca = 'm1/ca.pem'\ncertificate = 'lost.pem'\nkey = 'lost.key'",
        site.address(1)
    );
    fs::write(site.path("thief.toml"), thief_client_file).unwrap();
    site.recover();

    // Hide the storage node's disk, so that the node returns its revocation list only after the old
    // key is revoked.
    fs::rename(site.path("a1"), site.path("unmounted")).unwrap();
    site.start(1);
    site.until_reachable(1);
    let is_revoked = |credential: &Value| {
        credential["owner"] == "metadata-1" && credential["state"] == "revoked"
    };
    wait_until("the old key is revoked", || site.credentials("rescuer").iter().any(is_revoked));

    site.stop(1);
    fs::rename(site.path("unmounted"), site.path("a1")).unwrap();
    site.start(1);
    site.until_nodes_healthy(1, 1);

    site.as_user("mallory", "ls").fails(11, "revoked");
    site.as_user("thief", "users list").fails(11, "revoked");
}

#[test]
fn a_disabled_administrator_has_no_way_back() {
    let site = Site::with_disks("a1");
    site.admin("users add alice").succeeds();
    site.add_admin("carol", None);
    site.as_user("carol", "s3 key create").succeeds();
    let key_for_alice = site.access_key("carol");
    let invitation = site.as_user("carol", "invite admin later").succeeds().stdout;
    assert!(site.as_user("carol", "users disable carol").stderr.contains("lock yourself out"));

    assert!(site.admin("users disable carol").succeeds().stderr.contains(&key_for_alice));
    for line in ["ls", "users enable carol", "meta backup stolen", "invite list"] {
        site.as_user("carol", line).fails(11, "disabled");
    }
    site.admin(&format!("join {invitation} --client-file later.toml")).fails(11, "disabled");

    site.admin("users enable carol").succeeds();
    site.as_user("carol", "ls").succeeds();
}

#[test]
fn grants_and_new_homes_say_what_else_they_open() {
    let site = Site::with_disks("a1");
    site.admin("users add alice").succeeds();
    let grant = || site.admin("grant home --user login --allow all").succeeds().stderr;
    assert!(!grant().contains("snapshots"));

    site.admin("snapshot create home/alice first").succeeds();
    assert!(grant().contains("snapshots of home/alice"));

    for line in ["users add bob", "invite user carol"] {
        assert!(site.admin(line).succeeds().stderr.contains("user login also has"));
    }
}

#[tokio::test]
async fn a_metadata_key_that_a_recovery_lost_can_neither_use_raft_nor_forward() {
    /// The number of `introduce`, which is answered without effect.
    const INTRODUCE: u8 = 7;
    const NODE: &str = "metadata-1002";

    let site = Site::with_disks("a1");
    site.add_admin("carol", None);
    site.admin("meta backup saved").succeeds();

    // After two recoveries from one backup, the next metadata node gets the same number.
    let recover = || {
        let _ = fs::remove_file(site.path("rescuer.toml"));
        site.recover();
        site.start(1);
        wait_until("machines can be invited", || site.admin("invite storage").code == 0);
    };
    recover();
    site.join(2, &site.invite("metadata"), "--data a2").succeeds();
    recover();

    let [certificate, key] = ["pem", "key"].map(|kind| site.path(&format!("m2/{NODE}.{kind}")));
    let ca = site.path("m2/ca.pem");
    let identity = Identity::load(&ca, &certificate, &key).unwrap();
    let refusal = Some(CallError::Refused(Refusal::KeyNotAdmitted { key: identity.key_id() }));
    let thief = TestPeer::with_identity(identity);
    let credentials = site.credentials("rescuer");
    let carol = credentials.iter().find(|line| line["owner"] == "admin carol").unwrap();
    let address = site.json("nodes metadata-1")["address"].as_str().unwrap().parse().unwrap();
    let leader = Destination { address, role: Role::Metadata, node: None };

    for (call, method) in all_calls(Service::Raft).into_iter().zip(1..) {
        if method != INTRODUCE {
            assert_eq!(call(&thief, &leader).await, refusal, "request {method}");
        }
    }

    let as_carol = ServeForwarded {
        client: "carol".to_owned(),
        role: Role::Admin,
        is_session: false,
        key: carol["id"].as_str().unwrap().parse().unwrap(),
        build: Default::default(),
        request: ForwardRequest::new(&ExportKeySecret {}),
    };
    assert_eq!(thief.call(&leader, &as_carol).await.err(), refusal);
    assert!(site.admin("certs admit").succeeds().stdout.contains(NODE));

    // The key stays refused when an honest node gets its name.
    site.join(3, &site.invite("metadata"), "--data a3").succeeds();
    site.start(3);
    wait_until("the new node is a member", || site.admin(&format!("nodes {NODE}")).code == 0);

    // Connect again, because the old connection has timed out meanwhile.
    let thief = TestPeer::with_identity(Identity::load(&ca, &certificate, &key).unwrap());
    for (call, method) in all_calls(Service::Raft).into_iter().zip(1..) {
        if method != INTRODUCE {
            assert_eq!(call(&thief, &leader).await, refusal, "request {method}");
        }
    }
    assert_eq!(thief.call(&leader, &as_carol).await.err(), refusal);
    assert_eq!(thief.call(&leader, &ShowSettings {}).await.err(), refusal);
}
