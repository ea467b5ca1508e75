//! Moving files and directories.

use super::{CheckedUser, ONLY_WRITTEN_DATA_IS_SEEN, OperationResult};
use crate::check::history::{Operation, Outcome};
use crate::check::oracle::AcknowledgedFile;
use crate::check::verdict::{AnyError, Failure};
use dfs_client::ClientError;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::MovedName;
use tokio::time::Instant;

impl CheckedUser<'_> {
    /// Moves a file, or a directory with everything below it.
    ///
    /// The linearizability check knows no moves, so each moved file is recorded as a deletion of the old name and a
    /// creation of the new one. If the outcome is unknown, the check allows every content that the old name ever had
    /// under the new one. This is only right if no other user writes the old names meanwhile.
    pub async fn rename(&self, from: &FileName, to: &FileName) -> Result<OperationResult, AnyError> {
        let began = Instant::now();
        let mut files = Vec::new();
        for below in self.shared.oracle.acknowledged_below(from) {
            let rest = below.to_string().split_off(from.to_string().len());
            files.push(self.shared.oracle.begin_move(&below, &FileName::new(format!("{to}{rest}"))?));
        }
        if files.is_empty() {
            files.push(self.shared.oracle.begin_move(from, to));
        }
        let since = self.shared.history.moment();
        let moving = self.user.client().tree().move_name(from.clone(), to.clone());
        let moved = self.finish("move", from, moving).await?;
        let (outcome, message) = match &moved {
            Ok(MovedName::File(info)) => (Outcome::Done, format!("to {to}, file {}", info.inode)),
            Ok(MovedName::Directory) => (Outcome::Done, format!("to {to}, {} files", files.len())),
            Err(ClientError::NotFound { .. }) => (Outcome::NotFound, "not found".to_owned()),
            Err(error @ ClientError::NameExists { .. }) => (Outcome::Exists, error.to_string()),
            Err(
                error @ ClientError::Refused(Refusal::NameConflict | Refusal::NameTooLong | Refusal::MoveIntoItself),
            ) => (Outcome::Failed, error.to_string()),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        if matches!(moved, Ok(MovedName::Directory)) && files.iter().any(|file| file.from == *from) {
            let detail = format!("{from} was moved as a directory, but there is no file below it");
            return Err(Failure::correctness(ONLY_WRITTEN_DATA_IS_SEEN, detail).into());
        }
        for file in files {
            let kept = match &moved {
                Ok(MovedName::File(info)) => Some(AcknowledgedFile::of(self.content(info)?.0, info)),
                _ => file.kept.clone(),
            };
            let observe = |name: &FileName, operation, outcome| {
                self.shared.history.observe(self.number, name, since, operation, outcome);
            };
            match (outcome, kept) {
                (Outcome::Done, Some(kept)) => {
                    observe(&file.from, Operation::Delete, Outcome::Done);
                    observe(&file.to, Operation::Create { content: kept.content }, Outcome::Done);
                    self.shared.oracle.move_acknowledged(&file, kept);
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
                _ => {
                    observe(&file.from, Operation::Delete, Outcome::Unknown);
                    for content in &file.contents {
                        observe(&file.to, Operation::Create { content: *content }, Outcome::Unknown);
                    }
                }
            }
        }
        Ok(self.log("move", from, began, outcome, message))
    }
}
