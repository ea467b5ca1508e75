//! Polls briefly for the next request of the kernel, before the thread goes to sleep.
//!
//! `ls -l` makes three requests for each name, a few microseconds apart. Waking this thread for
//! each costs more than serving it.

use crate::limit::{POLLING_PAUSE_REQUESTS, POLLING_TIME};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::time::Instant;

/// Busy-polls the FUSE device. Only the thread that receives requests uses it.
#[derive(Default)]
pub struct RequestPoller {
    device: OnceLock<OwnedFd>,
    /// The number of further calls that skip polling, because the last poll found no request.
    paused: AtomicU32,
}

impl RequestPoller {
    /// Sets the FUSE device. Later calls do nothing.
    pub fn connect(&self, device: OwnedFd) {
        self.device.get_or_init(|| device);
    }

    /// Polls until the device has a request, for at most [`POLLING_TIME`].
    pub fn poll(&self) {
        // After a poll that found nothing, the next calls only count down `paused`, to save CPU
        // time.
        let is_paused = self
            .paused
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1))
            .is_ok();
        if is_paused {
            return;
        }

        let Some(device) = self.device.get() else { return };
        let mut descriptors = [PollFd::new(device.as_fd(), PollFlags::POLLIN)];
        let deadline = Instant::now() + POLLING_TIME;

        while poll(&mut descriptors, PollTimeout::ZERO) == Ok(0) {
            if Instant::now() >= deadline {
                self.paused.store(POLLING_PAUSE_REQUESTS, Ordering::Relaxed);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn polling_pauses_after_it_has_found_no_request() {
        let poller = RequestPoller::default();
        let (device, mut kernel) = std::io::pipe().unwrap();
        poller.connect(device.into());
        // Polls once, and returns the number of calls that will still be skipped.
        let poll = |_| {
            poller.poll();
            poller.paused.load(Ordering::Relaxed)
        };

        // The pipe is empty, so the first poll starts a pause.
        assert_eq!(poll(0), POLLING_PAUSE_REQUESTS);

        // Each call counts the pause down. The last one polls, finds the request, and stays at
        // zero.
        kernel.write_all(b"request").unwrap();
        assert!(
            (0..=POLLING_PAUSE_REQUESTS).map(poll).eq((0..POLLING_PAUSE_REQUESTS).rev().chain([0]))
        );
    }
}
