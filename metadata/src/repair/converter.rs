//! Converts groups between replication and erasure coding. See docs/internals/repair.md.
//!
//! The converter decides when a group gets parity, when its extra replicas may be deleted, and when
//! it returns to full replication.
//!
//! It visits each blob once it is old enough (`search`), and starts each conversion within
//! the rebalancing budget. From then on, the group is in the repair index, and
//! [`plan`](super::plan()) distributes its shards. So a new leader finishes the conversions of the
//! previous one.

use super::order_lease::NodeProcess;
use super::search::{GroupSearch, SearchPage};
use super::stripe::{StripeFacts, strictest_limit};
use super::stripe_plan::sources;
use super::timeline::ParityTimeline;
use super::working_space::{ConversionBudget, can_begin, can_finish, has_nodes_for_stripe};
use super::{
    Balancer, ClusterView, CodingFacts, FileStatus, GroupFacts, KnownNodes, OrderLeases,
    ParityFacts, Throttle,
};
use crate::repair::scan::{PacedScan, ScanRecord};
use dfs_core::limit::{
    CODING_STEPS_MAX, CONVERSION_STALL_S, ENCODING_BYTES_PER_NODE_MAX, ENCODINGS_PER_NODE_MAX,
    TROUBLED_NODES_MAX,
};
use dfs_core::model::{AdvanceCoding, CodingStep, ScanKind};
use dfs_core::operator::conversion_traffic;
use dfs_core::placement::erasure::{
    CodingObstacle, CodingStage, CodingTotals, GroupShape, SpreadShortage, Stripe, parity_epoch,
};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, ChunkId, Epoch, GroupId, NodeId};
use dfs_core::types::time::{ClusterTime, WallTime};
use dfs_core::wire::membership::OrderTask;
use dfs_core::wire::problem::Problem;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

/// Minimum pause before postponed groups are tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Minimum pause before a step is proposed again. The log may have lost or skipped it.
const REPEAT_PAUSE: Duration = Duration::from_secs(5);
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
}

/// All blobs below `next_blob` existed at `time`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct AgeSample {
    time: ClusterTime,
    next_blob: BlobNumber,
}

/// What the search looks for. It is stored with the search's position.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct ConversionBasis {
    /// True for groups to encode, and false for groups to return to replication.
    is_coding: bool,
    /// The newest sample that has reached the age for coding.
    old_sample: Option<AgeSample>,
    /// The next sample that will reach it. Elections therefore cannot keep data young for ever.
    young_sample: Option<AgeSample>,
}

/// What the search has found since it last ran out of groups.
#[derive(Clone, Copy, Debug, Default)]
struct Findings {
    /// True if the search includes all postponed groups.
    is_retry: bool,
    has_fitting_group: bool,
    has_oversized_group: bool,
}

/// The result of an attempt to start a group's conversion.
enum StartOutcome {
    /// This node must compute the parity.
    Ordered(NodeId, Box<OrderTask>),
    /// The group needs nothing more from the search.
    Done,
    /// The search waits at this group, for bandwidth or for other conversions.
    Blocked,
    /// The search continues, and returns to this group later.
    Postponed,
}

/// Takes groups from one stage of erasure coding to the next. Only the metadata leader has one.
#[derive(Clone, Debug)]
pub struct Converter {
    settings: ClusterSettings,
    latest: CodingProgress,
    /// Samples of earlier states, oldest first. They show how old a blob is.
    samples: VecDeque<AgeSample>,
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
    search: GroupSearch,
    basis: ConversionBasis,
    findings: Findings,
    /// The number of nodes that can take moved replicas.
    target_count: usize,
    /// The steps that `review` has queued lately, each with the time when it may be repeated.
    proposals: BTreeMap<GroupId, (CodingStep, Duration)>,
    /// When the last command was proposed.
    proposed_at: Duration,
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

impl Default for Converter {
    fn default() -> Converter {
        Converter {
            settings: ClusterSettings::default(),
            latest: CodingProgress::default(),
            samples: VecDeque::new(),
            timeline: ParityTimeline::default(),
            backed_up_before: None,
            newest_parity: None,
            has_disks: false,
            has_nodes: false,
            lacks_space: false,
            budget: ConversionBudget::default(),
            search: GroupSearch::new(ScanKind::Conversion),
            basis: ConversionBasis::default(),
            findings: Findings::default(),
            target_count: 0,
            proposals: BTreeMap::new(),
            proposed_at: Duration::ZERO,
            steps: BTreeMap::new(),
            disputants: BTreeMap::new(),
            disputed: BTreeSet::new(),
            now: Duration::ZERO,
        }
    }
}

impl Converter {
    /// Continues the previous leader's search. Call this before [`Converter::note`].
    pub fn resume(&mut self, record: Option<ScanRecord>, now: Duration, wall_time: WallTime) {
        self.basis = self.search.resume(record, now, wall_time);
        self.samples = self.basis.old_sample.into_iter().chain(self.basis.young_sample).collect();
    }

