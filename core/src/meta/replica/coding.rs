//! Gives groups of chunks their parity, and takes it away. See ADR 0065.
//!
//! ```text
//! no parity ─Begin→ Building ─Complete→ Coded
//!     ↑                 └─────Leave───────┴→ Leaving
//!     └──────────────────Finish──────────────────┘
//! ```
//!
//! No step deletes a chunk. [`surplus`](super::surplus) does that, and checks the stripe again for each copy.

use crate::checksum::Digest;
use crate::erasure::{
    Coding, CodingStage, GroupShape, Holder, SpreadLimit, SpreadShortage, can_replace_stripe, coded_bytes, parity_epoch,
};
use crate::id::{BlobNumber, ChunkIndex, NodeId};
use crate::limit::{CODING_STEPS_MAX, OLD_CLIENT_KEPT_MS, OLD_CLIENTS_MAX, SURVEYED_BLOBS_MAX};
use crate::mask::ChunkMask;
use crate::meta::blob::generation::StoreGenerations;
use crate::meta::cluster::query;
use crate::meta::inode::need::BlobNeeds;
use crate::meta::record::{BlobRecord, GroupRecord, OldClients};
use crate::meta::state::{BLOBS, GROUPS, OLD_CLIENTS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::refusal::Refusal;
use crate::repair::{FileStatus, GroupId};
use crate::time::ClusterTime;
use crate::wire::metadata::{CodingSurvey, SurveyCoding};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Takes groups to their next stages. A step whose conditions do not hold any more is skipped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceCoding {
    /// Groups of data chunks with their steps, at most [`CODING_STEPS_MAX`].
    pub steps: Vec<(GroupId, CodingStep)>,
    /// The storage nodes that are alive and active according to the leader. Only their copies count.
    pub alive: BTreeSet<NodeId>,
}

/// A change of the stage of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CodingStep {
    /// Records the parity chunks, which have no copies yet.
    Begin {
        /// The storage node that has computed them.
        encoder: NodeId,
        /// Their checksums, in their order.
        checksums: Vec<Digest>,
    },
    /// Makes the extra copies of the data chunks surplus. The leader has checked that a backup of the metadata has the parity.
    Complete,
    /// Lets the data chunks get their copies back.
    Leave,
    /// Forgets the parity.
    Finish,
}

/// Records that a client was seen that cannot decode stripes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordOldClient {
    /// The name of its user or gateway.
    pub name: String,
}

/// The copies of the shards of one stripe, according to the records.
pub(super) struct RecordedStripe {
    /// For each shard that exists, its position and its copies that count. The flag is true for a verified one.
    shards: Vec<(ChunkIndex, Vec<(Holder, bool)>)>,
}

impl RecordedStripe {
    /// Reads the stripe of a chunk. `group` is the record that has the chunk; it may have changes that are not written yet.
    pub fn read(
        view: &dyn StateReader,
        generations: &mut StoreGenerations,
        (blob, chunk): (BlobNumber, ChunkIndex),
        (group, shape): (&GroupRecord, GroupShape),
    ) -> Result<RecordedStripe, StateError> {
        let (own, stripe) = (chunk.group(), shape.stripe_of(chunk).0);
        let other = GROUPS.referred(view, (blob, if own.is_parity() { own.data() } else { own.parity() }))?;
        let mut shards = Vec::new();
        for chunk in stripe.shards().map(|shard| stripe.chunk(shard)) {
            let (record, mut copies) = (if chunk.group() == own { group } else { &other }, Vec::new());
            for holder in record.holders().iter().filter(|holder| holder.held.has(chunk.slot())) {
                if let Some(verified) = generations.verified(view, holder)? {
                    let domains = generations.domains(view, holder.node)?;
                    copies.push((Holder { node: holder.node, domains }, verified.has(chunk.slot())));
                }
            }
            shards.push((chunk, copies));
        }
        Ok(RecordedStripe { shards })
    }

