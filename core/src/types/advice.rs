//! Advice for a user: a sentence, and the commands in it as values.
//!
//! A terminal or a log displays the whole sentence. The console reads its parts.
//!
//! Deliberately absent: a way to make a command from text. Names that others chose stay text.

use crate::types::shell_command::ShellCommand;
use std::cell::RefCell;
use std::fmt::{self, Display};

/// Creates [`Advice`], with the syntax of `format!`.
///
/// A literal argument is a command of `dfs-cli`, as in `advice!("see {}", "snapshot list")`, or
/// options for the command that the user has run, if it begins with a dash. Any other argument is a
/// [`ShellCommand`], further advice, or text. `{}` encloses a command in backticks, and `{:#}` does
/// not. A captured `{name}` is always text.
#[macro_export]
macro_rules! advice {
    (@part $words:literal) => { $crate::types::shell_command::ShellCommand::advised($words) };
    (@part $value:expr) => { $value };
    ($text:literal $(, $part:expr)* $(,)?) => {{
        let writer = $crate::types::advice::AdviceWriter::default();
        writer.write(format_args!($text $(, writer.slot($crate::advice!(@part $part)))*))
    }};
}

/// A sentence that says what to do. See [`advice!`](crate::advice!).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advice(Vec<AdvicePart>);

/// A part of [`Advice`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdvicePart {
    /// The words between two commands.
    Text(String),
    /// A command or options, displayed in backticks.
    Command(ShellCommand),
    /// A command or options, displayed without backticks.
    Bare(ShellCommand),
}

impl Advice {
    /// Returns the parts, in the order of the sentence.
    #[must_use]
    pub fn parts(&self) -> &[AdvicePart] {
        &self.0
    }

    /// Returns true if this has options but no command, and so helps only on a command line.
    #[must_use]
    pub fn has_only_options(&self) -> bool {
        let commands = self.0.iter().filter_map(|part| match part {
            AdvicePart::Text(_) => None,
            AdvicePart::Command(command) | AdvicePart::Bare(command) => Some(command),
        });
        commands.map(ShellCommand::is_option).reduce(|all, next| all && next) == Some(true)
    }

    fn push(&mut self, part: AdvicePart) {
        match (self.0.last_mut(), part) {
            (Some(AdvicePart::Text(last)), AdvicePart::Text(text)) => last.push_str(&text),
            (_, part) => self.0.push(part),
        }
    }
}

impl Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|part| match part {
            AdvicePart::Text(text) => f.write_str(text),
            AdvicePart::Command(command) => write!(f, "`{command}`"),
            AdvicePart::Bare(command) => write!(f, "{command}"),
        })
    }
}

impl From<ShellCommand> for Advice {
    fn from(command: ShellCommand) -> Advice {
        Advice(vec![AdvicePart::Command(command)])
    }
}

impl From<String> for Advice {
    fn from(text: String) -> Advice {
        Advice(vec![AdvicePart::Text(text)])
    }
}

impl From<&str> for Advice {
    fn from(text: &str) -> Advice {
        text.to_owned().into()
    }
}

impl From<fmt::Arguments<'_>> for Advice {
    fn from(text: fmt::Arguments<'_>) -> Advice {
        text.to_string().into()
    }
}

/// Collects the parts while [`advice!`](crate::advice!) formats its sentence.
#[doc(hidden)]
#[derive(Default)]
pub struct AdviceWriter(RefCell<Advice>);

impl AdviceWriter {
    /// Returns an argument that appends its parts when it is formatted, and writes no text.
    pub fn slot(&self, value: impl Into<Advice>) -> impl Display {
        let Advice(parts) = value.into();
        fmt::from_fn(move |f| {
            for part in parts.clone() {
                self.0.borrow_mut().push(match part {
                    AdvicePart::Command(command) if f.alternate() => AdvicePart::Bare(command),
                    part => part,
                });
            }
            Ok(())
        })
    }

    /// Formats a sentence whose arguments are slots of this writer.
    pub fn write(&self, sentence: fmt::Arguments<'_>) -> Advice {
        fmt::write(&mut &*self, sentence).expect("formatting into memory cannot fail");
        self.0.take()
    }
}

impl fmt::Write for &AdviceWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.borrow_mut().push(AdvicePart::Text(text.to_owned()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_stay_values_in_nested_advice() {
        let name = "`a`";
        let drain = ShellCommand::dfs("drain").operand("a b");
        let advice = advice!("{name}: {}, or run: {:#}", advice!("see {}", "ls -l"), drain.clone());

        assert_eq!(advice.to_string(), "`a`: see `dfs-cli ls -l`, or run: dfs-cli drain 'a b'");
        assert_eq!(
            advice.parts(),
            [
                AdvicePart::Text("`a`: see ".to_owned()),
                AdvicePart::Command(ShellCommand::dfs("ls -l")),
                AdvicePart::Text(", or run: ".to_owned()),
                AdvicePart::Bare(drain),
            ]
        );
    }

    #[test]
    fn only_options_without_a_command_need_a_command_line() {
        let name = "a--b";

        assert!(advice!("use {:#}", "--force").has_only_options());
        assert!(!advice!("run {}, or use {:#}", "drain", "--force").has_only_options());
        assert!(!advice!("rename {name}").has_only_options());
    }
}
