//! Shows commands for the user to copy.

use super::tone::Icon;
use maud::{Markup, html};
use std::fmt::Write;

/// Shows a command with a button that copies it. Names in it must be [`quoted`].
pub fn command(line: &str) -> Markup {
    html! {
        span.command {
            code { (line) } button type="button" aria-label="Copy the command" { (Icon::COPY) (Icon::DONE) }
        }
    }
}

/// Shows commands, each after its purpose.
pub fn actions<'a>(actions: impl IntoIterator<Item = (&'a str, String)>) -> Markup {
    html! { ul.actions { @for (purpose, line) in actions { li { span { (purpose) } (command(&line)) } } } }
}

/// Shows a message of `dfs-cli` with a capital letter, and what it has in backticks as commands.
///
/// The message must not contain names of files, because their authors could then suggest commands.
pub fn advice(message: &str) -> Markup {
    html! {
        @for (place, part) in capitalised(message).split('`').enumerate() {
            @if place % 2 == 0 { (part) }
            @else if part.starts_with("dfs-cli ") { (command(part)) }
            @else { code { (part) } }
        }
    }
}

/// Begins a text with a capital letter, unless its first word is a name, such as `storage-1` or `repair_share`.
pub fn capitalised(text: &str) -> String {
    let is_name = text.split(' ').next().is_some_and(|word| word.contains(['-', '_']));
    match text.split_at_checked(1) {
        Some((first, rest)) if !is_name => first.to_uppercase() + rest,
        _ => text.to_owned(),
    }
}

/// Formats an option with a name as its value. The shell passes the name unchanged, whatever its bytes.
pub fn option(key: &str, name: &[u8]) -> String {
    format!("--{key}{}{}", if name.starts_with(b"-") { '=' } else { ' ' }, quoted(name))
}

/// Quotes bytes for the shell: POSIX.1-2024, sections 2.2.2 and 2.2.4.
pub fn quoted(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./@:+,".contains(byte);
    // Other characters may be invisible, or change the direction of the text.
    let is_visible = |letter: char| letter == ' ' || letter.is_ascii_graphic() || letter.is_alphanumeric();
    match std::str::from_utf8(bytes) {
        Ok(text) if bytes.iter().all(is_plain) => text.to_owned(),
        Ok(text) if text.chars().all(is_visible) && !text.contains(['\'', '\\']) => format!("'{text}'"),
        _ => {
            let escaped = bytes.iter().fold(String::new(), |mut text, byte| {
                let _ = if is_plain(byte) { text.write_char((*byte).into()) } else { write!(text, "\\{byte:03o}") };
                text
            });
            format!("$'{escaped}'")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_passes_every_name_unchanged() {
        for name in [&b"a/b.c"[..], b"a b;$(id)`id`!*", b"it's \\", b"caf\xe9\n7", "größe\u{202e}".as_bytes(), b"~"] {
            let script = format!("printf %s {}", quoted(name));
            assert_eq!(std::process::Command::new("bash").args(["-c", &script]).output().unwrap().stdout, name);
        }
        assert_eq!([option("name", b"a b"), option("name", b"-rf")], ["--name 'a b'", "--name=-rf"]);
    }
}
