//! Refuses a transfer in which one side contains the other. It would copy a tree into itself, or delete its source.

use crate::exclusion::Exclusions;
use crate::side::Side;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::name::NameBytes;
use dfs_mount::{MountPoint, MountSource};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Fails if both sides lead to the same files. [`Side::find_root`] must have succeeded for both.
pub fn check(source: &Side, target: &Side, exclusions: &Exclusions) -> Result<(), Failure> {
    let (read, written) = (directories(source, exclusions), directories(target, exclusions));
    let contains = |outer: &MountSource, inner: &MountSource| {
        outer.cluster == inner.cluster && inner.prefix.starts_with(&outer.prefix)
    };
    if !read.iter().any(|one| written.iter().any(|other| contains(one, other) || contains(other, one))) {
        return Ok(());
    }
    let is_mounted = matches!(source, Side::Local(_)) || matches!(target, Side::Local(_));
    let reason = if is_mounted { ", because the cluster is mounted there" } else { "" };
    Err(Failure::new(FailureKind::Usage, format_args!("{source} and {target} overlap{reason}"))
        .hint("choose directories of which neither contains the other"))
}

/// Returns the directories of clusters that a side has. A local one has those that are mounted above or below it.
fn directories(side: &Side, exclusions: &Exclusions) -> Vec<MountSource> {
    let root = match side {
        Side::Local(local) => real_path(&local.root),
        Side::Cluster(side) => {
            let whole = |cluster| MountSource { cluster, prefix: side.prefix.clone() };
            return side.client.cluster_id().map(whole).into_iter().collect();
        }
    };
    let is_excluded = |below: &Path| {
        let entry = |path: &Path| NameBytes::concat(&[path.as_os_str().as_bytes(), b"/"]);
        below.ancestors().any(|path| !path.as_os_str().is_empty() && exclusions.matches(&entry(path)))
    };
    let shown = |mount: &MountPoint| match (root.strip_prefix(mount.path()), mount.path().strip_prefix(&root)) {
        (Ok(below), _) => mount.source_at(below),
        (_, Ok(below)) if !is_excluded(below) => mount.source_at(Path::new("")),
        _ => None,
    };
    MountPoint::all().iter().filter_map(shown).collect()
}

/// Resolves the symbolic links in a path whose last components need not exist.
fn real_path(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolve = |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.clone())
}
