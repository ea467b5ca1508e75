//! Steps for a cluster that begins with one disk.

use super::{Stage, eventually, require};
use crate::check::final_checks::wait_until_replicated;
use crate::check::history::Outcome;
use crate::check::verdict::Verdict;
use crate::workload::checked_user::UploadMode;
use dfs_client::ClientSettings;
use dfs_core::types::id::Role;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::InvitedRole;
use dfs_transport::key::OwnPrivateKey;
use futures_util::future::try_join_all;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

/// The file size of each writer in bytes, from small files up to several groups of chunks.
const SIZES: [u64; 5] = [100, 20_000, 60_000, 300_000, 2_500_000];
/// The pause before each further disk is added.
const PAUSE: Duration = Duration::from_secs(1);

/// Lets the first host join with one disk, as `init` does, and starts the first storage node.
pub async fn init_with_one_disk(stage: &Stage<'_>) {
    let join_and_start = async {
        let world = stage.user.user.world();
        let invitation = stage
            .observer()
            .joining()
            .invite(InvitedRole::Storage, 1, Duration::from_secs(60))
            .await?;

        let joiner = invitation.client(world, ClientSettings::default())?;
        joiner
            .joining()
            .join(
                OwnPrivateKey::generate(world),
                "first",
                &[(Role::Storage, OwnPrivateKey::generate(world))],
            )
            .await?;

        start_storage_node(stage, 0).await
    };

    stage.step("found the cluster with one disk", join_and_start).await;
}

/// Starts the other storage nodes one by one during uploads, all of which must succeed.
///
/// Then waits until all files are fully replicated. This has to be a single step, because the
/// invariants that are checked between steps require two replicas of every file.
pub async fn grow_during_uploads(stage: &Stage<'_>) {
    let is_grown = Cell::new(false);
    // Each writer uploads files of one size, until the last storage node has started.
    let write = async |size: u64| -> Verdict {
        for number in 0..u64::MAX {
            if is_grown.get() {
                break;
            }

            let name = FileName::new(format!("{size}/{number}"))?;
            let outcome = stage.user.upload(&name, size, UploadMode::Plain).await?.outcome;
            require(outcome == Outcome::Done, || {
                format!("the upload of {name} has ended with {outcome:?}")
            })?;
        }
        Ok(())
    };

    let grow = async {
        let node_count = stage.cluster().cluster.storage.len();
        for index in 1..node_count {
            sleep(PAUSE).await;
            start_storage_node(stage, index).await?;
        }
        is_grown.set(true);
        Ok(())
    };

    let grow_and_replicate = async {
        tokio::try_join!(try_join_all(SIZES.map(&write)), grow)?;
        wait_until_replicated(&stage.cluster(), stage.user).await
    };
    stage.step("add the other disks during uploads", grow_and_replicate).await;
}

/// Starts a storage node for the first time, and waits until it has registered.
async fn start_storage_node(stage: &Stage<'_>, index: usize) -> Verdict {
    stage.cluster().cluster.storage[index].start().await?;
    let admin = stage.observer().admin();
    // The nodes start in order, so this one has registered once `index + 1` nodes are alive.
    eventually(async || (admin.status().await.ok()?.storage_alive as usize > index).then_some(()))
        .await
}
