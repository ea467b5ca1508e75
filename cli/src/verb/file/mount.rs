//! `dfs-cli mount`: mounts the cluster as a directory.

pub mod fstab;
mod remount;

use crate::command::bandwidth::BandwidthArgs;
use crate::command::connect::ClusterChoice;
use crate::command::name_argument::directory_name;
use crate::command::remote_path::accept_bucket;
use crate::command::{connect, runtime};
use crate::view::output;
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::{Failure, FailureKind, plain};
use dfs_client::mount_point::MountPoint;
use dfs_client::naming::base_directory::BaseDirectory;
use dfs_client::naming::location::Location;
use dfs_client::report::moment;
use dfs_client::{Client, ClientSettings, FileName, ShellCommand, World};
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::task::TaskName;
use dfs_core::types::unit::{ByteCount, InvalidByteCount};
use dfs_machine::interrupt::Interrupt;
use dfs_mount::{
    BUFFER_BYTES, DelegationMode, INODE_CACHE_BYTES, Mount, MountError, MountSettings, NumberWidth,
};
use dfs_nodes::logging::Repeats;
use rustix::process::{Resource, Rlimit};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};
use tracing_subscriber::prelude::*;

/// What the mount logs.
const LOG_FILTER: &str =
    "dfs_mount=info,dfs_supervision=warn,dfs_transport::renewal=info,dfs_transport::world=warn";
/// Pause between attempts at the first contact. It grows only after refusals, because an attempt
/// that gets no response backs off by itself, and takes a few seconds.
const START_BACKOFF: Backoff = Backoff::new(1_000, 20_000);
/// How long a new mount tries to find out whether the cluster allows `--write-back`.
const WRITE_BACK_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The default buffer size is within this range, unless the memory is too small for that.
const DEFAULT_BUFFER_BYTES: RangeInclusive<u64> = 64 << 20..=1 << 30;

const EXAMPLES: &str = "\
Examples:
  dfs-cli mount /mnt/dfs                    # until Ctrl-C
  dfs-cli mount /mnt/dfs -d                 # until `dfs-cli umount /mnt/dfs`
  dfs-cli mount prod:photos photos --read-only
  dfs-cli mount /mnt/build -d --write-back  # fastest for many small files

Changes become durable and visible to other clients after a few seconds, or as soon as the \
program closes the file or calls fsync. Locks apply across all machines.

With --write-back, other clients still see every closed file, but only fsync and `dfs-cli umount` \
wait until it is durable. If the mount crashes, it loses its latest changes.";

