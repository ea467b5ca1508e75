//! The CSI Node service: stages volumes through the [mounter](crate::Mounter), and binds them into
//! pods.

use crate::binding::{self, MountOptions, Staging, absolute, is_dead, shows_volume};
use crate::grpc::{self, Call, Code, Status, required};
use crate::message::{
    Capabilities, GetPluginInfo, Method, NodeGetCapabilities, NodeGetInfo, NodeGetVolumeStats,
    NodeInfo, NodePublishVolume, NodeStageVolume, NodeUnpublishVolume, NodeUnstageVolume, Probe,
    VolumeCondition, VolumeStats, VolumeUsage,
};
use crate::probe::MountProbes;
use crate::running::RunningCalls;
use crate::tree;
use crate::volume_id::VolumeId;
use bytes::Bytes;
use dfs_client::World;
use dfs_client::failure::{Failure, plain};
use dfs_client::local_file::blocking;
use dfs_client::mount_point::MountPoint;
use dfs_supervision::supervisor::DynamicChildren;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

// Values of `NodeServiceCapability.RPC.Type` in the CSI specification.
const STAGE_UNSTAGE_VOLUME: i32 = 1;
const GET_VOLUME_STATS: i32 = 2;
const VOLUME_CONDITION: i32 = 4;
const SINGLE_NODE_MULTI_WRITER: i32 = 5;
const VOLUME_MOUNT_GROUP: i32 = 6;

// Values of `VolumeUsage.Unit`.
const UNIT_BYTES: i32 = 1;
const UNIT_INODES: i32 = 2;

/// Serves the kubelet of one node. It has no state or credentials, and no mount depends on it.
pub struct NodePlugin {
    world: World,
    name: String,
    /// The socket of the mounter.
    mounter: PathBuf,
    running: RunningCalls,
    probes: MountProbes,
    /// A separate queue for probes that need the cluster, so that they cannot delay local ones.
    cluster_probes: MountProbes,
}

impl NodePlugin {
    /// Serves calls on a Unix socket forever.
    ///
    /// `name` is the Kubernetes node's name, and `mounter` is the path of the mounter's socket.
    ///
    /// # Errors
    /// The socket cannot be created, or the supervisor fails.
    pub async fn serve(
        world: &World,
        socket: &Path,
        name: String,
        mounter: PathBuf,
    ) -> Result<(), Failure> {
        let plugin = Arc::new(NodePlugin {
            world: world.clone(),
            name,
            mounter,
            running: RunningCalls::default(),
            probes: MountProbes::default(),
            cluster_probes: MountProbes::default(),
        });
        let server = grpc::Server::bind(socket, move |call| plugin.clone().handle(call))?;

        Err(tree::run(
            world,
            tree::node_plugin(world, server),
            Arc::default(),
            &DynamicChildren::default(),
        )
        .await)
    }

    async fn handle(self: Arc<Self>, call: Call) -> Result<Bytes, Status> {
        match call.path.as_str() {
            NodeGetCapabilities::PATH => {
                let capabilities = [
                    STAGE_UNSTAGE_VOLUME,
                    GET_VOLUME_STATS,
                    VOLUME_CONDITION,
                    SINGLE_NODE_MULTI_WRITER,
                    VOLUME_MOUNT_GROUP,
                ];
                call.run::<NodeGetCapabilities>(async |_| Ok(Capabilities::of(&capabilities))).await
            }
            NodeGetInfo::PATH => {
                call.run::<NodeGetInfo>(async |_| Ok(NodeInfo { node_id: self.name.clone() })).await
            }
            NodeStageVolume::PATH => {
                call.run(async |request: NodeStageVolume| self.stage(request).await).await
            }
            NodeUnstageVolume::PATH => {
                call.run(async |request: NodeUnstageVolume| self.unstage(request).await).await
            }
            NodePublishVolume::PATH => {
                call.run(async |request: NodePublishVolume| self.publish(request).await).await
            }
            NodeUnpublishVolume::PATH => {
                call.run(async |request: NodeUnpublishVolume| self.unpublish(request).await).await
            }
            NodeGetVolumeStats::PATH => {
                call.run(async |request: NodeGetVolumeStats| self.stats(request).await).await
            }
            Probe::PATH => {
                call.run::<Probe>(async |_| crate::identity::probe_mounter(&self.mounter).await)
                    .await
            }
            _ => crate::identity::handle(call).await,
        }
    }

