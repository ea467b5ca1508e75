//! Uploads whose extents are sent ahead of their commit.

use super::*;
use dfs_core::limit::{COMMIT_EXTENTS_MAX, COMMIT_RANGES_MAX, FREED_EXTENTS_PER_ENTRY_MAX};
use std::ops::Range;

impl Machine {
    /// Uploads half of a commit's size, for a file in which every other byte is a hole.
    pub(super) fn stage_sparse(&mut self, commit: CheckedCommit) -> CheckedCommit {
        let bytes = commit.size / 2;
        let upload = Some(self.stage_with_hint(bytes, Some(bytes)));
        Commit { upload, ranges: vec![EditedRange::mapped(commit.size)], ..commit }
    }

    /// Maps these bytes of a commit's upload to twice their offsets.
    pub(super) fn map(&mut self, commit: &CheckedCommit, bytes: Range<u64>) -> Result<(), Refusal> {
        let Some(CheckedUpload::Open(upload)) = &commit.upload else { panic!("no open upload") };
        for page in Vec::from_iter(bytes).chunks(COMMIT_RANGES_MAX) {
            let spans = page.iter().map(|byte| (2 * byte..2 * byte + 1).into()).collect();
            self.once(MapUpload { nonce: upload.nonce, mapped_bytes: page[0], spans })?;
        }
        Ok(())
    }
}

#[test]
fn a_mapped_file_appears_whole_and_outlives_its_upload() {
    let mut machine = Machine::checked();
    let commit = machine.stage_sparse(new_file("a", Expect::Absent, 6));
    assert_eq!(machine.once(commit.clone()), Err(Refusal::InconsistentCommit));

    // Neither a commit nor a page may skip a part of the map.
    machine.map(&commit, 0..1).unwrap();
    assert_eq!(machine.once(commit.clone()), Err(Refusal::InconsistentCommit));
    assert_eq!(machine.map(&commit, 2..3), Err(Refusal::InconsistentCommit));

    machine.map(&commit, 1..3).unwrap();
    let file = machine.once(commit).unwrap().file;
    machine.expire_all();

    let origins = machine.byte_origins(&file).unwrap();
    let blob_offsets: Vec<_> = origins.into_iter().map(|origin| Some(origin?.1)).collect();
    assert_eq!(blob_offsets, [Some(0), None, Some(1), None, Some(2), None]);
    assert_eq!((file.data_bytes, file.stored_bytes), (3, 3));

    machine.remove("a");
    machine.expire_all();
    assert_eq!(machine.row_count(EXTENTS.number()), 0);
}

#[test]
fn a_map_cannot_outgrow_the_quota_that_its_upload_reserved() {
    let mut machine = Machine::checked();
    let commit = machine.stage_sparse(new_file("a", Expect::Absent, 6));
    machine.map(&commit, 0..3).unwrap();

    assert_eq!(machine.map(&commit, 3..4), Err(Refusal::TooLarge));
    assert_eq!(machine.row_count(EXTENTS.number()), 3);
}

#[test]
fn a_map_that_no_commit_uses_leaves_no_rows() {
    let mut machine = Machine::checked();
    let count = FREED_EXTENTS_PER_ENTRY_MAX as u64 + 1;
    let commit = machine.stage_sparse(new_file("a", Expect::Absent, 2 * count));
    machine.map(&commit, 0..count).unwrap();
    machine.map(&commit, 0..1).unwrap();

    machine.once(new_file("a", Expect::Absent, count).with_upload(commit.upload)).unwrap();
    machine.reclaim_all();
    for table in [EXTENTS.number(), RANGES.number(), DROPPED_MAPS.number()] {
        assert_eq!(machine.row_count(table), 0);
    }
}

#[test]
fn a_map_is_sent_again_if_its_file_got_a_newer_version() {
    let mut machine = Machine::checked();
    let file = machine.send(new_file("a", Expect::Absent, 1)).unwrap();
    let commit = machine.stage_sparse(Commit { expect: Expect::Any, ..rewrite(&file, 4) });
    machine.map(&commit, 0..2).unwrap();

    machine.send(rewrite(&file, 1)).unwrap();
    assert_eq!(machine.once(commit.clone()), Err(Refusal::Replaced));
    machine.map(&commit, 0..2).unwrap();
    assert_eq!(machine.once(commit).unwrap().file.size, 4);
}

#[test]
fn a_file_with_more_extents_than_a_commit_can_read_is_mapped_and_copied() {
    let mut machine = Machine::with_nodes(3);
    let count = COMMIT_EXTENTS_MAX as u64 + 1;
    let commit = machine.stage_sparse(new_file("a", Expect::Absent, 2 * count));
    machine.map(&commit, 0..count).unwrap();
    let file = machine.once(commit).unwrap().file;
    assert_eq!(u64::from(file.extents), count);

    let copy = copy_of(&file, "b", Expect::Absent);
    machine.send(Commit { ranges: EditedRange::all(file.size), ..copy }).unwrap();
}
