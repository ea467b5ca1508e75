//! The leader's list of chunk groups that need repair, most urgent first.
//!
//! The backlog contains only ids and numbers. The current state of a group is read again before its
//! repair is planned. When the backlog is full, a more urgent group replaces the least urgent one,
//! which the next scan finds again. Some slots are reserved for groups with unreadable chunks. They
//! cannot be repaired, but `status` reports them from this list.
//!
//! Groups that cannot be repaired now do not delay others: they come last, and a quarter of each
//! selection goes to the groups that have been due longest.

use super::spread::CONFINED_LIKE_LIVE;
use super::stripe::{least_limit, live, staying};
use super::{ChunkFacts, CodingFacts, FileStatus, GroupFacts, KnownNodes};
use dfs_core::limit::{
    DEGRADED_BLOBS_MAX, REPAIR_BACKLOG_MAX, REPAIR_BACKLOG_UNREADABLE_MIN,
    REPAIR_BACKLOG_VERIFIES_MAX,
};
use dfs_core::model::WaitReason;
use dfs_core::placement::erasure::CodingStage;
use dfs_core::types::id::{GroupId, InodeId, NodeId};
use dfs_core::wire::metadata::{Health, LackingChunks};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

/// The repair that a group of chunks needs.
///
/// A replica is live if its node is not dead and still has the data directory that holds it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupNeeds {
    /// The lowest number of live replicas among the repairable chunks that need new replicas.
    ///
    /// Absent if there is no such chunk. A chunk that is confined to one host counts as having two
    /// replicas.
    pub fewest_live: Option<u32>,
    /// Number of chunks in the group with fewer live replicas than they should have.
    pub chunks_below: u32,
    /// Number of chunks in the group without a live replica.
    pub chunks_unavailable: u32,
    /// Number of chunks in the group that have all their replicas on one host.
    pub chunks_confined: u32,
    /// A histogram of the under-replicated chunks, by their number of live replicas.
    pub lacking: LackingChunks,
    /// Number of missing replicas of the group's chunks.
    pub copies_missing: u32,
    /// Total size of the missing replicas in bytes.
    pub bytes_missing: u64,
    /// Total size of the missing replicas that can be copied from a live one, in bytes.
    pub bytes_to_copy: u64,
    /// The file that contains the group. An upload has none.
    pub file: Option<InodeId>,
    /// True if the file was deleted or replaced.
    pub removed: bool,
    /// True if a chunk of a deleted or replaced file has no live replica.
    ///
    /// It is not counted as missing, but the group stays in the backlog, because a node with a
    /// replica may return.
    pub removed_without_copy: bool,
    /// True if some replicas of repaired chunks have not been read back and checked yet.
    ///
    /// Also true if a chunk has surplus replicas, which are deleted after such checks.
    pub unverified: bool,
}

impl GroupNeeds {
    /// Returns true if the group belongs in the repair backlog.
    ///
    /// That is the case if a chunk is under-replicated (`chunks_below`), needs a replica on another
    /// node (`fewest_live`), has unverified replicas, or belongs to a deleted file and has no
    /// replica left.
    #[must_use]
    pub fn is_needy(&self) -> bool {
        self.chunks_below > 0
            || self.fewest_live.is_some()
            || self.unverified
            || self.removed_without_copy
    }

    /// Counts a chunk of `length` bytes that has too few live replicas.
    fn add_degraded_chunk(&mut self, length: u32, live_replicas: u32, missing_replicas: u32) {
        self.chunks_below += 1;
        // `lacking` is a histogram, indexed by the number of live replicas.
        if let Some(chunks) = self.lacking.0.get_mut(live_replicas as usize) {
            *chunks += 1;
        }

        let bytes = u64::from(missing_replicas) * u64::from(length);
        self.copies_missing += missing_replicas;
        self.bytes_missing += bytes;

        if live_replicas == 0 {
            self.chunks_unavailable += 1;
        } else {
            self.bytes_to_copy += bytes;
        }
    }

    /// Updates `fewest_live`, the lowest replica count among the chunks that need a new replica.
    fn lower_fewest_live(&mut self, live_replicas: u32) {
        self.fewest_live =
            Some(self.fewest_live.map_or(live_replicas, |fewest| fewest.min(live_replicas)));
    }

