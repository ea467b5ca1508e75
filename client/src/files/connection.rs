//! The connections and the knowledge about nodes that all operations of a client share.

pub(crate) mod digest_cache;
pub(crate) mod extents;
pub(crate) mod flow;
pub(crate) mod hedging;
pub(crate) mod leader;
pub(crate) mod leader_share;
pub(crate) mod locality;
pub(crate) mod own_sessions;
pub(crate) mod peer_health;
pub(crate) mod prepared;
pub(crate) mod snapshot_pin;
pub(crate) mod threads;
pub(crate) mod upkeep;
pub(crate) mod waiter;

use crate::files::cluster::ClusterFileStore;
use crate::files::commit::StagedUpload;
use crate::files::error::{ClientError, Subject};
use crate::files::settings::{ClientSettings, PARALLEL_DEFAULT, PARALLEL_MAX};
use dfs_core::types::id::{History, InodeId, OperationId, RequestId};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    AbortUpload, AssessmentProgress, NodesSpace, Once, RequestKey, Signer,
};
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::Peers;
use dfs_transport::world::World;
use digest_cache::DigestCache;
use extents::SharedExtents;
use flow::TransferWindow;
use hedging::HedgePolicy;
use leader::LeaderClient;
use locality::Locality;
use own_sessions::OwnSessions;
use peer_health::PeerHealth;
use prepared::PreparedStock;
use snapshot_pin::SnapshotPins;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use threads::TransferThreads;
use upkeep::Upkeep;
use waiter::Waiter;

/// How long a failed upload waits for the leader to confirm its abort.
const ABORT_WAIT_MAX: Duration = Duration::from_secs(2);
/// Additional bytes in flight per second of round-trip time.
///
/// A chunk takes four round trips, so this gives 128 MiB/s.
const DISTANT_BYTES_PER_SECOND: f64 = 4.0 * 128.0 * 1024.0 * 1024.0;

/// The state that all operations of a client share.
///
/// A gateway clones it for each signer, and the clones differ only in `leader`.
#[derive(Clone, Debug)]
pub(crate) struct ClientContext {
    pub(crate) world: World,
    pub(crate) settings: ClientSettings,
    pub(crate) peers: Peers,
    pub(crate) leader: LeaderClient,
    pub(crate) peer_health: Arc<PeerHealth>,
    pub(crate) locality: Arc<Locality>,
    pub(crate) hedging: Arc<HedgePolicy>,
    pub(crate) digests: Arc<DigestCache>,
    pub(crate) sending: Arc<TransferWindow>,
    pub(crate) receiving: Arc<TransferWindow>,
    pub(crate) threads: Arc<TransferThreads>,
    pub(crate) prepared: Arc<PreparedStock>,
    pub(crate) extents: Arc<SharedExtents>,
    pub(crate) endpoint: Endpoint,
    /// The progress of a long search for chunks at risk, until it is shown.
    pub(crate) assessment_progress: Arc<Mutex<Option<AssessmentProgress>>>,
    pub(crate) upkeep: Option<Arc<Upkeep>>,
    pub(crate) sessions: Arc<OwnSessions>,
    /// Present if the client resolves each snapshot's name only once.
    pub(crate) snapshot_pins: Option<Arc<SnapshotPins>>,
    /// For each mirror target, the cluster's losses at which none of its files was affected.
    pub(crate) harmless_losses: Arc<Mutex<BTreeMap<InodeId, u64>>>,
    /// The space of the storage nodes, as a leader last reported it.
    pub(crate) known_space: Arc<Mutex<Option<NodesSpace>>>,
}

impl ClientContext {
    pub(crate) fn new(
        world: &World,
        endpoint: Endpoint,
        seeds: Vec<HostAddress>,
        settings: ClientSettings,
        file: Option<ClusterFileStore>,
    ) -> ClientContext {
        let leader =
            LeaderClient::new(world.scope.clone(), endpoint.clone(), seeds, settings.clone());

        ClientContext {
            assessment_progress: Arc::default(),
            upkeep: Upkeep::start(&endpoint, &leader, file).map(Arc::new),
            leader,
            peers: endpoint.peers(),
            peer_health: Arc::new(PeerHealth::new()),
            locality: Arc::new(Locality::new()),
            hedging: Arc::default(),
            digests: Arc::default(),
            harmless_losses: Arc::default(),
            known_space: Arc::default(),
            sessions: Arc::default(),
            snapshot_pins: None,
            sending: Arc::new(TransferWindow::new(settings.bytes_per_second_max)),
            receiving: Arc::new(TransferWindow::new(settings.bytes_per_second_max)),
            threads: Arc::new(TransferThreads::new(world, &settings)),
            prepared: Arc::default(),
            extents: Arc::new(SharedExtents::new()),
            world: world.clone(),
            settings,
            endpoint,
        }
    }

