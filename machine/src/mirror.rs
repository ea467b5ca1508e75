//! The mirrors that a machine runs. It has two client files for each, and no other state. See
//! ADR 0064.
//!
//! ```text
//! mirror-INODE.source.toml   for the cluster of the source
//! mirror-INODE.target.toml   for the own cluster; it is written last, and the service runs a process for each such file
//! ```

mod tree;

pub use tree::{Connector, SupervisedMirror};

use crate::directory::MachineDirectory;
use crate::join::{earlier_key, join_user};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::mirror_name;
use dfs_client::{
    Client, ClientError, ClientSettings, FileName, InodeId, Invitation, MirrorError, MirrorRunner,
    Mirrors, RoundLimits, RoundProgress, TargetOptions,
};
use dfs_core::wire::metadata::{InvitedRole, MirrorRefusal, MirrorRole, MirrorStatus, MirrorWork};
use dfs_transport::world::World;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the invitation for the mirror's user in the target cluster is valid.
const OWN_INVITATION_VALIDITY: Duration = Duration::from_secs(600);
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
    /// The status of the source directory.
    pub status: MirrorStatus,
}

impl MachineDirectory {
    /// Returns the directories whose mirrors this machine can run.
    pub(crate) fn mirrors(&self) -> Result<Vec<InodeId>, Failure> {
        self.mirrors_with(TARGET)
    }

    /// Returns the mirrored directories that have a client file with this suffix.
    fn mirrors_with(&self, suffix: &str) -> Result<Vec<InodeId>, Failure> {
        let parse_root = |name: &String| {
            name.strip_prefix("mirror-")?.strip_suffix(suffix)?.parse().ok().map(InodeId)
        };
        Ok(self.mirror_files()?.iter().filter_map(parse_root).collect())
    }

    /// Returns the names of all mirror client files, including any left by a failed `mirror add`.
    pub(crate) fn mirror_files(&self) -> Result<Vec<String>, Failure> {
        self.file_names("mirror-", ".toml")
    }

    /// Deletes the client files of a mirror.
    pub fn forget_mirror(&self, root: InodeId) -> Result<(), Failure> {
        for suffix in [TARGET, SOURCE] {
            self.remove(&format!("mirror-{root}{suffix}"))?;
        }
        Ok(())
    }

    fn mirror_file(&self, root: InodeId, suffix: &str) -> PathBuf {
        self.path(format!("mirror-{root}{suffix}"))
    }
}

/// Runs a mirror until its user is removed, and then deletes its client files.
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
    };
    let revoked_key = mirror.run(world).await?;

    // Delete the client files only if they still have this key: `mirror add` may have replaced them
    // for a new mirror.
    let _lock = machine.lock().await?;
    if connector(TARGET)(world, ClientSettings::default())?.key_id() == revoked_key {
        tracing::info!("the key of the mirror is revoked, so its client files are deleted");
        machine.forget_mirror(root)?;
    }
    Ok(())
}

