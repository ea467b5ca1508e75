//! Commands for files and directories.

pub mod abort;
pub mod append;
pub mod cat;
pub mod class;
pub mod copy;
pub mod delete;
pub mod directory;
pub mod download;
pub mod du;
pub mod list;
pub mod mount;
pub mod r#move;
pub mod purge;
pub mod quota;
pub mod replication;
pub mod snapshot;
pub mod stat;
pub mod sync;
pub mod umount;
pub mod undelete;
pub mod upload;
pub mod verify;
pub mod watch;