    /// Returns the group's urgency. `stuck` is true if planning found no source or target.
    fn rank(&self, stuck: bool) -> Urgency {
        // `fewest_live` is `None` if no readable chunk needs a new replica.
        match self.fewest_live {
            Some(live) if !stuck => Urgency::Repairable { live, removed: self.removed },
            None if self.unverified => Urgency::Unverified,
            Some(_) => Urgency::Stuck,
            None => Urgency::Lost,
        }
    }
}

/// How urgent the repair of a group is. The most urgent variant comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// Missing replicas can be made.
    ///
    /// `live` is the worst chunk's number of live replicas; fewer are more urgent. At the same
    /// number, deleted or replaced files come last.
    Repairable { live: u32, removed: bool },
    /// No missing replicas can be made, but existing ones must be checked.
    Unverified,
    /// Replicas are missing, but the last attempt found no source or no target node.
    Stuck,
    /// Every chunk with missing replicas has lost all of them.
    Lost,
}

/// Returns the repair that a group of chunks needs, even if it is not possible now.
#[must_use]
pub fn assess(group: &GroupFacts, nodes: &KnownNodes) -> GroupNeeds {
    let removed = group.purpose == FileStatus::Removed;
    let mut needs = GroupNeeds { removed, file: group.file, ..GroupNeeds::default() };
    if group.purpose == FileStatus::Gone {
        return needs;
    }

    for chunk in &group.chunks {
        let redundancy = group.live_redundancy(chunk, nodes);
        let live_replicas = redundancy.copies;
        let missing_replicas = redundancy.missing();
        if live_replicas == 0 && group.may_be_salvaged(chunk, nodes) {
            needs.lower_fewest_live(0);
        }

        // An unreadable chunk of a deleted file is not reported as degraded. Keep its group in the
        // backlog anyway, because a node with a replica may return.
        if live_replicas == 0 && removed {
            needs.removed_without_copy = true;
            continue;
        }

        if missing_replicas > 0 {
            // Count no missing replicas for a coded chunk here. `assess_stripes` counts them once
            // for the whole stripe.
            let missing_replicas = if group.is_coded() { 0 } else { missing_replicas };
            needs.add_degraded_chunk(chunk.length, live_replicas, missing_replicas);
        }
        if !group.is_coded() {
            assess_replicas(group, chunk, live_replicas, nodes, &mut needs);
        }
    }

    assess_stripes(group, nodes, &mut needs);
    needs
}

/// Adds the copying and verification that a replicated chunk needs to `needs`.
fn assess_replicas(
    group: &GroupFacts,
    chunk: &ChunkFacts,
    live_replicas: u32,
    nodes: &KnownNodes,
    needs: &mut GroupNeeds,
) {
    // A chunk needs a new replica if it is confined to one host, or if too few replicas stay on
    // nodes that are neither dead nor draining. `fewest_live` sets the urgency; a confined chunk is
    // as urgent as one with `CONFINED_LIKE_LIVE` replicas.
    if chunk.is_confined(group.replication, nodes) {
        needs.chunks_confined += 1;
        needs.lower_fewest_live(CONFINED_LIKE_LIVE);
    } else if live_replicas > 0
        && chunk.count(|copy| copy.stays(nodes)) < u32::from(group.replication)
    {
        needs.lower_fewest_live(live_replicas);
    }

    // Repair verifies the replicas that it creates. Verify a repaired chunk's other replicas too.
    let live_copies = || chunk.copies.iter().filter(|copy| copy.is_live(nodes));
    let is_partly_verified =
        live_copies().any(|copy| copy.verified) && live_copies().any(|copy| !copy.verified);
    needs.unverified |=
        group.purpose == FileStatus::Visible && group.coding().is_none() && is_partly_verified;

    // Replicas must also be verified before a surplus one is deleted.
    needs.unverified |= group.has_surplus(chunk, nodes);
}

