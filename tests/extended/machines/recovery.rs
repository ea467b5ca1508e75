//! Tests that `meta recover` finds the newest metadata while the services keep running.

use dfs_core::model::refusal::Refusal;
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::Role;
use dfs_core::wire::metadata::{DownloadBackup, ListBackups};
use dfs_tests::cluster::wait_until;
use dfs_tests::peer::TestPeer;
use dfs_tests::site::Site;
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::peers::{CertificateFault, Destination, UnreachableReason};
use std::fs;
use std::process::Command;
use std::time::Duration;

/// Returns the newest backup on the disk `aN` of machine N.
fn newest_backup(site: &Site, machine: u8) -> Option<BackupId> {
    site.newest_backup(&format!("a{machine}"))
}

/// Waits until the machines' backups end with the leader's last log entry.
fn until_backed_up(site: &Site, machines: &[u8]) {
    site.admin("settings set backup_interval_ms=1s").succeeds();

    wait_until("the backups have all entries", || {
        let entry = site.json("status")["leader"]["applied_index"].as_u64();
        let has_entry = |machine| newest_backup(site, machine).map(|backup| backup.entry) == entry;
        machines.iter().copied().all(has_entry)
    });
}

/// Tests guarantee A72 (`docs/reference/guarantees.md`).
#[test]
fn a_single_machine_is_recovered_while_its_service_runs() {
    let site = Site::with_disks("a1");
    site.admin("meta backup outdated").succeeds();
    site.put_test_file(1);
    until_backed_up(&site, &[1]);

    let line = "meta recover --recovery-key recovery.key";
    site.run(1, line).fails(6, "the cluster has a leader");
    site.stop(1);
    fs::remove_dir_all(site.path("m1/metadata-1")).unwrap();
    site.start(1);
    let newest = newest_backup(&site, 1).unwrap();

    // Each way to an older state needs the flag, and so the refusals must leave nothing behind.
    let listing = site.run(1, &format!("{line} --dry-run")).succeeds();
    assert!(listing.stdout.contains(&format!("storage-1:{newest}")), "{listing:?}");
    for older in ["--from outdated", "--from storage-1 --until 5"] {
        let refusal = site.run(1, &format!("{line} {older}")).fails(6, "--allow-older");
        assert!(refusal.stderr.contains(&format!("{line} --from storage-1:")), "{refusal:?}");
        assert!(refusal.stderr.contains("edited in place"), "{refusal:?}");
    }

    // The metadata node must still refuse to start without its data.
    let refused_starts = || site.log(1).matches("the data directory is empty").count();
    site.stop(1);
    let before = refused_starts();
    site.start(1);
    wait_until("the metadata node refuses to start", || refused_starts() > before);

    site.run(1, line).succeeds();
    site.until_nodes_healthy(1, 1);
    site.check_test_file(1);
}

/// Tests guarantee A72 (`docs/reference/guarantees.md`).
#[test]
fn one_host_of_three_is_enough_but_the_operator_must_choose() {
    let site = Site::with_three_machines();
    site.put_test_file(1);
    site.until_repaired();
    until_backed_up(&site, &[1]);
    site.stop(2);
    site.stop(3);

    let line = "meta recover --recovery-key recovery.key --lost metadata-2,metadata-3 \
                --client-file new.toml";
    let refusal = site.run(1, line).fails(6, "--from metadata-1");
    assert!(refusal.stdout.contains("storage-3"), "{refusal:?}");
    site.run(1, &format!("{line} --from metadata-1")).succeeds();

    for node in ["storage-2", "storage-3"] {
        site.admin(&format!("certs admit --without {node} --cluster new.toml")).succeeds();
    }
    site.check_test_file(1);
}

#[test]
fn the_intact_part_of_a_damaged_backup_is_advised() {
    let site = Site::with_disks("a1");
    site.put_test_file(1);
    until_backed_up(&site, &[1]);
    site.put("later", b"later");
    until_backed_up(&site, &[1]);
    site.stop(1);
    fs::remove_dir_all(site.path("m1/metadata-1")).unwrap();

    let path = site.path(&format!("a1/backups/{}", newest_backup(&site, 1).unwrap()));
    let mut bytes = fs::read(&path).unwrap();
    let in_last_entries = bytes.len() - 100;
    bytes[in_last_entries] ^= 1;
    fs::write(&path, bytes).unwrap();
    site.start(1);

    let line = "meta recover --recovery-key recovery.key";
    let refusal = site.run(1, line).fails(6, "cannot be restored");
    let (_, advice) = refusal.stdout.split_once("--until ").expect("the advice");
    let (entry, _) = advice.split_once(' ').unwrap();
    site.run(1, &format!("{line} --from storage-1 --until {entry} --allow-older")).succeeds();
    site.check_test_file(1);
}

/// Tests guarantee 165 (`docs/reference/guarantees.md`).
#[test]
fn a_new_machine_needs_only_the_recovery_key_and_one_address() {
    let site = Site::with_three_machines();
    site.put_test_file(1);
    until_backed_up(&site, &[1, 2, 3]);
    for machine in 1..=3 {
        site.stop(machine);
        fs::remove_dir_all(site.path(&format!("m{machine}/metadata-{machine}"))).unwrap();
    }
    for machine in 1..=3 {
        site.start(machine);
    }

    // Stopping the machines one by one has written entries that only some backups have.
    let address = site.address(9);
    let line = format!(
        "meta recover --recovery-key recovery.key --lost metadata-1,metadata-2,metadata-3 \
         --address {address} --storage {}:7002 --client-file new.toml",
        site.address(2)
    );
    let output = site.recover_as_advised(9, &line);
    assert!(output.contains("recovered 1 file") && !output.contains("warning"), "{output}");

    site.start(9);
    for machine in 1..=3 {
        site.run(machine, &format!("set-address --metadata {address}:7001")).succeeds();
    }
    site.check_test_file(1);
}

