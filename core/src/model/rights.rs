//! The rights that grants, the scopes of keys and policies give, with their names and encoding.
//!
//! `list`, `read` and `write` apply to the current state. Each has a counterpart for *history*: older
//! versions, the trash, overwritten revisions and snapshots. A *broad* right includes its counterpart,
//! and broad `write` also includes `lock`. Format level 4 has only broad rights.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::fmt;
use std::ops::{BitAnd, BitOr};
use std::str::FromStr;
use strum::{Display, IntoStaticStr, VariantArray};

/// A permission on a directory and everything below it.
///
/// `Write` includes `Add`, and nobody has `WriteHistory` without `Write`. The others are independent.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    IntoStaticStr,
    Display,
    VariantArray,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Right {
    /// Allows listing names.
    List,
    /// Allows reading files.
    Read,
    /// Allows creating, changing and deleting files and directories.
    Write,
    /// Allows changing grants and redundancy, purging, and setting subdirectory quotas.
    Manage,
    /// Allows creating files and directories under unused names, and new versions of objects.
    Add,
    /// Allows setting the retention and the legal hold of objects.
    Lock,
    /// Allows listing history.
    ListHistory,
    /// Allows reading history.
    ReadHistory,
    /// Allows deleting and tagging versions, and taking files out of the trash.
    WriteHistory,
}

impl Right {
    /// All rights.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

    /// The rights that have a broad form. Each right is part of one of these forms.
    pub const MAIN: [Right; 4] = [Right::List, Right::Read, Right::Write, Right::Manage];

    /// Returns the name of the right, such as `read`.
    #[must_use]
    pub fn word(self) -> &'static str {
        self.into()
    }

    /// Returns the main right whose broad form includes this one.
    #[must_use]
    pub fn main(self) -> Right {
        match self {
            Right::List | Right::ListHistory => Right::List,
            Right::Read | Right::ReadHistory => Right::Read,
            Right::Write | Right::WriteHistory | Right::Add | Right::Lock => Right::Write,
            Right::Manage => Right::Manage,
        }
    }

    /// Returns the broad form of this right's [main](Right::main) right.
    #[must_use]
    pub const fn broad(self) -> Rights {
        match self {
            Right::List | Right::ListHistory => Rights::of(&[Right::List, Right::ListHistory]),
            Right::Read | Right::ReadHistory => Rights::of(&[Right::Read, Right::ReadHistory]),
            Right::Write | Right::WriteHistory | Right::Add | Right::Lock => {
                Rights::of(&[Right::Write, Right::WriteHistory, Right::Lock])
            }
            Right::Manage => Rights::of(&[Right::Manage]),
        }
    }
}

/// A set of rights, written as a list such as `list,read-current`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Rights(u16);

/// The words of a list of rights, in the order in which they are shown. Broad forms come first.
const WORDS: [(&str, Rights); 12] = [
    ("list", Right::List.broad()),
    ("list-current", Rights::of(&[Right::List])),
    ("list-history", Rights::of(&[Right::ListHistory])),
    ("read", Right::Read.broad()),
    ("read-current", Rights::of(&[Right::Read])),
    ("read-history", Rights::of(&[Right::ReadHistory])),
    ("write", Right::Write.broad()),
    ("write-current", Rights::of(&[Right::Write])),
    ("write-history", Rights::of(&[Right::WriteHistory])),
    ("add", Rights::of(&[Right::Add])),
    ("lock", Rights::of(&[Right::Lock])),
    ("manage", Right::Manage.broad()),
];

impl Rights {
    /// The empty set.
    pub const NONE: Rights = Rights(0);
    /// The set of all rights.
    pub const ALL: Rights = Rights::of(&Right::ALL);
    /// The rights on history.
    pub const HISTORY: Rights =
        Rights::of(&[Right::ListHistory, Right::ReadHistory, Right::WriteHistory]);
    /// All rights except those on history and `Lock`.
    pub const CURRENT: Rights = Rights::of(&Right::MAIN);

