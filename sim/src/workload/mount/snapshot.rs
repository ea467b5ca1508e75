//! Snapshots of the shared tree. Each must stay equal to a copy of the model taken with it, whatever happens to the tree.

use super::call::{Call, Interface, Reply};
use super::model::Model;
use super::{Interruption, SharedTree, root};
use crate::check::final_checks::until_replicated;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::snapshots::{DIFFERENCES_ARE_COMPLETE, Described, SNAPSHOTS_STAY, describe, require_equal};
use crate::world::random::Random;
use dfs_client::{Client, ClientError, ErrorKind, FileName, RollbackRequest, Snapshots};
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
    /// The number of its tree, which may have been given up since.
    tree: u64,
    name: String,
    model: Model,
    /// What the plain client listed in the tree just before.
    entries: Described,
}

impl TakenSnapshot {
    /// Returns its path in a mount.
    fn path(&self) -> String {
        format!("/.snapshots/{}", self.name)
    }

    fn whole_name(&self) -> Result<FileName, AnyError> {
        Ok(FileName::new(format!("{}{}", root(self.tree)?, self.path()))?)
    }
}

impl<'w> SharedTree<'w> {
    /// Takes, reads, compares, restores or deletes a snapshot, or empties the trash.
    ///
    /// # Errors
    /// A snapshot differs from its model.
    pub async fn snapshot_step(&mut self, random: &mut Random) -> Verdict {
        let Some(chosen) = random.pick(&self.snapshots).cloned() else { return self.take_snapshot().await };
        let is_current = chosen.tree == self.abandoned;
        match random.within(0..=19) {
            0..=4 if self.snapshots.len() < SNAPSHOTS_MAX => self.take_snapshot().await,
            0..=5 => self.delete_snapshot(&chosen).await,
            6 => self.purge().await,
            7 | 8 if is_current => self.restore(&chosen).await,
            9 | 10 if is_current => self.compare(&chosen, random).await,
            11 if is_current => {
                let call = Call::WriteFile(format!("{}/f{}", chosen.path(), random.within(0..=2)), "x".into());
                self.call_aside(Interface::MountA, call, Err(Errno::ROFS)).await
            }
            12 => self.check_entries(&chosen).await,
            _ => {
                let everything = chosen.model.everything();
                let (path, content) = &everything[random.index(everything.len())];
                self.read_past(&chosen, Interface::ALL[random.index(Interface::ALL.len())], path, content.as_ref())
                    .await
            }
        }
    }

    /// Reads all snapshots whole, and waits until their chunks have all copies. There must be no faults.
    pub(super) async fn check_snapshots(&mut self) -> Verdict {
        for snapshot in self.snapshots.clone() {
            self.check_entries(&snapshot).await?;
            for (path, content) in snapshot.model.everything() {
                self.read_past(&snapshot, Interface::MountB, &path, content.as_ref()).await?;
                if content.is_some() {
                    until_replicated(self.users[2], &FileName::new(format!("{}{path}", snapshot.whole_name()?))?)
                        .await?;
                }
            }
        }
        Ok(())
    }

    async fn take_snapshot(&mut self) -> Verdict {
        if !self.model.is_stored() {
            self.close_all().await?;
        }
        self.contents += 1;
        let (name, tree) = (format!("s{}", self.contents), self.abandoned);
        let listed = self.run(describe(self.client(), &root(tree)?)).await;
        let Some(entries) = self.unless_unknown("list", listed)? else { return Ok(()) };
        match self.run(self.snapshots_of(tree)?.create(&name)).await {
            Err(_) if self.expects_faults => {
                self.record("take", "unknown");
            }
            taken => {
                taken.map_err(|error| error.to_string())?;
                self.record("take", "done");
                self.snapshots.push(TakenSnapshot { tree, name, model: self.model.without_programs(), entries });
            }
        }
        Ok(())
    }

