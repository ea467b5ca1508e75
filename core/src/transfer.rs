//! Decides which bytes a client has to send: to resume an upload, to merge the extents of a file,
//! or to update a mirror. Also tracks where the bytes of an edited file are.

pub mod extent_cache;
pub mod merge;
pub mod mirror;
pub mod resume;
