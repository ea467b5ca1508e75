//! Tests chains of backups: their growth, crashes, damage, and what a recovery makes of them.

use super::*;
use crate::chunk_store::tests::machine::Machine;
use crate::disk::Disk;
use crate::raft::log_store::encode_entry;
use crate::raft::snapshot::{SnapshotWriter, StatePosition};
use crate::raft::types::{LogEntry, Payload, log_id};
use dfs_core::types::id::History;
use dfs_core::types::position::LeadershipId;
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::{BackupPage, BackupPosition};
use dfs_metadata::{Caller, Entry, Tick};
use std::io::IoSlice;

const LEADER: LeadershipId = LeadershipId(1);

/// Fetches the entries up to `last` from a leader, one per page.
fn fetch(tip: BackupCursor, last: u64, leader: LeadershipId) -> Result<Increment, LogMismatch> {
    fetch_in_pages(tip, last, leader, 1)
}

/// Fetches the entries up to `last` from a leader. Every fifth has no command.
fn fetch_in_pages(
    tip: BackupCursor,
    last: u64,
    leader: LeadershipId,
    entries_per_page: u64,
) -> Result<Increment, LogMismatch> {
    let entry = |index: u64| {
        let tick = Entry::new(ClusterTime(1), leader, Caller::Cluster, Tick);
        let payload = if index.is_multiple_of(5) { Payload::Blank } else { Payload::Normal(tick) };
        encode_entry(&LogEntry { log_id: log_id(1, index), payload })
    };

    let mut increment = Increment::to_newest(tip);
    while let Some(position) = increment.next_page() {
        let page_end = (position.next + entries_per_page).min(last + 1);
        let bytes = entries_frame((position.next..page_end).map(entry).collect()).unwrap();
        let next = Some(BackupPosition { next: page_end, end: last + 1, ..position });
        increment.add_page(&BackupPage { bytes, next })?;
    }
    Ok(increment)
}

fn check(bytes: &[u8], named_last: Option<u64>, until: Option<u64>) -> Result<u64, BackupDefect> {
    let file = Machine::new().disk().open_or_create("copy").unwrap();
    file.write_at(0, &[IoSlice::new(bytes)]).unwrap();
    let source = BackupSource { named_last, until, ..BackupSource::new(file) };
    source.check(LevelRange::default()).unwrap().map(|content| content.last)
}

struct Holder {
    disk: Arc<dyn Disk>,
    store: BackupStore,
}

impl Holder {
    /// Returns a holder whose base has a snapshot of entry 1, and the entries up to 10.
    fn new() -> Holder {
        let disk: Arc<dyn Disk> = Machine::new().disk();
        let mut holder = Holder { store: BackupStore::open(disk.clone()).unwrap(), disk };
        holder.begin_base(History(0), 1);
        holder.finish_base(10);
        holder
    }

    fn restart(&mut self) {
        self.store = BackupStore::open(self.disk.clone()).unwrap();
    }

    fn begin_base(&mut self, history: History, index: u64) {
        let position = StatePosition { last: Some(log_id(1, index)), ..StatePosition::default() };
        let mut writer = SnapshotWriter::create(&*self.disk, "snapshot", &position, None).unwrap();
        writer.page(&vec![(vec![1], vec![2; 10_000])]).unwrap();
        let snapshot = writer.finish().unwrap();

        self.store.begin_base(history, BackupPosition::increment(index + 1)).unwrap();
        self.store
            .add_to_base(&snapshot.read_frames(snapshot.header, usize::MAX).unwrap())
            .unwrap();
    }

    fn finish_base(&mut self, last: u64) {
        let tip = self.store.base().unwrap().chain.tip;
        self.store.extend_base(&fetch(tip, last, LEADER).unwrap()).unwrap();
        self.store.finish_base().unwrap();
    }

    fn tip(&self) -> BackupCursor {
        self.store.chain().unwrap().tip
    }

    fn extend(&mut self, last: u64) {
        self.store.extend_chain(&fetch(self.tip(), last, LEADER).unwrap()).unwrap();
    }

    /// Returns the log indexes in the names of the backups.
    fn files(&self) -> Vec<u64> {
        self.disk
            .list("backups")
            .unwrap()
            .iter()
            .filter_map(|name| last_entry_in_name(name))
            .collect()
    }

