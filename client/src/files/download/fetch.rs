//! Reads a part of one chunk from the replica that delivers correct bytes first (hedged reads).
//!
//! [`Race`] decides which replicas are read. If a read fails, another replica is tried. If a read is late, the next
//! replica is read too; the first one to deliver wins, and the other reads are cancelled. If all replicas fail, the
//! client asks the metadata leader again where the chunk is, because a repair may have moved it. Reads that all make
//! progress are [compared](super::comparison). A chunk with parity has one more way to be read: it can be [decoded](super::stripe).
//!
//! Each additional read needs memory from the budget of the transfer. If none is free, the read that has made no
//! progress for the longest time is aborted, and the new read uses its memory.

use super::comparison::Comparison;
use super::locations::{Location, Locations, STRIPE};
use super::race::{ExtraRead, Race, RaceStep};
use super::replica::{ReadProgress, read_replica};
use super::stripe::decode_part;
use crate::files::context::ClientContext;
use crate::files::error::{ClientError, TransferFailure};
use crate::files::hedging::ReadPatience;
use crate::files::memory::{MemoryBudget, MemoryPermit};
use crate::files::peer_health::PeerRank;
use bytes::Bytes;
use dfs_core::id::{BlobNumber, ChunkIndex, InodeId, NodeId, Role};
use dfs_core::limit::PEER_BACKOFF;
use dfs_core::range::ChunkSpan;
use dfs_core::refusal::Refusal;
use dfs_transport::connection::allowance;
use dfs_transport::exchange::CallError;
use dfs_transport::peers::Destination;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Minimum number of times that a read tries all replicas. The chunk may have moved to other storage nodes meanwhile.
const ROUNDS_MIN: u32 = 2;

/// The part of one chunk that a download needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadTarget {
    /// The file that is read.
    pub(super) inode: InodeId,
    /// The blob that has the chunk.
    pub(super) blob: BlobNumber,
    /// The position of the chunk in its blob.
    pub(super) index: ChunkIndex,
    /// Length of the whole chunk in bytes.
    pub(super) chunk_length: u32,
    /// The range of bytes to read, within the chunk.
    pub(super) part: ChunkSpan,
}

impl ReadTarget {
    /// Returns the range of whole 64 KiB blocks that contains the part. Only whole blocks can be checked.
    pub(super) fn blocks(&self) -> ChunkSpan {
        self.part.blocks(self.chunk_length)
    }
}

/// The running reads by storage node, each with its progress and a handle to abort it.
type Running = BTreeMap<NodeId, (Arc<ReadProgress>, AbortHandle)>;

/// The last failure of each storage node that was tried.
type Failures = BTreeMap<NodeId, TransferFailure>;

/// Reads a part of a chunk from any replica. The caller has reserved memory for one read; additional reads reserve
/// theirs in `budget`.
pub(super) async fn fetch_part(
    client: &ClientContext,
    target: ReadTarget,
    locations: &Locations,
    budget: &MemoryBudget,
) -> Result<Bytes, ClientError> {
    const UNKNOWN: ClientError = ClientError::InvalidReply("a chunk of the file is missing");
    let admission = client.receiving.admit(target.blocks().length).await;
    if let Some(pacer) = &client.receiving.pacer {
        pacer.pace(target.blocks().length.into()).await;
    }
    let begun = client.world.scope.stopwatch();
    let ReadTarget { inode, blob, index, .. } = target;
    let mut failures = Failures::new();
    let mut location = locations.find(index, &client.peer_health.ranks()).ok_or(UNKNOWN)?;
    for round in 1.. {
        if let Some(bytes) = race_once(client, target, &location, budget, &mut failures).await {
            if let Some(admission) = admission {
                admission.succeed(begun.elapsed());
            }
            return Ok(bytes);
        }
        let is_hopeless = failures.values().all(is_lasting) || begun.elapsed() >= client.settings.read_timeout;
        if round >= ROUNDS_MIN && is_hopeless {
            break;
        }
        sleep(PEER_BACKOFF.after(round, client.world.entropy.number())).await;
        let again = Box::pin(Locations::of(client, (inode, blob), index.group(), 1)).await?;
        location = again.find(index, &client.peer_health.ranks()).ok_or(UNKNOWN)?;
    }
    failures.remove(&STRIPE);
    Err(ClientError::ChunkUnreadable { chunk: location.chunk, attempts: failures.into_iter().collect() })
}

