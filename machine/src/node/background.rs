//! The background tasks that belong to a server's process, and not to one of its actors. They
//! restart after a panic.

use dfs_client::advice;
use dfs_client::failure::Failure;
use dfs_core::types::task::TaskName;
use dfs_nodes::fault::NodeFault;
use dfs_nodes::logging::Repeats;
use dfs_transport::world::{OwnedTask, Scope};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;

/// Starts a task that logs how often suppressed duplicate log lines occurred.
pub fn report_repeats(scope: &Scope, repeats: Repeats) -> OwnedTask<()> {
    scope.spawn_restartable(TaskName::LogRepeats, move || repeats.clone().report())
}

/// At each SIGUSR1, injects the fault whose number is in the file `path`.
///
/// Clears the current fault if the file has no valid number.
pub(super) fn inject_faults_on_signal(
    scope: &Scope,
    path: PathBuf,
    set_fault: impl Fn(Option<NodeFault>) + Clone + Send + 'static,
) -> Result<OwnedTask<()>, Failure> {
    // Listen outside the task, so that a signal during a restart is not lost.
    let signals = signal(SignalKind::user_defined1())
        .map_err(|cause| Failure::other(format_args!("cannot handle signals: {cause}")))?;
    let signals = Arc::new(Mutex::new(signals));

    Ok(scope.spawn_restartable(TaskName::ChaosFaults, move || {
        let signals = signals.clone();
        let path = path.clone();
        let set_fault = set_fault.clone();

        async move {
            loop {
                signals.lock().await.recv().await;

                // The file holds the fault's number as a single byte.
                let number = std::fs::read(&path).unwrap_or_default();
                let fault = NodeFault::ALL.into_iter().find(|fault| number == [*fault as u8]);
                tracing::warn!(
                    ?fault,
                    "{}",
                    advice!("{} changed the injected fault on this node", "chaos")
                );
                set_fault(fault);
            }
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_transport::world::World;
    use rustix::process::{Signal, getpid, kill_process};
    use std::time::Duration;
    use tokio::sync::mpsc;
    use tokio::time::{sleep, timeout};

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Injects a panic into `task`, and waits until it has happened.
    async fn cause_panic(scope: &Scope, task: TaskName) {
        scope.inject_panic(task, 0);
        let panic = async {
            while scope.is_panic_pending() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, panic).await.expect("the task runs");
    }

    #[tokio::test(start_paused = true)]
    async fn the_report_of_repeated_lines_restarts_after_a_panic() {
        let scope = World::production("node").scope;
        let _task = report_repeats(&scope, Repeats::default());

        // Panic twice. The second panic can happen only if the task restarted after the first.
        cause_panic(&scope, TaskName::LogRepeats).await;
        cause_panic(&scope, TaskName::LogRepeats).await;

        assert_eq!(scope.task_statistics().restarts[&TaskName::LogRepeats].count, 2);
        assert_eq!(scope.failure(), None);
    }

    /// A fault injection signal is not lost while the task that handles it restarts after a panic.
    #[tokio::test]
    async fn a_fault_that_arrives_right_after_a_panic_is_set() {
        let scope = World::production("node").scope;
        let file = tempfile::NamedTempFile::new().unwrap();
        let (sender, mut faults) = mpsc::unbounded_channel();
        let _task = inject_faults_on_signal(&scope, file.path().to_owned(), move |fault| {
            sender.send(fault).unwrap()
        })
        .unwrap();

        cause_panic(&scope, TaskName::ChaosFaults).await;
        std::fs::write(file.path(), [NodeFault::SlowDisk as u8]).unwrap();
        kill_process(getpid(), Signal::USR1).unwrap();

        assert_eq!(timeout(TIMEOUT, faults.recv()).await, Ok(Some(Some(NodeFault::SlowDisk))));
    }
}
