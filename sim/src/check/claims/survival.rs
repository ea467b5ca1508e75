//! Inflicts the worst loss that `status`, `erasure status` or `maintenance` calls survivable.

use super::assessment::compare_with_walk;
use crate::check::data_layout::DataLayout;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::NodeName;
use crate::cluster::fault::FaultKind;
use crate::cluster::operator::{can_code_without, restore_redundancy, write_coded_file};
use crate::cluster::test_cluster::{Disks, FailureDomains, TestCluster};
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::report::{ErasureReport, SurvivedFailures};
use dfs_client::{Client, ClientError, FileName};
use dfs_core::types::id::BlobNumber;
use dfs_core::wire::metadata::{ClusterSummary, NodeMode};
use dfs_core::wire::problem::ProblemKind;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that files stay readable after a loss that a tool calls survivable.
pub const CLAIMED_LOSSES_ARE_SURVIVED: &str = "claimed-losses-are-survived";

/// Maximum time to wait for the leader to finish its checks.
const CHECKED_WITHIN: Duration = Duration::from_secs(45);
/// How long `status` may stay healthy after a write that lacks a replica.
const VERDICT_DELAY_MAX: Duration = Duration::from_secs(3);
/// The length of a maintenance. It outlasts all reads.
const MAINTENANCE: Duration = Duration::from_secs(3_600);

/// A command that says which losses the cluster survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tool {
    Status,
    ErasureStatus,
    Maintenance,
}

impl Tool {
    const ALL: [Tool; 3] = [Tool::Status, Tool::ErasureStatus, Tool::Maintenance];

    fn name(self) -> &'static str {
        match self {
            Tool::Status => "status",
            Tool::ErasureStatus => "erasure status",
            Tool::Maintenance => "maintenance",
        }
    }
}

/// Asks the tools which losses are survivable, inflicts the worst of them, and reads files.
///
/// Sometimes first weakens a new file, so that it survives less than the configuration suggests.
pub async fn inflict_survivable_loss(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    random: &mut Random,
) -> Verdict {
    let hosts = FailureDomains::fetch(judge.user).await?.hosts;
    let host = &hosts[random.index(hosts.len())];
    let name = FileName::new(format!("claims/{}", random.number()))?;

    match random.index(5) {
        // The host returns as an older copy, which lacks the new file.
        0 if hosts.len() > 1 => {
            restore_redundancy(cluster, judge).await?;
            for disk in host {
                cluster.snapshot(NodeName::storage(*disk))?;
            }
            write_coded_file(cluster, judge, &name, random).await?;

            cluster.inject_on(FaultKind::OlderDisk, host).await?;
            cluster.recover_all().await?;
            // The leader learns of the restart only when the nodes register again.
            cluster.until_loads_are_reported(judge.user).await?;
            cluster.until_healthy(judge.user).await?;

            test_claims(cluster, judge, &BTreeSet::new(), random).await?;
            restore_redundancy(cluster, judge).await
        }
        // The host is full while the new file is coded, so its shards may share other hosts.
        1 if can_code_without(judge, host).await? => {
            restore_redundancy(cluster, judge).await?;
            cluster.leave_free_space(judge.user, |disk| host.contains(&disk).then_some(0)).await?;
            write_coded_file(cluster, judge, &name, random).await?;

            test_claims(cluster, judge, &BTreeSet::new(), random).await?;
            cluster.lift_space_limits();
            cluster.until_loads_are_reported(judge.user).await
        }
        _ => {
            // No tool can know about damage that no read has found yet.
            let damaged_blobs = DataLayout::read(cluster, judge).await?.damaged_blobs;
            test_claims(cluster, judge, &damaged_blobs, random).await
        }
    }
}

/// Tests each tool's claim on all data except `excused_blobs`, beginning with a random tool.
async fn test_claims(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    excused_blobs: &BTreeSet<BlobNumber>,
    random: &mut Random,
) -> Verdict {
    let mut tools = Tool::ALL;
    tools.rotate_left(random.index(Tool::ALL.len()));

    for tool in tools {
        Box::pin(test_claim(cluster, judge, tool, excused_blobs, random)).await?;
    }
    Ok(())
}

