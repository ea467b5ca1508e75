//! Tests which owner fails when a task or a thread fails.

use super::*;
use crate::world::World;
use std::future::pending;
use tokio::sync::mpsc;
use tokio::time::timeout;

const TASK: TaskName = TaskName::Scrub;

fn new_scope() -> Scope {
    World::production("test").scope
}

/// Waits until the scope's owner fails, and returns the error message.
async fn failure_of(scope: &Scope) -> String {
    timeout(Duration::from_secs(60), scope.failed()).await.expect("the owner fails").to_string()
}

fn bug() {
    panic!("on purpose");
}

#[tokio::test]
async fn a_panic_in_the_background_fails_only_the_owner_of_the_task() {
    let process = new_scope();
    let actor = process.with_new_owner();
    let other_actor = process.with_new_owner();

    assert_eq!(actor.spawn_transient(TASK, async { bug() }).await, Err(Killed));

    assert_eq!(failure_of(&actor).await, "the task scrub panicked: on purpose");
    assert_eq!(process.failure(), None);
    assert_eq!(other_actor.failure(), None);
}

#[tokio::test]
async fn only_a_permanent_task_fails_by_returning() {
    let scope = new_scope();

    // Neither a transient task that returns nor a cancelled permanent task is a failure.
    assert_eq!(scope.spawn_transient(TASK, async { 7 }).await, Ok(7));
    drop(scope.spawn_permanent(TASK, pending::<!>()));
    scope.wait_until_idle().await;
    assert_eq!(scope.failure(), None);

    let _task = scope.spawn_permanent(TASK, async { "the disk is gone" });
    assert_eq!(failure_of(&scope).await, "the disk is gone");
}

#[tokio::test]
async fn a_panic_in_a_request_is_counted_and_fails_nobody_else() {
    let scope = new_scope();
    let request_scope = scope.clone();

    // Run `bug`, which panics, in a request, in a request's blocking job and through a starter.
    assert_eq!(scope.spawn_request(async { bug() }).await, Err(Killed));
    assert_eq!(
        scope.spawn_request(async move { request_scope.blocking(bug).await }).await,
        Err(Killed)
    );
    scope.starter().start(Box::pin(async { bug() }));

    assert_eq!(scope.task_statistics().request_panics, 3);
    assert_eq!(scope.failure(), None);
}

#[tokio::test]
async fn a_panic_in_a_blocking_job_is_a_panic_of_the_task_that_waits_for_it() {
    let scope = new_scope();
    let task_scope = scope.clone();

    scope.spawn_transient(TASK, async move { task_scope.blocking(bug).await });

    assert_eq!(failure_of(&scope).await, "the task scrub panicked: on purpose");
}

#[tokio::test]
async fn a_worker_that_panics_fails_its_owner_and_runs_no_further_job() {
    for panics_in_delivery in [false, true] {
        let scope = new_scope();
        let worker = scope.worker(TASK);

        // `post` takes a job and a callback that delivers its result. `bug` panics.
        if panics_in_delivery {
            worker.post(|| (), |()| bug());
        } else {
            worker.post(bug, |()| ());
        }

        assert_eq!(worker.run(|| 7).await, Err(Killed));
        assert_eq!(failure_of(&scope).await, "the task scrub panicked: on purpose");
    }
}

#[tokio::test]
async fn a_task_on_another_thread_has_the_same_owner() {
    let scope = new_scope().with_new_owner();
    let thread = scope.thread("test").unwrap();

    let _task = thread.enter(|scope| scope.spawn_permanent(TASK, pending::<!>()));
    scope.inject_panic(TASK, 0);

    assert_eq!(failure_of(&scope).await, "the task scrub panicked: injected fault");
}

#[tokio::test(start_paused = true)]
async fn a_restartable_task_fails_its_owner_only_if_restarts_do_not_help() {
    let scope = new_scope();
    let (start_sender, mut starts) = mpsc::unbounded_channel();
    let _task = scope.spawn_restartable(TASK, move || {
        start_sender.send(()).unwrap();
        pending()
    });
    starts.recv().await.unwrap();

    // The sleep lets earlier failures expire, so each round can use all the allowed restarts.
    for _ in 0..2 {
        sleep(2 * Intensity::DEFAULT.within).await;
        for _ in 0..Intensity::DEFAULT.restarts {
            scope.inject_panic(TASK, 0);
            starts.recv().await.expect("the task restarts");
        }
    }
    assert_eq!(scope.task_statistics().restarts[&TASK].count, 10);
    assert_eq!(scope.failure(), None);

    // One more panic, without a pause, exceeds the restart limit.
    scope.inject_panic(TASK, 0);
    assert_eq!(failure_of(&scope).await, "the task scrub panicked: injected fault");
}

#[test]
fn another_thread_can_start_a_task_after_the_runtime_has_shut_down() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let scope = new_scope();
    let starter = runtime.block_on(async { scope.starter() });
    drop(runtime);

    starter.start(Box::pin(pending()));

    assert_eq!(scope.task_count(), 0);
}
