//! Recovers the metadata from a storage node's chain of increments, which may be damaged.

use super::backup_chain::{BACKUP_INTERVAL_MS, FOOTER_BYTES, add_increment, damage_chain};
use super::{METADATA_IS_RECOVERED, finish_recovery, override_settings, small_content};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName};
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::FileName;
use dfs_core::settings::SettingKey::BackupIntervalMs;
use dfs_engine::raft::backup::{BackupDefect, BackupSource};
use dfs_engine::raft::{RecoveryError, RecoverySource};
use std::io::{self, IoSlice};

/// The operation under which reports count these recoveries, with the mishap as its outcome.
const OPERATION: &str = "chain-recovery";

/// What happens to a chain just before the metadata is lost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ChainMishap {
    /// A power cut interrupts the last increment.
    TornEnd,
    /// A bit flips. The operator turns to another holder, or restores the intact part.
    DamagedMiddle,
    /// Its holder goes offline, and misses the last increment and the recovery.
    MissingHolder,
}

impl ChainMishap {
    pub const ALL: [ChainMishap; 3] =
        [ChainMishap::TornEnd, ChainMishap::DamagedMiddle, ChainMishap::MissingHolder];

    fn name(self) -> &'static str {
        match self {
            ChainMishap::TornEnd => "torn-end",
            ChainMishap::DamagedMiddle => "damaged-middle",
            ChainMishap::MissingHolder => "missing-holder",
        }
    }
}

/// Copies of the backups from which a recovery can start.
struct Chains {
    /// A chain before its last increment. It has all changes that must survive.
    earlier: BackupSource,
    /// A chain with the last increment, from the same holder if possible.
    latest: BackupSource,
    /// Another holder's chain with the last increment.
    spare: BackupSource,
}

/// Lets the backups grow, destroys all metadata nodes, and recovers from a storage node's backup.
///
/// Other users must be idle.
pub async fn recover_from_chain(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    mishap: ChainMishap,
    random: &mut Random,
) -> Verdict {
    let client = judge.user.client();
    let history = client.admin().status().await?.history;
    let directory = format!("chains/{}", history.number());
    judge.shared.trace.record("operator", format_args!("{OPERATION} {}", mishap.name()));

    // Have bases fetched, and sometimes replaced.
    let settings = override_settings(judge, &[(BackupIntervalMs, BACKUP_INTERVAL_MS)]).await?;
    let holders = add_increment(cluster, judge, &format!("{directory}/base"), random).await?;
    if random.chance(600_000) {
        let victim = holders[random.index(holders.len())];
        damage_chain(cluster, judge, victim, random).await?;
    }

    // Write a file that only an increment has.
    let name = format!("{directory}/file");
    let content = small_content(history.number());
    client.put(&name, &content[..]).await?;
    cluster.until_healthy(judge.user).await?;
    let stored_chunks = cluster.stored_chunks()?;

    let chains = grow_chains(cluster, judge, &directory, mishap, random).await?;
    let has_last_increment = lose_and_restore(cluster, judge, chains, mishap, random).await?;
    finish_recovery(cluster, judge, &stored_chunks).await?;
    settings.restore().await?;

    let read_result = client.get(&name).await.map(|bytes| bytes == content);
    let last_directory = client.tree().find(FileName::new(format!("{directory}/last"))?).await?;
    if !matches!(read_result, Ok(true)) || (has_last_increment && last_directory.is_none()) {
        let detail = format!("{name}: {read_result:?}; the last directory: {last_directory:?}");
        return Err(Failure::correctness(METADATA_IS_RECOVERED, detail).into());
    }

    let tally = &judge.shared.tally;
    tally.checked(METADATA_IS_RECOVERED, 1);
    tally.operation(OPERATION, mishap.name());
    if history.is_recovered() {
        tally.operation("chain-recovery-again", mishap.name());
    }
    Ok(())
}

