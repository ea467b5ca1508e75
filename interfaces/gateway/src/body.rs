//! Streams the bytes of objects in requests and responses.
//!
//! A [`RequestBody`] becomes the source of an upload. The source holds back its last bytes until it
//! has verified the length and every digest in the request. So a truncated or damaged body is never
//! committed.

mod chunk;
mod digest;
mod response;
mod spool;
mod window;

pub(crate) use digest::{BodyHasher, ExpectedDigests};
pub(crate) use response::response_body;
pub(crate) use spool::{SpoolDirectory, SpoolFile};

use crate::context::Context;
use crate::error;
use crate::guard::lenient::CheckedTrailers;
use crate::limit::TRANSFER_CHUNKS_MAX;
use bytes::Bytes;
use chunk::ChunkCollector;
use dfs_client::{ChunkSize, InodeId, Source, StageRequest, TransferMemory};
use dfs_core::limit::SMALL_FILE_BYTES_MAX;
use dfs_core::placement::erasure::fitting_chunk_size;
use dfs_core::wire::metadata::{ChecksumAlgorithm, Digests, ObjectKey, UploadTarget};
use dfs_transport::world::{OwnedTask, Scope};
use futures_util::StreamExt;
use http::StatusCode;
use http_body::SizeHint;
use s3s::dto::StreamingBlob;
use s3s::stream::ByteStream;
use s3s::stream::aws_chunked_stream::AwsChunkedStreamError;
use s3s::stream::upload_stream::UploadStreamError;
use s3s::{S3Error, S3Request, S3Result, StdError, TrailingHeaders, s3_error};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::time::{Instant, timeout_at};

/// Pieces up to this size are hashed inline, because a thread switch would take longer.
const HASH_INLINE_BYTES: usize = 32 * 1024;
/// Maximum size of one piece of a body, in bytes. A piece is hashed while the next arrives.
const READ_BYTES: usize = SMALL_FILE_BYTES_MAX as usize;

/// The still unread body of a request that stores an object or a part.
pub(crate) struct RequestBody {
    context: Context,
    receiver: BodyReceiver,
    /// True if the client sends the body only once it gets `100 Continue`.
    is_held_back: bool,
}

impl RequestBody {
    /// Checks the body's length and digest headers, without reading the body.
    ///
    /// `algorithm` is the checksum that a multipart upload requires for its parts, if any.
    pub(crate) fn new<T>(
        request: &S3Request<T>,
        body: Option<StreamingBlob>,
        algorithm: Option<ChecksumAlgorithm>,
    ) -> S3Result<RequestBody> {
        let context = Context::of(request)?;
        let stream = body.unwrap_or_else(|| s3s::Body::empty().into());
        let length = SizeHint::from(stream.remaining_length());
        let size = length.upper().ok_or_else(|| s3_error!(MissingContentLength))?;

        let mut expected = ExpectedDigests::of(&request.headers)?.with_algorithm(algorithm)?;
        if request.region.is_some() {
            // Only a request with Signature Version 4 has a region. For those, the s3s library
            // checks the body's SHA-256 itself.
            expected.sha256 = None;
        }

        // If the request was rewritten after its signature check, use the original request's
        // trailers, which were saved in an extension.
        let trailers = request
            .trailing_headers
            .clone()
            .or_else(|| request.extensions.get::<CheckedTrailers>()?.0.clone());

        let receiver = BodyReceiver {
            scope: context.world().scope.clone(),
            stream,
            rest: Bytes::new(),
            size: length.exact(),
            remaining: size,
            hashing: Some(Hashing::Idle(Box::new(expected.hasher()))),
            expected,
            trailers,
            digests: PendingDigests::default(),
        };
        let is_held_back = request.headers.contains_key(http::header::EXPECT);
        Ok(RequestBody { context, receiver, is_held_back })
    }

    /// Returns the size of the body in bytes, or zero if it is unknown.
    pub(crate) fn size_min(&self) -> u64 {
        self.receiver.size.unwrap_or(0)
    }

    /// Fails if the body cannot be stored under `key`. Reads none of it, so sends no `100 Continue`.
    ///
    /// A small body that is on its way already is not worth a request to the leader.
    pub(crate) fn check(
        &self,
        bucket: &str,
        key: &str,
    ) -> impl Future<Output = S3Result<()>> + use<> {
        let size = self.size_min();
        let is_needed = size > READ_BYTES as u64 || (self.is_held_back && size > 0);
        let request = is_needed.then(|| (self.context.clone(), bucket.to_owned(), key.to_owned()));

        async move {
            let Some((context, bucket, key)) = &request else { return Ok(()) };
            let check = |bucket| async move {
                let key = ObjectKey::new(bucket, key).map_err(error::of_name)?;
                let target = UploadTarget::Replace(key.path());
                context.client().check_upload(target, size).await.map_err(error::of_client)
            };
            context.in_bucket(bucket, check).await
        }
    }

