//! The shape of a local cluster: how many metadata nodes, storage nodes and gateways it has.

use dfs_client::failure::Failure;
use dfs_core::settings::write_quorum;
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::types::unit::count;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

const METADATA_NODES_MAX: u16 = 7;
const STORAGE_NODES_MAX: u16 = 64;
const GATEWAYS_MAX: u16 = 16;
/// Number of replicas of each chunk, if there are enough storage nodes.
const REPLICATION: u8 = 3;

/// The validated numbers of nodes and hosts in a local cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    metadata: u16,
    storage: u16,
    gateways: u16,
    hosts: u16,
    /// True if the cluster encrypts its chunks and backups.
    is_encrypted: bool,
}

/// The numbers of nodes that a user requested.
///
/// For an absent number, an existing cluster keeps its value and a new one gets the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestedShape {
    /// Number of metadata nodes: 1, 3, 5 or 7.
    pub metadata: Option<u16>,
    /// Number of storage nodes.
    pub storage: Option<u16>,
    /// Number of S3 gateways; a cluster can get more later.
    pub gateways: Option<u16>,
    /// Number of hosts.
    pub hosts: Option<u16>,
    /// True if the cluster must be encrypted. An existing cluster stays encrypted without it.
    pub is_encrypted: bool,
}

impl RequestedShape {
    /// Fills in the absent numbers from `other`, and validates the result.
    pub fn or(self, other: Shape) -> Result<Shape, Failure> {
        Shape::new(self.metadata.unwrap_or(other.metadata), self.storage.unwrap_or(other.storage))?
            .with_encryption(self.is_encrypted || other.is_encrypted)
            .with_gateways(self.gateways.unwrap_or(other.gateways))?
            .with_hosts(self.hosts.unwrap_or(other.hosts))
    }
}

impl Shape {
    /// Describes a cluster with these numbers of nodes, one host and no gateway.
    ///
    /// Fails if a number is out of range, or if the number of metadata nodes is even.
    pub fn new(metadata: u16, storage: u16) -> Result<Shape, Failure> {
        let usage_error = |message: String, hint: String| Err(Failure::usage(message).hint(hint));
        match (metadata, storage) {
            (0, _) => usage_error(
                "a cluster needs a metadata node".to_owned(),
                "use -m 1, or -m 3 to survive the failure of one".to_owned(),
            ),
            (many, _) if many > METADATA_NODES_MAX => usage_error(
                format!("{many} metadata nodes are too many"),
                format!("use -m 1, 3, 5 or {METADATA_NODES_MAX}"),
            ),
            (even, _) if even % 2 == 0 => usage_error(
                format!("{even} metadata nodes survive no more failures than {}", even - 1),
                format!("use -m {} or -m {}", even - 1, even + 1),
            ),
            (_, 0) => usage_error(
                "a cluster needs a storage node".to_owned(),
                "use -s 1 or more".to_owned(),
            ),
            (_, many) if many > STORAGE_NODES_MAX => usage_error(
                format!("{many} storage nodes are too many for one machine"),
                format!("use at most -s {STORAGE_NODES_MAX}"),
            ),
            _ => Ok(Shape { metadata, storage, gateways: 0, hosts: 1, is_encrypted: false }),
        }
    }

    /// Sets the number of gateways. Fails if there are too many.
    pub fn with_gateways(self, gateways: u16) -> Result<Shape, Failure> {
        if gateways > GATEWAYS_MAX {
            return Err(Failure::usage(format_args!(
                "{gateways} gateways are too many for one machine"
            ))
            .hint(format_args!("use at most -g {GATEWAYS_MAX}")));
        }
        Ok(Shape { gateways, ..self })
    }

    /// Sets the number of hosts. Fails unless each host gets a storage node.
    pub fn with_hosts(self, hosts: u16) -> Result<Shape, Failure> {
        if (1..=self.storage).contains(&hosts) {
            return Ok(Shape { hosts, ..self });
        }
        Err(Failure::usage(format_args!(
            "{} storage nodes cannot be on {hosts} hosts",
            self.storage
        ))
        .hint("give each host a storage node, as in --hosts 4 -s 8"))
    }

    /// Sets whether the cluster encrypts its chunks and backups.
    #[must_use]
    pub fn with_encryption(self, is_encrypted: bool) -> Shape {
        Shape { is_encrypted, ..self }
    }