/// A thief with an administrator's key can get such a key, and a recovery forgets it.
#[tokio::test]
async fn a_metadata_key_that_is_no_members_gets_no_backup() {
    let site = Site::with_disks("a1");
    site.join(2, &site.invite("metadata"), "--data a2").succeeds();
    until_backed_up(&site, &[1]);

    let file = |name: &str| site.path(&format!("m2/{name}"));
    let identity =
        Identity::load(&file("ca.pem"), &file("metadata-2.pem"), &file("metadata-2.key"));
    let stranger = TestPeer::with_identity(identity.unwrap());
    let address = format!("{}:7002", site.address(1)).parse().unwrap();
    let holder = Destination { address, role: Role::Storage, node: None };

    let refusal = Some(CallError::Refused(Refusal::NotPermitted));
    let download = DownloadBackup { id: newest_backup(&site, 1).unwrap(), offset: 0 };
    assert_eq!(stranger.call(&holder, &ListBackups {}).await.err(), refusal);
    assert_eq!(stranger.call(&holder, &download).await.err(), refusal);
}

/// A member may download backups, but not with a revoked key, even if no leader is left to ask.
#[tokio::test]
async fn a_revoked_metadata_key_gets_no_backup() {
    let site = Site::with_three_machines();
    until_backed_up(&site, &[1]);

    let file = |name: &str| site.path(&format!("m3/{name}"));
    let load = || Identity::load(&file("ca.pem"), &file("metadata-3.pem"), &file("metadata-3.key"));
    let [member, thief] =
        [load(), load()].map(|identity| TestPeer::with_identity(identity.unwrap()));
    let address = format!("{}:7002", site.address(1)).parse().unwrap();
    let holder = Destination { address, role: Role::Storage, node: None };
    site.stop(3);
    wait_until("a leader is elected", || site.admin("nodes").code == 0);
    assert!(member.call(&holder, &ListBackups {}).await.is_ok());

    let saved_list = || fs::read(site.path("a1/revocations")).ok();
    let old_list = saved_list();
    site.admin("certs revoke m3/metadata-3.pem").succeeds();
    wait_until("the storage node has saved the revocation", || saved_list() != old_list);
    site.stop(2);

    // Try the connection from before the revocation, and a new one after a restart.
    let download = DownloadBackup { id: newest_backup(&site, 1).unwrap(), offset: 0 };
    assert!(member.call(&holder, &download).await.is_err());
    site.stop(1);
    site.start(1);
    site.run(1, "meta recover --dry-run").succeeds();

    let refusal = Some(UnreachableReason::OwnCertificate(CertificateFault::Revoked).into());
    assert_eq!(thief.call(&holder, &ListBackups {}).await.err(), refusal);
    assert_eq!(thief.call(&holder, &download).await.err(), refusal);
}

#[test]
fn the_advice_warns_of_a_forgery_also_if_a_node_is_silent() {
    let site = Site::with_disks("a1 b1");
    until_backed_up(&site, &[1]);
    site.stop(1);
    fs::remove_dir_all(site.path("m1/metadata-1")).unwrap();
    fs::remove_dir_all(site.path("b1")).unwrap();
    site.start(1);

    let refusal = site.run(1, "meta recover --recovery-key recovery.key");
    assert!(refusal.code == 6 && refusal.stderr.contains("may have been stolen"), "{refusal:?}");
}

/// Tests guarantee A72 (`docs/reference/guarantees.md`).
#[test]
fn a_disk_image_from_before_a_discard_keeps_the_files_of_its_backup() {
    let site = Site::with_disks("a1");
    site.admin("meta backup outdated").succeeds();
    site.put_test_file(1);
    until_backed_up(&site, &[1]);
    let destroy_metadata = || {
        site.stop(1);
        fs::remove_dir_all(site.path("m1/metadata-1")).unwrap();
    };

    // Only the image has the backup with the file.
    destroy_metadata();
    let mut copy = Command::new("cp");
    assert!(copy.arg("-a").args([site.path("a1"), site.path("image")]).status().unwrap().success());
    let newest = newest_backup(&site, 1).unwrap();
    fs::remove_dir_all(site.path("a1/backups")).unwrap();
    site.start(1);
    let line = "meta recover --recovery-key recovery.key --allow-older";
    site.run(1, &format!("{line} --from outdated")).succeeds();
    wait_until("the discard succeeds", || site.admin("meta discard-unknown -y").code == 0);

    site.stop(1);
    fs::remove_dir_all(site.path("a1")).unwrap();
    fs::rename(site.path("image"), site.path("a1")).unwrap();
    site.start(1);
    site.problem("backups_not_recovered");
    // Give the inventory, which follows each start, the time to delete something.
    #[allow(clippy::disallowed_methods, reason = "nothing shows that a deletion will not come")]
    std::thread::sleep(Duration::from_secs(3));

    destroy_metadata();
    site.start(1);
    site.run(1, &format!("{line} --from storage-1:{newest}")).succeeds();
    site.check_test_file(1);
}

#[test]
fn a_change_that_protects_data_is_backed_up_at_once() {
    let site = Site::with_disks("a1");
    wait_until("there is a backup", || newest_backup(&site, 1).is_some());

    let entry = site.json("status")["leader"]["applied_index"].as_u64();
    site.admin("settings set delete_grace_ms=48h").succeeds();
    wait_until("the backup has the change", || {
        newest_backup(&site, 1).map(|backup| backup.entry) > entry
    });
}
