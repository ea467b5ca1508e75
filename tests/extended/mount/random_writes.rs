//! Scattered writes with `fsync`, as databases and disk images make them.

use dfs_tests::cluster::{bytes, wait_until};
use dfs_tests::mount::{MIB, Mounted};
use dfs_tests::needs;
use std::fs::{self, File};

use std::collections::BTreeMap;
use std::os::unix::fs::{FileExt, MetadataExt};

const BLOCK: usize = 4096;

fn stat(mount: &Mounted) -> serde_json::Value {
    mount.cluster.json(&["stat", "--name", &format!("{}/f", mount.prefix)])
}

/// Returns the size of each blob that the file `f` uses.
fn blobs(mount: &Mounted) -> BTreeMap<String, u64> {
    let mut blobs = BTreeMap::new();
    for group in stat(mount)["groups"].as_array().unwrap() {
        let chunks = group["chunks"].as_array().unwrap().iter();
        *blobs.entry(group["blob"].to_string()).or_default() +=
            chunks.map(|chunk| chunk["size_bytes"].as_u64().unwrap()).sum::<u64>();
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
    // An odd factor gives each number another block.
    let offset = |number: usize| (number * 1_000_003 % (1 << 21) * BLOCK) as u64;
    for round in 0..ROUNDS {
        for number in round * WRITES..(round + 1) * WRITES {
            file.write_all_at(&[number as u8 | 1; BLOCK], offset(number)).unwrap();
        }
        file.sync_all().unwrap();
    }
    let (written, blobs) = ((ROUNDS * WRITES * BLOCK) as u64, blobs(&mount));
    assert_eq!((blobs.values().sum::<u64>(), file.metadata().unwrap().blocks() * 512), (written, written));
    assert!(blobs.len() >= ROUNDS && blobs.values().all(|size| *size <= (WRITES * BLOCK) as u64), "{blobs:?}");
    let other = mount.again(&[]);
    let file = File::open(other.path("f")).unwrap();
    for number in (0..ROUNDS * WRITES).step_by(97) {
        let mut read = [0; BLOCK];
        file.read_exact_at(&mut read, offset(number)).unwrap();
        assert!(read == [number as u8 | 1; BLOCK], "block {number}");
    }
}

#[test]
fn a_file_that_is_overwritten_again_and_again_keeps_about_twice_its_size_stored() {
    needs!();
    let mount = Mounted::shared();
    let mut content = bytes(2 * MIB, 1);
    fs::write(mount.path("f"), &content).unwrap();
    let file = File::options().write(true).open(mount.path("f")).unwrap();
    // Each round leaves a block of the one before.
    for round in 1..=20 {
        let range = round * BLOCK..round * BLOCK + MIB;
        content[range.clone()].copy_from_slice(&bytes(MIB, round as u64 + 1));
        file.write_all_at(&content[range.clone()], range.start as u64).and_then(|()| file.sync_all()).unwrap();
    }
    drop(file);
    wait_until("the sparse blobs are rewritten", || blobs(&mount).values().sum::<u64>() <= 5 * MIB as u64);
    assert!(mount.stored("f") == content);
}

#[test]
fn scattered_writes_are_merged_in_the_background_and_change_no_revision() {
    needs!();
    let mount = Mounted::shared();
    let mut content = bytes(MIB, 1);
    fs::write(mount.path("f"), &content).unwrap();
    let file = File::options().write(true).open(mount.path("f")).unwrap();
    // More than one commit can have.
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
