//! Reads a part of one chunk from the replica that delivers correct bytes first (hedged reads).
//!
//! [`Race`] decides which replicas are read. If a read fails, another replica is tried. If a read
//! is late, the next replica is read too; the first one to deliver wins, and the other reads are
//! cancelled. If all replicas fail, the client asks the metadata leader again where the chunk is,
//! because a repair may have moved it. If several reads make progress, a
//! [comparison](super::comparison) keeps the best one. An erasure-coded chunk can also be
//! [decoded](super::stripe) from its stripe. If damage defeats all of these, the part is
//! [salvaged](super::salvage) block by block.
//!
//! An overloaded node has not failed. The read backs off, and then waits for its turn without
//! hedging, which would only add load.
//!
//! Each additional read needs memory from the budget of the transfer. If none is free, the read
//! that has made no progress for the longest time is aborted, and the new read uses its memory.

use super::comparison::Comparison;
use super::locations::{Location, Locations, STRIPE};
use super::race::{ExtraRead, Race, RaceStep};
use super::replica::{ReadProgress, read_replica};
use super::replicas::Replica;
use super::salvage::salvage_part;
use super::stripe::decode_part;
use super::target::{Failures, IfUnreadable, ReadTarget, is_fault_of_node, is_permanent};
use crate::files::connection::ClientContext;
use crate::files::connection::hedging::{ReadPatience, ReadTiming};
use crate::files::connection::peer_health::PeerRank;
use crate::files::error::{ClientError, TransferFailure};
use crate::files::transfer::download::race::Arrival;
use crate::files::transfer::memory::{MemoryBudget, MemoryPermit};
use bytes::Bytes;
use dfs_core::limit::{OVERLOAD_BACKOFF, PEER_BACKOFF};
use dfs_core::types::id::NodeId;
use dfs_transport::connection::allowance;
use dfs_transport::peers::Destination;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Minimum number of times that a read tries all replicas.
///
/// One round is not enough, because the chunk may have moved since it was located.
const ROUNDS_MIN: u32 = 2;

/// Lets the race observe and abort a running read.
struct ReadHandle {
    progress: Arc<ReadProgress>,
    abort_handle: AbortHandle,
}

/// The running reads of one chunk, by storage node.
type ReadHandles = BTreeMap<NodeId, ReadHandle>;

/// Reads a part of a chunk from any replica.
///
/// The caller must have reserved memory for one read. Additional reads reserve their memory in
/// `budget`.
pub(super) async fn fetch_part(
    client: &ClientContext,
    target: ReadTarget,
    locations: &Locations,
    budget: &MemoryBudget,
    if_unreadable: &IfUnreadable,
) -> Result<Bytes, ClientError> {
    let (rounds_min, timeout) = match if_unreadable {
        IfUnreadable::Wait => (ROUNDS_MIN, client.settings.read_timeout),
        IfUnreadable::Fail => (1, Duration::ZERO),
        // A salvage locates the chunk again itself. A pause for each lost block would add up.
        IfUnreadable::Salvage(_) => (1, client.settings.read_timeout),
    };

    // Wait for a transfer slot, and then for the bandwidth limit.
    let admission = client.receiving.admit(target.leaves().length).await;
    if let Some(pacer) = &client.receiving.pacer {
        pacer.pace(target.leaves().length.into()).await;
    }

    let stopwatch = client.world.scope.stopwatch();
    let ReadTarget { inode, blob, index, .. } = target;
    let mut failures = Failures::new();
    let mut location = locations.find_readable(client, index, &client.peer_health.ranks())?;
    let mut is_overloaded = false;
    let mut overloaded_until = Duration::ZERO;

    // Each round tries all replicas.
    for round in 1.. {
        location.exclude(&if_unreadable.offline_nodes());
        let outcome = race_once(client, target, &location, budget, &mut failures).await;
        if location.replicas.is_empty() || !failures.values().all(TransferFailure::is_overload) {
            locations.record_failure();
        }

        if let Some(bytes) = outcome {
            if let Some(admission) = admission {
                admission.succeed(stopwatch.elapsed());
            }
            return Ok(bytes);
        }

        // A round after an overload may have waited in a queue, so its time does not count either.
        if is_overloaded {
            overloaded_until = stopwatch.elapsed();
        }

        // An overloaded node may have the whole part, so wait for it instead of salvaging blocks.
        is_overloaded = failures.values().any(TransferFailure::is_overload)
            && stopwatch.elapsed() < client.settings.overload_timeout;
        if is_overloaded {
            sleep(OVERLOAD_BACKOFF.after(round, client.world.entropy.number())).await;
            overloaded_until = stopwatch.elapsed();

            // Spare the leader if nothing suggests that the chunk has moved.
            if failures.values().all(TransferFailure::is_overload) {
                continue;
            }
        } else if let Some(bytes) =
            Box::pin(salvage_part(client, target, &location, &mut failures)).await
        {
            return Ok(bytes);
        }

        let is_hopeless = failures.values().all(is_permanent)
            || stopwatch.elapsed().saturating_sub(overloaded_until) >= timeout;
        if round >= rounds_min && is_hopeless {
            break;
        }

        // Locate the chunk again before the next round, because a repair may have moved it.
        sleep(PEER_BACKOFF.after(round, client.world.entropy.number())).await;
        let new_locations = Box::pin(Locations::of(client, inode, blob, index.group(), 1)).await?;
        location = new_locations.find_readable(client, index, &client.peer_health.ranks())?;
    }

    // List only real storage nodes in the error. `STRIPE` is the pseudo node for erasure decoding.
    failures.remove(&STRIPE);
    if let IfUnreadable::Salvage(offline_nodes) = if_unreadable {
        let offline = failures.iter().filter(|(_, failure)| !is_permanent(failure));
        offline_nodes.lock().extend(offline.map(|(node, _)| *node));
    }
    Err(ClientError::ChunkUnreadable {
        chunk: location.chunk,
        attempts: failures.into_iter().collect(),
    })
}

