//! Compares the chunks on a storage node's disk with the recorded replicas.
//!
//! - Storage nodes delete the blobs that [`freed_blobs`](crate::freed_blobs) lists. That
//!   misses leftover chunks: on disks that return after a long time, from replaced placements, and
//!   from late writes. Such a chunk is garbage if no file uses it and no later log entry can change
//!   that, so the verdict never becomes stale.
//! - A replica is surplus if its chunk has enough others ([`super::surplus`]).
//! - An intact replica that does not count can be counted again.
//! - A recorded replica that is not on the disk must be replaced.
//!
//! A client can create any number of leftover chunks, and no quota counts them. Storage nodes
//! therefore also ask about their recent writes ([`check_writes`]).
//!
//! Chunks with ids that the current metadata history never issued belong to another history, which
//! an operator may still want to recover. They are kept until the operator discards them. Parity
//! whose record was lost in a recovery is recorded again ([`super::found_parity`]).

use super::found_parity;
use super::surplus::{OtherCopies, is_surplus, is_unrecorded_parity_surplus};
use crate::blob::generation::StoreGenerations;
use crate::blob::group_index::groups_in_store;
use crate::cluster::query;
use crate::record::{BlobRecord, BlobState, ClusterRecord, Counters, GroupRecord, JournalPhase};
use crate::state::{BLOBS, CLUSTER, GROUPS, JOURNALS};
use crate::table::{StateError, StateReader};
use dfs_core::limit::{INVENTORY_PAGE_MAX, REPAIR_PAGE_MAX};
use dfs_core::model::{InventoryRecord, JournalId};
use dfs_core::placement::erasure::parity_epoch;
use dfs_core::types::id::{BlobNumber, ChunkId, GroupId, NodeId};
use dfs_core::wire::membership::{CheckInventory, CheckWrites, CheckedInventory, CheckedWrites};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// What a storage node should do with a chunk on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// A file uses the chunk.
    Keep,
    /// The chunk's upload or journal is still open, or its blob is already queued for deletion.
    Pending,
    /// The replica is needed but not recorded. The node must verify and report it.
    ReadBack,
    /// The chunk has enough other replicas.
    Surplus,
    /// The chunk may still be recorded, as a small file or as parity. A later inventory decides.
    Undecided,
    /// The chunk is unrecorded parity that its stripe still needs. A later inventory decides.
    ///
    /// It counts as unknown meanwhile, which keeps its node from being drained or removed.
    NeededParity,
    /// No file can ever use the chunk.
    Garbage,
    /// The chunk may belong to a file whose metadata was lost in a recovery.
    Unknown,
}

/// Compares the chunks on a storage node's disk with the recorded replicas.
///
/// `view` must include all committed log entries, and must have been taken after the chunks were
/// stored. If `others` has no live nodes, no replica is reported as surplus.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn check_inventory(
    view: &dyn StateReader,
    owner: NodeId,
    others: OtherCopies<'_>,
    request: &CheckInventory,
) -> Result<CheckedInventory, StateError> {
    // A queue position of zero leaves all freed blobs to their regular deletion.
    let deleted_before = 0;
    let mut checker = InventoryChecker::new(view, owner, others, deleted_before)?;
    let drops = query::node(view, owner)?.map_or(0, |node| node.drops);
    let missing = checker.missing(request)?;
    let is_partial = others.alive.is_empty();
    let mut reply = CheckedInventory { missing, drops, is_partial, ..CheckedInventory::default() };

    for (position, record) in (0..).zip(&request.records) {
        match checker.judge(record)? {
            Verdict::Keep | Verdict::Pending => {}
            Verdict::Undecided => reply.is_partial = true,
            Verdict::NeededParity => {
                reply.is_partial = true;
                reply.unknown.push(position);
            }
            Verdict::ReadBack => reply.unverified.push(position),
            Verdict::Surplus => reply.surplus.push(position),
            Verdict::Garbage => reply.garbage.push(position),
            Verdict::Unknown => reply.unknown.push(position),
        }
    }
    Ok(reply)
}

