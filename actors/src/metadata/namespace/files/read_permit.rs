//! Issues the tokens with which a reader gets only the bytes that a revision contains.

use super::FileServer;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::Permission;
use dfs_core::placement::erasure::{PARITY_SHARDS, Stripe};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ChunkId, ChunkIndex, NodeId};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::RangeSupply;
use dfs_core::wire::membership::{ShardSource, StripeSources};
use dfs_core::wire::metadata::{
    ChunkLocation, GroupLocations, PermitRead, PermittedChunk, RangeSupplier, ReadPermit,
};
use dfs_metadata::{self as meta, Caller, VisibleChunk, VisibleChunks};
use std::collections::{BTreeMap, BTreeSet};

/// Number of nodes that may rebuild a chunk. One of them is online if the chunk can be decoded.
const REBUILDERS_MAX: usize = PARITY_SHARDS + 1;

impl FileServer<'_> {
    /// Returns tokens for `client` that cover the first bytes of the requested spans.
    pub(crate) async fn permit_read(
        &self,
        request: PermitRead,
        client: &Caller,
    ) -> Result<ReadPermit, Refusal> {
        let needs_rebuild = request.needs_rebuild;
        let VisibleChunks { extents, chunks } =
            self.leader.look_up(client, move |access| meta::permit_read(access, &request)).await?;

        let issuer = TokenIssuer::new(self.raft)?.for_reads();
        let permit = |visible| permit_chunk(&issuer, client.name(), visible, needs_rebuild);
        let chunks = chunks.into_iter().map(permit).collect::<Option<_>>();
        Ok(ReadPermit { extents, chunks: chunks.ok_or(Refusal::Internal)? })
    }
}

/// Signs a chunk's ranges for each node that can send them. Returns `None` if it is not recorded.
fn permit_chunk(
    issuer: &TokenIssuer,
    client: &str,
    visible: VisibleChunk,
    needs_rebuild: bool,
) -> Option<PermittedChunk> {
    let chunk = ChunkId { blob: visible.group.blob, index: visible.index };
    let ChunkLocation { epoch, checksum } = *location_of(&visible.group, chunk.index)?;

    let replicas = issuer.addresses(holders_of(&visible.group, chunk.index));
    let mut stripes: Vec<_> = replicas.into_iter().map(|address| (address, None)).collect();
    if needs_rebuild {
        let rebuilds = plan_rebuilds(issuer, chunk, &visible);
        stripes.extend(rebuilds.into_iter().map(|(address, stripe)| (address, Some(stripe))));
    }

    let sign = |(address, stripe): (NodeAddress, _)| {
        let mut supply = RangeSupply { epoch, checksum, stripe };
        supply.toggle_mask(&issuer.key(address.node)?, chunk);
        let token =
            issuer.issue(address.node, &supply.permission(client, chunk, &visible.ranges))?;
        Some(RangeSupplier { address, supply, token })
    };
    let suppliers = stripes.into_iter().filter_map(sign).collect();
    Some(PermittedChunk { chunk, ranges: visible.ranges, suppliers })
}

/// Returns some nodes that can rebuild a chunk, each with the sources and tokens that it needs.
fn plan_rebuilds(
    issuer: &TokenIssuer,
    chunk: ChunkId,
    VisibleChunk { group, length, .. }: &VisibleChunk,
) -> Vec<(NodeAddress, StripeSources)> {
    // Without parity, a rebuild combines the intact blocks of the replicas.
    let stripe = match group.parity.as_ref().filter(|parity| parity.shape.is_sound()) {
        Some(parity) => parity.shape.stripe_of(chunk.index).0,
        None => Stripe::of_one_chunk(chunk.index, *length),
    };
    let source = |shard: usize| {
        let ChunkLocation { epoch, checksum } = *location_of(group, stripe.chunk(shard))?;
        let holders = issuer.addresses(holders_of(group, stripe.chunk(shard)));
        let is_readable = !holders.is_empty() && checksum != Digest::UNKNOWN;
        is_readable.then_some(ShardSource { shard: shard as u8, epoch, checksum, holders })
    };
    let shards: Vec<_> = stripe.shards().filter_map(source).collect();

    let holders = shards.iter().flat_map(|shard| &shard.holders);
    let nodes: BTreeSet<NodeId> = holders.map(|holder| holder.node).collect();
    let plan = |rebuilder: NodeAddress| {
        let permission = Permission::read_group_of(rebuilder.node, chunk);
        let token = |node: &NodeId| Some((*node, issuer.issue(*node, &permission)?));
        let tokens: BTreeMap<_, _> = nodes.iter().filter_map(token).collect();
        (rebuilder, StripeSources { stripe, shards: shards.clone(), tokens })
    };

    // Vary the nodes with the chunk, to spread the work.
    let mut rebuilders = issuer.addresses(nodes.iter().copied());
    let first = (chunk.index.0 as usize).checked_rem(rebuilders.len()).unwrap_or(0);
    rebuilders.rotate_left(first);
    rebuilders.into_iter().take(REBUILDERS_MAX).map(plan).collect()
}

/// Returns the epoch and checksum of a data or parity chunk.
fn location_of(group: &GroupLocations, index: ChunkIndex) -> Option<&ChunkLocation> {
    let chunks =
        if index.group().is_parity() { &group.parity.as_ref()?.chunks } else { &group.chunks };
    chunks.get(index.slot() as usize)
}

/// Returns the nodes with a replica of a chunk: intact replicas before damaged ones, SSDs first.
fn holders_of(group: &GroupLocations, index: ChunkIndex) -> Vec<NodeId> {
    let slot = index.slot();
    let mut holders = Vec::from_iter(
        group.holders_beside(index).iter().filter(|holder| holder.worth_trying().has(slot)),
    );

    // Spread the load among equal nodes.
    let first = (index.0 as usize).checked_rem(holders.len()).unwrap_or(0);
    holders.rotate_left(first);
    holders.sort_by_key(|holder| (holder.bad.has(slot), holder.class));
    holders.into_iter().map(|holder| holder.node).collect()
}
