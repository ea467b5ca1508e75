//! Tests that uploads and downloads keep the holes of sparse files.

use dfs_tests::cluster::{Cluster, bytes};
use rustix::fs::{SeekFrom, seek};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

const MIB: u64 = 1 << 20;
/// The size of the sparse files. A test that read their holes would time out.
const SIZE: u64 = 1 << 40;

/// Creates a sparse file of [`SIZE`] bytes. `data` has the offset and length of each range to fill.
fn create_sparse(path: &Path, data: &[(u64, u64)]) {
    let file = File::create(path).unwrap();
    for &(offset, length) in data {
        file.write_all_at(&bytes(length as usize, offset), offset).unwrap();
    }
    file.set_len(SIZE).unwrap();
}

/// The content of a sparse file, without its holes.
#[derive(PartialEq)]
struct SparseContent {
    size: u64,
    /// The offset and the bytes of each range of data.
    data: Vec<(u64, Vec<u8>)>,
}

/// Reads a sparse file, and skips its holes.
fn content(path: &Path) -> SparseContent {
    let file = File::open(path).unwrap();

    let mut data = Vec::new();
    let mut hole_start = 0;
    while let Ok(start) = seek(&file, SeekFrom::Data(hole_start)) {
        hole_start = seek(&file, SeekFrom::Hole(start)).unwrap();
        let mut bytes = vec![0; (hole_start - start) as usize];
        file.read_exact_at(&mut bytes, start).unwrap();
        data.push((start, bytes));
    }

    SparseContent { size: file.metadata().unwrap().len(), data }
}

#[test]
fn a_tree_keeps_its_holes_and_is_compared_without_reading_them() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let source = scratch.path().join("source");
    let copy = scratch.path().join("copy");
    fs::create_dir(&source).unwrap();
    // Each file has 1 TiB. The pairs are the offsets and lengths of its data.
    create_sparse(&source.join("image"), &[(0, 4096), (MIB, MIB), (SIZE / 2, MIB / 2)]);
    create_sparse(&source.join("last"), &[(SIZE - 4096, 4096)]);
    create_sparse(&source.join("none"), &[]);

    let from = source.to_str().unwrap();
    let to = copy.to_str().unwrap();
    let upload = [
        "upload",
        "-r",
        from,
        "-n",
        "holes",
        "--chunk-size=1MiB",
        "--overwrite",
        "--checksum",
        "--json",
    ];
    let download = ["download", "-r", "holes", "-o", to, "--json"];
    let count_unchanged = |arguments: &[&str]| {
        cluster.run(arguments).succeeds().stdout.matches(r#":"unchanged""#).count()
    };
    // The first upload and download transfer all three files, and the second ones skip them.
    assert_eq!([&upload[..], &download, &upload, &download].map(count_unchanged), [0, 0, 3, 3]);

    // A byte written into a hole counts as a change. The upload sends `none` again, and the
    // download then fetches `none` and `image`.
    let change = |path: &Path| {
        File::options().write(true).open(path).unwrap().write_all_at(b"x", SIZE / 4).unwrap()
    };
    change(&copy.join("image"));
    change(&source.join("none"));
    assert_eq!([&upload[..], &download].map(count_unchanged), [2, 1]);
    for name in ["image", "last", "none"] {
        assert!(content(&copy.join(name)) == content(&source.join(name)), "{name}");
    }

    cluster.run(&["delete", "-r", "holes/", "--yes"]).succeeds();
}

#[test]
fn a_download_resumes_after_a_hole() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let source = scratch.path().join("source");
    let copy = scratch.path().join("copy");
    create_sparse(&source, &[(MIB, MIB / 2), (8 * MIB, 2 * MIB)]);
    cluster
        .run(&["upload", "-f", source.to_str().unwrap(), "-n", "resumed-hole", "--chunk-size=1MiB"])
        .succeeds();

    // Limit the file size, so that the first download fails in the second chunk.
    let mut shell = dfs_tests::cluster::build("bash");
    let script = r#"trap '' XFSZ; ulimit -f 9000; exec "$0" download -n resumed-hole -o "$1""#;
    shell
        .args(["-c", script, dfs_tests::cluster::this_build()])
        .arg(&copy)
        .env("DFS_CLUSTER", cluster.path());
    assert!(!shell.output().unwrap().status.success());

    let report = cluster.json(&["download", "-n", "resumed-hole", "-o", copy.to_str().unwrap()]);
    // The first 1 MiB chunk is kept. It holds 0.5 MiB from each data range, so it ends at 8.5 MiB.
    assert_eq!(report["resumed_bytes"], 8 * MIB + MIB / 2);
    assert!(content(&copy) == content(&source));
    cluster.run(&["delete", "-n", "resumed-hole"]).succeeds();
}

#[test]
fn an_upload_keeps_holes_of_one_block() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let source = scratch.path().join("source");
    let copy = scratch.path().join("copy");
    create_sparse(&source, &[(0, 4096), (8192, 4096)]);

    cluster.run(&["upload", "-f", source.to_str().unwrap(), "-n", "small-hole"]).succeeds();
    cluster.run(&["download", "-n", "small-hole", "-o", copy.to_str().unwrap()]).succeeds();
    assert!(content(&copy) == content(&source));
    cluster.run(&["delete", "-n", "small-hole"]).succeeds();
}
