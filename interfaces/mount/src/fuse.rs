//! Connects the [`FileSystem`](crate::FileSystem) to Linux. Only this folder uses `fuser`.

mod interrupt;
mod lock;
mod mount_point;
mod polling;
mod process;
mod reply;
mod request_loop;
mod requests;
mod session;
mod set_id;
mod signal;
mod startup;
mod tasks;

pub use session::Mount;
