//! The feature `coding`: erasure coding goes on and off for the large files of all features.
//!
//! The setting changes right before the faults, so these hit groups in every coding stage. Between
//! the rounds, [`loss`] takes away as many disks as a stripe is designed to lose.

mod loss;

use super::participant::{FaultsOver, Participant, Run, Workload};
use crate::check::invariant::check_stripes;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::{Member, NodeName};
use crate::workload::common_files::ClientUser;
use crate::world::random::Random;
use async_trait::async_trait;
use dfs_core::settings::SettingKey;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Name of the guarantee that conversions to and from erasure coding finish.
///
/// Each group reaches the coding that the settings require, with exactly the right number of
/// replicas.
pub const CONVERSIONS_END: &str = "conversions-end";
/// Name of the guarantee that stripes survive the documented failures without repair.
pub const STRIPES_ARE_SPREAD: &str = "stripes-are-spread";
/// Name of the guarantee that `status`, `fsck` and `verify` never call a decodable stripe lost.
pub const JUDGED_BY_MARGIN: &str = "stripes-are-judged-by-margin";
/// Name of the guarantee that the shards of a lost host are rebuilt on the other hosts.
pub const GETS_TEMPORARY_REPLICAS: &str = "lost-hosts-get-temporary-replicas";

/// Maximum time for a cluster without faults to finish all conversions and repairs.
const SETTLES_WITHIN: Duration = Duration::from_secs(600);
/// The time between two checks of whether the cluster has settled.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The number of shards in a full stripe: four of data and two of parity.
const SHARDS_PER_STRIPE: usize = 6;
/// Maximum number of shards of one stripe on a host, or in one of several zones.
const SHARDS_PER_DOMAIN: usize = 2;

pub(super) struct Coding<'w> {
    workload: Workload<'w>,
}

/// Turns erasure coding on, and usually waits until the common files are coded.
pub(super) async fn start<'w>(run: &mut Run<'w>, random: Random) -> Result<Coding<'w>, AnyError> {
    switch(run, true).await?;
    if run.random.chance(700_000) {
        settle(run).await?;
    }

    let files = run.files;
    let user = ClientUser::new(run.judge.user);
    Ok(Coding { workload: Workload::new(async move |gate| files.run(user, random, gate).await) })
}

#[async_trait(?Send)]
impl Participant for Coding<'_> {
    async fn before_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        // A file with four replicas is not coded, so this starts a conversion too.
        if run.random.chance(200_000) {
            let replicas = run.random.within(3..=4) as u8;
            if let Some(name) = run.random.pick(&run.files.names().await) {
                run.client().tree().set_replication(name.clone(), Some(replicas)).await?;
            }
        }

        let is_on = run.round == 1 || run.random.chance(750_000);
        switch(run, is_on).await
    }

    async fn during_faults(&mut self, faults_over: &FaultsOver) -> Verdict {
        self.workload.during_faults(faults_over).await
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        if holds_stripes(run, None) && run.random.chance(350_000) {
            Box::pin(loss::inflict(run)).await?;
        }
        Ok(())
    }

    async fn finish(self: Box<Self>, run: &mut Run<'_>) -> Verdict {
        self.workload.end().await?;
        if holds_stripes(run, None) {
            settle(run).await?;
        }
        Ok(())
    }
}

/// Turns erasure coding on or off, and picks a random delay before files are coded.
pub(super) async fn switch(run: &mut Run<'_>, is_on: bool) -> Verdict {
    run.record_action(if is_on { "coding-on" } else { "coding-off" });

    let delay_ms = run.random.within(0..=15_000);
    run.set(SettingKey::ErasureAfterMs, delay_ms).await?;
    run.set(SettingKey::Erasure, is_on.into()).await
}

/// Returns true if the hosts and zones can hold a whole stripe, even without `excluded_node`.
pub(super) fn holds_stripes(run: &Run<'_>, excluded_node: Option<NodeName>) -> bool {
    let fits = |domain_of: fn(&Member) -> &str| {
        let mut disk_counts = BTreeMap::<&str, usize>::new();
        for node in &run.cluster.cluster.storage {
            let is_included = Some(node.name()) != excluded_node;
            *disk_counts.entry(domain_of(node)).or_default() += usize::from(is_included);
        }

        // A single domain sets no limit.
        let shards: usize = disk_counts.values().map(|disks| SHARDS_PER_DOMAIN.min(*disks)).sum();
        disk_counts.len() == 1 || shards >= SHARDS_PER_STRIPE
    };

    fits(Member::host) && fits(Member::zone)
}

