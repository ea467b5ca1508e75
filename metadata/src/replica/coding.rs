//! Adds parity to chunk groups, and removes it. See docs/internals/repair.md.
//!
//! ```text
//! no parity ─Begin→ Building ─Complete→ Coded
//!     ↑                 └─────Leave───────┴→ Leaving
//!     └──────────────────Finish──────────────────┘
//! ```
//!
//! After a recovery, [`found_parity`](super::found_parity) also leads from no parity to `Leaving`.
//!
//! No step deletes a chunk. [`surplus`](super::surplus) does that, and checks the stripe again for
//! each replica.

use crate::blob::generation::StoreGenerations;
use crate::cluster::query;
use crate::inode::need::BlobNeeds;
use crate::record::{BlobRecord, GroupRecord};
use crate::repair::FileStatus;
use crate::state::{BLOBS, GROUPS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{CODING_STEPS_MAX, SURVEYED_BLOBS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{AdvanceCoding, CodingStep};
use dfs_core::placement::erasure::{
    Coding, CodingStage, GroupShape, Holder, SpreadLimit, SpreadShortage, can_replace_stripe,
    coded_bytes, parity_epoch,
};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, ChunkIndex, GroupId, GroupIndex, NodeId};
use dfs_core::types::mask::ChunkMask;
use dfs_core::wire::metadata::{CodingSurvey, SurveyCoding};
use std::collections::BTreeSet;

/// The recorded replicas of one stripe's shards.
pub(super) struct RecordedStripe {
    shards: Vec<RecordedShard>,
}

/// A shard of a stripe, with its valid replicas.
struct RecordedShard {
    chunk: ChunkIndex,
    replicas: Vec<ShardReplica>,
}

/// One replica of a shard.
struct ShardReplica {
    holder: Holder,
    /// True if the holder has read the replica back during its current incarnation.
    is_verified: bool,
}

impl RecordedStripe {
    /// Reads the stripe that contains `chunk`.
    ///
    /// `group` is the chunk's group record, which may have changes that are not written yet. If the
    /// group has no parity, the stripe's parity shards have no replicas.
    pub fn read(
        view: &dyn StateReader,
        generations: &mut StoreGenerations,
        blob: BlobNumber,
        chunk: ChunkIndex,
        group: &GroupRecord,
        shape: GroupShape,
    ) -> Result<RecordedStripe, StateError> {
        let own_index = chunk.group();
        let stripe = shape.stripe_of(chunk).0;

        // A stripe spans a data group and its parity group. Read the one that the caller did not
        // pass.
        let partner_index =
            if own_index.is_parity() { own_index.data() } else { own_index.parity() };
        let partner_group = match group.coding {
            Some(_) => Some(GROUPS.referred(view, (blob, partner_index))?),
            None => None,
        };

        let mut shards = Vec::new();
        for chunk in stripe.shards().map(|shard| stripe.chunk(shard)) {
            let record =
                if chunk.group() == own_index { Some(group) } else { partner_group.as_ref() };
            let holders = record.into_iter().flat_map(GroupRecord::holders);
            let mut replicas = Vec::new();
            for holder in holders.filter(|holder| holder.held.has(chunk.slot())) {
                // `None` means that the node has replaced the data directory that held the replica.
                if let Some(verified_chunks) = generations.verified(view, holder)? {
                    let domains = generations.domains(view, holder.node)?;
                    replicas.push(ShardReplica {
                        holder: Holder { node: holder.node, domains },
                        is_verified: verified_chunks.has(chunk.slot()),
                    });
                }
            }
            shards.push(RecordedShard { chunk, replicas });
        }
        Ok(RecordedStripe { shards })
    }

    /// Returns the nodes that hold each shard, filtered by `counts(shard, node, is_verified)`.
    pub fn holders(&self, counts: impl Fn(ChunkIndex, NodeId, bool) -> bool) -> Vec<Vec<Holder>> {
        let of_shard = |shard: &RecordedShard| {
            shard
                .replicas
                .iter()
                .filter(|replica| counts(shard.chunk, replica.holder.node, replica.is_verified))
                .map(|replica| replica.holder)
                .collect()
        };
        self.shards.iter().map(of_shard).collect()
    }

    /// Returns true if the data chunks have enough replicas to do without the parity.
    ///
    /// Each needs `copies` verified replicas on `alive` nodes, in enough failure domains.
    pub fn has_copies(&self, copies: u8, alive: &BTreeSet<NodeId>) -> bool {
        let usable_holders =
            self.holders(|_, node, is_verified| is_verified && alive.contains(&node));
        let all_holders = self.holders(|_, _, _| true).concat();

        self.shards.iter().zip(usable_holders).all(|(shard, holders)| {
            shard.chunk.group().is_parity() || can_replace_stripe(&holders, copies, &all_holders)
        })
    }
}

/// Moves chunk groups to their next erasure coding stage. Skips steps whose conditions no longer
/// hold.
pub fn advance(
    tx: &mut Transaction<'_>,
    AdvanceCoding { steps, alive }: &AdvanceCoding,
) -> Result<(), MetadataError> {
    if steps.len() > CODING_STEPS_MAX || steps.iter().any(|((_, index), _)| index.is_parity()) {
        return Err(Refusal::Malformed.into());
    }

    let remaining_nodes = query::all_nodes(&tx.state)?.into_iter().filter(|node| node.mode.stays());
    let domains: Vec<_> = remaining_nodes.map(|node| node.location.domains()).collect();
    let has_enough_disks = SpreadShortage::of(&domains).is_none();
    let may_code = has_enough_disks && tx.cluster()?.settings.is_coding();
    let mut generations = StoreGenerations::default();
    let limit = generations.spread_limit(&tx.state)?;

    for &(group_id, ref step) in steps {
        let (number, index) = group_id;
        // Skip blobs that are not committed, or were freed meanwhile.
        let Some(blob) = tx.get(BLOBS, number)?.filter(|blob| blob.length().is_some()) else {
            continue;
        };
        let Some(group) = tx.get(GROUPS, group_id)? else { continue };

        // A group without parity can only begin coding.
        let Some(coding) = group.coding else {
            if let CodingStep::Begin { encoder, checksums } = step
                && may_code
            {
                begin(tx, group_id, &blob, *encoder, checksums)?;
            }
            continue;
        };

        let mut stripes = Vec::new();
        for stripe in coding.shape.stripes(index) {
            stripes.push(RecordedStripe::read(
                &tx.state,
                &mut generations,
                number,
                stripe.chunk(0),
                &group,
                coding.shape,
            )?);
        }

        match (step, coding.stage) {
            (CodingStep::Complete, CodingStage::Building)
                if may_code && is_built(&coding, &stripes, limit, alive) =>
            {
                tx.set_coding(
                    group_id,
                    Coding { stage: CodingStage::Coded, ..coding },
                    blob.copies(),
                )?;
            }
            (CodingStep::Leave, _) => tx.set_coding(
                group_id,
                Coding { stage: CodingStage::Leaving, ..coding },
                blob.copies(),
            )?,
            // Drop the parity only once the data chunks are fully replicated again.
            (CodingStep::Finish, CodingStage::Leaving)
                if stripes.iter().all(|stripe| stripe.has_copies(blob.copies(), alive)) =>
            {
                let mut group = group;
                group.coding = None;
                tx.delete_group(number, index.parity(), blob.copies())?;
                tx.put_group(number, index, &group, blob.copies())?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns true if two hosts agree on the parity, and all shards are verified and well spread.
fn is_built(
    coding: &Coding,
    stripes: &[RecordedStripe],
    limit: SpreadLimit,
    alive: &BTreeSet<NodeId>,
) -> bool {
    let counts = |_, node, is_verified| is_verified && alive.contains(&node);
    coding.is_agreed() && stripes.iter().all(|stripe| limit.is_met(&stripe.holders(counts)))
}

/// Creates a group's parity record, and moves the group to the stage `Building`.
///
/// Does nothing if the group is unsuitable for coding, or the number of checksums is wrong.
fn begin(
    tx: &mut Transaction<'_>,
    group_id: GroupId,
    blob: &BlobRecord,
    encoder: NodeId,
    checksums: &[Digest],
) -> Result<(), MetadataError> {
    let (number, index) = group_id;
    let Some(shape) = blob.coded_shape(index) else { return Ok(()) };
    if shape.parity_chunks() as usize != checksums.len() {
        return Ok(());
    }

    let epoch = parity_epoch(tx.counters.time);
    let coding =
        Coding { stage: CodingStage::Building, shape, epoch, encoder, agreed: ChunkMask::EMPTY };

    // Record the parity chunks' checksums only. Repair creates their replicas later.
    let mut parity = GroupRecord::new(epoch, Vec::new());
    for (slot, checksum) in (0..).zip(checksums) {
        parity.put_chunk(slot, *checksum);
    }

    tx.put_group(number, index.parity(), &parity, blob.copies())?;
    tx.set_coding(group_id, coding, blob.copies())
}

/// Sums up how much space erasure coding saves, or would save, for one page of blobs.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn survey_coding(
    view: &dyn StateReader,
    SurveyCoding { after }: SurveyCoding,
) -> Result<CodingSurvey, StateError> {
    let counters = query::counters(view)?;
    let mut needs = BlobNeeds::read(view)?;
    let blobs = BLOBS.range(..).after_key(after).rows(view, SURVEYED_BLOBS_MAX)?;

    let mut survey = CodingSurvey {
        totals: counters.coding,
        next: if blobs.len() == SURVEYED_BLOBS_MAX {
            blobs.last().map(|(number, _)| *number)
        } else {
            None
        },
        ..CodingSurvey::default()
    };

    for (number, blob) in blobs {
        // An unsuitable blob needs no further reads.
        let Some(bytes) = blob.length() else { continue };
        if let Err(reason) = coded_bytes(bytes, blob.chunk_size, blob.copies()) {
            *survey.unsuitable_bytes.entry(reason).or_default() += bytes;
            continue;
        }

        let is_visible = needs.of(view, number, &blob)?.status == FileStatus::Visible;
        for index in (0..blob.groups()).map(GroupIndex) {
            let stage = GROUPS.referred(view, (number, index))?.coding.map(|coding| coding.stage);
            survey_groups(&mut survey, &blob, index.0..index.0 + 1, stage, is_visible);
        }
    }
    Ok(survey)
}

/// Adds a range of a blob's data groups to the counts of `survey`, if the blob is committed.
///
/// The census stores the results, so these rules are part of the format.
pub(super) fn survey_groups(
    survey: &mut CodingSurvey,
    blob: &BlobRecord,
    groups: std::ops::Range<u32>,
    stage: Option<CodingStage>,
    is_visible: bool,
) {
    let Some(bytes) = blob.length() else { return };
    let group_count = u64::from(groups.end - groups.start);

    // Only the last group can be shorter than the others.
    let size_of = |index| GroupShape::of(bytes, blob.chunk_size, GroupIndex(index)).bytes();
    let group_bytes = (group_count - 1) * size_of(groups.start) + size_of(groups.end - 1);
    let coded_size = match coded_bytes(bytes, blob.chunk_size, blob.copies()) {
        Ok(coded_size) => coded_size,
        Err(reason) => {
            *survey.unsuitable_bytes.entry(reason).or_default() += group_bytes;
            return;
        }
    };

    // Divide the blob's coded size among its groups, in proportion to their sizes.
    let coded_group_bytes =
        (u128::from(coded_size) * u128::from(group_bytes) / u128::from(bytes)) as u64;
    let saving = (group_bytes * u64::from(blob.copies())).saturating_sub(coded_group_bytes);

    // `saved_bytes` is the space saved already, and `saving_bytes` the space still to be saved.
    match stage {
        Some(CodingStage::Coded) => survey.saved_bytes += saving,
        Some(CodingStage::Building) => survey.saving_bytes += saving,
        Some(CodingStage::Leaving) => {}
        None if is_visible => {
            survey.waiting_groups += group_count;
            survey.waiting_parity_bytes += coded_group_bytes - group_bytes;
            survey.waiting_bytes += group_bytes;
            survey.saving_bytes += saving;
        }
        None => survey.deleted_bytes += group_bytes,
    }
}
