//! Closes one [journal](dfs_core::journal) on its storage nodes, and commits its unfolded records.
//!
//! An attempt keeps no state, so the next one, or another leader, simply starts again.

use crate::metadata::namespace::MetadataParts;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::journal::{Replay, VerifiedRecord, is_sufficient};
use dfs_core::limit::WITHDRAWAL_WAIT_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{JournalId, NodeMode};
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::placement::{self, PlacementGoal};
use dfs_core::types::id::{BlobNumber, NodeId};
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::journal::{CloseJournal, ClosedJournal, SpreadRecord, WaitingJournal};
use dfs_metadata::{
    self as meta, Closing, DelegatedJournal, JournalNode, NodeNeed, PlacedNode, ReplayJournal,
    ReplayTarget, StorageNodes, StoredRecord,
};
use dfs_transport::exchange::CallError;
use dfs_transport::key::is_signed;
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a storage node may take to list its records.
///
/// A command that has waited in vain for the journal must find it among the waiting ones.
const CLOSE_WITHIN: Duration = WITHDRAWAL_WAIT_MAX.saturating_sub(Duration::from_secs(2));
/// How long a storage node may take to copy a record.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// How long the other nodes may take once the answers suffice. Their lists save copies.
const STRAGGLER_WAIT: Duration = Duration::from_millis(500);
/// Maximum number of records that are copied at once.
const PARALLEL_COPIES: usize = 16;

/// Why a journal was not replayed.
pub(super) enum ReplayError {
    /// The replay needs storage nodes, or else an operator.
    Waiting(WaitingJournal),
    /// The log has refused the replay of this journal.
    Rejected(WaitingJournal, Refusal),
    Refused(Refusal),
}

impl From<Refusal> for ReplayError {
    fn from(refusal: Refusal) -> ReplayError {
        ReplayError::Refused(refusal)
    }
}

/// The lists of a journal's storage nodes.
struct Answers {
    lists: BTreeMap<NodeId, ClosedJournal>,
    /// The nodes that have not answered, but may still have the records.
    awaited: BTreeSet<NodeId>,
}

impl Answers {
    fn suffice(&self) -> bool {
        is_sufficient(&self.lists, self.awaited.len())
    }
}

/// Makes one attempt to replay a journal.
pub(super) async fn replay(
    node: &MetadataParts,
    DelegatedJournal { number, closing }: DelegatedJournal,
) -> Result<(), ReplayError> {
    node.raft.check_history()?;

    // The command names these generations, so it fails if a disk is replaced meanwhile.
    let registry = &*node.raft.storage_nodes();
    let is_abandoned = closing == Some(Closing::Abandoned);
    let read_target = || node.raft.look_up(move |view| meta::replay_target(view, number));
    let Some(first_target) = read_target().await? else { return Ok(()) };
    let file = first_target.journal.file;
    let waiting = |nodes| ReplayError::Waiting(WaitingJournal { journal: number, file, nodes });

    let ask = async |target: &ReplayTarget| match close(node, target).await {
        answers if answers.suffice() || is_abandoned => Ok(answers),
        Answers { awaited, .. } if !awaited.is_empty() => Err(waiting(Vec::from_iter(awaited))),
        _ => Err(waiting(target.journal.nodes.iter().map(|lost| lost.node).collect())),
    };

    // Until the closing, the mount could fold and go on with records on a newer revision.
    let mut answers = ask(&first_target).await?;
    let Some(target) = read_target().await? else { return Ok(()) };
    if target.base != first_target.base {
        answers = ask(&target).await?;
    }

    let ReplayTarget { journal, base, need } = &target;
    let verify = |message: &[u8], signature: &_| is_signed(journal.key, message, signature);
    let replay = Replay::of(journal.id, *base, journal.seen_max, &answers.lists, verify);
    let mut command = command_for(number, &target, &replay);
    command.is_incomplete |= !answers.suffice();

    let used = BTreeSet::from_iter(command.extents.iter().map(|extent| extent.record));
    let mut copies = Vec::new();
    for record in replay.records.iter().filter(|record| used.contains(&record.descriptor.number)) {
        let avoided = &answers.awaited;
        copies.push(async move {
            match spread(node, journal.id, *need, record, avoided).await {
                Some(holders) => Some(stored(registry, record, &holders)),
                None => is_abandoned.then(|| stored(registry, record, &record.holders)),
            }
        });
    }
    let records: Vec<_> = stream::iter(copies).buffered(PARALLEL_COPIES).collect().await;
    command.records =
        records.into_iter().collect::<Option<_>>().ok_or_else(|| waiting(Vec::new()))?;

    let is_incomplete = command.is_incomplete;
    if let Err(refusal) = node.raft.write(command).await {
        let journal = WaitingJournal { journal: number, file, nodes: Vec::new() };
        return Err(ReplayError::Rejected(journal, refusal));
    }

    let records = replay.records.len();
    tracing::info!(journal = %number, %file, records, is_incomplete, "replayed a journal");
    Ok(())
}

