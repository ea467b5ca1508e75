//! `LeaseWatcher`: expires the holders of read leases, revokes overdue delegations, and removes
//! both from the replicated state.
//!
//! A second task replays and releases journals.
//!
//! The Raft engine owns the lease table, so a restart of this actor loses nothing. The actor
//! receives no messages. Its task sleeps while this node has no holders or delegations.

mod journals;
mod replay;

use crate::metadata::event_log::EventLog;
use crate::metadata::namespace::MetadataParts;
use dfs_core::limit::LEASE_BAN_TIME;
use dfs_core::model::Decision;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::HolderId;
use dfs_core::types::task::TaskName;
use dfs_engine::raft::{LEASE_TICK, RaftHandle, TermLeases};
use dfs_metadata::lease::DelegationTable;
use dfs_metadata::lease::LeaseOwner;
use dfs_metadata::{self as meta, ForgetDelegations, RemoveLeaseHolders, RevokeDelegation};
use dfs_transport::world::{OwnedTask, Scope};
use futures_util::future::join_all;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The pause after a sweep of the replicated holders. Departures meanwhile share the next sweep.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of holders that one log entry removes.
const SWEEP_BATCH: usize = 256;
/// Maximum number of revocations that are written at once.
const PARALLEL_REVOCATIONS: usize = 64;
/// How often an otherwise idle leader looks for revoked delegations to forget.
const IDLE_PAUSE: Duration = Duration::from_secs(60);

/// The [`LeaseWatcher`] receives no messages.
pub enum LeaseMessage {}

/// The actor that expires the holders of read leases.
pub struct LeaseWatcher;

/// The arguments for starting a [`LeaseWatcher`].
#[derive(Clone)]
pub struct LeaseArguments {
    /// Runs the tasks of this actor.
    pub scope: Scope,
    /// The node. Its Raft engine owns the lease table.
    pub node: MetadataParts,
}

impl Actor for LeaseWatcher {
    type Msg = LeaseMessage;
    type State = [OwnedTask<()>; 2];
    type Arguments = LeaseArguments;

    async fn pre_start(
        &self,
        _: ActorRef<LeaseMessage>,
        arguments: LeaseArguments,
    ) -> Result<[OwnedTask<()>; 2], ActorProcessingErr> {
        let LeaseArguments { scope, node } = arguments;
        Ok([
            scope.spawn_permanent(
                TaskName::LeaseExpiry,
                watch(node.raft.clone(), node.events.clone()),
            ),
            scope.spawn_permanent(TaskName::JournalReplay, journals::watch(node)),
        ])
    }
}

/// Looks after each lease table of this node while it has holders or delegations.
async fn watch(raft: RaftHandle, events: EventLog) -> ! {
    loop {
        // Run these side by side, so that a slow log does not delay an expiry.
        if let Ok(leases) = raft.leases() {
            tokio::select! {
                biased;
                _ = tick_regularly(&raft, &leases, &events) => {}
                _ = end_delegations(&raft, &leases) => {}
                _ = sweep_until_idle(&raft, &leases) => {}
            }

            if leases.with_delegations(|table, _, _| table.has_revoked()) == Ok(true) {
                let _ = timeout(IDLE_PAUSE, raft.lease_activity()).await;
                continue;
            }
        }

        raft.lease_activity().await;
    }
}

