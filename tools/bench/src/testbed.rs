//! A local cluster that starts with generated metadata: its files and its processes.
//!
//! The cluster has its own certificate authority and only loopback addresses, so it cannot meet
//! another cluster.

mod probe;
pub mod storage_host;
pub mod workspace;

pub use probe::Peaks;

use crate::synthetic::{SyntheticCluster, SyntheticState};
use crate::{CLI_NAME, failed};
use dfs_client::failure::Failure;
use dfs_client::{Client, ClientSettings, local_file};
use dfs_core::format::FormatLevel;
use dfs_core::format::build::Build;
use dfs_core::model::token::TokenSecret;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{ClusterId, NodeId, NodeName, Role};
use dfs_engine::directory_level;
use dfs_engine::raft::seed;
use dfs_machine::Program;
use dfs_machine::certificate::{CertificateDirectory, create_private};
use dfs_machine::local::log_file;
use dfs_machine::node::environment::open_without_metrics;
use dfs_metadata::{SECRET_KEY, StateReader};
use dfs_nodes::settings::{NodeSettings, SettingsFile, Sources};
use dfs_nodes::{DirectoryDisk, Environment};
use dfs_transport::world::World;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use storage_host::HostPlan;
use tokio::time::{Instant, sleep};
use workspace::{Workspace, clone_metadata, remove_tree};

/// The metadata nodes.
pub const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// A metadata node's port is this plus its number.
const METADATA_PORTS: u16 = 17_000;
/// A storage node's port is this plus its number.
const STORAGE_PORTS: u16 = 18_000;
/// The pause between two checks of a condition.
const POLL: Duration = Duration::from_millis(100);
/// The maximum time until the first leader serves requests.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// A process of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterProcess {
    /// A metadata node.
    Metadata(NodeId),
    /// All storage nodes of the host with this number.
    StorageHost(u64),
}

/// Whether storage nodes compare their disks with the metadata when they start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskCheck {
    /// They do, as after a power cut.
    Run,
    /// They start like new nodes.
    Skip,
}

/// A cluster with generated metadata. Dropping it kills its processes and deletes its files.
pub struct Testbed {
    /// The numbers of files, hosts and disks.
    pub size: SyntheticCluster,
    /// The cluster's id.
    pub id: ClusterId,
    /// An administrator's client.
    pub client: Client,
    workspace: Workspace,
    processes: RefCell<BTreeMap<ClusterProcess, Child>>,
}

impl Testbed {
    /// Creates the cluster's files. Generates the metadata, unless an earlier run has done so.
    ///
    /// # Errors
    /// `directory` has other files, is in use, or cannot be written.
    pub async fn prepare(
        world: &World,
        directory: &Path,
        size: SyntheticCluster,
        program: Program,
    ) -> Result<Testbed, Failure> {
        Testbed::prepare_with(world, directory, size, program, |_| Ok(())).await
    }

    /// Like [`Testbed::prepare`], but `finish` changes newly generated metadata before it is saved.
    pub async fn prepare_with(
        world: &World,
        directory: &Path,
        size: SyntheticCluster,
        program: Program,
        finish: impl FnOnce(&mut SyntheticState) -> Result<(), Failure> + Send + 'static,
    ) -> Result<Testbed, Failure> {
        let workspace = Workspace::open(directory)?;
        let id = ensure_state(world, &workspace.state(size), size, program, finish).await?;
        remove_tree(&workspace.logs())?;
        create_private(&workspace.logs())?;

        let members = MEMBERS.into_iter().map(NodeName::metadata);
        let names: Vec<NodeName> = members.chain(size.nodes().map(NodeName::storage)).collect();
        CertificateDirectory::new(&workspace.run().join("certs"), program.notes)
            .complete(world, names.iter().map(|name| (name.role, name.id.to_string())))?;

        let client_file = workspace.run().join(dfs_client::cluster::FILE_NAME);
        let text = format!("addresses = {}\n{}", member_list(id), identity_settings("client"));
        local_file::replace(&client_file, text.as_bytes(), 0o600)?;
        let client = Client::from_file(world, &client_file, ClientSettings::default())?;

        let testbed = Testbed { size, id, client, workspace, processes: RefCell::default() };
        for name in names {
            testbed.write_settings(name)?;
        }

        let start = Instant::now();
        testbed.create_members(program.build).await?;
        program.notes.tell(format_args!("loaded the metadata in {:.1?}", start.elapsed()));
        Ok(testbed)
    }

