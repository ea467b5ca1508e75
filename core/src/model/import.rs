//! What an import from another S3 server may set, and other writers may not.

use super::{ObjectCondition, ObjectKey, ObjectProperties};
use crate::format::encoding;
use crate::types::id::InodeId;
use crate::types::time::FileTime;
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// The attribute in which a request carries an [`OriginalVersion`], because a released commit
/// cannot get a field. It is never stored, and no file's attribute has a zero byte in its name.
const ORIGINAL_ATTRIBUTE: &str = "\0original";

/// Gateways drop the leading slashes of keys in a bucket whose directory has this extended
/// attribute, as MinIO does. Unlike a new bucket setting, it reaches mirrors of any release.
pub const DROP_SLASHES_ATTRIBUTE: &str = "user.dfs.drop-leading-slashes";

/// The facts that a version or delete marker had at the server from which it is imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginalVersion {
    /// Its `Last-Modified`. Lifecycle rules count its age from this time.
    pub modified: FileTime,
    /// False for the null version.
    pub has_id: bool,
}

/// A step of an import that stores no data. Only administrators may send it.
///
/// Returns the id of a new delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportChange {
    /// The step.
    pub step: ImportStep,
}

/// The content of an [`ImportChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
pub enum ImportStep {
    /// Records that an import has begun to fill the bucket with this directory.
    #[display("mark the bucket #{_0} as imported")]
    Bucket(InodeId),
    /// Adds a delete marker to a key whose current object meets the condition.
    #[display("import a delete marker for {_0}")]
    Marker(ObjectKey, ObjectCondition, OriginalVersion),
}

impl ObjectProperties {
    /// Makes the new object an imported version. Needs an administrator, and format level 5.
    pub fn set_original(&mut self, original: OriginalVersion) {
        self.extended.0.insert(ORIGINAL_ATTRIBUTE.to_owned(), encoding::encode(&original));
    }

    /// Removes and returns the value of [`ObjectProperties::set_original`].
    pub fn take_original(&mut self) -> Option<OriginalVersion> {
        encoding::decode(&self.extended.0.remove(ORIGINAL_ATTRIBUTE)?).ok()
    }
}
