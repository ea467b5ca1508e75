//! An HTTP/1.1 connection to a gateway that sends one request at a time (RFC 9112).
//!
//! Deliberately absent: TLS and retries. The demo and `bench s3` use only local gateways.

use dfs_client::failure::{Failure, FailureKind, plain};
use dfs_client::s3::{Credentials, Endpoint, Request};
use dfs_transport::world::World;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

const BUFFER_BYTES: usize = 128 * 1024;
const LINE_BYTES_MAX: u64 = 16 * 1024;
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
    /// The idle TCP connection from the last request, if it can be reused.
    stream: Option<(BufReader<OwnedReadHalf>, OwnedWriteHalf)>,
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

/// The status of a response, and the headers that are needed to read its body.
struct Head {
    status: u16,
    length: u64,
    is_chunked: bool,
    /// True if the gateway closes the connection after this response.
    closes: bool,
}

impl Connection {
    /// Creates a client of the gateway. It connects with its first request.
    pub fn new(world: &World, endpoint: Endpoint, credentials: Credentials) -> Connection {
        Connection { world: world.clone(), endpoint, credentials, stream: None }
    }

    /// Sends a request and reads the response.
    ///
    /// Fails with [`FailureKind::Unavailable`] if the connection fails, or if the gateway asks for
    /// a retry.
    pub async fn send(&mut self, request: Request, body: &[u8]) -> Result<Response, Failure> {
        self.exchange(request, body, None).await
    }

    /// Sends a request without a body, and streams the body of a successful response to `receive`.
    pub async fn fetch(
        &mut self,
        request: Request,
        mut receive: impl FnMut(&[u8]),
    ) -> Result<(), Failure> {
        self.exchange(request, &[], Some(&mut receive)).await.map(drop)
    }

    /// Signs and sends a request, and turns an error response into a failure.
    async fn exchange(
        &mut self,
        request: Request,
        body: &[u8],
        receive: Receiver<'_>,
    ) -> Result<Response, Failure> {
        let head = request.head(
            &self.endpoint,
            &self.credentials,
            self.world.wall_clock.now(),
            body.len(),
        );
        let response = self.transfer(head.as_bytes(), body, receive).await.map_err(|cause| {
            let message = format!(
                "the request to the gateway at {} failed: {}",
                self.endpoint,
                plain(&cause)
            );
            Failure::new(FailureKind::Unavailable, message)
                .hint("see `dfs-cli cluster status` and `dfs-cli cluster logs`")
        });
        response?.check()
    }

    /// Writes a request and reads its response. Connects first, if necessary.
    async fn transfer(
        &mut self,
        head: &[u8],
        body: &[u8],
        receive: Receiver<'_>,
    ) -> io::Result<Response> {
        let (mut reader, mut writer) = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(self.endpoint.host()).await?;
                stream.set_nodelay(true)?;
                let (reader, writer) = stream.into_split();
                (BufReader::with_capacity(BUFFER_BYTES, reader), writer)
            }
        };

        // Read while writing, and ignore write errors. A gateway can refuse a request before it has
        // read the body, and its response explains more than the failed write does.
        let write = async {
            let _ = writer.write_all_buf(&mut bytes::Buf::chain(head, body)).await;
            // Never finish, so that only the response ends the `select!` below.
            std::future::pending().await
        };
        let respond = async {
            tokio::select! {
                biased;
                head = write => head,
                head = read_head(&mut reader) => head,
            }
        };
        let head = timeout(REQUEST_TIME_MAX, respond).await??;

        // Stream a successful body to `receive`, if given. Otherwise collect the body as text.
        let is_success = (200..300).contains(&head.status);
        let mut text = Vec::new();
        let mut append_to_text = |piece: &[u8]| {
            let length = piece.len().min(TEXT_BYTES_MAX - text.len());
            text.extend_from_slice(&piece[..length]);
        };
        match receive {
            Some(receive) if is_success => read_body(&mut reader, &head, receive).await?,
            _ => read_body(&mut reader, &head, &mut append_to_text).await?,
        }

        // Reuse the connection only after a success, because a refused request may be half sent.
        if is_success && !head.closes {
            self.stream = Some((reader, writer));
        }
        Ok(Response { status: head.status, text: String::from_utf8_lossy(&text).into_owned() })
    }
}

/// Receives the pieces of a body. If absent, the body becomes [`Response::text`].
type Receiver<'a> = Option<&'a mut dyn FnMut(&[u8])>;

fn invalid() -> io::Error {
    io::Error::other("the response is not valid HTTP")
}

/// Reads one line, and returns it in lower case without the CRLF.
async fn read_line(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    reader.take(LINE_BYTES_MAX).read_line(&mut line).await?;
    line.strip_suffix("\r\n")
        .map(str::to_ascii_lowercase)
        .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Reads the status line and the headers of a response.
async fn read_head(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Head> {
    let status_line = read_line(reader).await?;
    let status =
        status_line.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or_else(invalid)?;

    let mut head = Head { status, length: 0, is_chunked: false, closes: false };
    // The loop ends at the empty line after the headers, which has no colon.
    while let Some((name, value)) = read_line(reader).await?.split_once(':') {
        match (name, value.trim()) {
            ("content-length", length) => head.length = length.parse().map_err(|_| invalid())?,
            ("transfer-encoding", "chunked") => head.is_chunked = true,
            ("connection", "close") => head.closes = true,
            _ => {}
        }
    }
    Ok(head)
}

/// Streams a response body to `receive`, and decodes chunked transfer encoding.
async fn read_body(
    reader: &mut (impl AsyncBufRead + Unpin),
    head: &Head,
    receive: &mut dyn FnMut(&[u8]),
) -> io::Result<()> {
    if !head.is_chunked {
        return read_exactly(reader, head.length, receive).await;
    }

    loop {
        let size = timeout(SILENCE_MAX, read_line(reader)).await??;
        let size = u64::from_str_radix(&size, 16).map_err(|_| invalid())?;
        read_exactly(reader, size, receive).await?;

        // Skip the CRLF after the chunk, or the trailers after the last chunk.
        while !timeout(SILENCE_MAX, read_line(reader)).await??.is_empty() {}
        if size == 0 {
            return Ok(());
        }
    }
}

/// Streams exactly `length` bytes to `receive`. Fails if the connection closes earlier.
async fn read_exactly(
    reader: &mut (impl AsyncBufRead + Unpin),
    length: u64,
    receive: &mut dyn FnMut(&[u8]),
) -> io::Result<()> {
    let mut rest = reader.take(length);
    while rest.limit() > 0 {
        let piece = timeout(SILENCE_MAX, rest.fill_buf()).await??;
        let length = piece.len();
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        receive(piece);
        rest.consume(length);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a response. Returns its body, and the bytes after it.
    async fn read(mut bytes: &[u8]) -> io::Result<(Vec<u8>, &[u8])> {
        let head = read_head(&mut bytes).await?;
        let mut body = Vec::new();
        read_body(&mut bytes, &head, &mut |piece| body.extend_from_slice(piece)).await?;
        Ok((body, bytes))
    }

    #[tokio::test]
    async fn a_response_is_read_to_its_end_and_one_that_is_cut_off_is_an_error() {
        // Both responses have the body `abc`, followed by `next`, which must stay unread.
        for response in [
            "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabcnext",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\nx: \
             y\r\n\r\nnext",
        ] {
            assert_eq!(read(response.as_bytes()).await.unwrap(), (b"abc".to_vec(), &b"next"[..]));
            for length in 0..response.len() - "next".len() {
                assert!(read(&response.as_bytes()[..length]).await.is_err(), "{length}");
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
