//! Finds and abandons the references whose bytes are lost.
//!
//! A reference is anything that uses a blob, such as a file, an older version or a trash item.

use super::Admin;
use crate::files::error::ClientError;
use dfs_core::model::AbandonJournal;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{BlobNumber, GroupId};
use dfs_core::wire::metadata::{
    Abandon, BlobReference, CountMethod, FileAtRisk, FindReferences, ReferenceFate,
};
use std::collections::BTreeMap;

/// A reference with chunks that have no live replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostReference {
    /// The reference.
    pub reference: BlobReference,
    /// Number of its chunks without a live replica.
    pub chunks: u64,
    /// A group that contains one of the lost chunks.
    group: GroupId,
}

impl Admin<'_> {
    /// Returns a limited number of a blob's references.
    pub async fn references_of(self, blob: BlobNumber) -> Result<Vec<BlobReference>, ClientError> {
        self.0.ask_cluster(&FindReferences { blob }).await
    }

    /// Returns up to `limit` references that have a chunk without a live replica.
    ///
    /// Skips references that are already abandoned or that `is_wanted` rejects. If several
    /// references share a blob, only the most important ones are found.
    pub async fn lost_references(
        self,
        limit: usize,
        is_wanted: impl Fn(&BlobReference) -> bool,
    ) -> Result<Vec<LostReference>, ClientError> {
        let mut references = BTreeMap::<BlobReference, LostReference>::new();

        // Sum the lost chunks of each reference.
        let add = |file, _| {
            let FileAtRisk { reference, totals, lost: Some(group), is_abandoned: false, .. } = file
            else {
                // The reference has no lost chunk, or is already abandoned.
                return;
            };

            let is_within_limit = references.len() < limit || references.contains_key(&reference);
            if is_within_limit && is_wanted(&reference) {
                let entry = references.entry(reference.clone()).or_insert(LostReference {
                    reference,
                    chunks: 0,
                    group,
                });
                entry.chunks += totals.unavailable;
            }
        };
        self.assess_copies(None, CountMethod::Quick, add).await?;

        Ok(references.into_values().collect())
    }

    /// Accepts the loss of a file or other reference, unless its chunk has a live replica again.
    ///
    /// Returns `None` if the reference no longer exists.
    pub async fn abandon(self, lost: &LostReference) -> Result<Option<ReferenceFate>, ClientError> {
        match self
            .0
            .ask_cluster_once(&Abandon { reference: lost.reference.id, lost: lost.group })
            .await
        {
            Err(ClientError::Refused(Refusal::NotFound)) => Ok(None),
            fate => fate.map(Some),
        }
    }

    /// Replays a journal without the storage nodes that it waits for, which can lose synced writes.
    ///
    /// # Errors
    /// [`Refusal::NotFound`] if the journal is not open.
    pub async fn abandon_journal(self, journal: BlobNumber) -> Result<(), ClientError> {
        self.0.ask_cluster_once(&AbandonJournal { journal }).await
    }
}
