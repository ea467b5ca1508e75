//! Workloads: what simulated users do to a cluster, through the client, a mount or the S3 gateway.

pub(crate) mod budget;
pub(crate) mod checked_user;
pub(crate) mod common_files;
pub(crate) mod content;
pub(crate) mod expiring_objects;
pub(crate) mod feed;
pub(crate) mod held_upload;
pub(crate) mod matrix;
pub(crate) mod mount;
pub(crate) mod objects;
pub(crate) mod planned_commit;
pub(crate) mod sleeper;
pub(crate) mod snapshots;
pub(crate) mod tenants;
pub(crate) mod work_gate;

/// Whether faults are injected while a workload runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Faults {
    Expected,
    None,
}
