//! Keeps a target's record of its source's setup up to date. See docs/internals/mirrors.md.

use super::{MirrorError, Mirrors};
use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::tree::Tree;
use dfs_core::limit::{SETUP_BYTES_MAX, SETUP_CHANGES_MAX, SETUP_ENTRY_BYTES_MAX, SETUP_PAGES_MAX};
use dfs_core::types::id::{CommitNumber, InodeId, SnapshotId};
use dfs_core::wire::metadata::{
    DescribeSetup, MirrorSource, RecordSetup, RecordedPage, RecordedPart, SetupCursor, SetupEntry,
    SetupVersion, ShowRecordedSetup,
};
use std::collections::BTreeMap;

/// The valid entries that a source sent, within the limits.
struct SourceSetup {
    stamp: Option<CommitNumber>,
    entries: BTreeMap<u128, SetupEntry>,
    /// False if any entry was left out.
    is_complete: bool,
}

/// A source's setup that a target can record once it has copied `snapshot`.
pub(super) struct SetupUpdate {
    root: InodeId,
    source: MirrorSource,
    snapshot: SnapshotId,
    /// The version of the target's record, unless that is of another source.
    old_version: Option<SetupVersion>,
    setup: Result<SourceSetup, ClientError>,
}

/// Reads all pages of one part of a target's record.
pub(super) async fn recorded_setup(
    tree: &Tree,
    root: InodeId,
    part: RecordedPart,
) -> Result<RecordedPage, ClientError> {
    let mut request = ShowRecordedSetup { root, part, after: None };
    let mut record = tree.client.ask_cluster(&request).await?;

    while record.next.is_some() {
        request.after = record.next;
        let page = tree.client.ask_cluster(&request).await?;
        record.entries.extend(page.entries);
        record.next = page.next;

        // If the mirror updated the record meanwhile, an entry may have been missed.
        if let Some(version) = &mut record.version {
            version.is_complete &= page.version == Some(*version);
        }
    }
    Ok(record)
}

/// Reads the setup from a source, which may send anything.
async fn source_setup(tree: &Tree, mut request: DescribeSetup) -> Result<SourceSetup, ClientError> {
    let mut setup = SourceSetup { stamp: None, entries: BTreeMap::new(), is_complete: true };
    let mut bytes = 0;

    for _ in 0..SETUP_PAGES_MAX {
        let page = tree.client.ask_cluster(&request).await?;
        // A change during the listing is later than the snapshot, so it clears the stamp.
        setup.stamp = page.stamp;
        setup.is_complete &= !page.is_truncated;

        for entry in page.entries {
            bytes += entry.bytes();
            if bytes <= SETUP_BYTES_MAX && entry.is_valid() {
                setup.entries.insert(entry.item.id(), entry);
            } else {
                setup.is_complete = false;
            }
        }

        match page.next {
            None => return Ok(setup),
            Some(_) if bytes > SETUP_BYTES_MAX => break,
            Some(cursor) => request.cursor = cursor,
        }
    }
    Ok(SourceSetup { is_complete: false, ..setup })
}

impl Mirrors {
    /// Records the source's current setup for the directories of the checkpoint.
    pub(super) async fn refresh_setup(&self, source: &Client) -> Result<(), MirrorError> {
        let status = self.show().await?;
        let Some(role) = status.target() else { return Ok(()) };
        let Some(base) = role.base() else { return Ok(()) };

        let update = self.fetch_setup(source, status.place.root, role.source, base.goal.id).await?;
        self.record_setup(update).await
    }

    /// Reads the source's current setup for the directories of one of its snapshots.
    ///
    /// Returns `None` if it is unchanged. The source's errors are part of the update, so that they
    /// stop no copying.
    pub(super) async fn fetch_setup(
        &self,
        client: &Client,
        root: InodeId,
        source: MirrorSource,
        snapshot: SnapshotId,
    ) -> Result<Option<SetupUpdate>, ClientError> {
        let record = recorded_setup(&self.0.tree, root, RecordedPart::Version).await?;
        let old_version = record.version.filter(|version| version.source == source);
        let known_stamp = old_version.and_then(|version| version.stamp);

        let request = DescribeSetup {
            root: source.root,
            snapshot: Some(snapshot),
            known_stamp,
            cursor: SetupCursor::Start,
        };
        let setup = source_setup(client.tree(), request).await;

        let is_needless =
            known_stamp.is_some() && setup.as_ref().is_ok_and(|setup| setup.stamp == known_stamp);
        Ok((!is_needless).then_some(SetupUpdate { root, source, snapshot, old_version, setup }))
    }

    /// Stores an update. If the source refused to describe its setup, marks the record incomplete.
    ///
    /// # Errors
    /// A site was unavailable, or another run has completed a later round.
    pub(super) async fn record_setup(
        &self,
        update: Option<SetupUpdate>,
    ) -> Result<(), MirrorError> {
        let Some(SetupUpdate { root, source, snapshot, old_version, setup }) = update else {
            return Ok(());
        };
        let mut changes = RecordSetup {
            root,
            snapshot,
            removed: Vec::new(),
            entries: Vec::new(),
            version: SetupVersion { source, stamp: None, is_complete: false },
        };

        match setup {
            Ok(SourceSetup { stamp, mut entries, is_complete }) => {
                // Keep only the differences from the record, unless that is outdated. After a
                // resync or a switch of sites, an unchanged path can lead to another directory.
                let is_outdated = old_version
                    .is_none_or(|version| version.stamp.is_none() && !version.is_complete);
                let record = recorded_setup(&self.0.tree, root, RecordedPart::AsSent).await?;
                for old_entry in record.entries {
                    let id = old_entry.item.id();
                    if !entries.contains_key(&id) {
                        changes.removed.push(id);
                    } else if entries[&id] == old_entry && !is_outdated {
                        entries.remove(&id);
                    }
                }
                changes.entries = entries.into_values().collect();
                changes.version = SetupVersion { source, stamp, is_complete };
            }
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                return Err(MirrorError::Source(error));
            }
            Err(error) => {
                tracing::warn!(%error, "the source did not describe its users and grants");
                if old_version.is_none() {
                    return Ok(());
                }
            }
        }

        let has_same_entries = changes.removed.is_empty() && changes.entries.is_empty();
        if has_same_entries && old_version == Some(changes.version) {
            return Ok(());
        }
        for request in split(changes) {
            self.0.tree.client.ask_once(&request, Subject::Cluster).await?;
        }
        Ok(())
    }
}

/// Splits an update into requests within the limits. The record is incomplete until the last.
fn split(
    RecordSetup { root, snapshot, removed, entries, version }: RecordSetup,
) -> Vec<RecordSetup> {
    let new_request = |removed: &[u128]| RecordSetup {
        root,
        snapshot,
        removed: removed.to_vec(),
        entries: Vec::new(),
        version: SetupVersion { stamp: None, is_complete: false, ..version },
    };
    let mut requests: Vec<_> = removed.chunks(SETUP_CHANGES_MAX).map(new_request).collect();
    let mut request = requests.pop().unwrap_or_else(|| new_request(&[]));
    let mut bytes = 0;

    for entry in entries {
        let is_full = request.removed.len() + request.entries.len() == SETUP_CHANGES_MAX
            || bytes + entry.bytes() > SETUP_ENTRY_BYTES_MAX;
        if is_full {
            requests.push(std::mem::replace(&mut request, new_request(&[])));
            bytes = 0;
        }
        bytes += entry.bytes();
        request.entries.push(entry);
    }

    requests.push(RecordSetup { version, ..request });
    requests
}
