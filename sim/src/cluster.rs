//! A cluster of production nodes on simulated machines, and its users.
//!
//! `dfs_nodes::start` starts the nodes as in production; only their environment is simulated. A
//! certificate authority on a machine of its own issues the first certificates and is then switched
//! off.

pub(crate) mod fault;
mod gateway;
pub(crate) mod inspect;
mod member;
pub(crate) mod operator;
mod shape;
pub(crate) mod task_panic;
pub(crate) mod test_cluster;
pub(crate) mod upgrade;
mod user;

pub use dfs_core::types::id::NodeName;
pub use gateway::{Gateway, S3Client};
pub use member::Member;
pub use shape::ClusterShape;
pub use user::{Rejection, User};

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::test_cluster::ACTORS_STAY;
use crate::scenario::check_tasks;
use crate::world::SimWorld;
use crate::world::disk::Crash;
use dfs_core::model::KeyHolder;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{ClusterId, KeyId, NodeId, Role};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{DescribeNode, Health, WhoLeads};
use dfs_nodes::InitialiseCluster;
use dfs_nodes::settings::{
    CACHE_DEFAULT, LogFilter, LogFormat, MetricsListen, NodeSettings, RoleSettings,
    UDP_PAYLOAD_BYTES_DEFAULT,
};
use dfs_supervision::supervisor::GaveUp;
use dfs_transport::address::HostAddress;
use dfs_transport::authority::Authority;
use dfs_transport::identity::Identity;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The wrapping key of every encrypted cluster. It stands for the operator's recovery key.
pub const WRAPPING_KEY: EncryptionKey = EncryptionKey([0x57; 32]);

/// The UDP port that all nodes listen on.
const PORT: u16 = 7001;

/// Validity of all certificates. It is longer than any run.
const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3600);

/// Maximum time for the cluster to reach an expected state, such as having a leader.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long to wait for killed tasks to end.
const ABORT_WAIT: Duration = Duration::from_secs(1);

/// How the nodes of a cluster are stopped at the end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// All machines lose power at once.
    PowerCut,
    /// The nodes stop one after the other, as after SIGTERM.
    Graceful,
}

/// A failure in the cluster that no injected fault explains.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("{name} ended by itself: {reason}")]
    EndedByItself { name: NodeName, reason: GaveUp },
    #[error("{name} has restarted {restarts} of its actors")]
    Restarted { name: NodeName, restarts: u64 },
    #[error("timed out after {SETTLE_TIMEOUT:?} while waiting for {what}")]
    NotInTime { what: &'static str },
}

/// The nodes and gateways of one simulated cluster.
pub struct Cluster {
    /// The metadata nodes, sorted by node id.
    pub metadata: Vec<Member>,
    /// The storage nodes, sorted by node id.
    pub storage: Vec<Member>,
    pub gateways: Vec<Rc<Gateway>>,
    /// The keys of the users and gateways.
    pub client_keys: Vec<(KeyId, KeyHolder)>,
    /// The certificate authority that signed the first certificates.
    pub authority: Rc<Authority>,
}

impl Cluster {
    /// Creates the machines and certificates of a cluster and its users. Does not start the nodes.
    pub fn prepare(
        world: &mut SimWorld,
        shape: ClusterShape,
    ) -> Result<(Cluster, Vec<User>), AnyError> {
        Cluster::prepare_with_seed_lists(world, shape, &[])
    }

