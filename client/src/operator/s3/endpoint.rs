//! The URL of an S3 gateway.

use derive_more::Display;
use std::net::SocketAddr;
use std::str::FromStr;

/// The scheme, host and port of a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
#[display("{}://{}", self.scheme, self.authority)]
pub struct Endpoint {
    scheme: &'static str,
    authority: String,
}

/// Error: a text is not the URL of a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a gateway URL looks like https://s3.example.org or http://127.0.0.1:9000, and has no path"
)]
pub struct InvalidEndpoint;

impl Endpoint {
    /// Returns the URL of a gateway on this machine that serves plain HTTP.
    pub fn loopback(port: u16) -> Endpoint {
        Endpoint { scheme: "http", authority: format!("127.0.0.1:{port}") }
    }

    /// Returns the URL of a gateway that serves plain HTTP at `address`.
    pub fn http(address: SocketAddr) -> Endpoint {
        Endpoint { scheme: "http", authority: address.to_string().trim_end_matches(":80").into() }
    }

    /// Returns the URL of a gateway that serves HTTPS at `address`.
    pub fn https(address: SocketAddr) -> Endpoint {
        Endpoint { scheme: "https", authority: address.to_string().trim_end_matches(":443").into() }
    }

    /// Returns true if the scheme is `https`.
    pub fn uses_tls(&self) -> bool {
        self.scheme == "https"
    }

    /// Returns the value of the `Host` header, which signatures cover.
    ///
    /// The value has the form that clients send: in lower case, and without the default port.
    pub fn host(&self) -> &str {
        &self.authority
    }
}

impl FromStr for Endpoint {
    type Err = InvalidEndpoint;

    fn from_str(text: &str) -> Result<Endpoint, InvalidEndpoint> {
        let text = text.to_ascii_lowercase();
        let (scheme, default_port, rest) = match text.split_once("://") {
            Some(("http", rest)) => ("http", ":80", rest),
            Some(("https", rest)) => ("https", ":443", rest),
            _ => return Err(InvalidEndpoint),
        };

        let rest = rest.trim_suffix('/');
        let authority = rest.trim_suffix(default_port);

        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
        if authority.is_empty() || !authority.bytes().all(is_allowed) {
            return Err(InvalidEndpoint);
        }
        Ok(Endpoint { scheme, authority: authority.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_has_the_host_that_clients_send() {
        let shown = |text: &str| text.parse::<Endpoint>().map(|endpoint| endpoint.to_string());
        assert_eq!(shown("https://S3.example.org:443/").unwrap(), "https://s3.example.org");
        assert_eq!(shown("http://[::1]:443").unwrap(), "http://[::1]:443");
        for text in
            ["s3.example.org", "ftp://a", "http://", "http://a/b", "http://user@a", "http://a?b"]
        {
            assert_eq!(shown(text), Err(InvalidEndpoint), "{text}");
        }
    }
}
