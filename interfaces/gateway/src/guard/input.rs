//! Feeds a request body from the connection to s3s, with limits on size and time.
//!
//! s3s replaces a body's errors with its own. So the original error is kept here, and becomes the
//! response.

use super::chunk::ChunkFilter;
use super::form::FormFile;
use super::{Form, Framing};
use crate::api::{Element, XmlDocument};
use crate::body::{ExpectedDigests, incomplete};
use crate::context::Context;
use crate::limit::{BUFFERED_RATE_MIN, DOCUMENT_BYTES_MAX, STALL_TIMEOUT};
use crate::memory::TransferPermit;
use bytes::Bytes;
use dfs_transport::lock::Mutex;
use futures_util::stream::{BoxStream, StreamExt, try_unfold};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use s3s::{S3Error, S3Request, S3Result, s3_error};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{self, Poll};
use std::time::Duration;
use tokio::time::timeout;

/// The memory that parsing a document can need, as a multiple of the document's size.
const DOCUMENT_GROWTH: u64 = 6;

/// The body of one request.
pub(crate) struct RequestInput {
    /// The value of `Content-Length`.
    length: Option<u64>,
    has_ended: AtomicBool,
    received: AtomicU64,
    state: Mutex<InputState>,
}

#[derive(Default)]
struct InputState {
    /// The body stream and the bytes that were read ahead, or `None` once a reader took them.
    body: Option<(Incoming, Bytes)>,
    /// Set when the request is admitted. Until then, s3s cannot read the body.
    usage: Option<(Context, BodyUse)>,
    /// The error that ended the body.
    read_error: Option<S3Error>,
    /// An XML body, once it has passed all checks.
    document: Option<XmlDocument>,
    /// The memory reserved for a document. It is held until the request ends.
    permit: Option<TransferPermit>,
}

/// What an operation does with the body of its request.
pub(crate) enum BodyUse {
    /// The operation stores the bytes as they arrive.
    Object,
    /// The body is the rest of a form. The operation stores the form's file while it arrives.
    Form,
    /// The operation parses the body in memory, if it reads it at all.
    ///
    /// For XML, the element is the expected root.
    Document(S3Result<ExpectedDigests>, Option<&'static Element>),
}

impl RequestInput {
    /// Takes the body of a request.
    pub(crate) fn new(body: Incoming) -> Arc<RequestInput> {
        Arc::new(RequestInput {
            length: body.size_hint().exact(),
            has_ended: body.is_end_stream().into(),
            received: AtomicU64::new(0),
            state: Mutex::new(InputState {
                body: Some((body, Bytes::new())),
                ..InputState::default()
            }),
        })
    }

    /// Allows the request body to be read, once the signature is verified and the operation known.
    pub(crate) fn admit(&self, context: Context, usage: BodyUse) {
        self.state.lock().usage = Some((context, usage));
    }

    /// Takes the XML body of an admitted request, if it has one.
    pub(crate) fn document_of<T>(request: &S3Request<T>) -> Option<XmlDocument> {
        request.extensions.get::<Arc<RequestInput>>()?.state.lock().document.take()
    }

    /// Returns true if s3s has read nothing, so the request can be executed again.
    pub(crate) fn is_untouched(&self) -> bool {
        self.state.lock().body.is_some()
    }

    /// Returns true if the whole body was read from the connection.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes that were read.
    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Takes the error that ended the body, if any.
    pub(crate) fn take_read_error(&self) -> Option<S3Error> {
        self.state.lock().read_error.take()
    }

    /// Returns a body for s3s. It reads nothing from the connection until s3s polls it.
    pub(crate) fn body(self: &Arc<Self>, framing: Framing) -> s3s::Body {
        self.lazy_body(framing, None, self.length.map_or_default(SizeHint::with_exact))
    }

    /// Returns a body that streams the file of a form whose fields were already read.
    pub(super) fn form_file(self: &Arc<Self>, form: Form, size: SizeHint) -> s3s::Body {
        self.lazy_body(Framing::Form, Some(form), size)
    }

    /// Returns a body that starts reading when first polled, and saves its error in `read_error`.
    ///
    /// The s3s library, which reads the body, gets only a generic I/O error. The saved error later
    /// becomes the response.
    fn lazy_body(
        self: &Arc<Self>,
        framing: Framing,
        form: Option<Form>,
        size: SizeHint,
    ) -> s3s::Body {
        let stream = BodyStream { input: Arc::clone(self), framing, form, flow: None };
        let pieces = try_unfold(stream, |mut stream| async move {
            match stream.next().await {
                Ok(piece) if piece.is_empty() => Ok(None),
                Ok(piece) => Ok(Some((piece, stream))),
                Err(read_error) => {
                    stream.input.state.lock().read_error = Some(read_error);
                    Err(io::Error::from(io::ErrorKind::InvalidData))
                }
            }
        });

        s3s::Body::http_body_unsync(GuardedBody { pieces: pieces.boxed(), size })
    }

