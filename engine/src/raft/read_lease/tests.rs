use super::*;
use dfs_core::lease::read_lease::LeaseKind;
use dfs_core::limit::READ_LEASE_TERM_AT_LEADER;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{InodeId, MountId};
use dfs_core::wire::metadata::HolderHeader;
use dfs_metadata::lease::ReadLeaseTable;
use dfs_metadata::{AppliedChange, Invalidation, LeasePath};
use futures_util::FutureExt;
use std::pin::pin;
use tokio::time::{Instant, advance};

const HOLDER: HolderHeader =
    HolderHeader { id: HolderId(7), acknowledged: 0, expired: 0, abandoned: 0 };

/// Opens a table for term 1, in which [`HOLDER`] has a lease.
fn with_lease(slot: &LeaseSlot) -> Arc<TermLeases> {
    slot.open(1, BTreeMap::new(), BTreeMap::new());
    let leases = slot.current().unwrap();
    assert!(leases.add_holder(HOLDER.id, "alice", MountId(1)).unwrap());

    let path = LeasePath::new(InodeId(1), Vec::new());
    let mark = leases.update(|table, _| table.begin_read(HOLDER)).unwrap();
    leases
        .update(|table, now| table.grant(LeaseKind::Content, HOLDER.id, mark, [&path], now))
        .unwrap();
    leases
}

fn recall_all(leases: &Arc<TermLeases>) -> ReplyBarrier {
    let invalidations = [Invalidation::All].into();
    let change = AppliedChange { invalidations, ..AppliedChange::default() };
    leases.handle_changes(vec![change], BTreeMap::new(), || {}).remove(0)
}

#[tokio::test(start_paused = true)]
async fn a_change_wakes_the_renewal_and_waits_for_the_acknowledgement() {
    let leases = with_lease(&LeaseSlot::default());
    let mut renewal = pin!(leases.wait_for_recalls(HOLDER.id));
    assert_eq!(renewal.as_mut().now_or_never(), None);

    let mut reply = pin!(recall_all(&leases).pass());
    assert_eq!(renewal.now_or_never(), Some(()));
    assert_eq!(reply.as_mut().now_or_never(), None);

    let header = HolderHeader { acknowledged: 1, ..HOLDER };
    leases.update(|table, _| table.handle_header(header)).unwrap();
    assert_eq!(reply.now_or_never(), Some(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn only_the_latest_renewal_of_a_holder_waits() {
    let leases = with_lease(&LeaseSlot::default());
    let mut first = pin!(leases.wait_for_recalls(HOLDER.id));
    assert_eq!(first.as_mut().now_or_never(), None);

    assert_eq!(leases.wait_for_recalls(HOLDER.id).now_or_never(), None);
    assert_eq!(first.now_or_never(), Some(()));
}

#[tokio::test(start_paused = true)]
async fn an_entry_of_a_later_term_fails_waiting_replies_and_keeps_the_table_closed() {
    let slot = LeaseSlot::default();
    let leases = with_lease(&slot);
    let mut reply = pin!(recall_all(&leases).pass());
    assert_eq!(reply.as_mut().now_or_never(), None);

    assert!(slot.advance_to(2).is_none());
    assert_eq!(reply.now_or_never(), Some(Err(Refusal::Unavailable)));
    assert_eq!(recall_all(&leases).pass().await, Err(Refusal::Unavailable));

    slot.open(1, BTreeMap::new(), BTreeMap::new());
    assert!(slot.current().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_holder_expires_only_while_the_leader_runs() {
    let leases = with_lease(&LeaseSlot::default());
    advance(READ_LEASE_TERM_AT_LEADER * 10).await;
    leases.update(ReadLeaseTable::handle_tick).unwrap();
    assert_eq!(leases.departures(), Ok(0));

    let resumed_at = Instant::now();
    while resumed_at.elapsed() < READ_LEASE_TERM_AT_LEADER {
        advance(LEASE_TICK).await;
        leases.update(ReadLeaseTable::handle_tick).unwrap();
    }
    assert_eq!(leases.departures(), Ok(1));
}
