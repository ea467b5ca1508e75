//! Snapshots of the shared tree.
//!
//! The model is copied when a snapshot is taken. The snapshot must match that copy, whatever
//! happens to the tree later.

use super::call::{Call, Interface, Reply};
use super::model::Model;
use super::{Interruption, SharedTree, root};
use crate::check::final_checks::until_replicated;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::snapshots::{
    DIFFERENCES_ARE_COMPLETE, DirectoryListing, SNAPSHOTS_STAY, list_recursively, require_equal,
};
use crate::world::random::Random;
use dfs_client::{Client, ClientError, ErrorKind, FileName, RollbackRequest, Snapshots};
use dfs_core::model::NameMatch;
use dfs_core::wire::metadata::{Difference, DifferenceKind, SnapshotAction};
use dfs_mount::{CACHE_TIME, Errno};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use tokio::time::sleep;

/// Maximum number of snapshots of all trees together.
const SNAPSHOTS_MAX: usize = 6;

/// A snapshot whose creation was acknowledged, and whose deletion has not begun.
#[derive(Clone)]
pub(super) struct TakenSnapshot {
    /// The number of the snapshot's tree, which may have been abandoned since.
    tree: u64,
    name: String,
    model: Model,
    /// The plain client's listing of the tree just before the snapshot.
    entries: DirectoryListing,
}

impl TakenSnapshot {
    /// Returns the snapshot's path in a mount.
    fn path(&self) -> String {
        format!("/.snapshots/{}", self.name)
    }

    /// Returns the snapshot's full name in the cluster.
    fn full_name(&self) -> Result<FileName, AnyError> {
        Ok(FileName::new(format!("{}{}", root(self.tree)?, self.path()))?)
    }
}

/// Whether a tree is a snapshot, or was restored from one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TreeKind {
    Restored,
    Snapshot,
}

impl<'w> SharedTree<'w> {
    /// Takes, reads, compares, restores or deletes a snapshot, or empties the trash.
    ///
    /// # Errors
    /// A snapshot differs from its model.
    pub async fn snapshot_step(&mut self, random: &mut Random) -> Verdict {
        let Some(snapshot) = random.pick(&self.snapshots).cloned() else {
            return self.take_snapshot().await;
        };
        // Some operations need the snapshot's tree to be still mounted. A fault may have replaced
        // it.
        let is_current = snapshot.tree == self.current_tree;

        match random.within(0..=19) {
            0..=4 if self.snapshots.len() < SNAPSHOTS_MAX => self.take_snapshot().await,
            0..=5 => self.delete_snapshot(&snapshot).await,
            6 => self.purge().await,
            7 | 8 if is_current => self.restore(&snapshot).await,
            9 | 10 if is_current => self.compare(&snapshot, random).await,
            11 if is_current => {
                // Check that the snapshot is read-only.
                let call = Call::WriteFile(
                    format!("{}/f{}", snapshot.path(), random.within(0..=2)),
                    "x".into(),
                );
                self.call_expecting(Interface::MountA, call, Err(Errno::ROFS)).await
            }
            12 => self.check_entries(&snapshot).await,
            _ => {
                let paths = snapshot.model.everything();
                let (path, content) = &paths[random.index(paths.len())];
                let interface = Interface::ALL[random.index(Interface::ALL.len())];
                self.check_snapshot_path(&snapshot, interface, path, content.as_ref()).await
            }
        }
    }

    /// Reads every snapshot in full, and waits until its chunks are fully replicated.
    ///
    /// No fault may be active.
    pub(super) async fn check_snapshots(&mut self) -> Verdict {
        for snapshot in self.snapshots.clone() {
            self.check_entries(&snapshot).await?;

            for (path, content) in snapshot.model.everything() {
                self.check_snapshot_path(&snapshot, Interface::MountB, &path, content.as_ref())
                    .await?;
                if content.is_some() {
                    let name = FileName::new(format!("{}{path}", snapshot.full_name()?))?;
                    until_replicated(self.users[2], &name).await?;
                }
            }
        }
        Ok(())
    }

    /// Takes a snapshot of the current tree, and saves a copy of the model to check it against
    /// later.
    async fn take_snapshot(&mut self) -> Verdict {
        // Flush all dirty data first, so that the snapshot must equal the model.
        if !self.model.is_stored() {
            self.close_all().await?;
        }

        // Borrow the counter of generated contents for a unique name.
        self.contents += 1;
        let name = format!("s{}", self.contents);
        let tree = self.current_tree;

        let listing = self.run(list_recursively(self.client(), &root(tree)?)).await;
        let Some(entries) = self.tolerate_fault("list", listing)? else { return Ok(()) };

        match self.run(self.snapshots_of(tree)?.create(&name)).await {
            // The snapshot may or may not exist, so it is not checked later.
            Err(_) if self.expects_faults => {
                self.record("take", "unknown");
            }
            result => {
                result.map_err(|error| error.to_string())?;
                self.record("take", "done");
                self.snapshots.push(TakenSnapshot {
                    tree,
                    name,
                    model: self.model.without_programs(),
                    entries,
                });
            }
        }
        Ok(())
    }

