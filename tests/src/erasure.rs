//! Starts a cluster with erasure-coded files on three hosts with two disks each, and reads them
//! through the command line, a mount and S3.

use crate::cluster::{Cluster, CommandResult, TIMEOUT, bytes, wait_until, wait_within};
use crate::mount::{Mounted, is_skipped};
use crate::s3::S3;
use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use tokio::time::Instant;

const BUCKET: &str = "coded";
/// The storage nodes of the first host.
pub const FIRST_HOST: [u64; 2] = [1, 2];
/// The disk space of replicated files, as a multiple of their size.
pub const REPLICATED_FACTOR: Range<f64> = 2.95..3.1;
/// The disk space of erasure-coded files, as a multiple of their size.
pub const CODED_FACTOR: Range<f64> = 1.4..1.6;

/// A cluster with one bucket of erasure-coded files.
pub struct CodedCluster {
    s3: S3,
    /// The name and the content of each file.
    files: Vec<(&'static str, Vec<u8>)>,
    /// Whether this machine can mount.
    has_mounts: bool,
}

/// Returns the size of the files below a directory, without their holes. Files may be deleted
/// meanwhile.
fn disk_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_bytes(&entry.path())).sum(),
        // The path is a file, or no longer exists.
        Err(_) => fs::metadata(path).map_or(0, |metadata| metadata.blocks() * 512),
    }
}

impl CodedCluster {
    /// Starts six disks on three hosts, writes four files, and waits until all are erasure coded.
    pub fn start() -> CodedCluster {
        let cluster = Cluster::empty();
        cluster.launcher(&["up", "-d", "--hosts", "3", "-s", "6"]).succeeds();
        let settings = ["heartbeat_interval_ms=500ms", "backup_interval_ms=3s"];
        cluster.run(&[&["settings", "set"][..], &settings].concat()).succeeds();
        assert!(
            cluster
                .run(&["erasure", "on", "--yes"])
                .succeeds()
                .stdout
                .contains("any 2 disks or 1 host")
        );

        let files = vec![
            ("put", bytes(5 << 20, 1)),
            ("uploaded", bytes(3_000_001, 2)),
            ("written", bytes(4 << 20, 3)),
            ("piped", bytes(5_000_000, 4)),
        ];
        let coded =
            CodedCluster { s3: S3::of(Arc::new(cluster)), files, has_mounts: !is_skipped(&[]) };

        coded.write_files();
        coded.wait_for_space(REPLICATED_FACTOR);
        coded.code_files();
        coded
    }

    /// Creates the bucket, and writes one file each through S3, `upload`, a pipe and a mount.
    fn write_files(&self) {
        // The order of `files` is: put, uploaded, written, piped.
        self.s3.bucket(BUCKET);
        self.s3.put(&format!("/{BUCKET}/put")).body(&self.files[0].1).send().succeeds();

        self.cluster().put(&format!("{BUCKET}/uploaded"), &self.files[1].1);

        let mut command =
            self.cluster().command(&["upload", "-f", "-", "-n", &format!("{BUCKET}/piped")]);
        let mut upload = command.stdin(Stdio::piped()).spawn().unwrap();
        upload.stdin.take().unwrap().write_all(&self.files[3].1).unwrap();
        CommandResult::wait(upload).succeeds();

        match self.mount() {
            Some(mounted) => {
                // Another process must write the file. A descriptor of this one would be closed by
                // each program that another test starts. That splits the file into several blobs,
                // of which the small ones are never coded.
                let mut writer = mounted.writer("written", &self.files[2].1);
                assert!(writer.wait().unwrap().success());
            }
            None => self.cluster().put(&format!("{BUCKET}/written"), &self.files[2].1),
        }
    }

