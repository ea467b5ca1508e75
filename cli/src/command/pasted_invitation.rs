//! Finds an invitation in a command's arguments, so that no error message leaks its secret.
//!
//! Mail programs and terminals break long lines. The shell then passes an invitation as several
//! arguments.

use dfs_client::{InvalidInvitation, Invitation};
use std::ffi::OsString;

/// Maximum number of pieces into which an invitation may be broken.
const PIECES_MAX: usize = 128;
/// Minimum length of a text that is redacted. Every complete invitation is longer.
const LENGTH_MIN: usize = 256;
/// Minimum length of an invitation's fragment that is redacted.
///
/// A shorter piece may be an option, and reveals less than half of a key.
const SECRET_LENGTH_MIN: usize = 20;

/// Returns true if `text` starts like an invitation, even if it is incomplete or damaged.
fn starts_invitation(text: &str) -> bool {
    // `Other` means that the text is not an invitation at all.
    text.parse::<Invitation>() != Err(InvalidInvitation::Other)
}

/// Joins consecutive arguments that together form an invitation into one argument.
///
/// An invitation is a long token, which mail programs and terminals may break into pieces.
pub fn join_pieces(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let Some(first) =
        arguments.iter().position(|argument| starts_invitation(&argument.to_string_lossy()))
    else {
        return arguments;
    };

    // Append pieces until the text parses: the checksum only matches after the last piece.
    let mut text = String::new();
    let extra_pieces = arguments[first..].iter().take(PIECES_MAX).position(|piece| {
        text += &piece.to_string_lossy();
        text.parse::<Invitation>().is_ok()
    });

    if let Some(extra_pieces) = extra_pieces {
        arguments.drain(first..first + extra_pieces);
        arguments[first] = text.into();
    }
    arguments
}

/// Redacts from `text` any secret invitation that was passed on this process's command line.
pub fn hide(text: &str) -> String {
    let line = std::env::args_os().skip(1).collect::<Vec<_>>().join(" ".as_ref());
    redact(&line.to_string_lossy(), text)
}

/// Redacts from `text` the pieces of an invitation that is in `command_line`.
fn redact(command_line: &str, text: &str) -> String {
    // Line breaks may have split the invitation, so treat each long word from its start on as a
    // piece of it.
    let words = command_line
        .split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
    let words = words
        .skip_while(|word| !starts_invitation(word))
        .filter(|word| word.len() >= SECRET_LENGTH_MIN);
    let pieces: Vec<&str> = words.take(PIECES_MAX).collect();

    // Such a short text is no invitation, but perhaps a file name with the same prefix.
    if pieces.concat().len() < LENGTH_MIN {
        return text.to_owned();
    }

    let mut redacted_text = text.to_owned();
    for piece in pieces {
        redacted_text = redacted_text.replace(piece, "[invitation]");
    }
    redacted_text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A short file name with the invitation prefix `dfs1-` is not redacted, but a long token is.
    #[test]
    fn a_name_that_only_begins_like_an_invitation_stays() {
        let name = "dfs1-backup-of-the-second-disk";
        // `redact` takes the command line, and the message from which to remove secrets.
        assert_eq!(redact(&format!("rm {name}"), name), name);
        assert_eq!(join_pieces(vec![name.into(), "b".into()]), [name, "b"]);

        let rest = "x".repeat(300);
        assert_eq!(
            redact(&format!("join --name=dfs1-a {rest}"), &format!("'{rest}'")),
            "'[invitation]'"
        );
    }
}
