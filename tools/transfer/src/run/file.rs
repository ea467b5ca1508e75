//! Updates one file of a batch, and checks the roots around it.

use super::Run;
use crate::Transfer;
use crate::entry::FileIdentity;
use crate::observer::{Outcome, Transferred};
use crate::plan::FileStep;
use crate::side::Side;
use crate::update::FileUpdate;
use dfs_client::failure::{Failure, FailureKind};

impl Run<'_> {
    /// Updates one file in the target, and reports the result.
    pub(super) async fn update(
        &self,
        step: &FileStep,
        later_steps: &[FileStep],
    ) -> Result<(), Failure> {
        let Transfer { world, source, target, .. } = self.transfer;
        // Do not fill the directory under a disk that was unmounted.
        if let (Side::Local(_), Some(root)) = (target, self.target_root.get()) {
            root.check(world).await?;
        }

        let progress = self.transfer.observer.begin_file();
        let update = async {
            self.check_ancestors(&step.path)?;
            self.updates.locate(step, later_steps).await?;
            self.updates.update(step, &*progress).await
        };
        let result = match update.await {
            // The update failed because the source file was deleted after the scan.
            Err(failure)
                if failure.kind != FailureKind::Unavailable
                    && source.is_gone(world, &step.path).await =>
            {
                self.source_root.check(world).await?;
                self.vanished(failure).map(|outcome| FileUpdate::new(None, outcome))
            }
            result => result,
        };
        if step.reads_contents() {
            progress.end(step.source.size);
        }

        let outcome = result.as_ref().map(|update| update.transferred.outcome);
        if let (Ok(Outcome::Copied | Outcome::Linked), Some(root)) =
            (outcome, self.target_root.get())
        {
            root.handle_file_stored(world).await?;
        }

        // Report the file's inode in the source if that is a cluster, and otherwise in the target.
        let target_identity = result.as_ref().ok().and_then(|update| update.identity);
        let id = match (step.source.identity(), target_identity) {
            (FileIdentity::Stored(inode), _) | (_, Some(FileIdentity::Stored(inode))) => {
                Some(inode)
            }
            _ => None,
        };

        // A download returns its resumed bytes, but an upload reports them through `progress`.
        let result = result.map(|FileUpdate { transferred, .. }| {
            let resumed_bytes = transferred.resumed_bytes.max(progress.resumed_bytes());
            Transferred { resumed_bytes, ..transferred }
        });
        self.report(&step.path, id, Some(step.source.size), &result)
    }
}
