//! Decides which requests the dashboard serves.
//!
//! Other users of the machine can connect to the port, and any web site can make the browser send requests to it. So:
//!
//! - `Host` must name the loopback interface. This stops DNS rebinding.
//! - A browser enters with a token that works once, so a link in a history or a log is worthless.
//! - It then gets a cookie that scripts cannot read, and that is not sent with requests from other sites.
//! - Browsers send a cookie to all ports of a host. So the pages and the cookie have a random path, which another server
//!   on this machine cannot guess.

use axum::http::header::{COOKIE, HOST};
use axum::http::{HeaderMap, Method, Uri};
use dfs_core::checksum::Digest;
use dfs_transport::world::Entropy;
use tokio::sync::watch;

const COOKIE_NAME: &str = "dfs_dashboard";

/// The secrets of one run of the dashboard.
pub struct Gate {
    entropy: Entropy,
    token: watch::Sender<String>,
    path: String,
    session: String,
}

/// What an admitted request gets.
#[derive(Debug, PartialEq, Eq)]
pub enum Admission<'a> {
    /// The asset with this name. Assets are the same for everybody, and the pages that refuse a request need them.
    Asset(&'a str),
    /// A `Set-Cookie` header, and the path of the first page.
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
    /// The request has neither the token, nor the path and the cookie.
    Stranger,
}

impl Gate {
    pub fn new(entropy: Entropy) -> Gate {
        Gate { token: watch::Sender::new(secret(&entropy)), path: secret(&entropy), session: secret(&entropy), entropy }
    }

    /// Returns the token that admits the next browser.
    pub fn tokens(&self) -> watch::Receiver<String> {
        self.token.subscribe()
    }

    /// Checks a request. Replaces the token if the request uses it.
    pub fn admit<'a>(&self, method: &Method, uri: &'a Uri, headers: &HeaderMap) -> Result<Admission<'a>, Denial> {
        let values = |name| headers.get_all(name).into_iter().map(|value| value.to_str().unwrap_or_default());
        if values(HOST).count() != 1 || !values(HOST).all(is_loopback) {
            return Err(Denial::ForeignHost);
        }
        if method != Method::GET {
            return Err(Denial::Method);
        }
        let has_cookie = || {
            let cookies = values(COOKIE).flat_map(|line| line.split(';'));
            let mut pairs = cookies.filter_map(|cookie| cookie.trim().split_once('='));
            pairs.any(|(name, value)| name == COOKIE_NAME && is_same(value, &self.session))
        };
        match uri.path().trim_start_matches('/').split_once('/') {
            Some(("assets", name)) => Ok(Admission::Asset(name)),
            Some((path, page)) if is_same(path, &self.path) && has_cookie() => Ok(Admission::Page(page)),
            // A browser may fetch a link while the user is still typing it. That must not use up the token.
            None if uri.path() == "/" && !headers.contains_key("sec-purpose") => self.enter(uri.query()),
            _ => Err(Denial::Stranger),
        }
    }

    fn enter(&self, query: Option<&str>) -> Result<Admission<'static>, Denial> {
        let offered = query.and_then(|query| query.strip_prefix("token=")).ok_or(Denial::Stranger)?;
        let is_valid = self.token.send_if_modified(|token| {
            let is_valid = is_same(offered, token);
            if is_valid {
                *token = secret(&self.entropy);
            }
            is_valid
        });
        let home = format!("/{}/", self.path);
        let cookie = format!("{COOKIE_NAME}={}; Path={home}; HttpOnly; SameSite=Strict", self.session);
        is_valid.then_some(Admission::Entry { cookie, home }).ok_or(Denial::Stranger)
    }
}

/// Returns 128 random bits as text.
fn secret(entropy: &Entropy) -> String {
    format!("{:032x}", entropy.wide_number())
}

/// Compares digests, so that the time of the comparison reveals nothing about the secret.
fn is_same(offered: &str, secret: &str) -> bool {
    Digest::of(offered.as_bytes()) == Digest::of(secret.as_bytes())
}

/// Any port is accepted, because `ssh -L` can forward another one.
fn is_loopback(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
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
        for host in ["", "evil.test", "localhost.evil.test:80", "127.0.0.1.evil.test", "localhost:80@evil.test"] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
