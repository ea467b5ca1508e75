//! Reads from `/proc` whether a `close` is a program's last one. Nothing here is cached, and
//! nothing sends a request to the mount.

use super::{field, heirs};
use crate::{CloseKind, FileClose, InodeNumber};
use std::fmt::Display;
use std::fs;
use std::io::{self, ErrorKind};

/// Classifies a `close` by a thread of `process`.
///
/// Unless that is the opener, `others` are the opener and the closer's parent.
///
/// Returns `None` if `/proc` hides the files of the closer or of the opener.
pub fn classify(close: FileClose, process: u32, others: &[u32]) -> Option<CloseKind> {
    let is_exiting = has_exited(close.closer);
    let mut is_hidden = false;

    // Programs kill idle helpers, and a broken pipe is another output. But a child that dies while
    // the file is empty may have had all of it in its buffer.
    let signal = is_exiting.then(|| fatal_signal(close.closer)).flatten();
    let was_writing = signal.is_some_and(|signal| {
        process == close.last_writer || (close.is_empty && signal != libc::SIGPIPE)
    });
    if signal.is_some() && others.is_empty() {
        return Some(CloseKind::Killed);
    }
    let not_last = if was_writing { CloseKind::WriterKilled } else { CloseKind::Duplicate };

    for process in others.iter().copied().chain((!is_exiting).then_some(close.closer)) {
        match can_write(process, close) {
            Ok(true) => return Some(not_last),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                is_hidden |=
                    [close.opener, close.closer].contains(&process) && !has_exited(process);
            }
            Ok(false) | Err(_) => {}
        }
    }

    if heirs::any(close.heirs, |heir| will_write(heir, close)) {
        Some(not_last)
    } else if was_writing {
        Some(CloseKind::Killed)
    } else {
        (!is_hidden).then_some(CloseKind::Last)
    }
}

/// Returns true if a process is gone, or has given up its memory.
pub fn has_exited(process: u32) -> bool {
    super::is_exiting(process).unwrap_or(true)
}

/// Returns true if a process that can have inherited the file is likely to write to it.
///
/// Descriptors leak into children that never use them, and must not keep a whole file from S3.
fn will_write(process: u32, close: FileClose) -> bool {
    if close.is_empty || process == close.last_writer {
        return can_write(process, close).unwrap_or(false);
    }
    [libc::STDOUT_FILENO, libc::STDERR_FILENO]
        .into_iter()
        .any(|descriptor| is_writable_descriptor(process, descriptor, close.inode))
}

/// Returns true if a process has a writable descriptor or mapping of the file.
fn can_write(process: u32, close: FileClose) -> io::Result<bool> {
    let mut descriptors = fs::read_dir(format!("/proc/{process}/fd"))?.flatten();
    let has_descriptor = descriptors
        .any(|entry| is_writable_descriptor(process, entry.file_name().display(), close.inode));
    Ok(has_descriptor || (close.may_be_mapped && has_mapping(process, close.inode)))
}

/// Returns true if a process can write to the file through a descriptor, which may be gone.
fn is_writable_descriptor(process: u32, descriptor: impl Display, inode: InodeNumber) -> bool {
    // Skip sockets, pipes and terminals.
    let is_file = fs::read_link(format!("/proc/{process}/fd/{descriptor}"))
        .is_ok_and(|path| path.is_absolute() && !path.starts_with("/dev/pts"));
    if !is_file {
        return false;
    }

    let info = fs::read(format!("/proc/{process}/fdinfo/{descriptor}")).unwrap_or_default();
    let flags =
        field::<String>(&info, "flags:").and_then(|octal| i32::from_str_radix(&octal, 8).ok());

    flags.is_some_and(|flags| flags & libc::O_ACCMODE != libc::O_RDONLY)
        && field(&info, "ino:") == Some(inode.0)
        && may_be_fuse(process, 0, &field::<String>(&info, "mnt_id:").unwrap_or_default())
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

/// Returns the signal that has ended a thread that is exiting. See proc_pid_stat(5).
///
/// For a thread that is in execve(2), this would block.
pub fn fatal_signal(thread: u32) -> Option<i32> {
    // The wait status is field 52. Field 2 is the name, which can contain spaces.
    let stat = read(thread, "stat").unwrap_or_default();
    let fields = stat.rsplit_once(')').unwrap_or_default().1;
    let status = fields.split_whitespace().nth(52 - 3).and_then(|text| text.parse().ok());
    status.filter(|status| libc::WIFSIGNALED(*status)).map(|status| libc::WTERMSIG(status))
}

fn read(process: u32, name: &str) -> Option<String> {
    let bytes = fs::read(format!("/proc/{process}/{name}")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
