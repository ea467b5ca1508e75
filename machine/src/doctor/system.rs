//! Checks the kernel's features and the resource limits.

use super::Finding;
use dfs_client::advice;
use dfs_client::failure::plain;
use dfs_core::types::unit::ByteCount;
use dfs_transport::world::production::SOCKET_BUFFER_BYTES;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, getsockopt, setsockopt, socket, sockopt,
};
use rustix::process::{Resource, geteuid, getrlimit};
use std::fs::File;
use std::os::fd::OwnedFd;

/// The lowest open-file limit that gets no warning. The packaged systemd unit allows at least this.
///
/// A storage node keeps its segments open, and a gateway needs a descriptor for each connection.
const OPEN_FILES_MIN: u64 = 65_536;

/// Checks the UDP buffer sizes, UDP offloading, the open-file limit and FUSE.
pub fn check() -> [Finding; 4] {
    let socket = socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None).ok();
    [
        buffers(socket.as_ref()),
        offload(socket.as_ref()),
        limits(getrlimit(Resource::Nofile).maximum),
        fuse(),
    ]
}

/// Checks that the kernel grants socket buffers as large as the transport requests.
fn buffers(socket: Option<&OwnedFd>) -> Finding {
    let request_buffers = |socket: &OwnedFd| {
        setsockopt(socket, sockopt::RcvBuf, &SOCKET_BUFFER_BYTES).ok()?;
        setsockopt(socket, sockopt::SndBuf, &SOCKET_BUFFER_BYTES).ok()?;
        // Linux reports twice the size that it has granted.
        Some(
            getsockopt(socket, sockopt::RcvBuf)
                .ok()?
                .min(getsockopt(socket, sockopt::SndBuf).ok()?)
                / 2,
        )
    };

    let bytes = socket.and_then(request_buffers).unwrap_or(0);
    let text = format!("socket buffers are {}", ByteCount(bytes as u64));
    if bytes >= SOCKET_BUFFER_BYTES {
        return Finding::ok("buffers", text);
    }

    let fix = format!(
        "sysctl -w net.core.rmem_max={SOCKET_BUFFER_BYTES} net.core.wmem_max={SOCKET_BUFFER_BYTES}"
    );
    Finding::warning("buffers", format_args!("{text}, so fast transfers lose packets"), fix)
}

/// Checks that the kernel supports UDP segmentation and receive offload (GSO and GRO).
fn offload(socket: Option<&OwnedFd>) -> Finding {
    // The kernel supports a feature if its socket option can be set. The segment size is arbitrary.
    let has_both = socket.is_some_and(|socket| {
        setsockopt(socket, sockopt::UdpGsoSegment, &1200).is_ok()
            && setsockopt(socket, sockopt::UdpGroSegment, &true).is_ok()
    });

    if has_both {
        Finding::ok("offload", "the kernel sends and receives UDP in batches (GSO and GRO)")
    } else {
        Finding::warning(
            "offload",
            "the kernel does not support GSO or GRO for UDP, so transfers need more CPU time",
            "use Linux 5.0 or later",
        )
    }
}

/// Checks the hard limit on open files. `None` means unlimited.
fn limits(open_files: Option<u64>) -> Finding {
    match open_files {
        Some(files) if files < OPEN_FILES_MIN => Finding::warning(
            "limits",
            format_args!("a process started from this shell can open only {files} files"),
            format_args!(
                "run nodes with the packaged unit, or first run: ulimit -n {OPEN_FILES_MIN}"
            ),
        ),
        Some(files) => Finding::ok("limits", format_args!("a process can open {files} files")),
        None => Finding::ok("limits", "a process can open any number of files"),
    }
}

/// Checks that this user can mount a FUSE file system.
fn fuse() -> Finding {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    let has_helper =
        std::env::split_paths(&paths).any(|directory| directory.join("fusermount3").exists());

    match File::options().read(true).write(true).open("/dev/fuse") {
        Err(cause) => Finding::warning(
            "fuse",
            advice!("{} cannot open /dev/fuse: {}", "mount", plain(&cause)),
            "run `modprobe fuse`; in a container, pass the device through",
        ),
        Ok(_) if !has_helper && !geteuid().is_root() => Finding::warning(
            "fuse",
            "only root can mount, because fusermount3 is missing",
            "install the fuse3 package",
        ),
        Ok(_) => Finding::ok("fuse", advice!("{} can use FUSE", "mount")),
    }
}