    /// Returns the set of these rights. `Write` brings `Add` with it.
    #[must_use]
    pub const fn of(mut rights: &[Right]) -> Rights {
        let mut bits = 0;
        while let [right, rest @ ..] = rights {
            bits |= 1 << *right as u8;
            if matches!(right, Right::Write) {
                bits |= 1 << Right::Add as u8;
            }
            rights = rest;
        }
        Rights(bits)
    }

    /// Returns true if the set has this right.
    #[must_use]
    pub fn has(self, right: Right) -> bool {
        self.0 & (1 << right as u8) != 0
    }

    /// Returns true if the set has no right.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Rights::NONE
    }

    /// Returns the rights of this set that are not in `other`.
    #[must_use]
    pub fn without(self, other: Rights) -> Rights {
        Rights(self.0 & !other.0)
    }

    /// Returns what is left of a grant that loses `removed`, and the rights that depend on these.
    #[must_use]
    pub fn revoke(self, removed: Rights) -> Rights {
        let mut left = self.without(removed);
        if !left.has(Right::Add) {
            left = left.without(Right::Write.into());
        }
        if !left.has(Right::Write) {
            left = left.without(Right::WriteHistory.into());
        }
        left
    }

    /// Returns false if a right in the set lacks one that it depends on.
    #[must_use]
    pub fn is_complete(self) -> bool {
        self.completed() == self
    }

    /// Adds the rights that those in the set depend on.
    #[must_use]
    pub fn completed(self) -> Rights {
        let needs_write = self.has(Right::Write) || self.has(Right::WriteHistory);
        if needs_write { self | Right::Write.into() } else { self }
    }

    /// Returns the broad forms of the main rights in the set. Level 4 reads the set in this way.
    #[must_use]
    pub fn broadened(self) -> Rights {
        self.main_rights().map(Right::broad).collect()
    }

    /// Returns true if the set consists of broad rights, so that level 4 can store it.
    #[must_use]
    pub fn is_broad(self) -> bool {
        self == self.broadened()
    }

    /// Returns what the set allows on a file that is history.
    ///
    /// Each right on history then acts as its main right, so the usual checks apply.
    #[must_use]
    pub fn on_history(self) -> Rights {
        let rights = (self & (Rights::HISTORY | Right::Manage.into())).iter();
        rights.map(|right| (self & right.broad()) | right.main().into()).collect()
    }

    /// Returns the rights in the order of [`Right::ALL`].
    pub fn iter(self) -> impl Iterator<Item = Right> {
        Right::ALL.into_iter().filter(move |right| self.has(*right))
    }

    /// Returns those of [`Right::MAIN`] that are in the set.
    pub fn main_rights(self) -> impl Iterator<Item = Right> {
        Right::MAIN.into_iter().filter(move |right| self.has(*right))
    }

    /// Returns the broad rights of which the set has any part.
    pub fn broad_rights(self) -> impl Iterator<Item = Rights> {
        Right::MAIN.into_iter().map(Right::broad).filter(move |broad| !(self & *broad).is_empty())
    }

    /// Returns the shortest list of words for the set.
    #[must_use]
    pub fn words(self) -> Vec<&'static str> {
        let mut words = Vec::new();
        let mut rest = self;
        for (word, rights) in WORDS {
            if rights.without(self).is_empty() && !(rest & rights).is_empty() {
                words.push(word);
                rest = rest.without(rights);
            }
        }
        words
    }

    /// Parses a list of rights that somebody can hold.
    ///
    /// # Errors
    /// A word is unknown, or the set is not [complete](Rights::is_complete).
    pub fn parse_complete(text: &str) -> Result<Rights, InvalidRights> {
        let rights: Rights = text.parse()?;
        if rights.is_complete() { Ok(rights) } else { Err(InvalidRights::Incomplete) }
    }

    /// Parses a list in which `list`, `read`, `write` and `all` mean only the current state.
    ///
    /// # Errors
    /// A word is unknown.
    pub fn parse_narrowly(text: &str) -> Result<Rights, InvalidRights> {
        let narrow = |rights: Rights| match rights & Rights::CURRENT {
            Rights::NONE => rights,
            current => current,
        };
        text.split(',').map(|word| word.parse().map(narrow)).collect()
    }

    /// Returns the stored form. It omits a right that lacks one that it depends on.
    ///
    /// The low four bits are [`Right::MAIN`]. Each high bit marks a difference from the broad form,
    /// so a byte of level 4 keeps its meaning, and a client of that level reads the low bits correctly.
    #[must_use]
    pub fn to_byte(self) -> u8 {
        let rights = self.revoke(Rights::NONE);
        let differences = rights.0 ^ rights.broadened().0;
        let bit = |right: Right, place: u8| u8::from(Rights(differences).has(right)) << place;

        // `Add` can differ only without `Write`, and `WriteHistory` only with it.
        (rights.0 & 0x0F) as u8
            | bit(Right::ListHistory, 4)
            | bit(Right::ReadHistory, 5)
            | bit(Right::Lock, 6)
            | bit(Right::Add, 7)
            | bit(Right::WriteHistory, 7)
    }

    /// Reverses [`Rights::to_byte`]. Each byte stands for another set.
    #[must_use]
    pub fn from_byte(byte: u8) -> Rights {
        let broad = Rights(u16::from(byte & 0x0F)).broadened();
        let last = if broad.has(Right::Write) { Right::WriteHistory } else { Right::Add };
        let high_bits = (4..8).zip([Right::ListHistory, Right::ReadHistory, Right::Lock, last]);
        let differences: Rights = high_bits
            .filter(|(place, _)| byte & (1 << place) != 0)
            .map(|(_, right)| Rights::from(right))
            .collect();
        Rights(broad.0 ^ differences.0)
    }
}

