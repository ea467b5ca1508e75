//! Finds the bucket of a request in its host name or in its path, and refuses a request in which it could be either.
//!
//! A client can put the bucket in front of any host name. If the gateway does not know that domain, it would take the
//! beginning of the key for the bucket.

use crate::context::Context;
use crate::tls::TlsCertificate;
use dfs_core::wire::metadata::BucketName;
use http::HeaderMap;
use http::request::Parts;
use s3s::host::{S3Host, VirtualHost};
use s3s::{S3Result, s3_error};
use std::net::IpAddr;
use std::sync::Arc;

/// The domain of a gateway whose operator has named none.
const DEFAULT_DOMAIN: &str = "localhost";

/// The domains below which each bucket has a host name.
#[derive(Clone)]
pub(crate) struct Domains {
    /// The longest is first.
    names: Arc<[String]>,
    /// True if the operator has named them. Then the gateway serves no unknown host.
    are_stated: bool,
}

/// What the host of a request says about its bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Addressing {
    /// The host is below a domain, and names this bucket.
    Host(String),
    /// The host is the gateway itself, so the path names the bucket.
    Path,
    /// The gateway does not know this host name. The path names the bucket, unless the name begins with one.
    Unknown(String),
}

/// Returns the value of a `Host` header in lower case, without its port and its last dot.
fn name_of(host: &str) -> String {
    let name = match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

impl Domains {
    /// Takes domains in lower case and without ports. There may be none.
    pub(crate) fn new(mut stated: Vec<String>) -> Domains {
        let are_stated = !stated.is_empty();
        stated.extend((!are_stated).then(|| DEFAULT_DOMAIN.to_owned()));
        stated.sort_by_key(|domain| std::cmp::Reverse(domain.len()));
        Domains { names: stated.into(), are_stated }
    }

    /// Looks at the value of a `Host` header. The longest domain that fits decides.
    fn addressing(&self, host: &str) -> Addressing {
        let name = name_of(host);
        if name.is_empty() || name.parse::<IpAddr>().is_ok() {
            return Addressing::Path;
        }
        let mut prefixes = self.names.iter().filter_map(|domain| name.strip_suffix(domain.as_str()));
        match prefixes.find(|prefix| prefix.is_empty() || prefix.ends_with('.')) {
            Some(prefix) => prefix.strip_suffix('.').map_or(Addressing::Path, |it| Addressing::Host(it.to_owned())),
            None => Addressing::Unknown(name),
        }
    }

    fn addressing_of(&self, headers: &HeaderMap) -> Addressing {
        self.addressing(headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default())
    }

    /// Refuses a host that the operator has not named. A wildcard in the certificate can also stand for buckets, so a host
    /// that only fits a wildcard stays unknown.
    pub(crate) fn admit(&self, headers: &HeaderMap, tls: Option<&TlsCertificate>) -> S3Result<Addressing> {
        let name = match self.addressing_of(headers) {
            Addressing::Unknown(name) if self.are_stated => name,
            addressing => return Ok(addressing),
        };
        let certified = tls.map(TlsCertificate::names).unwrap_or_default();
        if certified.contains(&name) {
            Ok(Addressing::Path)
        } else if name.split_once('.').is_some_and(|(_, parent)| certified.contains(&format!("*.{parent}"))) {
            Ok(Addressing::Unknown(name))
        } else {
            Err(s3_error!(InvalidRequest, "the host {name} is not among the `domains` of this gateway"))
        }
    }

    /// Returns the bucket that the host of a request names.
    pub(crate) fn bucket_of_host(&self, request: &Parts) -> Option<String> {
        self.addressing_of(&request.headers).bucket()
    }

    /// Returns the bucket that a request names in either way.
    pub(crate) fn bucket_of(&self, request: &Parts) -> Option<String> {
        let in_path = || request.uri.path().split('/').nth(1).filter(|name| !name.is_empty()).map(str::to_owned);
        self.bucket_of_host(request).or_else(in_path)
    }
}

impl Addressing {
    fn bucket(self) -> Option<String> {
        match self {
            Addressing::Host(bucket) => Some(bucket),
            Addressing::Path | Addressing::Unknown(_) => None,
        }
    }

    /// Refuses an unknown host that begins with a bucket of the signer. Buckets of others do not count: otherwise any
    /// user could lock all others out, with a bucket that has the name of the gateway.
    pub(crate) async fn check(&self, context: &Context) -> S3Result<()> {
        let (Addressing::Unknown(name), Some(user)) = (self, context.user()) else { return Ok(()) };
        // The name of a bucket can have dots.
        for (bucket, domain) in name.match_indices('.').map(|(dot, _)| (&name[..dot], &name[dot + 1..])) {
            if bucket.parse::<BucketName>().is_ok() && context.owner_of(bucket).await?.as_deref() == Some(user) {
                return Err(s3_error!(
                    InvalidRequest,
                    "the host begins with your bucket {bucket}, but {domain} is not among the `domains` of this gateway; \
                     use path-style addresses, or ask the operator to set `domains`"
                ));
            }
        }
        Ok(())
    }
}

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(self.addressing(host).bucket().into_iter().fold(VirtualHost::new(host), VirtualHost::with_bucket))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_below_a_domain_names_a_bucket() {
        let domains = Domains::new(vec!["example.com".to_owned(), "s3.example.com".to_owned()]);
        assert_eq!(domains.addressing("My.Photos.s3.example.com:9000"), Addressing::Host("my.photos".to_owned()));
        assert_eq!(domains.addressing("photos.example.com.:9000"), Addressing::Host("photos".to_owned()));
        for host in ["s3.example.com:9000", "example.com", "10.0.0.1", "[::1]:9000", "[::1]", ""] {
            assert_eq!(domains.addressing(host), Addressing::Path, "{host}");
        }
        for host in ["notexample.com", "gateway-1", "photos.10.0.0.1"] {
            assert_eq!(domains.addressing(host), Addressing::Unknown(host.to_owned()));
        }
    }
}
