//! The [`Selection`] of names for a job: one file, or all names with a prefix.

use dfs_core::model::NameMatch;
use dfs_core::types::name::{FileName, NameBytes};

/// The names in a cluster that a command works on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// The file with exactly this name.
    File(FileName),
    /// All names that begin with this text. A trailing slash selects a whole directory.
    Prefix(NameBytes),
}

impl Selection {
    /// Returns the text with which the selected names begin.
    pub fn text(&self) -> NameBytes {
        match self {
            Selection::File(name) => name.into(),
            Selection::Prefix(prefix) => prefix.clone(),
        }
    }

    /// Returns true if one file is selected.
    pub fn is_file(&self) -> bool {
        matches!(self, Selection::File(_))
    }

    /// Returns how [`Selection::text`] selects names.
    pub(crate) fn name_match(&self) -> NameMatch {
        if self.is_file() { NameMatch::Whole } else { NameMatch::Prefix }
    }
}
