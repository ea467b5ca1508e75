//! The mirrors that a machine runs. It has three files for each, and no other state. See
//! docs/internals/mirrors.md.
//!
//! ```text
//! mirror-INODE.source.toml   for the cluster of the source
//! mirror-INODE.source-path   the path for which the mirror was set up
//! mirror-INODE.target.toml   for the own cluster; it is written last, and the service runs a process for each such file
//! ```

mod source_path;
mod tree;

pub use tree::{Connector, SupervisedMirror};

use crate::directory::MachineDirectory;
use crate::join::{existing_client_key, join_user};
use crate::system::Lock;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::mirror_name;
use dfs_client::{
    Client, ClientError, ClientSettings, FileName, InodeId, Invitation, MirrorError, MirrorJob,
    MirrorRunner, Mirrors, RoundLimits, RoundProgress, SourceVersions, TargetOptions, advice,
};
use dfs_core::limit::MIRROR_REPORT_INTERVAL_MS;
use dfs_core::wire::metadata::{InvitedRole, MirrorRefusal, MirrorRole, MirrorStatus, MirrorWork};
use dfs_transport::world::World;
use source_path::SourcePathFile;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The lifetime of the invitation with which a mirror joins the target cluster.
const OWN_INVITATION_VALIDITY: Duration = Duration::from_secs(600);
/// How long `mirror status` waits for a source.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a command waits for the service to run the mirror again.
const HAND_BACK_TIMEOUT: Duration = Duration::from_millis(3 * MIRROR_REPORT_INTERVAL_MS);
/// How often the command checks for that.
const HAND_BACK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The suffix of the file with the source's path.
const SOURCE_PATH: &str = ".source-path";
/// The suffix of the client file for the source cluster.
const SOURCE: &str = ".source.toml";
/// The suffix of the client file for the target, which is this machine's cluster.
const TARGET: &str = ".target.toml";

/// Runs an administrator's mirror commands for one target directory, on this machine.
pub struct MachineMirror<'m> {
    world: &'m World,
    machine: &'m MachineDirectory,
    host: String,
    admin: &'m Client,
    directory: Option<FileName>,
}

/// A mirror's source cluster, which this machine has joined with an invitation.
pub struct InvitedSource {
    client: Client,
    /// The client file.
    ///
    /// It has a temporary name until the mirror is added, so that a refused command can be
    /// repeated.
    path: PathBuf,
    /// The machine's lock, which keeps other commands from using the same temporary name.
    _lock: Lock,
    /// The status of the source directory.
    pub status: MirrorStatus,
}

impl MachineDirectory {
    /// Returns the target directories of the mirrors for which this machine has credentials.
    pub(crate) fn mirrors(&self) -> Result<Vec<InodeId>, Failure> {
        self.mirrors_with(TARGET)
    }

    /// Returns the mirrored directories that have a client file with this suffix.
    fn mirrors_with(&self, suffix: &str) -> Result<Vec<InodeId>, Failure> {
        let parse_root =
            |name: &String| name.strip_circumfix("mirror-", suffix)?.parse().ok().map(InodeId);
        Ok(self.mirror_files()?.iter().filter_map(parse_root).collect())
    }

    /// Returns the names of all files of mirrors, including any left by a failed `mirror add`.
    pub(crate) fn mirror_files(&self) -> Result<Vec<String>, Failure> {
        Ok([self.file_names("mirror-", ".toml")?, self.file_names("mirror-", SOURCE_PATH)?]
            .concat())
    }

    /// Asks the source of a mirror whether it is encrypted at rest.
    ///
    /// Returns `None` if this machine has no key for the source, or the source does not answer.
    pub async fn is_source_encrypted(&self, world: &World, target: &MirrorStatus) -> Option<bool> {
        self.read().ok().filter(|file| file.cluster == target.place.cluster)?;
        let path = self.mirror_file(target.place.root, SOURCE);
        let client = Client::from_file(world, &path, ClientSettings::default()).ok()?;

        let settings = tokio::time::timeout(SOURCE_TIMEOUT, client.admin().settings()).await;
        client.close().await;
        Some(settings.ok()?.ok()?.is_encrypted)
    }

