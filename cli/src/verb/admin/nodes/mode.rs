//! `drain`, `maintenance`, `nodes remove` and `nodes activate`: change the mode of storage nodes.

use crate::command::connect::ClusterArgs;
use crate::command::descent::DescentArgs;
use crate::view::output::{NOTES, note};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::operation::descent;
use dfs_client::report::moment::{parse_span, span};
use dfs_client::report::survival_text;
use dfs_client::{Client, ClusterNodes, NodeChoice, PreparedDescent, ShellCommand, advice};
use dfs_core::health::{Locator, MachineChoice};
use dfs_core::operator::descent::{Ancestor, Descendant, Fate};
use dfs_core::placement::location::DomainKind;
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::{NodeMode, StorageNodeInfo};
use dfs_machine::drain::{begin_drains, follow_drain};
use std::collections::BTreeSet;
use std::time::Duration;

const DRAIN_EXAMPLES: &str = "\
Examples:
  dfs-cli drain storage-4 && dfs-cli nodes remove storage-4
  dfs-cli drain --host oak
  dfs-cli drain storage-4 --cancel

The drain continues if this command is interrupted. Run it again to see the progress.";

const MAINTENANCE_EXAMPLES: &str = "\
Examples:
  dfs-cli maintenance storage-2 --for 1h
  dfs-cli maintenance --host oak --for 20min
  dfs-cli maintenance storage-2 --cancel

The command is refused if chunks or writes would be unavailable without this node and the others \
that are dead, draining or in maintenance. Chunks that no longer have a majority of their copies \
are still repaired.

Before a reboot, use --host. The command is then also refused if the metadata nodes would have no \
majority without that host.";

const REMOVE_EXAMPLES: &str = "\
Examples:
  dfs-cli nodes remove storage-4
  dfs-cli nodes remove --host oak

The node must be dead or drained. Its number is blocked, even with a different disk, until you \
run `dfs-cli nodes activate`. Its disk is not changed. With --host, all of a joined machine's \
keys are permanently revoked too. That includes user keys created on it, such as the \
administrator's key from `dfs-cli init`.";

const ACTIVATE_EXAMPLES: &str = "\
Example:
  dfs-cli nodes activate storage-4

A removed node's copies count again once it has verified them. Verification begins ten minutes \
after the node next starts.";

#[derive(Args, Debug)]
struct NodeArgs {
    /// Storage node, such as h4:/mnt/disk1 or storage-2
    #[arg(value_parser = parse_storage_node, required_unless_present_any = ["host", "zone"])]
    node: Option<NodeChoice>,
    /// All storage nodes on this host
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    host: Option<String>,
    /// All storage nodes in this zone
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    zone: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[command(after_help = DRAIN_EXAMPLES)]
pub struct DrainArgs {
    /// Start the drain without waiting for it to finish
    #[arg(long)]
    no_wait: bool,
    /// Cancel the drain and return the node to service
    #[arg(long, conflicts_with = "no_wait")]
    cancel: bool,
    #[command(flatten)]
    target: NodeArgs,
}

#[derive(Args, Debug)]
#[command(after_help = MAINTENANCE_EXAMPLES)]
pub struct MaintenanceArgs {
    /// How long the node may be offline
    #[arg(long = "for", value_name = "TIME", value_parser = parse_span, default_value = "1h")]
    time: Duration,
    /// Start even if chunks, writes or the whole cluster will be unavailable
    #[arg(long)]
    force: bool,
    /// End the maintenance now
    #[arg(long, conflicts_with_all = ["time", "force"])]
    cancel: bool,
    #[command(flatten)]
    target: NodeArgs,
}

#[derive(Args, Debug)]
#[command(after_help = REMOVE_EXAMPLES)]
pub struct RemoveArgs {
    /// Remove a dead node even if it holds the only copies of some chunks
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    descent: DescentArgs,
    #[command(flatten)]
    target: NodeArgs,
}

#[derive(Args, Debug)]
#[command(after_help = ACTIVATE_EXAMPLES)]
pub struct ActivateArgs {
    #[command(flatten)]
    target: NodeArgs,
}

/// Parses the name or the disk path of a storage node. Rejects the names of other nodes.
pub fn parse_storage_node(text: &str) -> Result<NodeChoice, String> {
    let hint = advice!(
        "specify a storage node, such as storage-2 or h4:/mnt/disk1, or use --host or --zone; for \
         metadata nodes see {}",
        "meta"
    );

    match text.parse::<NodeChoice>() {
        Ok(NodeChoice::Name(name)) if name.role != Role::Storage => Err(hint.to_string()),
        choice => choice.map_err(|_| hint.to_string()),
    }
}

impl NodeArgs {
    fn run(
        &self,
        command: impl AsyncFnOnce(&Client) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.cluster.run(async |_, client| command(client).await)
    }