    /// Deletes a snapshot, and stops checking it even if the outcome is unknown.
    async fn delete_snapshot(&mut self, snapshot: &TakenSnapshot) -> Verdict {
        self.snapshots.retain(|other| other.name != snapshot.name);
        let result = self
            .run(self.snapshots_of(snapshot.tree)?.change(&snapshot.name, SnapshotAction::Delete))
            .await;
        let is_deleted = self.tolerate_fault("delete", result)?.is_some();

        // Check that the snapshot's files are gone.
        let is_current_tree = snapshot.tree == self.current_tree;
        if is_deleted && is_current_tree {
            let read = Call::ReadFile(format!("{}/f0", snapshot.path()));
            self.call_expecting(Interface::Client, read, Err(Errno::NOENT)).await?;
        }
        Ok(())
    }

    /// Empties the trash, so that only snapshots keep the bytes of deleted and replaced files.
    async fn purge(&mut self) -> Verdict {
        self.close_all().await?;
        match self
            .run(
                self.client()
                    .tree()
                    .trash()
                    .purge(root(self.current_tree)?.prefix(), NameMatch::Prefix),
            )
            .await
        {
            // Treat the outcome as unknown: the purge could take effect later, and remove a file
            // that a program has open by then.
            Err(_) if self.expects_faults => {
                self.settle(Err(Interruption::Unknown), Interface::Client, &Call::Idle).await
            }
            result => self.tolerate_fault("purge", result).map(drop),
        }
    }

    /// Rolls the tree back to a snapshot, and checks its entries.
    async fn restore(&mut self, snapshot: &TakenSnapshot) -> Verdict {
        self.close_all().await?;
        for interface in Interface::ALL {
            self.call(interface, Call::ChangeDirectory("/".to_owned())).await?;
        }

        // A fault during these calls may have made the workload abandon the tree.
        if snapshot.tree != self.current_tree {
            return Ok(());
        }

        let request = RollbackRequest { snapshot: snapshot.name.clone(), part: None, to: None };
        let result = self.run(self.snapshots_of(snapshot.tree)?.roll_back(&request, &|| ())).await;
        // The rollback counts as failed if it failed for any file.
        let result =
            result.and_then(|report| report.failed.into_values().next().map_or(Ok(()), Err));
        if self.tolerate_fault("restore", result)?.is_none() {
            // The rollback may have changed any file, so treat it like an interrupted removal of
            // the root.
            return self
                .settle(
                    Err(Interruption::Unknown),
                    Interface::Client,
                    &Call::RemoveDirectory("/".into()),
                )
                .await;
        }

        self.model = snapshot.model.clone();
        // Wait until the mounts' caches expire.
        sleep(2 * CACHE_TIME).await;
        self.expect_entries(&root(snapshot.tree)?, snapshot, TreeKind::Restored).await
    }

    /// Checks that the diff to a later snapshot, or to the live tree, covers every changed path.
    async fn compare(&mut self, earlier: &TakenSnapshot, random: &mut Random) -> Verdict {
        let mut later_snapshots =
            self.snapshots.iter().skip_while(|other| other.name != earlier.name).skip(1);
        // Pick one of the next two snapshots. If it does not exist, compare with the live tree, and
        // skip the check if that has dirty data.
        let later = later_snapshots.nth(random.index(2)).cloned();
        if later.is_none() && !self.model.is_stored() {
            return Ok(());
        }

        let snapshots = self.snapshots_of(earlier.tree)?;
        let result = self
            .run(snapshots.diff(&earlier.name, later.as_ref().map(|later| later.name.as_str())))
            .await;
        let Some(differences) = self.tolerate_fault("diff", result)? else { return Ok(()) };

        let model = later.as_ref().map_or(&self.model, |later| &later.model);
        let old_paths: BTreeMap<_, _> = earlier.model.everything().into_iter().collect();
        let new_paths: BTreeMap<_, _> = model.everything().into_iter().collect();
        let all_paths = old_paths.keys().chain(new_paths.keys());
        let to_path =
            |name: &dfs_client::NameBytes| format!("/{name}").trim_end_matches('/').to_owned();

        // Each path that differs between the two models must be explained by a reported difference.
        for path in all_paths.filter(|path| old_paths.get(*path) != new_paths.get(*path)) {
            let explains = |Difference { name, kind, .. }: &Difference| match kind {
                DifferenceKind::Added => new_paths.contains_key(path) && to_path(name) == *path,
                DifferenceKind::Removed => old_paths.contains_key(path) && to_path(name) == *path,
                DifferenceKind::Modified => model.is_same_file(&to_path(name), path),
                // A rename explains every path at or below its old or new name.
                DifferenceKind::Renamed(from) => [from, name]
                    .iter()
                    .any(|name| format!("{path}/").starts_with(&(to_path(name) + "/"))),
            };
            if !differences.iter().any(explains) {
                let detail = format!(
                    "{path} has changed since {}, and the difference is {differences:?}",
                    earlier.name
                );
                return Err(Failure::correctness(DIFFERENCES_ARE_COMPLETE, detail).into());
            }
            self.users[0].shared.tally.checked(DIFFERENCES_ARE_COMPLETE, 1);
        }
        Ok(())
    }

