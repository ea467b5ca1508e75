//! Decides when the balancer has a reason to read groups. See docs/internals/repair.md.
//!
//! It reads all groups after a change of the disks or their failure domains. While disk usage is
//! uneven, it reads them again if the last pass moved replicas, or if the usage has changed since.
//! It also reads them again after blobs have got another class of disks. Otherwise it visits only
//! new blobs, and groups that may be misplaced.

use super::class_search::{ClassMove, ClassProgress, ClassSearch};
use super::fill::Fill;
use super::search::GroupSearch;
use super::{ChunkFacts, FileStatus, GroupFacts, KnownNodes};
use crate::repair::scan::{PacedScan, ScanRecord};
use dfs_core::format::encoding;
use dfs_core::model::ScanKind;
use dfs_core::placement::location::{self, Domains};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, NodeId};
use dfs_core::types::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Minimum pause between two visits of the new blobs, the postponed blobs, or all blobs.
const SEARCH_PAUSE: Duration = Duration::from_secs(60);
/// The pause after a pass that moved nothing is at least this many times as long as the pass.
const PAUSE_SHARE: u32 = 9;
/// A node's usage has changed once it differs by 1/N. That is a third of the balancer's tolerance.
const FILL_CHANGE_PART: u128 = 30;

/// What the groups were checked against. It is stored with the search's position.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct BalanceBasis {
    /// A digest of the nodes that stay, their domains and classes, and `rebalance_min_mib`.
    layout: Option<Digest>,
    /// How many nodes could take moves throughout the pass.
    ///
    /// `None` unless the pass shows that no move evens out the disk usage.
    target_count: Option<usize>,
}

/// The balancer's search, and the reasons to repeat it.
#[derive(Clone, Debug)]
pub(super) struct MoveSearch {
    pub groups: GroupSearch,
    /// Absent if the cluster has only one class of disks.
    pub classes: Option<ClassSearch>,
    basis: BalanceBasis,
    /// The usage of the nodes that took moves when the last pass began, or this leader took over.
    checked_fills: Option<BTreeMap<NodeId, u128>>,
    /// False if rebalancing is off or pointless.
    is_enabled: bool,
    /// When new blobs are added next. `None` if the search waits for them.
    extension_due: Option<Duration>,
    /// The start of the running pass, unless it has moved replicas or the nodes have changed.
    pass_started_at: Option<Duration>,
    /// Uneven disk usage starts no pass before this time.
    next_pass: Duration,
}

impl Default for MoveSearch {
    fn default() -> MoveSearch {
        MoveSearch {
            groups: GroupSearch::new(ScanKind::Balance),
            classes: None,
            basis: BalanceBasis::default(),
            checked_fills: None,
            is_enabled: false,
            extension_due: None,
            pass_started_at: None,
            next_pass: Duration::ZERO,
        }
    }
}

impl MoveSearch {
    /// Continues the previous leader's search.
    pub fn resume(&mut self, record: Option<ScanRecord>, now: Duration, wall_time: WallTime) {
        (self.basis, self.classes) = self.groups.resume(record, now, wall_time);
    }

    /// Returns the scan that shows and stores the current position.
    pub fn checkpoint(&mut self) -> &mut PacedScan {
        self.groups.checkpoint(&(self.basis, &self.classes), [])
    }

    /// Ends all pauses, because further moves may have become possible.
    fn hurry(&mut self) {
        self.groups.hurry();
        self.pass_started_at = None;
        self.next_pass = Duration::ZERO;
    }

    /// Notes that the nodes in service or the settings have changed.
    pub fn handle_change(&mut self) {
        self.extension_due = None;
        self.hurry();
    }

    /// Notes that replicas are moving.
    pub fn handle_move(&mut self) {
        self.basis.target_count = None;
        self.hurry();
    }

