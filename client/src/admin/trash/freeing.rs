//! Tells whether the trash may have freed a part of the deletions that are being undone.
//!
//! A freed item leaves nothing in the trash, so the evidence is in the remaining items and in the
//! event log.

use crate::admin::cluster::Admin;
use crate::admin::joining::Joining;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::model::Decision;
use dfs_core::types::id::InodeId;
use dfs_core::types::time::whole_milliseconds;
use dfs_core::wire::metadata::DeletedFile;
use std::collections::BTreeMap;

/// How long one event goes on counting freed files, in milliseconds.
const EVENT_SPAN_MS: u64 = 24 * 60 * 60 * 1000;
/// The longest pause between two deletions of one operation, in milliseconds.
const OPERATION_PAUSE_MS: u64 = 60 * 1000;
/// The author of the events about a quota's purges.
const QUOTA: &str = "a quota";

/// The directories whose trash was freed early, each with the least possible age of that.
///
/// The ages are in milliseconds. The root stands for the whole selection.
#[derive(Debug, Default)]
pub(super) struct EarlyFreeings(BTreeMap<InodeId, u64>);

impl EarlyFreeings {
    /// Reads the event log for a restoration of `prefix`. Finds nothing if the user may not read it.
    pub(super) async fn read(tree: &Tree, prefix: &[u8]) -> Result<EarlyFreeings, ClientError> {
        let events = match Admin(&tree.client).events(0).await {
            Ok(events) => events,
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            Err(_) => Vec::new(),
        };

        // A directory's later event replaces its earlier ones.
        let mut times = BTreeMap::new();
        for (_, event) in events {
            let directory = match event.decision {
                Decision::TrashFreedEarly { .. } => InodeId::ROOT,
                // No item may be left of a directory below the prefix.
                Decision::Purged { by, place, .. } if by == QUOTA => match place.name {
                    Some(name) if name.starts_with(prefix) => InodeId::ROOT,
                    _ => place.inode,
                },
                _ => continue,
            };
            times.insert(directory, event.at);
        }
        if times.is_empty() {
            return Ok(EarlyFreeings::default());
        }

        let now = Joining(&tree.client).probe(Vec::new()).await?.time;
        let least_age = |at| whole_milliseconds(now.since(at)).saturating_sub(EVENT_SPAN_MS);
        Ok(EarlyFreeings(times.into_iter().map(|(inode, at)| (inode, least_age(at))).collect()))
    }

    /// Returns true if items that were removed together with `item` may be gone.
    pub(super) fn may_have_freed_siblings(&self, item: &DeletedFile) -> bool {
        let is_at_risk = item.certain_ms == Some(0);
        let is_expiring = item.left_ms < OPERATION_PAUSE_MS;
        let was_freed = (item.parents.iter().map(|parent| parent.inode))
            .chain([InodeId::ROOT])
            .any(|directory| self.0.get(&directory).is_some_and(|age| *age <= item.removed_ms));

        is_at_risk || is_expiring || was_freed
    }
}
