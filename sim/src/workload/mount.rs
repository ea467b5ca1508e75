//! Two mounts and the plain client on one tree, checked against a model of a file system.
//!
//! The mounts run the production [`FileSystem`](dfs_mount::FileSystem) under a simulated kernel.
//! Except in deliberate races, programs make one call at a time, so the model can predict each
//! result. A program keeps its open files and its working directory while other programs change the
//! tree.
//!
//! If a fault makes a call fail or a mount drop changes, the tree's state is unknown. The programs
//! then abandon the tree and continue in a new one. Files in the old tree that the call did not
//! touch are still checked at the end.

pub mod burst;
mod cache;
mod call;
pub mod hot;
mod interface;
mod kernel;
mod locking;
mod model;
mod ordering;
pub mod race;
mod relocking;
mod snapshot;
mod workload;

pub use call::{Access, Call, Descriptor, Interface, Reply};
pub use interface::{mount, mount_settings, mount_with};
pub use kernel::{Kernel, LockCall, Preemption, Program, Thread};
pub use locking::{LOCKS_END, LockHabit, LockedCounters, ONE_HOLDER_COMMITS, OPEN_FILES_STAY};
pub use ordering::change_one_file;
pub use relocking::{ONLY_HELD_LOCKS_CONFLICT, lock_in_streaks};

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::Faults;
use crate::workload::checked_user::{CheckedUser, OPERATION_TIMEOUT, OPERATIONS_END};
use crate::workload::content::Content;
use bytes::Bytes;
use dfs_client::FileName;
use dfs_mount::{CACHE_TIME, Errno};
use futures_util::future::join_all;
use interface::Interfaces;
use model::Model;
use snapshot::TakenSnapshot;
use std::fmt::Display;
use tokio::time::{sleep, timeout};

/// Name of the guarantee that the result of every call matches the model.
pub const TREE_ACTS_LIKE_A_FILE_SYSTEM: &str = "tree-acts-like-a-file-system";

/// One directory of the cluster, with the programs that use it.
pub struct SharedTree<'w> {
    /// The user behind each interface, in the order of [`Interface::ALL`].
    users: [CheckedUser<'w>; 3],
    interfaces: Interfaces<'w>,
    model: Model,
    /// True if calls may fail because of injected faults.
    expects_faults: bool,
    /// The number of the current tree. It increases each time a tree is abandoned after a fault.
    current_tree: u64,
    /// The full name and expected content of each file that is still checked in abandoned trees.
    kept: Vec<(String, Bytes)>,
    /// A counter that makes generated contents and snapshot names unique.
    contents: u64,
    /// The snapshots that were taken, oldest first.
    snapshots: Vec<TakenSnapshot>,
}

/// Why a call has no result that the model can use.
enum Interruption {
    /// A fault made the call fail, so its effect is unknown.
    Unknown,
    /// The call violated a guarantee.
    Failed(AnyError),
}

impl<'w> SharedTree<'w> {
    /// Mounts a new directory for the first two users. The last user runs the plain client.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn start(
        users: &[CheckedUser<'w>],
        faults: Faults,
    ) -> Result<SharedTree<'w>, AnyError> {
        let users = [users[0], users[1], users[users.len() - 1]];
        let interfaces = Interfaces::start(users.map(|user| user.user), root(0)?).await?;