impl<'m> MachineMirror<'m> {
    /// Checks that the machine belongs to the cluster of `admin`. `directory` is `None` for the
    /// root of the tree.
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
            return Err(Failure::new(FailureKind::Usage, message)
                .hint("choose the right one with --cluster or --dir"));
        }

        Ok(MachineMirror { world, machine, host: file.name, admin, directory })
    }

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
            Failure::new(FailureKind::Usage, cause)
                .hint("use the line that `dfs-cli mirror allow` has printed at the other site")
        };
        let InvitedRole::User(user) = &invitation.role else {
            return Err(wrong_invitation("this invitation is not for a mirror"));
        };
        if Some(invitation.cluster) == self.admin.cluster_id() {
            return Err(wrong_invitation(
                "this invitation is of the cluster that would be the target",
            ));
        }

        let path = self.machine.path(format!("mirror-{}-{user}.toml", invitation.cluster));
        // Reuse the key of another mirror with the same source user, if any. With that key, a used
        // invitation works again.
        let mut source_files = self
            .machine
            .mirrors_with(SOURCE)?
            .into_iter()
            .map(|root| self.machine.mirror_file(root, SOURCE));
        if let Some(existing_file) =
            source_files.find(|file| matches!(earlier_key(file, invitation), Ok(Some(_))))
        {
            std::fs::copy(&existing_file, &path)
                .map_err(|cause| Failure::local_file("write", &path, &cause))?;
        }

        self.join(invitation, &path).await.map_err(|failure| match failure.kind {
            FailureKind::Denied => {
                failure.hint("`dfs-cli mirror allow` at the other site prints a new one")
            }
            _ => failure,
        })?;

        let client = Client::from_file(self.world, &path, ClientSettings::default())?;
        let mut candidates = client.tree().mirrors().await.map_err(MirrorError::Source)?;
        candidates.retain(|status| {
            let role = status.mirror.as_ref().map(|mirror| &mirror.role);
            matches!(role, Some(MirrorRole::Source(source)) if source.users.contains(user))
        });
        let names: Vec<_> = candidates.iter().map(mirror_name).collect();

        // Without `name`, prefer the directory that has the target's name, and otherwise accept a
        // sole candidate.
        let preferred_name = name.or(self.directory.as_ref()).map_or(&[][..], FileName::as_bytes);
        match candidates
            .iter()
            .position(|status| status.directory.as_deref() == Some(preferred_name))
        {
            Some(index) => {
                Ok(InvitedSource { client, path, status: candidates.swap_remove(index) })
            }
            None if candidates.len() == 1 && name.is_none() => {
                Ok(InvitedSource { client, path, status: candidates.swap_remove(0) })
            }
            None if names.is_empty() => {
                Err(wrong_invitation(&format!("{user} may mirror no directory of that cluster")))
            }
            None => Err(Failure::new(
                FailureKind::Usage,
                format_args!("{user} may mirror {}", names.join(", ")),
            )
            .hint("choose one with --source")),
        }
    }

    async fn join(&self, invitation: &Invitation, path: &Path) -> Result<(), Failure> {
        join_user(self.world, invitation, path, self.machine.root(), self.machine.program.notes)
            .await
            .map(drop)
    }

    /// Makes the directory the target of `source`, and creates it if necessary.
    ///
    /// Stores the mirror's keys on this machine, even if the directory is already a target.
    pub async fn add(
        &self,
        source: InvitedSource,
        options: &TargetOptions,
    ) -> Result<(), MirrorError> {
        let name = source.status.directory.as_ref().and_then(|name| FileName::new(name).ok());
        self.mirrors().add(&source.client.mirrors(name), options).await?;
        self.store_keys(source).await.map_err(|failure| MirrorError::Caller(failure.into()))
    }

    /// Makes the next round compare both trees, with a new source if there is one.
    pub async fn resync(
        &self,
        source: Option<InvitedSource>,
        accepts_versions: bool,
    ) -> Result<(), Failure> {
        if source.is_none() {
            self.source_file(&self.mirrors().show().await?)?;
        }

        self.mirrors()
            .resync(source.as_ref().map(|source| &source.status), accepts_versions)
            .await?;
        match source {
            Some(source) => self.store_keys(source).await,
            None => Ok(()),
        }
    }

    /// Stores the client files for the source and the target under the names that the service looks
    /// for.
    async fn store_keys(&self, source: InvitedSource) -> Result<(), Failure> {
        source.client.close().await;

        let status = self.mirrors().show().await?;
        let root = status.place.root;
        let target = status.target().ok_or(MirrorError::from(MirrorRefusal::NotTarget))?;
        let role = InvitedRole::User(target.user.clone());
        let invitation = self.admin.joining().invite(role, 1, OWN_INVITATION_VALIDITY).await?;

        let _lock = self.machine.lock().await?;
        let target_file = self.machine.mirror_file(root, TARGET);
        // Discard old client files that are damaged or belong to a different cluster or user.
        if earlier_key(&target_file, &invitation).is_err() {
            self.machine.forget_mirror(root)?;
        }

        let path = self.machine.mirror_file(root, SOURCE);
        self.machine
            .system
            .rename(&source.path, &path)
            .map_err(|cause| Failure::local_file("write", &path, &cause))?;
        self.join(&invitation, &target_file).await?;

        // Revoke the invitation: it is still unused if this machine already had a key.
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
            let message = format!("{} has no key for the source of this mirror", self.host);
            return Err(Failure::new(FailureKind::NotFound, message)
                .hint(format_args!("run this on {host}")));
        }

        Ok(path)
    }

    /// Does `work` in place of the service. See [`MirrorRunner::take_over`].
    ///
    /// # Errors
    /// Fails if `work` fails, or if this machine has no key for the source.
    pub async fn take_over<T>(
        &self,
        is_verification: bool,
        show: &dyn Fn(MirrorWork),
        work: impl AsyncFn(&Mirrors, &Client, &RoundProgress) -> Result<T, MirrorError>,
    ) -> Result<T, Failure> {
        let status = self.mirrors().show().await?;
        let root = status.place.root;
        let path = self.source_file(&status)?;

        let connect = |settings| Client::from_file(self.world, &path, settings);
        Ok(MirrorRunner::new(self.admin, root, &self.host, &connect)
            .take_over(is_verification, show, work)
            .await?)
    }
}
