//! Reads from `/proc` whether a `close` is a program's last one. Nothing here is cached, and
//! nothing sends a request to the mount.

use super::field;
use crate::{CloseKind, FileClose, InodeNumber};
use std::fs;
use std::io::{self, ErrorKind};

/// Classifies a `close`. `others` are the processes besides the closer that may have the file.
///
/// Returns `None` if `/proc` hides the files of the closer or of the opener.
pub fn classify(close: FileClose, others: &[u32]) -> Option<CloseKind> {
    let is_exiting = has_exited(close.closer);
    let mut is_hidden = false;

    for process in others.iter().copied().chain((!is_exiting).then_some(close.closer)) {
        match can_write(process, close) {
            Ok(true) => return Some(CloseKind::Duplicate),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                is_hidden |=
                    [close.opener, close.closer].contains(&process) && !has_exited(process);
            }
            Ok(false) | Err(_) => {}
        }
    }

    if is_exiting && is_killed(close.closer) {
        Some(CloseKind::Killed)
    } else {
        (!is_hidden).then_some(CloseKind::Last)
    }
}

/// Returns true if a process is gone, or has given up its memory.
pub fn has_exited(process: u32) -> bool {
    super::is_exiting(process).unwrap_or(true)
}

/// Returns true if a process has a writable descriptor or mapping of the file.
fn can_write(process: u32, close: FileClose) -> io::Result<bool> {
    for descriptor in fs::read_dir(format!("/proc/{process}/fd"))?.flatten() {
        // Skip sockets, pipes and terminals. Any descriptor can be closed during the scan.
        let is_file = fs::read_link(descriptor.path())
            .is_ok_and(|path| path.is_absolute() && !path.starts_with("/dev/pts"));
        if !is_file {
            continue;
        }

        let path = format!("/proc/{process}/fdinfo/{}", descriptor.file_name().display());
        let info = fs::read(path).unwrap_or_default();
        let flags =
            field::<String>(&info, "flags:").and_then(|octal| i32::from_str_radix(&octal, 8).ok());
        let is_writable = flags.is_some_and(|flags| flags & libc::O_ACCMODE != libc::O_RDONLY);

        if is_writable
            && field(&info, "ino:") == Some(close.inode.0)
            && may_be_fuse(process, 0, &field::<String>(&info, "mnt_id:").unwrap_or_default())
        {
            return Ok(true);
        }
    }

    Ok(close.may_be_mapped && has_mapping(process, close.inode))
}

/// Returns true if a process has a shared, writable mapping of the file. See proc_pid_maps(5).
fn has_mapping(process: u32, inode: InodeNumber) -> bool {
    read(process, "maps").unwrap_or_default().lines().any(|line| {
        let fields: Vec<&str> = line.split(' ').take(5).collect();
        let [_, mode, _, device, number] = fields[..] else { return false };
        let decimal = |hexadecimal| u32::from_str_radix(hexadecimal, 16).unwrap_or_default();
        let (major, minor) = device.split_once(':').unwrap_or_default();

        mode.contains('w')
            && mode.ends_with('s')
            && number.parse() == Ok(inode.0)
            && may_be_fuse(process, 2, &format!("{}:{}", decimal(major), decimal(minor)))
    })
}

/// Returns false if the mount with `value` in this column is of another type than FUSE.
///
/// A file there can have the same inode number. See proc_pid_mountinfo(5).
fn may_be_fuse(process: u32, column: usize, value: &str) -> bool {
    let mounts = read(process, "mountinfo").unwrap_or_default();
    let mount = mounts.lines().find(|line| line.split(' ').nth(column) == Some(value));
    mount.is_none_or(|line| line.contains(" - fuse"))
}

/// Returns true if a signal has ended a thread that is exiting. See proc_pid_stat(5).
///
/// For a thread that is in execve(2), this would block.
pub fn is_killed(thread: u32) -> bool {
    // The wait status is field 52. Field 2 is the name, which can contain spaces.
    let stat = read(thread, "stat").unwrap_or_default();
    let fields = stat.rsplit_once(')').unwrap_or_default().1;
    let status = fields.split_whitespace().nth(52 - 3).and_then(|text| text.parse().ok());
    status.is_some_and(|status| libc::WIFSIGNALED(status))
}

fn read(process: u32, name: &str) -> Option<String> {
    let bytes = fs::read(format!("/proc/{process}/{name}")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
