//! `certs renew`, `certs rotate` and `certs admin`: the commands that can use a CA's private key.

use crate::command::connect::ClusterArgs;
use crate::command::machine_options::MachineArgs;
use crate::command::own_client_file::OwnFileArgs;
use crate::command::{own_client_file, runtime};
use crate::verb::access::principal_name;
use crate::view::output::{NOTES, note, print};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::moment::utc;
use dfs_client::report::words::names;
use dfs_client::{ShellCommand, advice};
use dfs_core::wire::metadata::Maker;
use dfs_machine::certificate::CertificateDirectory;
use dfs_machine::recovery_key::RecoveryKey;
use dfs_transport::address::HostAddress;
use dfs_transport::world::World;
use std::path::{Path, PathBuf};

const RENEW_EXAMPLES: &str = "\
Examples:
  dfs-cli certs renew                                 your own, in a cluster from `dfs-cli init`
  dfs-cli certs renew --recovery-key recovery.key     this machine's, if expired or lost
  dfs-cli certs renew --dir certs                     all certificates from your own CA

A cluster created with `dfs-cli init` renews certificates automatically. With --recovery-key, a \
key whose file is missing is replaced, and the cluster revokes the old one once the node has used \
the new one. With your own CA, copy each new .pem and .key to its machine; the old keys stay \
valid until they expire or are revoked. Running nodes and mounts pick up new certificates within \
ten seconds.";

const ROTATE_EXAMPLES: &str = "\
Example:
  dfs-cli certs rotate --recovery-key recovery.key

Do this after removing a metadata node. For a stolen machine, first run `dfs-cli meta remove \
NODE` and `dfs-cli nodes remove --host NAME`: rotation does not lock out keys that the cluster \
already knows. Nodes and clients renew their certificates automatically, including any that are \
currently offline. Open invitations stop working.";

const ADMIN_EXAMPLES: &str = "\
Example:
  dfs-cli certs admin bob --recovery-key recovery.key --metadata 10.0.0.1:7001

Use this if no administrator is left to run `dfs-cli invite admin`.";

/// The default directory of a certificate authority that the operator runs.
const AUTHORITY_DEFAULT: &str = "certs";
/// Default validity, in days, of certificates that are renewed with the operator's own CA.
const VALIDITY_DAYS_DEFAULT: u32 = 365;

#[derive(Args, Debug)]
#[command(after_help = RENEW_EXAMPLES)]
pub struct RenewArgs {
    /// Renew this machine's certificates with the cluster's root key
    #[arg(long, value_name = "FILE", conflicts_with_all = ["days", "cluster"])]
    recovery_key: Option<PathBuf>,
    /// Directory of your own CA [default: certs, if it exists], or the machine's directory with
    /// --recovery-key
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// With your own CA: number of days for which the certificates are valid [default: 365]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: Option<u32>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[command(after_help = ROTATE_EXAMPLES)]
pub struct RotateArgs {
    /// The root key written by `dfs-cli init`
    #[arg(long, value_name = "FILE", default_value = "recovery.key")]
    recovery_key: PathBuf,
    /// Continue even if this locks out nodes whose keys the cluster does not know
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
    /// The root key written by `dfs-cli init`
    #[arg(long, value_name = "FILE", default_value = "recovery.key")]
    recovery_key: PathBuf,
    /// Address of a metadata node
    #[arg(long, value_name = "ADDRESS", required = true, value_delimiter = ',')]
    metadata: Vec<HostAddress>,
    #[command(flatten)]
    file: OwnFileArgs,
}

impl RenewArgs {
    /// Renews certificates with the recovery key, with a local CA, or by asking the cluster.
    pub fn run(self) -> Result<(), Failure> {
        if let Some(path) = &self.recovery_key {
            return self.renew_machine(path);
        }

        // Use the operator's own CA if an option implies it, or if `./certs` exists and no cluster
        // is named.
        let has_authority =
            self.cluster.choice.cluster.is_none() && Path::new(AUTHORITY_DEFAULT).exists();
        if self.dir.is_some() || self.days.is_some() || has_authority {
            self.renew_directory()
        } else {
            self.renew_own_certificate()
        }
    }

