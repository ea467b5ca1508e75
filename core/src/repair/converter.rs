//! Decides when groups get parity, when their extra copies may be deleted, and when they return to full replication. See ADR 0065.
//!
//! The converter searches all groups for those that should change, and begins each within the budget of rebalancing. From then on, the
//! index of repair has the group, and [`plan`](super::plan()) sends its shards. So a new leader finishes what the last one has begun.

use super::stripe::{StripeFacts, least_limit, strictest_limit, with_space};
use super::stripe_plan::sources;
use super::{
    Balancer, ClusterView, CodingFacts, FileStatus, GroupFacts, GroupId, GroupScan, KnownNodes, OrderLeases,
    ParityFacts, ScanCursor, ScanRange,
};
use crate::checksum::Digest;
use crate::erasure::{
    CodingObstacle, CodingStage, CodingTotals, GroupShape, SHARDS, SpreadShortage, Stripe, parity_epoch,
};
use crate::health::Problem;
use crate::id::{BlobNumber, ChunkId, Epoch, NodeId};
use crate::limit::{CODING_STEPS_MAX, ENCODINGS_PER_NODE_MAX, TROUBLED_NODES_MAX};
use crate::meta::{AdvanceCoding, CodingStep};
use crate::settings::ClusterSettings;
use crate::time::ClusterTime;
use crate::wire::membership::OrderTask;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Minimum pause between two searches.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);
/// The pause after a search that has begun nothing is this many times as long as the search.
const PAUSE_SHARE: u32 = 9;
/// Maximum number of pages that are searched between two observations of the nodes.
const PAGES_MAX: u32 = 16;
/// The number of earlier states that are remembered.
const MARKS_MAX: usize = 256;
/// The number of remembered states that span `erasure_after_ms`.
const MARKS_PER_AGE: u64 = 64;
/// Maximum number of steps that wait for a log entry. Further ones are found again.
const STEPS_MAX: usize = 16 * CODING_STEPS_MAX;
/// How long a node is reported after it has disagreed with another one.
const DISPUTE_KEPT: Duration = Duration::from_secs(24 * 60 * 60);

/// The state of erasure coding in the metadata at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct CodingProgress {
    /// The time of the state.
    pub time: ClusterTime,
    /// The index of its last log entry.
    pub applied: u64,
    /// The number of the next blob.
    pub next_blob: BlobNumber,
    /// The groups with parity.
    pub totals: CodingTotals,
    /// True if its settings have erasure coding on.
    pub is_coding: bool,
    /// See [`may_code`](crate::meta::may_code).
    pub may_code: bool,
}

#[derive(Clone, Debug, Default)]
struct Search {
    began: Duration,
    after: Option<ScanCursor>,
    has_found: bool,
}

/// Takes groups from one stage of erasure coding to the next. Only the metadata leader has one.
#[derive(Clone, Debug, Default)]
pub struct Converter {
    settings: ClusterSettings,
    latest: CodingProgress,
    /// Earlier states, the oldest first. They show how old a blob is, and which parity a backup has.
    marks: VecDeque<CodingProgress>,
    /// A backup of the metadata has all parity with a lower epoch.
    backed_up_before: Option<Epoch>,
    /// The highest epoch of parity that was seen while it was being built.
    newest_parity: Option<Epoch>,
    /// True if the nodes that stay in the cluster can hold a stripe.
    has_disks: bool,
    /// True if the nodes that have room now can hold a stripe.
    has_space: bool,
    search: Option<Search>,
    next_search: Duration,
    pages_left: u32,
    steps: BTreeMap<GroupId, CodingStep>,
    /// The nodes that have disagreed, each with the time at which it last did.
    disputants: BTreeMap<NodeId, Duration>,
    /// The groups that they have disagreed on, until their encoders are known.
    disputed: BTreeSet<GroupId>,
    now: Duration,
}

impl Converter {
    /// Records the state of the nodes. `backed_up` is the last log entry that a backup has. Call this about once per second.
    pub fn observe(&mut self, nodes: &KnownNodes, settings: &ClusterSettings, backed_up: Option<u64>, now: Duration) {
        if *settings != self.settings {
            (self.settings, self.search, self.next_search) = (settings.clone(), None, now);
        }
        let has_backup = |mark: &&CodingProgress| Some(mark.applied) <= backed_up;
        self.backed_up_before =
            self.backed_up_before.max(self.marks.iter().rfind(has_backup).map(|it| parity_epoch(it.time)));
        if settings.is_coding() {
            let staying = nodes.values().filter(|node| node.mode.stays()).map(|node| node.domains);
            self.has_disks = SpreadShortage::of(&Vec::from_iter(staying)).is_none();
            self.has_space = self.has_disks && least_limit(nodes).shards_on(with_space(nodes)) == SHARDS;
        }
        (self.pages_left, self.now) = (PAGES_MAX, now);
        self.disputants.retain(|_, time| now < *time + DISPUTE_KEPT);
        let has_work = if settings.is_coding() { self.may_begin() } else { self.latest.totals.coded_bytes > 0 };
        if !has_work || settings.rebalance_mib_per_s == 0 {
            self.search = None;
        } else if self.search.is_none() && now >= self.next_search {
            self.search = Some(Search { began: now, ..Search::default() });
        }
    }

