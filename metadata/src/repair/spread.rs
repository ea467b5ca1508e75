//! Finds the chunks that have all their replicas on one host.
//!
//! A chunk is *confined* if it has all its replicas, two or more, on a single host, although the
//! cluster has another host. Repair adds a replica on another host. The
//! [`Balancer`](super::Balancer) then deletes the surplus replica.
//!
//! Repair's indexes lack these chunks, because a change of the nodes confines them without changing
//! their records. The [census](crate::CensusView::badly_spread) finds them.

use super::{ChunkFacts, KnownNodes};
use crate::repair::scan::ScanPace;
use dfs_core::limit::{CENSUS_PAGE_GROUPS, SWEEP_PAUSE_MS};
use dfs_core::placement::location::DomainKind;
use std::time::Duration;

/// The pace of the search for badly spread groups. It repeats, because repair may drop them.
pub const SPREAD_PACE: ScanPace = ScanPace {
    page_pause: Duration::from_secs(1),
    pass_pause: Some(Duration::from_millis(SWEEP_PAUSE_MS)),
    stored_items_min: 2 * CENSUS_PAGE_GROUPS as u64,
};

/// A chunk with all replicas on one host is as urgent as one with this many live replicas.
///
/// It survives the loss of a disk, but not the loss of its host.
pub(super) const CONFINED_LIKE_LIVE: u32 = 2;

impl ChunkFacts {
    /// Returns true if the chunk has `replication` replicas on one host, and another host exists.
    #[must_use]
    pub fn is_confined(&self, replication: u8, nodes: &KnownNodes) -> bool {
        let replicas = self.copies.iter().filter(|copy| copy.is_live(nodes));
        let mut hosts =
            replicas.filter_map(|copy| Some(DomainKind::Host.of(nodes.get(&copy.node)?.domains)));
        let Some(host) = hosts.next() else { return false };
        if replication <= 1 || hosts.any(|other| other != host) {
            return false;
        }

        self.live(nodes) >= u32::from(replication)
            && nodes
                .values()
                .any(|node| node.mode.stays() && DomainKind::Host.of(node.domains) != host)
    }
}
