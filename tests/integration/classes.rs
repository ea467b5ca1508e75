//! Tests SSDs beside HDDs.

use dfs_tests::cluster::{bytes, wait_until};
use dfs_tests::site::Site;

/// Waits until the storage nodes have these classes and numbers of chunks.
fn until_stored(site: &Site, expected: &[(&str, u64)]) {
    wait_until(&format!("the disks are {expected:?}"), || {
        let nodes = site.json("nodes");
        let disks = nodes["storage"].as_array().unwrap().iter();
        disks
            .map(|disk| (disk["class"].as_str(), disk["chunks"].as_u64()))
            .eq(expected.iter().map(|(class, chunks)| (Some(*class), Some(*chunks))))
    });
}

/// Tests guarantee A237 (`docs/reference/guarantees.md`).
#[test]
fn small_files_go_to_ssds_and_large_ones_to_hdds_unless_their_directory_has_a_class() {
    let site = Site::with_disks("a b");
    site.until_nodes_healthy(1, 2);
    site.admin("settings set replication=1").succeeds();
    site.admin("mkdir d").succeeds();

    // The test's directories share a disk, which can have either class.
    site.run(1, "disks class a ssd").succeeds();
    site.run(1, "disks class b ssd").succeeds();
    until_stored(&site, &[("ssd", 0), ("ssd", 0)]);
    site.admin("class d hdd").fails(6, "the cluster has no HDDs");
    assert!(site.admin("class d nvme").stderr.contains("ssd, hdd, auto"));
    site.run(1, "disks class c hdd").fails(3, "not one of this machine's disks");

    site.run(1, "disks class b hdd").succeeds();
    until_stored(&site, &[("ssd", 0), ("hdd", 0)]);
    site.until_nodes_healthy(1, 2);

    site.put("d/small", b"content");
    site.put("other", b"content");
    until_stored(&site, &[("ssd", 2), ("hdd", 0)]);
    site.put("d/large", &bytes(2 << 20, 1));
    let large_chunks = site.json("stat d/large")["chunks"].as_u64().unwrap();
    until_stored(&site, &[("ssd", 2), ("hdd", large_chunks)]);

    // While rebalancing is off, the small file stays on the wrong class.
    site.admin("settings set rebalance_mib_per_s=0").succeeds();
    site.admin("class d/small hdd").fails(6, "only a directory has a class");
    assert_eq!(site.json("class d hdd")["changed_bytes"], 7);
    assert_eq!(site.admin("class d").succeeds().stdout, "hdd\n");
    assert_eq!(site.json("df")["classes"][0]["wrong_class_bytes"], 7);
    for (command, text) in [
        ("df", "7 B stay on SSDs, because rebalancing is off"),
        ("status", "hdd: 1 disk"),
        ("why d/small", "it prefers HDDs, but uses storage-1"),
    ] {
        wait_until(text, || site.admin(command).stdout.contains(text));
    }

    site.admin("settings set rebalance_mib_per_s=32").succeeds();
    until_stored(&site, &[("ssd", 1), ("hdd", large_chunks + 1)]);
    assert_eq!(site.admin("cat d/small").succeeds().stdout, "content");
    assert_eq!(site.json("class d --inherit")["class"], "auto");
}
