//! A small HTTPS client, with which the metadata leader talks to identity providers.
//!
//! Each request has its own connection. Deliberately absent: plain HTTP, redirects and proxies, so
//! a request reaches only the host that its URL names.

use bytes::Bytes;
use http::header::{ACCEPT, HOST};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::{Arc, LazyLock};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Maximum size of a response's body, in bytes.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The authorities that the operating system trusts. They are read once, at their first use.
static SYSTEM_AUTHORITIES: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

/// Sends a request. See [`Network::https`](super::Network::https).
pub(super) async fn send(
    mut request: Request<Bytes>,
    authorities: Vec<Vec<u8>>,
) -> io::Result<Response<Bytes>> {
    let uri = request.uri().clone();
    let (Some("https"), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
        return Err(io::Error::other("the URL does not begin with https://"));
    };
    let host = authority.host().trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;

    // HTTP/1.1 has the host in a header, and only the path in the request line.
    let host_header = HeaderValue::from_str(authority.as_str()).map_err(io::Error::other)?;
    request.headers_mut().insert(HOST, host_header);
    request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json"));
    *request.uri_mut() = uri.path_and_query().cloned().map_or_default(Into::into);

    let socket = TcpStream::connect((host, authority.port_u16().unwrap_or(443))).await?;
    let stream = connector(authorities)?.connect(name, socket).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;

    let exchange = async {
        let response =
            sender.send_request(request.map(Full::new)).await.map_err(io::Error::other)?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    // The exchange reports a failed connection, and may outlast one that the server has closed.
    let drive_connection = async {
        let _ = connection.await;
        std::future::pending().await
    };

    tokio::select! {
        biased;
        result = exchange => result,
        never = drive_connection => never,
    }
}

/// Returns the algorithms for TLS with other programs, which must be more than the cluster's own.
#[must_use]
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but is our only TLS library")]
pub fn https_algorithms() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn connector(authorities: Vec<Vec<u8>>) -> io::Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    if authorities.is_empty() {
        roots.add_parsable_certificates(SYSTEM_AUTHORITIES.iter().cloned());
    } else {
        roots.add_parsable_certificates(authorities.into_iter().map(CertificateDer::from));
    }

    let config = ClientConfig::builder_with_provider(https_algorithms())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}