    /// Returns the storage nodes that the options select. Fails if there are none.
    async fn nodes(&self, client: &Client) -> Result<Vec<StorageNodeInfo>, Failure> {
        if let Some(node) = &self.node {
            let name = client.admin().resolve(node).await?;
            return Ok(vec![client.admin().storage_node(name).await?]);
        }

        Ok(client.admin().nodes().await?.storage_at(self.machines())?)
    }

    /// Returns the machines that the options select, unless they name a single node.
    fn machines(&self) -> MachineChoice<'_> {
        MachineChoice { host: self.host.as_deref(), zone: self.zone.as_deref() }
    }
}

fn names_of(nodes: &[StorageNodeInfo]) -> Vec<NodeName> {
    nodes.iter().map(|info| NodeName::storage(info.address.node)).collect()
}

fn ids_of(nodes: &[StorageNodeInfo]) -> Vec<NodeId> {
    nodes.iter().map(|info| info.address.node).collect()
}

impl DrainArgs {
    /// Starts moving all data off the selected nodes and waits for it, or cancels the drain.
    pub fn run(self) -> Result<(), Failure> {
        self.target.run(async |client| {
            let nodes = names_of(&self.target.nodes(client).await?);
            if self.cancel {
                return activate(client, &nodes).await;
            }

            begin_drains(client, &nodes, NOTES).await?;
            if self.no_wait {
                return Ok(());
            }

            for node in nodes {
                follow_drain(client, node, NOTES).await?;
                note(format_args!(
                    "{node} can be switched off; keep its disk until `{}` has succeeded",
                    ShellCommand::dfs("nodes remove").operand(node.to_string())
                ));
            }
            Ok(())
        })
    }
}

/// The nodes that a `maintenance` command applies to.
#[derive(Default)]
struct MaintenanceTargets {
    /// The selected storage nodes.
    nodes: Vec<StorageNodeInfo>,
    /// The metadata nodes on the selected hosts.
    members: BTreeSet<NodeId>,
    /// Those of `members` that only may be in the selected zone, because theirs is unknown.
    unlocated: Vec<NodeName>,
    /// The gateways on the selected hosts.
    gateways: Vec<NodeName>,
}

