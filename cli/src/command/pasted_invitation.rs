//! Finds an invitation in the arguments of any command, so that no error repeats it.
//!
//! Mail programs and terminals break long lines. The shell then passes an invitation as several arguments.

use dfs_client::{InvalidInvitation, Invitation};
use std::ffi::OsString;

/// The number of pieces that are looked at.
const PIECES_MAX: usize = 128;
/// An invitation is longer than this, and has no secret in its first characters.
const LENGTH_MIN: usize = 256;
/// A shorter piece may be an option. It has less than half of a key.
const SECRET_LENGTH_MIN: usize = 20;

fn begins_one(text: &str) -> bool {
    text.parse::<Invitation>() != Err(InvalidInvitation::Other)
}

/// Joins consecutive arguments that are a whole invitation. Its checksum shows where it ends.
pub fn join_pieces(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let Some(first) = arguments.iter().position(|argument| begins_one(&argument.to_string_lossy())) else {
        return arguments;
    };
    let mut text = String::new();
    let more = arguments[first..].iter().take(PIECES_MAX).position(|piece| {
        text += &piece.to_string_lossy();
        text.parse::<Invitation>().is_ok()
    });
    if let Some(more) = more {
        arguments.drain(first..first + more);
        arguments[first] = text.into();
    }
    arguments
}

/// Returns an error text without the pieces of an invitation in the arguments of this process, also of a damaged one.
pub fn hide(text: &str) -> String {
    let line = std::env::args_os().skip(1).collect::<Vec<_>>().join(" ".as_ref());
    hide_of(&line.to_string_lossy(), text)
}

fn hide_of(line: &str, text: &str) -> String {
    let words = line.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
    let words = words.skip_while(|word| !begins_one(word)).filter(|word| word.len() >= SECRET_LENGTH_MIN);
    let pieces: Vec<&str> = words.take(PIECES_MAX).collect();
    if pieces.concat().len() < LENGTH_MIN {
        return text.to_owned();
    }
    pieces.iter().fold(text.to_owned(), |text, piece| text.replace(piece, "[invitation]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_only_begins_like_an_invitation_stays() {
        let name = "dfs1-backup-of-the-second-disk";
        assert_eq!(hide_of(&format!("rm {name}"), name), name);
        assert_eq!(join_pieces(vec![name.into(), "b".into()]), [name, "b"]);
        let rest = "x".repeat(300);
        assert_eq!(hide_of(&format!("join --name=dfs1-a {rest}"), &format!("'{rest}'")), "'[invitation]'");
    }
}
