//! The leader's list of chunk groups that need repair, most urgent first.
//!
//! The backlog contains only ids and numbers. The current state of a group is read again before its repair is planned.
//! When the backlog is full, a more urgent group replaces the least urgent one, which the next scan finds again. Some
//! groups with unreadable chunks always have a place, although nothing can be done for them: `status` reports from this list.
//!
//! Groups that cannot be repaired now do not delay others: they come last, and a quarter of each selection goes to the
//! groups that have been due longest.

use super::plan::WaitReason;
use super::spread::CONFINED_LIKE_LIVE;
use super::stripe::{least_limit, live, staying};
use super::{CodingFacts, FileStatus, GroupFacts, GroupId, KnownNodes};
use crate::erasure::CodingStage;
use crate::limit::{
    DEGRADED_BLOBS_MAX, REPAIR_BACKLOG_MAX, REPAIR_BACKLOG_UNREADABLE_MIN, REPAIR_BACKLOG_VERIFIES_MAX,
};
use crate::wire::metadata::LackingChunks;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The repair that a group of chunks needs. A copy is live if its node is not dead and still has the data directory
/// with the copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupNeeds {
    /// The lowest number of live copies among the chunks that need new copies and have at least one live copy. Absent if
    /// there is no such chunk. A confined chunk counts as one with two copies.
    pub fewest_live: Option<u32>,
    /// Number of chunks in the group with fewer live copies than they should have.
    pub chunks_below: u32,
    /// Number of chunks in the group without a live copy.
    pub chunks_unavailable: u32,
    /// Number of chunks in the group that are confined to one host.
    pub chunks_confined: u32,
    /// The chunks of `chunks_below`, by their number of live copies.
    pub lacking: LackingChunks,
    /// Number of missing copies of the group's chunks.
    pub copies_missing: u32,
    /// Total size of the missing copies in bytes.
    pub bytes_missing: u64,
    /// Total size of the missing copies that can be made from a live copy, in bytes.
    pub bytes_to_copy: u64,
    /// True if the file was deleted or replaced.
    pub removed: bool,
    /// True if a chunk of a deleted or replaced file has no live copy. It is not counted as missing, but the group stays
    /// in the backlog, because a node with a copy may return.
    pub removed_without_copy: bool,
    /// True if some copies of repaired chunks were not read back and checked yet.
    /// Also true if a chunk has surplus copies, which are deleted after such checks.
    pub unverified: bool,
}

impl GroupNeeds {
    /// Returns true if the group has missing copies, or copies to check.
    #[must_use]
    pub fn is_needy(&self) -> bool {
        self.chunks_below > 0 || self.fewest_live.is_some() || self.unverified || self.removed_without_copy
    }

