//! The values that describe a change of the metadata and its result.
//!
//! **These types are a storage format.** They appear in the Raft log, in state records and in saved
//! request results. Changing their fields or variants needs a new stored version, and the old form
//! must stay readable.
//!
//! Messages carry these values, and [`wire`](crate::wire) exports them next to the requests. The
//! reverse never happens: nothing that is logged or stored contains a type of `wire`. If only the
//! protocol has to change, add a type there, and convert it.

pub(crate) mod access;
pub(crate) mod access_key;
pub(crate) mod acl;
pub(crate) mod attribute;
pub(crate) mod bucket;
pub(crate) mod bucket_echo;
pub(crate) mod class;
pub(crate) mod cluster;
pub(crate) mod commit;
pub(crate) mod credential;
pub(crate) mod delegation;
pub(crate) mod directory;
pub mod encryption;
pub(crate) mod entry;
pub(crate) mod event;
pub(crate) mod feed;
pub(crate) mod host;
pub(crate) mod import;
mod inheritance;
pub(crate) mod joining;
pub(crate) mod journal;
mod key_secret;
pub(crate) mod mirror;
pub(crate) mod mirror_setup;
mod mirrored_directory;
pub(crate) mod name_lock;
pub(crate) mod notification;
pub(crate) mod object;
pub(crate) mod path;
pub(crate) mod permissions;
pub(crate) mod quota;
pub(crate) mod reference;
pub mod refusal;
mod repair;
pub(crate) mod replica;
pub(crate) mod replication;
pub(crate) mod request_key;
pub(crate) mod revocation;
pub(crate) mod rights;
mod scan;
pub(crate) mod scope;
pub(crate) mod session;
pub(crate) mod setting_edit;
pub(crate) mod share_link;
pub(crate) mod sign_on;
pub(crate) mod snapshot;
pub(crate) mod temporary_key;
pub mod token;
pub(crate) mod upgrade;
pub(crate) mod upload;
pub(crate) mod user;
mod webdav;

pub use access::*;
pub use access_key::*;
pub use acl::*;
pub use attribute::*;
pub use bucket::*;
pub use bucket_echo::*;
pub use class::*;
pub use cluster::*;
pub use commit::*;
pub use credential::*;
pub use delegation::*;
pub use directory::*;
pub use entry::*;
pub use event::*;
pub use feed::*;
pub use host::*;
pub use import::*;
pub use inheritance::{InodeOrigin, NewAttributes};
pub use joining::*;
pub use journal::*;
pub use key_secret::KeySecret;
pub use mirror::*;
pub use mirror_setup::*;
pub use mirrored_directory::*;
pub use name_lock::*;
pub use notification::*;
pub use object::*;
pub use path::*;
pub use permissions::*;
pub use quota::*;
pub use reference::*;
pub use repair::*;
pub use replica::*;
pub use replication::*;
pub use request_key::*;
pub use revocation::*;
pub use rights::*;
pub use scan::*;
pub use scope::*;
pub use session::*;
pub use setting_edit::*;
pub use share_link::*;
pub use sign_on::*;
pub use snapshot::*;
pub use temporary_key::*;
pub use upgrade::*;
pub use upload::*;
pub use user::*;
pub use webdav::*;
