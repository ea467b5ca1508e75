//! Files and directories on this machine. All functions here block the thread.

pub mod attribute;
pub mod directory;
pub mod hard_link;
pub mod link;
pub mod part_file;
pub mod special_file;
