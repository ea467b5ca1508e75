//! Keeps a file of a checkpoint open in a mount, while a round replaces that checkpoint.

use super::site::Direction;
use super::{run_round, tree};
use crate::check::verdict::Verdict;
use crate::workload::mount::{Access, Call, mount};
use dfs_client::RoundLimits;
use dfs_core::limit::SNAPSHOT_KEEP_ALIVE_MS;
use std::time::Duration;
use tokio::time::sleep;

/// Checks that the target counts an idle program with an open file as a reader.
pub async fn check(direction: &Direction<'_>) -> Verdict {
    let Direction { source, target, .. } = *direction;
    let service_machine = 1;
    let replace_file = async |byte: u8| -> Verdict {
        tree::put(source.admin(), "report", vec![byte; 10].into()).await?;
        run_round(direction, service_machine, RoundLimits::default()).await?;
        Ok(())
    };

    replace_file(1).await?;
    let number = target.role().await?.checkpoint.ok_or("the target has no checkpoint")?.number;
    let mut kernel = mount(&target.users[0], &target.directory).await?;
    let descriptor = 1;
    let open = Call::Open(descriptor, ".snapshots/latest/report".into(), Access::READ);
    kernel.execute(&open).await.map_err(|errno| format!("{open}: {errno}"))?;

    replace_file(2).await?;
    sleep(Duration::from_millis(2 * SNAPSHOT_KEEP_ALIVE_MS)).await;
    let snapshots = target.snapshots().list().await?;
    let reads = snapshots.iter().find(|info| info.number == number).and_then(|info| info.reads);
    if reads.is_none_or(|reads| Some(reads.read_at) <= reads.replaced_at) {
        return Err(format!("an open file does not keep its checkpoint: {reads:?}").into());
    }

    let close = Call::Close(descriptor);
    kernel.execute(&close).await.map_err(|errno| format!("{close}: {errno}"))?;
    Ok(kernel.files().stop().await?)
}
