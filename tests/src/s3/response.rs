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

    /// Opens a connection whose bytes pass through another layer.
    pub fn wrapped(address: &str, wrap: impl FnOnce(TcpStream) -> Box<dyn Transport>) -> Connection {
        let socket = TcpStream::connect(address).expect("the gateway listens");
        socket.set_read_timeout(Some(2 * TIMEOUT)).and(socket.set_write_timeout(Some(2 * TIMEOUT))).unwrap();
        Connection { stream: BufReader::new(wrap(socket.try_clone().unwrap())), socket }
    }

    /// Sends bytes. A failure is ignored, because the gateway may already have responded.
    pub fn write(&mut self, bytes: &[u8]) {
        let stream = self.stream.get_mut();
        let _ = stream.write_all(bytes).and_then(|()| stream.flush());
    }

    /// Sends bytes and the end of the stream, and waits for the response.
    pub fn finish(mut self, bytes: &[u8]) -> Response {
        self.write(bytes);
        let _ = self.socket.shutdown(Shutdown::Write);
        self.response()
    }

    /// Sends the rest of a request, and waits for the response. Unlike [`Connection::finish`], it keeps the stream open.
    pub fn complete(mut self, bytes: &[u8]) -> Response {
        self.write(bytes);
        self.response()
    }

    fn line(&mut self) -> String {
        let mut line = Vec::new();
        assert_ne!(self.stream.read_until(b'\n', &mut line).expect("a response"), 0, "the connection has ended");
        String::from_utf8_lossy(&line).trim_end().to_owned()
    }

    /// Reads the status and the headers of the next response.
    pub fn response_head(&mut self) -> Response {
        let status = self.line().split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        let lines = std::iter::repeat_with(|| self.line()).take_while(|line| !line.is_empty());
        let split =
            |line: &str| line.split_once(':').map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()));
        Response { status, headers: lines.map(|line| split(&line).expect("a header")).collect(), body: Vec::new() }
    }

    /// Reads the next response, which must be complete.
    pub fn response(&mut self) -> Response {
        let mut response = self.response_head();
        assert_eq!(response.header("transfer-encoding"), None, "each response states its length");
        let length = response.header("content-length").filter(|_| response.status != 304);
        response.body = vec![0; length.map_or(0, |length| length.parse().expect("a length"))];
        self.stream.read_exact(&mut response.body).expect("the whole body");
        response
    }

    /// Reads until the gateway closes or breaks the connection.
    pub fn rest(mut self) -> Vec<u8> {
        let mut rest = Vec::new();
        if let Err(error) = self.stream.read_to_end(&mut rest) {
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

    pub fn header(&self, wanted: &str) -> Option<&str> {
        self.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.as_str())
    }

    /// Panics unless the status is a success.
    #[track_caller]
    pub fn succeeds(self) -> Response {
        assert!((200..300).contains(&self.status), "{}: {:.1000}", self.status, self.text());
        self
    }

    /// Panics unless the response is this error. The response to a HEAD has no code.
    #[track_caller]
    pub fn fails(self, status: u16, code: &str) -> Response {
        let found = self.values("Code").pop().unwrap_or_default();
        assert_eq!((self.status, found.as_str()), (status, code), "{:.1000}", self.text());
        self
    }

    /// Returns the text of each XML element with this name.
    pub fn values(&self, name: &str) -> Vec<String> {
        let (text, end) = (self.text(), format!("</{name}>"));
        let entities = [("&quot;", "\""), ("&apos;", "'"), ("&lt;", "<"), ("&gt;", ">"), ("&amp;", "&")];
        let unescape =
            |value: &str| entities.iter().fold(value.to_owned(), |value, (from, to)| value.replace(from, to));
        text.split(&format!("<{name}>")).skip(1).filter_map(|rest| Some(unescape(rest.split_once(&end)?.0))).collect()
    }

    /// Returns the text of the first XML element with this name.
    #[track_caller]
    pub fn value(&self, name: &str) -> String {
        let Some(value) = self.values(name).into_iter().next() else { panic!("no {name} in {}", self.text()) };
        value
    }
}
