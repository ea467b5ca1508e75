//! Everyday programs that write, as sequences of system calls, and their budgets.
//!
//! Source: strace(1) of GNU tar and coreutils, run as root.

use super::meter::Budget;
use super::tree::{CheckedThread, FileTree, TOP};
use super::{FULL_TREE_FILES, HOME, ensure, git, sqlite};
use crate::check::verdict::Verdict;
use crate::workload::mount::Access;
use dfs_client::{Client, FileName};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::DelegationMode::{self, NewFiles, WriteBack};
use dfs_mount::{AttributeRequest, NewTime};
use futures_util::future::{FutureExt, LocalBoxFuture};

/// The flags with which tar, cp and git create files.
pub const NEW_FILE: Access = Access(libc::O_WRONLY | libc::O_CREAT | libc::O_EXCL);

/// The target of [`Writer::Copy`].
const COPY: &str = "/copy";

/// A program that changes a tree in one mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// `tar x`.
    Untar,
    /// `cp -r`, within the mount.
    Copy,
    /// `rm -r`.
    Remove,
    GitClone,
    GitCheckout,
    SqliteJournal,
    SqliteWal,
}

impl Writer {
    /// Each program works on the result of the previous ones.
    pub const ALL: [Writer; 7] = [
        Writer::Untar,
        Writer::Copy,
        Writer::Remove,
        Writer::GitClone,
        Writer::GitCheckout,
        Writer::SqliteJournal,
        Writer::SqliteWal,
    ];

    /// Returns the budget for a tree of `files` files.
    pub fn budget(self, files: usize, mode: DelegationMode) -> Budget {
        let changed_files = files / git::FILES_PER_CHANGE;

        let budget = match (self, mode) {
            (Writer::Untar, NewFiles) => Budget::writing(files, 2.7, 2.6),
            (Writer::Untar, WriteBack) => Budget::writing(files, 0.2, 0.15),
            (Writer::Copy | Writer::GitClone, NewFiles) => Budget::writing(files, 2.4, 2.2),
            (Writer::Copy | Writer::GitClone, WriteBack) => Budget::writing(files, 0.25, 0.15),
            (Writer::Remove, NewFiles) => Budget::writing(files, 1.2, 1.1),
            (Writer::Remove, WriteBack) => Budget::writing(files, 0.25, 0.2),
            (Writer::GitCheckout, NewFiles) => Budget::writing(changed_files, 4.0, 3.7),
            (Writer::GitCheckout, WriteBack) => Budget::writing(changed_files, 1.5, 1.2),
            (Writer::SqliteJournal, _) => Budget::writing(transactions(files), 6.0, 5.0),
            // Only the `fsync` of the log needs an entry, once the locks are cached.
            (Writer::SqliteWal, _) => Budget::writing(transactions(files), 1.8, 1.3),
        };

        // The leader writes a few entries of its own. In a small tree, the start of the burst and
        // the files in `.git` matter too.
        budget.plus(match self {
            _ if files >= FULL_TREE_FILES => 10,
            Writer::GitClone => 150,
            Writer::GitCheckout => 60,
            _ => 40,
        })
    }

    /// Runs the program. Fails if a call fails, or if a read differs from the tree.
    pub fn run<'a>(self, main: &'a CheckedThread<'a>) -> LocalBoxFuture<'a, Verdict> {
        let count = transactions(main.tree.files.len());
        match self {
            Writer::Untar => unpack(main, TOP).boxed_local(),
            Writer::Copy => copy(main, TOP).boxed_local(),
            Writer::Remove => remove(main, TOP).boxed_local(),
            Writer::GitClone => git::clone(main).boxed_local(),
            Writer::GitCheckout => git::check_out(main).boxed_local(),
            Writer::SqliteJournal => sqlite::insert_with_journal(&main.thread, count).boxed_local(),
            Writer::SqliteWal => sqlite::insert_with_wal(&main.thread, count).boxed_local(),
        }
    }

