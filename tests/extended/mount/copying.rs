//! Tests that copies within a mount move no bytes, and that programs can find holes.

use super::model::{copy, map, open};
use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::fault::flip_bits;
use dfs_tests::mount::{MIB, Mounted};
use dfs_tests::needs;
use dfs_tests::s3::S3;
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

/// One MiB, as a file offset.
const M: u64 = MIB as u64;

/// Returns the bytes that a mount has exchanged with the kernel, not counting its sockets.
fn moved_bytes(mount: &Mounted) -> u64 {
    let counts = fs::read_to_string(format!("/proc/{}/io", mount.process.id())).unwrap();
    // Add up the lines `rchar` and `wchar`.
    counts
        .lines()
        .filter_map(|line| line.split_once("char: "))
        .map(|(_, count)| count.parse::<u64>().unwrap())
        .sum()
}

/// Copies within a mount share the stored data, so almost no bytes pass through the kernel.
#[test]
fn a_copy_moves_no_bytes() {
    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &[]);
    let content = bytes(3 * MIB, 1);
    let other = mount.mount_again(&[]);
    fs::write(other.path("source"), &content).unwrap();
    fs::write(other.path("old"), b"replaced").unwrap();

    let before = moved_bytes(&mount);
    for name in ["new", "old"] {
        fs::copy(mount.path("source"), mount.path(name)).unwrap();
    }

    // Copy ranges while the files have buffered writes. `copy` takes the source and its offset, the
    // target and its offset, and the length.
    let source = open(&mount.path("source")).unwrap();
    let file = open(&mount.path("parts")).unwrap();
    file.write_all_at(b"unstored", 0).unwrap();
    copy(&source, 7, &file, 2, M).unwrap();
    copy(&file, 1, &file, 2 * M, M).unwrap();
    source.write_all_at(b"unstored", 3 * M - 8).unwrap();
    // Write through the other mount, so that this mount's cached view of the file is stale.
    open(&other.path("parts")).unwrap().write_all_at(b"end", 5 * M).unwrap();
    copy(&source, 2 * M, &file, 3 * M, 9 * M).unwrap();
    assert!(moved_bytes(&mount) - before < M / 8);

    // The copies outlive their source.
    other.run(r#"rm source; "$DFS" purge --yes --name "$PREFIX/source""#);
    assert!(mount.stored("new") == content && mount.stored("old") == content);

    // Replay the same writes and copies in memory, to get the expected content.
    let mut parts = [b"un", &content[7..][..MIB]].concat();
    parts.resize(2 * MIB, 0);
    parts.extend_from_within(1..=MIB);
    parts.extend([&content[2 * MIB..3 * MIB - 8], b"unstored", &vec![0; MIB], b"end"].concat());
    assert!(mount.stored("parts") == parts && fs::read(mount.path("parts")).unwrap() == parts);
}

#[test]
fn holes_are_found_before_and_after_changes_are_stored() {
    needs!();
    let mount = Mounted::shared();
    let file = open(&mount.path("f")).unwrap();
    // Store a file of 10 MiB that has data only in its second MiB. `M` is one MiB.
    file.write_all_at(&bytes(MIB, 1), M)
        .and_then(|()| file.set_len(10 * M))
        .and_then(|()| file.sync_all())
        .unwrap();

    // Punch a hole of 20 bytes, write in two places, and fill one page through a mapping.
    fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, M + 10, 20).unwrap();
    file.write_all_at(b"more", 2 * M).and_then(|()| file.write_all_at(b"far", 4 * M)).unwrap();
    let mut mapping = map(&file, 6 * M, 4096).unwrap();
    mapping.fill(1);

    // Check once while the changes are only buffered in the mount, and again after `fsync`.
    for _ in 0..2 {
        let mut data_ranges = Vec::new();
        let mut offset = 0;
        while let Ok(start) = seek(&file, SeekFrom::Data(offset)) {
            offset = seek(&file, SeekFrom::Hole(start)).unwrap();
            data_ranges.push(start..offset);
        }
        assert_eq!(
            data_ranges,
            [M..M + 10, M + 30..2 * M + 4, 4 * M..4 * M + 3, 6 * M..6 * M + 4096]
        );
        assert_eq!(
            [9 * M, 10 * M].map(|position| seek(&file, SeekFrom::Hole(position))),
            [Ok(9 * M), Err(Errno::NXIO)]
        );
        assert!((M..2 * M).contains(&(file.metadata().unwrap().blocks() * 512)));
        file.sync_all().unwrap();
    }
}

