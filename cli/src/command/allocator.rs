//! Tunes the allocator, mimalloc, for processes that transfer chunks.
//!
//! The allocator is their pool of buffers. By default, it returns all free memory to the kernel
//! every few seconds, so a busy process keeps paying for page faults on the same buffers. It also
//! returns memory only while the process allocates, so an idle process can keep its buffers.

use mimalloc::sys::{mi_option_arena_purge_mult, mi_option_purge_delay};
use std::time::Duration;

/// How long free memory is kept.
const PURGE_DELAY_MS: u16 = 10_000;

/// Runs `work`. Meanwhile, free memory is kept for reuse, and is returned every ten seconds.
pub async fn keep_buffers_while<T>(work: impl Future<Output = T>) -> T {
    // The delay is the product of these two options.
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MS.into());
    mimalloc::option_set(mi_option_arena_purge_mult, 1);

    let mut work = Box::pin(work);
    let period = Duration::from_millis(PURGE_DELAY_MS.into()) / 2;
    loop {
        match tokio::time::timeout(period, &mut work).await {
            Ok(output) => return output,
            Err(_) => mimalloc::collect(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_purge_delay_is_raised_to_ten_seconds() {
        let delay_ms = || {
            mimalloc::option_get(mi_option_purge_delay)
                * mimalloc::option_get(mi_option_arena_purge_mult)
        };

        assert!(delay_ms() < 10_000);
        assert_eq!(keep_buffers_while(async { delay_ms() }).await, 10_000);
    }
}
