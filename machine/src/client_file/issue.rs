//! Issues client files with a certificate authority that the operator manages.
//!
//! A file is prepared first and written later, so that a command can check everything before it
//! changes the cluster.

use crate::Notes;
use crate::certificate::{CertificateDirectory, DAY, is_root_of};
use dfs_client::PROGRAM;

use dfs_client::cluster::{ClusterFile, Pem};
use dfs_client::failure::Failure;
use dfs_client::report::rfc3339;
use dfs_client::{Client, ClientError, ShellCommand, local_file};
use dfs_core::types::id::{ClusterId, Role};
use dfs_core::wire::metadata::KeyHolder;
use dfs_transport::identity::IdentityPart;
use dfs_transport::world::World;
use rustix::fs::{Access, access};
use schemars::JsonSchema;
use serde::Serialize;
use std::fmt;
use std::path::{Path, PathBuf};

/// A request for a client file.
#[derive(Debug)]
pub struct ClientFileRequest {
    /// Where the file is written; by default `NAME.toml`.
    pub output: Option<PathBuf>,
    /// The number of days for which its certificate is valid.
    pub days: u32,
    /// The authority's directory. By default, the cluster file says where it is.
    pub ca_dir: Option<PathBuf>,
    /// Receives warnings.
    pub notes: Notes,
}

impl ClientFileRequest {
    /// Issues a certificate, and checks that the client file can be written.
    ///
    /// Takes the cluster's addresses and its authority from `admin_file`.
    pub fn prepare(
        &self,
        world: &World,
        admin_file: ClusterFile,
        cluster: ClusterId,
        role: Role,
        name: &str,
    ) -> Result<PreparedClientFile, Failure> {
        let Some(ca_dir) = self.ca_dir.clone().or_else(|| authority_directory(&admin_file)) else {
            return Err(Failure::not_found(
                "a client file needs the certificate authority's key, which was not found",
            )
            .hint("use --ca-dir to specify the directory that contains ca.pem and ca.key"));
        };

        let directory = CertificateDirectory::new(&ca_dir, self.notes);
        let authority = directory.valid_authority(world)?;

        let ca = admin_file.ca.read(IdentityPart::Authority).map_err(ClientError::from)?;
        let admin_chain =
            admin_file.certificate.read(IdentityPart::Certificate).map_err(ClientError::from)?;
        if !is_root_of(&authority, &admin_chain) {
            let message =
                format!("the authority in {} does not belong to this cluster", ca_dir.display());
            return Err(Failure::usage(message).hint("choose another directory with --ca-dir"));
        }

        // Issue first: this validates the name before it becomes part of a path.
        let identity = authority.issue(role, name, DAY * self.days, world.wall_clock.now());
        let identity = identity.map_err(Failure::usage)?;
        let path = self.output.clone().unwrap_or_else(|| format!("{name}.toml").into());
        check_free(&path)?;
        check_writable(&ca_dir)?;

        let ca = Pem::Text(ca);
        let certificate = Pem::Text(identity.certificate_pem);
        let key = Pem::Text(identity.key_pem);
        let file = ClusterFile {
            path,
            cluster: Some(cluster),
            addresses: admin_file.addresses,
            ca,
            certificate,
            key,
        };
        Ok(PreparedClientFile { file, directory })
    }
}

/// A client file that is not written yet.
#[derive(Debug)]
pub struct PreparedClientFile {
    file: ClusterFile,
    directory: CertificateDirectory,
}

/// A client file that was written.
#[derive(Debug, Serialize, JsonSchema)]
pub struct IssuedClientFile {
    /// Path of the client file.
    #[serde(serialize_with = "lossy_path")]
    #[schemars(with = "String")]
    pub path: PathBuf,
    /// The id of its key, for `certs revoke`.
    pub key: String,
    /// When its certificate expires, in RFC 3339 format.
    pub expires: String,
}

fn lossy_path<S: serde::Serializer>(path: &Path, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&path.display())
}

impl PreparedClientFile {
    /// Registers the key in the cluster, which records who made it, and writes the client file.
    pub async fn issue(self, client: &Client) -> Result<IssuedClientFile, Failure> {
        let identity = self.file.identity().map_err(ClientError::from)?;
        let holder = KeyHolder {
            role: identity.peer().role,
            name: identity.peer().name.clone(),
            host: None,
        };
        client.admin().admit_key(identity.key_id(), Some(holder)).await?;
        self.write()
    }

    /// Writes the client file with mode 0600.
    ///
    /// Also keeps a copy of the certificate in the authority's directory, for later revocation.
    pub fn write(self) -> Result<IssuedClientFile, Failure> {
        let PreparedClientFile { file, directory } = self;
        let summary = directory
            .keep(&file.certificate.read(IdentityPart::Certificate).map_err(ClientError::from)?)?;

        let values = toml::to_string(&file).map_err(Failure::other)?;
        let text = format!(
            "# The client file of {}, with the private key {}. Keep it secret, with mode 0600.\n# \
             Use it with `{PROGRAM} … --cluster FILE`, or give it a name with `{}`.\n{values}",
            summary.name,
            summary.key,
            ShellCommand::dfs("cluster add NAME FILE")
        );
        local_file::replace(&file.path, text.as_bytes(), 0o600)?;

        let path = file.path.clone();
        let key = summary.key.to_string();
        Ok(IssuedClientFile { path, key, expires: rfc3339(summary.not_after) })
    }
}

impl fmt::Display for IssuedClientFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let IssuedClientFile { path, key, expires } = self;
        let day = expires.split('T').next().unwrap_or_default();
        writeln!(f, "created {} with key {key}, valid until {day}", path.display())?;
        writeln!(
            f,
            "hand it over securely; use it with {}",
            ShellCommand::of_option("--cluster", path)
        )
    }
}

/// Returns the authority's directory, if it also contains the authority's private key.
pub fn authority_directory(file: &ClusterFile) -> Option<PathBuf> {
    let Pem::File(ca) = &file.ca else { return None };
    let has_key = ca.with_file_name("ca.key").exists();
    if has_key { Some(local_file::directory_of(ca).to_owned()) } else { None }
}

/// Fails unless a new file can be created at `path`.
fn check_free(path: &Path) -> Result<(), Failure> {
    if path.symlink_metadata().is_ok() {
        return Err(Failure::already_exists(format_args!("{} already exists", path.display()))
            .hint("choose another file with --output"));
    }
    check_writable(local_file::directory_of(path))
}

fn check_writable(directory: &Path) -> Result<(), Failure> {
    access(directory, Access::WRITE_OK)
        .map_err(|cause| Failure::local_file("write to", directory, &cause.into()))
}
