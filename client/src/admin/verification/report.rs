//! The results of a verification.

use derive_more::{Add, AddAssign, Sum};
use dfs_core::placement::erasure::CodingStage;
use dfs_core::types::id::{ChunkIndex, InodeId, NodeId};
use dfs_core::types::mask::ChunkMask;
use dfs_core::types::name::FileName;
use dfs_core::wire::chunk::CopyState;
use dfs_core::wire::metadata::{GroupLocations, ParityLocations, ReferenceKind, ReferenceRole};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of affected files that a report lists. The rest are only counted.
const AFFECTED_FILES_MAX: usize = 1000;

/// Collects the results of a verification while it runs. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Verification(Arc<Mutex<VerificationReport>>);

/// What a verification has found so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerificationReport {
    /// Number of files that were verified.
    pub files: u64,
    /// Number of other references that were verified, by their kind.
    pub others: BTreeMap<ReferenceKind, u64>,
    /// Number of references that the caller may not read.
    pub denied: u64,
    /// Number of files that were permanently deleted during the verification.
    pub gone: u64,
    /// Number of verified chunks. A chunk that several files share counts once.
    pub chunks: u64,
    /// Number of chunks that can be neither read nor decoded. Their files are damaged.
    pub lost_chunks: u64,
    /// Number of lost chunks of abandoned references. They do not count in `lost_chunks`.
    pub abandoned_chunks: u64,
    /// Number of replicas that uploads or repair have yet to make.
    ///
    /// Files with several extents are not counted.
    pub copies_to_make: u64,
    /// Total size of the checked file contents, in bytes.
    pub bytes: u64,
    /// The part of `bytes` that had already been checked for another file.
    pub shared_bytes: u64,
    /// The replica counts of each storage node.
    pub nodes: BTreeMap<NodeId, CopyCounts>,
    /// The first files with damaged or missing replicas, at most 1000.
    pub affected: Vec<AffectedFile>,
    /// Total number of files with damaged or missing replicas.
    pub affected_files: u64,
}

/// The number of replicas in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Add, AddAssign, Sum)]
pub struct CopyCounts {
    /// Number of intact replicas.
    pub intact: u64,
    /// Total size of the intact replicas in bytes.
    pub intact_bytes: u64,
    /// Number of replicas that do not match their checksum, or that their disk cannot read.
    pub damaged: u64,
    /// Number of replicas that their node does not have.
    pub missing: u64,
    /// Number of replicas whose node did not respond, or could not use its disk.
    pub unchecked: u64,
}

/// A file or other reference with damaged or missing replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedFile {
    /// The name of the file.
    pub name: FileName,
    /// The kind of reference, such as a file or an older version.
    pub role: ReferenceRole,
    /// The reference's inode. An open upload has none.
    pub inode: Option<InodeId>,
    /// The problems with its replicas.
    pub problems: CopyProblems,
}

/// The numbers of a file's replicas that are not intact or were not checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, AddAssign)]
pub struct CopyProblems {
    /// Number of damaged replicas.
    pub damaged: u64,
    /// Number of replicas that their node does not have.
    pub missing: u64,
    /// Number of replicas that were not checked.
    pub unchecked: u64,
    /// Number of chunks that can be neither read nor decoded.
    pub lost_chunks: u64,
}

impl CopyCounts {
    /// Returns the number of replicas that were checked.
    #[must_use]
    pub fn checked(&self) -> u64 {
        self.intact + self.damaged + self.missing
    }
}

impl VerificationReport {
    /// Returns the replica counts of all nodes together.
    #[must_use]
    pub fn copies(&self) -> CopyCounts {
        self.nodes.values().copied().sum()
    }
}

impl Verification {
    /// Returns what was found so far.
    #[must_use]
    pub fn report(&self) -> VerificationReport {
        self.0.lock().clone()
    }

    /// Returns how many bytes were verified. Data that several files share counts once.
    #[must_use]
    pub fn distinct_bytes(&self) -> u64 {
        let report = self.0.lock();
        report.bytes - report.shared_bytes
    }

