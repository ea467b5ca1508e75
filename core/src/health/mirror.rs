//! Finds what is wrong with a mirror, from its role and the last report of the process that runs
//! it.

use crate::limit::{DAY_MS, MIRROR_TEXT_BYTES_MAX};
use crate::types::time::Timestamp;
use crate::wire::metadata::{
    MirrorActivity, MirrorCopy, MirrorCopyState, MirrorStatus, TargetRole,
};
use crate::wire::problem::MirrorFault;
use std::time::Duration;

/// A target is late if its lag exceeds two intervals plus this grace period.
const LATE_AFTER: Duration = Duration::from_secs(5 * 60);
/// How long a source waits for a first copy, or for a target whose interval it does not know.
const UNREPORTED_LAG_MAX: Duration = Duration::from_millis(DAY_MS);
/// A source warns beyond this lag, whatever interval the target claims.
const REPORTED_LAG_MAX: Duration = Duration::from_millis(65 * DAY_MS);

impl MirrorStatus {
    /// Returns the target's state, or `None` if the directory is not a mirror target.
    #[must_use]
    pub fn target(&self) -> Option<&TargetRole> {
        self.mirror.as_ref()?.target()
    }

    /// Returns the age of a target's copy, or of the oldest copy of a source.
    ///
    /// Without a complete round, this is the time since the mirror was set up.
    #[must_use]
    pub fn lag(&self) -> Option<Duration> {
        let Some(target) = self.target() else {
            return self.copies.values().map(|copy| self.age(copy.since)).max();
        };
        Some(target.checkpoint_time().map_or(self.now.since(target.added), |time| self.age(time)))
    }

    /// Returns the time from `earlier` until this status.
    #[must_use]
    pub fn age(&self, earlier: Timestamp) -> Duration {
        Timestamp { cluster: self.now, wall: self.wall_time.unwrap_or_default() }.since(earlier)
    }

    /// Returns true if one of a source's [`copies`](Self::copies) is too old.
    #[must_use]
    pub fn is_late(&self, copy: &MirrorCopy) -> bool {
        let limit = match (copy.state, copy.interval) {
            (MirrorCopyState::Complete, Some(interval)) => lag_max(interval).min(REPORTED_LAG_MAX),
            _ => UNREPORTED_LAG_MAX,
        };
        self.age(copy.since) > limit
    }

    /// Returns the mirror's worst fault, if it has any.
    #[must_use]
    pub fn fault(&self) -> Option<MirrorFault> {
        if self.mirror.as_ref()?.is_unconfirmed {
            return Some(MirrorFault::Unconfirmed);
        }

        let Some(target) = self.target() else {
            return self
                .copies
                .values()
                .any(|copy| self.is_late(copy))
                .then_some(MirrorFault::Late);
        };
        let activity = self.activity.as_ref();
        // The initial full copy has no deadline while it is running.
        let is_first_round_running =
            target.checkpoint.is_none() && activity.is_some_and(|activity| activity.work.is_some());

        if target.verified.is_some_and(|verdict| verdict.differences > 0) {
            Some(MirrorFault::Differs)
        } else if !target.is_paused && activity.is_some_and(|activity| activity.failure.is_some()) {
            Some(MirrorFault::Fails)
        } else if !is_first_round_running && self.lag()? > lag_max(target.pace.interval) {
            Some(MirrorFault::Late)
        } else {
            None
        }
    }

    /// Hides the directory's name and the error text, which may contain a file name.
    pub(super) fn hide_names(&mut self) {
        self.directory = None;
        if let Some(failure) = self.activity.as_mut().and_then(|activity| activity.failure.as_mut())
        {
            failure.message = "an administrator can see why".to_owned();
            failure.advice = "ask an administrator".to_owned();
        }
    }
}

/// Returns the lag beyond which a mirror with this interval is late.
fn lag_max(interval: Duration) -> Duration {
    interval.saturating_mul(2).saturating_add(LATE_AFTER)
}

impl MirrorActivity {
    /// Shortens the texts and strips control characters, so that they are safe to print.
    pub fn clean(&mut self) {
        let failure_texts =
            self.failure.iter_mut().flat_map(|failure| [&mut failure.message, &mut failure.advice]);
        for text in failure_texts.chain([&mut self.host]) {
            text.retain(|character| !character.is_control());
            if text.len() > MIRROR_TEXT_BYTES_MAX {
                // Cut out the middle and keep the end, because the cause of an error follows the
                // file name.
                let half = MIRROR_TEXT_BYTES_MAX / 2 - 2;
                text.replace_range(
                    text.floor_char_boundary(half)..text.ceil_char_boundary(text.len() - half),
                    "…",
                );
            }
        }
    }
}
