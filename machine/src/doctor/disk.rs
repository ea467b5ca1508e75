//! The check of a disk.

use super::Finding;
use crate::label::{DiskLabel, MOUNT_ADVICE};
use crate::probe::DiskCondition;
use crate::{mount_point, probe};
use dfs_client::report::moment::span;
use dfs_core::id::Role;
use dfs_core::unit::ByteCount;
use std::path::Path;
use std::time::Duration;

/// A rotating disk needs about 10 ms for an fsync. Every acknowledgement waits for one.
const SYNC_SLOW: Duration = Duration::from_millis(50);
/// A disk that has not responded after this time counts as hanging.
const DISK_WITHIN: Duration = Duration::from_secs(10);

/// Checks the directory of the node with this `label`, or else one that is meant for a storage node. `machine` is the
/// directory of the machine, if it has one.
pub async fn check(
    path: &Path,
    label: Option<DiskLabel>,
    reserve: Option<ByteCount>,
    machine: Option<&Path>,
) -> Finding {
    let shown = path.display();
    let replace = format!("mount a new one and run: dfs-cli disks replace {shown}");
    let repair = match label {
        Some(_) => format!("look at `dmesg` and `df`; if the disk has failed, {replace}"),
        None => "mount the disk, look at `dmesg`, and run this as root".to_owned(),
    };
    let (text, fix) = match probe::test(path, label, DISK_WITHIN).await {
        DiskCondition::Works { sync_time, space, device } => {
            let has_chunks = label.is_none_or(|label| label.node.role == Role::Storage);
            return match has_chunks.then(|| space.check(path, reserve)) {
                Some(Err(failure)) => Finding::failure("disk", failure),
                Some(Ok(Some(full))) => Finding::warning("disk", full, "add a disk; `dfs-cli df` shows the space"),
                Some(Ok(None)) if mount_point::is_of_system(&crate::system::Linux, device, machine) => {
                    Finding::warning(
                        "disk",
                        mount_point::warning(path),
                        "check that its disk is mounted; give each storage node a disk of its own",
                    )
                }
                Some(Ok(None)) | None => speed(path, sync_time),
            };
        }
        DiskCondition::Unlabelled => (
            format!("{shown} does not have the data of its node"),
            format!("mount its disk; if that is lost, {replace}"),
        ),
        DiskCondition::OfOtherNode(other) => (format!("{shown} has the disk of {other}"), MOUNT_ADVICE.to_owned()),
        DiskCondition::Fails(cause) | DiskCondition::Refuses(cause) => (format!("cannot use {shown}: {cause}"), repair),
        DiskCondition::Silent => (format!("{shown} has not responded for {}", span(DISK_WITHIN)), repair),
        DiskCondition::Unknown(cause) => (
            format!("cannot run the test of {shown}: {cause}"),
            "check that the user of the service can run this program".to_owned(),
        ),
    };
    Finding::problem("disk", text, fix)
}

fn speed(path: &Path, time: Duration) -> Finding {
    let shown = path.display();
    if time < SYNC_SLOW {
        return Finding::ok("disk", format_args!("an fsync in {shown} takes {:.1} ms", time.as_secs_f64() * 1000.0));
    }
    Finding::warning(
        "disk",
        format_args!("an fsync in {shown} takes {}, and every write waits for one", span(time)),
        "look for other load and for errors (iostat -x, smartctl -a); give metadata nodes an SSD",
    )
}
