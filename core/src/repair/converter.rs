//! Converts groups between replication and erasure coding. See ADR 0065.
//!
//! The converter decides when a group gets parity, when its extra replicas may be deleted, and when
//! it returns to full replication.
//!
//! It searches all groups for candidates, and starts each conversion within the rebalancing budget.
//! From then on, the group is in the repair index, and [`plan`](super::plan()) distributes its
//! shards. So a new leader finishes the conversions of the previous one.

use super::stripe::{StripeFacts, strictest_limit};
use super::stripe_plan::sources;
use super::timeline::ParityTimeline;
use super::working_space::{ConversionBudget, can_begin, can_finish, has_nodes_for_stripe};
use super::{
    Balancer, ClusterView, CodingFacts, FileStatus, GroupFacts, GroupId, GroupScan, KnownNodes,
    OrderLeases, ParityFacts, ScanCursor, ScanRange,
};
use crate::checksum::Digest;
use crate::erasure::{
    CodingObstacle, CodingStage, CodingTotals, GroupShape, SpreadShortage, Stripe, parity_epoch,
};
use crate::health::Problem;
use crate::id::{BlobNumber, ChunkId, Epoch, NodeId};
use crate::limit::{
    CODING_STEPS_MAX, CONVERSION_STALL_S, ENCODINGS_PER_NODE_MAX, TROUBLED_NODES_MAX,
};
use crate::meta::{AdvanceCoding, CodingStep};
use crate::settings::ClusterSettings;
use crate::time::ClusterTime;
use crate::wire::membership::OrderTask;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Minimum pause between two searches.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);
/// The pause after a search that found nothing is this many times as long as the search.
const PAUSE_SHARE: u32 = 9;
/// Maximum number of pages of chunk groups to scan between two calls of [`Converter::observe`].
const PAGES_MAX: u32 = 16;
/// Maximum number of samples of earlier metadata states that the converter keeps.
const MARKS_MAX: usize = 256;
/// How many samples of the metadata's state are taken in a period of `erasure_after_ms`.
const MARKS_PER_AGE: u64 = 64;
/// Minimum time between two samples of the metadata's state.
const MARK_INTERVAL_MS_MIN: u64 = 1000;
/// Maximum time between two samples of the metadata's state.
const MARK_INTERVAL_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of conversion steps that wait for the Raft log. Further steps are dropped, and a
/// later scan finds them again.
const STEPS_MAX: usize = 16 * CODING_STEPS_MAX;
/// How long a node is reported as a problem after it computed a shard differently from another
/// node.
const DISPUTE_KEPT: Duration = Duration::from_secs(24 * 60 * 60);

/// The state of erasure coding in the metadata at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct CodingProgress {
    /// The cluster time of that moment.
    pub time: ClusterTime,
    /// The index of the last applied log entry.
    pub applied: u64,
    /// The number of the next blob.
    pub next_blob: BlobNumber,
    /// The totals of all groups with parity.
    pub totals: CodingTotals,
    /// True if the settings enable erasure coding.
    pub is_coding: bool,
    /// True if erasure coding is enabled and no outdated client prevents it.
    pub may_code: bool,
}

/// A search of all groups for candidates to convert.
#[derive(Clone, Debug, Default)]
struct Search {
    began: Duration,
    /// Where the next page starts. `None` for the first page.
    after: Option<ScanCursor>,
    /// True if the search has found a group to convert.
    has_found: bool,
    /// True if the search has skipped a group whose shards do not fit.
    has_skipped: bool,
}

