//! Adds nodes to a machine, for `init`, `join` and `disks add`: checks, draws keys, gets their certificates, and writes the files.
//!
//! The keys are stored before they are sent, as `joining-ROLE-N.key`. So a command that is interrupted and repeated sends the same ones, and gets
//! the same numbers without using up its invitation.

use super::directory::{HOST, MachineDirectory, PENDING};
use super::disk::{NamedPath, NewDirectory};
use super::file::{MachineFile, MachineNode, RESERVE, RoleTables};
use super::network;
use crate::local::LocalPlace;
use crate::mount_point;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{Client, ClientError};
use dfs_core::id::NodeName;
use dfs_core::id::{ClusterId, Role};
use dfs_core::limit::JOINED_NODES_MAX;
use dfs_core::location::Location;
use dfs_core::refusal::Refusal;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{JoinRefusal, Joined};
use dfs_transport::address::HostAddress;
use dfs_transport::key::OwnKey;
use dfs_transport::world::World;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// The options that describe a machine when it first joins.
#[derive(Clone, Debug, Default)]
pub struct HostOptions {
    /// Address at which others reach this machine.
    pub address: Option<IpAddr>,
    /// UDP port for a metadata node; each disk gets one of the next.
    pub port: Option<u16>,
    /// Name of this machine in the cluster.
    pub name: Option<String>,
    /// Zone of this machine, such as a room or a site; copies are spread over zones first.
    pub zone: Option<String>,
    /// Rack of this machine in its zone.
    pub rack: Option<String>,
    /// Space to keep free on each disk.
    pub reserve_bytes: Option<ByteCount>,
}

/// Which checks of new nodes are skipped.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waivers {
    /// Several directories may be on one disk, which may be that of the system.
    pub same_disk: bool,
    /// The metadata leader need not reach the new ports.
    pub closed_ports: bool,
}

/// Checks the name of a host, a rack or a zone.
pub fn domain_name(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && Location::is_name(text);
    is_valid.then(|| text.to_owned()).ok_or("a name has up to 63 letters, digits and -_.:")
}

impl HostOptions {
    /// Describes a new machine without nodes. `peer` is a metadata node of the cluster.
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
        let host_name = || domain_name(nix::unistd::gethostname().ok()?.to_str()?.split('.').next()?).ok();
        let reserve = self.reserve_bytes.map(|bytes| (RESERVE.to_owned(), bytes.0.to_string().into()));
        Ok(MachineFile {
            cluster,
            id: 0,
            name: self.name.clone().or_else(host_name).unwrap_or_else(|| HOST.to_owned()),
            zone: self.zone.clone().unwrap_or_default(),
            rack: self.rack.clone().unwrap_or_default(),
            address,
            listen: network::listen_address(world, address),
            port: self.port.unwrap_or(network::PORT_DEFAULT),
            metadata,
            nodes: Vec::new(),
            settings: RoleTables { storage: reserve.into_iter().collect(), ..RoleTables::default() },
        })
    }

    /// Fails if an option contradicts how the machine has joined.
    pub fn check_same(&self, file: &MachineFile) -> Result<(), Failure> {
        let options = [
            ("--address", self.address.is_some_and(|address| address != file.address)),
            ("--port", self.port.is_some_and(|port| port != file.port)),
            ("--name", self.name.as_ref().is_some_and(|name| !file.name.starts_with(name))),
            ("--zone", self.zone.as_ref().is_some_and(|zone| *zone != file.zone)),
            ("--rack", self.rack.as_ref().is_some_and(|rack| *rack != file.rack)),
            ("--reserve-bytes", self.reserve_bytes.is_some_and(|bytes| Some(bytes) != file.reserve())),
        ];
        let Some((option, _)) = options.into_iter().find(|(_, differs)| *differs) else { return Ok(()) };
        Err(Failure::new(FailureKind::Usage, format_args!("this machine has joined with another {option}"))
            .hint("leave the option out; machine.toml has the present value"))
    }
}

/// Returns true if the cluster refuses a key that an interrupted command has left: its host or node was removed or revoked since, or the
/// machine has left and now joins as another host.
fn is_obsolete_key(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Revoked | Refusal::NodeRemoved | Refusal::Join(JoinRefusal::KeyInUse))
}

/// A node that has no number yet.
#[derive(Clone, Debug)]
struct NewNode {
    role: Role,
    port: u16,
    /// The directory of a storage node.
    disk: Option<NewDirectory>,
    /// The directory of a node of a local cluster.
    home: Option<PathBuf>,
}

