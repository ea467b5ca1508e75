//! The census's sums of what erasure coding saves.

use crate::record::{BlobRecord, CodingSum};
use crate::replica::coding::survey_groups;
use crate::state::{GROUPS, RECLAIMABLE};
use crate::table::{StateError, StateReader};
use dfs_core::types::id::{BlobNumber, GroupIndex};
use dfs_core::wire::metadata::CodingSurvey;
use std::collections::BTreeMap;

/// Maximum number of groups that are read of one blob.
const SAMPLED_GROUPS_MAX: u32 = 16;

/// Returns what one blob adds to the sums.
///
/// The deletion of a file must not read all its groups. So a large blob is divided into equal
/// ranges, and each range counts with the coding stage of its last group.
pub fn share_of(
    view: &dyn StateReader,
    number: BlobNumber,
    blob: Option<&BlobRecord>,
) -> Result<Vec<(CodingSum, u64)>, StateError> {
    let Some(blob) = blob.filter(|blob| blob.groups() > 0) else { return Ok(Vec::new()) };
    let mut survey = CodingSurvey::default();

    if blob.coded_shape(GroupIndex(0)).is_none() {
        survey_groups(&mut survey, blob, 0..blob.groups(), None, true);
    } else {
        let is_visible = !RECLAIMABLE.contains(view, number)?;
        let range_length = blob.groups().div_ceil(SAMPLED_GROUPS_MAX);

        for first in (0..blob.groups()).step_by(range_length as usize) {
            let end = blob.groups().min(first.saturating_add(range_length));
            let last_group = GROUPS.get(view, (number, GroupIndex(end - 1)))?;
            let stage = last_group.and_then(|group| group.coding).map(|coding| coding.stage);
            survey_groups(&mut survey, blob, first..end, stage, is_visible);
        }
    }

    let mut share = vec![
        (CodingSum::WaitingGroups, survey.waiting_groups),
        (CodingSum::WaitingBytes, survey.waiting_bytes),
        (CodingSum::WaitingParityBytes, survey.waiting_parity_bytes),
        (CodingSum::DeletedBytes, survey.deleted_bytes),
        (CodingSum::SavedBytes, survey.saved_bytes),
        (CodingSum::SavingBytes, survey.saving_bytes),
    ];
    for (reason, bytes) in survey.unsuitable_bytes {
        share.push((CodingSum::UnsuitableBytes(reason), bytes));
    }
    share.retain(|(_, amount)| *amount > 0);
    Ok(share)
}

/// Converts the stored sums to the form in which clients get them.
pub fn from_sums(sums: &BTreeMap<CodingSum, u64>) -> CodingSurvey {
    let mut survey = CodingSurvey::default();
    for (sum, amount) in sums {
        let field = match sum {
            CodingSum::WaitingGroups => &mut survey.waiting_groups,
            CodingSum::WaitingBytes => &mut survey.waiting_bytes,
            CodingSum::WaitingParityBytes => &mut survey.waiting_parity_bytes,
            CodingSum::DeletedBytes => &mut survey.deleted_bytes,
            CodingSum::SavedBytes => &mut survey.saved_bytes,
            CodingSum::SavingBytes => &mut survey.saving_bytes,
            CodingSum::UnsuitableBytes(reason) => {
                survey.unsuitable_bytes.entry(*reason).or_default()
            }
        };
        *field = *amount;
    }
    survey
}
