//! Runs one mount process for each staged volume of a node.
//!
//! Each volume has an actor, which fails when the mount process dies and is then restarted.
//!
//! The node plugin calls the mounter through CSI's two staging methods, so the two can run
//! different releases. The mounter saves each staging request in a *record* file. After a restart,
//! it resumes every volume that still has a mount, dead or alive.

use crate::binding::{self, CoveredMounts, MountOptions, Staging, ignore_absence, is_dead};
use crate::grpc::{self, Call, Code, Status};
use crate::message::{Method, NodeStageVolume, NodeUnstageVolume, Probe};
use crate::probe::MountProbes;
use crate::running::RunningCalls;
use crate::secret::Secret;
use crate::site;
use crate::tree;
use crate::volume_id::VolumeId;
use bytes::Bytes;
use dfs_client::failure::{Failure, plain};
use dfs_client::local_file::{self, blocking};
use dfs_client::mount_point::MountPoint;
use dfs_supervision::supervisor::{DynamicChildren, TreeStatus};
use dfs_transport::lock::Mutex;
use prost::Message;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The time between two checks of a mount.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long one unstage call waits for the mount to write back its changed files.
const WRITE_BACK_TIMEOUT: Duration = Duration::from_secs(10);
const WRITE_BACK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The extension of the record files, each of which holds one staging request.
const RECORD_EXTENSION: &str = "volume";

/// Owns the mount processes of one node.
pub struct Mounter {
    pub(crate) secret: Arc<Secret>,
    /// The path of `dfs-cli`.
    program: PathBuf,
    /// The directory with the staged volumes' records.
    records: PathBuf,
    /// The staged volumes, by the source of their mounts.
    volumes: Mutex<BTreeMap<String, Arc<StagedVolume>>>,
    volume_actors: DynamicChildren,
    actors: Arc<TreeStatus>,
    /// The latest copy of the kernel's mount table, which all volume actors share.
    mount_table: watch::Sender<Vec<MountPoint>>,
    running: RunningCalls,
    /// True during shutdown, while the process waits for its mounts to write back their changes.
    is_stopping: AtomicBool,
    probes: MountProbes,
}

/// A volume that should be mounted. It outlives the restarts of its actor.
#[derive(Debug)]
pub(crate) struct StagedVolume {
    request: NodeStageVolume,
    pub(crate) staging: Staging,
    covered: Mutex<CoveredMounts>,
    /// The client file of the running mount process, if this mounter started it.
    client_file: Mutex<Option<PathBuf>>,
}

/// A problem that the check of a volume found.
enum VolumeFault {
    /// The mount process exited.
    Exited,
    /// The mount process cannot start.
    CannotStart(Status),
    /// A restart would not help: the mount hangs, cannot be bound over a pod's dead mount, or
    /// cannot use a new Secret.
    Degraded(Status),
}

impl StagedVolume {
    fn new(request: NodeStageVolume) -> Result<Arc<StagedVolume>, Status> {
        let staging = Staging::new(&request.volume_id, &request.staging_target_path)?;
        Ok(Arc::new(StagedVolume {
            request,
            staging,
            covered: Mutex::default(),
            client_file: Mutex::default(),
        }))
    }

    fn options(&self) -> Result<MountOptions, Status> {
        // Leave out the group: each pod has its own, which the node plugin applies.
        Ok(MountOptions {
            group: None,
            ..MountOptions::of(self.request.volume_capability.as_ref())?
        })
    }
}

/// Reads the staged volumes from the directory `records`, which is created if needed.
fn load_volumes(
    records: &Path,
    mount_table: &[MountPoint],
) -> std::io::Result<BTreeMap<String, Arc<StagedVolume>>> {
    std::fs::create_dir_all(records)?;

    let mut volumes = BTreeMap::new();
    for entry in records.read_dir()? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != RECORD_EXTENSION) {
            continue;
        }

        let record = std::fs::read(&path)?;
        if let Ok(request) = NodeStageVolume::decode(&record[..])
            && let Ok(volume) = StagedVolume::new(request)
            && !volume.staging.mounts(mount_table).is_empty()
        {
            volumes.insert(volume.staging.source.clone(), volume);
        } else {
            // Delete a record that is invalid or has no mount: the volume was unstaged meanwhile,
            // or the node rebooted.
            std::fs::remove_file(path)?;
        }
    }
    Ok(volumes)
}

