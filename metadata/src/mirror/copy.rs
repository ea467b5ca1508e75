//! Tracks at a mirror's source how old the copy at each target is. See docs/internals/mirrors.md.
//!
//! A target names only the snapshot that it copied. All times come from the source's own clocks.

use super::role;
use crate::record::RootRecord;
use crate::snapshot::{catalog, root};
use crate::state::{ROOTS, Transaction, USERS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::{
    Mirror, MirrorCopy, MirrorCopyState, MirrorRefusal, MirrorRole, RecordMirrorCopy,
    SnapshotAuthor, SnapshotInfo,
};
use dfs_core::types::time::{Timestamp, WallTime};
use std::collections::BTreeMap;

/// Executes [`RecordMirrorCopy`].
pub fn record(tx: &mut Transaction<'_>, request: &RecordMirrorCopy) -> Result<(), MetadataError> {
    let root = root::directory(&tx.state, &request.directory)?;
    let record = tx.get(ROOTS, root)?.unwrap_or_default();
    let snapshots = catalog::all(&tx.state, &record)?;
    let Some(Mirror { role: MirrorRole::Source(mut source), is_unconfirmed }) = record.mirror
    else {
        return Err(MirrorRefusal::NotSource.into());
    };
    source.users.contains(&tx.request.user).ok_or(MirrorRefusal::OtherUser)?;

    let now = role::now(tx);
    let copy = source.targets.entry(tx.request.user.clone()).or_insert(role::missing_since(now));
    copy.interval = Some(request.interval);

    // A snapshot that the source lacks proves nothing, so the copy keeps its age.
    if let Some(snapshot) = snapshots.iter().find(|info| Some(info.id) == request.checkpoint) {
        copy.state = MirrorCopyState::Complete;
        copy.since = snapshot.timestamp();
    } else if request.checkpoint.is_none() {
        copy.state = MirrorCopyState::Missing;
    }

    Ok(role::set(tx, root, Some(Mirror { role: MirrorRole::Source(source), is_unconfirmed }))?)
}

/// Returns the copy of each user that may mirror a source; nothing for other roots.
pub fn all(
    view: &dyn StateReader,
    record: &RootRecord,
) -> Result<BTreeMap<String, MirrorCopy>, StateError> {
    let mut copies = BTreeMap::new();
    let Some(Mirror { role: MirrorRole::Source(source), .. }) = &record.mirror else {
        return Ok(copies);
    };

    for user in &source.users {
        if !USERS.contains(view, user.clone())? {
            continue;
        }

        let copy = match source.targets.get(user).copied() {
            Some(report @ MirrorCopy { interval: Some(_), .. }) => report,
            expectation => {
                // Without an expectation, only the root's age is known, and only in cluster time.
                let root_time = Timestamp { cluster: record.since, wall: WallTime(u64::MAX) };
                let estimate = estimate(catalog::all(view, record)?, user);
                estimate.or(expectation).unwrap_or(role::missing_since(root_time))
            }
        };
        copies.insert(user.clone(), copy);
    }
    Ok(copies)
}

/// Estimates the copy of a target that has sent no report, if it has a snapshot at the source.
///
/// A target deletes its older snapshots when it completes a round, except for held ones.
fn estimate(mut snapshots: Vec<SnapshotInfo>, user: &str) -> Option<MirrorCopy> {
    let author = SnapshotAuthor::Mirror(user.to_owned());
    snapshots.retain(|info| info.author == author);
    let base = snapshots.iter().find(|info| !info.is_held).or(snapshots.last())?;
    Some(MirrorCopy { state: MirrorCopyState::Assumed, since: base.timestamp(), interval: None })
}
