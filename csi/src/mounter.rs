//! Runs one mount process for each staged volume of a node. Its actor fails if the process dies, and is restarted.
//!
//! The node plugin calls it with the two staging methods of CSI, so both can have different releases. It keeps each request in a file.
//! After a restart it continues with those volumes that still have a mount, dead or alive.

use crate::binding::{self, CoveredMounts, MountOptions, Staging, ignore_absence, is_dead};
use crate::grpc::{self, Call, Code, Status};
use crate::message::{Method, NodeStageVolume, NodeUnstageVolume};
use crate::probe::MountProbes;
use crate::running::RunningCalls;
use crate::secret::Secret;
use crate::tree;
use crate::volume_id::VolumeId;
use bytes::Bytes;
use dfs_client::failure::{Failure, plain};
use dfs_client::local_file::{self, blocking};
use dfs_mount::{MountPoint, MountStatus};
use dfs_supervision::supervisor::{DynamicChildren, TreeStatus};
use dfs_transport::lock::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The time between two checks of a mount.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long one call to unstage waits for files that are not stored yet.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const STORE_PAUSE: Duration = Duration::from_millis(100);
/// The extension of the files with requests.
const RECORD_EXTENSION: &str = "volume";

/// Owns the mount processes of one node.
pub struct Mounter {
    pub(crate) secret: Arc<Secret>,
    /// The path of `dfs-cli`.
    program: PathBuf,
    /// The directory with the requests of the staged volumes.
    records: PathBuf,
    /// The staged volumes, by the source of their mounts.
    volumes: Mutex<BTreeMap<String, Arc<StagedVolume>>>,
    volume_actors: DynamicChildren,
    actors: Arc<TreeStatus>,
    mount_table: watch::Sender<Vec<MountPoint>>,
    running: RunningCalls,
    /// True once the process only waits for its mounts to store their files.
    is_stopping: AtomicBool,
    probes: MountProbes,
}

/// A volume that should be mounted. It outlives the restarts of its actor.
#[derive(Debug)]
pub(crate) struct StagedVolume {
    request: NodeStageVolume,
    pub(crate) staging: Staging,
    covered: Mutex<CoveredMounts>,
}

/// What a check of a volume found.
enum VolumeFault {
    /// The mount process exited.
    Exited,
    /// The mount process cannot start.
    CannotStart(Status),
    /// A restart would not help: the mount hangs, or a pod's dead mount cannot be covered.
    Degraded(Status),
}

impl StagedVolume {
    fn new(request: NodeStageVolume) -> Result<Arc<StagedVolume>, Status> {
        let staging = Staging::new(&request.volume_id, &request.staging_target_path)?;
        Ok(Arc::new(StagedVolume { request, staging, covered: Mutex::default() }))
    }

    fn options(&self) -> Result<MountOptions, Status> {
        // Leave out the group: each pod has its own, which the node plugin applies.
        Ok(MountOptions { group: None, ..MountOptions::of(self.request.volume_capability.as_ref())? })
    }
}

impl Mounter {
    /// Creates a mounter that runs `program` as the user of `secret`. It continues with the volumes that an earlier one has left in the
    /// directory `records`.
    ///
    /// # Errors
    /// That directory cannot be created or read.
    pub fn new(secret: Secret, program: PathBuf, records: PathBuf) -> Result<Arc<Mounter>, Failure> {
        let (mut volumes, table) = (BTreeMap::new(), MountPoint::all());
        let mut read = || -> std::io::Result<()> {
            std::fs::create_dir_all(&records)?;
            for entry in records.read_dir()? {
                let path = entry?.path();
                if path.extension().is_some_and(|extension| extension == RECORD_EXTENSION) {
                    let request = NodeStageVolume::decode(&std::fs::read(&path)?[..]).ok();
                    // Drop the record of a volume without any mount: it was unstaged meanwhile, or the node has rebooted.
                    match request
                        .and_then(|it| StagedVolume::new(it).ok())
                        .filter(|it| !it.staging.mounts(&table).is_empty())
                    {
                        Some(volume) => drop(volumes.insert(volume.staging.source.clone(), volume)),
                        None => std::fs::remove_file(path)?,
                    }
                }
            }
            Ok(())
        };
        read().map_err(|cause| Failure::local_file("read", &records, &cause))?;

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

        Err(tree::run(&self.secret.world, tree::mounter(self, server), self.actors.clone(), &self.volume_actors).await)
    }

    pub(crate) fn staged_volumes(&self) -> Vec<Arc<StagedVolume>> {
        self.volumes.lock().values().cloned().collect()
    }

    /// Waits until all mounts have stored their files. The mounts end with the container of this process.
    pub async fn wait_until_stored(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);

