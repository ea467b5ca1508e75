//! `certs admit`: restores the access of clients after a metadata recovery.
//!
//! A recovered cluster refuses unknown keys until they are admitted. It also waits for each storage
//! node's revocation list, except for the nodes named by `--without`.

use super::list::credential_table;
use super::revoke::find_public_key;
use crate::command::connect::ClusterArgs;
use crate::verb::admin::nodes::mode::parse_storage_node;
use crate::view::output::{note, print};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::words::names;
use dfs_client::{Client, ClientError, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{KeyId, NodeName};
use dfs_core::wire::metadata::{CredentialInfo, CredentialState, KeyHolder};
use dfs_transport::world::World;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  dfs-cli certs admit                                     list the waiting keys
  dfs-cli certs admit 3f9c0d1e5a7b42c8960e1f2a3b4c5d6e
  dfs-cli certs admit --without storage-4

After `dfs-cli meta recover`, the cluster refuses client keys that are missing from the recovered \
metadata. A key is listed here once it has been used to connect. Ask its owner for the id shown \
in their error message, because an attacker can choose any name. `dfs-cli certs revoke` rejects a \
key.

Until all storage nodes have returned their revocation lists, the cluster serves only the \
administrator recorded during the recovery.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct AdmitArgs {
    /// Key ids, or certificate or client files that contain the keys
    #[arg(value_name = "KEY|FILE")]
    keys: Vec<PathBuf>,
    /// Stop waiting for these storage nodes' revocation lists; keys that only they know to be
    /// revoked become valid again
    #[arg(long, value_name = "NODE,…", value_delimiter = ',', value_parser = parse_storage_node)]
    without: Vec<dfs_client::NodeChoice>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl AdmitArgs {
    pub async fn run(self, world: &World) -> Result<(), Failure> {
        let client = self.cluster.client(world)?;
        let only_lists = self.keys.is_empty() && self.without.is_empty();
        let outcome = if only_lists { list(&client).await } else { self.change(&client).await };

        client.close().await;
        outcome
    }

    /// Stops waiting for the revocation lists of the `--without` nodes, then admits the given keys.
    async fn change(&self, client: &Client) -> Result<(), Failure> {
        let keys = self
            .keys
            .iter()
            .map(|argument| self.find(argument, client))
            .collect::<Result<Vec<_>, _>>()?;

        if !self.without.is_empty() {
            let lookups = self.without.iter().map(|node| client.admin().resolve(node));
            let nodes = futures_util::future::try_join_all(lookups).await?;
            client
                .admin()
                .skip_revocation_lists(nodes.iter().map(|node| node.id).collect())
                .await?;
            note(format_args!("the cluster no longer waits for {}", names(&nodes)));
        }

        for (key, holder) in keys {
            match client.admin().admit_key(key, holder).await {
                Ok(true) => note(format_args!("admitted key {key}")),
                Ok(false) => note(format_args!("the cluster already accepts key {key}")),
                // The cluster only learns of an unknown key when a client tries to use it.
                Err(ClientError::Refused(Refusal::NotFound) | ClientError::NotFound { .. }) => {
                    return Err(Failure::not_found(format_args!(
                        "key {key} is not waiting for admission"
                    ))
                    .hint("use it once, or specify its certificate file or client file"));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Resolves a key id or file name to a key, and to its owner if the certificate is on this
    /// machine.
    fn find(
        &self,
        argument: &Path,
        client: &Client,
    ) -> Result<(KeyId, Option<KeyHolder>), Failure> {
        let (key, certificate) = find_public_key(argument, &self.cluster, client)?;
        let Some(certificate) = certificate else { return Ok((key, None)) };

        let holder =
            certificate.role.map(|role| KeyHolder { role, name: certificate.name, host: None });
        Ok((key, holder))
    }
}

/// Prints the nodes whose revocation lists are missing, and the keys awaiting admission.
async fn list(client: &Client) -> Result<(), Failure> {
    let admin = client.admin();
    let waits = admin.admission_waits().await?;
    let credentials = admin.credentials().await?;
    let waiting_keys: Vec<&CredentialInfo> =
        credentials.iter().filter(|info| info.state == CredentialState::Waiting).collect();

    // `waits.lists` has the ids of the storage nodes that have not sent their revocation lists.
    if !waits.lists.is_empty() {
        let nodes: Vec<NodeName> = waits.lists.iter().copied().map(NodeName::storage).collect();
        note(format_args!(
            "other clients are waiting for the revocation lists of {}",
            names(&nodes)
        ));
        note("start these nodes; if they are lost, list them with --without");
    }

    if waiting_keys.is_empty() {
        note("no keys are waiting for admission");
        return Ok(());
    }

    print(credential_table(waiting_keys))?;
    note(advice!(
        "admit a key with {}, or reject it with {}",
        "certs admit KEY",
        "certs revoke KEY"
    ));
    Ok(())
}
