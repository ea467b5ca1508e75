//! Commands with several positional arguments: which one is the target, and what happens if some of them fail.

use crate::view::output::note;
use dfs_client::failure::{Failure, FailureKind};
use std::collections::BTreeSet;
use std::fmt::Display;

/// Returns the sources and the target. With several arguments, the last one is the target.
pub fn split_target<T>(arguments: &[T]) -> (&[T], Option<&T>) {
    match arguments {
        [sources @ .., target] if !sources.is_empty() => (sources, Some(target)),
        sources => (sources, None),
    }
}

/// Fails if several sources would get one name. The usual cause is a pattern such as `*.jpg` without a target.
pub fn check_target(sources: usize, target: impl Display, is_directory: bool) -> Result<(), Failure> {
    if sources == 1 || is_directory {
        return Ok(());
    }
    Err(Failure::new(FailureKind::Usage, format_args!("the target {target} is not a directory"))
        .hint("with several sources, give a directory as the last argument; end it with / if it is new"))
}

/// Fails if two sources have the same target, where one would replace the other.
pub fn check_distinct<T: Ord>(
    targets: impl IntoIterator<Item = T>,
    shown: impl Fn(&T) -> String,
) -> Result<(), Failure> {
    let mut known = BTreeSet::new();
    match targets.into_iter().find_map(|target| known.replace(target)) {
        Some(target) => {
            Err(Failure::new(FailureKind::Usage, format_args!("several sources would become {}", shown(&target)))
                .hint("give them different targets, in separate commands"))
        }
        None => Ok(()),
    }
}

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

    #[test]
    fn the_last_of_several_arguments_is_the_target() {
        assert_eq!(split_target(&[1]), (&[1][..], None));
        assert_eq!(split_target(&[1, 2, 3]), (&[1, 2][..], Some(&3)));
        assert!(check_target(1, "a", false).is_ok() && check_target(2, "a", true).is_ok());
        assert_eq!(check_target(2, "a", false).unwrap_err().kind, FailureKind::Usage);
        assert!(check_distinct([1, 2], i32::to_string).is_ok());
        assert_eq!(check_distinct([1, 2, 1], i32::to_string).unwrap_err().message, "several sources would become 1");
    }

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