    /// Creates the machines and certificates of a cluster and its users. Does not start the nodes.
    ///
    /// Each entry of `seed_lists` adds one user, who has the addresses of only the listed metadata
    /// nodes.
    pub fn prepare_with_seed_lists(
        world: &mut SimWorld,
        shape: ClusterShape,
        seed_lists: &[&[u64]],
    ) -> Result<(Cluster, Vec<User>), AnyError> {
        let mut authority_machine = world.add_machine(&format!("{}authority", shape.site));
        let incarnation = authority_machine.boot();
        let authority = if shape.has_root {
            Authority::create_root(&incarnation.world)?
        } else {
            Authority::create(&incarnation.world)?
        };

        let now = incarnation.world.wall_clock.now();
        let client_keys = RefCell::new(Vec::new());
        // Issues a certificate, and remembers the keys of clients so that they can be admitted
        // after a recovery.
        let issue = |role: Role, name: &str| -> Result<Identity, AnyError> {
            let issued = authority.issue(role, name, CERTIFICATE_VALIDITY, now)?;
            let identity = Identity::from_pem(
                authority.certificate_pem(),
                &issued.certificate_pem,
                &issued.key_pem,
            )?;
            let holder = KeyHolder { role, name: name.to_owned(), host: None };
            if role.is_client() {
                client_keys.borrow_mut().push((identity.key_id(), holder));
            }
            Ok(identity)
        };

        let mut new_member = |role: RoleSettings, id: u64| -> Result<Member, AnyError> {
            let identity = issue(role.role(), &id.to_string())?;
            let name = NodeName { role: role.role(), id: NodeId(id) };
            let machine = world.add_machine(&format!("{}{name}", shape.site));
            let settings = settings(role, name.id, machine.socket_address(PORT));
            Ok(Member::new(machine, identity, settings))
        };

        // Create the metadata nodes, and then give each one the full list of their addresses.
        let snapshot_entries = shape.snapshot_entries;
        let role = RoleSettings::Metadata { metadata: Vec::new(), snapshot_entries };
        let mut metadata = (1..=shape.metadata)
            .map(|id| new_member(role.clone(), id))
            .collect::<Result<Vec<_>, _>>()?;
        let seeds: Vec<HostAddress> =
            metadata.iter().map(|member| member.settings.listen.into()).collect();
        for member in &mut metadata {
            member.settings.role =
                RoleSettings::Metadata { metadata: seeds.clone(), snapshot_entries };
        }

        let role = RoleSettings::Storage { metadata: seeds, reserve: None, disk_class: None };
        let storage = (1..=shape.storage)
            .map(|id| new_member(role.clone(), id))
            .collect::<Result<Vec<_>, _>>()?;

        // Start the administrators, and then the tenants. A user without a seed list knows all
        // metadata nodes.
        let mut start_user =
            |role: Role, name: &str, seed_list: Option<&[u64]>| -> Result<User, AnyError> {
                let is_seed =
                    |member: &&Member| seed_list.is_none_or(|ids| ids.contains(&member.id().0));
                let seeds =
                    metadata.iter().filter(is_seed).map(|member| member.settings.listen).collect();
                User::start(
                    world.add_machine(&format!("{}{name}", shape.site)),
                    issue(role, name)?,
                    seeds,
                )
            };
        let mut users = Vec::new();
        let admin_seed_lists =
            (0..shape.users).map(|_| None).chain(seed_lists.iter().copied().map(Some));
        for (seed_list, id) in admin_seed_lists.zip(1..) {
            users.push(start_user(Role::Admin, &format!("user-{id}"), seed_list)?);
        }
        for name in shape.tenants {
            users.push(start_user(Role::Client, name, None)?);
        }

        let mut gateways = Vec::new();
        for id in 1..=shape.gateways {
            let machine = world.add_machine(&format!("gateway-{id}"));
            let identity = issue(Role::Gateway, &id.to_string())?;
            let seeds = metadata.iter().map(|member| member.settings.listen).collect();
            gateways.push(Rc::new(Gateway::start(machine, identity, seeds)?));
        }

        // All certificates are issued, so switch the authority's machine off.
        authority_machine.crash(Crash::Process, || {});
        let cluster = Cluster {
            metadata,
            storage,
            gateways,
            client_keys: client_keys.take(),
            authority: Rc::new(authority),
        };
        Ok((cluster, users))
    }

    /// Issues a key and a certificate for an additional user.
    pub fn issue_client(&mut self, name: &str, now: WallTime) -> Result<Identity, AnyError> {
        let issued = self.authority.issue(Role::Client, name, CERTIFICATE_VALIDITY, now)?;
        let identity = Identity::from_pem(
            self.authority.certificate_pem(),
            &issued.certificate_pem,
            &issued.key_pem,
        )?;
        self.client_keys.push((
            identity.key_id(),
            KeyHolder { role: Role::Client, name: name.to_owned(), host: None },
        ));
        Ok(identity)
    }