/// Races the replicas of a chunk. Returns the winner's bytes, or `None` if all fail.
///
/// `failures` has those of the earlier rounds, and is updated.
async fn race_once(
    client: &ClientContext,
    target: ReadTarget,
    location: &Location,
    budget: &MemoryBudget,
    failures: &mut Failures,
) -> Option<Bytes> {
    let length = target.leaves().length;
    let (patience, stall_max) = read_patience(client, location, length);

    // `race` decides when to start another read. `comparison` picks the fastest of the running
    // reads.
    let mut race = if failures.values().any(TransferFailure::is_overload) {
        Race::without_hedging(&location.replicas, client.settings.operation_timeout)
    } else {
        Race::new(&location.replicas, patience, stall_max)
    };
    failures.retain(|_, failure| !failure.is_overload());

    let stopwatch = client.world.scope.stopwatch();
    let mut comparison = Comparison::default();
    let mut reads = FuturesUnordered::new();
    let mut running = ReadHandles::new();
    // The caller holds the memory for one read. These permits cover the other running reads.
    let mut extra_memory: Vec<MemoryPermit> = Vec::new();
    let mut rescue_turn = None;

    loop {
        let now = stopwatch.now();
        report_progress(&mut race, &running);

        // Once the comparison has found the best read, abort the others.
        let received =
            running.iter().map(|(node, read)| (*node, read.progress.received())).collect();
        if let Some(winner) = comparison.winner(now, length, received) {
            for (_, loser) in running.extract_if(.., |node, _| *node != winner) {
                loser.abort_handle.abort();
            }
            extra_memory.clear();
            race.keep_only(winner);
            continue;
        }

        // Decide whether one more read may start. A hedge backs up a slow read, and a rescue backs
        // up a stalled one.
        let may_add = |reason, late_nodes: &[NodeId], next_node: NodeId| match reason {
            ExtraRead::Hedge => {
                reserve_memory(running.len(), &mut extra_memory, budget, length)
                    && (is_healthier(&client.peer_health.ranks(), late_nodes, next_node)
                        || client.hedging.spend())
            }
            // Stalled reads normally take turns to try another replica, in case the client's link
            // is congested. It is not if other nodes respond quickly.
            ExtraRead::Rescue
                if client
                    .peer_health
                    .others_served_read_within(late_nodes, client.settings.read_patience) =>
            {
                true
            }
            ExtraRead::Rescue => {
                rescue_turn = rescue_turn.take().or_else(|| client.hedging.rescue_turn());
                rescue_turn.is_some()
            }
        };

        let step = race.next_step(now, may_add);
        let wake_at = match step {
            RaceStep::AllFailed => return None,
            RaceStep::Wait(wake_at) => wake_at.into_iter().chain(comparison.ends()).min(),
            RaceStep::Start(replica) => {
                // If no memory is free, abort the least active read and use its memory.
                if !reserve_memory(running.len(), &mut extra_memory, budget, length)
                    && let Some((node, read)) =
                        race.least_active().and_then(|node| running.remove_entry(&node))
                {
                    read.abort_handle.abort();
                    race.handle_aborted(node);
                    if read.progress.was_queued() {
                        failures.insert(node, TransferFailure::OVERLOADED);
                    }
                    record_overtaken(client, node, Overtaken::Slow);
                }

                let progress = Arc::new(ReadProgress::new(stopwatch.clone()));
                let (abort_handle, registration) = AbortHandle::new_pair();
                running.insert(
                    replica.node,
                    ReadHandle { progress: Arc::clone(&progress), abort_handle },
                );

                let reading = async move {
                    let outcome =
                        read_or_decode(client, target, location, replica, progress, patience.stall)
                            .await;
                    (replica.node, outcome)
                };
                reads.push(Abortable::new(Box::pin(reading), registration));
                continue;
            }
        };

        let completion = tokio::select! {
            biased;
            Some(completion) = reads.next() => completion,
            () = stopwatch.sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => continue,
        };
        // Aborted reads have no result.
        let Ok((node, outcome)) = completion else { continue };

        let now = stopwatch.now();
        running.remove(&node);
        match outcome {
            Ok((bytes, timing)) => {
                // Lower the rank of the nodes that this read overtook. `STRIPE` stands for erasure
                // decoding.
                report_progress(&mut race, &running);
                for slow_node in race.overtaken_by(node, now) {
                    tracing::debug!(
                        chunk = %location.chunk,
                        node = %slow_node,
                        by = %node,
                        "another replica was faster"
                    );
                    let has_sent_nothing =
                        running.get(&slow_node).is_some_and(|read| read.progress.received() == 0);
                    let how = if node == STRIPE && has_sent_nothing {
                        Overtaken::Silent
                    } else {
                        Overtaken::Slow
                    };
                    record_overtaken(client, slow_node, how);
                }

                if let Some(timing) = timing {
                    client.peer_health.record_read(node, &timing);
                    client.hedging.record_read(&timing);
                }
                return Some(bytes);
            }
            Err(failure) if failure.is_overload() => {
                failures.insert(node, failure);
                race.handle_failed(node);
            }
            Err(failure) => {
                tracing::info!(
                    chunk = %location.chunk,
                    %node,
                    %failure,
                    "could not read a replica; trying the next"
                );
                if node != STRIPE && is_fault_of_node(&failure) {
                    client.peer_health.record_failure(node);
                }
                failures.insert(node, failure);
                race.handle_failed(node);
            }
        }
    }
}

