//! Finds the references (files, older versions, trash items and so on) whose bytes are lost, and gives them up.

use super::Admin;
use crate::files::error::{ClientError, Subject};
use dfs_core::id::BlobNumber;
use dfs_core::refusal::Refusal;
use dfs_core::repair::GroupId;
use dfs_core::wire::metadata::{BlobReference, FileAtRisk, FindReferences, GiveUp, ReferenceAtRisk, ReferenceFate};
use std::collections::BTreeMap;

/// A reference with chunks that have no live copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostReference {
    /// The reference.
    pub reference: BlobReference,
    /// Number of its chunks without a live copy.
    pub chunks: u64,
    group: GroupId,
}

impl Admin<'_> {
    /// Returns the first references of a blob. A leader of release 0.1.0 returns none.
    pub async fn references_of(self, blob: BlobNumber) -> Result<Vec<BlobReference>, ClientError> {
        match self.0.leader.ask(&FindReferences { blob }, Subject::Cluster).await {
            Err(ClientError::Refused(Refusal::UnknownMethod)) => Ok(Vec::new()),
            references => references,
        }
    }

    /// Returns up to `limit` references that have a chunk without a live copy, are not given up, and for which `is_wanted` returns
    /// true. Among references that share a blob, only the most important are found. Returns `None` if there are lost chunks, but the
    /// cluster is at format level 1 and cannot say whose they are.
    pub async fn lost_references(
        self,
        limit: usize,
        is_wanted: impl Fn(&BlobReference) -> bool,
    ) -> Result<Option<Vec<LostReference>>, ClientError> {
        let (mut lost, mut is_known) = (BTreeMap::<BlobReference, LostReference>::new(), true);
        let add = |FileAtRisk { found, totals, .. }, _| match found.0 {
            None => is_known &= totals.unavailable == 0,
            Some(ReferenceAtRisk { reference, lost: Some(group), is_given_up: false }) if is_wanted(&reference) => {
                if lost.len() < limit || lost.contains_key(&reference) {
                    let known = lost.entry(reference.clone()).or_insert(LostReference { reference, chunks: 0, group });
                    known.chunks += totals.unavailable;
                }
            }
            Some(_) => {}
        };
        self.count_all_copies(None, add).await?;
        Ok(is_known.then(|| lost.into_values().collect()))
    }

    /// Gives up a reference, unless its chunk has a copy again. Returns `None` if it is gone.
    pub async fn give_up(self, lost: &LostReference) -> Result<Option<ReferenceFate>, ClientError> {
        match self.0.ask_once(&GiveUp { reference: lost.reference.id, lost: lost.group }, Subject::Cluster).await {
            Err(ClientError::Refused(Refusal::NotFound)) => Ok(None),
            fate => fate.map(Some),
        }
    }
}
