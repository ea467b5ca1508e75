//! The S3 gateways of a local cluster, and the access key and the password of its user `dev`.

use super::record::ClusterRecord;
use super::{Launcher, LocalNode, ready};
use dfs_client::failure::Failure;
use dfs_client::s3::{Credentials, Endpoint};
use dfs_client::{ClientSettings, advice, local_file};
use dfs_core::types::id::Role;
use dfs_core::wire::metadata::{Credential, CredentialInfo};
use dfs_machine::init::standalone::{add_first_user, make_administrator};
use std::io;
use std::time::{Duration, UNIX_EPOCH};

/// The user whose access key `cluster up` prints.
pub const DEV_USER: &str = "dev";
/// Linux dates files by a clock that can be one timer tick behind.
const FILE_CLOCK_LAG: Duration = Duration::from_millis(20);

/// What an S3 client needs to use a local cluster.
#[derive(Debug)]
pub struct LocalS3 {
    /// The first running gateway, or the first gateway if none is running.
    pub gateway: LocalNode,
    /// The addresses of all gateways.
    pub endpoints: Vec<Endpoint>,
    /// The access key of [`DEV_USER`].
    pub credentials: Credentials,
}

impl LocalS3 {
    /// Returns the address of [`LocalS3::gateway`].
    pub fn endpoint(&self) -> Endpoint {
        Endpoint::loopback(self.gateway.address.port())
    }
}

/// Which of the stored secrets of [`DEV_USER`] the cluster still accepts.
#[derive(Clone, Copy, Debug, Default)]
pub struct DevSecrets {
    /// False if the access key was revoked.
    pub is_key_valid: bool,
    /// False if the password was changed or removed.
    pub is_password_valid: bool,
}

impl Launcher {
    /// Creates the secrets of [`DEV_USER`] that the cluster directory lacks, and checks the others.
    pub(super) async fn prepare_dev_user(&self) -> Result<DevSecrets, Failure> {
        let is_new_key = !self.layout.access_key().exists();
        let is_new_password = !self.layout.password().exists();
        self.create_dev_key().await?;
        self.create_dev_password().await?;
        if is_new_key && is_new_password {
            return Ok(DevSecrets { is_key_valid: true, is_password_valid: true });
        }

        // The cluster is running, so a failure here only withholds the password.
        let client = self.client(ready::client_settings())?;
        let credentials = client.admin().credentials().await;
        client.close().await;
        let Ok(credentials) = credentials else {
            return Ok(DevSecrets { is_key_valid: true, is_password_valid: is_new_password });
        };

        // Only a gateway can try a password. But the file is written just after the password is
        // set, so a later one is another one.
        let saved_at = self.layout.password().metadata().and_then(|file| file.modified()).ok();
        let is_saved_password = |info: &CredentialInfo| {
            let made_at = info.made.map(|time| UNIX_EPOCH + Duration::from_millis(time.0));
            matches!(&info.credential, Credential::Password(user) if user == DEV_USER)
                && made_at.zip(saved_at).is_some_and(|(made, saved)| made <= saved + FILE_CLOCK_LAG)
        };
        // The caller reports a damaged key file.
        let is_key_valid = self.s3().ok().is_none_or(|s3| {
            credentials.iter().any(|info| {
                matches!(&info.credential, Credential::AccessKey(key) if key.id == s3.credentials.id)
            })
        });
        let is_password_valid = is_new_password || credentials.iter().any(is_saved_password);
        Ok(DevSecrets { is_key_valid, is_password_valid })
    }

    /// Adds the user `dev` with an access key, unless the cluster directory has that key.
    async fn create_dev_key(&self) -> Result<(), Failure> {
        let path = self.layout.access_key();
        if path.exists() {
            return Ok(());
        }

        let client = self.client(ClientSettings::default())?;
        let credentials = add_first_user(&client, DEV_USER, None).await;
        client.close().await;

        let text = toml::to_string(&credentials?).map_err(Failure::other)?;
        let heading = advice!(
            "# The access key of the user dev. If this file is missing, {} creates another key.",
            "cluster up"
        );
        local_file::replace(&path, format!("{heading}\n{text}").as_bytes(), 0o600)
    }

    /// Makes `dev` an administrator of the console, unless the cluster directory has its password.
    async fn create_dev_password(&self) -> Result<(), Failure> {
        let path = self.layout.password();
        if path.exists() {
            return Ok(());
        }

        let client = self.client(ClientSettings::default())?;
        make_administrator(&client, DEV_USER).await?;
        let password = client.sign_on().new_password(DEV_USER).await?;
        client.close().await;
        local_file::replace(&path, format!("{}\n", password.0).as_bytes(), 0o600)
    }

    /// Returns the URL of the console, and the password of [`DEV_USER`], if the cluster has them.
    pub fn console(&self) -> Option<(Endpoint, String)> {
        let port = ClusterRecord::read(&self.layout.record()).ok()??.console;
        let password = std::fs::read_to_string(self.layout.password()).ok()?;
        Some((Endpoint::loopback(port), password.trim().to_owned()))
    }

    /// Returns the gateways and the access key. Fails if the cluster has no gateway.
    pub fn s3(&self) -> Result<LocalS3, Failure> {
        let gateways: Vec<LocalNode> =
            self.nodes()?.into_iter().filter(|node| node.name.role == Role::Gateway).collect();
        let Some(gateway) =
            gateways.iter().find(|node| node.pid.is_some()).or(gateways.first()).cloned()
        else {
            let message =
                format!("the cluster in {} has no S3 gateway", self.layout.root().display());
            return Err(
                Failure::not_found(message).hint(advice!("add one with {}", "cluster up -d -g 1"))
            );
        };

        let path = self.layout.access_key();
        let read = || {
            toml::from_str(&std::fs::read_to_string(&path)?)
                .map_err(|_| io::Error::other("it is damaged"))
        };
        let credentials = read().map_err(|cause| {
            Failure::local_file("read", &path, &cause)
                .hint(advice!("without this file, {} creates a new key", "cluster up"))
        })?;

        Ok(LocalS3 {
            gateway,
            endpoints: gateways
                .iter()
                .map(|node| Endpoint::loopback(node.address.port()))
                .collect(),
            credentials,
        })
    }
}
