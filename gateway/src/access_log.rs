//! Writes one log line for each request, when its response has ended.
//!
//! A line has neither the query nor any header, because they can contain signatures.

use crate::admission::AdmissionRecord;
use crate::gateway::Gateway;
use crate::server::{RunningRequest, Server};
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode};
use http_body::{Body, Frame, SizeHint};
use s3s::StdError;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::time::Instant;

/// The `tracing` target of the access log. Its lines have the level `info`.
pub const ACCESS_TARGET: &str = "dfs_gateway::access";
/// The path is cut off after this many characters.
const PATH_CHARS_MAX: usize = 2048;

/// The facts about one request. Dropping the record logs it, and frees the permits of the request.
pub(crate) struct AccessRecord {
    /// The value of `x-amz-request-id`.
    pub(crate) id: String,
    pub(crate) admission: AdmissionRecord,
    gateway: Arc<Gateway>,
    pub(crate) running: RunningRequest,
    began: Instant,
    method: Method,
    bucket: String,
    path: String,
    /// Zero if the connection has ended before the response.
    status: u16,
    code: Option<String>,
    received: u64,
    sent: u64,
}

impl AccessRecord {
    /// Begins the record of a request, and draws its id.
    pub(crate) fn begin(server: &Server, head: &Parts, running: RunningRequest) -> AccessRecord {
        let shortened = |text: &str| text.chars().take(PATH_CHARS_MAX).collect();
        AccessRecord {
            id: format!("{:016X}", server.world.entropy.number()),
            admission: AdmissionRecord::default(),
            gateway: Arc::clone(&server.gateway),
            running,
            began: Instant::now(),
            method: head.method.clone(),
            bucket: shortened(&server.gateway.domains.bucket_of(head).unwrap_or_default()),
            path: shortened(head.uri.path()),
            status: 0,
            code: None,
            received: 0,
            sent: 0,
        }
    }

    /// Records the head of the response, and how many bytes of the request's body were read.
    pub(crate) fn respond(&mut self, status: StatusCode, code: Option<String>, received: u64) {
        (self.status, self.code, self.received) = (status.as_u16(), code, received);
    }
}

impl Drop for AccessRecord {
    fn drop(&mut self) {
        let (operation, key) = (self.admission.operation.as_deref(), self.admission.key.as_ref().map(|key| &key.info));
        let duration = self.began.elapsed();
        self.gateway.metrics.count(operation.unwrap_or("None"), self.status, duration, (self.received, self.sent));
        tracing::info!(
            target: ACCESS_TARGET,
            request_id = %self.id,
            peer = %self.running.peer(),
            access_key = key.map(|key| key.id.as_str()),
            // Without an operation, the signature was not found right.
            user = operation.and(key).map(|key| key.user.as_str()),
            method = %self.method,
            bucket = self.bucket.as_str(),
            path = self.path.as_str(),
            operation,
            status = self.status,
            error = self.code.as_deref(),
            received_bytes = self.received,
            sent_bytes = self.sent,
            duration_ms = duration.as_millis() as u64,
            "request"
        );
    }
}

/// The body of a response, which keeps the record of its request until it ends.
pub(crate) struct LoggedBody {
    body: s3s::Body,
    record: Option<AccessRecord>,
}

impl LoggedBody {
    /// Returns a body that counts its bytes in `record`.
    pub(crate) fn new(body: s3s::Body, record: AccessRecord) -> LoggedBody {
        LoggedBody { body, record: Some(record) }
    }

    /// Returns a body that leaves no trace in the log.
    pub(crate) fn unlogged(body: s3s::Body) -> LoggedBody {
        LoggedBody { body, record: None }
    }
}

impl Body for LoggedBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let next = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match (&mut self.record, &next) {
            (Some(record), Some(Ok(frame))) => record.sent += frame.data_ref().map_or(0, Bytes::len) as u64,
            (Some(record), Some(Err(_))) => record.code = Some("ReadFailed".to_owned()),
            _ => {}
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        Body::size_hint(&self.body)
    }
}
