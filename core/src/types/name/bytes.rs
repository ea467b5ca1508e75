//! Raw name bytes, and their escaped form for terminals, logs and JSON.

use crate::format::encoding;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ffi::{OsStr, OsString};
use std::fmt::{self, Write};
use std::ops::Deref;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// The length of an escape sequence, `\xNN`.
const ESCAPE_BYTES: usize = 4;

/// An unvalidated name, component, prefix or listing cursor. It need not be UTF-8.
///
/// For display, some bytes are escaped as `\xNN`: invalid UTF-8, [invisible](is_invisible)
/// characters, and a backslash that would look like the start of an escape. So the text is safe for
/// a terminal or a web page, and [`NameBytes::from_escaped`] recovers the bytes. JSON uses the same
/// escapes, but of the invisible characters only for control characters.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NameBytes(Vec<u8>);

impl NameBytes {
    /// Concatenates byte strings without a separator.
    #[must_use]
    pub fn concat(pieces: &[&[u8]]) -> NameBytes {
        NameBytes(pieces.concat())
    }

    /// Parses the escaped form that `Display` produces.
    #[must_use]
    pub fn from_escaped(text: &str) -> NameBytes {
        let mut bytes = Vec::with_capacity(text.len());
        let mut rest = text.as_bytes();

        while let Some(first) = rest.first() {
            if let Some(byte) = escape_at(rest) {
                bytes.push(byte);
                rest = &rest[ESCAPE_BYTES..];
            } else {
                bytes.push(*first);
                rest = &rest[1..];
            }
        }

        NameBytes(bytes)
    }

    /// Returns the name for display, with `/` in place of the root's empty name.
    #[must_use]
    pub fn or_root(&self) -> NameBytes {
        if self.is_empty() { "/".into() } else { self.clone() }
    }

    /// Returns the bytes without trailing slashes.
    #[must_use]
    pub fn without_slash(&self) -> &[u8] {
        let length = self.0.iter().rposition(|byte| *byte != b'/').map_or(0, |last| last + 1);
        &self.0[..length]
    }

    /// Returns the escaped form that programs read, as in JSON.
    #[must_use]
    pub fn to_json_text(&self) -> String {
        self.escaped(char::is_control)
    }

    /// Returns the text with `\xNN` for invalid UTF-8 and the characters that `is_unsafe` selects.
    fn escaped(&self, is_unsafe: fn(char) -> bool) -> String {
        let escape = |text: &mut String, bytes: &[u8]| {
            for byte in bytes {
                let _ = write!(text, "\\x{byte:02x}");
            }
        };
        let mut text = String::with_capacity(self.0.len());

        for chunk in self.0.utf8_chunks() {
            for (offset, character) in chunk.valid().char_indices() {
                let rest = &chunk.valid().as_bytes()[offset..];
                // Escape a backslash only if it would be read back as the start of an escape.
                if is_unsafe(character) || escape_at(rest).is_some() {
                    escape(&mut text, &rest[..character.len_utf8()]);
                } else {
                    text.push(character);
                }
            }
            escape(&mut text, chunk.invalid());
        }

        text
    }
}

/// Returns true if a character has no glyph, or changes how the text around it is laid out.
///
/// These are Unicode's categories Cc, Cf, Zl and Zp, and its `Default_Ignorable_Code_Point`s. The
/// exceptions are U+FE0E and U+FE0F, which follow many emoji and only choose their style.
#[must_use]
pub fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(
            u32::from(character),
            0xad | 0x34f | 0x600..=0x605 | 0x61c | 0x6dd | 0x70f | 0x890..=0x891 | 0x8e2
                | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f | 0x200b..=0x200f
                | 0x2028..=0x202e | 0x2060..=0x206f | 0x3164 | 0xfe00..=0xfe0d | 0xfeff | 0xffa0
                | 0xfff0..=0xfffb | 0x1_10bd | 0x1_10cd | 0x1_3430..=0x1_343f
                | 0x1_bca0..=0x1_bca3 | 0x1_d173..=0x1_d17a | 0xe_0000..=0xe_0fff
        )
}

