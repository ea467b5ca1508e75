//! Decides which older versions under a prefix a user's grants cover. See
//! docs/internals/mirrors.md.
//!
//! Versions stay at their keys, whereas a mirror round moves grants with their directories. Such a
//! grant must not cover the versions that the prefix's previous directory left behind.

use crate::inode::requester::Requester;
use crate::record::{InodePlace, KeptItem};
use crate::state::ARRIVALS;
use crate::table::{MetadataError, StateReader};
use crate::tree::object::FoundObject;
use crate::tree::path;
use dfs_core::model::Right;
use dfs_core::types::id::{CommitNumber, InodeId};
use std::collections::BTreeMap;

/// The versions on which a requester has a right.
#[derive(Default)]
pub struct VersionScope {
    /// The moved directories that grant the right, each with the first commit that it covers.
    ///
    /// It is empty if the right does not depend on any move.
    moved_grants: BTreeMap<InodeId, CommitNumber>,
    /// True if the requester itself reads a page's cursor. An S3 gateway keeps it from its clients.
    pub sees_cursors: bool,
}

impl VersionScope {
    /// Returns the scope of `right`, which the requester must already have on a key or prefix.
    pub fn of(
        view: &dyn StateReader,
        requester: &Requester,
        bucket: InodeId,
        key: &[u8],
        right: Right,
    ) -> Result<VersionScope, MetadataError> {
        let mut scope =
            VersionScope { sees_cursors: !requester.is_signed(), ..VersionScope::default() };
        if requester.in_directory(view, bucket)?.has(right) {
            return Ok(scope);
        }

        let mut last_move = None;
        for directory in path::directories_on(view, bucket, key)? {
            let arrival = ARRIVALS.get(view, directory)?;
            last_move = last_move.max(arrival.map(|arrival| arrival.next_commit));

            if requester.granted_on(view, directory)?.has(right) {
                let Some(first_commit) = last_move else { break };
                scope.moved_grants.insert(directory, first_commit);
            }
        }
        Ok(scope)
    }

    /// Returns false for an older version that predates the move and belonged to another directory.
    pub fn covers(&self, version: &FoundObject) -> bool {
        let Some((number, row)) = &version.row else { return true };
        let place = version.inode.as_ref().map(|(_, file)| &file.place);
        let former_ancestors = match (&row.item, place) {
            (KeptItem::Marker { marked, .. }, _) | (_, Some(InodePlace::Kept(marked))) => {
                marked.0.as_slice()
            }
            _ => &[],
        };

        self.moved_grants.is_empty()
            || self.moved_grants.iter().any(|(directory, first_commit)| {
                number >= first_commit || former_ancestors.contains(directory)
            })
    }
}