    /// Renews this machine's certificates with the cluster's root key, from the file
    /// `recovery_key`.
    fn renew_machine(&self, recovery_key: &Path) -> Result<(), Failure> {
        let root_key = RecoveryKey::read(recovery_key)?;
        let directory = MachineArgs { dir: self.dir.clone() }.open()?;

        let machine_file = runtime::run(async |world| {
            let _lock = directory.lock().await?;
            let machine_file = directory.read()?;
            root_key.renew_machine(&world, &directory, &machine_file).map(|()| machine_file)
        })?;

        note(format_args!(
            "renewed the certificates of {}; a running service uses them within ten seconds",
            machine_file.name
        ));
        Ok(())
    }

    /// Renews all certificates in the directory of the operator's own authority.
    fn renew_directory(&self) -> Result<(), Failure> {
        let directory = CertificateDirectory::new(
            self.dir.as_deref().unwrap_or(Path::new(AUTHORITY_DEFAULT)),
            NOTES,
        );
        let days = self.days.unwrap_or(VALIDITY_DAYS_DEFAULT);

        let paths = runtime::run(async |world| directory.renew(&world, days))?;
        print(paths.iter().map(|path| format!("renewed {}\n", path.display())).collect::<String>())
    }

    /// Asks the cluster to renew this client's certificate.
    fn renew_own_certificate(&self) -> Result<(), Failure> {
        runtime::run_with_client(
            |world| self.cluster.client(world),
            async |_, client| {
                client.joining().renew().await.map_err(|error| {
                    Failure::refused(format_args!("cannot renew the certificate: {error}"))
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
    /// Replaces the key with which the cluster signs certificates (its issuer), and revokes the old
    /// one.
    pub async fn run(self, world: &World) -> Result<(), Failure> {
        let root_key = RecoveryKey::read(&self.recovery_key)?;
        let client = self.cluster.client(world)?;
        // Check that the key belongs to this cluster and, unless forced, that no node would be
        // locked out.
        root_key.check_root(client.joining().credentials().root())?;
        if !self.force {
            client.admin().check_renewable().await?;
        }

        let issuer = root_key.new_issuer(world, &client).await?;
        let old_credentials = client.admin().credentials().await?;
        let result = client.joining().rotate(&issuer).await;
        client.close().await;

        let lagging_nodes = result?;
        if !lagging_nodes.is_empty() {
            return Err(Failure::unavailable(format_args!(
                "the new key is not yet used by {}, so the old one remains valid",
                names(&lagging_nodes)
            ))
            .hint(advice!("see {}, and run this again", "status")));
        }
        note(format_args!(
            "the cluster now signs with key {}, and the earlier ones are revoked",
            issuer.id
        ));

        // Report the keys that are no longer valid. The cluster has no record of issuing them, and
        // trusted them only because the old issuer had signed them.
        for info in old_credentials
            .iter()
            .filter(|info| matches!(info.maker, Maker::Issuer(_)) && !info.state.has_ended())
        {
            let Some((key, holder)) = info.credential.held_key() else { continue };
            note(format_args!(
                "key {key} of {holder} was revoked, along with its invitations and access keys: \
                 the cluster has no record of issuing it. `{}` lists what else it created",
                ShellCommand::dfs("certs revoke").operand(key.to_string())
            ));
        }
        Ok(())
    }
}

impl AdminArgs {
    /// Creates an administrator with the recovery key, and writes its client file.
    pub async fn run(self, world: &World) -> Result<(), Failure> {
        let recovery_key = RecoveryKey::read(&self.recovery_key)?;
        let path = self.file.prepare()?;
        let identity = recovery_key
            .create_admin(
                world,
                &self.name,
                self.metadata,
                &path,
                &MachineArgs::default().path(),
                NOTES,
            )
            .await?;
        own_client_file::report(&path, &identity);
        Ok(())
    }
}
