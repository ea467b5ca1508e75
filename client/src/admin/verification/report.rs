//! The results of a verification.

use dfs_core::erasure::CodingStage;
use dfs_core::id::ChunkIndex;
use dfs_core::id::{InodeId, NodeId};
use dfs_core::mask::ChunkMask;
use dfs_core::name::FileName;
use dfs_core::wire::chunk::CopyState;
use dfs_core::wire::metadata::{GroupLocations, ParityLocations, ReferenceKind, ReferenceRole};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of files with damaged or missing copies that a report lists. Others are only counted.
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
    /// True if the metadata leader runs a release that cannot list these.
    pub is_partial: bool,
    /// Number of them that the caller may not read.
    pub denied: u64,
    /// Number of files that others deleted for good meanwhile.
    pub gone: u64,
    /// Number of chunks of these files. Chunks that several files use are counted once.
    pub chunks: u64,
    /// Number of chunks of which no copy is intact. Without repair from another source, their files are damaged.
    pub lost_chunks: u64,
    /// Number of further such chunks, whose references are given up.
    pub given_up_chunks: u64,
    /// Number of copies that uploads or repair have yet to make. Copies of files with several extents are not
    /// counted.
    pub copies_to_make: u64,
    /// Total size of the files' contents whose copies were checked, in bytes.
    pub bytes: u64,
    /// The copies on each storage node.
    pub nodes: BTreeMap<NodeId, CopyCounts>,
    /// The first files with damaged or missing copies, at most 1000.
    pub affected: Vec<AffectedFile>,
    /// Number of all files with such copies.
    pub affected_files: u64,
}

/// How many copies of chunks are in which state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyCounts {
    /// Number of intact copies.
    pub intact: u64,
    /// Total size of the intact copies in bytes.
    pub intact_bytes: u64,
    /// Number of copies that do not match their checksum, or that their disk cannot read.
    pub damaged: u64,
    /// Number of copies that their node does not have.
    pub missing: u64,
    /// Number of copies whose node did not respond, or could not use its disk.
    pub unchecked: u64,
}

/// A file or other reference with damaged or missing copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedFile {
    /// The name of the file.
    pub name: FileName,
    /// What it is.
    pub role: ReferenceRole,
    /// Its file; absent for an open upload.
    pub inode: Option<InodeId>,
    /// What is wrong with its copies.
    pub problems: CopyProblems,
}

/// The copies of a file that are not intact or were not checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyProblems {
    /// Number of damaged copies.
    pub damaged: u64,
    /// Number of copies that their node does not have.
    pub missing: u64,
    /// Number of copies that were not checked.
    pub unchecked: u64,
    /// Number of chunks of which no copy is intact.
    pub lost_chunks: u64,
}

impl CopyCounts {
    /// Returns the number of copies that were checked.
    #[must_use]
    pub fn checked(&self) -> u64 {
        self.intact + self.damaged + self.missing
    }

    fn add(&mut self, other: &CopyCounts) {
        self.intact += other.intact;
        self.intact_bytes += other.intact_bytes;
        self.damaged += other.damaged;
        self.missing += other.missing;
        self.unchecked += other.unchecked;
    }
}

impl VerificationReport {
    /// Returns the sum of the copies on all nodes.
    #[must_use]
    pub fn copies(&self) -> CopyCounts {
        let mut sum = CopyCounts::default();
        self.nodes.values().for_each(|copies| sum.add(copies));
        sum
    }
}

impl Verification {
    /// Returns what was found so far.
    #[must_use]
    pub fn report(&self) -> VerificationReport {
        self.0.lock().clone()
    }

    /// Returns how many bytes of the files are verified.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.lock().bytes
    }

    pub(super) fn add_group(&self, group: &CheckedGroup) {
        let mut report = self.0.lock();
        report.chunks += group.chunks;
        report.lost_chunks += group.lost_chunks;
        report.given_up_chunks += group.given_up_chunks;
        report.copies_to_make += group.copies_to_make;
        report.bytes += group.bytes;
        for (node, copies) in &group.nodes {
            report.nodes.entry(*node).or_default().add(copies);
        }
    }

    /// Counts bytes whose copies were already checked for another file.
    pub(super) fn add_known(&self, bytes: u64) {
        self.0.lock().bytes += bytes;
    }

    pub(super) fn add_gone(&self) {
        self.0.lock().gone += 1;
    }

    pub(super) fn add_denied(&self) {
        self.0.lock().denied += 1;
    }

    pub(super) fn set_partial(&self) {
        self.0.lock().is_partial = true;
    }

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

impl CopyProblems {
    pub(super) fn add(&mut self, other: &CopyProblems) {
        self.damaged += other.damaged;
        self.missing += other.missing;
        self.unchecked += other.unchecked;
        self.lost_chunks += other.lost_chunks;
    }
}

