//! Writes what `df` says fits, on nearly full and unequal disks.

use super::advice::follow_advice;
use crate::check::history::Outcome;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::FaultKind;
use crate::cluster::operator::{
    NEVER_MS, can_code, override_settings, restore_redundancy, until_coded, write_coded_file,
    write_large_file,
};
use crate::cluster::test_cluster::{Disks, FULL_DISK_BYTES, FailureDomains, TestCluster};
use crate::workload::checked_user::{CHUNK_BYTES, CheckedUser, UploadMode};
use crate::world::random::Random;
use dfs_client::report::SpaceReport;
use dfs_client::{ClientError, FileName};
use dfs_core::model::NameMatch;
use dfs_core::settings::SettingKey::{ErasureAfterMs, HostRepairDelayMs, RebalanceMibPerS};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Name of the guarantee that `df` shows the space that files can use now.
pub const FREE_SPACE_IS_REAL: &str = "free-space-is-real";
/// Name of the guarantee that temporary replicas leave space for writes.
pub const REPAIR_LEAVES_SPACE: &str = "repair-leaves-space";

/// The space that each disk has left before the cluster is filled, in bytes.
const SPACE_TO_FILL: RangeInclusive<u64> = 1 << 20..=4 << 20;
/// The space that each disk has left when a host fails, in bytes. The host's data needs more.
const SPACE_BEFORE_OUTAGE: RangeInclusive<u64> = 128 << 10..=384 << 10;
/// The share of the free space that must fit. Uneven placement may take the rest.
const USABLE_PERCENT: u64 = 90;
/// The size of the files that fill the cluster, in bytes.
///
/// `df` assumes that a disk has space for many groups, so that random placement evens out, and that
/// records add at most 2 % to their chunks. Both hold for such a file, whose record takes 60 KiB.
/// A chunk of 64 KiB would take 72 KiB.
const FILLER_BYTES: u64 = 59 << 10;
/// The number of files after which the filling waits for heartbeats. They fit on any one disk.
const FILLERS_PER_REPORT: usize = 16;
/// The number of files that the full cluster must code.
const CODED_FILES: usize = 3;
/// The time that repair gets after a host is declared dead.
const REPAIR_TIME: Duration = Duration::from_secs(40);
/// The time after which a storage node has reported that its disk hangs.
const HANG_NOTICED_WITHIN: Duration = Duration::from_secs(45);

/// Leaves little space on each disk, and writes what `df` says fits.
///
/// With erasure coding, the full cluster must then code new files. `round` must be unique for
/// each call.
pub async fn write_what_fits(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    random: &mut Random,
    round: u64,
) -> Verdict {
    // Let repair and coding finish, so that only the new files take space.
    let coded_name = FileName::new(format!("before-filling/{round}"))?;
    restore_redundancy(cluster, judge).await?;
    write_coded_file(cluster, judge, &coded_name, random).await?;
    let settings =
        override_settings(judge, &[(ErasureAfterMs, NEVER_MS), (RebalanceMibPerS, 0)]).await?;
    cluster.exempt_backups();
    cluster
        .leave_free_space(judge.user, |_| Some(FULL_DISK_BYTES + random.within(SPACE_TO_FILL)))
        .await?;

    let free_bytes = free_bytes(judge).await?;
    let required_bytes = free_bytes * USABLE_PERCENT / 100;
    let directory = FileName::new(format!("filling/{round}"))?;
    let mut names = Vec::new();
    let mut written_bytes = 0;
    while written_bytes < free_bytes {
        let name = FileName::new(format!("{directory}/{}", names.len()))?;
        let size = FILLER_BYTES.min(free_bytes - written_bytes);
        if let Some(error) = try_upload(judge, &name, size).await? {
            if written_bytes >= required_bytes {
                break;
            }
            let detail =
                format!("`df` showed {free_bytes} bytes, but after {written_bytes}: {error}");
            return Err(Failure::correctness(FREE_SPACE_IS_REAL, detail).into());
        }

        written_bytes += size;
        names.push(name);

        // Let the leader see the space shrink, as it would with disks of a real size.
        if names.len().is_multiple_of(FILLERS_PER_REPORT) {
            cluster.until_loads_are_reported(judge.user).await?;
        }
    }
    judge.shared.tally.checked(FREE_SPACE_IS_REAL, names.len() as u64);

    // Add files that are large enough for erasure coding.
    cluster.lift_space_limits();
    cluster.until_loads_are_reported(judge.user).await?;
    let mut large_files = Vec::new();
    if can_code(judge).await? {
        for number in 0..CODED_FILES {
            let name = FileName::new(format!("{directory}/large-{number}"))?;
            write_large_file(judge, &name, random).await?;
            large_files.push(name);
        }
    }

    // Take the rest of the space too, once the files have all their replicas.
    restore_redundancy(cluster, judge).await?;
    cluster.leave_free_space(judge.user, |_| Some(0)).await?;

    follow_advice(cluster, judge, random).await?;
    if can_code(judge).await? {
        until_coded(cluster, judge, &large_files).await?;
    }

    // Remove the files, so that the rest of the run need not repair and read them.
    for name in names.iter().chain(&large_files) {
        judge.delete(name).await?;
        judge.user.client().tree().trash().purge(name, NameMatch::Whole).await?;
    }
    cluster.lift_space_limits();
    settings.restore().await?;
    cluster.until_loads_are_reported(judge.user).await
}