    /// Returns the scan that shows and stores the search's current position.
    pub fn checkpoint(&mut self) -> &mut PacedScan {
        self.search.checkpoint(&self.basis, self.budget.admitted_groups().map(|(blob, _)| blob))
    }

    /// Updates the converter from the nodes and the settings. Call this every second.
    ///
    /// `backed_up` is the index of the last log entry that metadata backups on W hosts contain.
    pub fn observe(
        &mut self,
        nodes: &KnownNodes,
        settings: &ClusterSettings,
        backed_up: Option<u64>,
        now: Duration,
    ) {
        // Postponed groups may have been waiting for a node, or for other settings.
        let target_count = nodes.values().filter(|node| node.takes_moves()).count();
        if *settings != self.settings || target_count > self.target_count {
            self.settings = settings.clone();
            self.search.hurry();
        }
        self.target_count = target_count;

        self.backed_up_before = backed_up.and_then(|index| self.timeline.advance_to(index));

        // Check whether the cluster has enough disks for a stripe, and enough in service.
        if settings.is_coding() {
            let domains: Vec<_> =
                nodes.values().filter(|node| node.mode.stays()).map(|node| node.domains).collect();
            self.has_disks = SpreadShortage::of(&domains).is_none();
            self.has_nodes = self.has_disks && has_nodes_for_stripe(nodes);
            self.budget.observe(nodes);
        }

        self.now = now;
        self.proposals.retain(|_, (_, until)| now < *until);
        // Stop reporting nodes whose last checksum mismatch is old.
        self.disputants.retain(|_, time| now < *time + DISPUTE_KEPT);
    }

    /// Adds the blobs that have become due to the search. Call this after [`Converter::observe`].
    pub fn update_search(&mut self, view: &ClusterView<'_>, leases: &OrderLeases) {
        // With erasure coding off, the remaining work is to convert coded groups back.
        let is_coding = self.settings.is_coding();
        let has_work = is_coding || self.latest.totals.coded_bytes > 0;
        if is_coding != self.basis.is_coding || !has_work {
            self.basis = ConversionBasis { is_coding, ..ConversionBasis::default() };
            self.lacks_space = false;
            self.search.clear(view.now);
        }

        let is_pending = |group| leases.is_encoding(group) || self.steps.contains_key(&group);
        for group in self.budget.expire(is_pending, view.now) {
            self.search.revisit(group);
        }
        if !has_work {
            return;
        }

        if is_coding {
            self.update_ages(view.time);
        }
        self.search.tick();
        self.findings.is_retry |= self.search.retry(RETRY_PAUSE, view.now);
        self.search.extend(self.first_undue_blob(), view.now);
    }

    /// Finds the samples on both sides of the age `erasure_after_ms`.
    fn update_ages(&mut self, time: ClusterTime) {
        let latest = AgeSample { time: self.latest.time, next_blob: self.latest.next_blob };
        let samples = self.basis.old_sample.iter().chain(&self.samples).chain([&latest]).copied();
        let age_min = Duration::from_millis(self.settings.erasure_after_ms);

        // Among samples with the same blobs, keep the first, so that an idle basis stays the same.
        let old_sample = samples
            .clone()
            .filter(|sample| time.since(sample.time) >= age_min)
            .min_by_key(|sample| Reverse(sample.next_blob));
        let first_young_blob = old_sample.map(|sample| sample.next_blob);
        let young_sample = samples
            .filter(|sample| Some(sample.next_blob) > first_young_blob)
            .min_by_key(|sample| sample.next_blob);

        self.basis = ConversionBasis { old_sample, young_sample, ..self.basis };
    }

    /// Returns the number from which blobs are too young for a conversion.
    fn first_undue_blob(&self) -> BlobNumber {
        if self.settings.is_coding() {
            self.basis.old_sample.map_or(BlobNumber(0), |sample| sample.next_blob)
        } else {
            self.latest.next_blob
        }
    }

    /// Records the latest state of the metadata, and periodically keeps it as a sample.
    ///
    /// The samples later show how old a blob is. About `MARKS_PER_AGE` are taken per
    /// `erasure_after_ms`, and the newest `MARKS_MAX` are kept.
    pub fn note(&mut self, state: CodingProgress) {
        let interval_ms = (self.settings.erasure_after_ms / MARKS_PER_AGE)
            .clamp(MARK_INTERVAL_MS_MIN, MARK_INTERVAL_MS_MAX);
        let interval = Duration::from_millis(interval_ms);
        if self.samples.back().is_none_or(|last| state.time.since(last.time) >= interval) {
            self.samples.push_back(AgeSample { time: state.time, next_blob: state.next_blob });
            self.samples.drain(..self.samples.len().saturating_sub(MARKS_MAX));
        }

        self.timeline.note(state.applied, state.time);
        self.latest = state;
    }