    async fn delete_snapshot(&mut self, snapshot: &TakenSnapshot) -> Verdict {
        self.snapshots.retain(|other| other.name != snapshot.name);
        let deleted = self.run(self.snapshots_of(snapshot.tree)?.change(&snapshot.name, SnapshotAction::Delete)).await;
        if self.unless_unknown("delete", deleted)?.is_some() && snapshot.tree == self.abandoned {
            self.call_aside(Interface::Client, Call::ReadFile(format!("{}/f0", snapshot.path())), Err(Errno::NOENT))
                .await?;
        }
        Ok(())
    }

    /// Empties the trash, so that only snapshots keep the bytes of deleted and replaced files.
    async fn purge(&mut self) -> Verdict {
        self.close_all().await?;
        match self.run(self.client().tree().purge(root(self.abandoned)?.prefix(), false)).await {
            // Treat the outcome as unknown: the purge could take effect later, and remove a file that a program has open by then.
            Err(_) if self.expects_faults => {
                self.settle(Err(Interruption::Unknown), Interface::Client, &Call::Idle).await
            }
            purged => self.unless_unknown("purge", purged).map(drop),
        }
    }

    async fn restore(&mut self, snapshot: &TakenSnapshot) -> Verdict {
        self.close_all().await?;
        for interface in Interface::ALL {
            self.call(interface, Call::ChangeDirectory("/".to_owned())).await?;
        }
        if snapshot.tree != self.abandoned {
            return Ok(());
        }
        let request = RollbackRequest { snapshot: snapshot.name.clone(), part: None, to: None };
        let restored = self.run(self.snapshots_of(snapshot.tree)?.roll_back(&request, &|| ())).await;
        let restored = restored.and_then(|done| done.failed.into_values().next().map_or(Ok(()), Err));
        if self.unless_unknown("restore", restored)?.is_none() {
            return self
                .settle(Err(Interruption::Unknown), Interface::Client, &Call::RemoveDirectory("/".into()))
                .await;
        }
        self.model = snapshot.model.clone();
        sleep(2 * CACHE_TIME).await;
        self.expect_entries(&root(snapshot.tree)?, snapshot, true).await
    }

