//! Standard input and output that fail when they are closed.
//!
//! The standard library hides a closed stream in two ways: before `main` it opens `/dev/null` in
//! its place, and later it ignores `EBADF`. A download to a closed stream would succeed, and an
//! upload from one would store an empty file.

use rustix::io::{Errno, fcntl_getfd};
use rustix::stdio::{stdin, stdout};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

static IS_INPUT_CLOSED: AtomicBool = AtomicBool::new(false);
static IS_OUTPUT_CLOSED: AtomicBool = AtomicBool::new(false);

/// Registers `record_closed_streams` to run before the standard library starts.
///
/// The loader calls every function in the section `.init_array` (elf(5)).
#[allow(
    unsafe_code,
    reason = "the function makes two system calls, and needs nothing of the standard library"
)]
#[unsafe(link_section = ".init_array")]
#[used]
static BEFORE_MAIN: extern "C" fn() = record_closed_streams;

/// Records whether the process was started with standard input or output closed.
extern "C" fn record_closed_streams() {
    IS_INPUT_CLOSED.store(fcntl_getfd(stdin()).is_err(), Ordering::Relaxed);
    IS_OUTPUT_CLOSED.store(fcntl_getfd(stdout()).is_err(), Ordering::Relaxed);
}

/// Fails with `EBADF` if `is_closed` says that a standard stream was closed at startup.
fn check_open(is_closed: &AtomicBool) -> io::Result<()> {
    if is_closed.load(Ordering::Relaxed) { Err(Errno::BADF.into()) } else { Ok(()) }
}

/// Returns standard input, unless the process was started without it.
pub fn standard_input() -> io::Result<io::Stdin> {
    check_open(&IS_INPUT_CLOSED).map(|()| io::stdin())
}

/// Standard output, without a buffer.
#[derive(Clone, Copy, Debug)]
pub struct StandardOutput;

impl io::Write for StandardOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check_open(&IS_OUTPUT_CLOSED)?;
        Ok(rustix::io::write(stdout(), bytes)?)
    }

    /// Fails if standard output was closed at startup. There is no buffer to flush.
    fn flush(&mut self) -> io::Result<()> {
        check_open(&IS_OUTPUT_CLOSED)
    }
}
