//! Two mounts and the plain client on one tree, checked against a model of a file system.
//!
//! The mounts run the production [`FileSystem`](dfs_mount::FileSystem) under a simulated kernel. Programs make one call at a
//! time, so the model knows the result of each. Their open files and working directories stay while others change the tree.
//! Only races make calls at the same time.
//!
//! If a fault lets a call fail or a mount drop changes, the outcome is unknown. The programs then continue in a new tree. The files of the old one
//! that the call did not concern are still checked at the end.

mod cache;
mod call;
mod interface;
mod kernel;
mod locking;
mod model;
mod ordering;
mod snapshot;
mod workload;

pub use call::{Access, Call, Descriptor, Interface, Reply};
pub use interface::mount;
pub use kernel::{Kernel, LockCall, Program};
pub use locking::{LOCKS_END, LockedCounters, ONE_HOLDER_COMMITS, OPEN_FILES_STAY};
pub use ordering::change_one_file;

use crate::check::verdict::{AnyError, Failure, Verdict};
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

/// Name of the guarantee that the model explains the result of every call.
pub const TREE_ACTS_LIKE_A_FILE_SYSTEM: &str = "tree-acts-like-a-file-system";

/// One directory of the cluster, with the programs that use it.
pub struct SharedTree<'w> {
    /// The machines of the interfaces. The first also writes the trace.
    users: [CheckedUser<'w>; 3],
    interfaces: Interfaces<'w>,
    model: Model,
    /// True if faults may let calls fail.
    expects_faults: bool,
    /// The number of trees that were given up.
    abandoned: u64,
    /// The files of these trees whose content is known, by their names in the cluster.
    kept: Vec<(String, Bytes)>,
    /// The number of contents that were made.
    contents: u64,
    /// The oldest is first.
    snapshots: Vec<TakenSnapshot>,
}

/// Why a call has no result that the model can use.
enum Interruption {
    /// A fault has let it fail.
    Unknown,
    Failed(AnyError),
}

