//! Tests scattered writes with `fsync`, which are typical of databases and disk images.

use dfs_tests::cluster::{bytes, wait_until};
use dfs_tests::mount::{MIB, Mounted};
use dfs_tests::needs;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};

const BLOCK: usize = 4096;

/// Returns the JSON output of `stat` for the file `f`.
fn stat(mount: &Mounted) -> serde_json::Value {
    mount.cluster.json(&["stat", "--name", &format!("{}/f", mount.prefix)])
}

/// Returns the size of each blob that the file `f` uses.
fn blobs(mount: &Mounted) -> BTreeMap<String, u64> {
    let mut blobs = BTreeMap::new();
    for group in stat(mount)["groups"].as_array().unwrap() {
        let chunks = group["chunks"].as_array().unwrap().iter();
        let group_bytes: u64 = chunks.map(|chunk| chunk["size_bytes"].as_u64().unwrap()).sum();
        *blobs.entry(group["blob"].to_string()).or_default() += group_bytes;
    }
    blobs
}

#[test]
fn an_fsync_uploads_only_what_was_written_however_large_and_old_the_file_is() {
    needs!();
    const ROUNDS: usize = 20;
    const WRITES: usize = 256;
    let mount = Mounted::shared();
    let file = File::create_new(mount.path("f")).unwrap();
    file.set_len(8 << 30).and_then(|()| file.sync_all()).unwrap();

    // Scatter the writes over the file's 2^21 blocks. The factor is odd, so no block is written
    // twice.
    let offset = |number: usize| (number * 1_000_003 % (1 << 21) * BLOCK) as u64;
    for round in 0..ROUNDS {
        for number in round * WRITES..(round + 1) * WRITES {
            file.write_all_at(&[number as u8 | 1; BLOCK], offset(number)).unwrap();
        }
        file.sync_all().unwrap();
    }

    // The cluster stores exactly the written bytes, and no upload (blob) is larger than one round.
    let written_bytes = (ROUNDS * WRITES * BLOCK) as u64;
    let blobs = blobs(&mount);
    assert_eq!(
        (blobs.values().sum::<u64>(), file.metadata().unwrap().blocks() * 512),
        (written_bytes, written_bytes)
    );
    assert!(
        blobs.len() >= ROUNDS && blobs.values().all(|size| *size <= (WRITES * BLOCK) as u64),
        "{blobs:?}"
    );

    let other_mount = mount.mount_again(&[]);
    let file = File::open(other_mount.path("f")).unwrap();
    for number in (0..ROUNDS * WRITES).step_by(97) {
        let mut block = [0; BLOCK];
        file.read_exact_at(&mut block, offset(number)).unwrap();
        assert!(block == [number as u8 | 1; BLOCK], "block {number}");
    }
}

#[test]
fn a_file_that_is_overwritten_again_and_again_keeps_about_twice_its_size_stored() {
    needs!();
    let mount = Mounted::shared();
    let mut content = bytes(2 * MIB, 1);
    fs::write(mount.path("f"), &content).unwrap();
    let file = File::options().write(true).open(mount.path("f")).unwrap();

    // Each round overwrites all but one block of the previous round, which keeps that round's blob
    // in use.
    for round in 1..=20 {
        let range = round * BLOCK..round * BLOCK + MIB;
        content[range.clone()].copy_from_slice(&bytes(MIB, round as u64 + 1));
        file.write_all_at(&content[range.clone()], range.start as u64)
            .and_then(|()| file.sync_all())
            .unwrap();
    }
    drop(file);

    wait_until("the sparse blobs are rewritten", || {
        blobs(&mount).values().sum::<u64>() <= 5 * MIB as u64
    });
    assert!(mount.stored("f") == content);
}

#[test]
fn scattered_writes_are_merged_in_the_background_and_change_no_revision() {
    needs!();
    let mount = Mounted::shared();
    let mut content = bytes(MIB, 1);
    fs::write(mount.path("f"), &content).unwrap();
    let file = File::options().write(true).open(mount.path("f")).unwrap();

    // Make more separate writes than fit into one commit. Each one-byte write adds two extents,
    // about 8,400 in all.
    for offset in (0..4200).map(|number| number * 13) {
        content[offset] ^= 1;
        file.write_all_at(&content[offset..=offset], offset as u64).unwrap();
    }
    file.sync_all().unwrap();

    let before = stat(&mount);
    wait_until("the range is merged", || stat(&mount)["extents"].as_u64().unwrap() < 8192);
    let after = stat(&mount);
    assert_eq!([&after["revision"], &after["changed"]], [&before["revision"], &before["changed"]]);
    assert!(mount.stored("f") == content);
}
