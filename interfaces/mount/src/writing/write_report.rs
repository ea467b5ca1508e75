//! Reports where programs are writing, so that `mirror demote` can name this mount. See
//! docs/internals/mirrors.md.
//!
//! No call waits for a report, and writing for less than one interval causes none.

use super::losses::Losses;
use crate::context::Context;
use crate::kernel::Kernel;
use crate::limit::CACHE_TIME;
use crate::state::Naming;
use dfs_client::InodeId;
use dfs_core::limit::WRITE_REPORT_INTERVAL_MS;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(WRITE_REPORT_INTERVAL_MS);

/// How often an unchanged report is repeated, for a new leader or a new source.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a failed report, and between reports to a cluster without mirrors.
const QUIET_INTERVAL: Duration = Duration::from_secs(10);

/// Reports this mount's writes to the leader.
pub struct WriteReporter {
    context: Arc<Context>,
    kernel: Arc<Kernel>,
    losses: Arc<Losses>,
    /// True if the leader may list this mount as a writer of a mirror's source.
    is_listed: AtomicBool,
}

impl WriteReporter {
    pub(super) fn new(
        context: &Arc<Context>,
        kernel: &Arc<Kernel>,
        losses: &Arc<Losses>,
    ) -> Arc<WriteReporter> {
        Arc::new(WriteReporter {
            context: Arc::clone(context),
            kernel: Arc::clone(kernel),
            losses: Arc::clone(losses),
            is_listed: false.into(),
        })
    }

    /// Reports the files that are being written, once two checks in a row have found some.
    pub async fn run(self: Arc<Self>) -> ! {
        let mut was_writing = false;
        let mut last_report: Vec<InodeId> = Vec::new();
        let mut reported_at = Instant::now();

        loop {
            sleep(CHECK_INTERVAL).await;
            let files = self.files_being_written();
            let is_listed = self.is_listed.load(Ordering::Relaxed);
            let is_needed = is_listed || (was_writing && !files.is_empty());
            let report: Vec<InodeId> = files.iter().copied().collect();
            was_writing = !files.is_empty();

            let is_due = report != last_report || reported_at.elapsed() >= REPEAT_INTERVAL;
            if !is_needed || !is_due {
                continue;
            }

            match self
                .context
                .client
                .sessions()
                .report_writes(&self.context.settings.label, report.clone())
                .await
            {
                Ok(has_mirrors) => {
                    let is_listed = has_mirrors && !report.is_empty();
                    self.is_listed.store(is_listed, Ordering::Relaxed);
                    last_report = report;
                    reported_at = Instant::now();

                    if !has_mirrors {
                        sleep(QUIET_INTERVAL).await;
                    }
                }
                // A new leader waits only briefly for the report.
                Err(_) if is_listed => sleep(REPEAT_INTERVAL).await,
                Err(_) => sleep(QUIET_INTERVAL).await,
            }
        }
    }

    /// Withdraws the last report when the mount stops. If that fails, the report expires.
    pub async fn withdraw(&self) {
        if self.is_listed.load(Ordering::Relaxed) {
            let request = self
                .context
                .client
                .sessions()
                .report_writes(&self.context.settings.label, Vec::new());
            let _ = timeout(2 * CACHE_TIME, request).await;
        }
    }

    /// Returns the files with writers or pending changes, and the directories of such new files.
    fn files_being_written(&self) -> BTreeSet<InodeId> {
        let mut inodes = self.losses.changed_files();
        for file in &self.kernel.open_files() {
            if file.inode.has_writers() {
                inodes.push(Arc::clone(&file.inode));
            }
        }

        let ids = inodes.iter().filter_map(|inode| {
            let state = inode.state.lock();
            match state.lifecycle().naming() {
                Naming::Cluster => Some(state.id()),
                Naming::Pending(path) => Some(path.start),
                Naming::Absent => None,
            }
        });
        ids.collect()
    }
}
