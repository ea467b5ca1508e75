//! What all threads of a gateway share: its options, limits, caches and metrics.

use crate::context::{CachedBucket, CachedOwner};
use crate::health::HealthCheck;
use crate::host::Domains;
use crate::keys::KeyCache;
use crate::limit::{CACHED_BUCKETS_MAX, PERMIT_WAIT, SIGNED_CHUNKS_BYTES_MAX, TURNS_MAX};
use crate::memory::GatewayMemory;
use crate::metrics::Metrics;
use crate::pool::Pool;
use dfs_client::ClientSettings;
use quick_cache::sync::Cache;
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore};

/// What an operator can choose about a gateway, apart from its addresses and certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayOptions {
    /// The region that the gateway reports. Signatures may name any region.
    pub region: String,
    /// Host names in lower case. A request to `BUCKET.DOMAIN` names its bucket by the host, and all others by the path.
    /// If there are any, other host names are refused. Otherwise the domain is `localhost`.
    pub domains: Vec<String>,
    /// The memory of all transfers together, in bytes.
    pub memory_bytes: u64,
    /// The maximum number of open connections.
    pub connections_max: u32,
}

impl Default for GatewayOptions {
    fn default() -> GatewayOptions {
        let (region, domains) = ("us-east-1".to_owned(), Vec::new());
        GatewayOptions { region, domains, memory_bytes: 256 << 20, connections_max: 2048 }
    }
}

/// Returns the settings for the clients of a gateway. S3 clients give up after a minute without a response, so it waits less.
#[must_use]
pub fn client_settings() -> ClientSettings {
    // Each thread of a gateway has its own client.
    ClientSettings { trash_timeout: PERMIT_WAIT, threads: Some(1), ..ClientSettings::default() }
}

/// The state of one gateway. Nothing in it has to survive the process.
pub struct Gateway {
    pub(crate) region: String,
    pub(crate) domains: Domains,
    pub(crate) keys: KeyCache,
    pub(crate) buckets: Cache<String, CachedBucket>,
    /// The owners of the buckets with which host names begin.
    pub(crate) owners: Cache<String, CachedOwner>,
    pub(crate) memory: GatewayMemory,
    /// Running requests. Each occupies a connection, so this limits the connections that one user can keep busy.
    pub(crate) requests: Pool,
    /// The bytes of large signed chunks. With one pool for both, all transfers could wait for each other.
    pub(crate) signed_chunks: Pool,
    /// Requests without a valid key take turns, so that signed ones find the CPU and the leader free.
    pub(crate) turns: Semaphore,
    pub(crate) connections: Arc<Semaphore>,
    /// Tells idle connections that a new one waits for a place.
    pub(crate) crowded: Notify,
    pub(crate) health: HealthCheck,
    pub(crate) metrics: Metrics,
}

impl Gateway {
    /// Creates a gateway. A [`Server`](crate::Server) on each thread serves it.
    #[must_use]
    pub fn new(options: GatewayOptions) -> Arc<Gateway> {
        Arc::new(Gateway {
            region: options.region,
            domains: Domains::new(options.domains),
            keys: KeyCache::new(),
            buckets: Cache::new(CACHED_BUCKETS_MAX),
            owners: Cache::new(CACHED_BUCKETS_MAX),
            memory: GatewayMemory::new(options.memory_bytes),
            requests: Pool::new(options.connections_max),
            signed_chunks: Pool::new(SIGNED_CHUNKS_BYTES_MAX as u32),
            turns: Semaphore::new(TURNS_MAX),
            connections: Arc::new(Semaphore::new(options.connections_max as usize)),
            crowded: Notify::new(),
            health: HealthCheck::default(),
            metrics: Metrics::new(),
        })
    }
}
