//! The settings of an S3 gateway.

use super::layer::Layers;
use super::value::Value;
use super::{LogFilter, LogFormat, MetricsListen, SettingsError, Sources};
use dfs_client::s3::Endpoint;
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::types::unit::ByteCount;
use dfs_gateway::{GatewayOptions, TlsFiles};
use dfs_transport::address::HostAddress;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// The valid values of the setting `memory_bytes`: 32 MiB to 1 TiB.
const MEMORY: RangeInclusive<ByteCount> = ByteCount(32 << 20)..=ByteCount(1 << 40);
/// The valid values of the setting `max_connections`.
const CONNECTIONS: RangeInclusive<u32> = 4..=1_000_000;

/// The validated settings of one gateway process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewaySettings {
    /// The number of the gateway, such as 2 for `gateway-2`.
    pub node: NodeId,
    /// The TCP address on which the gateway serves S3.
    pub listen: SocketAddr,
    /// The TCP address of the web console. `None` turns it off.
    pub console_listen: Option<SocketAddr>,
    /// The URL at which clients reach the gateway, if the console cannot derive it.
    pub s3_url: Option<Endpoint>,
    /// The path of the certificate authority's certificate (PEM).
    pub ca: PathBuf,
    /// The path of the certificate with which the gateway joins the cluster (PEM).
    pub certificate: PathBuf,
    /// The path of the private key of that certificate (PEM).
    pub key: PathBuf,
    /// The addresses of metadata nodes, at least one.
    pub metadata: Vec<HostAddress>,
    /// The certificate for HTTPS. Without it, the gateway serves HTTP.
    pub tls: Option<TlsFiles>,
    /// The number of threads that serve connections. If absent, it depends on the machine.
    pub threads: Option<usize>,
    /// The S3 region, the domains for buckets, and the limits on memory and connections.
    pub options: GatewayOptions,
    /// The maximum UDP payload to try, in bytes.
    pub max_udp_payload: u16,
    /// True if the gateway sends and accepts chunks in large QUIC packets.
    pub large_packets: bool,
    /// The TCP address of the Prometheus endpoint. `None` turns it off.
    pub metrics_listen: Option<SocketAddr>,
    /// Which events are logged, such as `info`.
    pub log_level: LogFilter,
    /// The format of log lines on standard error.
    pub log_format: LogFormat,
}

impl GatewaySettings {
    /// Returns the gateway's name, such as `gateway-2`.
    #[must_use]
    pub fn name(&self) -> NodeName {
        NodeName { role: Role::Gateway, id: self.node }
    }

    /// Reads and validates a gateway's settings from a file, environment variables and flags.
    ///
    /// # Errors
    /// [`SettingsError`] for the first problem that is found.
    pub fn load(sources: &Sources<'_>) -> Result<GatewaySettings, SettingsError> {
        let layers = Layers::read(Role::Gateway, sources)?;

        let settings = GatewaySettings {
            node: layers.node()?,
            listen: layers.required("listen", Value::parse)?,
            console_listen: layers
                .optional("console_listen", |value| match value.parse::<String>()?.as_str() {
                    "off" => Some(None),
                    address => address.parse().ok().map(Some),
                })?
                .flatten(),
            s3_url: layers.optional("s3_url", Value::parse)?,
            ca: layers.required_path("ca")?,
            certificate: layers.required_path("certificate")?,
            key: layers.required_path("key")?,
            metadata: layers.required("metadata", Value::addresses)?,
            tls: read_tls_files(&layers)?,
            threads: layers.threads()?,
            options: read_options(&layers)?,
            max_udp_payload: layers.max_udp_payload()?,
            large_packets: layers.large_packets()?,
            metrics_listen: match layers.metrics_listen()? {
                MetricsListen::At(address) => Some(address),
                // There is no default endpoint: it would use the port of `listen`, where the
                // gateway serves S3.
                MetricsListen::Loopback | MetricsListen::Off => None,
            },
            log_level: layers.log_level()?,
            log_format: layers.log_format()?,
        };

        let allows_http = layers.optional("allow_http", Value::parse)?.unwrap_or(false);
        for listen in [settings.listen].into_iter().chain(settings.console_listen) {
            if settings.tls.is_none() && !listen.ip().is_loopback() && !allows_http {
                return Err(SettingsError::HttpNotAllowed { listen });
            }
        }

        Ok(settings)
    }

