//! Reads from blobs that contain bytes which the caller may not see.
//!
//! The leader conceals the locations of such a blob. The reader asks it to permit spans of the
//! revision instead, and storage nodes send exactly these bytes. The nodes verify and decode them,
//! because either would need the hidden bytes or their digests.
//!
//! A node that is slow to answer gets a rival. Deliberately absent: hedged transfers, and caches.

use super::batch::Fetcher;
use super::plan::{FetchedBytes, ReadPlan};
use super::target::{Failures, IfUnreadable, ReadTarget, is_fault_of_node, is_permanent};
use crate::files::connection::ClientContext;
use crate::files::connection::flow::PIECE_BYTES;
use crate::files::connection::peer_health::PeerRank;
use crate::files::error::{ClientError, Subject, TransferFailure};
use bytes::{Bytes, BytesMut};
use dfs_core::limit::{PEER_BACKOFF, PERMIT_BYTES_MAX, PERMIT_CHUNKS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeId, Revision};
use dfs_core::types::range::FileSpan;
use dfs_core::wire::chunk::{ReadAnswer, ReadRanges};
use dfs_core::wire::metadata::{
    Extent, FileTarget, PermitRead, PermittedChunk, RangeSupplier, ReadPermit,
};
use dfs_transport::exchange::{CallError, Exchange, TransferLimits};
use dfs_transport::peers::Destination;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use std::time::Duration;
use tokio::time::sleep;

/// Number of chunks of one permit that are read at the same time.
const PARALLEL_READS: usize = 16;
/// The round in which nodes are first asked to rebuild chunks. The first one tries only replicas.
const REBUILD_ROUND: u32 = 2;
/// How long a node may rebuild a chunk before the next one is asked too.
const REBUILD_PATIENCE: Duration = Duration::from_secs(1);
const INVALID_PERMIT: ClientError =
    ClientError::InvalidReply("a read permit does not match the requested bytes");

/// Reads parts of one revision with permits.
#[derive(Clone, Copy)]
pub(super) struct PermitReader<'a> {
    pub(super) client: &'a ClientContext,
    pub(super) revision: Revision,
    /// The extents from which the parts were planned.
    pub(super) extents: &'a [Extent],
    pub(super) if_unreadable: &'a IfUnreadable,
}

/// Consecutive bytes of the file.
struct FilePiece {
    offset: u64,
    bytes: Bytes,
}

