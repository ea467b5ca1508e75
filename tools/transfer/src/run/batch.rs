//! Carries out a batch of planned steps, in an order that keeps the target consistent.

use super::{Pass, Run};
use crate::observer::Event;
use crate::parents::keep_parents;
use crate::plan::Plan;
use crate::{Goal, Transfer};
use dfs_client::failure::Failure;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::types::name::NameBytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};

impl Run<'_> {
    /// Carries out one batch of steps.
    pub(super) async fn perform(&self, pass: Pass, mut plan: Plan) -> Result<(), Failure> {
        self.check_surplus_is_absent(&mut plan).await?;

        let has_surplus = !plan.surplus.is_empty();
        match pass {
            // A dry run has only one pass, which also lists the deletions.
            Pass::Copy if self.transfer.options.is_dry_run() => {}
            Pass::Copy => self.defer_deletions(&mut plan),
            Pass::Delete => {
                self.check_roots().await?;
                self.confirm_deletions(&mut plan)?;
            }
        }

        let Plan {
            failures,
            vanished,
            obstacles,
            restricted_directories,
            new_directories,
            files,
            surplus,
            finished_directories,
            unchanged,
            omissions,
        } = plan;
        let Transfer { source, target, observer, .. } = self.transfer;

        observer.report(Event::Unchanged(unchanged));
        if self.transfer.options.goal != Goal::Verify {
            observer.report(Event::Omitted(omissions));
        }
        for (path, failure) in failures {
            self.record(&path, Err(failure))?;
        }
        for (path, failure) in vanished {
            self.record(&path, self.vanished(failure))?;
        }

        if has_surplus && !self.may_delete && !self.is_incomplete.get() {
            let message = format!("{source} has no files; nothing was deleted from {target}");
            return Err(Failure::refused(message).hint(
                "check the path, the patterns and that its disk is mounted, or add --allow-empty",
            ));
        }

        let mut total = self.planned.get();
        for step in files.iter().filter(|step| step.reads_contents()) {
            total.add_file(step.source.size);
        }
        self.planned.set(total);
        observer.report(Event::Planned(total));

        // Clear the way, create directories from the top down, and then transfer the files.
        if self.changes_target() {
            Box::pin(keep_parents(self.transfer.world, target, &obstacles)).await;
        }
        self.remove(obstacles).await?;
        run_concurrently(restricted_directories, CHANGES_IN_FLIGHT_MAX, async |(path, interim)| {
            self.restrict(path, interim).await
        })
        .await?;
        for level in by_depth(new_directories, |(path, _)| path) {
            run_concurrently(level, CHANGES_IN_FLIGHT_MAX, async |(path, attributes)| {
                self.make_directory(path, attributes).await
            })
            .await?;
        }
        self.guard_target_root().await?;
        let update = async |index: usize| self.update(&files[index], &files[index + 1..]).await;
        let result =
            run_concurrently((0..files.len()).collect(), self.updates.at_once(), update).await;

        // Make the new names durable before any old one is deleted, and also after a failure.
        let directories = Vec::from_iter(self.updates.unsynced_directories.take());
        run_concurrently(directories, CHANGES_IN_FLIGHT_MAX, async |path| self.sync(path).await)
            .await?;
        result?;

        if self.is_incomplete.get() {
            observer.report(Event::Spared(surplus.len() as u64));
        } else {
            self.remove(surplus).await?;
        }

        // Set directory attributes last, because changing an entry updates its directory's mtime.
        for level in by_depth(finished_directories, |step| &step.path).into_iter().rev() {
            run_concurrently(level, CHANGES_IN_FLIGHT_MAX, async |step| self.finish(step).await)
                .await?;
        }
        Ok(())
    }
}

/// Calls `work` for each item, with up to `at_once` in flight. Stops at the first error.
pub(super) async fn run_concurrently<T>(
    items: Vec<T>,
    at_once: usize,
    work: impl AsyncFn(T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    stream::iter(items)
        .map(async |item| work(item).await)
        .buffer_unordered(at_once)
        .try_collect()
        .await
}

/// Groups steps for directories by their depth, beginning with the root.
pub(super) fn by_depth<T>(steps: Vec<T>, path: impl Fn(&T) -> &NameBytes) -> Vec<Vec<T>> {
    let mut levels = Vec::<Vec<T>>::new();
    for step in steps {
        let depth = path(&step).iter().filter(|byte| **byte == b'/').count();
        levels.resize_with(levels.len().max(depth + 1), Vec::new);
        levels[depth].push(step);
    }
    levels
}
