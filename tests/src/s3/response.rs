//! Connections to a gateway, and the responses that arrive on them.

use crate::cluster::TIMEOUT;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};

/// A TCP connection, or a TLS session on one.
pub trait Transport: Read + Write + Send {}

impl<T: Read + Write + Send> Transport for T {}

/// An HTTP connection.
pub struct Connection {
    socket: TcpStream,
    stream: BufReader<Box<dyn Transport>>,
}

impl Connection {
    pub fn open(address: &str) -> Connection {
        Connection::wrapped(address, |socket| Box::new(socket))
    }

    /// Opens a connection, and wraps its socket in another layer such as TLS.
    pub fn wrapped(
        address: &str,
        wrap: impl FnOnce(TcpStream) -> Box<dyn Transport>,
    ) -> Connection {
        let socket = TcpStream::connect(address).expect("the gateway listens");
        socket
            .set_read_timeout(Some(2 * TIMEOUT))
            .and(socket.set_write_timeout(Some(2 * TIMEOUT)))
            .unwrap();
        Connection { stream: BufReader::new(wrap(socket.try_clone().unwrap())), socket }
    }

    /// Sends bytes. A failure is ignored, because the gateway may already have responded.
    pub fn write(&mut self, bytes: &[u8]) {
        let stream = self.stream.get_mut();
        let _ = stream.write_all(bytes).and_then(|()| stream.flush());
    }

    /// Sends bytes, closes the sending side, and waits for the response.
    pub fn finish(mut self, bytes: &[u8]) -> Response {
        self.write(bytes);
        let _ = self.socket.shutdown(Shutdown::Write);
        self.response()
    }

    /// Sends the rest of a request and waits for the response. The sending side stays open.
    pub fn complete(mut self, bytes: &[u8]) -> Response {
        self.write(bytes);
        self.response()
    }

    /// Reads one line of the response, without its line ending. Panics if the connection has
    /// closed.
    fn line(&mut self) -> String {
        let mut line = Vec::new();
        assert_ne!(
            self.stream.read_until(b'\n', &mut line).expect("a response"),
            0,
            "the connection has ended"
        );
        String::from_utf8_lossy(&line).trim_end().to_owned()
    }

    /// Reads the status and the headers of the next response.
    pub fn response_head(&mut self) -> Response {
        let status =
            self.line().split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");

        let mut headers = Vec::new();
        loop {
            let line = self.line();
            if line.is_empty() {
                break;
            }

            let (name, value) = line.split_once(':').expect("a header");
            headers.push((name.to_lowercase(), value.trim().to_owned()));
        }

        Response { status, headers, body: Vec::new() }
    }

    /// Reads the next response, which must be complete.
    pub fn response(&mut self) -> Response {
        let mut response = self.response_head();
        assert_eq!(response.header("transfer-encoding"), None, "each response states its length");

        // "304 Not Modified" has no body, even if it states a length.
        let length = match response.header("content-length") {
            Some(length) if response.status != 304 => length.parse().expect("a length"),
            _ => 0,
        };

        response.body = vec![0; length];
        self.stream.read_exact(&mut response.body).expect("the whole body");
        response
    }

    /// Reads until the gateway closes or breaks the connection.
    pub fn rest(mut self) -> Vec<u8> {
        let mut rest = Vec::new();
        if let Err(error) = self.stream.read_to_end(&mut rest) {
            // A reset is acceptable, but `WouldBlock` means that the read timed out.
            assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "the connection stays open");
        }
        rest
    }
}

/// A response of a gateway.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Response {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    /// Panics unless the status is a success.
    #[track_caller]
    pub fn succeeds(self) -> Response {
        assert!((200..300).contains(&self.status), "{}: {:.1000}", self.status, self.text());
        self
    }

    /// Panics unless the response has this status and S3 error code. For a HEAD, the code is empty.
    #[track_caller]
    pub fn fails(self, status: u16, code: &str) -> Response {
        let actual_code = self.values("Code").pop().unwrap_or_default();
        assert_eq!((self.status, actual_code.as_str()), (status, code), "{:.1000}", self.text());
        self
    }

    /// Returns the text of each XML element with this name.
    pub fn values(&self, name: &str) -> Vec<String> {
        let text = self.text();
        let start_tag = format!("<{name}>");
        let end_tag = format!("</{name}>");

        let mut values = Vec::new();
        for rest in text.split(&start_tag).skip(1) {
            if let Some((value, _)) = rest.split_once(&end_tag) {
                values.push(unescape_xml(value));
            }
        }
        values
    }

    /// Returns the text of the first XML element with this name.
    #[track_caller]
    pub fn value(&self, name: &str) -> String {
        let Some(value) = self.values(name).into_iter().next() else {
            panic!("no {name} in {}", self.text())
        };
        value
    }
}

fn unescape_xml(text: &str) -> String {
    text.replace("&quot;", "\"")
        .replace("&apos;", "'")
        .replace("&lt;", "<")
        .replace("&gt;", ">")
        .replace("&amp;", "&")
}
