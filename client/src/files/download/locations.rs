//! Finds the storage nodes that hold the chunks of a file.

use super::race::Replica;
use super::replicas::order_replicas;
use crate::files::context::ClientContext;
use crate::files::error::{ClientError, Subject};
use crate::files::peer_health::PeerRank;
use dfs_core::checksum::Digest;
use dfs_core::erasure::Stripe;
use dfs_core::id::{BlobNumber, ChunkId, ChunkIndex, Epoch, GroupIndex, InodeId, NodeId};
use dfs_core::token::Token;
use dfs_core::wire::metadata::{FileTarget, GroupLocations, GroupPage, LocateGroups};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The storage nodes that hold one chunk, and the checksum of the chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Location {
    /// The id of the chunk.
    pub(super) chunk: ChunkId,
    /// The epoch under which the chunk was written: the number of the upload's choice of storage nodes.
    pub(super) epoch: Epoch,
    /// Checksum of the whole chunk.
    pub(super) checksum: Digest,
    /// The storage nodes that hold the chunk, in the order in which to try them.
    pub(super) replicas: Vec<Replica>,
    /// Present if the chunk can be decoded. `replicas` then also has [`STRIPE`].
    pub(super) stripe: Option<Box<StripeLocation>>,
}

/// A pseudo node in a chunk's list of replicas. Reading from it decodes the chunk, so decoding races against the real replicas.
pub(super) const STRIPE: NodeId = NodeId(u64::MAX);

/// Where the other shards of the stripe of a chunk are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StripeLocation {
    pub(super) stripe: Stripe,
    /// The shard number of the wanted chunk.
    pub(super) shard: usize,
    /// The other shards that have a copy, with their numbers, in the order in which to try them.
    pub(super) others: Vec<(usize, Location)>,
}

/// How to read from a storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadableNode {
    pub(super) address: SocketAddr,
    pub(super) token: Token,
}

/// The locations of the chunks in consecutive groups of one blob. A group is up to 16 consecutive chunks.
#[derive(Debug, Default)]
pub(super) struct Locations {
    groups: BTreeMap<GroupIndex, GroupLocations>,
    nodes: BTreeMap<NodeId, ReadableNode>,
}

impl Locations {
    /// Returns the locations that came with the lookup of a file, if there are any.
    pub(super) fn of_only_group(
        inode: InodeId,
        blob: BlobNumber,
        page: GroupPage,
    ) -> Result<Option<Locations>, ClientError> {
        if page.groups.is_empty() {
            return Ok(None);
        }
        let mut found = Locations::default();
        found.add(&LocateGroups { inode, blob, first: GroupIndex(0), limit: 1 }, page)?;
        Ok(Some(found))
    }

    /// Asks the metadata leader for the locations of `count` groups of chunks, beginning with the group `first`. Fails
    /// with [`ClientError::NotFound`] if the file no longer uses the blob.
    pub(super) async fn of(
        client: &ClientContext,
        (inode, blob): (InodeId, BlobNumber),
        first: GroupIndex,
        count: u32,
    ) -> Result<Locations, ClientError> {
        let mut found = Locations::default();
        let mut known = 0;
        while known < count {
            let request = LocateGroups { inode, blob, first: GroupIndex(first.0 + known), limit: count - known };
            let page: GroupPage = client.leader.ask(&request, Subject::File(&FileTarget::Inode(inode))).await?;
            known += u32::try_from(page.groups.len()).unwrap_or(u32::MAX);
            found.add(&request, page)?;
        }
        Ok(found)
    }

    fn add(&mut self, request: &LocateGroups, page: GroupPage) -> Result<(), ClientError> {
        if page.groups.is_empty() || page.groups.len() > request.limit as usize {
            return Err(ClientError::InvalidReply("a page of locations has too few or too many groups"));
        }
        for (group, expected) in page.groups.into_iter().zip(request.first.0..) {
            if group.group != GroupIndex(expected) {
                return Err(ClientError::InvalidReply("a page of locations has other groups than requested"));
            }
            self.groups.insert(group.group, group);
        }
        let nodes = page.addresses.into_iter().zip(page.tokens);
        self.nodes.extend(nodes.map(|(node, token)| (node.node, ReadableNode { address: node.address, token })));
        Ok(())
    }