    /// Returns the holders of each shard for which `counts` is true, given the shard, the node and whether the copy is verified.
    pub fn holders(&self, counts: impl Fn(ChunkIndex, NodeId, bool) -> bool) -> Vec<Vec<Holder>> {
        let of_shard = |(chunk, copies): &(ChunkIndex, Vec<(Holder, bool)>)| {
            copies.iter().filter(|(it, is_verified)| counts(*chunk, it.node, *is_verified)).map(|(it, _)| *it).collect()
        };
        self.shards.iter().map(of_shard).collect()
    }

    /// Returns true if each data chunk has `copies` verified copies on nodes that are `alive`, in enough failure domains.
    pub fn has_copies(&self, copies: u8, alive: &BTreeSet<NodeId>) -> bool {
        let holders = self.holders(|_, node, is_verified| is_verified && alive.contains(&node));
        let all = self.holders(|_, _, _| true).concat();
        let has_enough = |((chunk, _), holders): (&(ChunkIndex, _), Vec<Holder>)| {
            chunk.group().is_parity() || can_replace_stripe(&holders, copies, &all)
        };
        self.shards.iter().zip(holders).all(has_enough)
    }
}

/// Takes the steps whose conditions hold.
pub fn advance(tx: &mut Transaction<'_>, AdvanceCoding { steps, alive }: &AdvanceCoding) -> Result<(), MetadataError> {
    if steps.len() > CODING_STEPS_MAX || steps.iter().any(|((_, index), _)| index.is_parity()) {
        return Err(Refusal::Malformed.into());
    }
    let staying = query::all_nodes(&tx.state)?.into_iter().filter(|node| node.mode.stays());
    let has_disks = SpreadShortage::of(&Vec::from_iter(staying.map(|node| node.location.domains()))).is_none();
    let (may_code, mut generations) =
        (has_disks && may_code(&tx.state, tx.counters.time)?, StoreGenerations::default());
    let limit = generations.spread_limit(&tx.state)?;
    for &(place, ref step) in steps {
        let Some(blob) = tx.get(BLOBS, place.0)?.filter(|blob| blob.length().is_some()) else { continue };
        let Some(group) = tx.get(GROUPS, place)? else { continue };
        let Some(coding) = *group.coding else {
            if let CodingStep::Begin { encoder, checksums } = step
                && may_code
            {
                begin(tx, (place, &blob), *encoder, checksums)?;
            }
            continue;
        };
        let mut stripes = Vec::new();
        for stripe in coding.shape.stripes(place.1) {
            let first = (place.0, stripe.chunk(0));
            stripes.push(RecordedStripe::read(&tx.state, &mut generations, first, (&group, coding.shape))?);
        }
        match (step, coding.stage) {
            (CodingStep::Complete, CodingStage::Building) if may_code && is_built(&coding, &stripes, limit, alive) => {
                tx.set_coding(place, Coding { stage: CodingStage::Coded, ..coding }, blob.copies())?;
            }
            (CodingStep::Leave, _) => {
                tx.set_coding(place, Coding { stage: CodingStage::Leaving, ..coding }, blob.copies())?
            }
            (CodingStep::Finish, CodingStage::Leaving)
                if stripes.iter().all(|it| it.has_copies(blob.copies(), alive)) =>
            {
                let mut group = group;
                *group.coding = None;
                tx.delete_group(place.0, place.1.parity(), blob.copies())?;
                tx.put_group(place.0, place.1, &group, blob.copies())?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn is_built(coding: &Coding, stripes: &[RecordedStripe], limit: SpreadLimit, alive: &BTreeSet<NodeId>) -> bool {
    let counts = |_, node, is_verified| is_verified && alive.contains(&node);
    coding.is_agreed() && stripes.iter().all(|stripe| limit.is_met(&stripe.holders(counts)))
}

fn begin(
    tx: &mut Transaction<'_>,
    ((number, index), blob): (GroupId, &BlobRecord),
    encoder: NodeId,
    checksums: &[Digest],
) -> Result<(), MetadataError> {
    let Some(shape) = blob.coded_shape(index).filter(|shape| shape.parity_chunks() as usize == checksums.len()) else {
        return Ok(());
    };
    let epoch = parity_epoch(tx.counters.time);
    let coding = Coding { stage: CodingStage::Building, shape, epoch, encoder, agreed: ChunkMask::EMPTY };
    let mut parity = GroupRecord::new(epoch, Vec::new());
    (0..).zip(checksums).for_each(|(slot, checksum)| parity.put_chunk(slot, *checksum));
    tx.put_group(number, index.parity(), &parity, blob.copies())?;
    tx.set_coding((number, index), coding, blob.copies())
}

/// Returns true if erasure coding is on, and no old client holds it back.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn may_code(view: &dyn StateReader, now: ClusterTime) -> Result<bool, StateError> {
    let Some((_, settings)) = query::cluster(view)?.filter(|(_, settings)| settings.is_coding()) else {
        return Ok(false);
    };
    Ok(settings.erasure_despite_old_clients == 1 || old_clients(view, now)?.is_empty())
}

/// Returns the clients of the last week that cannot decode, each with the time at which it was last recorded.
fn old_clients(view: &dyn StateReader, now: ClusterTime) -> Result<BTreeMap<String, ClusterTime>, StateError> {
    let OldClients(mut seen) = OLD_CLIENTS.get(view, ())?.unwrap_or_default();
    seen.retain(|_, time| now.0.saturating_sub(time.0) < OLD_CLIENT_KEPT_MS);
    Ok(seen)
}

/// Records an old client. If there are too many, drops the one that was recorded least recently.
pub fn record_old_client(
    tx: &mut Transaction<'_>,
    RecordOldClient { name }: &RecordOldClient,
) -> Result<(), MetadataError> {
    let mut seen = old_clients(&tx.state, tx.counters.time)?;
    seen.insert(name.clone(), tx.counters.time);
    let first = seen.iter().min_by_key(|(_, time)| **time).map(|(name, _)| name.clone());
    first.filter(|_| seen.len() > OLD_CLIENTS_MAX).and_then(|first| seen.remove(&first));
    tx.put(OLD_CLIENTS, (), &OldClients(seen));
    Ok(())
}

/// Sorts the next blobs by what coding would save.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn survey_coding(view: &dyn StateReader, SurveyCoding { after }: SurveyCoding) -> Result<CodingSurvey, StateError> {
    let (counters, mut needs) = (query::counters(view)?, BlobNeeds::read(view)?);
    let blobs = BLOBS.range(..).after_key(after).rows(view, SURVEYED_BLOBS_MAX)?;
    let mut survey = CodingSurvey {
        totals: *counters.coding,
        old_clients: old_clients(view, counters.time)?
            .into_iter()
            .map(|(name, time)| (name, counters.time.since(time)))
            .collect(),
        next: blobs.last().filter(|_| blobs.len() == SURVEYED_BLOBS_MAX).map(|(number, _)| *number),
        ..CodingSurvey::default()
    };
    for (number, blob) in blobs {
        let Some(bytes) = blob.length() else { continue };
        let coded = match coded_bytes(bytes, blob.chunk_size, blob.copies()) {
            Ok(coded) => coded,
            Err(reason) => {
                *survey.unsuitable_bytes.entry(reason).or_default() += bytes;
                continue;
            }
        };
        let is_wanted = needs.of(view, number, &blob)?.status == FileStatus::Visible;
        for index in (0..blob.groups()).map(crate::id::GroupIndex) {
            let part = GroupShape::of(bytes, blob.chunk_size, index).bytes();
            let share = (u128::from(coded) * u128::from(part) / u128::from(bytes)) as u64;
            let saving = (part * u64::from(blob.copies())).saturating_sub(share);
            match GROUPS.referred(view, (number, index))?.coding.map(|coding| coding.stage) {
                Some(CodingStage::Coded) => survey.saved_bytes += saving,
                Some(CodingStage::Building) => survey.saving_bytes += saving,
                Some(CodingStage::Leaving) => {}
                None if is_wanted => {
                    survey.waiting_bytes += part;
                    survey.saving_bytes += saving;
                }
                None => survey.deleted_bytes += part,
            }
        }
    }
    Ok(survey)
}