    /// Takes the body for reading. Fails if another reader took it and did not put it back.
    pub(super) fn reader(self: &Arc<Self>) -> S3Result<InputReader> {
        let (body, rest) = self
            .state
            .lock()
            .body
            .take()
            .ok_or_else(|| s3_error!(InternalError, "the body was read twice"))?;
        Ok(InputReader { input: Arc::clone(self), body, rest })
    }

    /// Starts reading the request body in the way that its operation needs.
    ///
    /// Objects and form uploads are streamed, and documents are read into memory. Fails with
    /// `AccessDenied` if the request has not passed the access check yet.
    async fn begin(self: &Arc<Self>, framing: Framing, form: Option<Form>) -> S3Result<BodyFlow> {
        let (context, usage) =
            self.state.lock().usage.take().ok_or_else(|| s3_error!(AccessDenied))?;
        let mut reader = self.reader()?;

        match (usage, framing) {
            (BodyUse::Object, Framing::Chunked { is_signed, length }) => {
                Ok(BodyFlow::Chunked(ChunkFilter::new(reader, context, is_signed, length)))
            }
            (BodyUse::Object, _) => Ok(BodyFlow::Plain(reader)),
            (_, Framing::Chunked { .. }) => {
                Err(s3_error!(NotImplemented, "only objects and parts can be aws-chunked"))
            }
            (BodyUse::Form, _) => {
                Ok(BodyFlow::Form(Box::new(FormFile::new(form.ok_or_else(incomplete)?, reader))))
            }
            (BodyUse::Document(expected, root), _) => {
                let document = self.read_document(&context, &mut reader, expected?, root).await?;
                Ok(BodyFlow::Document(document))
            }
        }
    }

    /// Reads a whole body into memory, and verifies its digests.
    ///
    /// With a `root`, it also checks the body as XML, and keeps the result for
    /// [`RequestInput::document_of`].
    async fn read_document(
        &self,
        context: &Context,
        reader: &mut InputReader,
        digests: ExpectedDigests,
        root: Option<&'static Element>,
    ) -> S3Result<Bytes> {
        // Reserve memory for the body and its parsed form, which together can be `DOCUMENT_GROWTH`
        // times its size.
        let length = self.length.unwrap_or(0);
        if length > DOCUMENT_BYTES_MAX as u64 {
            return Err(s3_error!(
                MaxMessageLengthExceeded,
                "the body must not exceed {DOCUMENT_BYTES_MAX} bytes"
            ));
        }
        let permit = context.reserve_buffer(length * DOCUMENT_GROWTH).await?;
        self.state.lock().permit = Some(permit);

        let bytes = reader.read_all().await?;
        let mut hasher = digests.hasher();
        hasher.update(&bytes);
        let trailers = None;
        digests.check(hasher, trailers)?;

        let document = match root {
            Some(root) if !bytes.is_empty() => Some(XmlDocument::read(&bytes, root)?),
            _ => None,
        };
        self.state.lock().document = document;
        Ok(bytes)
    }
}

/// The state of a body that [`RequestInput::lazy_body`] returns.
struct BodyStream {
    input: Arc<RequestInput>,
    framing: Framing,
    /// The form whose file is to be read. The first read moves it into `flow`.
    form: Option<Form>,
    /// The source of the bytes, or `None` before the first read.
    flow: Option<BodyFlow>,
}

impl BodyStream {
    /// Returns the next bytes, or an empty buffer at the end.
    async fn next(&mut self) -> S3Result<Bytes> {
        // `flow` is the source of the body's bytes. The first call creates it.
        let mut flow = match self.flow.take() {
            Some(flow) => flow,
            None => self.input.begin(self.framing, self.form.take()).await?,
        };

        let piece = flow.next().await?;
        self.flow = Some(flow);
        Ok(piece)
    }
}

/// The source of a body's bytes, which depends on its framing and its operation.
enum BodyFlow {
    Plain(InputReader),
    Chunked(ChunkFilter),
    Form(Box<FormFile>),
    Document(Bytes),
}

impl BodyFlow {
    /// Returns the next bytes, or an empty buffer at the end.
    async fn next(&mut self) -> S3Result<Bytes> {
        match self {
            BodyFlow::Plain(reader) => reader.up_to(usize::MAX).await,
            BodyFlow::Chunked(filter) => filter.next().await,
            BodyFlow::Form(file) => file.next().await,
            BodyFlow::Document(document) => Ok(std::mem::take(document)),
        }
    }
}

struct GuardedBody {
    pieces: BoxStream<'static, io::Result<Bytes>>,
    size: SizeHint,
}

impl Body for GuardedBody {
    type Data = Bytes;
    type Error = io::Error;

