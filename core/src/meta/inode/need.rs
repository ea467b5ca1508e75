//! Decides whether a blob is needed, and with how many copies. Repair, drains, `fsck`, `replication` and freeing all ask here.
//!
//! A blob has the copies of the most demanding version that uses it ([`asked_copies`]), and its record has this number. References
//! other than files and older versions need at most one copy on each node that stays in the cluster. So they never hold up a
//! drain. An upload still needs the write quorum for its commit.

use super::past_file::{self, PAST_USES_READ_MAX};
use super::reference::{BlobReferences, FoundReference, ReferenceRecord};
use super::trash::RemovalGrace;
use crate::id::BlobNumber;
use crate::id::InodeId;
use crate::meta::blob::uses::{self, BlobUsers};
use crate::meta::cluster::query;
use crate::meta::record::{BlobRecord, BlobState, VersionId};
use crate::meta::state::{BLOBS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::ReferenceKind;
use crate::quorum::Redundancy;
use crate::repair::FileStatus;
use crate::settings::write_quorum;

/// Maximum number of a blob's users that are read. A blob with this many users never gets fewer copies.
const USERS_MAX: usize = 64;

/// What a blob is needed for.
#[derive(Clone, Copy, Debug)]
pub struct BlobNeed {
    /// The status of its most important reference.
    pub status: FileStatus,
    /// The number of copies that each chunk needs.
    pub copies: u8,
    /// True if it has references, and all of them are given up. Nothing waits for its lost chunks.
    pub is_given_up: bool,
}

/// What one reference demands, the least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Demand {
    /// Its chunks are repaired while they have a copy. No drain waits for its lost chunks.
    GivenUp,
    /// Its chunks are repaired, but `fsck` does not fail for their loss.
    Quiet,
    /// The loss of a chunk raises the alarm.
    Alarm,
    /// Like `Alarm`, and the reference needs all its copies even if fewer nodes would stay after a drain.
    AllCopies,
}

impl FoundReference {
    /// Returns what the reference demands for its blobs.
    pub fn demand(&self, view: &dyn StateReader) -> Result<Demand, StateError> {
        if self.is_given_up(view)? {
            return Ok(Demand::GivenUp);
        }
        Ok(match self.role.kind() {
            ReferenceKind::File | ReferenceKind::OlderVersion => Demand::AllCopies,
            ReferenceKind::Part | ReferenceKind::Held | ReferenceKind::Snapshot => Demand::Alarm,
            ReferenceKind::Trash | ReferenceKind::Displaced | ReferenceKind::Upload => Demand::Quiet,
        })
    }
}

/// Judges blobs during one query.
pub struct BlobNeeds {
    pub grace: RemovalGrace,
    /// The default number of copies. Drains and removals leave at least as many nodes.
    default: u8,
    /// Number of storage nodes that are neither draining nor removed. It is counted when it is first needed.
    staying: Option<u8>,
}

impl BlobNeeds {
    /// Reads the settings and the time of the cluster.
    pub fn read(view: &dyn StateReader) -> Result<BlobNeeds, StateError> {
        let default = query::cluster(view)?.map_or(u8::MAX, |(_, settings)| settings.replication);
        Ok(BlobNeeds { grace: RemovalGrace::read(view, query::time(view)?)?, default, staying: None })
    }

    /// Returns what a blob is needed for, and with how many copies.
    pub fn of(
        &mut self,
        view: &dyn StateReader,
        number: BlobNumber,
        record: &BlobRecord,
    ) -> Result<BlobNeed, StateError> {
        let asked = record.copies();
        let possible = self.possible(view, asked)?;
        if let BlobState::Open(open) = &record.state {
            let status = FileStatus::Upload { progress: open.progress };
            return Ok(BlobNeed { status, copies: possible.max(write_quorum(asked)), is_given_up: false });
        }
        let (mut references, mut most, mut copies) = (BlobReferences::of(number, record), None, possible);
        while let Some(reference) = references.next(view, &self.grace)? {
            let demand = reference.demand(view)?;
            most = most.max(Some(demand));
            if demand == Demand::AllCopies && reference.record.copies() > possible {
                copies = asked;
            }
            if demand >= Demand::Alarm && copies == asked {
                break;
            }
        }
        let status = match most {
            None => FileStatus::Gone,
            Some(Demand::GivenUp | Demand::Quiet) => FileStatus::Removed,
            Some(Demand::Alarm | Demand::AllCopies) => FileStatus::Visible,
        };
        Ok(BlobNeed { status, copies, is_given_up: most == Some(Demand::GivenUp) })
    }

    /// Returns the number of copies that one reference needs.
    pub fn copies_of(&mut self, view: &dyn StateReader, reference: &FoundReference) -> Result<u8, StateError> {
        let asked = reference.record.copies();
        if reference.demand(view)? == Demand::AllCopies { Ok(asked) } else { self.possible(view, asked) }
    }

    /// Limits `asked` to the number of nodes that stay in the cluster, but not below the default number of copies.
    fn possible(&mut self, view: &dyn StateReader, asked: u8) -> Result<u8, StateError> {
        Ok(if asked <= self.default { asked } else { asked.min(self.staying(view)?.max(self.default)) })
    }

    fn staying(&mut self, view: &dyn StateReader) -> Result<u8, StateError> {
        if let Some(staying) = self.staying {
            return Ok(staying);
        }
        let staying = query::all_nodes(view)?.iter().filter(|node| node.mode.stays()).count();
        Ok(*self.staying.insert(u8::try_from(staying).unwrap_or(u8::MAX)))
    }
}

/// Returns the highest number of copies that any version using a blob asks for, or zero if no version uses it.
///
/// Snapshots count too. Leaves out the versions for which `counts` is false, and stops at `enough`.
pub fn asked_copies(
    view: &dyn StateReader,
    (number, record): (BlobNumber, &BlobRecord),
    enough: u8,
    counts: impl Fn(VersionId) -> bool,
) -> Result<u8, StateError> {
    let (mut copies, mut users, mut count) = (0, BlobUsers::of(number, record), 0);
    let mut files = Vec::new();
    while copies < enough
        && let Some(user) = users.next(view)?
    {
        count += 1;
        if count == USERS_MAX {
            return Ok(copies.max(record.copies()));
        }
        files.push(user.inode);
        if counts(user) {
            copies = copies.max(ReferenceRecord::of_user(view, user)?.copies());
        }
    }
    if copies < enough && *query::counters(view)?.snapshot_roots > 0 {
        if uses::past_uses(number, InodeId(0)).keys(view, PAST_USES_READ_MAX)?.len() == PAST_USES_READ_MAX {
            return Ok(copies.max(record.copies()));
        }
        let past =
            past_file::references_of(view, number, &files)?.into_iter().filter_map(|file| file.record.redundancy());
        copies = past.fold(copies, |most, redundancy| most.max(redundancy.copies()));
    }
    Ok(copies)
}

/// Lowers the copies of a blob to what its users ask for now. `room` is the number of groups that may still be changed. A blob
/// with more groups keeps its copies.
pub fn lower(tx: &mut Transaction<'_>, number: BlobNumber, room: &mut u64) -> Result<(), MetadataError> {
    let Some(record) = tx.get(BLOBS, number)?.filter(|record| record.length().is_some()) else { return Ok(()) };
    let asked = asked_copies(&tx.state, (number, &record), record.copies(), |_| true)?;
    if (1..record.copies()).contains(&asked) && u64::from(record.groups()) <= *room {
        uses::set_redundancy(tx, (number, record), Redundancy::Copies(asked), room)?;
    }
    Ok(())
}
