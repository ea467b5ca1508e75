//! Connects the [`FileSystem`](crate::FileSystem) to the kernel. Only this folder uses `fuser`.

mod process;
mod reply;
mod requests;
mod session;

pub use session::Mount;
