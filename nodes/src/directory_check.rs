//! Makes a node fail if another program deletes, replaces or truncates its files.
//!
//! Only one check runs at a time, on a blocking thread and without a deadline. A disk that hangs
//! therefore delays the check, and is never mistaken for a lost one.

use crate::parts::NodeParts;
use dfs_engine::key_value::KeyValueStores;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Time between two checks. For this long, a node may acknowledge writes to a deleted file.
const INTERVAL: Duration = Duration::from_secs(2);

/// Waits until one of the node's files is lost, and returns the reason for the node's exit.
pub async fn until_file_is_lost(parts: Arc<NodeParts>) -> String {
    let mut round = 0;
    loop {
        sleep(INTERVAL).await;
        round += 1;

        let disk = parts.disk.clone();
        let stores = parts.stores.clone();
        let check = move || disk.find_lost_file(round).or_else(|| stores.find_lost_file(round));
        if let Ok(Some(loss)) = parts.world.scope.blocking(check).await {
            return format!(
                "the data directory changed while the node was running: {loss}; put the directory \
                 back if it was moved, and start the node again"
            );
        }
    }
}
