//! Requests from clients to the metadata cluster, and the request for information about a node.
//!
//! A client can repeat every request without further effect. Uploads are identified by a nonce (random id), and groups
//! of chunks by blob, position and epoch. All changes of files, directories and settings have a [`RequestKey`], and are
//! executed only once.

mod attribute;
mod backup;
mod cluster;
mod commit;
mod description;
mod directory;
mod event;
mod file;
mod forward;
mod listing;
mod once;
mod operation;
mod path;
mod replication;
mod resume;
mod upload;

pub use attribute::*;
pub use backup::*;
pub use cluster::*;
pub use commit::*;
pub use description::*;
pub use directory::*;
pub use event::*;
pub use file::*;
pub use forward::*;
pub use listing::*;
pub use once::{Once, RequestKey};
pub use operation::*;
pub use path::*;
pub use replication::*;
pub use resume::*;
pub use upload::*;