/// Returns how many hosts a stripe must be able to lose at once, when the cluster has settled.
fn tolerated_host_losses(run: &Run<'_>) -> usize {
    // With enough hosts, each has at most one shard, so the two parity shards cover two hosts.
    // Unequal zones can prevent that.
    let has_zones = run.cluster.cluster.storage.iter().any(|node| !node.zone().is_empty());
    if run.plan.hosts.len() >= SHARDS_PER_STRIPE && !has_zones { 2 } else { 1 }
}

/// Waits until all conversions and repairs have finished. The cluster must be able to hold stripes.
pub(super) async fn settle(run: &mut Run<'_>) -> Verdict {
    let started_at = Instant::now();
    loop {
        run.watch(POLL_INTERVAL).await?;
        let Some(reason) = find_unsettled(run).await? else { break };

        if started_at.elapsed() > SETTLES_WITHIN {
            let status = run.client().admin().status().await?;
            let detail = format!("{reason}; {:?}; {:?}", status.problems, status.repair);
            return Err(Failure::liveness(CONVERSIONS_END, detail).into());
        }
    }

    run.judge.shared.tally.checked(CONVERSIONS_END, 1);
    Ok(())
}

/// Describes an unfinished conversion or repair. Returns `None` if all is done.
async fn find_unsettled(run: &Run<'_>) -> Result<Option<String>, AnyError> {
    let admin = run.client().admin();
    let is_on = admin.settings().await?.is_coding();
    let survey = admin.survey_coding().await?;

    // `building` bytes are being encoded, and `leaving` bytes are returning to plain replication.
    let unconverted_bytes = if is_on { survey.waiting_bytes } else { survey.totals.coded_bytes };
    if unconverted_bytes + survey.totals.building_bytes + survey.totals.leaving_bytes > 0 {
        return Ok(Some(format!("{survey:?}")));
    }

    let totals = admin.count_copies(None, drop).await?;
    if totals.under_replicated > 0 {
        return Ok(Some(format!("{totals:?}")));
    }

    // Each chunk with parity must have exactly one replica.
    let Some(state) = run.cluster.newest_state() else {
        return Ok(Some("there is no state".to_owned()));
    };
    for record in state.chunks.values() {
        if let Some(stage) = state.stage(record.chunk)
            && Some(record.holders.len()) != state.copies_wanted(record.chunk)
        {
            return Ok(Some(format!("{} ({stage:?}) is on {:?}", record.chunk, record.holders)));
        }
    }

    // Finally, the shards of each stripe must be spread widely enough.
    Ok(check_spread(run, tolerated_host_losses(run), None).err().map(|error| error.to_string()))
}

/// Checks that no stripe needs a drained node to survive the loss of two disks or one host.
pub(super) fn check_spread_without(run: &mut Run<'_>, drained_node: NodeName) -> Verdict {
    run.check_invariants()?;

    // Skip the check if stripes lack their margin even with the node: repair is still at work.
    let lost_hosts = 1;
    if check_spread(run, lost_hosts, None).is_err() {
        return Ok(());
    }
    check_spread(run, lost_hosts, Some(drained_node))
}

/// Checks that each stripe would survive the loss of two disks, or of `lost_hosts` hosts.
///
/// A shard counts if the metadata records it, and it is not on `excluded_node`.
fn check_spread(run: &Run<'_>, lost_hosts: usize, excluded_node: Option<NodeName>) -> Verdict {
    let view = run.cluster.view();
    let is_recorded = |node, chunk| {
        let record = view.newest_state.as_ref().and_then(|state| state.chunks.get(&chunk));
        record.is_some_and(|record| record.holders.contains(&node))
    };

    let stripes = check_stripes(view, lost_hosts, &|node, key, _is_intact| {
        is_recorded(node, key.chunk) && Some(NodeName::storage(node)) != excluded_node
    });
    let stripes = stripes.map_err(|detail| Failure::correctness(STRIPES_ARE_SPREAD, detail))?;

    run.judge.shared.tally.checked(STRIPES_ARE_SPREAD, stripes);
    Ok(())
}
