//! The workloads of `bench mount`. Each prepares its files, is timed, and checks its result.

use super::file_set::{BLOCK_BYTES, FileKind, TODO_INTERVAL, shuffled, text, wrong_contents};
use super::report::Timing;
use super::runner::{command, git};
use super::workspace::{Fixture, Workspace};
use dfs_client::failure::Failure;
use futures_util::future::join_all;
use std::fmt::Debug;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use strum::{IntoStaticStr, VariantArray};

/// Number of threads of [`Workload::Loader`].
const LOADER_THREADS: usize = 4;

/// An everyday task that the benchmark times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Workload {
    /// Unpacks the source tree.
    Untar,
    /// Finds the tree's files by name.
    Find,
    /// Adds up the tree's file sizes.
    #[strum(to_string = "du")]
    DiskUsage,
    /// Lists the tree with attributes.
    #[strum(to_string = "ls-lR")]
    ListTree,
    /// Searches the tree's contents.
    Grep,
    /// Reads the tree's files in random order with several threads, as a training job does.
    Loader,
    /// Copies the tree.
    #[strum(to_string = "cp-r")]
    Copy,
    /// Deletes the tree.
    #[strum(to_string = "rm-r")]
    Remove,
    /// Imports compiled Python modules.
    Import,
    /// Clones a local repository of the tree.
    GitClone,
    /// Looks for changes in an unchanged clone.
    GitStatus,
    /// Switches the clone to another branch.
    GitCheckout,
    /// Writes small files into one directory.
    Create,
    /// Lists that directory with attributes.
    #[strum(to_string = "ls-l")]
    List,
    /// Commits SQLite transactions with a rollback journal.
    Sqlite,
    /// Commits SQLite transactions with a write-ahead log.
    SqliteWal,
    /// Reads random blocks of a large file.
    RandomRead,
}

impl Workload {
    /// All workloads, in the order in which they run.
    ///
    /// A workload that creates a fixture precedes its readers, and one that changes it follows.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

    /// Returns the name for the command line and the results.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns the program that must be installed, if any.
    pub(super) fn program(self) -> Option<&'static str> {
        match self {
            Workload::Untar => Some("tar"),
            Workload::Find => Some("find"),
            Workload::DiskUsage => Some("du"),
            Workload::ListTree | Workload::List => Some("ls"),
            Workload::Grep => Some("grep"),
            Workload::Copy => Some("cp"),
            Workload::Remove => Some("rm"),
            Workload::Import => Some("python3"),
            Workload::GitClone | Workload::GitStatus | Workload::GitCheckout => Some("git"),
            Workload::Sqlite | Workload::SqliteWal => Some("sqlite3"),
            Workload::Loader | Workload::Create | Workload::RandomRead => None,
        }
    }

    /// Runs the workload. Fails after an error, a wrong result or an interruption.
    pub(super) async fn measure(self, workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
        match self {
            Workload::Untar => untar(workspace).await,
            Workload::Find => find(workspace).await,
            Workload::DiskUsage => disk_usage(workspace).await,
            Workload::ListTree => list(workspace, Fixture::Tree, FileKind::Source).await,
            Workload::Grep => grep(workspace).await,
            Workload::Loader => load(workspace).await,
            Workload::Copy => copy(workspace).await,
            Workload::Remove => remove(workspace).await,
            Workload::Import => import(workspace).await,
            Workload::GitClone => git_clone(workspace).await,
            Workload::GitStatus => git_status(workspace).await,
            Workload::GitCheckout => git_checkout(workspace).await,
            Workload::Create => create(workspace).await,
            Workload::List => list(workspace, Fixture::SmallFiles, FileKind::Small).await,
            Workload::Sqlite => sqlite(workspace, "delete").await,
            Workload::SqliteWal => sqlite(workspace, "wal").await,
            Workload::RandomRead => random_read(workspace).await,
        }
    }
}

