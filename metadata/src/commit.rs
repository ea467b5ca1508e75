//! How files get their bytes: uploads, and the commit.

pub mod admission;
pub mod change;
pub mod checked;
pub mod extent_map;
pub mod multipart;
pub mod new_content;
pub mod new_file;
pub mod open_upload;
pub mod resume;
pub mod small_file;
pub mod upload;
