//! The trash does not count against a quota, and still cannot grow without a limit.

use super::quota::{bytes, excess, files};
use super::*;
use crate::limit::PURGE_DELAY_MS;

fn discard(machine: &mut Machine, text: &str, size: u64) -> FileInfo {
    machine.store(text, size).unwrap();
    machine.remove(text)
}

fn restorable(machine: &Machine) -> Vec<String> {
    machine.deleted("", 100).iter().map(|item| item.entry.text().to_string()).collect()
}

#[test]
fn above_one_quota_the_oldest_trash_of_that_directory_is_freed_early() {
    for quota in [bytes(100), files(2)] {
        let mut machine = Machine::with_quota(quota);
        discard(&mut machine, "elsewhere", 1000);
        let oldest = discard(&mut machine, "q/c", 50);
        discard(&mut machine, "q/b", 50);
        assert_eq!(machine.apply(ReclaimSpace::default()), Ok(false));
        discard(&mut machine, "q/a", 50);
        machine.reclaim_all();
        assert_eq!(restorable(&machine), ["elsewhere", "q/a", "q/b"]);
        assert!(machine.by_id(oldest.inode).is_ok(), "a mount that has it open can still claim it");
        machine.wait(PURGE_DELAY_MS);
        machine.reclaim_all();
        assert_eq!(machine.by_id(oldest.inode), Err(Refusal::NotFound));
    }
}

#[test]
fn overwritten_versions_count_and_a_lower_quota_frees_them() {
    let mut machine = Machine::with_quota(bytes(1000));
    let mut file = machine.store("q/a", 100).unwrap();
    for _ in 0..3 {
        file = machine.send(rewrite(&file, 100)).unwrap();
    }
    machine.reclaim_all();
    assert_eq!(restorable(&machine).len(), 3);
    machine.set_quota("q", bytes(100));
    machine.reclaim_all();
    assert_eq!(restorable(&machine).len(), 1);
}

#[test]
fn above_two_quotas_uploads_wait_until_the_space_is_freed() {
    let mut machine = Machine::with_quota(bytes(100));
    let running = machine.open(1, "q/running");
    discard(&mut machine, "q/a", 100);
    discard(&mut machine, "q/b", 100);
    machine.open(2, "q/c");
    discard(&mut machine, "q/c", 1);
    machine.purge("q/");
    machine.reclaim_all();
    assert_eq!(machine.create(create_request(3, "q/d"), &[1, 2]), Err(Refusal::TrashFull));
    assert_eq!(machine.allocate(allocate_request(running, 1, 1, 1), &[1, 2]), Err(Refusal::TrashFull));
    machine.open(4, "elsewhere");
    machine.wait(PURGE_DELAY_MS);
    machine.reclaim_all();
    machine.open(3, "q/d");
}

#[test]
fn a_deleted_file_that_a_session_holds_is_charged() {
    let mut machine = Machine::with_quota(bytes(100));
    let session = machine.once(OpenSession { label: String::new() }).unwrap();
    let file = discard(&mut machine, "q/a", 70);
    machine.apply(SetClaim { session, inode: file.inode, number: 1, locks: Some(Vec::new()) }).unwrap();
    machine.store("q/b", 70).unwrap();
    machine.wait(delete_grace_ms());
    machine.reclaim_all();
    assert_eq!(machine.used("q"), (140, 2));
    machine.remove("q/b");
    excess(machine.store("q/b", 31));
    excess(machine.send(write(&file, 70..101)));
    machine.apply(EndSession { session }).unwrap();
    assert_eq!(machine.used("q"), (0, 0));
}
