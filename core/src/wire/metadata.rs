//! Requests from clients to the metadata cluster, and the request for information about a node.
//!
//! A client can repeat every request without further effect. Uploads are identified by a nonce (random id), and groups
//! of chunks by file, position and epoch. Deletes, moves, changes of directories and changes of settings have a request
//! id and the cluster time of the first try, and are executed only once.

mod attribute;
mod backup;
mod cluster;
mod description;
mod directory;
mod edit;
mod event;
mod file;
mod forward;
mod listing;
mod once;
mod operation;
mod replication;
mod resume;
mod upload;

pub use attribute::*;
pub use backup::*;
pub use cluster::*;
pub use description::*;
pub use directory::*;
pub use edit::*;
pub use event::*;
pub use file::*;
pub use forward::*;
pub use listing::*;
pub use once::{Once, RequestKey};
pub use operation::*;
pub use replication::*;
pub use resume::*;
pub use upload::*;
