//! Adds nodes to a machine, for `init`, `join` and `disks add`.
//!
//! An enrolment checks the disks and ports, generates keys, gets certificates for them, and writes
//! the machine's files.
//!
//! Each key is stored as `joining-ROLE-N.key` before it is sent. An interrupted command therefore
//! sends the same keys when it runs again, and gets the same node ids without using up its
//! invitation.

use super::directory::{HOST, MachineDirectory, PENDING};
use super::disk::{NamedPath, NewDirectory};
use super::file::{FORMAT, MachineFile, MachineNode, RESERVE, RoleTables};
use super::network;
use crate::encryption::{self, Exposure};
use crate::local::LocalPlace;
use crate::mount_point;
use dfs_client::failure::Failure;
use dfs_client::{Client, ClientError, ShellCommand};
use dfs_core::limit::JOINED_NODES_MAX;
use dfs_core::model::numbered_host_name;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::location::Location;
use dfs_core::types::id::{ClusterId, NodeId, NodeName, Role};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{JoinRefusal, Joined};
use dfs_transport::address::HostAddress;
use dfs_transport::key::OwnPrivateKey;
use dfs_transport::world::World;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// The options that describe a machine when it first joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostOptions {
    /// Address at which others reach this machine.
    pub address: Option<IpAddr>,
    /// UDP port for a metadata node. The storage nodes get the following ports.
    pub port: Option<u16>,
    /// Name of this machine in the cluster.
    pub name: Option<String>,
    /// Zone of this machine, such as a room or a site. Replicas are spread over zones first.
    pub zone: Option<String>,
    /// Rack of this machine in its zone.
    pub rack: Option<String>,
    /// Space to keep free on each disk.
    pub reserve_bytes: Option<ByteCount>,
}

/// Which checks of new nodes are skipped.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waivers {
    /// Allows several data directories on one disk, and on the system disk.
    pub same_disk: bool,
    /// Skips the check that the metadata leader can reach the new nodes' ports.
    pub closed_ports: bool,
}

/// Checks the name of a host, a rack or a zone.
pub fn domain_name(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && Location::is_name(text);
    if is_valid {
        Ok(text.to_owned())
    } else {
        Err("a name can contain up to 63 letters, digits and -_.:")
    }
}

impl HostOptions {
    /// Builds the `machine.toml` of a new machine, without any nodes.
    ///
    /// The machine's address defaults to the one from which it reaches the metadata node `peer`.
    pub async fn describe(
        &self,
        world: &World,
        cluster: ClusterId,
        metadata: Vec<HostAddress>,
        peer: Option<SocketAddr>,
    ) -> Result<MachineFile, Failure> {
        let address = match self.address {
            Some(address) => network::check_address(address).map(|()| address)?,
            None => network::own_address(peer).await?,
        };
        let host_name =
            || domain_name(nix::unistd::gethostname().ok()?.to_str()?.split('.').next()?).ok();
        let reserve =
            self.reserve_bytes.map(|bytes| (RESERVE.to_owned(), bytes.0.to_string().into()));

        Ok(MachineFile {
            format: FORMAT,
            cluster,
            // The cluster assigns the real id when the machine joins.
            id: 0,
            name: self.name.clone().or_else(host_name).unwrap_or_else(|| HOST.to_owned()),
            zone: self.zone.clone().unwrap_or_default(),
            rack: self.rack.clone().unwrap_or_default(),
            address,
            listen: network::listen_address(world, address),
            port: self.port.unwrap_or(network::PORT_DEFAULT),
            metadata,
            nodes: Vec::new(),
            settings: RoleTables {
                storage: reserve.into_iter().collect(),
                ..RoleTables::default()
            },
        })
    }

