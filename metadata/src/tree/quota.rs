//! Sets the quotas of directories.

use super::{deleted_settings, path};
use crate::inode::{description, excess_trash, mark, usage};
use crate::state::{QUOTAS, Transaction};
use crate::table::MetadataError;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ChangedQuota, EventPlace, Quota, SetQuota};

/// Changes the limits of a directory. Reads nothing below the directory.
pub fn set(tx: &mut Transaction<'_>, request: &SetQuota) -> Result<ChangedQuota, MetadataError> {
    let (id, _, record) = path::resolve(&tx.state, Some(tx.counters.time), &request.target)?;
    record.directory().ok_or(Refusal::NotDirectory)?;

    let before = tx.get(QUOTAS, id)?.unwrap_or_default();
    let after = before.changed(request.change);
    excess_trash::check_lowering(tx, id, before, after)?;
    usage::set_quota(tx, id, after);
    mark::change(tx, id, |marks| marks.has_quota = after != Quota::default())?;
    deleted_settings::supersede(tx, id, |record| record.quota = Quota::default())?;

    let place = EventPlace::new(id, &description::path_bytes_of(&tx.state, id, &record)?);
    Ok(ChangedQuota { place, before, after })
}
