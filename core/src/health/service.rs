//! Says which failures stop the service. [`survival`](crate::placement::survival) says which lose data.
//!
//! All requests need a majority of the metadata nodes. Writes also need a write quorum of disks, and
//! S3 needs a gateway.

use super::locator::{Locator, NodeLocation, most_crowded};
use crate::placement::location::{DomainKind, Domains, Location};
use crate::placement::quorum::{Topology, WriteQuorum};
use crate::settings::ClusterSettings;
use crate::types::unit::{count, join_list};
use crate::wire::metadata::{GatewayInfo, Health, MetadataNodeInfo, StorageNodeInfo};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Where the nodes are that serve requests.
#[derive(Clone, Debug, Default)]
pub struct ServiceLayout {
    /// Number of metadata nodes, including those that are offline.
    members: usize,
    /// The metadata nodes that can commit.
    voters: Vec<NodeLocation>,
    /// All storage nodes, including those that are offline.
    disks: Vec<Location>,
    /// The storage nodes that accept chunks.
    writable_disks: Vec<Location>,
    /// The gateways that are running.
    gateways: Vec<Location>,
}

/// The part of the service that stops without a host. Later variants are smaller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stoppage {
    /// The metadata nodes lose their majority.
    Everything,
    /// The disks lose their write quorum.
    Writes,
    /// No gateway is left.
    S3,
}

/// The failures after which the cluster still has a leader and accepts writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceMargin {
    /// How many domains of each [`DomainKind`] can fail at once. Absent if writes have stopped.
    spare_domains: Option<[u32; 3]>,
    /// The kinds of domain of which the cluster has several. Always includes hosts.
    kinds: Vec<DomainKind>,
    /// The hosts of the metadata nodes whose zone or rack is unknown, if that matters.
    unlocated_hosts: BTreeSet<String>,
    /// The names of the hosts whose failure alone stops something, by the largest part that stops.
    pub needed_hosts: BTreeMap<Stoppage, BTreeSet<String>>,
}

impl ServiceLayout {
    /// Locates the nodes of a cluster. Returns `None` until the leader knows their health.
    #[must_use]
    pub fn of(
        members: &[MetadataNodeInfo],
        storage: &[StorageNodeInfo],
        gateways: &[GatewayInfo],
    ) -> Option<ServiceLayout> {
        if storage.iter().any(|node| node.health == Health::Unknown) {
            return None;
        }

        let is_writable = |node: &&StorageNodeInfo| {
            node.health == Health::Alive
                && node.mode.stays()
                && node.load.is_none_or(|load| !load.refuses_chunks)
        };
        let locator = Locator::of(storage);
        let voters = members.iter().filter(|member| member.can_commit());
        let gateways = gateways.iter().filter(|gateway| gateway.is_running != Some(false));

        Some(ServiceLayout {
            members: members.len(),
            voters: voters.map(|member| locator.member(member)).collect(),
            disks: storage.iter().map(|node| node.location.clone()).collect(),
            writable_disks: storage
                .iter()
                .filter(is_writable)
                .map(|node| node.location.clone())
                .collect(),
            gateways: gateways.map(|gateway| locator.gateway(gateway).location).collect(),
        })
    }

    /// Adds a metadata node that is about to start.
    pub fn add_member(&mut self, location: NodeLocation) {
        self.members += 1;
        self.voters.push(location);
    }

    /// Adds a storage node that is about to start.
    pub fn add_disk(&mut self, location: Location) {
        self.disks.push(location.clone());
        self.writable_disks.push(location);
    }

    /// Adds a gateway that is about to start.
    pub fn add_gateway(&mut self, location: Location) {
        self.gateways.push(location);
    }

    /// Returns the number of hosts with storage nodes.
    #[must_use]
    pub fn storage_hosts(&self) -> usize {
        DomainKind::Host.count(&domains(&self.disks))
    }