/// Takes groups from one stage of erasure coding to the next. Only the metadata leader has one.
#[derive(Clone, Debug, Default)]
pub struct Converter {
    settings: ClusterSettings,
    latest: CodingProgress,
    /// Samples of earlier states, oldest first. They show how old a blob is.
    samples: VecDeque<CodingProgress>,
    timeline: ParityTimeline,
    /// All parity with an epoch below this one is recorded in metadata backups on W hosts.
    backed_up_before: Option<Epoch>,
    /// The highest parity epoch seen in a group at the stage `Building`.
    newest_parity: Option<Epoch>,
    /// True if the cluster has enough disks for a stripe, not counting draining ones.
    has_disks: bool,
    /// True if the nodes that are in service now can hold a stripe.
    has_nodes: bool,
    /// True if the last search found groups to convert, and none of them fit.
    lacks_space: bool,
    budget: ConversionBudget,
    search: Option<Search>,
    next_search: Duration,
    /// How many more pages may be searched before the next call of [`Converter::observe`].
    pages_left: u32,
    /// Each group's next conversion step, waiting to be proposed to the Raft log.
    steps: BTreeMap<GroupId, CodingStep>,
    /// The nodes that disagreed about the bytes of a shard, each with the time of its latest
    /// dispute.
    disputants: BTreeMap<NodeId, Duration>,
    /// The groups with a shard checksum mismatch, until [`Converter::review`] looks up their
    /// encoder.
    disputed: BTreeSet<GroupId>,
    now: Duration,
}

impl Converter {
    /// Updates the converter, and starts or stops its search for groups. Call this every second.
    ///
    /// `backed_up` is the index of the last log entry that metadata backups on W hosts contain.
    pub fn observe(
        &mut self,
        nodes: &KnownNodes,
        settings: &ClusterSettings,
        backed_up: Option<u64>,
        now: Duration,
    ) {
        if *settings != self.settings {
            self.settings = settings.clone();
            self.search = None;
            self.next_search = now;
        }

        self.backed_up_before = backed_up.and_then(|index| self.timeline.advance_to(index));

        // Check whether the cluster has enough disks for a stripe, and enough in service.
        if settings.is_coding() {
            let domains: Vec<_> =
                nodes.values().filter(|node| node.mode.stays()).map(|node| node.domains).collect();
            self.has_disks = SpreadShortage::of(&domains).is_none();
            self.has_nodes = self.has_disks && has_nodes_for_stripe(nodes);
            self.budget.observe(nodes);
        }

        self.pages_left = PAGES_MAX;
        self.now = now;
        // Stop reporting nodes whose last checksum mismatch is old.
        self.disputants.retain(|_, time| now < *time + DISPUTE_KEPT);

        // With erasure coding off, the remaining work is to convert coded groups back.
        let has_work = if settings.is_coding() {
            self.may_begin()
        } else {
            self.latest.totals.coded_bytes > 0
        };
        if !has_work || settings.rebalance_mib_per_s == 0 {
            self.search = None;
        } else if self.search.is_none() && now >= self.next_search {
            self.search = Some(Search { began: now, ..Search::default() });
        }
    }

    /// Records the latest state of the metadata, and periodically keeps it as a sample.
    ///
    /// The samples later show how old a blob is. About `MARKS_PER_AGE` are taken per
    /// `erasure_after_ms`, and the newest `MARKS_MAX` are kept.
    pub fn note(&mut self, state: CodingProgress) {
        let interval_ms = (self.settings.erasure_after_ms / MARKS_PER_AGE)
            .clamp(MARK_INTERVAL_MS_MIN, MARK_INTERVAL_MS_MAX);
        if self.samples.back().is_none_or(|last| state.time.0 >= last.time.0 + interval_ms) {
            self.samples.push_back(state);
            self.samples.drain(..self.samples.len().saturating_sub(MARKS_MAX));
        }

        self.timeline.note(state.applied, state.time);
        self.latest = state;
    }

    /// Returns true if erasure coding is on, no old client prevents it (`may_code`), and enough
    /// nodes are in service.
    fn may_begin(&self) -> bool {
        self.settings.is_coding() && self.latest.may_code && self.has_nodes
    }

    /// Returns true if any chunk group may have parity.
    ///
    /// Always true while erasure coding is enabled, because the recorded totals may be out of date.
    #[must_use]
    pub fn has_parity(&self) -> bool {
        self.settings.is_coding() || self.latest.totals.has_parity()
    }

    /// Returns true if new parity is waiting for a metadata backup, which should then run sooner.
    #[must_use]
    pub fn awaits_backup(&self) -> bool {
        // `newest_parity` is the epoch of the newest parity under construction. Backups cover only
        // the epochs below `backed_up_before`.
        self.latest.may_code
            && self.latest.totals.building_bytes > 0
            && self.newest_parity >= self.backed_up_before
    }

