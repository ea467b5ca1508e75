//! Tests the issuer, the recovery key, and what hosts and joiners may do.

use dfs_client::{Client, ClientError, ClientSettings, Identity, Invitation, World};
use dfs_core::id::{History, NodeId, Role};
use dfs_core::refusal::Refusal;
use dfs_core::time::{DAY_MS, WallTime};
use dfs_core::wire::metadata::{JoinRefusal, KeyHolder, NodeMode};
use dfs_tests::cluster::wait_until;
use dfs_tests::site::Site;
use dfs_transport::address::HostAddress;
use dfs_transport::authority::{Authority, Issuer, describe};
use dfs_transport::exchange::CallError;
use dfs_transport::key::{OwnKey, certificates_pem};
use dfs_transport::renewal::RenewalError;
use std::fs;
use std::time::Duration;

fn root(site: &Site) -> Authority {
    let text = fs::read_to_string(site.path("recovery.key")).unwrap();
    Authority::from_recovery_pem(&text[text.find("-----").unwrap()..]).unwrap()
}

fn client(site: &Site, world: &World, identity: Identity) -> Client {
    let seed: HostAddress = format!("{}:7001", site.address(1)).parse().unwrap();
    let timeout = Duration::from_secs(8);
    let settings = ClientSettings { connect_timeout: timeout, operation_timeout: timeout, ..ClientSettings::default() };
    Client::new(world, identity, [seed], settings).unwrap()
}

/// Tests promise 163 (`docs/GUARANTEES.md`).
#[tokio::test]
async fn a_stolen_signing_key_is_useless_after_a_rotation_and_everybody_else_goes_on() {
    let (site, world) = (Site::founded("a b"), World::production("test"));
    site.admin(&format!("join {} --client-file alice.toml", site.invite("user alice"))).succeeds();
    let (root, admin) = (root(&site), Client::connect(site.path("home/.config/dfs")).await.unwrap());
    let stolen = root.new_issuer(&world, History::default()).unwrap();
    admin.joining().set_issuer(&stolen).await.unwrap();
    let foreign = Authority::create_root(&world).unwrap().new_issuer(&world, History::default()).unwrap();
    assert!(matches!(
        admin.joining().set_issuer(&foreign).await,
        Err(ClientError::Refused(Refusal::Join(JoinRefusal::ForeignIssuer)))
    ));
    site.admin(&format!("certs revoke {}", stolen.id)).fails(6, "certs rotate");
    let backup = format!("meta backup {}", site.path("backup").display());
    site.admin(&backup).succeeds();
    assert!(
        !fs::read(site.path("backup")).unwrap().windows(32).any(|bytes| bytes == stolen.key.0),
        "a backup has the signing key"
    );

    let key = OwnKey::generate(&world);
    let chain =
        Issuer::new(stolen).unwrap().certify(Role::Admin, "admin", key.public(), world.wall_clock.now()).unwrap();
    let thief = client(&site, &world, Identity::from_parts(&root.certificate_der(), chain, key).unwrap());
    thief.admin().status().await.unwrap();
    assert!(thief.joining().renew().await.unwrap_err().to_string().contains("does not know this key"));

    let made = thief.access_keys().create(Some("alice")).await.unwrap().info.id.to_string();

    let old = fs::read_to_string(site.path("alice.toml")).unwrap();
    assert!(site.admin("certs rotate").succeeds().stderr.contains("of admin admin has ended"));
    assert!(!site.admin("s3 key list").succeeds().stdout.contains(&made));
    let refused = thief.admin().status().await.unwrap_err();
    assert!(refused.to_string().contains("its issuer was replaced"), "{refused}");
    assert!(thief.joining().renew().await.unwrap_err().to_string().contains("does not know this key"));
    site.admin("ls home/alice --cluster alice.toml").succeeds();
    assert_ne!(fs::read_to_string(site.path("alice.toml")).unwrap(), old, "the new certificate is saved");
    admin.put("a", &b"bytes"[..]).await.unwrap();
}

