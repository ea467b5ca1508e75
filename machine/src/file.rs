//! `machine.toml`, which lists the nodes that a machine runs.
//!
//! It contains no secrets. Together with the recovery key, it is enough to restore the machine's
//! directory.

use super::label::DiskLabel;
use dfs_client::{Advice, advice};
use dfs_core::placement::class::DiskClass;
use dfs_core::types::id::{ClusterId, NodeName, Role};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::NodeAddress;
use dfs_transport::address::HostAddress;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// The setting for the space that a storage node keeps free.
pub const RESERVE: &str = "reserve_bytes";
/// The setting for the class of a storage node's disk.
const DISK_CLASS: &str = "disk_class";
/// The version of `machine.toml` and of the machine's directory.
pub const FORMAT: u32 = 1;

/// Returns the first lines of the file.
pub fn heading() -> Advice {
    advice!(
        "\
# What {} runs on this machine. {} changes the nodes.
# You can add the settings of {} to the tables `settings.metadata`, \
                           `settings.storage` and `settings.gateway`, and change
# zone and rack. They apply when the service restarts. Other comments are not kept.

",
        "serve",
        "disks",
        "node --help"
    )
}

/// The contents of `machine.toml`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MachineFile {
    /// The version of this file: [`FORMAT`]. Releases before 0.4.0 wrote none.
    pub format: u32,
    /// The cluster that the machine has joined.
    #[serde(with = "text")]
    pub cluster: ClusterId,
    /// The host's id, as in its certificate. It is 0 until the cluster assigns one.
    pub id: u64,
    /// The host's name, which is unique in the cluster.
    pub name: String,
    /// The host's zone, such as a room or a site. May be empty.
    #[serde(default)]
    pub zone: String,
    /// The host's rack within its zone. May be empty.
    #[serde(default)]
    pub rack: String,
    /// The address at which others reach the nodes.
    pub address: IpAddr,
    /// The address to which the nodes bind. Behind NAT, it differs from `address`.
    pub listen: IpAddr,
    /// The port for a metadata node. Storage nodes use the following ports.
    pub port: u16,
    /// The addresses of the metadata nodes. `serve` keeps them up to date.
    pub metadata: Vec<HostAddress>,
    /// The nodes that the service runs.
    #[serde(default)]
    pub nodes: Vec<MachineNode>,
    /// The settings of this machine's nodes, by role.
    #[serde(default)]
    pub settings: RoleTables,
}

/// One child process of the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MachineNode {
    /// The node's role and id.
    #[serde(with = "text")]
    pub name: NodeName,
    /// The node's port: TCP for a gateway, UDP otherwise.
    pub port: u16,
    /// The data directory; absent for a gateway. A relative path starts at the machine's directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<PathBuf>,
    /// Counts disk replacements and address changes. The service restarts the node when it changes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub replacements: u32,
    /// A [local](crate::local) node's home directory, relative to the machine's directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<PathBuf>,
    /// The class of a storage node's disk, if an operator has set it. Otherwise it is detected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<DiskClass>,
}

impl MachineNode {
    /// Creates a node's entry for `machine.toml`, and chooses its data directory.
    ///
    /// A node of a local test cluster keeps its data below `home`. Other nodes use `disk`, or by
    /// default a directory named after the node. A gateway has no data.
    pub fn new(
        name: NodeName,
        port: u16,
        disk: Option<PathBuf>,
        home: Option<PathBuf>,
    ) -> MachineNode {
        let data = match (name.role, &home) {
            (Role::Gateway, _) => None,
            (_, Some(home)) => Some(home.join(crate::local::DATA)),
            (_, None) => Some(disk.unwrap_or_else(|| name.to_string().into())),
        };
        MachineNode { name, port, data, replacements: 0, home, class: None }
    }
}

/// Settings for all nodes of a role. They override the values derived from [`MachineFile`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RoleTables {
    /// The settings of the metadata node.
    pub metadata: toml::Table,
    /// The settings of each storage node.
    pub storage: toml::Table,
    /// The settings of the S3 gateway.
    pub gateway: toml::Table,
}

impl MachineFile {
    /// Returns true if both files describe the same host. A machine that rejoins is a new host.
    pub fn is_same_host(&self, other: &MachineFile) -> bool {
        (self.cluster, self.id) == (other.cluster, other.id)
    }

    /// Returns the nodes that have this role.
    pub fn nodes_of(&self, role: Role) -> impl Iterator<Item = &MachineNode> {
        self.nodes.iter().filter(move |node| node.name.role == role)
    }

    /// Returns the address at which others reach a node.
    pub fn address_of(&self, node: &MachineNode) -> SocketAddr {
        (self.address, node.port).into()
    }

    /// Returns the label that the data directory of a node must have.
    pub fn label_of(&self, node: &MachineNode) -> DiskLabel {
        DiskLabel { node: node.name, cluster: self.cluster }
    }

    /// Returns the space that the storage nodes keep free, if it is set and valid.
    pub fn reserve(&self) -> Option<ByteCount> {
        let value = self.settings.storage.get(RESERVE)?;
        // The TOML value can be a string or an integer.
        value.as_str().map_or_else(|| value.to_string(), str::to_owned).trim().parse().ok()
    }