    fn rank(&self, stuck: bool) -> Urgency {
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
    /// Missing copies can be made. `live` is the number of live copies of the worst chunk. Fewer are more urgent. Files
    /// that were deleted or replaced come after others with as few copies.
    Repairable { live: u32, removed: bool },
    /// No missing copies can be made, but existing copies must be checked.
    Unverified,
    /// Copies are missing, but the last attempt found no node to copy from or no node to copy to.
    Stuck,
    /// Every chunk with missing copies has lost all its copies.
    Lost,
}

/// Returns the repair that a group of chunks needs, even if it is not possible now.
#[must_use]
pub fn assess(group: &GroupFacts, nodes: &KnownNodes) -> GroupNeeds {
    let removed = group.purpose == FileStatus::Removed;
    let mut assessment = GroupNeeds { removed, ..GroupNeeds::default() };
    if group.purpose == FileStatus::Gone {
        return assessment;
    }
    for chunk in &group.chunks {
        let worth = group.live_worth(chunk, nodes);
        let (live, missing) = (worth.copies, worth.missing());
        if live == 0 && removed {
            assessment.removed_without_copy = true;
            continue;
        }
        if missing > 0 {
            // Count no missing copies for a coded chunk here. `assess_stripes` counts them once for the whole stripe.
            let missing = if group.is_coded() { 0 } else { missing };
            let bytes = u64::from(missing) * u64::from(chunk.length);
            assessment.chunks_below += 1;
            if let Some(chunks) = assessment.lacking.0.get_mut(live as usize) {
                *chunks += 1;
            }
            assessment.copies_missing += missing;
            assessment.bytes_missing += bytes;
            if live == 0 {
                assessment.chunks_unavailable += 1;
            } else {
                assessment.bytes_to_copy += bytes;
            }
        }
        if group.is_coded() {
            continue;
        }
        let is_confined = chunk.is_confined(group.replication, nodes);
        assessment.chunks_confined += u32::from(is_confined);
        if is_confined || live > 0 && chunk.count(|copy| copy.stays(nodes)) < u32::from(group.replication) {
            let live = if is_confined { CONFINED_LIKE_LIVE } else { live };
            assessment.fewest_live = Some(assessment.fewest_live.map_or(live, |fewest| fewest.min(live)));
        }
        let mut live = chunk.copies.iter().filter(|copy| copy.is_live(nodes));
        let touched = live.clone().any(|copy| copy.verified);
        assessment.unverified |= group.purpose == FileStatus::Visible
            && group.coding().is_none()
            && touched
            && live.any(|copy| !copy.verified);
        assessment.unverified |= group.has_surplus(chunk, nodes);
    }
    assess_stripes(group, nodes, &mut assessment);
    assessment
}

/// Adds what the stripes of a group need.
fn assess_stripes(group: &GroupFacts, nodes: &KnownNodes, needs: &mut GroupNeeds) {
    let Some(CodingFacts { coding, stripes, .. }) = group.coding() else { return };
    for stripe in stripes {
        needs.unverified |= stripe.needs_checks(coding.stage, group.replication, nodes);
        needs.unverified |= coding.stage == CodingStage::Building && !coding.is_agreed();
        if coding.stage != CodingStage::Coded {
            continue;
        }
        let (limit, worth) = (least_limit(nodes), stripe.least_worth(nodes));
        if worth > 0 && !limit.is_met(&stripe.holders(&staying(nodes))) {
            needs.fewest_live = Some(needs.fewest_live.map_or(worth, |fewest| fewest.min(worth)));
        }
        let is_counted = worth > 0 || !needs.removed;
        let chosen = limit.assign(&stripe.holders(&live(nodes)));
        for (shard, _) in stripe.shards.iter().zip(chosen).filter(|(_, it)| it.is_none() && is_counted) {
            needs.copies_missing += 1;
            needs.bytes_missing += u64::from(shard.length);
            needs.bytes_to_copy += if worth > 0 { shard.length.into() } else { 0 };
        }
    }
}

/// The blobs in the backlog that lack the most copies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DegradedBlobs {
    /// At most [`DEGRADED_BLOBS_MAX`] blobs, worst first. Each is given by one of its groups.
    pub blobs: Vec<(GroupId, LackingChunks)>,
    /// True if more blobs lack copies.
    pub more: bool,
}

/// The leader's list of chunk groups that need repair. It has at most [`REPAIR_BACKLOG_MAX`] groups.
#[derive(Clone, Debug, Default)]
pub struct RepairBacklog {
    groups: BTreeMap<GroupId, BacklogEntry>,
    ranks: BTreeSet<(Urgency, GroupId)>,
    /// Number of groups that have copies to check but none to make ([`Urgency::Unverified`]).
    unverified: usize,
    /// Number of groups that have a chunk without a live copy.
    unreadable: usize,
    /// Number of chunks that are confined to one host.
    confined: u64,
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
    /// True if the last attempt found no node to copy from or no node to copy to. [`RepairBacklog::hurry`] resets it.
    stuck: bool,
}