#[derive(Args, Debug)]
// mount(8) appends the options of its command line to those in fstab, so an option may repeat.
#[command(after_help = EXAMPLES, allow_missing_positional = true, args_override_self = true)]
pub struct MountArgs {
    /// What to mount, as dfs:PATH or CLUSTER:PATH [default: the whole cluster]
    #[arg(conflicts_with = "prefix")]
    source: Option<OsString>,
    /// Local directory on which to mount the cluster
    directory: PathBuf,
    /// Run in the background
    #[arg(short, long, alias = "daemon")]
    detach: bool,
    /// Refuse all changes
    #[arg(long)]
    read_only: bool,
    /// Mount only this directory of the cluster
    #[arg(long, value_name = "NAME", value_parser = directory_name())]
    prefix: Option<FileName>,
    /// Let other users access the mount, subject to permissions
    #[arg(long)]
    allow_other: bool,
    /// Show all files as yours, and control access by grants alone [default, except for root and
    /// with --allow-other]
    #[arg(long, conflicts_with_all = ["shared", "allow_other"])]
    personal: bool,
    /// Show real file owners, and enforce modes and ACLs
    #[arg(long)]
    shared: bool,
    /// If the cluster does not respond, keep trying until --timeout
    #[arg(long)]
    wait: bool,
    /// Return at once, and keep trying in the background while programs wait
    #[arg(long, requires = "detach")]
    wait_in_background: bool,
    /// Only change --read-only and --noexec on the existing mount
    #[arg(long)]
    remount: bool,
    /// Succeed if a cluster is already mounted there
    #[arg(long, hide = true)]
    if_absent: bool,
    /// Queue bursts of changes, like a local disk. Only fsync waits until they are durable
    #[arg(long)]
    write_back: bool,
    /// Where to save written data that cannot be stored [default:
    /// ~/.local/state/dfs/rescued]
    #[arg(long, value_name = "DIR")]
    rescue_dir: Option<PathBuf>,
    /// Do not request delegations, so that new files are durable as soon as they are created, as
    /// NFS servers require
    #[arg(long)]
    dirsync: bool,
    /// Like --dirsync, but each write also waits until it is durable
    #[arg(long)]
    sync: bool,
    /// Do not allow programs on the mount to be executed
    #[arg(long)]
    noexec: bool,
    /// Use small inode numbers and directory positions, for 32-bit programs that otherwise cannot
    /// see files
    #[arg(long = "32bit")]
    small_numbers: bool,
    /// Warn that this option from fstab has no effect
    #[arg(long, hide = true)]
    ignored_option: Vec<String>,
    /// Where to buffer written data that does not fit in memory
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    temp_dir: PathBuf,
    /// Memory for cached names and attributes. The default is enough for 100,000 files
    #[arg(long, value_name = "SIZE", default_value = "56MiB", value_parser = parse_cache_size)]
    inode_cache: usize,
    /// Memory for reading ahead and writing, which all files share [default: 1/8 of the machine's
    /// or cgroup's memory, at most 1GiB]
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_size(text, BUFFER_BYTES))]
    buffer_size: Option<usize>,
    /// The default buffer size is the memory divided by this number
    #[arg(long, hide = true, default_value = "8")]
    memory_part: NonZeroU64,
    /// Query the cluster on every lookup. Writers then never wait for this mount
    #[arg(long)]
    no_leases: bool,
    /// Log file for a background mount [default: ~/.local/state/dfs/mount.log]
    #[arg(long, value_name = "FILE", requires = "detach")]
    log: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterChoice,
    #[command(flatten)]
    bandwidth: BandwidthArgs,
    /// How long programs wait for the cluster before they get an I/O error
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = moment::parse_span)]
    timeout: Duration,
    /// The source in the kernel's table of mounts
    #[arg(long, hide = true)]
    source_name: Option<String>,
    /// Refuse to create .snapshots in the mounted directory
    #[arg(long, hide = true)]
    reserve_snapshots_name: bool,
    /// Marks the background process, which prints a line when the mount is ready
    #[arg(long, hide = true)]
    detached: bool,
    /// For tests: make this background task panic at each SIGUSR1
    #[arg(long, hide = true, value_parser = parse_task)]
    panic_on_signal: Option<TaskName>,
}

fn parse_task(text: &str) -> Result<TaskName, &'static str> {
    TaskName::ALL.iter().copied().find(|task| task.as_str() == text).ok_or("no task has this name")
}

fn parse_cache_size(text: &str) -> Result<usize, String> {
    parse_size(text, *INODE_CACHE_BYTES.start() as u64..=*INODE_CACHE_BYTES.end() as u64)
}

fn parse_size(text: &str, valid_bytes: RangeInclusive<u64>) -> Result<usize, String> {
    let ByteCount(bytes) = text.parse().map_err(|error: InvalidByteCount| error.to_string())?;
    let min = ByteCount(*valid_bytes.start());
    let max = ByteCount(*valid_bytes.end());

    match usize::try_from(bytes) {
        Ok(size) if valid_bytes.contains(&bytes) => Ok(size),
        _ => Err(format!("the size must be between {min} and {max}")),
    }
}

/// Returns the default buffer size for a process that may use `memory_bytes`, if that is known.
fn default_buffer_bytes(memory_bytes: Option<u64>, part: NonZeroU64) -> usize {
    let (min, max) = DEFAULT_BUFFER_BYTES.into_inner();
    let bytes = memory_bytes.map_or(min, |memory| (memory / part).clamp(min, max).min(memory / 4));
    bytes.max(*BUFFER_BYTES.start()) as usize
}