    /// Returns the location of a chunk, or `None` if the metadata leader has not sent it. Storage nodes that `ranks`
    /// lists as slow or failed come last.
    pub(super) fn find(&self, index: ChunkIndex, ranks: &BTreeMap<NodeId, PeerRank>) -> Option<Location> {
        let group = self.groups.get(&index.group())?;
        let mut location = self.find_copies(group, index, ranks)?;
        let Some(parity) = group.parity.as_ref().filter(|parity| parity.shape.is_sound()) else {
            return Some(location);
        };
        let (stripe, shard) = parity.shape.stripe_of(index);
        let other =
            |it| Some((it, self.find_copies(group, stripe.chunk(it), ranks).filter(|it| !it.replicas.is_empty())?));
        let mut others = Vec::from_iter(stripe.shards().filter(|it| *it != shard).filter_map(other));
        let rank = |(node, _): &Replica| ranks.get(node).copied().unwrap_or_default();
        others.sort_by_key(|(_, location)| location.replicas.first().map(rank));
        if others.len() >= stripe.shards_needed() {
            // Rank decoding after slow nodes and before failed ones: its four reads cost more than one slow read, but less than a timeout.
            let place = location.replicas.partition_point(|replica| rank(replica) < PeerRank::Failed);
            location.replicas.insert(place, (STRIPE, None));
            location.stripe = Some(Box::new(StripeLocation { stripe, shard, others }));
        }
        Some(location)
    }

    /// Returns the location of a data or parity chunk of a group, without its stripe.
    fn find_copies(
        &self,
        group: &GroupLocations,
        index: ChunkIndex,
        ranks: &BTreeMap<NodeId, PeerRank>,
    ) -> Option<Location> {
        let chunks = group.parity.as_ref().filter(|_| index.group().is_parity()).map_or(&group.chunks, |it| &it.chunks);
        let known = chunks.get(index.slot() as usize)?;
        let nodes = order_replicas(group.blob.number, index, group.holders_beside(index), ranks);
        let replicas = nodes.into_iter().map(|node| (node, self.nodes.get(&node).copied())).collect();
        let chunk = ChunkId { blob: group.blob, index };
        Some(Location { chunk, epoch: known.epoch, checksum: known.checksum, replicas, stripe: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::id::BlobId;
    use dfs_core::mask::ChunkMask;
    use dfs_core::time::ClusterTime;
    use dfs_core::wire::NodeAddress;
    use dfs_core::wire::metadata::{ChunkLocation, GroupHolder};

    fn page(groups: &[u32]) -> GroupPage {
        let address = ([127, 0, 0, 1], 7001).into();
        let locations = |group: &u32| GroupLocations {
            blob: BlobId { number: BlobNumber(1), random: 2 },
            group: GroupIndex(*group),
            epoch: Epoch(1),
            chunks: vec![ChunkLocation { epoch: Epoch(1), checksum: Digest([9; 32]) }],
            holders: vec![1, 2]
                .into_iter()
                .map(|node| GroupHolder {
                    node: NodeId(node),
                    held: ChunkMask(1),
                    bad: ChunkMask(0),
                    verified: ChunkMask(0),
                })
                .collect(),
            parity: None.into(),
        };
        GroupPage {
            groups: groups.iter().map(locations).collect(),
            addresses: vec![NodeAddress { node: NodeId(1), address }],
            tokens: vec![Token { expires: ClusterTime(1), mac: [0; 16] }],
        }
    }

    fn add(first: u32, groups: &[u32]) -> Result<Locations, ClientError> {
        let mut found = Locations { groups: BTreeMap::new(), nodes: BTreeMap::new() };
        let request = LocateGroups { inode: InodeId(2), blob: BlobNumber(1), first: GroupIndex(first), limit: 2 };
        found.add(&request, page(groups)).map(|()| found)
    }

    #[test]
    fn a_chunk_is_found_with_the_addresses_of_its_holders() {
        let found = add(3, &[3, 4]).unwrap();
        let location = found.find(GroupIndex(4).chunk(0), &BTreeMap::new()).unwrap();
        assert_eq!(location.replicas.len(), 2);
        assert!(location.replicas.iter().all(|(node, readable)| readable.is_some() == (*node == NodeId(1))));
        assert_eq!(found.find(GroupIndex(4).chunk(1), &BTreeMap::new()), None);
        assert_eq!(found.find(GroupIndex(5).chunk(0), &BTreeMap::new()), None);
    }

    #[test]
    fn pages_with_other_groups_than_requested_are_refused() {
        for groups in [&[][..], &[4], &[3, 5], &[3, 4, 5]] {
            assert!(add(3, groups).is_err(), "{groups:?}");
        }
    }
}