    /// Fails if an option differs from the value with which the machine joined.
    pub fn check_same(&self, file: &MachineFile) -> Result<(), Failure> {
        // The requested name may have been taken when the machine joined.
        let is_own_name = |name: &str| {
            file.name == name || file.name == numbered_host_name(name, NodeId(file.id))
        };
        let options = [
            ("--address", self.address.is_some_and(|address| address != file.address)),
            ("--port", self.port.is_some_and(|port| port != file.port)),
            ("--name", self.name.as_ref().is_some_and(|name| !is_own_name(name))),
            ("--zone", self.zone.as_ref().is_some_and(|zone| *zone != file.zone)),
            ("--rack", self.rack.as_ref().is_some_and(|rack| *rack != file.rack)),
            (
                "--reserve-bytes",
                self.reserve_bytes.is_some_and(|bytes| Some(bytes) != file.reserve()),
            ),
        ];

        let Some((option, _)) = options.into_iter().find(|(_, differs)| *differs) else {
            return Ok(());
        };
        Err(Failure::usage(format_args!("this machine joined with a different {option}"))
            .hint("omit the option; the current value is in machine.toml"))
    }
}

/// Returns true if `refusal` means that a key left by an interrupted command is unusable.
///
/// Either the key's host or node was removed or revoked since, or the machine left and now joins as
/// another host.
fn is_obsolete_key_pair(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::Revoked | Refusal::NodeRemoved | Refusal::Join(JoinRefusal::KeyInUse)
    )
}

/// Returns the first `count` ports above the machine's port that none of its nodes uses.
fn free_ports(file: &MachineFile, count: usize) -> Result<Vec<u16>, Failure> {
    let is_free = |port: &u16| file.nodes.iter().all(|node| node.port != *port);
    let ports: Vec<u16> = (file.port..=u16::MAX).skip(1).filter(is_free).take(count).collect();
    if ports.len() < count {
        return Err(Failure::usage(format_args!(
            "too few ports above {} are free for the new disks",
            file.port
        ))
        .hint("lower `port` in machine.toml"));
    }
    Ok(ports)
}

/// A node to which the cluster has not assigned an id yet.
#[derive(Clone, Debug)]
struct NewNode {
    role: Role,
    port: u16,
    /// The directory of a storage node.
    disk: Option<NewDirectory>,
    /// The node's home directory, if it belongs to a local cluster.
    home: Option<PathBuf>,
}

/// The nodes that a command adds to a machine. Nothing is changed before [`Enrolment::complete`].
pub(crate) struct Enrolment<'d> {
    pub directory: &'d MachineDirectory,
    pub file: MachineFile,
    nodes: Vec<NewNode>,
    /// Warnings that are shown after the nodes have been added.
    warnings: Vec<String>,
    /// A new disk that holds keys without `--same-disk`, which an encrypted cluster refuses.
    exposure: Option<Exposure>,
}

