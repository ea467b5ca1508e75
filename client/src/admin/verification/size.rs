//! Measures how much data a verification reads, for its progress display.

use super::BLOBS_KNOWN_MAX;
use crate::admin::selection::Selection;
use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::files::transfer::download::FileRevision;
use dfs_core::types::id::BlobNumber;
use dfs_core::wire::metadata::{FileInfo, ListEntry, ReferenceKind, ReferenceNames};
use std::collections::BTreeSet;

/// The total size of some blobs. Like a verification, it forgets the oldest of very many.
#[derive(Default)]
struct DistinctBlobs {
    seen: BTreeSet<BlobNumber>,
    bytes: u64,
}

impl DistinctBlobs {
    fn add(&mut self, blob: BlobNumber, size: u64) {
        if self.seen.insert(blob) {
            self.bytes += size;
        }
        if self.seen.len() > BLOBS_KNOWN_MAX {
            self.seen.pop_first();
        }
    }

    async fn add_file(&mut self, client: &Client, file: FileInfo) -> Result<(), ClientError> {
        match FileRevision::new(file).all_extents(&client.context).await {
            Ok(extents) => {
                extents.iter().for_each(|extent| self.add(extent.blob, extent.blob_size))
            }
            Err(ClientError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl Client {
    /// Returns the final [`Verification::distinct_bytes`](super::Verification::distinct_bytes).
    ///
    /// That includes older versions, snapshots and the trash, but no holes.
    ///
    /// # Errors
    /// The metadata leader does not respond.
    pub async fn measure_verification(&self, selection: &Selection) -> Result<u64, ClientError> {
        let mut blobs = DistinctBlobs::default();
        let names = ReferenceNames { prefix: selection.text(), is_whole: selection.is_file() };
        let mut references = self.tree().references(names);

        if let Selection::File(name) = selection {
            if let Some(ListEntry::File(file)) = self.tree().find(name.clone()).await? {
                blobs.add_file(self, file).await?;
                references = references.only(|kind| kind == ReferenceKind::OlderVersion);
            }
        } else {
            let mut listing = self.tree().list(selection.text());
            while let Some(file) = listing.next().await? {
                blobs.add_file(self, file).await?;
            }
        }

        while let Some(item) = references.next().await? {
            if item.may_read {
                for blob in self.tree().kept_blobs(&item).await?.unwrap_or_default() {
                    blobs.add(blob.number, blob.size);
                }
            }
        }
        Ok(blobs.bytes)
    }
}