    /// Deletes the files of a mirror.
    pub fn forget_mirror(&self, root: InodeId) -> Result<(), Failure> {
        for suffix in [TARGET, SOURCE, SOURCE_PATH] {
            self.remove(&format!("mirror-{root}{suffix}"))?;
        }
        Ok(())
    }

    /// Returns the path of a mirror's credentials file. `root` is its target directory, and
    /// `suffix` selects the source or the target cluster.
    fn mirror_file(&self, root: InodeId, suffix: &str) -> PathBuf {
        self.path(format!("mirror-{root}{suffix}"))
    }

    fn source_path_file(&self, root: InodeId) -> SourcePathFile {
        SourcePathFile { system: self.system.clone(), path: self.mirror_file(root, SOURCE_PATH) }
    }
}

/// Keeps mirroring another cluster's directory into the directory `root`.
///
/// Runs until the mirror's key is revoked, and then deletes its client files (its credentials).
pub async fn run(world: &World, machine: &MachineDirectory, root: InodeId) -> Result<(), Failure> {
    let connector = |suffix| -> Connector {
        let path = machine.mirror_file(root, suffix);
        Box::new(move |world, settings| Client::from_file(world, &path, settings))
    };
    let mirror = SupervisedMirror {
        root,
        host: machine.read()?.name,
        connect_source: connector(SOURCE),
        connect_target: connector(TARGET),
        limits: RoundLimits::default(),
        verification_interval: None,
        check_source: Some(machine.source_path_file(root).into_check()),
    };
    let revoked_key = mirror.run(world).await?;

    // Delete the client files only if they still hold the revoked key. Meanwhile, `mirror add` may
    // have written new ones for the same directory.
    let _lock = machine.lock().await?;
    if connector(TARGET)(world, ClientSettings::default())?.key_id() == revoked_key {
        tracing::info!("the mirror's key was revoked, so its client files are being deleted");
        machine.forget_mirror(root)?;
    }
    Ok(())
}

impl<'m> MachineMirror<'m> {
    /// Prepares to manage the mirror into `directory`, or into the root directory if that is
    /// `None`.
    ///
    /// Fails if this machine and the `admin` client belong to different clusters.
    pub async fn new(
        world: &'m World,
        machine: &'m MachineDirectory,
        admin: &'m Client,
        directory: Option<FileName>,
    ) -> Result<MachineMirror<'m>, Failure> {
        let file = machine.read()?;
        if admin
            .admin()
            .who_leads()
            .await?
            .cluster
            .is_some_and(|cluster| cluster.id != file.cluster)
        {
            let message = format!("the machine {} belongs to another cluster", file.name);
            return Err(
                Failure::usage(message).hint("choose the right one with --cluster or --dir")
            );
        }