/// The nodes that a command adds to a machine. Nothing is changed before [`Enrolment::complete`].
pub(crate) struct Enrolment<'d> {
    pub directory: &'d MachineDirectory,
    pub file: MachineFile,
    nodes: Vec<NewNode>,
    /// Warnings that are shown after the nodes have been added.
    warnings: Vec<String>,
}

impl<'d> Enrolment<'d> {
    pub fn new(directory: &'d MachineDirectory, file: MachineFile) -> Enrolment<'d> {
        Enrolment { directory, file, nodes: Vec::new(), warnings: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Adds a metadata node or a gateway.
    pub fn add(&mut self, role: Role, port: u16) {
        self.nodes.push(NewNode { role, port, disk: None, home: None });
    }

    /// Adds those nodes of a local cluster that the machine lacks.
    pub fn add_local(&mut self, places: &[LocalPlace]) {
        let new =
            places.iter().filter(|place| self.file.nodes.iter().all(|node| node.home.as_ref() != Some(&place.home)));
        self.nodes.extend(new.cloned().map(|LocalPlace { role, port, home }| NewNode {
            role,
            port,
            disk: None,
            home: Some(home),
        }));
    }

    /// Describes the first new node, if it gets this name.
    pub fn first(&self, name: NodeName) -> MachineNode {
        MachineNode::new(name, self.nodes[0].port, None, self.nodes[0].home.clone())
    }

    /// Adds a storage node for each of these directories that has none yet.
    pub fn add_disks(&mut self, paths: &[NamedPath], same_disk: bool) -> Result<(), Failure> {
        let present: Vec<PathBuf> =
            self.file.nodes_of(Role::Storage).filter_map(|node| self.directory.data_of(node)).collect();
        let mut new =
            paths.iter().map(|path| NewDirectory::named(path, self.directory)).collect::<Result<Vec<_>, _>>()?;
        new.retain(|disk| present.iter().all(|path| path != disk.path()));
        if new.len() >= JOINED_NODES_MAX {
            return Err(Failure::new(
                FailureKind::Usage,
                format_args!("one command adds fewer than {JOINED_NODES_MAX} disks"),
            ));
        }
        for (place, disk) in new.iter().enumerate() {
            disk.check_empty()?;
            disk.check_apart(&new[..place], &present, same_disk)?;
            if !same_disk {
                self.warnings.extend(mount_point::check(self.directory, disk.path())?);
            }
            self.warnings.extend(disk.check_space(self.file.reserve())?);
        }
        let taken: Vec<u16> = self.file.nodes.iter().map(|node| node.port).collect();
        let free = (self.file.port + 1..=u16::MAX).filter(|port| !taken.contains(port));
        self.nodes.extend(new.into_iter().zip(free).map(|(disk, port)| NewNode {
            role: Role::Storage,
            port,
            disk: Some(disk),
            home: None,
        }));
        Ok(())
    }

    /// Returns the ports to check. A local cluster has chosen its own, and works without a node whose port is taken.
    fn udp_ports(&self) -> Vec<(Role, u16)> {
        self.nodes
            .iter()
            .filter(|node| node.role != Role::Gateway && node.home.is_none())
            .map(|node| (node.role, node.port))
            .collect()
    }

    /// Checks that no other program has the ports.
    pub fn check_free(&self, world: &World) -> Result<(), Failure> {
        self.udp_ports().into_iter().try_for_each(|(_, port)| network::bind(world, &self.file, port).map(drop))
    }

    /// Checks that the new nodes can run: their ports are free, this build has the format level of the cluster, and the metadata leader
    /// can reach them.
    pub async fn check_nodes(&self, world: &World, client: &Client, waivers: Waivers) -> Result<(), Failure> {
        self.check_free(world)?;
        // A gateway is a client, and those of the release before keep working.
        if !self.udp_ports().is_empty() {
            let level = client.joining().probe(Vec::new()).await?.level;
            let unfit =
                |error| Failure::new(FailureKind::Refused, format_args!("cannot add nodes to the cluster: {error}"));
            self.directory.program.build.levels.check(level).map_err(unfit)?;
        }
        if waivers.closed_ports || self.udp_ports().is_empty() {
            return Ok(());
        }
        let closed = network::closed_ports(world, client, &self.file, &self.udp_ports()).await?;
        if closed.is_empty() {
            return Ok(());
        }
        let (ports, address) = (network::port_list(closed), self.file.address);
        if let Some(source) = network::other_source(&self.file).await {
            let fix = if self.file.id == 0 {
                format!("give --address {source}")
            } else {
                format!("run `dfs-cli set-address {source}`")
            };
            let message = format!("the cluster cannot reach {address}; this machine reaches it from {source}");
            return Err(Failure::new(FailureKind::Unavailable, message).hint(fix));
        }
        Err(Failure::new(FailureKind::Unavailable, format_args!("the cluster cannot reach UDP {ports} at {address}"))
            .hint("open the ports in the firewall, or give the right --address; --no-port-check goes on anyway"))
    }

    /// Returns the name under which the key of a new node is stored until it has a number.
    pub fn pending_name(role: Role, place: usize) -> String {
        format!("{PENDING}{role}-{}", place + 1)
    }

    /// Returns the stored key with this name, or stores a new one and adds its name to `drawn`.
    fn key(&self, world: &World, name: String, drawn: &mut Vec<String>) -> Result<OwnKey, Failure> {
        // An earlier command may have ended just before it removed the copy of a node's key.
        let is_used =
            |key| self.file.nodes.iter().any(|node| self.directory.key(node.name).is_ok_and(|own| own == Some(key)));
        if let Some(key) = self.directory.key(&name)?.filter(|key| !is_used(*key)) {
            return Ok(key);
        }
        let key = OwnKey::generate(world);
        self.directory.write_key(&name, key)?;
        drawn.push(name);
        Ok(key)
    }

    /// Returns the names under which the keys of the new nodes are stored.
    fn pending_names(&self) -> Vec<String> {
        let name = |(place, node): (usize, &NewNode)| {
            Enrolment::pending_name(
                node.role,
                self.nodes[..place].iter().filter(|other| other.role == node.role).count(),
            )
        };
        self.nodes.iter().enumerate().map(name).collect()
    }

    /// Sends the keys to the cluster. Returns its reply, and the keys of the new nodes.
    async fn send_keys(&self, world: &World, client: &Client) -> Result<(Joined, Vec<(Role, OwnKey)>), Failure> {
        let (is_new_machine, mut may_start_again) = (self.directory.find()?.is_none(), true);
        loop {
            let (mut drawn, mut keys) = (Vec::new(), Vec::new());
            let host_key = self.key(world, HOST.to_owned(), &mut drawn)?;
            for (node, name) in self.nodes.iter().zip(self.pending_names()) {
                keys.push((node.role, self.key(world, name, &mut drawn)?));
            }
            match client.joining().join(host_key, &self.file.name, &keys).await {
                Err(ClientError::Refused(refusal)) if may_start_again && is_obsolete_key(&refusal) => {
                    may_start_again = false;
                    if is_new_machine {
                        self.directory.remove_identity(HOST)?;
                    }
                    self.pending_names().iter().try_for_each(|name| self.directory.remove_identity(name))?;
                }
                // After any other error, the cluster may have the keys.
                Err(error @ ClientError::Refused(Refusal::Join(_))) => {
                    drawn.iter().for_each(|name| drop(self.directory.remove_identity(name)));
                    return Err(error.into());
                }
                joined => return Ok((joined?, keys)),
            }
        }
    }

    /// Gets the certificates through `client`, and writes all files. Returns the machine with its new nodes.
    pub async fn complete(self, world: &World, client: &Client) -> Result<MachineFile, Failure> {
        let ((joined, keys), pending) = (self.send_keys(world, client).await?, self.pending_names());
        let Enrolment { directory, mut file, nodes, warnings } = self;
        let invalid = || Failure::from(ClientError::InvalidReply("a certificate has the wrong name"));
        let (host, chain) = &joined.certificates[0];
        (file.id, file.name) = (host.name.parse().map_err(|_| invalid())?, host.host.clone().ok_or_else(invalid)?);
        file.cluster = joined.cluster;
        file.set_members(&joined.members);
        directory.write_certificate("ca", &[client.joining().credentials().root().to_vec()])?;
        directory.write_certificate(HOST, chain)?;
        for ((node, (_, key)), (holder, chain)) in nodes.into_iter().zip(keys).zip(&joined.certificates[1..]) {
            let name = holder.node().filter(|name| name.role == node.role).ok_or_else(invalid)?;
            directory.write_key(name, key)?;
            directory.write_certificate(name, chain)?;
            let NewNode { port, disk, home, .. } = node;
            let node = MachineNode::new(name, port, disk.as_ref().map(|disk| disk.path().to_owned()), home);
            if let Some(data) = directory.data_of(&node) {
                disk.map_or_else(|| NewDirectory::of_service(&data, directory), Ok)?.prepare(file.label_of(&node))?;
            }
            file.nodes.push(node);
        }
        directory.write(&file)?;
        pending.iter().try_for_each(|name| directory.remove_identity(name))?;
        warnings.iter().for_each(|warning| directory.note(format_args!("warning: {warning}")));
        Ok(file)
    }
}