    /// Groups consecutive storage nodes into hosts. Takes effect at their next start.
    ///
    /// Each node keeps its own address and disk. A host fault is injected into all of the host's
    /// nodes.
    pub fn share_hosts(&mut self, nodes_per_host: u64) {
        if nodes_per_host <= 1 {
            return;
        }

        for member in &mut self.storage {
            member.settings.location.host = member.id().0.div_ceil(nodes_per_host).to_string();
        }
    }

    /// Lets `choose` decide for each storage node whether its next start uses large packets.
    pub fn choose_large_packets(&mut self, mut choose: impl FnMut() -> bool) {
        for member in &mut self.storage {
            member.settings.large_packets = choose();
        }
    }

    /// Lets `choose` decide for each storage node how many threads its next start uses.
    pub fn choose_threads(&mut self, mut choose: impl FnMut() -> usize) {
        for member in &mut self.storage {
            member.settings.threads = Some(choose());
        }
    }

    /// Returns all nodes on a node's host, including the node itself.
    pub fn neighbours(&self, node: NodeName) -> Result<Vec<NodeName>, AnyError> {
        let host = self.member(node)?.host();
        // An empty host name means that the node shares its host with no other.
        let is_on_host =
            |member: &&Member| member.name() == node || (!host.is_empty() && member.host() == host);
        Ok(self.members().filter(is_on_host).map(Member::name).collect())
    }

    /// Starts all nodes that are not running.
    pub async fn start(&mut self) -> Result<(), dfs_nodes::StartError> {
        for member in self.members_mut().filter(|member| !member.runs()) {
            member.start().await?;
        }
        Ok(())
    }

