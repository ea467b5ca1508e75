//! The directories of `bench mount`, the fixtures in them, and the timing of reads and writes.

use super::MountBenchmark;
use super::file_set::{BLOCK_BYTES, FileKind, FileSet, prepare_text, text};
use super::report::{ColdMethod, Timing};
use super::runner::{Runner, command, git};
use dfs_client::failure::Failure;
use dfs_machine::Notes;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use strum::IntoStaticStr;
use tokio::process::Command;
use tokio::time::Instant;

/// Limits the file for random reads to 1 GiB.
const LARGE_FILE_BLOCKS_MAX: u32 = 1 << 18;
/// Git rereads each file that changed in the same second as its index ("racy git").
const RACY_GIT_WINDOW: Duration = Duration::from_millis(1100);

/// The absolute paths of the new directories that hold all files of a run.
pub struct Roots {
    /// The directory in the measured file system.
    pub writer: PathBuf,
    /// The same directory in the mount that the reading workloads use.
    pub reader: PathBuf,
    /// A temporary directory for inputs, such as the archive to unpack.
    pub local: PathBuf,
}

impl Roots {
    /// Chooses the paths. `run_id` is a random number.
    pub fn new(benchmark: &MountBenchmark, run_id: u64) -> Result<Roots, Failure> {
        let below = |parent: &Path| match std::path::absolute(parent) {
            Ok(parent) => Ok(parent.join(format!("dfs-bench-{run_id:016x}"))),
            Err(cause) => Err(Failure::local_file("find", parent, &cause)),
        };

        Ok(Roots {
            writer: below(&benchmark.directory)?,
            reader: below(benchmark.second_mount.as_ref().unwrap_or(&benchmark.directory))?,
            local: below(&std::env::temp_dir())?.with_extension("input"),
        })
    }

    /// Creates both directories or neither. Fails if one exists.
    pub async fn create(&self, runner: &Runner) -> Result<(), Failure> {
        // Keep other users out, because Python runs code from here.
        let create = |path: &Path| DirBuilder::new().mode(0o700).create(path);

        runner
            .on_path("create", &self.local, create)
            .await
            .map_err(|failure| failure.hint("set TMPDIR to a writable local directory"))?;
        runner.on_path("create", &self.writer, create).await.map_err(|failure| {
            let _ = fs::remove_dir(&self.local);
            failure.hint("specify an existing, writable directory")
        })
    }

    /// Deletes the directories with their contents. Reports and returns the ones that remain.
    pub async fn delete(&self, runner: &Runner, notes: Notes) -> Vec<String> {
        let mut leftovers = Vec::new();
        for root in [&self.local, &self.writer] {
            let outcome = runner.on_path("delete", root, |path| fs::remove_dir_all(path)).await;
            if let Err(failure) = outcome {
                notes.tell(format_args!("warning: {failure}"));
                leftovers.push(root.display().to_string());
            }
        }
        leftovers
    }
}

/// Files that workloads need, and share because creating them is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Fixture {
    Tree,
    Clone,
    #[strum(to_string = "small")]
    SmallFiles,
    Modules,
    #[strum(to_string = "large")]
    LargeFile,
}

impl Fixture {
    /// Returns the name of the fixture's file or directory.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Tracks the working directory, a numbered subdirectory of the root, and the fixtures in it.
pub struct Workspace<'b> {
    pub benchmark: &'b MountBenchmark,
    pub runner: &'b Runner,
    pub roots: &'b Roots,
    cold_method: Option<ColdMethod>,
    directory_number: u32,
    fixtures: BTreeSet<Fixture>,
    /// True once the local git repository exists.
    has_origin: bool,
}