impl Mounter {
    /// Creates a mounter that runs `program` as the user of `secret`.
    ///
    /// It resumes the volumes that an earlier mounter recorded in the directory `records`.
    ///
    /// # Errors
    /// That directory cannot be created or read.
    pub fn new(
        secret: Secret,
        program: PathBuf,
        records: PathBuf,
    ) -> Result<Arc<Mounter>, Failure> {
        let table = MountPoint::all();
        let volumes = load_volumes(&records, &table).map_err(Failure::cannot("read", &records))?;

        Ok(Arc::new(Mounter {
            secret: Arc::new(secret),
            program,
            records,
            volumes: Mutex::new(volumes),
            volume_actors: DynamicChildren::default(),
            actors: Arc::default(),
            mount_table: watch::Sender::new(table),
            running: RunningCalls::default(),
            is_stopping: AtomicBool::new(false),
            probes: MountProbes::default(),
        }))
    }

    /// Serves the node plugin on a Unix socket, and watches the mounts, for ever.
    ///
    /// # Errors
    /// The socket cannot be created, or the supervisor fails.
    pub async fn serve(self: &Arc<Self>, socket: &Path) -> Result<(), Failure> {
        let mounter = self.clone();
        let server = grpc::Server::bind(socket, move |call| mounter.clone().handle(call))?;

        Err(tree::run(
            &self.secret.world,
            tree::mounter(self, server),
            self.actors.clone(),
            &self.volume_actors,
        )
        .await)
    }

    pub(crate) fn staged_volumes(&self) -> Vec<Arc<StagedVolume>> {
        self.volumes.lock().values().cloned().collect()
    }

    /// Begins the shutdown, and waits until all mounts have written their changes to the cluster.
    ///
    /// Call this before exiting, because the mounts die with this process's container.
    pub async fn wait_until_written_back(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);

