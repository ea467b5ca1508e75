//! Creates volumes: empty ones, and copies of snapshots and of other volumes.
//!
//! Each attempt builds the volume in its own *draft* directory, and then renames it. A directory
//! with the final name is therefore always complete, even if two controllers run at once. Each
//! attempt deletes the drafts of earlier ones.

use super::{Controller, delete_snapshot, delete_tree, signed, size_in, take_snapshot};
use crate::adoption::adopt;
use crate::binding::MountOptions;
use crate::grpc::{Code, Status};
use crate::label::{self, LABEL_ATTRIBUTE, SOURCE_ATTRIBUTE};
use crate::message::{ContentSource, CreateVolume, CreatedVolume, Volume};
use crate::volume_id::{Origin, SnapshotId, VolumeId, digest, plain_name};
use dfs_client::{
    Client, ClientError, ErrorKind, FileName, InodeId, NameBytes, RollbackRequest, World,
};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{
    DirectoryInfo, FileAttributes, FileOwner, ListEntry, ListLevel, Quota,
};

/// The prefix of the names of the directories in which volumes are built.
pub(crate) const DRAFT_PREFIX: &[u8] = b".new+";
/// The prefix of the name of the temporary snapshot from which a clone is copied.
const TEMPORARY_PREFIX: &str = "csi-clone-";
/// The mode of a new volume: all users can write, and new files inherit the volume's group.
const ROOT_MODE: u32 = 0o2777;

/// The parameters of a StorageClass.
struct ClassParameters {
    /// The directory in which the class's volumes are created.
    parent: FileName,
    /// The replication factor, if the class sets one.
    copies: Option<u8>,
    /// The quota on each volume's number of files.
    files: Option<u64>,
}

/// The volume that a request asks for.
struct NewVolume {
    parent: FileName,
    name: String,
    directory: FileName,
    quota: Quota,
    copies: Option<u8>,
    /// The id of the snapshot or volume to copy. Empty if the volume starts empty.
    source_id: String,
    /// The snapshot to copy. A clone uses a temporary snapshot of its source volume.
    source: Option<SnapshotId>,
}

/// Returns true if the driver took this snapshot only to clone a volume.
pub(super) fn is_temporary(snapshot: &str) -> bool {
    snapshot.starts_with(TEMPORARY_PREFIX)
}

impl Controller {
    /// Creates a volume, or returns the existing one if an earlier call created it.
    pub(super) async fn create_volume(
        &self,
        request: CreateVolume,
    ) -> Result<CreatedVolume, Status> {
        let volume = NewVolume::of(&request)?;
        let _guard = self.running.try_lock(&volume.directory)?;
        let client = self.secret.client()?;

        // Each attempt builds the volume in a temporary "draft" directory, which it then renames.
        if client.tree().find(volume.directory.clone()).await?.is_none() {
            volume.delete_drafts(&client).await?;
            if let Err(status) = volume.build(&client, &self.secret.world).await {
                // Clean up now, unless the error is one after which Kubernetes is sure to retry.
                if ![Code::UNAVAILABLE, Code::ABORTED].contains(&status.code) {
                    let _ = volume.delete_drafts(&client).await;
                    let _ = volume.delete_temporary_snapshot(&client).await;
                }
                return Err(status);
            }
        }

        // An earlier call may have created the volume, so check that it matches this request.
        let info = volume.find(&client).await?;
        // The volume's size is its quota, or 0 if it has none.
        let quota_bytes = adopt(&client, &info, None).await?.bytes.map_or(0, signed);
        let range = request.capacity_range.unwrap_or_default();
        let exceeds_limit = range.limit_bytes > 0 && quota_bytes > range.limit_bytes;
        if quota_bytes < range.required_bytes || exceeds_limit {
            return Err(Code::ALREADY_EXISTS.because(format_args!(
                "{} already exists with a different size",
                volume.directory
            )));
        }

        volume.delete_drafts(&client).await?;
        volume.delete_temporary_snapshot(&client).await?;

        let id = match label::recorded_id(&volume.directory, &info.extended) {
            Some(id) => id,
            None => volume.id(&client, info.inode).await?,
        };
        tracing::info!(volume = %id, "created a volume");
        let content_source = request.volume_content_source;
        Ok(CreatedVolume {
            volume: Volume {
                capacity_bytes: quota_bytes,
                volume_id: id.to_string(),
                content_source,
            },
        })
    }
}

