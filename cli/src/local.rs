//! Files on this machine: the sources of uploads, the targets of downloads, and certificates.

pub mod base_directory;
pub mod certificate;
pub mod client_file;
pub mod hard_link;
pub mod link;
pub mod local_tree;
pub mod part_file;
pub mod special_file;
pub mod standard_stream;