    /// Calls `upload` with the bucket's directory and the body.
    ///
    /// A small body is buffered, so the upload can be retried if the cached directory is stale. A
    /// large body can be read only once, so the bucket is looked up on the leader first.
    pub(crate) async fn store<T, F>(
        self,
        bucket: &str,
        upload: impl Fn(InodeId, BodySource) -> F,
    ) -> S3Result<T>
    where
        F: Future<Output = S3Result<T>>,
    {
        let RequestBody { context, receiver, .. } = self;
        let exact_size = receiver.size;
        let size_max = receiver.remaining;
        let digests = receiver.digests.clone();

        // Choose the chunk size for a body of unknown size here. The upload would otherwise read
        // many chunks ahead to find the size.
        let chunk_size = exact_size.is_none().then(|| fitting_chunk_size(Some(size_max)));
        let source = |pieces, collector, size| BodySource {
            pieces,
            collector,
            size,
            chunk_size,
            digests: digests.clone(),
        };
        let mut collector = Box::new(ChunkCollector::new(context.clone(), receiver));

        // A large body is streamed.
        if size_max > READ_BYTES as u64 {
            let directory = context.find_bucket(bucket).await?.info.directory;
            return upload(directory, source(VecDeque::new(), Some(collector), exact_size)).await;
        }

        // A small body is read whole. `in_bucket` may call the closure a second time.
        let pieces = collector.next(READ_BYTES).await?;
        let size = Some(pieces.iter().map(Bytes::len).sum::<usize>() as u64);
        context
            .in_bucket(bucket, |directory| upload(directory, source(pieces.clone(), None, size)))
            .await
    }
}

/// The bytes of a request, as the source of an upload. Its errors wrap an [`S3Error`].
pub(crate) struct BodySource {
    /// The rest of the current chunk.
    pieces: VecDeque<Bytes>,
    /// Delivers the further chunks. Absent for a small body, which was already read and verified.
    collector: Option<Box<ChunkCollector>>,
    size: Option<u64>,
    chunk_size: Option<ChunkSize>,
    digests: PendingDigests,
}

impl BodySource {
    /// Returns a handle that holds the digests once the body is verified.
    pub(crate) fn digests(&self) -> PendingDigests {
        self.digests.clone()
    }

    /// Returns the options for uploading this body.
    pub(crate) fn stage_request(&self, target: UploadTarget) -> StageRequest<'static> {
        let memory_bytes = TRANSFER_CHUNKS_MAX as usize * ChunkSize::default().bytes() as usize;
        StageRequest {
            chunk_size: self.chunk_size,
            memory: Some(TransferMemory::new(memory_bytes)),
            ..StageRequest::new(target)
        }
    }
}

impl Source for BodySource {
    fn size(&self) -> Option<u64> {
        self.size
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        // At the start of a chunk, the upload asks for all of it.
        if self.pieces.is_empty()
            && let Some(collector) = &mut self.collector
        {
            self.pieces = collector.next(max).await.map_err(io::Error::other)?;
        }

        let mut piece = self.pieces.pop_front().unwrap_or_default();
        if piece.len() > max {
            self.pieces.push_front(piece.split_off(max));
        }
        Ok(piece)
    }
}

/// The digests of a body, once it has passed all checks.
#[derive(Clone, Default)]
pub(crate) struct PendingDigests(Arc<OnceLock<Digests>>);

impl PendingDigests {
    /// Returns the digests, or `None` until the source has delivered its last bytes.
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
    /// The exact size in bytes. Unknown for the file of a form, which ends at a delimiter.
    size: Option<u64>,
    /// The number of bytes still to read, or an upper bound if `size` is unknown.
    remaining: u64,
    /// The hasher, or `None` once the body has ended or failed.
    hashing: Option<Hashing>,
    expected: ExpectedDigests,
    trailers: Option<TrailingHeaders>,
    digests: PendingDigests,
}

/// A hasher, which may still be working on the previous piece on another thread.
enum Hashing {
    Idle(Box<BodyHasher>),
    Running(OwnedTask<Option<Box<BodyHasher>>>),
}

impl Hashing {
    /// Waits until the previous piece is hashed, and returns the hasher.
    async fn hasher(self) -> S3Result<Box<BodyHasher>> {
        match self {
            Hashing::Idle(hasher) => Ok(hasher),
            Hashing::Running(task) => {
                // The task returns no hasher if it was cancelled or failed.
                task.await.ok().flatten().ok_or_else(|| s3_error!(ServiceUnavailable))
            }
        }
    }
}