/// Checks writes and `df` while a host is down for longer than repair waits, or its disks hang.
///
/// Does nothing if writes need the chosen host. `round` must be unique for each call.
pub async fn write_without_a_host(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    random: &mut Random,
    round: u64,
) -> Verdict {
    let FailureDomains { hosts, zones, .. } = FailureDomains::fetch(judge.user).await?;
    let host = &hosts[random.index(hosts.len())];
    if hosts.len() < 3 || (zones.len() == 2 && zones.contains(host)) {
        return Ok(());
    }

    restore_redundancy(cluster, judge).await?;
    let directory = FileName::new(format!("outage/{round}"))?;
    if random.chance(300_000) {
        write_beside_hung_disks(cluster, judge, host, &directory, random).await?;
    } else {
        write_after_repair(cluster, judge, host, &directory, random).await?;
    }

    cluster.lift_space_limits();
    cluster.recover_all().await?;
    cluster.until_loads_are_reported(judge.user).await?;
    cluster.until_healthy(judge.user).await?;
    restore_redundancy(cluster, judge).await
}

/// Takes a host of a nearly full cluster down, lets repair run, and writes a file.
async fn write_after_repair(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    host: &Disks,
    directory: &FileName,
    random: &mut Random,
) -> Verdict {
    write_coded_file(cluster, judge, &FileName::new(format!("{directory}/before"))?, random)
        .await?;
    let settings =
        override_settings(judge, &[(HostRepairDelayMs, 0), (RebalanceMibPerS, 0)]).await?;
    cluster.exempt_backups();
    cluster
        .leave_free_space(judge.user, |_| {
            Some(FULL_DISK_BYTES + random.within(SPACE_BEFORE_OUTAGE))
        })
        .await?;

    let old_bytes = chunk_bytes_outside(judge, host).await?;
    let dead_after = judge.user.client().admin().settings().await?.dead_after();
    cluster.inject_on(FaultKind::PowerCut, host).await?;
    cluster.check_for(&judge.shared.oracle, dead_after + REPAIR_TIME).await?;
    let repaired_bytes = chunk_bytes_outside(judge, host).await?.saturating_sub(old_bytes);

    let free_bytes = free_bytes(judge).await?;
    let size = u64::from(CHUNK_BYTES);
    let name = FileName::new(format!("{directory}/after"))?;
    if let Some(error) = try_upload(judge, &name, size).await? {
        // With two hosts left, all new replicas are temporary. Permanent ones may fill the disks.
        let host_count = FailureDomains::fetch(judge.user).await?.hosts.len();
        if host_count == 3 && repaired_bytes > 0 {
            let detail =
                format!("without {host:?}, repair wrote {repaired_bytes} bytes, and then: {error}");
            return Err(Failure::liveness(REPAIR_LEAVES_SPACE, detail).into());
        }
        if size <= free_bytes * USABLE_PERCENT / 100 {
            let detail = format!("without {host:?}, `df` shows {free_bytes} bytes, but: {error}");
            return Err(Failure::correctness(FREE_SPACE_IS_REAL, detail).into());
        }
    }
    judge.shared.tally.checked(REPAIR_LEAVES_SPACE, 1);

    follow_advice(cluster, judge, random).await?;
    settings.restore().await
}

/// Lets the disks of a host hang. Writes must work, and `df` must show space for them.
async fn write_beside_hung_disks(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    host: &Disks,
    directory: &FileName,
    random: &mut Random,
) -> Verdict {
    let size = u64::from(CHUNK_BYTES);
    cluster.inject_on(FaultKind::HungSync, host).await?;

    // A node notices that its disk hangs only when it writes.
    for number in 0..2 * host.len() {
        try_upload(judge, &FileName::new(format!("{directory}/{number}"))?, size).await?;
    }
    cluster.check_for(&judge.shared.oracle, HANG_NOTICED_WITHIN).await?;

    let free_bytes = free_bytes(judge).await?;
    let error = try_upload(judge, &FileName::new(format!("{directory}/after"))?, size).await?;
    if error.is_some() || free_bytes < size {
        let outcome = error.as_deref().unwrap_or("succeeds");
        let detail =
            format!("while {host:?} hang, `df` shows {free_bytes} bytes; a write: {outcome}");
        return Err(Failure::correctness(FREE_SPACE_IS_REAL, detail).into());
    }
    judge.shared.tally.checked(FREE_SPACE_IS_REAL, 1);

    follow_advice(cluster, judge, random).await
}

/// Returns the free space that `df` shows for files, less the part for which writes must wait.
///
/// The scenario `write-waits-for-trash` writes that part too.
async fn free_bytes(judge: CheckedUser<'_>) -> Result<u64, ClientError> {
    let report = SpaceReport::from(judge.user.client().admin().status().await?);
    Ok(report.usable.free_bytes - report.reclaimable_bytes)
}

/// Returns the size of the chunks on all disks except those of `host`.
async fn chunk_bytes_outside(judge: CheckedUser<'_>, host: &Disks) -> Result<u64, ClientError> {
    let nodes = judge.user.client().admin().nodes().await?.storage;
    let other_nodes = nodes.iter().filter(|node| !host.contains(&node.address.node));
    Ok(other_nodes.filter_map(|node| node.load).map(|load| load.chunk_bytes).sum())
}

/// Uploads a file of `size` bytes, and returns the error message if that fails.
async fn try_upload(
    judge: CheckedUser<'_>,
    name: &FileName,
    size: u64,
) -> Result<Option<String>, AnyError> {
    let result = Box::pin(judge.upload(name, size, UploadMode::Plain)).await?;
    Ok((result.outcome != Outcome::Done).then_some(result.message))
}
