//! Guarantees 102 and 103: the modification times of files that are being written, and birth times.

use dfs_tests::cluster::Cluster;
use dfs_tests::metrics::requests;
use dfs_tests::mount::Mounted;
use dfs_tests::needs;
use std::fs::{self, File};
use std::io::Write;
use std::time::Instant;

/// Returns how many requests to advance modification times the cluster has served.
fn touch_requests(cluster: &Cluster) -> u64 {
    requests(&cluster.address("metadata-1"), "touch_files")
}

#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn the_mtime_of_a_growing_file_moves_before_its_bytes_are_stored() {
    needs!();
    let watcher = Mounted::new(Cluster::start(1, 1), &[]);

    for options in [[].as_slice(), &["--write-back"]] {
        let writer = watcher.mount_again(options);
        let start = Instant::now();
        let earlier_requests = touch_requests(&watcher.cluster);
        writer.run_python(&watcher, "extended/mount/times/growing.py");

        let requests = touch_requests(&watcher.cluster) - earlier_requests;
        assert!(requests <= start.elapsed().as_secs() + 1, "{requests} requests");
    }
}

#[test]
fn every_mount_shows_the_birth_time_that_the_creator_saw() {
    needs!();
    let reader = Mounted::shared();
    let birth_time =
        |mount: &Mounted, name: &str| fs::metadata(mount.path(name)).unwrap().created().unwrap();

    for (kind, options) in [("default", [].as_slice()), ("write-back", &["--write-back"])] {
        let writer = reader.mount_again(options);
        fs::create_dir(writer.path(kind)).unwrap();
        let directory_time = birth_time(&writer, kind);

        // Make enough files for a delegation, so that the later ones are deferred.
        let mut files = Vec::new();
        for number in 0..40 {
            let name = format!("{kind}/{number}");
            let mut file = File::create(writer.path(&name)).unwrap();
            files.push((name, file.metadata().unwrap().created().unwrap()));
            file.write_all(b"new").unwrap();
        }
        writer.run(&format!("cd {kind} && echo more >>0 && touch -d 2001-01-01 1 && cp -p 1 copy"));

        assert_eq!(birth_time(&reader, kind), directory_time);
        for (name, time) in &files {
            assert!(*time >= directory_time);
            assert_eq!(birth_time(&reader, name), *time, "{name}");
        }
        assert!(birth_time(&reader, &format!("{kind}/copy")) > files[39].1);
    }
}
