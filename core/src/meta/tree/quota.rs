//! Sets the quotas of directories.

use super::path;
use crate::meta::inode::{mark, usage};
use crate::meta::state::{QUOTAS, Transaction};
use crate::meta::table::MetadataError;
use crate::model::{Quota, SetQuota};
use crate::refusal::Refusal;

/// Changes the limits of a directory, and returns the new ones. Reads nothing below the directory.
pub fn set(tx: &mut Transaction<'_>, request: &SetQuota) -> Result<Quota, MetadataError> {
    let (id, _, record) = path::resolve(&tx.state, Some(tx.counters.time), &request.target)?;
    record.directory().ok_or(Refusal::NotDirectory)?;
    let quota = tx.get(QUOTAS, id)?.unwrap_or_default().changed(request.change);
    usage::set_quota(tx, id, quota);
    mark::change(tx, id, |marks| marks.has_quota = quota != Quota::default())?;
    Ok(quota)
}