/// Ticks the tables, and reports expiries and new bans. Fails when the term is over.
async fn tick_regularly(
    raft: &RaftHandle,
    leases: &TermLeases,
    events: &EventLog,
) -> Result<!, Refusal> {
    let mut known_bans = bans(leases)?;

    loop {
        sleep(LEASE_TICK).await;
        if !raft.grants_leases() {
            leases.update(|table, _| table.dismiss_all())?;
        }

        let expired_owners = leases.update(|table, now| {
            let owners = table.overdue_holders(now);
            table.handle_tick(now);
            owners
        })?;
        for owner in expired_owners {
            tracing::info!(%owner, "read leases expired: their mount did not respond in time");
        }

        leases.with_delegations(DelegationTable::handle_tick)?;

        let bans = bans(leases)?;
        for (owner, withheld) in bans.difference(&known_bans) {
            tracing::warn!(
                %owner,
                withheld,
                seconds = LEASE_BAN_TIME.as_secs(),
                "banned mounts that kept other clients waiting; check their network and load"
            );
            if let LeaseOwner { user, mount: None } = owner {
                let withheld = (*withheld).to_owned();
                events.add(Decision::UserBanned { user: user.clone(), withheld });
            }
        }
        known_bans = bans;
    }
}

/// Returns the banned mounts and users, each with what it does not get.
fn bans(leases: &TermLeases) -> Result<BTreeSet<(LeaseOwner, &'static str)>, Refusal> {
    leases.with_delegations(|delegations, leases, now| {
        let readers = leases.bans(now).into_iter().map(|owner| (owner, "read leases"));
        let writers = delegations.bans(now).into_iter().map(|owner| (owner, "delegations"));
        readers.chain(writers).collect()
    })
}

/// Revokes overdue delegations, and forgets old revoked ones. Fails when the term is over.
async fn end_delegations(raft: &RaftHandle, leases: &TermLeases) -> Result<!, Refusal> {
    loop {
        sleep(LEASE_TICK).await;
        if raft.check_history().is_err() {
            continue;
        }

        // After a failed write, the next round finds the same delegation again.
        let overdue = leases.with_delegations(|table, _, now| table.overdue(now))?;
        let mut revocations = Vec::new();
        for (id, owner) in overdue.into_iter().take(PARALLEL_REVOCATIONS) {
            revocations.push(async move {
                if raft.write(RevokeDelegation { id }).await.is_ok() {
                    tracing::warn!(
                        user = %owner.user,
                        mount = %owner.mount,
                        "revoked a delegation: its mount did not return it in time"
                    );
                }
            });
        }
        join_all(revocations).await;

        // Forget one at a time, because each can have many directories.
        if let Some(id) = leases.with_delegations(|table, _, now| table.next_to_forget(now))?
            && let Err(refusal) = raft.write(ForgetDelegations { ids: vec![id] }).await
        {
            tracing::debug!(%refusal, "failed to remove a revoked delegation");
        }
    }
}

/// Sweeps after each departure, until the tables are idle. Fails when the term is over.
async fn sweep_until_idle(raft: &RaftHandle, leases: &TermLeases) -> Result<(), Refusal> {
    let mut swept_departures = None;

    loop {
        // Ask in this order, so that the count includes the last holder of an idle table.
        let is_idle = leases.is_idle();
        let departures = Some(leases.departures()?);

        if departures != swept_departures {
            match sweep(raft, leases).await {
                Ok(()) => swept_departures = departures,
                Err(refusal) => {
                    tracing::debug!(%refusal, "failed to remove obsolete lease holders")
                }
            }
            sleep(SWEEP_PAUSE).await;
        } else if is_idle {
            return Ok(());
        } else {
            sleep(LEASE_TICK).await;
        }
    }
}

/// Removes the replicated holders that can have no leases, so that no new leader waits for them.
async fn sweep(raft: &RaftHandle, leases: &TermLeases) -> Result<(), Refusal> {
    raft.check_history()?;

    // Read the rows first. A holder enters the table before it gets a row, and the table is closed
    // before a row of a later term appears.
    let rows = raft.read_local(|view| meta::lease_holders(view)).await?;
    let ended_holders: Vec<HolderId> = leases
        .inspect(|table| rows.into_keys().filter(|id| table.user_of(*id).is_none()).collect())?;

    for holders in ended_holders.chunks(SWEEP_BATCH) {
        raft.write(RemoveLeaseHolders { holders: holders.to_vec() }).await?;
    }
    Ok(())
}