    /// Returns the problems to report: the first obstacle to conversion, and disputed parity.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        // Count coding as on only if both the settings and the latest metadata state say so. When
        // it is off, coded groups remain to be converted back.
        let is_on = self.settings.is_coding() && self.latest.is_coding;
        let has_work = is_on || (!self.settings.is_coding() && self.latest.totals.coded_bytes > 0);
        let obstacles = [
            (CodingObstacle::Disks, is_on && !self.has_disks),
            (CodingObstacle::OldClients, is_on && !self.latest.may_code),
            (CodingObstacle::NoBudget, has_work && self.settings.rebalance_mib_per_s == 0),
            (CodingObstacle::Space, is_on && (!self.has_nodes || self.lacks_space)),
        ];

        let mut problems = Vec::new();
        if let Some((obstacle, _)) = obstacles.into_iter().find(|(_, applies)| *applies) {
            problems.push(Problem::CodingHeldBack(obstacle));
        }
        if !self.disputants.is_empty() {
            let nodes = self.disputants.keys().copied().take(TROUBLED_NODES_MAX).collect();
            problems.push(Problem::ParityDisputed(nodes));
        }
        problems
    }

    /// Records that `node` computed a shard of `group` that does not match the recorded checksum.
    ///
    /// The node joins the `disputants`, which are reported as a problem. The group waits in the
    /// bounded set `disputed` until `review` looks up the node that first encoded it.
    pub fn handle_disagreement(&mut self, group: GroupId, node: NodeId) {
        self.disputants.insert(node, self.now);
        self.disputed.insert(group);
        if self.disputed.len() > STEPS_MAX {
            self.disputed.pop_first();
        }
    }

    /// Returns the next page of chunk groups to search for conversions, or `None` if none is due.
    #[must_use]
    pub fn next_page(&self) -> Option<GroupScan> {
        let search = self.search.as_ref()?;
        if self.pages_left == 0 || self.steps.len() >= STEPS_MAX {
            return None;
        }

        Some(GroupScan { range: ScanRange::All, after: search.after.clone(), number: 0 })
    }

    /// Starts converting one page of groups, and returns each order with the node that executes it.
    ///
    /// The search then continues at `next`. If some groups have to wait, it reads the same page
    /// again.
    pub fn plan(
        &mut self,
        groups: &[GroupFacts],
        next: Option<ScanCursor>,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
        balancer: &mut Balancer,
    ) -> Vec<(NodeId, OrderTask)> {
        let Some(mut search) = self.search.take() else { return Vec::new() };

        // Only blobs older than `erasure_after_ms` are encoded. Blob numbers grow over time, so a
        // sample of that age gives the boundary.
        let is_old = |sample: &&CodingProgress| {
            view.time.0.saturating_sub(sample.time.0) >= self.settings.erasure_after_ms
        };
        let first_young_blob =
            self.samples.iter().chain([&self.latest]).rfind(is_old).map(|sample| sample.next_blob);

        let encodings: BTreeSet<GroupId> = leases.encodings().map(|(group, _)| group).collect();
        self.budget.expire(
            |group| encodings.contains(&group) || self.steps.contains_key(&group),
            view.now,
        );

        let mut orders = Vec::new();
        let mut must_wait = false;
        for group in groups.iter().filter(|group| group.is_stored() && !group.group.is_parity()) {
            let id = (group.blob, group.group);
            if self.steps.contains_key(&id) || encodings.contains(&id) {
                continue;
            }

            // Encode old, healthy groups. If coding is off, return coded groups to replication.
            match &group.parity {
                ParityFacts::Possible(shape)
                    if self.may_begin()
                        && Some(group.blob) < first_young_blob
                        && is_healthy(group, view) =>
                {
                    // Skip a group that does not fit. Converting others may free the space for it.
                    if !can_begin(group, *shape, view.nodes) {
                        search.has_skipped = true;
                        continue;
                    }

                    self.lacks_space = false;
                    if self.budget.allows(shape.bytes(), self.latest.totals.building_bytes)
                        && let Some(order) = order_encoding(group, *shape, view, leases, balancer)
                    {
                        self.budget.admit(id, shape.bytes(), view.now);
                        orders.push(order);
                    } else {
                        must_wait = true;
                    }
                }
                ParityFacts::Present(facts) if group.is_coded() && !self.settings.is_coding() => {
                    if charge_replication(group, facts.coding.shape, view, balancer) {
                        self.steps.insert(id, CodingStep::Leave);
                    } else {
                        must_wait = true;
                    }
                }
                _ => continue,
            }
            search.has_found = true;
        }

        self.pages_left = if must_wait { 0 } else { self.pages_left.saturating_sub(1) };
        if must_wait {
            self.search = Some(search);
        } else if next.is_some() {
            self.search = Some(Search { after: next, ..search });
        } else {
            // The search is complete. If it found nothing, pause in proportion to how long it took.
            let elapsed = if search.has_found {
                Duration::ZERO
            } else {
                view.now.saturating_sub(search.began)
            };
            self.next_search = view.now + SEARCH_PAUSE.max(elapsed * PAUSE_SHARE);
            self.lacks_space = search.has_skipped && !search.has_found;
        }
        orders
    }

    /// Records the parity checksums that `encoder` computed. An empty list means that it failed.
    pub fn handle_encoded(&mut self, group: GroupId, encoder: NodeId, checksums: Vec<Digest>) {
        if !checksums.is_empty() {
            self.steps.insert(group, CodingStep::Begin { encoder, checksums });
        }
    }

    /// Queues the next step of a group's erasure coding conversion, if the group is ready for it.
    ///
    /// `Complete` switches the group to parity, `Leave` starts its return to replication, and
    /// `Finish` ends that return.
    pub fn review(&mut self, group: &GroupFacts, nodes: &KnownNodes) {
        let Some(CodingFacts { coding, stripes, .. }) = group.coding() else { return };
        if !group.is_stored() {
            return;
        }

        // After a checksum mismatch, also report the node that first computed the parity. Until a
        // second host has confirmed that parity, either node may be at fault.
        if self.disputed.remove(&(group.blob, group.group)) && !coding.is_agreed() {
            self.disputants.insert(coding.encoder, self.now);
        }
        if coding.stage == CodingStage::Building {
            self.newest_parity = self.newest_parity.max(Some(coding.epoch));
        }

        let is_spread =
            |stripe: &StripeFacts| strictest_limit(nodes).is_met(&stripe.verified_holders(nodes));
        let is_replicated = |stripe: &StripeFacts| {
            stripe.has_copies(group.replication, nodes, |copy| copy.verified)
                && !stripe.needs_verify_or_delete(coding.stage, group.replication, nodes)
        };

        // The data may rely on parity once backups on W hosts record the parity, no old client
        // prevents coding, and two hosts have computed the same parity (`is_agreed`).
        let is_backed_up = Some(coding.epoch) < self.backed_up_before;
        let may_complete = is_backed_up && self.latest.may_code && coding.is_agreed();

        let age_s = parity_epoch(self.latest.time).0.saturating_sub(coding.epoch.0);
        let is_stalled = || {
            age_s >= CONVERSION_STALL_S && !stripes.iter().all(|stripe| can_finish(stripe, nodes))
        };

        let step = match coding.stage {
            // Abandon the conversion if coding was turned off or too few disks remain.
            CodingStage::Building if !self.settings.is_coding() || !self.has_disks => {
                CodingStep::Leave
            }
            CodingStage::Building if may_complete && stripes.iter().all(is_spread) => {
                CodingStep::Complete
            }
            // Give the space and the budget to conversions that can finish.
            CodingStage::Building if is_stalled() => CodingStep::Leave,
            CodingStage::Leaving if stripes.iter().all(is_replicated) => CodingStep::Finish,
            CodingStage::Building | CodingStage::Coded | CodingStage::Leaving => return,
        };

        if self.steps.len() < STEPS_MAX {
            self.steps.insert((group.blob, group.group), step);
        }
    }

    /// Takes a batch of queued steps as a command for the log.
    ///
    /// If the command is lost, a later scan finds its steps again.
    pub fn next_command(&mut self, nodes: &KnownNodes) -> Option<AdvanceCoding> {
        if self.steps.is_empty() {
            return None;
        }

        let steps = std::iter::from_fn(|| self.steps.pop_first()).take(CODING_STEPS_MAX).collect();
        let alive = nodes
            .iter()
            .filter(|(_, facts)| facts.is_dependable())
            .map(|(node, _)| *node)
            .collect();
        Some(AdvanceCoding { steps, alive })
    }
}

