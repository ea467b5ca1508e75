//! The Controller service of CSI: creates, expands and deletes volumes, and takes their snapshots.

mod creation;
mod snapshot_names;

pub(crate) use creation::DRAFT_PREFIX;

use crate::adoption::adopt;
use crate::binding::MountOptions;
use crate::grpc::{self, Call, Code, Status};
use crate::message::{
    Capabilities, CapacityRange, Confirmed, ControllerExpandVolume, ControllerGetCapabilities,
    CreateSnapshot, CreateVolume, CreatedSnapshot, DeleteSnapshot, DeleteVolume, ExpandedVolume,
    Method, Probe, Snapshot, Timestamp, ValidateVolumeCapabilities, Validation,
};
use crate::running::RunningCalls;
use crate::secret::Secret;
use crate::site;
use crate::tree;
use crate::volume_id::{SnapshotId, VolumeId, plain_name};
use bytes::Bytes;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{Client, ClientError, ErrorKind, FileName, SnapshotError, advice};
use dfs_core::model::IfNotEmpty;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{
    ListEntry, SNAPSHOTS_DIRECTORY, SnapshotAction, SnapshotInfo, SnapshotRefusal,
};
use dfs_supervision::supervisor::DynamicChildren;
use snapshot_names::SnapshotNames;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

// Values of `ControllerServiceCapability.RPC.Type` in the CSI specification.
const CREATE_DELETE_VOLUME: i32 = 1;
const CREATE_DELETE_SNAPSHOT: i32 = 5;
const CLONE_VOLUME: i32 = 7;
const EXPAND_VOLUME: i32 = 9;
const SINGLE_NODE_MULTI_WRITER: i32 = 13;

/// How long the deletion of a volume waits until the cluster has freed its last snapshot.
const FREEING_TIMEOUT: Duration = Duration::from_secs(30);
const FREEING_PAUSE: Duration = Duration::from_millis(200);

/// Serves the provisioner, the resizer and the snapshotter. All its state is in the cluster.
pub struct Controller {
    secret: Arc<Secret>,
    running: RunningCalls,
    snapshot_names: SnapshotNames,
}

impl Controller {
    /// Serves calls on a Unix socket for ever, as the user of `secret`.
    ///
    /// # Errors
    /// The socket cannot be created, or the supervisor fails.
    pub async fn serve(socket: &Path, secret: Secret) -> Result<(), Failure> {
        let secret = Arc::new(secret);
        let controller = Arc::new(Controller {
            secret: secret.clone(),
            running: RunningCalls::default(),
            snapshot_names: SnapshotNames::default(),
        });
        let server = grpc::Server::bind(socket, move |call| controller.clone().handle(call))?;

        let tree = tree::controller(&secret, server);
        Err(tree::run(&secret.world, tree, Arc::default(), &DynamicChildren::default()).await)
    }

    async fn handle(self: Arc<Self>, call: Call) -> Result<Bytes, Status> {
        match call.path.as_str() {
            ControllerGetCapabilities::PATH => {
                let capabilities = [
                    CREATE_DELETE_VOLUME,
                    CREATE_DELETE_SNAPSHOT,
                    CLONE_VOLUME,
                    EXPAND_VOLUME,
                    SINGLE_NODE_MULTI_WRITER,
                ];
                call.run::<ControllerGetCapabilities>(async |_| Ok(Capabilities::of(&capabilities)))
                    .await
            }
            CreateVolume::PATH => {
                call.run(async |request: CreateVolume| self.create_volume(request).await).await
            }
            DeleteVolume::PATH => {
                call.run(async |request: DeleteVolume| self.delete_volume(request).await).await
            }
            ValidateVolumeCapabilities::PATH => {
                call.run(async |request: ValidateVolumeCapabilities| self.validate(request).await)
                    .await
            }
            ControllerExpandVolume::PATH => {
                call.run(async |request: ControllerExpandVolume| self.expand(request).await).await
            }
            CreateSnapshot::PATH => {
                call.run(async |request: CreateSnapshot| self.create_snapshot(request).await).await
            }
            DeleteSnapshot::PATH => {
                call.run(async |request: DeleteSnapshot| self.delete_snapshot(request).await).await
            }
            Probe::PATH => {
                call.run::<Probe>(async |_| crate::identity::probe(&self.secret).await).await
            }
            _ => crate::identity::handle(call).await,
        }
    }

