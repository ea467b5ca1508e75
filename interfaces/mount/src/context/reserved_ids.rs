//! Hands out inode ids for new files, so that a file has its number before the cluster knows it.

use crate::error::errno;
use crate::limit::RESERVED_IDS_AGE_MAX;
use dfs_client::{Client, InodeId};
use dfs_core::types::id::History;
use rustix::io::Errno;
use std::ops::Range;
use tokio::time::Instant;

/// The inode ids that the cluster has reserved for this mount, and that are still unused.
#[derive(Default)]
pub struct ReservedIds(tokio::sync::Mutex<Option<IdReservation>>);

struct IdReservation {
    ids: Range<InodeId>,
    /// The metadata history in which the ids were reserved. A cluster recovery starts a new one.
    history: Option<History>,
    expires: Instant,
}

impl ReservedIds {
    /// Returns the id for a new file. Reserves more ids if none is left.
    pub async fn take(&self, client: &Client) -> Result<InodeId, Errno> {
        let mut reservation = self.0.lock().await;

        // Discard ids that were reserved before a metadata recovery, which starts a new history and
        // cancels all reservations. The client learns of one from the lookup that precedes each
        // `create`.
        let history = client.history();
        let now = Instant::now();
        let mut rest = match reservation.take() {
            Some(rest) if !rest.ids.is_empty() && rest.history == history && now < rest.expires => {
                rest
            }
            _ => {
                let ids = client.tree().reserve_inodes().await.map_err(errno)?;
                IdReservation { ids, history, expires: now + RESERVED_IDS_AGE_MAX }
            }
        };

        let id = rest.ids.start;
        rest.ids.start = InodeId(id.0 + 1);
        *reservation = Some(rest);
        Ok(id)
    }

    /// Drops the remaining ids, because the cluster has refused one.
    pub fn discard(&self) {
        // The lock is held for long only while new ids are being reserved.
        if let Ok(mut reservation) = self.0.try_lock() {
            *reservation = None;
        }
    }
}