    /// Returns the failures that the service survives, for files with the default replication.
    #[must_use]
    pub fn margin(&self, settings: &ClusterSettings) -> ServiceMargin {
        let disks = domains(&self.disks);
        let topology = if disks.len() == 1 { Topology::OneDisk } else { Topology::of(&disks) };
        let quorum = WriteQuorum::new(settings.replication, topology, settings);
        let majority = self.members / 2 + 1;
        let voters = Vec::from_iter(self.voters.iter().map(|voter| voter.location.domains()));
        let writable = domains(&self.writable_disks);
        let gateways = domains(&self.gateways);

        // The service needs numbers of nodes, and the quorum also needs numbers of domains.
        let spare = |kind: DomainKind| {
            let node_needs = [
                failures_until_short(kind, (0..).zip(&self.worst_voters(kind)), majority),
                failures_until_short(kind, (0..).zip(&writable), quorum.copies.into()),
            ];
            let domain_needs = DomainKind::ALL.map(|unit| {
                let units = writable.iter().map(|disk| (unit.of(*disk), disk));
                failures_until_short(kind, units, quorum.domains[unit as usize].into())
            });
            node_needs.into_iter().chain(domain_needs).min().unwrap_or(0).saturating_sub(1) as u32
        };
        let accepts_writes = voters.len() >= majority && quorum.is_met(&writable);

        let mut needed_hosts = BTreeMap::<Stoppage, BTreeSet<String>>::new();
        let voter_locations = self.voters.iter().map(|voter| &voter.location);
        let locations = voter_locations.chain(&self.writable_disks).chain(&self.gateways);
        let hosts: BTreeMap<u64, &Location> =
            locations.map(|location| (DomainKind::Host.of(location.domains()), location)).collect();
        for (host, location) in hosts {
            let others = |nodes: &[Domains]| -> Vec<Domains> {
                nodes.iter().copied().filter(|node| DomainKind::Host.of(*node) != host).collect()
            };
            let stoppage = if others(&voters).len() < majority {
                Stoppage::Everything
            } else if accepts_writes && !quorum.is_met(&others(&writable)) {
                Stoppage::Writes
            } else if !gateways.is_empty() && others(&gateways).is_empty() {
                Stoppage::S3
            } else {
                continue;
            };
            needed_hosts.entry(stoppage).or_default().insert(location.host.clone());
        }

        // Each zone has an unnamed rack. Racks matter only if a zone has several.
        let [zones, racks, _] = Domains::count(&disks);
        let kinds = [
            Some(DomainKind::Host),
            (racks > zones).then_some(DomainKind::Rack),
            (zones > 1).then_some(DomainKind::Zone),
        ];
        let kinds = Vec::from_iter(kinds.into_iter().flatten());
        let unlocated_voters = self
            .voters
            .iter()
            .filter(|voter| kinds.iter().any(|kind| voter.domain(*kind).is_none()));

        ServiceMargin {
            spare_domains: accepts_writes.then(|| DomainKind::ALL.map(spare)),
            unlocated_hosts: unlocated_voters.map(|voter| voter.location.host.clone()).collect(),
            kinds,
            needed_hosts,
        }
    }

    /// Returns the voters' domains, with each unknown one of this kind in the most crowded one.
    fn worst_voters(&self, kind: DomainKind) -> Vec<Domains> {
        let crowded = most_crowded(&self.voters, kind);
        let worst = crowded.map_or_default(|(voter, _)| voter.location.domains());
        let place = |voter: &NodeLocation| {
            if voter.domain(kind).is_some() { voter.location.domains() } else { worst }
        };
        self.voters.iter().map(place).collect()
    }
}

impl ServiceMargin {
    /// Returns how many domains of this kind can fail at once.
    #[must_use]
    pub fn spare(&self, kind: DomainKind) -> u32 {
        self.spare_domains.map_or(0, |spare| spare[kind as usize])
    }
}

/// Forms clauses such as "everything stops without h1 or h2".
impl fmt::Display for ServiceMargin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut clauses = Vec::new();
        if self.spare_domains.is_none() {
            clauses.push("too few nodes accept writes now".to_owned());
        } else if self.spare(DomainKind::Host) > 0 {
            let (spare_kinds, needed_kinds): (Vec<DomainKind>, Vec<DomainKind>) =
                self.kinds.iter().partition(|kind| self.spare(**kind) > 0);
            let losses = Vec::from_iter(spare_kinds.iter().map(|kind| {
                count(self.spare(*kind).into(), kind.word(), &format!("{}s", kind.word()))
            }));
            clauses.push(format!("continues without any {}", join_list(&losses, "or")));
            clauses.extend(
                needed_kinds.iter().map(|kind| format!("may stop without one {}", kind.word())),
            );
        }

        for (stoppage, hosts) in &self.needed_hosts {
            let effect = match stoppage {
                Stoppage::Everything => "everything stops",
                Stoppage::Writes => "writes stop",
                Stoppage::S3 => "S3 stops",
            };
            let hosts = Vec::from_iter(hosts.iter().cloned());
            clauses.push(format!("{effect} without {}", join_list(&hosts, "or")));
        }

        if !self.unlocated_hosts.is_empty() {
            let hosts = Vec::from_iter(self.unlocated_hosts.iter().cloned());
            clauses.push(format!("the location of {} is unknown", join_list(&hosts, "and")));
        }
        f.write_str(&clauses.join("; "))
    }
}

fn domains(locations: &[Location]) -> Vec<Domains> {
    locations.iter().map(Location::domains).collect()
}

