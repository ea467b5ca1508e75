//! The bytes of objects on their way in and out.
//!
//! A [`RequestBody`] becomes the source of an upload. The source delivers its last bytes only after the length and every
//! digest in the request were found right. So a body that is cut off or damaged is never committed.

mod digest;
mod response;

pub(crate) use digest::{BodyHasher, ExpectedDigests};
pub(crate) use response::response_body;

use crate::context::Context;
use crate::error;
use crate::guard::lenient::CheckedTrailers;
use crate::memory::TransferPermit;
use bytes::Bytes;
use dfs_client::{ChunkSize, InodeId, Source, StageRequest};
use dfs_core::limit::SMALL_FILE_BYTES_MAX;
use dfs_core::wire::metadata::{ChecksumAlgorithm, Digests, UploadTarget};
use dfs_transport::world::{OwnedTask, Scope};
use futures_util::StreamExt;
use http::StatusCode;
use http_body::SizeHint;
use s3s::dto::StreamingBlob;
use s3s::stream::ByteStream;
use s3s::{S3Error, S3Request, S3Result, StdError, TrailingHeaders, s3_error};
use std::io;
use std::sync::{Arc, OnceLock};

/// Maximum number of bytes that are hashed on the current thread, because a thread switch would take longer.
const HASH_INLINE_BYTES: usize = 32 * 1024;
/// Maximum size of the pieces of a source, in bytes. One is hashed while the next one arrives.
const READ_BYTES: usize = SMALL_FILE_BYTES_MAX as usize;

/// The body of a request that stores an object or a part. Nothing of it has been read yet.
pub(crate) struct RequestBody {
    context: Context,
    receiver: BodyReceiver,
}

impl RequestBody {
    /// Checks the headers that describe a body. If the multipart upload has an `algorithm`, the body gets that checksum.
    pub(crate) fn new<T>(
        request: &S3Request<T>,
        body: Option<StreamingBlob>,
        algorithm: Option<ChecksumAlgorithm>,
    ) -> S3Result<RequestBody> {
        let (context, stream) = (Context::of(request)?, body.unwrap_or_else(|| s3s::Body::empty().into()));
        let length = SizeHint::from(stream.remaining_length());
        let size = length.upper().ok_or_else(|| s3_error!(MissingContentLength))?;
        let mut expected = ExpectedDigests::of(&request.headers)?.with_algorithm(algorithm)?;
        if request.region.is_some() {
            // With Signature Version 4, s3s checks the SHA-256 of the body itself.
            expected.sha256 = None;
        }
        let trailers =
            request.trailing_headers.clone().or_else(|| request.extensions.get::<CheckedTrailers>()?.0.clone());
        let receiver = BodyReceiver {
            scope: context.world().scope.clone(),
            stream,
            rest: Bytes::new(),
            size: length.exact(),
            missing: size,
            hashing: Some(Hashing::Idle(Box::new(expected.hasher()))),
            expected,
            trailers,
            digests: PendingDigests::default(),
        };
        Ok(RequestBody { context, receiver })
    }

    /// Reserves memory, and calls `upload` with the directory of the bucket and the bytes.
    ///
    /// A small body is read first, so it can be uploaded again if the remembered directory is outdated. A large one can be read
    /// only once, so the bucket is looked up first.
    pub(crate) async fn store<T, F>(self, bucket: &str, upload: impl Fn(InodeId, BodySource) -> F) -> S3Result<T>
    where
        F: Future<Output = S3Result<T>>,
    {
        let RequestBody { context, mut receiver } = self;
        let (stated, size, digests) = (receiver.size, receiver.missing, receiver.digests.clone());
        let permit = context.reserve(size, ChunkSize::default()).await?;
        let source = |content, size| BodySource { content, size, digests: digests.clone(), permit: permit.clone() };
        if size > READ_BYTES as u64 {
            let directory = context.find_bucket(bucket).await?.info.directory;
            return upload(directory, source(BodyContent::Arriving(Box::new(receiver)), stated)).await;
        }
        let bytes = receiver.read(READ_BYTES).await?;
        context
            .in_bucket(bucket, |directory| {
                upload(directory, source(BodyContent::Checked(bytes.clone()), Some(bytes.len() as u64)))
            })
            .await
    }
}

/// The bytes of a request, as the source of an upload. Its errors wrap an [`S3Error`].
pub(crate) struct BodySource {
    content: BodyContent,
    size: Option<u64>,
    digests: PendingDigests,
    permit: TransferPermit,
}

enum BodyContent {
    Checked(Bytes),
    Arriving(Box<BodyReceiver>),
}

impl BodySource {
    /// Returns the place where the digests appear.
    pub(crate) fn digests(&self) -> PendingDigests {
        self.digests.clone()
    }

    /// Returns the options of an upload that stays within the reserved memory.
    pub(crate) fn stage_request(&self, target: UploadTarget) -> StageRequest<'static> {
        self.permit.stage_request(target)
    }
}

