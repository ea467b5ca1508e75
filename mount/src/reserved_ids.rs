//! Hands out inode ids for new files, so that a file has its number before the cluster knows it.

use crate::error::errno;
use dfs_client::{Client, InodeId};
use dfs_core::id::History;
use rustix::io::Errno;
use std::ops::Range;

/// The inode ids that the cluster has reserved for this mount, and that are still unused.
#[derive(Default)]
pub struct ReservedIds(tokio::sync::Mutex<Option<IdReservation>>);

struct IdReservation {
    ids: Range<InodeId>,
    /// The metadata history in which the ids were reserved. A cluster recovery starts a new one.
    history: Option<History>,
}

impl ReservedIds {
    /// Returns the id for a new file. Reserves more ids if none is left.
    pub async fn take(&self, client: &Client) -> Result<InodeId, Errno> {
        let mut reservation = self.0.lock().await;

        // Discard ids that were reserved before a metadata recovery, which starts a new history and
        // cancels all reservations. The client learns of one from the lookup that precedes each
        // `create`.
        let history = client.history();
        let ids = match reservation.take() {
            Some(rest) if !rest.ids.is_empty() && rest.history == history => rest.ids,
            _ => client.tree().reserve_inodes().await.map_err(errno)?,
        };

        *reservation = Some(IdReservation { ids: InodeId(ids.start.0 + 1)..ids.end, history });
        Ok(ids.start)
    }

    /// Drops the remaining ids, because the cluster has refused one.
    pub async fn discard(&self) {
        self.0.lock().await.take();
    }
}
