//! Converts the errors of mirrors into failures, with advice for the user of `dfs-cli`.

use crate::admin::mirror::MirrorError;
use crate::files::error::{ClientError, ErrorKind};
use crate::operator::failure::{Failure, FailureKind};
use dfs_core::advice;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::advice::Advice;
use dfs_core::wire::metadata::{MirrorFailure, MirrorRefusal};

/// The advice when the source and the target have no identical snapshot to continue from.
fn resync() -> Advice {
    advice!("{} compares both trees, and keeps the last snapshot", "mirror resync DIRECTORY")
}

/// The advice when the source cluster no longer accepts the mirror's key.
fn new_key() -> Advice {
    advice!(
        "if that is not intended, run {} at the source, and {} here with its invitation",
        "mirror allow",
        "mirror add"
    )
}

/// The advice when the source directory no longer has the path for which the mirror was set up.
fn moved() -> Advice {
    advice!(
        "move it back, or run {} at the source for the directory to follow; use its invitation \
         here with {} for the moved directory, or with {} for one that has replaced it",
        "mirror allow",
        "mirror add",
        "mirror resync DIRECTORY --from INVITATION"
    )
}

impl From<MirrorError> for Failure {
    fn from(error: MirrorError) -> Failure {
        let message = error.to_string();
        let refused = |hint: Advice| Failure::refused(&message).hint(hint);

        match error {
            MirrorError::Local(error) if error.kind() == ErrorKind::Quota => Failure::from(error)
                .hint(advice!(
                    "raise the limit with {}, {} or, for a user, {}; or delete files at the source",
                    "mirror prepare",
                    "quota",
                    "users set"
                )),
            MirrorError::Local(ClientError::Refused(Refusal::NameTooLong | Refusal::TooDeep)) => {
                refused(advice!(
                    "shorten the name at the source, or move the target to a shorter one; if the \
                     name has only been moved, run {}",
                    "mirror resync DIRECTORY"
                ))
            }
            MirrorError::HasTarget(_) => refused(advice!("see {}", "mirror status")),
            MirrorError::Local(error) => error.into(),
            MirrorError::Snapshot(error) => error.into(),
            MirrorError::Rollback(error) => error.into(),
            // The error came from the caller's own code, and may already be a `Failure`.
            MirrorError::Caller(error) => match error.downcast::<Failure>() {
                Ok(failure) => *failure,
                Err(_) => Failure::other(message),
            },
            // Keep the outer message, which names the file, but use the cause's advice.
            MirrorError::Name { cause, .. } => {
                Failure { kind: FailureKind::Other, message, ..Failure::from(*cause) }
            }
            MirrorError::Source(error) => {
                let hint = source_hint(&error);
                Failure { message, ..Failure::from(error).hint(hint) }
            }
            MirrorError::NoCommonSnapshot | MirrorError::Differs => refused(resync()),
            MirrorError::ReservedName | MirrorError::KeptBucket => {
                refused(advice!("rename it at the source"))
            }
            MirrorError::OtherSource => refused(advice!(
                "to follow a source that was recreated, run {}",
                "mirror resync DIRECTORY --from INVITATION"
            )),
            MirrorError::SourceMoved { .. } => refused(moved()),
            MirrorError::NotDemoted => refused(advice!(
                "run {} there first; if it is permanently lost, use {:#}",
                "mirror demote",
                "--force"
            )),
            MirrorError::HasVersions => {
                refused(advice!("use {:#} to copy only the current objects", "--current-only"))
            }
            MirrorError::DropsEncryption => refused(advice!(
                "use a cluster from {}, or accept this with {:#}",
                "init --encrypt",
                "--allow-unencrypted"
            )),
            MirrorError::OrdinaryUser(_) => {
                refused(advice!("choose a new name for the other site"))
            }
            MirrorError::Diverged(_) => {
                Failure::from(ClientError::Refused(MirrorRefusal::Diverged.into()))
            }
        }
    }
}

/// Returns the advice for a failed request to the mirror's source cluster.
fn source_hint(error: &ClientError) -> Advice {
    match (error, error.kind()) {
        (ClientError::Refused(Refusal::Mirror(MirrorRefusal::Unconfirmed)), _) => {
            advice!("run {} at the source, if the sites have not switched roles", "mirror confirm")
        }
        (ClientError::Refused(Refusal::Mirror(MirrorRefusal::TooManySnapshots)), _) => advice!(
            "release the mirror's held snapshots at the source; see {} there",
            "snapshot list"
        ),
        (ClientError::Refused(Refusal::Mirror(_)), _)
        | (_, ErrorKind::Denied | ErrorKind::NotFound | ErrorKind::Local) => new_key(),
        (_, ErrorKind::Unavailable) => advice!(
            "check the source, and that UDP reaches all its nodes; if it is permanently lost, see \
             {}",
            "mirror promote --help"
        ),
        (ClientError::ChunkUnreadable { .. }, _) => advice!(
            "see {} at the source; the mirror continues once the file is readable, replaced or \
             deleted there",
            "status"
        ),
        _ => advice!("see {} at the source", "status"),
    }
}

/// Converts a mirror's error into the message and advice that `status` shows.
pub fn of_mirror(error: MirrorError) -> MirrorFailure {
    let Failure { message, hint, .. } = error.into();
    MirrorFailure {
        message,
        advice: hint.map_or("the mirror retries automatically".to_owned(), |hint| hint.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_callers_failure_keeps_its_kind_and_advice() {
        let failure = Failure::local("cannot write the key").hint("free some space");
        assert_eq!(Failure::from(MirrorError::Caller(failure.clone().into())), failure);
    }
}
