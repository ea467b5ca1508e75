//! Commands with several positional arguments: which one is the target, and what happens if some of them fail.

use crate::view::output::note;
use dfs_client::failure::{Failure, FailureKind};

/// Does something with each argument. Like `cp` and `rm`, reports a failure and continues, unless the cluster does not
/// respond or nobody reads the output. Fails with the exit code of the failures if they all have the same one.
pub async fn for_each<T>(
    arguments: &[T],
    mut action: impl AsyncFnMut(&T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut kinds = Vec::new();
    for argument in arguments {
        let Err(failure) = action(argument).await else { continue };
        match failure.kind {
            FailureKind::OutputClosed if !kinds.is_empty() => break,
            FailureKind::OutputClosed | FailureKind::Unavailable | FailureKind::Interrupted => return Err(failure),
            _ if arguments.len() == 1 => return Err(failure),
            kind => kinds.push(kind),
        }
        note(crate::view::output::failure_text(&failure).trim_end());
    }
    let Some(first) = kinds.first() else { return Ok(()) };
    let kind = if kinds.iter().all(|kind| kind == first) { *first } else { FailureKind::Other };
    Err(Failure::new(kind, format_args!("{} of {} arguments failed", kinds.len(), arguments.len())))
}
#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failure_does_not_stop_the_other_arguments_unless_the_cluster_is_away() {
        let run = async |kinds: &[Option<FailureKind>]| {
            let mut tried = 0;
            let outcome = for_each(kinds, async |kind| {
                tried += 1;
                kind.map_or(Ok(()), |kind| Err(Failure::new(kind, "broken")))
            });
            let kind = outcome.await.err().map(|failure| failure.kind);
            (kind, tried)
        };
        assert_eq!(run(&[None, None]).await, (None, 2));
        assert_eq!(run(&[Some(FailureKind::NotFound), None]).await, (Some(FailureKind::NotFound), 2));
        assert_eq!(
            run(&[Some(FailureKind::NotFound), Some(FailureKind::Refused)]).await,
            (Some(FailureKind::Other), 2)
        );
        assert_eq!(run(&[Some(FailureKind::Unavailable), None]).await, (Some(FailureKind::Unavailable), 1));
    }
}
