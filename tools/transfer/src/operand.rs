//! Maps source and target arguments to file names, as `cp` does.

pub mod download;
pub mod upload;

use dfs_client::failure::Failure;
use std::collections::BTreeSet;
use std::fmt::Display;

/// Returns the sources and the target. With several arguments, the last one is the target.
pub fn split_target<T>(arguments: &[T]) -> (&[T], Option<&T>) {
    match arguments {
        [sources @ .., target] if !sources.is_empty() => (sources, Some(target)),
        sources => (sources, None),
    }
}

/// Fails if there are several sources and the target is not a directory.
///
/// The usual cause is a pattern such as `*.jpg` without a target.
pub fn check_target(
    sources: usize,
    target: impl Display,
    is_directory: bool,
) -> Result<(), Failure> {
    if sources == 1 || is_directory {
        return Ok(());
    }
    Err(Failure::usage(format_args!("the target {target} is not a directory")).hint(
        "with several sources, give a directory as the last argument; end it with / if it is \
             new",
    ))
}

/// Fails if two sources have the same target, where one would replace the other.
pub fn check_distinct<T: Ord>(
    targets: impl IntoIterator<Item = T>,
    display: impl Fn(&T) -> String,
) -> Result<(), Failure> {
    let mut unique_targets = BTreeSet::new();
    for target in targets {
        if let Some(duplicate) = unique_targets.replace(target) {
            return Err(Failure::usage(format_args!(
                "several sources would become {}",
                display(&duplicate)
            ))
            .hint("give them different targets, in separate commands"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::failure::FailureKind;

    #[test]
    fn the_last_of_several_arguments_is_the_target() {
        assert_eq!(split_target(&[1]), (&[1][..], None));
        assert_eq!(split_target(&[1, 2, 3]), (&[1, 2][..], Some(&3)));

        // `check_target` takes the number of sources, the target, and whether that is a directory,
        // which it must be for two sources.
        assert!(check_target(1, "a", false).is_ok() && check_target(2, "a", true).is_ok());
        assert_eq!(check_target(2, "a", false).unwrap_err().kind, FailureKind::Usage);

        assert!(check_distinct([1, 2], i32::to_string).is_ok());
        assert_eq!(
            check_distinct([1, 2, 1], i32::to_string).unwrap_err().message,
            "several sources would become 1"
        );
    }
}
