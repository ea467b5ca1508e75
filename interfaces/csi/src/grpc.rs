//! Unary gRPC calls over Unix sockets, which is all that CSI needs.
//!
//! The wire format is "gRPC over HTTP2" in the gRPC documentation.
//!
//! A call keeps running after its caller times out, so a slow clone still completes.
//! Each call is a task, so a panic fails only that call.

use crate::message::Method;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use dfs_client::failure::{Failure, FailureKind, plain};
use dfs_client::{ClientError, advice};
use dfs_transport::world::Scope;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderValue, Request, Response};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};
use prost::Message;
use std::fmt::{self, Display};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};

const CONTENT_TYPE: &str = "application/grpc";
/// The size in bytes of the prefix of each message: a compression flag and a length.
const PREFIX_BYTES: usize = 5;
/// Maximum length of a message in bytes. CSI messages are a few hundred bytes long.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of calls that run for one connection.
const CALLS_MAX: u32 = 256;
/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The characters that are escaped in the message of a status.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// A status code of gRPC other than `OK`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(u8);

#[allow(missing_docs, reason = "gRPC defines each code")]
impl Code {
    pub const INVALID_ARGUMENT: Code = Code(3);
    pub const NOT_FOUND: Code = Code(5);
    pub const ALREADY_EXISTS: Code = Code(6);
    pub const PERMISSION_DENIED: Code = Code(7);
    pub const RESOURCE_EXHAUSTED: Code = Code(8);
    pub const FAILED_PRECONDITION: Code = Code(9);
    pub const ABORTED: Code = Code(10);
    pub const OUT_OF_RANGE: Code = Code(11);
    pub const UNIMPLEMENTED: Code = Code(12);
    pub const INTERNAL: Code = Code(13);
    pub const UNAVAILABLE: Code = Code(14);

    /// Returns a status with this code and `message`.
    pub(crate) fn because(self, message: impl Display) -> Status {
        Status { code: self, message: message.to_string() }
    }
}

/// Why a call has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Tells the caller whether to try again.
    pub code: Code,
    /// One sentence, which `kubectl describe` shows.
    pub message: String,
}

impl Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<Failure> for Status {
    fn from(Failure { kind, message, .. }: Failure) -> Status {
        match kind {
            FailureKind::Unavailable => Code::UNAVAILABLE
                .because(format_args!("the storage cluster is unavailable: {message}")),
            FailureKind::Denied => Code::PERMISSION_DENIED
                .because(advice!("{message}; check the Secrets from {}", "csi setup")),
            FailureKind::Usage => Code::INVALID_ARGUMENT.because(message),
            FailureKind::NotFound => Code::NOT_FOUND.because(message),
            FailureKind::AlreadyExists => Code::ALREADY_EXISTS.because(message),
            FailureKind::QuotaExceeded => Code::RESOURCE_EXHAUSTED.because(message),
            FailureKind::Refused => Code::FAILED_PRECONDITION.because(message),
            FailureKind::Other
            | FailureKind::OutputClosed
            | FailureKind::Integrity
            | FailureKind::Salvaged
            | FailureKind::LocalFile
            | FailureKind::SourceChanged
            | FailureKind::Incomplete
            | FailureKind::Vanished
            | FailureKind::Interrupted => Code::INTERNAL.because(message),
        }
    }
}

impl From<ClientError> for Status {
    fn from(error: ClientError) -> Status {
        Failure::from(error).into()
    }
}

/// Returns `value`, or fails if this required field of a request is empty.
pub(crate) fn required<'t>(field: &str, value: &'t str) -> Result<&'t str, Status> {
    if value.is_empty() {
        Err(Code::INVALID_ARGUMENT.because(format_args!("the {field} is missing")))
    } else {
        Ok(value)
    }
}

/// An incoming call, whose request is not decoded yet.
#[derive(Debug)]
pub struct Call {
    pub(crate) path: String,
    message: Bytes,
}

impl Call {
    /// Decodes the request, runs it, and encodes the response.
    pub(crate) async fn run<M: Method>(
        self,
        method: impl AsyncFnOnce(M) -> Result<M::Response, Status>,
    ) -> Result<Bytes, Status> {
        let request =
            M::decode(self.message).map_err(|error| Code::INVALID_ARGUMENT.because(error))?;
        Ok(frame(&Box::pin(method(request)).await?))
    }
}

