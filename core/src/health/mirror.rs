//! Finds what is wrong with a mirror, from its role and the last report of the process that runs
//! it.

use crate::limit::MIRROR_TEXT_BYTES_MAX;
use crate::wire::metadata::{MirrorActivity, MirrorStatus, TargetRole};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A target is late if its lag exceeds two intervals plus this grace period.
const LATE_AFTER: Duration = Duration::from_secs(5 * 60);

/// What is wrong with a mirror. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MirrorFault {
    /// The mirror's last complete snapshot is too old.
    Late,
    /// The mirror's last attempt to synchronise failed.
    Fails,
    /// The last verification found differences.
    Differs,
    /// The mirrored directory is read-only after a metadata recovery.
    Unconfirmed,
}

impl MirrorStatus {
    /// Returns the target's state, or `None` if the directory is not a mirror target.
    #[must_use]
    pub fn target(&self) -> Option<&TargetRole> {
        self.mirror.as_ref()?.target()
    }

    /// Returns how far a mirror target is behind its source, or `None` if this is not a target.
    #[must_use]
    pub fn lag(&self) -> Option<Duration> {
        Some(self.target()?.lag(self.now))
    }

    /// Returns the mirror's worst fault, if it has any.
    #[must_use]
    pub fn fault(&self) -> Option<MirrorFault> {
        if self.mirror.as_ref()?.is_unconfirmed {
            return Some(MirrorFault::Unconfirmed);
        }

        let target = self.target()?;
        let activity = self.activity.as_ref();
        // The initial full copy has no deadline while it is running.
        let is_first_round_running =
            target.checkpoint.is_none() && activity.is_some_and(|activity| activity.work.is_some());
        let lag_max = target.pace.interval.saturating_mul(2).saturating_add(LATE_AFTER);

        if target.verified.is_some_and(|verdict| verdict.differences > 0) {
            Some(MirrorFault::Differs)
        } else if !target.is_paused && activity.is_some_and(|activity| activity.failure.is_some()) {
            Some(MirrorFault::Fails)
        } else if !is_first_round_running && target.lag(self.now) > lag_max {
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
