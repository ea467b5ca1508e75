//! Finds the leader of the metadata cluster and sends requests to it.
//!
//! A request whose reply is lost is sent again. This is safe: the leader recognises repeated requests by a number in
//! the request. `dfs_core::leader` chooses the node to ask; this module sends the requests and waits.
//!
//! If only other metadata nodes can reach the leader, they forward the requests about files and the cluster. Meanwhile
//! this module tries to connect to the leader in the background.

use crate::address::HostAddress;
use crate::encoded::{EncodedRequest, ReceivedMessage, decode_reply};
use crate::endpoint::Endpoint;
use crate::exchange::CallError;
use crate::gauge::Gauge;
use crate::lock::Mutex;
use crate::peers::{CertificateFault, ConnectionClass, Destination, UnreachableReason};
use crate::world::Stopwatch;
use dfs_core::id::Role;
use dfs_core::leader::{LeaderSearch, MetadataNode};
use dfs_core::limit::{LEADER_BACKOFF, METADATA_ATTEMPT_MS};
use dfs_core::refusal::Refusal;
use dfs_core::task::TaskName;
use dfs_core::wire::metadata::{Leadership, WhoLeads};
use dfs_core::wire::{NodeAddress, Request, Service};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Finds the leader of the metadata cluster and sends requests to it. Concurrent requests share what they learn about
/// the cluster.
#[derive(Debug)]
pub struct MetadataLeader {
    endpoint: Endpoint,
    /// The addresses of metadata nodes from the configuration.
    seeds: Vec<HostAddress>,
    patience: Patience,
    search: Arc<Mutex<LeaderSearch>>,
    /// Number of nodes to ask until the host names in `seeds` are resolved again.
    until_resolved: AtomicUsize,
    /// The lookups of host names that run in the background.
    lookups: Gauge,
    /// When this value was created. All times in `search` are relative to this one.
    started: Instant,
    reached: AtomicBool,
}

/// How long to wait for one reply of a metadata node.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// Maximum time without a reply or a keep-alive, after which the node counts as failed.
    pub silence: Duration,
    /// Maximum time for the whole request, however many keep-alives the node sends.
    pub total: Duration,
}

impl Patience {
    /// Limits the whole request to `time`. Keep-alives do not extend it.
    #[must_use]
    pub fn only(time: Duration) -> Patience {
        Patience { silence: time, total: time }
    }
}

/// Returns, for a failure, how long after the start of a call a retry is allowed.
pub type RetryTime<'a> = &'a (dyn Fn(&CallError) -> Duration + Sync);

/// The failed attempts of one request.
struct Tries {
    began: Stopwatch,
    failures: u32,
    /// The number of failures in a row that a retry at the same node would not fix, such as a refused certificate.
    lasting: usize,
}

impl MetadataLeader {
    /// Creates a sender that finds the leader through `seeds`, the configured addresses of metadata nodes. A leader
    /// that does not reply within the limits of `patience` counts as failed.
    #[must_use]
    pub fn new(endpoint: Endpoint, seeds: Vec<HostAddress>, patience: Patience) -> MetadataLeader {
        MetadataLeader {
            endpoint,
            seeds,
            patience,
            search: Arc::default(),
            until_resolved: AtomicUsize::new(0),
            lookups: Gauge::default(),
            started: Instant::now(),
            reached: AtomicBool::new(false),
        }
    }

    /// Returns true once any metadata node has replied.
    #[must_use]
    pub fn was_reached(&self) -> bool {
        self.reached.load(Ordering::Relaxed)
    }

    /// Returns the addresses of metadata nodes from the configuration.
    #[must_use]
    pub fn seeds(&self) -> &[HostAddress] {
        &self.seeds
    }

    /// Replaces the list of known metadata nodes.
    pub fn set_members(&self, members: Vec<NodeAddress>) {
        self.endpoint.set_members(&members);
        self.search.lock().set_members(members);
    }