impl<'d> Enrolment<'d> {
    pub fn new(directory: &'d MachineDirectory, file: MachineFile) -> Enrolment<'d> {
        Enrolment { directory, file, nodes: Vec::new(), warnings: Vec::new(), exposure: None }
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Adds a metadata node or a gateway.
    pub fn add(&mut self, role: Role, port: u16) {
        self.nodes.push(NewNode { role, port, disk: None, home: None });
    }

    /// Plans the nodes of a local test cluster, skipping any that the machine already has.
    pub fn add_local(&mut self, places: &[LocalPlace]) {
        for place in places {
            let exists = self.file.nodes.iter().any(|node| node.home.as_ref() == Some(&place.home));
            if !exists {
                self.nodes.push(NewNode {
                    role: place.role,
                    port: place.port,
                    disk: None,
                    home: Some(place.home.clone()),
                });
            }
        }
    }

    /// Returns the `machine.toml` entry that the first new node would have under `name`.
    pub fn first(&self, name: NodeName) -> MachineNode {
        MachineNode::new(name, self.nodes[0].port, None, self.nodes[0].home.clone())
    }

    /// Plans a storage node, with an unused port, for each directory that has no node yet.
    ///
    /// Each directory must be empty and large enough. Unless `same_disk` is set, it must also be on
    /// a mounted disk that no other storage node uses.
    pub fn add_disks(&mut self, paths: &[NamedPath], same_disk: bool) -> Result<(), Failure> {
        let existing_paths: Vec<PathBuf> = self
            .file
            .nodes_of(Role::Storage)
            .filter_map(|node| self.directory.data_of(node))
            .collect();
        let mut new_disks = paths
            .iter()
            .map(|path| NewDirectory::named(path, self.directory))
            .collect::<Result<Vec<_>, _>>()?;
        new_disks.retain(|disk| existing_paths.iter().all(|path| path != disk.path()));
        if new_disks.len() >= JOINED_NODES_MAX {
            return Err(Failure::usage(format_args!(
                "a single command must add fewer than {JOINED_NODES_MAX} disks"
            )));
        }

        for (index, disk) in new_disks.iter().enumerate() {
            disk.check_empty()?;
            disk.check_separate(&new_disks[..index], &existing_paths, same_disk)?;
            if !same_disk {
                self.warnings.extend(mount_point::check(self.directory, disk.path())?);
            }
            self.warnings.extend(disk.check_space(self.file.reserve())?);
        }

        if !same_disk {
            let data: Vec<_> = new_disks.iter().map(|disk| disk.path().to_owned()).collect();
            let keys = encryption::key_directories(self.directory, &self.file);
            self.exposure = encryption::exposures(self.directory, &data, &keys).pop();
        }

        let ports = free_ports(&self.file, new_disks.len())?;
        for (disk, port) in new_disks.into_iter().zip(ports) {
            self.nodes.push(NewNode { role: Role::Storage, port, disk: Some(disk), home: None });
        }
        Ok(())
    }

    /// Returns the directories of the new storage nodes.
    pub fn disks(&self) -> Vec<PathBuf> {
        self.nodes.iter().filter_map(|node| Some(node.disk.as_ref()?.path().to_owned())).collect()
    }

    /// Returns the new nodes' UDP ports that need checking.
    ///
    /// Omits the nodes of a local cluster, which chooses its own ports and tolerates a node whose
    /// port is in use.
    fn udp_ports(&self) -> Vec<(Role, u16)> {
        self.nodes
            .iter()
            .filter(|node| node.role != Role::Gateway && node.home.is_none())
            .map(|node| (node.role, node.port))
            .collect()
    }

    /// Checks that no other program uses the new nodes' ports.
    pub fn check_free(&self, world: &World) -> Result<(), Failure> {
        for (_, port) in self.udp_ports() {
            network::bind(world, &self.file, port)?;
        }
        Ok(())
    }

    /// Checks that the new nodes can run.
    ///
    /// Their ports must be free and reachable from the metadata leader, and this build must support
    /// the cluster's format level.
    pub async fn check_nodes(
        &self,
        world: &World,
        client: &Client,
        waivers: Waivers,
    ) -> Result<(), Failure> {
        self.check_free(world)?;

        // Check the format level if a metadata or storage node is added; only those have UDP ports.
        // A gateway is just a client, and works even with the previous release.
        if !self.udp_ports().is_empty() {
            // A probe without addresses tests nothing, but its reply has the cluster's format
            // level.
            let level = client.joining().probe(Vec::new()).await?.level;
            let unsupported_level =
                |error| Failure::refused(format_args!("cannot add nodes to the cluster: {error}"));
            self.directory.program.build.levels.check(level).map_err(unsupported_level)?;
        }

        if waivers.closed_ports || self.udp_ports().is_empty() {
            return Ok(());
        }
        let closed_ports =
            network::closed_ports(world, client, &self.file, &self.udp_ports()).await?;
        if closed_ports.is_empty() {
            return Ok(());
        }

        let ports = network::port_list(closed_ports);
        let address = self.file.address;

        // If this machine sends from a different address than it advertises, suspect the advertised
        // address before the firewall.
        if let Some(source) = network::unadvertised_source_address(&self.file).await {
            // A machine that has not joined yet has the id 0.
            let fix = if self.file.id == 0 {
                format!("use {}", ShellCommand::of_option("--address", source.to_string()))
            } else {
                format!("run `{}`", ShellCommand::dfs("set-address").operand(source.to_string()))
            };
            let message = format!(
                "the cluster cannot reach {address}; this machine reaches it from {source}"
            );
            return Err(Failure::unavailable(message).hint(fix));
        }

        Err(Failure::unavailable(format_args!("the cluster cannot reach UDP {ports} at {address}"))
            .hint(
                "open the ports in the firewall, or specify the correct --address; --no-port-check \
             skips this check",
            ))
    }

    /// Returns the file stem under which a new node's key is stored until the node has an id.
    pub fn pending_name(role: Role, index: usize) -> String {
        format!("{PENDING}{role}-{}", index + 1)
    }

    /// Loads the key `name`, or generates and stores one and adds `name` to `generated_names`.
    fn key(
        &self,
        world: &World,
        name: String,
        generated_names: &mut Vec<String>,
    ) -> Result<OwnPrivateKey, Failure> {
        // Reuse a key that an interrupted command stored, unless a node already has it. That
        // happens if the command added the node, but exited before deleting the temporary key file.
        let is_used = |key| {
            self.file.nodes.iter().any(|node| {
                self.directory.key(node.name).is_ok_and(|node_key| node_key == Some(key))
            })
        };
        if let Some(key) = self.directory.key(&name)?.filter(|key| !is_used(*key)) {
            return Ok(key);
        }

        let key = OwnPrivateKey::generate(world);
        self.directory.write_private_key(&name, key)?;
        generated_names.push(name);
        Ok(key)
    }

    /// Returns the temporary key file names of the new nodes, such as `joining-storage-1`.
    ///
    /// The nodes have no ids yet, so they are numbered within each role.
    fn pending_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let index_in_role =
                self.nodes[..index].iter().filter(|other| other.role == node.role).count();
            names.push(Enrolment::pending_name(node.role, index_in_role));
        }
        names
    }

