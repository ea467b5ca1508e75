//! Runs one mount process for each staged volume of a node, and starts it again if it dies.
//!
//! The node plugin calls it with the two staging methods of CSI, so both can have different releases. It keeps each request in a file.
//! After a restart it continues with those volumes that still have a mount, dead or alive.

use crate::binding::{self, MountOptions, Staging, ignore_absence};
use crate::grpc::{self, Call, Code, Status};
use crate::message::{Method, NodeStageVolume, NodeUnstageVolume};
use crate::running::RunningCalls;
use crate::secret::Secret;
use crate::volume_id::VolumeId;
use bytes::Bytes;
use dfs_client::failure::Failure;
use dfs_client::local_file::{self, blocking};
use dfs_core::backoff::Backoff;
use dfs_mount::{MountPoint, MountStatus};
use futures_util::stream::{FuturesUnordered, StreamExt};
use prost::Message;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time between two checks of a mount.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The pauses between the tries to start a mount again.
const RESTART_BACKOFF: Backoff = Backoff::new(1_000, 30_000);
/// How long one call to unstage waits for files that are not stored yet.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const STORE_PAUSE: Duration = Duration::from_millis(100);
/// The extension of the files with requests.
const RECORD_EXTENSION: &str = "volume";

/// Owns the mount processes of one node.
pub struct Mounter {
    secret: Secret,
    /// The path of `dfs-cli`.
    program: PathBuf,
    /// The staged volumes, by the source of their mounts.
    volumes: RefCell<BTreeMap<String, StagedVolume>>,
    running: RunningCalls,
}

#[derive(Clone, Debug)]
struct StagedVolume {
    request: NodeStageVolume,
    staging: Staging,
    /// When it is checked next; absent while it is checked.
    due: Option<Instant>,
    /// The number of checks that have failed in a row.
    failures: u32,
    /// False if targets may still have dead mounts.
    is_sound: bool,
}

impl StagedVolume {
    fn new(request: NodeStageVolume) -> Result<StagedVolume, Status> {
        let staging = Staging::new(&request.volume_id, &request.staging_target_path)?;
        Ok(StagedVolume { request, staging, due: Some(Instant::now()), failures: 0, is_sound: false })
    }
}

impl Mounter {
    /// Creates a mounter that runs `program` as the user of `secret`, with the volumes of an earlier one.
    ///
    /// # Errors
    /// The directory of its state cannot be read.
    pub fn new(secret: Secret, program: PathBuf) -> Result<Mounter, Failure> {
        let mut volumes = BTreeMap::new();
        let mut read = || -> std::io::Result<()> {
            for entry in secret.state.read_dir()? {
                let path = entry?.path();
                if path.extension().is_some_and(|extension| extension == RECORD_EXTENSION) {
                    let request = NodeStageVolume::decode(&std::fs::read(&path)?[..]).ok();
                    // A volume without any mount was unstaged meanwhile, or the node has been restarted.
                    match request.and_then(|it| StagedVolume::new(it).ok()).filter(|it| !it.staging.mounts().is_empty())
                    {
                        Some(volume) => drop(volumes.insert(volume.staging.source.clone(), volume)),
                        None => std::fs::remove_file(path)?,
                    }
                }
            }
            Ok(())
        };
        read().map_err(|cause| Failure::local_file("read", &secret.state, &cause))?;
        Ok(Mounter { secret, program, volumes: volumes.into(), running: RunningCalls::default() })
    }

    /// Serves the node plugin on a Unix socket, and watches the mounts, for ever.
    ///
    /// # Errors
    /// The socket cannot be created.
    pub async fn serve(&self, socket: &Path) -> Result<(), Failure> {
        tokio::select! {
            biased;
            ended = grpc::serve(socket, async |call| self.handle(call).await) => ended,
            never = self.watch() => never,
            never = self.secret.watch() => never,
        }
    }

    /// Waits until all mounts have stored their files. The mounts end with the container of this process.
    pub async fn wait_until_stored(&self) {
        let all = Vec::from_iter(self.volumes.borrow().values().map(|volume| volume.staging.clone()));
        for staging in all {
            while let Err(status) = self.check_stored(&staging).await {
                tracing::warn!(path = %staging.path.display(), "{status}");
            }
        }
    }

    async fn handle(&self, call: Call) -> Result<Bytes, Status> {
        match call.path.as_str() {
            NodeStageVolume::PATH => call.run(async |request: NodeStageVolume| self.stage(request).await).await,
            NodeUnstageVolume::PATH => call.run(async |request: NodeUnstageVolume| self.unstage(request).await).await,
            _ => crate::identity::handle(call).await,
        }
    }

    fn record_of(&self, staging: &Staging) -> PathBuf {
        self.secret.state.join(&staging.source).with_extension(RECORD_EXTENSION)
    }

    async fn stage(&self, request: NodeStageVolume) -> Result<(), Status> {
        let volume = StagedVolume::new(request)?;
        MountOptions::of(volume.request.volume_capability.as_ref())?;
        let (_turn, record) =
            (self.running.begin(&volume.request.staging_target_path)?, self.record_of(&volume.staging));
        // The record comes first, so that no mount is without one.
        local_file::replace(&record, &volume.request.encode_to_vec(), 0o600)?;
        let started = self.revive(&volume).await;
        let mut volumes = self.volumes.borrow_mut();
        if started.is_ok() || !volume.staging.mounts().is_empty() {
            volumes.entry(volume.staging.source.clone()).or_insert(volume);
        } else if !volumes.contains_key(&volume.staging.source) {
            let _ = std::fs::remove_file(record);
        }
        started
    }

