//! An upload from a pipe that is held in the middle: its source is idle, and its client does not run.

use crate::check::history::Outcome;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::{CheckedUser, OPERATION_TIMEOUT, OperationResult, PIPE_IDLE, UploadMode};
use dfs_core::name::FileName;
use futures_util::future::{FutureExt, LocalBoxFuture};
use tokio::time::timeout;

pub const UPLOADS_OUTLIVE_NODES: &str = "uploads-outlive-nodes";

/// An open upload that makes no progress until [`HeldUpload::finish`].
#[must_use]
pub struct HeldUpload<'w> {
    user: CheckedUser<'w>,
    name: FileName,
    upload: LocalBoxFuture<'w, Result<OperationResult, AnyError>>,
}

impl<'w> HeldUpload<'w> {
    /// Uploads the first `first` of `length` bytes. They must fill at least one chunk.
    pub async fn begin(user: CheckedUser<'w>, name: FileName, first: u64, length: u64) -> Result<Self, AnyError> {
        let own = name.clone();
        let mut upload = async move { user.upload(&own, length, UploadMode::Idle(first)).await }.boxed_local();
        match timeout(PIPE_IDLE / 2, &mut upload).await {
            Ok(ended) => Err(Failure::liveness(UPLOADS_OUTLIVE_NODES, format!("{name}: {}", ended?.message)).into()),
            Err(_) => Ok(HeldUpload { user, name, upload }),
        }
    }

    /// Sends the rest. Requires that the upload succeeds, and that the file can be read.
    pub async fn finish(self) -> Verdict {
        let HeldUpload { user, name, upload } = self;
        let fail = |detail: &str| Failure::liveness(UPLOADS_OUTLIVE_NODES, format!("{name}: {detail}"));
        let ended = timeout(OPERATION_TIMEOUT, upload).await.map_err(|_| fail("the upload does not end"))??;
        let ended = if ended.outcome == Outcome::Done { user.read(&name, false).await? } else { ended };
        user.shared.tally.checked(UPLOADS_OUTLIVE_NODES, 1);
        if matches!(ended.outcome, Outcome::Found(_)) { Ok(()) } else { Err(fail(&ended.message).into()) }
    }
}
