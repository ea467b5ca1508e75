//! Finds the storage nodes that hold the chunks of a file.

use super::replicas::{ReadableNode, Replica, order_replicas};
use crate::files::connection::ClientContext;
use crate::files::connection::peer_health::PeerRank;
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::READ_TOKEN_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::erasure::{DATA_SHARDS, Stripe};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, ChunkId, ChunkIndex, Epoch, GroupIndex, InodeId, NodeId};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{FileTarget, GroupLocations, GroupPage, LocateGroups};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// How long locations are used: until a minute before their tokens expire.
const LIFETIME: Duration = Duration::from_millis(READ_TOKEN_MS - 60_000);
/// Their lifetime once a read has failed. It is not zero, because the next reply may name the same
/// faulty replica.
const LIFETIME_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The storage nodes that hold one chunk, and the checksum of the chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Location {
    /// The id of the chunk.
    pub(super) chunk: ChunkId,
    /// The epoch (placement number) under which the chunk was written.
    pub(super) epoch: Epoch,
    /// Checksum of the whole chunk.
    pub(super) checksum: Digest,
    /// The storage nodes that hold the chunk, in the order in which to try them.
    pub(super) replicas: Vec<Replica>,
    /// The chunk's stripe, if it has stored parity.
    ///
    /// `replicas` includes [`STRIPE`] if enough shards are left to decode the whole chunk.
    pub(super) stripe: Option<Box<StripeLocation>>,
}

impl Location {
    /// Removes the replicas on `nodes`, also from the stripe. Returns true if there were any.
    pub(super) fn exclude(&mut self, nodes: &BTreeSet<NodeId>) -> bool {
        let count = self.replicas.len();
        self.replicas.retain(|replica| !nodes.contains(&replica.node));

        let mut has_removed = self.replicas.len() < count;
        for other in self.stripe.iter_mut().flat_map(|stripe| &mut stripe.others) {
            has_removed |= other.location.exclude(nodes);
        }
        has_removed
    }
}

/// A pseudo node in a chunk's list of replicas.
///
/// Reading from it decodes the chunk, so decoding races against the real replicas.
pub(super) const STRIPE: NodeId = NodeId(u64::MAX);

/// The locations of the shards from which a chunk can be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StripeLocation {
    pub(super) stripe: Stripe,
    /// The shard number of the chunk to decode.
    pub(super) shard: usize,
    /// The other shards that have a replica, in the order in which to try them.
    pub(super) others: Vec<ShardLocation>,
}

/// One shard of a stripe, and the storage nodes that hold it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ShardLocation {
    /// The shard's position in its stripe.
    pub(super) number: usize,
    pub(super) location: Location,
}

/// The locations of the chunks in consecutive groups of one blob.
#[derive(Debug)]
pub(super) struct Locations {
    groups: Vec<GroupLocations>,
    nodes: Vec<(NodeId, ReadableNode)>,
    /// True if the tokens of any page allow no reads.
    is_concealed: bool,
    located_at: Instant,
    has_failed: AtomicBool,
}

impl Default for Locations {
    fn default() -> Locations {
        Locations {
            groups: Vec::new(),
            nodes: Vec::new(),
            is_concealed: false,
            located_at: Instant::now(),
            has_failed: AtomicBool::new(false),
        }
    }
}

impl Locations {
    /// Returns false once the locations should be requested again.
    pub(super) fn is_valid(&self) -> bool {
        let has_failed = self.has_failed.load(Ordering::Relaxed);
        self.located_at.elapsed() < if has_failed { LIFETIME_AFTER_FAILURE } else { LIFETIME }
    }

