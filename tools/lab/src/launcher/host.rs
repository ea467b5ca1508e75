//! The machines of a local cluster: creates them with `init` and `join`, and lets their services
//! start nodes.

use super::ready::{self, Starts};
use super::{ClusterRecord, Launcher, READY_TIMEOUT, Shape};
use dfs_client::failure::{Failure, plain};
use dfs_client::report::moment::remaining;
use dfs_client::{Client, ShellCommand, advice, local_file};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::InvitedRole;
use dfs_core::wire::problem::ProblemKind;
use dfs_machine::certificate::{CertificateDirectory, DAY, create_private};
use dfs_machine::directory::{HOST, MachineDirectory};
use dfs_machine::enrolment::HostOptions;
use dfs_machine::init::found_local;
use dfs_machine::join::Joining;
use dfs_machine::local::{self, LocalPlace};
use dfs_machine::recovery_key::RecoveryKey;
use dfs_machine::system::Linux;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between two checks whether a service has started a node.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The machines of a local cluster.
pub(super) struct Hosts<'l> {
    launcher: &'l Launcher,
    record: &'l ClusterRecord,
    /// The key of the cluster's root authority.
    root: RecoveryKey,
}

impl Launcher {
    /// Creates the files that nodes need to join or start, and renews expiring certificates.
    pub(super) async fn prepare<'l>(
        &'l self,
        record: &'l ClusterRecord,
    ) -> Result<Hosts<'l>, Failure> {
        let certificates =
            CertificateDirectory::new(&self.layout.certificates(), self.program.notes);
        if !self.layout.certificates().join("ca.pem").exists() {
            // A cluster that has an id has run before, so its nodes would not trust a new
            // authority.
            if record.cluster.is_some() {
                return Err(Failure::not_found("this cluster's certificates are missing").hint(
                    advice!(
                        "restore the `certs` directory, or start over with {}",
                        "cluster down --purge"
                    ),
                ));
            }
            // Remove the key that an interrupted first start may have left without a certificate.
            let _ = std::fs::remove_file(self.layout.certificates().join("ca.key"));
            certificates.create_root(&self.world)?;
        }

        let root =
            RecoveryKey::of(&certificates.valid_authority(&self.world)?).ok_or_else(|| {
                Failure::refused("this cluster's authority is not a root authority")
                    .hint(advice!("start over with {}", "cluster down --purge"))
            })?;
        let hosts = Hosts { launcher: self, record, root };

        // Nodes get their certificates when they join.
        certificates.complete(&self.world, [])?;

        let client_file = format!(
            "# The cluster file for clients. Use it with `{}`.\naddresses = {:?}\nca = \
             \"certs/ca.pem\"\ncertificate = \"certs/client.pem\"\nkey = \"certs/client.key\"\n",
            ShellCommand::of_option("--cluster", self.layout.root()),
            record.metadata_addresses(),
        );
        create_file(&self.layout.client(), &client_file)?;
        for name in record.shape.names() {
            let text = settings_text(record, name, &hosts.path(record.shape.host_of(name)));
            create_file(&self.layout.node(name).join(local::SETTINGS), &text)?;
        }

        for name in record.shape.names() {
            certificates
                .link(name, &Path::new("..").join(hosts.path(record.shape.host_of(name))))?;
        }
        hosts.renew_expiring_certificates()?;
        Ok(hosts)
    }
}

