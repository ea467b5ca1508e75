//! Refuses a transfer in which one side contains the other. It would copy a tree into itself, or
//! delete its source.

use crate::exclusion::Exclusions;
use crate::side::Side;
use dfs_client::failure::Failure;
use dfs_client::mount_point::{MountPoint, MountSource};
use dfs_core::types::name::NameBytes;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Fails if the source contains the target or the reverse, even through a mount.
///
/// [`Side::find_root`] must have succeeded for both sides.
pub fn check(source: &Side, target: &Side, exclusions: &Exclusions) -> Result<(), Failure> {
    let source_directories = directories(source, exclusions);
    let target_directories = directories(target, exclusions);
    let contains = |outer: &MountSource, inner: &MountSource| {
        outer.cluster == inner.cluster && inner.prefix.starts_with(&outer.prefix)
    };
    let overlaps_target = |one: &MountSource| {
        target_directories.iter().any(|other| contains(one, other) || contains(other, one))
    };
    if !source_directories.iter().any(overlaps_target) {
        return Ok(());
    }

    let is_mounted = matches!(source, Side::Local(_)) || matches!(target, Side::Local(_));
    let reason = if is_mounted { ", because the cluster is mounted there" } else { "" };
    Err(Failure::usage(format_args!("{source} and {target} overlap{reason}"))
        .hint("choose directories that do not contain each other"))
}

/// Fails if a copy within a cluster would go into its own source, where the scan would find it.
pub fn check_copy(source: &Side, target: &Side) -> Result<(), Failure> {
    if source.shares_cluster_with(target) && target.prefix().starts_with(&source.prefix()) {
        let message =
            format!("cannot copy {source} to {target}: the target is inside {source} itself");
        return Err(Failure::already_exists(message).hint("choose another name"));
    }
    Ok(())
}

/// Returns the cluster directories that a transfer's source or target covers.
///
/// A local tree covers such directories if a cluster is mounted above or below its root.
fn directories(side: &Side, exclusions: &Exclusions) -> Vec<MountSource> {
    let root = match side {
        Side::Local(local) => real_path(&local.root),
        Side::Cluster(side) => {
            let directory_in = |cluster| MountSource { cluster, prefix: side.prefix.clone() };
            return side.client.cluster_id().map(directory_in).into_iter().collect();
        }
    };

    // The transfer never enters a mount at or below an excluded directory.
    let is_excluded =
        |below: &Path| exclusions.covers(&NameBytes::concat(&[below.as_os_str().as_bytes(), b"/"]));
    let covered_directory = |mount: &MountPoint| match (
        root.strip_prefix(mount.path()),
        mount.path().strip_prefix(&root),
    ) {
        // The root is inside the mount.
        (Ok(below), _) => mount.source_at(below),
        // The mount is inside the root.
        (_, Ok(below)) if !is_excluded(below) => mount.source_at(Path::new("")),
        _ => None,
    };

    MountPoint::all().iter().filter_map(covered_directory).collect()
}

/// Resolves the symbolic links in a path whose last components need not exist.
fn real_path(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    // Resolve the deepest ancestor that exists, and append the rest of the path.
    let resolve = |ancestor: &Path| {
        Some(ancestor.canonicalize().ok()?.join(path.strip_prefix(ancestor).ok()?))
    };
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.clone())
}