    /// Starts or stops the search. Call this every second.
    ///
    /// `is_uneven` is true if a node is clearly fuller than another. `is_moving` is true until
    /// heartbeats reflect all moves.
    pub fn update(
        &mut self,
        nodes: &KnownNodes,
        settings: &ClusterSettings,
        is_uneven: bool,
        is_moving: bool,
        now: Duration,
    ) {
        // Replicas can be misplaced only if there are several zones (or racks, or hosts), and some
        // nodes share one, or if there are two classes of disks.
        let (ids, domains): (Vec<NodeId>, Vec<Domains>) = staying_nodes(nodes).unzip();
        let classes: Vec<_> = ids.iter().filter_map(|node| nodes[node].class).collect();
        let can_be_misplaced = !classes.is_empty()
            || Domains::count(&domains).iter().any(|count| (2..domains.len()).contains(count));
        if classes.is_empty() {
            self.classes = None;
        } else {
            self.classes.get_or_insert_default().observe(nodes, &mut self.groups);
        }

        self.is_enabled = settings.rebalance_mib_per_s > 0 && (can_be_misplaced || is_uneven);
        if !can_be_misplaced && !is_uneven {
            self.basis = BalanceBasis::default();
            self.groups.clear(now);
        }
        if !self.is_enabled {
            return;
        }

        let targets = nodes.iter().filter(|(_, facts)| facts.takes_moves());
        let fills: BTreeMap<NodeId, u128> =
            targets.map(|(node, facts)| (*node, Fill::of(facts).fraction())).collect();
        let target_count = is_uneven.then_some(fills.len());
        if self.groups.is_in_pass() || !is_uneven {
            self.basis.target_count = self.basis.target_count.min(target_count);
        }
        if !self.is_running()
            && let Some(start) = self.pass_started_at.take()
        {
            self.next_pass = now + SEARCH_PAUSE.max(now.saturating_sub(start) * PAUSE_SHARE);
        }

        let layout = (ids, domains, classes, settings.rebalance_min_mib);
        let layout = Digest::of(&encoding::encode(&layout));
        let checked_fills = self.checked_fills.get_or_insert_with(|| fills.clone());
        let may_even_out = is_uneven
            && (target_count > self.basis.target_count || has_changed(checked_fills, &fills));
        let may_repeat = !self.groups.is_running() && !is_moving && now >= self.next_pass;
        let has_new_classes =
            !self.groups.is_running() && self.classes.as_ref().is_some_and(ClassSearch::needs_pass);

        if self.basis.layout != Some(layout) || (may_even_out && may_repeat) || has_new_classes {
            if let Some(classes) = &mut self.classes {
                classes.handle_pass();
            }
            self.basis = BalanceBasis { layout: Some(layout), target_count };
            self.checked_fills = Some(fills);
            self.pass_started_at = Some(now);
            self.extension_due = None;
            self.groups.clear(now);
        } else if !is_moving {
            self.groups.retry(SEARCH_PAUSE, now);
        }
        self.groups.tick();
    }

    /// Adds the blobs below `next_blob` to the search, if that is due.
    pub fn note(&mut self, next_blob: BlobNumber, now: Duration) {
        let is_due = self.extension_due.is_none_or(|due| due <= now && !self.groups.is_running());
        if self.is_enabled && is_due {
            self.groups.extend(next_blob, now);
            self.extension_due = Some(now + SEARCH_PAUSE);
        }
    }

    /// Records the counters that concern classes.
    pub fn note_classes(&mut self, progress: ClassProgress) {
        if let Some(classes) = &mut self.classes {
            classes.note(progress, &mut self.groups);
        }
    }

    /// Returns true if a replica of the group can move to its class now.
    ///
    /// Parks the group if such a move has to wait until a disk opens.
    pub fn review_class(&mut self, group: &GroupFacts, nodes: &KnownNodes) -> bool {
        let class_move = self.classes.as_ref().map(|classes| classes.assess(group, nodes));
        if class_move == Some(ClassMove::Later) {
            self.groups.park(group.blob);
        }
        class_move == Some(ClassMove::Now)
    }

    /// Returns true if the search waits for [`MoveSearch::note`].
    pub fn awaits_blobs(&self) -> bool {
        self.is_enabled && self.extension_due.is_none()
    }

    /// Returns true if groups remain to be read.
    pub fn is_running(&self) -> bool {
        let needs_pass = self.classes.as_ref().is_some_and(ClassSearch::needs_pass);
        self.awaits_blobs() || (self.is_enabled && (self.groups.is_running() || needs_pass))
    }
}

/// Returns true if a node has begun to take moves, or its usage has changed noticeably.
fn has_changed(before: &BTreeMap<NodeId, u128>, after: &BTreeMap<NodeId, u128>) -> bool {
    after.iter().any(|(node, fill)| {
        before.get(node).is_none_or(|old| old.abs_diff(*fill) > old / FILL_CHANGE_PART)
    })
}

/// Returns the nodes that are not leaving the cluster, including those that are full or offline.
fn staying_nodes(nodes: &KnownNodes) -> impl Iterator<Item = (NodeId, Domains)> + Clone {
    nodes.iter().filter(|(_, facts)| facts.mode.stays()).map(|(node, facts)| (*node, facts.domains))
}

/// Returns true if the group has its final replicas, and no node could improve their spread.
pub(super) fn is_well_placed(group: &GroupFacts, nodes: &KnownNodes) -> bool {
    let is_spread = |chunks: &[ChunkFacts], replicas: usize| {
        let domains: Vec<Domains> = chunks.iter().flat_map(|chunk| chunk.domains(nodes)).collect();
        let candidates: Vec<Domains> = staying_nodes(nodes)
            .filter(|(node, _)| chunks.iter().all(|chunk| !chunk.is_on(*node)))
            .map(|(_, domains)| domains)
            .collect();
        domains.len() == replicas && !location::can_improve(&domains, candidates.iter().copied())
    };

    match (group.purpose, group.coding()) {
        (FileStatus::Gone, _) => true,
        (FileStatus::Upload { .. }, _) => false,
        (_, Some(facts)) => {
            group.is_coded()
                && facts.stripes.iter().all(|stripe| is_spread(&stripe.shards, stripe.shards.len()))
        }
        // Most chunks of a group are on the same nodes, so check only one of each run.
        (_, None) => group
            .chunks
            .chunk_by(|chunk, next| chunk.copies == next.copies)
            .all(|run| is_spread(&run[..1], group.replication.into())),
    }
}
