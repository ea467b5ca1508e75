//! `meta`: adds and removes metadata nodes, and backs up and recovers the metadata.

pub mod backup;
mod confirm;
mod discard;
mod recover;

use crate::command::connect::ClusterArgs;
use crate::view::output::note;
use clap::{Args, Subcommand};
use dfs_client::advice;
use dfs_client::failure::Failure;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::NodeAddress;
use std::net::SocketAddr;

const EXAMPLES: &str = "\
Examples:
  dfs-cli meta add metadata-4 10.0.0.9:7001
  dfs-cli meta remove metadata-1
  dfs-cli meta backup metadata.backup
  dfs-cli meta recover --dry-run

Machines that run the service join with `dfs-cli invite metadata`, and leave with `dfs-cli \
leave`. A metadata node whose disk was replaced needs `dfs-cli disks replace`, or must be started \
with --join.";

const ADD_EXAMPLES: &str = "\
Example:
  dfs-cli meta add metadata-4 10.0.0.9:7001

Start the new node first: dfs-cli node metadata --config FILE --join. Use an odd number of \
                            metadata nodes: three survive the failure of one, five the failure of \
                            two.";

const REMOVE_EXAMPLES: &str = "\
Example:
  dfs-cli meta remove metadata-1

The node keeps its data, and its number is blocked until you run `dfs-cli meta add`. Stop its \
process afterwards. If the machine is no longer trusted, also run `dfs-cli certs revoke`.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct MetaArgs {
    #[command(subcommand)]
    verb: MetaVerb,
}

#[derive(Debug, Subcommand)]
enum MetaVerb {
    /// Add a metadata node to the cluster
    #[command(after_help = ADD_EXAMPLES)]
    Add {
        /// Name of the new node, such as metadata-4
        node: NodeName,
        /// Address of the new node
        address: SocketAddr,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Remove a metadata node from the cluster
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove {
        /// Name of the node, such as metadata-1
        node: NodeName,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Write a backup of all metadata to a file
    Backup(backup::BackupArgs),
    /// Recover the metadata after a majority of metadata nodes have lost their disks
    Recover(recover::RecoverArgs),
    /// Accept recovered rights or object locks that the cluster cannot vouch for
    Confirm(confirm::ConfirmArgs),
    /// Delete the chunks of files that were lost in a recovery
    DiscardUnknown(discard::DiscardArgs),
}

impl MetaArgs {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            MetaVerb::Backup(arguments) => arguments.run(),
            MetaVerb::Recover(arguments) => arguments.run(),
            MetaVerb::Confirm(arguments) => arguments.run(),
            MetaVerb::DiscardUnknown(arguments) => arguments.run(),
            MetaVerb::Add { node, address, cluster } => add_node(&cluster, node, address),
            MetaVerb::Remove { node, cluster } => remove_node(&cluster, node),
        }
    }
}

fn add_node(cluster: &ClusterArgs, node: NodeName, address: SocketAddr) -> Result<(), Failure> {
    check_role(node)?;

    cluster.run(async |_, client| {
        client.admin().add_metadata_node(NodeAddress { node: node.id, address }).await?;
        note(advice!("{node} is joining; {} shows when it has caught up", "status"));
        Ok(())
    })
}

fn remove_node(cluster: &ClusterArgs, node: NodeName) -> Result<(), Failure> {
    check_role(node)?;

    cluster.run(async |_, client| {
        let nodes = client.admin().nodes().await?;
        if !nodes.metadata.iter().any(|member| member.address.node == node.id) {
            return Err(dfs_client::failure::no_such_node(node));
        }

        client.admin().remove_metadata_node(node.id).await?;
        note(format_args!("removed {node}; stop its process"));
        Ok(())
    })
}

/// Fails unless `node` names a metadata node.
fn check_role(node: NodeName) -> Result<(), Failure> {
    if node.role == Role::Metadata {
        return Ok(());
    }
    Err(Failure::usage(format_args!("{node} is not a metadata node")))
}