impl<'b> Workspace<'b> {
    pub fn new(
        benchmark: &'b MountBenchmark,
        runner: &'b Runner,
        roots: &'b Roots,
        cold_method: Option<ColdMethod>,
    ) -> Workspace<'b> {
        prepare_text();
        let fixtures = BTreeSet::new();
        Workspace {
            benchmark,
            runner,
            roots,
            cold_method,
            directory_number: 0,
            fixtures,
            has_origin: false,
        }
    }

    /// Returns the set of files of one kind, scaled by `--files`.
    pub fn files(&self, kind: FileKind) -> FileSet {
        let count = match kind {
            FileKind::Source | FileKind::EditedSource => self.benchmark.files,
            FileKind::Small => self.benchmark.files / 2,
            FileKind::Module => self.benchmark.files / 10,
        };
        FileSet { kind, count }
    }

    pub fn large_file_blocks(&self) -> u32 {
        self.benchmark.files.saturating_mul(8).min(LARGE_FILE_BLOCKS_MAX)
    }

    /// Switches to an empty working directory. The old one stays until the cleanup.
    pub fn start_new_directory(&mut self) {
        self.directory_number += 1;
        self.fixtures.clear();
    }

    /// Returns the working directory in the writing mount, and creates it if necessary.
    pub async fn directory(&self) -> Result<PathBuf, Failure> {
        // Never create the root again: after a failed remount, it would be on the wrong disk.
        let create = |path: &Path| if path.is_dir() { Ok(()) } else { fs::create_dir(path) };

        let directory = self.roots.writer.join(self.directory_number.to_string());
        self.runner.on_path("create", &directory, create).await?;
        Ok(directory)
    }

    /// Records that a workload has created `fixture`.
    pub fn keep(&mut self, fixture: Fixture) {
        self.fixtures.insert(fixture);
    }

    /// Creates `fixture` unless it exists, and returns its path in the writing mount.
    pub async fn prepare(&mut self, fixture: Fixture) -> Result<PathBuf, Failure> {
        let runner = self.runner;
        let path = self.directory().await?.join(fixture.name());
        if self.fixtures.contains(&fixture) {
            return Ok(path);
        }

        match fixture {
            Fixture::Tree => self.files(FileKind::Source).write(runner, path.clone()).await?,
            Fixture::SmallFiles => self.files(FileKind::Small).write(runner, path.clone()).await?,
            Fixture::Clone => {
                runner.run(&mut self.clone_command().await?).await?;
                self.refresh_git_index(&path).await?;
            }
            Fixture::Modules => {
                self.files(FileKind::Module).write(runner, path.clone()).await?;
                runner.run(&mut command(&path, "python3 -I -m compileall -q .")).await?;
            }
            Fixture::LargeFile => self.write_large_file(path.clone()).await?,
        }

        self.keep(fixture);
        Ok(path)
    }

    async fn write_large_file(&self, path: PathBuf) -> Result<(), Failure> {
        let mut file = self.runner.on_path("create", &path, |path| File::create(path)).await?;
        let write_block = move |number| {
            file.write_all(&text(number, BLOCK_BYTES)).map_err(Failure::cannot("write", &path))
        };
        self.runner.for_each(0..self.large_file_blocks(), write_block).await
    }

    /// Returns the command that creates [`Fixture::Clone`].
    pub async fn clone_command(&mut self) -> Result<Command, Failure> {
        let origin = self.roots.local.join("origin");
        if !self.has_origin {
            self.create_origin(&origin).await?;
            self.has_origin = true;
        }

        // Without `--no-local`, git would only make hard links within one file system.
        let mut clone = command(&self.directory().await?, "git clone -q --no-local --template=");
        clone.arg(origin).arg(Fixture::Clone.name());
        Ok(clone)
    }

    /// Creates a git repository of the source tree, with a second branch called `edited`.
    async fn create_origin(&self, origin: &Path) -> Result<(), Failure> {
        self.files(FileKind::EditedSource).write(self.runner, origin.to_owned()).await?;
        for arguments in ["init -q --template=", "add .", "commit -qm edited", "branch edited"] {
            self.runner.run(&mut git(origin, arguments)).await?;
        }

        self.files(FileKind::Source).write(self.runner, origin.to_owned()).await?;
        for arguments in ["commit -qam original", "repack -qad"] {
            self.runner.run(&mut git(origin, arguments)).await?;
        }
        Ok(())
    }

    /// Makes a new clone behave like an older one, in which git trusts the files' timestamps.
    pub async fn refresh_git_index(&self, clone: &Path) -> Result<(), Failure> {
        self.runner.pause(RACY_GIT_WINDOW).await?;
        self.runner.run(&mut git(clone, "status --porcelain")).await.map(drop)
    }

    /// Times `work` and an fsync of the working directory, which flushes a mount's delayed changes.
    pub async fn time_write<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Timing, Failure> {
        let directory = self.directory().await?;
        self.runner.on_path("sync", &directory, sync).await?;

        let start = Instant::now();
        work.await?;
        self.runner.on_path("sync", &directory, sync).await?;
        Ok(Timing { first: start.elapsed(), warm: None })
    }

    /// Times `read` twice: as cold as possible, and warm. `read` receives the fixture's path.
    pub async fn time_read(
        &mut self,
        fixture: Fixture,
        read: impl AsyncFn(&Path) -> Result<(), Failure>,
    ) -> Result<Timing, Failure> {
        // A second mount is cold only for files that it has never seen.
        if self.cold_method == Some(ColdMethod::SecondMount) {
            self.start_new_directory();
        }
        let written_path = self.prepare(fixture).await?;
        self.runner.on_path("sync", &written_path, sync).await?;

        if let Some(script) = &self.benchmark.remount {
            self.runner.remount(script).await?;
        }
        let directory = self.roots.reader.join(self.directory_number.to_string());
        self.runner.wait_for(&directory).await?;
        let path = directory.join(fixture.name());

        let start = Instant::now();
        read(&path).await?;
        let first = start.elapsed();

        self.runner.pause(self.benchmark.pause).await?;
        let start = Instant::now();
        read(&path).await?;
        Ok(Timing { first, warm: Some(start.elapsed()) })
    }
}

/// Calls fsync on a file or directory, if its file system supports that.
fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all().or_else(|error| match error.kind() {
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}
