//! Tracks the requests that gateways have served, and which gateways are overloaded.

use super::ClusterServer;
use dfs_core::limit::{DESCRIBED_NODES_MAX, HOST_SILENCE_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{GatewayRequests, ReportOverload};
use dfs_core::wire::problem::{GatewayLimit, Problem};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A gateway's report expires after this time.
const REPORT_KEPT: Duration = Duration::from_millis(HOST_SILENCE_MS);

/// The load that comes from gateways. Kept only in memory.
#[derive(Default)]
pub(super) struct GatewayLoad {
    /// The latest report of each overloaded gateway, by name.
    overloads: Mutex<BTreeMap<String, Overload>>,
    /// The latest request counts of each gateway that has reported to this node, by name.
    served: Mutex<BTreeMap<String, GatewayRequests>>,
}

struct Overload {
    limit: GatewayLimit,
    reported_at: Instant,
}

impl GatewayLoad {
    /// Returns a problem for each gateway that has recently reported an overload.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let overloads = self.overloads.lock();
        overloads
            .iter()
            .filter(|(_, overload)| overload.reported_at.elapsed() < REPORT_KEPT)
            .map(|(name, overload)| Problem::GatewayOverloaded(name.clone(), overload.limit))
            .collect()
    }
}

impl ClusterServer<'_> {
    /// Records the request counts of the gateway with this name.
    pub(crate) fn report_requests(
        &self,
        counts: GatewayRequests,
        gateway: &str,
    ) -> Result<(), Refusal> {
        self.raft.check_leadership()?;
        self.memory.gateway_load.served.lock().insert(gateway.to_owned(), counts);
        Ok(())
    }

    pub(crate) fn gateway_requests(&self) -> Result<Vec<(String, GatewayRequests)>, Refusal> {
        self.raft.check_leadership()?;
        Ok(Vec::from_iter(self.memory.gateway_load.served.lock().clone()))
    }

    /// Records that the gateway with this name keeps refusing requests.
    pub(crate) fn report_overload(
        &self,
        report: &ReportOverload,
        gateway: &str,
    ) -> Result<(), Refusal> {
        self.raft.check_leadership()?;

        let mut overloads = self.memory.gateway_load.overloads.lock();
        overloads.retain(|name, overload| {
            name != gateway && overload.reported_at.elapsed() < REPORT_KEPT
        });
        if overloads.len() < DESCRIBED_NODES_MAX {
            let overload = Overload { limit: report.limit, reported_at: Instant::now() };
            overloads.insert(gateway.to_owned(), overload);
        }
        Ok(())
    }
}
