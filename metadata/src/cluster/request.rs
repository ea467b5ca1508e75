//! Executes each request exactly once: stores its result, and returns it again to a retry.
//!
//! A result is kept for [`REQUEST_KEPT_MS`] of cluster time. The oldest results are removed earlier
//! if there are more than [`REQUESTS_KEPT_MAX`], or if they take more than
//! [`REQUESTS_KEPT_BYTES_MAX`]. A retry whose result may have been removed is refused. A refusal is
//! not kept, because it has changed nothing.
//!
//! Cluster time jumps when a paused leader resumes. No client could retry meanwhile, so after a
//! [`RecordPause`] no request or result gets older for another [`REQUEST_KEPT_MS`].
//!
//! A flood of large results could evict results so fast that the requests of all users count as too
//! old. So a user with too many large results is refused as overloaded.

use super::allotment;
use crate::record::{PauseRecord, RequestRecord, Resource};
use crate::state::{LAST_PAUSE, REQUEST_ORDER, REQUESTS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::encoding;
use dfs_core::limit::{
    LARGE_RESULT_BYTES_ALLOWED, REQUEST_KEPT_MS, REQUESTS_EXPIRED_PER_ENTRY_MAX,
    REQUESTS_KEPT_BYTES_MAX, REQUESTS_KEPT_MAX, SMALL_RESULT_BYTES_MAX, YOUNG_RESULT_MS,
};
use dfs_core::model::RequestKey;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::RequestId;
use dfs_core::types::time::ClusterTime;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Records that a request, such as a change of Raft members, ran outside the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRequest;

/// Records that the leader did not run between the previous entry and this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordPause {
    /// The cluster time of the last entry before the pause.
    pub began: ClusterTime,
}

/// The maximum storage overhead of a result: its key, its version and its `REQUEST_ORDER` row.
const OVERHEAD_BYTES: u64 = 49;

