//! Opens, writes and ends a mount's [journals](dfs_core::journal).

use super::LeaseHolder;
use crate::files::error::{ClientError, Subject};
use bytes::Bytes;
use dfs_core::journal::{Descriptor, RecordedChange};
use dfs_core::limit::{
    JOURNAL_BYTES_MAX, LEAF_BYTES, RECORD_DATA_BYTES_MAX, RECORD_WAIT_MAX, TRANSFER_STALL_MS,
};
use dfs_core::model::token::Token;
use dfs_core::model::{EndJournal, JournalId, NodeAddress, Replayed};
use dfs_core::types::id::{DelegationId, HolderId, InodeId, NodeId, SessionId};
use dfs_core::wire::journal::{JournalGrant, OpenJournal, RecordHeader, WriteJournal};
use dfs_core::wire::metadata::RequestKey;
use dfs_transport::exchange::{CallError, Exchange, TransferLimits};
use dfs_transport::key::EphemeralKey;
use dfs_transport::peers::Destination;
use futures_util::future::{join_all, try_join_all};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// A node is slow if it takes four times as long as the fastest one, and this much longer.
const SLOWNESS_MIN: Duration = Duration::from_millis(10);
/// A journal is given up after this many records in a row with a slow node.
const SLOW_RECORDS_MAX: u32 = 4;
/// How long a node may take to accept a stream.
const OPENING_WAIT: Duration = Duration::from_secs(2);

/// The streams of an open journal. Dropping it closes them, and leaves the journal to be ended.
#[derive(Debug)]
pub struct JournalWriter {
    holder: LeaseHolder,
    epoch: HolderId,
    grant: JournalGrant,
    key: EphemeralKey,
    /// The stream to each node. Empty if one could not be opened.
    streams: Vec<(NodeId, Exchange)>,
    records: u32,
    bytes: u64,
    slow_records: u32,
}

impl LeaseHolder {
    /// Asks for the journal of a file, and opens its streams. The leader may decline.
    ///
    /// The journal ends before `session` does. The caller must [end](Self::end_journal) it, even
    /// if it is not usable.
    ///
    /// # Errors
    /// Fails if the leader does not respond, or refuses the request.
    pub async fn open_journal(
        &self,
        file: InodeId,
        session: Option<SessionId>,
    ) -> Result<Option<JournalWriter>, ClientError> {
        let client = &self.tree.client;
        self.state.request_epoch().await;
        let Some(epoch) = self.state.read_cache(|cache, now| cache.valid_epoch(now)) else {
            return Ok(None);
        };

        let key = EphemeralKey::generate(&client.world);
        let avoided = client.peer_health.failed();
        let request = OpenJournal { file, holder: epoch, key: key.public(), avoided };
        let request = RequestKey { session, ..client.new_request_key().await? }.of(request);
        let Some(grant) = client.leader.ask(&request, Subject::Cluster).await? else {
            return Ok(None);
        };

        let opening = grant.nodes.iter().map(|node| self.open_stream(grant.journal, *node));
        let streams = try_join_all(opening).await.unwrap_or_default();
        let holder = self.clone();
        Ok(Some(JournalWriter {
            holder,
            epoch,
            grant,
            key,
            streams,
            records: 0,
            bytes: 0,
            slow_records: 0,
        }))
    }

    async fn open_stream(
        &self,
        journal: JournalId,
        (NodeAddress { node, address }, token): (NodeAddress, Token),
    ) -> Result<(NodeId, Exchange), CallError> {
        let client = &self.tree.client;
        let opening = async {
            let stall = Duration::from_millis(TRANSFER_STALL_MS);
            let limits = TransferLimits { silence: stall, stall };
            let to = Destination::storage(node, address);
            let request = WriteJournal { journal, token };
            let mut stream =
                client.peers.open_transfer(&to, &request, limits, OPENING_WAIT).await?;
            stream.receive_message::<u32>().await?;
            Ok((node, stream))
        };

        let outcome = client.world.scope.timeout(OPENING_WAIT, opening).await;
        outcome.unwrap_or(Err(CallError::TimedOut)).inspect_err(|error| {
            tracing::debug!(%node, %error, "could not open the stream of a journal");
            if !matches!(error, CallError::Refused(_)) {
                client.peer_health.record_failure(node);
            }
        })
    }