impl MountArgs {
    /// Mounts the cluster in the foreground or background, or changes an existing mount's options.
    pub fn run(mut self) -> Result<(), Failure> {
        self.check_write_back()?;
        if !self.detached {
            for name in &self.ignored_option {
                note(fstab::warning(name));
            }
        }

        // Look for a running mount on the directory. A status of `Ok(None)` means that its process
        // has died.
        let live_mount =
            MountPoint::find(&self.directory).filter(|mount| !matches!(mount.status(), Ok(None)));
        if self.remount {
            let Some(mount) = live_mount else {
                return Err(Failure::new(
                    FailureKind::NotFound,
                    format_args!("no cluster is mounted on {}", self.directory.display()),
                ));
            };
            return self.remount(&mount);
        }
        if self.if_absent && live_mount.is_some() {
            return Ok(());
        }

        // A source such as `prod:photos` is short for `--cluster` and `--prefix`.
        match self.source.as_deref().map(Location::parse).transpose()? {
            Some(Location::Cluster(source)) => {
                self.prefix = source.name;
                if let Some(name) = source.cluster {
                    self.cluster.cluster = Some(name.path()?);
                }
            }
            Some(local) => {
                return Err(Failure::new(
                    FailureKind::Usage,
                    format_args!("{local} is not in a cluster"),
                )
                .hint(
                    "specify what to mount as dfs:PATH or CLUSTER:PATH, followed by the local \
                     directory",
                ));
            }
            None => {}
        }

        // With `--detach`, start a child process. It runs this function again, with `detached` set.
        if self.detach && !self.detached {
            return start_in_background();
        }

        runtime::avoid_huge_pages();

        // Raise the limit of file descriptors, because each open file may need a temporary file.
        let limit = rustix::process::getrlimit(Resource::Nofile);
        let _ = rustix::process::setrlimit(
            Resource::Nofile,
            Rlimit { current: limit.maximum, ..limit },
        );

        let log = tracing_subscriber::fmt()
            .with_env_filter(LOG_FILTER)
            .with_ansi(false)
            .with_writer(io::stderr);
        let _ = log.finish().with(Repeats::default()).try_init();

        // Have task failures reported to the mount instead of ending the process, so that it can
        // still flush pending writes.
        runtime::run(async |world| {
            self.serve(&world.with_scope(world.scope.with_new_owner())).await
        })
    }

    /// Fails if another option contradicts `--write-back`.
    fn check_write_back(&self) -> Result<(), Failure> {
        let conflict = if !self.write_back {
            return Ok(());
        } else if self.sync {
            "--sync, which stores each change immediately"
        } else if self.dirsync {
            "--dirsync, which stores each directory change immediately"
        } else if self.no_leases {
            "--no-leases, because a mount can only queue changes under leases"
        } else {
            return Ok(());
        };

        let message = format!("--write-back cannot be used with {conflict}");
        Err(Failure::new(FailureKind::Usage, message).hint("remove one of the two options"))
    }

    /// Returns what keeps this mount from writing back for now, as far as the cluster tells.
    async fn write_back_obstacle(&self, client: &Client) -> Option<&'static str> {
        if self.read_only {
            return Some("while the mount is read-only");
        }

