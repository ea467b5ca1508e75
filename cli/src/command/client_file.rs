//! Client files: one file with everything that a user needs to connect, including a new key.
//!
//! Issuing has two steps, so that a command can check everything before it changes the cluster.

use crate::command::connect::ClusterArgs;
use crate::command::connect::ClusterChoice;
use crate::view::output::NOTES;
use clap::Args;
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::Failure;
use dfs_client::{Client, ClientError};
use dfs_core::types::id::Role;
use dfs_machine::client_file::{ClientFileRequest, PreparedClientFile, authority_directory};
use dfs_transport::world::World;
use std::path::PathBuf;

/// The options of commands that issue a client file.
#[derive(Args, Clone, Debug)]
pub struct ClientFileArgs {
    /// Where to write the client file [default: NAME.toml]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Number of days for which the certificate is valid
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Directory containing ca.pem and ca.key [default: where the cluster file's `ca` is]
    #[arg(long, value_name = "DIR")]
    ca_dir: Option<PathBuf>,
}

impl ClientFileArgs {
    /// Converts the options into a request for a client file.
    pub fn request(&self) -> ClientFileRequest {
        ClientFileRequest {
            output: self.output.clone(),
            days: self.days,
            ca_dir: self.ca_dir.clone(),
            notes: NOTES,
        }
    }

    /// Returns true if `--output` or `--ca-dir` was given.
    pub fn names_a_file(&self) -> bool {
        self.output.is_some() || self.ca_dir.is_some()
    }

    /// Creates a key and a certificate for `name` in the cluster of `client`. Writes nothing.
    ///
    /// # Errors
    /// The authority is missing or belongs to another cluster, the name is invalid, or the file
    /// cannot be created.
    pub async fn prepare(
        &self,
        world: &World,
        cluster: &ClusterArgs,
        client: &Client,
        role: Role,
        name: &str,
    ) -> Result<PreparedClientFile, Failure> {
        let cluster_id = client.admin().cluster_id().await?;
        let own_file = ClusterFile::find(&cluster.path()?).map_err(ClientError::from)?;
        self.request().prepare(world, own_file, cluster_id, role, name)
    }
}

/// Returns the directory of the cluster's CA, if the CA's key is on this machine.
pub fn own_authority(cluster: &ClusterChoice) -> Option<PathBuf> {
    let cluster_file = ClusterFile::find(&cluster.path().ok()?).ok()?;
    authority_directory(&cluster_file)
}

/// Returns true if a new key needs an invitation instead of a client file.
///
/// That is the case if the cluster signs certificates itself (so they are renewable), and the CA's
/// key is not on this machine.
pub fn needs_invitations(cluster: &ClusterChoice, client: &Client) -> bool {
    client.joining().credentials().is_renewable() && own_authority(cluster).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::failure::FailureKind;
    use dfs_core::types::id::ClusterId;
    use dfs_machine::certificate::CertificateDirectory;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    #[tokio::test]
    async fn a_client_file_is_private_and_complete_and_nothing_is_written_before_all_checks() {
        let world = World::production("test");
        let home = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        // Give each directory its own CA. `home` has the CA of our cluster.
        for directory in [&home, &other] {
            CertificateDirectory::new(directory.path(), NOTES).complete(&world, []).unwrap();
        }

        let text = "addresses = ['10.0.0.1:7001']\nca = 'ca.pem'\ncertificate = 'client.pem'\nkey \
                    = 'client.key'";
        std::fs::write(home.path().join("client.toml"), text).unwrap();
        let own_file = ClusterFile::find(home.path()).unwrap();

        let path = other.path().join("alice.toml");
        let prepare = |output: &Path, ca_dir: Option<&Path>, name| {
            let arguments = ClientFileArgs {
                output: Some(output.into()),
                days: 1,
                ca_dir: ca_dir.map(Into::into),
            };
            arguments.request().prepare(&world, own_file.clone(), ClusterId(7), Role::Client, name)
        };

        // Refuse another cluster's CA, an invalid name, and a path in a missing directory.
        assert_eq!(
            prepare(&path, Some(other.path()), "alice").unwrap_err().kind,
            FailureKind::Usage
        );
        assert_eq!(prepare(&path, None, "../alice").unwrap_err().kind, FailureKind::Usage);
        assert_eq!(
            prepare(&path.join("a"), None, "alice").unwrap_err().kind,
            FailureKind::LocalFile
        );

        // Preparing writes nothing, and its debug output hides the private key.
        let prepared = prepare(&path, None, "alice").unwrap();
        assert!(!path.exists() && !format!("{prepared:?}").contains("PRIVATE"));

        // Once written, the path is taken, and the CA's directory lists the certificate.
        let issued = prepared.write().unwrap();
        assert_eq!(prepare(&path, None, "alice").unwrap_err().kind, FailureKind::AlreadyExists);
        let certificates = CertificateDirectory::new(home.path(), NOTES).list().unwrap();
        assert_eq!(
            (certificates[0].name.as_str(), certificates[0].key.to_string()),
            ("alice", issued.key.clone())
        );

        // The file is self-contained: it works after the CA's directory is deleted.
        drop(home);
        let file = ClusterFile::find(&path).unwrap();
        assert_eq!((file.cluster, &file.addresses), (Some(ClusterId(7)), &own_file.addresses));
        assert_eq!(file.identity().unwrap().key_id().to_string(), issued.key);

        // The file is refused once others can read it.
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(file.identity().unwrap_err().to_string().contains("chmod 600"));
    }
}
