use super::*;
use std::time::Duration;

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(1)
}

/// Closing the gate waits for running requests, and refuses new ones except for `Service::Node`.
#[tokio::test(start_paused = true)]
async fn a_gate_that_closes_waits_for_what_is_inside_and_lets_nothing_more_in() {
    let gate = Gate::new();
    let permit = gate.enter(Service::Chunks).unwrap();

    let (is_drained, ()) = tokio::join!(gate.close(soon()), async {
        tokio::task::yield_now().await;
        assert!(
            matches!(gate.enter(Service::Chunks), Err(Refusal::Stopping)),
            "it is about to close"
        );
        assert!(
            gate.enter(Service::Node).unwrap().is_none(),
            "a node that stops still says what it is"
        );
        drop(permit);
    });

    assert!(is_drained);
    assert!(matches!(gate.enter(Service::Replicas), Err(Refusal::Stopping)));
}

/// If a request never finishes, `close` returns false at its deadline and still refuses new ones.
#[tokio::test(start_paused = true)]
async fn a_gate_does_not_wait_for_ever() {
    let gate = Gate::new();
    let _permit = gate.enter(Service::Chunks).unwrap();
    assert!(!gate.close(soon()).await);
    assert!(matches!(gate.enter(Service::Chunks), Err(Refusal::Stopping)));
}