/// Decodes the `\xNN` escape at the start of `text`, if there is one.
fn escape_at(text: &[u8]) -> Option<u8> {
    let [b'\\', b'x', high, low, ..] = *text else { return None };
    u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
}

impl fmt::Display for NameBytes {
    /// Writes the name, with invisible characters and invalid UTF-8 escaped as `\xNN`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.escaped(is_invisible))
    }
}

impl fmt::Debug for NameBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

impl Deref for NameBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl PartialEq<&str> for NameBytes {
    fn eq(&self, text: &&str) -> bool {
        self.0 == text.as_bytes()
    }
}

/// Implements `From` for each source type, given a function that converts it to bytes.
macro_rules! made_from {
    ($($source:ty: $bytes:expr;)+) => {$(
        impl From<$source> for NameBytes {
            fn from(source: $source) -> NameBytes {
                NameBytes($bytes(source))
            }
        }
    )+};
}

made_from! {
    Vec<u8>: std::convert::identity;
    &[u8]: <[u8]>::to_vec;
    String: String::into_bytes;
    &String: |text: &String| text.as_bytes().to_vec();
    &str: Vec::from;
    OsString: OsString::into_vec;
    &OsStr: |name: &OsStr| name.as_bytes().to_vec();
    &Path: |path: &Path| path.as_os_str().as_bytes().to_vec();
    &PathBuf: |path: &PathBuf| path.as_os_str().as_bytes().to_vec();
    PathBuf: |path: PathBuf| path.into_os_string().into_vec();
    &NameBytes: |name: &NameBytes| name.0.clone();
}

impl Serialize for NameBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&self.to_json_text())
        } else {
            serializer.serialize_bytes(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for NameBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<NameBytes, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer).map(|text| NameBytes::from_escaped(&text))
        } else {
            encoding::bytes::deserialize(deserializer).map(NameBytes)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_what_is_unsafe_or_ambiguous_is_escaped() {
        // Each row has a name and its displayed form. A backslash is escaped only if `x` and two
        // hexadecimal digits follow it.
        for (bytes, text) in [
            ("café/b…".as_bytes(), "café/b…"),
            (b"caf\xe9", r"caf\xe9"),
            (b"a\nb\x1b[2J", r"a\x0ab\x1b[2J"),
            ("\u{9b}".as_bytes(), r"\xc2\x9b"),
            ("a\u{202e}b\u{200b}".as_bytes(), r"a\xe2\x80\xaeb\xe2\x80\x8b"),
            ("\u{2066}\u{61c}\u{e0041}".as_bytes(), r"\xe2\x81\xa6\xd8\x9c\xf3\xa0\x81\x81"),
            ("שלום ❤\u{fe0f}".as_bytes(), "שלום ❤\u{fe0f}"),
            (br"C:\xerox\x4", r"C:\xerox\x4"),
            (br"caf\xe9", r"caf\x5cxe9"),
        ] {
            assert_eq!(NameBytes::from(bytes).to_string(), text);
        }
    }

    #[test]
    fn json_keeps_direction_marks_and_escapes_control_characters() {
        let json = serde_json::to_value(NameBytes::from("a\u{202e}\n")).unwrap();
        assert_eq!(json, "a\u{202e}\\x0a");
    }

    proptest! {
        #[test]
        fn the_text_is_lossless(bytes in prop::collection::vec(prop::sample::select(b"\\x5cE\n\xc3\xa9\xff\xe2\x80\xae".to_vec()), 0..12)) {
            let name = NameBytes::from(bytes);
            prop_assert!(!name.to_string().chars().any(is_invisible));
            prop_assert_eq!(&NameBytes::from_escaped(&name.to_string()), &name);
            prop_assert_eq!(postcard::from_bytes::<NameBytes>(&postcard::to_vec(&name).unwrap()).unwrap(), name);
        }
    }
}