/// Adds two increments, and copies the chains after each. A missing holder fails in between.
async fn grow_chains(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    directory: &str,
    mishap: ChainMishap,
    random: &mut Random,
) -> Result<Chains, AnyError> {
    let holders = add_increment(cluster, judge, &format!("{directory}/earlier"), random).await?;
    let victim = holders[random.index(holders.len())];
    let earlier = victim.open(cluster)?;
    if mishap == ChainMishap::MissingHolder {
        cluster.inject(Fault::new(FaultKind::PowerCut, victim.node)).await?;
    }

    let mut holders = add_increment(cluster, judge, &format!("{directory}/last"), random).await?;
    holders.sort_by_key(|holder| holder.node != victim.node);
    Ok(Chains { earlier, latest: holders[0].open(cluster)?, spare: holders[1].open(cluster)? })
}

/// Wipes the metadata nodes, and runs `meta recover` on one of them.
///
/// Returns true if that must have restored the last increment.
async fn lose_and_restore(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    Chains { earlier, latest, spare }: Chains,
    mishap: ChainMishap,
    random: &mut Random,
) -> Result<bool, AnyError> {
    let nodes: Vec<NodeName> = cluster.cluster.metadata.iter().map(Member::name).collect();
    let survivor = nodes[random.index(nodes.len())];
    for node in nodes {
        cluster.inject(Fault::new(FaultKind::EmptyDisk, node)).await?;
    }
    let mut restore = async |backup: BackupSource| {
        cluster.recover_metadata(survivor, RecoverySource::Backup(backup), judge.user).await
    };

    let increment_offset = earlier.file.length()? - FOOTER_BYTES;
    match mishap {
        ChainMishap::MissingHolder => restore(latest).await.map(|()| true),
        ChainMishap::TornEnd => {
            let increment = torn_increment(&latest, increment_offset, random)?;
            earlier.file.write_at(increment_offset, &[IoSlice::new(&increment)])?;
            restore(earlier).await.map(|()| false)
        }
        ChainMishap::DamagedMiddle => {
            let first_offset = if random.chance(400_000) { increment_offset } else { 0 };
            flip_bit(&latest, first_offset, random)?;

            let intact_until = expect_damage(restore(latest.clone()).await)?;
            if intact_until >= earlier.named_last {
                restore(BackupSource { until: intact_until, ..latest }).await.map(|()| false)
            } else {
                restore(spare).await.map(|()| true)
            }
        }
    }
}

/// Returns a part of the chain's bytes from `offset` on. Zeroes may stand for the lost rest.
fn torn_increment(chain: &BackupSource, offset: u64, random: &mut Random) -> io::Result<Vec<u8>> {
    let length = chain.file.length()?.saturating_sub(offset).max(FOOTER_BYTES);
    let mut bytes = vec![0; random.within(1..=length - 1) as usize];
    chain.file.read_at(offset, &mut bytes)?;

    if random.chance(500_000) {
        bytes.resize(length as usize, 0);
    }
    Ok(bytes)
}

/// Flips a bit in the chain's frames, at or after `first_offset` if they reach that far.
fn flip_bit(chain: &BackupSource, first_offset: u64, random: &mut Random) -> io::Result<()> {
    let last_offset = chain.file.length()? - FOOTER_BYTES - 1;
    let offset = random.within(first_offset.min(last_offset)..=last_offset);

    let mut byte = [0];
    chain.file.read_at(offset, &mut byte)?;
    byte[0] ^= 1 << random.index(8);
    chain.file.write_at(offset, &[IoSlice::new(&byte)])
}

/// Requires that a recovery has refused a damaged backup. Returns its last intact log index.
fn expect_damage(result: Verdict) -> Result<Option<u64>, Failure> {
    match result.as_ref().err().and_then(|error| error.downcast_ref()) {
        Some(RecoveryError::Backup(BackupDefect::Damaged { intact_until, .. })) => {
            Ok(*intact_until)
        }
        _ => {
            let detail = format!("a recovery from a damaged backup ended with {result:?}");
            Err(Failure::correctness(METADATA_IS_RECOVERED, detail))
        }
    }
}
