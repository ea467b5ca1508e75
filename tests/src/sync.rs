//! Runs `sync` and `copy` as a user with local files.

use crate::cluster::{Cluster, CommandResult, bytes};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

/// A user of the command line, with their own working directory and configuration directory.
pub struct User<'a> {
    pub cluster: &'a Cluster,
    pub home: TempDir,
}

impl User<'_> {
    pub fn of(cluster: &Cluster) -> User<'_> {
        User { cluster, home: cluster.scratch() }
    }

    pub fn path(&self, path: &str) -> PathBuf {
        self.home.path().join(path)
    }

    pub fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), content).unwrap();
    }

    pub fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap()
    }

    /// Runs `dfs-cli` in the user's directory, with the space-separated arguments in `line`.
    pub fn run(&self, line: &str) -> CommandResult {
        let mut command = self.cluster.command(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(self.home.path()).env("XDG_CONFIG_HOME", self.path("config"));
        CommandResult::run(command)
    }

    /// Runs `sync`, and returns its changes in alphabetical order.
    ///
    /// Omits updates of a directory's time, because they depend on the clock's resolution.
    #[track_caller]
    pub fn changes(&self, arguments: &str) -> String {
        let output = self.run(&format!("sync -v {arguments}")).succeeds().stdout;
        let collapse_spaces = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");

        let mut lines: Vec<String> = output.lines().map(collapse_spaces).collect();
        lines.retain(|line| !(line.starts_with("update") && line.ends_with('/')));
        lines.sort();
        lines.join(", ")
    }

    /// Runs `sync`, and returns its changes.
    ///
    /// Also checks that a dry run predicts the changes, and that a second run does nothing.
    #[track_caller]
    pub fn sync(&self, arguments: &str) -> String {
        let plan = self.changes(&format!("--dry-run {arguments}"));
        let changes = self.changes(arguments);
        assert_eq!(plan, changes);

        let second_run = self.run(&format!("sync -v --checksum {arguments}")).succeeds();
        assert!(
            second_run.stdout.is_empty() && second_run.stderr.contains("is up to date"),
            "{second_run:?}"
        );
        changes
    }

    /// Describes the attributes and content of every path below a local directory, for comparison.
    pub fn tree(&self, root: &str) -> BTreeMap<PathBuf, String> {
        let root = self.path(root);
        let mut descriptions = BTreeMap::new();
        let mut directories = vec![root.clone()];

        while let Some(directory) = directories.pop() {
            for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
                let metadata = path.symlink_metadata().unwrap();
                let content = metadata
                    .is_file()
                    .then(|| dfs_core::types::checksum::Digest::of(&fs::read(&path).unwrap()));
                let description = (
                    metadata.mode(),
                    metadata.nlink(),
                    metadata.modified().unwrap(),
                    content,
                    path.read_link().ok(),
                );
                descriptions.insert(
                    path.strip_prefix(&root).unwrap().to_owned(),
                    format!("{description:?}"),
                );

                if metadata.is_dir() {
                    directories.push(path);
                }
            }
        }

        descriptions
    }

    pub fn set_time(&self, path: &str, seconds: u64) {
        File::open(self.path(path))
            .unwrap()
            .set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
            .unwrap();
    }

    /// Creates the directory `source` with files of all kinds.
    pub fn create_source(&self) {
        for name in ["a", "a.txt", "d/e/f", "d/same", "d/touched", "gone/x"] {
            self.write(&format!("source/{name}"), name);
            self.set_time(&format!("source/{name}"), 1000);
        }

        self.write("source/large", bytes(200_000, 1));
        self.write("source/nothing", "");
        File::create(self.path("source/sparse")).unwrap().write_all_at(b"end", 1 << 20).unwrap();
        fs::write(self.path("source").join(OsStr::from_bytes(b"bad\xff\n")), "x").unwrap();

        fs::create_dir(self.path("source/empty")).unwrap();
        fs::hard_link(self.path("source/large"), self.path("source/d/large")).unwrap();
        symlink("d", self.path("source/link")).unwrap();
        let pipe = self.path("source/pipe");
        rustix::fs::mknodat(rustix::fs::CWD, pipe, rustix::fs::FileType::Fifo, 0o640.into(), 0)
            .unwrap();
    }
}