    /// Ends a journal. See [`EndJournal`].
    ///
    /// # Errors
    /// Fails if the leader does not respond, or if the replay takes too long.
    pub async fn end_journal(
        &self,
        journal: JournalId,
        needs_replay: bool,
    ) -> Result<Option<Replayed>, ClientError> {
        let request = EndJournal { journal: journal.0.number, needs_replay };
        self.tree.client.leader.ask(&request, Subject::Cluster).await
    }
}

impl JournalWriter {
    /// Returns the journal's id.
    #[must_use]
    pub fn id(&self) -> JournalId {
        self.grant.journal
    }

    /// Returns the id under which the leader recalls the journal.
    #[must_use]
    pub fn delegation(&self) -> DelegationId {
        self.grant.delegation
    }

    /// Returns the number of the next record.
    #[must_use]
    pub fn next_record(&self) -> u32 {
        self.records
    }

    /// Returns true if the largest record would no longer fit.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.records == JournalId::RECORDS_MAX
            || self.bytes + u64::from(RECORD_DATA_BYTES_MAX + LEAF_BYTES) > JOURNAL_BYTES_MAX
    }

    /// Returns true if the journal should get another record.
    ///
    /// A mount that has lost its leader stops, so that a recovery finds no mount that goes on.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        let epoch = self.holder.state.read_cache(|cache, now| cache.valid_epoch(now));
        !self.streams.is_empty()
            && !self.is_full()
            && self.slow_records < SLOW_RECORDS_MAX
            && epoch == Some(self.epoch)
    }

    /// Writes the next record, and returns the writer once all nodes have synced it.
    ///
    /// After a failure or a cancellation, the record may or may not be replayed.
    pub async fn write(
        mut self,
        change: RecordedChange,
        mut data: Vec<u8>,
    ) -> Option<JournalWriter> {
        assert!(!self.streams.is_empty(), "a record needs nodes");
        let client = &*self.holder.tree.client;
        let seen_changes = self.holder.state.seen_changes.load(Ordering::Relaxed);
        let descriptor =
            Descriptor { number: self.records, change, seen_changes, leaves: Vec::new() };
        let checksum =
            descriptor.append_to(&mut data, self.grant.journal, |text| self.key.sign(text));
        let header = RecordHeader { length: data.len() as u32, checksum };
        let data = Bytes::from(data);

        if let Some(pacer) = &client.sending.pacer {
            pacer.pace(u64::from(header.length) * self.streams.len() as u64).await;
        }

        let start = Instant::now();
        let mut writes = Vec::new();
        for (node, stream) in &mut self.streams {
            let data = data.clone();
            let write = async move {
                stream.send_message(&header).await?;
                stream.send_payload(data).await?;
                stream.receive_message::<u32>().await
            };
            writes.push(async move {
                let outcome = client.world.scope.timeout(RECORD_WAIT_MAX, write).await;
                (*node, outcome.unwrap_or(Err(CallError::TimedOut)), start.elapsed())
            });
        }
        let outcomes = join_all(writes).await;

        let fastest = outcomes.iter().map(|(_, _, duration)| *duration).min()?;
        let is_slow = |duration: Duration| duration > 4 * fastest + SLOWNESS_MIN;
        let has_slow_node = outcomes.iter().any(|(_, _, duration)| is_slow(*duration));
        self.slow_records = if has_slow_node { self.slow_records + 1 } else { 0 };
        self.records += 1;
        self.bytes += u64::from(header.length);

        let mut is_durable = true;
        for (node, outcome, duration) in outcomes {
            is_durable &= outcome == Ok(self.records);
            let is_avoided = match outcome {
                Ok(_) => is_slow(duration) && self.slow_records == SLOW_RECORDS_MAX,
                Err(error) => {
                    tracing::debug!(%node, %error, "could not write the record of a journal");
                    !matches!(error, CallError::Refused(_))
                }
            };
            if is_avoided {
                client.peer_health.record_failure(node);
            }
        }
        is_durable.then_some(self)
    }
}
