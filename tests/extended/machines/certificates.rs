//! Tests the certificate issuer, the recovery key, and the rights of hosts and invitation holders.

use dfs_client::{Client, ClientError, ClientSettings, Identity, Invitation, World};
use dfs_core::limit::DAY_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{History, NodeId, Role};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{Credential, JoinRefusal, KeyHolder, NodeMode};
use dfs_tests::cluster::wait_until;
use dfs_tests::site::Site;
use dfs_transport::address::HostAddress;
use dfs_transport::authority::{Authority, Issuer, describe};
use dfs_transport::exchange::CallError;
use dfs_transport::key::{OwnPrivateKey, certificates_pem};
use dfs_transport::renewal::RenewalError;
use std::fs;
use std::time::Duration;

/// Loads the cluster's root authority from the recovery key.
fn root(site: &Site) -> Authority {
    let text = fs::read_to_string(site.path("recovery.key")).unwrap();
    Authority::from_recovery_pem(&text[text.find("-----").unwrap()..]).unwrap()
}

/// Returns a client that connects to machine 1 with this identity.
fn client(site: &Site, world: &World, identity: Identity) -> Client {
    let seed: HostAddress = format!("{}:7001", site.address(1)).parse().unwrap();
    let timeout = Duration::from_secs(8);
    let settings = ClientSettings {
        connect_timeout: timeout,
        operation_timeout: timeout,
        ..ClientSettings::default()
    };
    Client::new(world, identity, [seed], settings).unwrap()
}

/// Tests guarantee 163 (`docs/reference/guarantees.md`).
#[tokio::test]
async fn a_stolen_signing_key_is_useless_after_a_rotation_and_everybody_else_goes_on() {
    let site = Site::with_disks("a b");
    let world = World::production("test");
    site.admin(&format!("join {} --client-file alice.toml", site.invite("user alice"))).succeeds();
    let root = root(&site);
    let admin = Client::connect(site.path("home/.config/dfs")).await.unwrap();

    // Install an issuer whose signing key the test knows, as a thief would.
    let stolen_issuer = root.new_issuer(&world, History::default()).unwrap();
    admin.joining().set_issuer(&stolen_issuer).await.unwrap();

    let foreign_issuer =
        Authority::create_root(&world).unwrap().new_issuer(&world, History::default()).unwrap();
    assert!(matches!(
        admin.joining().set_issuer(&foreign_issuer).await,
        Err(ClientError::Refused(Refusal::Join(JoinRefusal::ForeignIssuer)))
    ));
    site.admin(&format!("certs revoke {}", stolen_issuer.id)).fails(6, "certs rotate");

    let backup = format!("meta backup {}", site.path("backup").display());
    site.admin(&backup).succeeds();
    assert!(
        !fs::read(site.path("backup"))
            .unwrap()
            .windows(32)
            .any(|bytes| bytes == stolen_issuer.key.0),
        "a backup has the signing key"
    );

    // The thief certifies itself as an administrator.
    let key = OwnPrivateKey::generate(&world);
    let chain = Issuer::new(stolen_issuer)
        .unwrap()
        .certify(Role::Admin, "admin", key.public(), world.wall_clock.now())
        .unwrap();
    let thief =
        client(&site, &world, Identity::from_parts(&root.certificate_der(), chain, key).unwrap());
    // The forged certificate works, but cannot be renewed, because its key was never registered.
    thief.admin().status().await.unwrap();
    assert!(
        thief.joining().renew().await.unwrap_err().to_string().contains("does not know this key")
    );

    let access_key_id =
        thief.access_keys().create(Some("alice")).await.unwrap().info.id.to_string();

    // The rotation locks the thief out, and revokes the thief's access key.
    let old_client_file = fs::read_to_string(site.path("alice.toml")).unwrap();
    assert!(site.admin("certs rotate").succeeds().stderr.contains("of admin admin was revoked"));
    assert!(!site.admin("s3 key list").succeeds().stdout.contains(&access_key_id));
    let error = thief.admin().status().await.unwrap_err();
    assert!(error.to_string().contains("its issuer was replaced"), "{error}");
    assert!(
        thief.joining().renew().await.unwrap_err().to_string().contains("does not know this key")
    );

    // Legitimate clients renew their certificates and continue.
    site.admin("ls home/alice --cluster alice.toml").succeeds();
    assert_ne!(
        fs::read_to_string(site.path("alice.toml")).unwrap(),
        old_client_file,
        "the new certificate is saved"
    );
    admin.put("a", &b"bytes"[..]).await.unwrap();

    // The leader lists the expiry that the holder presents after a renewal. Expiries are whole
    // seconds, so wait for the next one.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let alice = Client::connect(site.path("alice.toml")).await.unwrap();
    alice.joining().renew().await.unwrap();

    let mut credentials = admin.admin().credentials().await.unwrap();
    credentials.retain(
        |info| matches!(&info.credential, Credential::UserKey(_, holder) if holder.name == "alice"),
    );
    assert_eq!(credentials[0].expiry.unwrap().time, alice.certificate_expires());
}

