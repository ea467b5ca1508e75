//! Decides which bytes a client has to send: to resume an upload, to merge the extents of a file,
//! or to update a mirror.

pub mod merge;
pub mod mirror;
pub mod resume;
