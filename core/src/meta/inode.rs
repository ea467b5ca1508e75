//! Files and directories by their ids: versions, extents and the trash. Nothing here follows a
//! path.

pub mod acceptance;
pub mod account;
pub mod arrival;
pub mod bucket;
pub mod content;
pub mod description;
pub mod extent;
pub mod extent_editor;
pub mod extent_removal;
pub mod facts;
pub mod fence;
pub mod grants;
pub mod history;
pub mod hold;
pub mod inodes;
pub mod level_4;
pub mod mark;
pub mod need;
pub mod overdraft;
pub mod past;
pub mod past_file;
pub mod past_view;
pub mod public_access;
pub mod quota;
pub mod reclaimable;
pub mod reference;
pub mod requester;
pub mod reservation;
pub mod retention;
pub mod scope;
pub mod sharing;
pub mod spared_trash;
pub mod trash;
pub mod usage;
pub mod version;
