//! The S3 gateways of a local cluster, and the access key and the password of its user `dev`.

use super::record::ClusterRecord;
use super::{Launcher, LocalNode};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::s3::{Credentials, Endpoint};
use dfs_client::{ClientSettings, local_file};
use dfs_core::types::id::Role;
use dfs_machine::init::standalone::{add_first_user, make_administrator};
use std::io;

/// The user whose access key `cluster up` prints.
pub const DEV_USER: &str = "dev";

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

impl Launcher {
    /// Adds the user `dev` with an access key, unless the cluster directory has that key.
    pub(super) async fn create_dev_key(&self) -> Result<(), Failure> {
        let path = self.layout.access_key();
        if path.exists() {
            return Ok(());
        }

        let client = self.client(ClientSettings::default())?;
        let credentials = add_first_user(&client, DEV_USER, None).await;
        client.close().await;

        let text = toml::to_string(&credentials?)
            .map_err(|error| Failure::new(FailureKind::Other, error))?;
        let heading = "# The access key of the user dev. If this file is missing, `dfs-cli \
                       cluster up` creates another key.";
        local_file::replace(&path, format!("{heading}\n{text}").as_bytes(), 0o600)
    }

    /// Makes `dev` an administrator of the console, unless the cluster directory has its password.
    pub(super) async fn create_dev_password(&self) -> Result<(), Failure> {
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
            return Err(Failure::new(FailureKind::NotFound, message)
                .hint("add one with `dfs-cli cluster up -d -g 1`"));
        };

        let path = self.layout.access_key();
        let read = || {
            toml::from_str(&std::fs::read_to_string(&path)?)
                .map_err(|_| io::Error::other("it is damaged"))
        };
        let credentials = read().map_err(|cause| {
            Failure::local_file("read", &path, &cause)
                .hint("without this file, `dfs-cli cluster up` creates a new key")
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
