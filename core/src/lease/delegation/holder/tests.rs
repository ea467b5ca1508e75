//! Bursts, and the orders in which grants, recalls and returns can meet.

use super::*;

const START: Duration = Duration::ZERO;
const EPOCH: HolderId = HolderId(1);
const FIRST: DelegationId = DelegationId(1);
const SECOND: DelegationId = DelegationId(2);
const DIRECTORY: InodeId = InodeId(10);

fn after_changes(count: u32) -> DelegationHolder {
    let mut holder = DelegationHolder::default();
    holder.set_mode(Some(DelegationMode::NewFiles));
    holder.advance(Some(EPOCH), START);
    (0..count).for_each(|_| holder.handle_change(START));
    holder
}

fn directory(inode: InodeId) -> DelegatedDirectory {
    DelegatedDirectory { inode, path_bytes: 2, depth: 1, nearest_marked: InodeId::ROOT }
}

fn ask(holder: &mut DelegationHolder) -> StepTicket {
    holder.begin_step(&[DIRECTORY], true, START)
}

fn grant(holder: &mut DelegationHolder, ticket: &StepTicket, id: DelegationId) {
    let directories = vec![directory(DIRECTORY)];
    let grant = DelegationGrant { id, holder: EPOCH, directories, default_owner: None };
    holder.finish_step(ticket, Some(&grant), START);
}

fn with_delegation() -> DelegationHolder {
    let mut holder = after_changes(BURST_CHANGES);
    let ticket = ask(&mut holder);
    grant(&mut holder, &ticket, FIRST);
    assert!(holder.directory(DIRECTORY).is_some());
    holder
}

fn recall(holder: &mut DelegationHolder, recall: Recall) {
    holder.handle_recalls(&Recalls::Listed { last: 1, recalls: vec![recall] });
}

fn return_first(holder: &mut DelegationHolder) {
    assert_eq!(holder.active(), None);
    let ticket = ask(holder);
    assert_eq!(ticket.step, DelegationStep::Return(FIRST));
    holder.finish_step(&ticket, None, START);
}

#[test]
fn only_a_burst_asks_for_a_delegation() {
    assert_eq!(ask(&mut after_changes(BURST_CHANGES - 1)).step, DelegationStep::Keep);

    let mut holder = after_changes(BURST_CHANGES);
    assert!(holder.request(&[DIRECTORY], START).is_some());
    holder.advance(Some(EPOCH), BURST_REST);
    assert!(holder.request(&[DIRECTORY], BURST_REST).is_none());
}

#[test]
fn a_granted_or_declined_directory_is_not_requested_again() {
    assert!(with_delegation().request(&[DIRECTORY], START).is_none());

    let mut holder = after_changes(BURST_CHANGES);
    let ticket = ask(&mut holder);
    holder.finish_step(&ticket, None, START);
    assert!(holder.request(&[DIRECTORY], START).is_none());
    assert!(holder.request(&[DIRECTORY], BUSY_LEASE_TIME).is_some());
}

#[test]
fn a_delegation_ends_with_anything_that_it_relies_on() {
    let events: [fn(&mut DelegationHolder); 8] = [
        |holder| recall(holder, Recall::Delegation(FIRST)),
        |holder| recall(holder, Recall::Lease(DIRECTORY)),
        |holder| holder.handle_recalls(&Recalls::All { last: 1 }),
        |holder| holder.advance(None, START),
        |holder| holder.advance(Some(HolderId(2)), START),
        |holder| holder.advance(Some(EPOCH), BURST_REST),
        |holder| holder.set_mode(None),
        |holder| {
            for id in 0..DELEGATED_DIRECTORIES_MAX as u64 {
                holder.add_directory(directory(InodeId(id)));
            }
        },
    ];

    for event in events {
        let mut holder = with_delegation();
        event(&mut holder);
        return_first(&mut holder);
    }
}

#[test]
fn a_grant_that_was_overtaken_is_returned_unused() {
    let events: [fn(&mut DelegationHolder); 4] = [
        |holder| recall(holder, Recall::Delegation(FIRST)),
        |holder| holder.handle_recalls(&Recalls::All { last: 1 }),
        |holder| holder.advance(Some(HolderId(2)), START),
        DelegationHolder::forget_directories,
    ];

    for event in events {
        let mut holder = after_changes(BURST_CHANGES);
        let ticket = ask(&mut holder);
        event(&mut holder);
        grant(&mut holder, &ticket, FIRST);
        return_first(&mut holder);
    }
}

#[test]
fn a_late_reply_does_not_revive_a_returned_delegation() {
    let mut holder = with_delegation();
    let late_ticket = ask(&mut holder);
    holder.end();
    return_first(&mut holder);

    grant(&mut holder, &late_ticket, FIRST);
    assert_eq!(holder.active(), None);

    // Nor does its late recall end the next one.
    let ticket = ask(&mut holder);
    grant(&mut holder, &ticket, SECOND);
    recall(&mut holder, Recall::Delegation(FIRST));
    assert_eq!(holder.active(), Some(SECOND));
}

#[test]
fn a_return_waits_for_the_deferred_changes_and_is_retried() {
    let mut holder = with_delegation();
    holder.end();
    assert_eq!(holder.begin_step(&[DIRECTORY], false, START).step, DelegationStep::Keep);

    let ticket = ask(&mut holder);
    assert_eq!(holder.due_return(), None);
    holder.abandon_step(&ticket);
    return_first(&mut holder);
    assert!(!holder.has_unreturned());
}