    /// Moves a volume to the trash. Ignores static volumes, which the driver did not create.
    async fn delete_volume(&self, request: DeleteVolume) -> Result<(), Status> {
        let Some(volume) = unless_unknown(VolumeId::parse(&request.volume_id))? else {
            return Ok(());
        };
        if volume.is_static() {
            return Ok(());
        }

        let _guard = self.running.try_lock(&volume.directory)?;
        let client = self.secret.client()?;
        let Some(directory) = volume.find(&client).await? else { return Ok(()) };
        site::check_active(&client, &volume).await?;
        // Record the volume's site first, so that a retry regards the missing volume as deleted.
        site::record_origin(&client, &volume, directory.parent).await?;

        // A user's snapshot blocks the deletion. Temporary snapshots, which cloning takes, are
        // deleted with the volume.
        let (temporary_snapshots, user_snapshots): (Vec<_>, Vec<_>) = volume
            .snapshots(&client)
            .list()
            .await?
            .into_iter()
            .partition(|info| creation::is_temporary(&info.name));
        if let Some(SnapshotInfo { name, .. }) = user_snapshots.first() {
            let message = format_args!(
                "{} still has the snapshot {name}; delete its snapshots first",
                volume.directory
            );
            return Err(Code::FAILED_PRECONDITION.because(message));
        }
        for SnapshotInfo { name, .. } in temporary_snapshots {
            delete_snapshot(&client, &SnapshotId { volume: volume.clone(), name }).await?;
        }
        wait_until_freed(&client, &volume.directory).await?;

        // If the directory survives the deletion, a client created files in it meanwhile.
        delete_tree(&client, &volume.directory).await?;
        if volume.find(&client).await?.is_some() {
            return Err(Code::ABORTED
                .because(format_args!("a client is still writing to {}", volume.directory)));
        }

        tracing::info!(%volume, "moved a volume to the trash");
        Ok(())
    }

    /// Confirms the requested capabilities, or explains the first unsupported one.
    async fn validate(&self, request: ValidateVolumeCapabilities) -> Result<Validation, Status> {
        let ValidateVolumeCapabilities { volume_id, volume_capabilities } = request;
        if volume_capabilities.is_empty() {
            return Err(Code::INVALID_ARGUMENT.because("the capabilities are missing"));
        }
        VolumeId::parse(&volume_id)?.open(&self.secret.client()?).await?;

        Ok(
            match volume_capabilities
                .iter()
                .find_map(|capability| MountOptions::of(Some(capability)).err())
            {
                Some(Status { message, .. }) => Validation { confirmed: None, message },
                None => Validation {
                    confirmed: Some(Confirmed { volume_capabilities }),
                    message: String::new(),
                },
            },
        )
    }

    /// Raises the quota of a volume. It is never lowered.
    async fn expand(&self, request: ControllerExpandVolume) -> Result<ExpandedVolume, Status> {
        let missing_size = || Code::INVALID_ARGUMENT.because("the new size is missing");
        let requested_bytes = size_in(request.capacity_range)?.ok_or_else(missing_size)?;
        let volume = VolumeId::parse(&request.volume_id)?;
        if volume.is_static() {
            return Err(Code::INVALID_ARGUMENT
                .because(advice!("the size of a static volume is set with {}", "quota")));
        }

        let _guard = self.running.try_lock(&volume.directory)?;
        let client = self.secret.client()?;
        let info = volume.open(&client).await?;
        let quota = adopt(&client, &info, Some(requested_bytes)).await?;
        let bytes = quota.bytes.unwrap_or(requested_bytes);

        tracing::info!(%volume, size = %ByteCount(bytes), "expanded a volume");
        Ok(ExpandedVolume { capacity_bytes: signed(bytes) })
    }

    /// Takes a snapshot of a volume, or returns the existing one if an earlier call took it.
    async fn create_snapshot(&self, request: CreateSnapshot) -> Result<CreatedSnapshot, Status> {
        let id = SnapshotId {
            name: plain_name(&request.name)?,
            volume: VolumeId::parse(&request.source_volume_id)?,
        };
        let _guards =
            (self.running.try_lock(&id.name)?, self.running.try_lock(&id.volume.directory)?);
        let client = self.secret.client()?;
        id.volume.open(&client).await?;

        self.snapshot_names.reserve(&client, &id).await?;
        let info = take_snapshot(&client, &id).await.inspect_err(|status| {
            // Keep the name if the outcome is unknown.
            if status.code != Code::UNAVAILABLE {
                self.snapshot_names.release(&id);
            }
        })?;
        tracing::info!(snapshot = %id, "took a snapshot");

        let creation_time = Timestamp {
            seconds: signed(info.time.0 / 1000),
            nanos: (info.time.0 % 1000 * 1_000_000) as i32,
        };
        let snapshot_id = id.to_string();
        let source_volume_id = request.source_volume_id;
        Ok(CreatedSnapshot {
            snapshot: Snapshot {
                // Kubernetes refuses to restore into a smaller volume.
                size_bytes: signed(info.data_bytes),
                snapshot_id,
                source_volume_id,
                creation_time,
                ready_to_use: true,
            },
        })
    }

    /// Deletes a snapshot. Succeeds if the id is unknown, as CSI requires.
    async fn delete_snapshot(&self, request: DeleteSnapshot) -> Result<(), Status> {
        let Some(id) = unless_unknown(SnapshotId::parse(&request.snapshot_id))? else {
            return Ok(());
        };
        let _guard = self.running.try_lock(&id.name)?;
        delete_snapshot(&self.secret.client()?, &id).await?;

        self.snapshot_names.release(&id);
        Ok(())
    }
}

