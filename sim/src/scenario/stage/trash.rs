//! Steps that compare what the trash promises with what it keeps.

use super::{Stage, require};
use crate::check::verdict::AnyError;
use dfs_client::NameBytes;
use dfs_client::report::DeletedFileReport;
use dfs_core::wire::metadata::{DeletedPage, ListDeleted};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between two listings of the trash.
const LISTING_INTERVAL: Duration = Duration::from_secs(10);
/// The leader may take this long to notice that space is low.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);

/// Lets other programs fill the storage disks, until each reports exactly `bytes` as free.
pub async fn fill_disks(stage: &Stage<'_>, bytes: u64) {
    let fill = async {
        let mut cluster = stage.cluster();
        cluster.exempt_backups();
        cluster.leave_free_space(stage.users[1].user, |_| Some(bytes)).await
    };
    stage.step(format_args!("fill the disks, except for {bytes} bytes"), fill).await;
}

/// Watches the trash for `time`, in which nothing may be written, deleted or purged.
///
/// Requires that each item stays for as long as any listing said, and that `status` warned
/// before an item went.
pub async fn expect_trash_times_to_hold(stage: &Stage<'_>, time: Duration) {
    let watch = async {
        sleep(NOTICED_WITHIN).await;
        let start = Instant::now();
        let mut promises = Vec::new();

        while start.elapsed() < time {
            let problems = stage.summary().await?.problems;
            let is_announced =
                problems.iter().any(|problem| problem.kind().name() == "trash_at_risk");
            let listed_at = Instant::now();
            for item in trash(stage).await?.files {
                let left = Duration::from_millis(DeletedFileReport::from(&item).restorable_ms);
                promises.push((item, listed_at + left));
            }

            sleep(LISTING_INTERVAL).await;
            let items = trash(stage).await?.files;
            for (item, until) in &promises {
                let name = item.entry.text();
                let left = until.saturating_duration_since(Instant::now());
                if items.iter().all(|kept| kept.number != item.number) {
                    require(left.is_zero(), || format!("{name} went {left:?} too early"))?;
                    require(is_announced, || format!("{name} went without a warning"))?;
                }
            }
            promises.retain(|(item, _)| items.iter().any(|kept| kept.number == item.number));
        }
        Ok(())
    };

    stage.step("the times of the trash hold", watch).await;
}

/// Requires that exactly these names can be restored, in name order.
pub async fn expect_trash(stage: &Stage<'_>, names: &[&str]) {
    let check = async {
        let items = trash(stage).await?.files;
        let listed_names: Vec<_> = items.iter().map(|item| item.entry.text().to_string()).collect();
        require(listed_names == names, || format!("it holds {listed_names:?}"))
    };

    stage.step(format_args!("the trash holds {names:?}"), check).await;
}

/// Requires that no listed operation has lost items, but a deletion after these `older` names has.
pub async fn expect_loss_after(stage: &Stage<'_>, older: &[&str]) {
    let check = async {
        let DeletedPage { files, losses, .. } = trash(stage).await?;
        let losses = losses.0.unwrap_or_default();
        let is_older = |number| losses.deleted.is_some_and(|lost| number < lost.number);
        let items = files.iter().filter(|item| is_older(item.number));
        let names: Vec<_> = items.map(|item| item.entry.text().to_string()).collect();
        require(names == older && losses.operations.is_empty(), || format!("it has {losses:?}"))
    };

    stage.step(format_args!("the trash reports a loss after {older:?}"), check).await;
}

/// Returns the first page of the trash.
async fn trash(stage: &Stage<'_>) -> Result<DeletedPage, AnyError> {
    let request =
        ListDeleted { prefix: NameBytes::default(), whole_name: false, after: None, limit: 99 };
    Ok(stage.observer().tree().list_deleted_page(&request).await?)
}
