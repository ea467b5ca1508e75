//! `dfs-cli mount`: the command's options, and the choice between mounting and remounting.

mod background;
mod failure;
pub mod fstab;
mod remount;
mod serving;
mod settings;

use crate::command::bandwidth::BandwidthArgs;
use crate::command::connect::ClusterChoice;
use crate::command::name_argument::directory_name;
use crate::command::runtime;
use crate::view::output::note;
use background::start_in_background;
use clap::Args;
use dfs_client::FileName;
use dfs_client::failure::Failure;
use dfs_client::mount_point::MountPoint;
use dfs_client::naming::location::Location;
use dfs_client::report::moment;
use dfs_core::types::task::TaskName;
use dfs_core::types::unit::{ByteCount, InvalidByteCount};
use dfs_mount::{BUFFER_BYTES, INODE_CACHE_BYTES};
use dfs_nodes::logging::Repeats;
use rustix::process::{Resource, Rlimit};
use std::ffi::OsString;
use std::io;
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;
use tracing_subscriber::prelude::*;

/// What the mount logs.
const LOG_FILTER: &str =
    "dfs_mount=info,dfs_supervision=warn,dfs_transport::renewal=info,dfs_transport::world=warn";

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
    /// Threads that exchange data with storage nodes [default: the number of cores, at most 4]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=64))]
    threads: Option<u8>,
    /// Query the cluster on every lookup. Writers then never wait for this mount
    #[arg(long)]
    no_leases: bool,
    /// Log file for a background mount [default: ~/.local/state/dfs/mount.log]
    #[arg(long, value_name = "FILE", requires = "detach")]
    log: Option<PathBuf>,
    /// Log each file that a program opens, with its user
    #[arg(long)]
    log_opens: bool,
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
                return Err(Failure::not_found(format_args!(
                    "no cluster is mounted on {}",
                    self.directory.display()
                )));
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
                return Err(Failure::usage(format_args!("{local} is not in a cluster")).hint(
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

        let opens = if self.log_opens { "info" } else { "off" };
        let log = tracing_subscriber::fmt()
            .with_env_filter(format!("{LOG_FILTER},{}={opens}", dfs_mount::OPENS_TARGET))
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
        Err(Failure::usage(message).hint("remove one of the two options"))
    }
}