    /// Records that a replica could not be read, so the chunks may have moved.
    pub(super) fn record_failure(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Returns an estimate of the memory that the locations use.
    pub(super) fn memory_bytes(&self) -> usize {
        let mut bytes =
            size_of::<Locations>() + size_of_val(&self.groups[..]) + size_of_val(&self.nodes[..]);
        for group in &self.groups {
            bytes += size_of_val(&group.chunks[..]) + size_of_val(&group.holders[..]);
            if let Some(parity) = &group.parity {
                bytes += size_of_val(&parity.chunks[..]) + size_of_val(&parity.holders[..]);
            }
        }
        bytes
    }

    /// Converts the locations of a small file's only chunk group, if its lookup returned them.
    pub(super) fn of_only_group(
        inode: InodeId,
        blob: BlobNumber,
        page: GroupPage,
    ) -> Result<Option<Locations>, ClientError> {
        if page.groups.is_empty() {
            return Ok(None);
        }

        let mut locations = Locations::default();
        locations.add(&LocateGroups { inode, blob, first: GroupIndex(0), limit: 1 }, page)?;
        Ok(Some(locations))
    }

    /// Asks the leader for the locations of `count` groups, beginning with the group `first`.
    ///
    /// # Errors
    /// [`ClientError::NotFound`] if the file no longer uses the blob.
    pub(super) async fn of(
        client: &ClientContext,
        inode: InodeId,
        blob: BlobNumber,
        first: GroupIndex,
        count: u32,
    ) -> Result<Locations, ClientError> {
        let mut locations = Locations::default();
        let mut groups_located = 0;

        while groups_located < count {
            let request = LocateGroups {
                inode,
                blob,
                first: GroupIndex(first.0 + groups_located),
                limit: count - groups_located,
            };
            let page: GroupPage =
                client.leader.ask(&request, Subject::File(&FileTarget::Inode(inode))).await?;
            groups_located += u32::try_from(page.groups.len()).unwrap_or(u32::MAX);
            locations.add(&request, page)?;
        }

        Ok(locations)
    }

    /// Adds a page of locations. Fails if the page does not match `request`.
    fn add(&mut self, request: &LocateGroups, page: GroupPage) -> Result<(), ClientError> {
        if page.groups.is_empty() || page.groups.len() > request.limit as usize {
            return Err(ClientError::InvalidReply(
                "a page of locations has too few or too many groups",
            ));
        }

        self.groups.reserve_exact(page.groups.len());
        self.nodes.reserve_exact(page.addresses.len());
        for (group, expected) in page.groups.into_iter().zip(request.first.0..) {
            if group.group != GroupIndex(expected) {
                return Err(ClientError::InvalidReply(
                    "a page of locations does not match the requested groups",
                ));
            }
            self.is_concealed |= group.is_concealed();
            self.groups.push(group);
        }

        let nodes = page.addresses.into_iter().zip(page.tokens);
        self.nodes.extend(
            nodes.map(|(node, token)| (node.node, ReadableNode { address: node.address, token })),
        );
        Ok(())
    }

    /// Returns a page with only this group, or `None` if the leader has not sent it.
    pub(super) fn page_of(&self, index: GroupIndex) -> Option<GroupPage> {
        let group = self.groups.iter().find(|group| group.group == index)?;
        let (addresses, tokens) = self
            .nodes
            .iter()
            .map(|&(node, readable)| {
                (NodeAddress { node, address: readable.address }, readable.token)
            })
            .unzip();
        Some(GroupPage { groups: vec![group.clone()], addresses, tokens })
    }

    /// Returns a chunk's checksum, or `None` if the leader has not sent it.
    pub(super) fn checksum_of(&self, index: ChunkIndex) -> Option<Digest> {
        let group = self.groups.iter().find(|group| group.group == index.group())?;
        Some(group.chunks.get(index.slot() as usize)?.checksum)
    }

    /// Returns true if the replicas without known damage can supply a chunk.
    pub(super) fn is_intact(&self, index: ChunkIndex) -> bool {
        self.groups
            .iter()
            .filter(|group| group.group == index.group())
            .any(|group| group.worth_in_copies(index, |chunk, node| group.is_held(chunk, node)) > 0)
    }

    /// Returns the location of a chunk that the tokens allow to read, and prefers local replicas.
    ///
    /// # Errors
    /// [`Refusal::NotPermitted`] if the read needs a [permit](super::permit).
    pub(super) fn find_readable(
        &self,
        client: &ClientContext,
        index: ChunkIndex,
        ranks: &BTreeMap<NodeId, PeerRank>,
    ) -> Result<Location, ClientError> {
        if self.is_concealed {
            return Err(ClientError::Refused(Refusal::NotPermitted));
        }

        let holders = self.group_of(index).into_iter().flat_map(|group| &group.holders);
        let addresses = holders.filter_map(|holder| {
            Some(NodeAddress { node: holder.node, address: self.readable(holder.node)?.address })
        });
        let preferred =
            client.locality.preferred_nodes(&client.world, &client.peer_health, addresses);

        self.find(index, ranks, &preferred)
            .ok_or(ClientError::InvalidReply("a chunk of the file is missing"))
    }

    /// Returns a chunk's location, or `None` if the leader has not sent it.
    ///
    /// Storage nodes that `ranks` lists as slow or failed come last. Among equal nodes, the
    /// `preferred` ones come first.
    pub(super) fn find(
        &self,
        index: ChunkIndex,
        ranks: &BTreeMap<NodeId, PeerRank>,
        preferred: &[NodeId],
    ) -> Option<Location> {
        let group = self.group_of(index)?;
        let mut location = self.find_replicas(group, index, ranks, preferred)?;
        let Some(parity) = group.parity.as_ref().filter(|parity| parity.shape.is_sound()) else {
            return Some(location);
        };

        // The chunk is erasure coded. Find the other shards of its stripe, and prefer shards on
        // healthy nodes.
        let (stripe, shard) = parity.shape.stripe_of(index);
        let mut others = Vec::new();
        for number in stripe.shards().filter(|number| *number != shard) {
            if let Some(other) = self.find_replicas(group, stripe.chunk(number), ranks, preferred)
                && !other.replicas.is_empty()
            {
                others.push(ShardLocation { number, location: other });
            }
        }
        let rank = |replica: &Replica| ranks.get(&replica.node).copied().unwrap_or_default();
        others.sort_by_key(|other| other.location.replicas.first().map(rank));

        if others.len() >= stripe.shards_needed() {
            // Add decoding as the pseudo replica `STRIPE`. Rank it after slow nodes and before
            // failed ones: its four reads cost more than one slow read, but less than a timeout.
            let position =
                location.replicas.partition_point(|replica| rank(replica) < PeerRank::Failed);
            location.replicas.insert(position, Replica { node: STRIPE, readable: None });
        }
        if others.iter().any(|other| other.number >= DATA_SHARDS) {
            location.stripe = Some(Box::new(StripeLocation { stripe, shard, others }));
        }

        Some(location)
    }

    /// Returns the location of a data or parity chunk of a group, without its stripe.
    fn find_replicas(
        &self,
        group: &GroupLocations,
        index: ChunkIndex,
        ranks: &BTreeMap<NodeId, PeerRank>,
        preferred: &[NodeId],
    ) -> Option<Location> {
        let chunks = match group.parity.as_ref() {
            Some(parity) if index.group().is_parity() => &parity.chunks,
            _ => &group.chunks,
        };
        let record = chunks.get(index.slot() as usize)?;

        let holders = group.holders_beside(index);
        let nodes = order_replicas(group.blob.number, index, holders, ranks, preferred);
        let replicas =
            nodes.into_iter().map(|node| Replica { node, readable: self.readable(node) }).collect();
        let chunk = ChunkId { blob: group.blob, index };
        Some(Location {
            chunk,
            epoch: record.epoch,
            checksum: record.checksum,
            replicas,
            stripe: None,
        })
    }

    fn group_of(&self, index: ChunkIndex) -> Option<&GroupLocations> {
        self.groups.iter().find(|group| group.group == index.group())
    }

    /// Returns a node's address and token, or `None` if the leader did not send them.
    fn readable(&self, node: NodeId) -> Option<ReadableNode> {
        self.nodes.iter().find(|(id, _)| *id == node).map(|(_, readable)| *readable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::model::token::Token;
    use dfs_core::types::id::BlobId;
    use dfs_core::types::mask::ChunkMask;
    use dfs_core::types::time::ClusterTime;
    use dfs_core::wire::metadata::{ChunkLocation, GroupHolder};

    /// Returns a page whose groups each have one chunk on nodes 1 and 2. Only node 1 has an
    /// address.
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
                    class: Default::default(),
                    node: NodeId(node),
                    held: ChunkMask(1),
                    bad: ChunkMask(0),
                    verified: ChunkMask(0),
                })
                .collect(),
            parity: None,
        };

