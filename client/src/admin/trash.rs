//! The [`Trash`] operations, which restore and purge deleted files.

mod freeing;
pub(super) mod listing;
mod parents;
mod purging;
mod restoration;
mod restoring;

pub use freeing::TrashGap;
pub use purging::TrashTally;
pub use restoration::{EarlierOperation, Restoration, RestoreScope};

use crate::files::error::ClientError;
use crate::files::tree::Tree;
use dfs_core::model::refusal::Refusal;

/// The operations on deleted, replaced and overwritten files.
#[derive(Clone, Copy, Debug)]
pub struct Trash<'a> {
    pub(super) tree: &'a Tree,
}

impl Tree {
    /// Returns the operations on the trash. They use this tree's operation and session.
    #[must_use]
    pub fn trash(&self) -> Trash<'_> {
        Trash { tree: self }
    }
}

fn is_name_in_use(error: &ClientError) -> bool {
    matches!(error, ClientError::NameExists { .. } | ClientError::Refused(Refusal::NameConflict))
}
