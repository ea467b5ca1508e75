//! Sends requests to the metadata leader, retries them, and converts failures into errors for the
//! user.

use super::leader_share::LeaderShare;
use super::waiter::{Waiter, while_waiting};
use crate::files::error::{ClientError, Subject};
use crate::files::holder_state::{ChangeDescription, Enclosure, HolderState, RunningRequest};
use crate::files::settings::ClientSettings;
use dfs_core::format::FormatLevel;
use dfs_core::limit::{CLUSTER_TIME_KEPT_MS, METADATA_ATTEMPT_MS, METADATA_WORK_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::ClusterIdentity;
use dfs_core::types::position::LeaderTime;
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    ForwardRequest, Leadership, Once, ServeSigned, ShowSettings, ShowTime, ShownTime, Signer,
    WhoLeads,
};
use dfs_core::wire::request::RequestClass;
use dfs_transport::address::HostAddress;
use dfs_transport::encoded::{EncodedRequest, ReceivedMessage};
use dfs_transport::endpoint::Endpoint;
use dfs_transport::exchange::CallError;
use dfs_transport::leader::{MetadataLeader, Patience};
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Scope, Stopwatch};
use futures_util::future::{BoxFuture, FutureExt};
use serde::de::DeserializeOwned;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

/// How long a client caches the cluster time.
const TIME_KEPT: Duration = Duration::from_millis(CLUSTER_TIME_KEPT_MS);
/// How long a client caches whether erasure coding is on.
const CODING_KEPT: Duration = Duration::from_secs(30);
/// How long a request waits for the trash before its [`SpaceWaitHook`] is called.
const SILENT_SPACE_WAIT: Duration = Duration::from_secs(2);
/// How long a client tries to refresh its list of metadata nodes.
const REFRESH_TIME: Duration = Duration::from_secs(5);

/// Receives the refusal of a request that waits until deleted files are freed.
type SpaceWaitHook = fn(&Refusal);

/// Sends requests to the metadata leader.
///
/// Clones share the leader's address and the cached cluster time.
#[derive(Clone, Debug)]
pub(crate) struct LeaderClient {
    leader: Arc<MetadataLeader>,
    pub(crate) settings: ClientSettings,
    scope: Scope,
    endpoint: Endpoint,
    time: Arc<TimeCache>,
    /// When the last request started.
    used_at: Arc<Mutex<Instant>>,
    /// Caches whether erasure coding is on, with the time of the leader's reply.
    coding: Arc<Mutex<Option<(bool, Instant)>>>,
    /// The S3 user on whose behalf a gateway sends its requests, each inside a [`ServeSigned`].
    pub(crate) signer: Option<Signer>,
    /// Reports whether the S3 client still waits. If set, changes carry
    /// [`ServeSigned::seen`].
    pub(crate) waiter: Option<Arc<dyn Waiter>>,
    /// Limits the concurrent requests of the S3 user.
    pub(crate) share: Option<Arc<LeaderShare>>,
    pub(crate) on_space_wait: Arc<OnceLock<SpaceWaitHook>>,
    /// The client's read leases, which its own changes must keep up to date.
    pub(crate) holder: Option<Arc<HolderState>>,
}

/// The leader's clock readings that a client has cached.
#[derive(Debug, Default)]
struct TimeCache {
    last: Mutex<Option<TimeReading>>,
    /// Held during an early refresh. Other callers skip their refresh instead of waiting.
    refreshing: tokio::sync::Mutex<()>,
    /// The leader's time from the last [`Refusal::Late`].
    leader_time: Mutex<LeaderTime>,
}