/// Returns the fewest domains of `kind` whose failure leaves fewer than `needed` units.
///
/// A unit is a node or a domain. `nodes` has the unit and the domains of each node.
fn failures_until_short<'n>(
    kind: DomainKind,
    nodes: impl Iterator<Item = (u64, &'n Domains)>,
    needed: usize,
) -> usize {
    let mut units_by_domain = BTreeMap::<u64, BTreeSet<u64>>::new();
    let mut domains_by_unit = BTreeMap::<u64, BTreeSet<u64>>::new();
    for (unit, node) in nodes {
        units_by_domain.entry(kind.of(*node)).or_default().insert(unit);
        domains_by_unit.entry(unit).or_default().insert(kind.of(*node));
    }
    let sorted_sizes = |sets: &BTreeMap<u64, BTreeSet<u64>>| {
        let mut sizes = Vec::from_iter(sets.values().map(BTreeSet::len));
        sizes.sort_unstable();
        sizes
    };
    let mut units_to_lose = (domains_by_unit.len() + 1).saturating_sub(needed);

    // Domains are nested. If the units are the larger ones, the smallest units fail first.
    if domains_by_unit.len() < units_by_domain.len() {
        return sorted_sizes(&domains_by_unit).into_iter().take(units_to_lose).sum();
    }

    // Otherwise the domains with the most units fail first.
    let mut failures = 0;
    for size in sorted_sizes(&units_by_domain).into_iter().rev() {
        failures += usize::from(units_to_lose > 0);
        units_to_lose = units_to_lose.saturating_sub(size);
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a layout from the `zone/host` of each metadata node, disk and gateway.
    ///
    /// The zone `?` is unknown.
    fn layout(members: &str, disks: &str, gateways: &str) -> ServiceLayout {
        let locations = |text: &str| {
            Vec::from_iter(text.split_whitespace().map(|path| {
                let (zone, host) = path.split_once('/').unwrap_or(("", path));
                Location { zone: zone.to_owned(), rack: String::new(), host: host.to_owned() }
            }))
        };
        let voter = |location: Location| {
            let unknown = (location.zone == "?").then_some(DomainKind::Zone);
            NodeLocation { location, unknown }
        };
        ServiceLayout {
            members: locations(members).len(),
            voters: locations(members).into_iter().map(voter).collect(),
            disks: locations(disks),
            writable_disks: locations(disks),
            gateways: locations(gateways),
        }
    }

    fn text(members: &str, disks: &str, gateways: &str) -> String {
        layout(members, disks, gateways).margin(&ClusterSettings::default()).to_string()
    }

    #[test]
    fn two_hosts_cannot_spare_either() {
        assert_eq!(text("a b", "a a b b", ""), "everything stops without a or b");
        assert_eq!(text("a a b", "a b", ""), "everything stops without a; writes stop without b");
        assert_eq!(text("a", "a", "a"), "everything stops without a");
    }

    #[test]
    fn larger_clusters_name_what_they_can_spare() {
        assert_eq!(text("a b c", "a b c", "c"), "continues without any 1 host; S3 stops without c");
        assert_eq!(text("a b c d e", "a b c d", "a b"), "continues without any 2 hosts");
        assert_eq!(
            text("x/a y/b z/c", "x/a y/b z/c", ""),
            "continues without any 1 host or 1 zone"
        );
        assert_eq!(
            text("x/a x/b y/c", "x/a x/b y/c", ""),
            "continues without any 1 host; may stop without one zone"
        );
    }

    #[test]
    fn a_voter_in_an_unknown_zone_counts_in_the_most_crowded_one() {
        assert_eq!(
            text("x/a y/b ?/d", "x/a y/b z/c", ""),
            "continues without any 1 host; may stop without one zone; the location of d is unknown"
        );
        assert_eq!(
            text("x/a y/b z/c w/d ?/e", "x/a y/b z/c", ""),
            "continues without any 1 host or 1 zone; the location of e is unknown"
        );
        assert_eq!(text("?/d ?/e ?/f", "a b c", ""), "continues without any 1 host");
    }

    /// Compares the margin with the result of trying every set of failed hosts.
    #[test]
    fn the_margin_is_that_of_the_worst_set_of_hosts() {
        let hosts = ["x/a", "x/b", "x/c", "y/d", "y/e", "z/f"];
        let settings = ClusterSettings::default();
        let pick = |set: u32| {
            let picked = (0..).zip(hosts).filter(|(index, _)| set >> index & 1 == 1);
            Vec::from_iter(picked.map(|(_, host)| host)).join(" ")
        };

        for members in [0b1, 0b111, 0b10_1001, 0b11_1110] {
            for disks in (1..64_u32).filter(|disks| disks.count_ones() > 1) {
                let whole = layout(&pick(members), &pick(disks), "");
                let stops = |failed: &u32| {
                    let rest = layout(&pick(members & !failed), &pick(disks & !failed), "");
                    let rest = ServiceLayout {
                        members: whole.members,
                        disks: whole.disks.clone(),
                        ..rest
                    };
                    rest.margin(&settings).spare_domains.is_none()
                };
                let fewest = (0..64).filter(stops).map(u32::count_ones).min().unwrap();
                let spare = whole.margin(&settings).spare(DomainKind::Host);
                assert_eq!(spare, fewest - 1, "{members:b} {disks:b}");
            }
        }
    }
}
