//! Sends requests to the metadata leader, retries them, and converts failures into errors for the user.

use crate::files::error::ErrorKind;
use crate::files::error::{ClientError, Subject};
use crate::files::settings::ClientSettings;
use crate::files::waiter::{Waiter, while_waiting};
use dfs_core::id::ClusterIdentity;
use dfs_core::limit::{CLUSTER_TIME_KEPT_MS, METADATA_ATTEMPT_MS, METADATA_WORK_MS};
use dfs_core::refusal::Refusal;
use dfs_core::time::ClusterTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::ShowSettings;
use dfs_core::wire::metadata::{LeaderTime, Leadership, Once, ServeAwaited, ServeSigned, ShowTime, Signer};
use dfs_transport::address::HostAddress;
use dfs_transport::encoded::{EncodedRequest, ReceivedMessage};
use dfs_transport::endpoint::Endpoint;
use dfs_transport::exchange::CallError;
use dfs_transport::leader::{MetadataLeader, Patience};
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Scope, Stopwatch};
use futures_util::future::{BoxFuture, FutureExt};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const TIME_KEPT: Duration = Duration::from_millis(CLUSTER_TIME_KEPT_MS);
/// How long a client caches whether erasure coding is on.
const CODING_KEPT: Duration = Duration::from_secs(30);

/// Sends requests to the metadata leader. Clones share the search for the leader, and the cluster time.
#[derive(Clone, Debug)]
pub(crate) struct LeaderClient {
    leader: Arc<MetadataLeader>,
    settings: ClientSettings,
    scope: Scope,
    endpoint: Endpoint,
    time: Arc<KnownTime>,
    /// Whether erasure coding is on, and when that was requested.
    coding: Arc<Mutex<Option<(bool, Instant)>>>,
    /// If present, each request is sent inside a [`ServeSigned`].
    pub(crate) signer: Option<Signer>,
    /// If this and `signer` are present, each change is sent inside a [`ServeAwaited`].
    pub(crate) waiter: Option<Arc<dyn Waiter>>,
}