/// Adds the repair and verification that a group's stripes need to `needs`.
fn assess_stripes(group: &GroupFacts, nodes: &KnownNodes, needs: &mut GroupNeeds) {
    let Some(CodingFacts { coding, stripes, .. }) = group.coding() else { return };

    for stripe in stripes {
        needs.unverified |= stripe.needs_verify_or_delete(coding.stage, group.replication, nodes);
        // New parity stays unverified until a second host has confirmed its checksums.
        needs.unverified |= coding.stage == CodingStage::Building && !coding.is_agreed();

        // During a conversion, `assess_replicas` handles the data as replicated chunks.
        if coding.stage != CodingStage::Coded {
            continue;
        }

        // A stripe needs repair if it is readable, but its shards on live, non-draining nodes fall
        // short of the minimum spread. `equivalent_replicas` is the number of disk failures that
        // would lose data, or zero if the stripe is unreadable already.
        let limit = least_limit(nodes);
        let equivalent_replicas = stripe.min_equivalent_replicas(nodes);
        if equivalent_replicas > 0 && !limit.is_met(&stripe.holders(&staying(nodes))) {
            needs.lower_fewest_live(equivalent_replicas);
        }

        // Do not report the missing shards of a deleted file that cannot be rebuilt.
        if equivalent_replicas == 0 && needs.removed {
            continue;
        }

        // Match each shard to a live node of its own. Shards without a match count as missing.
        let holders = limit.assign(&stripe.holders(&live(nodes)));
        for (shard, _) in stripe.shards.iter().zip(holders).filter(|(_, holder)| holder.is_none()) {
            needs.copies_missing += 1;
            needs.bytes_missing += u64::from(shard.length);
            if equivalent_replicas > 0 {
                needs.bytes_to_copy += u64::from(shard.length);
            }
        }
    }
}

/// The blobs in the backlog that lack the most replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DegradedBlobs {
    /// At most [`DEGRADED_BLOBS_MAX`] blobs, worst first. Each is given by one of its groups.
    pub blobs: Vec<(GroupId, LackingChunks)>,
    /// True if more blobs lack replicas.
    pub more: bool,
}

/// What the leader knows of unreadable chunks, without reading the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownLosses {
    /// True if the responding nodes can supply every chunk.
    pub is_intact: bool,
    /// A hash of the groups with lost chunks, and of the dead nodes. Absent without such groups.
    pub fingerprint: Option<u64>,
    /// The nodes that are not dead.
    pub live: BTreeSet<NodeId>,
    /// The live nodes that send heartbeats, and whose disks respond.
    pub responding: BTreeSet<NodeId>,
}

/// The degraded chunks of one blob, summed over its groups in the backlog.
struct DegradedBlob {
    first_group: GroupId,
    is_removed: bool,
    lacking: LackingChunks,
}

/// The leader's list of chunk groups that need repair.
///
/// It has at most [`REPAIR_BACKLOG_MAX`] groups.
#[derive(Clone, Debug, Default)]
pub struct RepairBacklog {
    groups: BTreeMap<GroupId, BacklogEntry>,
    /// An index of `groups`, most urgent first.
    ranks: BTreeSet<(Urgency, GroupId)>,
    /// Number of groups that have replicas to check but none to make ([`Urgency::Unverified`]).
    unverified: usize,
    /// Number of groups whose missing replicas can be made ([`Urgency::Repairable`]).
    repairable: usize,
    /// Number of groups that have a chunk without a live replica.
    unreadable: usize,
    /// Number of chunks that are confined to one host.
    confined: u64,
    /// True if a group that lacks replicas was rejected or evicted, until the leader takes note.
    has_dropped_loss: bool,
}

#[derive(Clone, Debug)]
struct BacklogEntry {
    needs: GroupNeeds,
    /// When the group was first found to need repair.
    since: Duration,
    /// The time at which the repair of this group is planned again, on the leader's clock.
    due: Duration,
    /// Why chunks of the group wait for repair, and the number of these chunks.
    waits: Option<(WaitReason, u32)>,
    /// True if the last attempt found no node to copy from or no node to copy to.
    ///
    /// [`RepairBacklog::hurry`] resets it.
    stuck: bool,
}

impl BacklogEntry {
    fn rank(&self) -> Urgency {
        self.needs.rank(self.stuck)
    }

    fn is_unreadable(&self) -> bool {
        self.needs.chunks_unavailable > 0
    }

    /// Returns true if the repair can be planned now.
    ///
    /// A group that only waits for busy nodes is always due. Otherwise less urgent groups would
    /// take those nodes as soon as they become free.
    fn is_due(&self, now: Duration) -> bool {
        self.due <= now || self.awaits_busy_nodes()
    }