impl BacklogEntry {
    fn rank(&self) -> Urgency {
        self.needs.rank(self.stuck)
    }

    fn is_unreadable(&self) -> bool {
        self.needs.chunks_unavailable > 0
    }

    /// Returns true if the repair can be planned now. A group that waits for busy nodes is always due. Otherwise less
    /// urgent groups would get the nodes as soon as they have finished a copy.
    fn is_due(&self, now: Duration) -> bool {
        self.due <= now || self.waits.is_some_and(|(why, _)| why.is_busy())
    }
}

impl RepairBacklog {
    /// Returns true if the repair backlog has the maximum number of groups.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.groups.len() >= REPAIR_BACKLOG_MAX
    }

    /// Returns the number of chunks in the backlog that are confined to one host.
    #[must_use]
    pub fn confined(&self) -> u64 {
        self.confined
    }

    /// Adds a group to the backlog, or updates the repair that it needs. Returns the time when the group was first
    /// found to need repair. Returns `None` if the group is not in the backlog afterwards, because it needs nothing or
    /// the backlog is full.
    pub fn note(&mut self, group: &GroupFacts, needs: GroupNeeds, now: Duration) -> Option<Duration> {
        let place = (group.blob, group.group);
        let known = self.take(place);
        if !needs.is_needy() {
            return None;
        }
        let entry = BacklogEntry {
            needs,
            ..known.unwrap_or(BacklogEntry { needs, since: now, due: now, waits: None, stuck: false })
        };
        if !self.make_space_for(&entry) {
            return None;
        }
        let since = entry.since;
        self.put(place, entry);
        Some(since)
    }

    /// Returns true if the backlog has space for a new group. If necessary, removes a less urgent group.
    fn make_space_for(&mut self, newcomer: &BacklogEntry) -> bool {
        let has_claim = newcomer.is_unreadable() && self.unreadable < REPAIR_BACKLOG_UNREADABLE_MIN;
        if !has_claim && newcomer.rank() == Urgency::Unverified && self.unverified >= REPAIR_BACKLOG_VERIFIES_MAX {
            return false;
        }
        if !self.is_full() {
            return true;
        }
        let stays = |place| self.unreadable <= REPAIR_BACKLOG_UNREADABLE_MIN && self.groups[place].is_unreadable();
        let least = self.ranks.iter().rev().find(|(_, place)| !stays(place)).copied();
        least.filter(|(rank, _)| has_claim || *rank > newcomer.rank()).and_then(|(_, place)| self.take(place)).is_some()
    }

    fn put(&mut self, place: GroupId, entry: BacklogEntry) {
        let rank = entry.rank();
        self.unverified += usize::from(rank == Urgency::Unverified);
        self.unreadable += usize::from(entry.is_unreadable());
        self.confined += u64::from(entry.needs.chunks_confined);
        self.ranks.insert((rank, place));
        self.groups.insert(place, entry);
    }

    fn take(&mut self, place: GroupId) -> Option<BacklogEntry> {
        let entry = self.groups.remove(&place)?;
        self.unverified -= usize::from(entry.rank() == Urgency::Unverified);
        self.unreadable -= usize::from(entry.is_unreadable());
        self.confined -= u64::from(entry.needs.chunks_confined);
        self.ranks.remove(&(entry.rank(), place));
        Some(entry)
    }

    /// Removes a group of chunks from the repair backlog.
    pub fn forget(&mut self, place: GroupId) {
        self.take(place);
    }

    /// Selects up to `limit` groups whose repair is due: three quarters by urgency, the others by how long they have
    /// been due.
    #[must_use]
    pub fn due(&self, now: Duration, limit: usize) -> Vec<GroupId> {
        let due = |place: &GroupId| self.groups.get(place).filter(|entry| entry.is_due(now));
        let mut urgent = self.ranks.iter().map(|(_, place)| *place).filter(|place| due(place).is_some());
        let mut places: Vec<GroupId> = urgent.by_ref().take(limit - limit / 4).collect();
        let mut others: Vec<GroupId> = urgent.collect();
        others.sort_by_key(|place| due(place).map(|entry| entry.due));
        places.extend(others.into_iter().take(limit / 4));
        places
    }

    /// Records the result of planning the repair of a group: why chunks still wait, and the time `due` at which to plan
    /// again.
    pub fn planned(&mut self, place: GroupId, waits: Option<(WaitReason, u32)>, due: Duration) {
        let stuck = waits.is_some_and(|(why, _)| why.is_stuck());
        if let Some(entry) = self.take(place) {
            self.put(place, BacklogEntry { waits, due, stuck, ..entry });
        }
    }

    /// Makes the repair of a group due now, so that it is planned in the next round.
    pub fn hurry(&mut self, place: GroupId, now: Duration) {
        if let Some(entry) = self.take(place) {
            self.put(place, BacklogEntry { due: entry.due.min(now), stuck: false, ..entry });
        }
    }

    /// Makes the repair of all groups due now. Call this when a storage node has joined, restarted or changed its
    /// health, because repairs that were impossible may now be possible.
    pub fn hurry_all(&mut self, now: Duration) {
        let places: Vec<GroupId> = self.groups.keys().copied().collect();
        places.into_iter().for_each(|place| self.hurry(place, now));
    }

    /// Returns the number of files with at least one group in the backlog for which `holds` returns true.
    #[must_use]
    pub fn files_with(&self, holds: impl Fn(&GroupNeeds) -> bool) -> u64 {
        let mut last = None;
        let mut files = 0;
        for (file, _) in self.groups.iter().filter(|(_, entry)| holds(&entry.needs)).map(|(place, _)| *place) {
            files += u64::from(last.replace(file) != Some(file));
        }
        files
    }

    /// Returns the blobs whose chunks have the fewest live copies. Those of deleted and replaced files come last.
    #[must_use]
    pub fn degraded_blobs(&self) -> DegradedBlobs {
        let mut found: Vec<(bool, GroupId, LackingChunks)> = Vec::new();
        for (place, entry) in self.groups.iter().filter(|(_, entry)| entry.needs.chunks_below > 0) {
            match found.last_mut() {
                Some((_, (blob, _), lacking)) if *blob == place.0 => *lacking += entry.needs.lacking,
                _ => found.push((entry.needs.removed, *place, entry.needs.lacking)),
            }
        }
        found.sort_by_cached_key(|(removed, _, lacking)| (*removed, lacking.fewest_live()));
        let more = found.len() > DEGRADED_BLOBS_MAX || self.is_full();
        let blobs = found.into_iter().take(DEGRADED_BLOBS_MAX).map(|(_, place, lacking)| (place, lacking));
        DegradedBlobs { blobs: blobs.collect(), more }
    }

    /// Returns the repair that each group in the backlog needs.
    pub fn needs(&self) -> impl Iterator<Item = &GroupNeeds> {
        self.groups.values().map(|entry| &entry.needs)
    }

    /// Returns the number of chunks that wait for repair, by reason.
    #[must_use]
    pub fn waits(&self) -> BTreeMap<WaitReason, u64> {
        let mut waits = BTreeMap::new();
        for (why, chunks) in self.groups.values().filter_map(|entry| entry.waits) {
            *waits.entry(why).or_default() += u64::from(chunks);
        }
        waits
    }

    /// Returns true if copies or checks wait for each other, so that there is no time for rebalancing.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.unverified >= REPAIR_BACKLOG_VERIFIES_MAX / 2 || self.waits().into_keys().any(WaitReason::is_busy)
    }

    /// Returns when a group was first found to need repair, if it does.
    #[must_use]
    pub fn since(&self, place: GroupId) -> Option<Duration> {
        self.groups.get(&place).map(|entry| entry.since)
    }
}