#[test]
fn cp_skips_the_holes_of_a_large_file() {
    needs!();
    let mount = Mounted::shared();
    mount.run("printf first >f; truncate -s 2G f; printf middle >>f; truncate -s 4G f");

    // Copying the 4 GiB file twice must pass less than 8 MiB between the kernel and the mount.
    let before = moved_bytes(&mount);
    mount.run(
        r#"cp f g; cp g "$LOCAL/g"; is 4294967296 stat -c %s g; is first head -c 5 "$LOCAL/g""#,
    );
    assert!(moved_bytes(&mount) - before < 8 * M);

    mount.run(r#"is middle dd if="$LOCAL/g" bs=1 skip=2G count=6 status=none; rm f g"#);
}

/// An image has more ranges than one commit can list, and its copies cannot share its blob.
///
/// The quota has space for the data of the copies, but not for any of their holes.
#[test]
fn copies_and_restores_into_another_quota_keep_all_holes() {
    needs!("python3");
    let script = r#"mkdir from to; $DFS quota $PREFIX/to --bytes 1MiB; $DFS quota $PREFIX/from --bytes 1MiB
        python3 -c "if True:
            import os
            image = os.open('from/image', os.O_RDWR | os.O_CREAT)
            for block in range(4200): os.pwrite(image, b'%8d' % block, block * 1024)
            os.ftruncate(image, 8 << 20); os.fsync(image); os.pwrite(image, b'edit', 0); os.fsync(image)
            copy = os.open('to/range', os.O_RDWR | os.O_CREAT); os.pwrite(copy, b'in a hole', 100)
            while os.copy_file_range(image, copy, 1 << 30): pass
            os.fsync(copy)"
        $DFS cp $PREFIX/from/image $PREFIX/to/copy; $DFS snapshot create $PREFIX/from s
        report=$($DFS snapshot restore $PREFIX/from s --to $PREFIX/to/restored --json)
        [[ $report == *'"settings":["quota"]'* && $report == *'"not_restored":["grants"'* ]]
        for name in range copy restored/image; do $DFS cat $PREFIX/to/$name | cmp - from/image; done
        rm from/image; report=$($DFS snapshot restore $PREFIX/from s --yes --no-undo 2>&1)
        [[ $report == *'does not bring back: grants'* ]]; is s ls from/.snapshots"#;
    Mounted::new(Cluster::start(1, 1), &[]).run(script);
}

#[test]
fn no_copy_shares_data_that_is_known_to_be_lost() {
    let s3 = S3::start(1, 1, 1);
    let run = |line: &str| s3.cluster.run(&line.split(' ').collect::<Vec<_>>());
    let content = bytes(300_000, 109);
    s3.put("/vault").send().succeeds();
    s3.cluster.put("vault/lost", &content);
    s3.cluster.put("vault/other", b"old");
    run("cp vault/lost vault/good").succeeds();
    run("snapshot create vault before").succeeds();
    for name in ["/vault/good", "/vault/other"] {
        s3.put(name).body("new").send().succeeds();
    }

    assert!(flip_bits(&s3.cluster, "storage-1", &content[1000..1032]) > 0);
    run("get --verify-only vault/lost").fails(7, "is damaged");
    wait_until("the leader knows the loss", || {
        run("cp --overwrite vault/lost vault/probe").code == 7
    });

    let copy = s3.put("/vault/good").header("x-amz-copy-source", "/vault/lost");
    assert!(copy.send().status >= 500);

    // A restore skips the lost file, and restores the others.
    let restore = run("snapshot restore vault before --yes");
    assert!(restore.code != 0 && restore.stderr.contains("its data is lost"), "{restore:?}");
    assert!(s3.cluster.get("vault/good") == b"new");
    assert!(s3.cluster.get("vault/other") == b"old");

    let mount = Mounted::start(Arc::clone(&s3.cluster), "vault".into(), &[]);
    mount.run("fails Input/output cp lost copy");
}