impl MaintenanceArgs {
    /// Starts or cancels maintenance, during which the selected nodes may be offline.
    ///
    /// `members` are metadata nodes. To excuse a metadata node or a gateway is to put it into
    /// maintenance.
    pub fn run(self) -> Result<(), Failure> {
        self.target.run(async |client| {
            let MaintenanceTargets { nodes, members, unlocated, gateways } =
                self.targets(client).await?;
            if let Some(info) = nodes.iter().find(|info| info.mode == NodeMode::Draining) {
                let node = NodeName::storage(info.address.node);
                return Err(Failure::refused(format_args!("{node} is draining")).hint(advice!(
                    "run {} first",
                    ShellCommand::dfs("drain").operand(node.to_string()).words("--cancel")
                )));
            }

            if self.cancel {
                // A deadline or duration of zero ends the maintenance.
                if !members.is_empty() {
                    client.admin().excuse_members(members, ClusterTime(0)).await?;
                }
                client.admin().excuse_gateways(&gateways, Duration::ZERO).await?;
                return activate(client, &names_of(&nodes)).await;
            }

            if let Some(zone) = &self.target.zone {
                for member in unlocated {
                    note(format_args!("the zone of {member} is unknown, so it may be in {zone}"));
                }
            }
            if self.force {
                client.admin().force_maintenance(&ids_of(&nodes), &members, self.time).await?;
            } else {
                client
                    .admin()
                    .begin_joint_maintenance(&ids_of(&nodes), &members, self.time)
                    .await?;
            }

            client.admin().excuse_gateways(&gateways, self.time).await?;
            for gateway in gateways {
                note(format_args!(
                    "{gateway} can be offline for {} without raising an alert",
                    span(self.time)
                ));
            }
            for node in names_of(&nodes) {
                note(format_args!(
                    "{node} can be offline for {} before its copies are replaced",
                    span(self.time)
                ));
            }
            if !nodes.is_empty() {
                note_remaining_margin(client).await?;
            }
            for member in members.into_iter().map(NodeName::metadata) {
                note(format_args!(
                    "{member} can go offline; do not stop any other metadata node until this \
                     maintenance ends"
                ));
            }
            Ok(())
        })
    }

    /// Returns the selected storage nodes, and the other nodes on the selected hosts.
    ///
    /// Fails if the options select no node at all, not even a gateway.
    async fn targets(&self, client: &Client) -> Result<MaintenanceTargets, Failure> {
        // A storage node that was selected by name goes offline alone.
        if self.target.node.is_some() {
            let nodes = self.target.nodes(client).await?;
            return Ok(MaintenanceTargets { nodes, ..MaintenanceTargets::default() });
        }

        let all = client.admin().nodes().await?;
        let machines = self.target.machines();
        let members = client.admin().members_on(&all, machines).await?;
        let gateways = all.gateways_on(machines);
        let unlocated = machines.zone.map_or_default(|_| unlocated_members(&all, &members));

        // A host or zone without disks may still have other nodes. A member whose zone is unknown
        // does not show that the zone exists.
        let nodes = match all.storage_at(machines) {
            Err(_) if members.len() > unlocated.len() || !gateways.is_empty() => Vec::new(),
            nodes => nodes?,
        };
        Ok(MaintenanceTargets { nodes, members, unlocated, gateways })
    }
}

/// Returns those of the metadata nodes `members` whose zone is unknown.
fn unlocated_members(nodes: &ClusterNodes, members: &BTreeSet<NodeId>) -> Vec<NodeName> {
    let locator = Locator::of(&nodes.storage);
    let unlocated = nodes.metadata.iter().filter(|member| {
        members.contains(&member.address.node)
            && locator.member(member).domain(DomainKind::Zone).is_none()
    });
    unlocated.map(|member| NodeName::metadata(member.address.node)).collect()
}

impl RemoveArgs {
    /// Removes the selected storage nodes. With `--host`, also removes the host and revokes its
    /// keys.
    pub fn run(self) -> Result<(), Failure> {
        self.target.run(async |client| {
            // Remove the host itself only if the cluster signs its machines' certificates. The
            // credentials of such a cluster are renewable.
            let host = match &self.target.host {
                Some(host) if client.joining().credentials().is_renewable() => Some(host),
                _ => None,
            };
            let nodes = match self.target.nodes(client).await {
                // The host may have had only a gateway, or its nodes were removed before.
                Err(failure) if failure.kind == FailureKind::NotFound && host.is_some() => {
                    Vec::new()
                }
                nodes => names_of(&nodes?),
            };

            // Before changing anything, find the credentials that originate from the host (its
            // descendants). `descent::finish` revokes them at the end.
            let descendants = match host {
                Some(host) => Some(self.find_host_credentials(client, host).await?),
                None if self.descent.is_given() => {
                    return Err(Failure::usage(
                        "--made-since needs --host and a machine that has joined",
                    )
                    .hint(advice!("use it with {} for the node's key", "certs revoke")));
                }
                None => None,
            };

            self.remove_nodes(client, &nodes).await?;

            if let Some((host, descendants)) = host.zip(descendants) {
                client.joining().remove_host(host).await?;
                note(format_args!("removed the host {host} and revoked its keys"));
                descent::finish(client, descendants).await?.into_iter().for_each(note);
            }
            Ok(())
        })
    }

