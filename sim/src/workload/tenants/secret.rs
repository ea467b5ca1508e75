//! File names that can be recognised in any encoded message.
//!
//! This detects a leaked name in any field, even in a refusal or a page token.

use super::model::area_of_slot;
use dfs_core::types::name::FileName;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;

/// One component of a name, such as `file~17~`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SecretName {
    Area(usize),
    Slot(usize),
    /// A file keeps its name when it moves.
    File(usize),
}

impl SecretName {
    /// Returns the name as a single path component.
    pub fn component(self) -> FileName {
        FileName::new(self.to_string()).expect("the name is valid")
    }

    /// Returns the subdirectory path with this index, such as `area~1~/slot~3~`.
    pub fn of_slot(slot: usize) -> FileName {
        let name = format!("{}/{}", SecretName::Area(area_of_slot(slot)), SecretName::Slot(slot));
        FileName::new(name).expect("the name is valid")
    }

    /// Returns all names in the encoding of a message.
    pub fn all_in(message: &impl Serialize) -> BTreeSet<SecretName> {
        let bytes = dfs_core::wire::encode(message);
        let pieces: Vec<&[u8]> = bytes.split(|byte| *byte == b'~').collect();

        // A name spans three pieces: one that ends with its kind, its number, and whatever follows
        // the closing `~`.
        let parse_name = |pieces: &[&[u8]]| {
            let number = str::from_utf8(pieces[1]).ok()?.parse().ok()?;
            match pieces[0].last_chunk()? {
                b"area" => Some(SecretName::Area(number)),
                b"slot" => Some(SecretName::Slot(number)),
                b"file" => Some(SecretName::File(number)),
                _ => None,
            }
        };
        pieces.windows(3).filter_map(parse_name).collect()
    }
}

impl fmt::Display for SecretName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SecretName::Area(number) => write!(f, "area~{number}~"),
            SecretName::Slot(number) => write!(f, "slot~{number}~"),
            SecretName::File(number) => write!(f, "file~{number}~"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SecretName::{self, Area, File, Slot};

    #[test]
    fn names_are_found_in_any_field() {
        // The path is `area~1~/slot~3~`. Of the three file names, only the first is well-formed.
        let message = (7_u64, SecretName::of_slot(3), Some(b"~file~17~ file~x~ file~5".to_vec()));
        assert_eq!(SecretName::all_in(&message), [Area(1), Slot(3), File(17)].into());
    }
}