async fn untar(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let files = workspace.files(FileKind::Source);
    let local = &workspace.roots.local;
    let tree = Fixture::Tree.name();
    files.write(runner, local.join(tree)).await?;
    runner.run(command(local, "tar -cf tree.tar").arg(tree)).await?;

    let directory = workspace.directory().await?;
    let mut tar = command(&directory, "tar --no-same-owner -xf");
    let timing = workspace.time_write(runner.run(tar.arg(local.join("tree.tar")))).await?;

    files.verify(runner, directory.join(tree)).await?;
    workspace.keep(Fixture::Tree);
    Ok(timing)
}

async fn find(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let files = workspace.benchmark.files;
    time_search(workspace, "find . -name *.c", files).await
}

async fn grep(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let matches = workspace.benchmark.files.div_ceil(TODO_INTERVAL);
    time_search(workspace, "grep -rl TODO .", matches).await
}

/// Times a command that must print the names of `matches` files of the source tree.
async fn time_search(
    workspace: &mut Workspace<'_>,
    line: &str,
    matches: u32,
) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let read = async |tree: &Path| {
        let output = runner.run(&mut command(tree, line)).await?;
        check("the number of matches", output.lines().count(), matches as usize)
    };
    workspace.time_read(Fixture::Tree, read).await
}

async fn disk_usage(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let bytes = workspace.files(FileKind::Source).bytes();

    let read = async |tree: &Path| {
        let output = runner.run(&mut command(tree, "du -sb .")).await?;
        // Accept a larger total, because some versions of du add the directories' sizes.
        check("the total size", number_in_column(&output, 0).min(bytes), bytes)
    };
    workspace.time_read(Fixture::Tree, read).await
}

async fn list(
    workspace: &mut Workspace<'_>,
    fixture: Fixture,
    kind: FileKind,
) -> Result<Timing, Failure> {
    const SIZE_COLUMN: usize = 4;
    let runner = workspace.runner;
    let bytes = workspace.files(kind).bytes();

    let read = async |directory: &Path| {
        let output = runner.run(&mut command(directory, "ls -lnR")).await?;
        let files = output.lines().filter(|line| line.starts_with('-'));
        let total: u64 = files.map(|line| number_in_column(line, SIZE_COLUMN)).sum();
        check("the total size", total, bytes)
    };
    workspace.time_read(fixture, read).await
}

async fn load(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let files = workspace.files(FileKind::Source);
    let order = shuffled(files.count);

    let read = async |tree: &Path| -> Result<(), Failure> {
        let threads = order.chunks(order.len().div_ceil(LOADER_THREADS)).map(|numbers| {
            let tree = tree.to_owned();
            runner.for_each(Vec::from(numbers), move |number| files.verify_file(&tree, number))
        });
        join_all(threads).await.into_iter().collect()
    };
    workspace.time_read(Fixture::Tree, read).await
}

async fn copy(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let tree = workspace.prepare(Fixture::Tree).await?;
    let directory = workspace.directory().await?;

    let mut cp = command(&directory, "cp -r");
    let timing = workspace.time_write(runner.run(cp.arg(tree).arg("copy"))).await?;

    workspace.files(FileKind::Source).verify(runner, directory.join("copy")).await?;
    Ok(timing)
}

async fn remove(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let tree = workspace.prepare(Fixture::Tree).await?;

    let mut rm = command(&workspace.directory().await?, "rm -r");
    let timing = workspace.time_write(runner.run(rm.arg(&tree))).await?;

    if runner.on_path("look up", &tree, Path::try_exists).await? {
        return Err(Failure::integrity("the deleted tree still exists"));
    }
    Ok(timing)
}

async fn import(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let count = workspace.files(FileKind::Module).count;
    let script = format!(
        "from importlib import import_module\n\
         print(sum(import_module(f'p{{n // 10}}.m{{n}}').NUMBER == n for n in range({count})))"
    );

    let read = async |modules: &Path| {
        let output = runner.run(command(modules, "python3 -B -s -c").arg(&script)).await?;
        check("the number of correct modules", number_in_column(&output, 0), u64::from(count))
    };
    workspace.time_read(Fixture::Modules, read).await
}

