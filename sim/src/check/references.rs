//! Compares the operator's tools with the truth about older versions and parts.
//!
//! The truth is read from the rows of the buckets on the simulated disks. It uses neither the index nor the listings that the
//! tools depend on.

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::inspect::{InspectionDepth, StateTables};
use crate::cluster::test_cluster::TestCluster;
use crate::workload::checked_user::CheckedUser;
use dfs_client::{FileName, Verification};
use dfs_core::id::{BlobNumber, InodeId};
use dfs_core::meta::inspect::{InodeBody, KeptItem};
use dfs_core::wire::metadata::ReferenceKind;
use std::collections::BTreeSet;

pub const TOOLS_COVER_REFERENCES: &str = "tools-cover-keepers";

/// An older version or a part, as the tables have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrueReference {
    pub kind: ReferenceKind,
    pub inode: InodeId,
    /// The number of copies that it asks for.
    pub copies: u8,
    pub blobs: BTreeSet<BlobNumber>,
}

/// Returns the older versions of a bucket, and the parts of its open multipart uploads.
pub fn true_references(tables: &StateTables, bucket: &str) -> Vec<TrueReference> {
    let objects = &tables.objects;
    let is_own = |id: &InodeId| objects.buckets.get(id).is_some_and(|info| info.name.as_str() == bucket);
    let versions = objects.kept.iter().filter(|((id, ..), _)| is_own(id)).filter_map(|(_, row)| match row.item {
        KeptItem::File(inode) => Some((ReferenceKind::OlderVersion, inode)),
        KeptItem::Marker { .. } => None,
    });
    let uploads = objects.multiparts.keys().filter(|(id, ..)| is_own(id));
    let parts = uploads.flat_map(|(.., upload)| objects.parts.range((*upload, 0)..=(*upload, u32::MAX)));
    let describe = |(kind, inode)| {
        let InodeBody::File(version, redundancy) = &tables.inodes.get(&inode)?.body else { return None };
        let blobs = tables.extents_of(version).map(|extent| extent.blob).collect();
        Some(TrueReference { kind, inode, copies: redundancy.copies(), blobs })
    };
    versions.chain(parts.map(|(_, inode)| (ReferenceKind::Part, *inode))).filter_map(describe).collect()
}

/// Reads [`true_references`] from the disks. Returns `None` if no node is known to have all changes.
fn inspect(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    bucket: &str,
) -> Result<Option<Vec<TrueReference>>, AnyError> {
    cluster.check_invariants(&judge.shared.oracle, InspectionDepth::Changes)?;
    Ok(cluster.newest_state().filter(|state| state.is_complete).map(|state| true_references(&state.tables, bucket)))
}

/// Requires that `verify` checks each older version and each part of a bucket. No fault may be active.
pub async fn check_verify(cluster: &mut TestCluster, judge: CheckedUser<'_>, bucket: &str) -> Verdict {
    let (before, results) = (inspect(cluster, judge, bucket)?, Verification::default());
    judge.user.client().verify_all(format!("{bucket}/"), &results).await?;
    // Skip the check if the bucket has changed meanwhile: a request of a killed gateway can still take effect.
    let Some(truth) = inspect(cluster, judge, bucket)?.filter(|after| before.as_ref() == Some(after)) else {
        return Ok(());
    };
    let others = results.report().others;
    for kind in [ReferenceKind::OlderVersion, ReferenceKind::Part] {
        let all = truth.iter().filter(|reference| reference.kind == kind).count() as u64;
        if others.get(&kind).copied().unwrap_or(0) != all {
            let detail = format!("{bucket} has {all} {}, and verify has checked {others:?}", kind.words().1);
            return Err(Failure::correctness(TOOLS_COVER_REFERENCES, detail).into());
        }
    }
    judge.shared.tally.checked(TOOLS_COVER_REFERENCES, truth.len() as u64);
    Ok(())
}

/// Runs `replication` on a bucket without locked versions. Requires that each older version and each part asks for `copies` copies
/// afterwards, and that its blobs have at least as many. No fault may be active.
pub async fn check_replication(cluster: &mut TestCluster, judge: CheckedUser<'_>, bucket: &str, copies: u8) -> Verdict {
    let (before, tree, name) = (inspect(cluster, judge, bucket)?, judge.user.client().tree(), FileName::new(bucket)?);
    tree.set_replication(name.clone(), Some(copies)).await?;
    tree.inherit_replication(&name, copies, || {}).await?;
    let existed = |reference: &&TrueReference| before.iter().flatten().any(|known| known.inode == reference.inode);
    for reference in inspect(cluster, judge, bucket)?.iter().flatten().filter(existed) {
        let has = |blob| cluster.newest_state().and_then(|state| Some(state.tables.blobs.get(blob)?.copies()));
        if reference.copies != copies || reference.blobs.iter().any(|blob| has(blob) < Some(copies)) {
            let detail = format!("{bucket} has got {copies} copies, and has {reference:?}");
            return Err(Failure::correctness(TOOLS_COVER_REFERENCES, detail).into());
        }
        judge.shared.tally.checked(TOOLS_COVER_REFERENCES, 1);
    }
    Ok(())
}
