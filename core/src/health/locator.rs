//! Finds the zone, rack and host of metadata nodes and gateways, which register no location.
//!
//! Every check of the majority and of the service uses this. A node whose zone or rack is unknown
//! can be in any, so callers must assume the worst one.

use crate::placement::location::{DomainKind, Location};
use crate::wire::metadata::{GatewayInfo, MetadataNodeInfo, StorageNodeInfo};
use std::net::IpAddr;

/// The address and the location of each storage node.
#[derive(Clone, Debug)]
pub struct Locator<'s>(pub Vec<(IpAddr, &'s Location)>);

/// Where a metadata node or a gateway is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLocation {
    /// The names. That of an unknown zone or rack is empty.
    pub location: Location,
    /// The largest kind of domain that is unknown. The host is always known.
    pub(super) unknown: Option<DomainKind>,
}

/// The machines that an operator has named, by host, by zone or by both.
#[derive(Clone, Copy, Debug)]
pub struct MachineChoice<'n> {
    /// Only the host with this name.
    pub host: Option<&'n str>,
    /// Only the hosts in this zone.
    pub zone: Option<&'n str>,
}

impl<'s> Locator<'s> {
    /// Returns a locator for a cluster with these storage nodes.
    #[must_use]
    pub fn of(storage: &'s [StorageNodeInfo]) -> Locator<'s> {
        Locator(storage.iter().map(|node| (node.address.address.ip(), &node.location)).collect())
    }

    /// Locates a metadata node.
    #[must_use]
    pub fn member(&self, member: &MetadataNodeInfo) -> NodeLocation {
        self.locate(member.host.as_deref(), member.location.as_ref(), member.address.address.ip())
    }

    /// Locates a gateway.
    #[must_use]
    pub fn gateway(&self, gateway: &GatewayInfo) -> NodeLocation {
        self.locate(Some(&gateway.host), gateway.location.as_ref(), gateway.address.address.ip())
    }

    /// Locates a node on the machine `host`, whose service may have `reported` a location.
    ///
    /// The storage nodes with that host name decide, then the report, and then the storage nodes
    /// with the same IP address, if they agree. A host without a name is named by its address.
    #[must_use]
    pub fn locate(
        &self,
        host: Option<&str>,
        reported: Option<&Location>,
        address: IpAddr,
    ) -> NodeLocation {
        let namesake = self.locations().find(|location| Some(location.host.as_str()) == host);
        let mut neighbours = self.0.iter().filter(|(ip, _)| *ip == address).map(|(_, at)| *at);
        let neighbour = neighbours.next().filter(|first| neighbours.all(|other| other == *first));

        let Some(location) = namesake.or(reported).or(neighbour) else {
            let host = host.map_or_else(|| address.to_string(), str::to_owned);
            let location = Location { host, ..Location::default() };
            return NodeLocation { location, unknown: Some(DomainKind::Zone) };
        };

        let mut kinds = [DomainKind::Zone, DomainKind::Rack].into_iter();
        let unknown = kinds.find(|kind| self.omits(location, *kind));
        NodeLocation { location: location.clone(), unknown }
    }

    /// Returns the location of each storage node.
    pub(super) fn locations(&self) -> impl Iterator<Item = &'s Location> {
        self.0.iter().map(|(_, location)| *location)
    }

    /// Returns true if `location` has no name for `kind`, unlike all storage nodes around it.
    fn omits(&self, location: &Location, kind: DomainKind) -> bool {
        let level = kind as usize;
        let names = location.names();
        let mut siblings =
            self.locations().filter(|other| other.names()[..level] == names[..level]).peekable();

        names[level].is_empty()
            && siblings.peek().is_some()
            && siblings.all(|other| !other.names()[level].is_empty())
    }
}

impl NodeLocation {
    /// Returns the id of the node's domain of this kind, if it is known.
    #[must_use]
    pub fn domain(&self, kind: DomainKind) -> Option<u64> {
        let is_known = kind == DomainKind::Host
            || self.unknown.is_none_or(|unknown| (kind as usize) < unknown as usize);
        is_known.then(|| kind.of(self.location.domains()))
    }
}

impl MachineChoice<'_> {
    /// Returns true if the machine at `location` is one of the chosen ones.
    #[must_use]
    pub fn includes(self, location: &Location) -> bool {
        self.host.is_none_or(|host| host == location.host)
            && self.zone.is_none_or(|zone| zone == location.zone)
    }

    /// Returns true if `node` is chosen, or would be if its unknown zone were the chosen one.
    #[must_use]
    pub fn may_include(self, node: &NodeLocation) -> bool {
        let zone = self.zone.filter(|_| node.domain(DomainKind::Zone).is_some());
        MachineChoice { zone, ..self }.includes(&node.location)
    }
}

/// Returns the domain of this kind that has the most `nodes`: one of its nodes, and their number.
pub(super) fn most_crowded(
    nodes: &[NodeLocation],
    kind: DomainKind,
) -> Option<(&NodeLocation, usize)> {
    let domains = Vec::from_iter(nodes.iter().map(|node| node.domain(kind)));
    let size = |domain| domains.iter().filter(|other| *other == domain).count();

    let known_nodes = nodes.iter().zip(&domains).filter(|(_, domain)| domain.is_some());
    known_nodes.map(|(node, domain)| (node, size(domain))).max_by_key(|(_, size)| *size)
}
