//! Checks a disk's label, free space and fsync latency.

use super::Finding;
use crate::disk::check_not_device;
use crate::label::{DiskLabel, mount_advice};
use crate::probe::DiskCondition;
use crate::{format, mount_point, probe};
use dfs_client::report::moment::span;
use dfs_client::{ShellCommand, advice};
use dfs_core::types::id::Role;
use dfs_core::types::unit::ByteCount;
use std::path::Path;
use std::time::Duration;

/// The fsync latency from which a disk counts as slow.
///
/// An HDD needs about 10 ms. Every write waits for an fsync before it is acknowledged.
const SYNC_SLOW: Duration = Duration::from_millis(50);
/// A disk that has not responded after this time counts as hanging.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);

/// Tests a data directory, and reports failures, low free space and slow fsyncs.
///
/// `label` identifies the node that should own the directory, and is `None` for a directory meant
/// for a new storage node. `reserve` is the space to keep free, and `machine` is the machine's
/// state directory, if it has one.
pub async fn check(
    path: &Path,
    label: Option<DiskLabel>,
    reserve: Option<ByteCount>,
    machine: Option<&Path>,
) -> Finding {
    if let Err(failure) = check_not_device(path) {
        return Finding::failure("disk", failure);
    }

    let path_text = path.display();
    let replace_advice =
        format!("mount a new one and run: {}", ShellCommand::dfs("disks replace").local_path(path));
    let repair_advice = match label {
        Some(_) => format!("check `dmesg` and `df`; if the disk has failed, {replace_advice}"),
        None => "mount the disk, check `dmesg`, and run this as root".to_owned(),
    };

    let (text, fix) = match probe::test(path, label, DISK_TIMEOUT).await {
        DiskCondition::Works { sync_time, space, device } => {
            // The space checks apply only to storage nodes.
            let has_chunks = label.is_none_or(|label| label.node.role == Role::Storage);
            if !has_chunks {
                return check_sync_time(path, sync_time);
            }

            return match space.check(path, reserve) {
                Err(failure) => Finding::failure("disk", failure),
                Ok(Some(warning)) => Finding::warning(
                    "disk",
                    warning,
                    advice!("add a disk; {} shows the space", "df"),
                ),
                Ok(None) if mount_point::is_system_disk(&crate::system::Linux, device, machine) => {
                    Finding::warning(
                        "disk",
                        mount_point::warning(path),
                        "check that its disk is mounted; give each storage node a disk of its own",
                    )
                }
                Ok(None) => check_sync_time(path, sync_time),
            };
        }
        DiskCondition::Unlabelled => (
            format!("{path_text} does not contain its node's data"),
            format!("mount its disk; if that is lost, {replace_advice}"),
        ),
        DiskCondition::OfOtherNode(other) => {
            (format!("{path_text} holds the disk of {other}"), mount_advice().to_string())
        }
        DiskCondition::OfEarlierRelease => {
            return Finding::failure("disk", format::earlier_release(path));
        }
        DiskCondition::Fails(cause) | DiskCondition::Refuses(cause) => {
            (format!("cannot use {path_text}: {cause}"), repair_advice)
        }
        DiskCondition::Silent => {
            (format!("{path_text} has not responded for {}", span(DISK_TIMEOUT)), repair_advice)
        }
        DiskCondition::Unknown(cause) => (
            format!("cannot test {path_text}: {cause}"),
            "check that the service user can run this program".to_owned(),
        ),
    };
    Finding::problem("disk", text, fix)
}

/// Reports a directory's measured fsync latency, with a warning if it is slow.
fn check_sync_time(path: &Path, time: Duration) -> Finding {
    let path_text = path.display();
    if time < SYNC_SLOW {
        return Finding::ok(
            "disk",
            format_args!("an fsync in {path_text} takes {:.1} ms", time.as_secs_f64() * 1000.0),
        );
    }

    Finding::warning(
        "disk",
        format_args!("an fsync in {path_text} takes {}, and every write waits for one", span(time)),
        "look for other load and for errors (iostat -x, smartctl -a); give metadata nodes an SSD",
    )
}