    /// Removes storage nodes, after checking that all of them may be removed.
    async fn remove_nodes(&self, client: &Client, nodes: &[NodeName]) -> Result<(), Failure> {
        // Check each node alone. With `--force`, this returns the chunks that would be lost.
        let mut losses = Vec::new();
        for node in nodes {
            losses.push(client.admin().check_removal(*node, self.force).await?);
        }

        // Check that enough nodes remain when all of these are removed.
        let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
        client.admin().check_retirement(&ids, NodeMode::Removed).await?;

        for (node, loss) in nodes.iter().zip(losses) {
            client.admin().set_node_mode(node.id, NodeMode::Removed).await?;
            let loss_note =
                loss.map_or_default(|last_replicas| format!(", and with it {last_replicas}"));
            note(format_args!("removed {node}{loss_note}"));
        }

        // Warn if the remaining disks are too few for erasure coding.
        let stripe_check = client.admin().check_stripes_fit(&[]).await.map_err(Failure::from);
        if let Err(Failure { kind: FailureKind::Refused, .. }) = stripe_check {
            note(
                "warning: too few disks are left for the stripes of coded files; these are \
                 degraded until you add one",
            );
        }
        Ok(())
    }

    /// Finds the credentials that are revoked along with `host`.
    ///
    /// Fails if the caller's own key was made on that host. The cluster would refuse to remove the
    /// host, but only after its nodes were removed.
    async fn find_host_credentials(
        &self,
        client: &Client,
        host: &str,
    ) -> Result<PreparedDescent, Failure> {
        let descendants = self.descent.prepare(client, Ancestor::Host(host.to_owned())).await?;

        let is_own_key = |descendant: &Descendant| {
            descendant.fate == Fate::OwnKey && descendant.info.host.as_deref() == Some(host)
        };
        if descendants.plan().iter().any(is_own_key) {
            let message =
                format!("your own key was created on {host} and would be revoked with it");
            return Err(Failure::refused(message).hint(advice!(
                "run this as another administrator; {} creates one with the recovery key",
                "certs admin NAME"
            )));
        }

        Ok(descendants)
    }
}

impl ActivateArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.target.run(async |client| match &self.target.node {
            // Only resolve the name, because a removed node is missing from the list of nodes.
            Some(node) => activate(client, &[client.admin().resolve(node).await?]).await,
            None => activate(client, &names_of(&self.target.nodes(client).await?)).await,
        })
    }
}

async fn activate(client: &Client, nodes: &[NodeName]) -> Result<(), Failure> {
    for node in nodes {
        client.admin().set_node_mode(node.id, NodeMode::Active).await?;
        note(format_args!("{node} is active"));
    }
    Ok(())
}

/// Says what the data survives while the nodes in maintenance are offline.
async fn note_remaining_margin(client: &Client) -> Result<(), Failure> {
    let survival = client.admin().status().await?.survival.all;
    let has_margin = survival.tolerance().is_some_and(|tolerance| tolerance.disks > 0);

    if let Some(text) = survival_text("stored data", survival) {
        let prefix = if has_margin { "" } else { "warning: " };
        note(format_args!("{prefix}during the maintenance, {text}"));
    }
    Ok(())
}