        let all = Vec::from_iter(self.volumes.lock().values().map(|volume| volume.staging.clone()));
        for staging in all {
            while let Err(status) = self.check_stored(&staging).await {
                tracing::warn!(path = %staging.path.display(), "{status}");
            }
        }
    }

    async fn handle(self: Arc<Self>, call: Call) -> Result<Bytes, Status> {
        let reply = match call.path.as_str() {
            NodeStageVolume::PATH => call.run(async |request: NodeStageVolume| self.stage(request).await).await,
            NodeUnstageVolume::PATH => call.run(async |request: NodeUnstageVolume| self.unstage(request).await).await,
            _ => crate::identity::handle(call).await,
        };

        // Calls outlive the listener. Do not confirm a new mount that nobody waits for before the exit.
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err(Code::UNAVAILABLE.because("the mounter is shutting down"));
        }
        reply
    }

    fn record_of(&self, staging: &Staging) -> PathBuf {
        self.records.join(&staging.source).with_extension(RECORD_EXTENSION)
    }

    async fn stage(self: &Arc<Self>, request: NodeStageVolume) -> Result<(), Status> {
        let volume = StagedVolume::new(request)?;
        let (options, record) = (volume.options()?, self.record_of(&volume.staging));
        let _turn = self.running.begin(&volume.request.staging_target_path)?;
        let earlier = self.volumes.lock().get(&volume.staging.source).map(|earlier| earlier.options()).transpose()?;
        if earlier.as_ref().is_some_and(|earlier| *earlier != options) {
            return Err(Code::ALREADY_EXISTS.because("the volume is mounted on this node with other options"));
        }
        // Write the record before mounting, so that no mount is without a record.
        local_file::replace(&record, &volume.request.encode_to_vec(), 0o600)?;
        let started = self.start_unless_live(&volume).await;
        if earlier.is_some() {
            return started;
        }

        if started.is_ok() || !volume.staging.mounts(&MountPoint::all()).is_empty() {
            self.add_volume(volume);
        } else {
            let _ = std::fs::remove_file(record);
        }
        started
    }

    fn add_volume(self: &Arc<Self>, volume: Arc<StagedVolume>) {
        self.volumes.lock().insert(volume.staging.source.clone(), volume.clone());
        self.volume_actors.add(tree::volume_actor(self.clone(), volume));
    }

    async fn unstage(&self, request: NodeUnstageVolume) -> Result<(), Status> {
        let staging = Staging::new(&request.volume_id, &request.staging_target_path)?;
        let (_turn, record) = (self.running.begin(&request.staging_target_path)?, self.record_of(&staging));
        self.check_stored(&staging).await?;
        ignore_absence(std::fs::remove_file(&record))
            .map_err(|cause| Failure::local_file("delete", &record, &cause))?;
        self.volumes.lock().remove(&staging.source);
        self.volume_actors.remove(&staging.source);
        // The process ends when the kernel has closed its last mount.
        blocking(&self.secret.world, move || binding::detach(&staging.path)).await??;
        tracing::info!(volume = request.volume_id, "unmounted a volume");
        Ok(())
    }

    /// Fails if the mount of a volume still has changes after a while.
    async fn check_stored(&self, staging: &Staging) -> Result<(), Status> {
        let began = Instant::now();
        let status = |staging: &Staging| Ok(staging.mount_on(&staging.path)?.as_ref().map(MountPoint::status));
        loop {
            let files = match self.probes.run(&self.secret.world, staging, status).await? {
                None | Some(Ok(None | Some(MountStatus { unstored_files: 0, .. }))) => return Ok(()),
                Some(Ok(Some(MountStatus { unstored_files: 1, first_unstored, .. }))) => format!("{first_unstored} is"),
                Some(Ok(Some(status))) => {
                    format!("{} and {} more files are", status.first_unstored, status.unstored_files - 1)
                }
                Some(Err(error)) => format!("the mount has no status ({}), so its files may be", plain(&error)),
            };
            if began.elapsed() > STORE_TIMEOUT {
                return Err(Code::UNAVAILABLE.because(format_args!("{files} not stored in the cluster yet")));
            }
            sleep(STORE_PAUSE).await;
        }
    }

    /// Reads the table of mounts regularly, once for all volumes.
    pub(crate) async fn publish_mount_tables(self: Arc<Self>) -> Infallible {
        loop {
            sleep(CHECK_INTERVAL).await;
            self.mount_table.send_replace(MountPoint::all());
        }
    }

    /// Mounts a volume unless its mount is alive, and then checks it regularly.
    ///
    /// Returns the reason when the mount process has exited or cannot start. The process does not depend on this task.
    pub(crate) async fn run_volume(self: Arc<Self>, volume: Arc<StagedVolume>) -> String {
        let volume_id = &volume.request.volume_id;
        let mut tables = self.mount_table.subscribe();
        let mut mounts = volume.staging.mounts(&MountPoint::all());
        let mut was_live = false;
        let mut last_fault = None;

        loop {
            match self.check(&volume, mounts, &mut was_live).await {
                Ok(()) => last_fault = None,
                Err(VolumeFault::Exited) => return format!("the mount process of {volume_id} exited"),
                Err(VolumeFault::CannotStart(status)) => {
                    return format!("the volume {volume_id} does not work: {status}");
                }
                Err(VolumeFault::Degraded(status)) => {
                    if last_fault.as_ref() != Some(&status) {
                        tracing::warn!(volume = volume_id, "a volume does not work: {status}");
                    }
                    last_fault = Some(status);
                }
            }

            // Wait for a table that is newer than the changes of this check.
            tables.mark_unchanged();
            tables.changed().await.expect("the mounter keeps the channel open");
            mounts = volume.staging.mounts(&tables.borrow());
        }
    }

    /// Repairs a volume unless all its `mounts` are alive. Once the volume `was_live`, a restart is left to the supervisor.
    async fn check(
        &self,
        volume: &Arc<StagedVolume>,
        mounts: Vec<MountPoint>,
        was_live: &mut bool,
    ) -> Result<(), VolumeFault> {
        let world = &self.secret.world;
        let staging = &volume.staging;

        let is_sound = move |staging: &Staging| {
            Ok(mounts.iter().any(|mount| mount.path() == staging.path) && !mounts.iter().any(is_dead))
        };
        if self.probes.run(world, staging, is_sound).await.map_err(VolumeFault::Degraded)? {
            *was_live = true;
            return Ok(());
        }

        // Do nothing if a call is working on the volume, or has unstaged it meanwhile.
        let Ok(_turn) = self.running.begin(&volume.request.staging_target_path) else { return Ok(()) };
        if !self.volumes.lock().get(&staging.source).is_some_and(|present| Arc::ptr_eq(present, volume)) {
            return Ok(());
        }

        if !*was_live {
            self.start_unless_live(volume).await.map_err(VolumeFault::CannotStart)?;
            *was_live = true;
        } else if !self.probes.run(world, staging, Staging::is_live).await.map_err(VolumeFault::Degraded)? {
            return Err(VolumeFault::Exited);
        }

        let volume = volume.clone();
        let cover = move |staging: &Staging| staging.cover_dead_mounts(&mut volume.covered.lock());
        self.probes.run(world, staging, cover).await.map_err(VolumeFault::Degraded)
    }

    async fn start_unless_live(&self, volume: &StagedVolume) -> Result<(), Status> {
        if !self.probes.run(&self.secret.world, &volume.staging, Staging::is_live).await? {
            if let Err(status) = self.start(volume).await {
                // Succeed if the volume is live anyway: a mount process that an earlier mounter started may have won the race.
                let is_live = self.probes.run(&self.secret.world, &volume.staging, Staging::is_live).await?;
                return if is_live { Ok(()) } else { Err(status) };
            }
            tracing::info!(volume = volume.request.volume_id, "mounted a volume");
        }
        Ok(())
    }

    /// Runs `dfs-cli mount`, which replaces a dead mount on the staging directory, and stays in the background.
    async fn start(&self, volume: &StagedVolume) -> Result<(), Status> {
        let (id, options, staging) = (VolumeId::parse(&volume.request.volume_id)?, volume.options()?, &volume.staging);
        let (client_file, client) = self.secret.open()?;
        id.open(&client).await?;
        if MountPoint::find(&staging.path).is_none() {
            std::fs::create_dir_all(&staging.path)
                .map_err(|cause| Failure::local_file("create", &staging.path, &cause))?;
        }
        let mut command = tokio::process::Command::new(&self.program);
        command.args(["mount", "--detach", "--allow-other", "--source-name", &staging.source]).arg(&staging.path);
        command.arg(format!("--prefix={}", String::from_utf8_lossy(id.directory.as_bytes())));
        command.arg("--cluster").arg(client_file).arg("--log").arg(self.mount_log());
        command.args(options.is_read_only.then_some("--read-only")).args(options.arguments).stdin(Stdio::null());
        let output = command.output().await.map_err(|cause| Failure::local_file("run", &self.program, &cause))?;
        let printed = String::from_utf8_lossy(&output.stderr);
        let cause = printed.lines().find_map(|line| line.strip_prefix("error: ")).unwrap_or("its process has ended");
        if output.status.success() {
            Ok(())
        } else {
            Err(Code::INTERNAL.because(format_args!("cannot mount {}: {cause}", id.directory)))
        }
    }

    /// Returns the file to which mounts log: the standard error of this process, if others can open that.
    fn mount_log(&self) -> PathBuf {
        let own = PathBuf::from(format!("/proc/{}/fd/2", std::process::id()));
        if std::fs::File::options().append(true).open(&own).is_ok() { own } else { self.secret.state.join("mount.log") }
    }
}

#[cfg(test)]
mod tests;
