//! Writes one log line for each request, after its response is sent.
//!
//! The log omits queries and headers, because they can contain signatures.

use crate::admission::AdmissionRecord;
use crate::gateway::Gateway;
use crate::server::{RunningRequest, Server};
use crate::sts::SignedInUser;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode};
use http_body::{Body, Frame, SizeHint};
use s3s::StdError;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use strum::IntoStaticStr;
use tokio::time::Instant;

/// The `tracing` target of the access log. Its lines have the level `info`.
pub const ACCESS_TARGET: &str = "dfs_gateway::access";
/// The path is cut off after this many characters.
const PATH_CHARS_MAX: usize = 2048;

/// Why a response was not sent to its end.
#[derive(Clone, Copy, Debug, IntoStaticStr)]
pub(crate) enum CutReason {
    /// The object could not be read, or the access key was revoked.
    ReadFailed,
    /// The client took no bytes for too long.
    ClientStalled,
    /// The client hung up, or the gateway closed the connection.
    ConnectionClosed,
}

impl CutReason {
    /// Returns the value of `error` in the log.
    fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Logs that a response lost its last bytes, after its request was logged as complete.
pub(crate) fn log_late_cut(request_id: &str, reason: CutReason) {
    tracing::info!(target: ACCESS_TARGET, %request_id, error = reason.as_str(), "response cut");
}

/// The access log entry of one request.
///
/// Dropping the record writes the log line and releases the request's permits.
pub(crate) struct AccessRecord {
    /// The value of `x-amz-request-id`.
    pub(crate) id: String,
    pub(crate) admission: AdmissionRecord,
    pub(crate) signed_in_user: Option<SignedInUser>,
    gateway: Arc<Gateway>,
    pub(crate) running: RunningRequest,
    started_at: Instant,
    method: Method,
    bucket: String,
    path: String,
    /// The HTTP status, or zero if the connection closed before the response.
    status: u16,
    /// The S3 error code, if the request failed.
    error_code: Option<String>,
    cut: Option<CutReason>,
    received_bytes: u64,
    sent_bytes: u64,
}

impl AccessRecord {
    /// Starts the record of a request, and gives the request a random id.
    pub(crate) fn begin(server: &Server, head: &Parts, running: RunningRequest) -> AccessRecord {
        let truncate = |text: &str| text.chars().take(PATH_CHARS_MAX).collect();

        AccessRecord {
            id: format!("{:016X}", server.world.entropy.number()),
            admission: AdmissionRecord::default(),
            signed_in_user: None,
            gateway: Arc::clone(&server.gateway),
            running,
            started_at: Instant::now(),
            method: head.method.clone(),
            bucket: truncate(&server.gateway.domains.bucket_of(head).unwrap_or_default()),
            path: truncate(head.uri.path()),
            status: 0,
            error_code: None,
            cut: None,
            received_bytes: 0,
            sent_bytes: 0,
        }
    }

    /// Records the response's status and error code, and the number of body bytes received.
    pub(crate) fn respond(
        &mut self,
        status: StatusCode,
        error_code: Option<String>,
        received_bytes: u64,
    ) {
        self.status = status.as_u16();
        self.error_code = error_code;
        self.received_bytes = received_bytes;
    }
}

impl Drop for AccessRecord {
    /// Adds the finished request to the metrics, and writes its line to the access log.
    fn drop(&mut self) {
        let operation = self.admission.operation.as_deref();
        let key = self.admission.key.as_ref().map(|key| &key.info);
        let duration = self.started_at.elapsed();

        // Log the key's user only if the signature was verified, which is when `operation` gets set.
        // Anyone can put another user's access key id into a request.
        let signer = operation.and(key).map(|key| key.user.as_str());
        let user = self.signed_in_user.as_ref().map(|user| user.0.as_str()).or(signer);

        let operation_label = operation.unwrap_or("None");
        self.gateway.metrics.count(
            operation_label,
            self.status,
            duration,
            self.received_bytes,
            self.sent_bytes,
        );

        tracing::info!(
            target: ACCESS_TARGET,
            request_id = %self.id,
            peer = %self.running.peer(),
            access_key = key.map(|key| key.id.as_str()),
            user,
            method = %self.method,
            bucket = self.bucket.as_str(),
            path = self.path.as_str(),
            operation,
            status = self.status,
            error = self.error_code.as_deref().or(self.cut.map(CutReason::as_str)),
            received_bytes = self.received_bytes,
            sent_bytes = self.sent_bytes,
            duration_ms = duration.as_millis() as u64,
            "request"
        );

        let completed_request = self.cut.is_none().then(|| std::mem::take(&mut self.id));
        *self.running.activity().completed_request.lock() = completed_request;
    }
}

/// A response body that owns the access record, so the request is logged when it ends.
pub(crate) struct LoggedBody {
    body: s3s::Body,
    record: Option<AccessRecord>,
}

impl LoggedBody {
    /// Returns a body that counts its bytes in `record`.
    pub(crate) fn new(body: s3s::Body, record: AccessRecord) -> LoggedBody {
        LoggedBody { body, record: Some(record) }
    }

    /// Returns a body whose request is not logged.
    pub(crate) fn unlogged(body: s3s::Body) -> LoggedBody {
        LoggedBody { body, record: None }
    }
}

impl Drop for LoggedBody {
    /// Marks the response as cut if the connection has not taken all its bytes.
    fn drop(&mut self) {
        if let Some(record) = &mut self.record
            && record.error_code.is_none()
            && record.method != Method::HEAD
            && record.status != StatusCode::NOT_MODIFIED.as_u16()
            && Body::size_hint(&self.body).lower() > 0
        {
            let reason = record.running.activity().cut_reason();
            record.cut.get_or_insert(reason.unwrap_or(CutReason::ConnectionClosed));
        }
    }
}

impl Body for LoggedBody {
    type Data = Bytes;
    type Error = StdError;

    /// Forwards the body's next frame, and notes its size or its failure in the access record.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let next = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match (&mut self.record, &next) {
            (Some(record), Some(Ok(frame))) => {
                record.sent_bytes += frame.data_ref().map_or(0, Bytes::len) as u64
            }
            (Some(record), Some(Err(_))) => record.cut = Some(CutReason::ReadFailed),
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
