//! Converts the errors of mirrors into failures, with advice for the user of `dfs-cli`.

use crate::admin::mirror::MirrorError;
use crate::files::error::{ClientError, ErrorKind};
use crate::operator::failure::{Failure, FailureKind};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{MirrorFailure, MirrorRefusal};

/// The advice when the source and the target have no identical snapshot to continue from.
const RESYNC: &str =
    "`dfs-cli mirror resync DIRECTORY` compares both trees, and keeps the last snapshot";
/// The advice when the source cluster no longer accepts the mirror's key.
const NEW_KEY: &str = "if that is not intended, run `dfs-cli mirror allow` at the source, and \
                       `dfs-cli mirror add` here with its invitation";
/// The advice when the source directory no longer has the path for which the mirror was set up.
const MOVED: &str = "move it back, or run `dfs-cli mirror allow` at the source for the directory \
                     to follow; use its invitation here with `dfs-cli mirror add` for the moved \
                     directory, or with `dfs-cli mirror resync DIRECTORY --from INVITATION` for \
                     one that has replaced it";

impl From<MirrorError> for Failure {
    fn from(error: MirrorError) -> Failure {
        let message = error.to_string();
        let refused = |hint: &str| Failure::new(FailureKind::Refused, &message).hint(hint);

        match error {
            MirrorError::Local(error) if error.kind() == ErrorKind::Quota => Failure::from(error)
                .hint("raise the limit with `dfs-cli mirror prepare`, `dfs-cli quota` or, for a user, \
                 `dfs-cli users set`; or delete files at the source"),
            MirrorError::Local(ClientError::Refused(Refusal::NameTooLong | Refusal::TooDeep)) => {
                refused(
                    "shorten the name at the source, or move the target to a shorter one; if the \
                     name has only been moved, run `dfs-cli mirror resync DIRECTORY`",
                )
            }
            MirrorError::HasTarget(_) => refused("see `dfs-cli mirror status`"),
            MirrorError::Local(error) => error.into(),
            MirrorError::Snapshot(error) => error.into(),
            MirrorError::Rollback(error) => error.into(),
            // The error came from the caller's own code, and may already be a `Failure`.
            MirrorError::Caller(error) => match error.downcast::<Failure>() {
                Ok(failure) => *failure,
                Err(_) => Failure::new(FailureKind::Other, message),
            },
            // Keep the outer message, which names the file, but use the cause's advice.
            MirrorError::Name { cause, .. } => {
                Failure { kind: FailureKind::Other, message, ..Failure::from(*cause) }
            }
            MirrorError::Source(error) => {
                let hint = source_hint(&error);
                Failure { message, ..Failure::from(error).hint(hint) }
            }
            MirrorError::NoCommonSnapshot | MirrorError::Differs => refused(RESYNC),
            MirrorError::ReservedName | MirrorError::KeptBucket => refused("rename it at the source"),
            MirrorError::OtherSource => refused(
                "to follow a source that was recreated, run `dfs-cli mirror resync DIRECTORY \
                 --from INVITATION`",
            ),
            MirrorError::SourceMoved { .. } => refused(MOVED),
            MirrorError::NotDemoted => refused(
                "run `dfs-cli mirror demote` there first; if it is permanently lost, use --force",
            ),
            MirrorError::HasVersions => {
                refused("use --current-only to copy only the current objects")
            }
            MirrorError::DropsEncryption => refused(
                "use a cluster from `dfs-cli init --encrypt`, or accept this with --allow-unencrypted",
            ),
            MirrorError::OrdinaryUser(_) => refused("choose a new name for the other site"),
            MirrorError::Diverged(_) => {
                Failure::from(ClientError::Refused(MirrorRefusal::Diverged.into()))
            }
        }
    }
}

/// Returns the advice for a failed request to the mirror's source cluster.
fn source_hint(error: &ClientError) -> &'static str {
    match (error, error.kind()) {
        (ClientError::Refused(Refusal::Mirror(MirrorRefusal::Unconfirmed)), _) => {
            "run `dfs-cli mirror confirm` at the source, if the sites have not switched roles"
        }
        (ClientError::Refused(Refusal::Mirror(MirrorRefusal::TooManySnapshots)), _) => {
            "release the mirror's held snapshots at the source; see `dfs-cli snapshot list` there"
        }
        (ClientError::Refused(Refusal::Mirror(_)), _)
        | (_, ErrorKind::Denied | ErrorKind::NotFound | ErrorKind::Local) => NEW_KEY,
        (_, ErrorKind::Unavailable) => {
            "check the source, and that UDP reaches all its nodes; if it is permanently lost, see \
             `dfs-cli mirror promote --help`"
        }
        (ClientError::ChunkUnreadable { .. }, _) => {
            "see `dfs-cli status` at the source; the mirror continues once the file is readable, \
             replaced or deleted there"
        }
        _ => "see `dfs-cli status` at the source",
    }
}

/// Converts a mirror's error into the message and advice that `status` shows.
pub fn of_mirror(error: MirrorError) -> MirrorFailure {
    let Failure { message, hint, .. } = error.into();
    MirrorFailure {
        message,
        advice: hint.unwrap_or_else(|| "the mirror retries automatically".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_callers_failure_keeps_its_kind_and_advice() {
        let failure =
            Failure::new(FailureKind::LocalFile, "cannot write the key").hint("free some space");
        assert_eq!(Failure::from(MirrorError::Caller(failure.clone().into())), failure);
    }
}
