//! Decides whether a request may run, and as which user.
//!
//! s3s calls this module twice: to get the secret of the access key, and again after it has
//! verified the signature.

use crate::api::{Operation, Payload};
use crate::body::ExpectedDigests;
use crate::context::Context;
use crate::guard::{BodyUse, Form, Query, RequestInput, check_version_2_use};
use crate::operation::{ENCRYPTION_HEADER, check_encryption};
use crate::pool::PoolPermit;
use crate::server::{Activity, Server};
use crate::sts;
use dfs_core::wire::metadata::{AccessKey, AccessKeyId, FetchAccessKey};
use dfs_transport::lock::Mutex;
use http::request::Parts;
use http::{HeaderMap, HeaderValue};
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::dto::{CopySource, PostObjectInput};
use s3s::{S3Error, S3Request, S3Result, s3_error};
use std::sync::Arc;

/// The header, query parameter or form field with the token of a temporary key.
const SESSION_TOKEN: &str = "x-amz-security-token";

/// The authentication and access hooks that s3s calls during one attempt at a request.
#[derive(Clone)]
pub(crate) struct Admission {
    server: Arc<Server>,
    connection: Arc<Activity>,
    input: Arc<RequestInput>,
    form: Option<Form>,
    /// The session token in the request, if any.
    token: Option<String>,
    /// True for a link with Signature Version 2.
    is_version_2: bool,
    record: Arc<Mutex<AdmissionRecord>>,
}

/// The results of the admission steps that a request has passed so far.
#[derive(Default)]
pub(crate) struct AdmissionRecord {
    /// The access key named in the request.
    pub(crate) key: Option<Arc<AccessKey>>,
    /// True if the key came from the cache, so it may be stale.
    pub(crate) is_cached: bool,
    /// The operation's name. Set once the signature is verified, or if the request is unsigned.
    pub(crate) operation: Option<String>,
    /// True if the signature was already verified, and was then stripped from the request so that
    /// the s3s library can parse it a second time.
    is_trusted: bool,
    /// Counts the request against its user's limit on concurrent requests.
    pub(crate) permit: Option<PoolPermit>,
    /// The error with which a hook has refused the request.
    refusal: Option<S3Error>,
}

impl Admission {
    /// Creates the authentication and access hooks for one request, whose body is `input`.
    ///
    /// `form` holds the fields of a POST form upload.
    pub(crate) fn new(
        server: &Arc<Server>,
        connection: Arc<Activity>,
        input: &Arc<RequestInput>,
        form: Option<Form>,
        head: &Parts,
    ) -> Admission {
        let server = Arc::clone(server);
        let input = Arc::clone(input);
        let token = match &form {
            Some(form) => form.field(SESSION_TOKEN),
            None => session_token(head),
        };
        let is_version_2 = Query::of(&head.uri).is_version_2();
        Admission { server, connection, input, form, token, is_version_2, record: Arc::default() }
    }

    /// Returns the temporary key of the request's token, or else the stored key with this id.
    fn access_key_named(&self, id: AccessKeyId) -> S3Result<FetchAccessKey> {
        let Some(text) = &self.token else { return Ok(FetchAccessKey::Stored(id)) };
        match sts::decode_token(text) {
            Some(token) if token.key.id == id => Ok(FetchAccessKey::Temporary(Box::new(token))),
            _ if id.looks_temporary() => {
                Err(s3_error!(InvalidToken, "the session token is malformed, or is another key's"))
            }
            // Ignore the token that a client has left over from another service.
            _ => Ok(FetchAccessKey::Stored(id)),
        }
    }

    /// Admits an STS request whose signature, if it has one, was verified.
    ///
    /// Returns its context, and the key that signed it.
    pub(crate) fn admit_sts(
        &self,
        action: sts::Action,
    ) -> S3Result<(Context, Option<Arc<AccessKey>>)> {
        let mut record = self.record.lock();
        let context = self.server.context(record.key.as_deref(), &self.connection);
        record.operation = Some(action.to_string());
        record.permit = Some(self.server.gateway.requests.take_one(context.user())?);

        self.connection.admit(record.key.is_some());
        Ok((context, record.key.clone()))
    }