/// Runs `execute` and stores its result, or returns the stored result if this is a retry.
///
/// # Errors
/// [`Refusal::OutcomeUnknown`] if the request may have been executed but its result is no longer
/// kept. [`Refusal::Malformed`] if another user has used its id. [`Refusal::Overloaded`] if the
/// caller has too many large results.
pub fn once<T: Serialize + DeserializeOwned>(
    tx: &mut Transaction<'_>,
    key: RequestKey,
    execute: impl FnOnce(&mut Transaction<'_>) -> Result<T, MetadataError>,
) -> Result<T, MetadataError> {
    if let Some(RequestRecord { user, result, level, .. }) = stored_result(tx, key)? {
        if user != tx.request.user {
            return Err(Refusal::Malformed.into());
        }
        return Ok(encoding::decode_at(level, &result).map_err(|_| REQUESTS.damaged(key.id))?);
    }

    let outcome = execute(tx)?;
    let (result, level) = encoding::encode_at(tx.state.level, &outcome);
    let record =
        RequestRecord { at: tx.counters.time, user: tx.request.user.clone(), result, level };
    keep(tx, key.id, &record)?;
    Ok(outcome)
}

/// Returns true if a request is recorded as executed, and false if it can be executed now.
///
/// # Errors
/// [`Refusal::OutcomeUnknown`] if the request may have been executed but its result is no longer
/// kept.
pub fn was_executed(view: &dyn StateReader, key: RequestKey) -> Result<bool, MetadataError> {
    Ok(stored_result(&Transaction::open(view)?, key)?.is_some())
}

/// Does nothing itself: the command exists only so that [`once`] records its request key.
pub fn record(_: &mut Transaction<'_>, _: &RecordRequest) -> Result<(), MetadataError> {
    Ok(())
}

/// Executes [`RecordPause`]. A pause that soon follows another one extends it.
pub fn record_pause(tx: &mut Transaction<'_>, pause: &RecordPause) -> Result<(), MetadataError> {
    let began = aging_time(tx, pause.began)?;
    tx.put(LAST_PAUSE, (), &PauseRecord { began, ended: tx.counters.time });
    Ok(())
}

/// Returns a request's stored result, or `None` if the request was certainly not executed.
fn stored_result(
    tx: &Transaction<'_>,
    RequestKey { id, first_tried, .. }: RequestKey,
) -> Result<Option<RequestRecord>, MetadataError> {
    if let Some(record) = tx.get(REQUESTS, id)? {
        return Ok(Some(record));
    }

    // The result may have expired, or been evicted like those stored before `forgotten_before`.
    // Then the request may already have run, and must not run again.
    if first_tried < tx.counters.forgotten_before || has_expired(tx, first_tried)? {
        return Err(Refusal::OutcomeUnknown.into());
    }
    Ok(None)
}

/// Keeps the result of a request, and removes the oldest results if there are too many.
fn keep(
    tx: &mut Transaction<'_>,
    request: RequestId,
    record: &RequestRecord,
) -> Result<(), MetadataError> {
    let bytes = kept_bytes(record);
    let bounds = REQUEST_ORDER.bounds(&tx.state)?;
    if bounds.next - bounds.first >= REQUESTS_KEPT_MAX {
        forget_oldest(tx)?;
    }

    while let Some(oldest) = tx.counters.oldest_request
        && tx.counters.request_bytes + bytes > REQUESTS_KEPT_BYTES_MAX
    {
        // Throttle a user who already stores many large results, rather than evict a recent result.
        let is_oldest_young =
            tx.counters.time.since(oldest) < Duration::from_millis(YOUNG_RESULT_MS);
        if bytes > SMALL_RESULT_BYTES_MAX
            && is_oldest_young
            && !tx.request.is_privileged
            && allotment::of_caller(tx, Resource::LargeResultBytes)? > LARGE_RESULT_BYTES_ALLOWED
        {
            return Err(Refusal::Overloaded.into());
        }
        forget_oldest(tx)?;
    }

    count_if_large(tx, record, 1)?;
    tx.put(REQUESTS, request, record);
    tx.counters.oldest_request.get_or_insert(record.at);
    tx.counters.request_bytes += bytes;
    Ok(REQUEST_ORDER.push(&mut tx.state, &request)?)
}

/// Counts a large result for its user when it is added (`sign` is 1) or removed (-1).
fn count_if_large(
    tx: &mut Transaction<'_>,
    record: &RequestRecord,
    sign: i64,
) -> Result<(), StateError> {
    match kept_bytes(record) {
        ..=SMALL_RESULT_BYTES_MAX => Ok(()),
        bytes => {
            allotment::add(tx, &record.user, Resource::LargeResultBytes, sign * bytes.cast_signed())
        }
    }
}

/// Removes some of the expired request results. This runs for every log entry.
pub fn expire(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    for _ in 0..REQUESTS_EXPIRED_PER_ENTRY_MAX {
        match tx.counters.oldest_request {
            Some(oldest) if has_expired(tx, oldest)? => forget_oldest(tx)?,
            _ => break,
        }
    }
    Ok(())
}

/// Removes the oldest request result. At least one must exist.
fn forget_oldest(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    let bounds = REQUEST_ORDER.bounds(&tx.state)?;
    let (request, record) = request_at(tx, bounds.first)?;
    tx.delete(REQUESTS, request);
    count_if_large(tx, &record, -1)?;
    REQUEST_ORDER.pop(&mut tx.state, bounds.first)?;

    let next =
        if bounds.first + 1 < bounds.next { Some(request_at(tx, bounds.first + 1)?) } else { None };

    let counters = &mut tx.counters;
    counters.oldest_request = next.map(|(_, next)| next.at);
    counters.request_bytes = counters.request_bytes.saturating_sub(kept_bytes(&record));
    // Record how far eviction has reached, so that a retry of this request is not executed again.
    counters.forgotten_before =
        counters.forgotten_before.max(ClusterTime(record.at.0.saturating_add(1)));
    Ok(())
}

/// Returns the request at a position in the order of execution, with its result.
fn request_at(
    tx: &Transaction<'_>,
    position: u64,
) -> Result<(RequestId, RequestRecord), StateError> {
    let request = REQUEST_ORDER.referred(&tx.state, position)?;
    Ok((request, REQUESTS.referred(&tx.state, request)?))
}

/// Returns true if a request result stored at `since` is now too old to keep for retries.
///
/// A recovery ends all results, because their uploads and sessions are gone.
fn has_expired(tx: &Transaction<'_>, since: ClusterTime) -> Result<bool, StateError> {
    let now = tx.counters.time;
    let expiry = since.plus(Duration::from_millis(REQUEST_KEPT_MS));
    Ok(now > expiry && aging_time(tx, now)? > expiry)
}

/// Returns the time up to which requests have aged at `now`: the start of a recent pause, or `now`.
fn aging_time(tx: &Transaction<'_>, now: ClusterTime) -> Result<ClusterTime, StateError> {
    let pause = LAST_PAUSE.get(&tx.state, ())?;
    let is_recent =
        |pause: &PauseRecord| now <= pause.ended.plus(Duration::from_millis(REQUEST_KEPT_MS));
    Ok(pause.filter(is_recent).map_or(now, |pause| pause.began))
}

/// Returns the space that a stored request result takes, including its keys.
fn kept_bytes(record: &RequestRecord) -> u64 {
    OVERHEAD_BYTES + encoding::size(record) as u64
}