#[tokio::test]
async fn a_removed_metadata_node_cannot_renew_under_another_name() {
    let (site, world) = (Site::of_three(), World::production("test"));
    let (root, admin) = (root(&site), Client::connect(site.path("home/.config/dfs")).await.unwrap());
    let stolen = root.new_issuer(&world, History::default()).unwrap();
    admin.joining().set_issuer(&stolen).await.unwrap();
    let key = OwnKey::from_pem(&fs::read_to_string(site.path("m3/metadata-3.key")).unwrap()).unwrap();
    admin.admin().remove_metadata_node(NodeId(3)).await.unwrap();
    site.admin("certs rotate").succeeds();

    let chain = Issuer::new(stolen).unwrap().certify(Role::Client, "x", key.public(), world.wall_clock.now()).unwrap();
    let thief = client(&site, &world, Identity::from_parts(&root.certificate_der(), chain, key).unwrap());
    let renewed = thief.joining().renew().await;
    assert!(matches!(renewed, Err(RenewalError::Call(CallError::Refused(Refusal::NodeRemoved)))), "{renewed:?}");
}

#[tokio::test]
async fn a_host_can_retire_only_its_own_nodes_and_a_joiner_can_only_join() {
    let (site, world) = (Site::founded("a b c"), World::production("test"));
    let line = site.invite("storage --uses 2");
    site.join(2, &line, "--data a2 b2 --same-disk").succeeds();
    site.start(2);
    site.until_whole(1, 5);
    let [ca, certificate, key] = ["ca.pem", "host.pem", "host.key"].map(|name| site.path("m2").join(name));
    let host = client(&site, &world, Identity::load(&ca, &certificate, &key).unwrap());
    let joiner = line.parse::<Invitation>().unwrap().client(&world, ClientSettings::default()).unwrap();
    let is_refused =
        |outcome: Result<(), ClientError>| matches!(outcome, Err(ClientError::Refused(Refusal::NotPermitted)));

    host.admin().set_node_mode(NodeId(4), NodeMode::Draining).await.unwrap();
    assert!(is_refused(host.admin().set_node_mode(NodeId(4), NodeMode::Active).await));
    assert!(is_refused(host.admin().set_node_mode(NodeId(1), NodeMode::Draining).await));
    assert!(is_refused(host.admin().remove_metadata_node(NodeId(1)).await));
    assert!(is_refused(host.joining().remove_host("m1").await));
    assert!(is_refused(joiner.admin().nodes().await.map(drop)));
    for client in [&host, &joiner] {
        assert!(is_refused(client.get("a").await.map(drop)));
        assert!(is_refused(client.joining().invitations().await.map(drop)));
    }
    assert!(joiner.joining().renew().await.is_err());

    let (own, new) = (OwnKey::from_pem(&fs::read_to_string(&key).unwrap()).unwrap(), OwnKey::generate(&world));
    for (client, holder) in [(&host, own), (&joiner, OwnKey::generate(&world))] {
        let joined = client.joining().join(holder, "m9", &[(Role::Metadata, new)]).await;
        assert!(matches!(joined, Err(ClientError::Refused(Refusal::Join(JoinRefusal::OtherRole)))));
    }
}

