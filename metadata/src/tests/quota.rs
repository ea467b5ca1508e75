//! A quota refuses exactly the requests that raise usage above its limit.

use super::*;
use crate::inode::usage::QuotaUsage;

/// Returns a quota that limits only bytes.
pub fn bytes(limit: u64) -> Quota {
    Quota { bytes: Some(limit), files: None }
}

/// Returns a quota that limits only the number of files.
pub fn files(limit: u64) -> Quota {
    Quota { bytes: None, files: Some(limit) }
}

/// Asserts that a quota refused the request, and returns the details.
#[track_caller]
pub fn assert_over_quota<T: std::fmt::Debug>(result: Result<T, Refusal>) -> QuotaExcess {
    match result {
        Err(Refusal::QuotaExceeded(excess)) => *excess,
        other => panic!("no quota is exceeded: {other:?}"),
    }
}

impl Machine {
    /// Returns a cluster with consistency checks whose directory `q` has a quota.
    pub fn with_quota(quota: Quota) -> Machine {
        let mut machine = Machine::checked();
        machine.set_quota("q", quota);
        machine
    }

    /// Sets the quota of a directory, which is created if it is missing.
    pub fn set_quota(&mut self, text: &str, quota: Quota) {
        self.once(MakeDirectory {
            path: path(text),
            attributes: START.into(),
            is_exclusive: false,
        })
        .unwrap();
        assert_eq!(
            self.once(SetQuota { target: by_name(text), change: quota.into() }).unwrap().after,
            quota
        );
    }

    /// Stores a file of `size` bytes.
    ///
    /// The upload is opened in the root directory, so the quotas of other directories check only
    /// the commit.
    pub fn store(&mut self, text: &str, size: u64) -> Result<FileInfo, Refusal> {
        self.send(new_file(text, Expect::Any, size))
    }

    /// Returns the bytes and the number of files that count against a directory's quota.
    pub fn used(&self, text: &str) -> (i128, i128) {
        let used = QuotaUsage::read(&self.state, self.inode(text)).unwrap().used;
        (used.bytes, used.files)
    }
}

#[test]
fn a_refusal_names_the_directory_the_limit_and_the_usage() {
    let mut machine = Machine::with_quota(bytes(100));
    machine.store("q/a/b", 60).unwrap();

    let refusal = assert_over_quota(machine.store("q/c", 41));
    assert_eq!(
        refusal.to_string(),
        "the quota of q/ is exceeded: 60 B of 100 B used, and 41 B more needed"
    );

    machine.store("q/c", 40).unwrap();
    machine.store("elsewhere", 1000).unwrap();
}

#[test]
fn every_quota_on_the_path_applies_also_that_of_the_root() {
    let mut machine = Machine::with_quota(bytes(100));
    machine.set_quota("q/inner", bytes(1000));
    assert_eq!(assert_over_quota(machine.store("q/inner/a", 101)).directory, "q");

    // The directories `q` and `q/inner` already use up the root's limit of two files.
    machine
        .once(SetQuota { target: FileTarget::Inode(InodeId::ROOT), change: files(2).into() })
        .unwrap();
    assert_eq!(assert_over_quota(machine.store("a", 0)).directory, "");
}

#[test]
fn files_directories_and_links_count_as_files() {
    let mut machine = Machine::with_quota(files(3));
    assert_eq!(assert_over_quota(machine.store("q/a/b/c/d", 0)).needed, 4);

    let file = machine.store("q/a/b", 5).unwrap();
    machine.link(file.inode, "q/c").unwrap();
    // The usage is (bytes, files).
    assert_eq!(machine.used("q"), (5, 3));

    assert_eq!(assert_over_quota(machine.link(file.inode, "q/d")).kind, QuotaKind::Files);
    assert_over_quota(machine.make_directory(1, "q/d"));
    // Replacing an existing name does not raise the count.
    machine.store("q/c", 7).unwrap();
}