impl ClassParameters {
    /// Parses a request's parameters, ignoring those that Kubernetes adds itself.
    fn of(request: &CreateVolume) -> Result<ClassParameters, Status> {
        let mut parent = None::<FileName>;
        let mut copies = None;
        let mut files = None;

        for (key, value) in
            request.parameters.iter().filter(|(key, _)| !key.starts_with("csi.storage.k8s.io/"))
        {
            let invalid = |reason: &str| {
                Code::INVALID_ARGUMENT
                    .because(format_args!("the StorageClass has {key}: {value}, but {reason}"))
            };
            match key.as_str() {
                "directory" => {
                    parent = Some(
                        value
                            .trim_matches('/')
                            .parse()
                            .map_err(|_| invalid("that is not a valid directory name"))?,
                    )
                }
                "copies" => {
                    copies = Some(
                        value
                            .parse()
                            .ok()
                            .filter(|count| *count > 0)
                            .ok_or_else(|| invalid("that is not a valid number of copies"))?,
                    )
                }
                "files" => {
                    files = Some(value.parse().map_err(|_| invalid("that is not a whole number"))?)
                }
                _ => return Err(invalid("the parameters are directory, copies and files")),
            }
        }

        let parent = parent.ok_or_else(|| {
            Code::INVALID_ARGUMENT.because("the StorageClass is missing the `directory` parameter")
        })?;
        Ok(ClassParameters { parent, copies, files })
    }
}

impl NewVolume {
    /// Validates a request, without contacting the cluster.
    fn of(request: &CreateVolume) -> Result<NewVolume, Status> {
        let name = plain_name(&request.name)?;

        // Require at least one capability, and support for all of them.
        MountOptions::of(request.volume_capabilities.first())?;
        for capability in &request.volume_capabilities {
            MountOptions::of(Some(capability))?;
        }

        let ClassParameters { parent, copies, files } = ClassParameters::of(request)?;
        let directory = parent.join(name.as_bytes()).map_err(ClientError::from)?;

        let (source_id, source) = match request.volume_content_source.clone().unwrap_or_default() {
            ContentSource { snapshot: Some(source), .. } => {
                (source.id.clone(), Some(SnapshotId::parse(&source.id)?))
            }
            // A volume is cloned from a temporary snapshot, whose name is the same on each retry.
            ContentSource { volume: Some(source), .. } => {
                let name = format!("{TEMPORARY_PREFIX}{}", digest(directory.as_bytes()));
                (source.id.clone(), Some(SnapshotId { volume: VolumeId::parse(&source.id)?, name }))
            }
            ContentSource { .. } => (String::new(), None),
        };

        let quota = Quota { bytes: size_in(request.capacity_range)?, files };
        Ok(NewVolume { parent, name, directory, quota, copies, source_id, source })
    }

    /// Returns the id that the volume has if it was created as this inode.
    async fn id(&self, client: &Client, inode: InodeId) -> Result<VolumeId, Status> {
        let origin = Some(Origin::of(client, inode).await?);
        Ok(VolumeId { directory: self.directory.clone(), origin })
    }

    /// Returns the name prefix of the draft directories in which this volume is built.
    ///
    /// It cannot match a volume, because volume names never contain a plus sign.
    fn draft_prefix(&self) -> NameBytes {
        NameBytes::concat(&[&self.parent.prefix(), DRAFT_PREFIX, self.name.as_bytes(), b"+"])
    }

    /// Builds the volume in a new draft directory, and then renames it to its final name.
    async fn build(&self, client: &Client, world: &World) -> Result<(), Status> {
        let tree = client.tree();
        let attributes = FileAttributes::from(world.wall_clock.now());

        // Put `draft` inside a randomly named `container`. A competing attempt renames the
        // container before it deletes the draft.
        let container_name =
            [&self.draft_prefix()[..], world.entropy.number().to_string().as_bytes()].concat();
        let container = tree
            .make_new_directory(
                FileName::new(container_name).map_err(ClientError::from)?,
                attributes,
            )
            .await?;
        let draft = &container.name.join(b"volume").map_err(ClientError::from)?;

        match &self.source {
            Some(source) => self.copy(client, source, draft).await?,
            None => {
                let owner = Some(FileOwner { user: 0, group: 0 });
                tree.make_new_directory(
                    draft.clone(),
                    FileAttributes { mode: Some(ROOT_MODE.into()), owner, ..attributes },
                )
                .await?;
            }
        }

        let conflict = || {
            Code::ABORTED
                .because(format_args!("another controller is also creating {}", self.directory))
        };
        let inode = tree.find(draft.clone()).await?.ok_or_else(conflict)?.inode();

        // Record the source, so that a retried call can recognise the volume as its own.
        label::set_attribute(client, inode, SOURCE_ATTRIBUTE, self.source_id.clone().into())
            .await?;
        let id = self.id(client, inode).await?;
        label::set_attribute(client, inode, LABEL_ATTRIBUTE, id.to_string().into()).await?;
        label::record_quota(client, inode, self.quota).await?;

        tree.set_quota(draft.clone(), self.quota).await?;
        if self.copies.is_some() {
            tree.set_replication(draft.clone(), self.copies).await?;
        }

        // Abort if another attempt has begun to delete this draft, which may be incomplete now.
        if tree.find(container.name).await?.is_none_or(|entry| entry.inode() != container.inode) {
            return Err(conflict());
        }

        match tree.move_name(draft.clone(), self.directory.clone()).await {
            // Another attempt created the volume first, which counts as success.
            Err(_) if tree.find(self.directory.clone()).await?.is_some() => Ok(()),
            outcome => Ok(outcome.map(drop)?),
        }
    }