/// Tests promise 162.
#[test]
fn old_certificates_renew_themselves_and_the_recovery_key_replaces_expired_and_lost_ones() {
    let (site, world) = (Site::founded("a b"), World::production("test"));
    site.until_whole(1, 2);
    site.put(1);
    site.stop(1);
    let (issuer, now) =
        (Issuer::new(root(&site).new_issuer(&world, History::default()).unwrap()).unwrap(), world.wall_clock.now());
    let certificate = |node: u64| site.path(&format!("m1/storage-{node}.pem"));
    for (node, days) in [(1, 130), (2, 400)] {
        let key = OwnKey::from_pem(&fs::read_to_string(certificate(node).with_extension("key")).unwrap()).unwrap();
        let chain =
            issuer.certify(Role::Storage, &node.to_string(), key.public(), WallTime(now.0 - days * DAY_MS)).unwrap();
        fs::write(certificate(node), certificates_pem(chain)).unwrap();
    }
    site.start(1);
    let is_fresh =
        |node| describe(&fs::read_to_string(certificate(node)).unwrap()).unwrap().not_after.0 > now.0 + 360 * DAY_MS;
    wait_until("the node has renewed and saved its certificate", || is_fresh(1));
    site.until_state("storage-2", "dead");
    assert!(!is_fresh(2) && site.run(1, "doctor").stdout.contains("that of storage 2 expired"));
    site.run(1, "certs renew --recovery-key recovery.key").succeeds();
    site.until_whole(1, 2);

    // The system disk is lost, and with it all keys and the file of the administrator.
    site.stop(1);
    for entry in fs::read_dir(site.path("m1")).unwrap().flatten() {
        if entry.path().extension().is_some_and(|kind| kind == "key" || kind == "pem") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    fs::remove_dir_all(site.path("home")).unwrap();
    site.run(1, "serve").fails(8, "certs renew --recovery-key");
    site.run(1, "certs renew --recovery-key recovery.key").succeeds();
    site.start(1);
    site.until_reachable(1);
    site.admin(&format!("certs admin bob --metadata {}:7001", site.address(1))).succeeds();
    site.until_whole(1, 2);
    site.check(1);
    site.run(1, "disks add c1 --same-disk").succeeds();
    site.until_whole(1, 3);
}

#[tokio::test]
async fn whoever_finds_the_lost_keys_of_a_machine_cannot_take_its_place() {
    let (site, world) = (Site::founded("a1"), World::production("test"));
    site.stop(1);
    // Certificates of the root survive every rotation.
    site.run(1, "certs renew --recovery-key recovery.key").succeeds();
    let lost = ["host", "storage-1", "metadata-1"].map(|stem| {
        let [certificate, key] = ["pem", "key"].map(|kind| {
            let found = site.path(&format!("{stem}.{kind}"));
            fs::rename(site.path(&format!("m1/{stem}.{kind}")), &found).unwrap();
            found
        });
        (stem, Identity::load(&site.path("m1/ca.pem"), &certificate, &key).unwrap())
    });
    site.run(1, "certs renew --recovery-key recovery.key").succeeds();
    site.start(1);
    site.until_whole(1, 1);
    for (stem, identity) in lost {
        let new = describe(&fs::read_to_string(site.path(&format!("m1/{stem}.pem"))).unwrap()).unwrap().key;
        // The key is listed at its first use, and replaces the old one with its renewal.
        let has_replaced = |line: &str| line.contains(&new.to_string()) && line.ends_with("recovery key");
        wait_until("the cluster knows the new key", || site.admin("certs list").stdout.lines().any(has_replaced));
        let renewed = client(&site, &world, identity).joining().renew().await;
        assert!(renewed.as_ref().is_err_and(|error| error.to_string().contains("revoked")), "{stem}: {renewed:?}");
    }
    site.admin("certs rotate").succeeds();
    site.run(1, "disks add b1 --same-disk").succeeds();
    site.until_whole(1, 2);
    site.put(1);
}

#[test]
fn a_rotation_waits_for_the_machines_that_a_recovery_has_forgotten() {
    let site = Site::founded("a1");
    // The name of a removed user is barred, and a recovery must not need one.
    site.invite("user recovery");
    site.admin("users remove recovery --yes").succeeds();
    site.admin("meta backup saved").succeeds();
    site.join(2, &site.invite("storage"), "--data a2").succeeds();
    site.stop(1);
    fs::remove_dir_all(site.path("m1/metadata-1")).unwrap();
    site.run(1, "meta recover --from saved --recovery-key recovery.key").succeeds();
    (1..=2).for_each(|machine| site.start(machine));
    site.until_whole(1, 2);

    let is_shown = || site.problems().contains(&"keys_unknown".to_owned());
    assert!(is_shown());
    site.admin("certs rotate").fails(6, "would lock out storage-2");
    site.run(2, "certs renew --recovery-key recovery.key").succeeds();
    wait_until("the cluster knows the key", || !is_shown());
    site.admin("certs rotate").succeeds();
    site.run(2, "disks add b2 --same-disk").succeeds();
    site.put(1);
}

#[test]
fn the_recovery_key_of_another_cluster_is_refused_without_ca_pem() {
    let site = Site::new();
    site.run(1, &format!("init --data a1 {}", site.host(1))).succeeds();
    site.run(2, &format!("init --data a2 --recovery-key own.key --client-file own.toml {}", site.host(2))).succeeds();
    fs::remove_file(site.path("m2/ca.pem")).unwrap();
    site.run(2, "certs renew --recovery-key recovery.key").fails(2, "of another cluster");
}

#[test]
fn an_administrator_whose_certificate_has_expired_is_led_to_a_new_one() {
    let (site, world) = (Site::founded("a1"), World::production("test"));
    let (path, key) = (site.path("home/.config/dfs/client.toml"), OwnKey::generate(&world));
    let again = format!("certs admin admin --metadata {}:7001", site.address(1));
    site.admin(&again).fails(4, "already exists");
    let holder = KeyHolder { role: Role::Admin, name: "admin".into(), host: None };
    let chain = root(&site).certify(&holder, key.public(), WallTime(world.wall_clock.now().0 - 400 * DAY_MS)).unwrap();
    let mut file: toml::Table = fs::read_to_string(&path).unwrap().parse().unwrap();
    file["certificate"] = certificates_pem(chain).into();
    file["key"] = key.to_pem().into();
    fs::write(&path, file.to_string()).unwrap();
    let refused = site.admin("ls");
    assert!(refused.stderr.contains("dfs-cli certs admin"), "{refused:?}");
    site.admin(&again).succeeds();
    site.admin("ls").succeeds();
}

/// Tests promise 165.
#[test]
fn all_metadata_is_lost_and_recovered_with_the_recovery_key() {
    let site = Site::of_three();
    site.put(1);
    let early = site.invite("storage");
    site.admin("meta backup saved").succeeds();
    let recover = "meta recover --from saved --lost metadata-2,metadata-3";
    site.run(1, &format!("{recover} --recovery-key recovery.key")).fails(6, "the service is running");
    for machine in 1..=3 {
        site.stop(machine);
        fs::remove_dir_all(site.path(&format!("m{machine}/metadata-{machine}"))).unwrap();
    }
    site.run(1, recover).fails(2, "--recovery-key");
    Site::founded("a").admin(&format!("meta backup {}", site.path("foreign").display())).succeeds();
    site.run(1, "meta recover --from foreign --recovery-key recovery.key").fails(1, "a backup of another cluster");
    let recovered = site.run(1, &format!("{recover} --recovery-key recovery.key")).succeeds();
    assert!(recovered.stderr.contains("dfs-cli disks replace metadata-3"), "{recovered:?}");
    (1..=3).for_each(|machine| site.start(machine));
    for machine in [2, 3] {
        site.until_reachable(machine);
        site.run(machine, &format!("disks replace metadata-{machine}")).succeeds();
    }
    site.until_whole(3, 3);
    site.check(1);
    site.join(4, &early, "--data a4").fails(3, "does not know this invitation");
    assert!(site.join(4, &site.invite("storage"), "--data a4").succeeds().stderr.contains("storage-1004"));
    site.admin("certs rotate").succeeds();
    site.put(2);
}
