//! Uses encryption, classes, erasure coding, a mirror, sign-on and the console through a recovery.

use super::Browser;
use dfs_tests::cluster::{TIMEOUT, bytes, wait_until, wait_within};
use dfs_tests::provider::IdentityProvider;
use dfs_tests::site::Site;
use serde_json::json;
use std::fs;

/// Starts three encrypted machines, each with one SSD and two HDDs. The first has the console.
fn start_site(console: &str) -> Site {
    let site = Site::new();
    let (host, address) = (site.host(1), site.address(1));
    let gateway = format!("--s3-listen {address}:9000 --console {console}");
    site.run(1, &format!("init --data a1 b1 c1 --same-disk --encrypt {host} {gateway}")).succeeds();

    for machine in 1..=3 {
        if machine > 1 {
            let disks = format!("--data a{machine} b{machine} c{machine} --same-disk");
            site.join(machine, &site.invite("metadata"), &disks).succeeds();
        }
        for (disk, class) in [("a", "ssd"), ("b", "hdd"), ("c", "hdd")] {
            site.run(machine, &format!("disks class {disk}{machine} {class}")).succeeds();
        }
        site.start(machine);
        site.until_nodes_healthy(machine.into(), 3 * usize::from(machine));
    }

    site.admin("settings set heartbeat_interval_ms=500ms backup_interval_ms=1s").succeeds();
    site.admin("erasure on --yes").succeeds();
    site.admin("settings set erasure_after_ms=0s").succeeds();
    site
}

#[test]
fn all_features_work_together_before_and_after_a_recovery() {
    let accounts = json!({ "1001": { "preferred_username": "alice" } });
    let Some(provider) = IdentityProvider::start(&accounts) else { return };
    let Some(mut browser) = Browser::start() else { return };
    // The provider redirects only to 127.0.0.1. Local clusters use higher ports.
    let console = format!("127.0.0.1:{}", 18_000 + std::process::id() % 1000);
    let (site, standby) = (start_site(&console), Site::with_disks("a1"));

    fs::write(site.path("secret"), "client-secret").unwrap();
    let (issuer, authority) = (&provider.issuer, provider.authority());
    let options = "--client-id dfs --anyone --home --console --client-secret-file secret";
    site.admin(&format!("sign-on add --issuer {issuer} --ca {} {options}", authority.display()))
        .succeeds();

    let console = format!("http://{console}");
    browser.sign_in_at(&console, &provider, "1001");
    let files =
        [("large", bytes(9 << 20, 1)), ("small", bytes(100, 2)), ("later", bytes(5 << 20, 3))];
    let upload = |browser: &mut Browser, (name, content): &(&str, Vec<u8>)| {
        fs::write(site.path(name), content).unwrap();
        browser.open("start");
        browser.drop_files(&[site.path(name)]);
        browser.see("Uploaded 1 of 1");
    };
    let until_mirrored = |(name, content): &(&str, Vec<u8>)| {
        wait_within(3 * TIMEOUT, "the mirror has the file", || {
            standby.admin(&format!("get copy/.snapshots/latest/{name} {name}")).code == 0
        });
        assert!(fs::read(standby.path(name)).unwrap() == *content);
    };
    upload(&mut browser, &files[0]);
    upload(&mut browser, &files[1]);

    let invitation = site.admin("mirror allow home/alice standby").succeeds().stdout;
    standby
        .run(1, &format!("mirror add copy --every 2s --allow-unencrypted --from {invitation}"))
        .succeeds();
    until_mirrored(&files[1]);
    wait_within(3 * TIMEOUT, "the large file is erasure coded", || {
        site.json("erasure status")["coded_bytes"].as_u64() > Some(0)
    });

    let entry = site.json("status")["leader"]["applied_index"].as_u64().unwrap();
    wait_until("a backup has the mirror", || {
        let disks = ["a1", "b1", "c1", "a2", "b2", "c2", "a3", "b3", "c3"];
        disks.iter().filter_map(|disk| site.newest_backup(disk)).any(|backup| backup.entry >= entry)
    });

    // Lose all metadata. Only the encrypted backups on the data disks are left.
    for machine in 1..=3 {
        site.stop(machine);
        fs::remove_dir_all(site.path(&format!("m{machine}/metadata-{machine}"))).unwrap();
    }
    (1..=3).for_each(|machine| site.start(machine));
    let recover = "meta recover --recovery-key recovery.key --lost metadata-2,metadata-3";
    site.recover_as_advised(1, recover);
    for machine in [2, 3] {
        site.run(machine, &format!("disks replace metadata-{machine}")).succeeds();
    }
    site.until_nodes_healthy(3, 9);
    site.admin("mirror confirm home/alice").succeeds();

    browser.open("files");
    browser.see("You are signed out");
    wait_until("the console has a leader", || {
        browser.open(&console);
        browser.text().contains("Continue with")
    });
    browser.sign_in_at(&console, &provider, "1001");
    for (name, content) in &files[..2] {
        browser.open(&format!("file?name=home/alice/{name}"));
        browser.click("Download");
        let path = browser.downloads().join(name);
        wait_until("the download", || fs::read(&path).is_ok_and(|bytes| bytes == *content));
    }
    upload(&mut browser, &files[2]);

    // The backup may be older than the mirror's last snapshot. For that, the manual advises a resync.
    standby.run(1, "mirror resync copy").succeeds();
    until_mirrored(&files[2]);
}
