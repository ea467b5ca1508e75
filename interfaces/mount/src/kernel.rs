//! Connects the [`FileSystem`](crate::FileSystem) to the kernel. Only this folder uses `fuser`.

mod interrupt;
mod lock;
mod polling;
mod process;
mod reply;
mod requests;
mod session;
mod set_id;
mod tasks;

pub use session::Mount;