        let settings = client.admin().settings().await.ok()?;
        (!settings.has_read_leases()).then_some("while the cluster's read_leases setting is off")
    }

    /// Mounts the cluster, and serves it until it is unmounted or a signal arrives.
    async fn serve(&self, world: &World) -> Result<(), Failure> {
        let timeout = self.timeout;
        let mut interrupt = Interrupt::listen()?;

        let cluster = absolute(&self.cluster.path()?)?;
        let client_settings = ClientSettings {
            operation_timeout: timeout,
            too_few_nodes_timeout: timeout,
            repair_timeout: timeout,
            read_timeout: timeout,
            ..ClientSettings::default()
        };
        let client = connect::open(world, &cluster, self.bandwidth.limit(client_settings))?;
        self.check_not_hidden(&cluster)?;

        if !self.read_only
            && let Some(Ok(Location::Cluster(source))) = self.source.as_deref().map(Location::parse)
        {
            accept_bucket(&source, &client).await?;
        }

        let mut log = if self.detached { Some(self.open_log()?) } else { None };
        let settings = self.mount_settings(&cluster)?;
        // Do not list an earlier mount, which may be waiting for its cluster.
        let hides_files = MountPoint::find(&self.directory).is_none()
            && self.directory.read_dir().is_ok_and(|mut entries| entries.next().is_some());
        let directory = absolute(&self.directory)?;

        let mount = Mount::start(world, client.clone(), &directory, settings)
            .map_err(|error| self.explain(error))?;
        if hides_files {
            note(format_args!(
                "the files in {} are hidden until it is unmounted",
                self.directory.display()
            ));
        }
        if let Some(log) = log.take_if(|_| self.wait_in_background) {
            leave_terminal(log);
        }

        let contact = tokio::select! {
            outcome = self.connect(world, &mount) => outcome,
            () = mount.ended() => {
                Err(Failure::new(FailureKind::Other, "unmounted before the cluster responded"))
            }
            () = interrupt.received() => Err(Failure::interrupted()),
        };
        if let Err(failure) = contact {
            mount.stop().await.map_err(|error| self.explain(error))?;
            return Err(failure);
        }

        let panics = inject_panics(world, self.panic_on_signal);
        if self.write_back
            && let Ok(Some(obstacle)) =
                tokio::time::timeout(WRITE_BACK_CHECK_TIMEOUT, self.write_back_obstacle(&client))
                    .await
        {
            note(format_args!("warning: --write-back has no effect {obstacle}"));
        }
        // A background process that still has its `log` has not detached from the terminal yet.
        match log {
            Some(log) => leave_terminal(log),
            None if self.detached => note(format_args!("mounted on {}", directory.display())),
            None => note(format_args!(
                "mounted on {}; press Ctrl-C to unmount",
                self.directory.display()
            )),
        }

        let was_interrupted = tokio::select! {
            () = mount.ended() => false,
            never = panics => never,
            () = interrupt.received() => true,
        };

        // Flush pending writes to the cluster. Only a second signal gives up, because a shutdown
        // sends the first one right after it has unmounted the directory.
        if let Some(pending) = mount.status().describe_pending() {
            let signal = if was_interrupted { "Ctrl-C" } else { "a second Ctrl-C" };
            note(format_args!("waiting until {pending} stored; {signal} stops waiting"));
        }
        let abandonment = mount.abandonment();
        let second_signal = async {
            if !was_interrupted {
                interrupt.received().await;
            }
            interrupt.received().await;
            abandonment.await;
        };
        tokio::select! {
            outcome = mount.stop() => outcome.map_err(|error| self.explain(error))?,
            () = second_signal => {
                note("stopped waiting; the remaining changes were not stored");
                return Err(Failure::interrupted());
            }
        }

        client.close().await;
        Ok(())
    }

    /// Fails if the mount would hide its client file, which it keeps reading and renewing.
    ///
    /// It would then use the cluster's file at that path, which other users may have written.
    fn check_not_hidden(&self, cluster: &Path) -> Result<(), Failure> {
        let Ok(directory) = self.directory.canonicalize() else { return Ok(()) };
        let mut steps = cluster.ancestors().filter_map(|path| path.canonicalize().ok());

        if steps.any(|path| path.starts_with(&directory)) {
            let message = format!("the mount would hide its client file {}", cluster.display());
            return Err(Failure::new(FailureKind::Usage, message)
                .hint("move the client file out of the directory"));
        }
        Ok(())
    }

    /// Makes the first contact with the cluster, and retries for as long as the options allow.
    async fn connect(&self, world: &World, mount: &Mount) -> Result<(), Failure> {
        let start_time = Instant::now();
        let mut refusals = 0;
        let mut last_kind = None;

        while let Err(error) = mount.connect().await {
            let reason = error.to_string();
            let failure = self.explain(error);
            let is_unavailable = failure.kind == FailureKind::Unavailable;
            let may_wait = self.wait && is_unavailable && start_time.elapsed() < self.timeout;
            if !may_wait && !self.wait_in_background {
                return Err(failure);
            }

            if self.wait_in_background && last_kind.replace(failure.kind) != Some(failure.kind) {
                note(format_args!("cannot connect, and will keep trying: {reason}"));
            }
            refusals = if is_unavailable { 0 } else { refusals + 1 };
            sleep(START_BACKOFF.after(refusals, world.entropy.number())).await;
        }
        Ok(())
    }

    /// Converts the options into the mount's settings. `cluster` is the cluster's absolute path.
    fn mount_settings(&self, cluster: &Path) -> Result<MountSettings, Failure> {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        // A personal mount shows all files as owned by its user. That is the default, except for
        // root and for mounts that other users share.
        let is_personal = self.personal
            || !(self.shared || self.allow_other || rustix::process::geteuid().is_root());

        // The source name in the kernel's mount table must differ from the one in fstab. Otherwise
        // `mount -a` would skip this mount even after its process has died.
        let source = self.source_name.clone().unwrap_or_else(|| {
            format!(
                "{}:/{}",
                cluster.display(),
                self.prefix.as_ref().map_or_default(ToString::to_string)
            )
        });

        let delegations = if self.sync || self.dirsync || self.no_leases {
            None
        } else if self.write_back {
            Some(DelegationMode::WriteBack)
        } else {
            Some(DelegationMode::NewFiles)
        };

        Ok(MountSettings {
            source,
            prefix: self.prefix.clone(),
            is_read_only: self.read_only,
            allows_others: self.allow_other,
            is_personal,
            label: format!("{}:{}", host.trim(), absolute(&self.directory)?.display()),
            delegations,
            rescue_directory: Some(absolute(&self.rescue_directory())?),
            is_synchronous: self.sync,
            refuses_programs: self.noexec,
            reserves_snapshots_name: self.reserve_snapshots_name,
            number_width: if self.small_numbers {
                NumberWidth::Bits32
            } else {
                NumberWidth::Bits64
            },
            temporary_directory: absolute(&self.temp_dir)?,
            inode_cache_bytes: self.inode_cache,
            buffer_bytes: self.buffer_size.unwrap_or_else(|| {
                default_buffer_bytes(dfs_nodes::usable_memory(), self.memory_part)
            }),
            block_cache_bytes: dfs_mount::BLOCK_CACHE_BYTES,
            uses_leases: !self.no_leases,
            timeout: self.timeout,
        })
    }

    /// Returns where dropped changes are saved. The default survives a reboot.
    fn rescue_directory(&self) -> PathBuf {
        self.rescue_dir.clone().unwrap_or_else(|| {
            let state = BaseDirectory::State.path();
            state.map_or("/var/lib/dfs-rescued".into(), |state| state.join("rescued"))
        })
    }

    /// Opens the log file of a background mount for appending, and creates its directory.
    fn open_log(&self) -> Result<File, Failure> {
        // Fall back to /var/log, because a mount at boot has no home directory.
        let default_path = || {
            BaseDirectory::State
                .path()
                .map_or("/var/log/dfs-mount.log".into(), |state| state.join("mount.log"))
        };
        let path = self.log.clone().unwrap_or_else(default_path);

        let write_failure = |cause: io::Error| {
            Failure::local_file("write", &path, &cause).hint("choose another file with --log")
        };
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory).map_err(write_failure)?;
        }
        File::options().append(true).create(true).mode(0o600).open(&path).map_err(write_failure)
    }

    /// Converts a mount error into a failure with a hint for the user.
    fn explain(&self, error: MountError) -> Failure {
        const OTHER_DIRECTORY: &str = "choose another directory with --temp-dir";

        match error {
            MountError::Client(error) => error.into(),
            MountError::NoPrefix(ref name) => Failure::new(FailureKind::NotFound, &error)
                .hint(format_args!("create it: {}", ShellCommand::dfs("mkdir").path(name))),
            MountError::MountPoint(cause) => {
                Failure::local_file("mount on", &self.directory, &cause)
            }
            MountError::AlreadyMounted => {
                Failure::new(FailureKind::AlreadyExists, error).hint(format_args!(
                    "unmount it first: {}",
                    ShellCommand::dfs("umount").local_path(&self.directory)
                ))
            }
            MountError::TemporaryDirectory(cause) => {
                Failure::local_file("write to", &self.temp_dir, &cause).hint(OTHER_DIRECTORY)
            }
            MountError::HidesTemporaryDirectory => {
                Failure::new(FailureKind::Usage, error).hint(OTHER_DIRECTORY)
            }
            MountError::RescueDirectory(cause) => {
                Failure::local_file("save refused files in", &self.rescue_directory(), &cause)
                    .hint("choose another directory with --rescue-dir")
            }
            MountError::Kernel(cause) => {
                Failure::new(FailureKind::Refused, format_args!("cannot mount: {}", plain(&cause)))
                    .hint(
                        "mounting needs /dev/fuse, and either root or fusermount3 (package fuse3)",
                    )
            }
            MountError::Failed(_) => Failure::new(FailureKind::Other, error)
                .hint("mount the directory again; the log lists the files whose changes were lost"),
            MountError::NotStored { .. } | MountError::QueueStopped { .. } => {
                Failure::new(FailureKind::Unavailable, error)
            }
        }
    }
}