impl BodyReceiver {
    /// Returns up to `max` more bytes of the body, and adds them to its digests.
    ///
    /// Returns an empty buffer after the end of the body. At `deadline`, returns the bytes that
    /// have arrived, which may be none.
    async fn read(&mut self, max: usize, deadline: Option<Instant>) -> S3Result<Bytes> {
        let Some(hashing) = self.hashing.take() else {
            // Without a hasher, an earlier call has either reached the end of the body and set
            // `digests`, or failed.
            return if self.digests.0.get().is_some() {
                Ok(Bytes::new())
            } else {
                Err(incomplete())
            };
        };

        let length = self.remaining.min(max.min(READ_BYTES) as u64) as usize;
        let piece = self.collect(length, deadline).await?;
        self.remaining -= piece.len() as u64;

        // Wait until the previous piece is hashed, then hash this one while the caller uploads it.
        let hasher = hashing.hasher().await?;
        let hashing = self.start_hashing(hasher, piece.clone());

        if self.remaining > 0 {
            self.hashing = Some(hashing);
        } else {
            // Verify before returning the last piece, so that a bad body is never committed.
            self.verify(hashing).await?;
        }
        Ok(piece)
    }

    /// Hashes a small piece inline, or starts hashing a large one on another thread.
    fn start_hashing(&self, mut hasher: Box<BodyHasher>, piece: Bytes) -> Hashing {
        let is_small = piece.len() <= HASH_INLINE_BYTES;
        let hash = move || {
            hasher.update(&piece);
            hasher
        };
        if is_small {
            return Hashing::Idle(hash());
        }

        let scope = self.scope.clone();
        Hashing::Running(
            self.scope.spawn_request(async move { scope.blocking(hash).await.ok() }).owned(),
        )
    }

    /// Checks that the body has ended and matches the digests in the request's headers and
    /// trailers.
    ///
    /// On success, stores the computed digests in `self.digests`.
    async fn verify(&mut self, hashing: Hashing) -> S3Result<()> {
        if self.has_more().await? {
            return Err(s3_error!(IncompleteBody, "the body is longer than the request states"));
        }

        let trailers = self.trailers.as_ref().and_then(TrailingHeaders::take);
        let digests = self.expected.check(*hashing.hasher().await?, trailers.as_ref())?;
        self.digests.0.get_or_init(|| digests);
        Ok(())
    }

    /// Copies the next `length` bytes into one piece, or those that arrive before `deadline`.
    ///
    /// Without the copy, each small fragment could keep a large receive buffer alive.
    async fn collect(&mut self, length: usize, deadline: Option<Instant>) -> S3Result<Bytes> {
        let mut piece = Vec::with_capacity(length);
        while piece.len() < length {
            let arrival = match deadline {
                Some(deadline) => timeout_at(deadline, self.has_more()).await,
                None => Ok(self.has_more().await),
            };
            let Ok(has_more) = arrival else { break };

            if !has_more? {
                if self.size.is_some() {
                    return Err(incomplete());
                }
                // The size was unknown, so this short piece is simply the last one.
                self.remaining = piece.len() as u64;
                break;
            }

            let count = self.rest.len().min(length - piece.len());
            piece.extend_from_slice(&self.rest.split_to(count));
        }

        Ok(piece.into())
    }

    /// Waits until received bytes are buffered in `self.rest`. Returns false at the end of the
    /// body.
    async fn has_more(&mut self) -> S3Result<bool> {
        while self.rest.is_empty() {
            let Some(next) = self.stream.next().await else { return Ok(false) };
            self.rest = next.map_err(|cause| convert_stream_error(&cause))?;
        }
        Ok(true)
    }
}

/// Returns the error for a body that ends early.
pub(crate) fn incomplete() -> S3Error {
    s3_error!(IncompleteBody, "the body is truncated or malformed")
}

/// Returns the error for a body that does not match its signed SHA-256.
pub(crate) fn sha256_mismatch() -> S3Error {
    error::custom(
        "XAmzContentSHA256Mismatch",
        StatusCode::BAD_REQUEST,
        "the body does not match x-amz-content-sha256",
    )
}

/// Converts an error from reading a request body into an S3 error.
///
/// Anything but a wrong digest or signature is reported as an incomplete body.
fn convert_stream_error(cause: &StdError) -> S3Error {
    if let Some(UploadStreamError::Sha256Mismatch) = cause.downcast_ref() {
        sha256_mismatch()
    } else if let Some(AwsChunkedStreamError::SignatureMismatch) = cause.downcast_ref() {
        s3_error!(SignatureDoesNotMatch, "a chunk has an invalid signature")
    } else {
        incomplete()
    }
}
