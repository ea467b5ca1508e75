//! Shows commands for the user to copy.

use super::tone::Icon;
use maud::{Html, html};
use std::fmt::Write;

/// Shows a command with a button that copies it. Names in it must be [`quoted`].
pub fn command(line: &str) -> Html {
    copyable("the command", line)
}

/// Shows any text with a button that copies it. `label` names it for screen readers.
pub fn copyable(label: &str, text: &str) -> Html {
    html! {
        span.command {
            code { (text) } button type="button" aria-label={ "Copy " (label) } { (Icon::COPY) (Icon::DONE) }
        }
    }
}

/// Formats a path in the cluster as an argument that no command mistakes for an option.
pub fn remote(path: &[u8]) -> String {
    quoted(&[b"dfs:/", path].concat())
}

/// Renders a list of commands, given as pairs of purpose and command line.
pub fn actions<'a>(actions: impl IntoIterator<Item = (&'a str, String)>) -> Html {
    html! { ul.actions { @for (purpose, line) in actions { li { span { (purpose) } (command(&line)) } } } }
}

/// Renders a `dfs-cli` message, capitalised, with its backtick spans as commands or code.
///
/// The message must not contain file names, because a crafted name could then suggest a command.
pub fn advice(message: &str) -> Html {
    // After splitting at backticks, the parts with even indexes are plain text.
    html! {
        @for (index, part) in capitalised(message).split('`').enumerate() {
            @if index % 2 == 0 { (part) }
            @else if part.starts_with("dfs-cli ") { (command(part)) }
            @else { code { (part) } }
        }
    }
}

/// Capitalises a text, unless it begins with an identifier such as `storage-1` or `repair_share`.
///
/// Do not pass errors or problem messages. They can begin with the name of a host, user or file,
/// which looks like any other word.
pub fn capitalised(text: &str) -> String {
    let is_name = text.split(' ').next().is_some_and(|word| word.contains(['-', '_']));
    match text.split_at_checked(1) {
        Some((first, rest)) if !is_name => first.to_uppercase() + rest,
        _ => text.to_owned(),
    }
}

/// Formats `--key NAME`, quoted so that a shell passes any name unchanged.
pub fn option(key: &str, name: &[u8]) -> String {
    // Attach a name that begins with a dash, or it would be parsed as another option.
    let separator = if name.starts_with(b"-") { '=' } else { ' ' };
    format!("--{key}{separator}{}", quoted(name))
}

/// Quotes bytes for the shell: POSIX.1-2024, sections 2.2.2 and 2.2.4.
pub fn quoted(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./@:+,".contains(byte);
    // Only these characters appear unescaped. Others may be invisible, or change the text's
    // direction.
    let is_visible =
        |letter: char| letter == ' ' || letter.is_ascii_graphic() || letter.is_alphanumeric();

    match std::str::from_utf8(bytes) {
        Ok(text) if bytes.iter().all(is_plain) => text.to_owned(),
        Ok(text) if text.chars().all(is_visible) && !text.contains(['\'', '\\']) => {
            format!("'{text}'")
        }
        // Fall back to `$'…'` with octal escapes.
        _ => {
            let mut text = String::new();
            for byte in bytes {
                if is_plain(byte) {
                    text.push(char::from(*byte));
                } else {
                    let _ = write!(text, "\\{byte:03o}");
                }
            }
            format!("$'{text}'")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_passes_every_name_unchanged() {
        for name in [
            &b"a/b.c"[..],
            b"a b;$(id)`id`!*",
            b"it's \\",
            b"caf\xe9\n7",
            "größe\u{202e}".as_bytes(),
            b"~",
        ] {
            let script = format!("printf %s {}", quoted(name));
            assert_eq!(
                std::process::Command::new("bash").args(["-c", &script]).output().unwrap().stdout,
                name
            );
        }

        assert_eq!(
            [option("name", b"a b"), option("name", b"-rf")],
            ["--name 'a b'", "--name=-rf"]
        );
    }
}