    /// Returns the log index in the name of the backup that a recovery would choose.
    fn newest(&self) -> Result<u64, NoNewestBackup> {
        let state = self.disk.open("backups/state").ok();
        let names = self.disk.list("backups").unwrap();
        choose_newest(&names, state.as_ref()).map(|name| last_entry_in_name(name).unwrap())
    }

    fn path(&self) -> String {
        format!("backups/0000000000-{:016}.backup", self.tip().next_index - 1)
    }

    fn read(&self) -> Vec<u8> {
        SnapshotFile::open(&*self.disk, &self.path()).unwrap().read_part(0, usize::MAX).unwrap()
    }

    fn overwrite(&self, offset: u64) {
        let file = self.disk.open(&self.path()).unwrap();
        file.write_at(offset, &[IoSlice::new(&[0xEE; 40])]).unwrap();
    }
}

#[test]
fn increments_grow_one_file_by_their_own_size_also_after_restarts() {
    let mut holder = Holder::new();
    for last in 11..100 {
        let old_length = holder.read().len();
        holder.restart();
        holder.extend(last);
        assert!(holder.read().len() - old_length < 100);
    }

    let bytes = holder.read();
    holder.extend(99);
    assert_eq!(holder.read(), bytes, "an idle cluster adds nothing");
    assert_eq!(holder.files(), [99]);
    assert_eq!(check(&bytes, None, None), Ok(99));
    assert_eq!(check(&bytes, None, Some(50)), Ok(50));
    assert_eq!(check(&bytes, None, Some(0)), Err(BackupDefect::OutOfRange { first: 1, last: 99 }));
}

#[test]
fn a_chain_is_not_continued_from_another_log_with_the_same_terms_and_indexes() {
    // Entry 10 has no command, so it is the same in both logs.
    let tip = Holder::new().tip();
    // A large page contains both the entries that are compared and the new ones.
    for entries_per_page in [1, 100] {
        assert!(fetch_in_pages(tip, 20, LEADER, entries_per_page).is_ok());
        assert!(fetch_in_pages(tip, 20, LeadershipId(2), entries_per_page).is_err());
    }
    assert!(fetch(tip, 9, LEADER).is_err(), "the leader's log is shorter");
}

#[test]
fn a_torn_increment_costs_nothing_that_was_reported() {
    let mut holder = Holder::new();
    let bytes = holder.read();
    holder.overwrite(holder.tip().offset);

    assert_eq!(check(&holder.read(), Some(10), None), Ok(10));
    assert!(check(&holder.read(), None, None).is_err(), "a renamed copy may have been longer");
    holder.restart();
    assert_eq!(holder.read(), bytes);
}

#[test]
fn a_start_completes_an_interrupted_rename() {
    let mut holder = Holder::new();
    let old_path = holder.path();
    holder.extend(20);
    holder.disk.rename(&holder.path(), &old_path).unwrap();
    assert_eq!(holder.newest(), Ok(10));

    holder.restart();
    assert_eq!(holder.files(), [20]);
}

#[test]
fn a_copy_is_whole_although_the_chain_grew_meanwhile() {
    let mut holder = Holder::new();
    let length = holder.read().len();
    holder.extend(20);

    assert_eq!(check(&holder.read()[..length], None, None), Ok(10));
    assert!(check(&holder.read()[..length], Some(20), None).is_err());
}

#[test]
fn a_damaged_chain_restores_an_earlier_point_only_on_request() {
    let mut holder = Holder::new();
    let middle = holder.tip().offset;
    holder.extend(20);
    holder.overwrite(middle);

    for named_last in [None, Some(20)] {
        let defect = BackupDefect::Damaged { intact_until: Some(10), named_last };
        assert_eq!(check(&holder.read(), named_last, None), Err(defect));
        assert_eq!(check(&holder.read(), named_last, Some(11)), Err(defect));
        assert_eq!(check(&holder.read(), named_last, Some(10)), Ok(10));
        let too_early = check(&holder.read(), named_last, Some(0));
        assert!(matches!(too_early, Err(BackupDefect::OutOfRange { last: 10, .. })));
    }
}

