//! The driver's client file, which comes from a Kubernetes Secret.
//!
//! A Secret is read-only, and others may be able to read it. So clients use a private copy, into
//! which they write renewed certificates. A changed Secret gets a new copy at its next use.

use crate::grpc::{Code, Status};
use crate::volume_id::digest;
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::Failure;
use dfs_client::report::moment::{remaining, utc};
use dfs_client::{Client, ClientError, ClientSettings, World, local_file};
use dfs_transport::lock::Mutex;
use dfs_transport::world::Scope;
use std::convert::Infallible;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How long before the Secret's certificate expires the driver starts to log warnings.
const EXPIRY_WARNING: Duration = Duration::from_secs(60 * 24 * 3600);
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a call waits for the cluster. The callers of CSI try again by themselves.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);

/// A client file that Kubernetes provides.
pub struct Secret {
    pub(crate) world: World,
    path: PathBuf,
    /// The directory for the private copies.
    pub(crate) state: PathBuf,
    /// The copy that was opened last.
    current_copy: Mutex<Option<SecretCopy>>,
}

/// A private copy of the Secret, and its client.
#[derive(Clone)]
struct SecretCopy {
    path: PathBuf,
    client: Client,
    /// Owns the client's tasks. If one fails, the next call gets a new client, and the process
    /// continues.
    scope: Scope,
}

impl Secret {
    /// Uses the client file `path`, which is not read yet. Creates the private directory `state`.
    ///
    /// # Errors
    /// That directory cannot be created.
    pub fn new(world: &World, path: PathBuf, state: PathBuf) -> Result<Secret, Failure> {
        let cannot_create = |cause: std::io::Error| Failure::local_file("create", &state, &cause);
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&state)
            .map_err(cannot_create)?;
        let state = state.canonicalize().map_err(cannot_create)?;

        Ok(Secret { world: world.clone(), path, state, current_copy: Mutex::default() })
    }

    pub(crate) fn client(&self) -> Result<Client, Status> {
        let (_, client) = self.open()?;
        Ok(client)
    }

    /// Returns the path of the driver's writable copy of the Secret, and a client that uses it.
    pub(crate) fn open(&self) -> Result<(PathBuf, Client), Status> {
        self.try_open().map_err(|failure| {
            Code::FAILED_PRECONDITION.because(format_args!(
                "the Secret of the driver is wrong: {failure}; apply the output of `dfs-cli csi \
                 setup`"
            ))
        })
    }

    /// Copies the read-only Secret to a private file, and returns its path and a cached client.
    fn try_open(&self) -> Result<(PathBuf, Client), Failure> {
        let text = std::fs::read(&self.path)
            .map_err(|cause| Failure::local_file("read", &self.path, &cause))?;
        let copy_path = self.state.join(format!("client-{}.toml", digest(&text)));

        // Reuse the client, unless the Secret has changed or one of the client's tasks has failed.
        let current_copy = self.current_copy.lock().clone();
        if let Some(copy) = current_copy.filter(|copy| copy.path == copy_path) {
            match copy.scope.failure() {
                None => return Ok((copy_path, copy.client)),
                Some(failure) => tracing::warn!(reason = %failure, "replacing a failed client"),
            }
        }

        // Validate the Secret before copying it. Keep an existing copy, which may have a renewed
        // certificate.
        ClusterFile::find(&self.path).map_err(ClientError::from)?;
        if !copy_path.exists() {
            local_file::replace(&copy_path, &text, 0o600)?;
        }

        let scope = self.world.scope.with_new_owner();
        let settings =
            ClientSettings { operation_timeout: OPERATION_TIMEOUT, ..ClientSettings::default() };
        let client =
            Client::from_file(&self.world.with_scope(scope.clone()), &copy_path, settings)?;
        *self.current_copy.lock() =
            Some(SecretCopy { path: copy_path.clone(), client: client.clone(), scope });
        Ok((copy_path, client))
    }

    /// Warns regularly if the Secret is invalid or its certificate expires soon.
    ///
    /// Clients renew the certificate only in their private copy of the Secret, so a new pod would
    /// still start with the expired one.
    pub(crate) async fn watch(self: Arc<Self>) -> Infallible {
        loop {
            match self.open().map(|_| expiry(&self.path)) {
                Err(status) => tracing::warn!("{status}"),
                Ok(Some(expiry_time))
                    if remaining(expiry_time, self.world.wall_clock.now()) < EXPIRY_WARNING =>
                {
                    tracing::warn!(
                        "the certificate in the Secret is valid until {} UTC; apply the output of \
                         `dfs-cli csi setup` again",
                        utc(expiry_time)
                    );
                }
                Ok(_) => {}
            }
            tokio::time::sleep(WARNING_INTERVAL).await;
        }
    }
}

/// Returns when the certificate in the client file at `path` expires.
fn expiry(path: &Path) -> Option<dfs_client::WallTime> {
    use dfs_transport::identity::IdentityPart::{Authority, Certificate, Key};
    let file = ClusterFile::find(path).ok()?;

    let ca = file.ca.read(Authority).ok()?;
    let certificate = file.certificate.read(Certificate).ok()?;
    let key = file.key.read(Key).ok()?;
    Some(dfs_client::Identity::from_pem(&ca, &certificate, &key).ok()?.expires())
}
