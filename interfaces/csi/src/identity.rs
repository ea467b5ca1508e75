//! The Identity service of CSI, which each part of the driver serves.

use crate::grpc::{Call, Code, Status};
use crate::message::{
    EnumValue, GetPluginCapabilities, GetPluginInfo, Method, PluginCapabilities, PluginCapability,
    PluginInfo, Probe,
};
use bytes::Bytes;

/// The name of the driver in Kubernetes.
pub const DRIVER_NAME: &str = "dfs.csi";

const CONTROLLER_SERVICE: EnumValue = EnumValue { value: 1 };
const ONLINE_EXPANSION: EnumValue = EnumValue { value: 1 };

/// Serves a call of the CSI Identity service. Any other call fails with `UNIMPLEMENTED`.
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
        // Succeed even if the cluster is unreachable. A failed probe would keep the sidecars from
        // reporting the real error.
        Probe::PATH => call.run::<Probe>(async |_| Ok(())).await,
        other => Err(Code::UNIMPLEMENTED.because(format_args!("{other} is not served here"))),
    }
}
