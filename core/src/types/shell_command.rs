//! Commands that are printed for a user to paste into a shell.
//!
//! Other users choose many of the names in such commands. A [`ShellCommand`] holds its arguments
//! as bytes and quotes them when it is displayed, so the program receives each one unchanged.
//!
//! Deliberately absent: a way to add text that is not quoted.

use crate::types::name::{NameBytes, is_invisible};
use std::fmt::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The name of the command-line program. No other string in the product has it, except help texts.
pub const PROGRAM: &str = "dfs-cli";

/// A program and its arguments.
///
/// Pass names and paths as they are, never as their displayed text, which contains escapes.
///
/// The displayed form is one line of visible characters without a backtick, so a message can
/// enclose it in backticks. The alternate form, `{:#}`, is for scripts. It leaves backticks and
/// backslashes in single quotes, which shells older than POSIX.1-2024 can read too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct ShellCommand {
    arguments: Vec<Argument>,
    /// The command that runs if this one succeeds.
    next: Option<Box<ShellCommand>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Argument {
    /// The program, a subcommand, an option or an option's value.
    Word(NameBytes),
    /// A positional argument, which the program must not take for an option.
    Operand(NameBytes),
}

impl ShellCommand {
    /// Starts a command with fixed words that spaces separate, such as `aws s3api copy-object`.
    pub fn new(words: &'static str) -> ShellCommand {
        ShellCommand::default().words(words)
    }

    /// Starts a `dfs-cli` command with fixed words, such as `nodes remove`.
    pub fn dfs(words: &'static str) -> ShellCommand {
        ShellCommand::new(PROGRAM).words(words)
    }

    /// Converts a literal argument of [`advice!`](crate::advice!).
    pub fn advised(words: &'static str) -> ShellCommand {
        if words.starts_with('-') { ShellCommand::new(words) } else { ShellCommand::dfs(words) }
    }

    /// Returns a lone option, for advice to add it to another command.
    pub fn of_option(key: &str, value: impl Into<NameBytes>) -> ShellCommand {
        ShellCommand::default().option(key, value)
    }

    /// Returns the command that sets an environment variable.
    pub fn export(variable: &'static str, value: impl Into<NameBytes>) -> ShellCommand {
        let assignment = NameBytes::concat(&[variable.as_bytes(), b"=", &value.into()]);
        ShellCommand::new("export").word(assignment)
    }

    /// Adds fixed subcommands or options that spaces separate, such as `--for 1h`.
    pub fn words(self, words: &'static str) -> ShellCommand {
        words.split_whitespace().fold(self, ShellCommand::word)
    }

    /// Adds an argument that may be an option, such as one from this process's command line.
    pub fn word(mut self, word: impl Into<NameBytes>) -> ShellCommand {
        self.arguments.push(Argument::Word(word.into()));
        self
    }

    /// Adds an option with a value. `key` includes its dashes.
    pub fn option(self, key: &str, value: impl Into<NameBytes>) -> ShellCommand {
        let value = value.into();

        // Attach a value that begins with a dash, or it would be parsed as another option.
        if value.starts_with(b"-") {
            self.word(NameBytes::concat(&[key.as_bytes(), b"=", &value]))
        } else {
            self.word(key).word(value)
        }
    }

    /// Adds an option if it has a value.
    pub fn optional(self, key: &str, value: Option<impl Into<NameBytes>>) -> ShellCommand {
        value.into_iter().fold(self, |command, value| command.option(key, value))
    }

    /// Adds a positional argument, such as a user's name or a placeholder.
    ///
    /// If one begins with a dash, all positional arguments move to the end, after `--`.
    pub fn operand(mut self, value: impl Into<NameBytes>) -> ShellCommand {
        self.arguments.push(Argument::Operand(value.into()));
        self
    }

    /// Adds a name in the cluster as a positional argument. The empty name is the root.
    pub fn path(self, name: impl Into<NameBytes>) -> ShellCommand {
        self.operand(unambiguous(&name.into()))
    }

    /// Adds an option whose value is a name in the cluster, and may begin with `dfs:`.
    pub fn path_option(self, key: &str, name: impl Into<NameBytes>) -> ShellCommand {
        self.option(key, unambiguous(&name.into()))
    }

    /// Adds a path on this machine as a positional argument.
    pub fn local_path(self, path: impl AsRef<Path>) -> ShellCommand {
        let path = path.as_ref().as_os_str().as_bytes();
        let is_ambiguous = path.starts_with(b"-") || path.contains(&b':');

        if is_ambiguous && !path.starts_with(b"/") && !path.starts_with(b"./") {
            self.operand(NameBytes::concat(&[b"./", path]))
        } else {
            self.operand(path)
        }
    }

