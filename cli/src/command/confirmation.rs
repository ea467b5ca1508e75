//! Asks the user before a command destroys data.

use crate::view::output::note;
use dfs_client::failure::Failure;
use dfs_transport::world::World;
use std::io::{self, IsTerminal, Write};

/// Fails if the command needs a confirmation, but standard input is not a terminal.
pub fn check_can_confirm(is_confirmed: bool) -> Result<(), Failure> {
    if is_confirmed { Ok(()) } else { check_can_ask() }
}

/// Fails if standard input is not a terminal, so that nobody can confirm.
pub fn check_can_ask() -> Result<(), Failure> {
    if io::stdin().is_terminal() {
        return Ok(());
    }

    Err(Failure::usage("cannot ask for confirmation: standard input is not a terminal")
        .hint("use --yes to continue without confirmation"))
}

/// Asks the user a yes-or-no question on the terminal, without blocking other tasks.
pub async fn confirmed(world: &World, question: String) -> Result<bool, Failure> {
    let ask = move || ask(&question, |answer| io::stdin().read_line(answer));
    let answer = world.scope.blocking(ask).await.map_err(|_| Failure::interrupted())?;
    answer.map_err(|cause| Failure::usage(format_args!("cannot read the answer: {cause}")))
}

/// Asks about `shown`, and asks again while the command would then affect something else.
///
/// After each yes, `find_change` looks again. It returns the new state if the answer does not
/// cover it.
pub async fn confirmed_as_shown<T>(
    world: &World,
    shown: T,
    question: impl Fn(&T) -> String,
    find_change: impl AsyncFn(&T) -> Result<Option<T>, Failure>,
) -> Result<bool, Failure> {
    ask_until_current(shown, async |shown| confirmed(world, question(shown)).await, find_change)
        .await
}

/// Implements [`confirmed_as_shown`].
async fn ask_until_current<T>(
    mut shown: T,
    ask_user: impl AsyncFn(&T) -> Result<bool, Failure>,
    find_change: impl AsyncFn(&T) -> Result<Option<T>, Failure>,
) -> Result<bool, Failure> {
    while ask_user(&shown).await? {
        let Some(current) = find_change(&shown).await? else { return Ok(true) };
        note("the files changed while the command waited for your answer");
        shown = current;
    }
    Ok(false)
}

/// Prints a question, waits for the answer, and returns true if it is yes.
fn ask(
    question: &str,
    read_line: impl FnOnce(&mut String) -> io::Result<usize>,
) -> io::Result<bool> {
    // Unlock standard error before waiting, so that another task can report an interruption.
    {
        let mut terminal = io::stderr().lock();
        terminal.write_all(question.as_bytes()).and_then(|()| terminal.flush())?;
    }

    let mut answer = String::new();
    read_line(&mut answer).map(|_| is_yes(&answer))
}

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Duration;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test outside of any node")]
    fn others_can_write_to_standard_error_while_the_answer_is_awaited() {
        // In place of reading the answer, wait for another thread to lock standard error.
        let answered = ask("", |answer| {
            let (sender, written) = mpsc::channel();
            std::thread::spawn(move || sender.send(io::stderr().lock().flush().is_ok()));
            answer.push('y');
            written.recv_timeout(Duration::from_secs(10)).map(usize::from).map_err(io::Error::other)
        });

        assert!(answered.unwrap());
    }

    #[tokio::test]
    async fn a_yes_covers_only_the_files_that_were_shown() {
        // There is one file at the first question, and there are two afterwards.
        let find_change = async |shown: &u64| Ok((*shown != 2).then_some(2));

        let accepts_one = async |files: &u64| Ok(*files == 1);
        assert_eq!(ask_until_current(1, accepts_one, find_change).await, Ok(false));
        assert_eq!(ask_until_current(1, async |_| Ok(true), find_change).await, Ok(true));
    }

    #[test]
    fn only_a_clear_yes_is_a_yes() {
        assert!(["y\n", "Y", " yes\n", "YES"].into_iter().all(is_yes));
        assert!(!["", "\n", "n", "no", "yes please", "yy"].into_iter().any(is_yes));
    }
}
