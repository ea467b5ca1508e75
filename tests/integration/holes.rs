//! Tests that uploads and downloads keep the holes of sparse files.

use dfs_tests::cluster::{Cluster, bytes};
use rustix::fs::{SeekFrom, seek};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

const MIB: u64 = 1 << 20;
/// Nobody reads this many zeros within the time limit of a test.
const SIZE: u64 = 1 << 40;

/// Creates a file of [`SIZE`] bytes with these offsets and lengths of data.
fn sparse(path: &Path, data: &[(u64, u64)]) {
    let file = File::create(path).unwrap();
    data.iter().for_each(|&(offset, length)| file.write_all_at(&bytes(length as usize, offset), offset).unwrap());
    file.set_len(SIZE).unwrap();
}

/// Returns the size of a file, and its data by offsets.
fn content(path: &Path) -> (u64, Vec<(u64, Vec<u8>)>) {
    let (file, mut data, mut next) = (File::open(path).unwrap(), Vec::new(), 0);
    while let Ok(start) = seek(&file, SeekFrom::Data(next)) {
        next = seek(&file, SeekFrom::Hole(start)).unwrap();
        let mut bytes = vec![0; (next - start) as usize];
        file.read_exact_at(&mut bytes, start).unwrap();
        data.push((start, bytes));
    }
    (file.metadata().unwrap().len(), data)
}

#[test]
fn a_tree_keeps_its_holes_and_is_compared_without_reading_them() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let (source, copy) = (scratch.path().join("source"), scratch.path().join("copy"));
    fs::create_dir(&source).unwrap();
    sparse(&source.join("image"), &[(0, 4096), (MIB, MIB), (SIZE / 2, MIB / 2)]);
    sparse(&source.join("last"), &[(SIZE - 4096, 4096)]);
    sparse(&source.join("none"), &[]);
    let (from, to) = (source.to_str().unwrap(), copy.to_str().unwrap());
    let upload = ["upload", "-r", from, "-n", "holes", "--chunk-size=1MiB", "--overwrite", "--checksum", "--json"];
    let download = ["download", "-r", "holes", "-o", to, "--json"];
    let unchanged = |arguments: &[&str]| cluster.run(arguments).succeeds().stdout.matches(r#":"unchanged""#).count();
    assert_eq!([&upload[..], &download, &upload, &download].map(unchanged), [0, 0, 3, 3]);
    // A byte in a hole is a difference like any other.
    let change = |path: &Path| File::options().write(true).open(path).unwrap().write_all_at(b"x", SIZE / 4).unwrap();
    change(&copy.join("image"));
    change(&source.join("none"));
    assert_eq!([&upload[..], &download].map(unchanged), [2, 1]);
    for name in ["image", "last", "none"] {
        assert!(content(&copy.join(name)) == content(&source.join(name)), "{name}");
    }
    cluster.run(&["delete", "-r", "holes/", "--yes"]).succeeds();
}

#[test]
fn a_download_resumes_after_a_hole() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let (source, copy) = (scratch.path().join("source"), scratch.path().join("copy"));
    sparse(&source, &[(MIB, MIB / 2), (8 * MIB, 2 * MIB)]);
    cluster.run(&["upload", "-f", source.to_str().unwrap(), "-n", "resumed-hole", "--chunk-size=1MiB"]).succeeds();
    // The limit on the size of files ends the first download in the second chunk.
    let mut limited = dfs_tests::cluster::build("bash");
    let script = r#"trap '' XFSZ; ulimit -f 9000; exec "$0" download -n resumed-hole -o "$1""#;
    limited.args(["-c", script, dfs_tests::cluster::this_build()]).arg(&copy).env("DFS_CLUSTER", cluster.path());
    assert!(!limited.output().unwrap().status.success());
    let resumed = cluster.json(&["download", "-n", "resumed-hole", "-o", copy.to_str().unwrap()]);
    assert_eq!(resumed["resumed_bytes"], 8 * MIB + MIB / 2);
    assert!(content(&copy) == content(&source));
    cluster.run(&["delete", "-n", "resumed-hole"]).succeeds();
}