    pub(super) fn add_group(&self, group: &CheckedGroup) {
        let mut report = self.0.lock();
        report.chunks += group.chunks;
        report.lost_chunks += group.lost_chunks;
        report.abandoned_chunks += group.abandoned_chunks;
        report.copies_to_make += group.copies_to_make;
        report.bytes += group.bytes;

        for (node, copies) in &group.nodes {
            *report.nodes.entry(*node).or_default() += *copies;
        }
    }

    /// Counts bytes whose replicas were already checked for another file.
    pub(super) fn add_already_checked(&self, bytes: u64) {
        let mut report = self.0.lock();
        report.bytes += bytes;
        report.shared_bytes += bytes;
    }

    /// Counts a file that was permanently deleted during the verification.
    pub(super) fn add_gone(&self) {
        self.0.lock().gone += 1;
    }

    /// Counts a reference that was skipped because the caller may not read it.
    pub(super) fn add_denied(&self) {
        self.0.lock().denied += 1;
    }

    /// Counts a verified reference, and lists it if it has damaged or missing replicas.
    pub(super) fn add_reference(
        &self,
        name: &FileName,
        role: ReferenceRole,
        inode: Option<InodeId>,
        problems: CopyProblems,
    ) {
        let mut report = self.0.lock();
        if role == ReferenceRole::File {
            report.files += 1;
        } else {
            *report.others.entry(role.kind()).or_default() += 1;
        }

        if problems.damaged + problems.missing + problems.lost_chunks == 0 {
            return;
        }

        report.affected_files += 1;
        if report.affected.len() < AFFECTED_FILES_MAX {
            report.affected.push(AffectedFile { name: name.clone(), role, inode, problems });
        }
    }
}

/// One node's reply about its replicas of a group's chunks.
#[derive(Clone, Debug)]
pub(super) struct CheckedHolder {
    pub(super) node: NodeId,
    /// Each chunk's slot in the group, and its replica's state. `None` means unchecked.
    pub(super) states: Vec<(u32, Option<CopyState>)>,
}

impl CheckedHolder {
    fn missing_slots(&self) -> impl Iterator<Item = u32> {
        self.states
            .iter()
            .filter(|(_, state)| *state == Some(CopyState::Missing))
            .map(|(slot, _)| *slot)
    }

    pub(super) fn has_missing(&self) -> bool {
        self.missing_slots().next().is_some()
    }

    /// Returns true if the only problems are missing replicas that have moved elsewhere.
    ///
    /// A replica has moved if `new_group` lists enough holders of its chunk, but not this node.
    pub(super) fn is_explained_by_moves(
        &self,
        new_group: &GroupLocations,
        replication: u8,
    ) -> bool {
        let has_moved = |slot: u32| {
            let mut holders = new_group.holders.iter().filter(|holder| holder.held.has(slot));
            holders.clone().count() >= usize::from(replication)
                && holders.all(|holder| holder.node != self.node)
        };

        self.states.iter().all(|(slot, state)| match state {
            Some(CopyState::Intact { .. }) | None => true,
            Some(CopyState::Missing) => has_moved(*slot),
            Some(CopyState::Damaged | CopyState::Unreadable) => false,
        })
    }
}

/// The data or the parity of an erasure-coded group, with the replies of its holders.
pub(super) struct GroupReplies<'g> {
    pub(super) locations: &'g GroupLocations,
    pub(super) holders: Vec<CheckedHolder>,
}

