//! `certs revoke` and `certs revoked`: the revocation list of a cluster.

use super::owner;
use crate::command::client_file::own_authority;
use crate::command::connect::ClusterArgs;
use crate::command::descent::DescentArgs;
use crate::command::withdrawal::withdrawing;
use crate::view::output::{NOTES, note, print};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::operation::descent;
use dfs_client::{Client, advice};
use dfs_core::operator::descent::Ancestor;
use dfs_core::types::id::KeyId;
use dfs_core::wire::metadata::Revoked;
use dfs_machine::certificate;
use dfs_machine::certificate::CertificateDirectory;
use dfs_transport::authority::CertificateSummary;
use dfs_transport::world::World;
use std::path::{Path, PathBuf};

const REVOKE_EXAMPLES: &str = "\
Examples:
  dfs-cli certs revoke 3f9c0d1e5a7b42c8960e1f2a3b4c5d6e
  dfs-cli certs revoke /etc/dfs/storage-4.pem
  dfs-cli certs revoke stolen.toml --made-since 2026-11-20 --dry-run

`dfs-cli certs list` shows the keys. Open connections are closed; storage nodes close theirs \
after the next heartbeat. Invitations and access keys created with this key are revoked too. \
Other credentials derived from it are listed, but are revoked only with --made-since. The owner \
keeps their rights and other keys; `dfs-cli users remove` locks out a user.";

#[derive(Args, Debug)]
#[command(after_help = REVOKE_EXAMPLES)]
pub struct RevokeArgs {
    /// Key id, or a certificate or client file that contains the key
    #[arg(value_name = "KEY|FILE")]
    key: PathBuf,
    #[command(flatten)]
    descent: DescentArgs,
    /// Only list what would be revoked
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  dfs-cli certs revoked")]
pub struct RevokedArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl RevokeArgs {
    pub async fn run(self, world: &World) -> Result<(), Failure> {
        let client = self.cluster.client(world)?;
        let result = withdrawing(&client, Box::pin(self.revoke(&client))).await;
        client.close().await;
        result
    }

    /// Revokes the key, and lists its descendants: the credentials created with it, directly or
    /// indirectly.
    ///
    /// With `--made-since`, also revokes the descendants that were created since that time.
    async fn revoke(&self, client: &Client) -> Result<(), Failure> {
        let (key, certificate) = find_public_key(&self.key, &self.cluster, client)?;
        let descendants = self.descent.prepare(client, Ancestor::Key(key)).await?;

        // Find the owner's name in the local certificate, or else in the cluster's record of the
        // key.
        let held_key = descendants
            .credentials()
            .filter_map(|info| info.credential.held_key())
            .find(|(id, _)| *id == key);
        let holder = held_key.map(|(_, holder)| holder.to_string());
        let owner = certificate
            .as_ref()
            .map(owner)
            .or(holder)
            .unwrap_or_else(|| "an unknown owner".to_owned());

        if self.dry_run {
            note(format_args!("would revoke key {key} of {owner}"));
            descent::report(&descendants.plan(), "would be revoked").into_iter().for_each(note);
            return Ok(());
        }

        if client.admin().revoke_key(key).await? {
            note(format_args!("revoked key {key} of {owner}"));
        } else {
            note(format_args!("key {key} of {owner} was already revoked"));
        }
        descent::finish(client, descendants).await?.into_iter().for_each(note);
        Ok(())
    }
}

/// Resolves an argument that is a key id or a file to a key.
///
/// Also returns the key's certificate, if it is on this machine.
pub(super) fn find_public_key(
    argument: &Path,
    cluster: &ClusterArgs,
    client: &Client,
) -> Result<(KeyId, Option<CertificateSummary>), Failure> {
    if let Some(key) = argument.to_str().and_then(|text| text.parse().ok()) {
        let certificate =
            known_certificates(cluster).into_iter().find(|certificate| certificate.key == key);
        return Ok((key, certificate));
    }

    if !argument.exists() {
        let message = format!("{} is neither a file nor a 32-digit key id", argument.display());
        return Err(Failure::not_found(message).hint(advice!("{} shows the keys", "certs list")));
    }

    let certificate = certificate::inspect(argument)?;
    if certificate.is_authority {
        return Err(Failure::usage("the certificate authority cannot be revoked or admitted")
            .hint("create a new one, reissue all certificates and restart all nodes"));
    }
    if certificate.domain != client.identity().domain {
        return Err(Failure::usage(
            "the certificate was not issued by this cluster's certificate authority",
        )
        .hint("choose its cluster with --cluster"));
    }

    Ok((certificate.key, Some(certificate)))
}

impl RevokedArgs {
    /// Prints the cluster's revocation list, with the owner of each key if it is known locally.
    pub async fn run(self, world: &World) -> Result<(), Failure> {
        let client = self.cluster.client(world)?;
        let replies = tokio::try_join!(client.admin().revocations(), client.admin().who_leads());
        client.close().await;
        let (entries, leadership) = replies?;

        let certificates = known_certificates(&self.cluster);
        let line = |entry: &Revoked| match entry {
            // Skip a metadata node that was removed, but has since been added again.
            Revoked::Member(node)
                if leadership.members.iter().any(|member| member.node == *node) =>
            {
                String::new()
            }
            Revoked::Key(key)
                if let Some(certificate) =
                    certificates.iter().find(|candidate| candidate.key == *key) =>
            {
                format!("{entry} of {}\n", owner(certificate))
            }
            // Do not list rights, privileges and locks: they may have changed again.
            Revoked::Rights { .. }
            | Revoked::Privilege { .. }
            | Revoked::Retention { .. }
            | Revoked::Locking { .. }
            | Revoked::Unlisted { .. } => String::new(),
            _ => format!("{entry}\n"),
        };

        print(entries.iter().map(line).collect::<String>())
    }
}

/// Returns the certificates in the cluster's CA directory, if it is on this machine.
fn known_certificates(cluster: &ClusterArgs) -> Vec<CertificateSummary> {
    let directory =
        own_authority(&cluster.choice).map(|path| CertificateDirectory::new(&path, NOTES));
    directory.and_then(|directory| directory.list().ok()).unwrap_or_default()
}
