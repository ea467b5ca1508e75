//! `certs renew`, `certs rotate` and `certs admin`: what needs the key of an authority.

use crate::command::connect::ClusterArgs;
use crate::command::machine_options::MachineArgs;
use crate::command::own_client_file::OwnFileArgs;
use crate::command::{own_client_file, runtime};
use crate::verb::access::principal_name;
use crate::view::output::{NOTES, note, print};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::moment::utc;
use dfs_client::report::words::names;
use dfs_core::wire::metadata::Maker;
use dfs_lab::certificate::CertificateDirectory;
use dfs_machine::recovery_key::RecoveryKey;
use dfs_transport::address::HostAddress;
use dfs_transport::world::World;
use std::path::{Path, PathBuf};

const RENEW_EXAMPLES: &str = "\
Examples:
  dfs-cli certs renew                                 your own, in a cluster from `dfs-cli init`
  dfs-cli certs renew --recovery-key recovery.key     those of this machine, after they have expired or were lost
  dfs-cli certs renew --dir certs                     all of an authority of your own

A cluster from `dfs-cli init` renews by itself. With --recovery-key, a key whose file is missing is replaced, and the cluster revokes the old one when the node has used the new one. With an authority of your own, copy each new .pem and .key to its machine; the old keys stay valid until they expire or are revoked. Running nodes and mounts use new certificates within ten seconds.";

const ROTATE_EXAMPLES: &str = "\
Example:
  dfs-cli certs rotate --recovery-key recovery.key

Do this after a metadata node was removed. For a stolen machine, first run `dfs-cli meta remove NODE` and `dfs-cli nodes remove --host NAME`: a rotation locks out no key that the cluster knows. Nodes and clients renew their certificates by themselves, also those that are off now. Open invitations stop working.";

const ADMIN_EXAMPLES: &str = "\
Example:
  dfs-cli certs admin bob --recovery-key recovery.key --metadata 10.0.0.1:7001

Use this if no administrator is left who could run `dfs-cli invite admin`.";

/// The default directory of an authority of one's own.
const AUTHORITY_DEFAULT: &str = "certs";

#[derive(Args, Debug)]
#[command(after_help = RENEW_EXAMPLES)]
pub struct RenewArgs {
    /// Renew the certificates of this machine with the root key of its cluster
    #[arg(long, value_name = "FILE", conflicts_with_all = ["days", "cluster"])]
    recovery_key: Option<PathBuf>,
    /// Directory of an authority of your own [default: certs, if it exists], or with --recovery-key of the machine
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// With an authority of your own: number of days for which the certificates are valid [default: 365]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: Option<u32>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[command(after_help = ROTATE_EXAMPLES)]
pub struct RotateArgs {
    /// The root key that `dfs-cli init` has written
    #[arg(long, value_name = "FILE", default_value = "recovery.key")]
    recovery_key: PathBuf,
    /// Continue although nodes whose keys the cluster does not know are locked out
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[command(after_help = ADMIN_EXAMPLES)]
pub struct AdminArgs {
    /// Name of the administrator
    #[arg(value_parser = principal_name)]
    name: String,
    /// The root key that `dfs-cli init` has written
    #[arg(long, value_name = "FILE", default_value = "recovery.key")]
    recovery_key: PathBuf,
    /// Address of a metadata node
    #[arg(long, value_name = "ADDRESS", required = true, value_delimiter = ',')]
    metadata: Vec<HostAddress>,
    #[command(flatten)]
    file: OwnFileArgs,
}

impl RenewArgs {
    pub fn run(self) -> Result<(), Failure> {
        if let Some(path) = &self.recovery_key {
            let (root, directory) = (RecoveryKey::read(path)?, MachineArgs { dir: self.dir }.open()?);
            let file = runtime::run(async |world| {
                let (_lock, file) = (directory.lock().await?, directory.read()?);
                root.renew_machine(&world, &directory, &file).map(|()| file)
            })?;
            note(format_args!(
                "renewed the certificates of {}; a running service uses them within ten seconds",
                file.name
            ));
            return Ok(());
        }
        let has_authority = self.cluster.choice.cluster.is_none() && Path::new(AUTHORITY_DEFAULT).exists();
        if self.dir.is_some() || self.days.is_some() || has_authority {
            let directory =
                CertificateDirectory::new(self.dir.as_deref().unwrap_or(Path::new(AUTHORITY_DEFAULT)), NOTES);
            let paths = runtime::run(async |world| directory.renew(&world, self.days.unwrap_or(365)))?;
            return print(paths.iter().map(|path| format!("renewed {}\n", path.display())).collect::<String>());
        }
        runtime::run_with_client(
            |world| self.cluster.client(world),
            async |_, client| {
                client.joining().renew().await.map_err(|error| {
                    Failure::new(FailureKind::Refused, format_args!("cannot renew the certificate: {error}"))
                        .hint("ask an administrator for a new invitation or client file")
                })?;
                note(format_args!(
                    "the certificate of {} is valid until {} UTC",
                    client.identity(),
                    utc(client.certificate_expires())
                ));
                Ok(())
            },
        )
    }
}

impl RotateArgs {
    pub async fn run(self, world: &World) -> Result<(), Failure> {
        let (root, client) = (RecoveryKey::read(&self.recovery_key)?, self.cluster.client(world)?);
        root.check_root(client.joining().credentials().root())?;
        if !self.force {
            client.admin().check_renewable().await?;
        }
        let issuer = root.new_issuer(world, &client).await?;
        let (before, late) = (client.admin().credentials().await?, client.joining().rotate(&issuer).await);
        client.close().await;
        let late = late?;
        if !late.is_empty() {
            return Err(Failure::new(
                FailureKind::Unavailable,
                format_args!("the new key is not used by {}, so the old one stays valid", names(&late)),
            )
            .hint("see `dfs-cli status`, and run this again"));
        }
        note(format_args!("the cluster signs with the key {}, and the earlier ones are revoked", issuer.id));
        for info in before.iter().filter(|info| matches!(info.maker, Maker::Issuer(_)) && !info.state.has_ended()) {
            let Some((key, holder)) = info.credential.held_key() else { continue };
            note(format_args!(
                "key {key} of {holder} has ended, with its invitations and access keys: the cluster has no record of making it. \
                 `dfs-cli certs revoke {key}` lists what else it has made"
            ));
        }
        Ok(())
    }
}

impl AdminArgs {
    pub async fn run(self, world: &World) -> Result<(), Failure> {
        let (root, path) = (RecoveryKey::read(&self.recovery_key)?, self.file.prepare()?);
        let identity =
            root.create_admin(world, &self.name, self.metadata, (&path, &MachineArgs::default().path()), NOTES).await?;
        own_client_file::report(&path, &identity);
        Ok(())
    }
}