impl GroupReplies<'_> {
    /// Returns true if `new_group` still lists a replica that its node reported as missing.
    pub(super) fn lacks_replica_listed_in(&self, new_group: &GroupLocations) -> bool {
        let is_listed = |node: NodeId, slot: u32| {
            let chunk = self.locations.group.chunk(slot);
            // If the group's parity was dropped meanwhile, none of its parity chunks is listed.
            if new_group.parity.is_none() && chunk.group().is_parity() {
                return false;
            }
            let holders = new_group.holders_beside(chunk);
            holders
                .iter()
                .any(|holder| holder.node == node && holder.worth_trying().has(chunk.slot()))
        };

        self.holders
            .iter()
            .any(|holder| holder.missing_slots().any(|slot| is_listed(holder.node, slot)))
    }

    /// Returns true if `node` has a replica of `chunk` that is intact or was not checked.
    fn may_be_intact(&self, chunk: ChunkIndex, node: NodeId) -> bool {
        let mut states = self
            .holders
            .iter()
            .filter(|holder| holder.node == node)
            .flat_map(|holder| &holder.states);
        let Some((_, state)) = states.find(|(slot, _)| *slot == chunk.slot()) else { return false };

        let expected_checksum =
            self.locations.chunks.get(chunk.slot() as usize).map(|chunk| chunk.checksum);
        match state {
            Some(CopyState::Intact { checksum }) => Some(*checksum) == expected_checksum,
            Some(CopyState::Damaged | CopyState::Missing) => false,
            // The replica could not be checked, so assume that it survives.
            Some(CopyState::Unreadable) | None => true,
        }
    }
}

/// The verification totals for one group of up to 16 consecutive chunks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct CheckedGroup {
    chunks: u64,
    lost_chunks: u64,
    abandoned_chunks: u64,
    copies_to_make: u64,
    bytes: u64,
    nodes: Vec<(NodeId, CopyCounts)>,
}

impl CheckedGroup {
    /// Compares the nodes' replies with the metadata.
    ///
    /// Each chunk should have `replication` replicas. `length` returns the length of the chunk in a
    /// slot of the group.
    pub(super) fn new(
        group: &GroupLocations,
        replication: u8,
        holders: &[CheckedHolder],
        length: impl Fn(u32) -> u32,
    ) -> CheckedGroup {
        let slots = 0..u32::try_from(group.chunks.len()).unwrap_or(u32::MAX);

        // A chunk survives if one of its replicas is intact or unchecked.
        let mut survivors = ChunkMask::EMPTY;
        let mut nodes = Vec::new();
        for CheckedHolder { node, states, .. } in holders {
            let mut counts = CopyCounts::default();
            for (slot, state) in states {
                let expected_checksum =
                    group.chunks.get(*slot as usize).map(|chunk| chunk.checksum);
                match state {
                    Some(CopyState::Intact { checksum })
                        if Some(*checksum) == expected_checksum =>
                    {
                        counts.intact += 1;
                        counts.intact_bytes += u64::from(length(*slot));
                        survivors = survivors.union(ChunkMask::of(*slot));
                    }
                    Some(CopyState::Intact { .. } | CopyState::Damaged) => counts.damaged += 1,
                    Some(CopyState::Missing) => counts.missing += 1,
                    Some(CopyState::Unreadable) | None => {
                        counts.unchecked += 1;
                        survivors = survivors.union(ChunkMask::of(*slot));
                    }
                }
            }
            nodes.push((*node, counts));
        }

        // Count the replicas that are still to be made, according to the metadata.
        let recorded_replicas =
            |slot: u32| group.holders.iter().filter(|holder| holder.held.has(slot)).count();
        let shortfalls = slots
            .clone()
            .map(|slot| usize::from(replication).saturating_sub(recorded_replicas(slot)) as u64);

        CheckedGroup {
            chunks: group.chunks.len() as u64,
            copies_to_make: shortfalls.sum(),
            lost_chunks: slots.clone().filter(|slot| !survivors.has(*slot)).count() as u64,
            abandoned_chunks: 0,
            bytes: slots.map(|slot| u64::from(length(slot))).sum(),
            nodes,
        }
    }

