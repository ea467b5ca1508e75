//! Names of clusters and paths, such as `prod:photos/`, and the user's local directories.

pub mod base_directory;
pub mod cluster_name;
pub mod location;
pub mod remote_path;
