//! Finds the bucket of a request in its host name or in its path.

use http::request::Parts;
use s3s::S3Result;
use s3s::host::{S3Host, VirtualHost};
use std::sync::Arc;

/// The domains below which each bucket has a host name. Requests to all other hosts name the bucket in their path.
#[derive(Clone)]
pub(crate) struct Domains(Arc<[String]>);

impl Domains {
    /// Takes domains in lower case and without ports.
    pub(crate) fn new(mut domains: Vec<String>) -> Domains {
        domains.sort_by_key(|domain| std::cmp::Reverse(domain.len()));
        Domains(domains.into())
    }

    /// Returns the bucket in the value of a `Host` header. The longest domain that fits decides.
    fn bucket_in(&self, host: &str) -> Option<String> {
        let name = host.rsplit_once(':').map_or(host, |(name, _)| name).to_ascii_lowercase();
        let mut prefixes = self.0.iter().filter_map(|domain| name.strip_suffix(domain.as_str()));
        let prefix = prefixes.find(|prefix| prefix.is_empty() || prefix.ends_with('.'))?;
        prefix.strip_suffix('.').map(str::to_owned)
    }

    /// Returns the bucket that the host of a request names.
    pub(crate) fn bucket_of_host(&self, request: &Parts) -> Option<String> {
        self.bucket_in(request.headers.get(http::header::HOST)?.to_str().ok()?)
    }

    /// Returns the bucket that a request names in either way.
    pub(crate) fn bucket_of(&self, request: &Parts) -> Option<String> {
        let in_path = || request.uri.path().split('/').nth(1).filter(|name| !name.is_empty()).map(str::to_owned);
        self.bucket_of_host(request).or_else(in_path)
    }
}

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(self.bucket_in(host).into_iter().fold(VirtualHost::new(host), VirtualHost::with_bucket))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_below_a_domain_names_a_bucket() {
        let domains = Domains::new(vec!["example.com".to_owned(), "s3.example.com".to_owned()]);
        assert_eq!(domains.bucket_in("My.Photos.s3.example.com:9000").as_deref(), Some("my.photos"));
        assert_eq!(domains.bucket_in("photos.example.com").as_deref(), Some("photos"));
        for host in ["s3.example.com:9000", "example.com", "notexample.com", "gateway-1", "[::1]:9000"] {
            assert_eq!(domains.bucket_in(host), None, "{host}");
        }
    }
}