impl<'w> SharedTree<'w> {
    /// Mounts a new directory on the machines of the first two users. The last one has the plain client.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn start(users: &[CheckedUser<'w>], expects_faults: bool) -> Result<SharedTree<'w>, AnyError> {
        let users = [users[0], users[1], users[users.len() - 1]];
        let interfaces = Interfaces::start(users.map(|user| user.user), root(0)?).await?;
        Ok(SharedTree {
            users,
            interfaces,
            model: Model::new(),
            expects_faults,
            abandoned: 0,
            kept: Vec::new(),
            contents: 0,
            snapshots: Vec::new(),
        })
    }

    /// Returns bytes that no other write has.
    pub fn new_content(&mut self, length: u64) -> Bytes {
        self.contents += 1;
        let mut bytes = vec![0; length as usize];
        Content::new(self.contents, length).fill(0, &mut bytes);
        bytes.into()
    }

    /// Makes a call, and compares its result with the model.
    ///
    /// # Errors
    /// The model does not explain the result.
    pub async fn call(&mut self, interface: Interface, call: Call) -> Verdict {
        let checked = self.call_and_check(interface, &call).await;
        self.settle(checked, interface, &call).await
    }

    /// Makes a call that the model does not see, because it fails or its change will be lost.
    ///
    /// # Errors
    /// The call has another result than `expected`.
    pub async fn call_aside(&mut self, interface: Interface, call: Call, expected: Result<Reply, Errno>) -> Verdict {
        let checked = self.execute(interface, &call).await.and_then(|result| match result == expected {
            true => Ok(()),
            false => Err(mismatch(format_args!("{interface:?}: {call}: {result:?} instead of {expected:?}"))),
        });
        self.settle(checked, interface, &call).await
    }

    async fn call_and_check(&mut self, interface: Interface, call: &Call) -> Result<(), Interruption> {
        let result = self.execute(interface, call).await?;
        self.model
            .check(interface, call, &result)
            .map_err(|wrong| mismatch(format_args!("{interface:?}: {call}: {wrong}")))?;
        if let Call::Kill = call {
            for path in self.model.unsettled() {
                let read = Call::ReadFile(path.clone());
                let found = self.execute(Interface::Client, &read).await?;
                self.model.settle(&path, &found).map_err(|wrong| mismatch(format_args!("{read}: {wrong}")))?;
            }
        }
        if result.is_ok() && call.moves_directory() {
            // Other mounts may use the old name for this long.
            sleep(2 * CACHE_TIME).await;
        }
        Ok(())
    }

    /// Lets all interfaces append a record of their own to a file at the same time. Each must be there once, and whole.
    ///
    /// # Errors
    /// An append fails, or the file has another content.
    pub async fn race_appends(&mut self, path: &str, length: u64) -> Verdict {
        let mut records = Interface::ALL.map(|_| self.new_content(length));
        let calls = records.clone().map(|record| Call::AppendFile(path.to_owned(), record));
        let checked = async {
            let results = self.race(&calls).await?;
            let Ok(Reply::Bytes(found)) = self.execute(Interface::Client, &Call::ReadFile(path.to_owned())).await?
            else {
                return Err(mismatch(format_args!("{path} is missing after {results:?}")));
            };
            // The model gets the appends in the order that the file shows.
            let tail = found.slice(found.len().saturating_sub(records.len() * length as usize)..);
            records.sort_by_key(|record| tail.chunks(length as usize).position(|stored| stored == record));
            for (record, result) in records.into_iter().zip(&results) {
                let call = Call::AppendFile(path.to_owned(), record);
                self.model.check(Interface::Client, &call, result).map_err(mismatch)?;
            }
            let read = Call::ReadFile(path.to_owned());
            self.model.check(Interface::Client, &read, &Ok(Reply::Bytes(found))).map_err(mismatch)
        };
        let checked = checked.await;
        self.settle(checked, Interface::Client, &calls[0]).await
    }

    /// Lets all interfaces create a directory at the same time. At most one may succeed.
    ///
    /// # Errors
    /// No order of the calls explains their results.
    pub async fn race_directories(&mut self, path: &str) -> Verdict {
        let calls = Interface::ALL.map(|_| Call::MakeDirectory(path.to_owned()));
        let checked = self.race(&calls).await.and_then(|mut results| {
            results.sort_by_key(Result::is_err);
            results
                .iter()
                .try_for_each(|result| self.model.check(Interface::Client, &calls[0], result).map_err(mismatch))
        });
        self.settle(checked, Interface::Client, &calls[0]).await
    }

    async fn race(&self, calls: &[Call; 3]) -> Result<Vec<Result<Reply, Errno>>, Interruption> {
        join_all(Interface::ALL.into_iter().zip(calls).map(|(interface, call)| self.execute(interface, call)))
            .await
            .into_iter()
            .collect()
    }

    /// Closes all open files.
    ///
    /// # Errors
    /// The model does not explain a result.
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
                if content.is_some() {
                    self.call(interface, Call::Identify(path.clone())).await?;
                }
                self.call(interface, if content.is_some() { Call::ReadFile(path) } else { Call::List(path) }).await?;
            }
        }
        for (name, content) in &self.kept {
            if self.users[2].user.client().get(name).await? != *content {
                return Err(Failure::correctness(TREE_ACTS_LIKE_A_FILE_SYSTEM, format!("{name} has changed")).into());
            }
        }
        self.check_snapshots().await
    }

    async fn execute(&self, interface: Interface, call: &Call) -> Result<Result<Reply, Errno>, Interruption> {
        let shared = self.users[0].shared;
        // A call can consist of several operations of the client.
        let Ok(result) = timeout(4 * OPERATION_TIMEOUT, self.interfaces.execute(interface, call)).await else {
            let detail = format!("{interface:?}: {call} does not end");
            return Err(Interruption::Failed(Failure::liveness(OPERATIONS_END, detail).into()));
        };
        shared.trace.record("tree", format_args!("{interface:?}: {call}: {result:?}"));
        let has_failed = matches!(result, Err(Errno::IO | Errno::NOSPC)) || self.interfaces.has_lost_changes();
        let is_unknown = self.expects_faults && has_failed;
        let outcome = if is_unknown { "unknown" } else { result.as_ref().map_or("refused", |_| "done") };
        shared.tally.operation(if interface == Interface::Client { "tree-client" } else { "tree-mount" }, outcome);
        shared.tally.checked(TREE_ACTS_LIKE_A_FILE_SYSTEM, u64::from(!is_unknown));
        if is_unknown { Err(Interruption::Unknown) } else { Ok(result) }
    }

    /// Continues in a new tree if the outcome of `call` is unknown.
    async fn settle(&mut self, checked: Result<(), Interruption>, interface: Interface, call: &Call) -> Verdict {
        match checked {
            Ok(()) => return Ok(()),
            Err(Interruption::Failed(error)) => return Err(error),
            Err(Interruption::Unknown) => {}
        }
        let old = root(self.abandoned)?;
        self.kept.extend(
            self.model.untouched_by(interface, call).into_iter().map(|(path, bytes)| (format!("{old}{path}"), bytes)),
        );
        (self.model, self.abandoned) = (Model::new(), self.abandoned + 1);
        loop {
            match Interfaces::start(self.users.map(|user| user.user), root(self.abandoned)?).await {
                Ok(interfaces) => self.interfaces = interfaces,
                Err(_) => {
                    sleep(CACHE_TIME).await;
                    continue;
                }
            }
            return Ok(());
        }
    }
}

fn root(number: u64) -> Result<FileName, AnyError> {
    Ok(FileName::new(format!("mounted/{number}"))?)
}

fn mismatch(detail: impl Display) -> Interruption {
    Interruption::Failed(Failure::correctness(TREE_ACTS_LIKE_A_FILE_SYSTEM, detail).into())
}
