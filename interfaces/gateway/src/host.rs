//! Finds a request's bucket in its host name or its path, and refuses ambiguous requests.
//!
//! A client can put the bucket in front of any host name. If the gateway does not know that domain,
//! it would mistake the first component of the key for the bucket.

use crate::context::Context;
use crate::tls::TlsCertificate;
use dfs_core::wire::metadata::BucketName;
use http::HeaderMap;
use http::request::Parts;
use s3s::host::{S3Host, VirtualHost};
use s3s::{S3Result, s3_error};
use std::net::IpAddr;
use std::sync::Arc;

/// The domain that applies if the operator configured none.
const DEFAULT_DOMAIN: &str = "localhost";

/// The domains under which buckets can be addressed as `BUCKET.DOMAIN`.
#[derive(Clone)]
pub(crate) struct Domains {
    /// The domain names, longest first.
    names: Arc<[String]>,
    /// True if the operator configured the names. The gateway then refuses unknown hosts.
    are_configured: bool,
}

/// How a request names its bucket, judging by its `Host` header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Addressing {
    /// The host is below a domain, and names this bucket.
    Host(String),
    /// The host is the gateway itself, so the path names the bucket.
    Path,
    /// The gateway does not know this host name.
    ///
    /// The path names the bucket, but [`Addressing::check`] refuses the request if the host seems
    /// to name one too.
    Unknown(String),
}

/// Returns the value of a `Host` header in lower case, without port and trailing dot.
fn name_of(host: &str) -> String {
    // An IPv6 address is in brackets, because it contains colons itself.
    let name = match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name.trim_suffix('.').to_ascii_lowercase()
}

impl Domains {
    /// Creates the set from lower-case names without ports. An empty list means the default.
    pub(crate) fn new(mut names: Vec<String>) -> Domains {
        let are_configured = !names.is_empty();
        if !are_configured {
            names.push(DEFAULT_DOMAIN.to_owned());
        }

        names.sort_by_key(|domain| std::cmp::Reverse(domain.len()));
        Domains { names: names.into(), are_configured }
    }

    /// Decides from a `Host` header whether the host name or the path names the bucket.
    ///
    /// `BUCKET.DOMAIN` names a bucket. With a bare domain or an IP address, the path does. The
    /// longest matching domain wins.
    fn addressing(&self, host: &str) -> Addressing {
        let name = name_of(host);
        if name.is_empty() || name.parse::<IpAddr>().is_ok() {
            return Addressing::Path;
        }

        for domain in self.names.iter() {
            let Some(prefix) = name.strip_suffix(domain.as_str()) else { continue };
            if prefix.is_empty() {
                return Addressing::Path;
            }
            if let Some(bucket) = prefix.strip_suffix('.') {
                return Addressing::Host(bucket.to_owned());
            }
        }

        Addressing::Unknown(name)
    }

    /// Decides from a request's `Host` header whether the host name or the path names the bucket.
    fn addressing_of(&self, headers: &HeaderMap) -> Addressing {
        self.addressing(
            headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default(),
        )
    }

    /// Classifies a request's host, and refuses an unknown one if domains are configured.
    ///
    /// The names in the TLS certificate are accepted too. A host that matches only a wildcard stays
    /// [`Addressing::Unknown`], because the wildcard could stand for a bucket.
    pub(crate) fn admit(
        &self,
        headers: &HeaderMap,
        tls: Option<&TlsCertificate>,
    ) -> S3Result<Addressing> {
        let name = match self.addressing_of(headers) {
            Addressing::Unknown(name) => name,
            addressing => return Ok(addressing),
        };

        // The host is under none of the domains. If the certificate names it exactly, it is the
        // gateway itself, so the bucket is in the path.
        let certificate_names = tls.map_or_default(TlsCertificate::names);
        if certificate_names.contains(&name) {
            Ok(Addressing::Path)
        } else if !self.are_configured
            || name
                .split_once('.')
                .is_some_and(|(_, parent)| certificate_names.contains(&format!("*.{parent}")))
        {
            Ok(Addressing::Unknown(name))
        } else {
            Err(s3_error!(
                InvalidRequest,
                "the host {name} is not among the `domains` of this gateway"
            ))
        }
    }

    /// Returns the bucket that the host of a request names.
    pub(crate) fn bucket_of_host(&self, request: &Parts) -> Option<String> {
        self.addressing_of(&request.headers).bucket()
    }

    /// Returns the bucket that a request names in its host, or else in its path.
    pub(crate) fn bucket_of(&self, request: &Parts) -> Option<String> {
        let in_path = || {
            request.uri.path().split('/').nth(1).filter(|name| !name.is_empty()).map(str::to_owned)
        };
        self.bucket_of_host(request).or_else(in_path)
    }
}

impl Addressing {
    /// Returns the bucket, if the host name specifies it.
    fn bucket(self) -> Option<String> {
        match self {
            Addressing::Host(bucket) => Some(bucket),
            Addressing::Path | Addressing::Unknown(_) => None,
        }
    }

    /// Refuses an unknown host name that could be meant as `BUCKET.DOMAIN`.
    ///
    /// The gateway would take the bucket from the path. A name counts if it starts with any
    /// existing bucket, or if the rest of it starts with `s3`, as the domains of S3 services do.
    pub(crate) async fn check(&self, context: &Context) -> S3Result<()> {
        let Addressing::Unknown(name) = self else { return Ok(()) };

        // Try each dot as the end of the bucket name, which can contain dots itself.
        for (dot, _) in name.match_indices('.') {
            let bucket = &name[..dot];
            let domain = &name[dot + 1..];
            let is_s3_domain = domain.split(['.', '-']).next() == Some("s3");
            if bucket.parse::<BucketName>().is_ok()
                && (is_s3_domain || context.has_bucket(bucket).await?)
            {
                return Err(s3_error!(
                    InvalidRequest,
                    "the host could name the bucket {bucket}, but neither {name} nor {domain} is \
                     among the `domains` of this gateway; use path-style addresses with its IP \
                     address, or ask the operator to set `domains`"
                ));
            }
        }

        Ok(())
    }
}

impl S3Host for Domains {
    /// Tells the s3s library which bucket, if any, a `Host` header names.
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let virtual_host = VirtualHost::new(host);
        match self.addressing(host).bucket() {
            Some(bucket) => Ok(virtual_host.with_bucket(bucket)),
            None => Ok(virtual_host),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_below_a_domain_names_a_bucket() {
        let domains = Domains::new(vec!["example.com".to_owned(), "s3.example.com".to_owned()]);
        assert_eq!(
            domains.addressing("My.Photos.s3.example.com:9000"),
            Addressing::Host("my.photos".to_owned())
        );
        assert_eq!(
            domains.addressing("photos.example.com.:9000"),
            Addressing::Host("photos".to_owned())
        );

        // With a bare domain, an IP address or no host, the bucket is in the path.
        for host in ["s3.example.com:9000", "example.com", "10.0.0.1", "[::1]:9000", "[::1]", ""] {
            assert_eq!(domains.addressing(host), Addressing::Path, "{host}");
        }

        // These hosts are under neither domain.
        for host in ["notexample.com", "gateway-1", "photos.10.0.0.1"] {
            assert_eq!(domains.addressing(host), Addressing::Unknown(host.to_owned()));
        }
    }
}
