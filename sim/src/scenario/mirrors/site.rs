//! Two clusters with different authorities, the link between them, and the keys of their mirror.

use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Cluster, ClusterShape, Shutdown, User};
use crate::workload::checked_user::SharedRecords;
use crate::world::SimWorld;
use crate::world::network::Link;
use dfs_client::{
    Client, ClientError, ClientSettings, FileName, Identity, InodeId, Mirrors, RoundLimits, Snapshots, TargetOptions,
    World,
};
use dfs_core::settings::ClusterSettings;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::TargetRole;
use dfs_machine::mirror::{Connector, SupervisedMirror};
use std::net::{IpAddr, SocketAddr};

/// The mirrored directory at both sites.
pub const ROOT: &str = "projects";
/// The user of each site at the other one.
const REMOTE_USER: &str = "other-site";

/// The client machines of a site: one for its administrator, and two that can run mirrors.
pub struct Site {
    pub users: Vec<User>,
    pub shared: SharedRecords,
    pub root: InodeId,
    seeds: Vec<SocketAddr>,
    nodes: Vec<IpAddr>,
}

/// A mirror from one site to the other.
pub struct Direction<'s> {
    pub source: &'s Site,
    pub target: &'s Site,
    /// The keys at the source and at the target.
    keys: [Identity; 2],
}

impl Site {
    /// Starts a cluster with the empty directory [`ROOT`].
    pub async fn start(
        world: &mut SimWorld,
        site: &'static str,
        metadata: u64,
        storage: u64,
    ) -> Result<(Site, TestCluster), AnyError> {
        let (mut cluster, users) =
            Cluster::prepare(world, ClusterShape { site, ..ClusterShape::of(metadata, storage, 3) })?;
        cluster.start().await?;
        cluster
            .initialise(0, ClusterSettings { replication: storage.min(3) as u8, ..ClusterSettings::default() })
            .await?;
        let seeds = cluster.metadata.iter().map(|member| member.destination().address).collect();
        let nodes = cluster.members().map(|member| member.machine().address()).collect();
        let cluster = TestCluster::new(world, cluster, &users);
        cluster.until_whole(&users[0]).await?;
        let root = users[0].client().tree().make_directory(FileName::new(ROOT)?, FileTime(1)).await?.inode;
        let shared = SharedRecords::new(world.tally().clone(), world.trace().clone());
        Ok((Site { users, shared, root, seeds, nodes }, cluster))
    }

    pub fn admin(&self) -> &Client {
        self.users[0].client()
    }

    pub fn mirrors(&self) -> Mirrors {
        self.admin().mirrors(FileName::new(ROOT).ok())
    }

    pub fn snapshots(&self) -> Snapshots {
        self.admin().snapshots(FileName::new(ROOT).ok())
    }

    pub async fn role(&self) -> Result<TargetRole, AnyError> {
        Ok(self.mirrors().show().await?.target().ok_or("the directory is no target")?.clone())
    }

    /// Returns each pair of a machine of this site and a node of the other one.
    pub fn paths_to(&self, other: &Site) -> Vec<(IpAddr, IpAddr)> {
        self.users.iter().flat_map(|user| other.nodes.iter().map(|node| (user.address(), *node))).collect()
    }

    /// Issues a key. After a recovery, the cluster accepts only keys that it has signed itself or admitted, so this also admits the key.
    async fn issue(&self, cluster: &mut TestCluster, user: &str) -> Result<Identity, AnyError> {
        let key = cluster.cluster.issue_client(user, self.users[0].world().wall_clock.now())?;
        if self.admin().history().is_some_and(|history| history.number() > 0) {
            cluster.admit_clients(&self.users[0]).await?;
        }
        Ok(key)
    }

    fn connector(&self, key: &Identity) -> Connector {
        let key = key.clone();
        let seeds = self.seeds.clone();
        Box::new(move |world, settings| Client::new(world, key.clone(), seeds.clone(), settings))
    }

    fn client(&self, on: &User, key: &Identity, settings: ClientSettings) -> Result<Client, ClientError> {
        Client::new(on.world(), key.clone(), self.seeds.clone(), settings)
    }
}

/// Gives all paths between the sites this link.
pub fn connect([first, second]: [&Site; 2], cluster: &TestCluster, link: Link) {
    for (user, node) in [first.paths_to(second), second.paths_to(first)].concat() {
        cluster.network.set_link(user, node, Some(link));
        cluster.network.set_link(node, user, Some(link));
    }
}

/// Checks the invariants of both clusters, and stops them.
pub async fn end(sites: [Site; 2], clusters: [TestCluster; 2], tasks_before: usize) -> Verdict {
    // Check for leaked tasks only after the second cluster, whose tasks still run when the first has ended.
    for ((site, mut cluster), tasks) in sites.into_iter().zip(clusters).zip([usize::MAX, tasks_before]) {
        cluster.check_invariants(&site.shared.oracle, InspectionDepth::Everything)?;
        cluster.end(site.users, tasks, Shutdown::PowerCut).await?;
    }
    Ok(())
}

impl<'s> Direction<'s> {
    /// Does what `mirror allow` and `mirror add` do. `clusters` are those of the source and of the target.
    pub async fn add(
        [source, target]: [&'s Site; 2],
        [source_cluster, target_cluster]: [&mut TestCluster; 2],
        options: &TargetOptions,
    ) -> Result<Direction<'s>, AnyError> {
        source.mirrors().allow(REMOTE_USER).await?;
        let remote_key = source.issue(source_cluster, REMOTE_USER).await?;
        let remote = source.client(&target.users[0], &remote_key, ClientSettings::default())?;
        let added = target.mirrors().add(&remote.mirrors(FileName::new(ROOT).ok()), options).await;
        remote.close().await;
        Ok(Direction { source, target, keys: [remote_key, target.issue(target_cluster, &added?).await?] })
    }

    /// Returns the world of the machine that runs the service.
    pub fn service_world(&self) -> &World {
        self.target.users[1].world()
    }

    /// Returns the mirror as the service runs it.
    pub fn supervised(&self, limits: RoundLimits) -> SupervisedMirror {
        SupervisedMirror {
            root: self.target.root,
            host: "first".to_owned(),
            connect_source: self.source.connector(&self.keys[0]),
            connect_target: self.target.connector(&self.keys[1]),
            limits,
            verification_interval: Some(super::VERIFICATION_INTERVAL),
        }
    }

    /// Returns a client of the source on a machine of the target.
    pub fn source_client(&self, machine: usize, settings: ClientSettings) -> Result<Client, ClientError> {
        self.source.client(&self.target.users[machine], &self.keys[0], settings)
    }

    /// Returns a client of the target with the key of the mirror.
    pub fn target_client(&self, machine: usize) -> Result<Client, ClientError> {
        self.target.client(&self.target.users[machine], &self.keys[1], ClientSettings::default())
    }
}
