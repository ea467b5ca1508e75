//! `status`: shows the cluster's health, its problems with their remedies, and its statistics.

mod check;
mod verdict;

use crate::view::table::labelled;
use dfs_client::report::figures;
use dfs_core::health::ServiceMargin;

use crate::command::connect::{ClusterArgs, local_cluster_of};
use crate::command::runtime::run_with_client;
use crate::view::output::{print, show};
use crate::view::{json, leaderless, node_report};
use clap::Args;
use dfs_client::diagnosis::Diagnosis;
use dfs_client::failure::Failure;
use dfs_client::report::{DiagnosisReport, StatusReport};
use dfs_client::{Client, ClientError, Leaderless, NodeReport, World};
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::ClusterSummary;
use dfs_core::wire::problem::ProblemKind;

const EXAMPLES: &str = "\
Examples:
  dfs-cli status
  dfs-cli status --check
  dfs-cli status --actors
  dfs-cli status --json | jq -r .verdict

The verdict is one of:
  healthy       uploads work, a recent backup exists, and every chunk has its copies, on several \
hosts, racks and zones if there are any
  degraded      redundancy or a safeguard is reduced, or has not been checked yet
  data at risk  some data cannot be read, or one more failure could destroy it
  unavailable   the cluster cannot serve requests, or cannot accept uploads

Without a metadata leader, the command shows what the metadata nodes know, and exits with code 5.