    /// Checks that a certificate with this role and name belongs to this gateway.
    ///
    /// # Errors
    /// [`SettingsError::OtherIdentity`] if the certificate belongs to another node.
    pub fn check_identity(&self, role: Role, name: &str) -> Result<(), SettingsError> {
        super::check_identity(self.name(), &self.certificate, role, name)
    }
}

/// Reads the paths of the HTTPS certificate and key. Either both or neither must be set.
fn read_tls_files(layers: &Layers) -> Result<Option<TlsFiles>, SettingsError> {
    match (layers.optional_path("tls_certificate")?, layers.optional_path("tls_key")?) {
        (Some(certificate), Some(key)) => Ok(Some(TlsFiles { certificate, key })),
        (Some(_), None) => Err(SettingsError::Missing { key: "tls_key" }),
        (None, Some(_)) => Err(SettingsError::Missing { key: "tls_certificate" }),
        (None, None) => Ok(None),
    }
}

/// Reads the region, the domains and the limits, with defaults for missing settings.
fn read_options(layers: &Layers) -> Result<GatewayOptions, SettingsError> {
    let parse_domain = |text: &str| {
        let name = text.to_ascii_lowercase();
        if name.split('.').all(is_label) { Some(name) } else { None }
    };

    let region = layers
        .optional("region", |value| value.parse().filter(|region: &String| is_label(region)))?;
    let memory = layers
        .optional("memory_bytes", |value| value.parse().filter(|bytes| MEMORY.contains(bytes)))?;
    let connections = layers.optional("max_connections", |value| {
        value.parse().filter(|max| CONNECTIONS.contains(max))
    })?;

    let public_url: Option<Endpoint> = layers.optional("s3_url", Value::parse)?;

    let defaults = GatewayOptions::default();
    Ok(GatewayOptions {
        region: region.unwrap_or(defaults.region),
        domains: layers
            .optional("domains", |value| value.items(parse_domain))?
            .unwrap_or(defaults.domains),
        public_host: public_url.map(|url| url.host().to_owned()),
        memory_bytes: memory.map_or(defaults.memory_bytes, |bytes| bytes.0),
        connections_max: connections.unwrap_or(defaults.connections_max),
    })
}

/// Returns true if `text` is a lower-case DNS label (RFC 1035, section 2.3.1).
fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::SettingsFile;
    use std::path::Path;

    const EXAMPLE: &str = include_str!("../../../docs/examples/gateway.toml");

    fn load(text: &str) -> Result<GatewaySettings, SettingsError> {
        let file = SettingsFile { path: Path::new("/etc/dfs/gateway.toml"), text };
        GatewaySettings::load(&Sources { file: Some(file), ..Sources::default() })
    }

    #[test]
    fn the_example_is_valid() {
        let settings = load(EXAMPLE).unwrap();
        assert_eq!(settings.tls.unwrap().key, Path::new("/etc/dfs/s3.example.com.key"));
        assert_eq!(settings.options.domains, ["s3.example.com"]);
    }

    #[test]
    fn http_is_served_to_other_machines_only_if_that_is_allowed() {
        // The example listens on 0.0.0.0 with TLS. Comment out its TLS settings.
        let plain = EXAMPLE.replace("\ntls_", "\n# tls_");
        assert!(matches!(load(&plain), Err(SettingsError::HttpNotAllowed { .. })));
        assert!(matches!(
            load(&format!("{plain}allow_http = false")),
            Err(SettingsError::HttpNotAllowed { .. })
        ));

        assert!(load(&format!("{plain}allow_http = true")).is_ok());
        assert!(load(&plain.replace("0.0.0.0", "127.0.0.1")).is_ok());

        // A certificate without a key is an error, and does not fall back to HTTP.
        assert_eq!(
            load(&EXAMPLE.replace("\ntls_key", "\n# ")),
            Err(SettingsError::Missing { key: "tls_key" })
        );
    }

    #[test]
    fn values_out_of_bounds_are_refused() {
        for line in
            ["threads = 0", "memory_bytes = \"1MiB\"", "max_connections = 1", "region = \"A B\""]
        {
            assert!(
                matches!(load(&format!("{EXAMPLE}{line}")), Err(SettingsError::Invalid { .. })),
                "{line}"
            );
        }

        // Gateways have no data directory.
        assert!(matches!(
            load(&format!("{EXAMPLE}data = \"d\"")),
            Err(SettingsError::OtherRole { .. })
        ));
    }
}
