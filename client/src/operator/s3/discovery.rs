//! Finds the URL at which this machine reaches a gateway.
//!
//! The cluster knows each gateway's host address and port. It does not know whether the gateway
//! uses TLS or listens only on loopback, so this module sends a health check to find out.
//!
//! Anyone on the network can forge the response, so only a loopback address gets an `http` URL.

use super::Endpoint;
use futures_util::future::join_all;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// The maximum number of gateways to try.
const GATEWAYS_MAX: usize = 8;
/// How long to wait for a gateway's response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const HEALTH_CHECK: &[u8] = b"GET /_health/live HTTP/1.1\r\nHost: localhost\r\n\r\n";

/// A gateway that responded to the health check.
#[derive(Clone, Copy, Debug)]
pub struct DiscoveredGateway {
    address: SocketAddr,
    is_http: bool,
}

impl DiscoveredGateway {
    /// Returns the URL for clients. It uses TLS unless the gateway serves HTTP on loopback.
    pub fn endpoint(&self) -> Endpoint {
        if self.is_http && self.address.ip().is_loopback() {
            Endpoint::http(self.address)
        } else {
            Endpoint::https(self.address)
        }
    }

    /// Returns the `http` URL if the response came over the network without TLS.
    pub fn unverified_endpoint(&self) -> Option<Endpoint> {
        (self.is_http && self.endpoint().uses_tls()).then(|| Endpoint::http(self.address))
    }
}

/// Returns the first gateway that responds. Loopback addresses are the last choice.
pub async fn discover(gateways: &[SocketAddr]) -> Option<DiscoveredGateway> {
    let gateways = &gateways[..gateways.len().min(GATEWAYS_MAX)];

    let mut addresses = gateways.to_vec();
    for gateway in gateways {
        // A machine can bind only its own addresses.
        let is_on_this_machine = TcpListener::bind((gateway.ip(), 0)).await.is_ok();
        if is_on_this_machine {
            addresses.push((Ipv4Addr::LOCALHOST, gateway.port()).into());
        }
    }

    let probes = addresses.into_iter().map(|address| timeout(PROBE_TIMEOUT, probe(address)));
    join_all(probes).await.into_iter().find_map(|outcome| outcome.ok()?.ok())
}

/// Checks whether the server at `address` responds in plain HTTP.
async fn probe(address: SocketAddr) -> io::Result<DiscoveredGateway> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(HEALTH_CHECK).await?;

    // A TLS server responds to plain text with an alert, or closes the connection.
    let mut prefix = [0; 5];
    let is_http = stream.read_exact(&mut prefix).await.is_ok() && prefix == *b"HTTP/";
    Ok(DiscoveredGateway { address, is_http })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_from_the_network_cannot_turn_off_tls() {
        let address = SocketAddr::from(([192, 0, 2, 1], 9000));
        let gateway = DiscoveredGateway { address, is_http: true };

        assert_eq!(gateway.endpoint(), Endpoint::https(address));
        assert_eq!(gateway.unverified_endpoint(), Some(Endpoint::http(address)));
    }

    #[tokio::test]
    async fn a_gateway_on_loopback_is_found_with_its_scheme() {
        let tls_alert = b"\x15\x03\x03\x00\x02\x02\x32".as_slice();

        for (response, scheme) in [(tls_alert, "https"), (b"HTTP/1.1 200 OK".as_slice(), "http")] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let respond = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.write_all(response).await.unwrap();
                stream
            };

            // The cluster knows the gateway by another address of this machine.
            let gateways = [SocketAddr::from(([127, 0, 0, 2], address.port()))];
            let (gateway, _stream) =
                tokio::join!(discover(&gateways), timeout(PROBE_TIMEOUT, respond));
            let gateway = gateway.unwrap();
            assert_eq!(gateway.endpoint().to_string(), format!("{scheme}://{address}"));
            assert_eq!(gateway.unverified_endpoint(), None);
        }
    }
}