    fn awaits_busy_nodes(&self) -> bool {
        self.waits.is_some_and(|(reason, _)| reason.is_busy())
    }
}

/// A group whose repair can be planned now.
struct DueGroup {
    id: GroupId,
    rank: Urgency,
    due: Duration,
}

/// Removes the `count` groups with the lowest keys, and returns them in order.
///
/// It does not sort the others, because this runs on the whole backlog in every round.
fn take_lowest<K: Ord>(
    groups: &mut Vec<DueGroup>,
    count: usize,
    key: impl Fn(&DueGroup) -> K,
) -> Vec<GroupId> {
    if count < groups.len() {
        groups.select_nth_unstable_by_key(count, &key);
    }

    let count = count.min(groups.len());
    groups[..count].sort_unstable_by_key(key);
    groups.drain(..count).map(|group| group.id).collect()
}

impl RepairBacklog {
    /// Returns true if the repair backlog has the maximum number of groups.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.groups.len() >= REPAIR_BACKLOG_MAX
    }

    /// Returns true if the backlog may hold only a part of the groups that need repair.
    ///
    /// During a large repair it is rarely quite full, because repaired groups keep leaving.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.groups.len() >= REPAIR_BACKLOG_MAX / 4 * 3
    }

    /// Returns the number of chunks in the backlog that are confined to one host.
    #[must_use]
    pub fn confined(&self) -> u64 {
        self.confined
    }

    /// Adds a group to the backlog, or updates its needs.
    ///
    /// Returns when the group was first found to need repair. Returns `None` if the group is not in
    /// the backlog afterwards, because it needs nothing or the backlog is full.
    pub fn note(
        &mut self,
        group: &GroupFacts,
        needs: GroupNeeds,
        now: Duration,
    ) -> Option<Duration> {
        let id = (group.blob, group.group);
        let old_entry = self.take(id);
        if !needs.is_needy() {
            return None;
        }

        let entry = match old_entry {
            Some(old_entry) => BacklogEntry { needs, ..old_entry },
            None => BacklogEntry { needs, since: now, due: now, waits: None, stuck: false },
        };
        if !self.make_space_for(&entry) {
            self.has_dropped_loss |= needs.chunks_below > 0;
            return None;
        }

        let since = entry.since;
        self.put(id, entry);
        Some(since)
    }

    /// Adds a group that may need repair, so that it is assessed without waiting for a scan.
    ///
    /// Does nothing while many groups wait for a check.
    pub fn add_suspect(&mut self, id: GroupId, now: Duration) {
        if self.unverified < REPAIR_BACKLOG_VERIFIES_MAX / 4 {
            self.add_unassessed(id, now);
        }
    }

    /// Adds a group in which a node has lost a replica, even if many groups wait for a check.
    pub fn add_loss(&mut self, id: GroupId, now: Duration) {
        self.add_unassessed(id, now);
        self.has_dropped_loss |= !self.groups.contains_key(&id);
    }

    /// Returns true if a group that lacks replicas has found no space since the last call.
    pub fn take_dropped_loss(&mut self) -> bool {
        std::mem::take(&mut self.has_dropped_loss)
    }

    /// Makes a group due now, because one step of its repair, move or conversion has ended.
    ///
    /// If the backlog has no space for the group, a scan finds it later.
    pub fn follow_up(&mut self, id: GroupId, now: Duration) {
        self.hurry(id, now);
        if self.unverified < REPAIR_BACKLOG_VERIFIES_MAX {
            self.add_unassessed(id, now);
        }
    }

    fn add_unassessed(&mut self, id: GroupId, now: Duration) {
        if !self.is_full() && !self.groups.contains_key(&id) {
            let needs = GroupNeeds { unverified: true, ..GroupNeeds::default() };
            self.put(id, BacklogEntry { needs, since: now, due: now, waits: None, stuck: false });
        }
    }

    /// Returns true if a new group fits, after evicting a less urgent one if necessary.
    fn make_space_for(&mut self, newcomer: &BacklogEntry) -> bool {
        // Some slots are reserved for unreadable groups, so that `status` can report them.
        let has_reserved_slot =
            newcomer.is_unreadable() && self.unreadable < REPAIR_BACKLOG_UNREADABLE_MIN;
        // Groups that only need verification have a lower limit of their own. During a large
        // repair they wait in the index, because their checks would take most of its orders.
        let is_large_repair = self.repairable >= REPAIR_BACKLOG_MAX / 2;
        let exceeds_verify_limit = newcomer.rank() == Urgency::Unverified
            && (is_large_repair || self.unverified >= REPAIR_BACKLOG_VERIFIES_MAX);
        if exceeds_verify_limit && !has_reserved_slot {
            return false;
        }
        if !self.is_full() {
            return true;
        }

        // Evict the least urgent group that does not occupy a reserved slot.
        let is_protected = |id: &GroupId| {
            self.unreadable <= REPAIR_BACKLOG_UNREADABLE_MIN && self.groups[id].is_unreadable()
        };
        let Some(&(victim_rank, victim)) =
            self.ranks.iter().rev().find(|(_, id)| !is_protected(id))
        else {
            return false;
        };
        let is_more_urgent = newcomer.rank() < victim_rank;
        if !is_more_urgent && !has_reserved_slot {
            return false;
        }

        self.has_dropped_loss |= self.groups[&victim].needs.chunks_below > 0;
        self.take(victim).is_some()
    }

    /// Inserts a group that is not in the backlog, and updates the index and counters.
    fn put(&mut self, id: GroupId, entry: BacklogEntry) {
        let rank = entry.rank();
        self.unverified += usize::from(rank == Urgency::Unverified);
        self.repairable += usize::from(matches!(rank, Urgency::Repairable { .. }));
        self.unreadable += usize::from(entry.is_unreadable());
        self.confined += u64::from(entry.needs.chunks_confined);

        self.ranks.insert((rank, id));
        self.groups.insert(id, entry);
    }

    /// Removes and returns a group's entry, and updates the index and counters.
    fn take(&mut self, id: GroupId) -> Option<BacklogEntry> {
        let entry = self.groups.remove(&id)?;

        self.unverified -= usize::from(entry.rank() == Urgency::Unverified);
        self.repairable -= usize::from(matches!(entry.rank(), Urgency::Repairable { .. }));
        self.unreadable -= usize::from(entry.is_unreadable());
        self.confined -= u64::from(entry.needs.chunks_confined);
        self.ranks.remove(&(entry.rank(), id));

        Some(entry)
    }

    /// Removes a group of chunks from the repair backlog.
    pub fn forget(&mut self, id: GroupId) {
        self.take(id);
    }

    /// Selects up to `limit` groups whose repair is due.
    ///
    /// Three quarters are chosen by urgency, and the rest by how long they have been due.
    #[must_use]
    pub fn due(&self, now: Duration, limit: usize) -> Vec<GroupId> {
        let due_entries = self.groups.iter().filter(|(_, entry)| entry.is_due(now));
        let mut groups: Vec<DueGroup> = due_entries
            .map(|(id, entry)| DueGroup { id: *id, rank: entry.rank(), due: entry.due })
            .collect();

        let mut ids = take_lowest(&mut groups, limit - limit / 4, |group| (group.rank, group.id));
        ids.extend(take_lowest(&mut groups, limit / 4, |group| (group.due, group.rank, group.id)));
        ids
    }

    /// Records why a group's chunks still wait after planning, and when to plan it again.
    ///
    /// `waits` has the reason and the number of waiting chunks.
    pub fn planned(&mut self, id: GroupId, waits: Option<(WaitReason, u32)>, due: Duration) {
        let stuck = waits.is_some_and(|(reason, _)| reason.is_stuck());
        if let Some(entry) = self.take(id) {
            self.put(id, BacklogEntry { waits, due, stuck, ..entry });
        }
    }

    /// Makes the repair of a group due now, so that it is planned in the next round.
    pub fn hurry(&mut self, id: GroupId, now: Duration) {
        if let Some(entry) = self.take(id) {
            self.put(id, BacklogEntry { due: entry.due.min(now), stuck: false, ..entry });
        }
    }

    /// Makes the repair of all groups due now.
    ///
    /// Call this when a storage node has joined, restarted or changed its health, because repairs
    /// that were impossible may now be possible.
    pub fn hurry_all(&mut self, now: Duration) {
        let ids: Vec<GroupId> = self.groups.keys().copied().collect();
        for id in ids {
            self.hurry(id, now);
        }
    }

    /// Counts the files that have a group in the backlog whose needs satisfy `predicate`.
    #[must_use]
    pub fn files_with(&self, predicate: impl Fn(&GroupNeeds) -> bool) -> u64 {
        let groups = self.groups.iter().filter(|(_, entry)| predicate(&entry.needs));
        // An upload is not a file yet, so its blob stands for it.
        let files = groups.map(|((blob, _), entry)| entry.needs.file.ok_or(*blob));
        files.collect::<BTreeSet<_>>().len() as u64
    }

    /// Returns the blobs whose chunks have the fewest live replicas.
    ///
    /// The blobs of deleted and replaced files come last.
    #[must_use]
    pub fn degraded_blobs(&self) -> DegradedBlobs {
        // Sum up the groups of each blob, which are adjacent in the map.
        let mut blobs: Vec<DegradedBlob> = Vec::new();
        for (id, entry) in self.groups.iter().filter(|(_, entry)| entry.needs.chunks_below > 0) {
            let GroupNeeds { removed, lacking, .. } = entry.needs;
            // A group id is (blob number, group index).
            match blobs.last_mut() {
                Some(blob) if blob.first_group.0 == id.0 => blob.lacking += lacking,
                _ => blobs.push(DegradedBlob { first_group: *id, is_removed: removed, lacking }),
            }
        }

        blobs.sort_by_cached_key(|blob| (blob.is_removed, blob.lacking.fewest_live()));
        let more = blobs.len() > DEGRADED_BLOBS_MAX || self.is_full();
        let blobs =
            blobs.into_iter().take(DEGRADED_BLOBS_MAX).map(|blob| (blob.first_group, blob.lacking));
        DegradedBlobs { blobs: blobs.collect(), more }
    }

    /// Summarises the lost chunks. `is_complete` is true if the scans have found all losses.
    #[must_use]
    pub fn known_losses(&self, nodes: &KnownNodes, is_complete: bool) -> KnownLosses {
        let mut known = KnownLosses::default();
        let mut facts = Vec::new();

        // A full backlog drops losses, so hash their usual causes too.
        for (node, state) in nodes {
            if state.health != Health::Dead {
                known.live.insert(*node);
                facts.extend([node.0, state.generation.into()]);
            }
            if state.health == Health::Alive && !state.disk_hangs {
                known.responding.insert(*node);
            }
        }

        if self.unreadable > 0 {
            for ((blob, group), entry) in &self.groups {
                if entry.is_unreadable() {
                    facts.extend([blob.0, group.0.into(), entry.needs.chunks_unavailable.into()]);
                }
            }
            let mut hasher = std::hash::DefaultHasher::new();
            facts.hash(&mut hasher);
            known.fingerprint = Some(hasher.finish());
        }

        // A group that only waits for a check may be a loss that is not assessed yet.
        known.is_intact = is_complete
            && self.unreadable == 0
            && self.unverified == 0
            && known.live == known.responding;
        known
    }

    /// Returns the repair that each group in the backlog needs.
    pub fn needs(&self) -> impl Iterator<Item = &GroupNeeds> {
        self.groups.values().map(|entry| &entry.needs)
    }

    /// Returns the number of chunks that wait for repair, by reason.
    #[must_use]
    pub fn waits(&self) -> BTreeMap<WaitReason, u64> {
        let mut waits = BTreeMap::new();
        for (reason, chunks) in self.groups.values().filter_map(|entry| entry.waits) {
            *waits.entry(reason).or_default() += u64::from(chunks);
        }
        waits
    }

    /// Returns true if repair work is queueing up, so that rebalancing should wait.
    ///
    /// That is the case if groups that await verification fill half of their slots, or if any chunk
    /// waits for busy nodes.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.unverified >= REPAIR_BACKLOG_VERIFIES_MAX / 2
            || self.groups.values().any(BacklogEntry::awaits_busy_nodes)
    }

    /// Returns when a group was first found to need repair, if it is in the backlog.
    #[must_use]
    pub fn since(&self, id: GroupId) -> Option<Duration> {
        self.groups.get(&id).map(|entry| entry.since)
    }
}
