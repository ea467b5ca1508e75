//! An upload from a pipe that is suspended midway: its source stalls, and its future is not polled.

use crate::check::history::Outcome;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::{
    CheckedUser, OPERATION_TIMEOUT, OpenBy, OperationResult, PIPE_IDLE, UploadMode,
};
use dfs_core::types::name::FileName;
use futures_util::future::{FutureExt, LocalBoxFuture};
use tokio::time::timeout;

/// Name of the guarantee that an open upload survives the replacement of its storage nodes.
pub const UPLOADS_OUTLIVE_NODES: &str = "uploads-outlive-nodes";

/// An open upload that makes no progress until [`HeldUpload::finish`].
#[must_use]
pub struct HeldUpload<'w> {
    user: CheckedUser<'w>,
    name: FileName,
    upload: LocalBoxFuture<'w, Result<OperationResult, AnyError>>,
}

impl<'w> HeldUpload<'w> {
    /// Uploads the first `initial_bytes` of a file of `length` bytes, and suspends the upload.
    ///
    /// `initial_bytes` must fill at least one chunk.
    pub async fn begin(
        user: CheckedUser<'w>,
        name: FileName,
        initial_bytes: u64,
        length: u64,
    ) -> Result<Self, AnyError> {
        let upload_name = name.clone();
        let mut upload =
            async move { user.upload(&upload_name, length, UploadMode::Idle(initial_bytes)).await }
                .boxed_local();

        // Stop polling the upload while its source stalls. It must not have finished by then.
        match timeout(PIPE_IDLE / 2, &mut upload).await {
            Ok(result) => Err(Failure::liveness(
                UPLOADS_OUTLIVE_NODES,
                format!("{name}: {}", result?.message),
            )
            .into()),
            Err(_) => Ok(HeldUpload { user, name, upload }),
        }
    }

    /// Sends the rest. Requires that the upload succeeds, and that the file can be read.
    pub async fn finish(self) -> Verdict {
        let HeldUpload { user, name, upload } = self;
        let fail =
            |detail: &str| Failure::liveness(UPLOADS_OUTLIVE_NODES, format!("{name}: {detail}"));

        let mut result =
            timeout(OPERATION_TIMEOUT, upload).await.map_err(|_| fail("the upload hangs"))??;
        if result.outcome == Outcome::Done {
            result = user.read(&name, OpenBy::Name).await?;
        }

        user.shared.tally.checked(UPLOADS_OUTLIVE_NODES, 1);
        // Only a successful read yields `Found`, so this also catches a failed upload.
        if matches!(result.outcome, Outcome::Found(_)) {
            Ok(())
        } else {
            Err(fail(&result.message).into())
        }
    }
}
