//! Tests the supervisor with children that fail on request.

use super::*;
use dfs_transport::lock::Mutex;
use tokio::time::timeout;

/// The names of children that started (`+a`) and stopped (`-a`), in order.
type EventLog = Arc<Mutex<Vec<String>>>;

struct TestChild(&'static str, EventLog);

enum ChildMessage {
    Panic,
    Ping(ractor::RpcReplyPort<&'static str>),
    GetScope(ractor::RpcReplyPort<Option<String>>),
}

impl Actor for TestChild {
    type Msg = ChildMessage;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<ChildMessage>, (): ()) -> Result<(), ActorProcessingErr> {
        self.1.lock().push(format!("+{}", self.0));
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<ChildMessage>, (): &mut ()) -> Result<(), ActorProcessingErr> {
        self.1.lock().push(format!("-{}", self.0));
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
            ChildMessage::Ping(port) => {
                let _ = port.send(self.0);
                Ok(())
            }
            ChildMessage::GetScope(port) => {
                let _ = port.send(Scope::current().map(|scope| scope.name().to_owned()));
                Ok(())
            }
        }
    }
}

async fn start(
    strategy: Strategy,
    restarts: usize,
) -> (Supervisor, [Seat<ChildMessage>; 3], EventLog, Arc<TreeStatus>) {
    let events = EventLog::default();
    let seats = [Seat::new(), Seat::new(), Seat::new()];
    let children = ["a", "b", "c"]
        .into_iter()
        .zip(&seats)
        .map(|(name, seat)| {
            let events = events.clone();
            Child::new(name, seat, move || (TestChild(name, events.clone()), ()))
        })
        .collect();
    let intensity = Intensity { restarts, within: Duration::from_secs(10) };
    let tree = Tree { name: "test", strategy, intensity, children };
    let status = Arc::new(TreeStatus::default());
    (Supervisor::start(tree, status.clone()).await.unwrap(), seats, events, status)
}

async fn wait_for(events: &EventLog, expected: &[&str]) {
    let reached = async {
        while events.lock().len() < expected.len() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let _ = timeout(Duration::from_secs(5), reached).await;
    assert_eq!(*events.lock(), expected);
}

async fn ping(seat: &Seat<ChildMessage>) -> Result<&'static str, crate::seat::AskError> {
    seat.ask(ChildMessage::Ping, Instant::now() + Duration::from_secs(5)).await
}

#[tokio::test(start_paused = true)]
async fn children_run_in_the_scope_of_the_tree_also_after_restarts() {
    let world = dfs_transport::world::World::production("node");
    let (supervisor, seats, events, _) = world.scope.enter(start(Strategy::OneForOne, 3)).await;
    let scope_of = async |seat: &Seat<ChildMessage>| {
        seat.ask(ChildMessage::GetScope, Instant::now() + Duration::from_secs(5)).await
    };
    assert_eq!(scope_of(&seats[1]).await.unwrap().as_deref(), Some("node"));
    assert!(seats[1].cast(ChildMessage::Panic).is_ok());
    wait_for(&events, &["+a", "+b", "+c", "+b"]).await;
    assert_eq!(scope_of(&seats[1]).await.unwrap().as_deref(), Some("node"));
    supervisor.stop().await;
    let (supervisor, seats, _, _) = start(Strategy::OneForOne, 3).await;
    assert_eq!(scope_of(&seats[0]).await.unwrap(), None);
    supervisor.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_restarts_the_actor_in_its_seat_and_is_counted() {
    let (supervisor, seats, events, status) = start(Strategy::OneForOne, 3).await;
    seats[1].cast(ChildMessage::Panic).ok().unwrap();
    wait_for(&events, &["+a", "+b", "+c", "+b"]).await;
    assert_eq!(ping(&seats[1]).await, Ok("b"));
    assert_eq!(status.restarts(), 1);
    let actors = status.actors();
    let summary: Vec<_> = actors.iter().map(|actor| (actor.name.as_str(), actor.running, actor.restarts)).collect();
    assert_eq!(summary, [("a", true, 0), ("b", true, 1), ("c", true, 0)]);
    let failure = actors[1].last_failure.as_ref().unwrap();
    assert!(failure.reason.contains("on purpose"), "{failure:?}");
    supervisor.stop().await;
    assert!(status.actors().iter().all(|actor| !actor.running));
}

#[tokio::test(start_paused = true)]
async fn children_started_after_a_failed_one_restart_with_it() {
    let (supervisor, seats, events, _) = start(Strategy::RestForOne, 3).await;
    seats[1].cast(ChildMessage::Panic).ok().unwrap();
    wait_for(&events, &["+a", "+b", "+c", "-c", "+b", "+c"]).await;
    assert_eq!(ping(&seats[2]).await, Ok("c"));
    supervisor.stop().await;
}

#[tokio::test(start_paused = true)]
async fn children_stop_in_reverse_order_and_leave_their_seats() {
    let (supervisor, seats, events, _) = start(Strategy::OneForOne, 3).await;
    supervisor.stop().await;
    wait_for(&events, &["+a", "+b", "+c", "-c", "-b", "-a"]).await;
    assert_eq!(ping(&seats[0]).await, Err(crate::seat::AskError::Vacant));
}

#[tokio::test(start_paused = true)]
async fn too_many_panics_end_the_tree_with_the_reason() {
    let (supervisor, seats, _, _) = start(Strategy::OneForOne, 2).await;
    for round in 0..3 {
        timeout(Duration::from_secs(5), async {
            while ping(&seats[0]).await.is_err() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await
        .unwrap_or_else(|_| panic!("the actor is restarted before round {round}"));
        seats[0].cast(ChildMessage::Panic).ok().unwrap();
    }
    let reason = timeout(Duration::from_secs(5), supervisor.gave_up()).await.unwrap();
    assert!(
        matches!(&reason, GaveUp::TooManyRestarts { child: "a", restarts: 3, reason, .. } if reason.contains("on purpose")),
        "{reason}"
    );
}