    /// Returns a client with a new key of an ordinary user.
    pub fn user_client(
        &self,
        world: &World,
        user: &str,
        program: Program,
    ) -> Result<Client, Failure> {
        CertificateDirectory::new(&self.workspace.run().join("certs"), program.notes)
            .complete(world, [(Role::Client, user.to_owned())])?;

        let owner = format!("{}-{user}", Role::Client);
        let client_file = self.workspace.run().join(format!("{owner}.toml"));
        let text = format!("addresses = {}\n{}", member_list(self.id), identity_settings(&owner));
        local_file::replace(&client_file, text.as_bytes(), 0o600)?;
        Ok(Client::from_file(world, &client_file, ClientSettings::default())?)
    }

    fn write_settings(&self, name: NodeName) -> Result<(), Failure> {
        let address = self.address(name);
        let mut lines = vec![
            format!("node = {}", name.id),
            format!("listen = \"{address}\""),
            format!("metrics_listen = \"{address}\""),
            format!("data = \"{name}\""),
            format!("metadata = {}", member_list(self.id)),
            identity_settings(&name.to_string()),
        ];
        if name.role == Role::Storage {
            lines.push(format!("host = \"{}\"", self.size.location(name.id).host));
        }

        let path = self.settings_file(name);
        fs::write(&path, lines.join("\n"))
            .map_err(|cause| Failure::local_file("write", &path, &cause))
    }

    /// Loads the snapshot into one metadata node's directory, and clones that for the others.
    async fn create_members(&self, build: Build) -> Result<(), Failure> {
        let [first, others @ ..] = MEMBERS.map(NodeName::metadata);
        let snapshot = self.data(first).join(seed::SNAPSHOT_PATH);
        create_private(local_file::directory_of(&snapshot))?;
        let disk = DirectoryDisk::open(&self.data(first)).map_err(failed)?;
        directory_level::write(&disk, FormatLevel::NEWEST).map_err(failed)?;
        fs::hard_link(self.generated_snapshot(), &snapshot)
            .map_err(|cause| Failure::local_file("create", &snapshot, &cause))?;

        let settings = read_settings(&self.workspace.run(), first)?;
        let Environment { world, disk, stores, .. } = open_without_metrics(&settings, build)?;
        let scope = &world.scope;
        scope.enter(seed::load_state(scope, disk, stores, build.levels)).await.map_err(
            |error| {
                let state = self.workspace.state(self.size);
                failed(format!("cannot load the metadata in {}: {error}", state.display()))
            },
        )?;

        for name in others {
            clone_metadata(&self.data(first), &self.data(name))
                .map_err(|cause| Failure::local_file("create", &self.data(name), &cause))?;
        }
        for node in MEMBERS {
            let disk = DirectoryDisk::open(&self.data(NodeName::metadata(node))).map_err(failed)?;
            scope.enter(seed::create_log(scope, Arc::new(disk), node)).await.map_err(failed)?;
        }

        scope.kill();
        Ok(())
    }

    fn generated_snapshot(&self) -> PathBuf {
        self.workspace.state(self.size).join(seed::SNAPSHOT_PATH)
    }

    /// Returns the size of the generated metadata as a Raft snapshot.
    pub fn state_bytes(&self) -> Result<u64, Failure> {
        Ok(self.generated_snapshot().metadata().map_err(failed)?.len())
    }

    /// Returns a node's address: UDP for requests, and TCP for metrics.
    pub fn address(&self, name: NodeName) -> SocketAddr {
        address(self.id, name)
    }

    /// Returns a node's data directory.
    pub fn data(&self, name: NodeName) -> PathBuf {
        self.workspace.run().join(name.to_string())
    }