    /// Copies a snapshot to `draft`. The copy shares the snapshot's chunks.
    async fn copy(
        &self,
        client: &Client,
        source: &SnapshotId,
        draft: &FileName,
    ) -> Result<(), Status> {
        let snapshot_missing = || {
            Code::NOT_FOUND.because(format_args!(
                "the snapshot {} of {} does not exist in this cluster",
                source.name, source.volume.directory
            ))
        };

        source.volume.open(client).await?;
        // A clone of a volume uses a temporary snapshot, which must be taken first.
        let info = if is_temporary(&source.name) {
            take_snapshot(client, source).await?
        } else {
            source.find(client).await?.ok_or_else(snapshot_missing)?
        };

        let data_bytes = info.data_bytes;
        if self.quota.bytes.is_some_and(|quota_bytes| quota_bytes < data_bytes.min(info.bytes)) {
            let message = format_args!(
                "the source has {} of files, so the new volume needs at least that size",
                ByteCount(data_bytes)
            );
            return Err(Code::OUT_OF_RANGE.because(message));
        }

        // A rollback with a destination restores the snapshot there, and leaves the source
        // unchanged.
        let request =
            RollbackRequest { snapshot: source.name.clone(), part: None, to: Some(draft.clone()) };
        let ignore_progress = || ();
        let report = source.volume.snapshots(client).roll_back(&request, &ignore_progress).await?;
        if let Some((_, error)) = report.failed.into_iter().next() {
            return Err(error.into());
        }

        // Check that the snapshot still exists. If it was deleted during the copy, files are
        // missing without an error.
        match source.find(client).await? {
            Some(snapshot) if snapshot.id == info.id => Ok(()),
            _ => Err(snapshot_missing()),
        }
    }

    /// Returns the volume's directory. Fails unless the driver created it from the same source.
    async fn find(&self, client: &Client) -> Result<DirectoryInfo, Status> {
        let has_same_source = |info: &DirectoryInfo| {
            info.extended.0.get(SOURCE_ATTRIBUTE).is_some_and(|id| id == self.source_id.as_bytes())
        };

        match client.tree().find(self.directory.clone()).await? {
            Some(ListEntry::Directory(info)) if has_same_source(&info) => Ok(info),
            Some(_) => Err(Code::ALREADY_EXISTS
                .because(format_args!("{} exists but is not this volume", self.directory))),
            None => Err(Code::ABORTED
                .because(format_args!("{} was deleted in the meantime", self.directory))),
        }
    }

    /// Deletes the draft directories left by all attempts to create this volume.
    async fn delete_drafts(&self, client: &Client) -> Result<(), Status> {
        let request = ListLevel {
            start: InodeId::ROOT,
            prefix: self.draft_prefix(),
            after: None,
            limit: u32::MAX,
        };

        for entry in client.tree().list_level_page(&request).await?.entries {
            let ListEntry::Directory(draft) = entry else { continue };

            // Rename the draft first, so that an attempt that still uses it cannot publish a
            // half-deleted volume. A trailing `+` marks a draft as renamed.
            let new_name =
                FileName::new([draft.name.as_bytes(), b"+"].concat()).map_err(ClientError::from)?;
            let name = if draft.name.as_bytes().ends_with(b"+") {
                draft.name
            } else {
                match client.tree().move_name(draft.name, new_name.clone()).await {
                    // Fail on any error but `NotFound`, which means that a delayed request from a
                    // killed attempt has already renamed the draft.
                    Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
                    _ => new_name,
                }
            };

            delete_tree(client, &name).await?;
        }
        Ok(())
    }

    async fn delete_temporary_snapshot(&self, client: &Client) -> Result<(), Status> {
        match self.source.as_ref().filter(|source| is_temporary(&source.name)) {
            Some(snapshot) => delete_snapshot(client, snapshot).await,
            None => Ok(()),
        }
    }
}
