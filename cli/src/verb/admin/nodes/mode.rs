//! `drain`, `maintenance`, `nodes remove` and `nodes activate`: take storage nodes out of service, and back.

use crate::command::connect::ClusterArgs;
use crate::command::descent;
use crate::command::descent::DescentArgs;
use crate::command::runtime::run_with_client;
use crate::view::output::{NOTES, note};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::moment::{parse_span, span};
use dfs_client::report::survived_hosts;
use dfs_client::{Client, NodeChoice, PreparedDescent};
use dfs_core::descent::{Ancestor, Descendant, Fate};
use dfs_core::id::{NodeId, NodeName, Role};
use dfs_core::time::ClusterTime;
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

The command is refused if chunks or writes would be unavailable without this node and the others that are dead, draining or in maintenance. Chunks that no longer have a majority of their copies are still repaired.

Before a reboot, use --host. It is also refused if the metadata nodes would have no majority without that host.";

const REMOVE_EXAMPLES: &str = "\
Examples:
  dfs-cli nodes remove storage-4
  dfs-cli nodes remove --host oak

The node must be dead or drained. Its number is barred, also with another disk, until `dfs-cli nodes activate` takes it back. Its disk is not changed. With --host, all keys of a machine that has joined are revoked too, for good. That includes the keys of users that were made on it, such as that of the administrator from `dfs-cli init`.";

const ACTIVATE_EXAMPLES: &str = "\
Example:
  dfs-cli nodes activate storage-4

The copies of a removed node count again when it has read them back, from ten minutes after its next start.";

#[derive(Args, Debug)]
struct NodeArgs {
    /// Storage node, such as h4:/mnt/disk1 or storage-2
    #[arg(value_parser = parse_storage_node, required_unless_present_any = ["host", "zone"])]
    node: Option<NodeChoice>,
    /// All storage nodes of this host
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    host: Option<String>,
    /// All storage nodes of this zone
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    zone: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[command(after_help = DRAIN_EXAMPLES)]
pub struct DrainArgs {
    /// Start the drain, and do not wait for its end
    #[arg(long)]
    no_wait: bool,
    /// Stop the drain, and use the node again
    #[arg(long, conflicts_with = "no_wait")]
    cancel: bool,
    #[command(flatten)]
    target: NodeArgs,
}

#[derive(Args, Debug)]
#[command(after_help = MAINTENANCE_EXAMPLES)]
pub struct MaintenanceArgs {
    /// How long the node may be away
    #[arg(long = "for", value_name = "TIME", value_parser = parse_span, default_value = "1h")]
    time: Duration,
    /// Begin although chunks, writes or the whole cluster will be unavailable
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
    /// Remove a dead node although it has the only copies of some chunks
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

pub fn parse_storage_node(text: &str) -> Result<NodeChoice, &'static str> {
    let name =
        text.parse().ok().filter(|choice| !matches!(choice, NodeChoice::Name(name) if name.role != Role::Storage));
    name.ok_or("name a storage node, such as storage-2 or h4:/mnt/disk1, or use --host or --zone; for metadata nodes see `dfs-cli meta`")
}

impl NodeArgs {
    fn run(&self, command: impl AsyncFnOnce(&Client) -> Result<(), Failure>) -> Result<(), Failure> {
        run_with_client(|world| self.cluster.client(world), async |_, client| command(client).await)
    }

    /// Returns the chosen nodes. Fails if there is none.
    async fn nodes(&self, client: &Client) -> Result<Vec<StorageNodeInfo>, Failure> {
        if let Some(node) = &self.node {
            return Ok(vec![client.admin().storage_node(client.admin().resolve(node).await?).await?]);
        }
        Ok(client.admin().storage_nodes_at(self.host.as_deref(), self.zone.as_deref()).await?)
    }
}

fn names_of(nodes: &[StorageNodeInfo]) -> Vec<NodeName> {
    nodes.iter().map(|info| NodeName::storage(info.address.node)).collect()
}

fn ids_of(nodes: &[StorageNodeInfo]) -> Vec<NodeId> {
    nodes.iter().map(|info| info.address.node).collect()
}

impl DrainArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.target.run(async |client| {
            let nodes = names_of(&self.target.nodes(client).await?);
            if self.cancel {
                return activate(client, &nodes).await;
            }
            begin_drains(client, &nodes, NOTES).await?;
            for node in nodes.into_iter().filter(|_| !self.no_wait) {
                follow_drain(client, node, NOTES).await?;
                note(format_args!(
                    "{node} may be switched off; keep its disk until `dfs-cli nodes remove {node}` has succeeded"
                ));
            }
            Ok(())
        })
    }
}

