//! Limits how many small files each user has prepared but not yet committed.
//!
//! The metadata does not record their chunks, so quotas cannot limit them. Only the leader tracks
//! them, in memory. A new leader starts with an empty list.

use dfs_core::limit::{PREPARED_AHEAD_MAX, PREPARED_BLOBS_MAX, SMALL_FILE_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::BlobNumber;
use dfs_core::types::time::ClusterTime;
use std::collections::BTreeMap;
use std::time::Duration;

/// Each user's prepared blobs, with the deadline for committing each blob.
#[derive(Debug, Default)]
pub struct PreparedBlobs {
    users: BTreeMap<String, BTreeMap<BlobNumber, ClusterTime>>,
    /// When to next drop the users whose blobs have all expired or been stored.
    next_sweep: ClusterTime,
}

impl PreparedBlobs {
    /// Records that the leader allocated a blob for a small file that the user has yet to commit.
    ///
    /// # Errors
    /// [`Refusal::TooManyUploads`] if the user has [`PREPARED_BLOBS_MAX`] already.
    pub fn handle_prepared(
        &mut self,
        now: ClusterTime,
        user: &str,
        blob: BlobNumber,
    ) -> Result<(), Refusal> {
        let deadline = now.plus(Duration::from_millis(SMALL_FILE_MS));

        // From time to time, forget the users that have no unexpired blobs.
        if now >= self.next_sweep {
            self.users.retain(|_, blobs| blobs.values().any(|deadline| *deadline >= now));
            self.next_sweep = deadline;
        }

        let blobs = self.users.entry(user.to_owned()).or_default();
        // Drop the user's expired blobs. They come first, because blob numbers increase over time.
        while blobs.first_key_value().is_some_and(|(_, deadline)| *deadline < now) {
            blobs.pop_first();
        }

        if blobs.len() >= PREPARED_BLOBS_MAX {
            return Err(Refusal::TooManyUploads);
        }
        blobs.insert(blob, deadline);
        Ok(())
    }

    /// Returns how many more blobs a user may allocate in advance for future small files.
    ///
    /// Such blobs may fill a quarter of the user's limit, which leaves the rest for actual uploads.
    /// One request gets at most `PREPARED_AHEAD_MAX`.
    #[must_use]
    pub fn space_ahead(&self, user: &str) -> usize {
        let blob_count = self.users.get(user).map_or(0, BTreeMap::len);
        (PREPARED_BLOBS_MAX / 4).saturating_sub(blob_count).min(PREPARED_AHEAD_MAX.into())
    }

    /// Records that a commit has stored a blob.
    pub fn handle_stored(&mut self, user: &str, blob: BlobNumber) {
        if let Some(blobs) = self.users.get_mut(user) {
            blobs.remove(&blob);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_gets_more_blobs_when_others_are_stored_or_have_expired() {
        let mut prepared = PreparedBlobs::default();
        let mut numbers = 0..;
        // Prepares blobs for `user` at `now` until one is refused, and returns how many were
        // accepted. Each blob expires after `SMALL_FILE_MS`.
        let mut fitting = |prepared: &mut PreparedBlobs, now, user| {
            let fits = |number: &u64| {
                prepared.handle_prepared(ClusterTime(now), user, BlobNumber(*number)).is_ok()
            };
            numbers.by_ref().take_while(fits).count()
        };

        // Each user has a separate limit.
        assert_eq!(
            [fitting(&mut prepared, 0, "eve"), fitting(&mut prepared, 0, "bob")],
            [PREPARED_BLOBS_MAX; 2]
        );

        // Storing one blob frees one slot.
        prepared.handle_stored("eve", BlobNumber(7));
        assert_eq!(fitting(&mut prepared, SMALL_FILE_MS, "eve"), 1);

        // Later, all blobs except that newest one have expired, and bob is forgotten.
        assert_eq!(fitting(&mut prepared, 2 * SMALL_FILE_MS, "eve"), PREPARED_BLOBS_MAX - 1);
        assert_eq!(prepared.users.len(), 1);

        // Eve is at her limit again, so only bob may allocate blobs in advance.
        assert_eq!(
            [prepared.space_ahead("eve"), prepared.space_ahead("bob")],
            [0, PREPARED_AHEAD_MAX.into()]
        );
    }
}