#[test]
fn a_damaged_chain_no_longer_counts_and_stays_until_the_next_is_whole() {
    let mut holder = Holder::new();
    holder.overwrite(5_000);

    let cursor = holder.store.check_frames(BackupCursor::default(), 1).unwrap().unwrap();
    assert_eq!(holder.store.check_frames(cursor, u64::MAX).unwrap(), None);
    holder.restart();
    assert_eq!(holder.store.chain(), None);

    holder.begin_base(History(0), 5);
    assert_eq!(holder.files(), [10]);
    holder.finish_base(10);
    assert_eq!(holder.files(), [10]);
    assert_eq!(check(&holder.read(), None, None), Ok(10));
}

#[test]
fn a_base_resumes_after_a_restart_and_must_catch_up_with_the_old_chain() {
    let mut holder = Holder::new();
    holder.begin_base(History(0), 8);
    holder.extend(20);
    holder.restart();

    assert_eq!(holder.store.base().unwrap().required_end, 21);
    holder.finish_base(20);
    assert_eq!(holder.tip().snapshot, Some(8));
}

#[test]
fn three_restore_points_stay_and_the_last_one_before_a_recovery() {
    let mut holder = Holder::new();
    holder.extend(11);
    holder.begin_base(History(0), 8);
    holder.finish_base(11);
    holder.extend(12);
    assert_eq!(holder.files(), [11, 12]);
    holder.extend(13);
    assert_eq!(holder.files(), [13]);

    holder.begin_base(History(1 << 30), 100);
    holder.finish_base(101);
    (102..110).for_each(|last| holder.extend(last));
    holder.store.remove_older().unwrap();
    assert_eq!(holder.files(), [13, 109]);
}

#[test]
fn a_repeated_base_displaces_no_restore_point() {
    let mut holder = Holder::new();
    for last in [11, 12, 12] {
        holder.begin_base(History(0), 8);
        holder.finish_base(last);
    }
    assert_eq!(holder.files(), [10, 11, 12]);
}

#[test]
fn a_name_that_an_operator_chose_has_no_log_index() {
    assert_eq!(last_entry_in_name("2027-01.backup"), None);
}

#[test]
fn a_small_chain_with_unnoticed_damage_takes_no_increment() {
    let mut holder = Holder::new();
    holder.overwrite(5_000);

    assert!(holder.store.extend_chain(&fetch(holder.tip(), 20, LEADER).unwrap()).is_err());
    holder.restart();
    assert_eq!(holder.store.chain(), None);
}

#[test]
fn a_recovery_does_not_take_an_older_file_in_place_of_a_missing_one() {
    let mut holder = Holder::new();
    holder.begin_base(History(1 << 30), 100);
    holder.finish_base(101);
    assert_eq!(holder.newest(), Ok(101));

    let names = holder.disk.list("backups").unwrap();
    let name = choose_newest(&names, None).unwrap().to_owned();
    holder.disk.remove(&format!("backups/{name}")).unwrap();
    let refusal = Err(NoNewestBackup::Missing { name });
    assert_eq!(holder.newest(), refusal);

    // The node notices the loss, and begins to replace the file.
    holder.restart();
    holder.begin_base(History(1 << 30), 100);
    assert_eq!(holder.newest(), refusal);
}

#[test]
fn a_recovery_does_not_order_names_that_an_operator_chose() {
    let names = ["old.backup", "0000000000-0000000000000099.backup"].map(String::from);
    let refusal = NoNewestBackup::Ambiguous { name: names[0].clone() };
    assert_eq!(choose_newest(&names, None), Err(refusal));
    assert_eq!(choose_newest(&names[..1], None), Ok("old.backup"));
}

#[test]
fn removing_a_backup_spares_other_histories_and_later_entries() {
    let mut holder = Holder::new();
    holder.begin_base(History(1 << 30), 100);
    holder.finish_base(101);
    let [latest, first] = held_backups(&*holder.disk).unwrap()[..] else { panic!("two histories") };
    assert_eq!((latest.entry, first.entry), (101, 10));

    holder.extend(102);
    holder.store.remove(latest).unwrap();
    assert_eq!(holder.files(), [10, 102]);

    holder.store.remove(held_backups(&*holder.disk).unwrap()[0]).unwrap();
    holder.restart();
    assert_eq!((holder.files(), holder.store.chain()), (vec![10], None));
}
