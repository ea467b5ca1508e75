//! Finds the leader of the metadata cluster and sends requests to it.
//!
//! A request whose reply is lost is sent again. This is safe: the leader recognises repeated
//! requests by a number in the request. `dfs_core::wire::leader` chooses the node to ask; this module
//! sends the requests and waits.
//!
//! If only other metadata nodes can reach the leader, they forward the requests about files and the
//! cluster. Meanwhile this module tries to connect to the leader in the background.

use crate::address::HostAddress;
use crate::encoded::{EncodedRequest, ReceivedMessage, decode_reply};
use crate::endpoint::Endpoint;
use crate::exchange::CallError;
use crate::gauge::Gauge;
use crate::lock::Mutex;
use crate::peers::{CertificateFault, ConnectionClass, Destination, UnreachableReason};
use crate::world::Stopwatch;
use dfs_core::limit::{LEADER_BACKOFF, METADATA_ATTEMPT_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Role;
use dfs_core::types::task::TaskName;
use dfs_core::wire::leader::{LeaderSearch, MetadataNode};
use dfs_core::wire::metadata::{Leadership, WhoLeads};
use dfs_core::wire::{NodeAddress, Request, Service};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long a request must have failed to reach a leader before that counts as an outage.
const OUTAGE_DELAY: Duration = Duration::from_secs(1);
/// How long a failed attempt shows an outage. Retries follow each other more quickly.
const OUTAGE_KEPT: Duration = Duration::from_secs(3);

/// Finds the leader of the metadata cluster and sends requests to it.
///
/// Concurrent requests share what they learn about the cluster.
#[derive(Debug)]
pub struct MetadataLeader {
    endpoint: Endpoint,
    /// The addresses of metadata nodes from the configuration.
    seeds: Vec<HostAddress>,
    patience: Patience,
    search: Arc<Mutex<LeaderSearch>>,
    /// How many more nodes to ask before resolving the host names in `seeds` again.
    until_resolved: AtomicUsize,
    /// The lookups of host names that run in the background.
    lookups: Gauge,
    /// When this value was created. All times in `search` are relative to this one.
    started: Instant,
    /// True once any metadata node has replied.
    reached: AtomicBool,
    /// When an attempt last showed an outage; `None` once the leader has served a request again.
    outage_seen_at: watch::Sender<Option<Instant>>,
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

/// Returns how long a call may keep retrying after a given error, counted from the call's start.
pub type RetryTime<'a> = &'a (dyn Fn(&CallError) -> Duration + Sync);

/// The failed attempts of one request.
struct RetryState {
    /// Started before the first attempt.
    stopwatch: Stopwatch,
    failures: u32,
    /// The number of consecutive failures that a retry at the same node would not fix.
    permanent_failures: usize,
}

/// The result of asking a metadata node for the leader.
struct LeaderLookup {
    leadership: Leadership,
    /// True if the search now has a leader to send requests to.
    has_leader: bool,
}

impl MetadataLeader {
    /// Creates a sender that finds the leader through `seeds`, the configured metadata nodes.
    ///
    /// A leader that does not reply within the limits of `patience` counts as failed.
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
            outage_seen_at: watch::Sender::new(None),
        }
    }

    /// Creates a sender that starts with this one's knowledge, and then searches on its own.
    #[must_use]
    pub fn fork(&self, patience: Patience) -> MetadataLeader {
        MetadataLeader {
            search: Arc::new(Mutex::new(self.search.lock().clone())),
            started: self.started,
            reached: AtomicBool::new(self.was_reached()),
            outage_seen_at: self.outage_seen_at.clone(),
            ..MetadataLeader::new(self.endpoint.clone(), self.seeds.clone(), patience)
        }
    }

    /// Returns true once any metadata node has replied.
    #[must_use]
    pub fn was_reached(&self) -> bool {
        self.reached.load(Ordering::Relaxed)
    }

    /// Waits until the requests of this sender or its forks find no working leader.
    ///
    /// Sends nothing itself. A leader that makes a request wait, or refuses it, is working.
    pub async fn outage(&self) {
        let is_recent = |time: &Option<Instant>| time.is_some_and(|at| at.elapsed() < OUTAGE_KEPT);
        let _ = self.outage_seen_at.subscribe().wait_for(is_recent).await;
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

    /// Sends a request to the metadata leader, with retries, and returns the reply.
    ///
    /// Given an error, `patience` returns how long the call may keep retrying, counted from its
    /// start. Time during which this process is suspended does not count.
    ///
    /// # Errors
    /// A refusal that a retry would not change, or the last failure when the time for retries is
    /// over.
    pub async fn call<R: Request>(
        &self,
        request: &R,
        patience: impl Fn(&CallError) -> Duration + Sync,
    ) -> Result<R::Reply, CallError> {
        decode_reply(self.call_encoded(&EncodedRequest::new(request), &patience).await)
    }

    /// Sends an encoded request to the metadata leader, with retries, and returns the reply.
    ///
    /// Given an error, `patience` returns how long the call may keep retrying.
    pub fn call_encoded<'a>(
        &'a self,
        request: &'a EncodedRequest,
        patience: RetryTime<'a>,
    ) -> BoxFuture<'a, Result<ReceivedMessage, CallError>> {
        Box::pin(async move {
            let mut retries = self.new_retry_state();

            loop {
                match self.try_leader(request).await {
                    Ok(Some(reply)) => return Ok(reply),
                    // A new leader was found, so retry without a pause.
                    Ok(None) => {}
                    Err(error) => self.wait_after(error, &mut retries, patience).await?,
                }
            }
        })
    }

    /// Asks the metadata nodes which of them is the leader. Also works while there is no leader.
    ///
    /// # Errors
    /// The same as those of [`MetadataLeader::call`].
    pub fn who_leads<'a>(
        &'a self,
        patience: RetryTime<'a>,
    ) -> BoxFuture<'a, Result<Leadership, CallError>> {
        Box::pin(async move {
            let mut retries = self.new_retry_state();

            loop {
                match self.ask_next_node().await {
                    Ok(lookup) => return Ok(lookup.leadership),
                    Err(error) => self.wait_after(error, &mut retries, patience).await?,
                }
            }
        })
    }

    /// Sends a request to the known leader, or searches for the leader if none is known.
    ///
    /// Returns `None` if the caller should retry at once.
    async fn try_leader(
        &self,
        request: &EncodedRequest,
    ) -> Result<Option<ReceivedMessage>, CallError> {
        let (leader, proxy) = {
            let search = self.search.lock();
            (search.leader(), search.proxy())
        };
        let Some(NodeAddress { node, address }) = leader else {
            // No leader is known yet, so ask a metadata node who it is.
            let lookup = self.ask_next_node().await?;
            return if lookup.has_leader {
                Ok(None)
            } else {
                Err(CallError::Refused(Refusal::Unavailable))
            };
        };

        // If the leader is not connected and a `proxy` (another metadata node) is known, send
        // namespace requests through that proxy.
        let direct = (address, Some(node));
        let is_connected =
            || self.endpoint.peers().is_connected(&destination(direct), ConnectionClass::Control);
        let (recipient, outcome) = match proxy {
            Some(proxy) if request.service == Service::Namespace && !is_connected() => {
                let forward_request = EncodedRequest::new(&request.enclosed());
                let (proxy_address, _) = proxy;
                (proxy_address, self.attempt(proxy, forward_request, self.patience).await)
            }
            _ => (address, self.attempt(direct, request.clone(), self.patience).await),
        };

        let mut search = self.search.lock();
        match outcome {
            Ok(reply) => {
                search.handle_reply(recipient);
                self.outage_seen_at.send_if_modified(|time| time.take().is_some());
                Ok(Some(reply))
            }
            Err(CallError::Refused(refusal)) => {
                // Attribute the refusal to the leader, even if another node forwarded the request.
                let has_other_leader =
                    search.handle_refusal(address, &refusal, self.started.elapsed());
                if has_other_leader { Ok(None) } else { Err(CallError::Refused(refusal)) }
            }
            Err(error) => {
                search.handle_failure(recipient, self.started.elapsed());
                Err(error)
            }
        }
    }

    /// Asks the next metadata node for the leader, and updates the search with its reply.
    async fn ask_next_node(&self) -> Result<LeaderLookup, CallError> {
        let node = self.next_node().await?;
        let (address, _) = node;
        let outcome = self.request_leadership(node).await;
        if let Ok(leadership) = &outcome {
            self.endpoint.set_members(&leadership.members);
        }

        let mut search = self.search.lock();
        let now = self.started.elapsed();
        let leadership = outcome.inspect_err(|_| search.handle_failure(address, now))?;

        if let (Some(cluster), None) = (leadership.cluster, self.endpoint.cluster()) {
            // Adopt the first cluster that replies. From now on, nodes of other clusters are
            // refused.
            self.endpoint.set_cluster(cluster);
        }

        search.set_members(leadership.members.clone());
        let has_leader = search.handle_leader_hint(address, leadership.leader, now);
        Ok(LeaderLookup { leadership, has_leader })
    }

    /// Sends [`WhoLeads`] to `node`, and checks that the reply comes from the expected cluster.
    async fn request_leadership(&self, node: MetadataNode) -> Result<Leadership, CallError> {
        let patience = Patience::only(Duration::from_millis(METADATA_ATTEMPT_MS));
        let reply = self.attempt(node, EncodedRequest::new(&WhoLeads {}), patience).await;
        let leadership: Leadership = decode_reply(reply)?;

        // Check the cluster again, because the node may not have belonged to one when it sent its
        // hello.
        self.endpoint.shared.check_cluster(leadership.cluster).map_err(UnreachableReason::Hello)?;
        Ok(leadership)
    }

    /// Returns the metadata node to ask next.
    ///
    /// Resolves the host names again after each round through all known nodes.
    async fn next_node(&self) -> Result<MetadataNode, CallError> {
        // Count down the attempts until the next DNS lookup, and start over after zero.
        let node_count = self.search.lock().nodes().len();
        let countdown = self.until_resolved.load(Ordering::Relaxed);
        self.until_resolved
            .store(countdown.checked_sub(1).unwrap_or(node_count), Ordering::Relaxed);

        if countdown == 0 {
            let has_known_nodes = node_count > 0;
            self.resolve_seeds(has_known_nodes).await;
        }

        // Another search on this endpoint may have learned of new members.
        let members = self.endpoint.members();
        let mut search = self.search.lock();
        search.set_members(members);
        search.next_node().ok_or(CallError::Unreachable(UnreachableReason::UnknownHost))
    }

    /// Resolves `seeds`, the configured addresses of metadata nodes, for the leader search.
    ///
    /// Waits for the result only if no node is known yet.
    async fn resolve_seeds(&self, has_known_nodes: bool) {
        let peers = self.endpoint.peers();
        let seeds = self.seeds.clone();
        let search = Arc::clone(&self.search);
        let lookup = async move {
            let addresses = peers.resolve(&seeds).await;
            search.lock().set_seeds(addresses);
        };

        if !has_known_nodes {
            return lookup.await;
        }

        // Resolve in the background, one lookup at a time, because name servers may be slow or
        // down.
        let has_host_names = self.seeds.iter().any(|seed| matches!(seed, HostAddress::Name { .. }));
        if has_host_names && self.lookups.value() == 0 {
            let lookup_guard = self.lookups.enter();
            drop(self.endpoint.world().scope.spawn_transient(TaskName::NameLookup, async move {
                lookup.await;
                drop(lookup_guard);
            }));
        }
    }

    /// Sends a request to a metadata node and waits for the reply.
    async fn attempt(
        &self,
        node: MetadataNode,
        request: EncodedRequest,
        Patience { silence, total }: Patience,
    ) -> Result<ReceivedMessage, CallError> {
        let peers = self.endpoint.peers();
        let deadline = Instant::now() + total;
        let call = peers.call_within(
            destination(node),
            ConnectionClass::Control,
            request,
            Some(silence),
            deadline,
        );

        let outcome = call.await.map_err(|error| match error {
            // Report a final refusal: a revocation is permanent, so asking other nodes is
            // pointless.
            CallError::Unreachable(UnreachableReason::OwnCertificate(
                CertificateFault::Revoked,
            )) => CallError::Refused(Refusal::Revoked),
            error => error,
        });

        // A refusal also shows that a metadata node was reached.
        match &outcome {
            Ok(_) | Err(CallError::Refused(_)) => self.reached.store(true, Ordering::Relaxed),
            Err(error) => {
                tracing::debug!(address = %node.0, %error, "no reply from a metadata node")
            }
        }
        outcome
    }

    fn new_retry_state(&self) -> RetryState {
        RetryState {
            stopwatch: self.endpoint.world().scope.stopwatch(),
            failures: 0,
            permanent_failures: 0,
        }
    }

    /// Waits before the next attempt, or returns `error` if the request should not be retried.
    ///
    /// Given the error, `patience` returns how long the request may be retried in total.
    async fn wait_after(
        &self,
        error: CallError,
        retries: &mut RetryState,
        patience: RetryTime<'_>,
    ) -> Result<(), CallError> {
        retries.failures += 1;
        retries.permanent_failures =
            if error.is_retryable() { 0 } else { retries.permanent_failures + 1 };

        // A permanent refusal is final, because every node would repeat it. After other permanent
        // errors, such as a rejected certificate, try each node once.
        let is_final = match &error {
            CallError::Refused(refusal) => !refusal.is_retryable(),
            _ => {
                retries.permanent_failures > 0
                    && retries.permanent_failures >= self.search.lock().nodes().len()
            }
        };

        let lacks_leader = match &error {
            CallError::Refused(refusal) => {
                matches!(refusal, Refusal::NotLeader { .. } | Refusal::Unavailable)
            }
            _ => true,
        };
        if lacks_leader && retries.stopwatch.elapsed() >= OUTAGE_DELAY {
            self.outage_seen_at.send_replace(Some(Instant::now()));
        }

        // A request is retried at least once, however long its first attempt took.
        let is_out_of_time =
            retries.failures > 1 && retries.stopwatch.elapsed() >= patience(&error);
        if is_final || is_out_of_time {
            return Err(error);
        }

        sleep(LEADER_BACKOFF.after(retries.failures, self.endpoint.world().entropy.number())).await;
        Ok(())
    }
}

fn destination(metadata_node: MetadataNode) -> Destination {
    let (address, node) = metadata_node;
    Destination { address, role: Role::Metadata, node }
}
