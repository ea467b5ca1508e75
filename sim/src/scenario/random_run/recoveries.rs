//! The feature `recoveries`: the metadata is lost between two rounds, and an older state returns.
//!
//! The repairs that follow a recovery run into the faults of the next round.

use super::coding;
use super::feature::Feature;
use super::participant::{Participant, Run};
use crate::check::verdict::Verdict;
use crate::cluster::operator::{self, ChainMishap, Hazard, RecoverFrom};
use async_trait::async_trait;
use std::time::Duration;

pub(super) struct Recoveries;

#[async_trait(?Send)]
impl Participant for Recoveries {
    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        if !run.draws_action() {
            return Ok(());
        }

        // Check the current state first, because a recovery resets the invariants.
        run.check_invariants()?;
        recover(run).await?;

        if run.random.chance(300_000) {
            operator::discard_unknown_chunks(run.judge).await?;
        }
        run.files.read_all(run.client()).await
    }
}

/// Loses the metadata and recovers it, in a randomly chosen way.
async fn recover(run: &mut Run<'_>) -> Verdict {
    if run.random.chance(250_000) {
        let Run { cluster, judge, random, .. } = run;
        let hazard = Hazard::ALL[random.index(Hazard::ALL.len())];
        let victim = random.index(3);
        let recovery = operator::recover_as_advised(cluster, *judge, hazard, victim, random);
        return Box::pin(recovery).await.map(drop);
    }

    let can_code = run.has(Feature::Coding) && coding::holds_stripes(run, None);
    if run.random.chance(if can_code { 300_000 } else { 600_000 }) {
        return recover_from_chains(run).await;
    }

    let survivor = run.plan.metadata_node(&mut run.random);
    match run.random.index(10) {
        0..=3 if can_code => {
            run.record_action("recovery-after-coding");
            coding::switch(run, true).await?;
            let Run { cluster, judge, random, round, .. } = run;
            Box::pin(operator::recover_after_coding(cluster, *judge, random, *round)).await
        }
        4..=6 if can_code => {
            run.record_action("recovery-during-coding");
            Box::pin(recover_during_conversion(run)).await
        }
        0 | 4 | 7 => {
            run.record_action("recovery-after-rollback");
            let Run { cluster, judge, round, .. } = run;
            let running_time = Duration::ZERO;
            operator::restore_old_metadata(cluster, *judge, survivor, running_time, *round).await
        }
        _ => {
            run.record_action("recovery");
            let from_backup = run.plan.shape.metadata == 1 || run.random.chance(500_000);
            let Run { cluster, judge, round, .. } = run;
            let source = if from_backup { RecoverFrom::Backup } else { RecoverFrom::Survivor };
            operator::recover_older_metadata(cluster, *judge, survivor, source, *round).await
        }
    }
}

/// Recovers from a storage node's incremental backup, and sometimes from its successor right away.
async fn recover_from_chains(run: &mut Run<'_>) -> Verdict {
    let count = if run.random.chance(300_000) { 2 } else { 1 };
    for _ in 0..count {
        let Run { cluster, judge, random, .. } = run;
        let mishap = ChainMishap::ALL[random.index(ChainMishap::ALL.len())];
        Box::pin(operator::recover_from_chain(cluster, *judge, mishap, random)).await?;
    }
    Ok(())
}

/// Recovers from a backup that was taken during a conversion to or from erasure coding.
async fn recover_during_conversion(run: &mut Run<'_>) -> Verdict {
    let was_on = run.client().admin().settings().await?.is_coding();
    coding::switch(run, !was_on).await?;
    let time_to_backup = Duration::from_millis(run.random.within(0..=40_000));
    run.watch(time_to_backup).await?;

    // Take the backup, and let the conversion continue beyond it.
    let stored_chunks = run.cluster.stored_chunks()?;
    let backup = operator::read_backup(run.client()).await?;
    let time_to_loss = Duration::from_millis(run.random.within(0..=60_000));
    run.watch(time_to_loss).await?;

    let survivor = run.plan.metadata_node(&mut run.random);
    operator::replace_metadata(
        &mut run.cluster,
        run.judge,
        survivor,
        Some(&backup),
        &stored_chunks,
    )
    .await?;
    coding::settle(run).await
}
