//! Builds and runs complete nodes: their settings, their actors and their supervision trees.
//!
//! [`start`] is the only way to create a metadata or storage node. Production, tests and simulation
//! call it with different [`Environment`]s. An S3 gateway has no disk; [`GatewayNode`] runs one.
//!
//! Algorithms are in other crates. The program that calls [`start`] handles signals and reads the
//! settings file.

mod alerts;
mod audit_log;
mod directory_check;
pub mod environment;
pub mod fault;
mod full_disk;
mod gateway;
pub mod logging;
mod metrics;
pub mod node;
mod parts;
mod process;
mod recovery;
mod resources;
pub mod settings;
mod tree;

pub use audit_log::AuditFiles;
pub use dfs_engine::directory_level;
pub use dfs_engine::disk::buffer::DiskBuffer;
pub use dfs_engine::disk::class::detect as detect_disk_class;
pub use dfs_engine::disk::directory::DirectoryDisk;
pub use dfs_engine::disk::{Disk, DiskFile};
pub use dfs_engine::raft::backup::{BackupDefect, BackupSource, RestoreProgress};
pub use dfs_engine::raft::{
    InitialiseError, RaftOpenError, RecoveredState, RecoveryError, RecoveryRequest, RecoverySource,
};
pub use dfs_gateway::{ACCESS_TARGET, TlsCertificate, TlsFiles};
pub use environment::{Environment, EnvironmentError, Machine};
pub use full_disk::wait_for_space;
pub use gateway::{GatewayError, GatewayNode};
pub use node::{InitialiseCluster, Node, StartError, start};
pub use process::usage as process_usage;
pub use recovery::{check_backup, find_backup, list_backups, recover};
pub use resources::usable_memory;
