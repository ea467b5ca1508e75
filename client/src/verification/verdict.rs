//! What the result of a verification means.

use crate::failure::{Failure, FailureKind};
use crate::{AffectedFile, CopyCounts, VerificationReport};
use dfs_core::unit::count;

impl VerificationReport {
    /// Checks that all copies are intact.
    ///
    /// # Errors
    /// Says what is worst, and what to do.
    pub fn verdict(&self) -> Result<(), Failure> {
        let CopyCounts { damaged, missing, unchecked, .. } = self.copies();
        let (bad, lost) = (damaged + missing, self.lost_chunks);
        if lost > 0 {
            let first = self.affected.iter().find(|file| file.problems.lost_chunks > 0);
            let first = first.map(|file| format!(", first in {}", file.label())).unwrap_or_default();
            let message = format!("{} no intact copy{first}", count(lost, "chunk has", "chunks have"));
            let hint = "start storage nodes that had copies, or upload the affected files again; `dfs-cli give-up` ends the alarm";
            return Err(Failure::new(FailureKind::Integrity, message).hint(hint));
        }
        if bad > 0 {
            let message = format!("{} damaged or missing", count(bad, "copy is", "copies are"));
            let hint = "the cluster replaces them from intact copies; run the same command again in a few minutes";
            return Err(Failure::new(FailureKind::Integrity, message).hint(hint));
        }
        if unchecked > 0 {
            let message = format!("{} not checked", count(unchecked, "copy was", "copies were"));
            return Err(
                Failure::new(FailureKind::Unavailable, message).hint("see `dfs-cli nodes` for the state of the nodes")
            );
        }
        Ok(())
    }
}

impl AffectedFile {
    /// Returns the name, and which version or part this is.
    #[must_use]
    pub fn label(&self) -> String {
        format!("{}{}", self.name, self.role.suffix())
    }
}