impl PermitReader<'_> {
    /// Fetches the bytes of a plan with `fetcher`, or with permits if a blob is concealed.
    pub(super) async fn fetch_plan(
        self,
        fetcher: &Fetcher<'_>,
        plan: &ReadPlan,
    ) -> Result<FetchedBytes, ClientError> {
        match fetcher.fetch_all(&plan.reads).await {
            Err(ClientError::Refused(Refusal::NotPermitted)) => {}
            outcome => return outcome,
        }

        // The plan's reads can span hidden bytes, so read its parts.
        let targets: Vec<_> = plan.data().map(|read| read.target).collect();
        let mut fetched = FetchedBytes::new();
        for (read, bytes) in plan.data().zip(Box::pin(self.read(&targets)).await?) {
            let longest = fetched.entry(read.start()).or_default();
            if longest.len() < bytes.len() {
                *longest = bytes;
            }
        }
        Ok(fetched)
    }

    /// Returns the bytes of each target. Each must lie within one of the extents.
    pub(super) async fn read(self, targets: &[ReadTarget]) -> Result<Vec<Bytes>, ClientError> {
        let spans = spans_in_file(self.extents, targets);
        let mut remaining = join_spans(spans.clone());
        let mut pieces = Vec::new();

        while let Some(first) = remaining.first().copied() {
            let page = &remaining[..remaining.len().min(PERMIT_CHUNKS_MAX)];
            let end = self.read_page(page, &mut pieces).await?;
            if end <= first.offset {
                return Err(INVALID_PERMIT);
            }

            let rest = FileSpan::from(end..u64::MAX);
            remaining = remaining.iter().filter_map(|span| span.overlap(rest)).collect();
        }
        Ok(spans.into_iter().map(|span| gather(&pieces, span)).collect())
    }

    /// Adds the first bytes of `spans` to `pieces`, and returns the offset at which they end.
    async fn read_page(
        self,
        spans: &[FileSpan],
        pieces: &mut Vec<FilePiece>,
    ) -> Result<u64, ClientError> {
        let PermitReader { client, revision, if_unreadable, .. } = self;
        let stopwatch = client.world.scope.stopwatch();
        let target = FileTarget::Revision(revision);
        let mut round = 0;

        loop {
            round += 1;
            let needs_rebuild = round >= REBUILD_ROUND;
            let request = PermitRead { revision, spans: spans.to_vec(), needs_rebuild };
            let permit = client.leader.ask(&request, Subject::File(&target)).await?;

            let (chunk, attempts) = match self.read_permitted(&permit, needs_rebuild).await {
                Err(ClientError::ChunkUnreadable { chunk, attempts }) => (chunk, attempts),
                outcome => {
                    pieces.extend(outcome?);
                    return Ok(permit.extents.end);
                }
            };

            let mut failures = attempts.iter().map(|(_, failure)| failure);
            let timeout = match if_unreadable {
                _ if failures.clone().any(TransferFailure::is_overload) => {
                    client.settings.overload_timeout
                }
                IfUnreadable::Fail => Duration::ZERO,
                IfUnreadable::Wait | IfUnreadable::Salvage(_) => client.settings.read_timeout,
            };
            if !needs_rebuild {
                continue;
            }
            if !failures.all(is_permanent) && stopwatch.elapsed() < timeout {
                sleep(PEER_BACKOFF.after(round, client.world.entropy.number())).await;
                continue;
            }

            if let IfUnreadable::Salvage(offline_nodes) = if_unreadable {
                let offline = attempts.iter().filter(|(_, failure)| !is_permanent(failure));
                offline_nodes.lock().extend(offline.map(|(node, _)| *node));
            }
            return Err(ClientError::ChunkUnreadable { chunk, attempts });
        }
    }

    /// Reads all chunks of a permit, and returns the bytes of its extents in file order.
    async fn read_permitted(
        self,
        permit: &ReadPermit,
        tries_failed_nodes: bool,
    ) -> Result<Vec<FilePiece>, ClientError> {
        let mut contents = Vec::new();
        for chunks in permit.chunks.chunks(PARALLEL_READS) {
            let reads: Vec<_> =
                chunks.iter().map(|chunk| self.read_chunk(chunk, tries_failed_nodes)).collect();
            contents.extend(try_join_all(reads).await?);
        }

        let piece = |extent: &Extent| {
            let mut chunks = permit.chunks.iter().zip(&contents);
            let bytes = chunks.find_map(|(chunk, content)| cut_extent(extent, chunk, content))?;
            Some(FilePiece { offset: extent.offset, bytes })
        };
        permit.extents.extents.iter().map(|extent| piece(extent).ok_or(INVALID_PERMIT)).collect()
    }

    /// Reads the permitted ranges of a chunk from the first node that delivers them.
    async fn read_chunk(
        self,
        permitted: &PermittedChunk,
        tries_failed_nodes: bool,
    ) -> Result<Bytes, ClientError> {
        let client = self.client;
        let length = permitted.ranges.iter().map(ExactSizeIterator::len).sum::<usize>();
        let length = u32::try_from(length).ok().filter(|length| *length <= PERMIT_BYTES_MAX);
        let length = length.ok_or(INVALID_PERMIT)?;

        let ranks = client.peer_health.ranks();
        let has_failed = |node| ranks.get(&node) == Some(&PeerRank::Failed);
        let offline_nodes = self.if_unreadable.offline_nodes();
        let mut suppliers: Vec<_> = permitted.suppliers.iter().collect();
        suppliers.retain(|RangeSupplier { address, .. }| {
            !offline_nodes.contains(&address.node)
                && (tries_failed_nodes || !has_failed(address.node))
        });
        suppliers.sort_by_key(|supplier| {
            let node = supplier.address.node;
            (
                has_failed(node),
                supplier.supply.stripe.is_some(),
                ranks.get(&node) == Some(&PeerRank::Slow),
            )
        });

        let stopwatch = client.world.scope.stopwatch();
        let admission = client.receiving.admit(length).await;
        if let Some(pacer) = &client.receiving.pacer {
            pacer.pace(length.into()).await;
        }

        let mut failures = Failures::new();
        while let Some((node, answer)) = self.ask_in_turn(permitted, &mut suppliers, length).await {
            match async { receive(answer?, length).await }.await {
                Ok(bytes) => {
                    client.peer_health.record_response(node);
                    if let Some(admission) = admission {
                        admission.succeed(stopwatch.elapsed());
                    }
                    return Ok(bytes);
                }
                Err(failure) => {
                    if is_fault_of_node(&failure) {
                        client.peer_health.record_failure(node);
                    }
                    failures.insert(node, failure);
                }
            }
        }

        let attempts = failures.into_iter().collect();
        Err(ClientError::ChunkUnreadable { chunk: permitted.chunk, attempts })
    }

    /// Asks one more supplier whenever the others are late, and takes the first to answer off the list.
    async fn ask_in_turn(
        self,
        permitted: &PermittedChunk,
        suppliers: &mut Vec<&RangeSupplier>,
        length: u32,
    ) -> Option<(NodeId, Result<Exchange, TransferFailure>)> {
        let client = self.client;
        let stall = client.hedging.begin_read(length).stall;
        let mut requests = FuturesUnordered::new();
        let mut first_answer = None;

        for (index, &supplier) in suppliers.iter().enumerate() {
            requests.push(async move { (index, ask(client, permitted, supplier, length).await) });
            let patience = if supplier.supply.stripe.is_some() { REBUILD_PATIENCE } else { stall };
            if let Ok(answer) = client.world.scope.timeout(patience, requests.next()).await {
                first_answer = answer;
                break;
            }
        }
        let (index, answer) = match first_answer {
            Some(answer) => answer,
            None => requests.next().await?,
        };

        if answer.is_ok() {
            for overtaken in &suppliers[..index] {
                client.peer_health.record_overtaken(overtaken.address.node);
            }
        }
        Some((suppliers.remove(index).address.node, answer))
    }
}

