//! Tests a disk in a child process, for the service, `doctor` and `disks list`.
//!
//! A process cannot exit while one of its threads hangs on a disk. So only a child process touches
//! the disk, and the child inherits none of the command's standard streams.

use super::label::DiskLabel;
use super::space::DiskSpace;
use crate::format;
use crate::system::{FileSystem, Linux, System};
use dfs_client::PROGRAM;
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
/// No further write begins after this time, so that a slow disk is not mistaken for a hung one.
const SYNCS_WITHIN: Duration = Duration::from_millis(500);
/// The size of each test write.
const PAGE_BYTES: usize = 4096;

/// The result of testing a data directory.
#[derive(Debug, Serialize, Deserialize)]
pub enum DiskCondition {
    /// The directory is writable.
    Works {
        /// The median time of a small write and its fsync.
        sync_time: Duration,
        /// The size and free space of its file system.
        space: DiskSpace,
        /// The device number of its file system.
        device: u64,
    },
    /// The directory has no label, like the mount point of a missing disk.
    Unlabelled,
    /// The directory belongs to another node, which has this name.
    OfOtherNode(String),
    /// The directory belongs to release 0.3.0 or earlier.
    OfEarlierRelease,
    /// The disk returned this error, and is probably broken.
    Fails(String),
    /// The disk returned this error because it is full or the user lacks permission.
    Refuses(String),
    /// The disk did not respond in time.
    Silent,
    /// The test process itself failed, for this reason.
    Unknown(String),
}

/// The argument of the child process.
#[derive(Serialize, Deserialize)]
struct ProbeRequest {
    directory: std::ffi::OsString,
    expected: Option<DiskLabel>,
}

/// Tests whether a data directory's disk works, and gives up after `time`.
///
/// The test runs in a child process, because a hung disk would keep this process from exiting. It
/// writes nothing to a directory that lacks the `expected` label.
pub async fn test(directory: &Path, expected: Option<DiskLabel>, time: Duration) -> DiskCondition {
    let run_child = async {
        let request =
            serde_json::to_string(&ProbeRequest { directory: directory.into(), expected })?;
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0(PROGRAM)
            .args(["doctor", "--probe", &request])
            .stdin(Stdio::null())
            .kill_on_drop(true);
        io::Result::Ok(serde_json::from_slice(&command.output().await?.stdout)?)
    };

    match timeout(time, run_child).await {
        Ok(reply) => reply.unwrap_or_else(|cause| DiskCondition::Unknown(plain(&cause))),
        Err(_) => DiskCondition::Silent,
    }
}

/// Runs the disk test that the JSON `request` describes, inside the probe's child process.
///
/// A full disk or a permission error is reported separately from a broken disk.
pub fn respond(request: &str) -> DiskCondition {
    let ProbeRequest { directory, expected } = match serde_json::from_str::<ProbeRequest>(request) {
        Ok(request) => request,
        Err(error) => return DiskCondition::Unknown(error.to_string()),
    };

    examine(Path::new(&directory), expected).unwrap_or_else(|cause| match cause.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::PermissionDenied => {
            DiskCondition::Refuses(plain(&cause))
        }
        _ => DiskCondition::Fails(plain(&cause)),
    })
}

/// Checks the directory's release and label, and then measures its free space and fsync latency.
fn examine(directory: &Path, expected: Option<DiskLabel>) -> io::Result<DiskCondition> {
    if format::is_earlier_data(&Linux, directory) {
        return Ok(DiskCondition::OfEarlierRelease);
    }

    if let Some(expected) = expected {
        match DiskLabel::read(&Linux, directory)? {
            None => return Ok(DiskCondition::Unlabelled),
            Some(label) if label != expected => {
                return Ok(DiskCondition::OfOtherNode(label.display_name_relative_to(expected)));
            }
            Some(_) => {}
        }
    }

    let FileSystem { device, space, .. } = Linux.file_system(directory)?;
    Ok(DiskCondition::Works { sync_time: sync_time(directory)?, space, device })
}

/// Returns the median time for which a small write and its fsync block.
fn sync_time(directory: &Path) -> io::Result<Duration> {
    let file = nameless_file(directory)?;

    let mut times = Vec::new();
    for page in 0..SYNCS {
        let start = Instant::now();
        file.write_all_at(&[1; PAGE_BYTES], page * PAGE_BYTES as u64)?;
        file.sync_data()?;
        times.push(start.elapsed());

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
        // The file system lacks `O_TMPFILE`, so create a named file and unlink it at once.
        Err(Errno::OPNOTSUPP) => {
            let path = directory.join(format!(".doctor-{}", std::process::id()));
            let file = File::create_new(&path)?;
            fs::remove_file(&path)?;
            Ok(file)
        }
        outcome => Ok(outcome?.into()),
    }
}