    /// Sets `is_trusted`, which records that the request's signature was found valid.
    ///
    /// A request with headers that the s3s library cannot parse is then rewritten and submitted
    /// again without its signature. It still runs as the user who signed it.
    pub(crate) fn trust_access_key(&self) {
        self.record.lock().is_trusted = true;
    }

    /// Returns true if s3s has got a secret to verify the signature, and has called no hook since.
    pub(crate) fn is_verifying(&self) -> bool {
        let record = self.record.lock();
        record.key.is_some() && record.operation.is_none() && !record.is_trusted
    }

    /// Keeps a hook's error for [`Admission::take_refusal`], and returns a substitute for s3s.
    ///
    /// s3s would drop the code and the message if the request is a HEAD.
    fn refuse(&self, error: S3Error) -> S3Error {
        self.record.lock().refusal = Some(error);
        s3_error!(AccessDenied)
    }

    /// Takes the error with which a hook has refused the request, if any.
    pub(crate) fn take_refusal(&self) -> Option<S3Error> {
        self.record.lock().refusal.take()
    }

    /// Consumes the hooks, and returns the access key, operation and permit that they recorded.
    pub(crate) fn finish(self) -> AdmissionRecord {
        std::mem::take(&mut *self.record.lock())
    }

    /// Returns the secret of an access key, from the cache or else from the metadata leader.
    ///
    /// Also records the key, which later tells the access check who signed the request.
    async fn secret_of(&self, id: &str) -> S3Result<SecretKey> {
        let id: AccessKeyId =
            id.parse().map_err(|cause| s3_error!(InvalidAccessKeyId, "{cause}"))?;

        let id = self.access_key_named(id)?;
        let keys = &self.server.gateway.keys;
        let (key, is_cached) = match keys.get(&self.server.client, &id).await {
            Some(key) => (key, true),
            None => (keys.fetch(&self.server.client, &id, None).await?, false),
        };

        let secret = key.secret.reveal().into();
        *self.record.lock() =
            AdmissionRecord { key: Some(key), is_cached, ..AdmissionRecord::default() };
        Ok(secret)
    }

    /// Decides whether a request may run. The s3s library calls this after the signature check.
    ///
    /// The user's permissions are not checked here: the metadata leader does that.
    async fn admit(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        // `is_trusted` means that the signature was verified earlier, and then stripped from the
        // request.
        let is_signed = request.credentials().is_some() || self.record.lock().is_trusted;
        let key = if is_signed { self.record.lock().key.clone() } else { None };
        let context = self.server.context(key.as_deref(), &self.connection);

        let operation = request.s3_op().name();
        let headers = request.headers();
        self.record.lock().operation = Some(operation.to_owned());

        // Count the request against its user's share of running requests.
        let permit = self.server.gateway.requests.take_one(context.user())?;
        self.record.lock().permit = Some(permit);

        // Tell the connection that its request was admitted, and whether it was signed.
        self.connection.admit(key.is_some());

        if self.is_version_2 {
            let bucket = request.s3_path().get_bucket_name().unwrap_or_default();
            check_version_2_use(&context, operation, bucket, headers).await?;
        }

        // Look up the operation, which refuses unsupported parameters and headers. Then allow the
        // body to be read: objects and forms are streamed, and any other body is buffered and
        // checked against `digests`.
        let digests = || match operation {
            // This operation's checksum headers describe the whole object, not the XML body.
            "CompleteMultipartUpload" => ExpectedDigests::without_checksum(headers),
            _ => ExpectedDigests::of(headers),
        };
        let usage = match Operation::of(operation, &Query::of(request.uri()), headers)?.payload() {
            Payload::Object => BodyUse::Object,
            Payload::Form => BodyUse::Form,
            Payload::Nothing | Payload::Json => BodyUse::Document(digests(), None),
            Payload::Xml(root) => BodyUse::Document(digests(), Some(root)),
        };
        self.input.admit(context.clone(), usage);

        if let Some(bucket) = request.s3_path().get_bucket_name() {
            check_owners(&context, bucket, headers).await?;
            check_encryption(&context, bucket, headers).await?;
        }

        // The operation finds its context and its body in the request's extensions.
        request.extensions_mut().insert(context);
        request.extensions_mut().insert(Arc::clone(&self.input));
        Ok(())
    }