/// Finds the recent writes of a storage node that no file can use.
///
/// `view` must include all committed log entries.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn check_writes(
    view: &dyn StateReader,
    owner: NodeId,
    request: &CheckWrites,
) -> Result<CheckedWrites, StateError> {
    // With no live nodes, the checker never reports a replica as surplus.
    let alive = BTreeSet::new();
    let mut reply = CheckedWrites::default();
    let mut checker =
        InventoryChecker::new(view, owner, OtherCopies::on(&alive), request.deleted_before)?;

    for (position, record) in (0..).zip(&request.records) {
        match checker.judge(record)? {
            Verdict::Garbage => reply.left_over.push(position),
            Verdict::Pending | Verdict::Undecided | Verdict::NeededParity => {
                reply.undecided.push(position)
            }
            Verdict::Keep | Verdict::ReadBack | Verdict::Surplus | Verdict::Unknown => {}
        }
    }
    Ok(reply)
}

/// Checks one storage node's chunks against the metadata.
struct InventoryChecker<'v> {
    view: &'v dyn StateReader,
    /// The storage node whose chunks are checked.
    owner: NodeId,
    others: OtherCopies<'v>,
    /// The node has already deleted the blobs before this position in the queue of freed blobs.
    deleted_before: u64,
    /// An operator has discarded the node's unknown chunks below this blob number.
    discarded_before: BlobNumber,
    cluster: Option<ClusterRecord>,
    counters: Counters,
    generations: StoreGenerations,
    /// The blobs that the page has read. Finding missing replicas and judging need the same ones.
    blobs: BTreeMap<BlobNumber, Option<Rc<BlobRecord>>>,
    /// The groups that the page has read.
    groups: BTreeMap<GroupId, Option<Rc<GroupRecord>>>,
}

impl<'v> InventoryChecker<'v> {
    fn new(
        view: &'v dyn StateReader,
        owner: NodeId,
        others: OtherCopies<'v>,
        deleted_before: u64,
    ) -> Result<Self, StateError> {
        let cluster = CLUSTER.get(view, ())?;
        let counters = query::counters(view)?;
        let node = query::node(view, owner)?;
        let discarded_before = node.map_or(BlobNumber(0), |node| node.discarded_before);
        let generations = StoreGenerations::default();
        Ok(Self {
            view,
            owner,
            others,
            deleted_before,
            discarded_before,
            cluster,
            counters,
            generations,
            blobs: BTreeMap::new(),
            groups: BTreeMap::new(),
        })
    }

    fn blob(&mut self, number: BlobNumber) -> Result<Option<Rc<BlobRecord>>, StateError> {
        if let Some(record) = self.blobs.get(&number) {
            return Ok(record.clone());
        }

        let record = BLOBS.get(self.view, number)?.map(Rc::new);
        self.blobs.insert(number, record.clone());
        Ok(record)
    }

    fn group(&mut self, id: GroupId) -> Result<Option<Rc<GroupRecord>>, StateError> {
        if let Some(record) = self.groups.get(&id) {
            return Ok(record.clone());
        }

        let record = GROUPS.get(self.view, id)?.map(Rc::new);
        self.groups.insert(id, record.clone());
        Ok(record)
    }

