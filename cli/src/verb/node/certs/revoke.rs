//! `certs revoke` and `certs revoked`: the revocation list of a cluster.

use super::{own_authority, owner};
use crate::command::connect::ClusterArgs;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::local::certificate::{self, CertificateDirectory};
use crate::view::output::{note, print};
use clap::Args;
use dfs_core::id::KeyId;
use dfs_core::wire::metadata::Revoked;
use dfs_transport::authority::CertificateSummary;
use dfs_transport::world::World;
use std::path::PathBuf;

const REVOKE_EXAMPLES: &str = "\
Examples:
  dfs-cli certs revoke 3f9c0d1e5a7b42c8960e1f2a3b4c5d6e
  dfs-cli certs revoke /etc/dfs/storage-4.pem

`dfs-cli certs list` shows the keys. Open connections are closed, by storage nodes after their next heartbeat. The owner keeps its rights and its other keys; `dfs-cli users remove` locks out a user.";

#[derive(Args, Debug)]
#[command(after_help = REVOKE_EXAMPLES)]
pub struct RevokeArgs {
    /// Id of the key, or a certificate file or client file that has it
    #[arg(value_name = "KEY|FILE")]
    key: PathBuf,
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
        let (key, certificate) = self.find_key()?;
        if certificate.as_ref().is_some_and(|certificate| certificate.domain != client.identity().domain) {
            return Err(Failure::new(
                Exit::Usage,
                "the certificate is from another authority than that of this cluster",
            )
            .hint("choose its cluster with --cluster"));
        }
        let revoked = client.admin().revoke_key(key).await;
        let holders = if revoked.is_ok() { client.joining().holders().await.unwrap_or_default() } else { Vec::new() };
        client.close().await;
        let holder = holders.iter().find(|(known, _)| *known == key).map(|(_, holder)| holder.to_string());
        let owner = certificate.as_ref().map(owner).or(holder).unwrap_or_else(|| "an unknown owner".to_owned());
        match revoked? {
            true => note(format_args!("revoked key {key} of {owner}")),
            false => note(format_args!("key {key} of {owner} was revoked already")),
        }
        Ok(())
    }

    /// Returns the key to revoke, and its certificate if that is on this machine.
    fn find_key(&self) -> Result<(KeyId, Option<CertificateSummary>), Failure> {
        if let Some(key) = self.key.to_str().and_then(|text| text.parse().ok()) {
            return Ok((key, known_certificates(&self.cluster).into_iter().find(|known| known.key == key)));
        }
        if !self.key.exists() {
            let message = format!("{} is neither a file nor the id of a key, which has 32 digits", self.key.display());
            return Err(Failure::new(Exit::NotFound, message).hint("`dfs-cli certs list` shows the keys"));
        }
        let certificate = certificate::inspect(&self.key)?;
        if certificate.is_authority {
            return Err(Failure::new(Exit::Usage, "the authority cannot be revoked")
                .hint("create a new one, issue all certificates again and restart all nodes"));
        }
        Ok((certificate.key, Some(certificate)))
    }
}

impl RevokedArgs {
    pub async fn run(self, world: &World) -> Result<(), Failure> {
        let client = self.cluster.client(world)?;
        let replies = tokio::try_join!(client.admin().revocations(), client.admin().who_leads());
        client.close().await;
        let ((entries, leadership), known) = (replies?, known_certificates(&self.cluster));
        let line = |entry: &Revoked| match entry {
            Revoked::Member(node) if leadership.members.iter().any(|member| member.node == *node) => String::new(),
            Revoked::Key(key) if let Some(certificate) = known.iter().find(|known| known.key == *key) => {
                format!("{entry} of {}\n", owner(certificate))
            }
            _ => format!("{entry}\n"),
        };
        print(entries.iter().map(line).collect::<String>())
    }
}

/// Returns the certificates in the directory of the cluster's authority, if that is on this machine.
fn known_certificates(cluster: &ClusterArgs) -> Vec<CertificateSummary> {
    let directory = own_authority(&cluster.choice).map(|path| CertificateDirectory::new(&path));
    directory.and_then(|directory| directory.list().ok()).unwrap_or_default()
}
