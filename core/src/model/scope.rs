//! The scope of an access key: the paths at which it has its user's rights. See
//! docs/internals/identity.md.
//!
//! A scope only takes rights away. It names paths, so it never follows a directory that moves.

use super::{BucketName, Right, Rights};
use crate::limit::{SCOPE_BYTES_MAX, SCOPE_ENTRIES_MAX};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The directories and objects that a key may use. An empty scope allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyScope(pub Vec<ScopeEntry>);

/// Ends the path of an entry for all keys with a prefix. No name has a zero byte.
const PREFIX_MARK: &str = "\0*";

/// Ends the path of an entry for a directory's own object, without its contents.
const OBJECT_MARK: &str = "\0";

/// One directory, object or prefix in a [`KeyScope`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ScopeEntry {
    /// The encoding of [`ScopeEntry::selection`].
    path: String,
    /// The most that the key may do there.
    rights: Rights,
    /// The broad rights whose parts on history count. Level 4 can express nothing else.
    version_rights: Rights,
}

/// The full paths to which a [`ScopeEntry`] applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selection<T> {
    /// All paths that begin with this text. It names a directory if it is empty or ends with a slash.
    Prefix(T),
    /// Only this path.
    Object(T),
}

impl<T: AsRef<str>> Selection<T> {
    /// Returns the prefix, or the path of the object.
    pub fn text(&self) -> &str {
        let (Selection::Prefix(text) | Selection::Object(text)) = self;
        text.as_ref()
    }

    /// Returns true for all paths in one directory's tree.
    pub fn is_directory(&self) -> bool {
        matches!(self, Selection::Prefix(_)) && names_directory(self.text())
    }

    /// Returns true if `path` is selected. A directory's path must end with a slash.
    pub fn covers(&self, path: &[u8]) -> bool {
        match self {
            Selection::Prefix(prefix) => path.starts_with(prefix.as_ref().as_bytes()),
            Selection::Object(object) => path == object.as_ref().as_bytes(),
        }
    }

    /// Returns true if all paths of `other` are selected.
    pub fn contains(&self, other: &Self) -> bool {
        let is_wider = matches!((self, other), (Selection::Object(_), Selection::Prefix(_)));
        !is_wider && self.covers(other.text().as_bytes())
    }
}

impl<T: AsRef<str>> fmt::Display for Selection<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_partial_name = matches!(self, Selection::Prefix(_)) && !self.is_directory();
        write!(f, "{}{}", self.text(), if is_partial_name { "*" } else { "" })
    }
}

fn names_directory(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}

/// Why a scope is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum InvalidScope {
    /// The scope exceeds [`SCOPE_ENTRIES_MAX`] or [`SCOPE_BYTES_MAX`].
    #[error(
        "a key can be limited to at most {SCOPE_ENTRIES_MAX} paths, with {SCOPE_BYTES_MAX} bytes \
         in total"
    )]
    TooLarge,
    /// A path is not in a bucket.
    #[error("each path must begin with a bucket, as in photos/ or photos/2026/")]
    Path,
}

impl ScopeEntry {
    /// Returns an entry for `bucket/directory/`, for `bucket/object`, or for all with an empty path.
    #[must_use]
    pub fn new(path: impl Into<String>, rights: Rights) -> ScopeEntry {
        let history = rights & Rights::HISTORY;
        ScopeEntry {
            path: path.into(),
            rights: rights | (rights.broadened() & Rights::HISTORY),
            version_rights: history.broad_rights().collect(),
        }
    }

    /// Returns an entry for any selection of paths.
    #[must_use]
    pub fn of(selection: &Selection<impl AsRef<str>>, rights: Rights) -> ScopeEntry {
        let mark = match (selection, names_directory(selection.text())) {
            (Selection::Prefix(_), false) => PREFIX_MARK,
            (Selection::Object(_), true) => OBJECT_MARK,
            _ => "",
        };
        ScopeEntry::new(format!("{}{mark}", selection.text()), rights)
    }

    /// Returns the paths to which the entry applies.
    #[must_use]
    pub fn selection(&self) -> Selection<&str> {
        match self.path.strip_suffix(PREFIX_MARK) {
            Some(prefix) => Selection::Prefix(prefix),
            None if names_directory(&self.path) => Selection::Prefix(&self.path),
            None => Selection::Object(self.path.trim_suffix(OBJECT_MARK)),
        }
    }

    /// Returns the most that the key may do at these paths.
    #[must_use]
    pub fn rights(&self) -> Rights {
        self.rights.without(Rights::HISTORY.without(self.version_rights.broadened()))
    }
}

