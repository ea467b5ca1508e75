//! Runs a command on each of several positional arguments, and combines their failures.

use crate::view::output::note;
use dfs_client::failure::{Failure, FailureKind};

/// Runs `action` on each argument.
///
/// Like `cp` and `rm`, it reports a failure and continues. It stops early if the cluster is
/// unavailable, standard output is closed, or the command is interrupted.
///
/// # Errors
/// At least one argument failed. If all failures are of the same kind, the error has that kind too.
pub async fn for_each<T>(
    arguments: &[T],
    mut action: impl AsyncFnMut(&T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut failure_kinds = Vec::new();
    for argument in arguments {
        let Err(failure) = action(argument).await else { continue };
        match failure.kind {
            // A closed output exits with code 0, which must not hide the earlier failures.
            FailureKind::OutputClosed if !failure_kinds.is_empty() => break,
            FailureKind::OutputClosed | FailureKind::Unavailable | FailureKind::Interrupted => {
                return Err(failure);
            }
            // A single argument needs no summary, so return its own failure.
            _ if arguments.len() == 1 => return Err(failure),
            kind => failure_kinds.push(kind),
        }
        note(crate::view::output::failure_text(&failure).trim_end());
    }

    let Some(first) = failure_kinds.first() else { return Ok(()) };
    let kind =
        if failure_kinds.iter().all(|kind| kind == first) { *first } else { FailureKind::Other };
    Err(Failure::new(
        kind,
        format_args!("{} of {} arguments failed", failure_kinds.len(), arguments.len()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failure_does_not_stop_the_other_arguments_unless_the_cluster_is_away() {
        // Each argument fails with the given kind, or succeeds with `None`. Returns the overall
        // kind of failure, and the number of arguments that were tried.
        let run = async |kinds: &[Option<FailureKind>]| {
            let mut attempts = 0;
            let outcome = for_each(kinds, async |kind| {
                attempts += 1;
                kind.map_or(Ok(()), |kind| Err(Failure::new(kind, "broken")))
            });
            let kind = outcome.await.err().map(|failure| failure.kind);
            (kind, attempts)
        };

        assert_eq!(run(&[None, None]).await, (None, 2));
        assert_eq!(
            run(&[Some(FailureKind::NotFound), None]).await,
            (Some(FailureKind::NotFound), 2)
        );
        assert_eq!(
            run(&[Some(FailureKind::NotFound), Some(FailureKind::Refused)]).await,
            (Some(FailureKind::Other), 2)
        );
        assert_eq!(
            run(&[Some(FailureKind::Unavailable), None]).await,
            (Some(FailureKind::Unavailable), 1)
        );
    }
}
