//! The driver's client file, which comes from a Kubernetes Secret.
//!
//! A Secret is read-only, and others may be able to read it. So clients use a private copy, into
//! which they write renewed certificates and new addresses. There is one copy for each cluster and
//! user. A new key replaces the old one there, and running mounts reload it.

use crate::grpc::{Code, Status};
use crate::volume_id::digest;
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::Failure;
use dfs_client::report::moment::{remaining, utc};
use dfs_client::{Client, ClientError, ClientSettings, Identity, World, advice, local_file};
use dfs_transport::identity::IdentityPart::{Authority, Certificate, Key};
use dfs_transport::lock::Mutex;
use dfs_transport::small_file;
use dfs_transport::world::Scope;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long before the Secret's certificate expires the driver starts to log warnings.
const EXPIRY_WARNING: Duration = Duration::from_secs(60 * 24 * 3600);
/// How often the Secret is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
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
struct SecretCopy {
    /// The digest of the Secret's text.
    version: String,
    /// The parsed Secret.
    original: ClusterFile,
    path: PathBuf,
    client: Client,
    /// Owns the client's tasks. If one fails, the next call gets a new client, and the process
    /// continues.
    scope: Scope,
}

impl SecretCopy {
    /// Returns false if a mount wrote the old key back, because it was saving the file just then.
    fn has_original_key(&self) -> bool {
        ClusterFile::find(&self.path).is_ok_and(|file| file.key == self.original.key)
    }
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

    /// Returns the path of the copy that was opened last, without reading the Secret.
    pub(crate) fn copy_path(&self) -> Option<PathBuf> {
        self.current_copy.lock().as_ref().map(|copy| copy.path.clone())
    }

    /// Returns the path of the driver's writable copy of the Secret, and a client that uses it.
    pub(crate) fn open(&self) -> Result<(PathBuf, Client), Status> {
        self.try_open().map_err(|failure| {
            Code::FAILED_PRECONDITION.because(advice!(
                "the driver's Secret is invalid: {failure}; apply the output of {}",
                "csi setup"
            ))
        })
    }

    /// Copies the read-only Secret to a private file, and returns its path and a cached client.
    fn try_open(&self) -> Result<(PathBuf, Client), Failure> {
        // Hold the lock throughout, or a concurrent call could overwrite a new Secret's files.
        let mut current_copy = self.current_copy.lock();
        let text = small_file::read(&self.path).map_err(Failure::cannot("read", &self.path))?;
        let version = digest(&text);

        // Reuse the client, unless the Secret has changed or one of the client's tasks has failed.
        if let Some(copy) = current_copy.as_ref().filter(|copy| copy.version == version)
            && copy.has_original_key()
        {
            match copy.scope.failure() {
                None => return Ok((copy.path.clone(), copy.client.clone())),
                Some(failure) => tracing::warn!(reason = %failure, "replacing a failed client"),
            }
        }

        // Parse a private file, because Kubernetes can replace the Secret at any time.
        let candidate_path = self.state.join("secret.toml");
        local_file::replace(&candidate_path, &text, 0o600)?;
        let file = ClusterFile::find(&candidate_path).map_err(ClientError::from)?;
        let account = format!("{:?} {}", file.cluster, identity(&file)?.peer());
        let authority = file.ca.read(Authority).map_err(ClientError::from)?;
        let copy_path = self.state.join(format!("client-{}.toml", digest(account + &authority)));

        // After a restart, keep a copy that may have a renewed certificate.
        let is_changed = current_copy.as_ref().is_some_and(|copy| copy.version != version);
        if is_changed || !is_up_to_date(&copy_path, &file) {
            local_file::replace(&copy_path, &text, 0o600)?;
        }

        let scope = self.world.scope.with_new_owner();
        let settings =
            ClientSettings { operation_timeout: OPERATION_TIMEOUT, ..ClientSettings::default() };
        let client =
            Client::from_file(&self.world.with_scope(scope.clone()), &copy_path, settings)?;
        *current_copy = Some(SecretCopy {
            version,
            original: file,
            path: copy_path.clone(),
            client: client.clone(),
            scope,
        });
        Ok((copy_path, client))
    }

    /// Keeps the copy current, and warns regularly if the Secret is invalid or expires soon.
    pub(crate) async fn watch(self: Arc<Self>) -> ! {
        let mut next_warning = Instant::now();

        loop {
            let outcome = self.open().map(drop);
            if Instant::now() >= next_warning {
                next_warning = Instant::now() + WARNING_INTERVAL;
                match outcome {
                    Ok(()) => {
                        self.warn_of_expiry();
                        self.warn_of_old_addresses();
                    }
                    Err(status) => tracing::warn!("{status}"),
                }
            }
            sleep(RELOAD_INTERVAL).await;
        }
    }

    /// Warns if the Secret lists a former metadata node. A new pod has only the Secret's addresses.
    fn warn_of_old_addresses(&self) {
        if let Ok(secret) = ClusterFile::find(&self.path)
            && let Some(Ok(copy)) = self.copy_path().map(|path| ClusterFile::find(&path))
            && !secret.addresses.iter().all(|address| copy.addresses.contains(address))
        {
            tracing::warn!(
                "{}",
                advice!(
                    "the Secret lists a former metadata node; apply the output of {} again",
                    "csi setup"
                )
            );
        }
    }

    /// Warns if the Secret's own certificate expires soon.
    ///
    /// Clients renew the certificate only in their private copy of the Secret, so a new pod would
    /// still start with the expired one.
    fn warn_of_expiry(&self) {
        if let Ok(file) = ClusterFile::find(&self.path)
            && let Ok(identity) = identity(&file)
            && remaining(identity.expires(), self.world.wall_clock.now()) < EXPIRY_WARNING
        {
            tracing::warn!(
                "the certificate in the Secret is valid until {} UTC; {}",
                utc(identity.expires()),
                advice!("apply the output of {} again", "csi setup")
            );
        }
    }
}

/// Returns true if a copy has the Secret's key, and a certificate that lasts at least as long.
fn is_up_to_date(copy_path: &Path, secret: &ClusterFile) -> bool {
    let expiry = |file: &ClusterFile| identity(file).ok().map(|identity| identity.expires());
    ClusterFile::find(copy_path)
        .is_ok_and(|copy| copy.key == secret.key && expiry(&copy) >= expiry(secret))
}

/// Loads the identity in a client file, even if others can read that file.
fn identity(file: &ClusterFile) -> Result<Identity, ClientError> {
    let ca = file.ca.read(Authority)?;
    let certificate = file.certificate.read(Certificate)?;
    Ok(Identity::from_pem(&ca, &certificate, &file.key.read(Key)?)?)
}