    /// Returns the class that the settings give a storage node, or `None` if the node detects it.
    pub fn configured_class(&self, node: &MachineNode) -> Option<DiskClass> {
        node.class.or_else(|| self.settings.storage.get(DISK_CLASS)?.as_str()?.trim().parse().ok())
    }

    /// Replaces the metadata nodes' IP addresses with those of `members`. Keeps host names.
    pub fn set_members(&mut self, members: &[NodeAddress]) {
        // Just after `set-address`, the cluster still has the old address of this machine's node.
        let is_derived = |node: &&MachineNode| {
            node.home.is_none() && !self.settings.metadata.contains_key("advertise")
        };
        let current = |member: &NodeAddress| {
            let own = self
                .nodes_of(Role::Metadata)
                .filter(is_derived)
                .find(|node| node.name.id == member.node);
            NodeAddress {
                address: own.map_or(member.address, |node| self.address_of(node)),
                ..*member
            }
        };
        let members = Vec::from_iter(members.iter().map(current));
        HostAddress::follow(&mut self.metadata, &members);
    }

    /// Returns a node's complete settings. Relative paths start at the machine's directory.
    pub fn settings_of(&self, node: &MachineNode) -> toml::Table {
        let mut table = toml::Table::new();
        let mut set = |key: &str, value: String| table.insert(key.to_owned(), value.into());

        set("node", node.name.id.to_string());
        set("listen", SocketAddr::new(self.listen, node.port).to_string());
        set("ca", "ca.pem".to_owned());
        set("certificate", format!("{}.pem", node.name));
        set("key", format!("{}.key", node.name));
        set(
            "metadata",
            self.metadata.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
        );
        if let Some(data) = &node.data {
            set("data", data.display().to_string());
            set("advertise", self.address_of(node).to_string());
        }

        // Add the operator's settings for this role last, so that they override the values above.
        let role_settings = match node.name.role {
            Role::Metadata => &self.settings.metadata,
            Role::Storage => {
                for (key, name) in
                    [("zone", &self.zone), ("rack", &self.rack), ("host", &self.name)]
                {
                    if !name.is_empty() {
                        set(key, name.clone());
                    }
                }
                &self.settings.storage
            }
            _ => &self.settings.gateway,
        };
        table.extend(role_settings.clone());
        if let Some(class) = node.class {
            table.insert(DISK_CLASS.to_owned(), class.to_string().into());
        }

        // If `metrics_listen` is a bare IP address, add the node's own port number, because the
        // nodes of a role cannot share a port. Skip gateways, which use that TCP port for S3.
        if node.name.role != Role::Gateway
            && let Some(metrics) = table.get_mut("metrics_listen")
            && let Some(address) = metrics.as_str().and_then(|text| text.parse().ok())
        {
            *metrics = SocketAddr::new(address, node.port).to_string().into();
        }
        table
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// Serialises a value through `Display` and `FromStr`, for `#[serde(with)]`.
pub(super) mod text {
    use serde::{Deserialize, Deserializer, Serializer, de};
    use std::fmt::Display;
    use std::str::FromStr;

    pub fn serialize<S: Serializer>(
        value: &impl Display,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_nodes::settings::{
        GatewaySettings, MetricsListen, NodeSettings, SettingsFile, Sources,
    };
    use std::path::Path;

    /// The example `machine.toml` in the documentation yields valid settings for all its nodes.
    ///
    /// It describes the host `oak` in the zone `east`, with a gateway on port 9000.
    #[test]
    fn the_example_gives_each_node_valid_settings() {
        let file: MachineFile =
            toml::from_str(include_str!("../../docs/examples/machine.toml")).unwrap();
        assert_eq!(toml::from_str(&toml::to_string(&file).unwrap()).ok().as_ref(), Some(&file));

        for node in &file.nodes {
            let text = file.settings_of(node).to_string();
            let sources = Sources {
                file: Some(SettingsFile { path: Path::new("/m/machine.toml"), text: &text }),
                ..Sources::default()
            };
            if node.name.role == Role::Gateway {
                assert_eq!(
                    GatewaySettings::load(&sources).unwrap().listen,
                    "0.0.0.0:9000".parse().unwrap()
                );
                continue;
            }

            let settings = NodeSettings::load(node.name.role, &sources).unwrap();
            assert_eq!(
                (settings.name(), settings.advertise),
                (node.name, Some(file.address_of(node)))
            );
            assert_eq!(settings.metrics_listen, MetricsListen::At(file.address_of(node)));
            assert_eq!(settings.data, Path::new("/m").join(node.data.as_ref().unwrap()));
            assert_eq!(
                settings.location.to_string(),
                if node.name.role == Role::Storage { "east/oak" } else { "" }
            );
        }
    }

    #[test]
    fn the_cluster_cannot_bring_back_the_old_address_of_an_own_node() {
        let mut file: MachineFile =
            toml::from_str(include_str!("../../docs/examples/machine.toml")).unwrap();
        let node = file.nodes_of(Role::Metadata).next().unwrap().clone();

        file.set_members(&[NodeAddress {
            node: node.name.id,
            address: "127.0.0.1:7001".parse().unwrap(),
        }]);
        assert!(file.metadata.contains(&file.address_of(&node).into()), "{:?}", file.metadata);
    }
}
