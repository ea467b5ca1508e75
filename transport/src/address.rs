//! Configured addresses, which may contain host names.

use crate::world::World;
use dfs_core::wire::NodeAddress;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum time to resolve one host name. The operating system's own limit is longer.
const RESOLVE_WAIT: Duration = Duration::from_secs(2);
/// Maximum length of a host name in bytes (RFC 1035, section 2.3.4).
const HOST_MAX: usize = 253;
/// Maximum length of one part of a host name in bytes (RFC 1035, section 2.3.4).
const LABEL_MAX: usize = 63;

/// An IP address or a host name, with a UDP port, such as `10.0.0.1:7400` or
/// `metadata-1.example.com:7400`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum HostAddress {
    /// An IP address and a port.
    Ip(SocketAddr),
    /// A host name and a port. The name is resolved each time it is used.
    Name {
        /// The host name, such as `metadata-1.example.com`.
        host: String,
        /// The UDP port.
        port: u16,
    },
}

impl HostAddress {
    /// Makes `addresses` list the IP addresses of `members`, and no others. Host names stay.
    ///
    /// The order stays too, so a list that is already right does not change.
    pub fn follow(addresses: &mut Vec<HostAddress>, members: &[NodeAddress]) {
        let current: Vec<_> =
            members.iter().map(|member| HostAddress::Ip(member.address)).collect();
        addresses.retain(|address| {
            matches!(address, HostAddress::Name { .. }) || current.contains(address)
        });

        for address in current {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
}

/// The text is not an IP address or host name with a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an IP address or a host name, and a port, such as 10.0.0.1:7400")]
pub struct InvalidAddress;

impl FromStr for HostAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<HostAddress, InvalidAddress> {
        if let Ok(address) = text.parse() {
            return Ok(HostAddress::Ip(address));
        }

        let (host, port) = text.rsplit_once(':').ok_or(InvalidAddress)?;
        let port = port.parse().ok().filter(|port| *port != 0).ok_or(InvalidAddress)?;

        if is_host_name(host) {
            Ok(HostAddress::Name { host: host.to_owned(), port })
        } else {
            Err(InvalidAddress)
        }
    }
}

/// Returns true if `host` is a valid host name (RFC 1123, section 2.1).
///
/// Underscores are accepted too, because container networks use them.
fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=LABEL_MAX).contains(&label.len())
            && label.bytes().all(is_allowed)
            && !label.starts_with('-')
    };

    let labels = host.trim_suffix('.');
    let last_label = labels.rsplit('.').next().unwrap_or_default();
    // A name that ends in a number is a mistyped IP address.
    let ends_in_number = last_label.bytes().all(|byte| byte.is_ascii_digit());

    host.len() <= HOST_MAX && labels.split('.').all(is_label) && !ends_in_number
}

impl fmt::Display for HostAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostAddress::Ip(address) => address.fmt(f),
            HostAddress::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

impl From<SocketAddr> for HostAddress {
    fn from(address: SocketAddr) -> HostAddress {
        HostAddress::Ip(address)
    }
}

impl From<HostAddress> for String {
    fn from(address: HostAddress) -> String {
        address.to_string()
    }
}

impl TryFrom<String> for HostAddress {
    type Error = InvalidAddress;

    fn try_from(text: String) -> Result<HostAddress, InvalidAddress> {
        text.parse()
    }
}

/// Resolves `addresses` to their current IP addresses, without duplicates.
///
/// Logs and skips host names that cannot be resolved.
pub(crate) async fn resolve(world: &World, addresses: &[HostAddress]) -> Vec<SocketAddr> {
    let lookups = join_all(addresses.iter().map(async |address| match address {
        HostAddress::Ip(address) => vec![*address],
        HostAddress::Name { host, port } => resolve_name(world, host, *port).await,
    }));

    let mut unique_addresses = Vec::new();
    for address in lookups.await.into_iter().flatten() {
        if !unique_addresses.contains(&address) {
            unique_addresses.push(address);
        }
    }
    unique_addresses
}

/// Looks up one host name. If the lookup fails or times out, logs a warning and returns no
/// addresses.
async fn resolve_name(world: &World, host: &str, port: u16) -> Vec<SocketAddr> {
    let network = world.network.clone();
    let name = host.to_owned();
    let lookup = world.scope.blocking(move || network.resolve(&name, port));

    // The three nested results are those of the timeout, the blocking job and the lookup.
    let error = match timeout(RESOLVE_WAIT, lookup).await {
        Ok(Ok(Ok(addresses))) => return addresses,
        Ok(Ok(Err(error))) => error.to_string(),
        Ok(Err(killed)) => killed.to_string(),
        Err(_) => format!("no result within {RESOLVE_WAIT:?}"),
    };

    tracing::warn!(host, %error, "cannot resolve a host name");
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn following_keeps_names_and_order_and_drops_former_members() {
        let list = |text: &str| -> Vec<HostAddress> {
            text.split(' ').map(|address| address.parse().unwrap()).collect()
        };
        let member = |address: &str| NodeAddress {
            node: dfs_core::types::id::NodeId(1),
            address: address.parse().unwrap(),
        };

        let mut addresses = list("10.0.0.1:1 10.0.0.3:1 dfs.example.com:1");
        let members = ["10.0.0.2:1", "10.0.0.2:1", "10.0.0.3:1"].map(member);
        HostAddress::follow(&mut addresses, &members);
        assert_eq!(addresses, list("10.0.0.3:1 dfs.example.com:1 10.0.0.2:1"));
    }

    #[test]
    fn an_address_is_an_ip_address_or_a_host_name_with_a_port() {
        for text in [
            "10.0.0.1:7400",
            "[::1]:7400",
            "metadata-1.example.com:7400",
            "dfs_metadata_1:1",
            "a.:80",
        ] {
            let address: HostAddress = text.parse().unwrap();
            assert_eq!(address.to_string(), text);
        }

        let long_label = format!("{}:1", "a".repeat(LABEL_MAX + 1));
        let invalid_texts = [
            "",
            "localhost",
            "localhost:0",
            "localhost:70000",
            ":7400",
            "a..b:1",
            "-a:1",
            "a b:1",
            "10.0.0.256:1",
        ];
        for text in
            invalid_texts.into_iter().chain([long_label.as_str(), "::1:7400", "10.0.1:7400"])
        {
            assert_eq!(text.parse::<HostAddress>(), Err(InvalidAddress), "{text}");
        }
    }

    #[tokio::test]
    async fn host_names_are_resolved_and_unknown_ones_left_out() {
        let world = World::production("test");
        let addresses = ["10.0.0.1:5", "localhost:7", "no-such-host.invalid:7", "127.0.0.1:7"];
        let addresses = addresses.map(|text| text.parse().unwrap());

        // `localhost` resolves to 127.0.0.1, which repeats the last address, and maybe to ::1.
        let found = resolve(&world, &addresses).await;
        assert_eq!(found[0], ([10, 0, 0, 1], 5).into());
        assert!(found.contains(&([127, 0, 0, 1], 7).into()), "{found:?}");
        assert!(found[1..].iter().all(|address| address.ip().is_loopback()), "{found:?}");
        assert!((2..=3).contains(&found.len()), "no duplicates: {found:?}");
    }
}
