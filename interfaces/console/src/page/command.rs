//! Shows commands for the user to copy.

use super::tone::Icon;
use dfs_client::{Advice, AdvicePart, ShellCommand};
use maud::{Html, html};

/// Shows a command with a button that copies it.
pub fn command(command: &ShellCommand) -> Html {
    copyable("the command", &command.to_string())
}

/// Shows any text with a button that copies it. `label` names it for screen readers.
pub fn copyable(label: &str, text: &str) -> Html {
    html! {
        span.command {
            code { (text) } button type="button" aria-label={ "Copy " (label) } { (Icon::COPY) (Icon::DONE) }
        }
    }
}

/// Renders a list of commands, given as pairs of purpose and command line.
pub fn actions<'a>(actions: impl IntoIterator<Item = (&'a str, ShellCommand)>) -> Html {
    html! { ul.actions { @for (purpose, line) in actions { li { span { (purpose) } (command(&line)) } } } }
}

/// Renders advice, capitalised, with a button that copies each command.
pub fn advice(advice: &Advice) -> Html {
    html! {
        @for (index, part) in advice.parts().iter().enumerate() {
            @match part {
                AdvicePart::Text(text) if index == 0 => { (with_code(&capitalised(text))) }
                AdvicePart::Text(text) => { (with_code(text)) }
                AdvicePart::Command(line) if line.is_option() => { code { (line.to_string()) } }
                AdvicePart::Command(line) => { (command(line)) }
                AdvicePart::Bare(line) => { (line.to_string()) }
            }
        }
    }
}

/// Renders a text whose backticks enclose code, such as the name of a setting.
fn with_code(text: &str) -> Html {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 0 { (part) } @else { code { (part) } }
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