/// Reads from the replicas of a chunk until one delivers the bytes. Returns `None` if all replicas have failed.
async fn race_once(
    client: &ClientContext,
    target: ReadTarget,
    location: &Location,
    budget: &MemoryBudget,
    failures: &mut Failures,
) -> Option<Bytes> {
    let length = target.blocks().length;
    let (usual, delay) = (client.hedging.begin_read(length), delay_of_link(client, location));
    let patience = ReadPatience { stall: usual.stall + delay, total: usual.total + delay, ..usual };
    let mut race = Race::new(&location.replicas, patience, client.settings.read_patience + delay);
    let (stopwatch, mut comparison) = (client.world.scope.stopwatch(), Comparison::default());
    let mut reads = FuturesUnordered::new();
    let mut running = Running::new();
    // Memory of all running reads but one. The caller holds the memory for that one.
    let mut further: Vec<MemoryPermit> = Vec::new();
    let mut turn = None;
    loop {
        let now = stopwatch.now();
        watch(&mut race, &running);
        let received = running.iter().map(|(node, (progress, _))| (*node, progress.received())).collect();
        if let Some(winner) = comparison.winner(now, length, received) {
            running.extract_if(.., |node, _| *node != winner).for_each(|(_, (_, stop))| stop.abort());
            further.clear();
            race.keep_only(winner);
            continue;
        }
        let may_add = |reason, late: &[NodeId], next: NodeId| match reason {
            ExtraRead::Hedge => {
                has_space(running.len(), &mut further, budget, length)
                    && (is_better(&client.peer_health.ranks(), late, next) || client.hedging.spend())
            }
            ExtraRead::Rescue if client.peer_health.others_serve_within(late, client.settings.read_patience) => true,
            ExtraRead::Rescue => {
                turn = turn.take().or_else(|| client.hedging.rescue_turn());
                turn.is_some()
            }
        };
        let step = race.next_step(now, may_add);
        let until = match step {
            RaceStep::AllFailed => return None,
            RaceStep::Wait(until) => until.into_iter().chain(comparison.ends()).min(),
            RaceStep::Start(replica) => {
                if !has_space(running.len(), &mut further, budget, length)
                    && let Some((node, (_, stop))) = race.least_active().and_then(|node| running.remove_entry(&node))
                {
                    stop.abort();
                    race.give_up(node);
                    record_overtaken(client, node, false);
                }
                let progress = Arc::new(ReadProgress::new(stopwatch.clone()));
                let (stop, registration) = AbortHandle::new_pair();
                running.insert(replica.0, (Arc::clone(&progress), stop));
                let reading = async move {
                    let begun = client.world.scope.stopwatch();
                    let read = match location.stripe.as_ref().filter(|_| replica.0 == STRIPE) {
                        Some(stripe) => Box::pin(decode_part(
                            client,
                            (target, location.checksum),
                            stripe,
                            (&progress, patience.stall),
                        ))
                        .await
                        .map(|bytes| (bytes, None)),
                        None => read_replica(client, target, location, replica, progress)
                            .await
                            .map(|(bytes, it)| (bytes, Some(it))),
                    };
                    (replica.0, read.map_err(|failure| failure.explained(&begun)))
                };
                reads.push(Abortable::new(Box::pin(reading), registration));
                continue;
            }
        };
        let ended = tokio::select! {
            biased;
            Some(ended) = reads.next() => ended,
            () = stopwatch.sleep_until(until.unwrap_or(now)), if until.is_some() => continue,
        };
        // Aborted reads have no result.
        let Ok((node, outcome)) = ended else { continue };
        let now = stopwatch.now();
        running.remove(&node);
        match outcome {
            Ok((bytes, timing)) => {
                watch(&mut race, &running);
                for slow in race.overtaken_by(node, now) {
                    tracing::debug!(chunk = %location.chunk, node = %slow, by = %node, "another replica was faster");
                    record_overtaken(
                        client,
                        slow,
                        node == STRIPE && running.get(&slow).is_some_and(|(it, _)| it.received() == 0),
                    );
                }
                if let Some(timing) = timing {
                    client.peer_health.record_read(node, &timing);
                    client.hedging.record_read(&timing);
                }
                return Some(bytes);
            }
            Err(failure) => {
                tracing::info!(chunk = %location.chunk, %node, %failure, "could not read a replica; trying the next");
                if node != STRIPE && is_fault_of_node(&failure) {
                    client.peer_health.record_failure(node);
                }
                failures.insert(node, failure);
                race.handle_failed(node);
            }
        }
    }
}

