//! Fields that a later format level added to a reply, a stored result or a record.
//!
//! Postcard has no tags, so a reader must know which fields the bytes contain. A value is therefore
//! encoded *at a level*, and that level is stored or sent with it: in the frame of a reply, and as
//! the version of a record. The Kafka protocol gives its fields versions in the same way.
//!
//! Serde passes no context to a field, so [`at_level`] keeps the level in a thread-local variable
//! while it runs. Outside of it, values have the form of the base level. Requests and commands
//! have no added fields.

use super::FormatLevel;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cell::Cell;
use std::ops::{Deref, DerefMut};

/// A field that was added in format level `LEVEL`.
///
/// Below that level it takes no bytes, and decodes as the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Added<const LEVEL: u16, T>(pub T);

/// The empty placeholder that is encoded for an added field below its level.
#[derive(Serialize, Deserialize)]
struct AbsentField;

/// The state of the innermost [`at_level`] call on this thread.
#[derive(Clone, Copy)]
struct Levels {
    /// Fields up to this level are present.
    allowed: FormatLevel,
    /// The highest level of a field that was present so far.
    used: FormatLevel,
}

thread_local! {
    static LEVELS: Cell<Levels> = const { Cell::new(Levels { allowed: FormatLevel::BASE, used: FormatLevel::BASE }) };
}

/// Restores the previous value of `LEVELS` when dropped, even during a panic.
struct Restore(Levels);

impl Drop for Restore {
    fn drop(&mut self) {
        LEVELS.set(self.0);
    }
}

/// Runs `code`, during which encoding and decoding include all fields up to `level`.
///
/// Returns its result, and the highest level of any field that it actually encoded or decoded.
pub fn at_level<T>(level: FormatLevel, code: impl FnOnce() -> T) -> (T, FormatLevel) {
    // The guard restores the thread's previous levels on return.
    let _outer = Restore(LEVELS.replace(Levels { allowed: level, used: FormatLevel::BASE }));
    (code(), LEVELS.get().used)
}

/// Returns true if fields of `level` are included, and if so records the level as used.
fn is_present(level: FormatLevel) -> bool {
    let Levels { allowed, used } = LEVELS.get();
    if level <= allowed {
        LEVELS.set(Levels { allowed, used: used.max(level) });
    }
    level <= allowed
}

impl<const LEVEL: u16, T: Serialize> Serialize for Added<LEVEL, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Text formats always include the field. The binary format omits it below format level
        // `LEVEL`.
        if serializer.is_human_readable() || is_present(FormatLevel(LEVEL)) {
            self.0.serialize(serializer)
        } else {
            AbsentField.serialize(serializer)
        }
    }
}

impl<'de, const LEVEL: u16, T: Deserialize<'de> + Default> Deserialize<'de> for Added<LEVEL, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Below format level `LEVEL`, the binary format omits the field, so it gets its default.
        if deserializer.is_human_readable() || is_present(FormatLevel(LEVEL)) {
            T::deserialize(deserializer).map(Added)
        } else {
            AbsentField::deserialize(deserializer).map(|AbsentField| Added::default())
        }
    }
}

impl<const LEVEL: u16, T> From<T> for Added<LEVEL, T> {
    fn from(value: T) -> Self {
        Added(value)
    }
}

impl<const LEVEL: u16, T> Deref for Added<LEVEL, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<const LEVEL: u16, T> DerefMut for Added<LEVEL, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::encoding::{decode, decode_at, encode, encode_at};

    const BASE: u16 = FormatLevel::BASE.0;

    #[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
    struct Grown(u8, Added<{ BASE + 1 }, u8>, Added<{ BASE + 3 }, u8>);

    /// Encoding at a format level includes only the fields added up to it, even in nested values.
    #[test]
    fn each_level_has_the_fields_up_to_it_also_inside_of_other_values() {
        let page = (vec![Grown(1, Added(2), Added(4)); 2], 9_u8);
        // Each case is (requested level, lowest level with the same bytes, bytes of one `Grown`).
        // Levels count from `BASE`.
        // The encoding of `page` is the vector's length, both items, and the 9.
        for (level, expected_lowest, item_bytes) in
            [(0, 0, &[1][..]), (1, 1, &[1, 2]), (2, 1, &[1, 2]), (3, 3, &[1, 2, 4])]
        {
            let (bytes, lowest) = encode_at(FormatLevel(BASE + level), &page);
            assert_eq!(
                (&bytes, lowest),
                (
                    &[&[2], item_bytes, item_bytes, &[9]].concat(),
                    FormatLevel(BASE + expected_lowest)
                )
            );
            let field = |index: usize| item_bytes.get(index).copied().unwrap_or_default();
            assert_eq!(
                decode_at(lowest, &bytes),
                Ok((vec![Grown(1, field(1).into(), field(2).into()); 2], 9_u8))
            );
        }

        assert_eq!(
            decode(&encode(&page)),
            Ok((vec![(1_u8,); 2], 9_u8)),
            "the type without the fields reads the base level"
        );
    }
}