/// A quota counts only live data: neither holes, nor truncated or overwritten parts of blobs.
#[test]
fn data_counts_and_neither_holes_nor_unused_bytes_do() {
    let mut machine = Machine::with_quota(bytes(100));
    let file = machine.store("q/a", 100).unwrap();
    let truncated_file = machine.send(Commit { size: 1, ..write(&file, 0..0) }).unwrap();
    let mut other = machine.store("q/b", 99).unwrap();

    // A huge hole costs nothing, but one more byte of data exceeds the quota.
    let sparse = machine.send(Commit { size: 1 << 40, ..write(&truncated_file, 0..0) }).unwrap();
    assert_over_quota(machine.send(write(&sparse, 5..6)));
    assert_over_quota(machine.send(append("q/a", 1)));

    // Overwriting data does not raise the usage.
    for _ in 0..5 {
        other = machine.send(write(&other, 10..60)).unwrap();
    }
    // The usage is (bytes, files).
    assert_eq!(machine.used("q"), (100, 2));
}

/// Writes are refused once the unused parts of blobs exceed twice the quota, until a merge frees
/// some.
#[test]
fn unused_bytes_can_reach_twice_the_quota_and_then_a_merge_makes_space() {
    let mut machine = Machine::with_quota(bytes(100));
    // Each file uses one byte of a 90-byte blob.
    let files = ["q/a", "q/b", "q/c"].map(|name| {
        let file = machine.store(name, 90).unwrap();
        machine.send(Commit { size: 1, ..write(&file, 0..0) }).unwrap()
    });
    assert_eq!(assert_over_quota(machine.store("q/d", 1)).used, 270);

    let quota = crate::list_quotas(&machine.access(), &ListQuotas { after: None })
        .unwrap()
        .quotas
        .remove(0);
    let names = wasteful_files(&machine.state, &quota).unwrap();
    assert!(
        quota.is_wasteful() && names.iter().map(ToString::to_string).eq(["q/c", "q/b", "q/a"]),
        "{names:?}"
    );

    machine.send(merge_of(&files[0], 0..1)).unwrap();
    machine.store("q/d", 1).unwrap();
}

#[test]
fn a_copy_and_a_restored_file_are_charged_in_full() {
    let mut machine = Machine::with_quota(bytes(100));
    let file = machine.store("q/a", 60).unwrap();
    assert_over_quota(machine.send(copy_of(&file, "q/b", Expect::Any)));

    machine.remove("q/a");
    machine.store("q/b", 60).unwrap();
    assert_over_quota(machine.link(file.inode, "q/a"));
}

/// A directory that is already over its quota still accepts changes that do not raise its usage.
#[test]
fn below_its_usage_a_quota_allows_what_raises_nothing() {
    let mut machine = Machine::checked();
    let [_, second, _] = ["q/a", "q/b", "q/c"].map(|text| machine.store(text, 100).unwrap());
    machine.set_quota("q", Quota { bytes: Some(1), files: Some(1) });

    // Replacing `q/a` fills the directory's trash, which must be reclaimed before the next
    // overwrite.
    machine.store("q/a", 100).unwrap();
    assert_eq!(
        machine.send(rewrite(&second, 10)),
        Err(Refusal::TrashFull),
        "an upload waits for the trash"
    );
    machine.wait(dfs_core::limit::PURGE_DELAY_MS);
    machine.reclaim_all();
    machine.send(rewrite(&second, 10)).unwrap();

    machine.once(move_of("q/b", "q/d")).unwrap();
    machine.remove("q/c");
    assert_over_quota(machine.store("q/a", 101));

    machine.set_quota("q", Quota::default());
    machine.store("q/a", 101).unwrap();
}

/// A file's bytes count at its first name. Deleting that name succeeds even if it moves them over a
/// quota.
#[test]
fn a_deletion_works_although_it_hands_the_bytes_to_a_link_in_a_full_directory() {
    let mut machine = Machine::checked();
    let file = machine.store("a", 100).unwrap();
    machine.link(file.inode, "q/a").unwrap();
    machine.set_quota("q", bytes(1));
    // The usage is (bytes, files).
    assert_eq!(machine.used("q"), (0, 1));

    machine.remove("a");
    assert_eq!(machine.used("q"), (100, 1));
}

