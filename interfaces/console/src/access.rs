//! Decides which requests the dashboard serves.
//!
//! Other users of the machine can connect to the port, and any web site can make the browser send
//! requests to it. So:
//!
//! - `Host` must name the loopback interface. This stops DNS rebinding.
//! - A browser enters with a token that works once, so a link in a history or a log is worthless.
//! - It then gets a cookie that scripts cannot read, and that is not sent with requests from other
//!   sites.
//! - Browsers send a cookie to all ports of a host. So the pages and the cookie have a random path,
//!   which another server on this machine cannot guess.

use axum::http::header::{COOKIE, HOST};
use axum::http::{HeaderMap, Method, Uri};
use dfs_core::types::checksum::Digest;
use dfs_transport::world::Entropy;
use tokio::sync::watch;

const COOKIE_NAME: &str = "dfs_dashboard";

/// Checks requests against secrets that are generated for each run of the dashboard.
pub struct Gate {
    entropy: Entropy,
    /// The one-time token that admits the next browser.
    token: watch::Sender<String>,
    /// The random first component of every page's path.
    path: String,
    /// The value of the session cookie.
    session: String,
}

/// What to serve for a request that passed the access checks.
#[derive(Debug, PartialEq, Eq)]
pub enum Admission<'a> {
    /// The asset with this name. Assets are public, because the error pages need them too.
    Asset(&'a str),
    /// The token was valid. The browser gets this `Set-Cookie` value, and is sent to `home`.
    Entry { cookie: String, home: String },
    /// The page with this name.
    Page(&'a str),
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// `Host` does not name the loopback interface.
    ForeignHost,
    /// The method is not GET.
    Method,
    /// The request has neither the one-time token nor the secret path with the session cookie.
    Unauthenticated,
}

impl Gate {
    pub fn new(entropy: Entropy) -> Gate {
        Gate {
            token: watch::Sender::new(secret(&entropy)),
            path: secret(&entropy),
            session: secret(&entropy),
            entropy,
        }
    }

    /// Returns the token that admits the next browser.
    pub fn tokens(&self) -> watch::Receiver<String> {
        self.token.subscribe()
    }

    /// Authenticates a request, and returns what to serve.
    ///
    /// Assets are public. Pages need the secret path and the session cookie, which a browser gets
    /// in exchange for the one-time token.
    pub fn admit<'a>(
        &self,
        method: &Method,
        uri: &'a Uri,
        headers: &HeaderMap,
    ) -> Result<Admission<'a>, Denial> {
        let header_values = |name| {
            headers.get_all(name).into_iter().map(|value| value.to_str().unwrap_or_default())
        };
        // Require a loopback `Host` header, which stops DNS rebinding.
        if header_values(HOST).count() != 1 || !header_values(HOST).all(is_loopback) {
            return Err(Denial::ForeignHost);
        }
        if method != Method::GET {
            return Err(Denial::Method);
        }

        let has_cookie = || {
            let cookies = header_values(COOKIE).flat_map(|line| line.split(';'));
            let mut pairs = cookies.filter_map(|cookie| cookie.trim().split_once('='));
            pairs.any(|(name, value)| name == COOKIE_NAME && is_same(value, &self.session))
        };

        match uri.path().trim_start_matches('/').split_once('/') {
            Some(("assets", name)) => Ok(Admission::Asset(name)),
            Some((path, page)) if is_same(path, &self.path) && has_cookie() => {
                Ok(Admission::Page(page))
            }
            // A request for `/` logs in with the token, unless it is a prefetch (marked by
            // `Sec-Purpose`). A browser may prefetch a link while the user is typing it, which
            // would use up the token.
            None if uri.path() == "/" && !headers.contains_key("sec-purpose") => {
                self.enter(uri.query())
            }
            _ => Err(Denial::Unauthenticated),
        }
    }

    /// Exchanges the one-time token in `query` for the session cookie.
    fn enter(&self, query: Option<&str>) -> Result<Admission<'static>, Denial> {
        let candidate =
            query.and_then(|query| query.strip_prefix("token=")).ok_or(Denial::Unauthenticated)?;

        // Check and replace the token in one step, so that only one request can use it.
        let is_valid = self.token.send_if_modified(|token| {
            let is_valid = is_same(candidate, token);
            if is_valid {
                *token = secret(&self.entropy);
            }
            is_valid
        });
        if !is_valid {
            return Err(Denial::Unauthenticated);
        }

        let home = format!("/{}/", self.path);
        let cookie =
            format!("{COOKIE_NAME}={}; Path={home}; HttpOnly; SameSite=Strict", self.session);
        Ok(Admission::Entry { cookie, home })
    }
}

/// Returns 128 random bits as text.
fn secret(entropy: &Entropy) -> String {
    format!("{:032x}", entropy.wide_number())
}

/// Returns true if `candidate` equals `secret`.
///
/// Compares their digests, so that the timing reveals nothing about the secret.
fn is_same(candidate: &str, secret: &str) -> bool {
    Digest::of(candidate.as_bytes()) == Digest::of(secret.as_bytes())
}

/// Returns true if a `Host` header names the loopback interface.
///
/// Accepts any port, because `ssh -L` can forward a different one.
fn is_loopback(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    ["127.0.0.1", "localhost", "[::1]"].iter().any(|loopback| name.eq_ignore_ascii_case(loopback))
}

#[cfg(test)]
mod tests {
    use super::is_loopback;

    #[test]
    fn only_names_of_the_loopback_interface_are_accepted() {
        for host in ["127.0.0.1:7480", "localhost:1", "LOCALHOST", "[::1]:80", "[::1]"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in [
            "",
            "evil.test",
            "localhost.evil.test:80",
            "127.0.0.1.evil.test",
            "localhost:80@evil.test",
        ] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