    /// Checks a sample of the program's results, without a mount.
    pub async fn check_stored(self, client: &Client, tree: &FileTree) -> Verdict {
        let sample = git::changed_files(tree);
        let last_page = sqlite::page(transactions(tree.files.len()));

        let files: Vec<(String, Vec<u8>)> = match self {
            Writer::Remove => {
                let entry = client.tree().find(FileName::new(format!("{HOME}{TOP}"))?).await?;
                return ensure(entry.is_none(), || format!("{TOP} still exists"));
            }
            Writer::Untar | Writer::GitClone => {
                sample.map(|(path, content)| (path.clone(), content.to_vec())).collect()
            }
            Writer::Copy => {
                sample.map(|(path, content)| (in_copy(path), content.to_vec())).collect()
            }
            Writer::GitCheckout => {
                sample.map(|(path, content)| (path.clone(), git::edited(content))).collect()
            }
            Writer::SqliteJournal => vec![(sqlite::JOURNAL_DATABASE.into(), last_page.repeat(2))],
            Writer::SqliteWal => vec![(sqlite::WAL_DATABASE.into(), last_page)],
        };

        for (path, expected) in files {
            let content = client.get(&format!("{HOME}{path}")).await?;
            ensure(content == expected, || {
                format!("{path} differs: {} bytes for {}", content.len(), expected.len())
            })?;
        }
        Ok(())
    }
}

/// Returns the number of SQLite transactions that go with a tree of `files` files.
fn transactions(files: usize) -> usize {
    (files / 20).max(20)
}

/// Creates a directory with its contents, and restores the time, owner and mode of each entry.
async fn unpack(main: &CheckedThread<'_>, directory: &str) -> Verdict {
    let requests = [
        AttributeRequest { modified: Some(NewTime::At(FileTime(0))), ..Default::default() },
        AttributeRequest { user: Some(0), group: Some(0), ..Default::default() },
        AttributeRequest { mode: Some(0o750), ..Default::default() },
    ];

    main.thread.make_directory(directory).await?;
    for name in &main.tree.directories[directory] {
        let path = format!("{directory}/{name}");
        let Some(content) = main.tree.files.get(&path) else {
            Box::pin(unpack(main, &path)).await?;
            continue;
        };

        let file = main.thread.open(&path, NEW_FILE).await?;
        file.write(0, content).await?;
        for request in requests {
            file.set_attributes(request).await?;
        }
        file.close().await?;
    }

    for request in requests {
        main.thread.set_attributes(directory, request).await?;
    }
    Ok(())
}

/// Copies a directory to its place in [`COPY`], by whole paths.
async fn copy(main: &CheckedThread<'_>, directory: &str) -> Verdict {
    main.thread.make_directory(&in_copy(directory)).await?;
    main.thread.stat(&in_copy(directory)).await?;

    for path in main.list(directory).await? {
        main.stat(&path).await?;
        if main.tree.is_directory(&path) {
            Box::pin(copy(main, &path)).await?;
            continue;
        }

        let source = main.thread.open(&path, Access::READ).await?;
        let target = main.thread.open(&in_copy(&path), NEW_FILE).await?;
        target.stat().await?;
        target.copy_from(&source).await?;
        target.close().await?;
        source.close().await?;
    }
    Ok(())
}

fn in_copy(path: &str) -> String {
    path.replacen(TOP, COPY, 1)
}

/// Removes a directory as fts(3) walks it: depth first, and relative to each open directory.
async fn remove(parent: &CheckedThread<'_>, directory: &str) -> Verdict {
    parent.stat(directory).await?;
    let current = parent.at(directory).await?;
    if directory == TOP {
        current.thread.stat_file_system().await?;
    }

    // `rm` first checks whether the directory is empty.
    current.list(directory).await?;
    for path in current.list(directory).await? {
        if current.tree.is_directory(&path) {
            Box::pin(remove(&current, &path)).await?;
        } else {
            current.remove(&path).await?;
        }
    }
    parent.remove(directory).await
}
