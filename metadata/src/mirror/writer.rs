//! Finds the unfinished writes to the sources of mirrors.

use crate::access::Access;
use crate::cluster::query;
use crate::delegation;
use crate::inode::{inodes, mark, quota};
use crate::reference;
use crate::state::{DELEGATED_TREES, ROOTS};
use crate::table::MetadataError;
use dfs_core::limit::{CHECKED_INODES_MAX, NAMED_WRITERS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FileTarget, ReferenceKind, Right};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{ListDelegations, ListReferences, ReferenceNames, SourceWriter};
use std::collections::BTreeSet;

/// Maximum number of pages that are read for each kind of upload.
const PAGES_MAX: usize = 64;

/// Returns the mirrored directories that contain `files`, or `None` if the cluster has none.
///
/// Skips files that the caller may not write.
///
/// # Errors
/// There are too many files.
pub fn mirrors_above(
    access: &Access<'_>,
    files: &[InodeId],
) -> Result<Option<BTreeSet<InodeId>>, MetadataError> {
    if files.len() > CHECKED_INODES_MAX {
        return Err(Refusal::TooLarge.into());
    }
    if query::counters(access.view)?.mirrors == 0 {
        return Ok(None);
    }

    let mut roots = BTreeSet::new();
    for &file in files {
        let Some(record) = inodes::get(access.view, file)? else { continue };
        for directory in mark::of_inode(access.view, file, &record)?.0 {
            if !roots.contains(&directory)
                && ROOTS.get(access.view, directory)?.is_some_and(|root| root.mirror.is_some())
                && access.permit(&FileTarget::Inode(file))?.rights.has(Right::Write)
            {
                roots.insert(directory);
            }
        }
    }
    Ok(Some(roots))
}

/// Returns a limited number of the delegations and open uploads in a directory.
///
/// # Errors
/// The caller is not an administrator.
pub fn stored_writers(
    access: &Access<'_>,
    root: InodeId,
) -> Result<Vec<SourceWriter>, MetadataError> {
    access.require_admin()?;
    let mut writers = queues_below(access, root)?;

    let name = quota::directory_name(access.view, root)?;
    let prefix = if name.is_empty() { name } else { NameBytes::concat(&[&name, b"/"]) };
    for kind in [ReferenceKind::Upload, ReferenceKind::Part] {
        let names = ReferenceNames { prefix: prefix.clone(), is_whole: false };
        let mut request = ListReferences { kind, names, after: None };

        for _ in 0..PAGES_MAX {
            let page = reference::query::list_references(access, &request)?;
            let names = page.references.into_iter().map(|upload| upload.reference.name);
            writers.extend(names.map(SourceWriter::Upload));

            request.after = page.next;
            if request.after.is_none() || writers.len() >= NAMED_WRITERS_MAX {
                break;
            }
        }
    }

    Ok(writers.into_iter().take(NAMED_WRITERS_MAX).collect())
}

/// Returns the holders of the delegations in a source, including revoked ones.
fn queues_below(
    access: &Access<'_>,
    root: InodeId,
) -> Result<BTreeSet<SourceWriter>, MetadataError> {
    let mut writers = BTreeSet::new();
    let mut after = None;
    // This index also has the delegations that began above the source.
    let indexed_ids = DELEGATED_TREES.get(access.view, root)?.unwrap_or_default().0;

    loop {
        let page = delegation::query::list_delegations(access, &ListDelegations { after })?;
        let Some(last) = page.last() else { return Ok(writers) };
        after = Some(last.id);

        for delegation in page {
            let roots = mirrors_above(access, &[delegation.place.inode])?;
            let began_inside = roots.is_some_and(|roots| roots.contains(&root));
            if began_inside || indexed_ids.contains(&delegation.id) {
                writers.insert(SourceWriter::Queue(delegation.user));
            }
        }
    }
}
