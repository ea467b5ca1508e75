//! Health checks for load balancers. They need no key, and `_health` is not a valid bucket name.
//!
//! - `/_health/live` succeeds while the process serves requests.
//! - `/_health/read` also needs a metadata leader with a majority, and a storage node.
//! - `/_health` also needs enough storage nodes for a write, and metadata nodes that can commit.

use crate::exchange::plain;
use crate::server::Server;
use dfs_core::wire::metadata::ServiceLevel;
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

/// The result of asking the leader which requests it can serve.
struct Probe {
    /// Absent if no leader has replied.
    level: Option<ServiceLevel>,
    finished_at: Instant,
}

impl HealthCheck {
    /// Returns the response to a health check, or `None` for any other request.
    pub(crate) async fn respond(&self, server: &Server, request: &Parts) -> Option<HttpResponse> {
        let needed_level = match request.uri.path() {
            "/_health" => Some(ServiceLevel::Writes),
            "/_health/read" => Some(ServiceLevel::Reads),
            "/_health/live" => None,
            _ => return None,
        };

        let is_read = [Method::GET, Method::HEAD].contains(&request.method);
        // If the host names a bucket, `/_health` is an ordinary object key.
        if !is_read || server.gateway.domains.bucket_of_host(request).is_some() {
            return None;
        }

        let level = if needed_level.is_some() { self.service_level(server).await } else { None };
        let reason = match level {
            _ if level >= needed_level => return Some(plain(StatusCode::OK, "ok\n".to_owned())),
            None => "no metadata leader\n",
            Some(_) => "too few storage or metadata nodes\n",
        };
        Some(plain(StatusCode::SERVICE_UNAVAILABLE, reason.to_owned()))
    }

    /// Returns which requests the cluster can serve, if it has a leader. Reuses a recent answer.
    async fn service_level(&self, server: &Server) -> Option<ServiceLevel> {
        // Hold the lock during the probe, so that concurrent checks share its result.
        let mut last_probe = self.0.lock().await;
        if let Some(probe) = &*last_probe
            && probe.finished_at.elapsed() < REUSE_TIME
        {
            return probe.level;
        }

        let reply = timeout(REPLY_TIME, server.client.admin().service_level()).await;
        let level = reply.ok().and_then(Result::ok);
        *last_probe = Some(Probe { level, finished_at: Instant::now() });
        level
    }
}