    /// Decides what the storage node should do with a replica on its disk.
    fn judge(&mut self, replica: &InventoryRecord) -> Result<Verdict, StateError> {
        let blob = replica.chunk.blob;
        let index = replica.chunk.index;
        let epoch = replica.epoch;
        // This metadata never issued the number, so it may come from a history that was lost.
        if blob.number >= self.counters.next_blob {
            return Ok(Verdict::Unknown);
        }

        let Some(record) = self.blob(blob.number)? else {
            // A replay may need a journal's record, and so may one after a recovery.
            let journal = JOURNALS.get(self.view, JournalId::start_of(blob.number))?;
            let is_needed = journal.is_some_and(|journal| {
                journal.id.0.random == blob.random
                    && !matches!(journal.phase, JournalPhase::Released(_))
            });
            let verdict = self.judge_without_blob(replica.chunk);
            return Ok(if is_needed { Verdict::Pending } else { verdict });
        };

        // A different random part means that metadata lost in a recovery used the same blob number.
        if record.random != blob.random {
            let is_discarded = blob.number < self.discarded_before;
            return Ok(if is_discarded { Verdict::Garbage } else { Verdict::Unknown });
        }

        let is_open = match record.state {
            BlobState::Open(_) => true,
            // A recovery closed this upload, which may have been committed after the restored
            // backup.
            BlobState::Abandoned => return Ok(Verdict::Unknown),
            BlobState::Freed { position } if position < self.deleted_before => {
                return Ok(Verdict::Garbage);
            }
            BlobState::Freed { .. } => return Ok(Verdict::Pending),
            _ => false,
        };

        let group = self.group((blob.number, index.group()))?;
        let placement = group.as_ref().and_then(|group| group.placement_of(index.slot()));
        if index.group().is_parity() && placement.is_none_or(|placement| placement.epoch != epoch) {
            return self.judge_unrecorded_parity(replica, &record);
        }

        let Some(group) = group.as_deref() else {
            return Ok(if is_open { Verdict::Pending } else { Verdict::Garbage });
        };
        let slot = index.slot();
        let recorded_epoch = group.placement_of(slot).map(|placement| placement.epoch);
        if recorded_epoch != Some(epoch) {
            // Only chunks of the current epoch can still be recorded.
            let can_be_recorded = is_open && epoch >= group.current().epoch;
            return Ok(if can_be_recorded { Verdict::Pending } else { Verdict::Garbage });
        }
        // The upload is not committed yet.
        if record.length().is_none() {
            return Ok(Verdict::Pending);
        }

        let holder = group
            .holders()
            .iter()
            .find(|holder| holder.node == self.owner && holder.held.has(slot));
        let is_counted = match holder {
            Some(holder) => self.generations.verified(self.view, holder)?.is_some(),
            None => false,
        };
        if is_counted && self.others.alive.contains(&self.owner) {
            // Keep a recorded replica on a live node. The balancer decides which of those to drop,
            // because it knows the failure domains.
            return Ok(Verdict::Keep);
        }

        if is_surplus(
            self.view,
            &mut self.generations,
            replica.chunk,
            group,
            record.copies(),
            self.owner,
            self.others,
        )? {
            return Ok(Verdict::Surplus);
        }
        Ok(if is_counted { Verdict::Keep } else { Verdict::ReadBack })
    }

    /// Decides what to do with a chunk whose blob has no record.
    ///
    /// It is garbage, unless its number is reserved, or a recovery skipped the number and so may
    /// have lost the record.
    fn judge_without_blob(&self, chunk: ChunkId) -> Verdict {
        let number = chunk.blob.number;
        let is_skipped = |cluster: &ClusterRecord| {
            number >= self.discarded_before
                && cluster.skipped.iter().any(|range| range.contains(&number))
        };

        if self.cluster.as_ref().is_none_or(is_skipped) {
            Verdict::Unknown
        } else if self.counters.is_reserved(number) && chunk.index.0 == 0 {
            // This can still become the only chunk of a small file.
            Verdict::Undecided
        } else {
            Verdict::Garbage
        }
    }

