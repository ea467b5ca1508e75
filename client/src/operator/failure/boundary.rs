//! Describes a move that would cross a directory's boundary, with advice.

use crate::admin::boundary::{BoundaryKind, CrossedBoundary, CrossingDirection, CrossingItem};
use crate::operator::failure::Failure;
use dfs_core::advice;
use dfs_core::types::name::FileName;
use dfs_core::types::shell_command::ShellCommand;

/// The command that copies a directory. Unlike `cp -r`, it keeps hard links.
const COPY_TREE: &str = "sync dfs:SOURCE dfs:TARGET";

/// Returns the failure for a move of `from` that `boundary` has stopped.
#[must_use]
pub fn of_crossing(from: &FileName, boundary: &CrossedBoundary) -> Failure {
    let directory = &boundary.directory;
    let direction = match boundary.direction {
        CrossingDirection::Into => "into",
        CrossingDirection::OutOf => "out of",
    };
    let property = match boundary.kind {
        BoundaryKind::Snapshots => "has snapshots",
        BoundaryKind::Mirror => "has a mirror's snapshots",
        BoundaryKind::Bucket => "is a bucket",
        BoundaryKind::Quota => "has a quota",
        BoundaryKind::Grants => "has grants",
    };
    let (obstacle, command) = match boundary.item {
        CrossingItem::Directory => {
            ("only files can cross its boundary, not directories", COPY_TREE)
        }
        CrossingItem::DirectoryWithLinks => {
            ("the moved directory contains files with several names (hard links)", COPY_TREE)
        }
        CrossingItem::LinkedFile => ("the file has several names (hard links)", "cp"),
    };

    let command = ShellCommand::dfs(command);
    let message =
        format!("cannot move {from} {direction} {directory}, which {property}: {obstacle}");
    Failure::refused(message).hint(advice!(
        "copy it with {}, and delete the source once that has succeeded; grants, quotas and \
         snapshots are not copied",
        command
    ))
}