        GroupPage {
            groups: groups.iter().map(locations).collect(),
            addresses: vec![NodeAddress { node: NodeId(1), address }],
            tokens: vec![Token { expires: ClusterTime(1), mac: [0; 16] }],
        }
    }

    /// Treats a page of `groups` as the reply to a request for two groups from `first` on.
    fn add(first: u32, groups: &[u32]) -> Result<Locations, ClientError> {
        let mut locations = Locations::default();
        let request = LocateGroups {
            inode: InodeId(2),
            blob: BlobNumber(1),
            first: GroupIndex(first),
            limit: 2,
        };
        locations.add(&request, page(groups)).map(|()| locations)
    }

    #[test]
    fn a_chunk_is_found_with_the_addresses_of_its_holders() {
        // Groups 3 and 4 each have one chunk, on nodes 1 and 2. Only node 1 has an address.
        let first_group = 3;
        let locations = add(first_group, &[3, 4]).unwrap();

        let location = locations.find(GroupIndex(4).chunk(0), &BTreeMap::new(), &[]).unwrap();
        assert_eq!(location.replicas.len(), 2);
        assert!(
            location
                .replicas
                .iter()
                .all(|replica| replica.readable.is_some() == (replica.node == NodeId(1)))
        );

        assert_eq!(locations.find(GroupIndex(4).chunk(1), &BTreeMap::new(), &[]), None);
        assert_eq!(locations.find(GroupIndex(5).chunk(0), &BTreeMap::new(), &[]), None);
    }

    #[tokio::test(start_paused = true)]
    async fn locations_are_valid_until_their_tokens_expire_or_a_read_fails() {
        let [intact, faulty] = [0, 1].map(|group| add(group, &[group]).unwrap());
        faulty.record_failure();

        tokio::time::advance(LIFETIME_AFTER_FAILURE).await;
        assert!(intact.is_valid() && !faulty.is_valid());

        tokio::time::advance(LIFETIME).await;
        assert!(!intact.is_valid());
    }

    #[test]
    fn pages_with_other_groups_than_requested_are_refused() {
        // Each list is a wrong reply to a request for two groups, starting at group 3.
        for groups in [&[][..], &[4], &[3, 5], &[3, 4, 5]] {
            assert!(add(3, groups).is_err(), "{groups:?}");
        }
    }
}
