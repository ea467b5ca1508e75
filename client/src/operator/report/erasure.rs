//! The report about erasure coding.

use super::moment::span;
use dfs_core::erasure::{CodingObstacle, CodingTotals, Margin, SHARDS, SpreadLimit, SpreadShortage, Unsuitable};
use dfs_core::location::Domains;
use dfs_core::settings::ClusterSettings;
use dfs_core::time::whole_milliseconds;
use dfs_core::unit::{ByteCount, count};
use dfs_core::wire::metadata::{CodingSurvey, StorageNodeInfo};
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;

/// What erasure coding has done and will do. Sizes are those of the data, unless they say otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ErasureReport {
    /// True if it is on.
    pub on: bool,
    /// The number of hosts whose loss coded data survives. It also survives that of any two disks.
    pub survives_hosts: u8,
    /// The data that is coded.
    pub coded_bytes: u64,
    /// The data whose parity is being built. It keeps its copies until a backup of the metadata has that parity.
    pub building_bytes: u64,
    /// The data that is getting its copies back.
    pub leaving_bytes: u64,
    /// The data that is still to be coded.
    pub waiting_bytes: u64,
    /// Why nothing further is coded now; null if nothing is in the way.
    pub held_back: Option<String>,
    /// The data that keeps its copies.
    pub not_worth_it: Vec<UncodedData>,
    /// The disk space that coding has freed.
    pub saved_bytes: u64,
    /// The disk space that it will still free.
    pub saving_bytes: u64,
    /// About how long that takes; null if rebalancing is off.
    pub eta_ms: Option<u64>,
    /// The clients of 0.1.0 that were seen in the last week.
    pub old_clients: Vec<String>,
    /// How often two hosts have computed different bytes for a stripe. `status` names the nodes for a day.
    pub disagreements: u64,
}

/// Data that keeps its copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UncodedData {
    /// Why.
    pub reason: String,
    /// Its size.
    pub bytes: u64,
}

fn staying(nodes: &[StorageNodeInfo]) -> Vec<Domains> {
    nodes.iter().filter(|node| node.mode.stays()).map(|node| node.location.domains()).collect()
}

/// Returns what the storage nodes lack for a stripe, if anything.
#[must_use]
pub fn coding_shortage(nodes: &[StorageNodeInfo]) -> Option<SpreadShortage> {
    SpreadShortage::of(&staying(nodes))
}

/// Returns the number of hosts whose loss a stripe on these nodes survives.
#[must_use]
pub fn survived_hosts(nodes: &[StorageNodeInfo]) -> u8 {
    let limit = SpreadLimit::of(staying(nodes).into_iter()).one_per_host();
    if limit.shards_on(staying(nodes).into_iter()) == SHARDS { 2 } else { 1 }
}

/// Describes how many more disks or hosts a chunk can lose.
#[must_use]
pub fn margin_text(Margin { disks, hosts }: Margin) -> String {
    match (disks, hosts) {
        (0, _) => "has no margin left".to_owned(),
        (_, 0) => format!("survives the loss of any {}, but not of any host", count(disks.into(), "disk", "disks")),
        _ => format!(
            "survives the loss of any {} or {}",
            count(disks.into(), "disk", "disks"),
            count(hosts.into(), "host", "hosts")
        ),
    }
}

/// Describes the groups with parity in one line.
#[must_use]
pub fn coding_line(totals: CodingTotals) -> String {
    let changing = [(totals.building_bytes, "getting parity"), (totals.leaving_bytes, "getting copies back")];
    let changing = changing
        .into_iter()
        .filter(|(bytes, _)| *bytes > 0)
        .map(|(bytes, what)| format!("; {} {what}", ByteCount(bytes)));
    let on_disks = ByteCount(totals.coded_bytes + totals.parity_bytes);
    format!("{} coded as 4+2, in {on_disks} on disks{}", ByteCount(totals.coded_bytes), String::from_iter(changing))
}

impl ErasureReport {
    /// Describes a cluster with these settings and storage nodes. `obstacle` is what its leader reports.
    #[must_use]
    pub fn new(
        survey: &CodingSurvey,
        settings: &ClusterSettings,
        nodes: &[StorageNodeInfo],
        obstacle: Option<CodingObstacle>,
    ) -> ErasureReport {
        let old_clients = Vec::from_iter(survey.old_clients.iter().map(|(name, _)| name.clone()));
        let held_back = match coding_shortage(nodes) {
            Some(shortage) => Some(shortage.to_string()),
            None if !old_clients.is_empty() && settings.erasure_despite_old_clients == 0 => Some(format!(
                "clients of 0.1.0 cannot decode, and these were seen in the last week: {}",
                old_clients.join(", ")
            )),
            None => obstacle.map(|obstacle| obstacle.to_string()),
        };
        let unsuitable =
            survey.unsuitable_bytes.iter().map(|(reason, bytes): (&Unsuitable, _)| (reason.to_string(), *bytes));
        let uncoded =
            unsuitable.chain([("is deleted".to_owned(), survey.deleted_bytes)]).filter(|(_, bytes)| *bytes > 0);
        // Each disk has its own rebalancing budget. Coding sends the parity and a quarter of the data, so 3/4 of the waiting bytes.
        let bytes_per_ms = (settings.rebalance_mib_per_s << 20) * staying(nodes).len() as u64 / 1000;
        ErasureReport {
            on: settings.is_coding(),
            survives_hosts: survived_hosts(nodes),
            coded_bytes: survey.totals.coded_bytes,
            building_bytes: survey.totals.building_bytes,
            leaving_bytes: survey.totals.leaving_bytes,
            waiting_bytes: survey.waiting_bytes,
            held_back,
            not_worth_it: uncoded.map(|(reason, bytes)| UncodedData { reason, bytes }).collect(),
            saved_bytes: survey.saved_bytes,
            saving_bytes: survey.saving_bytes,
            eta_ms: (survey.waiting_bytes / 4 * 3).checked_div(bytes_per_ms),
            old_clients,
            disagreements: survey.totals.disagreements,
        }
    }

    /// Says what coded data survives.
    #[must_use]
    pub fn survival(&self) -> String {
        format!(
            "the loss of any two disks, or of {}",
            if self.survives_hosts > 1 { "any two hosts" } else { "one host" }
        )
    }

    /// Says how long the waiting data needs, besides the time until it has the age `after`.
    #[must_use]
    pub fn duration(&self, after: Duration) -> String {
        let time = |ms: u64| span(Duration::from_secs(ms.div_ceil(1000).max(1)));
        let work = self.eta_ms.map_or("for ever".to_owned(), |ms| format!("at least {}", time(ms)));
        let age =
            (!after.is_zero()).then(|| format!("; data is coded when it is {} old", time(whole_milliseconds(after))));
        work + &age.unwrap_or_default()
    }
}