    /// Compares the nodes' replies for an erasure-coded group and its parity with the metadata.
    ///
    /// A chunk without an intact replica is lost only if it cannot be decoded. With `is_abandoned`,
    /// an operator has accepted the loss, so lost chunks are counted separately.
    pub(super) fn of_stripes(
        data: &GroupReplies<'_>,
        parity: &GroupReplies<'_>,
        replication: u8,
        is_abandoned: bool,
    ) -> CheckedGroup {
        let Some(&ParityLocations { stage, shape, .. }) = data.locations.parity.as_ref() else {
            return CheckedGroup::default();
        };

        // Coded data needs one replica of each chunk. Parity that is being dropped needs none.
        let summarize = |replies: &GroupReplies<'_>, replication: u8| {
            let length = |slot| shape.chunk_length(replies.locations.group.chunk(slot));
            CheckedGroup::new(replies.locations, replication, &replies.holders, length)
        };
        let data_summary =
            summarize(data, if stage == CodingStage::Coded { 1 } else { replication });
        let parity_summary = summarize(parity, if stage == CodingStage::Leaving { 0 } else { 1 });

        let may_be_intact = |chunk: ChunkIndex, node: NodeId| {
            if chunk.group().is_parity() {
                parity.may_be_intact(chunk, node)
            } else {
                data.may_be_intact(chunk, node)
            }
        };
        // `worth_in_copies` is 0 if a chunk can be neither read nor decoded.
        let lost_chunks = (0..shape.data_chunks())
            .map(|slot| data.locations.group.chunk(slot))
            .filter(|chunk| data.locations.worth_in_copies(*chunk, may_be_intact) == 0)
            .count() as u64;