/// Takes down the worst set of disks that `tool` allows, reads files, and starts the disks again.
async fn test_claim(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    tool: Tool,
    excused_blobs: &BTreeSet<BlobNumber>,
    random: &mut Random,
) -> Verdict {
    let client = judge.user.client();
    let domains = FailureDomains::fetch(judge.user).await?;
    let mut losses = match tool {
        Tool::Status => ask_status(client, &domains).await?,
        Tool::ErasureStatus => ask_erasure_status(client, &domains).await?,
        Tool::Maintenance => {
            let mut layout = DataLayout::read(cluster, judge).await?;
            layout.ignore(excused_blobs);
            vec![begin_maintenance(client, &layout.weakest_point(&Disks::new())).await?]
        }
    };
    losses.retain(|disks| !disks.is_empty());
    if losses.is_empty() {
        judge.shared.tally.operation(tool.name(), "refused");
        return Ok(());
    }

    let mut layout = DataLayout::read(cluster, judge).await?;
    layout.ignore(excused_blobs);
    if tool == Tool::ErasureStatus {
        layout.keep_only_coded();
    }
    let fatal_loss = losses.iter().find(|disks| layout.lost_chunk(disks).is_some());
    let lost_disks = fatal_loss.unwrap_or(&losses[random.index(losses.len())]);

    // Only uploaded files are read. For the data of mounts, objects and snapshots, the disks decide.
    let kind = [FaultKind::PowerCut, FaultKind::Pause][random.index(2)];
    cluster.inject_on(kind, lost_disks).await?;
    let lost_chunk = layout.lost_chunk(lost_disks).map(|chunk| format!("chunk {chunk} is lost"));
    if let Some(loss) = layout.find_unreadable_file(judge, lost_disks).await?.or(lost_chunk) {
        let detail = format!("`{}` allows the loss of {lost_disks:?}, but {loss}", tool.name());
        return Err(Failure::correctness(CLAIMED_LOSSES_ARE_SURVIVED, detail).into());
    }
    judge.shared.tally.operation(tool.name(), "done");
    judge.shared.tally.checked(CLAIMED_LOSSES_ARE_SURVIVED, 1);

    // With these disks offline, little more can be lost. A quick check must know that.
    let next_disk = layout.weakest_point(lost_disks).into_iter().next();
    for without in BTreeSet::from([None, next_disk]) {
        Box::pin(compare_with_walk(judge, without)).await?;
    }

    cluster.recover_all().await?;
    if tool == Tool::Maintenance {
        for disk in lost_disks {
            client.admin().set_node_mode(*disk, NodeMode::Active).await?;
        }
    }
    cluster.until_loads_are_reported(judge.user).await?;
    cluster.until_healthy(judge.user).await.map(drop)
}

/// Returns the first status in which the leader has finished its checks, or else the last one.
async fn checked_status(client: &Client) -> Result<ClusterSummary, ClientError> {
    let deadline = Instant::now() + CHECKED_WITHIN;
    loop {
        let status = client.admin().status().await?;
        let is_checking = status.has(ProblemKind::CopiesUnchecked)
            || status.has(ProblemKind::StorageNodesUnchecked);
        if !is_checking || Instant::now() > deadline {
            return Ok(status);
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the losses that `status` calls survivable.
async fn ask_status(client: &Client, domains: &FailureDomains) -> Result<Vec<Disks>, AnyError> {
    let mut status = checked_status(client).await?;

    // A write's first replicas may share a zone. The margin shows that at once, but the verdict only
    // when repair has read the group.
    let needs_one_zone = status.survival.all.tolerance().is_some_and(|margin| margin.zones == 0);
    if status.is_healthy() && needs_one_zone && domains.zones.len() > 1 {
        sleep(VERDICT_DELAY_MAX).await;
        status = checked_status(client).await?;
    }

    let mut losses = largest_losses(domains, SurvivedFailures::of(status.survival.all));

    // The verdict "healthy" is a claim too: it covers any one of several failure domains.
    if status.is_healthy() {
        let kinds = [&domains.disks, &domains.hosts, &domains.zones];
        losses.extend(kinds.into_iter().filter(|domains| domains.len() > 1).flatten().cloned());
    }
    Ok(losses)
}

/// Returns the losses that coded data survives according to `erasure status`.
async fn ask_erasure_status(
    client: &Client,
    domains: &FailureDomains,
) -> Result<Vec<Disks>, AnyError> {
    let survey = client.admin().survey_coding().await?;
    let settings = client.admin().settings().await?;
    let nodes = client.admin().nodes().await?.storage;

    let report = ErasureReport::new(&survey, &settings, &nodes, &checked_status(client).await?);
    Ok(largest_losses(domains, report.survives))
}

/// Returns every way to lose as many disks, hosts or zones as a report allows.
fn largest_losses(domains: &FailureDomains, claim: Option<SurvivedFailures>) -> Vec<Disks> {
    let Some(claim) = claim else { return Vec::new() };
    let kinds = [
        (&domains.disks, claim.disks),
        (&domains.hosts, claim.hosts),
        (&domains.zones, claim.zones),
    ];
    kinds
        .into_iter()
        .flat_map(|(domains, count)| unions(domains, count.min(domains.len() as u32)))
        .collect()
}

/// Requests maintenance for one disk after the other, and returns those for which it began.
async fn begin_maintenance(client: &Client, disks: &Disks) -> Result<Disks, ClientError> {
    let no_metadata_nodes = BTreeSet::new();
    let mut released_disks = Disks::new();

    for disk in disks {
        match client
            .admin()
            .begin_joint_maintenance(&[*disk], &no_metadata_nodes, MAINTENANCE)
            .await
        {
            Err(ClientError::NodeIndispensable { .. }) => continue,
            result => result?,
        }
        released_disks.insert(*disk);
    }
    Ok(released_disks)
}

/// Returns the disks of each combination of `count` failure domains.
fn unions(domains: &[Disks], count: u32) -> Vec<Disks> {
    if count == 0 {
        return vec![Disks::new()];
    }

    let mut combinations = Vec::new();
    for (index, first) in domains.iter().enumerate() {
        let rests = unions(&domains[index + 1..], count - 1);
        combinations.extend(rests.iter().map(|rest| first | rest));
    }
    combinations
}