    /// Starts erasure coding now, and waits until the disks have freed 1.4 times the files' size.
    fn code_files(&self) {
        let bytes_before = self.segment_bytes();
        self.cluster().run(&["settings", "set", "erasure_after_ms=0s"]).succeeds();
        self.wait_for_space(CODED_FACTOR);

        wait_until("the disks have the space back", || {
            // Count only the disks that have shrunk, because a disk that gets its first chunk
            // preallocates space.
            let disks = bytes_before.iter().zip(self.segment_bytes());
            let freed_bytes: u64 = disks.map(|(before, now)| before.saturating_sub(now)).sum();
            freed_bytes >= self.size() / 10 * 14
        });
    }

    pub fn cluster(&self) -> &Cluster {
        &self.s3.cluster
    }

    fn mount(&self) -> Option<Mounted> {
        self.has_mounts
            .then(|| Mounted::start(Arc::clone(&self.s3.cluster), BUCKET.to_owned(), &[]))
    }

    fn size(&self) -> u64 {
        self.files.iter().map(|(_, content)| content.len() as u64).sum()
    }

    /// Returns the size of each disk's segments, as `du` would. It includes preallocated space.
    fn segment_bytes(&self) -> Vec<u64> {
        (1..=6)
            .map(|node| {
                disk_bytes(&self.cluster().data(&format!("storage-{node}")).join("segments"))
            })
            .collect()
    }

    /// Waits until the chunks take `factor` times the files' size, and no conversion to or from
    /// erasure coding is running.
    pub fn wait_for_space(&self, factor: Range<f64>) {
        let mut next_report = Instant::now() + TIMEOUT;
        wait_within(6 * TIMEOUT, &format!("the files take {factor:?} times their size"), || {
            // Record what holds up a long wait. The output is shown only if the test fails.
            if Instant::now() >= next_report {
                next_report += TIMEOUT;
                for command in ["status", "nodes", "events"] {
                    println!("{}", self.cluster().run(&[command]).stdout);
                }
            }

            let nodes = self.cluster().json(&["nodes"]);
            let storage_nodes = nodes["storage"].as_array().unwrap();
            let used_bytes: f64 =
                storage_nodes.iter().filter_map(|node| node["used_bytes"].as_f64()).sum();
            if !factor.contains(&(used_bytes / self.size() as f64)) {
                return false;
            }

            let report = self.cluster().json(&["erasure", "status"]);
            report["building_bytes"] == 0 && report["leaving_bytes"] == 0
        });
    }

    /// Reads each file through each interface, whole and in a range that spans two chunks.
    pub fn read_all(&self) {
        let mounted = self.mount();
        let scratch = self.cluster().scratch();
        for (name, content) in &self.files {
            let path = format!("{BUCKET}/{name}");
            let first = 700_001;
            let last = 1_400_000;
            let range = format!("{first}-{last}");
            let part = &content[first..=last];

            assert!(self.cluster().get(&path) == *content, "download of {name}");
            let out = scratch.path().join(name);
            self.cluster()
                .run(&["download", "-n", &path, "--range", &range, "--out", out.to_str().unwrap()])
                .succeeds();
            assert!(fs::read(out).unwrap() == part, "download of a range of {name}");

            let get = || self.s3.get(&format!("/{path}"));
            assert!(get().send().body == *content, "GET of {name}");
            assert!(
                get().header("range", format!("bytes={range}")).send().body == part,
                "GET of a range of {name}"
            );

            if let Some(mounted) = &mounted {
                let mut buffer = vec![0; part.len()];
                File::open(mounted.path(name))
                    .unwrap()
                    .read_exact_at(&mut buffer, first as u64)
                    .unwrap();
                assert!(
                    buffer == part && fs::read(mounted.path(name)).unwrap() == *content,
                    "{name} in a mount"
                );
            }
        }
    }

    /// Runs a launcher command, such as `kill`, on the storage node of each disk.
    pub fn on_each(&self, verb: &str, disks: [u64; 2]) {
        for disk in disks {
            self.cluster().launcher(&[verb, &format!("storage-{disk}")]).succeeds();
        }
    }

    /// Reads all files while two disks are offline.
    pub fn read_without(&self, disks: [u64; 2]) {
        self.on_each("kill", disks);
        self.read_all();
        self.on_each("restart", disks);
    }
}