        // After an accepted loss, omit the per-node counts, which would report the damage again.
        let is_loss_accepted = is_abandoned && lost_chunks > 0;
        CheckedGroup {
            lost_chunks: if is_abandoned { 0 } else { lost_chunks },
            abandoned_chunks: if is_abandoned { lost_chunks } else { 0 },
            copies_to_make: data_summary.copies_to_make + parity_summary.copies_to_make,
            nodes: if is_loss_accepted {
                Vec::new()
            } else {
                [data_summary.nodes, parity_summary.nodes].concat()
            },
            ..data_summary
        }
    }

    /// Summarizes the nodes' replies for data that an operator has abandoned as lost.
    ///
    /// Chunks without an intact replica are counted, but not reported as problems.
    pub(super) fn without_lost(
        group: &GroupLocations,
        mut holders: Vec<CheckedHolder>,
        length: impl Fn(u32) -> u32,
    ) -> CheckedGroup {
        let mut intact_chunks = ChunkMask::EMPTY;
        for (slot, state) in holders.iter().flat_map(|holder| &holder.states) {
            if matches!(state, Some(CopyState::Intact { .. })) {
                intact_chunks = intact_chunks.union(ChunkMask::of(*slot));
            }
        }

        // Ignore the replicas of lost chunks, so that they count as neither damaged nor missing.
        for holder in &mut holders {
            holder.states.retain(|(slot, _)| intact_chunks.has(*slot));
        }

        let expected_replicas = 0;
        let summary = CheckedGroup::new(group, expected_replicas, &holders, length);
        CheckedGroup { lost_chunks: 0, abandoned_chunks: summary.lost_chunks, ..summary }
    }

    pub(super) fn problems(&self) -> CopyProblems {
        let mut problems =
            CopyProblems { lost_chunks: self.lost_chunks, ..CopyProblems::default() };
        for (_, CopyCounts { damaged, missing, unchecked, .. }) in &self.nodes {
            problems += CopyProblems {
                damaged: *damaged,
                missing: *missing,
                unchecked: *unchecked,
                lost_chunks: 0,
            };
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::checksum::Digest;
    use dfs_core::types::id::{BlobId, BlobNumber, Epoch, GroupIndex};
    use dfs_core::wire::metadata::{ChunkLocation, GroupHolder};

    const GOOD: Option<CopyState> = Some(CopyState::Intact { checksum: Digest([1; 32]) });

    /// Checks a group of 100-byte chunks, which should have two replicas each.
    ///
    /// `nodes` has a row for each node and a column for each chunk. The metadata lists only the
    /// replicas of the first chunk.
    fn checked<const N: usize>(nodes: &[[Option<CopyState>; N]]) -> CheckedGroup {
        let recorded_holder = |(node, _)| GroupHolder {
            class: Default::default(),
            node: NodeId(node),
            held: ChunkMask(1),
            bad: ChunkMask(0),
            verified: ChunkMask::EMPTY,
        };
        let group = GroupLocations {
            parity: None,
            blob: BlobId { number: BlobNumber(1), random: 2 },
            group: GroupIndex(0),
            epoch: Epoch::FIRST,
            chunks: vec![ChunkLocation { epoch: Epoch::FIRST, checksum: Digest([1; 32]) }; N],
            holders: (1..).zip(nodes).map(recorded_holder).collect(),
        };

        let holder = |(node, states): (u64, &[Option<CopyState>; N])| CheckedHolder {
            node: NodeId(node),
            states: (0..).zip(states.iter().copied()).collect(),
        };
        let replies: Vec<_> = (1..).zip(nodes).map(holder).collect();
        let replication = 2;
        let chunk_length = |_| 100;
        CheckedGroup::new(&group, replication, &replies, chunk_length)
    }

    #[test]
    fn copies_are_counted_by_their_state_and_node() {
        // Two nodes (rows) have three 100-byte chunks (columns). A wrong checksum counts as damage.
        let wrong_checksum = Some(CopyState::Intact { checksum: Digest([2; 32]) });
        let group = checked(&[
            [GOOD, GOOD, Some(CopyState::Damaged)],
            [wrong_checksum, Some(CopyState::Missing), GOOD],
        ]);

        let first =
            CopyCounts { intact: 2, intact_bytes: 200, damaged: 1, ..CopyCounts::default() };
        let second =
            CopyCounts { intact: 1, intact_bytes: 100, damaged: 1, missing: 1, unchecked: 0 };
        assert_eq!(group.nodes, [(NodeId(1), first), (NodeId(2), second)]);

        // The fixture's metadata lists no replicas of the last two chunks, which need two each.
        assert_eq!(
            (group.chunks, group.bytes, group.lost_chunks, group.copies_to_make),
            (3, 300, 0, 4)
        );
        assert_eq!(second.checked(), 3);
    }

    #[test]
    fn a_chunk_is_lost_only_if_every_copy_was_checked_and_none_is_intact() {
        let damaged = Some(CopyState::Damaged);
        let missing = Some(CopyState::Missing);

        // Rows are nodes, and columns are chunks. `None` and `Unreadable` count as unchecked, so
        // only the first chunk is lost.
        let group = checked(&[
            [damaged, damaged, missing, GOOD],
            [missing, None, Some(CopyState::Unreadable), damaged],
        ]);

        assert_eq!(group.lost_chunks, 1);
        let (_, second_node_counts) = group.nodes[1];
        assert_eq!(second_node_counts.unchecked, 2);
        assert_eq!(checked::<2>(&[]).lost_chunks, 2, "no node has a copy");
    }

    #[test]
    fn a_report_lists_files_with_damaged_copies() {
        let name = FileName::new("a").unwrap();
        let verification = Verification::default();

        // Add three sets of 1000 files, each file with one replica: intact, unchecked (`None`) and
        // damaged. Only the last set counts as affected.
        for state in [GOOD, None, Some(CopyState::Damaged)] {
            let problems = checked(&[[state]]).problems();
            for _ in 0..AFFECTED_FILES_MAX {
                verification.add_reference(&name, ReferenceRole::File, None, problems);
            }
        }

        let report = verification.report();
        assert_eq!(
            (report.files, report.affected_files, report.affected.len()),
            (3000, 1000, 1000)
        );
        let problems = CopyProblems { damaged: 1, lost_chunks: 1, ..CopyProblems::default() };
        assert_eq!(report.affected[0].problems, problems);
    }
}