/// Records that another read was faster than the read from `node`.
///
/// A node that `is_silent` for a whole decoding counts as failed, so that reads of its other chunks start decoding immediately.
fn record_overtaken(client: &ClientContext, node: NodeId, is_silent: bool) {
    match node {
        STRIPE => {}
        _ if is_silent => client.peer_health.record_failure(node),
        _ => client.peer_health.record_overtaken(node),
    }
}

/// Returns how much longer a read may take because even the nearest replica is far away, or the client's link is busy.
fn delay_of_link(client: &ClientContext, location: &Location) -> Duration {
    let round_trips = location.replicas.iter().filter_map(|(node, readable)| {
        client.peers.round_trip(&Destination {
            address: readable.as_ref()?.address,
            role: Role::Storage,
            node: Some(*node),
        })
    });
    allowance(round_trips.min().unwrap_or_default())
}

/// Reports the progress of the running reads to `race`, which decides when to read from another replica.
fn watch(race: &mut Race, running: &Running) {
    for (node, (progress, _)) in running {
        race.handle_progress(*node, progress.last(), progress.has_arrived());
    }
}

/// Makes sure that memory is reserved for one more read of `length` bytes, in addition to the `running` ones. Returns
/// false if too little is free. `further` holds the memory of all reads but the first.
fn has_space(running: usize, further: &mut Vec<MemoryPermit>, budget: &MemoryBudget, length: u32) -> bool {
    if running > further.len() {
        further.extend(budget.try_take(length as usize));
    }
    running <= further.len()
}

/// True if all late nodes were slow or failed recently, and the next node was not. Reading from the next node then does
/// not count as extra load.
fn is_better(ranks: &BTreeMap<NodeId, PeerRank>, late: &[NodeId], next: NodeId) -> bool {
    let rank = |node: &NodeId| ranks.get(node).copied().unwrap_or_default();
    rank(&next) == PeerRank::Good && late.iter().all(|node| rank(node) != PeerRank::Good)
}

/// True if the failure concerns the whole storage node, not only this chunk.
pub(super) fn is_fault_of_node(failure: &TransferFailure) -> bool {
    match failure {
        TransferFailure::Call(CallError::Refused(refusal)) => {
            matches!(refusal, Refusal::Stopping | Refusal::StoreFailed | Refusal::Internal)
        }
        TransferFailure::Call(CallError::Rerouted) => false,
        TransferFailure::Call(_) | TransferFailure::Stalled => true,
        _ => false,
    }
}

/// True if a retry would fail in the same way.
pub(super) fn is_lasting(failure: &TransferFailure) -> bool {
    match failure {
        // The next location has a new token.
        TransferFailure::Call(error) if error.needs_new_token() => false,
        TransferFailure::Call(error) => !error.is_retryable(),
        TransferFailure::WrongBytes | TransferFailure::NoAddress => true,
        _ => false,
    }
}
