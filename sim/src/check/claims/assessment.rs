//! Compares the answers that rely on the census with a walk over all chunks.

use crate::check::verdict::{Failure, Verdict};
use crate::workload::checked_user::CheckedUser;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::{ChunkTotals, CountMethod};

/// Name of the guarantee that a quick check finds every chunk at risk.
pub const QUICK_CHECKS_MISS_NOTHING: &str = "quick-checks-miss-nothing";
/// How often the answers must differ. The cluster can change between the requests.
const ATTEMPTS: usize = 4;

/// Fails if the census hides a risk: to the cluster as it is, or `without` a node.
pub async fn compare_with_walk(judge: CheckedUser<'_>, without: Option<NodeId>) -> Verdict {
    let admin = judge.user.client().admin();
    let risks = |totals: ChunkTotals| match without {
        Some(_) => vec![totals.unavailable, totals.without_active_copy],
        None => vec![totals.unavailable, totals.under_replicated, totals.misplaced],
    };

    let mut detail = String::new();
    for _ in 0..ATTEMPTS {
        let before = risks(admin.count_copies(without, drop).await?);
        let assessment = admin.assess_copies(without, CountMethod::Census, |_, _| {}).await?;
        let after = risks(admin.count_copies(without, drop).await?);

        let quick_risks = risks(assessment.totals);
        if (0..after.len()).all(|index| quick_risks[index] >= before[index].min(after[index])) {
            judge.shared.tally.checked(QUICK_CHECKS_MISS_NOTHING, 1);
            return Ok(());
        }
        detail = format!("without {without:?}, it finds {quick_risks:?} instead of {after:?}");
    }
    Err(Failure::correctness(QUICK_CHECKS_MISS_NOTHING, detail).into())
}
