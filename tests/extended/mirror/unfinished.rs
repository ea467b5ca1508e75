//! Files that a mount is still writing at the source.

use super::*;
use dfs_client::{FileChange, StagedUpload};

/// A commit without uploaded bytes.
pub(super) struct EmptyCommit(pub Commit<()>);

impl FileChange for EmptyCommit {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(self.0.clone())
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        Ok(StagedUpload::default())
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}

#[tokio::test]
async fn a_copy_is_unfinished_for_as_long_as_its_original() {
    let (source, target) = Site::pair().await;
    let inode = source.put("file", b"old".to_vec()).await.unwrap().inode;
    target.mirror_and_check(&source, LIMITS).await;

    let truncation = Commit::whole(CommitTarget::Inode(inode), Expect::Any, 0);
    for commit in [Commit { is_unfinished: true, ..truncation }, Commit::finish(inode)] {
        let is_unfinished = commit.is_unfinished;
        source.admin.writer().write(&mut EmptyCommit(commit)).await.unwrap();
        target.mirror_and_check(&source, LIMITS).await;

        let copy = target.admin.tree().stat(name("file")).await.unwrap();
        assert_eq!(*copy.is_unfinished, is_unfinished);
    }
}
