//! The directory tree: paths, links, directories, listings, and user operations on the trash.

pub mod attribute;
pub mod class;
pub mod deleted;
pub mod deleted_settings;
pub mod directory;
pub mod entries;
pub mod former_name;
pub mod kept_root;
pub mod level;
pub mod link;
pub mod listing;
pub mod object;
pub mod path;
pub mod policy;
pub mod quota;
pub mod recount;
pub mod removal;
pub mod rename;
pub mod replication;
pub mod usage;
pub mod versioning;