/// A cluster time that the leader has reported.
#[derive(Clone, Copy, Debug)]
struct TimeReading {
    time: ClusterTime,
    level: FormatLevel,
    requested_at: Instant,
    /// The cluster's identity at the reading. A recovery changes the identity and advances the
    /// time, which invalidates the reading.
    cluster: Option<ClusterIdentity>,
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
            used_at: Arc::new(Mutex::new(Instant::now())),
            coding: Arc::default(),
            signer: None,
            waiter: None,
            share: None,
            on_space_wait: Arc::default(),
            holder: None,
        }
    }

    /// Returns a clone that tracks the leader separately, and limits each attempt to `total`.
    pub(crate) fn with_own_search(&self, total: Duration) -> LeaderClient {
        let patience = Patience { silence: Duration::from_millis(METADATA_ATTEMPT_MS), total };
        LeaderClient { leader: Arc::new(self.leader.fork(patience)), ..self.clone() }
    }

    /// Sends a request to the leader, and retries until the timeout from [`ClientSettings`].
    ///
    /// Errors name the `subject`.
    pub(crate) fn ask<'a, R: Request>(
        &'a self,
        request: &R,
        subject: Subject<'a>,
    ) -> impl Future<Output = Result<R::Reply, ClientError>> + use<'a, R> {
        self.ask_encoded(EncodedRequest::new(request), Enclosure::of::<R>(), subject, None)
            .map(decode)
    }

    /// Sends a request that changes something to the leader, and retries until the timeout.
    ///
    /// In a gateway, no attempt starts after the S3 client ([`Waiter`]) has stopped waiting.
    pub(crate) fn ask_change<'a, R>(
        &'a self,
        request: &Once<R>,
        subject: Subject<'a>,
    ) -> impl Future<Output = Result<<Once<R> as Request>::Reply, ClientError>> + use<'a, R>
    where
        Once<R>: Request,
    {
        self.ask_encoded(
            EncodedRequest::new(request),
            Enclosure::Named,
            subject,
            self.waiter.as_deref(),
        )
        .map(decode)
    }

    /// Sends a holder's change, and announces the cached items that it affects.
    pub(crate) fn ask_with_intent<'a, R: Request>(
        &'a self,
        request: &R,
        description: &'a ChangeDescription,
        subject: Subject<'a>,
    ) -> impl Future<Output = Result<R::Reply, ClientError>> + use<'a, R> {
        let enclosure = Enclosure::WithIntent(description);
        self.ask_encoded(EncodedRequest::new(request), enclosure, subject, None).map(decode)
    }

    /// Sends an encoded request to the leader, on behalf of an S3 user if `self.signer` is set.
    ///
    /// If `waiter` is given too, the request is cancelled once the S3 client stops waiting for it.
    fn ask_encoded<'a>(
        &'a self,
        request: EncodedRequest,
        enclosure: Enclosure<'a>,
        subject: Subject<'a>,
        waiter: Option<&'a dyn Waiter>,
    ) -> BoxFuture<'a, Result<ReceivedMessage, ClientError>> {
        Box::pin(async move {
            let signed = self.signer.clone().map(|signer| ServeSigned {
                signer,
                seen: None,
                request: request.enclosed(),
            });

            let _permit = match &signed {
                Some(signed) => self.wait_for_share(&signed.request).await?,
                None => None,
            };

            let stopwatch = self.scope.stopwatch();
            let reply = match (signed, waiter) {
                (None, _) => {
                    match self.holder.as_ref().and_then(|holder| holder.begin(enclosure)) {
                        Some(envelope) => self.call_as_holder(request, envelope).await,
                        None => self.call(request).await,
                    }
                }
                (Some(signed), None) => self.call(EncodedRequest::new(&signed)).await,
                (Some(signed), Some(waiter)) => {
                    let call =
                        while_waiting(waiter, Box::pin(self.call_awaited(signed, &stopwatch)));
                    call.await.ok_or(ClientError::Abandoned)?
                }
            };

            reply.map_err(|cause| self.error(cause, subject, &stopwatch))
        })
    }

    /// Waits until the S3 user's share allows another request of this one's class.
    async fn wait_for_share(
        &self,
        request: &ForwardRequest,
    ) -> Result<Option<SemaphorePermit<'_>>, ClientError> {
        let Some(share) = &self.share else { return Ok(None) };

        let acquisition =
            share.permits(RequestClass::of(request.method, &request.message)).acquire();
        match self.scope.timeout(self.settings.operation_timeout, acquisition).await {
            Ok(Ok(permit)) => Ok(Some(permit)),
            _ => Err(ClientError::Refused(Refusal::Overloaded)),
        }
    }

    /// Sends a request, and retries it for as long as its failures allow.
    async fn call(&self, request: EncodedRequest) -> Result<ReceivedMessage, CallError> {
        // Timeouts count from the first try. Add the time spent waiting for the trash to those of
        // later errors, or one lost reply after a long wait would end the call.
        let started_at = Instant::now();
        *self.used_at.lock() = started_at;
        let trash_wait = Mutex::new(Duration::ZERO);
        let patience = |cause: &CallError| {
            let timeout = self.retry_timeout(cause);
            if let CallError::Refused(refusal) = cause
                && matches!(refusal, Refusal::TrashFull | Refusal::DisksFullOfTrash { .. })
            {
                *trash_wait.lock() = started_at.elapsed();
                if started_at.elapsed() >= SILENT_SPACE_WAIT
                    && let Some(hook) = self.on_space_wait.get()
                {
                    hook(refusal);
                }
                return timeout;
            }
            timeout.saturating_add(*trash_wait.lock())
        };

        self.leader.call_encoded(&request, &patience).await
    }

    /// Sends a request whose reply also updates the metadata that is cached under leases.
    async fn call_as_holder(
        &self,
        request: EncodedRequest,
        envelope: RunningRequest<'_>,
    ) -> Result<ReceivedMessage, CallError> {
        match self.call(envelope.enclose(&request)).await {
            Ok(reply) => Ok(envelope.finish(reply.decode()?)),
            // The request may fit without its envelope.
            Err(CallError::Refused(Refusal::TooLarge)) => {
                drop(envelope);
                self.call(request).await
            }
            Err(error) => Err(error),
        }
    }

    /// Sends a change that the leader must refuse if it arrives late.
    ///
    /// `seen` is a recent time from the leader's clock, by which the leader judges the delay. After
    /// a refusal, the change is resent with a fresh time. The caller must therefore stop polling
    /// this future once the S3 client has disconnected.
    async fn call_awaited(
        &self,
        mut request: ServeSigned,
        stopwatch: &Stopwatch,
    ) -> Result<ReceivedMessage, CallError> {
        request.seen = Some(*self.time.leader_time.lock());

        loop {
            match self.call(EncodedRequest::new(&request)).await {
                Err(CallError::Refused(Refusal::Late { now }))
                    if stopwatch.elapsed() < self.settings.operation_timeout =>
                {
                    request.seen = Some(now);
                    *self.time.leader_time.lock() = now;
                }
                reply => return reply,
            }
        }
    }

    /// Returns the cluster time, a clock that the metadata nodes share.
    ///
    /// Requests that change something carry the cluster time of their first attempt.
    ///
    /// The result is at most [`CLUSTER_TIME_KEPT_MS`] old. It is never extrapolated, because
    /// cluster time stops while there is no leader, and a time that is too late could let a request
    /// take effect twice.
    pub(crate) async fn time(&self) -> Result<ClusterTime, ClientError> {
        match self.cached_time(TIME_KEPT) {
            Some(time) => Ok(time),
            None => Box::pin(self.request_time()).await,
        }
    }

    /// Refreshes the cached cluster time early, so that [`LeaderClient::time`] need not wait.
    ///
    /// Does nothing if the time is still fresh, or if another caller is refreshing it.
    pub(crate) async fn refresh_time(&self) -> Result<(), ClientError> {
        if self.cached_time(TIME_KEPT / 2).is_some() {
            return Ok(());
        }

        match self.time.refreshing.try_lock() {
            Ok(_refreshing) => Box::pin(self.request_time()).await.map(drop),
            Err(_) => Ok(()),
        }
    }

    /// Returns the cached cluster time, if it is younger than `age_max` and still valid.
    fn cached_time(&self, age_max: Duration) -> Option<ClusterTime> {
        let reading = (*self.time.last.lock())?;
        // A recovery changes the cluster's identity and advances its time, which invalidates the
        // reading.
        let is_valid =
            reading.cluster == self.endpoint.cluster() && reading.requested_at.elapsed() < age_max;
        is_valid.then_some(reading.time)
    }

    /// Asks the leader for the cluster time, and caches it.
    async fn request_time(&self) -> Result<ClusterTime, ClientError> {
        let requested_at = Instant::now();
        let ShownTime { time, level } = self.ask(&ShowTime {}, Subject::Cluster).await?;
        let cluster = self.endpoint.cluster();
        *self.time.last.lock() = Some(TimeReading { time, level: *level, requested_at, cluster });
        Ok(time)
    }

    /// Returns the cluster's format level, as of the last call of [`LeaderClient::time`].
    pub(crate) fn level(&self) -> FormatLevel {
        self.time.last.lock().map_or_default(|reading| reading.level)
    }

    /// Asks the leader for the cluster's format level.
    pub(crate) async fn request_level(&self) -> Result<FormatLevel, ClientError> {
        Box::pin(self.request_time()).await?;
        Ok(self.level())
    }

    /// Returns true if erasure coding is on.
    pub(crate) async fn is_coding(&self) -> Result<bool, ClientError> {
        let cache_entry = *self.coding.lock();
        if let Some((is_on, cached_at)) = cache_entry
            && cached_at.elapsed() < CODING_KEPT
        {
            return Ok(is_on);
        }

        // Ask in this client's own name, not on behalf of an S3 user.
        let unsigned_client = LeaderClient { signer: None, waiter: None, ..self.clone() };
        let is_on = unsigned_client.ask(&ShowSettings {}, Subject::Cluster).await?.is_coding();

        *self.coding.lock() = Some((is_on, Instant::now()));
        Ok(is_on)
    }

    /// Replaces the list of known metadata nodes.
    pub(crate) fn set_members(&self, members: Vec<dfs_core::wire::NodeAddress>) {
        self.leader.set_members(members);
    }

    /// Asks the cluster for its metadata nodes. Returns false if it has no reachable leader.
    pub(crate) async fn refresh_members(&self) -> bool {
        // Search separately, so that a failure does not make other requests avoid the leader.
        let search = self.with_own_search(REFRESH_TIME).leader;
        match search.call(&WhoLeads {}, |_| REFRESH_TIME).await {
            // A node without a leader may be cut off, and have an old list.
            Ok(Leadership { leader: Some(_), members, .. }) => {
                self.endpoint.set_members(&members);
                true
            }
            _ => false,
        }
    }

    /// Returns the time since the last request. [`LeaderClient::refresh_members`] does not count.
    pub(crate) fn idle_time(&self) -> Duration {
        self.used_at.lock().elapsed()
    }

    /// Returns the addresses of metadata nodes from the configuration.
    pub(crate) fn seeds(&self) -> &[HostAddress] {
        self.leader.seeds()
    }

    /// Waits until requests find no working leader.
    pub(crate) async fn outage(&self) {
        self.leader.outage().await;
    }

    /// Asks any one metadata node which node is the leader.
    pub(crate) async fn who_leads(&self) -> Result<Leadership, ClientError> {
        let stopwatch = self.scope.stopwatch();
        let leadership = self.leader.who_leads(&|cause| self.retry_timeout(cause)).await;
        leadership.map_err(|cause| self.error(cause, Subject::Cluster, &stopwatch))
    }

    /// Returns how long to keep retrying a request that fails with `cause`.
    fn retry_timeout(&self, cause: &CallError) -> Duration {
        if let CallError::Refused(refusal) = cause
            && let Some(timeout) = self.settings.shortage_timeout(refusal)
        {
            timeout
        } else if self.leader.was_reached() {
            self.settings.operation_timeout
        } else {
            self.settings.connect_timeout
        }
    }

    /// Converts a request's last failure into the error for the caller.
    fn error(&self, cause: CallError, subject: Subject<'_>, stopwatch: &Stopwatch) -> ClientError {
        use Refusal::{Internal, NotLeader, Stopping, Unavailable};
        match cause {
            // Pass an ordinary refusal on. The four listed ones mean that no leader is working, and
            // are handled below like a missing response.
            CallError::Refused(refusal)
                if !matches!(refusal, NotLeader { .. } | Unavailable | Stopping | Internal) =>
            {
                ClientError::of_refusal(refusal, subject)
            }
            cause if self.leader.was_reached() => {
                ClientError::Unavailable { waited: stopwatch.elapsed(), cause }
            }
            cause => ClientError::Unreachable { tried: self.leader.seeds().to_vec(), cause },
        }
    }
}

fn decode<T: DeserializeOwned>(
    reply: Result<ReceivedMessage, ClientError>,
) -> Result<T, ClientError> {
    reply?.decode().map_err(|_| ClientError::InvalidReply("it cannot be decoded"))
}