    /// Returns true if erasure coding is on, and enough nodes are in service.
    fn may_begin(&self) -> bool {
        self.settings.is_coding() && self.latest.is_coding && self.has_nodes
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
        self.latest.is_coding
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

    /// Returns the range of groups to search next, or `None` if the search must wait.
    #[must_use]
    pub fn next_page(&self) -> Option<Range<GroupId>> {
        let may_convert = self.settings.rebalance_mib_per_s > 0
            && (self.may_begin() || !self.settings.is_coding())
            && self.steps.len().max(self.budget.admitted_groups().len()) < STEPS_MAX;

        let range = self.search.next_page()?;
        let (first_blob, _) = range.start;
        (may_convert && first_blob < self.first_undue_blob()).then_some(range)
    }

    /// Starts converting one page of groups, and returns each order with the node that executes it.
    ///
    /// If some groups have to wait, the next page begins with the first of them.
    pub fn plan(
        &mut self,
        page: &SearchPage,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
        balancer: &mut Balancer,
    ) -> Vec<(NodeId, OrderTask)> {
        if !self.search.expects(page) {
            return Vec::new();
        }

        let mut orders = Vec::new();
        let mut first_waiting = None;
        for group in &page.groups {
            match self.start(group, view, leases, balancer) {
                StartOutcome::Ordered(node, task) => orders.push((node, *task)),
                StartOutcome::Done => {}
                StartOutcome::Blocked => first_waiting = first_waiting.or(Some(group.id())),
                StartOutcome::Postponed => self.search.postpone(group.blob),
            }
        }
        for blob in &page.open_blobs {
            self.search.postpone(*blob);
        }

        self.search.advance(page, first_waiting, view.now);
        if !self.search.is_running() {
            let findings = std::mem::take(&mut self.findings);
            if findings.has_oversized_group && findings.has_fitting_group {
                // The conversions that began may free the space for the others.
                self.search.hurry();
            } else if findings.has_oversized_group || findings.is_retry {
                self.lacks_space = findings.has_oversized_group;
            }
        }
        orders
    }

    /// Returns true if the group neither has the form that the settings ask for, nor is getting it.
    fn needs_conversion(&self, group: &GroupFacts) -> bool {
        match &group.parity {
            _ if !self.settings.is_coding() => group.is_coded(),
            ParityFacts::Unsuitable => false,
            ParityFacts::Possible(_) => true,
            ParityFacts::Present(facts) => facts.coding.stage == CodingStage::Leaving,
        }
    }

    /// Encodes an old, healthy group. If coding is off, returns a coded group to replication.
    fn start(
        &mut self,
        group: &GroupFacts,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
        balancer: &mut Balancer,
    ) -> StartOutcome {
        let id = group.id();
        if !self.needs_conversion(group) || self.budget.is_admitted(id) {
            return StartOutcome::Done;
        }

        match &group.parity {
            ParityFacts::Possible(shape) if is_healthy(group, view) => {
                if !self.may_begin() || group.blob >= self.first_undue_blob() {
                    return StartOutcome::Blocked;
                }
                if !can_begin(group, *shape, view.nodes) {
                    self.findings.has_oversized_group = true;
                    return StartOutcome::Postponed;
                }

                self.findings.has_fitting_group = true;
                self.lacks_space = false;
                if self.budget.allows(shape.bytes(), self.latest.totals.building_bytes)
                    && let Some((node, task)) =
                        order_encoding(group, *shape, view, leases, balancer)
                {
                    self.budget.admit(id, shape.bytes(), view.now);
                    StartOutcome::Ordered(node, Box::new(task))
                } else {
                    StartOutcome::Blocked
                }
            }
            ParityFacts::Present(facts) if group.is_coded() && group.is_stored() => {
                if !charge_replication(group, facts.coding.shape, view, balancer) {
                    return StartOutcome::Blocked;
                }

                self.budget.admit(id, 0, view.now);
                self.steps.insert(id, CodingStep::Leave);
                StartOutcome::Done
            }
            // The group may be repaired, be restored from the trash, or finish its return to
            // replication.
            _ => StartOutcome::Postponed,
        }
    }

    /// Records the parity checksums that `encoder` computed. An empty list means that it failed.
    pub fn handle_encoded(&mut self, group: GroupId, encoder: NodeId, checksums: Vec<Digest>) {
        self.search.unblock();
        if !checksums.is_empty() {
            self.steps.insert(group, CodingStep::Begin { encoder, checksums });
        }
    }

    /// Queues the next step of a group's erasure coding conversion, if the group is ready for it.
    ///
    /// `Complete` switches the group to parity, `Leave` starts its return to replication, and
    /// `Finish` ends that return.
    pub fn review(&mut self, group: &GroupFacts, nodes: &KnownNodes) {
        self.track(group);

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

        // The data may rely on parity once backups on W hosts record the parity, and two
        // hosts have computed the same parity (`is_agreed`).
        let is_backed_up = Some(coding.epoch) < self.backed_up_before;
        let may_complete = is_backed_up && self.latest.is_coding && coding.is_agreed();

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

        let is_repeat = self.proposals.get(&group.id()).is_some_and(|(last, _)| *last == step);
        if self.steps.len() < STEPS_MAX && !is_repeat {
            self.proposals.insert(group.id(), (step.clone(), self.now + REPEAT_PAUSE));
            self.steps.insert((group.blob, group.group), step);
        }
    }

    /// Notes that a group's conversion has begun, or that the search must return to the group.
    ///
    /// The latter follows a change of its replication, or an abandoned conversion.
    fn track(&mut self, group: &GroupFacts) {
        if !self.needs_conversion(group) {
            self.budget.release(group.id());
        } else if !self.budget.is_admitted(group.id()) {
            self.search.revisit(group.id());
        }
    }

    /// Returns the number of steps that wait for the log.
    #[must_use]
    pub fn queued_steps(&self) -> usize {
        self.steps.len()
    }

    /// Takes a batch of queued steps as a command for the log.
    ///
    /// If the command is lost, a later scan finds its steps again.
    pub fn next_command(&mut self, nodes: &KnownNodes) -> Option<AdvanceCoding> {
        // A backup covers parity only if it has an entry from a later second. An idle cluster
        // writes none, so propose an empty command.
        let needs_later_entry = self.awaits_backup()
            && self.newest_parity >= Some(parity_epoch(self.latest.time))
            && self.now > self.proposed_at;
        if self.steps.is_empty() && !needs_later_entry {
            return None;
        }
        self.proposed_at = self.now;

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
    let can_encode = |node: NodeId| {
        let workload = leases.busy(node);
        workload.encodings < ENCODINGS_PER_NODE_MAX
            && workload.encoded_bytes < ENCODING_BYTES_PER_NODE_MAX
            && balancer.has_budget(node)
            && view.nodes[&node].throttle != Throttle::Paused
    };
    let mut candidates: Vec<NodeId> = chunk_counts
        .into_iter()
        .filter(|(node, count)| *count == count_max && can_encode(*node))
        .map(|(node, _)| node)
        .collect();

    // Prefer the least busy candidate. Break ties by the time, so that a retry is likely to get
    // another encoder.
    let seed = (group.blob.0 + u64::from(group.group.0)).wrapping_add(view.time.0);
    let rotation = seed.checked_rem(candidates.len() as u64)?;
    candidates.rotate_left(rotation as usize);
    candidates.sort_by_key(|node| leases.busy(*node).encoded_bytes);

    // For each stripe, list where the encoder can read the data chunks.
    let sources_of = |stripe: Stripe| {
        let shards = group
            .chunks
            .iter()
            .filter(|data| stripe.shards().any(|shard| stripe.chunk(shard) == data.chunk.index));
        sources(&StripeFacts { stripe, shards: shards.cloned().collect() }, |_| true, view, leases)
    };
    let stripes = shape.stripes(group.group).map(sources_of).collect::<Option<_>>()?;

    let bytes = conversion_traffic(shape.bytes(), shape.parity_bytes());
    let node = candidates.into_iter().find(|node| balancer.spend(*node, bytes))?;

    // The order is identified by the group's first parity chunk.
    let chunk =
        ChunkId { blob: group.chunks.first()?.chunk.blob, index: group.group.parity().chunk(0) };
    let encoder = NodeProcess { node, incarnation: view.nodes.get(&node)?.incarnation };
    leases.grant_encoding(group.id(), encoder, shape.bytes(), view.now);
    Some((node, OrderTask::Encode { chunk, stripes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_does_not_make_young_blobs_old_enough_for_coding() {
        let mut converter = Converter::default();
        converter.settings.erasure_after_ms = 60_000;
        let stored_at = ClusterTime(1_000);
        let next_blob = BlobNumber(5);
        converter.note(CodingProgress { time: stored_at, next_blob, ..CodingProgress::default() });

        let recovered_at = stored_at.skip_to(1_800_000_000);
        converter.update_ages(recovered_at);
        assert!(converter.basis.old_sample.is_none());

        converter.update_ages(recovered_at.plus(Duration::from_secs(60)));
        assert_eq!(converter.basis.old_sample.map(|sample| sample.next_blob), Some(next_blob));
    }
}