impl Hosts<'_> {
    /// Renews a machine's certificates if one of them is unreadable or expires within a day.
    fn renew_expiring_certificates(&self) -> Result<(), Failure> {
        let world = &self.launcher.world;
        for host in 1..=self.record.shape.hosts() {
            let machine = self.machine(host);
            let Ok(file) = machine.read() else { continue };

            // A stem is a certificate's file name without its extension. The host and each node
            // have one.
            let is_valid = |stem: String| {
                machine.identity(stem).is_ok_and(|identity| {
                    remaining(identity.expires(), world.wall_clock.now()) > DAY
                })
            };
            let mut stems =
                file.nodes.iter().map(|node| node.name.to_string()).chain([HOST.to_owned()]);
            if !stems.all(is_valid) {
                self.root.renew_machine(world, &machine, &file)?;
            }
        }
        Ok(())
    }

    /// Returns the directory of a machine, relative to the cluster directory.
    fn path(&self, host: u16) -> String {
        format!("hosts/{}", self.record.shape.host_name(host))
    }

    fn machine(&self, host: u16) -> MachineDirectory {
        MachineDirectory::on(
            Arc::new(Linux),
            self.launcher.layout.root().join(self.path(host)),
            self.launcher.program,
        )
    }

    fn options(&self, host: u16) -> HostOptions {
        let address = Some(Shape::host_address(host));
        let name = Some(self.record.shape.host_name(host));
        HostOptions { address, name, ..HostOptions::default() }
    }

    /// Returns a node's role, its port, and the path from its machine's directory to its own.
    fn place(&self, name: NodeName) -> LocalPlace {
        LocalPlace {
            role: name.role,
            port: self.record.ports[&name],
            home: format!("../../nodes/{name}").into(),
        }
    }

    /// Returns true if a node is in the `machine.toml` of its machine.
    fn has_joined(&self, name: NodeName) -> bool {
        let file = self.machine(self.record.shape.host_of(name)).read();
        file.is_ok_and(|file| file.nodes.iter().any(|node| node.name == name))
    }

    /// Enrols all nodes that have not joined the cluster yet.
    ///
    /// Joining needs a leader, so this may start metadata nodes and add them to `starts`.
    pub async fn enrol(&self, client: &Client, starts: &mut Starts) -> Result<(), Failure> {
        let world = &self.launcher.world;
        let shape = self.record.shape;

        // Join in the order of the names, because the cluster numbers its nodes as they join. One
        // invitation covers either a gateway, or a host's storage nodes and at most one metadata
        // node.
        let mut pending_nodes: BTreeSet<NodeName> =
            shape.names().filter(|name| !self.has_joined(*name)).collect();
        while let Some(first) = pending_nodes.pop_first() {
            let host = shape.host_of(first);
            let storage_nodes = pending_nodes
                .extract_if(.., |name| name.role == Role::Storage && shape.host_of(*name) == host);
            let local: Vec<_> =
                [first].into_iter().chain(storage_nodes).map(|name| self.place(name)).collect();
            let machine = self.machine(host);
            let options = self.options(host);
            create_private(machine.root())?;

            // The very first node creates the cluster instead of joining it.
            let founds_cluster =
                shape.names().next() == Some(first) && self.record.cluster.is_none();
            if founds_cluster {
                let settings = ClusterSettings {
                    replication: shape.replication(),
                    host_repair_delay_ms: 0,
                    is_encrypted: shape.is_encrypted(),
                    ..ClusterSettings::default()
                };
                let admin = client.joining().credentials().clone();
                found_local(world, &machine, &self.root, admin, &options, &local, settings).await?;
                continue;
            }

            self.start_members(client, starts).await?;
            let role = match first.role {
                Role::Metadata => InvitedRole::Metadata,
                Role::Gateway => InvitedRole::Gateway,
                _ => InvitedRole::Storage,
            };
            let uses = 1;
            let invitation = client.joining().invite(role, uses, READY_TIMEOUT).await?;
            Joining { local, host: options, ..Joining::default() }
                .run(world, &machine, &invitation)
                .await?;

            if !self.has_joined(first) {
                return Err(Failure::refused(format_args!(
                    "the cluster assigned {first} a different number"
                ))
                .hint("after a recovery, a local cluster cannot grow; create another one"));
            }
        }
        Ok(())
    }

    /// Starts the metadata nodes that have joined, and waits for a leader.
    ///
    /// Only the first call acts, while `starts` (the nodes that this command has started) is empty.
    async fn start_members(&self, client: &Client, starts: &mut Starts) -> Result<(), Failure> {
        let members = self
            .record
            .shape
            .names()
            .filter(|name| name.role == Role::Metadata && self.has_joined(*name));
        let members: Vec<_> = members.collect();
        if starts.is_empty() {
            self.start(&members, starts).await?;
            // Waiting for one node is enough: no node counts as ready until there is a leader.
            self.launcher
                .wait_until_ready(client, members[..1].to_vec(), starts, |_, failure| Err(failure))
                .await?;
        }
        Ok(())
    }

    /// Starts each stopped node in `names`, and records its start time in `starts`.
    ///
    /// Writes a request file for each node. The service of the node's machine, which is launched if
    /// needed, starts the node and removes the file.
    pub async fn start(&self, names: &[NodeName], starts: &mut Starts) -> Result<(), Failure> {
        let launcher = self.launcher;
        let deadline = Instant::now() + READY_TIMEOUT;
        let mut pending_nodes: Vec<_> =
            names.iter().copied().filter(|name| launcher.running(*name).is_none()).collect();
        for name in &pending_nodes {
            local::request_start(&launcher.layout.node(*name), &launcher.executable)?;
            launcher.started.lock().insert(*name);
            starts.insert(*name, Instant::now());
        }

        // Wait until the services have consumed all start requests.
        while let Some(first) = pending_nodes.first() {
            let hosts: BTreeSet<_> =
                pending_nodes.iter().map(|name| self.record.shape.host_of(*name)).collect();
            for host in hosts {
                self.ensure_service(&self.machine(host))?;
            }

            if Instant::now() >= deadline {
                let log = self.machine(self.record.shape.host_of(*first)).path(local::LOG);
                let message = format!(
                    "the service has not started {first}: {}",
                    local::log_file::last_message(&log)
                );
                return Err(
                    Failure::other(message).hint(format_args!("its log is {}", log.display()))
                );
            }

            sleep(POLL_INTERVAL).await;
            pending_nodes.retain(|name| launcher.layout.node(*name).join(local::START).exists());
        }
        Ok(())
    }

    /// Starts a machine's service, unless it is running.
    ///
    /// The service exits by itself when none of its nodes is running.
    fn ensure_service(&self, machine: &MachineDirectory) -> Result<(), Failure> {
        let launcher = self.launcher;
        if launcher.process(&machine.path(local::PID)).is_some() {
            return Ok(());
        }

        let mut command = Command::new(&launcher.executable);
        command.args(["serve", "--dir"]).arg(machine.root());
        if launcher.end_with_parent {
            command.args(["--end-with-parent", &std::process::id().to_string()]);
        }

        let service =
            local::spawn(&mut command, machine.root(), Stdio::null()).map_err(|cause| {
                Failure::other(format_args!(
                    "cannot start {}: {}",
                    launcher.executable.display(),
                    plain(&cause)
                ))
            })?;
        launcher.services.lock().push(service);
        Ok(())
    }

    /// Replaces the cluster's issuer, its certificate-signing key, if a disaster recovery lost it.
    ///
    /// The root CA's key, `self.root`, signs the new issuer. In a real cluster, an operator does
    /// this.
    pub async fn restore_issuer(&self) {
        let client = self.launcher.client(ready::client_settings());
        let Ok(client) = client else { return };

        if client.admin().status().await.is_ok_and(|summary| summary.has(ProblemKind::IssuerLost))
            && let Ok(issuer) = self.root.new_issuer(&self.launcher.world, &client).await
        {
            // Ignore a failure: `status` then keeps reporting the lost key.
            let _ = client.joining().set_issuer(&issuer).await;
        }
    }
}