/// Runs a call, and returns the encoded response.
type Handler = Arc<dyn Fn(Call) -> BoxFuture<'static, Result<Bytes, Status>> + Send + Sync>;

/// A Unix socket and the handler of its calls. Clones share the socket, so it stays open while the
/// listener restarts.
#[derive(Clone)]
pub(crate) struct Server {
    listener: Arc<UnixListener>,
    handler: Handler,
}

impl Server {
    /// Creates the socket. Only this user can connect.
    pub(crate) fn bind<F>(
        socket: &Path,
        handle: impl Fn(Call) -> F + Send + Sync + 'static,
    ) -> Result<Server, Failure>
    where
        F: Future<Output = Result<Bytes, Status>> + Send + 'static,
    {
        let listener = listen(socket).map_err(Failure::cannot("listen on", socket))?;
        tracing::info!(socket = %socket.display(), "serving");

        Ok(Server {
            listener: Arc::new(listener),
            handler: Arc::new(move |call| Box::pin(handle(call))),
        })
    }

    /// Accepts connections forever. Accepted connections stay open if this future is dropped.
    pub(crate) async fn accept(self, scope: Scope) -> ! {
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) => {
                    scope.spawn_request(serve_connection(
                        stream,
                        scope.clone(),
                        self.handler.clone(),
                    ));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// Binds a socket with mode 0600, replacing one that an earlier process left behind.
fn listen(socket: &Path) -> std::io::Result<UnixListener> {
    if let Some(directory) = socket.parent() {
        std::fs::create_dir_all(directory)?;
    }
    if socket.symlink_metadata().is_ok_and(|metadata| metadata.file_type().is_socket()) {
        std::fs::remove_file(socket)?;
    }

    let listener = UnixListener::bind(socket)?;
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Serves the calls of one HTTP/2 connection concurrently.
async fn serve_connection(stream: UnixStream, scope: Scope, handler: Handler) {
    let Ok(mut connection) =
        h2::server::Builder::new().max_concurrent_streams(CALLS_MAX).handshake(stream).await
    else {
        return;
    };

    let mut calls = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = calls.next() => {}
            accepted = connection.accept() => match accepted {
                Some(Ok((request, sender))) => calls.push(serve_call(request, sender, &scope, &handler)),
                _ => break,
            },
        }
    }

    // The caller has disconnected. Let its running calls finish anyway.
    drop(connection);
    while calls.next().await.is_some() {}
}

/// Receives one request, runs `handler` in its own task, and sends the response.
async fn serve_call(
    request: Request<RecvStream>,
    mut sender: SendResponse<Bytes>,
    scope: &Scope,
    handler: &Handler,
) {
    let path = request.uri().path().to_owned();
    let outcome = match receive(&mut request.into_body()).await {
        Ok(message) => {
            let call = scope.spawn_request(handler(Call { path: path.clone(), message }));
            call.await.unwrap_or_else(|_| {
                Err(Code::INTERNAL.because("the call panicked; see the driver's log"))
            })
        }
        Err(status) => Err(status),
    };

    let mut head = Response::new(());
    head.headers_mut().insert("content-type", HeaderValue::from_static(CONTENT_TYPE));

    // gRPC reports the outcome in the trailers, where the code 0 means success.
    let mut trailers = HeaderMap::new();
    let code = match &outcome {
        Ok(_) => 0,
        Err(status) => u16::from(status.code.0),
    };
    trailers.insert("grpc-status", HeaderValue::from(code));
    if let Err(status) = &outcome {
        tracing::warn!(method = path, "{status}");
        if let Ok(message) =
            HeaderValue::try_from(utf8_percent_encode(&status.message, ESCAPED).to_string())
        {
            trailers.insert("grpc-message", message);
        }
    }

    // Ignore errors: sending fails only if the caller has disconnected.
    let ends_stream = false;
    let _ = sender.send_response(head, ends_stream).and_then(|mut stream| {
        if let Ok(message) = outcome {
            stream.send_data(message, ends_stream)?;
        }
        stream.send_trailers(trailers)
    });
}

/// Encodes a message after its gRPC prefix: 0 for "not compressed", and the length.
fn frame(message: &impl Message) -> Bytes {
    let payload = message.encode_to_vec();

    let mut buffer = BytesMut::new();
    buffer.put_u8(0);
    buffer.put_u32(payload.len() as u32);
    buffer.put_slice(&payload);
    buffer.freeze()
}

/// Receives the only message of a stream.
async fn receive(stream: &mut RecvStream) -> Result<Bytes, Status> {
    let mut buffer = BytesMut::new();
    while let Some(piece) = stream.data().await {
        let piece = piece.map_err(|error| Code::UNAVAILABLE.because(error))?;
        if buffer.len() + piece.len() > PREFIX_BYTES + MESSAGE_BYTES_MAX {
            return Err(Code::RESOURCE_EXHAUSTED.because("the message is too large"));
        }

        buffer.extend_from_slice(&piece);
        let _ = stream.flow_control().release_capacity(piece.len());
    }

    // Strip the prefix: the compression flag and the length.
    match (buffer.try_get_u8(), buffer.try_get_u32()) {
        (Ok(0), Ok(length)) if length as usize == buffer.len() => Ok(buffer.freeze()),
        _ => {
            Err(Code::INTERNAL.because("the stream must contain exactly one uncompressed message"))
        }
    }
}

/// Calls a method of the process that listens on a Unix socket.
///
/// # Errors
/// The call's status, or [`Code::UNAVAILABLE`] if the server is not running or exits meanwhile.
pub async fn call<M: Method>(socket: &Path, request: &M) -> Result<M::Response, Status> {
    let unavailable = |cause: &dyn Display| {
        Code::UNAVAILABLE.because(format_args!("{} is not responding: {cause}", socket.display()))
    };
    let stream = UnixStream::connect(socket).await.map_err(|cause| unavailable(&plain(&cause)))?;

    let exchange = async {
        let (mut sender, connection) = h2::client::handshake(stream).await?;
        let head = Request::post(format!("http://localhost{}", M::PATH))
            .header("content-type", CONTENT_TYPE);
        // The boolean arguments say whether the frame ends the request stream.
        let (response, mut stream) = sender.send_request(
            head.header("te", "trailers").body(()).expect("the head is valid"),
            false,
        )?;
        stream.send_data(frame(request), true)?;

        let read = async {
            let (head, mut body) = response.await?.into_parts();
            let message = receive(&mut body).await;
            // A response without a body may carry its status in the headers.
            let trailers = body.trailers().await?.unwrap_or(head.headers);
            Ok::<_, h2::Error>((message, trailers))
        };

        // Drive the connection while reading. If it closes first, the response may already be
        // buffered.
        let mut read = std::pin::pin!(read);
        tokio::select! {
            biased;
            outcome = &mut read => return outcome,
            _ = connection => {}
        }
        read.await
    };
    let (message, trailers) = exchange.await.map_err(|error| unavailable(&error))?;

    // gRPC reports the outcome in the trailers, where the code 0 means success.
    let trailer = |name| {
        percent_decode(trailers.get(name).map_or(&[], HeaderValue::as_bytes)).decode_utf8_lossy()
    };
    match trailer("grpc-status").parse() {
        Ok(0) => M::Response::decode(message?).map_err(|error| Code::INTERNAL.because(error)),
        Ok(code) => Err(Code(code).because(trailer("grpc-message"))),
        Err(_) => Err(unavailable(&"the response has no status")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{NodeUnstageVolume, Probe};
    use dfs_core::types::task::TaskName;
    use dfs_transport::world::World;

    #[tokio::test]
    async fn a_panic_fails_only_its_call_and_is_counted() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let scope = World::production("driver").scope;
        // The handler panics on every call except `Probe`.
        let handle = |call: Call| async move {
            assert_eq!(call.path, Probe::PATH, "on purpose");
            call.run::<Probe>(async |_| Ok(Default::default())).await
        };
        let server = Server::bind(&socket, handle).unwrap();
        let _listener = scope.spawn_permanent(TaskName::CsiListener, server.accept(scope.clone()));

        let status = call(&socket, &NodeUnstageVolume::default()).await.unwrap_err();
        assert_eq!(status.code, Code::INTERNAL);

        // The server still works after the panic.
        call(&socket, &Probe {}).await.unwrap();
        assert_eq!(scope.task_statistics().request_panics, 1);
        assert_eq!(scope.failure(), None);
    }
}