#[tokio::test]
async fn a_removed_metadata_node_cannot_renew_under_another_name() {
    let site = Site::with_three_machines();
    let world = World::production("test");
    let root = root(&site);
    let admin = Client::connect(site.path("home/.config/dfs")).await.unwrap();
    // A thief knows the current issuer's signing key and the key of metadata-3.
    let stolen_issuer = root.new_issuer(&world, History::default()).unwrap();
    admin.joining().set_issuer(&stolen_issuer).await.unwrap();
    let key = OwnPrivateKey::from_pem(&fs::read_to_string(site.path("m3/metadata-3.key")).unwrap())
        .unwrap();

    admin.admin().remove_metadata_node(NodeId(3)).await.unwrap();
    site.admin("certs rotate").succeeds();

    // The thief uses the old issuer to certify the removed node's key as the client `x`.
    let chain = Issuer::new(stolen_issuer)
        .unwrap()
        .certify(Role::Client, "x", key.public(), world.wall_clock.now())
        .unwrap();
    let thief =
        client(&site, &world, Identity::from_parts(&root.certificate_der(), chain, key).unwrap());
    let renewal = thief.joining().renew().await;
    assert!(
        matches!(renewal, Err(RenewalError::Call(CallError::Refused(Refusal::NodeRemoved)))),
        "{renewal:?}"
    );
}

/// A host's key can drain only that host's nodes, and an invitation's key can only join.
#[tokio::test]
async fn a_host_can_retire_only_its_own_nodes_and_a_joiner_can_only_join() {
    let site = Site::with_disks("a b c");
    let world = World::production("test");
    let invitation = site.invite("storage --uses 2");
    site.join(2, &invitation, "--data a2 b2 --same-disk").succeeds();
    site.start(2);
    site.until_nodes_healthy(1, 5);

    // Create two clients: `host` uses machine 2's key, and `joiner` uses the invitation's key.
    let ca = site.path("m2/ca.pem");
    let certificate = site.path("m2/host.pem");
    let key = site.path("m2/host.key");
    let host = client(&site, &world, Identity::load(&ca, &certificate, &key).unwrap());
    let joiner = invitation
        .parse::<Invitation>()
        .unwrap()
        .client(&world, ClientSettings::default())
        .unwrap();
    let is_refused = |outcome: Result<(), ClientError>| {
        matches!(outcome, Err(ClientError::Refused(Refusal::NotPermitted)))
    };

    // Machine 2 has storage nodes 4 and 5. Node 1 is on machine 1.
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

    // Neither the host nor the invitation's holder can add a metadata node, because the invitation
    // is for storage nodes.
    let host_key = OwnPrivateKey::from_pem(&fs::read_to_string(&key).unwrap()).unwrap();
    let node_key = OwnPrivateKey::generate(&world);
    for (client, holder) in [(&host, host_key), (&joiner, OwnPrivateKey::generate(&world))] {
        let outcome = client.joining().join(holder, "m9", &[(Role::Metadata, node_key)]).await;
        assert!(matches!(
            outcome,
            Err(ClientError::Refused(Refusal::Join(JoinRefusal::OtherRole)))
        ));
    }
}

/// Tests guarantee 162.
#[test]
fn old_certificates_renew_themselves_and_the_recovery_key_replaces_expired_and_lost_ones() {
    let site = Site::with_disks("a b");
    let world = World::production("test");
    site.until_nodes_healthy(1, 2);
    site.put_test_file(1);
    site.stop(1);

    // Backdate the certificates: storage-1's is due for renewal, and storage-2's has expired.
    let issuer = Issuer::new(root(&site).new_issuer(&world, History::default()).unwrap()).unwrap();
    let now = world.wall_clock.now();
    let certificate = |node: u64| site.path(&format!("m1/storage-{node}.pem"));
    for (node, days) in [(1, 130), (2, 400)] {
        let key = OwnPrivateKey::from_pem(
            &fs::read_to_string(certificate(node).with_extension("key")).unwrap(),
        )
        .unwrap();
        let chain = issuer
            .certify(
                Role::Storage,
                &node.to_string(),
                key.public(),
                WallTime(now.0 - days * DAY_MS),
            )
            .unwrap();
        fs::write(certificate(node), certificates_pem(chain)).unwrap();
    }

    site.start(1);
    let is_fresh = |node| {
        describe(&fs::read_to_string(certificate(node)).unwrap()).unwrap().not_after.0
            > now.0 + 360 * DAY_MS
    };
    wait_until("the node has renewed and saved its certificate", || is_fresh(1));
    site.until_state("storage-2", "dead");
    assert!(
        !is_fresh(2) && site.run(1, "doctor").stdout.contains("certificate of storage 2 expired")
    );

    // An expired certificate can be renewed only with the recovery key.
    site.run(1, "certs renew --recovery-key recovery.key").succeeds();
    site.until_nodes_healthy(1, 2);

    // Simulate the loss of the system disk, with all keys and the administrator's client file.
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
    site.until_nodes_healthy(1, 2);
    site.check_test_file(1);
    site.run(1, "disks add c1 --same-disk").succeeds();
    site.until_nodes_healthy(1, 3);
}

