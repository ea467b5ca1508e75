//! Tests the supervisor with children that fail on request.

use super::*;
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::task::TaskName;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Entropy, EntropySource, OwnedTask, World};
use ractor::ActorProcessingErr;
use std::future::pending;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// The names of children that started (`+a`) and stopped (`-a`), in order.
type EventLog = Arc<Mutex<Vec<String>>>;

/// An actor that logs when it starts and stops.
struct TestChild {
    name: &'static str,
    events: EventLog,
}

enum ChildMessage {
    Panic,
    Hang,
    Ping(ractor::RpcReplyPort<&'static str>),
    GetScope(ractor::RpcReplyPort<Option<String>>),
}

impl Actor for TestChild {
    type Msg = ChildMessage;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<ChildMessage>, (): ()) -> Result<(), ActorProcessingErr> {
        self.events.lock().push(format!("+{}", self.name));
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<ChildMessage>,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        self.events.lock().push(format!("-{}", self.name));
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<ChildMessage>,
        message: ChildMessage,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ChildMessage::Panic => panic!("on purpose"),
            ChildMessage::Hang => pending().await,
            ChildMessage::Ping(port) => {
                let _ = port.send(self.name);
                Ok(())
            }
            ChildMessage::GetScope(port) => {
                let _ = port.send(Scope::current().map(|scope| scope.name().to_owned()));
                Ok(())
            }
        }
    }
}

/// A running tree with the children `a`, `b` and `c`.
struct LoggedTree {
    supervisor: Supervisor,
    slots: [ActorSlot<ChildMessage>; 3],
    events: EventLog,
    status: Arc<TreeStatus>,
}

/// Starts a tree that allows `restarts` restarts within ten seconds.
async fn start(strategy: Strategy, restarts: usize) -> LoggedTree {
    let events = EventLog::default();
    let slots = [ActorSlot::new(), ActorSlot::new(), ActorSlot::new()];
    let children = ["a", "b", "c"]
        .into_iter()
        .zip(&slots)
        .map(|(name, slot)| logged_child(name, slot, &events))
        .collect();

    let intensity = Intensity { restarts, within: Duration::from_secs(10) };
    let tree = Tree { name: "test", strategy, intensity, children };
    let status = Arc::new(TreeStatus::default());
    let supervisor =
        Supervisor::start(&World::production("node").scope, tree, status.clone()).await.unwrap();

    LoggedTree { supervisor, slots, events, status }
}

/// Waits until the log has enough events, and asserts that they are the expected ones.
async fn wait_for(events: &EventLog, expected: &[&str]) {
    let enough_events = async {
        while events.lock().len() < expected.len() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };

    let _ = timeout(Duration::from_secs(5), enough_events).await;
    assert_eq!(*events.lock(), expected);
}

async fn ping(slot: &ActorSlot<ChildMessage>) -> Result<&'static str, crate::slot::AskError> {
    slot.ask(ChildMessage::Ping, Instant::now() + Duration::from_secs(5)).await
}