/// Writes a file unless it exists: the user may have edited it.
fn create_file(path: &Path, text: &str) -> Result<(), Failure> {
    create_private(local_file::directory_of(path))?;
    if path.exists() { Ok(()) } else { local_file::replace(path, text.as_bytes(), 0o644) }
}

/// Returns the initial `node.toml` of a node whose keys are in the directory `machine`.
///
/// The paths are relative, so that the cluster directory can be moved.
fn settings_text(record: &ClusterRecord, name: NodeName, machine: &str) -> String {
    let data = if name.role == Role::Gateway { "" } else { "data = \"data\"\n" };
    let mut text = format!(
        "# Settings of {name}, which you may edit; see `{}`.\nnode = {}\nlisten = \
             \"{}\"\n{data}ca = \"../../certs/ca.pem\"\ncertificate = \
             \"../../{machine}/{name}.pem\"\nkey = \"../../{machine}/{name}.key\"\n",
        ShellCommand::dfs("node --help"),
        name.id,
        record.address(name)
    );

    if name.role == Role::Gateway && name.id.0 == 1 {
        text += &format!("console_listen = \"127.0.0.1:{}\"\n", record.console);
    }
    if name.role == Role::Storage {
        // Set a fixed reserve. The default is a share of the file system, which is often more than
        // a workstation's free space.
        text += "reserve_bytes = \"1GiB\"\n";
    }
    if name.role == Role::Storage && record.shape.hosts() > 1 {
        text += &format!("host = \"{}\"\n", record.shape.host_name(record.shape.host_of(name)));
    }
    text + &format!("metadata = {:?}\n", record.metadata_addresses())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::launcher::Shape;
    use dfs_nodes::settings::{NodeSettings, SettingsFile, Sources};
    use std::path::Path;

    /// Each node can load the `node.toml` that the launcher generates for it.
    #[test]
    fn the_launchers_settings_are_settings_that_a_node_takes() {
        let metadata_nodes = 3;
        let storage_nodes = 1;
        let shape = Shape::new(metadata_nodes, storage_nodes).unwrap();
        let record = ClusterRecord {
            shape,
            ports: shape.names().zip(20_001..).collect(),
            console: 20_000,
            cluster: None,
        };

        for name in shape.names() {
            let text = settings_text(&record, name, "certs");
            let path = Path::new("/c/nodes/n/node.toml");
            let file = Some(SettingsFile { path, text: &text });
            let settings =
                NodeSettings::load(name.role, &Sources { file, ..Sources::default() }).unwrap();
            assert_eq!(settings.node, name.id);
            assert_eq!(settings.listen.port(), record.ports[&name]);
            assert_eq!(
                settings.certificate,
                Path::new(&format!("/c/nodes/n/../../certs/{name}.pem"))
            );
        }
    }
}
