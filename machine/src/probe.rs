//! Tests a disk in a child process, for the service, `doctor` and `disks list`.
//!
//! A process cannot end while one of its threads hangs on a disk. So the command leaves that to a child, which has none of its streams.

use super::label::DiskLabel;
use super::space::DiskSpace;
use crate::system::{FileSystem, Linux, System};
use dfs_client::failure::plain;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

/// The number of writes whose median is reported.
const SYNCS: u64 = 9;
/// No further write begins after this time, so that a slow disk is not taken for one that hangs.
const SYNCS_WITHIN: Duration = Duration::from_millis(500);

/// What a test of a directory has found.
#[derive(Debug, Serialize, Deserialize)]
pub enum DiskCondition {
    /// It can be written.
    Works {
        /// The median time of a small write and its fsync.
        sync_time: Duration,
        /// The size of its file system, and what is free.
        space: DiskSpace,
        /// The device number of its file system.
        device: u64,
    },
    /// It lacks the label of a node, like the mount point of a missing disk.
    Unlabelled,
    /// It has the label of the node with this name.
    OfOtherNode(String),
    /// It has returned this error, and is probably broken.
    Fails(String),
    /// It has returned this error because it is full, or the user lacks a right.
    Refuses(String),
    /// It has not responded in time.
    Silent,
    /// The child process has failed, for this reason.
    Unknown(String),
}

/// The argument of the child process.
#[derive(Serialize, Deserialize)]
struct ProbeRequest {
    directory: std::ffi::OsString,
    expected: Option<DiskLabel>,
}

/// Tests a directory for at most `time`. Writes nothing to one that lacks the `expected` label.
pub async fn test(directory: &Path, expected: Option<DiskLabel>, time: Duration) -> DiskCondition {
    let ask = async {
        let request = serde_json::to_string(&ProbeRequest { directory: directory.into(), expected })?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0("dfs-cli").args(["doctor", "--probe", &request]).stdin(Stdio::null()).kill_on_drop(true);
        io::Result::Ok(serde_json::from_slice(&command.output().await?.stdout)?)
    };
    match timeout(time, ask).await {
        Ok(reply) => reply.unwrap_or_else(|cause| DiskCondition::Unknown(plain(&cause))),
        Err(_) => DiskCondition::Silent,
    }
}

/// Does the work of the child process, which prints the result as JSON.
pub fn respond(request: &str) -> DiskCondition {
    match serde_json::from_str(request) {
        Ok(ProbeRequest { directory, expected }) => {
            examine(Path::new(&directory), expected).unwrap_or_else(|cause| match cause.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::PermissionDenied => {
                    DiskCondition::Refuses(plain(&cause))
                }
                _ => DiskCondition::Fails(plain(&cause)),
            })
        }
        Err(error) => DiskCondition::Unknown(error.to_string()),
    }
}

fn examine(directory: &Path, expected: Option<DiskLabel>) -> io::Result<DiskCondition> {
    if let Some(expected) = expected {
        match DiskLabel::read(&Linux, directory)? {
            None => return Ok(DiskCondition::Unlabelled),
            Some(found) if found != expected => return Ok(DiskCondition::OfOtherNode(found.name_beside(expected))),
            Some(_) => {}
        }
    }
    let FileSystem { device, space, .. } = Linux.file_system(directory)?;
    Ok(DiskCondition::Works { sync_time: sync_time(directory)?, space, device })
}

/// Returns the median time for which a small write and its fsync block.
fn sync_time(directory: &Path) -> io::Result<Duration> {
    let (file, mut times) = (nameless_file(directory)?, Vec::new());
    for page in 0..SYNCS {
        let began = Instant::now();
        file.write_all_at(&[1; 4096], page * 4096)?;
        file.sync_data()?;
        times.push(began.elapsed());
        if times.iter().sum::<Duration>() > SYNCS_WITHIN {
            break;
        }
    }
    times.sort();
    Ok(times[times.len() / 2])
}

/// Creates a file that is not left behind if this process is killed.
fn nameless_file(directory: &Path) -> io::Result<File> {
    match rustix::fs::open(directory, OFlags::TMPFILE | OFlags::WRONLY, Mode::WUSR) {
        Err(Errno::OPNOTSUPP) => {
            let path = directory.join(format!(".doctor-{}", std::process::id()));
            File::create_new(&path).and_then(|file| fs::remove_file(&path).map(|()| file))
        }
        opened => Ok(opened?.into()),
    }
}