/// Takes a snapshot, unless it exists.
async fn take_snapshot(client: &Client, id: &SnapshotId) -> Result<SnapshotInfo, Status> {
    if let Some(info) = id.find(client).await? {
        return Ok(info);
    }

    let snapshots = id.volume.snapshots(client);
    let outcome = match snapshots.create(&id.name).await {
        Err(SnapshotError::Request(ClientError::Refused(Refusal::Snapshot(
            SnapshotRefusal::NameInUse,
        )))) if !id.volume.is_static() => {
            free_snapshots_name(client, &id.volume.directory).await?;
            snapshots.create(&id.name).await
        }
        outcome => outcome,
    };

    match outcome.map_err(Failure::from) {
        // Look again: a delayed request from a killed controller may have taken the snapshot
        // meanwhile.
        Err(error) if error.kind != FailureKind::Unavailable => {
            id.find(client).await?.ok_or_else(|| error.into())
        }
        outcome => Ok(outcome?),
    }
}

/// Removes an empty directory `.snapshots`, which a client other than a pod may have created.
///
/// Fails for any other entry of that name, because a program may depend on it.
async fn free_snapshots_name(client: &Client, volume: &FileName) -> Result<(), Status> {
    let path = volume.join(SNAPSHOTS_DIRECTORY.as_bytes()).map_err(ClientError::from)?;

    match client.tree().find(path.clone()).await? {
        None => Ok(()),
        Some(ListEntry::Directory(info)) if info.entries == 0 => {
            tracing::info!("removing the empty directory {path}, because snapshots need its name");
            Ok(client.tree().remove_directory(path, IfNotEmpty::Fail, Some(info.inode)).await?)
        }
        Some(_) => Err(Code::FAILED_PRECONDITION
            .because(advice!("snapshots need the name {path}; rename it with {}", "mv"))),
    }
}

/// Deletes a snapshot, if it exists.
async fn delete_snapshot(client: &Client, id: &SnapshotId) -> Result<(), Status> {
    let Some(directory) = id.volume.snapshot_directory(client).await? else { return Ok(()) };

    match client.snapshots(Some(directory)).change(&id.name, SnapshotAction::Delete).await {
        Err(ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::NoSuchSnapshot))) => {
            // A mirror copies no snapshots, so the site that is in use may have this one.
            if id.volume.is_static() {
                Ok(())
            } else {
                site::check_active(client, &id.volume).await
            }
        }
        outcome => Ok(outcome?),
    }
}

/// Waits until the cluster has freed the deleted snapshots of a directory.
///
/// The directory and its files can then be deleted in one operation, so one `undelete` restores
/// them all.
async fn wait_until_freed(client: &Client, directory: &FileName) -> Result<(), Status> {
    let start = Instant::now();
    let snapshots = client.snapshots(Some(directory.clone()));

    // A directory stays a snapshot root until its last snapshot is freed.
    while snapshots.root().await?.is_some() {
        if start.elapsed() > FREEING_TIMEOUT {
            return Err(Code::FAILED_PRECONDITION.because(format_args!(
                "{directory} cannot be deleted yet: {}",
                SnapshotRefusal::IsRoot
            )));
        }
        sleep(FREEING_PAUSE).await;
    }
    Ok(())
}

/// Deletes a directory with everything in it.
async fn delete_tree(client: &Client, directory: &FileName) -> Result<(), Status> {
    // Ignore missing names: a delayed request from a killed controller may delete them meanwhile.
    let is_failure = |error: &ClientError| error.kind() != ErrorKind::NotFound;

    // The callback receives the errors of single entries. `removal.stopped` is an error that ended
    // the whole deletion.
    let mut first_error = None;
    let removal = client
        .tree()
        .delete_all(directory.prefix(), |_, error| {
            if first_error.is_none() && is_failure(error) {
                first_error = Some(error.to_string());
            }
        })
        .await;

    if let Some(error) = removal.stopped.filter(is_failure) {
        return Err(error.into());
    }
    if let Some(cause) = first_error {
        return Err(Code::FAILED_PRECONDITION
            .because(format_args!("cannot delete all of {directory}: {cause}")));
    }
    Ok(())
}

/// Turns `NOT_FOUND`, the error for a malformed id, into `None`.
///
/// In CSI, deleting something that does not exist succeeds.
fn unless_unknown<T>(outcome: Result<T, Status>) -> Result<Option<T>, Status> {
    match outcome {
        Err(status) if status.code == Code::NOT_FOUND => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Chooses a size in bytes from a range: its lower bound, or else its upper bound.
///
/// A bound of 0 is unset. Returns `None` if both are unset.
fn size_in(range: Option<CapacityRange>) -> Result<Option<u64>, Status> {
    let CapacityRange { required_bytes, limit_bytes } = range.unwrap_or_default();
    let is_inverted = limit_bytes > 0 && limit_bytes < required_bytes;
    if required_bytes < 0 || limit_bytes < 0 || is_inverted {
        return Err(Code::INVALID_ARGUMENT.because("the capacity range is empty"));
    }

    Ok([required_bytes, limit_bytes].into_iter().find(|bytes| *bytes > 0).map(i64::cast_unsigned))
}

/// Converts to CSI's `int64`, saturating at its maximum.
fn signed(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