    /// Fails if the mounter does not respond.
    async fn check_mounter(&self) -> Result<(), Status> {
        let not_running = |status| {
            Code::UNAVAILABLE
                .because(format_args!("the mounter on node {} is not running: {status}", self.name))
        };
        grpc::call(&self.mounter, &GetPluginInfo {}).await.map(drop).map_err(not_running)
    }

    async fn stage(&self, request: NodeStageVolume) -> Result<(), Status> {
        self.check_mounter().await?;
        grpc::call(&self.mounter, &request).await
    }

    /// Unmounts a volume from this node, normally by forwarding the call to the mounter process.
    async fn unstage(&self, request: NodeUnstageVolume) -> Result<(), Status> {
        let staging = Staging::new(&request.volume_id, &request.staging_target_path)?;
        let Err(mounter_error) = self.check_mounter().await else {
            return grpc::call(&self.mounter, &request).await;
        };

        // The mounter is down. If the mount's process has exited too, no changes are left to write
        // back, so detach the mount without waiting for the mounter.
        let _guard = self.running.try_lock(&request.staging_target_path)?;
        let detach_if_dead = |staging: &Staging| {
            if staging.is_live()? { Err(mounter_error) } else { binding::detach(&staging.path) }
        };
        self.probes.run(&self.world, &staging, detach_if_dead).await
    }

    /// Makes a volume available at a pod's target path. Stages it again if it has no live mount.
    async fn publish(&self, request: NodePublishVolume) -> Result<(), Status> {
        let NodePublishVolume {
            volume_id,
            staging_target_path,
            target_path,
            volume_capability,
            readonly,
        } = request;
        let target = absolute("target path", &target_path)?;
        let options = MountOptions::of(volume_capability.as_ref())?;
        let staging = Staging::new(&volume_id, &staging_target_path)?;
        let volume = VolumeId::parse(&volume_id)?;
        let _guard = self.running.try_lock(&target_path)?;

        if !self.probes.run(&self.world, &staging, Staging::is_live).await? {
            self.stage(NodeStageVolume { volume_id, staging_target_path, volume_capability })
                .await?;
        }
        self.check_cluster(&staging).await?;

        // Apply the pod's `fsGroup` only to a writable volume that the driver created (not static).
        let is_read_only = readonly || options.is_read_only;
        let group = if volume.is_static() || is_read_only { None } else { options.group };
        let options = MountOptions { is_read_only, group, ..options };

        // Lock an exclusive volume as a whole, so that two pods cannot both find it unused.
        let _volume_guard =
            if options.is_exclusive { Some(self.running.try_lock(&staging.source)?) } else { None };
        blocking(&self.world, move || publish(&staging, &target, &options)).await?
    }

    /// Fails unless the volume's mount can reach the cluster.
    ///
    /// Without this check, the container would hang at its start with no explanation.
    async fn check_cluster(&self, staging: &Staging) -> Result<(), Status> {
        // `statvfs` always asks the cluster. `stat` would return the root's last known attributes.
        let read_space = |staging: &Staging| Ok(rustix::fs::statvfs(&staging.path));

        match self.cluster_probes.run(&self.world, staging, read_space).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(errno)) => Err(Failure::local_file("read", &staging.path, &errno.into()).into()),
            Err(_) => {
                // The probe timed out. Before blaming the cluster, check that the mount process
                // responds.
                self.probes.run(&self.world, staging, Staging::is_live).await?;
                Err(Code::UNAVAILABLE.because(
                    "the storage cluster is unavailable: the volume's mount is getting no reply",
                ))
            }
        }
    }

    async fn unpublish(&self, request: NodeUnpublishVolume) -> Result<(), Status> {
        required("volume id", &request.volume_id)?;
        let target = absolute("target path", &request.target_path)?;
        let _guard = self.running.try_lock(&request.target_path)?;
        blocking(&self.world, move || binding::remove_target(&target)).await?
    }

    /// Returns the usage and the health of the volume that is mounted on `volume_path`.
    async fn stats(
        &self,
        NodeGetVolumeStats { volume_id, volume_path }: NodeGetVolumeStats,
    ) -> Result<VolumeStats, Status> {
        required("volume id", &volume_id)?;

        // Allow one such call per path, under a separate lock name. `statvfs` can wait for the
        // cluster, and holding the path's own lock would delay unpublishing.
        let _guard = self
            .running
            .try_lock(format_args!("the usage of {}", required("path", &volume_path)?))?;

        blocking(&self.world, move || match MountPoint::find(Path::new(&volume_path)) {
            Some(mount) if shows_volume(&mount, &volume_id) => Ok(stats(&mount)),
            _ => {
                Err(Code::NOT_FOUND
                    .because(format_args!("the volume is not mounted on {volume_path}")))
            }
        })
        .await?
    }
}