/// The copies of a group's chunks on one node.
#[derive(Clone, Debug)]
pub(super) struct CheckedHolder {
    pub(super) node: NodeId,
    /// The state of each copy by the chunk's position in the group. `None` if the node did not check the copy.
    pub(super) states: Vec<(u32, Option<CopyState>)>,
}

/// The copies of up to 16 consecutive chunks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct CheckedGroup {
    chunks: u64,
    lost_chunks: u64,
    given_up_chunks: u64,
    copies_to_make: u64,
    bytes: u64,
    nodes: Vec<(NodeId, CopyCounts)>,
}

impl CheckedGroup {
    /// Compares what the nodes have found with the metadata. Each chunk should have `replication` copies. `length`
    /// returns the length of the chunk at a position in the group.
    pub(super) fn new(
        group: &GroupLocations,
        replication: u8,
        holders: &[CheckedHolder],
        length: impl Fn(u32) -> u32,
    ) -> CheckedGroup {
        let slots = 0..u32::try_from(group.chunks.len()).unwrap_or(u32::MAX);
        // Chunks with a copy that is intact, or that may be.
        let mut kept = ChunkMask::EMPTY;
        let mut nodes = Vec::new();
        for CheckedHolder { node, states, .. } in holders {
            let mut copies = CopyCounts::default();
            for (slot, state) in states {
                let expected = group.chunks.get(*slot as usize).map(|chunk| chunk.checksum);
                match state {
                    Some(CopyState::Intact { checksum }) if Some(*checksum) == expected => {
                        copies.intact += 1;
                        copies.intact_bytes += u64::from(length(*slot));
                        kept = kept.union(ChunkMask::of(*slot));
                    }
                    Some(CopyState::Intact { .. } | CopyState::Damaged) => copies.damaged += 1,
                    Some(CopyState::Missing) => copies.missing += 1,
                    Some(CopyState::Unreadable) | None => {
                        copies.unchecked += 1;
                        kept = kept.union(ChunkMask::of(*slot));
                    }
                }
            }
            nodes.push((*node, copies));
        }
        let recorded = |slot: u32| group.holders.iter().filter(|holder| holder.held.has(slot)).count();
        let to_make = slots.clone().map(|slot| usize::from(replication).saturating_sub(recorded(slot)) as u64);
        CheckedGroup {
            chunks: group.chunks.len() as u64,
            copies_to_make: to_make.sum(),
            lost_chunks: slots.clone().filter(|slot| !kept.has(*slot)).count() as u64,
            given_up_chunks: 0,
            bytes: slots.map(|slot| u64::from(length(slot))).sum(),
            nodes,
        }
    }

    /// Like [`CheckedGroup::new`] for a group and its parity. A chunk without an intact copy is lost only if it cannot be decoded.
    pub(super) fn of_stripes(
        groups: [&GroupLocations; 2],
        replication: u8,
        holders: &[Vec<CheckedHolder>; 2],
        is_given_up: bool,
    ) -> CheckedGroup {
        let Some(&ParityLocations { stage, shape, .. }) = groups[0].parity.as_ref() else {
            return CheckedGroup::default();
        };
        let wanted =
            [if stage == CodingStage::Coded { 1 } else { replication }, (stage != CodingStage::Leaving).into()];
        let [data, parity] = [0, 1].map(|at| {
            CheckedGroup::new(groups[at], wanted[at], &holders[at], |slot| {
                shape.chunk_length(groups[at].group.chunk(slot))
            })
        });
        let may_be_intact = |chunk: ChunkIndex, node: NodeId| {
            let at = usize::from(chunk.group().is_parity());
            let expected = groups[at].chunks.get(chunk.slot() as usize).map(|chunk| chunk.checksum);
            let mut states = holders[at].iter().filter(|holder| holder.node == node).flat_map(|holder| &holder.states);
            states.find(|(slot, _)| *slot == chunk.slot()).is_some_and(|(_, state)| match state {
                Some(CopyState::Intact { checksum }) => Some(*checksum) == expected,
                Some(CopyState::Damaged | CopyState::Missing) => false,
                Some(CopyState::Unreadable) | None => true,
            })
        };
        let chunks = (0..shape.data_chunks()).map(|slot| groups[0].group.chunk(slot));
        let lost = chunks.filter(|chunk| groups[0].worth_in_copies(*chunk, may_be_intact) == 0).count() as u64;
        CheckedGroup {
            lost_chunks: if is_given_up { 0 } else { lost },
            given_up_chunks: if is_given_up { lost } else { 0 },
            copies_to_make: data.copies_to_make + parity.copies_to_make,
            nodes: if is_given_up && lost > 0 { Vec::new() } else { [data.nodes, parity.nodes].concat() },
            ..data
        }
    }

