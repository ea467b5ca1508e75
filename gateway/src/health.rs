//! The health checks for a load balancer. They need no key, and no bucket can have their names.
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
/// How long the cluster may need for its reply.
const REPLY_TIME: Duration = Duration::from_secs(2);

/// The last result, and when it was found.
#[derive(Default)]
pub(crate) struct HealthCheck(Mutex<Option<(bool, Instant)>>);

impl HealthCheck {
    /// Returns the response to a health check, or `None` for any other request.
    pub(crate) async fn respond(&self, server: &Server, request: &Parts) -> Option<HttpResponse> {
        let check = request.uri.path().strip_prefix("/_health").filter(|rest| ["", "/live"].contains(rest))?;
        // On the host of a bucket, the path is a key.
        if ![Method::GET, Method::HEAD].contains(&request.method)
            || server.gateway.domains.bucket_of_host(request).is_some()
        {
            return None;
        }
        Some(match check == "/live" || self.has_leader(server).await {
            true => plain(StatusCode::OK, "ok\n".to_owned()),
            false => plain(StatusCode::SERVICE_UNAVAILABLE, "no metadata leader\n".to_owned()),
        })
    }

    async fn has_leader(&self, server: &Server) -> bool {
        let mut last = self.0.lock().await;
        if let Some((has_leader, _)) = last.filter(|(_, found)| found.elapsed() < REUSE_TIME) {
            return has_leader;
        }
        let reply = timeout(REPLY_TIME, server.client.admin().who_leads()).await;
        let has_leader = matches!(reply, Ok(Ok(leadership)) if leadership.leader.is_some());
        last.insert((has_leader, Instant::now())).0
    }
}
