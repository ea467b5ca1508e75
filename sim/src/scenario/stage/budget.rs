//! The step that measures workloads against their budgets.

use super::Stage;
use crate::check::verdict::Verdict;
use crate::workload::budget::BudgetTest;

/// Runs workloads as the last tenant, and then fails with all budgets that they missed.
pub async fn check_budgets(
    stage: &Stage<'_>,
    workloads: impl AsyncFnOnce(&BudgetTest<'_>) -> Verdict,
) {
    let check = async {
        let cluster = stage.cluster();
        let tenant = stage.users[stage.users.len() - 1].user;
        let test = BudgetTest::start(&cluster, stage.users[1], tenant).await?;

        Box::pin(workloads(&test)).await?;
        test.verdict()
    };

    stage.step("stay within the budgets", check).await;
}