    /// Checks one path in a snapshot: reads the file, or lists the directory if `content` is
    /// `None`.
    async fn check_snapshot_path(
        &mut self,
        snapshot: &TakenSnapshot,
        interface: Interface,
        path: &str,
        content: Option<&bytes::Bytes>,
    ) -> Verdict {
        self.users[0].shared.tally.checked(SNAPSHOTS_STAY, 1);
        let is_abandoned = snapshot.tree != self.current_tree;
        let mount_path = format!("{}{path}", snapshot.path());

        match content {
            // The tree was abandoned after a fault and is no longer mounted, so use the plain
            // client.
            Some(content) if is_abandoned => {
                let name = format!("{}{path}", snapshot.full_name()?);
                let result = self.run(self.client().get(&name)).await;
                let differs =
                    self.tolerate_fault("read", result)?.is_some_and(|bytes| bytes != *content);
                if differs {
                    Err(snapshot_failure(format_args!("{name} has the wrong content")))
                } else {
                    Ok(())
                }
            }
            None if is_abandoned => Ok(()),
            Some(content) => {
                self.call_expecting(
                    interface,
                    Call::ReadFile(mount_path),
                    Ok(Reply::Bytes(content.clone())),
                )
                .await
            }
            None => {
                // A directory must list exactly its direct children in the model.
                let paths = snapshot.model.everything();
                let descendants = paths
                    .iter()
                    .filter_map(|(other, _)| other.strip_prefix(path)?.strip_prefix('/'));
                let names: BTreeSet<_> =
                    descendants.filter(|name| !name.contains('/')).map(str::to_owned).collect();
                self.call_expecting(interface, Call::List(mount_path), Ok(Reply::Names(names)))
                    .await
            }
        }
    }

    /// Checks that a snapshot still has the names and attributes that the tree had when it was
    /// taken.
    async fn check_entries(&self, snapshot: &TakenSnapshot) -> Verdict {
        self.expect_entries(&snapshot.full_name()?, snapshot, TreeKind::Snapshot).await
    }

    /// Checks that a directory has the same names and attributes as a snapshot.
    async fn expect_entries(
        &self,
        directory: &FileName,
        snapshot: &TakenSnapshot,
        tree_kind: TreeKind,
    ) -> Verdict {
        let listing = self.run(list_recursively(self.client(), directory)).await;
        let Some(mut entries) = self.tolerate_fault("list", listing)? else { return Ok(()) };

        // A restore cannot unset an owner or a mode, so ignore them where the snapshot has none.
        if tree_kind == TreeKind::Restored {
            for (name, original) in &snapshot.entries {
                if let Some(entry) = entries.get_mut(name) {
                    entry.attributes.owner = original.attributes.owner.and(entry.attributes.owner);
                    entry.attributes.mode = original.attributes.mode.and(entry.attributes.mode);
                }
            }
        }

        require_equal(directory, &entries, &snapshot.entries)
    }

    /// Returns the plain client, which belongs to the third user. The first two run the mounts.
    fn client(&self) -> &'w Client {
        self.users[2].user.client()
    }

    fn snapshots_of(&self, tree: u64) -> Result<Snapshots, AnyError> {
        Ok(self.client().snapshots(Some(root(tree)?)))
    }

    /// Runs an operation in the plain client's process.
    async fn run<T>(&self, operation: impl Future<Output = T>) -> T {
        self.users[2].user.process().run(Box::pin(operation)).await
    }

    /// Returns the result of an operation, or `None` if an injected fault may have made it fail.
    fn tolerate_fault<T>(
        &self,
        operation: &'static str,
        result: Result<T, ClientError>,
    ) -> Result<Option<T>, AnyError> {
        // Refusals count as faults too, because full metadata disks and lost replies cause them.
        let is_fault = |error: &ClientError| {
            matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Storage | ErrorKind::Refused)
        };

        let is_unknown = self.expects_faults && result.as_ref().is_err_and(is_fault);
        self.record(operation, if is_unknown { "unknown" } else { "done" });
        if is_unknown {
            Ok(None)
        } else {
            result.map(Some).map_err(|error| snapshot_failure(format_args!("{operation}: {error}")))
        }
    }

    /// Traces and counts a snapshot operation.
    fn record(&self, operation: &'static str, outcome: &'static str) {
        self.users[0].shared.trace.record("snapshot", format_args!("{operation}: {outcome}"));
        self.users[0].shared.tally.operation("snapshot", outcome);
    }
}

/// Returns the failure for a snapshot that has changed or cannot be used.
fn snapshot_failure(detail: impl Display) -> AnyError {
    Failure::correctness(SNAPSHOTS_STAY, detail).into()
}
