//! The patterns of `--exclude`. They mean the same as in rsync.

use dfs_core::types::name::NameBytes;
use globset::{Candidate, Glob, GlobBuilder, GlobSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::str::FromStr;

/// One argument of `--exclude`.
#[derive(Clone, Debug)]
pub struct Pattern {
    glob: Glob,
    /// True if the pattern ends with a slash, and so matches only directories.
    only_directories: bool,
}

/// Why a text is not a pattern.
#[derive(Debug, thiserror::Error)]
pub enum InvalidPattern {
    #[error("a pattern must not be empty")]
    Empty,
    #[error("{}", .0.kind())]
    Malformed(#[from] globset::Error),
}

impl FromStr for Pattern {
    type Err = InvalidPattern;

    fn from_str(text: &str) -> Result<Pattern, InvalidPattern> {
        let name = text.trim_end_matches('/');
        if name.is_empty() {
            return Err(InvalidPattern::Empty);
        }

        // A leading `/` or `./` anchors the pattern at the root. Other patterns match at any depth.
        let glob = match name.strip_prefix('/').or(name.strip_prefix("./")) {
            Some(from_root) => from_root.to_owned(),
            None => format!("**/{name}"),
        };
        let glob = GlobBuilder::new(&glob).literal_separator(true).build()?;
        Ok(Pattern { glob, only_directories: name.len() < text.len() })
    }
}

/// All patterns of a command.
#[derive(Clone, Debug)]
pub struct Exclusions {
    files: GlobSet,
    directories: GlobSet,
}

impl Exclusions {
    /// Compiles the patterns. Fails if they are too large.
    pub fn new(patterns: &[Pattern]) -> Result<Exclusions, InvalidPattern> {
        let for_files = patterns.iter().filter(|pattern| !pattern.only_directories);
        Ok(Exclusions {
            files: GlobSet::new(for_files.map(|pattern| &pattern.glob))?,
            directories: GlobSet::new(patterns.iter().map(|pattern| &pattern.glob))?,
        })
    }

    /// Returns true if a pattern matches an [entry's path](super::entry::Entry::path).
    ///
    /// The root never matches.
    pub fn matches(&self, path: &NameBytes) -> bool {
        let patterns = if path.ends_with(b"/") { &self.directories } else { &self.files };
        !patterns.is_empty()
            && !path.is_empty()
            && patterns.is_match_candidate(&Candidate::new(OsStr::from_bytes(path.without_slash())))
    }

    /// True if the directory with this path is excluded, or is below an excluded one.
    pub fn covers(&self, directory: &NameBytes) -> bool {
        let mut slashes = (0..directory.len()).filter(|index| directory[*index] == b'/');
        slashes.any(|slash| self.matches(&NameBytes::from(&directory[..=slash])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_rsync() {
        for (pattern, path, matches) in [
            ("*.o", &b"a/b/c.o"[..], true),
            ("*.o", b"\xff\n.o", true),
            ("*.o", b"a.old", false),
            ("target", b"a/target/", true),
            ("target/", b"a/target/", true),
            ("target/", b"a/target", false),
            ("/target", b"target/", true),
            ("./target", b"a/target/", false),
            ("logs/*", b"a/logs/today/", true),
            ("/a/*.o", b"a/b/c.o", false),
            ("/a/**/*.o", b"a/b/c.o", true),
            ("**/cache", b"cache/", true),
            ("*", b"", false),
        ] {
            let exclusions = Exclusions::new(&[pattern.parse().unwrap()]).unwrap();
            assert_eq!(
                exclusions.matches(&path.into()),
                matches,
                "{pattern} {:?}",
                NameBytes::from(path)
            );
        }
        assert!(["", "/", "[a"].iter().all(|wrong| wrong.parse::<Pattern>().is_err()));
    }
}
