//! The checks of the kernel, the limits and the disks.

use super::Finding;
use crate::command::failure::plain;
use crate::machine::disk;
use crate::view::moment::span;
use dfs_core::unit::ByteCount;
use dfs_transport::world::World;
use dfs_transport::world::production::SOCKET_BUFFER_BYTES;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, getsockopt, setsockopt, socket, sockopt};
use rustix::process::{Resource, geteuid, getrlimit};
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The number of open files that the unit of the packages allows at least. A storage node keeps its segments open, and a gateway its connections.
const OPEN_FILES_MIN: u64 = 65_536;
/// The number of writes whose median is reported.
const SYNCS: usize = 9;
/// A rotating disk needs about 10 ms for an fsync. Every acknowledgement waits for one.
const SYNC_SLOW: Duration = Duration::from_millis(50);
/// A disk that has not done all writes after this time counts as hanging.
const DISK_WITHIN: Duration = Duration::from_secs(10);

pub fn check() -> [Finding; 4] {
    let socket = socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None).ok();
    [buffers(socket.as_ref()), offload(socket.as_ref()), limits(getrlimit(Resource::Nofile).maximum), fuse()]
}

fn buffers(socket: Option<&OwnedFd>) -> Finding {
    let granted = |socket: &OwnedFd| {
        setsockopt(socket, sockopt::RcvBuf, &SOCKET_BUFFER_BYTES).ok()?;
        setsockopt(socket, sockopt::SndBuf, &SOCKET_BUFFER_BYTES).ok()?;
        // Linux reports twice the size that it has granted.
        Some(getsockopt(socket, sockopt::RcvBuf).ok()?.min(getsockopt(socket, sockopt::SndBuf).ok()?) / 2)
    };
    let bytes = socket.and_then(granted).unwrap_or(0);
    let text = format!("a socket gets buffers of {}", ByteCount(bytes as u64));
    if bytes >= SOCKET_BUFFER_BYTES {
        return Finding::ok("buffers", text);
    }
    let fix = format!("sysctl -w net.core.rmem_max={SOCKET_BUFFER_BYTES} net.core.wmem_max={SOCKET_BUFFER_BYTES}");
    Finding::warning("buffers", format_args!("{text}, so fast transfers lose packets"), fix)
}

fn offload(socket: Option<&OwnedFd>) -> Finding {
    let has_both = socket.is_some_and(|socket| {
        setsockopt(socket, sockopt::UdpGsoSegment, &1200).is_ok()
            && setsockopt(socket, sockopt::UdpGroSegment, &true).is_ok()
    });
    match has_both {
        true => Finding::ok("offload", "the kernel sends and receives UDP in batches (GSO and GRO)"),
        false => Finding::warning(
            "offload",
            "the kernel lacks GSO or GRO for UDP, so transfers need more CPU time",
            "use Linux 5.0 or later",
        ),
    }
}

fn limits(open_files: Option<u64>) -> Finding {
    match open_files {
        Some(files) if files < OPEN_FILES_MIN => Finding::warning(
            "limits",
            format_args!("a process of this shell may open only {files} files"),
            format_args!("run nodes with the packaged unit, or after: ulimit -n {OPEN_FILES_MIN}"),
        ),
        Some(files) => Finding::ok("limits", format_args!("a process may open {files} files")),
        None => Finding::ok("limits", "a process may open any number of files"),
    }
}

fn fuse() -> Finding {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    let has_helper = std::env::split_paths(&paths).any(|directory| directory.join("fusermount3").exists());
    match File::options().read(true).write(true).open("/dev/fuse") {
        Err(cause) => Finding::warning(
            "fuse",
            format_args!("`dfs-cli mount` cannot open /dev/fuse: {}", plain(&cause)),
            "run `modprobe fuse`; give a container the device",
        ),
        Ok(_) if !has_helper && !geteuid().is_root() => {
            Finding::warning("fuse", "only root can mount, because fusermount3 is missing", "install the package fuse3")
        }
        Ok(_) => Finding::ok("fuse", "`dfs-cli mount` can use FUSE"),
    }
}

/// Measures the fsync of a directory. That of a node must have its label.
pub async fn check_disk(world: &World, path: &Path, is_of_node: bool) -> Finding {
    let (directory, shown) = (path.to_owned(), path.display());
    let measuring =
        world.scope.blocking(move || (!is_of_node || disk::is_labelled(&directory)).then(|| sync_time(&directory)));
    let replace =
        format!("look at `dmesg`; if the disk has failed, mount a new one and run: dfs-cli disks replace {shown}");
    match timeout(DISK_WITHIN, measuring).await {
        Ok(Ok(Some(Ok(time)))) if time < SYNC_SLOW => {
            Finding::ok("disk", format_args!("an fsync in {shown} takes {:.1} ms", time.as_secs_f64() * 1000.0))
        }
        Ok(Ok(Some(Ok(time)))) => Finding::warning(
            "disk",
            format_args!("an fsync in {shown} takes {}, and every write waits for one", span(time)),
            "look for other load and for errors (iostat -x, smartctl -a); give metadata nodes an SSD",
        ),
        Ok(Ok(Some(Err(cause)))) if is_of_node => {
            Finding::problem("disk", format_args!("cannot write to {shown}: {}", plain(&cause)), replace)
        }
        Ok(Ok(Some(Err(cause)))) => Finding::problem(
            "disk",
            format_args!("cannot write to {shown}: {}", plain(&cause)),
            "mount the disk, and run this as root",
        ),
        Ok(Ok(None)) => Finding::problem(
            "disk",
            format_args!("{shown} does not have the data of its node"),
            format_args!("mount its disk; if that is lost, mount a new one and run: dfs-cli disks replace {shown}"),
        ),
        Ok(Err(_)) | Err(_) => {
            Finding::problem("disk", format_args!("{shown} has not responded for {}", span(DISK_WITHIN)), replace)
        }
    }
}

/// Returns the median time for which a small write and its fsync block. The file has no name while they do.
fn sync_time(directory: &Path) -> io::Result<Duration> {
    let path = directory.join(format!(".doctor-{}", std::process::id()));
    let file = File::create_new(&path)?;
    fs::remove_file(&path)?;
    let mut times = Vec::new();
    for page in 0..SYNCS {
        let began = Instant::now();
        file.write_all_at(&[1; 4096], page as u64 * 4096)?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[SYNCS / 2])
}
