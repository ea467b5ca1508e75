//! Handles one HTTP request: passes it through the guard and s3s, and completes the response.

use crate::access_log::{AccessRecord, LoggedBody};
use crate::admission::{Admission, AdmissionRecord};
use crate::cors;
use crate::guard::lenient::{self, CheckedTrailers, SignatureCheck, VerbatimHeaders};
use crate::guard::{self, Form, Framing, Query, RequestInput, Version2Signature};
use crate::limit::UNSIGNED_PERMIT_TIME;
use crate::operation::Operations;
use crate::overload::slow_down;
use crate::sandbox;
use crate::server::{RunningRequest, Server};
use crate::sts::{self, StsRequest};
use dfs_core::wire::metadata::{CorsRule, FetchAccessKey, InvalidBucketName};
use dfs_core::wire::problem::GatewayLimit;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use hyper::body::Incoming;
use quick_xml::escape::escape;
use s3s::auth::SimpleAuth;
use s3s::config::S3ConfigProvider;
use s3s::service::S3ServiceBuilder;
use s3s::{Body, HttpResponse, S3Error, S3ErrorCode, S3Result, s3_error};
use std::pin::pin;
use std::sync::Arc;
use tokio::time::{Instant, sleep, timeout};

/// The headers that can cause a 412, in the order in which they are evaluated.
const CONDITIONS: [&str; 10] = [
    "x-amz-copy-source-If-Match",
    "x-amz-copy-source-If-Unmodified-Since",
    "x-amz-copy-source-If-None-Match",
    "x-amz-copy-source-If-Modified-Since",
    "If-Match",
    "If-Unmodified-Since",
    "If-None-Match",
    "x-amz-if-match-size",
    "x-amz-if-match-last-modified-time",
    "x-amz-if-match-initiated-time",
];
/// The beginning of the message with which s3s refuses the region of a valid signature.
const REFUSED_REGION: &str = "invalid credential region";
const WRONG_SIGNATURE: &str = "the signature does not match; check the secret key, and that no \
                               proxy changes the host or the path";