/// The encoding of [`Rights`].
#[derive(Serialize, Deserialize)]
#[serde(rename = "Rights")]
struct RightsByte(u8);

impl Serialize for Rights {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        RightsByte(self.to_byte()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Rights {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Rights, D::Error> {
        RightsByte::deserialize(deserializer).map(|RightsByte(byte)| Rights::from_byte(byte))
    }
}

/// The encoding of rights that are taken away, together with those that depend on them.
///
/// Such a set can be `WriteHistory` alone, which has no byte. But the rights that remain always have
/// one. That byte is stored with its low bits inverted, so broad rights have their usual encoding.
pub mod withdrawal {
    use super::{Rights, RightsByte};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// Encodes the removed rights.
    #[must_use]
    pub fn to_byte(removed: Rights) -> u8 {
        Rights::ALL.without(removed).to_byte() ^ 0x0F
    }

    /// Decodes the removed rights.
    #[must_use]
    pub fn from_byte(byte: u8) -> Rights {
        Rights::ALL.without(Rights::from_byte(byte ^ 0x0F))
    }

    /// Writes the value.
    ///
    /// # Errors
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(removed: &Rights, serializer: S) -> Result<S::Ok, S::Error> {
        RightsByte(to_byte(*removed)).serialize(serializer)
    }

    /// Reads the value.
    ///
    /// # Errors
    /// Those of the deserializer.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Rights, D::Error> {
        RightsByte::deserialize(deserializer).map(|RightsByte(byte)| from_byte(byte))
    }
}

/// Sorts by the stored form, on which the results of log entries depend.
impl Ord for Rights {
    fn cmp(&self, other: &Rights) -> Ordering {
        (self.to_byte(), self.0).cmp(&(other.to_byte(), other.0))
    }
}

impl PartialOrd for Rights {
    fn partial_cmp(&self, other: &Rights) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl From<Right> for Rights {
    fn from(right: Right) -> Rights {
        Rights::of(&[right])
    }
}

impl FromIterator<Rights> for Rights {
    fn from_iter<I: IntoIterator<Item = Rights>>(sets: I) -> Rights {
        sets.into_iter().fold(Rights::NONE, BitOr::bitor)
    }
}

impl BitOr for Rights {
    type Output = Rights;