    /// Asks the cluster to certify the keys of the host and its new nodes, generating missing ones.
    ///
    /// Returns the cluster's reply, and the keys of the new nodes.
    async fn send_public_keys(
        &self,
        world: &World,
        client: &Client,
    ) -> Result<(Joined, Vec<(Role, OwnPrivateKey)>), Failure> {
        let is_new_machine = self.directory.find()?.is_none();
        let mut may_retry = true;

        loop {
            let mut generated_names = Vec::new();
            let mut keys = Vec::new();
            let host_key = self.key(world, HOST.to_owned(), &mut generated_names)?;
            for (node, name) in self.nodes.iter().zip(self.pending_names()) {
                keys.push((node.role, self.key(world, name, &mut generated_names)?));
            }

            match client.joining().join(host_key, &self.file.name, &keys).await {
                // Discard the obsolete keys of an interrupted command, and retry once with new
                // ones.
                Err(ClientError::Refused(refusal))
                    if may_retry && is_obsolete_key_pair(&refusal) =>
                {
                    may_retry = false;
                    // A machine that has already joined keeps its host key.
                    if is_new_machine {
                        self.directory.remove_identity(HOST)?;
                    }
                    for name in self.pending_names() {
                        self.directory.remove_identity(name)?;
                    }
                }
                // Delete the new keys only after a definite refusal. After any other error, the
                // cluster may have accepted them.
                Err(error @ ClientError::Refused(Refusal::Join(_))) => {
                    for name in &generated_names {
                        let _ = self.directory.remove_identity(name);
                    }
                    return Err(error.into());
                }
                reply => return Ok((reply?, keys)),
            }
        }
    }