    /// Sends a request to the metadata leader and returns the reply. Retries failed requests: for each failure,
    /// `patience` returns how long after the start of the call a retry is allowed, in running time.
    ///
    /// # Errors
    /// A refusal that a retry would not change, or the last failure when the time for retries is over.
    pub async fn call<R: Request>(
        &self,
        request: &R,
        patience: impl Fn(&CallError) -> Duration + Sync,
    ) -> Result<R::Reply, CallError> {
        decode_reply(self.call_encoded(&EncodedRequest::new(request), &patience).await)
    }

    /// Like [`MetadataLeader::call`], for a request of any type.
    pub fn call_encoded<'a>(
        &'a self,
        request: &'a EncodedRequest,
        patience: RetryTime<'a>,
    ) -> BoxFuture<'a, Result<ReceivedMessage, CallError>> {
        Box::pin(async move {
            let mut tries = self.begin_tries();
            loop {
                match self.try_leader(request).await {
                    Ok(Some(reply)) => return Ok(reply),
                    Ok(None) => {}
                    Err(error) => self.wait_after(error, &mut tries, patience).await?,
                }
            }
        })
    }

    /// Asks the metadata nodes which of them is the leader. Also works while there is no leader.
    ///
    /// # Errors
    /// The same as those of [`MetadataLeader::call`].
    pub fn who_leads<'a>(&'a self, patience: RetryTime<'a>) -> BoxFuture<'a, Result<Leadership, CallError>> {
        Box::pin(async move {
            let mut tries = self.begin_tries();
            loop {
                match self.ask_next_node().await {
                    Ok((leadership, _)) => return Ok(leadership),
                    Err(error) => self.wait_after(error, &mut tries, patience).await?,
                }
            }
        })
    }

    /// Sends a request to the known leader, or searches for the leader. Returns `None` if the caller should try again
    /// at once.
    async fn try_leader(&self, request: &EncodedRequest) -> Result<Option<ReceivedMessage>, CallError> {
        let (leader, proxy) = {
            let search = self.search.lock();
            (search.leader(), search.proxy())
        };
        let Some(NodeAddress { node, address }) = leader else {
            let (_, is_known) = self.ask_next_node().await?;
            return if is_known { Ok(None) } else { Err(CallError::Refused(Refusal::Unavailable)) };
        };
        let direct = (address, Some(node));
        let is_connected = || self.endpoint.peers().is_connected(&destination(direct), ConnectionClass::Control);
        let (asked, outcome) = match proxy.filter(|_| request.service == Service::Namespace && !is_connected()) {
            Some(proxy) => {
                (proxy.0, self.attempt(proxy, EncodedRequest::new(&request.enclosed()), self.patience).await)
            }
            None => (address, self.attempt(direct, request.clone(), self.patience).await),
        };
        let mut search = self.search.lock();
        match outcome {
            Ok(reply) => {
                search.handle_reply(asked);
                Ok(Some(reply))
            }
            Err(CallError::Refused(refusal)) => {
                // The refusal of a forwarded request counts as that of the leader.
                let has_other = search.handle_refusal(address, &refusal, self.started.elapsed());
                if has_other { Ok(None) } else { Err(CallError::Refused(refusal)) }
            }
            Err(error) => {
                search.handle_failure(asked, self.started.elapsed());
                Err(error)
            }
        }
    }

    /// Asks the next metadata node which node is the leader. The returned flag is true if a leader is now known.
    async fn ask_next_node(&self) -> Result<(Leadership, bool), CallError> {
        let node = self.next_node().await?;
        let patience = Patience::only(Duration::from_millis(METADATA_ATTEMPT_MS));
        let outcome = decode_reply(self.attempt(node, EncodedRequest::new(&WhoLeads {}), patience).await).and_then(
            |leadership: Leadership| {
                // The node may not have had a cluster yet when it sent its hello.
                let checked = self.endpoint.shared.check_cluster(leadership.cluster);
                checked.map(|()| leadership).map_err(|refusal| UnreachableReason::Hello(refusal).into())
            },
        );
        outcome.iter().for_each(|leadership| self.endpoint.set_members(&leadership.members));
        let (mut search, now) = (self.search.lock(), self.started.elapsed());
        let leadership = outcome.inspect_err(|_| search.handle_failure(node.0, now))?;
        if let (Some(cluster), None) = (leadership.cluster, self.endpoint.cluster()) {
            // From now on, nodes of another cluster are refused.
            self.endpoint.set_cluster(cluster);
        }
        search.set_members(leadership.members.clone());
        let is_known = search.handle_named(node.0, leadership.leader, now);
        Ok((leadership, is_known))
    }

    /// Returns the metadata node to ask next. Resolves host names again each time that all known nodes were asked.
    async fn next_node(&self) -> Result<MetadataNode, CallError> {
        let known = self.search.lock().nodes().len();
        let left = self.until_resolved.load(Ordering::Relaxed);
        self.until_resolved.store(left.checked_sub(1).unwrap_or(known), Ordering::Relaxed);
        if left == 0 {
            let (peers, seeds, search) = (self.endpoint.peers(), self.seeds.clone(), Arc::clone(&self.search));
            let resolving = async move {
                let addresses = peers.resolve(&seeds).await;
                search.lock().set_seeds(addresses);
            };
            if known == 0 {
                resolving.await;
            } else if self.seeds.iter().any(|seed| matches!(seed, HostAddress::Name { .. }))
                && self.lookups.value() == 0
            {
                // Name servers may be slow or down. The known nodes are asked meanwhile.
                let lookup = self.lookups.enter();
                drop(self.endpoint.world().scope.spawn_transient(TaskName::NameLookup, async move {
                    resolving.await;
                    drop(lookup);
                }));
            }
        }
        self.search.lock().next_node().ok_or(CallError::Unreachable(UnreachableReason::UnknownHost))
    }

    /// Sends a request to a metadata node and waits for the reply.
    async fn attempt(
        &self,
        node: MetadataNode,
        request: EncodedRequest,
        Patience { silence, total }: Patience,
    ) -> Result<ReceivedMessage, CallError> {
        let (peers, deadline) = (self.endpoint.peers(), Instant::now() + total);
        let called = peers.call_within(destination(node), ConnectionClass::Control, request, Some(silence), deadline);
        let outcome = called.await.map_err(|error| match error {
            // No revocation is taken back, so other nodes need not be asked.
            CallError::Unreachable(UnreachableReason::OwnCertificate(CertificateFault::Revoked)) => {
                CallError::Refused(Refusal::Revoked)
            }
            error => error,
        });
        match &outcome {
            Ok(_) | Err(CallError::Refused(_)) => self.reached.store(true, Ordering::Relaxed),
            Err(error) => tracing::debug!(address = %node.0, %error, "no reply from a metadata node"),
        }
        outcome
    }

    fn begin_tries(&self) -> Tries {
        Tries { began: self.endpoint.world().scope.stopwatch(), failures: 0, lasting: 0 }
    }

    /// Waits before the next attempt, or returns `error` if the request should not be retried.
    async fn wait_after(&self, error: CallError, tries: &mut Tries, patience: RetryTime<'_>) -> Result<(), CallError> {
        tries.failures += 1;
        tries.lasting = if error.is_retryable() { 0 } else { tries.lasting + 1 };
        // Another node may accept a certificate that one node refused. A refused request would be refused by all nodes.
        let is_final = match &error {
            CallError::Refused(refusal) => !refusal.is_retryable(),
            _ => tries.lasting > 0 && tries.lasting >= self.search.lock().nodes().len(),
        };
        // A request is retried at least once, however long its first attempt took.
        let is_over = tries.failures > 1 && tries.began.elapsed() >= patience(&error);
        if is_final || is_over {
            return Err(error);
        }
        sleep(LEADER_BACKOFF.after(tries.failures, self.endpoint.world().entropy.number())).await;
        Ok(())
    }
}

fn destination((address, node): MetadataNode) -> Destination {
    Destination { address, role: Role::Metadata, node }
}