impl Source for BodySource {
    fn size(&self) -> Option<u64> {
        self.size
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        match &mut self.content {
            BodyContent::Checked(bytes) => bytes.read(max).await,
            BodyContent::Arriving(receiver) => receiver.read(max).await.map_err(io::Error::other),
        }
    }
}

/// The digests of a body, once it has passed all checks.
#[derive(Clone, Default)]
pub(crate) struct PendingDigests(Arc<OnceLock<Digests>>);

impl PendingDigests {
    /// Returns the digests. They are present once the source has delivered its last bytes.
    pub(crate) fn get(&self) -> Option<Digests> {
        self.0.get().cloned()
    }
}

/// Reads, hashes and checks a body.
struct BodyReceiver {
    scope: Scope,
    stream: StreamingBlob,
    /// Received bytes that did not fit into the last piece.
    rest: Bytes,
    /// Absent for the file of a form, which ends at a delimiter.
    size: Option<u64>,
    /// The number of bytes that follow; without a size, their limit.
    missing: u64,
    /// Absent after the end, and after an error.
    hashing: Option<Hashing>,
    expected: ExpectedDigests,
    trailers: Option<TrailingHeaders>,
    digests: PendingDigests,
}

enum Hashing {
    Idle(Box<BodyHasher>),
    Running(OwnedTask<Option<Box<BodyHasher>>>),
}

impl Hashing {
    async fn hasher(self) -> S3Result<Box<BodyHasher>> {
        match self {
            Hashing::Idle(hasher) => Ok(hasher),
            Hashing::Running(task) => task.await.ok().flatten().ok_or_else(|| s3_error!(ServiceUnavailable)),
        }
    }
}

impl BodyReceiver {
    /// Returns the next piece, with at most `max` bytes.
    async fn read(&mut self, max: usize) -> S3Result<Bytes> {
        let Some(hashing) = self.hashing.take() else {
            return self.digests.0.get().map(|_| Bytes::new()).ok_or_else(incomplete);
        };
        let piece = self.collect(self.missing.min(max.min(READ_BYTES) as u64) as usize).await?;
        self.missing -= piece.len() as u64;
        let (mut hasher, hashed, scope) = (hashing.hasher().await?, piece.clone(), self.scope.clone());
        let hash = move || {
            hasher.update(&hashed);
            hasher
        };
        let hashing = match piece.len() {
            ..=HASH_INLINE_BYTES => Hashing::Idle(hash()),
            _ => Hashing::Running(self.scope.spawn_request(async move { scope.blocking(hash).await.ok() }).owned()),
        };
        if self.missing > 0 {
            self.hashing = Some(hashing);
            return Ok(piece);
        }
        if self.has_more().await? {
            return Err(s3_error!(IncompleteBody, "the body is longer than the request states"));
        }
        let trailers = self.trailers.as_ref().and_then(TrailingHeaders::take);
        let digests = self.expected.check(*hashing.hasher().await?, trailers.as_ref())?;
        self.digests.0.get_or_init(|| digests);
        Ok(piece)
    }

    /// Copies the next bytes into one piece. Kept as they arrive, a few bytes could each pin a large buffer.
    async fn collect(&mut self, length: usize) -> S3Result<Bytes> {
        let mut piece = Vec::with_capacity(length);
        while piece.len() < length {
            match (self.has_more().await?, self.size) {
                (true, _) => {}
                (false, Some(_)) => return Err(incomplete()),
                (false, None) => {
                    self.missing = piece.len() as u64;
                    break;
                }
            }
            piece.extend_from_slice(&self.rest.split_to(self.rest.len().min(length - piece.len())));
        }
        Ok(piece.into())
    }

    /// Waits until `rest` has bytes. Returns false at the end of the body.
    async fn has_more(&mut self) -> S3Result<bool> {
        while self.rest.is_empty() {
            let Some(next) = self.stream.next().await else { return Ok(false) };
            self.rest = next.map_err(|cause| of_stream(&cause))?;
        }
        Ok(true)
    }
}

/// Returns the error for a body that ends early.
pub(crate) fn incomplete() -> S3Error {
    s3_error!(IncompleteBody, "the body is cut off or malformed")
}

/// Returns the error for a body that is not the signed one.
pub(crate) fn sha256_mismatch() -> S3Error {
    error::custom("XAmzContentSHA256Mismatch", StatusCode::BAD_REQUEST, "the body does not match x-amz-content-sha256")
}

/// s3s does not export the types of these errors, so only their texts tell them apart.
fn of_stream(cause: &StdError) -> S3Error {
    match cause.to_string() {
        text if text.ends_with("Sha256Mismatch") => sha256_mismatch(),
        text if text.ends_with("SignatureMismatch") => {
            s3_error!(SignatureDoesNotMatch, "a chunk has a wrong signature")
        }
        _ => incomplete(),
    }
}