impl KeyScope {
    /// Checks the size of the scope and its paths.
    ///
    /// # Errors
    /// [`InvalidScope`].
    pub fn check(&self) -> Result<(), InvalidScope> {
        if self.0.len() > SCOPE_ENTRIES_MAX || self.path_bytes() > SCOPE_BYTES_MAX {
            return Err(InvalidScope::TooLarge);
        }

        let is_in_bucket = |path: &str| {
            path.split_once('/').is_some_and(|(bucket, _)| bucket.parse::<BucketName>().is_ok())
        };
        let is_valid =
            self.0.iter().all(|entry| entry.path.is_empty() || is_in_bucket(&entry.path));
        is_valid.ok_or(InvalidScope::Path)
    }

    /// Returns the total length of the paths, in bytes.
    #[must_use]
    pub fn path_bytes(&self) -> usize {
        self.0.iter().map(|entry| entry.path.len()).sum()
    }

    /// Returns the rights at a full path. A directory's path must end with a slash.
    #[must_use]
    pub fn rights(&self, path: &[u8]) -> Rights {
        let rights_of = |entry: &ScopeEntry| match entry.selection() {
            Selection::Prefix(_) => entry.rights(),
            // A listing with an object's name as its prefix would show other objects too.
            Selection::Object(_) => entry.rights().without(Right::List.broad()),
        };
        self.0.iter().filter(|entry| entry.selection().covers(path)).map(rights_of).collect()
    }

    /// Returns the scope as builds of format level 4 read it: without prefixes, and with broad rights.
    #[must_use]
    pub fn at_level_4(&self) -> KeyScope {
        let entries = self.0.iter().filter(|entry| !entry.path.contains(OBJECT_MARK));
        let broaden =
            |entry: &ScopeEntry| ScopeEntry { rights: entry.rights.broadened(), ..entry.clone() };
        KeyScope(entries.map(broaden).collect())
    }

    /// Returns true if the scope allows anything in this bucket.
    #[must_use]
    pub fn reaches(&self, bucket: &BucketName) -> bool {
        let prefix = format!("{bucket}/");
        let mut entries = self.0.iter().filter(|entry| !entry.rights().is_empty());
        entries.any(|entry| entry.path.is_empty() || entry.path.starts_with(&prefix))
    }

    /// Returns the scope that allows exactly what both `self` and `other` allow.
    #[must_use]
    pub fn intersect(&self, other: &KeyScope) -> KeyScope {
        let mut entries = Vec::new();
        for first in &self.0 {
            for second in &other.0 {
                // Two entries overlap only if one contains the other.
                let inner = match (first.selection(), second.selection()) {
                    (outer, inner) if outer.contains(&inner) => inner,
                    (inner, outer) if outer.contains(&inner) => inner,
                    _ => continue,
                };
                entries.push(ScopeEntry::of(&inner, first.rights() & second.rights()));
            }
        }
        KeyScope(entries)
    }
}

impl fmt::Display for KeyScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().map(|entry| match entry.selection().to_string().as_str() {
            "" => format!("{} everywhere", entry.rights()),
            path => format!("{} on {}", entry.rights(), path.escape_debug()),
        });
        f.pad(&Vec::from_iter(entries).join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PATHS: [&str; 8] =
        ["", "one/", "one/a", "one/a/", "one/ab", "one/a/b", "oneself/", "two/"];

    fn scope() -> impl Strategy<Value = KeyScope> {
        let entry = (prop::sample::select(&PATHS[..]), any::<bool>(), any::<u8>());
        let entry = entry.prop_map(|(path, is_prefix, byte)| {
            let selection =
                if is_prefix { Selection::Prefix(path) } else { Selection::Object(path) };
            let entry = ScopeEntry::of(&selection, Rights::from_byte(byte));
            assert_eq!((entry.selection(), entry.rights()), (selection, Rights::from_byte(byte)));
            entry
        });
        prop::collection::vec(entry, 0..4).prop_map(KeyScope)
    }

    proptest! {
        #[test]
        fn an_intersection_allows_what_both_scopes_allow(first in scope(), second in scope()) {
            let both = first.intersect(&second);
            for path in PATHS.map(str::as_bytes) {
                prop_assert_eq!(both.rights(path), first.rights(path) & second.rights(path));
            }
        }
    }

    #[test]
    fn an_object_is_no_prefix() {
        let scope = KeyScope(vec![ScopeEntry::new("one/a", Rights::ALL)]);
        assert!(
            scope.rights(b"one/a").has(Right::Read) && !scope.rights(b"one/a").has(Right::List)
        );
        assert!((scope.rights(b"one/ab") | scope.rights(b"one/a/")).is_empty());
    }
}