/// A partial merge stores a new blob beside the old one. That may exceed the quota, but only by a
/// bounded amount.
#[test]
fn a_merge_may_exceed_a_quota_but_cannot_be_used_to_store_more_and_more() {
    let mut machine = Machine::with_quota(bytes(100));
    let file = machine.store("q/a", 100).unwrap();
    // Each merge leaves one byte in the previous blob, so that whole blob stays stored.
    let merged = machine.send(merge_of(&file, 1..100)).unwrap();
    assert_eq!((machine.used("q").0, merged.stored_bytes), (100, 199));

    let merged = machine.send(merge_of(&merged, 2..100)).unwrap();
    assert_over_quota(machine.send(merge_of(&merged, 3..100)));

    // Merging a hole would turn it into 1000 stored bytes.
    let sparse = machine
        .send(Commit { ranges: Vec::new(), ..new_file("q/sparse", Expect::Any, 1000) })
        .unwrap();
    assert_over_quota(machine.send(merge_of(&sparse, 0..1000)));
}

#[test]
fn copies_within_a_file_do_not_let_merges_store_more_than_twice_the_quota() {
    let mut machine = Machine::with_quota(bytes(100));
    let mut file = machine.store("q/a", 100).unwrap();
    // Double the file twice by copying it onto its own end. All 400 bytes share one 100-byte blob.
    for size in [100, 200] {
        file = machine.send(copy_range(&file, 0, &file, size..2 * size)).unwrap();
    }
    assert_eq!((file.size, machine.used("q").0), (400, 100));

    // A merge stores its range separately, so only the first one fits into twice the quota.
    let file = machine.send(merge_of(&file, 100..200)).unwrap();
    assert_eq!(assert_over_quota(machine.send(merge_of(&file, 200..300))).limit, 100);
    machine.send(merge_of(&file, 0..400)).unwrap_err();
    assert_eq!(machine.used("q").0, 200);
}

/// A move ignores the quota on `q`, which contains both ends, and checks only the one on `q/to`.
#[test]
fn a_move_is_checked_below_the_common_ancestor() {
    let mut machine = Machine::checked();
    for (text, size) in [("q/from/tree/a", 60), ("q/from/b", 50), ("q/to/c", 10)] {
        machine.store(text, size).unwrap();
    }
    machine.set_quota("q", bytes(1));
    machine.set_quota("q/to", bytes(100));

    machine.once(move_of("q/from/tree", "q/to/tree")).unwrap();
    assert_eq!(assert_over_quota(machine.once(move_of("q/from/b", "q/to/b"))).directory, "q/to");

    let exchange =
        |second| ExchangeNames { paths: [path("q/from/b"), path(second)], expected: None };
    assert_over_quota(machine.once(exchange("q/to/c")));
    machine.once(exchange("q/to/tree")).unwrap();
    assert_eq!([machine.used("q/from").0, machine.used("q/to").0], [60, 60]);
}

#[test]
fn a_file_without_a_name_must_fit_into_the_quota_of_its_directory() {
    let mut machine = Machine::with_quota(bytes(100));
    let directory = machine.inode("q");
    let unnamed =
        |size| Commit::whole(CommitTarget::Nameless(directory, new_inode()), Expect::Any, size);

    assert_over_quota(machine.send(unnamed(101)));
    let file = machine.send(unnamed(60)).unwrap();
    assert_over_quota(machine.send(write(&file, 60..101)));

    // A write to a deleted file is limited by the quota of its former directory too.
    machine.store("q/deleted", 10).unwrap();
    let deleted = machine.remove("q/deleted");
    assert_over_quota(machine.send(write(&deleted, 10..101)));
    machine.send(write(&deleted, 10..100)).unwrap();
}

#[test]
fn one_limit_changes_without_the_other_and_only_directories_have_any() {
    let mut machine = Machine::with_quota(bytes(100));
    let change = QuotaChange { bytes: LimitChange::Keep, files: LimitChange::Set(Some(7)) };
    let set = |machine: &mut Machine, text| {
        machine.once(SetQuota { target: by_name(text), change }).map(|changed| changed.after)
    };

    assert_eq!(set(&mut machine, "q"), Ok(Quota { bytes: Some(100), files: Some(7) }));

    machine.store("file", 0).unwrap();
    assert_eq!(
        [set(&mut machine, "file"), set(&mut machine, "x")],
        [Err(Refusal::NotDirectory), Err(Refusal::NotFound)]
    );
}
