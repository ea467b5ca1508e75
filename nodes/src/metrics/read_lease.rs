//! The leader's metrics about read leases and delegations. The counters restart with each term.

use super::set::MetricSet;
use dfs_engine::raft::{LeaseStatistics, RaftHandle};

/// Adds the sizes of the tables, and the waits that holders have caused.
pub(super) fn add(metrics: &mut MetricSet, raft: &RaftHandle) {
    let LeaseStatistics { counts, recalls, lease_waits, delegations, delegation_waits } =
        raft.leases().map_or_default(|leases| leases.statistics());

    metrics.gauge("dfs_lease_holders", "Mounts that may have read leases.", counts.holders);
    metrics.gauge("dfs_leases", "Read leases of all mounts.", counts.leases);
    let help = "Unacknowledged read lease recalls.";
    metrics.gauge("dfs_lease_recalls_pending", help, counts.pending_recalls);
    let help = "Mounts and users that get no read leases, because they kept others waiting.";
    metrics.gauge("dfs_lease_bans", help, counts.bans);

    metrics.counter("dfs_lease_recalls_total", "Read leases that were recalled.", recalls);
    metrics.counter(
        "dfs_lease_waits_total",
        "Replies that waited for lease holders.",
        lease_waits.count,
    );
    metrics.counter(
        "dfs_lease_wait_seconds_total",
        "Total time spent in these waits.",
        lease_waits.time,
    );

    metrics.gauge("dfs_journals", "Files that have an open journal.", delegations.open_journals);
    metrics.counter("dfs_journals_total", "Journals that were opened.", delegations.journals);

    let directory_holders = delegations.active - delegations.open_journals;
    metrics.gauge("dfs_delegations", "Mounts that have a delegation.", directory_holders);
    let help = "Mounts and users that get no delegations, because they kept others waiting.";
    metrics.gauge("dfs_delegation_bans", help, delegations.bans);

    let help = "Delegations and journals that were recalled.";
    metrics.counter("dfs_delegation_recalls_total", help, delegations.recalls);
    let help = "Delegations that were not returned in time.";
    metrics.counter("dfs_delegation_revocations_total", help, delegations.revocations);
    let help = "Times that a request waited for a delegation or a journal.";
    metrics.counter("dfs_delegation_waits_total", help, delegation_waits.count);
    let help = "Total time spent in these waits.";
    metrics.counter("dfs_delegation_wait_seconds_total", help, delegation_waits.time);
}
