//! The messages of CSI, with the fields that this driver uses. The specification, version 1.12,
//! describes each.
//!
//! A `oneof` is written as optional fields, which has the same encoding. Secrets in requests are
//! never decoded.

#![allow(missing_docs, reason = "the specification defines each field")]

use prost::Message;
use std::collections::BTreeMap;

/// The request message of a gRPC method, which determines its path and response type.
pub trait Method: Message + Default {
    /// The path of the method in HTTP/2.
    const PATH: &'static str;
    type Response: Message + Default;
}

macro_rules! methods {
    ($($service:ident $request:ident => $response:ty;)+) => {$(
        impl Method for $request {
            const PATH: &'static str = concat!("/csi.v1.", stringify!($service), "/", stringify!($request));
            type Response = $response;
        }
    )+};
}

methods! {
    Identity   GetPluginInfo              => PluginInfo;
    Identity   GetPluginCapabilities      => PluginCapabilities;
    Identity   Probe                      => ProbeResult;
    Controller ControllerGetCapabilities  => Capabilities;
    Controller CreateVolume               => CreatedVolume;
    Controller DeleteVolume               => ();
    Controller ValidateVolumeCapabilities => Validation;
    Controller ControllerExpandVolume     => ExpandedVolume;
    Controller CreateSnapshot             => CreatedSnapshot;
    Controller DeleteSnapshot             => ();
    Node       NodeGetCapabilities        => Capabilities;
    Node       NodeGetInfo                => NodeInfo;
    Node       NodeStageVolume            => ();
    Node       NodeUnstageVolume          => ();
    Node       NodePublishVolume          => ();
    Node       NodeUnpublishVolume        => ();
    Node       NodeGetVolumeStats         => VolumeStats;
}

#[derive(Clone, PartialEq, Message)]
pub struct GetPluginInfo {}

