//! Provides Kubernetes volumes that pods on many nodes can write at once. See
//! docs/internals/machines.md.
//!
//! A driver of the Container Storage Interface (CSI, version 1.12) has three parts, each a process
//! of its own:
//!
//! - The [`Controller`] creates, expands, copies and deletes volumes. A volume is a directory with
//!   a quota.
//! - The [`Mounter`] starts one mount process for each volume that its node uses, and starts it
//!   again if it dies.
//! - The [`NodePlugin`] serves the kubelet. It calls the mounter, and binds mounts into pods. It
//!   has no credentials for the cluster.
//!
//! The controller and the node plugin keep no state, so they can be killed at any time. A retried
//! call completes the work of an interrupted one.
//!
//! The driver never calls the Kubernetes API, and needs no administrator rights in the cluster.

mod adoption;
mod binding;
mod controller;
pub mod grpc;
mod identity;
mod label;
pub mod message;
mod mounter;
mod node_plugin;
mod probe;
mod running;
mod secret;
mod site;
mod tree;
mod volume_id;

pub use adoption::adopt_volumes;
pub use controller::Controller;
pub use identity::DRIVER_NAME;
pub use mounter::Mounter;
pub use node_plugin::NodePlugin;
pub use secret::Secret;