/// Replacing a machine's lost keys with the recovery key revokes the old keys.
#[tokio::test]
async fn whoever_finds_the_lost_keys_of_a_machine_cannot_take_its_place() {
    let site = Site::with_disks("a1");
    let world = World::production("test");
    site.stop(1);

    // Get certificates that the root has signed directly, because they survive every rotation.
    site.run(1, "certs renew --recovery-key recovery.key").succeeds();
    // Take the keys and certificates off the machine, and keep them as their finder would.
    let lost_identities = ["host", "storage-1", "metadata-1"].map(|stem| {
        let move_away = |extension: &str| {
            let new_path = site.path(&format!("{stem}.{extension}"));
            fs::rename(site.path(&format!("m1/{stem}.{extension}")), &new_path).unwrap();
            new_path
        };
        let certificate = move_away("pem");
        let key = move_away("key");
        (stem, Identity::load(&site.path("m1/ca.pem"), &certificate, &key).unwrap())
    });

    // The machine gets new keys. After that, none of the lost ones can be renewed.
    site.run(1, "certs renew --recovery-key recovery.key").succeeds();
    site.start(1);
    site.until_nodes_healthy(1, 1);

    for (stem, identity) in lost_identities {
        let new_key = describe(&fs::read_to_string(site.path(&format!("m1/{stem}.pem"))).unwrap())
            .unwrap()
            .key;
        // The cluster lists the new key at its first use, but the key replaces the old one only
        // when it is renewed.
        let has_replaced =
            |line: &str| line.contains(&new_key.to_string()) && line.ends_with("recovery key");
        wait_until("the cluster knows the new key", || {
            site.admin("certs list").stdout.lines().any(has_replaced)
        });
        let renewal = client(&site, &world, identity).joining().renew().await;
        assert!(
            renewal.as_ref().is_err_and(|error| error.to_string().contains("revoked")),
            "{stem}: {renewal:?}"
        );
    }

    site.admin("certs rotate").succeeds();
    site.run(1, "disks add b1 --same-disk").succeeds();
    site.until_nodes_healthy(1, 2);
    site.put_test_file(1);
}

#[tokio::test]
async fn a_key_that_was_lost_before_its_first_use_is_refused() {
    let site = Site::with_disks("a1");
    let world = World::production("test");
    site.stop(1);
    let [certificate, key] = ["m1/host.pem", "m1/host.key"].map(|name| site.path(name));
    let replace_key = || {
        fs::remove_file(&key).unwrap();
        site.run(1, "certs renew --recovery-key recovery.key").succeeds();
        describe(&fs::read_to_string(&certificate).unwrap()).unwrap()
    };

    let lost = replace_key();
    let [authority, chain, secret] =
        [&site.path("m1/ca.pem"), &certificate, &key].map(|path| fs::read_to_string(path).unwrap());
    // Certificates have their time in whole seconds.
    wait_until("the next key is newer", || replace_key().not_after > lost.not_after);

    site.start(1);
    let new_key = describe(&fs::read_to_string(&certificate).unwrap()).unwrap().key.to_string();
    let has_replaced = |line: &str| line.contains(&new_key) && line.ends_with("recovery key");
    wait_until("the cluster knows the new key", || {
        site.admin("certs list").stdout.lines().any(has_replaced)
    });

    let finder = client(&site, &world, Identity::from_pem(&authority, &chain, &secret).unwrap());
    let reply = finder.admin().nodes().await;
    assert!(reply.as_ref().is_err_and(|error| error.to_string().contains("revoked")), "{reply:?}");
}