#[derive(Clone, PartialEq, Message)]
pub struct PluginInfo {
    #[prost(string, tag = 1)]
    pub name: String,
    #[prost(string, tag = 2)]
    pub vendor_version: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct GetPluginCapabilities {}

#[derive(Clone, PartialEq, Message)]
pub struct PluginCapabilities {
    #[prost(message, repeated, tag = 1)]
    pub capabilities: Vec<PluginCapability>,
}

#[derive(Clone, PartialEq, Message)]
pub struct PluginCapability {
    #[prost(message, optional, tag = 1)]
    pub service: Option<EnumValue>,
    #[prost(message, optional, tag = 2)]
    pub volume_expansion: Option<EnumValue>,
}

/// Any message whose only field is an enum.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct EnumValue {
    #[prost(int32, tag = 1)]
    pub value: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Probe {}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct ProbeResult {
    /// Absent means ready.
    #[prost(message, optional, tag = 1)]
    pub ready: Option<BoolValue>,
}

/// Protobuf's wrapper for an optional boolean.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct BoolValue {
    #[prost(bool, tag = 1)]
    pub value: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct ControllerGetCapabilities {}

#[derive(Clone, PartialEq, Message)]
pub struct NodeGetCapabilities {}

#[derive(Clone, PartialEq, Message)]
pub struct Capabilities {
    #[prost(message, repeated, tag = 1)]
    pub capabilities: Vec<Capability>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Capability {
    #[prost(message, optional, tag = 1)]
    pub rpc: Option<EnumValue>,
}

#[derive(Clone, PartialEq, Message)]
pub struct CreateVolume {
    #[prost(string, tag = 1)]
    pub name: String,
    #[prost(message, optional, tag = 2)]
    pub capacity_range: Option<CapacityRange>,
    #[prost(message, repeated, tag = 3)]
    pub volume_capabilities: Vec<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = 4)]
    pub parameters: BTreeMap<String, String>,
    #[prost(message, optional, tag = 6)]
    pub volume_content_source: Option<ContentSource>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct CapacityRange {
    #[prost(int64, tag = 1)]
    pub required_bytes: i64,
    #[prost(int64, tag = 2)]
    pub limit_bytes: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct VolumeCapability {
    #[prost(message, optional, tag = 1)]
    pub block: Option<()>,
    #[prost(message, optional, tag = 2)]
    pub mount: Option<MountVolume>,
    #[prost(message, optional, tag = 3)]
    pub access_mode: Option<EnumValue>,
}

#[derive(Clone, PartialEq, Message)]
pub struct MountVolume {
    #[prost(string, tag = 1)]
    pub fs_type: String,
    #[prost(string, repeated, tag = 2)]
    pub mount_flags: Vec<String>,
    #[prost(string, tag = 3)]
    pub volume_mount_group: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct ContentSource {
    #[prost(message, optional, tag = 1)]
    pub snapshot: Option<SourceId>,
    #[prost(message, optional, tag = 2)]
    pub volume: Option<SourceId>,
}

#[derive(Clone, PartialEq, Message)]
pub struct SourceId {
    #[prost(string, tag = 1)]
    pub id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct CreatedVolume {
    #[prost(message, required, tag = 1)]
    pub volume: Volume,
}

#[derive(Clone, PartialEq, Message)]
pub struct Volume {
    #[prost(int64, tag = 1)]
    pub capacity_bytes: i64,
    #[prost(string, tag = 2)]
    pub volume_id: String,
    #[prost(message, optional, tag = 4)]
    pub content_source: Option<ContentSource>,
}

#[derive(Clone, PartialEq, Message)]
pub struct DeleteVolume {
    #[prost(string, tag = 1)]
    pub volume_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct ValidateVolumeCapabilities {
    #[prost(string, tag = 1)]
    pub volume_id: String,
    #[prost(message, repeated, tag = 3)]
    pub volume_capabilities: Vec<VolumeCapability>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Validation {
    #[prost(message, optional, tag = 1)]
    pub confirmed: Option<Confirmed>,
    #[prost(string, tag = 2)]
    pub message: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Confirmed {
    #[prost(message, repeated, tag = 2)]
    pub volume_capabilities: Vec<VolumeCapability>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ControllerExpandVolume {
    #[prost(string, tag = 1)]
    pub volume_id: String,
    #[prost(message, optional, tag = 2)]
    pub capacity_range: Option<CapacityRange>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ExpandedVolume {
    #[prost(int64, tag = 1)]
    pub capacity_bytes: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct CreateSnapshot {
    #[prost(string, tag = 1)]
    pub source_volume_id: String,
    #[prost(string, tag = 2)]
    pub name: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct CreatedSnapshot {
    #[prost(message, required, tag = 1)]
    pub snapshot: Snapshot,
}

#[derive(Clone, PartialEq, Message)]
pub struct Snapshot {
    #[prost(int64, tag = 1)]
    pub size_bytes: i64,
    #[prost(string, tag = 2)]
    pub snapshot_id: String,
    #[prost(string, tag = 3)]
    pub source_volume_id: String,
    #[prost(message, required, tag = 4)]
    pub creation_time: Timestamp,
    #[prost(bool, tag = 5)]
    pub ready_to_use: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Timestamp {
    #[prost(int64, tag = 1)]
    pub seconds: i64,
    #[prost(int32, tag = 2)]
    pub nanos: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct DeleteSnapshot {
    #[prost(string, tag = 1)]
    pub snapshot_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct NodeGetInfo {}

#[derive(Clone, PartialEq, Message)]
pub struct NodeInfo {
    #[prost(string, tag = 1)]
    pub node_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct NodeStageVolume {
    #[prost(string, tag = 1)]
    pub volume_id: String,
    #[prost(string, tag = 3)]
    pub staging_target_path: String,
    #[prost(message, optional, tag = 4)]
    pub volume_capability: Option<VolumeCapability>,
}

#[derive(Clone, PartialEq, Message)]
pub struct NodeUnstageVolume {
    #[prost(string, tag = 1)]
    pub volume_id: String,
    #[prost(string, tag = 2)]
    pub staging_target_path: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct NodePublishVolume {
    #[prost(string, tag = 1)]
    pub volume_id: String,
    #[prost(string, tag = 3)]
    pub staging_target_path: String,
    #[prost(string, tag = 4)]
    pub target_path: String,
    #[prost(message, optional, tag = 5)]
    pub volume_capability: Option<VolumeCapability>,
    #[prost(bool, tag = 6)]
    pub readonly: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct NodeUnpublishVolume {
    #[prost(string, tag = 1)]
    pub volume_id: String,
    #[prost(string, tag = 2)]
    pub target_path: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct NodeGetVolumeStats {
    #[prost(string, tag = 1)]
    pub volume_id: String,
    #[prost(string, tag = 2)]
    pub volume_path: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct VolumeStats {
    #[prost(message, repeated, tag = 1)]
    pub usage: Vec<VolumeUsage>,
    #[prost(message, required, tag = 2)]
    pub volume_condition: VolumeCondition,
}

#[derive(Clone, PartialEq, Message)]
pub struct VolumeUsage {
    #[prost(int64, tag = 1)]
    pub available: i64,
    #[prost(int64, tag = 2)]
    pub total: i64,
    #[prost(int64, tag = 3)]
    pub used: i64,
    #[prost(int32, tag = 4)]
    pub unit: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct VolumeCondition {
    #[prost(bool, tag = 1)]
    pub abnormal: bool,
    #[prost(string, tag = 2)]
    pub message: String,
}

impl Capabilities {
    pub(crate) fn of(values: &[i32]) -> Capabilities {
        Capabilities {
            capabilities: values
                .iter()
                .map(|&value| Capability { rpc: Some(EnumValue { value }) })
                .collect(),
        }
    }
}