    /// Returns the file for a node's `--config`.
    pub fn settings_file(&self, name: NodeName) -> PathBuf {
        self.data(name).with_extension("toml")
    }

    /// Returns the path of a process's log.
    pub fn log(&self, process: ClusterProcess) -> PathBuf {
        self.workspace.logs().join(match process {
            ClusterProcess::Metadata(node) => format!("{}.log", NodeName::metadata(node)),
            ClusterProcess::StorageHost(host) => format!("h{host}.log"),
        })
    }

    /// Returns a command that runs this program as `dfs-cli`. It knows this cluster and no other.
    pub fn command(&self) -> Command {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(CLI_NAME);
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"DFS_") {
                command.env_remove(name);
            }
        }

        command.env("DFS_CLUSTER", self.workspace.run().join(dfs_client::cluster::FILE_NAME));
        command.stdin(Stdio::null());
        command
    }

    /// Starts all metadata nodes, and waits until they have a leader.
    pub async fn start_metadata(&self) -> Result<(), Failure> {
        for node in MEMBERS {
            self.start_node(NodeName::metadata(node))?;
        }

        let election = self.wait_until(async || self.client.admin().settings().await.is_ok());
        let outcome = tokio::time::timeout(START_TIMEOUT, election).await;
        outcome.map_err(|_| failed("the metadata nodes did not elect a leader"))?
    }

    /// Starts an ordinary node process. A storage node must be the only one of its host.
    pub fn start_node(&self, name: NodeName) -> Result<(), Failure> {
        let mut command = self.command();
        command.arg("node").arg(name.role.to_string());
        command.arg("--config").arg(self.settings_file(name));
        command.arg("--end-with-parent").arg(std::process::id().to_string());
        if !self.data(name).exists() {
            command.arg("--join");
        }

        let process = match name.role {
            Role::Metadata => ClusterProcess::Metadata(name.id),
            _ => ClusterProcess::StorageHost(self.size.host(name.id)),
        };
        self.spawn(process, command)
    }

    /// Starts all storage nodes with computed chunks.
    pub fn start_storage(&self, disk_check: DiskCheck) -> Result<(), Failure> {
        let directory = self.workspace.run();
        let parent = std::process::id().cast_signed();
        HostPlan { size: self.size, cluster: self.id, disk_check, parent }.write(&directory)?;

        for host in 1..=self.size.hosts {
            let mut command = self.command();
            command.arg0("dfs-bench").arg("storage-host").arg(&directory).arg(host.to_string());
            self.spawn(ClusterProcess::StorageHost(host), command)?;
        }
        Ok(())
    }

    fn spawn(&self, process: ClusterProcess, mut command: Command) -> Result<(), Failure> {
        let path = self.log(process);
        let log =
            log_file::open(&path).map_err(|cause| Failure::local_file("open", &path, &cause))?;
        let child = command.stdout(Stdio::null()).stderr(log).spawn().map_err(failed)?;
        self.processes.borrow_mut().insert(process, child);
        Ok(())
    }

    /// Returns the id of a process, unless it was killed.
    pub fn pid(&self, process: ClusterProcess) -> Option<u32> {
        self.processes.borrow().get(&process).map(Child::id)
    }

    /// Kills a process with SIGKILL, and waits until it has exited.
    pub fn kill(&self, process: ClusterProcess) {
        if let Some(mut child) = self.processes.borrow_mut().remove(&process) {
            // These fail only if the process has exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Stops a process with SIGTERM, and waits until it has exited. The caller must limit the time.
    pub async fn stop(&self, process: ClusterProcess) -> Result<(), Failure> {
        if let Some(child) = self.processes.borrow().get(&process) {
            kill_process(Pid::from_child(child), Signal::TERM).map_err(failed)?;
        }

        let is_running = || {
            let mut processes = self.processes.borrow_mut();
            processes.get_mut(&process).is_some_and(|child| matches!(child.try_wait(), Ok(None)))
        };
        while is_running() {
            sleep(POLL).await;
        }

        self.kill(process);
        Ok(())
    }

    /// Polls until `condition` is true. The caller must limit the time.
    ///
    /// # Errors
    /// A process of the cluster has exited by itself.
    pub async fn wait_until(&self, condition: impl AsyncFn() -> bool) -> Result<(), Failure> {
        while !condition().await {
            self.check_processes()?;
            sleep(POLL).await;
        }
        Ok(())
    }

    fn check_processes(&self) -> Result<(), Failure> {
        for (process, child) in self.processes.borrow_mut().iter_mut() {
            if let Ok(Some(_)) = child.try_wait() {
                let log = self.log(*process);
                let reason = log_file::last_message(&log);
                return Err(failed(format!("a node exited: {reason}; see {}", log.display())));
            }
        }
        Ok(())
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        let processes: Vec<ClusterProcess> = self.processes.borrow().keys().copied().collect();
        for process in processes {
            self.kill(process);
        }
    }
}

/// Generates a Raft snapshot in `directory` unless it has a whole one. Returns the cluster's id.
async fn ensure_state(
    world: &World,
    directory: &Path,
    size: SyntheticCluster,
    program: Program,
    finish: impl FnOnce(&mut SyntheticState) -> Result<(), Failure> + Send + 'static,
) -> Result<ClusterId, Failure> {
    let id_path = directory.join("cluster-id");
    if let Some(id) = fs::read_to_string(&id_path).ok().and_then(|text| text.parse().ok()) {
        return Ok(ClusterId(id));
    }

    program.notes.tell(format_args!("generating the metadata of {} files", size.files));
    let start = Instant::now();
    let id = ClusterId(world.entropy.wide_number());
    let secret = TokenSecret(world.entropy.bytes());
    let voters = BTreeMap::from(MEMBERS.map(|node| (node, address(id, NodeName::metadata(node)))));
    let disk = DirectoryDisk::open(directory).map_err(failed)?;

    let generate = move || {
        let mut state = size.generate(id, secret, ClusterSettings::default()).map_err(failed)?;
        finish(&mut state)?;
        let secret = state.get(&SECRET_KEY).map_err(failed)?;
        seed::write_snapshot(&disk, state.into_pairs(), secret, &voters).map_err(failed)
    };
    world.scope.blocking(generate).await.map_err(failed)??;

    // Write the id last, because it marks the snapshot as complete.
    local_file::replace(&id_path, id.0.to_string().as_bytes(), 0o600)?;
    program.notes.tell(format_args!("generated it in {:.1?}", start.elapsed()));
    Ok(id)
}

/// Returns a node's address.
///
/// The snapshot lists the members' addresses, so these must be free in each run. Therefore each
/// cluster has its own loopback address.
fn address(cluster: ClusterId, name: NodeName) -> SocketAddr {
    let [second, third, ..] = cluster.0.to_le_bytes();
    let first_port = if name.role == Role::Metadata { METADATA_PORTS } else { STORAGE_PORTS };
    SocketAddr::from(([127, second, third, 2], first_port + name.id.0 as u16))
}

/// Returns the metadata nodes' addresses as a TOML list.
fn member_list(cluster: ClusterId) -> String {
    format!("{:?}", MEMBERS.map(|node| address(cluster, NodeName::metadata(node)).to_string()))
}

/// Returns the TOML lines with the certificates and the key of `owner`.
fn identity_settings(owner: &str) -> String {
    format!(
        "ca = \"certs/ca.pem\"\ncertificate = \"certs/{owner}.pem\"\nkey = \"certs/{owner}.key\"\n"
    )
}

/// Reads a node's settings from the cluster's directory, and ignores environment variables.
fn read_settings(directory: &Path, name: NodeName) -> Result<NodeSettings, Failure> {
    let path = directory.join(format!("{name}.toml"));
    let text =
        fs::read_to_string(&path).map_err(|cause| Failure::local_file("read", &path, &cause))?;

    let file = Some(SettingsFile { path: &path, text: &text });
    NodeSettings::load(name.role, &Sources { file, ..Sources::default() }).map_err(failed)
}