    /// Judges a parity chunk of `blob` that has no record.
    ///
    /// Parity from before the last recovery may be all that protects a file. It is adopted if
    /// possible. Otherwise it stays until an operator has discarded it and its stripe does not need
    /// it. Without a recovery, the parity was abandoned when its data had all replicas.
    fn judge_unrecorded_parity(
        &mut self,
        replica: &InventoryRecord,
        blob: &BlobRecord,
    ) -> Result<Verdict, StateError> {
        let shape = found_parity::shape_of(blob, replica.chunk.index);
        if shape.is_some() && found_parity::can_adopt(self.view, &mut self.generations, replica)? {
            return Ok(Verdict::ReadBack);
        }

        let last_recovery = self.cluster.as_ref().and_then(|cluster| cluster.recovered_at);
        let is_discarded = replica.chunk.blob.number < self.discarded_before;
        let predates_recovery =
            last_recovery.is_some_and(|time| replica.epoch <= parity_epoch(time));
        if predates_recovery && !is_discarded {
            return Ok(Verdict::Unknown);
        }

        // A later epoch can belong to a lost history too: if a backup is restored twice, both
        // histories may start at the same cluster time.
        let was_recovered = last_recovery.is_some();
        let is_needed = match shape {
            Some(shape) if was_recovered => !is_unrecorded_parity_surplus(
                self.view,
                &mut self.generations,
                replica.chunk,
                shape,
                blob.copies(),
                self.others,
            )?,
            _ => false,
        };
        if is_needed {
            return Ok(Verdict::NeededParity);
        }

        let can_be_recorded = replica.epoch >= parity_epoch(self.counters.time);
        Ok(if can_be_recorded { Verdict::Undecided } else { Verdict::Garbage })
    }

    /// Returns the replicas that the node should have in the request's range, but did not list.
    fn missing(&mut self, request: &CheckInventory) -> Result<Vec<InventoryRecord>, StateError> {
        let mut missing = Vec::new();
        let Some(owner) = query::node(self.view, self.owner)? else { return Ok(missing) };

        let group_of =
            |record: &InventoryRecord| (record.chunk.blob.number, record.chunk.index.group());
        // The range ends at the last listed replica, except on the final page, where it is
        // unbounded.
        let last = if request.is_last { None } else { request.records.last() };
        let mut after: Option<GroupId> = request.after.as_ref().map(group_of);
        // Check the cursor's own group first, because the range can start in the middle of it.
        let mut page: Vec<GroupId> = after.into_iter().collect();

        loop {
            for group in &page {
                if last.is_some_and(|last| *group > group_of(last))
                    || missing.len() >= INVENTORY_PAGE_MAX
                {
                    return Ok(missing);
                }

                let in_range = |record: &InventoryRecord| {
                    request.after.is_none_or(|after| *record > after)
                        && last.is_none_or(|last| record <= last)
                };
                let expected_replicas = self.recorded(*group)?.into_iter().filter(in_range);
                missing.extend(
                    expected_replicas
                        .filter(|record| request.records.binary_search(record).is_err()),
                );
            }

            page =
                groups_in_store(self.view, owner.node, owner.generation, after, REPAIR_PAGE_MAX)?;
            if page.is_empty() {
                return Ok(missing);
            }
            after = page.last().copied();
        }
    }

    /// Returns the replicas of a group that are recorded for the node's current data directory.
    fn recorded(&mut self, (number, index): GroupId) -> Result<Vec<InventoryRecord>, StateError> {
        let Some(group) = self.group((number, index))? else { return Ok(Vec::new()) };
        let Some(record) = self.blob(number)? else { return Ok(Vec::new()) };
        let Some(holder) = group.holders().iter().find(|holder| holder.node == self.owner) else {
            return Ok(Vec::new());
        };
        if !self.generations.counts(self.view, holder)? {
            return Ok(Vec::new());
        }

        let replica_at = |slot| {
            let chunk = ChunkId { blob: record.id(number), index: index.chunk(slot) };
            Some(InventoryRecord { chunk, epoch: group.placement_of(slot)?.epoch })
        };
        Ok(holder.held.slots().filter_map(replica_at).collect())
    }
}