/// Asks one node for the `length` bytes of a chunk's permitted ranges, and waits until it has them.
async fn ask(
    client: &ClientContext,
    permitted: &PermittedChunk,
    RangeSupplier { address, supply, token }: &RangeSupplier,
    length: u32,
) -> Result<Exchange, TransferFailure> {
    let to = Destination::storage(address.node, address.address);
    let request = ReadRanges {
        chunk: permitted.chunk,
        ranges: permitted.ranges.clone(),
        supply: supply.clone(),
        token: *token,
    };
    let stall = client.settings.stall_timeout;
    let limits = TransferLimits { silence: stall, stall };
    let queue_timeout = client.settings.operation_timeout;
    let mut exchange = client.peers.open_transfer(&to, &request, limits, queue_timeout).await?;
    exchange.finish().await?;

    let await_answer = async {
        loop {
            match exchange.receive_message().await? {
                ReadAnswer::Found(answer) => return Ok(answer),
                ReadAnswer::Refused(refusal) => return Err(CallError::Refused(refusal)),
                ReadAnswer::Waiting => {}
            }
        }
    };
    let answer = client.world.scope.timeout(queue_timeout, await_answer).await;
    if answer.map_err(|_| TransferFailure::Stalled)??.length != length {
        return Err(TransferFailure::WrongBytes);
    }
    Ok(exchange)
}

/// Receives the `length` bytes that a node has announced.
async fn receive(mut exchange: Exchange, length: u32) -> Result<Bytes, TransferFailure> {
    exchange.expect_payload(length.into());
    let mut bytes = BytesMut::with_capacity(length as usize);
    while let Some(piece) = exchange.receive_payload(PIECE_BYTES).await? {
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.freeze())
}

/// Returns a span of the file that has the bytes of each target.
fn spans_in_file(extents: &[Extent], targets: &[ReadTarget]) -> Vec<FileSpan> {
    let mut cursor = 0;
    let mut spans = Vec::new();

    for ReadTarget { blob, index, part, .. } in targets {
        let length = u64::from(part.length);
        let span_in = |position: usize| {
            let extent = &extents[position];
            let from = u64::from(index.0) * u64::from(extent.chunk_size.bytes());
            let skipped = (from + u64::from(part.offset)).checked_sub(extent.from)?;
            let is_inside = extent.blob == *blob && skipped + length <= extent.length;
            is_inside.then(|| (position, FileSpan { offset: extent.offset + skipped, length }))
        };

        // Targets are usually in file order, so continue at the previous one's extent.
        let found = (cursor..extents.len()).chain(0..cursor).find_map(span_in);
        let (position, span) = found.expect("each part was planned from an extent");
        cursor = position;
        spans.push(span);
    }
    spans
}

/// Sorts spans, and joins those that touch.
fn join_spans(mut spans: Vec<FileSpan>) -> Vec<FileSpan> {
    spans.sort_by_key(|span| span.offset);
    spans.dedup_by(|next, span| {
        let touches = next.offset <= span.end();
        if touches {
            span.length = span.end().max(next.end()) - span.offset;
        }
        touches
    });
    spans
}

/// Returns an extent's bytes, if it is in `permitted`, whose ranges have the bytes `content`.
fn cut_extent(extent: &Extent, permitted: &PermittedChunk, content: &Bytes) -> Option<Bytes> {
    let chunk_start = u64::from(permitted.chunk.index.0) * u64::from(extent.chunk_size.bytes());
    let start = u32::try_from(extent.from.checked_sub(chunk_start)?).ok()?;
    let end = start.checked_add(u32::try_from(extent.length).ok()?)?;
    if permitted.chunk.blob.number != extent.blob {
        return None;
    }

    let mut position = 0;
    for range in &permitted.ranges {
        if range.start <= start && end <= range.end {
            position += (start - range.start) as usize;
            return Some(content.slice(position..position + (end - start) as usize));
        }
        position += range.len();
    }
    None
}

/// Returns the bytes of `span` from pieces in file order.
///
/// A merge may have changed the extents since the span was planned. Gaps read as zeros.
fn gather(pieces: &[FilePiece], span: FileSpan) -> Bytes {
    let span_of =
        |piece: &FilePiece| FileSpan { offset: piece.offset, length: piece.bytes.len() as u64 };
    let first = pieces.partition_point(|piece| span_of(piece).end() <= span.offset);
    let mut bytes = Vec::new();

    for piece in &pieces[first..] {
        let Some(part) = span.overlap(span_of(piece)) else { break };
        let start = (part.offset - piece.offset) as usize;
        let content = piece.bytes.slice(start..start + part.length as usize);
        if part == span {
            return content;
        }

        bytes.resize((part.offset - span.offset) as usize, 0);
        bytes.extend_from_slice(&content);
    }
    bytes.resize(span.length as usize, 0);
    bytes.into()
}