/// Serves one request.
pub(crate) async fn serve(
    server: Arc<Server>,
    request: Request<Incoming>,
    running: RunningRequest,
) -> Response<LoggedBody> {
    let gateway = Arc::clone(&server.gateway);
    let mut response = respond(server, request, running).await;
    sandbox::confine(response.status(), response.headers_mut());

    // At the connection limit, disable keep-alive. Otherwise clients that send an occasional
    // request could hold all connection slots.
    if gateway.http.slots.is_full() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Returns the response to a request, and throttles requests without a valid signature.
///
/// Such a request needs one of a few shared permits, which it holds for at most
/// [`UNSIGNED_PERMIT_TIME`].
async fn respond(
    server: Arc<Server>,
    request: Request<Incoming>,
    running: RunningRequest,
) -> Response<LoggedBody> {
    let (mut head, body) = request.into_parts();
    if let Some(response) = server.gateway.health.respond(&server, &head).await {
        return response.map(LoggedBody::unlogged);
    }

    let record = AccessRecord::begin(&server, &head, running);
    let gateway = Arc::clone(&server.gateway);
    let started_at = Instant::now();

    let may_be_signed = may_be_signed(&head);
    let original_headers = lenient::transcode(&mut head.headers);
    let mut exchange =
        Exchange { server, head, original_headers, input: RequestInput::new(body), record };

    // A request that appears to be signed runs at once. Its `key` and `operation` are both recorded
    // only if the signature is valid.
    if may_be_signed {
        let response = exchange.execute().await;
        let AdmissionRecord { key, operation, .. } = &exchange.record.admission;
        if key.is_none() || operation.is_none() {
            // The request had no valid signature after all, so throttle it after the fact: hold a
            // permit for as long as the request ran. This delays the connection's next request.
            let elapsed = started_at.elapsed();
            let _permit = gateway.unsigned_throttle.acquire().await;
            sleep(elapsed.min(UNSIGNED_PERMIT_TIME)).await;
        }
        return exchange.complete(response).await;
    }

    // An unsigned request waits for a permit first, and gets `SlowDown` if the queue stays full.
    let Some(permit) = gateway.unsigned_throttle.acquire().await else {
        // Remove `Origin`, so that the response needs no CORS rules from the leader.
        exchange.head.headers.remove(header::ORIGIN);
        return exchange.complete(Err(slow_down(GatewayLimit::Unsigned))).await;
    };

    let mut serving = pin!(async {
        let response = match exchange.head.method {
            Method::OPTIONS => exchange.preflight().await,
            _ => exchange.execute().await,
        };
        exchange.complete(response).await
    });
    if let Ok(response) = timeout(UNSIGNED_PERMIT_TIME, &mut serving).await {
        return response;
    }

    // The request is slow. Release its throttling permit, so that it does not hold up others.
    drop(permit);
    serving.await
}

/// Returns true if a request has a signature, or could have one in a POST form.
fn may_be_signed(head: &Parts) -> bool {
    match head.method {
        Method::POST => true,
        Method::OPTIONS => false,
        _ => {
            head.headers.contains_key(header::AUTHORIZATION) || Query::of(&head.uri).is_presigned()
        }
    }
}

/// The state of one request while it is served.
struct Exchange {
    server: Arc<Server>,
    head: Parts,
    /// The original values of the headers that [`lenient::transcode`] converted to UTF-8.
    original_headers: VerbatimHeaders,
    input: Arc<RequestInput>,
    record: AccessRecord,
}

impl Exchange {
    /// Refuses a `Host` header that leaves it unclear which bucket is meant.
    fn check_host(&self) -> S3Result<()> {
        self.server.gateway.domains.admit(&self.head.headers, self.server.tls.as_deref())
    }

    /// Fetches the bucket's CORS rules anonymously, because preflight requests are unsigned.
    async fn cors_rules(&self) -> S3Result<Vec<CorsRule>> {
        let Some(bucket) = self.server.gateway.domains.bucket_of(&self.head) else {
            return Ok(Vec::new());
        };
        let access_key = None;
        let context = self.server.context(access_key, &self.record.running.activity());
        Ok(context.find_bucket(&bucket).await?.cors)
    }

    /// Answers a browser's CORS preflight (`OPTIONS`) request from the bucket's CORS rules.
    async fn preflight(&mut self) -> S3Result<HttpResponse> {
        self.record.admission.operation = Some("Preflight".to_owned());
        self.check_host()?;

        let mut response = HttpResponse::default();
        *response.headers_mut() = cors::preflight(&self.cors_rules().await?, &self.head.headers)?;
        Ok(response)
    }

    /// Checks and executes the request. Retries once if the cached access key was stale.
    async fn execute(&mut self) -> S3Result<HttpResponse> {
        if self.is_sts() {
            return Ok(in_sts_format(
                Box::pin(self.execute_sts()).await.unwrap_or_else(error_response),
            ));
        }

        let now = self.server.world.wall_clock.now();
        let framing = guard::check(&mut self.head, now)?;
        let form = match framing {
            Framing::Form => Some(Form::read(&self.head.headers, &self.input, now).await?),
            _ => None,
        };

        let response = self.attempt(framing, form.as_ref()).await?;

        // The response is final, unless authentication failed with a cached key.
        let AdmissionRecord { key: Some(key), is_cached: true, .. } = &self.record.admission else {
            return Ok(response);
        };
        let is_unauthenticated = matches!(
            error_field(&response, "Code").as_deref(),
            Some("SignatureDoesNotMatch" | "InvalidAccessKeyId")
        );
        // A temporary key is never replaced.
        if !is_unauthenticated || key.token.is_some() {
            return Ok(response);
        }

        // Fetch the key again: it may have been revoked and imported again under the same id, which
        // changes its salt.
        let salt = key.info.salt;
        let id = FetchAccessKey::Stored(key.info.id.clone());
        let current_key =
            self.server.gateway.keys.fetch(&self.server.client, &id, Some(salt)).await?;
        if current_key.info.salt == salt {
            // The cached key was current, so the authentication failure stands.
            Ok(response)
        } else if self.input.is_untouched() {
            // The key has changed and the body is still unread, so the request can run again.
            self.attempt(framing, form.as_ref()).await
        } else {
            Err(s3_error!(ServiceUnavailable, "the access key was replaced; retry the request"))
        }
    }

    /// Passes the request to s3s, which verifies the signature and calls the operation.
    ///
    /// A request with headers that s3s cannot parse takes two passes. The first only verifies the
    /// signature. The second runs the operation, with corrected headers and without the signature.
    async fn attempt(&mut self, framing: Framing, form: Option<&Form>) -> S3Result<HttpResponse> {
        self.check_host()?;
        let connection = self.record.running.activity();
        let admission =
            Admission::new(&self.server, connection, &self.input, form.cloned(), &self.head);
        let settings = &match form {
            Some(_) => self.server.library.for_form(),
            None => self.server.library.for_request(&self.head),
        };

        let host_bucket = self.server.gateway.domains.bucket_of_host(&self.head);
        let version_2_signature = Version2Signature::of_link(&self.head, host_bucket)?;
        if let Some(signature) = &version_2_signature
            && let Err(error) = signature.verify(&admission).await
        {
            let error = admission.take_refusal().unwrap_or(error);
            self.record.admission = admission.finish();
            return Ok(error_response(error));
        }

        // s3s gets a verified link without its signature.
        let mut head = if version_2_signature.is_some() {
            admission.trust_access_key();
            lenient::without_signature(&self.head, &self.original_headers)
        } else {
            self.head.clone()
        };

        let call = |head: Parts, body: Body, check: Option<SignatureCheck>| {
            self.call_library(Request::from_parts(head, body), settings, &admission, check)
        };

        // First pass. With a `SignatureCheck`, s3s stops after it has verified the signature.
        let needs_two_passes = form.is_none() && lenient::is_needed(&head);
        let check = needs_two_passes.then(SignatureCheck::default);
        let body = match form {
            Some(form) => form.without_file(&mut head.headers),
            None => self.input.body(framing),
        };
        let mut response = call(head, body, check.clone()).await;

        // s3s refuses regions with capitals, such as s3cmd's `US`. It checks the region after the
        // signature, so this error also proves that the signature is valid.
        let is_region_refused = framing == Framing::Plain
            && response.as_ref().is_ok_and(|response| has_error_message(response, REFUSED_REGION));
        let second_pass_input = match check.and_then(|check| check.take_verified_request()) {
            Some(request) => Some((request.input, request.trailing_headers)),
            None if is_region_refused => Some((self.input.body(framing), None)),
            None => None,
        };

        // Second pass, without the signature and with headers that s3s can parse.
        if let Some((body, trailers)) = second_pass_input {
            let mut head = lenient::without_signature(&self.head, &self.original_headers);
            head.extensions.insert(CheckedTrailers(trailers));
            admission.trust_access_key();
            response = call(head, body, None).await;
        }

        self.record.admission = admission.finish();
        let response = response?;
        // If reading the body failed, report the original error, which s3s replaced with its own.
        if let Some(fault) = self.input.take_read_error() {
            return Err(fault);
        }

        // Correct the error code: s3s reports a violated policy as an invalid policy.
        if form.is_some() && has_error_message(&response, "Policy condition") {
            return Err(s3_error!(
                AccessDenied,
                "the form does not meet a condition of its policy"
            ));
        }
        Ok(response)
    }

    /// Runs one pass through s3s. With a `check`, it stops after it has verified the signature.
    async fn call_library(
        &self,
        request: Request<Body>,
        settings: &Arc<dyn S3ConfigProvider>,
        admission: &Admission,
        check: Option<SignatureCheck>,
    ) -> S3Result<HttpResponse> {
        // Build a new service each time, because the hooks hold the state of this request.
        let mut service = self.library_service(settings);
        service.set_auth(admission.clone());
        service.set_access(admission.clone());
        if let Some(check) = check {
            service.set_route(check);
        }

        // s3s strips the error from its own refusal of a HEAD request, so prepare to restore it.
        let head_uri = (request.method() == Method::HEAD).then(|| request.uri().clone());
        let response = service.build().call(request).await;
        if let Some(refusal) = admission.take_refusal() {
            return Ok(error_response(refusal));
        }

        // s3s fails only if it cannot write its own refusal, which quotes the request, as XML.
        let response = response
            .map_err(|_| s3_error!(InvalidArgument, "a refused value has a control character"))?;
        match head_uri {
            Some(uri) if error_text(&response).is_some_and(|text| text.is_empty()) => {
                Ok(self.restore_error(response.status(), uri, settings, admission).await)
            }
            _ => Ok(response),
        }
    }

    /// Returns the response with which s3s has refused a HEAD request, with its error.
    ///
    /// The client gets no body, but the access log and the retries need the code.
    async fn restore_error(
        &self,
        status: StatusCode,
        uri: Uri,
        settings: &Arc<dyn S3ConfigProvider>,
        admission: &Admission,
    ) -> HttpResponse {
        let mut error = match status {
            StatusCode::FORBIDDEN if admission.is_verifying() => s3_error!(SignatureDoesNotMatch),
            // Once s3s has the secret, it refuses a signature only with 403 or 501, except for the
            // service `sts`, which `guard::check` has refused. So this signature is valid. An
            // upgrade of s3s must check that this still holds.
            StatusCode::BAD_REQUEST if admission.is_verifying() => {
                s3_error!(InvalidRequest, "{REFUSED_REGION}")
            }
            StatusCode::NOT_IMPLEMENTED => s3_error!(NotImplemented),
            _ => {
                // An error before the key lookup does not depend on the method, so ask again with
                // GET. This service knows no key and refuses anonymous requests, so nothing runs.
                let mut service = self.library_service(settings);
                service.set_auth(SimpleAuth::new());
                let mut request = Request::new(Body::empty());
                *request.uri_mut() = uri;
                *request.headers_mut() = self.head.headers.clone();

                match Box::pin(service.build().call(request)).await {
                    Ok(response) if response.status() == status => return response,
                    _ => s3_error!(InvalidArgument, "a header or a parameter is invalid"),
                }
            }
        };
        error.set_status_code(status);
        error_response(error)
    }

    /// Starts building an s3s service, which has no hooks yet.
    fn library_service(&self, settings: &Arc<dyn S3ConfigProvider>) -> S3ServiceBuilder {
        let mut service = S3ServiceBuilder::new(Operations);
        service.set_config(Arc::clone(settings));
        service.set_host(self.server.gateway.domains.clone());
        service
    }

    /// Returns true for a POST, or a GET with an `Action`, that names no bucket.
    fn is_sts(&self) -> bool {
        let has_no_bucket = || self.server.gateway.domains.bucket_of(&self.head).is_none();
        match self.head.method {
            Method::POST => has_no_bucket() && !guard::is_form(&self.head),
            Method::GET if self.head.uri.path() == "/" => {
                has_no_bucket()
                    && Query::of(&self.head.uri).pairs().any(|(name, _)| name == "Action")
            }
            _ => false,
        }
    }

    /// Verifies the signature of an STS request, if it has one, and executes the request.
    async fn execute_sts(&mut self) -> S3Result<HttpResponse> {
        self.check_host()?;
        let connection = self.record.running.activity();
        let admission = Admission::new(&self.server, connection, &self.input, None, &self.head);
        let body = guard::read_sts(&mut self.head, &self.input).await?;
        let request = StsRequest::parse(&Query::of(&self.head.uri), &body)?;

        let result = async {
            if self.head.headers.contains_key(header::AUTHORIZATION) {
                let check = SignatureCheck::default();
                let signed = Request::from_parts(self.head.clone(), Body::from(body));
                let settings = &self.server.library.for_request(&self.head);
                let response =
                    self.call_library(signed, settings, &admission, Some(check.clone())).await?;
                if check.take_verified_request().is_none_or(|request| request.credentials.is_none())
                {
                    return Ok(response);
                }
            }

            let (context, key) = admission.admit_sts(request.action)?;
            request.execute(&context, key.as_deref()).await
        };
        let response = result.await;
        self.record.admission = admission.finish();
        response
    }

    /// Corrects the output of s3s, adds the common headers, and attaches the access record.
    async fn complete(mut self, response: S3Result<HttpResponse>) -> Response<LoggedBody> {
        let mut response = response.unwrap_or_else(error_response);
        crate::operation::order_versions(&mut response);
        if let Some(operation) = &self.record.admission.operation {
            crate::operation::report_encryption(&self.server.gateway, operation, &mut response);
        }

        // Set 206 for a HEAD with a range too. s3s sets it only for a GET.
        if response.status() == StatusCode::OK
            && response.headers().contains_key(header::CONTENT_RANGE)
        {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }

        let code = error_field(&response, "Code");
        if code.as_deref() == Some(S3ErrorCode::SlowDown.as_str())
            && let Some(message) = error_field(&response, "Message")
        {
            self.server.gateway.overload.record(&message);
        }
        self.add_error_details(&mut response, code.as_deref());

        // Add the CORS headers, unless the cluster that stores the rules is unavailable.
        let is_unavailable = code.as_deref() == Some(S3ErrorCode::ServiceUnavailable.as_str());
        let is_cross_origin =
            self.head.method != Method::OPTIONS && self.head.headers.contains_key(header::ORIGIN);
        if is_cross_origin && !is_unavailable {
            let rules = self.cors_rules().await.unwrap_or_default();
            response.headers_mut().extend(cors::response_headers(
                &rules,
                &self.head.method,
                &self.head.headers,
            ));
        }

        let id = self.record.id.clone();
        let headers = response.headers_mut();
        headers
            .insert("x-amz-request-id", HeaderValue::try_from(id).expect("an id has only digits"));

        // Close the connection if part of the request body is unread. Also close it if the client
        // expected `100 Continue` but got none, as happens with an empty body: the Python SDK would
        // misread the next response and hang.
        let lacks_continue =
            self.head.headers.contains_key(header::EXPECT) && self.input.received() == 0;
        if lacks_continue || !self.input.has_ended() {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }

        self.record.signed_in_user = response.extensions_mut().remove();
        self.record.respond(response.status(), code, self.input.received());
        response.map(|body| LoggedBody::new(body, self.record))
    }

    /// Adds the request id to the XML body of an error response.
    ///
    /// Also adds the conditional header's name to `PreconditionFailed`, and replaces the default
    /// message of `SignatureDoesNotMatch` and `InvalidBucketName` with advice.
    fn add_error_details(&self, response: &mut HttpResponse, code: Option<&str>) {
        let Some(mut text) = error_text(response) else { return };

        let mut advise = |code: S3ErrorCode, advice: &str| {
            if let Some(message) = code.default_message() {
                text = text.replace(&*escape(message), advice);
            }
        };
        let mut details = String::new();
        match code {
            Some("SignatureDoesNotMatch") => {
                advise(S3ErrorCode::SignatureDoesNotMatch, WRONG_SIGNATURE);
            }
            Some("InvalidBucketName") => {
                advise(S3ErrorCode::InvalidBucketName, &InvalidBucketName.to_string());
            }
            Some("PreconditionFailed") => {
                let headers = &self.head.headers;
                if let Some(name) = CONDITIONS.into_iter().find(|name| headers.contains_key(*name))
                {
                    details = format!("<Condition>{name}</Condition>");
                }
            }
            _ => {}
        }

        let id = &self.record.id;
        *response.body_mut() = text
            .replace("</Error>", &format!("{details}<RequestId>{id}</RequestId></Error>"))
            .into();
    }
}

fn error_response(error: S3Error) -> HttpResponse {
    crate::error::printable(error)
        .to_http_response()
        .unwrap_or_else(|_| plain(StatusCode::INTERNAL_SERVER_ERROR, String::new()))
}

/// Converts an S3 error response into that of STS. Leaves other responses unchanged.
fn in_sts_format(response: HttpResponse) -> HttpResponse {
    let Some(code) = error_field(&response, "Code") else { return response };
    let message = error_field(&response, "Message").unwrap_or_default();
    sts::error_response(&code, response.status(), &message)
}

/// Returns a response with a plain text body.
pub(crate) fn plain(status: StatusCode, text: String) -> HttpResponse {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response
}

/// Returns the XML body of an error response, or `None` for any other response.
fn error_text(response: &HttpResponse) -> Option<String> {
    if response.status() < StatusCode::BAD_REQUEST {
        return None;
    }

    let bytes = response.body().bytes()?;
    String::from_utf8(bytes.into()).ok()
}

/// Returns the text of the element `name` in an error response.
fn error_field(response: &HttpResponse, name: &str) -> Option<String> {
    let text = error_text(response)?;
    let (_, after_tag) = text.split_once(&format!("<{name}>"))?;
    let (value, _) = after_tag.split_once('<')?;
    Some(value.to_owned())
}

/// Returns true if the response is an error whose message starts with `prefix`.
fn has_error_message(response: &HttpResponse, prefix: &str) -> bool {
    error_field(response, "Message").is_some_and(|message| message.starts_with(prefix))
}
