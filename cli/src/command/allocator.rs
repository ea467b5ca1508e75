//! Tunes the allocator, mimalloc, for processes that transfer chunks.
//!
//! The allocator is their pool of buffers. By default, it returns all free memory to the kernel
//! once a second, so a busy process keeps paying for page faults on the same buffers. It also
//! returns memory only while the process allocates, so an idle process can keep its buffers.

#![allow(unsafe_code, reason = "the crate mimalloc does not wrap these functions")]

use mimalloc as _;
use std::ffi::{c_int, c_long};
use std::time::Duration;

/// `mi_option_purge_delay` in `mimalloc.h`: how long free memory is kept, in milliseconds.
const PURGE_DELAY_OPTION: c_int = 15;
const PURGE_DELAY_MS: u16 = 10_000;

// SAFETY: The signatures are those of `mimalloc.h`, and both functions accept any argument.
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
    safe fn mi_collect(force: bool);
}

/// Runs `work`. Meanwhile, free memory is kept for reuse, and is returned every ten seconds.
///
/// The variable `MIMALLOC_PURGE_DELAY` overrides that time.
pub async fn keep_buffers_while<T>(work: impl Future<Output = T>) -> T {
    mi_option_set_default(PURGE_DELAY_OPTION, PURGE_DELAY_MS.into());

    let mut work = Box::pin(work);
    let period = Duration::from_millis(PURGE_DELAY_MS.into()) / 2;
    loop {
        match tokio::time::timeout(period, &mut work).await {
            Ok(output) => return output,
            Err(_) => mi_collect(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    unsafe extern "C" {
        safe fn mi_option_get(option: c_int) -> c_long;
    }

    /// No other option has the default 1,000, so this notices if mimalloc renumbers its options.
    #[tokio::test]
    async fn the_purge_delay_is_raised_from_one_second_to_ten() {
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 1000);
        let delay_ms = keep_buffers_while(async { mi_option_get(PURGE_DELAY_OPTION) }).await;
        assert_eq!(delay_ms, 10_000);
    }
}
