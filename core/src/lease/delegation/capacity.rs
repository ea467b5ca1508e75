//! Sizes a mount's queue by the recent speed of its link, so that a recall is served in time.
//!
//! The queue may hold as many bytes to upload as the link has carried in about the last
//! [`QUEUE_DRAIN_TIME`]. Each finished upload frees its own space and adds as much again. So on a
//! fast link the capacity doubles with each round trip, as in TCP's slow start (RFC 5681, 3.1).

use crate::limit::{QUEUE_DRAIN_TIME, QUEUED_UPLOAD_BYTES_MIN};
use std::time::Duration;

/// What an upload costs in addition to its content, in bytes: its placement, headers and commit.
const UPLOAD_OVERHEAD_BYTES: u64 = 1024;

/// How many bytes of deferred changes may wait for their upload.
#[derive(Clone, Debug, Default)]
pub struct QueueCapacity {
    /// The uploaded bytes, each with a weight that decays exponentially with its age.
    ///
    /// At a steady rate, this approaches the bytes of one [`QUEUE_DRAIN_TIME`] from below.
    recent_bytes: f64,
    updated_at: Duration,
}

impl QueueCapacity {
    /// Counts a successful upload of `bytes`, deferred or not, that took `duration` until `now`.
    pub fn handle_upload(&mut self, bytes: u64, duration: Duration, now: Duration) {
        // Use the mean weight over the duration, or a long upload would look like a fast link.
        let age = duration.div_duration_f64(QUEUE_DRAIN_TIME);
        let weight = if age > 0.0 { -(-age).exp_m1() / age } else { 1.0 };

        self.recent_bytes = self.recent_bytes_at(now) + weight * cost(bytes) as f64;
        self.updated_at = now;
    }

    /// Returns true if the queue may hold uploads of these sizes, in bytes.
    #[must_use]
    pub fn holds(&self, uploads: impl Iterator<Item = u64>, now: Duration) -> bool {
        let capacity = QUEUED_UPLOAD_BYTES_MIN.max(self.recent_bytes_at(now) as u64);
        uploads.map(cost).sum::<u64>() <= capacity
    }

    fn recent_bytes_at(&self, now: Duration) -> f64 {
        let age = now.saturating_sub(self.updated_at).div_duration_f64(QUEUE_DRAIN_TIME);
        self.recent_bytes * (-age).exp()
    }
}

fn cost(content_bytes: u64) -> u64 {
    if content_bytes == 0 { 0 } else { content_bytes + UPLOAD_OVERHEAD_BYTES }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limit::DEFERRED_BYTES_MAX;
    use std::iter::repeat_n;

    const FILE_BYTES: u64 = 9 * 1024;

    fn file_count(capacity: &QueueCapacity, now: Duration) -> usize {
        (1..).take_while(|count| capacity.holds(repeat_n(FILE_BYTES, *count), now)).count()
    }

    #[test]
    fn the_capacity_starts_small_grows_within_a_few_round_trips_and_shrinks_when_idle() {
        let round_trip = Duration::from_millis(1);
        let mut capacity = QueueCapacity::default();
        let mut now = Duration::ZERO;
        assert_eq!(file_count(&capacity, now), 12);

        for _ in 0..9 {
            now += round_trip;
            for _ in 0..file_count(&capacity, now) {
                capacity.handle_upload(FILE_BYTES, round_trip, now);
            }
        }

        assert!(capacity.holds([DEFERRED_BYTES_MAX].into_iter(), now));
        assert_eq!(file_count(&capacity, now + 10 * QUEUE_DRAIN_TIME), 12);
    }

    #[test]
    fn a_steady_link_gets_two_seconds_however_large_its_uploads_are() {
        // The link carries 100 files per second, so 200 in two seconds.
        for upload_ms in [10, 1_000, 20_000] {
            let duration = Duration::from_millis(upload_ms);
            let bytes = upload_ms / 10 * cost(FILE_BYTES) - UPLOAD_OVERHEAD_BYTES;
            let mut capacity = QueueCapacity::default();

            for round in 1..=2_000 {
                capacity.handle_upload(bytes, duration, duration * round);
            }
            assert!((199..=200).contains(&file_count(&capacity, duration * 2_000)));
        }
    }
}
