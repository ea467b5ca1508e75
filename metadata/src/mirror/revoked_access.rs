//! Finds the targets where `mirror prepare` gave access that the source has since revoked.

use super::setup_query;
use super::status::all_mirrors;
use crate::access::Access;
use crate::record::Caller;
use crate::table::{MetadataError, StateReader};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::{MirrorSource, SetupItem};
use dfs_core::transfer::mirror::preparation::{PreparationFacts, keeps_revoked_access};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{DescribeSetup, RecordedPart, SetupCursor, ShowRecordedSetup};

/// The result of [`scan_revoked_access`].
#[derive(Clone, Debug, Default)]
pub struct RevokedAccessScan {
    /// The targets that still give access that their sources have revoked.
    pub targets: Vec<InodeId>,
    /// About how many rows the scan read.
    pub searched: u32,
}

/// Compares each prepared target with its record of the source's setup.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn scan_revoked_access(view: &dyn StateReader) -> Result<RevokedAccessScan, MetadataError> {
    let mut scan = RevokedAccessScan::default();

    for mirror in all_mirrors(view)? {
        let Some(target) = mirror.target() else { continue };
        let root = mirror.place.root;
        let access = Access::of(view, &Caller::Cluster)?;

        if let Some(facts) = scan.read_facts(&access, root, target.source)?
            && keeps_revoked_access(root, &facts)
        {
            scan.targets.push(root);
        }
    }
    Ok(scan)
}

impl RevokedAccessScan {
    /// Reads the items of a target. Returns `None` if a plan would withdraw no prepared item.
    fn read_facts(
        &mut self,
        access: &Access<'_>,
        root: InodeId,
        source: MirrorSource,
    ) -> Result<Option<PreparationFacts>, MetadataError> {
        let request = ShowRecordedSetup { root, part: RecordedPart::Version, after: None };
        let version = setup_query::show_recorded_setup(access, request)?.version;
        if !version.is_some_and(|version| version.is_complete && version.source == source) {
            return Ok(None);
        }

        let prepared = self.read_record(access, root, RecordedPart::Prepared)?;
        if prepared.is_empty() {
            return Ok(None);
        }

        let mut target = Vec::new();
        let mut next_cursor = Some(SetupCursor::Start);
        while let Some(cursor) = next_cursor {
            let request = DescribeSetup { root, snapshot: None, known_stamp: None, cursor };
            let page = setup_query::describe_setup(access, &request)?;

            // A full page can have skipped all of its rows.
            self.count(if page.next.is_some() { LIST_PAGE_MAX } else { page.entries.len() });
            target.extend(page.entries.into_iter().map(|entry| entry.item));
            next_cursor = page.next;
        }

        let source = self.read_record(access, root, RecordedPart::Resolved)?;
        Ok(Some(PreparationFacts { source, target, prepared, ..PreparationFacts::default() }))
    }

    /// Reads all pages of one part of a target's record.
    fn read_record(
        &mut self,
        access: &Access<'_>,
        root: InodeId,
        part: RecordedPart,
    ) -> Result<Vec<SetupItem>, MetadataError> {
        let mut items = Vec::new();
        let mut after = None;

        loop {
            let page =
                setup_query::show_recorded_setup(access, ShowRecordedSetup { root, part, after })?;
            self.count(page.entries.len());
            items.extend(page.entries.into_iter().map(|entry| entry.item));

            after = page.next;
            if after.is_none() {
                return Ok(items);
            }
        }
    }

    fn count(&mut self, rows: usize) {
        self.searched = self.searched.saturating_add(rows.try_into().unwrap_or(u32::MAX));
    }
}