    /// Checks an upload from an HTML form, and prepares it to run as a PutObject request.
    async fn admit_form(&self, request: &mut S3Request<PostObjectInput>) -> S3Result<()> {
        let context = Context::of(request)?;
        let input = &mut request.input;
        // s3s has seen the form without its file, so attach that.
        if let Some(form) = &self.form {
            form.apply(&self.input, input)?;
        }

        // Replace the headers with the matching form fields. PutObject looks for the file's digests
        // in the headers, but the HTTP headers describe the whole form.
        request.headers.clear();
        let encryption = input.server_side_encryption.as_ref().map(|name| name.as_str().to_owned());
        let header_fields = [
            (ENCRYPTION_HEADER, &encryption),
            ("content-md5", &input.content_md5),
            ("x-amz-checksum-crc32", &input.checksum_crc32),
            ("x-amz-checksum-crc32c", &input.checksum_crc32c),
            ("x-amz-checksum-crc64nvme", &input.checksum_crc64nvme),
            ("x-amz-checksum-sha1", &input.checksum_sha1),
            ("x-amz-checksum-sha256", &input.checksum_sha256),
            ("x-amz-expected-bucket-owner", &input.expected_bucket_owner),
        ];
        for (name, field) in header_fields {
            if let Some(field) = field {
                let value = HeaderValue::try_from(field)
                    .map_err(|_| s3_error!(InvalidArgument, "{name} is malformed"));
                request.headers.insert(name, value?);
            }
        }

        check_owners(&context, &input.bucket, &request.headers).await?;
        check_encryption(&context, &input.bucket, &request.headers).await
    }
}

#[async_trait::async_trait]
impl S3Auth for Admission {
    async fn get_secret_key(&self, id: &str) -> S3Result<SecretKey> {
        self.secret_of(id).await.map_err(|error| self.refuse(error))
    }
}

#[async_trait::async_trait]
impl S3Access for Admission {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        self.admit(request).await.map_err(|error| self.refuse(error))
    }

    async fn post_object(&self, request: &mut S3Request<PostObjectInput>) -> S3Result<()> {
        self.admit_form(request).await.map_err(|error| self.refuse(error))
    }
}

/// Returns the session token in a request's headers or query.
fn session_token(head: &Parts) -> Option<String> {
    if let Some(value) = head.headers.get(SESSION_TOKEN) {
        return Some(String::from_utf8_lossy(value.as_bytes()).into_owned());
    }

    let query = Query::of(&head.uri);
    let (_, token) = query.pairs().find(|(name, _)| name.eq_ignore_ascii_case(SESSION_TOKEN))?;
    Some(token.to_owned())
}

/// Checks the `expected-bucket-owner` headers for the bucket and for the source of a copy.
async fn check_owners(context: &Context, bucket: &str, headers: &HeaderMap) -> S3Result<()> {
    if let Some(expected) = headers.get("x-amz-expected-bucket-owner") {
        check_owner(context, bucket, expected).await?;
    }

    if let Some(expected) = headers.get("x-amz-source-expected-bucket-owner") {
        let source = headers
            .get("x-amz-copy-source")
            .and_then(|source| CopySource::parse(source.to_str().ok()?).ok());
        let Some(CopySource::Bucket { bucket, .. }) = source else {
            return Err(s3_error!(InvalidArgument, "x-amz-copy-source does not specify a bucket"));
        };
        check_owner(context, &bucket, expected).await?;
    }

    Ok(())
}

/// Fails with `AccessDenied` unless the bucket's owner is the `expected` user.
async fn check_owner(context: &Context, bucket: &str, expected: &HeaderValue) -> S3Result<()> {
    if *expected == context.find_bucket(bucket).await?.info.owner {
        return Ok(());
    }
    Err(s3_error!(AccessDenied, "the bucket {bucket} does not have the expected owner"))
}