    /// Returns a clone whose requests have the rights of the S3 user `signer`.
    ///
    /// `waiter` reports whether the S3 request's sender still waits for the response.
    pub(crate) fn signed_by(
        &self,
        signer: Signer,
        waiter: Option<Arc<dyn Waiter>>,
    ) -> ClientContext {
        let mut context = self.clone();
        context.leader.signer = Some(signer);
        context.leader.waiter = waiter;
        context
    }

    /// Returns how many chunks of this size a transfer moves at once.
    ///
    /// `preference` overrides the default, which grows with the round-trip time to the cluster.
    pub(crate) fn parallel_chunks(
        &self,
        preference: Option<usize>,
        chunk_size: ChunkSize,
    ) -> usize {
        let chunks = preference.unwrap_or_else(|| {
            // Keep more bytes in flight on a long path, in proportion to its round-trip time.
            let extra_bytes =
                DISTANT_BYTES_PER_SECOND * self.peers.shortest_round_trip().as_secs_f64();
            PARALLEL_DEFAULT + extra_bytes as usize / chunk_size.bytes() as usize
        });
        chunks.clamp(1, PARALLEL_MAX)
    }

    /// Returns the history of the cluster's metadata, once it is known.
    pub(crate) fn history(&self) -> Option<History> {
        self.endpoint.cluster().map(|cluster| cluster.history)
    }

    /// Returns the id for a new operation.
    pub(crate) fn new_operation(&self) -> OperationId {
        OperationId(self.world.entropy.number())
    }

    /// Returns an idempotency key for a new request, with a new operation id.
    pub(crate) async fn new_request_key(&self) -> Result<RequestKey, ClientError> {
        let first_tried = self.leader.time().await?;
        let id = RequestId(self.world.entropy.wide_number());
        let time = self.world.wall_clock.now().into();
        Ok(RequestKey {
            id,
            first_tried,
            time,
            operation: self.new_operation(),
            session: None,
            program: None,
        })
    }

    /// Aborts a failed upload, so that it no longer counts against quotas.
    ///
    /// If the leader does not respond soon, the upload is left to expire. Time in which this
    /// process did not run does not count.
    pub(crate) async fn abort(&self, request: AbortUpload) {
        let abort = Box::pin(self.leader.ask(&request, Subject::Cluster));
        let result = self.world.scope.timeout(ABORT_WAIT_MAX, abort).await;
        if !matches!(result, Ok(Ok(_))) {
            tracing::debug!(blob = %request.blob, "could not abort an upload");
        }
    }

    /// Aborts a staged upload. Does nothing for a small or empty one.
    pub(crate) async fn abort_staged(&self, upload: &StagedUpload) {
        if let Some(request) = upload.abort_request() {
            self.abort(request).await;
        }
    }

    /// Sends a request that takes effect only once, even if retried. Errors name `subject`.
    pub(crate) async fn ask_once<R: Clone>(
        &self,
        request: &R,
        subject: Subject<'_>,
    ) -> Result<<Once<R> as Request>::Reply, ClientError>
    where
        Once<R>: Request,
    {
        // `of` attaches the idempotency key to the request.
        self.leader.ask_change(&self.new_request_key().await?.of(request.clone()), subject).await
    }

    /// Like [`LeaderClient::ask`], for a request about the whole cluster.
    pub(crate) fn ask_cluster<'a, R: Request>(
        &'a self,
        request: &R,
    ) -> impl Future<Output = Result<R::Reply, ClientError>> + use<'a, R> {
        self.leader.ask(request, Subject::Cluster)
    }

    /// Like [`Self::ask_once`], for a request about the whole cluster.
    pub(crate) async fn ask_cluster_once<R: Clone>(
        &self,
        request: &R,
    ) -> Result<<Once<R> as Request>::Reply, ClientError>
    where
        Once<R>: Request,
    {
        self.ask_once(request, Subject::Cluster).await
    }
}
