//! Decides whether a blob is needed, and with how many replicas.
//!
//! Repair, drains, `fsck`, `replication` and freeing all use this module.
//!
//! A blob's record has the highest replication of any version that uses it
//! ([`highest_replication`]). References other than files and older versions need at most one
//! replica on each node that stays in the cluster, so they never block a drain. An upload still
//! needs the write quorum for its commit.

use super::past_file::{self, PAST_USES_READ_MAX};
use super::reference::{BlobReferences, FoundReference, ReferenceRecord};
use super::trash::RemovalGrace;
use crate::blob::uses::{self, BlobUsers};
use crate::cluster::query;
use crate::record::{BlobRecord, BlobState};
use crate::repair::FileStatus;
use crate::state::{BLOBS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::ReferenceKind;
use dfs_core::placement::quorum::Redundancy;
use dfs_core::settings::write_quorum;
use dfs_core::types::id::{BlobNumber, InodeId};

/// Maximum number of versions read for one blob. A blob with this many never has its replica count
/// lowered.
const USERS_MAX: usize = 64;

/// How important a blob is, and how many replicas it needs.
#[derive(Clone, Copy, Debug)]
pub struct BlobNeed {
    /// The status of the blob's most important reference.
    pub status: FileStatus,
    /// The file of that reference. An upload has none.
    pub file: Option<InodeId>,
    /// The number of replicas that each chunk needs.
    pub copies: u8,
    /// True if the blob has references, and an administrator has abandoned them all. Nothing then
    /// waits for its lost chunks.
    pub is_abandoned: bool,
}

/// How strongly a reference needs its blobs, from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Demand {
    /// The reference is abandoned. Chunks with a replica are still repaired, but no drain waits for
    /// lost ones.
    Abandoned,
    /// The chunks are repaired, but `fsck` does not fail if they are lost.
    Quiet,
    /// The loss of a chunk raises the alarm.
    Alarm,
    /// The loss of a chunk raises the alarm, and the full replica count is needed even if a drain
    /// would leave too few nodes for it.
    AllCopies,
}

impl FoundReference {
    /// Returns how strongly the reference needs its blobs.
    pub fn demand(&self, view: &dyn StateReader) -> Result<Demand, StateError> {
        if self.is_abandoned(view)? {
            return Ok(Demand::Abandoned);
        }

        Ok(match self.role.kind() {
            ReferenceKind::File | ReferenceKind::OlderVersion => Demand::AllCopies,
            ReferenceKind::Part | ReferenceKind::Held | ReferenceKind::Snapshot => Demand::Alarm,
            ReferenceKind::Trash if self.record.is_served(view)? => Demand::Alarm,
            ReferenceKind::Trash | ReferenceKind::Displaced | ReferenceKind::Upload => {
                Demand::Quiet
            }
        })
    }
}

/// Computes the [`BlobNeed`] of blobs, and caches the cluster's settings during one query.
pub struct BlobNeeds {
    pub grace: RemovalGrace,
    /// The default number of replicas. Drains and removals leave at least as many nodes.
    default: u8,
    /// Number of storage nodes that are neither draining nor removed. It is counted when it is
    /// first needed.
    staying: Option<u8>,
}

impl BlobNeeds {
    /// Reads the settings and the time of the cluster.
    pub fn read(view: &dyn StateReader) -> Result<BlobNeeds, StateError> {
        let default = query::cluster(view)?.map_or(u8::MAX, |(_, settings)| settings.replication);
        Ok(BlobNeeds {
            grace: RemovalGrace::read(view, query::time(view)?)?,
            default,
            staying: None,
        })
    }

    /// Returns how important a blob is, and how many replicas it needs.
    ///
    /// The replica count is capped at what the nodes that are not draining can hold, unless a file
    /// or an older S3 version asks for more. An open upload always needs its write quorum.
    pub fn of(
        &mut self,
        view: &dyn StateReader,
        number: BlobNumber,
        record: &BlobRecord,
    ) -> Result<BlobNeed, StateError> {
        let requested_copies = record.copies();
        let possible_copies = self.possible(view, requested_copies)?;
        if let BlobState::Open(open) = &record.state {
            let status = FileStatus::Upload { progress: open.progress };
            return Ok(BlobNeed {
                status,
                file: None,
                copies: possible_copies.max(write_quorum(requested_copies)),
                is_abandoned: false,
            });
        }

        let mut references = BlobReferences::of(number, record);
        let mut highest_demand = None;
        let mut file = None;
        let mut copies = possible_copies;
        while let Some(reference) = references.next(view, &self.grace)? {
            let demand = reference.demand(view)?;
            if Some(demand) > highest_demand {
                highest_demand = Some(demand);
                file = reference.id.inode();
            }
            // A file or an older S3 version that asks for more replicas lifts the cap.
            if demand == Demand::AllCopies && reference.record.copies() > possible_copies {
                copies = requested_copies;
            }

            // Stop early when further references cannot change the result.
            if demand >= Demand::Alarm && copies == requested_copies {
                break;
            }
        }

        let status = match highest_demand {
            None => FileStatus::Gone,
            Some(Demand::Abandoned | Demand::Quiet) => FileStatus::Removed,
            Some(Demand::Alarm | Demand::AllCopies) => FileStatus::Visible,
        };
        let is_abandoned = highest_demand == Some(Demand::Abandoned);
        Ok(BlobNeed { status, file, copies, is_abandoned })
    }

