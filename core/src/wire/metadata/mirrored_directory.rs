//! Queries about the directories of a mirror's target.

use crate::types::id::InodeId;
use crate::types::name::NameBytes;
use serde::{Deserialize, Serialize};

pub use crate::model::{DeletedSettings, DirectoryPair, RecordOriginals};

/// Lists the directories below a target that have grants, a quota or snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListMarkedCopies {
    /// The target.
    pub root: InodeId,
    /// The previous page's [`MarkedCopies::next`].
    pub after: Option<InodeId>,
    /// The number of directories to examine. With zero, the reply only describes the root.
    pub limit: u32,
}

/// The reply to [`ListMarkedCopies`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedCopies {
    /// The root's recorded original.
    pub root_original: Option<InodeId>,
    /// The directories, by id. A page before the last can be empty.
    pub copies: Vec<MarkedCopy>,
    /// Where the next page begins; absent on the last page.
    pub next: Option<InodeId>,
}

/// A target's directory that has grants, a quota or snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedCopy {
    /// The directory.
    pub inode: InodeId,
    /// Its path below the target, without a trailing slash.
    pub path: NameBytes,
    /// Its id at the present source, if a round has recorded it.
    pub original: Option<InodeId>,
}

/// Lists the [`DeletedSettings`] of a present or former target. An empty page is the last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListDeletedSettings {
    /// The target.
    pub root: InodeId,
    /// The last path of the previous page.
    pub after: Option<NameBytes>,
}
