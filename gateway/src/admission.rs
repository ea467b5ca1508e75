//! Decides whether a request runs, and in whose name. s3s calls it for the secret of a key, and again once the signature is checked.

use crate::api::{Operation, Payload};
use crate::body::ExpectedDigests;
use crate::context::Context;
use crate::guard::{BodyUse, Form, Query, RequestInput};
use crate::host::Addressing;
use crate::pool::PoolPermit;
use crate::server::{Activity, Server};
use dfs_core::wire::metadata::{AccessKey, AccessKeyId};
use dfs_transport::lock::Mutex;
use http::{HeaderMap, HeaderValue};
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::dto::{CopySource, PostObjectInput};
use s3s::{S3Request, S3Result, s3_error};
use std::sync::Arc;

/// The hooks of s3s for one attempt at one request.
#[derive(Clone)]
pub(crate) struct Admission {
    server: Arc<Server>,
    connection: Arc<Activity>,
    input: Arc<RequestInput>,
    form: Option<Form>,
    addressing: Addressing,
    record: Arc<Mutex<AdmissionRecord>>,
}

/// How far a request has come.
#[derive(Default)]
pub(crate) struct AdmissionRecord {
    /// The key that the request names.
    pub(crate) key: Option<Arc<AccessKey>>,
    /// True if that key was in memory, so it may be outdated.
    pub(crate) is_cached: bool,
    /// The name of the operation. It is present if the signature is right, or if there is none.
    pub(crate) operation: Option<String>,
    /// True if an earlier pass has checked the signature.
    is_trusted: bool,
    /// Counts the request against its user's share.
    pub(crate) permit: Option<PoolPermit>,
}

impl Admission {
    /// Creates the hooks for a request with this body.
    pub(crate) fn new(
        server: &Arc<Server>,
        connection: Arc<Activity>,
        input: &Arc<RequestInput>,
        form: Option<Form>,
        addressing: Addressing,
    ) -> Admission {
        let (server, input) = (Arc::clone(server), Arc::clone(input));
        Admission { server, connection, input, form, addressing, record: Arc::default() }
    }

    /// Notes that s3s has found the signature right, and will get the request again without it.
    pub(crate) fn trust_key(&self) {
        self.record.lock().is_trusted = true;
    }

    /// Returns how far the request has come.
    pub(crate) fn finish(self) -> AdmissionRecord {
        std::mem::take(&mut *self.record.lock())
    }
}

#[async_trait::async_trait]
impl S3Auth for Admission {
    async fn get_secret_key(&self, id: &str) -> S3Result<SecretKey> {
        let id: AccessKeyId = id.parse().map_err(|cause| s3_error!(InvalidAccessKeyId, "{cause}"))?;
        let keys = &self.server.gateway.keys;
        let (key, is_cached) = match keys.get(&self.server.client, &id).await {
            Some(key) => (key, true),
            None => (keys.fetch(&self.server.client, &id, None).await?, false),
        };
        let secret = key.secret.reveal().into();
        *self.record.lock() = AdmissionRecord { key: Some(key), is_cached, ..AdmissionRecord::default() };
        Ok(secret)
    }
}

#[async_trait::async_trait]
impl S3Access for Admission {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let is_signed = request.credentials().is_some() || self.record.lock().is_trusted;
        let key = self.record.lock().key.clone().filter(|_| is_signed);
        let context = self.server.context(key.as_ref().map(|key| &key.info), &self.connection);
        let (operation, headers) = (request.s3_op().name(), request.headers());
        self.record.lock().operation = Some(operation.to_owned());
        let permit = self.server.gateway.requests.take_one(context.user())?;
        self.record.lock().permit = Some(permit);
        self.connection.admit(key.is_some());
        self.addressing.check(&context).await?;
        let digests = || match operation {
            // Its checksum is that of the object.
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
        }
        request.extensions_mut().insert(context);
        request.extensions_mut().insert(Arc::clone(&self.input));
        Ok(())
    }

    async fn post_object(&self, request: &mut S3Request<PostObjectInput>) -> S3Result<()> {
        let (context, input) = (Context::of(request)?, &mut request.input);
        self.form.iter().try_for_each(|form| form.apply(&self.input, input))?;
        // The operation looks for digests in the headers. Those of the HTTP request describe the whole form.
        request.headers.clear();
        for (name, field) in [
            ("content-md5", &input.content_md5),
            ("x-amz-checksum-crc32", &input.checksum_crc32),
            ("x-amz-checksum-crc32c", &input.checksum_crc32c),
            ("x-amz-checksum-crc64nvme", &input.checksum_crc64nvme),
            ("x-amz-checksum-sha1", &input.checksum_sha1),
            ("x-amz-checksum-sha256", &input.checksum_sha256),
            ("x-amz-expected-bucket-owner", &input.expected_bucket_owner),
        ] {
            if let Some(field) = field {
                let value = HeaderValue::try_from(field).map_err(|_| s3_error!(InvalidArgument, "{name} is malformed"));
                request.headers.insert(name, value?);
            }
        }
        check_owners(&context, &input.bucket, &request.headers).await
    }
}

/// Refuses a request whose bucket, or the source of whose copy, has another owner than it expects.
async fn check_owners(context: &Context, bucket: &str, headers: &HeaderMap) -> S3Result<()> {
    if let Some(expected) = headers.get("x-amz-expected-bucket-owner") {
        check_owner(context, bucket, expected).await?;
    }
    if let Some(expected) = headers.get("x-amz-source-expected-bucket-owner") {
        let source = headers.get("x-amz-copy-source").and_then(|source| CopySource::parse(source.to_str().ok()?).ok());
        let Some(CopySource::Bucket { bucket, .. }) = source else {
            return Err(s3_error!(InvalidArgument, "x-amz-copy-source names no bucket"));
        };
        check_owner(context, &bucket, expected).await?;
    }
    Ok(())
}

async fn check_owner(context: &Context, bucket: &str, expected: &HeaderValue) -> S3Result<()> {
    if *expected == context.find_bucket(bucket).await?.info.owner {
        return Ok(());
    }
    Err(s3_error!(AccessDenied, "the bucket {bucket} has another owner than expected"))
}
