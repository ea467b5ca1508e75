//! Starts the process of a node in a local cluster.

use super::layout::create_private;
use super::{ClusterRecord, Launcher, Process, log_file};
use dfs_client::failure::{Failure, FailureKind, plain};
use dfs_client::local_file;
use dfs_core::id::{NodeName, Role};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

impl Launcher {
    /// Starts a node and writes its pid file. If `initialises` is true, the node also initialises the cluster.
    pub(super) fn spawn(&self, record: &ClusterRecord, name: NodeName, initialises: bool) -> Result<(), Failure> {
        let directory = self.layout.node(name);
        create_private(&directory)?;
        let settings = directory.join("node.toml");
        // Existing settings are kept: the user may have edited them.
        if !settings.exists() {
            local_file::replace(&settings, settings_text(record, name).as_bytes(), 0o644)?;
        }
        let log = self.layout.log(name);
        let (output, errors) = log_file::open(&log)
            .and_then(|file| Ok((file.try_clone()?, file)))
            .map_err(|cause| Failure::local_file("write", &log, &cause))?;

        let mut command = Command::new(&self.executable);
        command.arg0("dfs-cli").args(["node", name.role.word(), "--config"]).arg(&settings);
        let has_data = name.role != Role::Gateway;
        if has_data {
            command.arg("--fault-file").arg(self.layout.fault(name));
        }
        if initialises {
            let members = record.metadata().into_iter().map(|(name, address)| format!("{}={address}", name.id));
            command.args(["--init", "--unless-done", "--members", &members.collect::<Vec<_>>().join(",")]);
            command.args(["--set", &format!("replication={}", record.shape.replication())]);
        } else if has_data {
            command.arg("--join");
        }
        if self.end_with_parent {
            command.args(["--end-with-parent", &std::process::id().to_string()]);
        }
        // `DFS_` variables of the launcher must not change the settings of the node. Only the size of datagrams is passed on,
        // so that a local cluster can behave as on an ordinary network.
        for (variable, _) in std::env::vars_os() {
            if variable.as_encoded_bytes().starts_with(b"DFS_") && variable != "DFS_MAX_UDP_PAYLOAD_BYTES" {
                command.env_remove(variable);
            }
        }
        // The node gets its own process group, so that a Ctrl-C for the launcher does not reach it.
        command.process_group(0).current_dir(directory);
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        let mut child = command.spawn().map_err(|cause| {
            let message = format!("cannot start {name} as {}: {}", self.executable.display(), plain(&cause));
            Failure::new(FailureKind::Other, message)
        })?;
        // A process that has already ended gets no pid file. Its log contains the reason.
        let written = Process::with_pid(child.id()).map_or(Ok(()), |process| process.write(&self.layout.pid(name)));
        if written.is_err() {
            // Without a pid file, no command could stop the node.
            let _ = child.kill();
        }
        self.children.lock().push((name, child));
        written
    }
}

/// Returns the initial settings file of a node. The paths in it are relative, so the cluster directory can be moved.
fn settings_text(record: &ClusterRecord, name: NodeName) -> String {
    let port = record.ports.get(&name).copied().unwrap_or_default();
    let data = if name.role == Role::Gateway { "" } else { "data = \"data\"\n" };
    let text = format!(
        "# Settings of {name}, which you may edit; see `dfs-cli node --help`.\n\
         node = {}\nlisten = \"127.0.0.1:{port}\"\n{data}ca = \"../../certs/ca.pem\"\n\
         certificate = \"../../certs/{name}.pem\"\nkey = \"../../certs/{name}.key\"\n",
        name.id,
    );
    // The default is a share of the file system, which suits a disk of its own. A workstation often has less than that free.
    let reserve = if name.role == Role::Storage { "reserve_bytes = \"1GiB\"\n" } else { "" };
    text + reserve + &format!("metadata = {:?}\n", record.metadata_addresses())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::launcher::Shape;
    use dfs_nodes::settings::{NodeSettings, SettingsFile, Sources};
    use std::path::Path;

    #[test]
    fn the_launchers_settings_are_settings_that_a_node_takes() {
        let shape = Shape::new(3, 1).unwrap();
        let record = ClusterRecord { shape, ports: shape.names().zip(20_001..).collect(), cluster: None };
        for name in shape.names() {
            let text = settings_text(&record, name);
            let path = Path::new("/c/nodes/n/node.toml");
            let file = Some(SettingsFile { path, text: &text });
            let settings = NodeSettings::load(name.role, &Sources { file, ..Sources::default() }).unwrap();
            assert_eq!(settings.node, name.id);
            assert_eq!(settings.listen.port(), record.ports[&name]);
            assert_eq!(settings.certificate, Path::new(&format!("/c/nodes/n/../../certs/{name}.pem")));
        }
    }
}