    /// Appends a command with `&&`. Later arguments still belong to the first command.
    pub fn and_then(mut self, next: ShellCommand) -> ShellCommand {
        self.next = Some(Box::new(match self.next {
            Some(second) => second.and_then(next),
            None => next,
        }));
        self
    }

    /// Returns true if this is only a part of a command, and begins with an option.
    #[must_use]
    pub fn is_option(&self) -> bool {
        matches!(self.arguments.first(), Some(Argument::Word(word)) if word.starts_with(b"-"))
    }

    /// Returns the program and its arguments in the order in which they are displayed.
    fn ordered(&self) -> Vec<&[u8]> {
        let needs_separator = self.arguments.iter().any(
            |argument| matches!(argument, Argument::Operand(value) if value.starts_with(b"-")),
        );

        let mut words: Vec<&[u8]> = Vec::new();
        let mut tail: Vec<&[u8]> = if needs_separator { vec![b"--"] } else { Vec::new() };
        for argument in &self.arguments {
            match argument {
                Argument::Operand(value) if needs_separator => tail.push(value),
                Argument::Word(value) | Argument::Operand(value) => words.push(value),
            }
        }

        words.extend(tail);
        words
    }
}

impl fmt::Display for ShellCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, word) in self.ordered().into_iter().enumerate() {
            if index > 0 {
                f.write_char(' ')?;
            }
            quote(word, f)?;
        }

        let Some(next) = &self.next else { return Ok(()) };
        f.write_str(" && ")?;
        next.fmt(f)
    }
}

/// Adds `dfs:/` to a name that would be parsed as an option, or as `CLUSTER:PATH`.
fn unambiguous(name: &NameBytes) -> NameBytes {
    if name.starts_with(b"-") || name.contains(&b':') {
        NameBytes::concat(&[b"dfs:/", name])
    } else {
        name.or_root()
    }
}

/// Writes one word for a shell: POSIX.1-2024, sections 2.2.2 and 2.2.4.
fn quote(word: &[u8], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"+,-./:@_".contains(byte);
    let is_script = f.alternate();
    // Browsers and terminals may copy other kinds of white space as plain spaces.
    let needs_escape = |character: char| {
        is_invisible(character)
            || (character.is_whitespace() && character != ' ')
            || (matches!(character, '`' | '\\') && !is_script)
    };

    // Leave the `KEY=` of an option or a variable outside the quotes.
    let key_bytes = word.iter().take_while(|byte| is_plain(byte)).count();
    let has_key = key_bytes > 0 && word.get(key_bytes) == Some(&b'=');
    let (key, value) = word.split_at(if has_key { key_bytes + 1 } else { 0 });
    write!(f, "{}", key.escape_ascii())?;

    match str::from_utf8(value) {
        Ok(text) if !word.is_empty() && value.iter().all(is_plain) => f.write_str(text),
        Ok(text) if !text.contains(needs_escape) => write!(f, "'{}'", text.replace('\'', r"'\''")),
        // Use octal escapes, because some shells read more than two digits after `\x`.
        _ => {
            f.write_str("$'")?;
            for byte in value {
                if is_plain(byte) || *byte == b' ' {
                    f.write_char(char::from(*byte))?;
                } else {
                    write!(f, "\\{byte:03o}")?;
                }
            }
            f.write_char('\'')
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_that_a_shell_would_change_are_quoted() {
        for (word, text) in [
            (&b"a/b.c"[..], "a/b.c"),
            (b"", "''"),
            (b"~", "'~'"),
            (b"=ls", "'=ls'"),
            (b"Status=Enabled", "Status=Enabled"),
            (b"a=~", "a='~'"),
            ("größe $(id)".as_bytes(), "'größe $(id)'"),
            (b"it's", r"'it'\''s'"),
            (b"`id`", r"$'\140id\140'"),
            (b"caf\xe9\n7", r"$'caf\351\0127'"),
            ("a\u{202e}".as_bytes(), r"$'a\342\200\256'"),
        ] {
            assert_eq!(ShellCommand::default().word(word).to_string(), text);
        }
    }

    #[test]
    fn no_value_is_taken_for_an_option_or_a_cluster() {
        let grant = || ShellCommand::dfs("grant");
        for (command, text) in [
            (grant().path("a").option("--user", "-b"), "dfs-cli grant a --user=-b"),
            (grant().path("-a").path("b:c").path(""), "dfs-cli grant dfs:/-a dfs:/b:c /"),
            (grant().local_path("-").local_path("a:b"), "dfs-cli grant ./- ./a:b"),
            (grant().operand("a").operand("-b").words("--all"), "dfs-cli grant --all -- a -b"),
        ] {
            assert_eq!(command.to_string(), text);
        }
    }
}
