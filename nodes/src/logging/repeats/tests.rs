use super::*;
use tokio::time::{advance, timeout};
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::layer::SubscriberExt;

/// Collects the log lines of a test that pass [`Repeats`].
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    /// Captures the log lines of this thread until the guard is dropped.
    fn capture() -> (Log, Repeats, DefaultGuard) {
        let log = Log::default();
        let repeats = Repeats::default();
        let subscriber = tracing_subscriber::registry().with(log.clone()).with(repeats.clone());
        (log, repeats, tracing::subscriber::set_default(subscriber))
    }

    /// Returns the lines since the last call.
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = format!("{} ", event.metadata().level());
        DefaultFields::new().format_fields(Writer::new(&mut text), event).unwrap();
        self.0.lock().push(text);
    }
}

/// Calls `line` once a second, and returns the "repeated N times" summaries that became due.
async fn seconds(repeats: &Repeats, seconds: u32, mut line: impl FnMut()) -> Vec<String> {
    let mut reports = Vec::new();
    for _ in 0..seconds {
        line();
        advance(Duration::from_secs(1)).await;
        reports.extend(
            repeats
                .due(Instant::now())
                .into_iter()
                .map(|(level, report)| format!("{level} {report}")),
        );
    }
    reports
}

/// Logs a warning that `node` does not respond.
fn unreachable(node: u64) {
    tracing::warn!(node, "no response");
}

#[tokio::test(start_paused = true)]
async fn a_lasting_condition_is_logged_once_and_then_every_ten_minutes_with_a_count() {
    let (log, repeats, _guard) = Log::capture();

    // Warn about two nodes once a second for 1,300 seconds, and collect the summaries.
    let reports = seconds(&repeats, 1300, || (1..=2).for_each(unreachable)).await;
    assert_eq!(log.take(), ["WARN no response node=1", "WARN no response node=2"]);

    let report = |count, node| {
        format!(
            "WARN repeated {count} times in 10 min: dfs_nodes::logging::repeats::tests: no \
             response node={node}"
        )
    };
    assert_eq!(reports, [report(599, 1), report(599, 2), report(600, 1), report(600, 2)]);
}

#[tokio::test(start_paused = true)]
async fn a_condition_that_ends_is_reported_and_logged_again_when_it_returns() {
    let (log, repeats, _guard) = Log::capture();

    // Warn once a second for 31 seconds. The summary comes only during the silence afterwards.
    assert!(seconds(&repeats, 31, || unreachable(1)).await.is_empty());

    let reports = seconds(&repeats, 20, || {}).await;
    assert_eq!(reports.len(), 1, "{reports:?}");
    assert!(
        reports[0].starts_with("WARN repeated 30 times in 30.0 s, then no more: "),
        "{reports:?}"
    );
    assert_eq!(log.take().len(), 1);

    unreachable(1);
    assert_eq!(log.take(), ["WARN no response node=1"]);
    assert!(seconds(&repeats, 20, || {}).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn changes_and_debug_lines_are_always_logged() {
    let (log, repeats, _guard) = Log::capture();
    let toggle = || {
        tracing::warn!(
            name: "health_change",
            cause = "silence",
            "storage node {} changed to suspect",
            3
        );
        tracing::info!(
            name: "health_change",
            cause = "heartbeat",
            "storage node {} changed to alive",
            3
        );
        tracing::debug!("a detail");
    };

    // Log the three lines once a second for five seconds. None is suppressed or summarised.
    assert!(seconds(&repeats, 5, toggle).await.is_empty());
    let lines = log.take();
    assert_eq!(lines.len(), 15);
    assert_eq!(lines[12], "WARN storage node 3 changed to suspect cause=\"silence\"");
}

/// One log statement can emit only a limited number of distinct lines. The rest are summarised.
#[tokio::test(start_paused = true)]
async fn lines_that_always_differ_are_bounded() {
    let (log, repeats, _guard) = Log::capture();
    let mut next = 0;
    let log_new_line = || {
        next += 1;
        unreachable(next);
    };

    // Log a new line each second for 600 seconds, and then nothing for 700.
    let mut reports = seconds(&repeats, 600, log_new_line).await;
    // The first line beyond the limit is logged as well.
    assert_eq!(log.take().len(), LINES_MAX + 1);

    reports.extend(seconds(&repeats, 700, || {}).await);
    assert_eq!(reports.len(), 1, "{reports:?}");
    assert!(
        reports[0].starts_with("WARN repeated 549 times") && reports[0].ends_with(OTHER_LINES),
        "{reports:?}"
    );
    assert!(repeats.0.lock().is_empty(), "ended conditions use no memory");
}

/// "Repeated N times" summaries are logged, and are never suppressed as repetitions themselves.
#[tokio::test(start_paused = true)]
async fn reports_are_lines_of_the_log_and_are_not_counted_themselves() {
    let (log, repeats, _guard) = Log::capture();
    for _ in 0..2 {
        // Log the same warning twice, and run the endless reporting task for 30 seconds.
        unreachable(1);
        unreachable(1);
        timeout(Duration::from_secs(30), repeats.clone().report()).await.unwrap_err();

        let lines = log.take();
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[1].starts_with("WARN repeated 1 time in 0 ms, then no more: "), "{lines:?}");
    }
}