    fn bitor(self, other: Rights) -> Rights {
        Rights(self.0 | other.0)
    }
}

impl BitOr for Right {
    type Output = Rights;

    fn bitor(self, other: Right) -> Rights {
        Rights::of(&[self, other])
    }
}

impl BitAnd for Rights {
    type Output = Rights;

    fn bitand(self, other: Rights) -> Rights {
        Rights(self.0 & other.0)
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() { f.pad("none") } else { f.pad(&self.words().join(",")) }
    }
}

impl fmt::Debug for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The error for a string that is not a list of rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRights {
    /// A word names no right.
    #[error(
        "expected all, or any of list, read, write, add, lock and manage, separated by commas; \
         list, read and write can end in -current or -history"
    )]
    UnknownWord,
    /// A right lacks one that it depends on.
    #[error("write-history needs write-current")]
    Incomplete,
}

impl FromStr for Rights {
    type Err = InvalidRights;

    fn from_str(text: &str) -> Result<Rights, InvalidRights> {
        let parse_word = |word| {
            let mut words = WORDS.into_iter().chain([("all", Rights::ALL)]);
            words
                .find(|(name, _)| *name == word)
                .map(|(_, rights)| rights)
                .ok_or(InvalidRights::UnknownWord)
        };
        text.split(',').map(parse_word).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_sets() -> impl Iterator<Item = Rights> {
        (0..=Rights::ALL.0).map(Rights)
    }

    #[test]
    fn each_set_that_can_be_granted_has_its_own_byte_and_its_own_words() {
        let sets = Vec::from_iter(all_sets().filter(|rights| rights.is_complete()));

        assert_eq!(sets.len(), 256);
        for rights in sets {
            assert_eq!(Rights::from_byte(rights.to_byte()), rights);
            assert!(rights.is_empty() || rights.to_string().parse() == Ok(rights), "{rights:?}");
        }
    }

    #[test]
    fn a_byte_of_level_4_means_the_broad_rights_and_the_low_bits_mean_the_main_rights() {
        for byte in 0..=u8::MAX {
            for rights in [Rights::from_byte(byte), withdrawal::from_byte(byte)] {
                assert_eq!(rights.is_broad(), byte < 16);
                assert_eq!(rights.broadened(), Rights::from_byte(byte & 0x0F));
            }
            assert_eq!(withdrawal::to_byte(withdrawal::from_byte(byte)), byte);
        }
        assert_eq!(Rights::from_byte(0b0110).to_string(), "read,write");
    }

    #[test]
    fn a_stored_withdrawal_takes_the_same_rights_away() {
        for removed in all_sets() {
            let stored = withdrawal::from_byte(withdrawal::to_byte(removed));
            for granted in (0..=u8::MAX).map(Rights::from_byte) {
                assert_eq!(granted.without(stored), granted.revoke(removed));
            }
        }
    }

    #[test]
    fn rights_are_written_as_a_list() {
        assert_eq!("write,list".parse(), Ok(Right::List.broad() | Right::Write.broad()));
        assert_eq!("all".parse::<Rights>().unwrap().to_string(), "list,read,write,manage");
        assert_eq!(
            ["", "read,", "rw", "none"].map(str::parse::<Rights>),
            [Err(InvalidRights::UnknownWord); 4]
        );
    }

    #[test]
    fn only_rights_on_history_and_manage_count_on_history() {
        let on_history = |text: &str| text.parse::<Rights>().unwrap().on_history().to_string();

        assert_eq!(on_history("list-current,read-current,write-current,lock"), "none");
        assert_eq!(on_history("list-current,read-history,manage"), "read,manage");
        assert_eq!(on_history("all"), "list,read,write,manage");
    }

    #[test]
    fn a_narrow_list_has_history_and_lock_only_where_it_names_them() {
        let parse = |text| Rights::parse_narrowly(text).unwrap().to_string();

        assert_eq!(parse("read,write"), "read-current,write-current");
        assert_eq!(parse("read,read-history,add,lock"), "read,add,lock");
    }
}
