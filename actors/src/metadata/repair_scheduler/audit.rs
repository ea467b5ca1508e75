//! The task that slowly reads all groups of chunks, and checks that the indexes list them.
//!
//! It passes each page to the `RepairScheduler`. The next leader resumes at the stored position.

use super::{RepairArguments, RepairMessage};
use dfs_core::limit::REPAIR_PAGE_MAX;
use dfs_core::model::ScanKind;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::GroupId;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::ScanCursor;
use dfs_engine::raft::StateView;
use dfs_metadata::repair::{AUDIT_PACE, GroupFacts, GroupScan, ScanRange};
use dfs_metadata::{self as meta, StateError};
use dfs_transport::world::OwnedTask;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the task checks whether a page or a store is due. Also the pause after an error.
const TICK: Duration = Duration::from_secs(1);

/// One page of the audit.
pub struct AuditedPage {
    /// The data groups. Each also stands for its parity group.
    pub groups: Vec<GroupFacts>,
    /// The groups that are missing from an index.
    pub unindexed: Vec<GroupId>,
    /// The number of chunks in the page, including parity.
    chunks: u64,
    /// The same number for the whole cluster.
    cluster_chunks: u64,
    next: Option<ScanCursor>,
}

/// Starts the audit. Dropping the task stops it.
pub fn start(arguments: &RepairArguments) -> OwnedTask<()> {
    arguments.scope.spawn_permanent(TaskName::Audit, run(arguments.clone()))
}

async fn run(arguments: RepairArguments) -> ! {
    loop {
        let Err(refusal) = resume(&arguments).await;
        tracing::debug!(%refusal, "the audit was interrupted");
        sleep(TICK).await;
    }
}

/// Audits from the stored position, until a read fails.
async fn resume(arguments: &RepairArguments) -> Result<!, Refusal> {
    let RepairArguments { raft, scans, handle, .. } = arguments;
    let started = Instant::now();
    let mut scan = scans.resume(ScanKind::Audit, AUDIT_PACE, started.elapsed()).await?;
    let mut cluster_chunks = None;

    loop {
        if scan.is_due(started.elapsed()) {
            let after = scan.cursor();
            let page = raft.read_local(move |view| read_page(view, after)).await?;
            scan.handle_page(page.chunks, page.next.as_ref(), started.elapsed());
            cluster_chunks = Some(page.cluster_chunks);

            if let Some((blob, group)) = page.unindexed.first() {
                tracing::error!(
                    groups = page.unindexed.len(),
                    %blob,
                    %group,
                    "chunk groups are missing from a metadata index; please report this bug"
                );
            }
            let _ = handle.slot.cast(RepairMessage::Audited(page));
        }

        scans.checkpoint(&mut scan, cluster_chunks, started.elapsed()).await;
        sleep(TICK).await;
    }
}

fn read_page(view: &StateView, after: Option<ScanCursor>) -> Result<AuditedPage, StateError> {
    let request = GroupScan { range: ScanRange::All, after, number: 0 };
    let (ids, next) = meta::scan_groups(view, &request, REPAIR_PAGE_MAX)?;

    let mut groups = meta::group_facts(view, &ids)?;
    let chunks = groups.iter().map(|group| group.chunks.len() as u64).sum();
    groups.retain(|group| !group.group.is_parity());

    Ok(AuditedPage {
        groups,
        unindexed: meta::unindexed_groups(view, &ids)?,
        chunks,
        cluster_chunks: meta::counters(view)?.chunks,
        next,
    })
}
