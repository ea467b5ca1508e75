//! The Identity service of CSI, which each part of the driver serves.

use crate::grpc::{self, Call, Code, Status};
use crate::message::{
    BoolValue, EnumValue, GetPluginCapabilities, GetPluginInfo, Method, PluginCapabilities,
    PluginCapability, PluginInfo, Probe, ProbeResult,
};
use crate::secret::Secret;
use bytes::Bytes;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

/// The name of the driver in Kubernetes.
pub const DRIVER_NAME: &str = "dfs.csi";

/// How long a probe waits for the cluster.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

const CONTROLLER_SERVICE: EnumValue = EnumValue { value: 1 };
const ONLINE_EXPANSION: EnumValue = EnumValue { value: 1 };

/// Serves the Identity service, except for `Probe`. Any other call fails with `UNIMPLEMENTED`.
pub(crate) async fn handle(call: Call) -> Result<Bytes, Status> {
    match call.path.as_str() {
        GetPluginInfo::PATH => {
            let info = PluginInfo {
                name: DRIVER_NAME.to_owned(),
                vendor_version: env!("CARGO_PKG_VERSION").to_owned(),
            };
            call.run::<GetPluginInfo>(async |_| Ok(info)).await
        }
        GetPluginCapabilities::PATH => {
            let capabilities = vec![
                PluginCapability { service: Some(CONTROLLER_SERVICE), volume_expansion: None },
                PluginCapability { service: None, volume_expansion: Some(ONLINE_EXPANSION) },
            ];
            call.run::<GetPluginCapabilities>(async |_| Ok(PluginCapabilities { capabilities }))
                .await
        }
        other => Err(Code::UNIMPLEMENTED.because(format_args!("{other} is not served here"))),
    }
}

/// Reports whether the cluster's leader responds to the user of `secret`.
///
/// The call itself succeeds either way. An error would make the sidecars exit, and ask Kubernetes
/// for a restart, which does not help.
pub(crate) async fn probe(secret: &Secret) -> Result<ProbeResult, Status> {
    let check = async {
        let client = secret.client()?;
        let reply = timeout(PROBE_TIMEOUT, client.admin().settings()).await;
        reply.map_err(|_| Code::UNAVAILABLE.because("no metadata leader responds"))??;
        Ok::<(), Status>(())
    };

    let outcome = check.await;
    if let Err(status) = &outcome {
        tracing::warn!(reason = %status.message, "the driver is not ready");
    }
    Ok(ProbeResult { ready: Some(BoolValue { value: outcome.is_ok() }) })
}

/// Reports whether the mounter at `socket` responds and is ready.
pub(crate) async fn probe_mounter(socket: &Path) -> Result<ProbeResult, Status> {
    let reply = timeout(2 * PROBE_TIMEOUT, grpc::call(socket, &Probe {})).await;
    let not_ready = ProbeResult { ready: Some(BoolValue { value: false }) };
    Ok(reply.ok().and_then(Result::ok).unwrap_or(not_ready))
}
