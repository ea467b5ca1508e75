//! Finds the files whose data is lost or offline, with one request for a thousand healthy files.

use super::Tree;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::transfer::download::is_readable;
use dfs_core::limit::{CHECKED_INODES_MAX, DOWNLOADS_AT_ONCE};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{FileInfo, FindLostFiles, LostFiles};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;

impl Tree {
    /// Returns those of `files` that cannot be read, as far as the cluster knows.
    ///
    /// Files that the leader cannot judge are [probed](crate::Client::is_readable).
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn find_lost(&self, files: &[&FileInfo]) -> Result<BTreeSet<InodeId>, ClientError> {
        let files: Vec<_> = files.iter().copied().filter(|file| file.data_bytes > 0).collect();
        let mut rest = &files[..];
        let mut lost = BTreeSet::new();
        let mut doubtful = BTreeSet::new();

        while !rest.is_empty() {
            let page = &rest[..rest.len().min(CHECKED_INODES_MAX)];
            let Some(reply) = self.ask_for_lost(page).await? else {
                doubtful.extend(rest.iter().map(|file| file.inode));
                break;
            };

            let checked = reply.checked as usize;
            (1..=page.len())
                .contains(&checked)
                .ok_or(ClientError::InvalidReply("a reply covers other files than requested"))?;
            lost.extend(reply.lost);
            doubtful.extend(reply.doubtful);
            rest = &rest[checked..];
        }

        let mut probes = FuturesUnordered::new();
        for file in files {
            if doubtful.remove(&file.inode) {
                probes.push(Box::pin(self.probe(file)));
            }
            if probes.len() >= DOWNLOADS_AT_ONCE {
                lost.extend(probes.next().await.transpose()?.flatten());
            }
        }
        while let Some(result) = probes.next().await {
            lost.extend(result?);
        }
        Ok(lost)
    }

    /// Returns a number that changes with the cluster's lost chunks, if the leader reports any.
    pub(crate) async fn losses(&self) -> Result<Option<u64>, ClientError> {
        Ok(self.ask_for_lost(&[]).await?.and_then(|reply| reply.losses))
    }

    /// Returns `None` if the leader is of release 0.4.0, which lacks the request.
    async fn ask_for_lost(&self, files: &[&FileInfo]) -> Result<Option<LostFiles>, ClientError> {
        let request =
            FindLostFiles { revisions: files.iter().map(|file| file.revision()).collect() };
        match self.client.ask_cluster(&request).await {
            Err(ClientError::Refused(Refusal::UnknownMethod)) => Ok(None),
            reply => reply.map(Some),
        }
    }

    /// Returns the file's inode if a read fails for lack of replicas.
    async fn probe(&self, file: &FileInfo) -> Result<Option<InodeId>, ClientError> {
        match is_readable(&self.client, file).await {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Denied) => {
                Ok(None)
            }
            result => Ok((!result?).then_some(file.inode)),
        }
    }
}