impl MaintenanceArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.target.run(async |client| {
            let (nodes, members) = self.nodes(client).await?;
            if let Some(info) = nodes.iter().find(|info| info.mode == NodeMode::Draining) {
                let node = NodeName::storage(info.address.node);
                return Err(Failure::new(FailureKind::Refused, format_args!("{node} is draining"))
                    .hint(format_args!("run `dfs-cli drain {node} --cancel` first")));
            }
            if self.cancel {
                if !members.is_empty() {
                    client.admin().excuse_members(members, ClusterTime(0)).await?;
                }
                self.excuse_gateways(client, Duration::ZERO).await?;
                return activate(client, &names_of(&nodes)).await;
            }
            match self.force {
                true => client.admin().force_maintenance(&ids_of(&nodes), &members, self.time).await?,
                false => client.admin().begin_joint_maintenance(&ids_of(&nodes), &members, self.time).await?,
            }
            for gateway in self.excuse_gateways(client, self.time).await? {
                note(format_args!("{gateway} may be away for {} without an alarm", span(self.time)));
            }
            for node in names_of(&nodes) {
                note(format_args!("{node} may be away for {} before its copies are replaced", span(self.time)));
            }
            if !nodes.is_empty() {
                note_margin(client).await?;
            }
            for member in members.into_iter().map(NodeName::metadata) {
                note(format_args!("{member} may be away; stop no other metadata node until this maintenance ends"));
            }
            Ok(())
        })
    }

    /// Returns the chosen storage nodes, and the metadata nodes of the chosen hosts. Fails if there are neither, nor a gateway.
    async fn nodes(&self, client: &Client) -> Result<(Vec<StorageNodeInfo>, BTreeSet<NodeId>), Failure> {
        let (admin, host) = (client.admin(), self.target.host.as_deref());
        match self.target.nodes(client).await {
            Ok(nodes) if self.target.node.is_some() => Ok((nodes, BTreeSet::new())),
            Ok(nodes) => {
                admin.members_beside(host, &ids_of(&nodes)).await.map(|members| (nodes, members)).map_err(Failure::from)
            }
            // A host without disks has no storage nodes, but may have a metadata node or a gateway.
            Err(failure) if failure.kind == FailureKind::NotFound && host.is_some() => {
                let members = admin.members_beside(host, &[]).await?;
                let has_gateway = admin.nodes().await?.gateways.iter().any(|gateway| Some(&*gateway.host) == host);
                if members.is_empty() && !has_gateway { Err(failure) } else { Ok((Vec::new(), members)) }
            }
            Err(failure) => Err(failure),
        }
    }

    async fn excuse_gateways(&self, client: &Client, time: Duration) -> Result<Vec<NodeName>, Failure> {
        let Some(host) = &self.target.host else { return Ok(Vec::new()) };
        Ok(client.admin().excuse_gateways(host, time).await?)
    }
}

impl RemoveArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.target.run(async |client| {
            let host = self.target.host.as_ref().filter(|_| client.joining().credentials().is_renewable());
            let nodes = match self.target.nodes(client).await {
                // The host may have had only a gateway, or its nodes were removed before.
                Err(failure) if failure.kind == FailureKind::NotFound && host.is_some() => Vec::new(),
                nodes => names_of(&nodes?),
            };
            let prepared = match host {
                Some(host) => Some(self.prepare_descent(client, host).await?),
                None if self.descent.is_given() => {
                    return Err(Failure::new(
                        FailureKind::Usage,
                        "--made-since needs --host, and a machine that has joined",
                    )
                    .hint("use it with `dfs-cli certs revoke` for the key of the node"));
                }
                None => None,
            };
            let mut losses = Vec::new();
            for node in &nodes {
                losses.push(client.admin().check_removal(*node, self.force).await?);
            }
            client
                .admin()
                .check_retirement(&nodes.iter().map(|node| node.id).collect::<Vec<_>>(), NodeMode::Removed)
                .await?;
            for (node, lost) in nodes.into_iter().zip(losses) {
                client.admin().set_node_mode(node.id, NodeMode::Removed).await?;
                note(format_args!(
                    "removed {node}{}",
                    lost.map(|only| format!(", and with it {only}")).unwrap_or_default()
                ));
            }
            let stripe_check = client.admin().check_stripes_fit(&[]).await.map_err(Failure::from);
            if let Err(Failure { kind: FailureKind::Refused, .. }) = stripe_check {
                note("warning: too few disks are left for the stripes of coded files; these are degraded until you add one");
            }
            if let Some((host, prepared)) = host.zip(prepared) {
                client.joining().remove_host(host).await?;
                note(format_args!("removed the host {host}, and revoked its keys"));
                descent::finish(client, prepared).await?;
            }
            Ok(())
        })
    }

    /// Finds the credentials that end with a host. Fails before any node is removed if the cluster would refuse to remove the host.
    async fn prepare_descent(&self, client: &Client, host: &str) -> Result<PreparedDescent, Failure> {
        let prepared = self.descent.prepare(client, Ancestor::Host(host.to_owned())).await?;
        let is_own = |found: &Descendant| found.fate == Fate::OwnKey && found.info.host.as_deref() == Some(host);
        if prepared.plan().iter().any(is_own) {
            let message = format!("your own key was made on {host}, and would end with it");
            return Err(Failure::new(FailureKind::Refused, message).hint(
                "run this as another administrator; `dfs-cli certs admin NAME` makes one with the recovery key",
            ));
        }
        Ok(prepared)
    }
}

impl ActivateArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.target.run(async |client| match &self.target.node {
            // A removed node is not listed.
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

/// Warns if a host holds two members of a stripe: while that host is down, erasure-coded files survive no further loss.
async fn note_margin(client: &Client) -> Result<(), Failure> {
    let has_coded = client.admin().status().await?.coding.is_some_and(|totals| totals.coded_bytes > 0);
    if has_coded && survived_hosts(&client.admin().nodes().await?.storage) < 2 {
        note("warning: with fewer than six hosts, erasure-coded files have no margin left while a whole host is away");
    }
    Ok(())
}
