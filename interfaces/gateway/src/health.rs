//! Health checks for load balancers. They need no key, and `_health` is not a valid bucket name.
//!
//! - `/_health/live` succeeds while the process serves requests.
//! - `/_health` succeeds if the gateway reaches a metadata node that knows a leader.

use crate::exchange::plain;
use crate::server::Server;
use http::request::Parts;
use http::{Method, StatusCode};
use s3s::HttpResponse;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// For how long a result is reused, so that checks cannot flood the cluster.
const REUSE_TIME: Duration = Duration::from_secs(1);
/// How long a check waits for the cluster's reply.
const REPLY_TIME: Duration = Duration::from_secs(2);

/// Serves the health checks, and caches the last probe of the cluster.
#[derive(Default)]
pub(crate) struct HealthCheck(Mutex<Option<Probe>>);

/// The result of asking the cluster for its leader.
struct Probe {
    has_leader: bool,
    finished_at: Instant,
}

impl HealthCheck {
    /// Returns the response to a health check, or `None` for any other request.
    pub(crate) async fn respond(&self, server: &Server, request: &Parts) -> Option<HttpResponse> {
        let path_suffix = request
            .uri
            .path()
            .strip_prefix("/_health")
            .filter(|rest| ["", "/live"].contains(rest))?;

        let is_read = [Method::GET, Method::HEAD].contains(&request.method);
        // If the host names a bucket, `/_health` is an ordinary object key.
        if !is_read || server.gateway.domains.bucket_of_host(request).is_some() {
            return None;
        }

        // `/_health/live` always succeeds, whereas `/_health` also needs a metadata leader.
        if path_suffix == "/live" || self.has_leader(server).await {
            Some(plain(StatusCode::OK, "ok\n".to_owned()))
        } else {
            Some(plain(StatusCode::SERVICE_UNAVAILABLE, "no metadata leader\n".to_owned()))
        }
    }

    /// Returns true if the cluster reports a metadata leader. Reuses a recent answer.
    async fn has_leader(&self, server: &Server) -> bool {
        // Hold the lock during the probe, so that concurrent checks share its result.
        let mut last_probe = self.0.lock().await;
        if let Some(probe) = &*last_probe
            && probe.finished_at.elapsed() < REUSE_TIME
        {
            return probe.has_leader;
        }

        let reply = timeout(REPLY_TIME, server.client.admin().who_leads()).await;
        let has_leader = matches!(reply, Ok(Ok(leadership)) if leadership.leader.is_some());
        *last_probe = Some(Probe { has_leader, finished_at: Instant::now() });
        has_leader
    }
}
