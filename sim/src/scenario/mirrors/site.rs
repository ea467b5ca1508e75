//! Two clusters with separate certificate authorities, their link, and the mirror's keys.

use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Cluster, ClusterShape, Shutdown, User};
use crate::workload::checked_user::SharedRecords;
use crate::world::SimWorld;
use crate::world::clock::SimWallClock;
use crate::world::network::Link;
use dfs_client::{
    Client, ClientError, ClientSettings, FileName, Identity, InodeId, Mirrors, Promotion,
    RoundLimits, RoundProgress, Snapshots, TargetOptions, World,
};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::History;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{ListEntry, TargetRole};
use dfs_machine::mirror::{Connector, SupervisedMirror};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub use crate::workload::common_files::ROOT;

/// The user name under which each site connects to the other.
const REMOTE_USER: &str = "other-site";

/// One site of a mirror, as its clients see it.
#[derive(Clone)]
pub struct Site {
    /// The client machines: first the administrator's, and then two that can run the mirror.
    pub users: Rc<Vec<User>>,
    pub shared: Rc<SharedRecords>,
    /// The mirrored directory, usually [`ROOT`].
    pub directory: FileName,
    /// The inode of that directory.
    pub root: InodeId,
    /// The addresses of the metadata nodes.
    seeds: Vec<SocketAddr>,
    /// The addresses of all nodes.
    nodes: Vec<IpAddr>,
    /// The wall clocks of the metadata nodes.
    clocks: Vec<SimWallClock>,
}

/// A mirror from one site to the other.
pub struct Direction<'s> {
    pub source: &'s Site,
    pub target: &'s Site,
    pub keys: MirrorKeyPairs,
}

/// The keys with which a mirror connects to each site.
#[derive(Clone)]
pub struct MirrorKeyPairs {
    source: Identity,
    target: Identity,
}

/// The clusters of both sites, by their current role.
pub struct SiteClusters<'c> {
    pub source: &'c mut TestCluster,
    pub target: &'c mut TestCluster,
}

impl SiteClusters<'_> {
    /// Exchanges the roles of the two clusters.
    pub fn swap(&mut self) {
        std::mem::swap(&mut self.source, &mut self.target);
    }
}

impl Site {
    /// Starts a cluster with the empty directory [`ROOT`].
    ///
    /// `site` is the prefix of its machine names.
    pub async fn start(
        world: &mut SimWorld,
        site: &'static str,
        metadata_nodes: u64,
        storage_nodes: u64,
    ) -> Result<(Site, TestCluster), AnyError> {
        let user_count = 3;
        let shape =
            ClusterShape { site, ..ClusterShape::of(metadata_nodes, storage_nodes, user_count) };
        let settings = ClusterSettings {
            replication: storage_nodes.min(3) as u8,
            ..ClusterSettings::default()
        };
        let (mut cluster, users) = Cluster::prepare(world, shape)?;
        cluster.start().await?;
        cluster.initialise(0, settings).await?;

        let cluster = TestCluster::new(world, cluster, &users);
        cluster.until_healthy(&users[0]).await?;

        let shared = SharedRecords::new(world.tally().clone(), world.trace().clone());
        users[0].client().tree().make_directory(FileName::new(ROOT)?, FileTime(1)).await?;
        Ok((Site::of(&cluster.cluster, users.into(), shared.into()).await?, cluster))
    }

    /// Describes a running cluster that has the directory [`ROOT`].
    pub async fn of(
        cluster: &Cluster,
        users: Rc<Vec<User>>,
        shared: Rc<SharedRecords>,
    ) -> Result<Site, AnyError> {
        let directory = FileName::new(ROOT)?;
        let root = find_directory(users[0].client(), &directory).await?;

        let seeds = cluster.metadata.iter().map(|member| member.destination().address).collect();
        let nodes = cluster.members().map(|member| member.machine().address()).collect();
        let clocks =
            cluster.metadata.iter().map(|member| member.machine().wall_clock().clone()).collect();
        Ok(Site { users, shared, directory, root, seeds, nodes, clocks })
    }

    /// Describes this site for the mirror of another directory, which must exist.
    pub async fn with_directory(&self, directory: FileName) -> Result<Site, AnyError> {
        let root = find_directory(self.admin(), &directory).await?;
        Ok(Site { directory, root, ..self.clone() })
    }

    /// Returns true if no metadata node's wall clock is wrong.
    pub fn has_true_clocks(&self) -> bool {
        self.clocks.iter().all(|clock| clock.skew_ms() == 0)
    }

    /// Returns true if the mirrored directory is a bucket.
    pub async fn is_bucket(&self) -> Result<bool, ClientError> {
        let buckets = self.admin().buckets().list().await?;
        Ok(buckets.iter().any(|bucket| bucket.directory == self.root))
    }

    pub fn admin(&self) -> &Client {
        self.users[0].client()
    }

    pub fn mirrors(&self) -> Mirrors {
        self.admin().mirrors(Some(self.directory.clone()))
    }

    pub fn snapshots(&self) -> Snapshots {
        self.admin().snapshots(Some(self.directory.clone()))
    }

    /// Returns the site's state as a mirror target. Fails if the site is not a target.
    pub async fn role(&self) -> Result<TargetRole, AnyError> {
        Ok(self.mirrors().show().await?.target().ok_or("the directory is no target")?.clone())
    }

    /// Returns all network paths from this site's client machines to the other site's nodes.
    pub fn paths_to(&self, other: &Site) -> Vec<(IpAddr, IpAddr)> {
        self.users
            .iter()
            .flat_map(|user| other.nodes.iter().map(|node| (user.address(), *node)))
            .collect()
    }