/// Returns the command for a replay, without its stored records.
fn command_for(journal: BlobNumber, target: &ReplayTarget, replay: &Replay) -> ReplayJournal {
    let last = replay.records.last().map(|record| &record.descriptor);
    ReplayJournal {
        journal,
        base: target.base,
        end: last.map_or(0, |last| last.number + 1),
        records: Vec::new(),
        extents: replay.extents(),
        modified: last.map_or(FileTime::default(), |last| last.change.modified),
        clears_set_id: last.is_some_and(|last| last.change.clears_set_id),
        is_incomplete: replay.is_incomplete,
    }
}

/// Closes a journal on the nodes that still have their disks, and collects their lists.
async fn close(node: &MetadataParts, target: &ReplayTarget) -> Answers {
    let registry = node.raft.storage_nodes();
    let peers = node.endpoint.peers();
    let mut deadline = Instant::now() + CLOSE_WITHIN;
    let mut answers = Answers { lists: BTreeMap::new(), awaited: BTreeSet::new() };

    let mut calls = FuturesUnordered::new();
    for &JournalNode { node, store, boot } in &target.journal.nodes {
        let record = registry.get(node);
        let Some(record) = record.filter(|now| now.store == store && now.mode != NodeMode::Removed)
        else {
            continue;
        };

        let (journal, opens_until) = (target.journal.id, target.journal.opens_until);
        let request = CloseJournal { journal, store, boot, opens_until, base: target.base };
        let to = Destination::storage(node, record.address);
        let call = peers.call(&to, ConnectionClass::Control, &request, deadline);
        calls.push(async move { (node, call.await) });
        answers.awaited.insert(node);
    }

    while let Ok(Some((node, outcome))) = timeout_at(deadline, calls.next()).await {
        match outcome {
            Ok(list) => {
                answers.awaited.remove(&node);
                answers.lists.insert(node, list);
            }
            Err(error) => tracing::debug!(%node, %error, "a node did not close a journal"),
        }
        if answers.suffice() {
            deadline = deadline.min(Instant::now() + STRAGGLER_WAIT);
        }
    }
    answers
}

/// Returns a write quorum of nodes that have a record, after a copy if necessary.
async fn spread(
    node: &MetadataParts,
    journal: JournalId,
    NodeNeed { replication, write_quorum: quorum, class }: NodeNeed,
    record: &VerifiedRecord,
    avoided: &BTreeSet<NodeId>,
) -> Option<Vec<NodeId>> {
    let registry = node.raft.storage_nodes();
    let select = |nodes: &[NodeId]| quorum.select(nodes, |node| registry.domains(node));
    if let Some(holders) = select(&record.holders) {
        return Some(holders);
    }

    let deadline = Instant::now() + ANSWER_WITHIN;
    let candidates = node.watcher.candidates(registry.placeable(), deadline).await.ok()?;
    let goal = PlacementGoal { replication, quorum, hosts: registry.staying_hosts(), class };
    let avoided = Vec::from_iter(avoided.iter().copied());
    let chosen = placement::choose(&candidates, goal, &avoided, node.entropy.number()).ok()?;

    let mut nodes = record.holders.clone();
    nodes.extend(chosen.into_iter().filter(|node| !record.holders.contains(node)));
    let nodes = select(&nodes)?;

    let outcome = copy(node, journal, record, quorum, nodes.clone()).await;
    let outcome = outcome.inspect_err(|error| tracing::debug!(%error, "failed to copy a record"));
    outcome.ok()?.then_some(nodes)
}

/// Copies a record from the first of `nodes` to the others. Returns true if all prove to have it.
async fn copy(
    node: &MetadataParts,
    journal: JournalId,
    record: &VerifiedRecord,
    quorum: WriteQuorum,
    nodes: Vec<NodeId>,
) -> Result<bool, CallError> {
    let chunk = journal.chunk(record.descriptor.number);
    let issuer = TokenIssuer::new(&node.raft).map_err(CallError::Refused)?;
    let allocation =
        meta::small_file_placement(chunk.blob, ChunkSize::default(), quorum, nodes.clone());
    let epoch = allocation.epoch;
    let placement = issuer.placement(allocation, &node.endpoint.identity().client_name());
    let Some(&primary) = placement.nodes.first() else { return Ok(false) };

    let to = Destination::storage(primary.node, primary.address);
    let request = SpreadRecord { placement };
    let deadline = Instant::now() + ANSWER_WITHIN;
    let peers = node.endpoint.peers();
    let written = peers.call(&to, ConnectionClass::Control, &request, deadline).await?;

    let has_proved = |holder: &NodeId| {
        let proves =
            |proof| issuer.key(*holder)?.proved_length(chunk, epoch, record.checksum, proof);
        written.proofs.iter().any(|proof| proves(proof) == Some(record.length))
    };
    Ok(nodes.iter().all(has_proved))
}

fn stored(registry: &StorageNodes, record: &VerifiedRecord, holders: &[NodeId]) -> StoredRecord {
    let placed =
        |&node: &NodeId| Some(PlacedNode { node, generation: registry.get(node)?.generation });
    StoredRecord {
        number: record.descriptor.number,
        length: record.length,
        checksum: record.checksum,
        holders: holders.iter().filter_map(placed).collect(),
    }
}