#[tokio::test(start_paused = true)]
async fn children_run_in_the_scope_of_the_tree_also_after_restarts() {
    let restarts_max = 3;
    let LoggedTree { supervisor, slots, events, .. } =
        start(Strategy::OneForOne, restarts_max).await;
    let scope_of = async |slot: &ActorSlot<ChildMessage>| {
        slot.ask(ChildMessage::GetScope, Instant::now() + Duration::from_secs(5)).await
    };
    assert_eq!(scope_of(&slots[1]).await.unwrap().as_deref(), Some("node"));

    // Crash the child `b`, and wait for its second start, which is logged as `+b`.
    assert!(slots[1].cast(ChildMessage::Panic).is_ok());
    wait_for(&events, &["+a", "+b", "+c", "+b"]).await;
    assert_eq!(scope_of(&slots[1]).await.unwrap().as_deref(), Some("node"));
    supervisor.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_restarts_the_actor_in_its_slot_and_is_counted() {
    let restarts_max = 3;
    let LoggedTree { supervisor, slots, events, status } =
        start(Strategy::OneForOne, restarts_max).await;

    // Crash the child `b`, and wait for its second start, which is logged as `+b`.
    slots[1].cast(ChildMessage::Panic).ok().unwrap();
    wait_for(&events, &["+a", "+b", "+c", "+b"]).await;
    assert_eq!(ping(&slots[1]).await, Ok("b"));

    assert_eq!(status.restarts(), 1);
    let actors = status.actors();
    let summary: Vec<_> =
        actors.iter().map(|actor| (actor.name.as_str(), actor.running, actor.restarts)).collect();
    assert_eq!(summary, [("a", true, 0), ("b", true, 1), ("c", true, 0)]);
    let failure = actors[1].last_failure.as_ref().unwrap();
    assert!(failure.reason.contains("on purpose"), "{failure:?}");

    supervisor.stop().await;
    assert!(status.actors().iter().all(|actor| !actor.running));
}

#[tokio::test(start_paused = true)]
async fn children_started_after_a_failed_one_restart_with_it() {
    let restarts_max = 3;
    let LoggedTree { supervisor, slots, events, .. } =
        start(Strategy::RestForOne, restarts_max).await;

    // Crash `b`, the second of three children. The log shows a start as `+` and a stop as `-`.
    slots[1].cast(ChildMessage::Panic).ok().unwrap();
    wait_for(&events, &["+a", "+b", "+c", "-c", "+b", "+c"]).await;
    assert_eq!(ping(&slots[2]).await, Ok("c"));
    supervisor.stop().await;
}

#[tokio::test(start_paused = true)]
async fn children_stop_in_reverse_order_and_leave_their_slots() {
    let restarts_max = 3;
    let LoggedTree { supervisor, slots, events, .. } =
        start(Strategy::OneForOne, restarts_max).await;
    supervisor.stop().await;

    // The log shows a child's start as `+` and its stop as `-`.
    wait_for(&events, &["+a", "+b", "+c", "-c", "-b", "-a"]).await;
    assert_eq!(ping(&slots[0]).await, Err(crate::slot::AskError::Vacant));
}

#[tokio::test(start_paused = true)]
async fn too_many_panics_end_the_tree_with_the_reason() {
    let restarts_max = 2;
    let LoggedTree { supervisor, slots, .. } = start(Strategy::OneForOne, restarts_max).await;

    for round in 0..3 {
        timeout(Duration::from_secs(5), async {
            while ping(&slots[0]).await.is_err() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await
        .unwrap_or_else(|_| panic!("the actor is restarted before round {round}"));
        slots[0].cast(ChildMessage::Panic).ok().unwrap();
    }

    let reason = timeout(Duration::from_secs(5), supervisor.gave_up()).await.unwrap();
    assert!(
        matches!(&reason, GaveUp::TooManyRestarts { child, restarts: 3, reason, .. } if child == "a" && reason.contains("on purpose")),
        "{reason}"
    );
}

/// An arbitrary task name.
const TASK: TaskName = TaskName::Scrub;
/// A short sleep in which all ready work completes, because the clock is paused.
const MOMENT: Duration = Duration::from_millis(10);

/// A running tree that allows one restart without a back-off.
struct TestTree {
    supervisor: Supervisor,
    scope: Scope,
    status: Arc<TreeStatus>,
    dynamic: DynamicChildren,
}

impl TestTree {
    async fn start(children: Vec<Child>) -> TestTree {
        let scope = World::production("node").scope;
        let status = Arc::new(TreeStatus::default());
        let dynamic = DynamicChildren::default();

        let intensity = Intensity { restarts: 1, ..Intensity::DEFAULT };
        let tree = Tree { name: "test", strategy: Strategy::RestForOne, intensity, children };
        let supervisor =
            Supervisor::start_dynamic(&scope, tree, status.clone(), &dynamic).await.unwrap();

        TestTree { supervisor, scope, status, dynamic }
    }

    /// Asserts that the first child runs again after one failure.
    #[track_caller]
    fn assert_restarted(&self, reason: &str) {
        let actor = self.status.actors().remove(0);
        assert!(actor.running && actor.restarts == 1, "{actor:?}");
        assert_eq!(actor.last_failure.unwrap().reason, reason);
    }

    /// Returns why the supervisor gave up, or `None` if it does not give up within a moment.
    async fn gave_up(&self) -> Option<GaveUp> {
        timeout(MOMENT, self.supervisor.gave_up()).await.ok()
    }
}

/// An actor that can start only if it gets a permit.
///
/// A nested task holds the permit, so a restart succeeds only after all old tasks are gone.
struct PermitHolder(Scope);

impl PermitHolder {
    fn child(slot: &ActorSlot<ChildMessage>, permits: Arc<Semaphore>) -> Child {
        Child::new("holder", slot, move |scope| (PermitHolder(scope), permits.clone()))
    }
}

impl Actor for PermitHolder {
    type Msg = ChildMessage;
    type State = OwnedTask<()>;
    type Arguments = Arc<Semaphore>;

    /// Takes a permit or fails. A task holds the permit, and a second task owns the first one.
    async fn pre_start(
        &self,
        _: ActorRef<ChildMessage>,
        permits: Arc<Semaphore>,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        let inner_task =
            self.0.spawn_permanent(TaskName::Inventory, hold(permits.try_acquire_owned()?));
        Ok(self.0.spawn_permanent(TASK, hold(inner_task)))
    }

    /// Hangs forever on `Hang`, and panics on any other message.
    async fn handle(
        &self,
        _: ActorRef<ChildMessage>,
        message: ChildMessage,
        _: &mut OwnedTask<()>,
    ) -> Result<(), ActorProcessingErr> {
        assert!(matches!(message, ChildMessage::Hang), "on purpose");
        pending().await
    }
}

/// Keeps a value alive until the future is dropped.
async fn hold<T>(_value: T) -> ! {
    pending().await
}

/// An entropy source that always returns the number for which a back-off adds no jitter.
struct NoJitter;

impl EntropySource for NoJitter {
    /// Always produces 500, the random number for which a back-off adds no jitter.
    fn fill(&self, bytes: &mut [u8]) {
        bytes.copy_from_slice(&500_u64.to_le_bytes());
    }
}

/// Makes a child wait one, two and then four seconds before its restarts.
fn with_backoff(child: Child) -> Child {
    child.with_backoff(Backoff::new(1_000, 4_000), &Entropy::new(NoJitter))
}

fn logged_child(name: &'static str, slot: &ActorSlot<ChildMessage>, events: &EventLog) -> Child {
    let events = events.clone();
    Child::new(name, slot, move |_| (TestChild { name, events: events.clone() }, ()))
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_a_task_restarts_its_actor() {
    let tree = TestTree::start(vec![Child::task("a", TASK, hold)]).await;

    tree.scope.inject_panic(TASK, 0);
    sleep(MOMENT).await;

    tree.assert_restarted("the task scrub panicked: injected fault");
    assert_eq!(tree.gave_up().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_permanent_task_that_returns_restarts_its_actor() {
    let run = |_| async {
        sleep(2 * MOMENT).await;
        "the socket is closed"
    };
    let tree = TestTree::start(vec![Child::task("a", TASK, run)]).await;

    sleep(3 * MOMENT).await;
    tree.assert_restarted("the socket is closed");
}

/// The actor's task holds the only permit, and a restart fails unless that permit is free again.
#[tokio::test(start_paused = true)]
async fn the_tasks_of_a_failed_actor_are_gone_before_it_restarts() {
    let slot = ActorSlot::new();
    let tree = TestTree::start(vec![PermitHolder::child(&slot, Arc::new(Semaphore::new(1)))]).await;
    sleep(MOMENT).await;

    assert!(slot.cast(ChildMessage::Panic).is_ok());
    sleep(MOMENT).await;

    tree.assert_restarted("on purpose");
}

#[tokio::test(start_paused = true)]
async fn an_actor_that_hangs_after_its_task_failed_is_killed_and_restarts() {
    let slot = ActorSlot::new();
    let tree = TestTree::start(vec![PermitHolder::child(&slot, Arc::new(Semaphore::new(1)))]).await;
    assert!(slot.cast(ChildMessage::Hang).is_ok());
    sleep(MOMENT).await;

    tree.scope.inject_panic(TASK, 0);
    sleep(STOP_WITHIN + MOMENT).await;

    tree.assert_restarted("the task scrub panicked: injected fault");
}

#[tokio::test(start_paused = true)]
async fn a_failure_of_a_shared_task_ends_the_tree() {
    let tree = TestTree::start(Vec::new()).await;
    let _task = tree.scope.spawn_permanent(TASK, async { "the disk is gone" });

    let failure = TaskFailure::Ended { task: TASK, reason: "the disk is gone".to_owned() };
    assert_eq!(tree.gave_up().await, Some(GaveUp::SharedTaskFailed(failure)));
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_supervisor_is_reported_and_ends_its_children() {
    let tree = TestTree::start(vec![Child::task("a", TASK, hold)]).await;

    // Make the supervisor panic: it calls this constructor in its own task.
    tree.dynamic.add(Child::new::<TestChild>("b", &ActorSlot::new(), |_| panic!("on purpose")));
    sleep(MOMENT).await;

    assert_eq!(tree.gave_up().await, Some(GaveUp::SupervisorPanicked));
    assert_eq!(tree.scope.task_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_stop_is_no_failure_and_cancels_a_restart() {
    let tree =
        TestTree::start(vec![with_backoff(Child::task("a", TASK, |_| async { "failed" }))]).await;
    sleep(MOMENT).await;

    tree.supervisor.stop().await;

    assert_eq!(tree.gave_up().await, None);
    assert_eq!(tree.scope.task_count(), 0);
}

/// A child's restart delay doubles up to 4 s, and resets after 60 s of uptime. Siblings keep
/// running.
#[tokio::test(start_paused = true)]
async fn pauses_grow_until_a_child_is_stable_and_disturb_no_other_child() {
    let slot = ActorSlot::new();
    let other_events = EventLog::default();
    let child = with_backoff(logged_child("a", &slot, &EventLog::default()));
    let tree =
        TestTree::start(vec![child, logged_child("b", &ActorSlot::new(), &other_events)]).await;

    for (uptime_s, pause_s) in [(0, 1), (0, 2), (0, 4), (59, 4), (60, 1)] {
        sleep(Duration::from_secs(uptime_s)).await;
        assert!(slot.cast(ChildMessage::Panic).is_ok());

        sleep(Duration::from_secs(pause_s) - MOMENT).await;
        assert!(slot.is_vacant());
        sleep(2 * MOMENT).await;
        assert_eq!(ping(&slot).await, Ok("a"));
    }

    assert_eq!(tree.status.restarts(), 5);
    assert_eq!(*other_events.lock(), ["+b"]);
}

/// The child needs a permit to start. Its first start fails, and the retry after 1 s succeeds.
#[tokio::test(start_paused = true)]
async fn a_child_with_a_backoff_is_retried_if_it_cannot_start() {
    let permits = Arc::new(Semaphore::new(0));
    let tree = TestTree::start(vec![with_backoff(PermitHolder::child(
        &ActorSlot::new(),
        permits.clone(),
    ))])
    .await;

    permits.add_permits(1);
    sleep(Duration::from_secs(1) + MOMENT).await;

    tree.assert_restarted("no permits available");
}

#[tokio::test(start_paused = true)]
async fn children_are_added_replaced_and_removed_while_the_tree_runs() {
    let slot = ActorSlot::new();
    let events = EventLog::default();
    let tree = TestTree::start(vec![logged_child("a", &ActorSlot::new(), &events)]).await;

    // Adding `b` again replaces it. The log shows a start as `+` and a stop as `-`.
    tree.dynamic.add(logged_child("b", &slot, &events));
    tree.dynamic.add(logged_child("b", &slot, &events));
    tree.dynamic.remove("a");
    wait_for(&events, &["+a", "+b", "-b", "+b", "-a"]).await;

    assert!(slot.cast(ChildMessage::Panic).is_ok());
    sleep(MOMENT).await;
    tree.assert_restarted("on purpose");
}

#[tokio::test(start_paused = true)]
async fn a_child_that_is_removed_during_its_pause_does_not_restart() {
    let slot = ActorSlot::new();
    let events = EventLog::default();
    let tree = TestTree::start(vec![with_backoff(logged_child("a", &slot, &events))]).await;
    assert!(slot.cast(ChildMessage::Panic).is_ok());
    sleep(MOMENT).await;

    tree.dynamic.remove("a");
    sleep(Duration::from_secs(10)).await;

    assert_eq!(*events.lock(), ["+a"]);
}
