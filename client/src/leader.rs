//! Sends requests to the metadata leader, retries them, and converts failures into errors for the user.

use crate::error::{ClientError, Subject};
use crate::settings::ClientSettings;
use dfs_core::id::ClusterIdentity;
use dfs_core::limit::{CLUSTER_TIME_KEPT_MS, METADATA_ATTEMPT_MS, METADATA_WORK_MS};
use dfs_core::refusal::Refusal;
use dfs_core::time::ClusterTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{Leadership, ShowTime};
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::exchange::CallError;
use dfs_transport::leader::{MetadataLeader, Patience};
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Scope, Stopwatch};
use std::time::Duration;
use tokio::time::Instant;

/// Sends requests to the metadata leader. All operations of a client share one `LeaderClient`.
#[derive(Debug)]
pub(crate) struct LeaderClient {
    leader: MetadataLeader,
    settings: ClientSettings,
    scope: Scope,
    endpoint: Endpoint,
    /// The last known cluster time, when it was requested, and the history of the metadata then. A recovery begins another
    /// history, and advances the time.
    time: Mutex<Option<(ClusterTime, Instant, Option<ClusterIdentity>)>>,
}

impl LeaderClient {
    pub(crate) fn new(
        scope: Scope,
        endpoint: Endpoint,
        seeds: Vec<HostAddress>,
        settings: ClientSettings,
    ) -> LeaderClient {
        let patience = Patience {
            silence: Duration::from_millis(METADATA_ATTEMPT_MS),
            total: Duration::from_millis(METADATA_WORK_MS),
        };
        LeaderClient {
            leader: MetadataLeader::new(endpoint.clone(), seeds, patience),
            scope,
            endpoint,
            settings,
            time: Mutex::default(),
        }
    }

    /// Sends a request to the metadata leader, and retries until the timeout from [`ClientSettings`]. Errors name the
    /// `subject`.
    pub(crate) async fn ask<R: Request>(&self, request: &R, subject: Subject<'_>) -> Result<R::Reply, ClientError> {
        let began = self.scope.stopwatch();
        let reply = self.leader.call(request, |cause| self.patience(cause)).await;
        reply.map_err(|cause| self.error(cause, subject, &began))
    }

    /// Returns the cluster time, a clock that the metadata nodes share. The result is at most [`CLUSTER_TIME_KEPT_MS`]
    /// old. Requests that change something carry the cluster time of their first attempt.
    pub(crate) async fn time(&self) -> Result<ClusterTime, ClientError> {
        let now = Instant::now();
        let known = *self.time.lock();
        if let Some((time, since, cluster)) = known
            && cluster == self.endpoint.cluster()
            && now.saturating_duration_since(since) < Duration::from_millis(CLUSTER_TIME_KEPT_MS)
        {
            return Ok(time);
        }
        let time = self.ask(&ShowTime {}, Subject::Cluster).await?;
        *self.time.lock() = Some((time, now, self.endpoint.cluster()));
        Ok(time)
    }

    /// Asks any one metadata node which node is the leader.
    pub(crate) async fn who_leads(&self) -> Result<Leadership, ClientError> {
        let began = self.scope.stopwatch();
        let leadership = self.leader.who_leads(|cause| self.patience(cause)).await;
        leadership.map_err(|cause| self.error(cause, Subject::Cluster, &began))
    }

    fn patience(&self, cause: &CallError) -> Duration {
        match cause {
            CallError::Refused(Refusal::TooFewNodes { .. } | Refusal::TooFewDomains(_)) => {
                self.settings.too_few_nodes_timeout
            }
            _ if self.leader.was_reached() => self.settings.operation_timeout,
            _ => self.settings.connect_timeout,
        }
    }

    fn error(&self, cause: CallError, subject: Subject<'_>, began: &Stopwatch) -> ClientError {
        use Refusal::{Internal, NotLeader, Stopping, Unavailable};
        match cause {
            CallError::Refused(refusal) if !matches!(refusal, NotLeader { .. } | Unavailable | Stopping | Internal) => {
                ClientError::of_refusal(refusal, subject)
            }
            cause if self.leader.was_reached() => ClientError::Unavailable { waited: began.elapsed(), cause },
            cause => ClientError::Unreachable { tried: self.leader.seeds().to_vec(), cause },
        }
    }
}