    async fn unstage(&self, request: NodeUnstageVolume) -> Result<(), Status> {
        let staging = Staging::new(&request.volume_id, &request.staging_target_path)?;
        let (_turn, record) = (self.running.begin(&request.staging_target_path)?, self.record_of(&staging));
        self.check_stored(&staging).await?;
        ignore_absence(std::fs::remove_file(&record))
            .map_err(|cause| Failure::local_file("delete", &record, &cause))?;
        self.volumes.borrow_mut().remove(&staging.source);
        // The process ends when the kernel has closed its last mount.
        blocking(&self.secret.world, move || binding::detach(&staging.path)).await??;
        tracing::info!(volume = request.volume_id, "unmounted a volume");
        Ok(())
    }

    /// Fails if the mount of a volume still has changes after a while.
    async fn check_stored(&self, staging: &Staging) -> Result<(), Status> {
        let began = Instant::now();
        loop {
            let staging = staging.clone();
            let status = move || staging.mount_on(&staging.path).map(|mount| mount.as_ref().map(MountPoint::status));
            match blocking(&self.secret.world, status).await?? {
                Some(Ok(Some(MountStatus { unstored_files: files @ 1.., first_unstored, .. })))
                    if began.elapsed() > STORE_TIMEOUT =>
                {
                    let others =
                        if files > 1 { format!(" and {} more files are", files - 1) } else { " is".to_owned() };
                    return Err(Code::UNAVAILABLE
                        .because(format_args!("{first_unstored}{others} not stored in the cluster yet")));
                }
                Some(Ok(Some(status))) if status.unstored_files > 0 => sleep(STORE_PAUSE).await,
                _ => return Ok(()),
            }
        }
    }

    /// Checks each volume regularly. One whose mount hangs does not delay the others.
    async fn watch(&self) -> ! {
        let (mut checks, mut ticks) = (FuturesUnordered::new(), tokio::time::interval(CHECK_INTERVAL));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(()) = checks.next() => {}
                _ = ticks.tick() => {
                    for (source, volume) in self.volumes.borrow_mut().iter_mut() {
                        checks.extend(volume.due.take_if(|due| *due <= Instant::now()).map(|_| self.check(source.clone())));
                    }
                }
            }
        }
    }

    async fn check(&self, source: String) {
        let present = || self.volumes.borrow().get(&source).cloned();
        let Some(volume) = present() else { return };
        let (staging, mut outcome) = (volume.staging.clone(), Ok(()));
        let is_live = blocking(&self.secret.world, move || staging.is_live() == Ok(true)).await == Ok(true);
        if !(is_live && volume.is_sound) {
            // The volume may have been unstaged during the check.
            outcome = match self.running.begin(&volume.request.staging_target_path) {
                Ok(_turn) if present().is_some() => self.revive(&volume).await,
                other => other.map(drop),
            };
        }
        if let Some(volume) = self.volumes.borrow_mut().get_mut(&source) {
            (volume.is_sound, volume.due) = (outcome.is_ok(), Some(Instant::now()));
            volume.failures = if outcome.is_ok() { 0 } else { volume.failures.saturating_add(1) };
            if let Some(status) = outcome.err().filter(|status| status.code != Code::ABORTED) {
                tracing::warn!(volume = volume.request.volume_id, "cannot mount a volume again: {status}");
                volume.due =
                    Some(Instant::now() + RESTART_BACKOFF.after(volume.failures, self.secret.world.entropy.number()));
            }
        }
    }

    /// Starts the mount of a volume unless it runs, and gives it to the targets whose mounts are dead.
    async fn revive(&self, volume: &StagedVolume) -> Result<(), Status> {
        let (world, [checked, covered]) = (&self.secret.world, [(); 2].map(|()| volume.staging.clone()));
        if !blocking(world, move || checked.is_live()).await?? {
            self.start(volume).await?;
            tracing::info!(volume = volume.request.volume_id, "mounted a volume");
        }
        blocking(world, move || covered.cover_dead_mounts()).await?
    }

    /// Runs `dfs-cli mount`, which replaces a dead mount on the staging directory, and stays in the background.
    async fn start(&self, StagedVolume { request, staging, .. }: &StagedVolume) -> Result<(), Status> {
        let (id, options) =
            (VolumeId::parse(&request.volume_id)?, MountOptions::of(request.volume_capability.as_ref())?);
        let (client_file, client) = self.secret.open()?;
        id.open(&client).await?;
        if MountPoint::find(&staging.path).is_none() {
            std::fs::create_dir_all(&staging.path)
                .map_err(|cause| Failure::local_file("create", &staging.path, &cause))?;
        }
        let mut command = tokio::process::Command::new(&self.program);
        command.args(["mount", "--detach", "--allow-other", "--source-name", &staging.source]).arg(&staging.path);
        command.arg(format!("--prefix={}", String::from_utf8_lossy(id.directory.as_bytes())));
        command
            .arg("--cluster")
            .arg(client_file)
            .arg("--temp-dir")
            .arg(&self.secret.state)
            .arg("--log")
            .arg(self.mount_log());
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