    /// Returns true if the cluster encrypts its chunks and backups.
    pub fn is_encrypted(self) -> bool {
        self.is_encrypted
    }

    /// Returns the number of hosts.
    pub fn hosts(self) -> u16 {
        self.hosts
    }

    /// Returns the number of a node's host, counting from 1.
    ///
    /// Metadata nodes are spread round-robin, and storage nodes in consecutive blocks. All gateways
    /// run on the first host.
    pub fn host_of(self, node: NodeName) -> u16 {
        let index = node.id.0 - 1;
        let hosts = u64::from(self.hosts);
        let host = match node.role {
            Role::Metadata => index % hosts,
            Role::Storage => index * hosts / u64::from(self.storage),
            _ => 0,
        };
        u16::try_from(host + 1).expect("it is one of the hosts")
    }

    /// Returns the name of a host. If there is only one host, its name is its address.
    pub fn host_name(self, host: u16) -> String {
        if self.hosts == 1 { Shape::host_address(host).to_string() } else { format!("h{host}") }
    }

    /// Returns the loopback address of a host: 127.0.0.1 for host 1, 127.0.0.2 for host 2, and so
    /// on.
    pub fn host_address(host: u16) -> IpAddr {
        Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + u32::from(host) - 1).into()
    }

    /// Returns the number of gateways.
    pub fn gateways(self) -> u16 {
        self.gateways
    }

    /// Returns the number of metadata nodes.
    pub fn metadata(self) -> u16 {
        self.metadata
    }

    /// Returns the number of storage nodes.
    pub fn storage(self) -> u16 {
        self.storage
    }

    /// Returns the names of all nodes, metadata nodes first and gateways last.
    pub fn names(self) -> impl Iterator<Item = NodeName> {
        let ids = |count: u16| (1..=u64::from(count)).map(NodeId);
        let gateways = ids(self.gateways).map(|id| NodeName { role: Role::Gateway, id });
        ids(self.metadata)
            .map(NodeName::metadata)
            .chain(ids(self.storage).map(NodeName::storage))
            .chain(gateways)
    }

    /// Returns the replication factor: three, or the number of storage nodes if that is less.
    pub fn replication(self) -> u8 {
        u8::try_from(self.storage).unwrap_or(REPLICATION).min(REPLICATION)
    }

    /// Returns the number of storage nodes that an upload needs.
    pub fn write_quorum(self) -> u16 {
        write_quorum(self.replication()).into()
    }
}

impl Default for Shape {
    fn default() -> Self {
        Shape { metadata: 3, storage: 3, gateways: 1, hosts: 1, is_encrypted: false }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} metadata and {} storage nodes", self.metadata, self.storage)?;
        if self.hosts > 1 {
            write!(f, " on {} hosts", self.hosts)?;
        }
        match self.gateways {
            0 => Ok(()),
            gateways => write!(f, ", and {}", count(gateways.into(), "S3 gateway", "S3 gateways")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::failure::FailureKind;

    #[test]
    fn shapes_that_make_no_sense_are_refused_with_the_fix() {
        for (metadata, storage, fix) in [
            (0, 3, "use -m 1"),
            (2, 3, "use -m 1 or -m 3"),
            (4, 3, "use -m 3 or -m 5"),
            (9, 3, "use -m 1, 3, 5 or 7"),
            (3, 0, "use -s 1"),
            (3, 65, "use at most -s 64"),
        ] {
            let failure = Shape::new(metadata, storage).unwrap_err();
            assert!(
                failure.hint.as_ref().is_some_and(|hint| hint.to_string().contains(fix)),
                "{failure}"
            );
        }
    }

    /// The node counts of a cluster determine its node names and its replication factor.
    #[test]
    fn a_shape_names_its_nodes_and_its_copies() {
        // `Shape::new` takes the numbers of metadata and storage nodes.
        let names: Vec<String> =
            Shape::new(1, 2).unwrap().names().map(|name| name.to_string()).collect();
        assert_eq!(names, ["metadata-1", "storage-1", "storage-2"]);

        let last = Shape::default().names().last().unwrap();
        assert_eq!(last.to_string(), "gateway-1");
        // The limit is 16 gateways.
        assert_eq!(Shape::default().with_gateways(17).unwrap_err().kind, FailureKind::Usage);

        let copies = [1, 2, 3, 5].map(|storage| Shape::new(1, storage).unwrap().replication());
        assert_eq!(copies, [1, 2, 3, 3]);
    }
}
