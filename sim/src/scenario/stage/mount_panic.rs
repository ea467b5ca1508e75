//! Steps that make the background tasks of a mount panic.

use super::{Stage, eventually, require};
use crate::workload::mount::Program;
use dfs_core::types::task::TaskName;
use dfs_mount::MountError;
use dfs_transport::world::Scope;

/// Returns the task scope of the process that runs the program's mount.
fn scope_of<'s>(program: &Program<'s>) -> &'s Scope {
    &program.machine().user.world().scope
}

/// Makes a task of the program's mount panic, now or when it next runs.
pub async fn panic_in_mount<'s>(stage: &Stage<'s>, program: &Program<'s>, task: TaskName) {
    let injection = async {
        let delay_steps = 0;
        scope_of(program).inject_panic(task, delay_steps);
        Ok(())
    };

    stage.step(format_args!("{task} panics"), injection).await;
}

/// Makes a restartable task of the program's mount panic, and requires that it restarts.
pub async fn restart_in_mount<'s>(stage: &Stage<'s>, program: &Program<'s>, task: TaskName) {
    let restarts = || {
        let loops = program.files().loops();
        loops.into_iter().find(|child| child.name == task.to_string()).map(|child| child.restarts)
    };
    let earlier_restarts = restarts();
    panic_in_mount(stage, program, task).await;

    let restart = async {
        eventually(async || (restarts() > earlier_restarts).then_some(())).await?;
        require(!program.files().has_failed(), || "the mount has failed".to_owned())
    };
    stage.step(format_args!("{task} restarts"), restart).await;
}

/// Waits until the program's mount has failed.
pub async fn until_mount_fails<'s>(stage: &Stage<'s>, program: &Program<'s>) {
    stage
        .step("the mount fails", eventually(async || program.files().has_failed().then_some(())))
        .await;
}

/// Stops the program's mount, as its process does. The mount must report the panic of `cause`.
pub async fn stop_failed_mount<'s>(stage: &Stage<'s>, program: &Program<'s>, cause: TaskName) {
    let stop = async {
        // The closure always returns a value, so `eventually` only adds a time limit.
        let outcome = eventually(async || Some(program.files().stop().await)).await?;
        let panic = format!("the task {cause} panicked");
        let names_cause = matches!(&outcome, Err(MountError::Failed(reason)) if reason.to_string().contains(&panic));
        require(names_cause, || format!("{outcome:?}"))
    };

    stage.step(format_args!("the mount stops because of {cause}"), stop).await;
}