/// Returns true if users can read the group's file, and each chunk has exactly its replicas.
fn is_healthy(group: &GroupFacts, view: &ClusterView<'_>) -> bool {
    group.purpose == FileStatus::Visible
        && group
            .chunks
            .iter()
            .all(|chunk| chunk.in_service(view.nodes).count() == usize::from(group.replication))
}

/// Charges one holder's bandwidth budget for returning an erasure-coded group to replication.
///
/// Returns false if the conversion has to wait. If no holder is in service, there is no node to
/// charge, and the result is true.
fn charge_replication(
    group: &GroupFacts,
    shape: GroupShape,
    view: &ClusterView<'_>,
    balancer: &mut Balancer,
) -> bool {
    // Each data chunk has one replica now, and needs the other `replication - 1`.
    let bytes = shape.bytes() * u64::from(group.replication - 1);
    let replicas = group.chunks.iter().flat_map(|chunk| chunk.in_service(view.nodes));
    let mut holders = replicas.map(|(copy, _)| copy.node).peekable();
    holders.peek().is_none() || holders.any(|node| balancer.spend(node, bytes))
}

/// Orders a holder to compute the parity of a group. Returns `None` if that has to wait.
fn order_encoding(
    group: &GroupFacts,
    shape: GroupShape,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
    balancer: &mut Balancer,
) -> Option<(NodeId, OrderTask)> {
    // The candidates are the nodes that hold the most chunks of the group, and so have to fetch the
    // fewest.
    let mut chunk_counts = BTreeMap::<NodeId, usize>::new();
    for (copy, _) in group.chunks.iter().flat_map(|chunk| chunk.in_service(view.nodes)) {
        *chunk_counts.entry(copy.node).or_default() += 1;
    }
    let count_max = chunk_counts.values().copied().max()?;
    let encodings_on =
        |node: NodeId| leases.encodings().filter(|(_, encoder)| *encoder == node).count();
    let mut candidates: Vec<NodeId> = chunk_counts
        .into_iter()
        .filter(|(node, count)| *count == count_max && encodings_on(*node) < ENCODINGS_PER_NODE_MAX)
        .map(|(node, _)| node)
        .collect();

    // Prefer the least busy candidate. Break ties by the time, so that a retry is likely to get
    // another encoder.
    let seed = (group.blob.0 + u64::from(group.group.0)).wrapping_add(view.time.0);
    let rotation = seed.checked_rem(candidates.len() as u64)?;
    candidates.rotate_left(rotation as usize);
    candidates.sort_by_key(|node| encodings_on(*node));

    // For each stripe, list where the encoder can read the data chunks.
    let sources_of = |stripe: Stripe| {
        let shards = group
            .chunks
            .iter()
            .filter(|data| stripe.shards().any(|shard| stripe.chunk(shard) == data.chunk.index));
        sources(&StripeFacts { stripe, shards: shards.cloned().collect() }, |_| true, view, leases)
    };
    let stripes = shape.stripes(group.group).map(sources_of).collect::<Option<_>>()?;

    // Charge the budget for the expected traffic: the parity, and about a quarter of the data.
    let bytes = shape.parity_bytes() + shape.bytes() / 4;
    let node = candidates.into_iter().find(|node| balancer.spend(*node, bytes))?;

    // The order and its lease are identified by the group's first parity chunk.
    let chunk =
        ChunkId { blob: group.chunks.first()?.chunk.blob, index: group.group.parity().chunk(0) };
    leases.grant_encoding(chunk, node, view.nodes.get(&node)?.incarnation, view.now);
    Some((node, OrderTask::Encode { chunk, stripes }))
}
