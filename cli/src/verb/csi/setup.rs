//! `csi setup`: adds the driver's two users, and prints its Secrets and a StorageClass.

use crate::command::client_file::needs_invitations;
use crate::command::connect::ClusterArgs;
use crate::command::name_argument::directory_name;
use crate::verb::access::principal_name;
use crate::view::output::{NOTES, note, print};
use clap::Args;
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::Failure;
use dfs_client::{
    Client, ClientError, FileName, MembershipChange, Principal, Right, Rights, World,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Role;
use dfs_core::wire::metadata::{InvitedRole, SNAPSHOTTERS};
use dfs_machine::client_file::ClientFileRequest;
use dfs_transport::address::HostAddress;
use dfs_transport::small_file;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli csi setup k8s/prod | kubectl apply -f -
  dfs-cli csi setup k8s/test --class shared | kubectl apply -n storage -f -

Only administrators can use this command. The output contains private keys. Run it again to get \
new ones before the certificates expire. After `mirror promote`, it also restores the volume \
sizes. See docs/using/kubernetes.md.";

/// How long the invitations are valid. They are used at once.
const INVITATION_VALIDITY: Duration = Duration::from_secs(600);
/// Validity of a certificate that is issued with the operator's own CA.
const VALID_DAYS: u32 = 365;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct SetupArgs {
    /// Directory in the cluster under which volumes are created
    #[arg(value_parser = directory_name())]
    directory: FileName,
    /// Name of the StorageClass
    #[arg(long, value_name = "NAME", default_value = "dfs")]
    class: String,
    /// Name the users NAME-controller and NAME-mounter [default: csi-DIRECTORY]
    #[arg(long, value_name = "NAME", value_parser = principal_name)]
    users: Option<String>,
    /// Directory containing ca.pem and ca.key, for a cluster that uses your own CA
    #[arg(long, value_name = "DIR")]
    ca_dir: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl SetupArgs {
    /// Adds the CSI driver's two users, and prints Kubernetes manifests with their keys and a
    /// StorageClass.
    pub fn run(self) -> Result<(), Failure> {
        let controller = self.user_name("controller")?;
        let mounter = self.user_name("mounter")?;

        self.cluster.run(async |world, client| {
                self.add_users(world, client, &controller, &mounter).await?;
                dfs_csi::adopt_volumes(client, &self.directory).await?;

                let key_directory = tempfile::tempdir().map_err(|cause| {
                    Failure::local_file("write to", &std::env::temp_dir(), &cause)
                })?;
                let mut items = Vec::new();
                for (secret, user) in
                    [("dfs-csi-controller", &controller), ("dfs-csi-mounter", &mounter)]
                {
                    let file =
                        self.issue(world, client, user, &key_directory.path().join(secret)).await?;
                    items.push(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": secret}, "stringData": {"client.toml": file}}));
                }
                items.push(self.storage_class());
                print(format!(
                    "{:#}\n",
                    json!({"apiVersion": "v1", "kind": "List", "items": items})
                ))?;

                note(format_args!(
                    "{controller} and {mounter} can use {}; next, run `helm install dfs \
                     packaging/helm --set image=IMAGE`",
                    self.directory
                ));
                self.warn_if_only_loopback()
            },
        )
    }

    /// Returns the name of the user for one component of the driver.
    fn user_name(&self, component: &str) -> Result<String, Failure> {
        let default_prefix = format!("csi-{}", self.directory).replace('/', "-");
        let name = format!("{}-{component}", self.users.as_ref().unwrap_or(&default_prefix));

        principal_name(&name).map_err(|cause| {
            Failure::usage(format_args!("{name} is not a valid user name: {cause}"))
                .hint("choose a name with --users")
        })
    }

    /// Adds the CSI controller's and mounter's users, and grants them access to the volumes'
    /// directory.
    async fn add_users(
        &self,
        world: &World,
        client: &Client,
        controller: &str,
        mounter: &str,
    ) -> Result<(), Failure> {
        for user in [controller, mounter] {
            match client.users().add(user, None).await {
                // Accept an existing user, so that the command can be run again.
                Err(ClientError::Refused(Refusal::UserExists { .. })) => {}
                Err(error @ ClientError::Refused(Refusal::UserRemoved { .. })) => {
                    return Err(Failure::from(error).hint("choose other names with --users"));
                }
                outcome => outcome?,
            }
        }

        client.tree().make_directory(self.directory.clone(), world.wall_clock.now()).await?;
        let read_write = Rights::ALL.without(Right::Manage.into());
        for (user, rights) in
            [(controller, read_write | Right::Manage.into()), (mounter, read_write)]
        {
            client
                .grants()
                .grant(self.directory.clone(), Principal::User(user.to_owned()), rights)
                .await?;
        }

        // Add the controller to the group that may take snapshots.
        client
            .users()
            .set_membership(SNAPSHOTTERS, &[controller.to_owned()], MembershipChange::Add)
            .await?;
        Ok(())
    }

    /// Writes a client file with a new key for `user` to `path`, and returns its text.
    ///
    /// The key is signed either by the cluster, through an invitation, or by the operator's own CA.
    async fn issue(
        &self,
        world: &World,
        client: &Client,
        user: &str,
        path: &Path,
    ) -> Result<String, Failure> {
        if self.ca_dir.is_none() && needs_invitations(&self.cluster.choice, client) {
            let uses = 1;
            let invitation = client
                .joining()
                .invite(InvitedRole::User(user.to_owned()), uses, INVITATION_VALIDITY)
                .await?;
            // Pass a nonexistent machine directory, so that the key is not tied to this machine.
            // Otherwise it would be revoked when the machine leaves the cluster.
            dfs_machine::join::join_user(
                world,
                &invitation,
                path,
                &path.with_extension("no-machine"),
                NOTES,
            )
            .await?;
        } else {
            let request = ClientFileRequest {
                output: Some(path.to_owned()),
                days: VALID_DAYS,
                ca_dir: self.ca_dir.clone(),
                notes: NOTES,
            };
            let cluster_id = client.admin().cluster_id().await?;
            request
                .prepare(world, self.own_file()?, cluster_id, Role::Client, user)?
                .issue(client)
                .await?;
        }

        small_file::read_text(path).map_err(Failure::cannot("read", path))
    }

    /// Reads the cluster file of the administrator who runs this command.
    fn own_file(&self) -> Result<ClusterFile, Failure> {
        Ok(ClusterFile::find(&self.cluster.path()?).map_err(ClientError::from)?)
    }

    fn storage_class(&self) -> Value {
        json!({
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": self.class},
            "provisioner": dfs_csi::DRIVER_NAME,
            "parameters": {"directory": String::from_utf8_lossy(self.directory.as_bytes())},
            "allowVolumeExpansion": true,
        })
    }

    /// Warns if the cluster has only loopback addresses, which ordinary pods cannot reach.
    fn warn_if_only_loopback(&self) -> Result<(), Failure> {
        let is_loopback = |address: &HostAddress| matches!(address, HostAddress::Ip(socket) if socket.ip().is_loopback());
        if self.own_file()?.addresses.iter().all(is_loopback) {
            note(
                "warning: this cluster has only loopback addresses; install the chart with --set \
                 controller.hostNetwork=true, on this machine",
            );
        }
        Ok(())
    }
}
