//! Finds a request's bucket in its host name or its path, and refuses ambiguous requests.
//!
//! A client can put the bucket in front of any host name. If the gateway does not know that domain,
//! it would mistake the first component of the key for the bucket. Nothing in a request shows which
//! was meant, not even a Version 4 signature. So an unknown name is accepted only if it cannot be
//! `BUCKET.DOMAIN`, whichever buckets exist.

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
/// Top-level domains that are never the whole host name of a gateway.
const TOP_LEVEL_DOMAINS: [&str; 5] = ["com", "edu", "gov", "net", "org"];

/// The domains under which buckets can be addressed as `BUCKET.DOMAIN`.
#[derive(Clone)]
pub(crate) struct Domains {
    /// The domain names, longest first.
    names: Arc<[String]>,
    /// True if the operator configured the names. The gateway then refuses unknown hosts.
    are_configured: bool,
    /// Other names of the gateway itself, under which the path names the bucket.
    own_names: Arc<[String]>,
}

/// How a request names its bucket, judging by its `Host` header.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Addressing {
    /// The host is below a domain, and names this bucket.
    Host(String),
    /// The host is the gateway itself, so the path names the bucket.
    Path,
    /// The gateway does not know this host name.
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

/// Returns true if a client could have formed this host name from a bucket and its endpoint.
fn could_name_bucket(name: &str) -> bool {
    // In Kubernetes, `SERVICE.NAMESPACE.svc` is a service, and no shorter name under `svc` is one.
    let service = name.trim_suffix(".cluster.local").strip_suffix(".svc");
    if service.is_some_and(|service| service.split('.').count() == 2) {
        return false;
    }

    // Try each dot as the end of the bucket name, which can contain dots itself.
    name.match_indices('.').any(|(dot, _)| {
        name[..dot].parse::<BucketName>().is_ok() && !TOP_LEVEL_DOMAINS.contains(&&name[dot + 1..])
    })
}

/// Returns the names of this machine, as far as its configuration files reveal them.
pub(crate) fn machine_names() -> Vec<String> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    host.map_or_default(|host| full_names(&host, &read("/etc/hosts"), &read("/etc/resolv.conf")))
}

/// Returns the names of the machine `host`, given the text of `/etc/hosts` and `/etc/resolv.conf`.
fn full_names(host: &str, hosts_file: &str, resolver_file: &str) -> Vec<String> {
    let words = |line: &str| -> Vec<String> {
        line.split_once('#')
            .map_or(line, |(text, _)| text)
            .split_whitespace()
            .map(name_of)
            .collect()
    };
    let host = name_of(host);
    let mut names = vec![host.clone()];

    // Of the machine's aliases, take only those with a domain after its name. An operator may have
    // added others for buckets.
    let prefix = format!("{host}.");
    for aliases in hosts_file.lines().map(words).filter(|aliases| aliases.contains(&host)) {
        names.extend(aliases.into_iter().filter(|alias| alias.starts_with(&prefix)));
    }

    for line in resolver_file.lines().map(words) {
        if let [keyword, domains @ ..] = &line[..]
            && matches!(keyword.as_str(), "search" | "domain")
        {
            names.extend(domains.iter().map(|domain| format!("{prefix}{domain}")));
        }
    }
    names
}

impl Domains {
    /// Creates the set from lower-case names without ports. An empty list means the default.
    ///
    /// `own_hosts` are other names of the gateway itself, and may have ports.
    pub(crate) fn new(mut names: Vec<String>, own_hosts: &[String]) -> Domains {
        let are_configured = !names.is_empty();
        if !are_configured {
            names.push(DEFAULT_DOMAIN.to_owned());
        }

        names.sort_by_key(|domain| std::cmp::Reverse(domain.len()));
        let own_names = own_hosts.iter().map(|host| name_of(host)).collect();
        Domains { names: names.into(), are_configured, own_names }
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

    /// Refuses an unknown host that could name a bucket, and any other if domains are configured.
    ///
    /// The gateway's own names count as known, including those in its TLS certificate. A host that
    /// matches only a wildcard must not look like a bucket's, because the wildcard could stand for
    /// one.
    pub(crate) fn admit(&self, headers: &HeaderMap, tls: Option<&TlsCertificate>) -> S3Result<()> {
        let Addressing::Unknown(name) = self.addressing_of(headers) else { return Ok(()) };
        let certificate_names = tls.map_or_default(TlsCertificate::names);
        if self.own_names.contains(&name) || certificate_names.contains(&name) {
            return Ok(());
        }

        let matches_wildcard = name
            .split_once('.')
            .is_some_and(|(_, parent)| certificate_names.contains(&format!("*.{parent}")));
        if self.are_configured && !matches_wildcard {
            Err(s3_error!(
                InvalidRequest,
                "the host {name} is not among the `domains` of this gateway"
            ))
        } else if could_name_bucket(&name) {
            Err(s3_error!(
                InvalidRequest,
                "the host {name} could name a bucket or this gateway; use path-style addresses \
                 with its IP address, or ask the operator to add the gateway's name to `domains`"
            ))
        } else {
            Ok(())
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
        let domains =
            Domains::new(vec!["example.com".to_owned(), "s3.example.com".to_owned()], &[]);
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

    #[test]
    fn an_unknown_host_is_accepted_only_if_it_cannot_name_a_bucket() {
        let domains = Domains::new(Vec::new(), &["files.example.de:8443".to_owned()]);
        let is_accepted = |host: &str| {
            let headers = HeaderMap::from_iter([(http::header::HOST, host.parse().unwrap())]);
            domains.admit(&headers, None).is_ok()
        };

        for host in [
            "gateway:9000",
            "files.example.de",
            "example.org",
            "s3.example.org",
            "s3.lan",
            "dfs.storage.svc",
            "dfs.storage.svc.cluster.local:9000",
        ] {
            assert!(is_accepted(host), "{host}");
        }
        for host in [
            "photos.gateway:9000",
            "photos.files.example.de",
            "photos.example.org",
            "my.photos.nas",
            "photos.10.0.0.1",
            "photos.dfs.storage.svc.cluster.local",
        ] {
            assert!(!is_accepted(host), "{host}");
        }
    }

    #[test]
    fn a_machine_knows_its_full_names() {
        let hosts_file = "127.0.1.1 oak.example.org oak photos.oak # oak.old\n10.0.0.2 oak.other\n";
        let resolver_file = "nameserver 10.0.0.1\nsearch lan Example.NET.\n";
        assert_eq!(
            full_names("Oak", hosts_file, resolver_file),
            ["oak", "oak.example.org", "oak.lan", "oak.example.net"]
        );
    }
}
