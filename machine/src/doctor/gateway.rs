//! Checks a gateway that runs on this machine.

use super::{Finding, replace_keys, see_log};
use crate::directory::MachineDirectory;
use crate::file::{MachineFile, MachineNode};
use dfs_client::failure::{Failure, plain};
use dfs_client::{ClientError, ShellCommand};
use dfs_core::model::refusal::Refusal;
use dfs_nodes::settings::GatewaySettings;
use dfs_transport::world::World;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The timeout for each step. A gateway's health check waits up to 2 s for the cluster.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
const HEALTH_REQUEST: &[u8] =
    b"GET /_health HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
const HEALTHY: &[u8] = b"HTTP/1.1 200";
/// The end of the response of a gateway that works. The cluster's own checks report the shortage.
const LACKS_NODES: &[u8] = b"too few storage or metadata nodes\n";
/// Maximum size of the response, in bytes.
const RESPONSE_BYTES_MAX: u64 = 4096;

/// Checks that the gateway's key is valid, that it owns its port, and that it responds.
pub async fn check(
    world: &World,
    directory: &MachineDirectory,
    file: &MachineFile,
    node: &MachineNode,
) -> Result<Finding, Failure> {
    let GatewaySettings { listen, tls, .. } =
        directory.settings(file, node, GatewaySettings::load)?;
    let name = node.name;

    // Send a request with the gateway's own key, to see whether that key was revoked.
    let client =
        directory.client_of(node.name, world, file, dfs_client::ClientSettings::default())?;
    let leadership = timeout(STEP_TIMEOUT, client.admin().who_leads()).await;
    client.close().await;
    if let Ok(Err(ClientError::Refused(Refusal::Revoked))) = leadership {
        return Ok(Finding::problem(
            "nodes",
            format_args!("the cluster has revoked {name}.key"),
            replace_keys(),
        ));
    }

    let problem = |text: &str| {
        Finding::problem("nodes", format_args!("{name} at {listen}: {text}"), see_log())
    };
    Ok(match with_timeout(TcpStream::connect(listen)).await {
        Err(cause) => problem(&plain(&cause)),
        // The gateway's lock file is free, so the gateway is not running. Another program must have
        // accepted the connection.
        Ok(_) if !directory.node_lock(name).is_held()? => Finding::problem(
            "nodes",
            format_args!("{name} is not serving {listen}, but another program is listening there"),
            format!(
                "find it with `{}`, and stop it",
                ShellCommand::new("ss -ltnp sport").operand(listen.port().to_string())
            ),
        ),
        Ok(stream) => match with_timeout(ask_health(stream)).await {
            // An HTTPS gateway answers this plain HTTP request with a TLS alert. Accept that as
            // proof that the process responds.
            Ok(response)
                if response.starts_with(HEALTHY)
                    || response.ends_with(LACKS_NODES)
                    || tls.is_some() =>
            {
                Finding::ok("nodes", format_args!("{name} responds at {listen}"))
            }
            Ok(_) => problem("it cannot reach the metadata leader"),
            Err(cause) => problem(&format!("no response: {}", plain(&cause))),
        },
    })
}

async fn with_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(STEP_TIMEOUT, work).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

/// Sends a health request, and returns the response.
async fn ask_health(mut stream: TcpStream) -> io::Result<Vec<u8>> {
    let mut response = Vec::new();

    stream.write_all(HEALTH_REQUEST).await?;
    match stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await {
        Err(cause) if response.is_empty() => Err(cause),
        // An HTTPS gateway can reset the connection after its alert.
        _ => Ok(response),
    }
}