    /// Requires that the difference to a later snapshot, or to the tree, explains each name that has changed.
    async fn compare(&mut self, earlier: &TakenSnapshot, random: &mut Random) -> Verdict {
        let mut all = self.snapshots.iter().skip_while(|other| other.name != earlier.name).skip(1);
        let later = all.nth(random.index(2)).cloned();
        if later.is_none() && !self.model.is_stored() {
            return Ok(());
        }
        let snapshots = self.snapshots_of(earlier.tree)?;
        let found = self.run(snapshots.diff(&earlier.name, later.as_ref().map(|later| later.name.as_str()))).await;
        let Some(found) = self.unless_unknown("diff", found)? else { return Ok(()) };
        let model = later.as_ref().map_or(&self.model, |later| &later.model);
        let [before, after] = [&earlier.model, model].map(|model| BTreeMap::from_iter(model.everything()));
        for path in before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path)) {
            let whole = |name: &dfs_client::NameBytes| format!("/{name}").trim_end_matches('/').to_owned();
            let explains = |Difference { name, kind, .. }: &Difference| match kind {
                DifferenceKind::Added => after.contains_key(path) && whole(name) == *path,
                DifferenceKind::Removed => before.contains_key(path) && whole(name) == *path,
                DifferenceKind::Modified => model.is_same_file(&whole(name), path),
                DifferenceKind::Renamed(from) => {
                    [from, name].iter().any(|name| format!("{path}/").starts_with(&(whole(name) + "/")))
                }
            };
            if !found.iter().any(explains) {
                let detail = format!("{path} has changed since {}, and the difference is {found:?}", earlier.name);
                return Err(Failure::correctness(DIFFERENCES_ARE_COMPLETE, detail).into());
            }
            self.users[0].shared.tally.checked(DIFFERENCES_ARE_COMPLETE, 1);
        }
        Ok(())
    }

    /// Reads a file, or lists a directory if it has no content. Only the plain client reaches a tree that was given up.
    async fn read_past(
        &mut self,
        snapshot: &TakenSnapshot,
        interface: Interface,
        path: &str,
        content: Option<&bytes::Bytes>,
    ) -> Verdict {
        self.users[0].shared.tally.checked(SNAPSHOTS_STAY, 1);
        let inside = format!("{}{path}", snapshot.path());
        match content {
            Some(content) if snapshot.tree != self.abandoned => {
                let name = format!("{}{path}", snapshot.whole_name()?);
                let read = self.run(self.client().get(&name)).await;
                let differs = self.unless_unknown("read", read)?.is_some_and(|read| read != *content);
                if differs { Err(changed(format_args!("{name} has other bytes"))) } else { Ok(()) }
            }
            None if snapshot.tree != self.abandoned => Ok(()),
            Some(content) => {
                self.call_aside(interface, Call::ReadFile(inside), Ok(Reply::Bytes(content.clone()))).await
            }
            None => {
                let everything = snapshot.model.everything();
                let below = everything.iter().filter_map(|(other, _)| other.strip_prefix(path)?.strip_prefix('/'));
                let names = BTreeSet::from_iter(below.filter(|name| !name.contains('/')).map(str::to_owned));
                self.call_aside(interface, Call::List(inside), Ok(Reply::Names(names))).await
            }
        }
    }

    async fn check_entries(&self, snapshot: &TakenSnapshot) -> Verdict {
        self.expect_entries(&snapshot.whole_name()?, snapshot, false).await
    }

    /// Requires that a directory has the names and attributes of a snapshot.
    async fn expect_entries(&self, directory: &FileName, snapshot: &TakenSnapshot, is_restored: bool) -> Verdict {
        let listed = self.run(describe(self.client(), directory)).await;
        let Some(mut found) = self.unless_unknown("list", listed)? else { return Ok(()) };
        // A restore cannot take an owner or a mode away.
        for (name, (then, ..)) in snapshot.entries.iter().filter(|_| is_restored) {
            if let Some((now, ..)) = found.get_mut(name) {
                (now.owner, now.mode) = (then.owner.and(now.owner), then.mode.and(now.mode));
            }
        }
        require_equal(directory, &found, &snapshot.entries)
    }

    fn client(&self) -> &'w Client {
        self.users[2].user.client()
    }

    fn snapshots_of(&self, tree: u64) -> Result<Snapshots, AnyError> {
        Ok(self.client().snapshots(Some(root(tree)?)))
    }

    async fn run<T>(&self, operation: impl Future<Output = T>) -> T {
        self.users[2].user.process().run(Box::pin(operation)).await
    }

    /// Returns the result of an operation, or `None` if an injected fault may have made it fail.
    fn unless_unknown<T>(&self, what: &'static str, result: Result<T, ClientError>) -> Result<Option<T>, AnyError> {
        // Refusals count as faults too, because full metadata disks and lost replies cause them.
        let is_fault = |error: &ClientError| {
            matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Storage | ErrorKind::Refused)
        };
        let is_unknown = self.expects_faults && result.as_ref().is_err_and(is_fault);
        self.record(what, if is_unknown { "unknown" } else { "done" });
        if is_unknown { Ok(None) } else { result.map(Some).map_err(|error| changed(format_args!("{what}: {error}"))) }
    }

    fn record(&self, what: &'static str, outcome: &'static str) {
        self.users[0].shared.trace.record("snapshot", format_args!("{what}: {outcome}"));
        self.users[0].shared.tally.operation("snapshot", outcome);
    }
}

fn changed(detail: impl Display) -> AnyError {
    Failure::correctness(SNAPSHOTS_STAY, detail).into()
}
