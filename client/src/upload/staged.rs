//! An upload between its last chunk and its commit.

use crate::client::Inner;
use crate::error::{ClientError, Subject};
use dfs_core::name::FileName;
use dfs_core::wire::metadata::{CommitFile, Edit, FileInfo, StoreFile};

/// Uploaded bytes that are durable, and not yet part of a file.
#[derive(Clone, Debug)]
pub struct StagedUpload(pub(super) CommitRequest);

#[derive(Clone, Debug)]
pub(super) enum CommitRequest {
    Small(Box<StoreFile>),
    Large(FileName, CommitFile),
}

impl StagedUpload {
    pub(crate) async fn commit(self, client: &Inner, edit: Option<Edit>) -> Result<FileInfo, ClientError> {
        let edit = edit.map(Box::new);
        match self.0 {
            CommitRequest::Small(mut store) => {
                store.edit = edit;
                client.leader.ask(&*store, Subject::Upload(&store.create.name)).await
            }
            CommitRequest::Large(name, commit) => {
                client.leader.ask(&CommitFile { edit, ..commit }, Subject::Upload(&name)).await
            }
        }
    }
}