    /// Returns the body's next bytes, and subtracts them from the remaining size, if that is known.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.pieces.poll_next_unpin(cx).map_ok(|piece| {
            if let Some(length) = self.size.exact() {
                self.size.set_exact(length.saturating_sub(piece.len() as u64));
            }
            Frame::data(piece)
        })
    }

    fn size_hint(&self) -> SizeHint {
        self.size
    }
}

/// Reads a body from its connection. Each method fails if the client stalls or hangs up.
pub(super) struct InputReader {
    input: Arc<RequestInput>,
    body: Incoming,
    /// Bytes that were received but not returned yet.
    rest: Bytes,
}

fn too_slow() -> S3Error {
    s3_error!(RequestTimeout, "the body is arriving too slowly")
}

impl InputReader {
    /// Returns the value of `Content-Length`.
    pub(super) fn length(&self) -> Option<u64> {
        self.input.length
    }

    /// Returns the next 1 to `max` bytes of the body, or an empty buffer at its end.
    ///
    /// Reads from the connection only if no bytes are buffered, and fails if the client stalls.
    pub(super) async fn up_to(&mut self, max: usize) -> S3Result<Bytes> {
        while self.rest.is_empty() && !self.input.has_ended() {
            let next = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx));
            let frame = timeout(STALL_TIMEOUT, next).await.map_err(|_| too_slow())?;
            let frame = frame.transpose().map_err(|_| incomplete())?;

            // Record whether this was the last frame, and buffer its data in `rest`.
            self.input
                .has_ended
                .store(frame.is_none() || self.body.is_end_stream(), Ordering::Relaxed);
            self.rest = frame.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
            self.input.received.fetch_add(self.rest.len() as u64, Ordering::Relaxed);
        }

        Ok(self.rest.split_to(max.min(self.rest.len())))
    }

    /// Copies the next `length` bytes into one piece.
    pub(super) async fn exactly(&mut self, length: usize) -> S3Result<Bytes> {
        let mut piece = Vec::with_capacity(length);
        while piece.len() < length {
            let bytes = self.up_to(length - piece.len()).await?;
            if bytes.is_empty() {
                return Err(incomplete());
            }
            piece.extend_from_slice(&bytes);
        }

        Ok(piece.into())
    }

    /// Returns the next line without its CRLF. Fails if it has more than `max` bytes.
    pub(super) async fn line(&mut self, max: usize) -> S3Result<Vec<u8>> {
        const CRLF: &[u8] = b"\r\n";

        let mut line = Vec::new();
        while !line.ends_with(CRLF) {
            // Never read past the line: take only one byte unless a line feed is already buffered.
            let length =
                self.rest.iter().take(max).position(|byte| *byte == b'\n').map_or(1, |end| end + 1);
            let bytes = self.up_to(length).await?;
            if bytes.is_empty() || line.len() + bytes.len() > max + CRLF.len() {
                return Err(incomplete());
            }
            line.extend_from_slice(&bytes);
        }

        line.truncate(line.len() - CRLF.len());
        Ok(line)
    }

    /// Reads exactly `length` bytes into memory, within a time limit that grows with `length`.
    ///
    /// The limit stops a slow client from holding the buffer's memory for long.
    pub(super) async fn buffer(&mut self, length: usize) -> S3Result<Bytes> {
        let time_limit = STALL_TIMEOUT + Duration::from_secs(length as u64 / BUFFERED_RATE_MIN);
        timeout(time_limit, self.exactly(length)).await.map_err(|_| too_slow())?
    }

    /// Reads the whole body. The caller has checked its length.
    pub(super) async fn read_all(&mut self) -> S3Result<Bytes> {
        let bytes = self.buffer(self.length().unwrap_or(0) as usize).await?;

        // More bytes can follow only if the request has no `Content-Length`.
        if self.up_to(1).await?.is_empty() {
            Ok(bytes)
        } else {
            Err(s3_error!(MissingContentLength))
        }
    }

    /// Leaves the rest of the body to the next reader.
    pub(super) fn put_back(self) {
        self.input.state.lock().body = Some((self.body, self.rest));
    }
}
