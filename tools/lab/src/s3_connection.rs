//! An HTTP/1.1 connection to a gateway that sends one request at a time.
//!
//! Deliberately absent: TLS and retries. The demo and `bench s3` use only local gateways.

use bytes::Bytes;
use dfs_client::advice;
use dfs_client::failure::{Failure, FailureKind, plain};
use dfs_client::s3::{Credentials, Endpoint, Request};
use dfs_transport::world::{OwnedTask, World};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Maximum size of a body that [`Response::text`] keeps.
const TEXT_BYTES_MAX: usize = 4 << 20;
/// Maximum time to wait for the next byte of a response body.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// Maximum time until a request is sent and its response begins.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(600);

/// Sends signed requests to a gateway. It connects when necessary.
pub struct Connection {
    world: World,
    endpoint: Endpoint,
    credentials: Credentials,
    /// The connection of the last request, if that succeeded.
    idle: Option<OpenConnection>,
}

/// A TCP connection, which closes when it is dropped.
struct OpenConnection {
    sender: SendRequest<Full<Bytes>>,
    _task: OwnedTask<hyper::Result<()>>,
}

/// A response that was read to its end.
#[derive(Debug, Default)]
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// The start of the body. Empty if [`Connection::fetch`] streamed the body instead.
    pub text: String,
}

impl Response {
    /// Returns the text of the first XML element with this name, without unescaping it.
    pub fn element(&self, name: &str) -> Option<&str> {
        let (_, after_tag) = self.text.split_once(&format!("<{name}>"))?;
        let (content, _) = after_tag.split_once('<')?;
        Some(content)
    }

    /// Fails if the response is an error.
    ///
    /// S3 can also report an error in the body of a response with status 200.
    pub fn check(self) -> Result<Response, Failure> {
        if (200..300).contains(&self.status) && !self.text.contains("<Error>") {
            return Ok(self);
        }

        let code = self.element("Code").unwrap_or_default();
        let message = self.element("Message").unwrap_or_default();
        let kind = match self.status {
            403 => FailureKind::Denied,
            503 => FailureKind::Unavailable,
            _ => FailureKind::Other,
        };
        Err(Failure::new(
            kind,
            format_args!("the gateway responded with {} {code}: {message}", self.status),
        ))
    }
}

impl Connection {
    /// Creates a client of the gateway. It connects with its first request.
    pub fn new(world: &World, endpoint: Endpoint, credentials: Credentials) -> Connection {
        Connection { world: world.clone(), endpoint, credentials, idle: None }
    }

    /// Sends a request and reads the response.
    ///
    /// Fails with [`FailureKind::Unavailable`] if the connection fails, or if the gateway asks for
    /// a retry.
    pub async fn send(&mut self, request: Request, body: Bytes) -> Result<Response, Failure> {
        self.exchange(request, body, None).await
    }

    /// Sends a request without a body, and streams the body of a successful response to `receive`.
    pub async fn fetch(
        &mut self,
        request: Request,
        mut receive: impl FnMut(&[u8]),
    ) -> Result<(), Failure> {
        self.exchange(request, Bytes::new(), Some(&mut receive)).await.map(drop)
    }

    /// Sends a request, and turns an error response into a failure.
    async fn exchange(
        &mut self,
        request: Request,
        body: Bytes,
        receive: Receiver<'_>,
    ) -> Result<Response, Failure> {
        let response = self.transfer(request, body, receive).await.map_err(|cause| {
            let message = format!(
                "the request to the gateway at {} failed: {}",
                self.endpoint,
                plain(&cause)
            );
            Failure::unavailable(message).hint(advice!(
                "see {} and {}",
                "cluster status",
                "cluster logs"
            ))
        });
        response?.check()
    }

    /// Returns the idle connection if it is still open, and otherwise a new one.
    async fn connect(&mut self) -> io::Result<OpenConnection> {
        if let Some(mut connection) = self.idle.take()
            && connection.sender.ready().await.is_ok()
        {
            return Ok(connection);
        }

        let stream = TcpStream::connect(self.endpoint.host()).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(io_error)?;
        Ok(OpenConnection { sender, _task: self.world.scope.spawn_request(connection).owned() })
    }

    /// Signs and sends a request, and reads its response.
    async fn transfer(
        &mut self,
        request: Request,
        body: Bytes,
        receive: Receiver<'_>,
    ) -> io::Result<Response> {
        let now = self.world.wall_clock.now();
        let request =
            request.sign(&self.endpoint, &self.credentials, now, body).map_err(io::Error::other)?;
        let mut connection = self.connect().await?;
        let sending = connection.sender.send_request(request.map(Full::new));
        let mut response = timeout(REQUEST_TIME_MAX, sending).await?.map_err(io_error)?;

        // Stream a successful body to `receive`, if given. Otherwise collect the body as text.
        let status = response.status();
        let mut receive = receive.filter(|_| status.is_success());
        let mut text = Vec::new();
        while let Some(frame) = timeout(SILENCE_MAX, response.body_mut().frame()).await? {
            let piece = frame.map_err(io_error)?.into_data().unwrap_or_default();
            match &mut receive {
                Some(receive) => receive(&piece),
                None => {
                    text.extend_from_slice(&piece[..piece.len().min(TEXT_BYTES_MAX - text.len())])
                }
            }
        }

        // Reuse the connection only after a success, because a refused request may be half sent.
        self.idle = status.is_success().then_some(connection);
        Ok(Response { status: status.as_u16(), text: String::from_utf8_lossy(&text).into_owned() })
    }
}

/// Receives the pieces of a body. If absent, the body becomes [`Response::text`].
type Receiver<'a> = Option<&'a mut dyn FnMut(&[u8])>;

/// Converts an error of hyper. Its source, if any, says more than its own text.
fn io_error(error: hyper::Error) -> io::Error {
    io::Error::other(error.source().unwrap_or(&error).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    /// Sends a request to a server that writes `response` and hangs up.
    async fn ask(response: &str) -> Result<Response, Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::loopback(listener.local_addr().unwrap().port());
        let respond = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut lines = BufReader::new(&mut stream).lines();
            while !lines.next_line().await.unwrap().unwrap().is_empty() {}
            stream.write_all(response.as_bytes()).await.unwrap();
        };

        let credentials =
            Credentials { id: "KEY".parse().unwrap(), secret: "a/secret+1".parse().unwrap() };
        let mut connection = Connection::new(&World::production("test"), endpoint, credentials);
        tokio::join!(connection.send(Request::new("GET", "a/b"), Bytes::new()), respond).0
    }

    #[tokio::test]
    async fn a_response_is_read_to_its_end_and_one_that_is_cut_off_is_an_error() {
        for response in [
            "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\n\r\n",
        ] {
            assert_eq!(ask(response).await.unwrap().text, "abc");
            for length in 0..response.len() {
                let failure = ask(&response[..length]).await.unwrap_err();
                assert_eq!(failure.kind, FailureKind::Unavailable, "{length}");
            }
        }
    }

    #[test]
    fn an_error_in_the_body_of_a_success_is_an_error() {
        let text = "<Error><Code>InvalidPart</Code><Message>no</Message></Error>".to_owned();
        let failure = Response { status: 200, text }.check().unwrap_err();
        assert_eq!(failure.message, "the gateway responded with 200 InvalidPart: no");
    }
}