    /// Returns the number of replicas that one reference to a blob needs.
    ///
    /// Files and older S3 versions need all that they request. For other references, the count is
    /// capped so that they cannot block a drain.
    pub fn copies_of(
        &mut self,
        view: &dyn StateReader,
        reference: &FoundReference,
    ) -> Result<u8, StateError> {
        let requested_copies = reference.record.copies();
        if reference.demand(view)? == Demand::AllCopies {
            Ok(requested_copies)
        } else {
            self.possible(view, requested_copies)
        }
    }

    /// Caps a replica count at the number of nodes that are neither draining nor removed.
    ///
    /// The cap is never below the cluster's default replica count.
    fn possible(&mut self, view: &dyn StateReader, requested_copies: u8) -> Result<u8, StateError> {
        Ok(if requested_copies <= self.default {
            requested_copies
        } else {
            requested_copies.min(self.staying(view)?.max(self.default))
        })
    }

    /// Returns the number of storage nodes that are neither draining nor removed.
    fn staying(&mut self, view: &dyn StateReader) -> Result<u8, StateError> {
        if let Some(node_count) = self.staying {
            return Ok(node_count);
        }

        let node_count = query::all_nodes(view)?.iter().filter(|node| node.mode.stays()).count();
        Ok(*self.staying.insert(u8::try_from(node_count).unwrap_or(u8::MAX)))
    }
}

/// Returns the highest replication of any version that uses a blob, or zero if there is none.
///
/// Versions in snapshots count too. Live versions count only if they pass `is_included`. The search
/// stops once it reaches `enough`. If there are too many versions to read, the result is at least
/// the blob's current replication.
pub fn highest_replication(
    view: &dyn StateReader,
    number: BlobNumber,
    record: &BlobRecord,
    enough: u8,
    is_included: impl Fn(&ReferenceRecord) -> Result<bool, StateError>,
) -> Result<u8, StateError> {
    let mut copies = 0;
    let mut versions = BlobUsers::of(number, record);
    let mut version_count = 0;
    let mut files = Vec::new();

    while copies < enough
        && let Some(version) = versions.next(view)?
    {
        version_count += 1;
        if version_count == USERS_MAX {
            return Ok(copies.max(record.copies()));
        }

        files.push(version.inode);
        let reference = ReferenceRecord::of_user(view, version)?;
        if is_included(&reference)? {
            copies = copies.max(reference.copies());
        }
    }

    // Then look at the files in snapshots.
    if copies < enough && query::counters(view)?.snapshot_roots > 0 {
        if uses::past_uses(number, InodeId(0)).keys(view, PAST_USES_READ_MAX)?.len()
            == PAST_USES_READ_MAX
        {
            return Ok(copies.max(record.copies()));
        }

        for file in past_file::references_of(view, number, &files)? {
            if let Some(redundancy) = file.record.redundancy() {
                copies = copies.max(redundancy.copies());
            }
        }
    }

    Ok(copies)
}

/// Lowers a blob's replication to the highest that its versions still ask for.
///
/// `group_budget` is the number of chunk groups that may still be changed. A blob with more groups
/// keeps its replication.
pub fn lower(
    tx: &mut Transaction<'_>,
    number: BlobNumber,
    group_budget: &mut u64,
) -> Result<(), MetadataError> {
    // Only a committed blob has a length.
    let Some(record) = tx.get(BLOBS, number)?.filter(|record| record.length().is_some()) else {
        return Ok(());
    };
    let replication =
        highest_replication(&tx.state, number, &record, record.copies(), |_| Ok(true))?;

    // A result of zero means that no version uses the blob, which is then left alone.
    if (1..record.copies()).contains(&replication) && u64::from(record.groups()) <= *group_budget {
        uses::set_redundancy(tx, number, record, Redundancy::Copies(replication), group_budget)?;
    }
    Ok(())
}