/// Reads `target` from a replica, or decodes it from other shards for the pseudo node [`STRIPE`].
///
/// Only a read from a real replica returns a timing.
async fn read_or_decode(
    client: &ClientContext,
    target: ReadTarget,
    location: &Location,
    replica: Replica,
    progress: Arc<ReadProgress>,
    patience: Duration,
) -> Result<(Bytes, Option<ReadTiming>), TransferFailure> {
    let stopwatch = client.world.scope.stopwatch();

    let outcome = if replica.node == STRIPE
        && let Some(stripe) = &location.stripe
    {
        let decoding =
            Box::pin(decode_part(client, target, location.checksum, stripe, &progress, patience));
        decoding.await.map(|bytes| (bytes, None))
    } else {
        read_replica(client, target, location, replica, progress)
            .await
            .map(|(bytes, timing)| (bytes, Some(timing)))
    };

    outcome.map_err(|failure| failure.explained(&stopwatch))
}

/// How a node behaved whose read was overtaken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overtaken {
    /// The node sent nothing while the client decoded the whole part.
    Silent,
    /// Another read was faster.
    Slow,
}

/// Records that another read was faster than the read from `node`.
///
/// The node then counts as failed, so that reads of its other chunks start decoding immediately.
fn record_overtaken(client: &ClientContext, node: NodeId, how: Overtaken) {
    match node {
        // `STRIPE` is the pseudo node for erasure decoding, so there is no real node to blame.
        STRIPE => {}
        _ if how == Overtaken::Silent => client.peer_health.record_failure(node),
        _ => client.peer_health.record_overtaken(node),
    }
}

/// Returns when a new read of `length` bytes is late, and after how much silence it is stuck.
pub(super) fn read_patience(
    client: &ClientContext,
    location: &Location,
    length: u32,
) -> (ReadPatience, Duration) {
    let mut patience = client.hedging.begin_read(length);
    let delay = link_delay(client, location);
    patience.stall += delay;
    patience.total += delay;
    (patience, client.settings.read_patience + delay)
}

/// Returns the extra time that a read gets on a long or congested network path.
///
/// The time depends on the round trip to the nearest replica.
fn link_delay(client: &ClientContext, location: &Location) -> Duration {
    let round_trips = location.replicas.iter().filter_map(|replica| {
        let address = replica.readable?.address;
        client.peers.round_trip(&Destination::storage(replica.node, address))
    });

    allowance(round_trips.min().unwrap_or_default())
}

/// Reports the progress of the running reads to `race`.
fn report_progress(race: &mut Race, running: &ReadHandles) {
    for (node, ReadHandle { progress, .. }) in running {
        let arrival = if progress.has_arrived() { Arrival::Complete } else { Arrival::Partial };
        race.handle_progress(*node, progress.last_progress(), arrival);
    }
}

/// Reserves memory for one more read of `length` bytes. Returns false if too little is free.
///
/// `extra_memory` holds the memory of all reads but the first. A spare permit in it is reused.
fn reserve_memory(
    running_reads: usize,
    extra_memory: &mut Vec<MemoryPermit>,
    budget: &MemoryBudget,
    length: u32,
) -> bool {
    // With the new read there are `running_reads + 1` reads, which need `running_reads` permits.
    if running_reads > extra_memory.len() {
        extra_memory.extend(budget.try_take(length as usize));
    }
    running_reads <= extra_memory.len()
}

/// Returns true if the `next` node is healthy and all `late` nodes were slow or failed recently.
///
/// Reading from the next node then does not count against the budget for hedged reads.
fn is_healthier(ranks: &BTreeMap<NodeId, PeerRank>, late: &[NodeId], next: NodeId) -> bool {
    let rank = |node: &NodeId| ranks.get(node).copied().unwrap_or_default();
    rank(&next) == PeerRank::Good && late.iter().all(|node| rank(node) != PeerRank::Good)
}