/// Binds a staged volume on `target`, unless a live mount is already there. May block.
fn publish(staging: &Staging, target: &Path, options: &MountOptions) -> Result<(), Status> {
    let &MountOptions { is_read_only, is_exclusive, group, .. } = options;
    let has_other_target =
        || staging.mounts(&MountPoint::all()).iter().any(|mount| mount.path() != staging.path);

    match staging.mount_on(target)? {
        Some(mount) if mount.is_read_only() != is_read_only => {
            return Err(Code::ALREADY_EXISTS.because(format_args!(
                "the volume is mounted on {} with different options",
                target.display()
            )));
        }
        Some(mount) if !is_dead(&mount) => return Ok(()),
        // The mount's FUSE process has exited, so bind the new mount on top of it.
        Some(_) => {}
        None if is_exclusive && has_other_target() => {
            return Err(Code::FAILED_PRECONDITION.because(
                "another pod is using the volume, whose access mode is ReadWriteOncePod",
            ));
        }
        None => {
            let outcome = std::fs::DirBuilder::new().recursive(true).mode(0o750).create(target);
            outcome.map_err(Failure::cannot("create", target))?;
        }
    }

    if let Some(group) = group {
        set_first_group(&staging.path, group)
            .map_err(Failure::cannot("set the group of", &staging.path))?;
    }

    staging.bind(target, is_read_only)
}

/// Sets the group of a volume's root directory, if it is still 0.
///
/// New files inherit the group. Existing files do not change.
fn set_first_group(root: &Path, group: u32) -> std::io::Result<()> {
    if root.metadata()?.gid() == 0 {
        std::os::unix::fs::chown(root, None, Some(group))
    } else {
        Ok(())
    }
}

/// Returns a volume's usage and condition for the kubelet. May block.
fn stats(mount: &MountPoint) -> VolumeStats {
    let abnormal = |message: String| VolumeCondition { abnormal: true, message };
    let space = match rustix::fs::statvfs(mount.path()) {
        Ok(space) => space,
        Err(errno) => {
            let cause = if is_dead(mount) {
                "its mount process died".to_owned()
            } else {
                plain(&errno.into())
            };
            return VolumeStats {
                usage: Vec::new(),
                volume_condition: abnormal(format!("the volume is not responding: {cause}")),
            };
        }
    };

    let usage = |unit, total: u64, available: u64| {
        let total = i64::try_from(total).unwrap_or(i64::MAX);
        let available = i64::try_from(available).unwrap_or(i64::MAX);
        VolumeUsage { available, total, used: (total - available).max(0), unit }
    };
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);

    // Report the volume as abnormal if it has lost changes, or has no free blocks or inodes.
    let losses = mount.status().ok().flatten().and_then(|status| status.describe_losses());
    let volume_condition = match (losses, space.f_bavail, space.f_ffree) {
        (Some(losses), _, _) => abnormal(losses),
        _ if space.f_blocks == 0 => abnormal("no storage node is online".to_owned()),
        (_, 0, _) => abnormal(
            "the volume or its cluster is full; delete files, or expand the claim".to_owned(),
        ),
        (_, _, 0) => abnormal("the volume has as many files as its StorageClass allows".to_owned()),
        _ => VolumeCondition { abnormal: false, message: "the volume has free space".to_owned() },
    };

    let usage = vec![
        usage(UNIT_BYTES, bytes(space.f_blocks), bytes(space.f_bavail)),
        usage(UNIT_INODES, space.f_files, space.f_ffree),
    ];
    VolumeStats { usage, volume_condition }
}