/// Returns a future that makes `task` panic at each SIGUSR1, for tests.
///
/// The signal handler is installed at once, and only if there is a `task`.
fn inject_panics(world: &World, task: Option<TaskName>) -> impl Future<Output = !> {
    let signals = if task.is_some() { signal(SignalKind::user_defined1()).ok() } else { None };

    async move {
        if let Some((task, mut signals)) = task.zip(signals) {
            while signals.recv().await.is_some() {
                let delay_steps = 0;
                world.scope.inject_panic(task, delay_steps);
                note(format_args!("injected a panic into {task}"));
            }
        }
        std::future::pending().await
    }
}

/// Detaches from the terminal, redirects standard error to `log`, and lets the parent exit.
fn leave_terminal(log: File) {
    let _ = rustix::process::setsid();
    let _ = std::env::set_current_dir("/");
    let _ = rustix::stdio::dup2_stderr(log);

    // The parent waits for this output in `start_in_background`.
    let _ = output::print("mounted\n");
}

fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(path).map_err(|cause| Failure::local_file("find", path, &cause))
}

/// Runs the same command in a child process, and waits until it is ready or has failed.
fn start_in_background() -> Result<(), Failure> {
    // Returns the child's exit code, 0 once it is ready, or `None` if a signal killed it.
    let start = || -> io::Result<Option<i32>> {
        let arguments = fstab::arguments().map_err(io::Error::other)?;
        let mut command = Command::new(std::env::current_exe()?);
        // `arguments[2..]` is everything after `dfs-cli mount`.
        command.arg0("dfs-cli").args(["mount", "--detached"]).args(&arguments[2..]);

        // The child writes to standard output when it is ready. If the pipe closes first, the child
        // has exited.
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let is_ready =
            child.stdout.take().is_some_and(|mut output| output.read_exact(&mut [0]).is_ok());
        Ok(if is_ready { Some(0) } else { child.wait()?.code() })
    };

    let code = start().map_err(|cause| {
        Failure::new(FailureKind::Other, format_args!("cannot start a process: {}", plain(&cause)))
    })?;

    match code.and_then(crate::command::exit::kind_of) {
        _ if code == Some(0) => Ok(()),
        // The child has already printed its error.
        Some(kind) => Err(Failure::new(kind, "")),
        None => Err(Failure::new(FailureKind::Other, "the mount process was killed")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_buffer_size_follows_the_memory() {
        let part = NonZeroU64::new(8).unwrap();
        let buffer_mib = |memory_mib: u64| default_buffer_bytes(Some(memory_mib << 20), part) >> 20;

        assert_eq!([64, 192, 256, 2048, 65_536].map(buffer_mib), [32, 48, 64, 256, 1024]);
        assert_eq!(default_buffer_bytes(None, part), 64 << 20);
    }
}
