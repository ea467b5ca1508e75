//! The records of the state. The order of their fields and variants is the storage format.

mod access;
mod blob;
mod census;
mod cluster;
mod counters;
mod credential;
mod delegation;
mod extent;
mod group;
mod inode;
mod joining;
mod mark;
mod object;
mod session;
mod snapshot;
mod trash;
mod usage;
mod version;

pub use access::*;
pub use blob::*;
pub use census::{CensusRecord, CodingSum, StoreCensus};
pub use cluster::*;
pub use counters::*;
pub use credential::*;
pub use delegation::*;
pub use extent::*;
pub use group::*;
pub use inode::*;
pub use joining::*;
pub use mark::*;
pub use object::*;
pub use session::*;
pub use snapshot::*;
pub use trash::*;
pub use usage::*;
pub use version::*;