        Ok(MachineMirror { world, machine, host: file.name, admin, directory })
    }

    /// Returns the administrator's client of this machine's cluster.
    #[must_use]
    pub fn admin(&self) -> &Client {
        self.admin
    }

    /// Returns the client API for mirror operations on the target directory.
    fn mirrors(&self) -> Mirrors {
        self.admin.mirrors(self.directory.clone())
    }

    /// Joins the source cluster with an invitation from `mirror allow`, and finds the directory.
    ///
    /// `name` selects the source directory if the invitation's user may mirror several.
    pub async fn join_source(
        &self,
        invitation: &Invitation,
        name: Option<&FileName>,
    ) -> Result<InvitedSource, Failure> {
        let wrong_invitation = |cause: &str| {
            Failure::usage(cause)
                .hint(advice!("use the line that {} printed at the other site", "mirror allow"))
        };
        let InvitedRole::User(user) = &invitation.role else {
            return Err(wrong_invitation("this invitation is not for a mirror"));
        };
        if Some(invitation.cluster) == self.admin.cluster_id() {
            return Err(wrong_invitation(
                "this invitation comes from the cluster that would be the target",
            ));
        }

        let lock = self.machine.lock().await?;
        let path = self.machine.path(format!("mirror-{}-{user}.toml", invitation.cluster));
        // If another mirror on this machine already connects as this user, copy its client file to
        // reuse the key. The source cluster accepts a used invitation again if it comes with the
        // same key.
        let mut source_files = self
            .machine
            .mirrors_with(SOURCE)?
            .into_iter()
            .map(|root| self.machine.mirror_file(root, SOURCE));
        if let Some(existing_file) =
            source_files.find(|file| matches!(existing_client_key(file, invitation), Ok(Some(_))))
        {
            std::fs::copy(&existing_file, &path).map_err(Failure::cannot("write", &path))?;
        }

        self.join(invitation, &path).await.map_err(|failure| match failure.kind {
            FailureKind::Denied => {
                failure.hint(advice!("{} at the other site prints a new one", "mirror allow"))
            }
            _ => failure,
        })?;

        // List the source directories that this user may mirror.
        let client = Client::from_file(self.world, &path, ClientSettings::default())?;
        let mut candidates = Mirrors::list(client.tree()).await.map_err(MirrorError::Source)?;
        candidates.retain(|status| {
            let role = status.mirror.as_ref().map(|mirror| &mirror.role);
            matches!(role, Some(MirrorRole::Source(source)) if source.users.contains(user))
        });
        let names: Vec<_> = candidates.iter().map(mirror_name).collect();

        // Choose the source directory called `name`. Without `name`, choose the one with the same
        // name as the target directory, or else the only candidate.
        let preferred_name = name.or(self.directory.as_ref()).map_or(&[][..], FileName::as_bytes);
        match candidates
            .iter()
            .position(|status| status.directory.as_deref() == Some(preferred_name))
        {
            Some(index) => Ok(InvitedSource {
                client,
                path,
                _lock: lock,
                status: candidates.swap_remove(index),
            }),
            None if candidates.len() == 1 && name.is_none() => {
                Ok(InvitedSource { client, path, _lock: lock, status: candidates.swap_remove(0) })
            }
            None if names.is_empty() => Err(wrong_invitation(&format!(
                "{user} is not allowed to mirror any directory of that cluster"
            ))),
            None => Err(Failure::usage(format_args!(
                "{user} is allowed to mirror {}",
                names.join(", ")
            ))
            .hint("choose one with --source")),
        }
    }

    /// Joins a cluster as the invited user, and writes the credentials to the client file `path`.
    async fn join(&self, invitation: &Invitation, path: &Path) -> Result<(), Failure> {
        join_user(self.world, invitation, path, self.machine.root(), self.machine.program.notes)
            .await
            .map(drop)
    }

    /// Makes the target directory a mirror of `source`, and creates the directory if necessary.
    ///
    /// Stores the mirror's keys on this machine, even if the directory is already a target.
    pub async fn add(
        &self,
        source: InvitedSource,
        options: &TargetOptions,
    ) -> Result<(), MirrorError> {
        let name = source.status.directory.as_ref().and_then(|name| FileName::new(name).ok());
        self.mirrors().add(&source.client.mirrors(name), options).await?;
        self.store_key_pairs(source).await.map_err(|failure| MirrorError::Caller(failure.into()))
    }

    /// Fails if the mirror would store the files of a new, encrypted source as plain text.
    pub async fn check_encryption(&self, source: &InvitedSource) -> Result<(), MirrorError> {
        let status = self.mirrors().show().await?;
        if status.target().is_some_and(|target| target.source == source.status.place) {
            return Ok(());
        }
        self.mirrors().check_encryption(&source.client.mirrors(None)).await
    }

    /// Makes the mirror's next update compare the full source and target trees.
    ///
    /// If `source` is given, the mirror switches to that source.
    pub async fn resync(
        &self,
        source: Option<InvitedSource>,
        versions: SourceVersions,
    ) -> Result<(), Failure> {
        if source.is_none() {
            // Check that this machine has credentials for the current source.
            self.source_file(&self.mirrors().show().await?)?;
        }

        self.mirrors().resync(source.as_ref().map(|source| &source.status), versions).await?;
        match source {
            Some(source) => self.store_key_pairs(source).await,
            None => Ok(()),
        }
    }

    /// Installs the mirror's credentials for both clusters, so that the service starts running it.
    ///
    /// The source's client file exists already, and is renamed. The target's is created by joining
    /// with a single-use invitation.
    async fn store_key_pairs(&self, source: InvitedSource) -> Result<(), Failure> {
        source.client.close().await;

        let status = self.mirrors().show().await?;
        let root = status.place.root;
        let target = status.target().ok_or(MirrorError::from(MirrorRefusal::NotTarget))?;
        let role = InvitedRole::User(target.user.clone());
        let uses = 1;
        let invitation = self.admin.joining().invite(role, uses, OWN_INVITATION_VALIDITY).await?;

        let target_file = self.machine.mirror_file(root, TARGET);
        // Discard old client files that are damaged or belong to a different cluster or user.
        if existing_client_key(&target_file, &invitation).is_err() {
            self.machine.forget_mirror(root)?;
        }

        self.machine.source_path_file(root).record(&source.status)?;
        let path = self.machine.mirror_file(root, SOURCE);
        self.machine.system.rename(&source.path, &path).map_err(Failure::cannot("write", &path))?;
        self.join(&invitation, &target_file).await?;

        // Revoke the invitation, because joining with an existing key does not use it up.
        Ok(self.admin.joining().revoke_invitation(invitation.id()).await.map(drop)?)
    }

    /// Returns the path of the mirror's source client file. Fails if this machine lacks it.
    fn source_file(&self, status: &MirrorStatus) -> Result<PathBuf, Failure> {
        let path = self.machine.mirror_file(status.place.root, SOURCE);
        if status.target().is_none() {
            return Err(ClientError::Refused(MirrorRefusal::NotTarget.into()).into());
        } else if !self.machine.system.has(&path) {
            let host = status
                .activity
                .as_ref()
                .map_or("the machine on which the mirror was added", |activity| &activity.host);
            let message = format!("{} has no key for this mirror's source", self.host);
            return Err(Failure::not_found(message).hint(format_args!("run this on {host}")));
        }

        Ok(path)
    }

    /// Stops the mirror's background runner, and runs `work` in this process instead.
    ///
    /// `show` receives the progress every few seconds.
    ///
    /// # Errors
    /// Fails if `work` fails, or if this machine has no key for the source.
    pub async fn take_over<T>(
        &self,
        job: MirrorJob,
        show: &dyn Fn(MirrorWork),
        work: impl AsyncFn(&Mirrors, &Client, &RoundProgress) -> Result<T, MirrorError>,
    ) -> Result<T, Failure> {
        let status = self.mirrors().show().await?;
        let root = status.place.root;
        let path = self.source_file(&status)?;

        let connect = |settings| Client::from_file(self.world, &path, settings);
        let mut runner = MirrorRunner::new(self.admin, root, &self.host, &connect);
        runner.check_source = Some(self.machine.source_path_file(root).into_check());
        let outcome = runner.take_over(job, show, work).await;

        // The mirror has no runner until the service's next report, so `status` would say that it
        // is not running.
        if status.activity.is_some() {
            let _ = tokio::time::timeout(HAND_BACK_TIMEOUT, self.wait_for_runner()).await;
        }
        Ok(outcome?)
    }

    /// Waits while the directory is a target that no process runs.
    async fn wait_for_runner(&self) {
        let mirrors = self.mirrors();
        let lacks_runner =
            |status: MirrorStatus| status.target().is_some() && status.activity.is_none();

        while mirrors.show().await.is_ok_and(lacks_runner) {
            tokio::time::sleep(HAND_BACK_POLL_INTERVAL).await;
        }
    }
}
