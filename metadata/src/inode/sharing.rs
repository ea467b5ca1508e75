//! Decides who may change how a shared blob is stored.
//!
//! Whoever may read a file can copy it, and the copy shares its blobs. So `manage` on one of a
//! blob's references gives no say over the others.

use super::reference::{BlobReferences, FoundReference, ReferenceRecord};
use super::requester::Requester;
use super::trash::RemovalGrace;
use crate::cluster::query;
use crate::record::BlobRecord;
use crate::table::{StateError, StateReader};
use dfs_core::limit::CLASS_ROWS_MAX;
use dfs_core::model::Right;
use dfs_core::types::id::{BlobNumber, InodeId};

/// Which references of a blob a caller manages.
pub struct Management {
    /// True if it manages every reference.
    pub has_all: bool,
    /// True if it manages the version that has used the blob longest.
    pub has_oldest: bool,
    /// The number of other references that were read.
    pub rows: u64,
}

impl Management {
    /// Reads a blob's references. The requester is known to manage the current version of `file`.
    ///
    /// Only an administrator manages a blob with more than [`CLASS_ROWS_MAX`] references.
    pub fn read(
        view: &dyn StateReader,
        requester: &Requester,
        file: InodeId,
        number: BlobNumber,
        record: &BlobRecord,
    ) -> Result<Management, StateError> {
        let mut management = Management { has_all: true, has_oldest: true, rows: 0 };
        if requester.is_privileged {
            return Ok(management);
        }

        let grace = RemovalGrace::read(view, query::time(view)?)?;
        let mut references = BlobReferences::of(number, record);
        let mut oldest = None;
        while let Some(reference) = references.next(view, &grace)? {
            if management.rows == CLASS_ROWS_MAX {
                return Ok(Management { has_all: false, has_oldest: false, ..management });
            }

            let is_own = matches!(reference.record, ReferenceRecord::Current(id, _) if id == file);
            let is_managed = is_own || manages(view, requester, &reference)?;
            management.rows += u64::from(!is_own);
            management.has_all &= is_managed;

            let created = reference.record.version().map(|version| version.created);
            if oldest.is_none() || created < oldest {
                oldest = created;
                management.has_oldest = is_managed;
            }
        }
        Ok(management)
    }
}

fn manages(
    view: &dyn StateReader,
    requester: &Requester,
    reference: &FoundReference,
) -> Result<bool, StateError> {
    let rights = match &reference.record {
        // A file in a snapshot can only be read, so ask who manages the place where it was.
        ReferenceRecord::Past(file) => {
            requester.at_first_name(&file.view(view), file.inode, &file.record)?
        }
        _ => reference.rights(view, requester)?,
    };
    Ok(rights.has(Right::Manage))
}
