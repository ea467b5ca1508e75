//! Interprets the result of a verification.

use crate::admin::verification::{AffectedFile, CopyCounts, VerificationReport};
use crate::operator::failure::Failure;
use crate::operator::report::moment::span;
use dfs_core::advice;
use dfs_core::types::unit::{ByteCount, count};
use std::time::Duration;

impl VerificationReport {
    /// Describes in a few lines what was checked, how long it took, and what was skipped.
    #[must_use]
    pub fn summary(&self, duration: Duration) -> String {
        let VerificationReport { files, gone, chunks, bytes, .. } = self;
        let copies = count(self.copies().checked(), "copy", "copies");
        let mut text = format!("checked {copies} of {} ", count(*chunks, "chunk", "chunks"));
        // `others` counts the checked items that are not files, such as older versions. `words`
        // returns a kind's name in the singular and the plural.
        let others = self
            .others
            .iter()
            .map(|(kind, number)| format!(", {}", count(*number, kind.words().0, kind.words().1)));
        let references = count(*files, "file", "files") + &others.collect::<String>();
        text += &format!("in {references} ({}) in {}\n", ByteCount(*bytes), span(duration));

        if self.denied > 0 {
            text += &format!(
                "skipped {} that you are not allowed to read\n",
                count(self.denied, "file", "files")
            );
        }
        if self.abandoned_chunks > 0 {
            text += &format!(
                "{} abandoned\n",
                count(self.abandoned_chunks, "lost chunk is", "lost chunks are")
            );
        }
        if self.copies_to_make > 0 {
            let copies = count(self.copies_to_make, "copy is", "copies are");
            text += &advice!("{copies} still to be made: see {}\n", "status").to_string();
        }
        if *gone > 0 {
            text +=
                &format!("skipped {} that someone else deleted\n", count(*gone, "file", "files"));
        }

        text
    }

    /// Checks that all replicas are intact.
    ///
    /// # Errors
    /// A replica is damaged, missing or unchecked. The failure describes the worst problem.
    pub fn verdict(&self) -> Result<(), Failure> {
        let CopyCounts { damaged, missing, unchecked, .. } = self.copies();
        let bad_replicas = damaged + missing;
        let lost_chunks = self.lost_chunks;

        if lost_chunks > 0 {
            let first_file = self.affected.iter().find(|file| file.problems.lost_chunks > 0);
            let place = first_file.map_or_default(|file| format!(", first in {}", file.label()));
            let message =
                format!("{} no intact copy{place}", count(lost_chunks, "chunk has", "chunks have"));
            let hint = advice!(
                "start storage nodes that had copies; repair also combines damaged ones. If `fsck` \
                 still lists the files in a few minutes, upload them again, or use {} and {}",
                "get --salvage",
                "abandon"
            );
            return Err(Failure::integrity(message).hint(hint));
        }

        if bad_replicas > 0 {
            let message =
                format!("{} damaged or missing", count(bad_replicas, "copy is", "copies are"));
            let hint = "the cluster replaces them from intact copies; run the same command again \
                        in a few minutes";
            return Err(Failure::integrity(message).hint(hint));
        }

        if unchecked > 0 {
            let message = format!("{} not checked", count(unchecked, "copy was", "copies were"));
            let hint = advice!("see {} for the state of the nodes", "nodes");
            return Err(Failure::unavailable(message).hint(hint));
        }

        Ok(())
    }
}

impl AffectedFile {
    /// Returns the file's name, followed by its version or part if it has one.
    #[must_use]
    pub fn label(&self) -> String {
        format!("{}{}", self.name, self.role.suffix())
    }
}