With --check, the exit codes follow the Nagios plugin convention instead: 0 healthy, 1 degraded, \
2 data at risk or unavailable, 3 the check itself failed.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct StatusArgs {
    /// Print one line and return the verdict as the exit code, for monitoring
    #[arg(long, conflicts_with = "actors")]
    check: bool,
    /// Show the actors (restartable components) of all nodes instead
    #[arg(long)]
    actors: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl StatusArgs {
    /// Prints the cluster's status. If there is no leader, prints what is known and then fails.
    pub fn run(self) -> Result<(), Failure> {
        let connect = |world: &World| self.cluster.status_client(world);
        if self.actors {
            return run_with_client(connect, async |_, client| self.show_actors(client).await);
        }

        let status = run_with_client(connect, Status::fetch);
        if self.check {
            return check::conclude(status, self.json);
        }

        let mut status = status?;
        let path = self.cluster.choice.path_without_note();
        if !self.json && path.is_ok_and(|path| local_cluster_of(&path).is_some()) {
            status.omit_advice_to_grow();
        }

        // A missing leader takes precedence over a failure to print.
        let print_result = print(if self.json { status.json() } else { status.screen() });
        match status.state {
            ClusterState::WithLeader { .. } => print_result,
            ClusterState::Leaderless(_, failure) | ClusterState::Unreachable(failure) => {
                Err(failure)
            }
        }
    }

    /// Prints the actors of all nodes, or only of the metadata nodes if there is no leader.
    async fn show_actors(&self, client: &Client) -> Result<(), Failure> {
        let print_nodes = |nodes: &[NodeReport]| {
            show(self.json, || node_report::processes(nodes), || node_report::actors_table(nodes))
        };

        match client.admin().nodes().await {
            Ok(nodes) => print_nodes(&client.admin().node_reports(&nodes).await),
            Err(error) => {
                Err(leaderless::explain(client, error, |state| print_nodes(&state.members)).await)
            }
        }
    }
}

/// The diagnosis of a cluster, and the state that it is based on.
struct Status {
    diagnosis: Diagnosis,
    state: ClusterState,
}

/// The cluster's state, as far as it could be queried.
///
/// The variants without a leader hold the failure with which `status` exits.
enum ClusterState {
    /// The metadata leader responded.
    WithLeader {
        summary: Box<ClusterSummary>,
        service: Option<ServiceMargin>,
        /// How long a new leader waits for reports before it declares storage nodes dead.
        listen_ms: u64,
        /// The nodes whose heartbeats are overdue. They do not affect the verdict.
        overdue: Vec<NodeName>,
    },
    /// Some metadata nodes responded, but there is no leader.
    Leaderless(Box<Leaderless>, Failure),
    /// No metadata node reported its state.
    Unreachable(Failure),
}

impl Status {
    /// Queries the cluster. An unavailable or unreachable cluster is a status, not an error.
    async fn fetch(world: &World, client: &Client) -> Result<Status, Failure> {
        let error = match Status::ask_leader(world, client).await {
            Ok(status) => return Ok(status),
            Err(error @ (ClientError::Unavailable { .. } | ClientError::Unreachable { .. })) => {
                error
            }
            Err(error) => return Err(error.into()),
        };

        // Without a leader, ask the metadata nodes directly.
        if matches!(error, ClientError::Unavailable { .. })
            && let Some(members) = client.admin().leaderless().await
        {
            let failure = Failure::from(error).hint(members.hint());
            return Ok(Status {
                diagnosis: members.diagnosis(),
                state: ClusterState::Leaderless(members.into(), failure),
            });
        }

        Ok(Status {
            diagnosis: Diagnosis::unreachable(&error),
            state: ClusterState::Unreachable(error.into()),
        })
    }

    /// Builds the status from the leader's summary and the expiry dates of the certificates.
    async fn ask_leader(world: &World, client: &Client) -> Result<Status, ClientError> {
        let admin = client.admin();
        let (summary, nodes, settings) =
            tokio::try_join!(admin.status(), admin.nodes(), admin.settings())?;
        let members = admin.describe_members(&nodes.metadata).await;

        let authority_expiry = admin.authority_expires();
        let now = world.wall_clock.now();
        let diagnosis = Diagnosis::with_certificates(
            &summary,
            authority_expiry,
            nodes.certificates(&members),
            now,
        );

        Ok(Status {
            diagnosis,
            state: ClusterState::WithLeader {
                summary: summary.into(),
                service: nodes.service_margin(&settings),
                listen_ms: settings.dead_after_ms,
                overdue: nodes.overdue(settings.heartbeat_interval_ms),
            },
        })
    }

    /// Drops the notices that ask for more machines, if no other machine can reach the cluster.
    ///
    /// The lines `domains` and `margin` still say that all copies share a host.
    fn omit_advice_to_grow(&mut self) {
        use ProblemKind::{FewHosts, FewMetadataNodes, Incomplete};

        if let ClusterState::WithLeader { summary, .. } = &self.state
            && summary.leader.address.ip().is_loopback()
        {
            self.diagnosis.problems.retain(|problem| {
                !matches!(problem.cause.kind(), FewHosts | FewMetadataNodes | Incomplete)
            });
        }
    }

    /// Formats the status as text: the verdict first, and then the details.
    fn screen(&self) -> String {
        let verdict = |overdue: &[NodeName]| verdict::screen(&self.diagnosis, overdue);
        match &self.state {
            ClusterState::WithLeader { summary, service, listen_ms, overdue } => {
                let lines = figures::all(summary, service.as_ref(), *listen_ms);
                verdict(overdue) + "\n" + &labelled(lines)
            }
            ClusterState::Leaderless(members, _) => {
                verdict(&[]) + "\n" + &leaderless::screen(members)
            }
            ClusterState::Unreachable(_) => verdict(&[]),
        }
    }

    fn json(&self) -> String {
        let text = match &self.state {
            ClusterState::WithLeader { summary, service, .. } => {
                json::indented(&StatusReport::new(summary, &self.diagnosis, service.as_ref()))
            }
            ClusterState::Leaderless(members, _) => json::indented(&members.report()),
            ClusterState::Unreachable(_) => json::indented(&DiagnosisReport::from(&self.diagnosis)),
        };
        text + "\n"
    }
}

#[cfg(test)]
pub mod tests;