    /// Issues a client key that this site's cluster accepts.
    async fn issue(&self, cluster: &mut TestCluster, user: &str) -> Result<Identity, AnyError> {
        let key = cluster.cluster.issue_client(user, self.users[0].world().wall_clock.now())?;

        // After a recovery, admit the key: the cluster then accepts only keys that it signed itself
        // or admitted.
        if self.admin().history().is_some_and(History::is_recovered) {
            cluster.admit_clients(&self.users[0]).await?;
        }
        Ok(key)
    }

    /// Returns a function that creates clients of this site with `key`.
    fn connector(&self, key: &Identity) -> Connector {
        let key = key.clone();
        let seeds = self.seeds.clone();
        Box::new(move |world, settings| Client::new(world, key.clone(), seeds.clone(), settings))
    }

    /// Creates a client of this site that runs on `machine`.
    fn client(
        &self,
        machine: &User,
        key: &Identity,
        settings: ClientSettings,
    ) -> Result<Client, ClientError> {
        Client::new(machine.world(), key.clone(), self.seeds.clone(), settings)
    }
}

async fn find_directory(client: &Client, name: &FileName) -> Result<InodeId, AnyError> {
    match client.tree().find(name.clone()).await? {
        Some(ListEntry::Directory(directory)) => Ok(directory.inode),
        _ => Err(format!("{name} is not a directory").into()),
    }
}

/// Applies `link` to all network paths between the two sites.
pub fn connect(first: &Site, second: &Site, cluster: &TestCluster, link: Link) {
    for (user, node) in [first.paths_to(second), second.paths_to(first)].concat() {
        cluster.network.set_link(user, node, Some(link));
        cluster.network.set_link(node, user, Some(link));
    }
}

/// Checks the invariants of both clusters, and stops them.
pub async fn end(
    first: Site,
    second: Site,
    first_cluster: TestCluster,
    second_cluster: TestCluster,
    tasks_before: usize,
) -> Verdict {
    // Skip the check for leaked tasks at the first site, because the second site's tasks still run.
    end_site(first, first_cluster, usize::MAX).await?;
    end_site(second, second_cluster, tasks_before).await
}

/// Checks the invariants of one cluster and stops it. At most `tasks_max` tasks may remain.
pub async fn end_site(site: Site, mut cluster: TestCluster, tasks_max: usize) -> Verdict {
    cluster.check_invariants(&site.shared.oracle, InspectionDepth::Everything)?;
    let users = Rc::into_inner(site.users).ok_or("the site's users are still in use")?;
    cluster.end(users, tasks_max, Shutdown::PowerCut).await
}

impl<'s> Direction<'s> {
    /// Sets up a mirror, like the commands `mirror allow` and `mirror add`.
    pub async fn add(
        source: &'s Site,
        target: &'s Site,
        source_cluster: &mut TestCluster,
        target_cluster: &mut TestCluster,
        options: &TargetOptions,
    ) -> Result<Direction<'s>, AnyError> {
        // At the source, allow the other site to read, and issue its key.
        source.mirrors().allow(REMOTE_USER).await?;
        let source_key = source.issue(source_cluster, REMOTE_USER).await?;
        let source_client =
            source.client(&target.users[0], &source_key, ClientSettings::default())?;

        // At the target, add the mirror. This returns the user that the mirror writes as.
        let mirror_user = target
            .mirrors()
            .add(&source_client.mirrors(Some(source.directory.clone())), options)
            .await;
        source_client.close().await;

        let target_key = target.issue(target_cluster, &mirror_user?).await?;
        Ok(Direction {
            source,
            target,
            keys: MirrorKeyPairs { source: source_key, target: target_key },
        })
    }

    /// Runs a round for at most `time_limit`.
    pub async fn interrupt_round(&self, time_limit: Duration, limits: RoundLimits) {
        let machine = 2;
        drop(timeout(time_limit, super::run_round(self, machine, limits)).await);

        // Wait for the abandoned requests that are still in flight.
        sleep(Duration::from_secs(2)).await;
    }

    /// Copies the last changes of a demoted source, and promotes the target without force.
    pub async fn promote(&self, limits: RoundLimits) -> Verdict {
        let admin_machine = 0;
        let source_client = self.source_client(admin_machine, ClientSettings::default())?;
        let mirrors = self.target.mirrors();
        Box::pin(mirrors.run_last_round(&source_client, limits, &RoundProgress::default())).await?;

        mirrors.promote(Promotion::Checked).await?;
        Ok(())
    }

    /// Returns the simulated environment of the machine that runs the mirror service.
    pub fn service_world(&self) -> &World {
        self.target.users[1].world()
    }

    /// Returns the supervised mirror that the service runs.
    pub fn supervised(&self, limits: RoundLimits) -> SupervisedMirror {
        SupervisedMirror {
            check_source: None,
            root: self.target.root,
            host: "first".to_owned(),
            connect_source: self.source.connector(&self.keys.source),
            connect_target: self.target.connector(&self.keys.target),
            limits,
            verification_interval: Some(super::VERIFICATION_INTERVAL),
        }
    }

    /// Returns a client that connects to the source from one of the target's machines.
    pub fn source_client(
        &self,
        machine: usize,
        settings: ClientSettings,
    ) -> Result<Client, ClientError> {
        self.source.client(&self.target.users[machine], &self.keys.source, settings)
    }

    /// Returns a client that connects to the target with the mirror's key.
    pub fn target_client(&self, machine: usize) -> Result<Client, ClientError> {
        self.target.client(
            &self.target.users[machine],
            &self.keys.target,
            ClientSettings::default(),
        )
    }
}