async fn git_clone(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let mut clone_command = workspace.clone_command().await?;
    let timing = workspace.time_write(runner.run(&mut clone_command)).await?;

    let clone = workspace.directory().await?.join(Fixture::Clone.name());
    workspace.refresh_git_index(&clone).await?;
    workspace.files(FileKind::Source).verify(runner, clone).await?;
    workspace.keep(Fixture::Clone);
    Ok(timing)
}

async fn git_status(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let read = async |clone: &Path| {
        let output = runner.run(&mut git(clone, "--no-optional-locks status --porcelain")).await?;
        check("the number of changed files", output.lines().count(), 0)
    };
    workspace.time_read(Fixture::Clone, read).await
}

async fn git_checkout(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let clone = workspace.prepare(Fixture::Clone).await?;
    let timing = workspace.time_write(runner.run(&mut git(&clone, "checkout -q edited"))).await?;

    workspace.files(FileKind::EditedSource).verify(runner, clone).await?;
    Ok(timing)
}

async fn create(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    let files = workspace.files(FileKind::Small);
    let directory = workspace.directory().await?.join(Fixture::SmallFiles.name());
    let timing = workspace.time_write(files.write(workspace.runner, directory.clone())).await?;

    files.verify(workspace.runner, directory).await?;
    workspace.keep(Fixture::SmallFiles);
    Ok(timing)
}

async fn sqlite(workspace: &mut Workspace<'_>, journal_mode: &str) -> Result<Timing, Failure> {
    let runner = workspace.runner;
    let transactions = workspace.benchmark.files as usize / 20;
    let inserts = "insert into items values (randomblob(200));\n".repeat(transactions);
    let script = format!(
        "pragma journal_mode = {journal_mode};\n\
         pragma synchronous = full;\n\
         create table items (value);\n\
         {inserts}"
    );
    let store_script = move |path: &Path| fs::write(path, script).and_then(|()| File::open(path));
    let script_path = workspace.roots.local.join("script.sql");
    let script_file = runner.on_path("write", &script_path, store_script).await?;

    let directory = workspace.directory().await?;
    let line = format!("sqlite3 -batch -bail -init /dev/null {journal_mode}.db");
    let mut writer = command(&directory, &line);
    let timing = workspace.time_write(runner.run(writer.stdin(script_file))).await?;

    // Check the mode too: SQLite silently keeps the old one if it cannot use the new one.
    let query = "pragma journal_mode; pragma integrity_check; select count(*) from items";
    let output = runner.run(command(&directory, &line).arg(query)).await?;
    let expected = format!("{journal_mode}\nok\n{transactions}\n");
    check("the database's mode, integrity and row count", output, expected)?;
    Ok(timing)
}

async fn random_read(workspace: &mut Workspace<'_>) -> Result<Timing, Failure> {
    /// One block in this many is read.
    const SAMPLE_INTERVAL: usize = 16;
    let runner = workspace.runner;
    let mut blocks = shuffled(workspace.large_file_blocks());
    blocks.truncate(blocks.len() / SAMPLE_INTERVAL);

    let read = async |path: &Path| {
        let file = runner.on_path("open", path, |path| File::open(path)).await?;
        let path = path.to_owned();
        let mut block = vec![0; BLOCK_BYTES];

        let read_block = move |number: u32| {
            file.read_exact_at(&mut block, u64::from(number) * BLOCK_BYTES as u64)
                .map_err(Failure::cannot("read", &path))?;
            (block == text(number, BLOCK_BYTES)).ok_or_else(|| wrong_contents(&path))
        };
        runner.for_each(blocks.clone(), read_block).await
    };
    workspace.time_read(Fixture::LargeFile, read).await
}

/// Parses the word of `line` with the index `column`. Returns 0 if it is no number.
fn number_in_column(line: &str, column: usize) -> u64 {
    line.split_whitespace().nth(column).and_then(|word| word.parse().ok()).unwrap_or(0)
}

/// Fails unless a result has the expected value.
fn check<T: PartialEq + Debug>(subject: &str, actual: T, expected: T) -> Result<(), Failure> {
    if actual == expected {
        return Ok(());
    }
    let message = format!("expected {expected:?} as {subject}, but got {actual:?}");
    Err(Failure::integrity(message))
}