    /// Like [`CheckedGroup::new`] for a reference that is given up. Chunks without an intact copy are only counted.
    pub(super) fn without_lost(
        group: &GroupLocations,
        mut holders: Vec<CheckedHolder>,
        length: impl Fn(u32) -> u32,
    ) -> CheckedGroup {
        let states = holders.iter().flat_map(|holder| &holder.states);
        let intact = states.filter(|(_, state)| matches!(state, Some(CopyState::Intact { .. })));
        let intact = intact.fold(ChunkMask::EMPTY, |all, (slot, _)| all.union(ChunkMask::of(*slot)));
        holders.iter_mut().for_each(|holder| holder.states.retain(|(slot, _)| intact.has(*slot)));
        let checked = CheckedGroup::new(group, 0, &holders, length);
        CheckedGroup { lost_chunks: 0, given_up_chunks: checked.lost_chunks, ..checked }
    }

    pub(super) fn problems(&self) -> CopyProblems {
        let mut problems = CopyProblems { lost_chunks: self.lost_chunks, ..CopyProblems::default() };
        for (_, CopyCounts { damaged, missing, unchecked, .. }) in &self.nodes {
            problems.add(&CopyProblems { damaged: *damaged, missing: *missing, unchecked: *unchecked, lost_chunks: 0 });
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::checksum::Digest;
    use dfs_core::id::{BlobId, BlobNumber, Epoch, GroupIndex};
    use dfs_core::wire::metadata::{ChunkLocation, GroupHolder};

    const GOOD: Option<CopyState> = Some(CopyState::Intact { checksum: Digest([1; 32]) });

    /// Checks a group of chunks with 100 bytes each, which should have two copies. There is a row for each node and a
    /// column for each chunk. The metadata lists only the copies of the first chunk.
    fn checked<const N: usize>(nodes: &[[Option<CopyState>; N]]) -> CheckedGroup {
        let recorded = |(node, _)| GroupHolder {
            node: NodeId(node),
            held: ChunkMask(1),
            bad: ChunkMask(0),
            verified: ChunkMask::EMPTY,
        };
        let group = GroupLocations {
            parity: None.into(),
            blob: BlobId { number: BlobNumber(1), random: 2 },
            group: GroupIndex(0),
            epoch: Epoch::FIRST,
            chunks: vec![ChunkLocation { epoch: Epoch::FIRST, checksum: Digest([1; 32]) }; N],
            holders: (1..).zip(nodes).map(recorded).collect(),
        };
        let holder = |(node, states): (u64, &[Option<CopyState>; N])| CheckedHolder {
            node: NodeId(node),
            states: (0..).zip(states.iter().copied()).collect(),
        };
        CheckedGroup::new(&group, 2, &(1..).zip(nodes).map(holder).collect::<Vec<_>>(), |_| 100)
    }

    #[test]
    fn copies_are_counted_by_their_state_and_node() {
        let other = Some(CopyState::Intact { checksum: Digest([2; 32]) });
        let group = checked(&[[GOOD, GOOD, Some(CopyState::Damaged)], [other, Some(CopyState::Missing), GOOD]]);
        let first = CopyCounts { intact: 2, intact_bytes: 200, damaged: 1, ..CopyCounts::default() };
        let second = CopyCounts { intact: 1, intact_bytes: 100, damaged: 1, missing: 1, unchecked: 0 };
        assert_eq!(group.nodes, [(NodeId(1), first), (NodeId(2), second)]);
        assert_eq!((group.chunks, group.bytes, group.lost_chunks, group.copies_to_make), (3, 300, 0, 4));
        assert_eq!(second.checked(), 3);
    }

    #[test]
    fn a_chunk_is_lost_only_if_every_copy_was_checked_and_none_is_intact() {
        let (damaged, missing) = (Some(CopyState::Damaged), Some(CopyState::Missing));
        let group =
            checked(&[[damaged, damaged, missing, GOOD], [missing, None, Some(CopyState::Unreadable), damaged]]);
        assert_eq!(group.lost_chunks, 1);
        assert_eq!(group.nodes[1].1.unchecked, 2);
        assert_eq!(checked::<2>(&[]).lost_chunks, 2, "no node has a copy");
    }

    #[test]
    fn a_report_lists_files_with_damaged_copies() {
        let name = FileName::new("a").unwrap();
        let verification = Verification::default();
        for state in [GOOD, None, Some(CopyState::Damaged)] {
            let problems = checked(&[[state]]).problems();
            (0..AFFECTED_FILES_MAX)
                .for_each(|_| verification.add_reference(&name, ReferenceRole::File, None, problems));
        }
        let report = verification.report();
        assert_eq!((report.files, report.affected_files, report.affected.len()), (3000, 1000, 1000));
        let problems = CopyProblems { damaged: 1, lost_chunks: 1, ..CopyProblems::default() };
        assert_eq!(report.affected[0].problems, problems);
    }
}
