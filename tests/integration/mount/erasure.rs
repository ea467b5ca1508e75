//! Erasure coding on three hosts with two disks each, through the command line, a mount and S3.

use dfs_tests::cluster::{Cluster, CommandResult, TIMEOUT, bytes, wait_until, wait_within};
use dfs_tests::mount::{Mounted, is_skipped};
use dfs_tests::s3::S3;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

const BUCKET: &str = "coded";
const FIRST_HOST: [u64; 2] = [1, 2];

struct CodedCluster {
    s3: S3,
    files: Vec<(&'static str, Vec<u8>)>,
    has_mounts: bool,
}

/// Returns the size of the files below a directory, without their holes. Files may be deleted meanwhile.
fn disk_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_bytes(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |it| it.blocks() * 512),
    }
}

impl CodedCluster {
    /// Writes a file through each interface, and waits until all are coded.
    fn start() -> CodedCluster {
        let cluster = Cluster::empty();
        cluster.launcher(&["up", "-d", "--hosts", "3", "-s", "6"]).succeeds();
        let settings = ["heartbeat_interval_ms=500ms", "backup_interval_ms=3s"];
        cluster.run(&[&["settings", "set"][..], &settings].concat()).succeeds();
        assert!(cluster.run(&["erasure", "on", "--yes"]).succeeds().stdout.contains("any two disks, or of one host"));
        let files = vec![
            ("put", bytes(5 << 20, 1)),
            ("uploaded", bytes(3_000_001, 2)),
            ("written", bytes(4 << 20, 3)),
            ("piped", bytes(5_000_000, 4)),
        ];
        let coded = CodedCluster { s3: S3::of(Arc::new(cluster)), files, has_mounts: !is_skipped(&[]) };
        coded.s3.bucket(BUCKET);
        coded.s3.put(&format!("/{BUCKET}/put")).body(&coded.files[0].1).send().succeeds();
        coded.cluster().put(&format!("{BUCKET}/uploaded"), &coded.files[1].1);
        let mut upload = coded.cluster().command(&["upload", "-f", "-", "-n", &format!("{BUCKET}/piped")]);
        let mut upload = upload.stdin(Stdio::piped()).spawn().unwrap();
        upload.stdin.take().unwrap().write_all(&coded.files[3].1).unwrap();
        CommandResult::wait(upload).succeeds();
        match coded.mount() {
            Some(mounted) => fs::write(mounted.path("written"), &coded.files[2].1).unwrap(),
            None => coded.cluster().put(&format!("{BUCKET}/written"), &coded.files[2].1),
        }
        coded.wait_for_space(2.95..3.1);
        let before = coded.segment_bytes();
        coded.cluster().run(&["settings", "set", "erasure_after_ms=0s"]).succeeds();
        coded.wait_for_space(1.4..1.6);
        // Count only the disks that have shrunk, because a disk that gets its first chunk preallocates space.
        let freed =
            || before.iter().zip(coded.segment_bytes()).map(|(before, now)| before.saturating_sub(now)).sum::<u64>();
        wait_until("the disks have the space back", || freed() >= coded.size() / 10 * 14);
        coded
    }

    fn cluster(&self) -> &Cluster {
        &self.s3.cluster
    }

    fn mount(&self) -> Option<Mounted> {
        self.has_mounts.then(|| Mounted::start(Arc::clone(&self.s3.cluster), BUCKET.to_owned(), &[]))
    }

    fn size(&self) -> u64 {
        self.files.iter().map(|(_, content)| content.len() as u64).sum()
    }

    /// Returns what `du` says about the chunks of each disk. It includes space that is allocated ahead.
    fn segment_bytes(&self) -> Vec<u64> {
        (1..=6).map(|node| disk_bytes(&self.cluster().data(&format!("storage-{node}")).join("segments"))).collect()
    }