/// `certs rotate` is refused while it would lock out a machine that the restored backup lacks.
#[test]
fn a_rotation_waits_for_the_machines_that_a_recovery_has_forgotten() {
    let site = Site::with_disks("a1");
    // Remove a user called `recovery`. That name can never be used again, which must not break
    // `meta recover`.
    site.invite("user recovery");
    site.admin("users remove recovery --yes").succeeds();
    site.admin("meta backup saved").succeeds();

    // Machine 2 joins after the backup, so the recovered metadata does not know its keys.
    site.join(2, &site.invite("storage"), "--data a2").succeeds();
    site.stop(1);
    fs::remove_dir_all(site.path("m1/metadata-1")).unwrap();
    site.run(1, "meta recover --from saved --recovery-key recovery.key").succeeds();
    site.start(1);
    site.start(2);
    site.until_nodes_healthy(1, 2);

    let reports_unknown_keys = || site.problems().contains(&"keys_unknown".to_owned());
    assert!(reports_unknown_keys());
    site.admin("certs rotate").fails(6, "would lock out storage-2");

    // Machine 2 registers its keys again, so the rotation is safe now.
    site.run(2, "certs renew --recovery-key recovery.key").succeeds();
    wait_until("the cluster knows the key", || !reports_unknown_keys());
    site.admin("certs rotate").succeeds();
    site.run(2, "disks add b2 --same-disk").succeeds();
    site.put_test_file(1);
}

#[test]
fn the_recovery_key_of_another_cluster_is_refused_without_ca_pem() {
    let site = Site::new();
    // Create two clusters. Machine 1's has `recovery.key`, and machine 2's has `own.key`.
    site.run(1, &format!("init --data a1 {}", site.host(1))).succeeds();
    site.run(
        2,
        &format!("init --data a2 --recovery-key own.key --client-file own.toml {}", site.host(2)),
    )
    .succeeds();
    fs::remove_file(site.path("m2/ca.pem")).unwrap();

    site.run(2, "certs renew --recovery-key recovery.key").fails(2, "of another cluster");
}

#[test]
fn an_administrator_whose_certificate_has_expired_is_led_to_a_new_one() {
    let site = Site::with_disks("a1");
    let world = World::production("test");
    let path = site.path("home/.config/dfs/client.toml");
    let key = OwnPrivateKey::generate(&world);
    // `certs admin` refuses to replace a client file whose certificate is still valid.
    let new_admin_command = format!("certs admin admin --metadata {}:7001", site.address(1));
    site.admin(&new_admin_command).fails(4, "already exists");

    // Put an expired certificate into the administrator's client file.
    let holder = KeyHolder { role: Role::Admin, name: "admin".into(), host: None };
    let chain = root(&site)
        .certify(&holder, key.public(), WallTime(world.wall_clock.now().0 - 400 * DAY_MS))
        .unwrap();
    let mut file: toml::Table = fs::read_to_string(&path).unwrap().parse().unwrap();
    file["certificate"] = certificates_pem(chain).into();
    file["key"] = key.to_pem().into();
    fs::write(&path, file.to_string()).unwrap();

    // The error suggests `certs admin`, which now replaces the file.
    let result = site.admin("ls");
    assert!(result.stderr.contains("dfs-cli certs admin"), "{result:?}");
    site.admin(&new_admin_command).succeeds();
    site.admin("ls").succeeds();
}

/// Tests guarantee 165.
#[test]
fn all_metadata_is_lost_and_recovered_with_the_recovery_key() {
    let site = Site::with_three_machines();
    site.put_test_file(1);
    let old_invitation = site.invite("storage");
    site.admin("meta backup saved").succeeds();

    let recover = "meta recover --from saved --lost metadata-2,metadata-3";
    site.run(1, &format!("{recover} --recovery-key recovery.key"))
        .fails(6, "the cluster has a leader");
    for machine in 1..=3 {
        site.stop(machine);
        fs::remove_dir_all(site.path(&format!("m{machine}/metadata-{machine}"))).unwrap();
    }

    // The recovery needs the recovery key, and a backup of this same cluster.
    site.run(1, recover).fails(2, "--recovery-key");
    Site::with_disks("a")
        .admin(&format!("meta backup {}", site.path("foreign").display()))
        .succeeds();
    site.run(1, "meta recover --from foreign --recovery-key recovery.key")
        .fails(1, "a backup of another cluster");

    let recovery = site.run(1, &format!("{recover} --recovery-key recovery.key")).succeeds();
    assert!(recovery.stderr.contains("dfs-cli disks replace metadata-3"), "{recovery:?}");

    // Only machine 1 has the recovered metadata. The other two rejoin with empty metadata nodes.
    for machine in 1..=3 {
        site.start(machine);
    }
    for machine in [2, 3] {
        site.until_reachable(machine);
        site.run(machine, &format!("disks replace metadata-{machine}")).succeeds();
    }
    site.until_nodes_healthy(3, 3);
    site.check_test_file(1);

    // Old invitations are void, and new node ids skip ahead after a recovery.
    site.join(4, &old_invitation, "--data a4").fails(3, "does not know this invitation");
    assert!(
        site.join(4, &site.invite("storage"), "--data a4")
            .succeeds()
            .stderr
            .contains("storage-1004")
    );
    site.admin("certs rotate").succeeds();
    site.put_test_file(2);
}