#[derive(Debug, Default)]
struct KnownTime {
    /// The last known cluster time, when it was requested, and the history of the metadata then. A recovery begins another
    /// history, and advances the time.
    last: Mutex<Option<(ClusterTime, Instant, Option<ClusterIdentity>)>>,
    /// Held while the time is requested in advance. Nobody waits for it.
    refreshing: tokio::sync::Mutex<()>,
    /// The time in the last [`Refusal::Late`].
    of_leader: Mutex<LeaderTime>,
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
            leader: Arc::new(MetadataLeader::new(endpoint.clone(), seeds, patience)),
            scope,
            endpoint,
            settings,
            time: Arc::default(),
            coding: Arc::default(),
            signer: None,
            waiter: None,
        }
    }

    /// Sends a request to the metadata leader, and retries until the timeout from [`ClientSettings`]. Errors name the
    /// `subject`.
    pub(crate) fn ask<'a, R: Request>(
        &'a self,
        request: &R,
        subject: Subject<'a>,
    ) -> impl Future<Output = Result<R::Reply, ClientError>> + use<'a, R> {
        self.ask_encoded(EncodedRequest::new(request), subject, None).map(decode)
    }

    /// Like [`LeaderClient::ask`], for a change. No try of it begins after the [`Waiter`] has gone.
    pub(crate) fn ask_change<'a, R>(
        &'a self,
        request: &Once<R>,
        subject: Subject<'a>,
    ) -> impl Future<Output = Result<<Once<R> as Request>::Reply, ClientError>> + use<'a, R>
    where
        Once<R>: Request,
    {
        self.ask_encoded(EncodedRequest::new(request), subject, self.waiter.as_deref()).map(decode)
    }

    fn ask_encoded<'a>(
        &'a self,
        request: EncodedRequest,
        subject: Subject<'a>,
        waiter: Option<&'a dyn Waiter>,
    ) -> BoxFuture<'a, Result<ReceivedMessage, ClientError>> {
        Box::pin(async move {
            let began = self.scope.stopwatch();
            let signed = self.signer.clone().map(|signer| ServeSigned { signer, request: request.enclosed() });
            let reply = match (signed, waiter) {
                (None, _) => self.call(request).await,
                (Some(signed), None) => self.call(EncodedRequest::new(&signed)).await,
                (Some(signed), Some(waiter)) => {
                    let awaited = while_waiting(waiter, Box::pin(self.call_awaited(signed, &began)));
                    awaited.await.ok_or(ClientError::Abandoned)?
                }
            };
            reply.map_err(|cause| self.error(cause, subject, &began))
        })
    }

    async fn call(&self, request: EncodedRequest) -> Result<ReceivedMessage, CallError> {
        // After a `TrashFull`, keep the trash timeout for all later errors. Timeouts count from the first try, so one lost try after a long
        // wait would otherwise end the call.
        let awaits_trash = AtomicBool::new(false);
        let patience = |cause: &CallError| {
            let is_full = matches!(cause, CallError::Refused(Refusal::TrashFull));
            let was_full = awaits_trash.fetch_or(is_full, Ordering::Relaxed);
            self.patience(cause).max(if was_full { self.settings.trash_timeout } else { Duration::ZERO })
        };
        self.leader.call_encoded(&request, &patience).await
    }

    /// Sends a change, and again with the leader's time while the leader refuses it as late. The caller checks the waiter before each poll.
    async fn call_awaited(&self, signed: ServeSigned, began: &Stopwatch) -> Result<ReceivedMessage, CallError> {
        let mut awaited = ServeAwaited { seen: *self.time.of_leader.lock(), signed };
        loop {
            match self.call(EncodedRequest::new(&awaited)).await {
                Err(CallError::Refused(Refusal::Late { now })) if began.elapsed() < self.settings.operation_timeout => {
                    (awaited.seen, *self.time.of_leader.lock()) = (now, now);
                }
                // The leader is of release 0.1.0.
                Err(CallError::Refused(Refusal::UnknownMethod)) => {
                    return self.call(EncodedRequest::new(&awaited.signed)).await;
                }
                reply => return reply,
            }
        }
    }

    /// Returns the cluster time, a clock that the metadata nodes share. Requests that change something carry the cluster time
    /// of their first attempt.
    ///
    /// The result is at most [`CLUSTER_TIME_KEPT_MS`] old. It is never extrapolated, because cluster time stands still between
    /// two leaders, and a time that is too late could let a request take effect twice.
    pub(crate) async fn time(&self) -> Result<ClusterTime, ClientError> {
        match self.known_time(TIME_KEPT) {
            Some(time) => Ok(time),
            None => Box::pin(self.request_time()).await,
        }
    }

    /// Requests the cluster time if it will soon be too old, so that [`LeaderClient::time`] need not wait. Of many concurrent
    /// callers, only one sends a request.
    pub(crate) async fn refresh_time(&self) -> Result<(), ClientError> {
        if self.known_time(TIME_KEPT / 2).is_some() {
            return Ok(());
        }
        match self.time.refreshing.try_lock() {
            Ok(_refreshing) => Box::pin(self.request_time()).await.map(drop),
            Err(_) => Ok(()),
        }
    }

    fn known_time(&self, age_max: Duration) -> Option<ClusterTime> {
        let (time, since, cluster) = (*self.time.last.lock())?;
        (cluster == self.endpoint.cluster() && since.elapsed() < age_max).then_some(time)
    }

    async fn request_time(&self) -> Result<ClusterTime, ClientError> {
        let now = Instant::now();
        let time = self.ask(&ShowTime {}, Subject::Cluster).await?;
        *self.time.last.lock() = Some((time, now, self.endpoint.cluster()));
        Ok(time)
    }

    /// Returns true if erasure coding is on. A leader of 0.1.0 refuses a gateway's request for the settings, which counts as off.
    pub(crate) async fn is_coding(&self) -> Result<bool, ClientError> {
        let known = *self.coding.lock();
        if let Some((is_on, _)) = known.filter(|(_, at)| at.elapsed() < CODING_KEPT) {
            return Ok(is_on);
        }
        let as_itself = LeaderClient { signer: None, waiter: None, ..self.clone() };
        let is_on = match as_itself.ask(&ShowSettings {}, Subject::Cluster).await {
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            settings => settings.is_ok_and(|settings| settings.is_coding()),
        };
        *self.coding.lock() = Some((is_on, Instant::now()));
        Ok(is_on)
    }

    /// Replaces the list of known metadata nodes.
    pub(crate) fn set_members(&self, members: Vec<dfs_core::wire::NodeAddress>) {
        self.leader.set_members(members);
    }

    /// Returns the addresses of metadata nodes from the configuration.
    pub(crate) fn seeds(&self) -> &[HostAddress] {
        self.leader.seeds()
    }

    /// Asks any one metadata node which node is the leader.
    pub(crate) async fn who_leads(&self) -> Result<Leadership, ClientError> {
        let began = self.scope.stopwatch();
        let leadership = self.leader.who_leads(&|cause| self.patience(cause)).await;
        leadership.map_err(|cause| self.error(cause, Subject::Cluster, &began))
    }

    fn patience(&self, cause: &CallError) -> Duration {
        match cause {
            CallError::Refused(
                Refusal::TooFewNodes { .. }
                | Refusal::TooFewDomains(_)
                | Refusal::DisksFull { .. }
                | Refusal::DisksFullWithSnapshots { .. },
            ) => self.settings.too_few_nodes_timeout,
            CallError::Refused(Refusal::TrashFull) => self.settings.trash_timeout,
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

fn decode<T: DeserializeOwned>(reply: Result<ReceivedMessage, ClientError>) -> Result<T, ClientError> {
    reply?.decode().map_err(|_| ClientError::InvalidReply("it cannot be decoded"))
}
