//! Deletes the entries that only the target has.
//!
//! A mirror deletes in a second pass, and only if no path has failed or vanished. Such a file may
//! have been renamed, and then the file under its old name is the target's only copy.

use super::batch::{by_depth, run_concurrently};
use super::{Pass, Run};
use crate::entry::{Entry, Node, parent};
use crate::observer::{Event, Outcome};
use crate::plan::Plan;
use crate::surplus::SURPLUS_PATHS_MAX;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::Omissions;
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, DELETED_FILES_MAX, DELETED_NAMES_BYTES};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::FileType;
use std::collections::BTreeMap;

impl Run<'_> {
    /// Deletes the surplus that the first pass found, if that pass copied everything.
    pub(super) async fn delete_surplus(&self) -> Result<(), Failure> {
        let count = self.surplus.borrow().count();
        if count == 0 {
            return Ok(());
        }
        if self.is_incomplete.get() {
            self.transfer.observer.report(Event::Spared(count));
            return Ok(());
        }

        self.compare(Pass::Delete, self.transfer.find_roots().await?).await?;

        if self.surplus.borrow().has_overflowed() {
            let message = format!("one run deletes at most {SURPLUS_PATHS_MAX} of {count} paths");
            return Err(Failure::other(message).hint("run the command again"));
        }
        Ok(())
    }

    /// Fails a surplus path that the source may hide from this user, which stops all deletions.
    pub(super) async fn check_surplus_is_absent(&self, plan: &mut Plan) -> Result<(), Failure> {
        let source = self.transfer.source;
        if plan.surplus.is_empty()
            || self.is_incomplete.get()
            || !source.is_partly_hidden(b"").await?
        {
            return Ok(());
        }

        let paths_by_parent: BTreeMap<_, _> =
            plan.surplus.iter().map(|entry| (parent(&entry.path), &entry.path)).collect();
        let mut last_visible = None::<&[u8]>;
        for (directory, path) in paths_by_parent {
            // Subdirectories inherit the right to list.
            if last_visible.is_some_and(|visible| directory.starts_with(visible)) {
                continue;
            }
            if source.is_partly_hidden(directory).await? {
                let reason = "the source may still have it, in a directory that you may not list";
                plan.failures.push((path.clone(), Failure::new(FailureKind::Denied, reason)));
                break;
            }
            last_visible = Some(directory);
        }
        Ok(())
    }

    /// Moves the deletions out of a batch of the first pass.
    pub(super) fn defer_deletions(&self, plan: &mut Plan) {
        let mut surplus = self.surplus.borrow_mut();
        let mut changed = self.changed.borrow_mut();

        for Entry { path, .. } in plan.surplus.drain(..) {
            surplus.insert(&path);
            // The deletion explains the parent's other mtime, so that is no update to report.
            changed.remove(&path);
            changed.insert(parent(&path).into());
        }
    }

    /// Reduces a batch of the second pass to confirmed deletions and missing files.
    pub(super) fn confirm_deletions(&self, plan: &mut Plan) -> Result<(), Failure> {
        let surplus = self.surplus.borrow();
        for entries in [&mut plan.obstacles, &mut plan.surplus] {
            for entry in entries.extract_if(.., |entry| !surplus.contains(&entry.path)) {
                if !surplus.has_overflowed() {
                    self.record(&entry.path, Ok(Outcome::Vanished))?;
                }
            }
        }

        // Copy the files that the target still lacks. The first scan misses a file that moves to a
        // path which it has passed, and takes the old name for surplus.
        plan.files.retain(|step| {
            let is_regular = step.source.attributes.file_type == FileType::Regular;
            let replaces_directory = surplus.contains(&NameBytes::concat(&[&step.path, b"/"]));
            step.target.is_none() && (is_regular || replaces_directory)
        });

        if self.is_incomplete.get() || !plan.failures.is_empty() || !plan.vanished.is_empty() {
            // Spare the obstacles too, and create nothing that might need their paths.
            plan.surplus.append(&mut plan.obstacles);
            plan.new_directories.clear();
            plan.files.clear();
        }

        // The first pass has reported these.
        plan.unchanged = 0;
        plan.omissions = Omissions::default();
        let restricted_paths = plan.restricted_directories.iter().map(|(path, _)| path.clone());
        self.changed.borrow_mut().extend(restricted_paths);
        for step in &mut plan.finished_directories {
            step.differs = false;
        }
        Ok(())
    }

    /// Removes entries from the target: first the files, then the directories, deepest first.
    pub(super) async fn remove(&self, entries: Vec<Entry>) -> Result<(), Failure> {
        let (mut files, directories): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| matches!(entry.node, Node::File(_)));

        // Batch the files by directory, within a request's limits on names and bytes.
        files.sort_by(|one, other| parent(&one.path).cmp(parent(&other.path)));
        let mut requests = Vec::new();
        for siblings in files.chunk_by(|one, other| parent(&one.path) == parent(&other.path)) {
            let path_bytes_max = siblings.iter().map(|entry| entry.path.len()).max().unwrap_or(1);
            let name_bytes_max = self.transfer.target.prefix().len() + path_bytes_max;
            let files_per_request =
                (DELETED_NAMES_BYTES / name_bytes_max).clamp(1, DELETED_FILES_MAX);
            requests.extend(siblings.chunks(files_per_request));
        }
        run_concurrently(requests, CHANGES_IN_FLIGHT_MAX, async |siblings| {
            self.remove_siblings(siblings).await
        })
        .await?;

        for level in by_depth(directories, |entry| &entry.path).into_iter().rev() {
            run_concurrently(level, CHANGES_IN_FLIGHT_MAX, async |entry| {
                self.remove_siblings(&[entry]).await
            })
            .await?;
        }
        Ok(())
    }

    /// Removes files of one directory, or one empty directory, and reports the results.
    async fn remove_siblings(&self, entries: &[Entry]) -> Result<(), Failure> {
        // Each result says whether the entry existed. A dry run pretends that all were removed.
        let results = if self.transfer.options.is_dry_run() {
            vec![Ok(true); entries.len()]
        } else {
            self.transfer.target.remove(self.transfer.world, entries).await
        };

        for (Entry { path, .. }, result) in entries.iter().zip(results) {
            // A removed directory no longer needs its attributes restored.
            self.changed.borrow_mut().remove(path);
            let was_already_gone = result == Ok(false);
            if !was_already_gone {
                self.record(path, result.map(|_| Outcome::Deleted))?;
            }
        }
        Ok(())
    }
}
