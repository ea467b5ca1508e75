use super::*;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;

/// A buffer that can be read while the trace writes to it.
#[derive(Clone, Default)]
pub(crate) struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl SharedBuffer {
    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().clone()).unwrap()
    }
}

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs `work` on a new runtime whose clock is paused.
fn on_paused_time<T>(work: impl AsyncFnOnce() -> T) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(work())
}

fn address(last_octet: u8) -> SocketAddr {
    ([10, 0, 0, last_octet], 9).into()
}

#[test]
fn hashes_are_equal_only_if_all_events_are() {
    // Returns the hash of a trace with one event, and one packet to the host number `to`.
    let hash = |kind: &str, text: &str, to: u8, payload: &[u8], reader: Option<TraceReader>| {
        on_paused_time(async || {
            let trace = Trace::new(reader);
            trace.record(kind, format_args!("{text}"));
            trace.packet("send", address(1), address(to), 7, payload);
            assert_eq!(trace.summary().events, 2);
            trace.summary().hash
        })
    };

    let baseline = hash("a", "bc", 2, b"x", None);
    assert_eq!(baseline, hash("a", "bc", 2, b"x", None));
    for other in [
        hash("ab", "c", 2, b"x", None),
        hash("a", "bc", 3, b"x", None),
        hash("a", "bc", 2, b"y", None),
        hash("a", "bd", 2, b"x", None),
    ] {
        assert_ne!(baseline, other);
    }

    let reader =
        TraceReader { sink: Box::new(io::sink()), packets: true, filter: LineFilter::default() };
    assert_eq!(
        baseline,
        hash("a", "bc", 2, b"x", Some(reader)),
        "a reader does not change the hash"
    );
}

#[test]
fn a_reader_gets_matching_lines_and_the_trace_keeps_the_latest() {
    on_paused_time(async || {
        let output = SharedBuffer::default();
        let reader = TraceReader {
            sink: Box::new(output.clone()),
            packets: true,
            filter: LineFilter::new("send,one"),
        };
        let trace = Trace::new(Some(reader));

        trace.record("event", format_args!("one\nmore"));
        tokio::time::sleep(Duration::from_millis(1500)).await;
        trace.packet("send", address(1), address(2), 1, b"x");
        trace.record("event", format_args!("two"));

        // The reader gets only lines with "send" or "one". The trace keeps both events, but no
        // packet.
        let expected = [
            "     0.000000  -           event            one; more\n",
            "     1.500000  -           send                     10.0.0.1:9 > 10.0.0.2:9             1 a93c5f93\n",
        ];
        assert_eq!(output.text(), expected.concat());
        assert_eq!(trace.last_lines(1), ["     1.500000  -           event            two\n"]);
        assert_eq!(trace.last_lines(9).len(), 2);
        assert_eq!(trace.virtual_time(), Duration::from_millis(1500));
    });
}

#[test]
fn log_lines_show_node_and_actor_and_are_not_hashed() {
    let subscriber = tracing_subscriber::registry().with(LogLayer::layer(LevelFilter::INFO));
    let _default = tracing::subscriber::set_default(subscriber);

    on_paused_time(async || {
        let offload = crate::world::offload::SimOffload::new(
            crate::world::random::Seed::new(1),
            Default::default(),
        );
        let scope = Scope::new("storage-1", Arc::new(offload));
        let trace = Trace::new(None);
        trace.capture_log_lines();
        let before = trace.summary();

        scope
            .enter(async {
                let _span =
                    tracing::info_span!(target: "dfs_test", "serve", actor = "Heartbeat").entered();
                tracing::warn!(target: "dfs_test::part", chunk = %"1:2", "it is late");
                tracing::debug!(target: "dfs_test::part", "too fine");
                tracing::warn!(target: "others", "not ours");
            })
            .await;
        tracing::info_span!(target: "dfs_test", "actor", name = "NodeWatcher")
            .in_scope(|| tracing::info!(target: "dfs_test::part", "alive"));
        tracing::info!(target: "dfs_test::part", "alone");

        let expected = [
            "storage-1   Heartbeat        warn: it is late chunk=1:2\n",
            "-           NodeWatcher      info: alive\n",
            "-           part             info: alone\n",
        ];
        // Skip the timestamp in the first 15 columns.
        assert_eq!(
            trace.last_lines(9).iter().map(|line| &line[15..]).collect::<Vec<_>>(),
            expected
        );
        assert_eq!(trace.summary(), before);
    });
}