    /// Records the latest state of the metadata.
    pub fn note(&mut self, state: CodingProgress) {
        let pause_ms = (self.settings.erasure_after_ms / MARKS_PER_AGE).clamp(1000, 24 * 60 * 60 * 1000);
        if self.marks.back().is_none_or(|last| state.time.0 >= last.time.0 + pause_ms) {
            self.marks.push_back(state);
            self.marks.drain(..self.marks.len().saturating_sub(MARKS_MAX));
        }
        self.latest = state;
    }

    fn may_begin(&self) -> bool {
        self.settings.is_coding() && self.latest.may_code && self.has_space
    }

    /// Returns true if any group has parity, or may have got some since the last state.
    #[must_use]
    pub fn has_parity(&self) -> bool {
        self.settings.is_coding() || self.latest.totals.has_parity()
    }

    /// Returns true if parity waits for a backup, so that the next one should come sooner.
    #[must_use]
    pub fn awaits_backup(&self) -> bool {
        self.latest.may_code && self.latest.totals.building_bytes > 0 && self.newest_parity >= self.backed_up_before
    }

    /// Returns the problems of erasure coding: an obstacle to conversion, and nodes that have computed different bytes.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        let is_on = self.settings.is_coding() && self.latest.is_coding;
        let has_work = is_on || !self.settings.is_coding() && self.latest.totals.coded_bytes > 0;
        let obstacles = [
            (CodingObstacle::Disks, is_on && !self.has_disks),
            (CodingObstacle::OldClients, is_on && !self.latest.may_code),
            (CodingObstacle::NoBudget, has_work && self.settings.rebalance_mib_per_s == 0),
            (CodingObstacle::Space, is_on && !self.has_space),
        ];
        let held_back = obstacles.into_iter().find(|(_, holds)| *holds).map(|(it, _)| Problem::CodingHeldBack(it));
        let nodes = Vec::from_iter(self.disputants.keys().copied().take(TROUBLED_NODES_MAX));
        held_back.into_iter().chain((!nodes.is_empty()).then_some(Problem::ParityDisputed(nodes))).collect()
    }

    /// Records that a node has computed other bytes for a shard of a group than the metadata records.
    pub fn handle_disagreement(&mut self, group: GroupId, node: NodeId) {
        self.disputants.insert(node, self.now);
        self.disputed.insert(group);
        if self.disputed.len() > STEPS_MAX {
            self.disputed.pop_first();
        }
    }

    /// Returns the groups to read for [`Converter::plan`], or `None` if no page is due.
    #[must_use]
    pub fn next_page(&self) -> Option<GroupScan> {
        let search = self.search.as_ref().filter(|_| self.pages_left > 0 && self.steps.len() < STEPS_MAX)?;
        Some(GroupScan { range: ScanRange::All, after: search.after.clone(), number: 0 })
    }

    /// Begins to convert the groups of a page, after which the search continues at `next`. Returns the orders, each with the node that
    /// executes it. If some groups have to wait, the same page is read again.
    pub fn plan(
        &mut self,
        (groups, next): (&[GroupFacts], Option<ScanCursor>),
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
        balancer: &mut Balancer,
    ) -> Vec<(NodeId, OrderTask)> {
        let Some(mut search) = self.search.take() else { return Vec::new() };
        let is_old = |mark: &&CodingProgress| view.time.0.saturating_sub(mark.time.0) >= self.settings.erasure_after_ms;
        let old_before = self.marks.iter().chain([&self.latest]).rfind(is_old).map(|mark| mark.next_blob);
        let (mut orders, mut waits) = (Vec::new(), false);
        for group in groups.iter().filter(|group| group.is_stored() && !group.group.is_parity()) {
            let place = (group.blob, group.group);
            if self.steps.contains_key(&place) || leases.encodings().any(|(other, _)| other == place) {
                continue;
            }
            let has_begun = match &group.parity {
                ParityFacts::Possible(shape)
                    if self.may_begin() && Some(group.blob) < old_before && is_sound(group, view) =>
                {
                    let order = order_encoding(group, *shape, view, leases, balancer);
                    order.map(|order| orders.push(order)).is_some()
                }
                ParityFacts::Present(facts) if group.is_coded() && !self.settings.is_coding() => {
                    let holders = group.chunks.iter().flat_map(|chunk| chunk.in_service(view.nodes));
                    let bytes = facts.coding.shape.bytes() * u64::from(group.replication - 1);
                    let mut holders = holders.map(|(copy, _)| copy.node).peekable();
                    (holders.peek().is_none() || holders.any(|node| balancer.spend(node, bytes)))
                        && self.steps.insert(place, CodingStep::Leave).is_none()
                }
                _ => continue,
            };
            (search.has_found, waits) = (true, waits || !has_begun);
        }
        self.pages_left = if waits { 0 } else { self.pages_left.saturating_sub(1) };
        if waits {
            self.search = Some(search);
        } else if next.is_some() {
            self.search = Some(Search { after: next, ..search });
        } else {
            let took = if search.has_found { Duration::ZERO } else { view.now.saturating_sub(search.began) };
            self.next_search = view.now + SEARCH_PAUSE.max(took * PAUSE_SHARE);
        }
        orders
    }

    /// Records the checksums that `encoder` has computed for an order. There are none if it has failed.
    pub fn handle_encoded(&mut self, group: GroupId, encoder: NodeId, checksums: Vec<Digest>) {
        if !checksums.is_empty() {
            self.steps.insert(group, CodingStep::Begin { encoder, checksums });
        }
    }

    /// Finds out whether a group that is changing can take its next step.
    pub fn review(&mut self, group: &GroupFacts, nodes: &KnownNodes) {
        let Some(CodingFacts { coding, stripes, .. }) = group.coding().filter(|_| group.is_stored()) else { return };
        // Report the encoder too. Until a second host has confirmed its parity, either node may be the wrong one.
        if self.disputed.remove(&(group.blob, group.group)) && !coding.is_agreed() {
            self.disputants.insert(coding.encoder, self.now);
        }
        if coding.stage == CodingStage::Building {
            self.newest_parity = self.newest_parity.max(Some(coding.epoch));
        }
        let is_spread = |stripe: &StripeFacts| strictest_limit(nodes).is_met(&stripe.verified_holders(nodes));
        let has_left = |stripe: &StripeFacts| {
            stripe.has_copies(group.replication, nodes, |copy| copy.verified)
                && !stripe.needs_checks(coding.stage, group.replication, nodes)
        };
        let is_backed_up = Some(coding.epoch) < self.backed_up_before;
        let step = match coding.stage {
            CodingStage::Building if !self.settings.is_coding() || !self.has_disks => CodingStep::Leave,
            CodingStage::Building
                if is_backed_up && self.latest.may_code && coding.is_agreed() && stripes.iter().all(is_spread) =>
            {
                CodingStep::Complete
            }
            CodingStage::Leaving if stripes.iter().all(has_left) => CodingStep::Finish,
            CodingStage::Building | CodingStage::Coded | CodingStage::Leaving => return,
        };
        if self.steps.len() < STEPS_MAX {
            self.steps.insert((group.blob, group.group), step);
        }
    }

    /// Returns the next command, if steps are due. If the command is lost, its steps are found again.
    pub fn next_command(&mut self, nodes: &KnownNodes) -> Option<AdvanceCoding> {
        let steps = Vec::from_iter(std::iter::from_fn(|| self.steps.pop_first()).take(CODING_STEPS_MAX));
        let alive = nodes.iter().filter(|(_, facts)| facts.is_in_service()).map(|(node, _)| *node);
        (!steps.is_empty()).then(|| AdvanceCoding { steps, alive: alive.collect() })
    }
}