    /// Waits until no group is changing, and the chunks on the disks take so many times the size of the files.
    fn wait_for_space(&self, factor: std::ops::Range<f64>) {
        wait_within(6 * TIMEOUT, &format!("the files take {factor:?} times their size"), || {
            let nodes = self.cluster().json(&["nodes"]);
            let used = nodes["storage"].as_array().unwrap().iter().filter_map(|node| node["used_bytes"].as_f64());
            factor.contains(&(used.sum::<f64>() / self.size() as f64)) && {
                let report = self.cluster().json(&["erasure", "status"]);
                report["building_bytes"] == 0 && report["leaving_bytes"] == 0
            }
        });
    }

    /// Reads each file through each interface, whole and in a range that spans two chunks.
    fn read_all(&self) {
        let (mounted, scratch) = (self.mount(), self.cluster().scratch());
        for (name, content) in &self.files {
            let (path, (first, last)) = (format!("{BUCKET}/{name}"), (700_001, 1_400_000));
            let (range, part) = (format!("{first}-{last}"), &content[first..=last]);
            assert!(self.cluster().get(&path) == *content, "download of {name}");
            let out = scratch.path().join(name);
            self.cluster()
                .run(&["download", "-n", &path, "--range", &range, "--out", out.to_str().unwrap()])
                .succeeds();
            assert!(fs::read(out).unwrap() == part, "download of a range of {name}");
            let get = || self.s3.get(&format!("/{path}"));
            assert!(get().send().body == *content, "GET of {name}");
            assert!(get().header("range", format!("bytes={range}")).send().body == part, "GET of a range of {name}");
            if let Some(mounted) = &mounted {
                let mut read = vec![0; part.len()];
                File::open(mounted.path(name)).unwrap().read_exact_at(&mut read, first as u64).unwrap();
                assert!(read == part && fs::read(mounted.path(name)).unwrap() == *content, "{name} in a mount");
            }
        }
    }

    fn on_each(&self, verb: &str, disks: [u64; 2]) {
        for disk in disks {
            self.cluster().launcher(&[verb, &format!("storage-{disk}")]).succeeds();
        }
    }

    fn read_without(&self, disks: [u64; 2]) {
        self.on_each("kill", disks);
        self.read_all();
        self.on_each("restart", disks);
    }
}

/// Tests promises A220 and A221 (`docs/GUARANTEES.md`).
#[test]
fn coded_files_take_half_the_space_and_survive_a_host_or_two_disks() {
    let coded = CodedCluster::start();
    coded.cluster().run(&["drain", "storage-1"]).fails(6, "the coded data would not fit");
    assert!(coded.cluster().run(&["df"]).succeeds().stdout.contains("are erasure coded"));
    coded.read_without(FIRST_HOST);
    // The gateway still has connections to the nodes that have just restarted.
    coded.read_without([3, 5]);
    let destroyed = [3, 6];
    coded.on_each("kill", destroyed);
    destroyed.iter().for_each(|disk| fs::remove_dir_all(coded.cluster().data(&format!("storage-{disk}"))).unwrap());
    coded.on_each("restart", destroyed);
    wait_within(6 * TIMEOUT, "all members are intact", || coded.cluster().run(&["verify", "--all"]).code == 0);
    coded.wait_for_space(1.4..1.6);
    coded.cluster().run(&["erasure", "off"]).succeeds();
    coded.wait_for_space(2.95..3.1);
    coded.read_all();
}

#[test]
#[ignore = "takes minutes; .ci/nightly runs it"]
fn coded_files_are_read_without_each_pair_of_disks() {
    let coded = CodedCluster::start();
    (1..=6)
        .flat_map(|first| (first + 1..=6).map(move |second| [first, second]))
        .for_each(|pair| coded.read_without(pair));
}

#[test]
fn coding_is_refused_without_enough_disks() {
    Cluster::shared().run(&["erasure", "on", "--yes"]).fails(6, "a stripe needs 6 disks on 3 hosts");
}
