//! Keeps the results of administrative requests, so that a retry is not executed again.
//!
//! A result is kept for [`REQUEST_KEPT_MS`] of cluster time. The oldest results are removed earlier if there are more
//! than [`REQUESTS_KEPT_MAX`], or if they take more than [`REQUESTS_KEPT_BYTES_MAX`]. A retry whose result may have
//! been removed is refused.

use super::error::{MetadataError, StateError};
use super::record::{Record, RequestRecord, read_referred};
use super::transaction::Transaction;
use super::view::StateReader;
use super::{Outcome, RecordRequest, key};
use crate::id::RequestId;
use crate::limit::{REQUEST_KEPT_MS, REQUESTS_EXPIRED_PER_ENTRY_MAX, REQUESTS_KEPT_BYTES_MAX, REQUESTS_KEPT_MAX};
use crate::refusal::Refusal;
use crate::time::ClusterTime;

/// Returns the kept result of a request, or `None` if the request was certainly not executed before. `first_tried` is
/// the cluster time of the first try.
///
/// # Errors
/// [`Refusal::OutcomeUnknown`] if the request may have been executed but its result is no longer kept.
pub fn kept(
    tx: &Transaction<'_>,
    request: RequestId,
    first_tried: ClusterTime,
) -> Result<Option<Outcome>, MetadataError> {
    if let Some(record) = tx.get::<RequestRecord>(&key::request(request))? {
        return Ok(Some(record.outcome));
    }
    let counters = &tx.counters;
    if is_over(counters.time, first_tried) || first_tried < counters.forgotten_before {
        return Err(Refusal::OutcomeUnknown.into());
    }
    Ok(None)
}

/// Returns true if a request is recorded as executed, and false if it can be executed now.
///
/// # Errors
/// [`Refusal::OutcomeUnknown`] if the request may have been executed but its result is no longer kept.
pub fn was_executed(view: &dyn StateReader, request: &RecordRequest) -> Result<bool, MetadataError> {
    Ok(kept(&Transaction::open(view)?, request.request, request.first_tried)?.is_some())
}

/// Changes nothing. The result is kept like that of every command with a request id.
pub fn record(_: &mut Transaction<'_>, _: &RecordRequest) -> Result<(), MetadataError> {
    Ok(())
}

/// Keeps the result of a request for retries, and removes the oldest results if there are too many.
pub fn keep(tx: &mut Transaction<'_>, request: RequestId, outcome: Outcome) -> Result<(), MetadataError> {
    let at = tx.counters.time;
    let record = RequestRecord { at, outcome };
    let bytes = kept_bytes(request, &record);
    while tx.counters.requests > 0
        && (tx.counters.requests >= REQUESTS_KEPT_MAX || tx.counters.request_bytes + bytes > REQUESTS_KEPT_BYTES_MAX)
    {
        forget_oldest(tx)?;
    }
    if tx.counters.requests == 0 {
        tx.counters.oldest_request = at;
    }
    tx.put(key::request(request), &record);
    tx.put(key::request_order(tx.counters.first_request + tx.counters.requests), &request);
    tx.counters.requests += 1;
    tx.counters.request_bytes += bytes;
    Ok(())
}

/// Removes some of the expired request results. This runs for every log entry.
pub fn expire(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    for _ in 0..REQUESTS_EXPIRED_PER_ENTRY_MAX {
        if tx.counters.requests == 0 || !is_over(tx.counters.time, tx.counters.oldest_request) {
            break;
        }
        forget_oldest(tx)?;
    }
    Ok(())
}

/// Removes the oldest request result. At least one must exist.
fn forget_oldest(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    let (request, record) = oldest(tx)?;
    tx.delete(key::request(request));
    tx.delete(key::request_order(tx.counters.first_request));
    let counters = &mut tx.counters;
    counters.first_request += 1;
    counters.requests = counters.requests.saturating_sub(1);
    counters.request_bytes = counters.request_bytes.saturating_sub(kept_bytes(request, &record));
    counters.forgotten_before = counters.forgotten_before.max(ClusterTime(record.at.0.saturating_add(1)));
    if counters.requests > 0 {
        tx.counters.oldest_request = oldest(tx)?.1.at;
    }
    Ok(())
}

/// Returns the oldest request with a kept result.
fn oldest(tx: &Transaction<'_>) -> Result<(RequestId, RequestRecord), StateError> {
    let request = read_referred(&tx.state, &key::request_order(tx.counters.first_request))?;
    Ok((request, read_referred(&tx.state, &key::request(request))?))
}

fn is_over(now: ClusterTime, since: ClusterTime) -> bool {
    now.0.saturating_sub(since.0) > REQUEST_KEPT_MS
}

/// Returns the size of a kept request result in bytes, with both keys and both values.
fn kept_bytes(request: RequestId, record: &RequestRecord) -> u64 {
    let keys = key::request(request).len() + key::request_order(0).len();
    u64::try_from(keys + request.to_bytes().len() + record.to_bytes().len()).unwrap_or(u64::MAX)
}
