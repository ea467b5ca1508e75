//! Moving files and directories.

use super::{CheckedUser, ONLY_WRITTEN_DATA_IS_SEEN, OperationResult};
use crate::check::history::{Operation, Outcome};
use crate::check::oracle::AcknowledgedFile;
use crate::check::verdict::{AnyError, Failure};
use dfs_client::ClientError;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::MovedName;
use tokio::time::Instant;

impl CheckedUser<'_> {
    /// Moves a file, or a directory with everything below it.
    ///
    /// The linearizability check does not model moves, so each moved file is recorded as a deletion
    /// of the old name and a creation of the new one. If the outcome is unknown, the new name may
    /// have any content that the old name ever had. This is only correct if no other user writes
    /// the old names meanwhile.
    pub async fn rename(
        &self,
        from: &FileName,
        to: &FileName,
    ) -> Result<OperationResult, AnyError> {
        let start = Instant::now();

        // Announce the move of each file to the oracle. If no file is below `from`, treat `from`
        // itself as a file.
        let mut files = Vec::new();
        for old_name in self.shared.oracle.acknowledged_below(from) {
            let suffix = old_name.to_string().split_off(from.to_string().len());
            files.push(
                self.shared.oracle.begin_move(&old_name, &FileName::new(format!("{to}{suffix}"))?),
            );
        }
        if files.is_empty() {
            files.push(self.shared.oracle.begin_move(from, to));
        }

        let start_moment = self.shared.history.moment();
        let request = self.user.client().tree().move_name(from.clone(), to.clone());
        let result = self.run_with_timeout("move", from, request).await?;
        let (outcome, message) = match &result {
            Ok(MovedName::File(info)) => (Outcome::Done, format!("to {to}, file {}", info.inode)),
            Ok(MovedName::Directory) => (Outcome::Done, format!("to {to}, {} files", files.len())),
            Err(ClientError::NotFound { .. }) => (Outcome::NotFound, "not found".to_owned()),
            Err(error @ ClientError::NameExists { .. }) => (Outcome::Exists, error.to_string()),
            Err(
                error @ ClientError::Refused(
                    Refusal::NameConflict | Refusal::NameTooLong | Refusal::MoveIntoItself,
                ),
            ) => (Outcome::Failed, error.to_string()),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };

        // `files` contains `from` itself only if the oracle knows of no file below it.
        if matches!(result, Ok(MovedName::Directory)) && files.iter().any(|file| file.from == *from)
        {
            let detail = format!("{from} was moved as a directory, but there is no file below it");
            return Err(Failure::correctness(ONLY_WRITTEN_DATA_IS_SEEN, detail).into());
        }

        // Report each file's outcome to the history and the oracle.
        for file in files {
            let moved_file = match &result {
                Ok(MovedName::File(info)) => {
                    Some(AcknowledgedFile::of(self.content(info)?.0, info))
                }
                // Only a moved file is described in the reply. Otherwise, use the oracle's record.
                _ => file.kept.clone(),
            };
            let observe = |name: &FileName, operation, outcome| {
                self.shared.history.observe(self.number, name, start_moment, operation, outcome);
            };

            match (outcome, moved_file) {
                (Outcome::Done, Some(moved_file)) => {
                    observe(&file.from, Operation::Delete, Outcome::Done);
                    observe(
                        &file.to,
                        Operation::Create { content: moved_file.content },
                        Outcome::Done,
                    );
                    self.shared.oracle.move_acknowledged(&file, moved_file);
                }
                (Outcome::NotFound, _) => {
                    observe(&file.from, Operation::Delete, Outcome::NotFound);
                    self.shared.oracle.move_refused(&file);
                }
                (Outcome::Exists, _) => {
                    observe(&file.to, Operation::Stat, Outcome::Present);
                    self.shared.oracle.move_refused(&file);
                }
                (Outcome::Failed, _) => self.shared.oracle.move_refused(&file),
                // The outcome is unknown, so any earlier content may now be under the new name.
                _ => {
                    observe(&file.from, Operation::Delete, Outcome::Unknown);
                    for content in &file.contents {
                        observe(
                            &file.to,
                            Operation::Create { content: *content },
                            Outcome::Unknown,
                        );
                    }
                }
            }
        }

        Ok(self.log("move", from, start, outcome, message))
    }
}
