//! Refuses requests with `SlowDown`, and reports lasting refusals to the leader for `status`.

use dfs_client::Client;
use dfs_core::health::RecentRefusals;
use dfs_core::limit::HOST_REPORT_INTERVAL_MS;
use dfs_core::wire::metadata::ReportOverload;
use dfs_core::wire::problem::GatewayLimit;
use dfs_transport::lock::Mutex;
use s3s::{S3Error, s3_error};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Returns the error for a request that is refused at `limit`.
pub(crate) fn slow_down(limit: GatewayLimit) -> S3Error {
    s3_error!(SlowDown, "{}", message_of(limit))
}

fn message_of(limit: GatewayLimit) -> String {
    format!("the gateway is busy: {}; retry with fewer concurrent requests", limit.reason())
}

/// Tracks the requests that a gateway refuses at its limits.
pub(crate) struct OverloadMonitor {
    started_at: Instant,
    refusals: Mutex<RecentRefusals>,
}

impl OverloadMonitor {
    /// Creates a monitor that has seen no refusal.
    pub(crate) fn new() -> OverloadMonitor {
        OverloadMonitor { started_at: Instant::now(), refusals: Mutex::default() }
    }

    /// Records a `SlowDown` response, unless it has another cause than a limit, such as a quota.
    ///
    /// The message identifies the limit, because s3s returns only the encoded error.
    pub(crate) fn record(&self, message: &str) {
        if let Some(limit) =
            GatewayLimit::ALL.into_iter().find(|limit| message_of(*limit) == message)
        {
            self.refusals.lock().handle_refusal(self.started_at.elapsed(), limit);
        }
    }

    /// Reports to the leader periodically while the refusals last.
    pub(crate) async fn report(&self, client: &Client) -> ! {
        loop {
            sleep(Duration::from_millis(HOST_REPORT_INTERVAL_MS)).await;

            let limit = self.refusals.lock().lasting_limit(self.started_at.elapsed());
            if let Some(limit) = limit
                && let Err(error) = client.report_overload(&ReportOverload { limit }).await
            {
                tracing::debug!(%error, "could not report an overload");
            }
        }
    }
}
