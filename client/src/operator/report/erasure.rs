//! The report about erasure coding.

use super::SurvivedFailures;
use super::moment::span;
use dfs_core::operator::ConversionEstimate;
use dfs_core::placement::erasure::{CodingTotals, SHARDS, SpreadLimit, SpreadShortage};
use dfs_core::placement::location::Domains;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::time::whole_milliseconds;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{ClusterSummary, CodingSurvey, Health, NodeMode, StorageNodeInfo};
use dfs_core::wire::problem::Problem;
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;

/// The progress of erasure coding. Sizes exclude redundancy unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ErasureReport {
    /// True if erasure coding is enabled.
    pub on: bool,
    /// The failures that coded data survives; null if that is unknown, or if there is no coded
    /// data.
    pub survives: Option<SurvivedFailures>,
    /// The same as `survives.hosts`, or 0 if `survives` is null.
    pub survives_hosts: u32,
    /// The size of the data that is erasure coded.
    pub coded_bytes: u64,
    /// The size of the data whose parity is being built.
    ///
    /// This data keeps its replicas until a metadata backup records the parity.
    pub building_bytes: u64,
    /// The size of the data that is being converted back to replicas.
    pub leaving_bytes: u64,
    /// The size of the data that is waiting to be coded.
    pub waiting_bytes: u64,
    /// Why coding is blocked; null if it is not.
    pub held_back: Option<String>,
    /// The data that will stay replicated, grouped by reason.
    pub not_worth_it: Vec<UncodedData>,
    /// The disk space that coding has freed.
    pub saved_bytes: u64,
    /// The additional disk space that coding is expected to free.
    pub saving_bytes: u64,
    /// The estimated time to code the waiting data; null if rebalancing is off.
    pub eta_ms: Option<u64>,
    /// Number of times that two hosts computed different bytes for the same stripe.
    ///
    /// `status` names the nodes for a day afterwards.
    pub disagreements: u64,
}

/// Data that stays replicated instead of being erasure coded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UncodedData {
    /// Why the data is not coded.
    pub reason: String,
    /// The size of the data.
    pub bytes: u64,
}

/// Returns the failure domains of each node that is neither draining nor removed.
fn usable_domains(nodes: &[StorageNodeInfo]) -> Vec<Domains> {
    nodes.iter().filter(|node| node.mode.stays()).map(|node| node.location.domains()).collect()
}

/// Returns why these storage nodes cannot hold a stripe, or `None` if they can.
#[must_use]
pub fn coding_shortage(nodes: &[StorageNodeInfo]) -> Option<SpreadShortage> {
    SpreadShortage::of(&usable_domains(nodes))
}

/// Describes the failures that data would survive if it were coded on these nodes now.
///
/// A stripe tolerates the loss of two shards. That is two hosts only if each shard gets a host of
/// its own, which depends on the free space at the time of its conversion.
#[must_use]
pub fn coding_forecast(nodes: &[StorageNodeInfo]) -> &'static str {
    let has_space = |node: &&StorageNodeInfo| {
        node.health == Health::Alive
            && node.mode == NodeMode::Active
            && node.load.is_some_and(|load| !load.refuses_chunks)
    };
    let targets = nodes.iter().filter(has_space).map(|node| node.location.domains());
    let limit = SpreadLimit::of(usable_domains(nodes).into_iter()).one_per_host();

    if limit.shards_on(targets) == SHARDS {
        "the loss of any 2 disks or 1 host; of 2 hosts if six stay online with free space"
    } else {
        "the loss of any 2 disks or 1 host"
    }
}

/// Describes in one line how much data is coded or being converted.
#[must_use]
pub fn coding_line(totals: CodingTotals) -> String {
    let mut conversions = String::new();
    for (bytes, stage) in [
        (totals.building_bytes, "being encoded"),
        (totals.leaving_bytes, "being converted back to copies"),
    ] {
        if bytes > 0 {
            conversions += &format!("; {} {stage}", ByteCount(bytes));
        }
    }

    let disk_space = ByteCount(totals.coded_bytes + totals.parity_bytes);
    format!("{} coded as 4+2, in {disk_space} on disks{conversions}", ByteCount(totals.coded_bytes))
}

impl ErasureReport {
    /// Builds the report.
    #[must_use]
    pub fn new(
        survey: &CodingSurvey,
        settings: &ClusterSettings,
        nodes: &[StorageNodeInfo],
        status: &ClusterSummary,
    ) -> ErasureReport {
        let survives = SurvivedFailures::of(status.survival.coded);
        let obstacle = status.problems.iter().find_map(|problem| match problem {
            Problem::CodingHeldBack(obstacle) => Some(obstacle),
            _ => None,
        });

        let held_back = match coding_shortage(nodes) {
            Some(shortage) => Some(shortage.to_string()),
            None => obstacle.map(|obstacle| obstacle.to_string()),
        };

        // List the data that will stay replicated, by reason.
        let mut uncoded_data = Vec::new();
        for (reason, bytes) in survey.unsuitable_bytes.iter() {
            uncoded_data.push(UncodedData { reason: reason.to_string(), bytes: *bytes });
        }
        uncoded_data
            .push(UncodedData { reason: "is deleted".to_owned(), bytes: survey.deleted_bytes });
        uncoded_data.retain(|data| data.bytes > 0);

        let disks = usable_domains(nodes).len() as u64;
        let eta = ConversionEstimate::new(survey, disks, settings).map(ConversionEstimate::total);

        ErasureReport {
            on: settings.is_coding(),
            survives,
            survives_hosts: survives.map_or(0, |failures| failures.hosts),
            coded_bytes: survey.totals.coded_bytes,
            building_bytes: survey.totals.building_bytes,
            leaving_bytes: survey.totals.leaving_bytes,
            waiting_bytes: survey.waiting_bytes,
            held_back,
            not_worth_it: uncoded_data,
            saved_bytes: survey.saved_bytes,
            saving_bytes: survey.saving_bytes,
            eta_ms: eta.map(whole_milliseconds),
            disagreements: survey.totals.disagreements,
        }
    }

    /// Describes how long coding will take, and the age that data must reach first.
    #[must_use]
    pub fn duration(&self, age_min: Duration) -> String {
        let whole_seconds = |ms: u64| span(Duration::from_secs(ms.div_ceil(1000).max(1)));

        // There is no estimate if the rebalancing bandwidth is zero, in which case coding never
        // finishes.
        let mut text = match self.eta_ms {
            Some(eta_ms) => format!("about {}", whole_seconds(eta_ms)),
            None => "forever".to_owned(),
        };
        if !age_min.is_zero() {
            text += &format!(
                "; data is coded when it is {} old",
                whole_seconds(whole_milliseconds(age_min))
            );
        }
        text
    }
}
