//! Checks that the service could start the nodes of a `machine.toml`, before it is written.

use crate::directory::{MachineDirectory, runs_under_systemd};
use crate::file::{MachineFile, MachineNode};
use dfs_client::failure::Failure;
use dfs_core::types::id::Role;
use dfs_nodes::settings::{GatewaySettings, NodeSettings};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

/// The directories that the packaged systemd unit makes read-only.
const PROTECTED: [&str; 3] = ["/usr", "/etc", "/boot"];

impl MachineDirectory {
    /// Fails if a node could not start after `machine.toml` is replaced with `file`.
    ///
    /// Passes a node that has the same fault already, so that a command can fix another one.
    pub(crate) fn check_startable(&self, file: &MachineFile) -> Result<(), Failure> {
        let old_file = self.find().ok().flatten();

        // The nodes of a local cluster have settings files of their own.
        for node in file.nodes.iter().filter(|node| node.home.is_none()) {
            let Err(failure) = self.check_node(file, node, old_file.as_ref()) else { continue };
            let had_fault = old_file.as_ref().is_some_and(|old_file| {
                let old_node = old_file.nodes.iter().find(|old_node| old_node.name == node.name);
                old_node
                    .and_then(|old_node| self.check_node(old_file, old_node, Some(old_file)).err())
                    .is_some_and(|old_failure| old_failure.message == failure.message)
            });
            if !had_fault {
                let message = format!("{} could not start: {}", node.name, failure.message);
                return Err(Failure { message, ..failure });
            }
        }
        Ok(())
    }

    fn check_node(
        &self,
        file: &MachineFile,
        node: &MachineNode,
        old_file: Option<&MachineFile>,
    ) -> Result<(), Failure> {
        let role = node.name.role;
        if role != Role::Gateway {
            return self
                .settings(file, node, |sources| NodeSettings::load(role, sources))
                .map(drop);
        }

        let addresses = self.tcp_addresses(file, node)?;
        let old_addresses = old_file.map_or_default(|old_file| {
            let old_node = old_file.nodes_of(Role::Gateway).next();
            old_node.and_then(|node| self.tcp_addresses(old_file, node).ok()).unwrap_or_default()
        });
        check_distinct(file, &addresses)?;

        // The running gateway may hold a port. Any free port then shows that the IP address exists.
        for address in addresses.into_iter().filter(|address| !old_addresses.contains(address)) {
            let is_held = old_addresses.iter().any(|old| overlap(*old, address));
            probe_port(if is_held { SocketAddr::new(address.ip(), 0) } else { address })?;
        }
        Ok(())
    }

    /// Returns the addresses on which a gateway listens.
    fn tcp_addresses(
        &self,
        file: &MachineFile,
        node: &MachineNode,
    ) -> Result<Vec<SocketAddr>, Failure> {
        let settings = self.settings(file, node, GatewaySettings::load)?;
        let addresses = [Some(settings.listen), settings.console_listen, settings.metrics_listen];
        Ok(addresses.into_iter().flatten().collect())
    }

    /// Fails if the systemd unit of this machine could not write to the data directory `path`.
    pub(crate) fn check_unprotected(&self, path: &Path) -> Result<(), Failure> {
        match PROTECTED.iter().find(|protected| path.starts_with(protected)) {
            Some(protected) if runs_under_systemd(self.root()) => Err(Failure::usage(
                format_args!("under systemd, the service cannot write under {protected}"),
            )
            .hint("mount the disk under /mnt or /srv")),
            _ => Ok(()),
        }
    }
}

/// Fails if a gateway's TCP `addresses` collide with each other, or with the other nodes' metrics.
pub(crate) fn check_distinct(file: &MachineFile, addresses: &[SocketAddr]) -> Result<(), Failure> {
    for (index, address) in addresses.iter().enumerate() {
        let mut nodes = file.nodes.iter().filter(|node| node.name.role != Role::Gateway);
        let user = if addresses[..index].iter().any(|other| overlap(*other, *address)) {
            "the gateway already".to_owned()
        } else if let Some(node) = nodes.find(|node| node.port == address.port()) {
            format!("the metrics endpoint of {}", node.name)
        } else {
            continue;
        };

        let message = format!("{user} uses the TCP port {}", address.port());
        return Err(Failure::usage(message).hint("choose another port"));
    }
    Ok(())
}

/// Returns true if only one socket could listen on these two addresses.
fn overlap(first: SocketAddr, second: SocketAddr) -> bool {
    let has_wildcard = first.ip().is_unspecified() || second.ip().is_unspecified();
    first.port() == second.port() && (has_wildcard || first.ip() == second.ip())
}

/// Binds a TCP address, to check that it is free.
pub(crate) fn probe_port(address: SocketAddr) -> Result<TcpListener, Failure> {
    TcpListener::bind(address)
        .map_err(|cause| Failure::other(format_args!("cannot listen on {address}: {cause}")))
}