/// Returns true if a group is needed, and all its chunks have exactly their copies.
fn is_sound(group: &GroupFacts, view: &ClusterView<'_>) -> bool {
    group.purpose == FileStatus::Visible
        && group.chunks.iter().all(|chunk| chunk.in_service(view.nodes).count() == usize::from(group.replication))
}

/// Orders a holder to compute the parity of a group. Returns `None` if that has to wait.
fn order_encoding(
    group: &GroupFacts,
    shape: GroupShape,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
    balancer: &mut Balancer,
) -> Option<(NodeId, OrderTask)> {
    let mut held = BTreeMap::<NodeId, usize>::new();
    group
        .chunks
        .iter()
        .flat_map(|it| it.in_service(view.nodes))
        .for_each(|(copy, _)| *held.entry(copy.node).or_default() += 1);
    let most = held.values().copied().max()?;
    let busy = |node: NodeId| leases.encodings().filter(|(_, encoder)| *encoder == node).count();
    let mut able =
        Vec::from_iter(held.into_iter().filter(|(node, it)| *it == most && busy(*node) < ENCODINGS_PER_NODE_MAX));
    // Rotate the candidates by the time, so that a retry is likely to get another encoder.
    let turn = (group.blob.0 + u64::from(group.group.0)).wrapping_add(view.time.0).checked_rem(able.len() as u64)?;
    able.rotate_left(turn as usize);
    able.sort_by_key(|(node, _)| busy(*node));
    let of_stripe = |stripe: Stripe| {
        let shards =
            group.chunks.iter().filter(|it| stripe.shards().any(|shard| stripe.chunk(shard) == it.chunk.index));
        sources(&StripeFacts { stripe, shards: shards.cloned().collect() }, |_| true, view, leases)
    };
    let stripes = shape.stripes(group.group).map(of_stripe).collect::<Option<_>>()?;
    // Charge the budget for the expected traffic: the parity, and about a quarter of the data.
    let bytes = shape.parity_bytes() + shape.bytes() / 4;
    let (node, _) = able.into_iter().find(|(node, _)| balancer.spend(*node, bytes))?;
    let chunk = ChunkId { blob: group.chunks.first()?.chunk.blob, index: group.group.parity().chunk(0) };
    leases.grant_encoding(chunk, (node, view.nodes.get(&node)?.incarnation), view.now);
    Some((node, OrderTask::Encode { chunk, stripes }))
}
