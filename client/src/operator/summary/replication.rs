//! Explains why the replication factor of a file, version or upload could not be changed.

use crate::admin::references::KeptCopies;

impl KeptCopies {
    /// Returns why the number of replicas was left unchanged, and advice for the user.
    #[must_use]
    pub fn explanation_and_hint(self) -> (&'static str, &'static str) {
        match self {
            KeptCopies::Locked => (
                "the number of copies of a locked version cannot be reduced",
                "run this again when the locks have expired",
            ),
            KeptCopies::Denied => {
                ("that requires the `manage` permission", "ask a manager of the directory")
            }
            KeptCopies::InUse => {
                ("they are in use", "run this again when the uploads have finished")
            }
            KeptCopies::InSnapshot => {
                ("only an administrator can change them", "ask an administrator")
            }
        }
    }
}