        Ok(SharedTree {
            users,
            interfaces,
            model: Model::new(),
            expects_faults: faults == Faults::Expected,
            current_tree: 0,
            kept: Vec::new(),
            contents: 0,
            snapshots: Vec::new(),
        })
    }

    /// Generates unique content for a write.
    pub fn new_content(&mut self, length: u64) -> Bytes {
        self.contents += 1;
        let mut bytes = vec![0; length as usize];
        Content::new(self.contents, length).fill(0, &mut bytes);
        bytes.into()
    }

    /// Makes a call, and compares its result with the model.
    ///
    /// # Errors
    /// The result does not match the model.
    pub async fn call(&mut self, interface: Interface, call: Call) -> Verdict {
        let verdict = self.call_and_check(interface, &call).await;
        self.settle(verdict, interface, &call).await
    }

    /// Makes a call without updating the model, for calls that fail or whose change will be lost.
    ///
    /// # Errors
    /// The result differs from `expected`.
    pub async fn call_expecting(
        &mut self,
        interface: Interface,
        call: Call,
        expected: Result<Reply, Errno>,
    ) -> Verdict {
        let check_result = match self.execute(interface, &call).await {
            Ok(result) if result == expected => Ok(()),
            Ok(result) => Err(mismatch(format_args!(
                "{interface:?}: {call}: {result:?} instead of {expected:?}"
            ))),
            Err(interruption) => Err(interruption),
        };

        self.settle(check_result, interface, &call).await
    }

    /// Makes a call, checks its result, and updates the model.
    async fn call_and_check(
        &mut self,
        interface: Interface,
        call: &Call,
    ) -> Result<(), Interruption> {
        let result = self.execute(interface, call).await?;
        self.model
            .check(interface, call, &result)
            .map_err(|detail| mismatch(format_args!("{interface:?}: {call}: {detail}")))?;

        // A killed mount may or may not have written back its dirty files. Read them to find out.
        if let Call::Kill = call {
            for path in self.model.unsettled() {
                let read = Call::ReadFile(path.clone());
                let content = self.execute(Interface::Client, &read).await?;
                self.model
                    .settle(&path, &content)
                    .map_err(|detail| mismatch(format_args!("{read}: {detail}")))?;
            }
        }

        Ok(())
    }

    /// Appends a different record to a file through each interface concurrently.
    ///
    /// Each record must end up in the file exactly once, and in one piece.
    ///
    /// # Errors
    /// An append fails, or the file's content is wrong.
    pub async fn race_appends(&mut self, path: &str, length: u64) -> Verdict {
        let mut records = Interface::ALL.map(|_| self.new_content(length));
        let calls = records.clone().map(|record| Call::AppendFile(path.to_owned(), record));

        let check = async {
            let results = self.race(&calls).await?;
            let Ok(Reply::Bytes(content)) =
                self.execute(Interface::Client, &Call::ReadFile(path.to_owned())).await?
            else {
                return Err(mismatch(format_args!("{path} is missing after {results:?}")));
            };

            // Replay the appends on the model, in the order in which they appear in the file.
            let tail =
                content.slice(content.len().saturating_sub(records.len() * length as usize)..);
            records.sort_by_key(|record| {
                tail.chunks(length as usize).position(|stored_record| stored_record == record)
            });
            for (record, result) in records.into_iter().zip(&results) {
                let call = Call::AppendFile(path.to_owned(), record);
                self.model.check(Interface::Client, &call, result).map_err(mismatch)?;
            }

            let read = Call::ReadFile(path.to_owned());
            self.model.check(Interface::Client, &read, &Ok(Reply::Bytes(content))).map_err(mismatch)
        };

        let verdict = check.await;
        self.settle(verdict, Interface::Client, &calls[0]).await
    }

    /// Creates the same directory through all interfaces concurrently. At most one may succeed.
    ///
    /// # Errors
    /// No order of the calls explains their results.
    pub async fn race_directories(&mut self, path: &str) -> Verdict {
        let calls = Interface::ALL.map(|_| Call::MakeDirectory(path.to_owned()));
        let verdict = self.race(&calls).await.and_then(|mut results| {
            // Replay the successful call first, so that the model expects the others to fail.
            results.sort_by_key(Result::is_err);
            for result in &results {
                self.model.check(Interface::Client, &calls[0], result).map_err(mismatch)?;
            }
            Ok(())
        });

        self.settle(verdict, Interface::Client, &calls[0]).await
    }

    /// Makes one call through each interface concurrently, and returns their results.
    async fn race(&self, calls: &[Call; 3]) -> Result<Vec<Result<Reply, Errno>>, Interruption> {
        let executions = Interface::ALL
            .into_iter()
            .zip(calls)
            .map(|(interface, call)| self.execute(interface, call));
        join_all(executions).await.into_iter().collect()
    }

    /// Closes all open files.
    ///
    /// # Errors
    /// A result does not match the model.
    pub async fn close_all(&mut self) -> Verdict {
        while let Some(&(interface, descriptor)) = self.model.descriptors().first() {
            self.call(interface, Call::Close(descriptor)).await?;
        }
        Ok(())
    }

    /// Reads everything through every interface, and unmounts. There must be no faults.
    ///
    /// # Errors
    /// A file or directory differs from the model.
    pub async fn finish(mut self) -> Verdict {
        self.expects_faults = false;
        self.close_all().await?;

        for interface in Interface::ALL {
            self.call(interface, Call::ChangeDirectory("/".to_owned())).await?;
            for (path, content) in self.model.everything() {
                // Only files have content. The other paths are directories.
                if content.is_some() {
                    self.call(interface, Call::Identify(path.clone())).await?;
                    self.call(interface, Call::ReadFile(path)).await?;
                } else {
                    self.call(interface, Call::List(path)).await?;
                }
            }
        }

        // Check the files that remain in trees that were abandoned after faults.
        for (name, content) in &self.kept {
            if self.users[2].user.client().get(name).await? != *content {
                return Err(Failure::correctness(
                    TREE_ACTS_LIKE_A_FILE_SYSTEM,
                    format!("{name} has changed"),
                )
                .into());
            }
        }

        self.check_snapshots().await
    }

    /// Makes a call with a time limit, and traces and counts it. Does not consult the model.
    ///
    /// Returns [`Interruption::Unknown`] if an expected fault made the call fail or a mount lose
    /// data.
    async fn execute(
        &self,
        interface: Interface,
        call: &Call,
    ) -> Result<Result<Reply, Errno>, Interruption> {
        let shared = self.users[0].shared;

        // Allow extra time, because one call can consist of several client operations.
        let Ok(result) =
            timeout(4 * OPERATION_TIMEOUT, self.interfaces.execute(interface, call)).await
        else {
            let detail = format!("{interface:?}: {call} hangs");
            return Err(Interruption::Failed(Failure::liveness(OPERATIONS_END, detail).into()));
        };
        shared.trace.record("tree", format_args!("{interface:?}: {call}: {result:?}"));

        let has_failed =
            matches!(result, Err(Errno::IO | Errno::NOSPC)) || self.interfaces.has_lost_changes();
        let is_unknown = self.expects_faults && has_failed;
        let outcome = match &result {
            _ if is_unknown => "unknown",
            Ok(_) => "done",
            Err(_) => "refused",
        };
        shared.tally.operation(
            if interface == Interface::Client { "tree-client" } else { "tree-mount" },
            outcome,
        );
        shared.tally.checked(TREE_ACTS_LIKE_A_FILE_SYSTEM, u64::from(!is_unknown));

        if is_unknown { Err(Interruption::Unknown) } else { Ok(result) }
    }

    /// Returns the result of checking a call, unless a fault left the call's effect unknown.
    ///
    /// In that case the model is no longer reliable, so this mounts a new, empty directory.
    async fn settle(
        &mut self,
        verdict: Result<(), Interruption>,
        interface: Interface,
        call: &Call,
    ) -> Verdict {
        match verdict {
            Ok(()) => return Ok(()),
            Err(Interruption::Failed(error)) => return Err(error),
            Err(Interruption::Unknown) => {}
        }

        // Remember the files that the call cannot have changed, for the final check.
        let old_root = root(self.current_tree)?;
        for (path, bytes) in self.model.untouched_by(interface, call) {
            self.kept.push((format!("{old_root}{path}"), bytes));
        }

        self.model = Model::new();
        self.current_tree += 1;

        // Retry until the mounts succeed, because the fault may still be active.
        loop {
            match Interfaces::start(self.users.map(|user| user.user), root(self.current_tree)?)
                .await
            {
                Ok(interfaces) => {
                    self.interfaces = interfaces;
                    return Ok(());
                }
                Err(_) => sleep(CACHE_TIME).await,
            }
        }
    }
}

/// Returns the root directory of the tree with this number.
fn root(number: u64) -> Result<FileName, AnyError> {
    Ok(FileName::new(format!("mounted/{number}"))?)
}

/// Returns the failure for a result that does not match the model.
fn mismatch(detail: impl Display) -> Interruption {
    Interruption::Failed(Failure::correctness(TREE_ACTS_LIKE_A_FILE_SYSTEM, detail).into())
}
