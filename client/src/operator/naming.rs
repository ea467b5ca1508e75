//! How users name clusters and the paths in them, such as `prod:photos/`, and where their own files are.

pub mod base_directory;
pub mod cluster_name;
pub mod location;
pub mod remote_path;