        let stagings: Vec<_> =
            self.volumes.lock().values().map(|volume| volume.staging.clone()).collect();
        // Retry after each timeout, because exiting would lose the changes.
        for staging in stagings {
            while let Err(status) = self.wait_for_write_back(&staging).await {
                tracing::warn!(path = %staging.path.display(), "{status}");
            }
        }
    }

    async fn handle(self: Arc<Self>, call: Call) -> Result<Bytes, Status> {
        let reply = match call.path.as_str() {
            NodeStageVolume::PATH => {
                call.run(async |request: NodeStageVolume| self.stage(request).await).await
            }
            NodeUnstageVolume::PATH => {
                call.run(async |request: NodeUnstageVolume| self.unstage(request).await).await
            }
            Probe::PATH => {
                call.run::<Probe>(async |_| crate::identity::probe(&self.secret).await).await
            }
            _ => crate::identity::handle(call).await,
        };

        // A call can finish after the shutdown began. Fail it, because the shutdown would not wait
        // for a new mount to write back its changes.
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err(Code::UNAVAILABLE.because("the mounter is shutting down"));
        }
        reply
    }

    /// Returns the path of the file that saves a volume's staging request across restarts.
    fn record_of(&self, staging: &Staging) -> PathBuf {
        self.records.join(&staging.source).with_extension(RECORD_EXTENSION)
    }

    /// Mounts a volume on its staging directory, and starts an actor to supervise the mount.
    async fn stage(self: &Arc<Self>, request: NodeStageVolume) -> Result<(), Status> {
        let volume = StagedVolume::new(request)?;
        let options = volume.options()?;
        let record = self.record_of(&volume.staging);
        let _guard = self.running.try_lock(&volume.request.staging_target_path)?;

        let existing_options = self
            .volumes
            .lock()
            .get(&volume.staging.source)
            .map(|volume| volume.options())
            .transpose()?;
        if existing_options.as_ref().is_some_and(|old_options| *old_options != options) {
            return Err(Code::ALREADY_EXISTS
                .because("the volume is mounted on this node with different options"));
        }

        // Save the request before mounting, so that a restarted mounter knows about every mount.
        local_file::replace(&record, &volume.request.encode_to_vec(), 0o600)?;
        let volume = self.volumes.lock().get(&volume.staging.source).cloned().unwrap_or(volume);
        let outcome = self.start_unless_live(&volume).await;
        if existing_options.is_some() {
            // The volume was staged before, so it already has an actor.
            return outcome;
        }

        // Supervise the volume even after a failed start, if it has mounts that need repair.
        if outcome.is_ok() || !volume.staging.mounts(&MountPoint::all()).is_empty() {
            self.add_volume(volume);
        } else {
            let _ = std::fs::remove_file(record);
        }
        outcome
    }

    fn add_volume(self: &Arc<Self>, volume: Arc<StagedVolume>) {
        self.volumes.lock().insert(volume.staging.source.clone(), volume.clone());
        self.volume_actors.add(tree::volume_actor(self.clone(), volume));
    }

    /// Waits until a volume's changes are written back to the cluster, and then unmounts it.
    async fn unstage(&self, request: NodeUnstageVolume) -> Result<(), Status> {
        let staging = Staging::new(&request.volume_id, &request.staging_target_path)?;
        let _guard = self.running.try_lock(&request.staging_target_path)?;
        let record = self.record_of(&staging);
        self.wait_for_write_back(&staging).await?;

        ignore_absence(std::fs::remove_file(&record))
            .map_err(Failure::cannot("delete", &record))?;
        self.volumes.lock().remove(&staging.source);
        self.volume_actors.remove(&staging.source);

        // The mount process exits by itself once the kernel has closed its last mount.
        blocking(&self.secret.world, move || binding::detach(&staging.path)).await??;
        tracing::info!(volume = request.volume_id, "unmounted a volume");
        Ok(())
    }

    /// Waits until a mount has written back all its changes. Fails after [`WRITE_BACK_TIMEOUT`].
    async fn wait_for_write_back(&self, staging: &Staging) -> Result<(), Status> {
        let start = Instant::now();
        let status = |staging: &Staging| {
            Ok(staging.mount_on(&staging.path)?.as_ref().map(MountPoint::status))
        };

        loop {
            // Name what is not written back, for the timeout's message.
            let message_start = match self.probes.run(&self.secret.world, staging, status).await? {
                // Nothing is left to write back if there is no mount, or its process is dead.
                None | Some(Ok(None)) => return Ok(()),
                Some(Ok(Some(status))) => {
                    let Some(pending) = status.describe_pending() else {
                        // Only log a loss, because the kubelet would retry a failure for ever.
                        if let Some(losses) = status.describe_losses() {
                            tracing::error!(path = %staging.path.display(), "{losses}");
                        }
                        return Ok(());
                    };
                    pending
                }
                Some(Err(error)) => {
                    format!("the mount has no status ({}), so its files may be", plain(&error))
                }
            };

            if start.elapsed() > WRITE_BACK_TIMEOUT {
                return Err(Code::UNAVAILABLE
                    .because(format_args!("{message_start} not stored in the cluster yet")));
            }
            sleep(WRITE_BACK_POLL_INTERVAL).await;
        }
    }

    /// Reads the mount table regularly, and shares it with all volume actors.
    pub(crate) async fn publish_mount_tables(self: Arc<Self>) -> ! {
        loop {
            sleep(CHECK_INTERVAL).await;
            self.mount_table.send_replace(MountPoint::all());
        }
    }

    /// Mounts a volume unless its mount is alive, and then checks it regularly.
    ///
    /// Returns the reason when the mount process exits or cannot start. A failure of this task does
    /// not stop the mount process.
    pub(crate) async fn run_volume(self: Arc<Self>, volume: Arc<StagedVolume>) -> String {
        let volume_id = &volume.request.volume_id;
        let mut tables = self.mount_table.subscribe();
        let mut mounts = volume.staging.mounts(&MountPoint::all());
        // `check` sets this once it has seen or started a live mount.
        let mut was_live = false;
        // Used to log a lasting fault only once.
        let mut last_fault = None;

        loop {
            match self.check(&volume, mounts, &mut was_live).await {
                Ok(()) => last_fault = None,
                Err(VolumeFault::Exited) => {
                    return format!("the mount process of {volume_id} exited");
                }
                Err(VolumeFault::CannotStart(status)) => {
                    return format!("the volume {volume_id} is not working: {status}");
                }
                Err(VolumeFault::Degraded(status)) => {
                    if last_fault.as_ref() != Some(&status) {
                        tracing::warn!(volume = volume_id, "a volume is not working: {status}");
                    }
                    last_fault = Some(status);
                }
            }

            // Wait for a fresh mount table, which reflects any mounts that this check changed.
            tables.mark_unchanged();
            tables.changed().await.expect("the mounter keeps the channel open");
            mounts = volume.staging.mounts(&tables.borrow());
        }
    }

    /// Checks a volume's `mounts`, and repairs them if any is dead or missing.
    ///
    /// Starts the mount process only while `was_live` is false. A later exit is returned as a
    /// fault, so that the supervisor restarts the actor with a back-off.
    async fn check(
        &self,
        volume: &Arc<StagedVolume>,
        mounts: Vec<MountPoint>,
        was_live: &mut bool,
    ) -> Result<(), VolumeFault> {
        let world = &self.secret.world;
        let staging = &volume.staging;

        let is_healthy = move |staging: &Staging| {
            Ok(mounts.iter().any(|mount| mount.path() == staging.path)
                && !mounts.iter().any(is_dead))
        };
        if self.probes.run(world, staging, is_healthy).await.map_err(VolumeFault::Degraded)? {
            *was_live = true;
            return self.follow_secret(volume).await.map_err(VolumeFault::Degraded);
        }

        // Do nothing if a call is working on the volume, or has unstaged it meanwhile.
        let Ok(_guard) = self.running.try_lock(&volume.request.staging_target_path) else {
            return Ok(());
        };
        if !self.volumes.lock().get(&staging.source).is_some_and(|entry| Arc::ptr_eq(entry, volume))
        {
            return Ok(());
        }

        if !*was_live {
            self.start_unless_live(volume).await.map_err(VolumeFault::CannotStart)?;
            *was_live = true;
        } else if !self
            .probes
            .run(world, staging, Staging::is_live)
            .await
            .map_err(VolumeFault::Degraded)?
        {
            return Err(VolumeFault::Exited);
        }

        // Pods may still have mounts of an earlier process. Bind the live mount on top of them.
        let volume = volume.clone();
        let cover = move |staging: &Staging| staging.cover_dead_mounts(&mut volume.covered.lock());
        self.probes.run(world, staging, cover).await.map_err(VolumeFault::Degraded)
    }

    /// Stops a mount if the Secret now names another cluster or user, so that it is restarted.
    ///
    /// Fails instead if the new Secret finds no volume or only a read-only copy, or if the mount
    /// has changes to store.
    async fn follow_secret(&self, volume: &StagedVolume) -> Result<(), Status> {
        let client_file = volume.client_file.lock().clone();
        if client_file.is_none() || client_file == self.secret.copy_path() {
            return Ok(());
        }

        let id = VolumeId::parse(&volume.request.volume_id)?;
        let client = self.secret.client()?;
        id.open(&client).await?;
        if !volume.options()?.is_read_only {
            site::check_active(&client, &id).await?;
        }

        let stop = |staging: &Staging| {
            let mount = staging.mount_on(&staging.path)?;
            let Some(status) = mount.and_then(|mount| mount.status().ok().flatten()) else {
                return Ok(false);
            };
            if let Some(pending) = status.describe_pending() {
                return Err(Code::UNAVAILABLE.because(format_args!(
                    "its mount keeps the old Secret, because {pending} not stored yet"
                )));
            }

            // After SIGTERM, the mount still stores a change that has arrived meanwhile.
            let process = Pid::from_raw(status.process.cast_signed());
            Ok(process.is_some_and(|process| kill_process(process, Signal::TERM).is_ok()))
        };
        let _guard = self.running.try_lock(&volume.request.staging_target_path)?;
        if self.probes.run(&self.secret.world, &volume.staging, stop).await? {
            // Send no second signal, which would make the mount drop such a change.
            *volume.client_file.lock() = None;
            tracing::info!(volume = volume.request.volume_id, "remounting with the new Secret");
        }
        Ok(())
    }

    /// Starts the mount process, unless the staging directory already has a live mount.
    async fn start_unless_live(&self, volume: &StagedVolume) -> Result<(), Status> {
        if self.probes.run(&self.secret.world, &volume.staging, Staging::is_live).await? {
            return Ok(());
        }

        if let Err(status) = self.start(volume).await {
            // Succeed if the volume is live anyway: a mount process that an earlier mounter started
            // may have won the race.
            let is_live =
                self.probes.run(&self.secret.world, &volume.staging, Staging::is_live).await?;
            return is_live.ok_or(status);
        }

        tracing::info!(volume = volume.request.volume_id, "mounted a volume");
        Ok(())
    }

    /// Runs `dfs-cli mount --detach`, which replaces any dead mount on the staging directory.
    async fn start(&self, volume: &StagedVolume) -> Result<(), Status> {
        let id = VolumeId::parse(&volume.request.volume_id)?;
        let options = volume.options()?;
        let staging = &volume.staging;

        // Check that the volume's directory still exists in the cluster.
        let (client_file, client) = self.secret.open()?;
        id.open(&client).await?;

        if MountPoint::find(&staging.path).is_none() {
            std::fs::create_dir_all(&staging.path)
                .map_err(Failure::cannot("create", &staging.path))?;
        }

        let mut command = tokio::process::Command::new(&self.program);
        command
            .args(["mount", "--detach", "--allow-other", "--source-name", &staging.source])
            // All mounts of a node share this container's memory, so each takes less of it.
            .args(["--reserve-snapshots-name", "--memory-part=32"])
            .arg(&staging.path);
        command.arg(format!("--prefix={}", String::from_utf8_lossy(id.directory.as_bytes())));
        command.arg("--cluster").arg(&client_file).arg("--log").arg(self.mount_log());
        // The records are on the node's disk, so saved files outlive this container.
        command.arg("--rescue-dir").arg(self.records.join("rescued").join(&staging.source));
        if options.is_read_only {
            command.arg("--read-only");
        }
        command.args(options.arguments).stdin(Stdio::null());

        let output = command.output().await.map_err(Failure::cannot("run", &self.program))?;
        if output.status.success() {
            *volume.client_file.lock() = Some(client_file);
            return Ok(());
        }

        let stderr = String::from_utf8_lossy(&output.stderr);
        let cause = stderr
            .lines()
            .find_map(|line| line.strip_prefix("error: "))
            .unwrap_or("its process exited");
        Err(Code::INTERNAL.because(format_args!("cannot mount {}: {cause}", id.directory)))
    }

    /// Returns the mounts' log: this process's standard error if it can be reopened, or else a
    /// file.
    fn mount_log(&self) -> PathBuf {
        let stderr = PathBuf::from(format!("/proc/{}/fd/2", std::process::id()));
        if std::fs::File::options().append(true).open(&stderr).is_ok() {
            stderr
        } else {
            self.secret.state.join("mount.log")
        }
    }
}

#[cfg(test)]
mod tests;