    /// Registers the planned nodes with the cluster, and sets them up on this machine.
    ///
    /// Writes their keys and certificates, and prepares their data directories. Returns the new
    /// `machine.toml`.
    pub async fn complete(self, world: &World, client: &Client) -> Result<MachineFile, Failure> {
        let (reply, keys) = self.send_public_keys(world, client).await?;
        let pending_names = self.pending_names();
        let Enrolment { directory, mut file, nodes, mut warnings, exposure } = self;

        // Only the reply tells a joining machine that the cluster is encrypted. The pending keys
        // stay, so a corrected command can use the same invitation.
        if let Some(exposure) = exposure.filter(|_| reply.is_encrypted) {
            return Err(exposure.refusal());
        }

        // The first certificate is the host's. The nodes' certificates follow in the order of their
        // keys.
        let wrong_name =
            || Failure::from(ClientError::InvalidReply("a certificate has the wrong name"));
        let (host, chain) = &reply.certificates[0];
        file.id = host.name.parse().map_err(|_| wrong_name())?;
        file.name = host.host.clone().ok_or_else(wrong_name)?;
        file.cluster = reply.cluster;
        file.set_members(&reply.members);

        directory.write_certificate("ca", &[client.joining().credentials().root().to_vec()])?;
        directory.write_certificate(HOST, chain)?;

        for ((node, (_, key)), (holder, chain)) in
            nodes.into_iter().zip(keys).zip(&reply.certificates[1..])
        {
            let name =
                holder.node().filter(|name| name.role == node.role).ok_or_else(wrong_name)?;
            directory.write_private_key(name, key)?;
            directory.write_certificate(name, chain)?;

            let NewNode { port, disk, home, .. } = node;
            let node = MachineNode::new(
                name,
                port,
                disk.as_ref().map(|disk| disk.path().to_owned()),
                home,
            );
            if let Some(data) = directory.data_of(&node) {
                let disk = match disk {
                    Some(disk) => disk,
                    None => NewDirectory::of_service(&data, directory)?,
                };
                disk.prepare(file.label_of(&node))?;
            }
            file.nodes.push(node);
        }

        // Writing `machine.toml` commits the enrolment. Until then, a repeated command needs the
        // pending keys.
        directory.write(&file)?;
        for name in &pending_names {
            directory.remove_identity(name)?;
        }

        if reply.is_encrypted {
            warnings.extend(encryption::unprotected_disks(directory, &file));
        }
        for warning in &warnings {
            directory.note(format_args!("warning: {warning}"));
        }
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> MachineFile {
        toml::from_str(include_str!("../../docs/examples/machine.toml")).unwrap()
    }

    #[test]
    fn disks_are_refused_if_the_ports_run_out() {
        // `ports(port, count)` asks for `count` free ports above the machine's base `port`.
        let ports = |port, count| free_ports(&MachineFile { port, ..example() }, count).ok();

        assert_eq!(ports(u16::MAX - 1, 1), Some(vec![u16::MAX]));
        assert_eq!(ports(u16::MAX - 1, 2), None);
        assert_eq!(ports(u16::MAX, 1), None);
    }

    #[test]
    fn a_name_matches_only_itself_or_its_numbered_form() {
        // Tests whether `--name option` is accepted on a machine that joined as `name`, with the
        // host id 7. The cluster makes a duplicate name unique by cutting it to 40 characters and
        // appending that id.
        let is_same = |option: &str, name: &str| {
            let options = HostOptions { name: Some(option.to_owned()), ..HostOptions::default() };
            options.check_same(&MachineFile { id: 7, name: name.to_owned(), ..example() }).is_ok()
        };

        assert!(is_same("oak", "oak"));
        assert!(is_same("oak", "oak-7"));
        assert!(is_same(&"a".repeat(50), &format!("{}-7", "a".repeat(40))));
        assert!(!is_same("oak", "oakland"));
        assert!(!is_same("oak", "oak-8"));
    }
}