    /// Initialises the cluster through the node `metadata[index]`, which must be running.
    pub async fn initialise(
        &self,
        index: usize,
        settings: ClusterSettings,
    ) -> Result<ClusterId, dfs_nodes::InitialiseError> {
        let members = self
            .metadata
            .iter()
            .map(|member| (member.settings.node, member.settings.listen))
            .collect();
        let node = self.metadata[index]
            .node
            .as_ref()
            .expect("a cluster is initialised through a node that runs");
        let wrapping_key = settings.is_encrypted.then_some(WRAPPING_KEY);
        node.initialise(InitialiseCluster { members, settings, wrapping_key }).await
    }

    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.metadata.iter().chain(&self.storage)
    }

    pub fn members_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.metadata.iter_mut().chain(&mut self.storage)
    }

    pub fn names(&self) -> Vec<NodeName> {
        self.members().map(Member::name).collect()
    }

    pub fn member(&self, name: NodeName) -> Result<&Member, AnyError> {
        self.members()
            .find(|member| member.name() == name)
            .ok_or_else(|| format!("there is no {name}").into())
    }

    pub fn member_mut(&mut self, name: NodeName) -> Result<&mut Member, AnyError> {
        self.members_mut()
            .find(|member| member.name() == name)
            .ok_or_else(|| format!("there is no {name}").into())
    }

    /// Describes the cluster's first problem, or returns `None` if it is healthy.
    ///
    /// In a healthy cluster all nodes are alive, all metadata nodes have applied the same log
    /// entries, and no chunk lacks replicas.
    pub async fn find_problem(&self, user: &User) -> Option<String> {
        let status = match user.client().admin().status().await {
            Ok(status) => status,
            Err(error) => return Some(format!("no leader answers: {error}")),
        };

        let alive_count = status.storage_alive as usize;
        let storage_count = self.storage.len();
        if alive_count != storage_count {
            return Some(format!("{alive_count} of {storage_count} storage nodes are alive"));
        }

        if let Some(node) = status.metadata_troubled.first() {
            let problem = match node.fault {
                _ if node.differs => "has diverged from the other metadata nodes",
                Some(fault) => fault.word(),
                None if node.responds() => "is catching up",
                None => "does not respond",
            };
            return Some(format!("{} {problem}", NodeName::metadata(node.address.node)));
        }
        if status.metadata_nodes as usize != self.metadata.len() {
            return Some(format!("the cluster has {} metadata nodes", status.metadata_nodes));
        }

        // Each metadata node must be registered at its current address, and have caught up with the
        // leader.
        for member in &self.metadata {
            match user.call(member, &WhoLeads {}).await {
                Ok(leadership)
                    if !leadership
                        .members
                        .iter()
                        .any(|peer| peer.address == member.settings.listen) =>
                {
                    return Some(format!("{} is listed at another address", member.name()));
                }
                Ok(leadership) if leadership.applied >= status.applied => {}
                Ok(leadership) => {
                    let node_index = leadership.applied;
                    let leader_index = status.applied;
                    return Some(format!(
                        "{} has applied {node_index} of {leader_index} entries",
                        member.name()
                    ));
                }
                Err(error) => return Some(format!("{} does not answer: {error}", member.name())),
            }
        }

        let nodes = match user.client().admin().nodes().await {
            Ok(nodes) => nodes,
            Err(error) => return Some(format!("no leader answers: {error}")),
        };
        nodes.storage.iter().find_map(|node| {
            let name = NodeName::storage(node.address.node);
            match node.load {
                _ if node.health != Health::Alive => Some(format!("{name} is {:?}", node.health)),
                None => Some(format!("{name} has not reported its load")),
                Some(load) if load.pending_copies > 0 => {
                    Some(format!("{name} has {} pending replicas", load.pending_copies))
                }
                Some(_) => None,
            }
        })
    }

    /// Fails if a node has exited unexpectedly.
    pub fn check(&self) -> Result<(), ClusterError> {
        self.members().try_for_each(Member::check)
    }

    /// Calls `poll` repeatedly until it returns a value.
    ///
    /// Fails after [`SETTLE_TIMEOUT`], or if a node exits unexpectedly.
    pub async fn wait_for<T>(
        &self,
        what: &'static str,
        mut poll: impl AsyncFnMut() -> Option<T>,
    ) -> Result<T, ClusterError> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while Instant::now() < deadline {
            self.check()?;
            if let Some(value) = poll().await {
                return Ok(value);
            }
            sleep(POLL_INTERVAL).await;
        }

        Err(ClusterError::NotInTime { what })
    }

    /// Fails if a node had to restart one of its actors, and no injected panic explains that.
    pub async fn check_actors(&self, user: &User) -> Result<(), ClusterError> {
        for member in self.members() {
            let describe = async || user.call(member, &DescribeNode {}).await.ok();
            let restarts =
                self.wait_for("a node that describes itself", describe).await?.actor_restarts;
            if restarts > member.injected_panics() {
                return Err(ClusterError::Restarted { name: member.name(), restarts });
            }
        }

        Ok(())
    }

    /// Stops all nodes and users, and checks that no actor failed and no task leaked.
    ///
    /// `tasks_before` is the number of Tokio tasks before the nodes were started.
    pub async fn shut_down(
        mut self,
        mut users: Vec<User>,
        tasks_before: usize,
        shutdown: Shutdown,
    ) -> Verdict {
        if let Some(user) = users.first() {
            self.check_actors(user).await.map_err(|error| Failure::crash(ACTORS_STAY, error))?;
        }

        for member in self.members_mut() {
            match shutdown {
                Shutdown::PowerCut => member.crash(Crash::Power),
                Shutdown::Graceful => member.stop().await,
            }
        }
        for gateway in &self.gateways {
            gateway.kill();
        }
        drop(self);

        for user in &mut users {
            user.crash();
        }
        drop(users);

        sleep(ABORT_WAIT).await;
        check_tasks(tasks_before)
    }
}

/// Returns a node's settings. Paths are empty: the simulator supplies disks and certificates.
fn settings(role: RoleSettings, node: NodeId, listen: SocketAddr) -> NodeSettings {
    NodeSettings {
        location: Default::default(),
        role,
        node,
        listen,
        advertise: None,
        data: PathBuf::new(),
        may_be_empty: true,
        ca: PathBuf::new(),
        certificate: PathBuf::new(),
        key: PathBuf::new(),
        cache: CACHE_DEFAULT,
        max_udp_payload: UDP_PAYLOAD_BYTES_DEFAULT,
        large_packets: true,
        threads: None,
        metrics_listen: MetricsListen::Off,
        log_level: LogFilter::default(),
        log_format: LogFormat::default(),
        audit_log: None,
    }
}
